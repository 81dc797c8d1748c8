//! When the renewal task looks at each held lock, and in which order the due ones are renewed: the
//! lease that ends first comes first.
//!
//! **Many locks are renewed without a rush.** Of the locks that are due, the one whose lease ends
//! first comes first. They go out 64 together, filled up with those due in the next 20 ms, and no
//! more than 2048 are under way. So a call that comes meanwhile waits some milliseconds, and where
//! a server is too slow, the order stays ours. Locks that were granted in a burst have their first
//! renewal at different times, up to a sixth of the ttl early; otherwise they would be due together
//! ever after.

use std::collections::BTreeSet;

use crate::backend::SharedStr;
use crate::clock::BootInstant;

/// The held locks, by when the renewal task looks at them.
#[derive(Debug, Default)]
pub struct RenewalSchedule {
    /// Locks that are not due yet, by the time of the next look.
    later: BTreeSet<(BootInstant, SharedStr)>,
    /// Locks whose ttl is to be set in the store now, by the end of their lease.
    ready: BTreeSet<(BootInstant, SharedStr)>,
}

/// Where a lock stands in the agenda.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// The next look at it is at this time.
    Later(BootInstant),
    /// Its ttl is to be set in the store now; its lease ends at this time.
    Ready(BootInstant),
}

impl RenewalSchedule {
    /// Plans the next look at a lock for `at`, or none at all. Returns whether that is earlier than
    /// anything else in the agenda.
    ///
    /// If an earlier look is planned already, it stays: a look too many costs less than moving it,
    /// and plans the next one anyway.
    pub fn plan(
        &mut self,
        id: &SharedStr,
        turn: &mut Option<Turn>,
        at: Option<BootInstant>,
    ) -> bool {
        if let (Some(Turn::Later(planned)), Some(at)) = (*turn, at)
            && planned <= at
        {
            return false;
        }
        self.strike(id, turn.take());
        let Some(at) = at else { return false };
        let is_first = self.next().is_none_or(|next| at < next);
        self.later.insert((at, id.clone()));
        *turn = Some(Turn::Later(at));
        is_first
    }

    /// Removes a lock from the agenda.
    fn strike(&mut self, id: &SharedStr, turn: Option<Turn>) {
        match turn {
            Some(Turn::Later(at)) => self.later.remove(&(at, id.clone())),
            Some(Turn::Ready(end)) => self.ready.remove(&(end, id.clone())),
            None => false,
        };
    }

    /// Takes out the next lock to look at, if that is due by `until`.
    pub fn take_until(&mut self, until: BootInstant) -> Option<(BootInstant, SharedStr)> {
        self.later.first().filter(|(at, _)| *at <= until)?;
        self.later.pop_first()
    }

    /// Marks a lock that was taken out as ready for renewal; its lease ends at `end`.
    pub fn get_ready(&mut self, id: SharedStr, end: BootInstant) -> Turn {
        self.ready.insert((end, id));
        Turn::Ready(end)
    }

    /// How many locks are ready.
    pub fn count_ready(&self) -> usize {
        self.ready.len()
    }

    /// Takes out the ready lock whose lease ends first, if `taken` accepts the end of that lease.
    pub fn take_ready(&mut self, taken: impl FnOnce(BootInstant) -> bool) -> Option<SharedStr> {
        self.ready.first().filter(|(end, _)| taken(*end))?;
        self.ready.pop_first().map(|(_, id)| id)
    }

    /// When the next look is due or the first lease of a ready lock ends, whichever is earlier.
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
    fn a_look_moves_when_it_is_wanted_earlier_and_stays_when_it_is_wanted_later() {
        let (mut agenda, mut turn) = (RenewalSchedule::default(), None);
        let [soon, later] = [1, 2].map(|seconds| BootInstant::now() + Duration::from_secs(seconds));

        assert!(agenda.plan(&id(1), &mut turn, Some(later)));
        assert!(agenda.plan(&id(1), &mut turn, Some(soon)));
        assert!(!agenda.plan(&id(1), &mut turn, Some(later)));

        assert_eq!(agenda.take_until(later), Some((soon, id(1))));
        assert_eq!(agenda.take_until(later), None);
    }

    #[test]
    fn those_that_are_ready_come_in_the_order_their_leases_end() {
        let mut agenda = RenewalSchedule::default();
        let now = BootInstant::now();
        for number in [3, 1, 2] {
            agenda.get_ready(id(number), now + Duration::from_secs(number));
        }

        let order: Vec<_> = std::iter::from_fn(|| agenda.take_ready(|_| true)).collect();

        assert_eq!(order, [id(1), id(2), id(3)]);
    }

    #[test]
    fn what_is_struck_out_leaves_nothing_behind() {
        let (mut agenda, now) = (RenewalSchedule::default(), BootInstant::now());
        let mut turn = None;
        agenda.plan(&id(1), &mut turn, Some(now));
        let ready = agenda.get_ready(id(2), now);

        agenda.plan(&id(1), &mut turn, None);
        agenda.strike(&id(2), Some(ready));

        assert_eq!((agenda.next(), turn), (None, None));
    }
}
