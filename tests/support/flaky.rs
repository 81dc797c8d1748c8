//! The memory store behind a network that loses things.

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

/// What happens to one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is carried out and answered.
    Answered,
    /// It never leaves.
    NotSent,
    /// The same, and nobody ever hears of it.
    NeverSent,
    /// It is carried out, and the answer is lost with the connection.
    ReplyLost,
    /// It is carried out, and the answer never comes.
    Silence,
    /// It is carried out, and the answer takes this long.
    Late(Duration),
    /// It takes this long until it is carried out and answered.
    Slow(Duration),
    /// The connection is lost before it is carried out, but nobody can know that.
    LostUnsent,
    /// The same, and that takes this long.
    LostUnsentLate(Duration),
    /// It is carried out, and the answer is lost with the connection, which takes this long.
    LostLate(Duration),
    /// The connection is lost, and it is carried out this much later all the same.
    CarriedOutLate(Duration),
    /// The server refuses it.
    Refused,
    /// The server's certificate is not trusted.
    Untrusted,
    /// The server is starting.
    Loading,
    /// The server has become a replica.
    ReadOnly,
}

/// A store whose next steps meet the fates that were set. Cloning is shallow.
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

/// How busy the server is.
#[derive(Debug)]
struct Work {
    /// How long it takes for a step.
    each: Duration,
    /// When it is done with what there is.
    done: Instant,
    longest: Duration,
}

impl Default for Flaky {
    fn default() -> Self {
        Flaky::on(&Arc::default())
    }
}

impl Flaky {
    /// One process's way to a store.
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

    /// The store itself.
    pub fn memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// The fates of the steps of this name to come.
    pub fn set_for(&self, name: &'static str, fates: impl IntoIterator<Item = Fate>) {
        self.by_name.lock().unwrap().insert(name, fates.into_iter().collect());
    }

    /// The fate of all steps that no other was set for.
    pub fn set_always(&self, fate: Fate) {
        *self.always.lock().unwrap() = Some(fate);
    }

    /// No beat or read gets through any more for keys that end like this, as in a Cluster in which their node is down.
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

    /// Another server has taken over, and settles for so long.
    pub fn settle(&self, time: Duration) {
        *self.settles_until.lock().unwrap() = Some(BootInstant::now() + time);
    }

    /// Nothing comes or goes any more, as if the process or its machine were gone.
    pub fn die(&self) {
        self.set_always(Fate::NeverSent);
        self.messages.lock().unwrap().is_lost = true;
    }

    /// Another server has taken over, which knows the same.
    pub fn moves(&self) {
        self.moved.notify_one();
    }

    /// From now on the server goes through its steps one by one, and takes so long for each.
    pub fn take_time(&self, each: Duration) {
        self.work.lock().unwrap().each = each;
    }

    /// The longest that a step had to wait for others.
    pub fn longest_wait(&self) -> Duration {
        self.work.lock().unwrap().longest
    }

    /// The step's turn in the server, if it takes time.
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

    /// How many steps of this name there were.
    pub fn count(&self, name: &str) -> usize {
        self.steps().iter().filter(|step| step.starts_with(name)).count()
    }

    /// A store that has no queue.
    pub fn classic() -> Self {
        let store = Flaky::default();
        store.have_queue(false);
        store
    }

    /// Whether the store has a queue for this process from now on.
    pub fn have_queue(&self, has_queue: bool) {
        self.has_queue.store(has_queue, Ordering::Relaxed);
    }

    fn has_queue(&self) -> bool {
        self.has_queue.load(Ordering::Relaxed)
    }

    /// The fates of the steps to come; after them all are answered.
    pub fn set(&self, fates: impl IntoIterator<Item = Fate>) {
        *self.fates.lock().unwrap() = fates.into_iter().collect();
    }

    /// The steps so far: their names with the ids they were for.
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
    /// Whether the next step of this name is carried out late, and when.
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
        let name = if self.has_queue() { "abandon" } else { "release" };
        self.meet(name, &waiter.id, self.client.cancel(key, waiter)).await
    }

    async fn heartbeat(
        &self,
        key: &SharedStr,
        first: &Waiter,
        delay: Duration,
    ) -> Result<Heartbeat> {
        self.reaches(key, "beat", &first.id)?;
        self.meet("beat", &first.id, self.client.heartbeat(key, first, delay)).await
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
