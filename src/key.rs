//! The names of auxiliary Redis keys: queues, fencing counters and probes.
//!
//! In a Cluster, each auxiliary key is in the same hash slot as its lock. These names are part of
//! the stored format.

use std::sync::LazyLock;

/// The key of the last fencing token. There is one per database, so the number of keys does not
/// grow.
pub const FENCE: &str = "dist-lock:fence";

/// The prefix of the keys of all queues.
pub const QUEUE: &str = "dist-lock:queue:";

/// A Cluster hash slot.
pub type Slot = u16;

/// The number of slots in a Cluster.
pub const SLOTS: usize = 16384;

/// The highest slot number.
pub const LAST_SLOT: Slot = (SLOTS - 1) as Slot;

/// The key of the queue for `lock`.
///
/// It never starts with the user's prefix, and is in the lock's hash slot whatever braces the name
/// contains. Different locks have different queues, because the character after [`QUEUE`] differs
/// between the three cases.
pub fn queue(lock: &str) -> String {
    // `format!` would take an eighth of the time that Rust spends on an operation.
    let mut queue = String::with_capacity(QUEUE.len() + lock.len() + 2);
    queue.push_str(QUEUE);
    if !lock.bytes().any(|byte| byte == b'}') {
        // The first closing brace is ours, so the whole name decides the slot.
        queue.push('{');
        queue.push_str(lock);
        queue.push('}');
        return queue;
    }
    if tag(lock).is_none() {
        queue.push_str(&format!("#{{{}}}", tag_in(slot(lock))));
    }
    queue.push(':');
    queue.push_str(lock);
    queue
}

/// The key of the last fencing token in `slot`. A Cluster has one per slot, because a script can
/// access only one slot.
pub fn fence(slot: Slot) -> String {
    format!("{FENCE}:{{{}}}", tag_in(slot))
}

/// The key in `slot` with which `process` probes for queue support. Without a slot, the key is in a
/// different slot than [`FENCE`], which detects servers that reject cross-slot scripts.
pub fn probe_key(slot: Option<Slot>, process: &str) -> String {
    format!("{QUEUE}?{{{}}}:{process}", slot.map_or(0, tag_in))
}

/// The key of the lock that owns this queue. `None` if `queue` is not a queue key.
pub fn lock_of(queue: &str) -> Option<&str> {
    let rest = queue.strip_prefix(QUEUE)?;
    if let Some(lock) = rest.strip_prefix(':') {
        return Some(lock);
    }
    match rest.strip_prefix('#') {
        Some(tagged) => tagged.split_once("}:").map(|(_, lock)| lock),
        None => rest.strip_prefix('{')?.strip_suffix('}'),
    }
}

/// The hash tag of a key: the text between the first `{` and the next `}`, unless it is empty.
fn tag(key: &str) -> Option<&str> {
    let (_, rest) = key.split_once('{')?;
    let (tag, _) = rest.split_once('}')?;
    (!tag.is_empty()).then_some(tag)
}

/// The slot of a key, as the Cluster specification computes it.
pub fn slot(key: &str) -> Slot {
    crc16(tag(key).unwrap_or(key).as_bytes()) % SLOTS as Slot
}

/// CRC16-CCITT (XMODEM): polynomial 1021, starting at zero.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, byte| crc16_of_next(crc, *byte))
}

/// Extends the checksum `crc` by one byte.
fn crc16_of_next(crc: u16, byte: u8) -> u16 {
    (0..8).fold(crc ^ (u16::from(byte) << 8), |crc, _| match crc & 0x8000 {
        0 => crc << 1,
        _ => (crc << 1) ^ 0x1021,
    })
}

/// A hash tag that maps to `slot`.
fn tag_in(slot: Slot) -> u32 {
    TAGS[usize::from(slot) % SLOTS]
}

/// For each slot, the smallest number whose decimal digits hash to it. The first call in a Cluster
/// waits for this table, so the checksums of common prefixes are reused.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut tags = vec![None; SLOTS];
    let mut missing = SLOTS;
    let mut all: Vec<u16> = Vec::new();
    for number in 0.. {
        let before = if number < 10 { 0 } else { all[number as usize / 10] };
        let crc = crc16_of_next(before, b'0' + (number % 10) as u8);
        all.push(crc);
        let tag = &mut tags[usize::from(crc) % SLOTS];
        if tag.is_none() {
            *tag = Some(number);
            missing -= 1;
            if missing == 0 {
                break;
            }
        }
    }
    tags.into_iter().flatten().collect()
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_the_cluster_specification() {
        // The specification's own example, then keys with unusual braces and the slots that Redis
        // reports.
        assert_eq!(crc16(b"123456789"), 0x31c3);
        let known = [("lock:a{b", 12665), ("lock:a{}b", 4435), ("lock:a}b", 7135)];
        for (key, expected) in known {
            assert_eq!(slot(key), expected, "{key}");
        }
    }

    #[test]
    fn a_queue_is_in_the_slot_of_its_lock() {
        let locks = ["a", "{a}b", "a{b}{c}", "a{b", "a}b", "{}", "{}a{b}", "}{", "{{a}}", "ü🔒}"];
        for lock in locks {
            assert_eq!(slot(&queue(lock)), slot(lock), "{lock} {}", queue(lock));
            assert_eq!(slot(&fence(slot(lock))), slot(lock), "{lock}");
            assert_eq!(slot(&probe_key(Some(slot(lock)), "p1")), slot(lock), "{lock}");
        }
    }

    #[test]
    fn slot_tags_match_the_stored_format() {
        assert_eq!([0, 7135, LAST_SLOT].map(tag_in), [3560, 1977, 39296]);
    }

    #[test]
    fn different_locks_have_different_queues() {
        let tag_of_braces = format!("{{{}}}:a}}", tag_in(slot("a}")));
        let locks = ["a", "{a}", "a}", "{a", "{}a", "{a}{a}", &tag_of_braces];
        let queues: std::collections::HashSet<_> = locks.iter().map(|lock| queue(lock)).collect();
        for lock in locks {
            assert_eq!(lock_of(&queue(lock)), Some(lock));
        }

        assert_eq!(queues.len(), locks.len());
    }

    #[test]
    fn the_first_probe_is_never_in_the_slot_of_the_fencing_counter() {
        // This process id itself hashes to the slot of the fencing counter.
        assert_ne!(slot(&probe_key(None, FENCE)), slot(FENCE));
    }
}
