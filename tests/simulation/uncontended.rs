//! A random simulation of uncontended locks, over real sockets and on a paused clock.
//!
//! A program always gets a lock that nobody else wants, whatever it has timed out on, released or
//! aborted before, and on whichever connection. Meanwhile, other programs on the same threads
//! contend for another lock.
//!
//! `SEED` and `SEEDS` work as in `contended.rs`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use dist_lock::backend::SharedStr;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Lock, Locker};
use futures_util::FutureExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::contended::seeds;
use crate::support::network::{Audit, Conditions, Effects, Network, Operation, TICK, Thread};
use crate::support::rng::Rng;

const TTL: Duration = Duration::from_secs(5);
/// A timeout that may be too short for a reply.
const SHORT_TIMEOUT: Duration = Duration::from_millis(200);
const DURATION: Duration = Duration::from_secs(4);
const THREADS: usize = 2;
const PROGRAMS: usize = 3;
const FIXED_SEEDS: u64 = 3;

/// A log of the backend's operations, for failure messages.
#[derive(Default)]
struct Log(Mutex<Vec<(SharedStr, String)>>);

impl Audit for Log {
    fn before(&self, _: &SharedStr) {}

    fn after(&self, operation: &Operation, effects: &Effects) {
        let details =
            format!("{:?} {} {}: {effects:?}", Instant::now(), operation.name, operation.id);
        self.0.lock().unwrap().push((operation.key.clone(), details));
    }

    fn disturbed(&self, _: usize, until: Instant) {
        self.0
            .lock()
            .unwrap()
            .push(("".into(), format!("{:?} disturbed until {until:?}", Instant::now())));
    }
}

impl Log {
    /// Formats the last operations on these keys.
    fn last(&self, keys: &[SharedStr]) -> String {
        let log = self.0.lock().unwrap();
        let about = |(key, _): &&(SharedStr, String)| key.is_empty() || keys.contains(key);
        let last: Vec<&str> =
            log.iter().rev().filter(about).take(20).map(|(_, details)| &**details).collect();
        last.into_iter().rev().collect::<Vec<_>>().join("\n")
    }
}

/// A program that uses locks which nobody else wants.
struct Program {
    thread: Arc<Thread>,
    keys: [SharedStr; 3],
    rng: Rng,
    is_reliable: bool,
    /// The program has no request in flight.
    is_idle: bool,
    history: Vec<String>,
    log: Arc<Log>,
}

impl Program {
    fn request(&mut self, key: &SharedStr) -> Acquire {
        let short = self.rng.up_to(SHORT_TIMEOUT);
        let limit = self.rng.one_of(&[Some(Duration::ZERO), Some(short), Some(4 * TTL), None]);
        let schedule = Schedule::new(Duration::from_millis(50), None, limit);
        let waits_for_subscription = self.rng.per_mille(100);
        Acquire { waits_for_subscription, ..Acquire::new(key.clone(), "".into(), TTL, schedule) }
    }

    fn short_delay(&mut self) -> Duration {
        let longest = self.rng.one_of(&[1, 5, 30]);
        self.rng.up_to(Duration::from_millis(longest))
    }

    fn record(&mut self, what: impl std::fmt::Debug) {
        self.history.push(format!("[{:?}] {what:?}", Instant::now()));
    }

    /// Acquires the program's locks. Returns `None` after an acceptable error, timeout or abort.
    async fn acquire(&mut self) -> Result<Option<Vec<Lock>>, String> {
        let [one, other, third] = self.keys.clone();
        self.thread.clone().wait_until_idle().await;
        let request = self.request(&one);
        let (kind, gives_up) = (self.rng.below(4), self.rng.per_mille(400));
        let after = if gives_up { self.short_delay() } else { Duration::MAX };
        self.record((kind, gives_up.then_some(after), &request.schedule));
        let deadline = request.schedule.deadline();
        let thread = self.thread.clone();
        let locker = &thread.locker;
        let call = thread.call_for(after, async {
            let reply = match kind {
                0 => locker.acquire_sequentially(vec![one, other, third], request).await,
                1 => locker.acquire_all(vec![one, other], request).await,
                _ => locker.acquire(request).await.map(|lock| lock.map(|lock| vec![lock])),
            };
            (reply, Instant::now())
        });
        let (reply, ended) = call.await.unzip();
        self.record(&reply);
        let was_idle = std::mem::take(&mut self.is_idle);
        let late = deadline.zip(ended).map_or(Duration::ZERO, |(deadline, ended)| ended - deadline);
        if late > 2 * TICK {
            return Err(format!("the call returned {late:?} after its deadline"));
        }
        let has_time = deadline.is_none_or(|deadline| deadline > Instant::now() + TTL);
        match reply {
            None => Ok(None),
            Some(Ok(Some(locks))) => Ok(Some(locks)),
            // The timeout was too short to wait for the cleanup of the program's previous call.
            Some(Ok(None)) if !has_time && !was_idle => Ok(None),
            Some(Ok(None)) => Err("an uncontended lock was reported as busy".into()),
            Some(Err(error)) if self.is_reliable && has_time => Err(format!("{error:?}")),
            Some(Err(_)) => Ok(None),
        }
    }

    async fn run(mut self, until: Instant) -> Result<(), String> {
        while Instant::now() < until {
            if let Err(failure) = self.iterate().await {
                let last = self.history.len().saturating_sub(12);
                let history = self.history[last..].join("\n");
                return Err(format!(
                    "{failure}\n{history}\nBackend log:\n{}",
                    self.log.last(&self.keys)
                ));
            }
        }
        Ok(())
    }

    async fn iterate(&mut self) -> Result<(), String> {
        if self.rng.per_mille(300) {
            let pause = self.short_delay();
            sleep(pause).await;
        }
        let Some(locks) = self.acquire().await? else { return Ok(()) };
        self.is_idle = true;
        for (key, lock) in self.keys.clone().into_iter().zip(locks) {
            let thread = self.thread.clone();
            if self.rng.per_mille(100) {
                let _ = thread.call(thread.locker.extend(&key, &lock.id, 4000.0)).await;
            }
            let waits = self.rng.per_mille(700);
            self.record(("release", waits));
            let release = async move { thread.call(thread.locker.release(&key, &lock.id)).await };
            if waits {
                let released = release.await;
                self.record(&released);
                self.is_idle &= released == Ok(true);
                if self.is_reliable && released != Ok(true) {
                    return Err(format!("the release returned {released:?}"));
                }
            } else {
                self.is_idle = false;
                // Start the release before the next call.
                self.thread.wait_until_idle().await;
                let mut release = Box::pin(release);
                if (&mut release).now_or_never().is_none() {
                    tokio::spawn(release);
                }
            }
        }
        Ok(())
    }
}

/// Contends for a shared key, so that there are messages, a queue and a second connection.
async fn contend(thread: Arc<Thread>, mut rng: Rng, until: Instant) {
    thread.wait_until_idle().await;
    while Instant::now() < until {
        let schedule = Schedule::new(Duration::from_millis(50), None, Some(Duration::from_secs(1)));
        let key = SharedStr::from("lock:contended");
        let request = Acquire::new(key.clone(), "".into(), TTL, schedule);
        let call = thread.call(thread.locker.acquire(request));
        if let Ok(Some(lock)) = call.await {
            sleep(rng.up_to(Duration::from_millis(5))).await;
            let _ = thread.call(thread.locker.release(&key, &lock.id)).await;
        }
        sleep(rng.up_to(Duration::from_millis(300))).await;
    }
}

/// Causes background disturbances until it is dropped. Of these, only an outage counts as a fault.
async fn inject_faults(
    network: Arc<Network>,
    threads: Vec<Arc<Thread>>,
    is_reliable: bool,
    mut rng: Rng,
) {
    loop {
        sleep(rng.up_to(Duration::from_millis(100))).await;
        match rng.below(20) {
            0 if !is_reliable => network.outage(rng.up_to(Duration::from_millis(500))),
            0..6 => {
                let thread = &threads[rng.below(threads.len() as u64) as usize];
                thread.block_for(rng.up_to(Duration::from_millis(200)));
            }
            _ => network.flush_scripts(),
        }
    }
}

async fn simulate(mut rng: Rng) -> Result<usize, String> {
    let is_reliable = rng.per_mille(500);
    let delay = Duration::from_millis(rng.one_of(&[0, 1, 5]));
    let reliable = Conditions { delay, reorders_across_connections: false, ..Conditions::RELIABLE };
    let conditions = match is_reliable {
        true => reliable,
        false => Conditions { broken: 10, silent: rng.one_of(&[0, 1]), refused: 10, ..reliable },
    };
    let log = Arc::<Log>::default();
    let network = Network::new(log.clone(), rng.fork(), conditions, None, true);
    network.use_redis_protocol();
    let locker = Arc::new(Locker::new(network.process(), Duration::from_secs(3)));
    let first = Thread::start(locker);
    let threads = vec![first.clone(), first.another(Instant::now() + rng.up_to(DURATION))];
    let until = Instant::now() + DURATION;
    let (mut programs, mut others) = (JoinSet::new(), JoinSet::new());
    let mut all = vec![SharedStr::from("lock:contended")];
    for number in 0..PROGRAMS * THREADS {
        let keys = ["a", "b", "c"].map(|name| SharedStr::from(format!("lock:{number}{name}")));
        let thread = threads[number % THREADS].clone();
        all.extend(keys.clone());
        let rng = rng.fork();
        programs.spawn(
            Program {
                thread,
                keys,
                rng,
                is_reliable,
                is_idle: true,
                history: Vec::new(),
                log: log.clone(),
            }
            .run(until),
        );
    }
    for thread in &threads {
        others.spawn(contend(thread.clone(), rng.fork(), until));
    }
    let faults =
        tokio::spawn(inject_faults(network.clone(), threads.clone(), is_reliable, rng.fork()));
    let mut count = 0;
    while let Some(done) = programs.join_next().await {
        done.expect("no program panics")?;
        count += 1;
    }
    while others.join_next().await.is_some() {}
    faults.abort();
    network.set_conditions(reliable);
    // Abandoned locks are rolled back at once, unless their replies were lost.
    sleep(Duration::from_secs(1)).await;
    if !is_reliable {
        sleep(2 * TTL).await;
    }
    let backend = network.memory.clone().client();
    for key in all {
        if let Some(holder) = backend.read(&key).await.unwrap() {
            return Err(format!(
                "{key} was left behind: {holder:?}\n{}",
                log.last(std::slice::from_ref(&key))
            ));
        }
    }
    network.end();
    Ok(count)
}

#[test]
#[ignore = "npm run test:checker"]
fn uncontended_lock_is_always_acquired() {
    for seed in seeds(FIXED_SEEDS) {
        let mut clock = tokio::runtime::Builder::new_current_thread();
        let runtime = clock.enable_all().start_paused(true).build().unwrap();
        let outcome = runtime.block_on(simulate(Rng::new(seed)));
        outcome.unwrap_or_else(|failure| panic!("SEED={seed}\n{failure}"));
    }
}
