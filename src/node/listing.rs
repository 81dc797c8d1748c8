//! Encodes holders and waiters as a string for JavaScript. Each field is its length in UTF-16
//! units, a colon and its content. A separator would not work, because names may contain any
//! character.

use std::fmt::{Display, Write};
use std::time::Duration;

use crate::backend::{Holder, Listing, LockMode, Queued};
use crate::id;

/// A part is emitted once it has this many bytes. JavaScript limits the length of a string, but the
/// number of locks is unlimited.
const PART_SIZE: usize = 1 << 20;

/// Writes one row per holder and waiter, which `lib/web-locks/query.js` reads. A row has eight
/// fields:
///
/// 1. `held` or `waits`
/// 2. the key; empty if it is the same as in the previous row
/// 3. the client id of the manager
/// 4. the owner
/// 5. the number of permits; 0 for a shared lock, empty for an exclusive lock
/// 6. the fencing token
/// 7. the remaining TTL of a holder, in milliseconds
/// 8. how long it has held the lock or waited, in milliseconds
pub fn write(listings: &[Listing], mut emit: impl FnMut(String)) {
    let mut text = String::new();
    for listing in listings {
        let mut key = &*listing.key;
        let mut row = |words: [&str; 3], mode, token, times| {
            let [kind, client, owner] = words;
            write_row(
                &mut text,
                [kind, std::mem::take(&mut key), client, owner],
                mode,
                token,
                times,
            );
            if text.len() >= PART_SIZE {
                emit(std::mem::take(&mut text));
            }
        };
        for holder @ Holder { id, owner, token, ttl_left, mode } in &listing.holders {
            let owner = owner.as_deref().unwrap_or_default();
            let times = [*ttl_left, listing.age_of(holder)];
            row(["held", id::client_of(id), owner], *mode, *token, times);
        }
        for Queued { id, owner, mode, waited } in &listing.waiters {
            row(["waits", id::client_of(id), owner], *mode, None, [None, Some(*waited)]);
        }
    }
    if !text.is_empty() {
        emit(text);
    }
}

fn write_row(
    text: &mut String,
    words: [&str; 4],
    mode: LockMode,
    token: Option<u64>,
    times: [Option<Duration>; 2],
) {
    words.iter().for_each(|word| field(text, word));
    number(text, mode.capacity());
    number(text, token);
    times.iter().for_each(|time| number(text, time.map(|time| time.as_millis())));
}

fn number(text: &mut String, number: Option<impl Display>) {
    match number {
        Some(number) => field(text, &number.to_string()),
        None => field(text, ""),
    }
}

fn field(text: &mut String, word: &str) {
    let length = if word.is_ascii() { word.len() } else { word.encode_utf16().count() };
    // Writing into a string cannot fail.
    let _ = write!(text, "{length}:{word}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_is_unambiguous_for_any_strings() {
        let holder = Holder {
            id: "cprocess00000xy123456".into(),
            owner: Some("3:🔒".into()),
            token: Some(7),
            ttl_left: Some(Duration::from_millis(1500)),
            mode: LockMode::Exclusive,
        };
        let waiter = || Queued {
            id: "c".into(),
            owner: "".into(),
            mode: LockMode::Shared,
            waited: Duration::from_millis(2),
        };
        let time = Some(Duration::from_millis(30));
        let listings = [
            Listing { key: "a:1".into(), holders: vec![holder], waiters: vec![waiter()], time },
            Listing { key: "b".into(), holders: vec![], waiters: vec![waiter()], time },
        ];
        let mut texts = Vec::new();

        write(&listings, |text| texts.push(text));

        let held = "4:held3:a:115:cprocess00000xy4:3:🔒0:1:74:15002:30";
        let waits = ["5:waits0:1:c0:1:00:0:1:2", "5:waits1:b1:c0:1:00:0:1:2"];
        assert_eq!(texts, [format!("{held}{}{}", waits[0], waits[1])]);
    }
}
