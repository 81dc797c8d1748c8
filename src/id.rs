//! Lock ids: the secret that proves ownership of a lock.
//!
//! An id is `c` and 24 characters of `[a-z0-9]`, like the cuids of version 2:
//!
//! - The first 13 characters identify the process. A script that revokes a lock derives the
//!   holder's Pub/Sub channel from them, so Redis needs no registry of processes.
//! - The next two identify the manager. The first 15 are the `clientId` of `query`.
//! - The last ten are random, and too many to guess. The very last is a digit for an atomic
//!   multi-lock call, and otherwise a letter. That is only a hint for other such calls,
//!   because older releases and version 2 choose it freely.

use std::sync::Arc;

const ALPHABET: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";
const LETTERS: &[u8] = ALPHABET.split_at(26).0;
const DIGITS: &[u8] = ALPHABET.split_at(26).1;

const LENGTH: usize = 25;
/// The Lua scripts use the same length.
const PROCESS: usize = 13;
const CLIENT: usize = 15;

/// Generates a process id. It has 62 random bits, so among ten thousand processes the probability
/// of a collision is 1 in 10¹¹.
pub fn process() -> Arc<str> {
    complete([b'c'; PROCESS], 1, ALPHABET)
}

/// The process id within a lock id. Meaningless for an id that dist-lock 3 did not generate.
pub fn process_of(id: &str) -> &str {
    id.get(..PROCESS).unwrap_or(id)
}

/// The client id of a manager: the prefix of all its lock ids. Managers whose numbers differ by a
/// multiple of 1296 share a client id.
pub fn client(process: &str, manager: u64) -> String {
    let [first, second] = digits(manager).map(char::from);
    format!("{process}{first}{second}")
}

fn digits(manager: u64) -> [u8; 2] {
    [manager / 36, manager].map(|number| ALPHABET[(number % 36) as usize])
}

/// The client id within a lock id.
pub fn client_of(id: &str) -> &str {
    id.get(..CLIENT).unwrap_or(id)
}

/// Generates a lock id. About 50 of its bits come from a cryptographic generator seeded by the
/// operating system, so it neither repeats nor can be guessed.
pub fn unique(process: &str, manager: u64) -> Arc<str> {
    ending_in(LETTERS, process, manager)
}

/// Like [`unique`], for a lock of an atomic multi-lock call.
pub fn for_multi_lock(process: &str, manager: u64) -> Arc<str> {
    ending_in(DIGITS, process, manager)
}

/// Whether `id` looks like one from [`for_multi_lock`].
pub fn is_multi_lock(id: &str) -> bool {
    id.ends_with(|last: char| last.is_ascii_digit())
}

fn ending_in(endings: &[u8], process: &str, manager: u64) -> Arc<str> {
    let mut bytes = [b'c'; LENGTH];
    let prefix = process.bytes().take(PROCESS).chain(digits(manager));
    bytes.iter_mut().zip(prefix).for_each(|(character, prefix)| *character = prefix);
    complete(bytes, CLIENT, endings)
}

/// Generates a new lock id of the same kind, and with the same client id, as `id`.
pub fn another(id: &str) -> Arc<str> {
    let mut bytes = [b'c'; LENGTH];
    let prefix = id.bytes().take(CLIENT);
    bytes.iter_mut().zip(prefix).for_each(|(character, prefix)| *character = prefix);
    complete(bytes, CLIENT, if is_multi_lock(id) { DIGITS } else { LETTERS })
}

/// Fills in random characters from `start` on, at most twelve: the first digits, in base 36, of a
/// random fraction of 2⁶⁴. The last character is one of `endings`.
fn complete<const N: usize>(mut text: [u8; N], start: usize, endings: &[u8]) -> Arc<str> {
    let mut fraction: u64 = rand::random();
    for (index, character) in text.iter_mut().enumerate().skip(start) {
        let alphabet = if index + 1 == N { endings } else { ALPHABET };
        let product = u128::from(fraction) * alphabet.len() as u128;
        *character = alphabet[(product >> 64) as usize];
        fraction = product as u64;
    }
    std::str::from_utf8(&text).expect("the alphabet is ASCII").into()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn an_id_looks_like_a_cuid_and_identifies_its_process_and_manager() {
        let process = process();
        let id = unique(&process, 37);

        assert_eq!(id.len(), 25);
        assert!(id.starts_with('c'));
        assert!(id.bytes().all(|byte| ALPHABET.contains(&byte)));
        assert_eq!(process_of(&id), &*process);
        assert_eq!(client_of(&id), client(&process, 37));
        assert_ne!(client_of(&id), client(&process, 38));
    }

    #[test]
    fn ids_do_not_repeat_and_use_the_whole_alphabet() {
        let process = process();
        let ids: HashSet<_> = (0..10_000).map(|_| unique(&process, 0)).collect();
        let used: HashSet<u8> = ids.iter().flat_map(|id| id.bytes().skip(CLIENT)).collect();

        assert_eq!(ids.len(), 10_000);
        assert_eq!(used.len(), 36);
    }

    #[test]
    fn an_id_and_its_successor_show_whether_they_belong_to_a_multi_lock() {
        for _ in 0..100 {
            let (single, multi) = (unique(&process(), 0), for_multi_lock(&process(), 0));

            assert!(!is_multi_lock(&single) && !is_multi_lock(&another(&single)), "{single}");
            assert!(is_multi_lock(&multi) && is_multi_lock(&another(&multi)), "{multi}");
        }
    }

    #[test]
    fn a_foreign_id_causes_no_panic() {
        for foreign in ["", "c", "ünïcödé-is-långer-than-it-looks"] {
            let _ = (process_of(foreign), client_of(foreign));
        }
    }
}
