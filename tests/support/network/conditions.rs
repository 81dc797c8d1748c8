//! Network conditions, and bugs that can be injected.

use std::time::Duration;

/// The latency and fault rates of the network. Rates are per mille.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Conditions {
    /// The maximum one-way latency.
    pub delay: Duration,
    /// The maximum delay between a reply and the wake-up of the task that awaits it.
    pub wake_up: Duration,
    /// The rate of requests whose connection is refused.
    pub refused: u64,
    /// The rate of requests that break the connection, which fails all requests in flight.
    pub broken: u64,
    /// The rate of requests that never get a reply.
    pub silent: u64,
    /// The rate of lost messages.
    pub lost_messages: u64,
    /// The rate of delayed messages, and their maximum delay.
    pub late_messages: u64,
    pub message_delay: Duration,
    /// The rate of duplicated messages.
    pub duplicated_messages: u64,
    /// Whether requests on a broken connection can still arrive after those on the next one, as
    /// behind a proxy.
    pub reorders_across_connections: bool,
}

impl Conditions {
    /// A network without faults.
    pub const RELIABLE: Conditions = Conditions {
        delay: Duration::from_millis(2),
        wake_up: Duration::ZERO,
        refused: 0,
        broken: 0,
        silent: 0,
        lost_messages: 0,
        late_messages: 0,
        message_delay: Duration::ZERO,
        duplicated_messages: 0,
        reorders_across_connections: true,
    };
}

/// A deliberate bug in the backend or in a holder, to test that the checker detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Every acquire succeeds.
    GrantsEveryAcquire,
    /// The fencing token never increases.
    ConstantToken,
    /// Heartbeats never get a reply.
    HeartbeatsHang,
    /// A heartbeat removes the waiter from the queue and reports that.
    HeartbeatsDequeue,
    /// An extension reports success but does nothing.
    ExtendsDoNothing,
    /// A cancellation leaves the waiter in the queue.
    CancelsDoNothing,
    /// A release frees the lock whatever its id.
    AnybodyReleases,
    /// A semaphore grants one permit too many.
    OnePermitMore,
    /// Revocations are not published.
    SilentRevocation,
    /// A release deletes the lock before its minimum hold time has passed.
    ReleasesIgnoreMinHold,
    /// Renewal continues however long the holder's event loop hangs.
    RenewalsIgnoreStalls,
}
