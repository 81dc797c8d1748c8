//! The ways to one server: the tokio thread's own connection, and the direct link of the only thread that
//! makes calls.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use redis::Value;

use super::background::{Background, ended};
use super::direct::{self, Direct};
use super::opener::Opener;
use super::pending::Pending;
use super::step::{Action, Step};
use crate::backend::{Ear, Text, Waiter};
use crate::error::Result;
use crate::mutex::lock;

/// The ways to one server.
#[derive(Debug)]
pub struct Connection {
    /// The tokio thread's own.
    pub background: Arc<Background>,
    directs: Mutex<Directs>,
}

#[derive(Debug, Default)]
struct Directs {
    links: Vec<Weak<Direct>>,
    /// Whether a second thread has come.
    is_shared: bool,
}

impl Connection {
    /// Connections that `opener` opens.
    pub fn new(opener: Arc<Opener>) -> Self {
        let background = Arc::new(Background::new(opener));
        Connection { background, directs: Mutex::default() }
    }

    /// Sends `step` now, and returns a future of the server's reply.
    ///
    /// Deliberately not an `async fn`, and neither is `Redis::ask`, which calls it: each would keep
    /// room for the step for as long as it waits.
    pub fn ask(&self, step: Step) -> impl Future<Output = Result<Value>> + Send {
        let (pending, answered) = Pending::new(step);
        let pending = direct::put(pending).and_then(|pending| self.follow(pending));
        let under_way = pending.map(|pending| self.background.send(pending));
        async move {
            let _under_way = under_way;
            answered.await.unwrap_or_else(|_| ended())
        }
    }

    /// What makes connections to the same server.
    pub fn opener(&self) -> &Arc<Opener> {
        &self.background.opener
    }

    /// Whether there is a connection now.
    pub fn is_open(&self) -> bool {
        self.background.is_open() || !self.directs(Direct::is_open).is_empty()
    }

    /// [`crate::Backend::unread_for`].
    pub fn unread_for(&self) -> Duration {
        let own = self.directs(Direct::is_of_caller);
        own.iter().map(|direct| direct.unread_for()).max().unwrap_or_default()
    }

    /// A direct link for the calling thread; `None` where there can be none. If another thread has one, that
    /// [gives way](Direct::give_way), and nobody gets any from now on.
    pub fn direct(&self, opened: direct::Opened, ear: Ear) -> Option<Arc<Direct>> {
        // Whoever waits for a proof holds up everything behind it on the connection.
        let waits = self.opener().settings.replication.is_some();
        if !cfg!(unix) || waits {
            return None;
        }
        let mut directs = lock(&self.directs);
        directs.links.retain(|link| link.strong_count() > 0);
        let links: Vec<_> = directs.links.iter().filter_map(Weak::upgrade).collect();
        directs.is_shared |= links.iter().any(|link| !link.is_of_caller());
        if directs.is_shared {
            links.iter().for_each(|link| link.give_way());
            return None;
        }
        let direct = Direct::new(self.background.clone(), opened, ear);
        directs.links.push(Arc::downgrade(&direct));
        Some(direct)
    }

    /// Puts a step on the direct link where it must not overtake another, or returns it. A release comes
    /// behind its acquire, or the lock would be taken and belong to nobody; and the step of a call behind all earlier
    /// ones of its thread for the same locks. No others wait for that thread, which may be busy: no renewal does.
    fn follow(&self, pending: Pending) -> Option<Pending> {
        let busy = self.directs(|direct| !direct.is_quiet());
        busy.iter().try_fold(pending, |pending, direct| {
            let Pending { step, .. } = &pending;
            let id = match &step.action {
                Action::Release { id } | Action::Abandon { waiter: Waiter { id, .. } } => Some(id),
                Action::Beat { .. } | Action::Command(_) | Action::Listen => return Some(pending),
                _ => None,
            };
            let keys = step.keys().filter(|_| direct.is_of_caller());
            let locks: Vec<Text> = id.into_iter().chain(keys).cloned().collect();
            direct.follow(&locks, pending)
        })
    }

    fn directs(&self, are_meant: impl Fn(&Direct) -> bool) -> Vec<Arc<Direct>> {
        let directs = lock(&self.directs);
        directs.links.iter().filter_map(Weak::upgrade).filter(|direct| are_meant(direct)).collect()
    }
}
