//! Many locks in one process: all are renewed without delaying other callers much, and otherwise
//! their holders are notified in time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::flaky::{Fault, Flaky};
use crate::support::process::{processes, request};
use dist_lock::backend::SharedStr;
use dist_lock::clock::BootInstant;
use dist_lock::lease::table::Entry;
use dist_lock::lease::table::{End, Expiry, Leases, Renewal, State};
use dist_lock::lease::{Grant, validity};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::waiters::local_queue::{LocalQueue, RequestKind, Sequence};
use dist_lock::{Acquire, Locker};
use tokio::time::{Instant, advance, sleep};

const TTL: Duration = Duration::from_secs(5);
const MANY: usize = 5000;

/// A process that holds many locks, all granted at the same moment.
struct ManyLocks {
    backend: Flaky,
    locker: Locker<Flaky>,
    granted: Instant,
    ids: Vec<SharedStr>,
    holder: Arc<()>,
}

impl ManyLocks {
    async fn new() -> Self {
        let backend = Flaky::default();
        let locker = Locker::new(backend.clone(), Duration::from_secs(10));
        let holder = Arc::new(());
        let mut many =
            ManyLocks { backend, locker, granted: Instant::now(), ids: Vec::new(), holder };
        for number in 0..MANY {
            many.ids.push(many.acquire(number).await);
        }
        assert_eq!(many.granted, Instant::now());
        many
    }

    async fn acquire(&self, number: usize) -> SharedStr {
        let schedule = Schedule::new(Duration::from_millis(50), Some(0), None);
        let renewal = Some(Renewal::new(Arc::downgrade(&self.holder)));
        let request = Acquire {
            renewal,
            ..Acquire::new(format!("k{number}").into(), "".into(), TTL, schedule)
        };
        self.locker.acquire(request).await.unwrap().expect("the lock is uncontended").id
    }

    fn count(&self, state: State) -> usize {
        self.ids.iter().filter(|id| self.locker.leases().state(id) == state).count()
    }
}

#[tokio::test(start_paused = true)]
async fn many_locks_granted_together_are_renewed_without_delaying_other_requests() {
    let many = ManyLocks::new().await;
    // The server is three times as fast as the renewals require.
    let each = TTL / 3 / MANY as u32 / 3;
    many.backend.set_service_time(each);

    sleep(3 * TTL).await;

    assert_eq!(many.count(State::Held), MANY);
    let least = many.ids.iter().map(|id| many.locker.leases().remaining(id)).min();
    assert!(least > Some(TTL / 2), "only {least:?} was left");
    let waited = many.backend.longest_wait();
    assert!(
        waited < 300 * each,
        "a request waited behind {} others",
        waited.div_duration_f64(each)
    );
}

#[tokio::test(start_paused = true)]
async fn many_locks_are_each_renewed_about_once_per_third_of_their_ttl() {
    let many = ManyLocks::new().await;

    sleep(4 * TTL).await;

    // The first renewal of each lock comes up to half an interval early.
    let renewals = many.backend.count("extend") as f64 / MANY as f64;
    assert!((11.0..=12.6).contains(&renewals), "{renewals} for each");
}

#[tokio::test(start_paused = true)]
async fn all_holders_are_notified_at_lease_expiry_when_renewals_get_no_reply() {
    let many = ManyLocks::new().await;
    let notified = Arc::<Mutex<Vec<_>>>::default();
    for id in &many.ids {
        let notified = notified.clone();
        let on_end = move |end| notified.lock().unwrap().push((end, Instant::now()));
        many.locker.watch(id, Box::new(on_end));
    }
    many.backend.crash();

    sleep(TTL).await;

    assert_eq!(many.count(State::Lost), MANY);
    let notified = notified.lock().unwrap();
    assert_eq!(notified.len(), MANY);
    for (end, at) in &*notified {
        assert_eq!(*end, End::Expired(Expiry::Ttl));
        let late = (*at - many.granted).abs_diff(validity(TTL));
        assert!(late <= Duration::from_millis(5), "{late:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn due_renewals_are_ordered_by_lease_expiry() {
    let leases = Leases::default();
    let holder = Arc::new(());
    let add = |name: String, seconds| {
        let ttl = Duration::from_secs(seconds);
        let grant = Grant { token: None, since: BootInstant::now(), ttl };
        let renewal = Some(Renewal::new(Arc::downgrade(&holder)));
        let key = name.as_str().into();
        leases.add(&name.into(), Entry::new(key, &grant, Instant::now(), 0, renewal));
    };
    (0..90).for_each(|number| add(format!("long {number}"), 60));
    advance(Duration::from_secs(17)).await;
    (0..5).for_each(|number| add(format!("short {number}"), 12));
    // The long leases are due since second 20, and the short ones since second 21.
    advance(Duration::from_secs(5)).await;

    let due = leases.take_due(10);

    let short = due.iter().filter(|due| due.id.starts_with("short")).count();
    assert_eq!((due.len(), short), (10, 5));
    assert!(due[..5].iter().all(|due| due.id.starts_with("short")));
    assert_eq!(leases.take_due(1000).len(), 85);
}

#[tokio::test(start_paused = true)]
async fn rolling_back_thousands_of_possibly_granted_locks_is_fast() {
    let [other, process] = processes();
    let keys: Vec<SharedStr> = (0..MANY).map(|number| format!("k{number}").into()).collect();
    let last = Acquire { key: keys[MANY - 1].clone(), ..request(TTL, None) };
    other.spawn_request(last).await.unwrap().unwrap().expect("the lock is uncontended");
    process.backend.inject_for("all", [Fault::ResetBeforeExecution]);
    let began = std::time::Instant::now();

    let all = process.locker.acquire_all(keys, request(TTL, Some(TTL / 2))).await;

    assert_eq!(all, Ok(None));
    // A quadratic scan would block the process for half a minute.
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());
}

#[test]
fn local_queue_with_thousands_of_callers_is_fast() {
    const CALLERS: Sequence = 20_000;
    let began = std::time::Instant::now();
    let now = Instant::now();

    let mut line = LocalQueue::default();
    for order in 0..CALLERS {
        line.join(order, false, Duration::ZERO);
        line.await_any_reply(order);
    }
    for order in 0..CALLERS {
        assert!(line.may_send(order, RequestKind::TryOnce));
        line.sent_for_all(order, now);
        line.found_busy(order, true, Duration::ZERO, now);
        line.rollback_started(CALLERS + order);
        line.leave(order);
        line.woken();
    }
    for order in 0..CALLERS {
        line.rollback_finished(CALLERS + order);
    }

    assert!(line.is_empty());
    // A quadratic scan would take minutes.
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());
}
