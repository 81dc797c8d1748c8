//! The memory backend with scripted fault injection.

mod pubsub;

use std::collections::{HashMap, VecDeque};
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dist_lock::backend::memory::{Client, Memory};
use dist_lock::backend::{
    Acquired, AcquiredAll, Heartbeat, Listing, Messages, Mode, Released, SharedStr, Ttl, Wait,
    Waiter,
};
use dist_lock::clock::BootInstant;
use dist_lock::{Backend, Cause, Error, Holder, Result};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use pubsub::Mail;

/// The fault to inject into one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The request is executed and its reply arrives.
    Answered,
    /// The request fails without being sent.
    NotSent,
    /// The request is never sent, and the caller waits forever.
    NeverSent,
    /// The request is executed, but the connection breaks before the reply arrives.
    ReplyLost,
    /// The request is executed, and the caller waits forever for the reply.
    Silence,
    /// The request is executed at once, and the reply takes this long.
    Late(Duration),
    /// The request is executed and replied to after this delay.
    Slow(Duration),
    /// The connection breaks before the request is executed. The caller sees an unknown outcome.
    LostUnsent,
    /// Like `ResetBeforeExecution`, but the connection breaks after this delay.
    LostUnsentLate(Duration),
    /// Like `ReplyLost`, but the connection breaks after this delay.
    LostLate(Duration),
    /// The connection breaks, and the request is still executed after this delay.
    CarriedOutLate(Duration),
    /// The server rejects the request with `NOPERM`.
    Refused,
    /// The server's certificate is not trusted.
    Untrusted,
    /// The server is still loading its data.
    Loading,
    /// The server has become a replica.
    ReadOnly,
}

/// A backend that injects the configured faults into its next requests. Clones share their state.
#[derive(Debug, Clone)]
pub struct Flaky {
    client: Arc<Client>,
    has_queue: Arc<AtomicBool>,
    fates: Arc<Mutex<VecDeque<Fate>>>,
    by_name: Arc<Mutex<HashMap<&'static str, VecDeque<Fate>>>>,
    always: Arc<Mutex<Option<Fate>>>,
    steps: Arc<Mutex<Vec<String>>>,
    messages: Arc<Mutex<Mail>>,
    work: Arc<Mutex<Work>>,
    settles_until: Arc<Mutex<Option<BootInstant>>>,
    moved: Arc<Notify>,
    memory: Arc<Memory>,
    cut_off: Arc<Mutex<Option<SharedStr>>>,
}

/// The simulated load of the server.
#[derive(Debug)]
struct Work {
    /// The service time of one request.
    each: Duration,
    /// When the server will have finished its backlog.
    done: Instant,
    longest: Duration,
}

impl Default for Flaky {
    fn default() -> Self {
        Flaky::on(&Arc::default())
    }
}

impl Flaky {
    /// Creates one process's connection to `memory`.
    pub fn on(memory: &Arc<Memory>) -> Self {
        Flaky {
            client: Arc::new(memory.clone().client()),
            has_queue: Arc::new(true.into()),
            fates: Arc::default(),
            by_name: Arc::default(),
            always: Arc::default(),
            steps: Arc::default(),
            messages: Arc::default(),
            work: Arc::new(Mutex::new(Work {
                each: Duration::ZERO,
                done: Instant::now(),
                longest: Duration::ZERO,
            })),
            settles_until: Arc::default(),
            moved: Arc::default(),
            memory: memory.clone(),
            cut_off: Arc::default(),
        }
    }

    /// The underlying memory backend, which has no faults.
    pub fn memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// Sets the faults for the next requests with this operation name.
    pub fn set_for(&self, name: &'static str, fates: impl IntoIterator<Item = Fate>) {
        self.by_name.lock().unwrap().insert(name, fates.into_iter().collect());
    }

    /// Sets the fault for every request that has no other fault configured.
    pub fn set_always(&self, fate: Fate) {
        *self.always.lock().unwrap() = Some(fate);
    }

    /// Fails heartbeats and reads for keys with this suffix, as if their Cluster node were down.
    pub fn cut_off(&self, key: SharedStr) {
        *self.cut_off.lock().unwrap() = Some(key);
    }

    fn reaches(&self, key: &SharedStr, name: &str, id: &str) -> Result<()> {
        if self.cut_off.lock().unwrap().as_ref().is_some_and(|end| key.ends_with(&**end)) {
            self.steps.lock().unwrap().push(format!("{name} {id}"));
            return Err(Error::Unreachable(Cause::new("refused")));
        }
        Ok(())
    }

    /// Starts a failover grace period of this length.
    pub fn settle(&self, time: Duration) {
        *self.settles_until.lock().unwrap() = Some(BootInstant::now() + time);
    }

    /// Drops all further requests and messages, as if the process or its machine had crashed.
    pub fn die(&self) {
        self.set_always(Fate::NeverSent);
        self.messages.lock().unwrap().is_lost = true;
    }

    /// Signals a failover to a server that has the same data.
    pub fn moves(&self) {
        self.moved.notify_one();
    }

    /// Makes the server execute requests one at a time, with this service time for each.
    pub fn take_time(&self, each: Duration) {
        self.work.lock().unwrap().each = each;
    }

    /// The longest time that a request has waited behind others.
    pub fn longest_wait(&self) -> Duration {
        self.work.lock().unwrap().longest
    }

    /// Waits until the server has executed this request, if a service time is set.
    async fn turn(&self) {
        let done = {
            let mut work = self.work.lock().unwrap();
            if work.each.is_zero() {
                return;
            }
            let begins = work.done.max(Instant::now());
            work.longest = work.longest.max(begins - Instant::now());
            work.done = begins + work.each;
            work.done
        };
        sleep_until(done).await;
    }

    /// The number of requests so far that start with `name`.
    pub fn count(&self, name: &str) -> usize {
        self.steps().iter().filter(|step| step.starts_with(name)).count()
    }

    /// A backend without a wait queue, which forces polling mode.
    pub fn classic() -> Self {
        let store = Flaky::default();
        store.have_queue(false);
        store
    }

    /// Sets whether the backend offers this process a wait queue.
    pub fn have_queue(&self, has_queue: bool) {
        self.has_queue.store(has_queue, Ordering::Relaxed);
    }

    fn has_queue(&self) -> bool {
        self.has_queue.load(Ordering::Relaxed)
    }

    /// Sets the faults for the next requests, whatever their operation.
    pub fn set(&self, fates: impl IntoIterator<Item = Fate>) {
        *self.fates.lock().unwrap() = fates.into_iter().collect();
    }

    /// The requests so far, each as its operation name and lock id.
    pub fn steps(&self) -> Vec<String> {
        self.steps.lock().unwrap().clone()
    }

    async fn meet<T>(
        &self,
        name: &str,
        id: &str,
        step: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.steps.lock().unwrap().push(format!("{name} {id}"));
        let of_name = self.by_name.lock().unwrap().get_mut(name).and_then(VecDeque::pop_front);
        let next = of_name.or_else(|| self.fates.lock().unwrap().pop_front());
        let fate = next.or(*self.always.lock().unwrap()).unwrap_or(Fate::Answered);
        match fate {
            Fate::NeverSent => return pending().await,
            Fate::NotSent => return Err(Error::Unreachable(Cause::new("refused"))),
            Fate::Untrusted => return Err(Error::Untrusted(Cause::new("unknown issuer"))),
            Fate::Refused => return Err(refusal("NOPERM")),
            Fate::Loading => return Err(refusal("LOADING")),
            Fate::ReadOnly => return Err(refusal("READONLY")),
            Fate::LostUnsent => return Err(Error::Unknown(Cause::new("reset"))),
            Fate::LostUnsentLate(delay) => {
                sleep(delay).await;
                return Err(Error::Unknown(Cause::new("reset")));
            }
            Fate::Slow(delay) => sleep(delay).await,
            _ => {}
        }
        self.turn().await;
        let answer = step.await;
        match fate {
            Fate::ReplyLost => Err(Error::Unknown(Cause::new("reset"))),
            Fate::Silence => pending().await,
            Fate::Late(delay) => {
                sleep(delay).await;
                answer
            }
            Fate::LostLate(delay) => {
                sleep(delay).await;
                Err(Error::Unknown(Cause::new("reset")))
            }
            _ => answer,
        }
    }
}

impl Flaky {
    /// Returns the delay if the next request with this name is to be executed late.
    fn is_late(&self, name: &str) -> Option<Duration> {
        let mut by_name = self.by_name.lock().unwrap();
        let fates = by_name.get_mut(name)?;
        let Some(Fate::CarriedOutLate(delay)) = fates.front() else { return None };
        let delay = *delay;
        fates.pop_front();
        Some(delay)
    }
}

fn later<T>(delay: Duration, step: impl Future<Output = T> + Send + 'static) -> Error {
    tokio::spawn(async move {
        sleep(delay).await;
        step.await;
    });
    Error::Unknown(Cause::new("reset"))
}

fn refusal(code: &str) -> Error {
    Error::Redis { code: code.into(), message: "no".into() }
}

impl Backend for Flaky {
    async fn acquire(&self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Result<Acquired> {
        let wait = if self.has_queue() { wait } else { Wait::No };
        if let Some(delay) = self.is_late("acquire") {
            let (client, key, waiter) = (self.client.clone(), key.clone(), waiter.clone());
            let step = async move { client.acquire(&key, &waiter, wait).await };
            return Err(later(delay, step));
        }
        match self.meet("acquire", &waiter.id, self.client.acquire(key, waiter, wait)).await? {
            Acquired::Busy if !self.has_queue() => Ok(Acquired::NoQueue),
            acquired => Ok(acquired),
        }
    }

    async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<Released> {
        self.meet("release", id, self.client.release(key, id)).await
    }

    async fn extend(&self, key: &SharedStr, id: &SharedStr, lasts: Ttl) -> Result<Released> {
        if let Some(delay) = self.is_late("extend") {
            let (client, key, id) = (self.client.clone(), key.clone(), id.clone());
            let step = async move { client.extend(&key, &id, lasts).await };
            return Err(later(delay, step));
        }
        self.meet("extend", id, self.client.extend(key, id, lasts)).await
    }

    async fn cancel(&self, key: &SharedStr, waiter: &Waiter) -> Result<Released> {
        let name = if self.has_queue() { "cancel" } else { "release" };
        self.meet(name, &waiter.id, self.client.cancel(key, waiter)).await
    }

    async fn heartbeat(
        &self,
        key: &SharedStr,
        first: &Waiter,
        delay: Duration,
    ) -> Result<Heartbeat> {
        self.reaches(key, "heartbeat", &first.id)?;
        self.meet("heartbeat", &first.id, self.client.heartbeat(key, first, delay)).await
    }

    async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        self.reaches(key, "read", "")?;
        self.meet("read", "", self.client.read(key)).await
    }

    async fn steal(&self, key: &SharedStr, waiter: &Waiter) -> Result<Acquired> {
        if let Some(delay) = self.is_late("steal") {
            let (client, key, waiter) = (self.client.clone(), key.clone(), waiter.clone());
            return Err(later(delay, async move { client.steal(&key, &waiter).await }));
        }
        self.meet("steal", &waiter.id, self.client.steal(key, waiter)).await
    }

    async fn acquire_all(&self, wanted: &[(SharedStr, Waiter)]) -> Result<AcquiredAll> {
        let ids: Vec<&str> = wanted.iter().map(|(_, waiter)| &*waiter.id).collect();
        self.meet("all", &ids.join(" "), self.client.acquire_all(wanted)).await
    }

    async fn force_release(&self, key: &SharedStr) -> Result<Released> {
        self.meet("force", "", self.client.force_release(key)).await
    }

    async fn names(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        self.meet("names", "", self.client.names(prefix)).await
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        self.client.list(keys).await
    }

    fn process(&self) -> &SharedStr {
        self.client.process()
    }

    async fn subscribe(&self) -> Result<Messages> {
        self.open_mail().await
    }

    async fn mode(&self, _key: Option<&SharedStr>) -> Result<Mode> {
        Ok(Mode::Queue)
    }

    async fn failed_over(&self) {
        self.moved.notified().await;
    }

    fn grace_period_end(&self) -> Option<BootInstant> {
        self.settles_until.lock().unwrap().filter(|until| !until.has_passed())
    }

    fn is_connected(&self) -> bool {
        true
    }
}
