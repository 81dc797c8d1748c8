//! What was released last, for a server that takes over.
//!
//! **A failover brings back what was released just before.** The new server may not have heard of that, and
//! everybody would wait until those locks end by themselves. So they are released there once more.
//!
//! **But not at once.** Whoever had such a lock next may be unknown there, too, and must have heard of that before
//! somebody else gets it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Waiters;
use crate::backend::{Backend, SharedStr, Waiter};
use crate::retry::MAX_ROLLBACK_TIME;
use crate::task::in_background;
use crate::task::lock;

/// The most releases that are remembered: of a busy process, those of the second in which it hears of a new server.
const REMEMBERED: usize = 1024;

/// Releases that came this much earlier than the last one are forgotten: a server that takes over has most likely heard of
/// them, and has enough to do, as all processes ask it at once.
const KNOWN: Duration = Duration::from_secs(10);

/// In this time, all holders have looked up their locks on the new server, also in a Cluster, whose nodes are looked at
/// once a second.
const LOOKED_UP: Duration = Duration::from_secs(2);

/// The keys and ids of the locks that were released last, and when.
#[derive(Debug, Default)]
pub struct Latest(Mutex<VecDeque<(SharedStr, SharedStr, Instant)>>);

impl Latest {
    /// Notes that the server said that it has released a lock.
    pub fn record(&self, key: &SharedStr, id: &SharedStr) {
        let (mut latest, now) = (lock(&self.0), Instant::now());
        while latest.len() == REMEMBERED
            || latest.front().is_some_and(|(_, _, released)| now - *released > KNOWN)
        {
            latest.pop_front();
        }
        latest.push_back((key.clone(), id.clone(), now));
    }
}

impl<B: Backend> Waiters<B> {
    /// Another server took over: releases there what was released last, once all holders have heard of it. The next one
    /// to take over may not know of that, either.
    pub fn replay_releases(self: &Arc<Self>) {
        let (waiting, released) = (self.clone(), lock(&self.latest.0).clone());
        in_background(async move {
            sleep(LOOKED_UP).await;
            for (key, id, _) in released {
                waiting.roll_back(&key, Waiter::with_id(id, MAX_ROLLBACK_TIME), false);
            }
        });
    }
}
