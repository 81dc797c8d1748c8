//! How many locks are looked at together when somebody asks for all of them.
//!
//! **A query is a `SCAN`, and one script for up to 500 names.** A list of all locks would cost each
//! of them a command and could be wrong, and only people ask who holds what, and seldom. The names
//! in one script are looked at in one moment. Where there are more, 100 go together: a script with
//! 500 takes Redis about 5 ms, and with a million locks there would be thousands of them in a row.
//! For the same reason, a script tells of 500 waiters at most. The next begins with the name whose
//! waiters found no room; only where one name has more is the rest asked for by its ticket. The answer
//! crosses into JavaScript in parts, since a text there has a largest size.

use crate::backend::Text;

/// So many names of one part of the store are looked at in one moment.
const MOST: usize = 500;

/// Where there are more, it takes longer anyway, and other clients come first: they wait for one
/// portion at most.
const FEW: usize = 100;

/// Splits `keys`, in which those of one `part` of the store follow each other, into portions.
pub fn portions(keys: &[Text], part: impl Fn(&Text) -> u16) -> Vec<&[Text]> {
    let mut portions = Vec::new();
    let (mut start, mut end, mut weight) = (0, 0, 0);
    let mut add = |count: usize, its_weight: usize| {
        if end > start && weight + its_weight > FEW {
            portions.push(&keys[start..end]);
            (start, weight) = (end, 0);
        }
        end += count;
        weight += its_weight;
    };
    for keys in keys.chunk_by(|one, next| part(one) == part(next)) {
        let all = keys.iter().map(weigh).sum();
        if all <= MOST {
            add(keys.len(), all);
        } else {
            keys.iter().for_each(|key| add(1, weigh(key)));
        }
    }
    if start < keys.len() {
        portions.push(&keys[start..]);
    }
    portions
}

/// A long key is as much work as several short ones.
fn weigh(key: &Text) -> usize {
    1 + key.len() / 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(keys: &[Text], part: impl Fn(&Text) -> u16) -> Vec<usize> {
        let portions = portions(keys, part);
        assert_eq!(portions.concat(), keys, "each key is in one of them, in order");
        portions.iter().map(|keys| keys.len()).collect()
    }

    fn names(count: usize) -> Vec<Text> {
        (0..count).map(|number| format!("{number:04}").into()).collect()
    }

    #[test]
    fn up_to_500_keys_stay_together_and_more_are_looked_at_a_few_at_a_time() {
        assert_eq!(sizes(&[], |_| 0), []);
        assert_eq!(sizes(&names(500), |_| 0), [500]);
        assert_eq!(sizes(&names(501), |_| 0), [100, 100, 100, 100, 100, 1]);
    }

    #[test]
    fn keys_of_one_slot_stay_together_whatever_there_is_in_others() {
        let slot = |key: &Text| if &**key < "0150" { 1 } else { key[..3].parse().unwrap() };

        assert_eq!(sizes(&names(300), slot), [150, 100, 50]);
    }

    #[test]
    fn a_long_key_counts_as_many() {
        let long: Vec<Text> = (0..4).map(|_| "k".repeat(1 << 20).into()).collect();

        assert_eq!(sizes(&long, |_| 0), [1, 1, 1, 1]);
    }
}
