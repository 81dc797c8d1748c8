//! Splits the keys of a query into chunks, each of which one script reads atomically.
//!
//! A query uses `SCAN`, because an index of all locks would cost every acquire a command, could
//! become inconsistent, and is rarely needed. A script for 500 keys blocks Redis for about 5 ms, so
//! larger queries use smaller chunks. For the same reason, `list.lua` returns at most 500 waiters
//! per call.

use crate::backend::SharedStr;

/// A query with up to this many keys is one atomic snapshot.
const MAX_ATOMIC: usize = 500;

/// The chunk size of larger queries. Other clients wait for one chunk at most.
const CHUNK_SIZE: usize = 100;

/// Splits `keys` into chunks, in order.
pub fn chunks(keys: &[SharedStr]) -> Vec<&[SharedStr]> {
    let limit =
        if keys.iter().map(weigh).sum::<usize>() <= MAX_ATOMIC { MAX_ATOMIC } else { CHUNK_SIZE };
    let mut result = Vec::new();
    let (mut start, mut weight) = (0, 0);
    for (at, key) in keys.iter().enumerate() {
        if at > start && weight + weigh(key) > limit {
            result.push(&keys[start..at]);
            (start, weight) = (at, 0);
        }
        weight += weigh(key);
    }
    if start < keys.len() {
        result.push(&keys[start..]);
    }
    result
}

/// A long key is as much work as several short ones.
fn weigh(key: &SharedStr) -> usize {
    1 + key.len() / 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(keys: &[SharedStr]) -> Vec<usize> {
        let result = chunks(keys);
        assert_eq!(result.concat(), keys, "each key is in one of them, in order");
        result.iter().map(|keys| keys.len()).collect()
    }

    fn names(count: usize) -> Vec<SharedStr> {
        (0..count).map(|number| format!("{number:04}").into()).collect()
    }

    #[test]
    fn up_to_500_keys_form_one_chunk_and_more_form_chunks_of_100() {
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
