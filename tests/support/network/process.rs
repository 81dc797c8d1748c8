//! One process's way to the store: what it loses, delays and brings.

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

/// A step that was not answered for this long failed.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

/// One process's way to the store. Cloning is shallow.
#[derive(Clone)]
pub struct Process {
    pub(super) network: Arc<Network>,
    number: usize,
    pub(super) client: Arc<Client>,
    /// What it speaks with, if it speaks to the store as to a Redis.
    pub(super) redis: Option<Arc<Redis>>,
    line: Arc<Mutex<Line>>,
    /// Counts the connections.
    pub(super) epoch: Arc<watch::Sender<u64>>,
    settling: Arc<Mutex<Settling>>,
}

/// Whether the store may have forgotten locks.
#[derive(Default)]
struct Settling {
    /// How long its answers do not count after a restart.
    time: Duration,
    /// The restarts that the process has noticed.
    restarts: u64,
    until: Option<BootInstant>,
}

#[derive(Default)]
struct Line {
    is_dead: bool,
    stalled_until: Option<Instant>,
    /// Until then the store lets it have no subscription.
    deaf_until: Option<Instant>,
    /// On one connection things arrive in the order they were sent.
    last_request: Option<Instant>,
    last_reply: Option<Instant>,
    /// The end of the subscription at the store, and that at the process.
    at_store: Option<Messages>,
    at_process: Option<Listener>,
}

/// Where messages arrive, in the order they were sent.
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
            let listener = UnixListener::bind(&path).expect("nobody else has this name");
            let redis = Redis::new(connection::settings(path)).expect("the settings are right");
            process.client = Arc::new(memory.client_of(redis.process().clone()));
            process.redis = Some(Arc::new(redis));
            tokio::spawn(connection::listen(listener, process.clone()));
        }
        process
    }

    /// The process believes no answer for so long after the store was started again without its data.
    pub fn settles_for(self, time: Duration) -> Self {
        lock(&self.settling).time = time;
        self
    }

    /// Notices on a new connection whether the store was started again.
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

    /// Nothing it does from now on reaches the store, which may take a while to notice.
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

    /// Nothing comes or goes for a while, and nothing is lost.
    pub fn stall(&self, lasts: Duration) {
        let until = Instant::now() + lasts;
        self.disturbed(until);
        lock(&self.line).stalled_until = Some(until);
    }

    /// No messages reach it for a while, but everything else does.
    pub fn deafen(&self, lasts: Duration) {
        let until = Instant::now() + lasts;
        self.disturbed(until);
        lock(&self.line).deaf_until = Some(until);
        self.lose_subscription();
    }

    pub(super) fn is_deaf(&self) -> bool {
        lock(&self.line).deaf_until.is_some_and(|until| Instant::now() < until)
    }

    /// The connection for messages breaks; either end may notice first.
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

    /// Whether the store has somebody who hears its messages for this process, as far as it knows.
    pub(super) fn is_heard(&self) -> bool {
        lock(&self.line).at_store.is_some()
    }

    pub(super) fn told(&self) -> Option<Message> {
        lock(&self.line).at_store.as_mut()?.try_recv().ok()
    }

    /// Begins a subscription, whose end at the store is given.
    pub(super) fn listen(&self, at_store: Messages) -> Messages {
        let (sender, messages) = unbounded_channel();
        let mut line = lock(&self.line);
        line.at_store = Some(at_store);
        line.at_process = Some(Listener { sender, last: None });
        drop(line);
        self.disturbed(Instant::now());
        messages
    }

    /// The subscriber's connection has ended. The store notices later, unless the process has subscribed again.
    pub(super) fn hears_less(&self) {
        let is_replaced =
            lock(&self.line).at_process.as_ref().is_some_and(|one| !one.sender.is_closed());
        if !is_replaced {
            self.lose_subscription();
        }
    }

    /// Brings a message to the process, if it gets there.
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
            // What was under way when the subscription was lost is lost with it.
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

    /// Sends a step on its way and waits for what comes back.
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
        // What was sent is carried out even if nobody waits for the answer any more.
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
                // It was in a buffer on the way. (An extension that shortens and overtakes none is
                // hard enough.)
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
                    // It waits for what never comes.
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

    /// The store does what it is asked.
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
