//! The renewal schedule: when the renewal task checks each lease, and in which order it renews
//! them.
//!
//! Invariants:
//!
//! - Of the leases that are due, the one that expires first is renewed first.
//! - Renewals are sent in batches of 64, filled up with those due in the next 20 ms.
//! - Locks granted in a burst have their first renewal staggered by up to a sixth of the TTL.
//!   Otherwise they would always be due together.

use std::collections::BTreeSet;

use crate::backend::SharedStr;
use crate::clock::BootInstant;

/// The ids of the held locks, ordered by when the renewal task must check them.
#[derive(Debug, Default)]
pub struct RenewalSchedule {
    /// The locks that are not due yet, by the time of their next check.
    later: BTreeSet<(BootInstant, SharedStr)>,
    /// The locks that are due for renewal, by the expiry of their lease.
    ready: BTreeSet<(BootInstant, SharedStr)>,
}

/// The position of a lock in the schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// The lock is next checked at this time.
    Later(BootInstant),
    /// The lock is due for renewal, and its lease expires at this time.
    Ready(BootInstant),
}

impl RenewalSchedule {
    /// Schedules the next check of a lock for `at`; `None` unschedules it. Returns whether the
    /// check is now the earliest in the schedule.
    ///
    /// An earlier check stays scheduled: an extra check is cheaper than moving it, and schedules
    /// the next one anyway.
    pub fn plan(
        &mut self,
        id: &SharedStr,
        position: &mut Option<Position>,
        at: Option<BootInstant>,
    ) -> bool {
        if let (Some(Position::Later(planned)), Some(at)) = (*position, at)
            && planned <= at
        {
            return false;
        }
        self.remove(id, position.take());
        let Some(at) = at else { return false };
        let is_first = self.next().is_none_or(|next| at < next);
        self.later.insert((at, id.clone()));
        *position = Some(Position::Later(at));
        is_first
    }

    /// Removes a lock from the schedule.
    fn remove(&mut self, id: &SharedStr, position: Option<Position>) {
        match position {
            Some(Position::Later(at)) => self.later.remove(&(at, id.clone())),
            Some(Position::Ready(end)) => self.ready.remove(&(end, id.clone())),
            None => false,
        };
    }

    /// Takes the next lock to check, if it is due by `until`.
    pub fn take_until(&mut self, until: BootInstant) -> Option<(BootInstant, SharedStr)> {
        self.later.first().filter(|(at, _)| *at <= until)?;
        self.later.pop_first()
    }

    /// Queues a lock for renewal after [`take_until`](Self::take_until). Its lease expires at
    /// `end`.
    pub fn mark_ready(&mut self, id: SharedStr, end: BootInstant) -> Position {
        self.ready.insert((end, id));
        Position::Ready(end)
    }

    /// The number of locks that are queued for renewal.
    pub fn count_ready(&self) -> usize {
        self.ready.len()
    }

    /// Takes the queued lock whose lease expires first, if `accepts` returns `true` for that
    /// expiry.
    pub fn take_ready(&mut self, accepts: impl FnOnce(BootInstant) -> bool) -> Option<SharedStr> {
        self.ready.first().filter(|(end, _)| accepts(*end))?;
        self.ready.pop_first().map(|(_, id)| id)
    }

    /// The time of the next check, or the first expiry of a queued lock if that is earlier.
    pub fn next(&self) -> Option<BootInstant> {
        let firsts = [self.later.first(), self.ready.first()];
        firsts.into_iter().flatten().map(|(at, _)| *at).min()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn id(number: u64) -> SharedStr {
        number.to_string().into()
    }

    #[test]
    fn a_check_is_rescheduled_earlier_but_never_later() {
        let (mut schedule, mut position) = (RenewalSchedule::default(), None);
        let [soon, later] = [1, 2].map(|seconds| BootInstant::now() + Duration::from_secs(seconds));

        assert!(schedule.plan(&id(1), &mut position, Some(later)));
        assert!(schedule.plan(&id(1), &mut position, Some(soon)));
        assert!(!schedule.plan(&id(1), &mut position, Some(later)));

        assert_eq!(schedule.take_until(later), Some((soon, id(1))));
        assert_eq!(schedule.take_until(later), None);
    }

    #[test]
    fn due_locks_are_taken_in_order_of_expiry() {
        let mut schedule = RenewalSchedule::default();
        let now = BootInstant::now();
        for number in [3, 1, 2] {
            schedule.mark_ready(id(number), now + Duration::from_secs(number));
        }

        let order: Vec<_> = std::iter::from_fn(|| schedule.take_ready(|_| true)).collect();

        assert_eq!(order, [id(1), id(2), id(3)]);
    }

    #[test]
    fn removed_locks_leave_the_schedule_empty() {
        let (mut schedule, now) = (RenewalSchedule::default(), BootInstant::now());
        let mut position = None;
        schedule.plan(&id(1), &mut position, Some(now));
        let ready = schedule.mark_ready(id(2), now);

        schedule.plan(&id(1), &mut position, None);
        schedule.remove(&id(2), Some(ready));

        assert_eq!((schedule.next(), position), (None, None));
    }
}
