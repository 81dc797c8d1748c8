//! The messages of all nodes as one stream.
//!
//! `PUBLISH` counts the listeners on the node where the script runs (`tell` in `src/backend/redis/lua/queue/queue.lua`), but
//! all nodes pass the message on. So a process
//! subscribes to every primary, and joins no queue before the key's node counts it, or it would be passed over. Where it
//! cannot subscribe, it polls. It might then still hear of its grant from another node, after the
//! lock went to the next waiter, but a message alone grants nothing. Sharded messages (Redis 7) would spare the nodes that
//! nobody listens to, but take a subscription for each slot in use, and a second way for servers without them.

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
use crate::task::Task;
use crate::task::lock;

/// The pause after the first failure to subscribe; each further one doubles it.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// The same grant arrives from all nodes within moments. Up to this many others may come in
/// between.
const REMEMBERED: usize = 1024;

/// Takes the messages of all nodes.
#[derive(Debug)]
pub struct ClusterSubscriber {
    listener: UnboundedSender<Message>,
    /// The latest grants that were heard of. Two in different slots may have the same token.
    heard: Mutex<VecDeque<Handoff>>,
}

impl ClusterSubscriber {
    /// Passes messages on to `listener`.
    pub fn new(listener: UnboundedSender<Message>) -> Self {
        ClusterSubscriber { listener, heard: Mutex::default() }
    }

    fn hear(&self, message: Message) {
        let is_new = match &message {
            Message::Granted(_, handed) => self.is_new(handed),
            _ => true,
        };
        if is_new {
            // If nobody listens any more, the listeners end by themselves.
            let _ = self.listener.send(message);
        }
    }

    fn is_new(&self, handed: &Handoff) -> bool {
        let mut heard = lock(&self.heard);
        // Mostly it is among the last.
        let is_new = !heard.iter().rev().any(|one| one == handed);
        if is_new {
            heard.push_back(handed.clone());
            let too_many = heard.len().saturating_sub(REMEMBERED);
            heard.drain(..too_many);
        }
        is_new
    }
}

/// Listens to one node until it is dropped, and subscribes again when the connection breaks.
#[derive(Debug)]
pub struct Listener {
    ear: Arc<ClusterSubscriber>,
    progress: watch::Receiver<Progress>,
    /// Lets those who wait for the progress go on in the order they came, which `watch` does not.
    line: tokio::sync::Mutex<()>,
    _task: Task,
}

#[derive(Debug)]
enum Progress {
    Opening,
    Open,
    Failed(Error),
}

impl Listener {
    /// Listens to the server that `opener` leads to.
    pub fn start(opener: Arc<Connector>, ear: Arc<ClusterSubscriber>) -> Self {
        let (told, progress) = watch::channel(Progress::Opening);
        let _task = Task::start({
            let ear = ear.clone();
            async move {
                select! {
                    () = listen(&opener, &ear, &told) => {}
                    () = ear.listener.closed() => {}
                }
            }
        });
        Listener { ear, progress, line: tokio::sync::Mutex::default(), _task }
    }

    /// Whether it passes messages on to this `ear`.
    pub fn feeds(&self, ear: &Arc<ClusterSubscriber>) -> bool {
        Arc::ptr_eq(&self.ear, ear)
    }

    /// Whether it has no connection to its node, but may have one later. Steps may be waiting for that.
    pub fn is_reconnecting(&self) -> bool {
        match &*self.progress.borrow() {
            // It has ended.
            _ if self.ear.listener.is_closed() => false,
            Progress::Opening => true,
            Progress::Open => false,
            Progress::Failed(error) => error.is_transient(),
        }
    }

    /// Waits until it is known whether the messages of this node reach us. An error says why they
    /// do not.
    pub async fn subscribed(&self) -> Result<()> {
        let _turn = self.line.lock().await;
        let mut progress = self.progress.clone();
        match progress.wait_for(|progress| !matches!(progress, Progress::Opening)).await.as_deref()
        {
            Ok(Progress::Failed(error)) => Err(error.clone()),
            Ok(_) => Ok(()),
            Err(_) => Err(Error::Unreachable(Cause::new("the Pub/Sub subscription was closed"))),
        }
    }
}

async fn listen(opener: &Arc<Connector>, ear: &ClusterSubscriber, told: &watch::Sender<Progress>) {
    let mut pause = BACKOFF.initial;
    loop {
        match pubsub::subscribe(opener.clone()).await {
            Ok(mut messages) => {
                let opened = Instant::now();
                told.send_replace(Progress::Open);
                // What was published before the subscription is lost.
                ear.hear(Message::Missed);
                while let Some(message) = messages.recv().await {
                    ear.hear(message);
                }
                told.send_replace(Progress::Opening);
                // The node may be gone: a beat finds out.
                ear.hear(Message::Missed);
                if opened.elapsed() >= BACKOFF.max {
                    pause = BACKOFF.initial;
                    continue;
                }
                // A node may let us subscribe only to hang up.
            }
            Err(error) => {
                told.send_replace(Progress::Failed(error));
            }
        }
        sleep(pause).await;
        pause = BACKOFF.next(pause);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[test]
    fn a_grant_that_is_heard_from_several_nodes_is_told_once() {
        let (sender, mut messages) = unbounded_channel();
        let ear = ClusterSubscriber::new(sender);
        let granted = |id: &str, token| {
            let handed = Handoff { id: id.into(), token };
            Message::Granted("k".into(), handed)
        };

        for (id, token) in [("a", 1), ("a", 1), ("b", 1), ("a", 1), ("a", 2), ("b", 1)] {
            ear.hear(granted(id, token));
        }
        for token in 3..3 * REMEMBERED as u64 {
            ear.hear(granted("a", token));
        }

        for (id, token) in [("a", 1), ("b", 1), ("a", 2), ("a", 3)] {
            assert_eq!(messages.try_recv(), Ok(granted(id, token)));
        }
        assert_eq!(ear.heard.lock().unwrap().len(), REMEMBERED);
    }

    #[tokio::test]
    async fn who_waits_to_be_heard_goes_on_in_the_order_they_came_and_before_who_comes_later() {
        let (told, progress) = watch::channel(Progress::Opening);
        let _task = Task::start(async {});
        let ear = Arc::new(ClusterSubscriber::new(unbounded_channel().0));
        let listener = Arc::new(Listener { ear, progress, line: Default::default(), _task });
        let order = Arc::<Mutex<Vec<u32>>>::default();
        let ask = |number| {
            let (listener, order) = (listener.clone(), order.clone());
            tokio::spawn(async move {
                listener.subscribed().await.unwrap();
                order.lock().unwrap().push(number);
            })
        };
        let waiting: Vec<_> = (0..30).map(ask).collect();
        tokio::task::yield_now().await;

        let late = ask(30);
        told.send_replace(Progress::Open);

        for asked in waiting {
            asked.await.unwrap();
        }
        late.await.unwrap();
        assert_eq!(*order.lock().unwrap(), Vec::from_iter(0..=30));
    }
}
