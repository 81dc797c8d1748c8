//! Pub/Sub in a Cluster: merges the messages of all primaries into one stream.
//!
//! `PUBLISH` is broadcast to all nodes, but counts only the subscribers on the node that runs the
//! script (see `lua/queue/queue.lua`). A handoff skips a waiter that is not counted. So a process
//! subscribes on every primary, and joins a queue only once it is subscribed on the key's node.
//!
//! If it cannot subscribe there, it polls. Another node may still deliver a grant message after the
//! lock has gone to the next waiter. That is safe, because a message alone does not grant a lock.
//!
//! Sharded Pub/Sub (Redis 7) would avoid the broadcast, but needs one subscription per slot in use
//! and a second code path for older servers.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::select;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::backend::redis::connector::Connector;
use crate::backend::redis::pubsub;
use crate::backend::{Handoff, Message};
use crate::error::{Cause, Error, Result};
use crate::retry::Backoff;
use crate::task::{Task, lock, report_overdue};

/// The backoff after a failure to subscribe.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// How many recent grants are kept for deduplication. All nodes deliver the same grant at nearly
/// the same time.
const DEDUP_WINDOW: usize = 1024;

/// Receives the messages of all nodes and drops duplicate grants.
#[derive(Debug)]
pub struct ClusterSubscriber {
    listener: UnboundedSender<Message>,
    /// The most recent grants. The id is compared too, because fencing tokens are unique only
    /// within a slot.
    recent_grants: Mutex<VecDeque<Handoff>>,
}

impl ClusterSubscriber {
    /// Creates a subscriber that forwards messages to `listener`.
    pub fn new(listener: UnboundedSender<Message>) -> Self {
        ClusterSubscriber { listener, recent_grants: Mutex::default() }
    }

    fn forward(&self, message: Message) {
        let is_new = match &message {
            Message::Granted(_, handoff) => self.is_new(handoff),
            _ => true,
        };
        if is_new {
            // If the receiver has been dropped, each `Listener` stops by itself.
            let _ = self.listener.send(message);
        }
    }

    fn is_new(&self, handoff: &Handoff) -> bool {
        let mut recent_grants = lock(&self.recent_grants);
        // A duplicate is usually among the newest entries.
        let is_new = !recent_grants.iter().rev().any(|one| one == handoff);
        if is_new {
            recent_grants.push_back(handoff.clone());
            let excess = recent_grants.len().saturating_sub(DEDUP_WINDOW);
            recent_grants.drain(..excess);
        }
        is_new
    }
}

/// The subscription on one node. It resubscribes after a connection failure, until it is dropped.
#[derive(Debug)]
pub struct Listener {
    subscriber: Arc<ClusterSubscriber>,
    state: watch::Receiver<State>,
    /// Resumes the callers of `subscribed` in FIFO order, which `watch` does not guarantee.
    fifo: tokio::sync::Mutex<()>,
    _task: Task,
}

#[derive(Debug)]
enum State {
    Opening,
    Open,
    Failed(Error),
}

impl Listener {
    /// Starts subscribing on the server of `connector`.
    pub fn start(connector: Arc<Connector>, subscriber: Arc<ClusterSubscriber>) -> Self {
        let (state_sender, state) = watch::channel(State::Opening);
        let _task = Task::start({
            let subscriber = subscriber.clone();
            async move {
                select! {
                    () = listen(&connector, &subscriber, &state_sender) => {}
                    () = subscriber.listener.closed() => {}
                }
            }
        });
        Listener { subscriber, state, fifo: tokio::sync::Mutex::default(), _task }
    }

    /// Whether this listener forwards its messages to `subscriber`.
    pub fn forwards_to(&self, subscriber: &Arc<ClusterSubscriber>) -> bool {
        Arc::ptr_eq(&self.subscriber, subscriber)
    }

    /// Whether the subscription is down but may recover. Operations may be waiting for it.
    pub fn is_reconnecting(&self) -> bool {
        match &*self.state.borrow() {
            // The listener has stopped.
            _ if self.subscriber.listener.is_closed() => false,
            State::Opening => true,
            State::Open => false,
            State::Failed(error) => error.is_transient(),
        }
    }

    /// Waits for the outcome of the current attempt to subscribe. `Err` gives the reason why it
    /// failed.
    pub async fn subscribed(&self) -> Result<()> {
        let _turn = self.fifo.lock().await;
        let mut state = self.state.clone();
        match state.wait_for(|state| !matches!(state, State::Opening)).await.as_deref() {
            Ok(State::Failed(error)) => Err(error.clone()),
            Ok(_) => Ok(()),
            Err(_) => Err(Error::Unreachable(Cause::new("the Pub/Sub subscription was closed"))),
        }
    }
}

async fn listen(
    connector: &Arc<Connector>,
    subscriber: &ClusterSubscriber,
    state_sender: &watch::Sender<State>,
) {
    let mut delay = BACKOFF.initial;
    loop {
        // A slow handshake may continue, but calls must not wait for it.
        let overdue = || drop(state_sender.send_replace(State::Failed(connector.timeout_error())));
        let limit = connector.settings.connect_timeout;
        match report_overdue(pubsub::subscribe(connector.clone()), limit, overdue).await {
            Ok(mut messages) => {
                let opened = Instant::now();
                state_sender.send_replace(State::Open);
                // Messages published before the subscription are lost.
                subscriber.forward(Message::Missed);
                while let Some(message) = messages.recv().await {
                    subscriber.forward(message);
                }
                state_sender.send_replace(State::Opening);
                // The node may be down. The heartbeat that this triggers will detect that.
                subscriber.forward(Message::Missed);
                if opened.elapsed() >= BACKOFF.max {
                    delay = BACKOFF.initial;
                    continue;
                }
                // Back off, because a node may accept each subscription and then close the
                // connection.
            }
            Err(error) => {
                state_sender.send_replace(State::Failed(error));
            }
        }
        sleep(delay).await;
        delay = BACKOFF.next(delay);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[test]
    fn a_grant_received_from_several_nodes_is_forwarded_once() {
        let (sender, mut messages) = unbounded_channel();
        let subscriber = ClusterSubscriber::new(sender);
        let granted = |id: &str, token| {
            let handoff = Handoff { id: id.into(), token };
            Message::Granted("k".into(), handoff)
        };

        for (id, token) in [("a", 1), ("a", 1), ("b", 1), ("a", 1), ("a", 2), ("b", 1)] {
            subscriber.forward(granted(id, token));
        }
        for token in 3..3 * DEDUP_WINDOW as u64 {
            subscriber.forward(granted("a", token));
        }

        for (id, token) in [("a", 1), ("b", 1), ("a", 2), ("a", 3)] {
            assert_eq!(messages.try_recv(), Ok(granted(id, token)));
        }
        assert_eq!(subscriber.recent_grants.lock().unwrap().len(), DEDUP_WINDOW);
    }

    #[tokio::test]
    async fn callers_waiting_for_the_subscription_resume_in_fifo_order() {
        let (state_sender, state) = watch::channel(State::Opening);
        let _task = Task::start(async {});
        let subscriber = Arc::new(ClusterSubscriber::new(unbounded_channel().0));
        let listener = Arc::new(Listener { subscriber, state, fifo: Default::default(), _task });
        let order = Arc::<Mutex<Vec<u32>>>::default();
        let spawn_waiter = |number| {
            let (listener, order) = (listener.clone(), order.clone());
            tokio::spawn(async move {
                listener.subscribed().await.unwrap();
                order.lock().unwrap().push(number);
            })
        };
        let waiting: Vec<_> = (0..30).map(spawn_waiter).collect();
        tokio::task::yield_now().await;

        let late = spawn_waiter(30);
        state_sender.send_replace(State::Open);

        for waiter in waiting {
            waiter.await.unwrap();
        }
        late.await.unwrap();
        assert_eq!(*order.lock().unwrap(), Vec::from_iter(0..=30));
    }
}
