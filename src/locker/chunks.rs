//! How many locks are looked at together when somebody asks for all of them.
//!
//! **A query is a `SCAN`, and one script for up to 500 names.** A list of all locks would cost each
//! of them a command and could be wrong, and only people ask who holds what, and seldom. The names
//! in one script are looked at in one moment. Where there are more, 100 go together: a script with
//! 500 takes Redis about 5 ms, and with a million locks there would be thousands of them in a row.
//! For the same reason, a script tells of 500 waiters at most. The next begins with the name whose
//! waiters found no room; only where one name has more is the rest asked for by its ticket. The answer
//! crosses into JavaScript in parts, since a text there has a largest size.

use crate::backend::SharedStr;

/// So many names are looked at in one moment.
const MOST: usize = 500;

/// Where there are more, it takes longer anyway, and other clients come first: they wait for one
/// portion at most.
const FEW: usize = 100;

/// Splits `keys` into portions.
pub fn chunks(keys: &[SharedStr]) -> Vec<&[SharedStr]> {
    let most = if keys.iter().map(weigh).sum::<usize>() <= MOST { MOST } else { FEW };
    let mut portions = Vec::new();
    let (mut start, mut weight) = (0, 0);
    for (at, key) in keys.iter().enumerate() {
        if at > start && weight + weigh(key) > most {
            portions.push(&keys[start..at]);
            (start, weight) = (at, 0);
        }
        weight += weigh(key);
    }
    if start < keys.len() {
        portions.push(&keys[start..]);
    }
    portions
}

/// A long key is as much work as several short ones.
fn weigh(key: &SharedStr) -> usize {
    1 + key.len() / 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(keys: &[SharedStr]) -> Vec<usize> {
        let portions = chunks(keys);
        assert_eq!(portions.concat(), keys, "each key is in one of them, in order");
        portions.iter().map(|keys| keys.len()).collect()
    }

    fn names(count: usize) -> Vec<SharedStr> {
        (0..count).map(|number| format!("{number:04}").into()).collect()
    }

    #[test]
    fn up_to_500_keys_stay_together_and_more_are_looked_at_a_few_at_a_time() {
        assert_eq!(sizes(&[]), []);
        assert_eq!(sizes(&names(500)), [500]);
        assert_eq!(sizes(&names(501)), [100, 100, 100, 100, 100, 1]);
    }

    #[test]
    fn a_long_key_counts_as_many() {
        let long: Vec<SharedStr> = (0..4).map(|_| "k".repeat(1 << 20).into()).collect();

        assert_eq!(sizes(&long), [1, 1, 1, 1]);
    }
}
