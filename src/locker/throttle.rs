//! Limits the number of operations in flight, so that a new call or an urgent renewal does not
//! queue behind thousands of others on the server.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The maximum number of operations in flight: a few milliseconds of server time.
const MAX_IN_FLIGHT: usize = 2048;

/// An operation without a reply after this long no longer counts against the limit.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// Counts the operations in flight, by batch.
#[derive(Debug, Default)]
pub struct Throttle {
    /// By batch number: when the batch was sent, and how many of its operations are in flight.
    sent: BTreeMap<u64, (Instant, usize)>,
    count: usize,
    next: u64,
}

impl Throttle {
    /// How many more operations may be sent now.
    pub fn room(&mut self) -> usize {
        while let Some(first) = self.sent.first_entry()
            && first.get().0.elapsed() >= STALL_TIMEOUT
        {
            self.count -= first.remove().1;
        }
        MAX_IN_FLIGHT.saturating_sub(self.count)
    }

    /// When capacity becomes available even without a reply; `None` if there is capacity now.
    pub fn next_room(&self) -> Option<Instant> {
        let (_, (first, _)) = self.sent.first_key_value()?;
        (self.count >= MAX_IN_FLIGHT).then_some(*first + STALL_TIMEOUT)
    }

    /// Counts a batch of operations that is sent now, and returns its number.
    pub fn send(&mut self, count: usize) -> u64 {
        let number = self.next;
        self.next += 1;
        self.sent.insert(number, (Instant::now(), count));
        self.count += count;
        number
    }

    /// Records that only `left` operations of a batch are still in flight. Earlier batches without
    /// a reply went to another server or are lost, so they no longer count.
    pub fn completed(&mut self, number: u64, left: usize) {
        while let Some(first) = self.sent.first_entry()
            && *first.key() < number
        {
            self.count -= first.remove().1;
        }
        if let Some((_, count)) = self.sent.get_mut(&number) {
            self.count -= *count - left;
            *count = left;
            if left == 0 {
                self.sent.remove(&number);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn replies_free_capacity() {
        let mut throttle = Throttle::default();
        let all = throttle.send(MAX_IN_FLIGHT);
        assert_eq!(throttle.room(), 0);

        throttle.completed(all, 40);
        assert_eq!((throttle.room(), throttle.next_room()), (MAX_IN_FLIGHT - 40, None));
        throttle.completed(all, 0);

        assert_eq!(throttle.room(), MAX_IN_FLIGHT);
    }

    #[tokio::test(start_paused = true)]
    async fn an_overtaken_batch_no_longer_counts() {
        let mut throttle = Throttle::default();
        let stuck = throttle.send(MAX_IN_FLIGHT - 10);
        let other = throttle.send(10);

        throttle.completed(other, 4);
        assert_eq!(throttle.room(), MAX_IN_FLIGHT - 4);
        throttle.completed(stuck, 1);

        assert_eq!(throttle.room(), MAX_IN_FLIGHT - 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_batch_no_longer_counts() {
        let mut throttle = Throttle::default();
        throttle.send(MAX_IN_FLIGHT - 1);
        tokio::time::advance(STALL_TIMEOUT / 2).await;
        throttle.send(1);
        assert_eq!(
            (throttle.room(), throttle.next_room()),
            (0, Some(Instant::now() + STALL_TIMEOUT / 2))
        );

        tokio::time::advance(STALL_TIMEOUT / 2).await;

        assert_eq!(throttle.room(), MAX_IN_FLIGHT - 1);
    }
}
