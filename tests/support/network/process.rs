//! One process's link to the backend, which drops and delays its requests, replies and messages.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dist_lock::backend::memory::Client;
use dist_lock::backend::window::{DELAYS, Window};
use dist_lock::backend::{Message, Messages, Redis, SharedStr};
use dist_lock::clock::BootInstant;
use dist_lock::{Backend, Cause, Error, Result};
use tokio::net::UnixListener;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Bug, Effects, Network, Operation, connection, lock, no_earlier};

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
    pub(super) window: Option<Arc<Window>>,
    link: Arc<Mutex<Link>>,
    /// Incremented whenever the connection breaks.
    pub(super) epoch: Arc<watch::Sender<u64>>,
    grace_period: Arc<Mutex<GracePeriod>>,
}

/// The grace period after a restart, in which the backend may have lost locks.
#[derive(Default)]
struct GracePeriod {
    /// How long replies are distrusted after a restart.
    time: Duration,
    /// The restarts that the process has noticed.
    restarts: u64,
    until: Option<BootInstant>,
}

#[derive(Default)]
struct Link {
    is_dead: bool,
    stalled_until: Option<Instant>,
    /// Subscribing is refused until this time.
    pubsub_blocked_until: Option<Instant>,
    /// Arrival times, which keep the traffic on one connection in order.
    last_request: Option<Instant>,
    last_reply: Option<Instant>,
    /// The server end and the client end of the subscription.
    at_server: Option<Messages>,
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
            window: Some(Window::new(DELAYS)),
            link: Arc::default(),
            epoch: Arc::new(watch::Sender::new(0)),
            grace_period: Arc::default(),
        };
        if network.denies_pubsub.load(Ordering::Relaxed) {
            process.client = Arc::new(memory.clone().client().without_pubsub());
        }
        if let Some(sockets) = network.sockets.get() {
            let path = sockets.path().join(number.to_string());
            let listener = UnixListener::bind(&path).expect("the socket path is unused");
            let redis =
                Redis::new(connection::settings(network, path)).expect("the settings are valid");
            process.client = Arc::new(memory.client_of(redis.process().clone()));
            process.window = redis.windows().pop();
            process.redis = Some(Arc::new(redis));
            tokio::spawn(connection::listen(listener, process.clone()));
        }
        process
    }

    /// Turns flow control off.
    pub fn without_window(self) -> Self {
        Process { window: None, ..self }
    }

    /// Sets how long the process distrusts replies after the backend has restarted without its
    /// data.
    pub fn with_grace_period(self, time: Duration) -> Self {
        lock(&self.grace_period).time = time;
        self
    }

    /// Starts the grace period if the backend has restarted, as a new connection would detect.
    fn detect_restart(&self) {
        let restarts = self.network.restarts.load(Ordering::Relaxed);
        let mut grace_period = lock(&self.grace_period);
        if std::mem::replace(&mut grace_period.restarts, restarts) != restarts {
            grace_period.until = Some(BootInstant::now() + grace_period.time);
        }
    }

    pub(super) fn grace_period_deadline(&self) -> Option<BootInstant> {
        lock(&self.grace_period).until.filter(|until| !until.has_passed())
    }

    pub fn number(&self) -> usize {
        self.number
    }

    /// Crashes the process. Nothing more reaches the backend, which may take a while to notice.
    pub fn crash(&self) {
        lock(&self.link).is_dead = true;
        lock(&self.link).at_process = None;
        let link = self.link.clone();
        let noticed = self.network.rng(|rng| rng.up_to(Duration::from_secs(4)));
        tokio::spawn(async move {
            sleep(noticed).await;
            lock(&link).at_server = None;
        });
    }

    pub fn is_dead(&self) -> bool {
        lock(&self.link).is_dead
    }

    /// Holds back all traffic for a while, without losing any.
    pub fn stall(&self, duration: Duration) {
        let until = Instant::now() + duration;
        self.disturbed(until);
        lock(&self.link).stalled_until = Some(until);
    }

    /// Blocks Pub/Sub for a while. Requests still work.
    pub fn block_pubsub(&self, duration: Duration) {
        let until = Instant::now() + duration;
        self.disturbed(until);
        lock(&self.link).pubsub_blocked_until = Some(until);
        self.lose_subscription();
    }

    pub(super) fn is_pubsub_blocked(&self) -> bool {
        lock(&self.link).pubsub_blocked_until.is_some_and(|until| Instant::now() < until)
    }

    /// Breaks the Pub/Sub connection. Either end may notice first.
    pub fn lose_subscription(&self) {
        let (server_first, apart) =
            self.network.rng(|rng| (rng.per_mille(500), rng.up_to(Duration::from_millis(1500))));
        self.disturbed(Instant::now() + apart);
        let (at_server, at_process) = {
            let mut link = lock(&self.link);
            (link.at_server.take(), link.at_process.take())
        };
        tokio::spawn(async move {
            let (first, second): (Box<dyn Send>, Box<dyn Send>) = if server_first {
                (Box::new(at_server), Box::new(at_process))
            } else {
                (Box::new(at_process), Box::new(at_server))
            };
            drop(first);
            sleep(apart).await;
            drop(second);
        });
    }

    pub(super) fn break_connection(&self) {
        self.epoch.send_modify(|epoch| *epoch += 1);
        let mut link = lock(&self.link);
        (link.last_request, link.last_reply) = (None, None);
    }

    pub fn disturbed(&self, until: Instant) {
        self.network.audit.disturbed(self.number, until);
    }

    /// Whether the backend considers this process subscribed.
    pub(super) fn is_subscribed(&self) -> bool {
        lock(&self.link).at_server.is_some()
    }

    pub(super) fn next_published(&self) -> Option<Message> {
        lock(&self.link).at_server.as_mut()?.try_recv().ok()
    }

    /// Starts a subscription, given its server end.
    pub(super) fn listen(&self, at_server: Messages) -> Messages {
        let (sender, messages) = unbounded_channel();
        let mut link = lock(&self.link);
        link.at_server = Some(at_server);
        link.at_process = Some(Listener { sender, last: None });
        drop(link);
        self.disturbed(Instant::now());
        messages
    }

    /// Handles a closed subscriber connection. The backend notices later, unless the process has
    /// resubscribed.
    pub(super) fn subscriber_disconnected(&self) {
        let is_replaced =
            lock(&self.link).at_process.as_ref().is_some_and(|one| !one.sender.is_closed());
        if !is_replaced {
            self.lose_subscription();
        }
    }

    /// Delivers a message to the process, unless the network drops it.
    pub(super) fn deliver(&self, message: Message) {
        let conditions = self.network.conditions();
        let (lost, delay, twice) = self.network.rng(|rng| {
            let late = rng.per_mille(conditions.late_messages);
            let longest = if late { conditions.message_delay } else { conditions.delay };
            let lost = rng.per_mille(conditions.lost_messages);
            (lost, rng.up_to(longest), rng.per_mille(conditions.duplicated_messages))
        });
        if lost || self.network.is_down() {
            return;
        }
        let (at, listener) = {
            let mut link = lock(&self.link);
            let Some(Listener { sender, last }) = &mut link.at_process else { return };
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
            let until = lock(&self.link).stalled_until;
            match until {
                Some(until) if Instant::now() < until => sleep_until(until).await,
                _ => return,
            }
        }
    }

    /// Sends a request and waits for its reply.
    pub(super) async fn send<T: Send + 'static>(
        &self,
        name: &'static str,
        key: &SharedStr,
        waiter: Option<(&SharedStr, &SharedStr)>,
        polls: bool,
        act: impl FnOnce(&Client, &Operation) -> (Result<T>, Effects) + Send + 'static,
    ) -> Result<T> {
        let requested = Instant::now();
        self.stalled().await;
        if self.is_dead() {
            return std::future::pending().await;
        }
        let conditions = self.network.conditions();
        let refused = self.network.rng(|rng| rng.per_mille(conditions.refused));
        if refused || self.network.is_down() {
            self.disturbed(Instant::now());
            return Err(Error::Unreachable(Cause::new("refused")));
        }
        self.detect_restart();
        let (breaks, silent, outbound, back, wake_up) = self.network.rng(|rng| {
            let breaks = rng.per_mille(conditions.broken);
            let silent = rng.per_mille(conditions.silent);
            let (outbound, back) = (rng.up_to(conditions.delay), rng.up_to(conditions.delay));
            (breaks, silent, outbound, back, rng.up_to(conditions.wake_up))
        });
        let now = Instant::now();
        let (arrives, replied) = {
            let mut link = lock(&self.link);
            let arrives = no_earlier(now + outbound, &mut link.last_request);
            (arrives, no_earlier(arrives + back, &mut link.last_reply))
        };
        if breaks || silent {
            self.disturbed(Instant::now() + COMMAND_TIMEOUT);
        }
        let mut epoch = self.epoch.subscribe();
        epoch.mark_unchanged();
        let epoch_then = *epoch.borrow();
        if breaks {
            let process = self.clone();
            let at = now + self.network.rng(|rng| rng.up_to(2 * conditions.delay));
            tokio::spawn(async move {
                sleep_until(at).await;
                process.break_connection();
            });
        }
        let (id, owner) = waiter.map_or(("".into(), "".into()), |(id, o)| (id.clone(), o.clone()));
        let key = key.clone();
        let operation = Operation { process: self.number, name, key, id, owner, requested, polls };
        let (sender, receiver) = oneshot::channel();
        let process = self.clone();
        // A request that was sent is executed even if the caller has stopped waiting.
        tokio::spawn(async move {
            sleep_until(arrives).await;
            let is_cut = *process.epoch.borrow() != epoch_then || process.is_dead() || silent;
            if is_cut {
                let (never, late) = process
                    .network
                    .rng(|rng| (rng.per_mille(500), rng.up_to(10 * conditions.delay)));
                if never {
                    return;
                }
                // The request was stuck in a buffer. Extensions are exempt by default, because one
                // that shortens the TTL is hard enough without reordering.
                let delays_extensions = &process.network.delays_extensions;
                if operation.name != "extend" || delays_extensions.load(Ordering::Relaxed) {
                    sleep(late).await;
                }
            }
            let reply = process.execute(&operation, act);
            sleep_until(replied).await;
            process.stalled().await;
            sleep(wake_up).await;
            if !silent {
                let _ = sender.send(reply);
            } else {
                std::future::pending::<()>().await;
            }
        });
        let reply = async {
            tokio::select! {
                biased;
                _ = epoch.changed() => Err(Error::Unknown(Cause::new("reset"))),
                reply = receiver => match reply {
                    Ok(reply) => reply,
                    // The request was dropped, so no reply will come.
                    Err(_) => std::future::pending().await,
                },
            }
        };
        match timeout(COMMAND_TIMEOUT, reply).await {
            Ok(reply) => {
                self.stalled().await;
                if self.is_dead() { std::future::pending().await } else { reply }
            }
            Err(_) => {
                self.disturbed(Instant::now());
                self.break_connection();
                Err(Error::Unknown(Cause::timeout("no reply", COMMAND_TIMEOUT)))
            }
        }
    }

    /// Executes an operation on the backend and reports it to the audit.
    pub(super) fn execute<T>(
        &self,
        operation: &Operation,
        act: impl FnOnce(&Client, &Operation) -> (Result<T>, Effects),
    ) -> Result<T> {
        self.network.audit.before(&operation.key);
        let (reply, mut effects) = act(&self.client, operation);
        self.network.deliver(&mut effects);
        self.network.audit.after(operation, &effects);
        reply
    }

    pub(super) fn has_bug(&self, bug: Bug) -> bool {
        self.network.bug == Some(bug)
    }
}
