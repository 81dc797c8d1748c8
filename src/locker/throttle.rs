//! Limits how many steps are under way at a time. So a caller that comes meanwhile waits less, and
//! an urgent step does not stand behind all others in the server's queue.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The most steps under way: a few milliseconds of a server's time.
const MOST: usize = 2048;

/// A step that has no answer after this long no longer holds up the others.
const LONG: Duration = Duration::from_millis(250);

/// The steps that were sent and not answered yet.
#[derive(Debug, Default)]
pub struct Throttle {
    /// By the number of each batch: when it was sent, and how many of its steps have no answer.
    sent: BTreeMap<u64, (Instant, usize)>,
    count: usize,
    next: u64,
}

impl Throttle {
    /// How many more may be sent now.
    pub fn room(&mut self) -> usize {
        while let Some(first) = self.sent.first_entry()
            && first.get().0.elapsed() >= LONG
        {
            self.count -= first.remove().1;
        }
        MOST.saturating_sub(self.count)
    }

    /// When there is room again even if nothing is answered; `None` if there is room now.
    pub fn next_room(&self) -> Option<Instant> {
        let (_, (first, _)) = self.sent.first_key_value()?;
        (self.count >= MOST).then_some(*first + LONG)
    }

    /// Counts steps that are sent now. Returns the number of their batch.
    pub fn send(&mut self, count: usize) -> u64 {
        let number = self.next;
        self.next += 1;
        self.sent.insert(number, (Instant::now(), count));
        self.count += count;
        number
    }

    /// Some steps of a batch were answered, and so many are `left`. Earlier batches without an
    /// answer went to another server, or are lost, so they no longer count.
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
    async fn answers_make_room() {
        let mut pace = Throttle::default();
        let all = pace.send(MOST);
        assert_eq!(pace.room(), 0);

        pace.completed(all, 40);
        assert_eq!((pace.room(), pace.next_room()), (MOST - 40, None));
        pace.completed(all, 0);

        assert_eq!(pace.room(), MOST);
    }

    #[tokio::test(start_paused = true)]
    async fn what_others_overtook_holds_up_nobody() {
        let mut pace = Throttle::default();
        let stuck = pace.send(MOST - 10);
        let other = pace.send(10);

        pace.completed(other, 4);
        assert_eq!(pace.room(), MOST - 4);
        pace.completed(stuck, 1);

        assert_eq!(pace.room(), MOST - 4);
    }

    #[tokio::test(start_paused = true)]
    async fn what_has_no_answer_for_long_makes_room_as_it_is() {
        let mut pace = Throttle::default();
        pace.send(MOST - 1);
        tokio::time::advance(LONG / 2).await;
        pace.send(1);
        assert_eq!((pace.room(), pace.next_room()), (0, Some(Instant::now() + LONG / 2)));

        tokio::time::advance(LONG / 2).await;

        assert_eq!(pace.room(), MOST - 1);
    }
}
