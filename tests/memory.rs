//! What a caller takes of memory, so that a hundred thousand of them are nothing to worry about.
// The binding brings an allocator of its own.
#![cfg(not(feature = "node"))]
// The futures of all kinds of stores are in one another.
#![recursion_limit = "256"]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dist_lock::backend::{Acquired, AnyBackend, Wait, Waiter};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Locker, Settings};
use futures_util::FutureExt;
use tokio::task::unconstrained;

/// Counts what is taken and not given back.
struct Counting;

static TAKEN: AtomicUsize = AtomicUsize::new(0);

// SAFETY: the system's allocator does the work.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        TAKEN.fetch_add(layout.size(), Ordering::Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        TAKEN.fetch_sub(layout.size(), Ordering::Relaxed);
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const WAITERS: usize = 10_000;
const PER_KEY: usize = 10;

/// What `src/node/calls.rs` keeps for each call besides.
const BINDING: usize = 72;

fn request(number: usize, timeout: Option<Duration>) -> Acquire {
    let schedule = Schedule::new(Duration::from_millis(50), None, timeout);
    let key = format!("lock:{}", number % (WAITERS / PER_KEY));
    Acquire::new(key.into(), "".into(), Duration::from_secs(60), schedule)
}

/// A locker that messages reach, and in which all keys are held.
async fn taken(name: &str) -> Locker<AnyBackend> {
    let store = AnyBackend::open("p".into(), &Settings::Memory(name.into())).unwrap();
    let locker = Locker::new(store, Duration::ZERO);
    for number in 0..WAITERS / PER_KEY {
        assert!(locker.acquire(request(number, None)).await.unwrap().is_some());
    }
    // Messages reach us from the first wait on.
    let one = Some(Duration::from_millis(10));
    assert_eq!(locker.acquire(request(0, one)).await, Ok(None));
    locker
}

/// The bytes that the store in this process keeps for each of many waiters, as Redis would.
async fn measure_store() -> usize {
    let locker = taken("store").await;
    let waiter =
        |number: usize| Waiter::with_id(number.to_string().into(), Duration::from_secs(60));
    let waiters: Vec<_> = (0..WAITERS).map(waiter).collect();

    let before = TAKEN.load(Ordering::Relaxed);
    for (number, waiter) in waiters.iter().enumerate() {
        let key = request(number, None).key;
        let answer = locker.backend().acquire(&key, waiter, Wait::JoinQueue).await;
        assert!(matches!(answer, Ok(Acquired::Waiting(_, Some(_)))));
    }
    (TAKEN.load(Ordering::Relaxed) - before) / WAITERS
}

/// The bytes for each of many waiters, with those in the store. They are polled twice, as by a task that is woken for
/// something else.
async fn measure(timeout: Option<Duration>) -> usize {
    let locker = taken(&format!("waiters {timeout:?}")).await;
    let mut waiters = Vec::with_capacity(WAITERS);

    let before = TAKEN.load(Ordering::Relaxed);
    waiters.extend((0..WAITERS).map(|number| Box::pin(locker.acquire(request(number, timeout)))));
    for _ in 0..2 {
        assert!(waiters.iter_mut().all(|waiter| unconstrained(waiter).now_or_never().is_none()));
    }
    (TAKEN.load(Ordering::Relaxed) - before) / WAITERS
}

/// The bytes for each of many locks that are held.
async fn measure_held() -> usize {
    let store = AnyBackend::open("p".into(), &Settings::Memory("held".into())).unwrap();
    let locker = Locker::new(store, Duration::ZERO);
    let request = |number| Acquire { key: format!("lock:{number}").into(), ..request(0, None) };
    assert!(locker.acquire(request(0)).await.unwrap().is_some());

    let mut locks = Vec::with_capacity(WAITERS);
    let before = TAKEN.load(Ordering::Relaxed);
    for number in 1..=WAITERS {
        locks.push(locker.acquire(request(number)).await.unwrap());
    }
    let taken = TAKEN.load(Ordering::Relaxed) - before;
    taken / WAITERS
}

// One test, because what is counted is that of the process.
#[tokio::test(start_paused = true)]
async fn a_caller_that_waits_and_a_lock_that_is_held_take_little() {
    // With what the store in this process keeps of them.
    let held = measure_held().await;
    assert!(held < 1200, "{held} bytes for one that is held");

    let in_store = measure_store().await;
    let for_ever = measure(None).await - in_store;
    let bounded = measure(Some(Duration::from_secs(30))).await - in_store;
    println!("{for_ever} bytes for a waiter, {bounded} with a deadline");
    assert!(for_ever + BINDING <= 400, "{for_ever} bytes for one without a deadline");
    assert!(bounded + BINDING <= 520, "{bounded} bytes for one with a deadline");
}
