//! The event loop of a holder with a stall limit. It may hang once.
//!
//! Every check reports the true length of the stall. `tests/core/max_stall.rs` tests how closely
//! the renewal task measures it.

use std::time::Duration;

use dist_lock::clock::BootInstant;
use dist_lock::lease::stall::StallCheck;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    BeforeStall,
    StalledSince(BootInstant),
    AfterStall,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EventLoop {
    max_stall: Option<Duration>,
    phase: Phase,
    /// The result of the last check.
    was_exceeded: bool,
}

impl EventLoop {
    pub fn new(max_stall: Option<Duration>) -> Self {
        EventLoop { max_stall, phase: Phase::BeforeStall, was_exceeded: false }
    }

    pub fn may_stall(&self) -> bool {
        self.max_stall.is_some() && self.phase == Phase::BeforeStall
    }

    pub fn is_stalled(&self) -> bool {
        matches!(self.phase, Phase::StalledSince(_))
    }

    pub fn stall(&mut self, now: BootInstant) {
        self.phase = Phase::StalledSince(now);
    }

    pub fn resume(&mut self) {
        self.phase = Phase::AfterStall;
    }

    fn stalled_for(&self, now: BootInstant) -> Duration {
        match self.phase {
            Phase::StalledSince(since) => now - since,
            Phase::BeforeStall | Phase::AfterStall => Duration::ZERO,
        }
    }

    /// Whether the stall has reached the limit.
    pub fn is_exceeded(&self, now: BootInstant) -> bool {
        self.max_stall.is_some_and(|max_stall| self.stalled_for(now) >= max_stall)
    }

    /// Whether a check would have another result than the last one.
    pub fn has_changed(&self, now: BootInstant) -> bool {
        self.is_exceeded(now) != self.was_exceeded
    }

    pub fn check(&mut self, now: BootInstant) -> StallCheck {
        self.was_exceeded = self.is_exceeded(now);
        StallCheck::new(self.max_stall.expect("a stall limit"), self.stalled_for(now), now)
    }
}
