//! Who holds what and who waits, as a text for JavaScript: fields that follow each other, each with
//! its length in UTF-16 units, a colon and its text. Names may contain any character, so none could
//! separate them.

use std::fmt::{Display, Write};
use std::time::Duration;

use crate::backend::{Holder, Listing, LockMode, Queued};
use crate::id;

/// A text of this many bytes is handed over. JavaScript has a limit for texts, and locks have none.
const FULL: usize = 1 << 20;

/// One row of seven fields for each holder and each waiter: `held` or `waits`, the key (empty: that
/// of the row before), the name of the manager, the owner, how many may hold the lock at once (0: any
/// number; empty: one alone), the token, and the milliseconds that are left or that it has waited.
/// `lib/web-locks/query.js` reads them.
pub fn write(listings: &[Listing], mut tell: impl FnMut(String)) {
    let mut text = String::new();
    for Listing { key, holders, waiters } in listings {
        let mut key = &**key;
        let mut row = |words: [&str; 3], sharing, token, time| {
            let [kind, client, owner] = words;
            write_row(
                &mut text,
                [kind, std::mem::take(&mut key), client, owner],
                sharing,
                token,
                time,
            );
            if text.len() >= FULL {
                tell(std::mem::take(&mut text));
            }
        };
        for Holder { id, owner, token, ttl_left: left, mode: sharing } in holders {
            let owner = owner.as_deref().unwrap_or_default();
            row(["held", id::client_of(id), owner], *sharing, *token, *left);
        }
        for Queued { id, owner, mode: sharing, waited } in waiters {
            row(["waits", id::client_of(id), owner], *sharing, None, Some(*waited));
        }
    }
    if !text.is_empty() {
        tell(text);
    }
}

fn write_row(
    text: &mut String,
    words: [&str; 4],
    sharing: LockMode,
    token: Option<u64>,
    time: Option<Duration>,
) {
    words.iter().for_each(|word| field(text, word));
    number(text, sharing.capacity());
    number(text, token);
    number(text, time.map(|time| time.as_millis()));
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
    fn a_listing_can_be_read_whatever_its_texts_are_made_of() {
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
        let listings = [
            Listing { key: "a:1".into(), holders: vec![holder], waiters: vec![waiter()] },
            Listing { key: "b".into(), holders: vec![], waiters: vec![waiter()] },
        ];
        let mut texts = Vec::new();

        write(&listings, |text| texts.push(text));

        let held = "4:held3:a:115:cprocess00000xy4:3:🔒0:1:74:1500";
        let waits = ["5:waits0:1:c0:1:00:1:2", "5:waits1:b1:c0:1:00:1:2"];
        assert_eq!(texts, [format!("{held}{}{}", waits[0], waits[1])]);
    }
}
