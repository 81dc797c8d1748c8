//! The keys that are used beside a lock's own, in the same slot of a Cluster.

use std::sync::LazyLock;

/// The key of the last token given out: one for the whole database, so that their number does not
/// grow.
pub const FENCE: &str = "dist-lock:fence";

/// The prefix of the keys of all queues.
pub const QUEUE: &str = "dist-lock:queue:";

/// A part of a Cluster's keys, which moves as a whole from node to node.
pub type Slot = u16;

/// The number of slots in a Cluster.
pub const SLOTS: usize = 16384;

/// The last of them.
pub const LAST_SLOT: Slot = (SLOTS - 1) as Slot;

/// The key of the queue for `lock`. It never starts with a prefix of the user's. It lies in the
/// same slot as the lock, whatever braces the name has. And no two locks have the same one, because
/// the character after [`QUEUE`] differs from case to case.
pub fn queue(lock: &str) -> String {
    // `format!` would take an eighth of the time that Rust spends on a step.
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

/// The key of the last token given out in `slot`. A Cluster has one for each slot, because a script
/// reaches only one.
pub fn fence(slot: Slot) -> String {
    format!("{FENCE}:{{{}}}", tag_in(slot))
}

/// A key in `slot` with which `process` tries out whether there can be a queue. Without one, it is in another slot
/// than [`FENCE`], which shows whether a server wants all keys of a script in one.
pub fn probe_key(slot: Option<Slot>, process: &str) -> String {
    format!("{QUEUE}?{{{}}}:{process}", slot.map_or(0, tag_in))
}

/// The lock whose queue has this key, if it is the key of a queue.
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

/// The part of a key that decides its slot, if that is not the whole key: what is between the first
/// `{` and the next `}`, unless that is nothing.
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

/// The CRC16 of what has this one, followed by `byte`.
fn crc16_of_next(crc: u16, byte: u8) -> u16 {
    (0..8).fold(crc ^ (u16::from(byte) << 8), |crc, _| match crc & 0x8000 {
        0 => crc << 1,
        _ => (crc << 1) ^ 0x1021,
    })
}

/// A tag that lies in `slot`.
fn tag_in(slot: Slot) -> u32 {
    TAGS[usize::from(slot) % SLOTS]
}

/// For each slot, the smallest number whose digits, taken as a key, lie in it. The first call in a Cluster waits
/// for this, so the digits that two numbers have in common are looked at once.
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
        // The specification's own example, and names with all kinds of braces, in a server's slots.
        assert_eq!(crc16(b"123456789"), 0x31c3);
        let known = [("lock:a{b", 12665), ("lock:a{}b", 4435), ("lock:a}b", 7135)];
        for (key, expected) in known {
            assert_eq!(slot(key), expected, "{key}");
        }
    }

    #[test]
    fn a_queue_lies_in_the_slot_of_its_lock() {
        let locks = ["a", "{a}b", "a{b}{c}", "a{b", "a}b", "{}", "{}a{b}", "}{", "{{a}}", "ü🔒}"];
        for lock in locks {
            assert_eq!(slot(&queue(lock)), slot(lock), "{lock} {}", queue(lock));
            assert_eq!(slot(&fence(slot(lock))), slot(lock), "{lock}");
            assert_eq!(slot(&probe_key(Some(slot(lock)), "p1")), slot(lock), "{lock}");
        }
    }

    #[test]
    fn the_keys_of_slots_are_those_of_all_releases() {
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
    fn no_process_has_its_first_trial_in_the_slot_of_the_fence() {
        // This name is in that slot itself.
        assert_ne!(slot(&probe_key(None, FENCE)), slot(FENCE));
    }
}
