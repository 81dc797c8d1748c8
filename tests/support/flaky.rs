//! The memory backend with scripted fault injection.

mod pubsub;

use std::collections::{HashMap, VecDeque};
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dist_lock::backend::memory::{Client, Memory};
use dist_lock::backend::window::{DELAYS, Window};
use dist_lock::backend::{
    AcquireAllReply, AcquireReply, GracePeriod, Heartbeat, Listing, Messages, Mode, SharedStr,
    StealFrom, Ttl, UpdateReply, Wait, Waiter,
};
use dist_lock::clock::BootInstant;
use dist_lock::{Backend, Cause, Error, Holder, Result};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use pubsub::PubSub;

/// The fault to inject into one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The request is executed and its reply arrives.
    None,
    /// The request fails without being sent.
    NotSent,
    /// The request is never sent, and the caller waits forever.
    Blackholed,
    /// The request is executed, but the connection breaks before the reply arrives.
    ReplyLost,
    /// The request is executed, and the caller waits forever for the reply.
    NoReply,
    /// The request is executed at once, and the reply takes this long.
    ReplyDelayed(Duration),
    /// The request is executed and replied to after this delay.
    Slow(Duration),
    /// The connection breaks before the request is executed. The caller sees an unknown outcome.
    ResetBeforeExecution,
    /// Like `ResetBeforeExecution`, but the connection breaks after this delay.
    ResetBeforeExecutionAfter(Duration),
    /// Like `ReplyLost`, but the connection breaks after this delay.
    ReplyLostAfter(Duration),
    /// The connection breaks, and the request is still executed after this delay.
    ExecutedLate(Duration),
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
    faults: Arc<Mutex<VecDeque<Fault>>>,
    by_name: Arc<Mutex<HashMap<&'static str, VecDeque<Fault>>>>,
    always: Arc<Mutex<Option<Fault>>>,
    requests: Arc<Mutex<Vec<String>>>,
    messages: Arc<Mutex<PubSub>>,
    work: Arc<Mutex<Load>>,
    grace_period: Arc<Mutex<Option<GracePeriod>>>,
    failover: Arc<Notify>,
    memory: Arc<Memory>,
    cut_off: Arc<Mutex<Option<SharedStr>>>,
    window: Arc<Window>,
}

/// The simulated load of the server.
#[derive(Debug)]
struct Load {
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
            faults: Arc::default(),
            by_name: Arc::default(),
            always: Arc::default(),
            requests: Arc::default(),
            messages: Arc::default(),
            work: Arc::new(Mutex::new(Load {
                each: Duration::ZERO,
                done: Instant::now(),
                longest: Duration::ZERO,
            })),
            grace_period: Arc::default(),
            failover: Arc::default(),
            memory: memory.clone(),
            cut_off: Arc::default(),
            window: Window::new(DELAYS),
        }
    }

    /// Like [`on`](Self::on), for a process that may neither publish nor subscribe.
    pub fn without_pubsub(memory: &Arc<Memory>) -> Self {
        Flaky { client: Arc::new(memory.clone().client().without_pubsub()), ..Flaky::on(memory) }
    }

    /// The underlying memory backend, which has no faults.
    pub fn memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// Sets the faults for the next requests with this operation name.
    pub fn inject_for(&self, name: &'static str, faults: impl IntoIterator<Item = Fault>) {
        self.by_name.lock().unwrap().insert(name, faults.into_iter().collect());
    }

    /// Sets the fault for every request that has no other fault configured.
    pub fn inject_always(&self, fault: Fault) {
        *self.always.lock().unwrap() = Some(fault);
    }

    /// Fails heartbeats and reads for keys with this suffix, as if their Cluster node were down.
    pub fn cut_off(&self, key: SharedStr) {
        *self.cut_off.lock().unwrap() = Some(key);
    }

    fn check_reachable(&self, key: &SharedStr, name: &str, id: &str) -> Result<()> {
        if self.cut_off.lock().unwrap().as_ref().is_some_and(|end| key.ends_with(&**end)) {
            self.requests.lock().unwrap().push(format!("{name} {id}"));
            return Err(Error::Unreachable(Cause::new("refused")));
        }
        Ok(())
    }

    /// Starts a failover grace period of this length.
    pub fn start_grace_period(&self, time: Duration) {
        *self.grace_period.lock().unwrap() = Some(GracePeriod::Settling(BootInstant::now() + time));
    }

    /// Starts the pause for the promotion of a replica, or changes the time that is left of it.
    pub fn start_promotion(&self, time: Duration) {
        *self.grace_period.lock().unwrap() =
            Some(GracePeriod::Promotion(BootInstant::now() + time));
    }

    /// Drops all further requests and messages, as if the process or its machine had crashed.
    pub fn crash(&self) {
        self.inject_always(Fault::Blackholed);
        self.messages.lock().unwrap().is_lost = true;
    }

    /// Signals a failover to a server that has the same data.
    pub fn fail_over(&self) {
        self.failover.notify_one();
    }

    /// Makes the server execute requests one at a time, with this service time for each.
    pub fn set_service_time(&self, each: Duration) {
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
        self.requests().iter().filter(|request| request.starts_with(name)).count()
    }

    /// A backend without a wait queue, which forces polling mode.
    pub fn without_queue() -> Self {
        let backend = Flaky::default();
        backend.set_has_queue(false);
        backend
    }

    /// Sets whether the backend offers this process a wait queue.
    pub fn set_has_queue(&self, has_queue: bool) {
        self.has_queue.store(has_queue, Ordering::Relaxed);
    }

    fn has_queue(&self) -> bool {
        self.has_queue.load(Ordering::Relaxed)
    }

    /// Sets the faults for the next requests, whatever their operation.
    pub fn inject(&self, faults: impl IntoIterator<Item = Fault>) {
        *self.faults.lock().unwrap() = faults.into_iter().collect();
    }

    /// The requests so far, each as its operation name and lock id.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    async fn execute<T>(
        &self,
        name: &str,
        id: &str,
        request: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.requests.lock().unwrap().push(format!("{name} {id}"));
        let of_name = self.by_name.lock().unwrap().get_mut(name).and_then(VecDeque::pop_front);
        let next = of_name.or_else(|| self.faults.lock().unwrap().pop_front());
        let fault = next.or(*self.always.lock().unwrap()).unwrap_or(Fault::None);
        match fault {
            Fault::Blackholed => return pending().await,
            Fault::NotSent => return Err(Error::Unreachable(Cause::new("refused"))),
            Fault::Untrusted => return Err(Error::Untrusted(Cause::new("unknown issuer"))),
            Fault::Refused => return Err(refusal("NOPERM")),
            Fault::Loading => return Err(refusal("LOADING")),
            Fault::ReadOnly => return Err(refusal("READONLY")),
            Fault::ResetBeforeExecution => return Err(Error::Unknown(Cause::new("reset"))),
            Fault::ResetBeforeExecutionAfter(delay) => {
                sleep(delay).await;
                return Err(Error::Unknown(Cause::new("reset")));
            }
            Fault::Slow(delay) => sleep(delay).await,
            _ => {}
        }
        self.turn().await;
        let reply = request.await;
        match fault {
            Fault::ReplyLost => Err(Error::Unknown(Cause::new("reset"))),
            Fault::NoReply => pending().await,
            Fault::ReplyDelayed(delay) => {
                sleep(delay).await;
                reply
            }
            Fault::ReplyLostAfter(delay) => {
                sleep(delay).await;
                Err(Error::Unknown(Cause::new("reset")))
            }
            _ => reply,
        }
    }
}

impl Flaky {
    /// Returns the delay if the next request with this name is to be executed late.
    fn execution_delay(&self, name: &str) -> Option<Duration> {
        let mut by_name = self.by_name.lock().unwrap();
        let faults = by_name.get_mut(name)?;
        let Some(Fault::ExecutedLate(delay)) = faults.front() else { return None };
        let delay = *delay;
        faults.pop_front();
        Some(delay)
    }
}

fn execute_later<T>(delay: Duration, request: impl Future<Output = T> + Send + 'static) -> Error {
    tokio::spawn(async move {
        sleep(delay).await;
        request.await;
    });
    Error::Unknown(Cause::new("reset"))
}

fn refusal(code: &str) -> Error {
    Error::Redis { code: code.into(), message: "no".into() }
}

impl Backend for Flaky {
    async fn acquire(&self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Result<AcquireReply> {
        let wait = if self.has_queue() { wait } else { Wait::No };
        if let Some(delay) = self.execution_delay("acquire") {
            let (client, key, waiter) = (self.client.clone(), key.clone(), waiter.clone());
            let request = async move { client.acquire(&key, &waiter, wait).await };
            return Err(execute_later(delay, request));
        }
        match self.execute("acquire", &waiter.id, self.client.acquire(key, waiter, wait)).await? {
            AcquireReply::Busy if !self.has_queue() => Ok(AcquireReply::NoQueue),
            acquired => Ok(acquired),
        }
    }

    async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<UpdateReply> {
        self.execute("release", id, self.client.release(key, id)).await
    }

    async fn extend(&self, key: &SharedStr, id: &SharedStr, ttl: Ttl) -> Result<UpdateReply> {
        if let Some(delay) = self.execution_delay("extend") {
            let (client, key, id) = (self.client.clone(), key.clone(), id.clone());
            let request = async move { client.extend(&key, &id, ttl).await };
            return Err(execute_later(delay, request));
        }
        self.execute("extend", id, self.client.extend(key, id, ttl)).await
    }

    async fn cancel(&self, key: &SharedStr, waiter: &Waiter) -> Result<UpdateReply> {
        let name = if self.has_queue() { "cancel" } else { "release" };
        self.execute(name, &waiter.id, self.client.cancel(key, waiter)).await
    }

    async fn heartbeat(
        &self,
        key: &SharedStr,
        first: &Waiter,
        delay: Duration,
    ) -> Result<Heartbeat> {
        self.check_reachable(key, "heartbeat", &first.id)?;
        self.execute("heartbeat", &first.id, self.client.heartbeat(key, first, delay)).await
    }

    async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        self.check_reachable(key, "read", "")?;
        self.execute("read", "", self.client.read(key)).await
    }

    async fn steal(
        &self,
        key: &SharedStr,
        waiter: &Waiter,
        from: &StealFrom,
    ) -> Result<AcquireReply> {
        if let Some(delay) = self.execution_delay("steal") {
            let (client, key, waiter) = (self.client.clone(), key.clone(), waiter.clone());
            let from = from.clone();
            return Err(execute_later(
                delay,
                async move { client.steal(&key, &waiter, &from).await },
            ));
        }
        self.execute("steal", &waiter.id, self.client.steal(key, waiter, from)).await
    }

    async fn acquire_all(&self, wanted: &[(SharedStr, Waiter)]) -> Result<AcquireAllReply> {
        let ids: Vec<&str> = wanted.iter().map(|(_, waiter)| &*waiter.id).collect();
        self.execute("all", &ids.join(" "), self.client.acquire_all(wanted)).await
    }

    async fn force_release(&self, key: &SharedStr) -> Result<UpdateReply> {
        self.execute("force", "", self.client.force_release(key)).await
    }

    async fn names(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        self.execute("names", "", self.client.names(prefix)).await
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        self.turn().await;
        self.client.list(keys).await
    }

    fn window(&self, _key: &SharedStr) -> Option<Arc<Window>> {
        Some(self.window.clone())
    }

    fn windows(&self) -> Vec<Arc<Window>> {
        vec![self.window.clone()]
    }

    fn process(&self) -> &SharedStr {
        self.client.process()
    }

    async fn subscribe(&self) -> Result<Messages> {
        self.open_subscription().await
    }

    async fn mode(&self, _key: Option<&SharedStr>) -> Result<Mode> {
        Ok(Mode::Queue)
    }

    async fn failed_over(&self) {
        self.failover.notified().await;
    }

    fn grace_period(&self) -> Option<GracePeriod> {
        self.grace_period.lock().unwrap().filter(|period| !period.end().has_passed())
    }

    fn is_connected(&self) -> bool {
        true
    }
}
