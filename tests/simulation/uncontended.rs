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
use crate::support::rng::Chance;
use crate::support::network::{Audit, Fact, Network, Operation, TICK, Thread, Weather};

const TTL: Duration = Duration::from_secs(5);
/// A timeout that may be too short for a reply.
const SHORT: Duration = Duration::from_millis(200);
const LASTS: Duration = Duration::from_secs(4);
const THREADS: usize = 2;
const PROGRAMS: usize = 3;
const FIXED_SEEDS: u64 = 3;

/// A log of the backend's operations, for failure messages.
#[derive(Default)]
struct Log(Mutex<Vec<(SharedStr, String)>>);

impl Audit for Log {
    fn before(&self, _: &SharedStr) {}

    fn step(&self, step: &Operation, fact: &Fact) {
        let words = format!("{:?} {} {}: {fact:?}", Instant::now(), step.name, step.id);
        self.0.lock().unwrap().push((step.key.clone(), words));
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
            log.iter().rev().filter(about).take(20).map(|(_, words)| &**words).collect();
        last.into_iter().rev().collect::<Vec<_>>().join("\n")
    }
}

/// A program that uses locks which nobody else wants.
struct Program {
    thread: Arc<Thread>,
    keys: [SharedStr; 2],
    chance: Chance,
    is_fair: bool,
    /// The program has no request in flight.
    is_clear: bool,
    did: Vec<String>,
    log: Arc<Log>,
}

impl Program {
    fn request(&mut self, key: &SharedStr) -> Acquire {
        let short = self.chance.up_to(SHORT);
        let limit = self.chance.one_of(&[Some(Duration::ZERO), Some(short), Some(4 * TTL), None]);
        let schedule = Schedule::new(Duration::from_millis(50), None, limit);
        let lines_up = self.chance.per_mille(100);
        Acquire {
            waits_for_subscription: lines_up,
            ..Acquire::new(key.clone(), "".into(), TTL, schedule)
        }
    }

    fn soon(&mut self) -> Duration {
        let longest = self.chance.one_of(&[1, 5, 30]);
        self.chance.up_to(Duration::from_millis(longest))
    }

    fn notes(&mut self, what: impl std::fmt::Debug) {
        self.did.push(format!("[{:?}] {what:?}", Instant::now()));
    }

    /// Acquires the program's locks. Returns `None` after an acceptable error, timeout or abort.
    async fn acquires(&mut self) -> Result<Option<Vec<Lock>>, String> {
        let [one, other] = self.keys.clone();
        self.thread.clone().has_time().await;
        let request = self.request(&one);
        let (kind, gives_up) = (self.chance.below(4), self.chance.per_mille(400));
        let after = if gives_up { self.soon() } else { Duration::MAX };
        self.notes((kind, gives_up.then_some(after), &request.schedule));
        let deadline = request.schedule.deadline();
        let thread = self.thread.clone();
        let locker = &thread.locker;
        let call = thread.call_for(after, async {
            let answer = match kind {
                0 => locker.acquire_sequentially(vec![one, other], request).await,
                1 => locker.acquire_all(vec![one, other], request).await,
                _ => locker.acquire(request).await.map(|lock| lock.map(|lock| vec![lock])),
            };
            (answer, Instant::now())
        });
        let (answer, ended) = call.await.unzip();
        self.notes(&answer);
        let was_clear = std::mem::take(&mut self.is_clear);
        let late = deadline.zip(ended).map_or(Duration::ZERO, |(deadline, ended)| ended - deadline);
        if late > 2 * TICK {
            return Err(format!("the call returned {late:?} after its deadline"));
        }
        let has_time = deadline.is_none_or(|deadline| deadline > Instant::now() + TTL);
        match answer {
            None => Ok(None),
            Some(Ok(Some(locks))) => Ok(Some(locks)),
            // The timeout was too short to wait for the cleanup of the program's previous call.
            Some(Ok(None)) if !has_time && !was_clear => Ok(None),
            Some(Ok(None)) => Err("an uncontended lock was reported as busy".into()),
            Some(Err(error)) if self.is_fair && has_time => Err(format!("{error:?}")),
            Some(Err(_)) => Ok(None),
        }
    }

    async fn run(mut self, until: Instant) -> Result<(), String> {
        while Instant::now() < until {
            if let Err(lie) = self.step().await {
                let last = self.did.len().saturating_sub(12);
                let did = self.did[last..].join("\n");
                return Err(format!("{lie}\n{did}\nBackend log:\n{}", self.log.last(&self.keys)));
            }
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<(), String> {
        if self.chance.per_mille(300) {
            let pause = self.soon();
            sleep(pause).await;
        }
        let Some(locks) = self.acquires().await? else { return Ok(()) };
        self.is_clear = true;
        for (key, lock) in self.keys.clone().into_iter().zip(locks) {
            let thread = self.thread.clone();
            if self.chance.per_mille(100) {
                let _ = thread.call(thread.locker.extend(&key, &lock.id, 4000.0)).await;
            }
            let waits = self.chance.per_mille(700);
            self.notes(("release", waits));
            let release = async move { thread.call(thread.locker.release(&key, &lock.id)).await };
            if waits {
                let released = release.await;
                self.notes(&released);
                self.is_clear &= released == Ok(true);
                if self.is_fair && released != Ok(true) {
                    return Err(format!("the release returned {released:?}"));
                }
            } else {
                self.is_clear = false;
                // Start the release before the next call.
                self.thread.has_time().await;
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
async fn contends(thread: Arc<Thread>, mut chance: Chance, until: Instant) {
    thread.has_time().await;
    while Instant::now() < until {
        let schedule = Schedule::new(Duration::from_millis(50), None, Some(Duration::from_secs(1)));
        let key = SharedStr::from("lock:contended");
        let request = Acquire::new(key.clone(), "".into(), TTL, schedule);
        let call = thread.call(thread.locker.acquire(request));
        if let Ok(Some(lock)) = call.await {
            sleep(chance.up_to(Duration::from_millis(5))).await;
            let _ = thread.call(thread.locker.release(&key, &lock.id)).await;
        }
        sleep(chance.up_to(Duration::from_millis(300))).await;
    }
}

/// Causes background disturbances until it is dropped. Of these, only an outage counts as a fault.
async fn trouble(
    network: Arc<Network>,
    threads: Vec<Arc<Thread>>,
    is_fair: bool,
    mut chance: Chance,
) {
    loop {
        sleep(chance.up_to(Duration::from_millis(100))).await;
        match chance.below(20) {
            0 if !is_fair => network.outage(chance.up_to(Duration::from_millis(500))),
            0..6 => {
                let thread = &threads[chance.below(threads.len() as u64) as usize];
                thread.is_busy_for(chance.up_to(Duration::from_millis(200)));
            }
            _ => network.flush_scripts(),
        }
    }
}

async fn simulate(mut chance: Chance) -> Result<usize, String> {
    let is_fair = chance.per_mille(500);
    let delay = Duration::from_millis(chance.one_of(&[0, 1, 5]));
    let fair = Weather { delay, keeps: false, ..Weather::FAIR };
    let weather = match is_fair {
        true => fair,
        false => Weather { broken: 10, silent: chance.one_of(&[0, 1]), refused: 10, ..fair },
    };
    let log = Arc::<Log>::default();
    let network = Network::new(log.clone(), chance.fork(), weather, None, true);
    network.speak();
    let locker = Arc::new(Locker::new(network.process(), Duration::from_secs(3)));
    let first = Thread::start(locker);
    let threads = vec![first.clone(), first.another(Instant::now() + chance.up_to(LASTS))];
    let until = Instant::now() + LASTS;
    let (mut programs, mut others) = (JoinSet::new(), JoinSet::new());
    let mut all = vec![SharedStr::from("lock:contended")];
    for number in 0..PROGRAMS * THREADS {
        let keys = ["a", "b"].map(|name| SharedStr::from(format!("lock:{number}{name}")));
        let thread = threads[number % THREADS].clone();
        all.extend(keys.clone());
        let chance = chance.fork();
        programs.spawn(
            Program {
                thread,
                keys,
                chance,
                is_fair,
                is_clear: true,
                did: Vec::new(),
                log: log.clone(),
            }
            .run(until),
        );
    }
    for thread in &threads {
        others.spawn(contends(thread.clone(), chance.fork(), until));
    }
    let trouble = tokio::spawn(trouble(network.clone(), threads.clone(), is_fair, chance.fork()));
    let mut count = 0;
    while let Some(done) = programs.join_next().await {
        done.expect("no program panics")?;
        count += 1;
    }
    while others.join_next().await.is_some() {}
    trouble.abort();
    network.set_weather(fair);
    // Abandoned locks are rolled back at once, unless their replies were lost.
    sleep(Duration::from_secs(1)).await;
    if !is_fair {
        sleep(2 * TTL).await;
    }
    let store = network.memory.clone().client();
    for key in all {
        if let Some(holder) = store.read(&key).await.unwrap() {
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
        let outcome = runtime.block_on(simulate(Chance::new(seed)));
        outcome.unwrap_or_else(|lie| panic!("SEED={seed}\n{lie}"));
    }
}
