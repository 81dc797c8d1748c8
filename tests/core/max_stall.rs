//! The stall limit: renewal pauses while the holder's event loop hangs. Also the reasons of an expiry.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use dist_lock::backend::SharedStr;
use dist_lock::lease::stall::{EventLoopMonitor, StallLimit};
use dist_lock::lease::table::{End, Expiry, Renewal, State};
use tokio::time::{Instant, sleep, sleep_until};

use crate::support::flaky::Fault;
use crate::support::holder::seconds;
use crate::support::process::{Process, TTL, milliseconds};

/// The renewal interval of `TTL`.
const INTERVAL: Duration = Duration::from_secs(10);

/// A process with a renewed lock, and an event loop that a test can block.
struct Holder {
    process: Process,
    id: SharedStr,
    blocked_until: Arc<Mutex<Instant>>,
}

impl Holder {
    async fn new(max_stall: Duration) -> Self {
        let (process, blocked_until) = (Process::new(), Arc::new(Mutex::new(Instant::now())));
        let event_loop = Arc::new_cyclic(|monitor: &Weak<EventLoopMonitor>| {
            let (monitor, blocked_until) = (monitor.clone(), blocked_until.clone());
            EventLoopMonitor::new(move || {
                let (monitor, until) = (monitor.clone(), *blocked_until.lock().unwrap());
                tokio::spawn(async move {
                    if until > Instant::now() {
                        sleep_until(until).await;
                    }
                    monitor.upgrade().inspect(|monitor| monitor.pong());
                });
            })
        });
        let stall_limit = Some(Arc::new(StallLimit { max_stall, event_loop }));
        let renewal = process.renewal(None).map(|renewal| Renewal { stall_limit, ..renewal });
        let id = process.acquire(TTL, renewal).await;
        Holder { process, id, blocked_until }
    }

    fn block_for(&self, duration: Duration) {
        *self.blocked_until.lock().unwrap() = Instant::now() + duration;
    }

    fn renewals(&self) -> usize {
        self.process.backend.count("extend")
    }
}

#[tokio::test(start_paused = true)]
async fn stall_pauses_renewal_and_leaves_the_lock_to_expire() {
    let holder = Holder::new(seconds(2)).await;
    let Holder { process, id, .. } = &holder;
    let ends = process.watch(id);

    holder.block_for(10 * TTL);

    sleep(TTL - seconds(1)).await;
    assert!(process.has_valid_lease(id) && process.is_holder(id).await);
    sleep(seconds(2)).await;
    assert!(!process.is_holder(id).await);
    assert_eq!(holder.renewals(), 0);
    assert!(matches!(ends.lock().unwrap()[..], [(End::Expired(Expiry::MaxStall), _)]));
}

#[tokio::test(start_paused = true)]
async fn stalls_below_the_limit_delay_no_renewal() {
    for max_stall in [seconds(2), seconds(45)] {
        let (holder, began) = (Holder::new(max_stall).await, Instant::now());

        while began.elapsed() < 4 * TTL {
            holder.block_for(max_stall - milliseconds(20));
            sleep(max_stall - milliseconds(15)).await;
            let due = (began.elapsed() - milliseconds(15)).div_duration_f64(INTERVAL) as usize;
            assert!(holder.renewals() >= due, "{max_stall:?} after {:?}", began.elapsed());
        }

        assert_eq!(holder.process.state(&holder.id), State::Held);
    }
}

#[tokio::test(start_paused = true)]
async fn stall_is_noticed_at_most_an_eighth_of_the_limit_late() {
    // Limits below and above the renewal interval, and stalls that begin at different phases of it.
    for max_stall in [milliseconds(800), seconds(4), seconds(16), seconds(40)] {
        let noticed = max_stall + max_stall / 8 + milliseconds(5);
        for extra in (0..8).map(|step| max_stall * step / 64) {
            let holder = Holder::new(max_stall).await;
            // A renewal is due `extra` after the stall must have been noticed.
            sleep(6 * INTERVAL - noticed - extra).await;
            holder.block_for(10 * TTL);

            sleep(noticed + extra + 2 * TTL).await;

            assert_eq!(holder.renewals(), 5, "{max_stall:?}, {extra:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_resumes_if_the_stall_ends_while_the_lease_is_valid() {
    let holder = Holder::new(seconds(2)).await;
    holder.block_for(TTL - seconds(2));
    sleep(TTL - seconds(2)).await;
    assert_eq!(holder.renewals(), 0);

    sleep(seconds(1)).await;
    assert_eq!(holder.renewals(), 1);

    sleep(2 * TTL).await;
    assert_eq!(holder.process.state(&holder.id), State::Held);
    assert!(holder.process.is_holder(&holder.id).await);
}

#[tokio::test(start_paused = true)]
async fn renewal_does_not_resume_after_the_lease_although_the_key_still_exists() {
    let holder = Holder::new(seconds(2)).await;
    holder.block_for(TTL - milliseconds(200));
    sleep(TTL - milliseconds(100)).await;
    assert!(holder.process.is_holder(&holder.id).await);

    sleep(TTL).await;

    assert_eq!((holder.renewals(), holder.process.state(&holder.id)), (0, State::Lost));
}

#[tokio::test(start_paused = true)]
async fn outage_after_a_stall_is_not_blamed_on_the_stall() {
    let holder = Holder::new(seconds(2)).await;
    holder.block_for(INTERVAL + seconds(5));
    holder.process.backend.inject_always(Fault::NotSent);

    sleep(TTL).await;

    assert_eq!(holder.process.locker.leases().loss(&holder.id), End::Expired(Expiry::Ttl));
}

#[tokio::test(start_paused = true)]
async fn expiry_names_max_hold_only_if_renewal_reached_it() {
    for (fault, expected) in [(Fault::None, Expiry::MaxHold), (Fault::NotSent, Expiry::Ttl)] {
        let process = Process::new();
        let id = process.acquire(TTL, process.renewal(Some(2 * TTL + seconds(1)))).await;
        process.backend.inject_always(fault);

        sleep(3 * TTL).await;

        assert_eq!(process.locker.leases().loss(&id), End::Expired(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn expiry_after_an_extension_names_max_hold_only_if_the_extension_outlasts_it() {
    for (extension, expected) in [(3 * TTL, Expiry::MaxHold), (TTL, Expiry::Ttl)] {
        let process = Process::new();
        let id = process.acquire(TTL, process.renewal(Some(2 * TTL))).await;
        assert_eq!(process.extend_by_id(&id, extension).await, Ok(true));
        process.backend.inject_always(Fault::NotSent);

        sleep(4 * TTL).await;

        assert_eq!(process.locker.leases().loss(&id), End::Expired(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn expiry_while_a_release_awaits_its_reply_says_so() {
    let process = Process::new();
    let id = process.acquire(seconds(1), None).await;
    let ends = process.watch(&id);
    process.backend.inject([Fault::ReplyDelayed(seconds(2))]);

    assert!(process.release(&id).await);

    assert!(matches!(ends.lock().unwrap()[..], [(End::Expired(Expiry::DuringRelease), _)]));
}
