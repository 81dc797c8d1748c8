//! One process's link to the backend, which drops and delays its requests, replies and messages.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dist_lock::backend::memory::Client;
use dist_lock::backend::{Message, Messages, Redis, SharedStr};
use dist_lock::clock::BootInstant;
use dist_lock::{Backend, Cause, Error, Result};
use tokio::net::UnixListener;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Fact, Lie, Network, Operation, connection, lock, no_earlier};

/// A request fails if it has no reply after this time.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

/// One process's link to the backend. Clones share their state.
#[derive(Clone)]
pub struct Process {
    pub(super) network: Arc<Network>,
    number: usize,
    pub(super) client: Arc<Client>,
    /// The real Redis client, if the process uses the Redis protocol.
    pub(super) redis: Option<Arc<Redis>>,
    line: Arc<Mutex<Line>>,
    /// Incremented whenever the connection breaks.
    pub(super) epoch: Arc<watch::Sender<u64>>,
    settling: Arc<Mutex<Settling>>,
}

/// The grace period after a restart, in which the backend may have lost locks.
#[derive(Default)]
struct Settling {
    /// How long replies are distrusted after a restart.
    time: Duration,
    /// The restarts that the process has noticed.
    restarts: u64,
    until: Option<BootInstant>,
}

#[derive(Default)]
struct Line {
    is_dead: bool,
    stalled_until: Option<Instant>,
    /// Subscribing is refused until this time.
    deaf_until: Option<Instant>,
    /// Arrival times, which keep the traffic on one connection in order.
    last_request: Option<Instant>,
    last_reply: Option<Instant>,
    /// The server end and the client end of the subscription.
    at_store: Option<Messages>,
    at_process: Option<Listener>,
}

/// Receives messages in the order in which they were published.
struct Listener {
    sender: UnboundedSender<Message>,
    last: Option<Instant>,
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {}", self.number)
    }
}

impl Process {
    pub(super) fn new(network: &Arc<Network>, number: usize) -> Self {
        let memory = network.memory.clone();
        let mut process = Process {
            network: network.clone(),
            number,
            client: Arc::new(memory.clone().client()),
            redis: None,
            line: Arc::default(),
            epoch: Arc::new(watch::Sender::new(0)),
            settling: Arc::default(),
        };
        if let Some(sockets) = network.sockets.get() {
            let path = sockets.path().join(number.to_string());
            let listener = UnixListener::bind(&path).expect("the socket path is unused");
            let redis = Redis::new(connection::settings(path)).expect("the settings are valid");
            process.client = Arc::new(memory.client_of(redis.process().clone()));
            process.redis = Some(Arc::new(redis));
            tokio::spawn(connection::listen(listener, process.clone()));
        }
        process
    }

    /// Sets how long the process distrusts replies after the backend has restarted without its
    /// data.
    pub fn settles_for(self, time: Duration) -> Self {
        lock(&self.settling).time = time;
        self
    }

    /// Starts the grace period if the backend has restarted, as a new connection would detect.
    fn meets_store(&self) {
        let restarts = self.network.restarts.load(Ordering::Relaxed);
        let mut settling = lock(&self.settling);
        if std::mem::replace(&mut settling.restarts, restarts) != restarts {
            settling.until = Some(BootInstant::now() + settling.time);
        }
    }

    pub(super) fn settles_until(&self) -> Option<BootInstant> {
        lock(&self.settling).until.filter(|until| !until.has_passed())
    }

    pub fn number(&self) -> usize {
        self.number
    }

    /// Crashes the process. Nothing more reaches the backend, which may take a while to notice.
    pub fn die(&self) {
        lock(&self.line).is_dead = true;
        lock(&self.line).at_process = None;
        let line = self.line.clone();
        let noticed = self.network.chance(|chance| chance.up_to(Duration::from_secs(4)));
        tokio::spawn(async move {
            sleep(noticed).await;
            lock(&line).at_store = None;
        });
    }

    pub fn is_dead(&self) -> bool {
        lock(&self.line).is_dead
    }

    /// Holds back all traffic for a while, without losing any.
    pub fn stall(&self, lasts: Duration) {
        let until = Instant::now() + lasts;
        self.disturbed(until);
        lock(&self.line).stalled_until = Some(until);
    }

    /// Blocks Pub/Sub for a while. Requests still work.
    pub fn deafen(&self, lasts: Duration) {
        let until = Instant::now() + lasts;
        self.disturbed(until);
        lock(&self.line).deaf_until = Some(until);
        self.lose_subscription();
    }

    pub(super) fn is_deaf(&self) -> bool {
        lock(&self.line).deaf_until.is_some_and(|until| Instant::now() < until)
    }

    /// Breaks the Pub/Sub connection. Either end may notice first.
    pub fn lose_subscription(&self) {
        let (store_first, apart) = self
            .network
            .chance(|chance| (chance.per_mille(500), chance.up_to(Duration::from_millis(1500))));
        self.disturbed(Instant::now() + apart);
        let (at_store, at_process) = {
            let mut line = lock(&self.line);
            (line.at_store.take(), line.at_process.take())
        };
        tokio::spawn(async move {
            let (first, second): (Box<dyn Send>, Box<dyn Send>) = if store_first {
                (Box::new(at_store), Box::new(at_process))
            } else {
                (Box::new(at_process), Box::new(at_store))
            };
            drop(first);
            sleep(apart).await;
            drop(second);
        });
    }

    pub(super) fn break_connection(&self) {
        self.epoch.send_modify(|epoch| *epoch += 1);
        let mut line = lock(&self.line);
        (line.last_request, line.last_reply) = (None, None);
    }

    pub fn disturbed(&self, until: Instant) {
        self.network.audit.disturbed(self.number, until);
    }

    /// Whether the backend considers this process subscribed.
    pub(super) fn is_heard(&self) -> bool {
        lock(&self.line).at_store.is_some()
    }

    pub(super) fn told(&self) -> Option<Message> {
        lock(&self.line).at_store.as_mut()?.try_recv().ok()
    }

    /// Starts a subscription, given its server end.
    pub(super) fn listen(&self, at_store: Messages) -> Messages {
        let (sender, messages) = unbounded_channel();
        let mut line = lock(&self.line);
        line.at_store = Some(at_store);
        line.at_process = Some(Listener { sender, last: None });
        drop(line);
        self.disturbed(Instant::now());
        messages
    }

    /// Handles a closed subscriber connection. The backend notices later, unless the process has
    /// resubscribed.
    pub(super) fn hears_less(&self) {
        let is_replaced =
            lock(&self.line).at_process.as_ref().is_some_and(|one| !one.sender.is_closed());
        if !is_replaced {
            self.lose_subscription();
        }
    }

    /// Delivers a message to the process, unless the network drops it.
    pub(super) fn carry(&self, message: Message) {
        let weather = self.network.weather();
        let (lost, delay, twice) = self.network.chance(|chance| {
            let late = chance.per_mille(weather.late_messages);
            let longest = if late { weather.message_delay } else { weather.delay };
            let lost = chance.per_mille(weather.lost_messages);
            (lost, chance.up_to(longest), chance.per_mille(weather.doubled_messages))
        });
        if lost || self.network.is_out() {
            return;
        }
        let (at, listener) = {
            let mut line = lock(&self.line);
            let Some(Listener { sender, last }) = &mut line.at_process else { return };
            (no_earlier(Instant::now() + delay, last), sender.downgrade())
        };
        let process = self.clone();
        tokio::spawn(async move {
            sleep_until(at).await;
            process.stalled().await;
            // Messages in flight are lost together with the subscription.
            let Some(listener) = listener.upgrade() else { return };
            if twice {
                let _ = listener.send(message.clone());
            }
            let _ = listener.send(message);
        });
    }

    pub(super) async fn stalled(&self) {
        loop {
            let until = lock(&self.line).stalled_until;
            match until {
                Some(until) if Instant::now() < until => sleep_until(until).await,
                _ => return,
            }
        }
    }

    /// Sends a request and waits for its reply.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        name: &'static str,
        key: &SharedStr,
        waiter: Option<(&SharedStr, &SharedStr)>,
        polls: bool,
        act: impl FnOnce(&Client, &Operation) -> (Result<T>, Fact) + Send + 'static,
    ) -> Result<T> {
        let asked = Instant::now();
        self.stalled().await;
        if self.is_dead() {
            return std::future::pending().await;
        }
        let weather = self.network.weather();
        let refused = self.network.chance(|chance| chance.per_mille(weather.refused));
        if refused || self.network.is_out() {
            self.disturbed(Instant::now());
            return Err(Error::Unreachable(Cause::new("refused")));
        }
        self.meets_store();
        let (breaks, silent, there, back, wake_up) = self.network.chance(|chance| {
            let breaks = chance.per_mille(weather.broken);
            let silent = chance.per_mille(weather.silent);
            let (there, back) = (chance.up_to(weather.delay), chance.up_to(weather.delay));
            (breaks, silent, there, back, chance.up_to(weather.wake_up))
        });
        let now = Instant::now();
        let (arrives, answered) = {
            let mut line = lock(&self.line);
            let arrives = no_earlier(now + there, &mut line.last_request);
            (arrives, no_earlier(arrives + back, &mut line.last_reply))
        };
        if breaks || silent {
            self.disturbed(Instant::now() + COMMAND_TIMEOUT);
        }
        let mut epoch = self.epoch.subscribe();
        epoch.mark_unchanged();
        let epoch_then = *epoch.borrow();
        if breaks {
            let process = self.clone();
            let at = now + self.network.chance(|chance| chance.up_to(2 * weather.delay));
            tokio::spawn(async move {
                sleep_until(at).await;
                process.break_connection();
            });
        }
        let (id, owner) = waiter.map_or(("".into(), "".into()), |(id, o)| (id.clone(), o.clone()));
        let key = key.clone();
        let step = Operation { process: self.number, name, key, id, owner, asked, polls };
        let (tell, reply) = oneshot::channel();
        let process = self.clone();
        // A request that was sent is executed even if the caller has stopped waiting.
        tokio::spawn(async move {
            sleep_until(arrives).await;
            let is_cut = *process.epoch.borrow() != epoch_then || process.is_dead() || silent;
            if is_cut {
                let (never, late) = process
                    .network
                    .chance(|chance| (chance.per_mille(500), chance.up_to(10 * weather.delay)));
                if never {
                    return;
                }
                // The request was stuck in a buffer. Extensions are exempt by default, because one
                // that shortens the TTL is hard enough without reordering.
                let delays_extensions = &process.network.delays_extensions;
                if step.name != "extend" || delays_extensions.load(Ordering::Relaxed) {
                    sleep(late).await;
                }
            }
            let answer = process.carry_out(&step, act);
            sleep_until(answered).await;
            process.stalled().await;
            sleep(wake_up).await;
            if !silent {
                let _ = tell.send(answer);
            } else {
                std::future::pending::<()>().await;
            }
        });
        let answer = async {
            tokio::select! {
                biased;
                _ = epoch.changed() => Err(Error::Unknown(Cause::new("reset"))),
                answer = reply => match answer {
                    Ok(answer) => answer,
                    // The request was dropped, so no reply will come.
                    Err(_) => std::future::pending().await,
                },
            }
        };
        match timeout(COMMAND_TIMEOUT, answer).await {
            Ok(answer) => {
                self.stalled().await;
                if self.is_dead() { std::future::pending().await } else { answer }
            }
            Err(_) => {
                self.disturbed(Instant::now());
                self.break_connection();
                Err(Error::Unknown(Cause::timeout("no reply", COMMAND_TIMEOUT)))
            }
        }
    }

    /// Executes an operation on the backend and reports it to the audit.
    pub(super) fn carry_out<T>(
        &self,
        step: &Operation,
        act: impl FnOnce(&Client, &Operation) -> (Result<T>, Fact),
    ) -> Result<T> {
        self.network.audit.before(&step.key);
        let (answer, mut fact) = act(&self.client, step);
        self.network.deliver(&mut fact);
        self.network.audit.step(step, &fact);
        answer
    }

    pub(super) fn lies(&self, lie: Lie) -> bool {
        self.network.lie == Some(lie)
    }
}
