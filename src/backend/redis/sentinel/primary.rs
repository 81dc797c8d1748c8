//! Which server to use: the one at a fixed address, or the primary that sentinels name.
//!
//! **Another server is another memory.** With sentinels, every connection knows which server it was
//! opened to, and ends when another is announced as the primary: two connections of a process must
//! not speak to two primaries, and the old one still answers for seconds. Behind a fixed address, that
//! happens once a connection meets another server than before (`succession.rs`). Held locks are then
//! looked up, because a holder that learns of its loss at once does less harm than one that learns
//! of it at its next renewal. Nothing else in a failover has a rule of its own: steps fail and are
//! tried again, waiters ask anew.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use redis::Value;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::{ReportedPrimary, Sentinel};
use crate::backend::redis::command::reply;
use crate::backend::redis::handshake::auth;
use crate::backend::redis::pubsub::Subscriber;
use crate::backend::redis::settings::{Endpoint, Target};
use crate::error::{Cause, Error, Result};
use crate::retry::Backoff;
use crate::task::Task;

/// The pause before listening to a sentinel again. Each time in vain doubles it: one may be gone for good. But
/// if we were cut off from all of them together with the old primary, that one grants locks until they make it
/// a replica, 8 seconds after they reach it again. We should know before.
const BEFORE_LISTENING: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(BEFORE_LISTENING, Duration::from_secs(4));

/// If no sentinel has answered for this long, or for half an attempt to connect, the last known
/// primary is tried.
const SILENCE: Duration = Duration::from_millis(1500);

/// The server to use.
#[derive(Debug)]
pub enum Primary {
    /// The one that listens there, and what tells connections that it may be another one now.
    Fixed(Endpoint, watch::Sender<()>),
    /// The one that sentinels name, and what listens to each of them.
    Sentinel(Arc<Named>, OnceLock<Vec<Task>>),
}

/// A primary that sentinels name.
#[derive(Debug)]
pub struct Named {
    sentinel: Sentinel,
    /// How long sentinels may be silent before the last known primary is tried.
    silence: Duration,
    /// Where it was last: a sentinel has announced it, or the server there has said that it is one.
    at: watch::Sender<Option<Endpoint>>,
    /// Whether it could not be used there when it was tried without a sentinel.
    is_doubted: AtomicBool,
    /// Notified when another server becomes the primary.
    moved: Arc<Notify>,
    /// Whether somebody listens to what the sentinels announce.
    is_followed: AtomicBool,
}

/// A server that should be the primary.
#[derive(Debug)]
pub struct Candidate {
    /// Where it listens.
    pub endpoint: Endpoint,
    why: Why,
}

/// Why a server should be the primary.
#[derive(Debug)]
enum Why {
    /// It listens at the fixed address, and was not doubted since.
    Fixed(watch::Receiver<()>),
    Named(Nomination),
}

/// Why a server is taken for the primary. Unless it is [confirmed](Candidate::confirm), dropping this
/// sees to it that somebody else is asked next.
#[derive(Debug)]
struct Nomination {
    named: Arc<Named>,
    /// `None`: no sentinel has answered, but it was the primary before.
    by: Option<Endpoint>,
    /// Where the primary was when we asked.
    before: Option<Endpoint>,
    is_right: bool,
}

/// Asks the server at an address for its `ROLE`.
pub type RoleQuery = Arc<dyn Fn(Endpoint) -> Role + Send + Sync>;

type Role = Pin<Box<dyn Future<Output = Result<Value>> + Send>>;

/// Tells a connection when its server is no longer the primary.
#[derive(Debug)]
pub enum FailoverSignal {
    /// Another one may be behind the address of this one.
    Suspected(watch::Receiver<()>),
    /// Another address than this one was announced.
    Announced(watch::Receiver<Option<Endpoint>>, Endpoint),
}

impl Primary {
    /// What `target` names; a sentinel may take `limit` to answer, and an attempt to connect may take
    /// `attempt`. `moved` is notified when sentinels name another one. An error names the setting that cannot be
    /// used.
    pub fn new(
        target: &Target,
        limit: Duration,
        attempt: Duration,
        moved: Arc<Notify>,
    ) -> Result<Self> {
        Ok(match target {
            Target::Server(endpoint) => Primary::fixed(endpoint.clone()),
            Target::Primary(sentinels) => {
                let named = Named {
                    sentinel: Sentinel::new(sentinels, limit, attempt)?,
                    silence: SILENCE.min(attempt / 2),
                    at: watch::Sender::new(None),
                    is_doubted: AtomicBool::new(false),
                    moved,
                    is_followed: AtomicBool::new(false),
                };
                Primary::Sentinel(Arc::new(named), OnceLock::new())
            }
        })
    }

    /// The server that listens there.
    pub fn fixed(endpoint: Endpoint) -> Self {
        Primary::Fixed(endpoint, watch::Sender::new(()))
    }

    /// Notes that a server has turned out to be no primary. Behind a fixed address there may be another one by
    /// now, so all connections end that were opened until now: steps over two of them might reach two servers.
    pub fn suspect_failover(&self) {
        if let Primary::Fixed(_, doubted) = self {
            doubted.send_replace(());
        }
    }

    /// Notes that `found` is the server that we use, whatever was doubted while we connected to it. If it
    /// `is_another` than before, the connections to that one end, which may still be a primary.
    pub fn record_handshake(&self, found: &mut Candidate, is_another: bool) {
        if is_another {
            self.suspect_failover();
        }
        if let Why::Fixed(doubted) = &mut found.why {
            doubted.mark_unchanged();
        }
    }

    /// Whether another server may become the primary.
    pub fn uses_sentinel(&self) -> bool {
        matches!(self, Primary::Sentinel(..))
    }

    /// Where it should listen now.
    pub async fn find(&self) -> Result<Candidate> {
        match self {
            Primary::Fixed(endpoint, doubted) => {
                Ok(Candidate { endpoint: endpoint.clone(), why: Why::Fixed(doubted.subscribe()) })
            }
            Primary::Sentinel(named, _) => named.find().await,
        }
    }

    /// Hears from now on of a new primary, whose role can be asked for with what `make` returns.
    pub fn follow(&self, make: impl FnOnce() -> RoleQuery) {
        if let Primary::Sentinel(named, listening) = self {
            listening.get_or_init(|| {
                named.is_followed.store(true, Ordering::Relaxed);
                let ask_role = make();
                let listen = |sentinel: &Endpoint| {
                    Task::start(listen(named.clone(), sentinel.clone(), ask_role.clone()))
                };
                named.sentinel.all().iter().map(listen).collect()
            });
        }
    }
}

impl Named {
    async fn find(self: &Arc<Self>) -> Result<Candidate> {
        let before = self.at.borrow().clone();
        // Only those whom we listen to would have told us if they had named another one since.
        let is_followed = self.is_followed.load(Ordering::Relaxed);
        let found = self.sentinel.find(before.as_ref().filter(|_| is_followed));
        // One that could not be reached is tried every other time.
        let asked = if before.is_some() && !self.is_doubted.swap(false, Ordering::Relaxed) {
            timeout(self.silence, found).await.unwrap_or_else(|_| {
                Err(Error::Unreachable(Cause::timeout("no sentinel answered", self.silence)))
            })
        } else {
            found.await
        };
        let (endpoint, by) = match (asked, &before) {
            (Ok(ReportedPrimary { endpoint, by }), _) => (endpoint, Some(by)),
            (Err(error), Some(last)) if error.is_transient() => (last.clone(), None),
            (Err(error), _) => return Err(error),
        };
        let nomination = Nomination { named: self.clone(), by, before, is_right: false };
        Ok(Candidate { endpoint, why: Why::Named(nomination) })
    }

    /// Asks the sentinels now and then, until they name another server. That counts as an announcement, unless there
    /// was one since the primary was where it was `before`.
    async fn names_another_than(&self, endpoint: &Endpoint, before: &Option<Endpoint>) {
        loop {
            sleep(self.silence).await;
            if let Ok(named) = self.sentinel.find(None).await
                && named.endpoint != *endpoint
            {
                return self.is_at(&named.endpoint, |at| at == before);
            }
        }
    }

    /// What this sentinel announces from now on, if it can be believed and we may hear it. Otherwise it is asked again.
    async fn hears(&self, sentinel: &Endpoint, ask_role: &RoleQuery) -> Option<Subscriber> {
        let (nominee, announcements) = self.sentinel.listen(sentinel).await.ok()?;
        self.believes(&nominee, ask_role).await.then_some(announcements)?
    }

    /// Whether this can be believed: unlike an announcement, it may be old.
    async fn believes(
        &self,
        ReportedPrimary { endpoint, by }: &ReportedPrimary,
        ask_role: &RoleQuery,
    ) -> bool {
        let at = self.at.borrow().clone();
        match &at {
            Some(at) if at == endpoint => return true,
            Some(at) if !self.sentinel.is_preferred(endpoint, at) => return false,
            _ => {}
        }
        let is_primary = match ask_role(endpoint.clone()).await {
            Ok(role) => auth::check_primary(endpoint, Some(role)).is_ok(),
            // It does not say.
            Err(Error::Redis { code, message }) => {
                code == "NOPERM" || reply::is_unknown_command(&message)
            }
            Err(_) => false,
        };
        if is_primary {
            self.is_at(endpoint, |_| true)
        } else {
            self.sentinel.was_wrong(by)
        }
        is_primary
    }

    /// Records where the primary is, if `provided` accepts the previous address. A change ends
    /// connections to other servers.
    fn is_at(&self, endpoint: &Endpoint, provided: impl FnOnce(&Option<Endpoint>) -> bool) {
        let has_moved = self.at.send_if_modified(|at| {
            if !provided(at) {
                return false;
            }
            let before = at.replace(endpoint.clone());
            before.as_ref().is_some_and(|before| before != endpoint)
        });
        // Only now, so that nothing is asked on those connections any more when held locks are looked up.
        if has_moved {
            self.moved.notify_one();
        }
    }
}

impl Candidate {
    /// Whether another one may listen there since it was found.
    pub fn is_suspected(&self) -> bool {
        matches!(&self.why, Why::Fixed(doubted) if doubted.has_changed().unwrap_or(false))
    }

    /// Waits until another one was named since it was found.
    pub async fn replaced(&self) {
        if let Why::Named(Nomination { named, before, .. }) = &self.why {
            // Announcements are heard only once a primary has been reached.
            if !named.is_followed.load(Ordering::Relaxed) {
                return named.names_another_than(&self.endpoint, before).await;
            }
            let is_another = |at: &Option<Endpoint>| {
                at != before && at.as_ref().is_some_and(|at| *at != self.endpoint)
            };
            if named.at.subscribe().wait_for(is_another).await.is_ok() {
                return;
            }
        }
        std::future::pending().await
    }

    /// Notes that it has said that it is the primary.
    pub fn confirm(self) -> FailoverSignal {
        let Candidate { endpoint, why } = self;
        let mut nomination = match why {
            Why::Fixed(doubted) => return FailoverSignal::Suspected(doubted),
            Why::Named(nomination) => nomination,
        };
        nomination.is_right = true;
        let Nomination { named, by, before, .. } = &nomination;
        named.is_doubted.store(false, Ordering::Relaxed);
        if let Some(by) = by {
            named.sentinel.was_right(by);
        }
        // Otherwise another one was announced meanwhile, and the connection ends at once.
        named.is_at(&endpoint, |at| at == before);
        FailoverSignal::Announced(named.at.subscribe(), endpoint)
    }
}

impl Drop for Nomination {
    fn drop(&mut self) {
        match &self.by {
            _ if self.is_right => {}
            // What was announced since says more.
            _ if *self.named.at.borrow() != self.before => {}
            Some(by) => self.named.sentinel.was_wrong(by),
            None => {
                self.named.is_doubted.store(true, Ordering::Relaxed);
                self.named.sentinel.forget_announced();
            }
        }
    }
}

/// Hears of a new primary as soon as this sentinel does. The old one may go on answering until it is
/// made a replica, and what it grants in that time is lost.
async fn listen(named: Arc<Named>, sentinel: Endpoint, ask_role: RoleQuery) {
    let mut pause = BACKOFF.initial;
    loop {
        if let Some(mut announcements) = named.hears(&sentinel, &ask_role).await {
            pause = BACKOFF.initial;
            while let Some(payload) = announcements.next().await {
                if let Some(endpoint) = named.sentinel.announced(&sentinel, &payload) {
                    named.is_at(&endpoint, |_| true);
                }
            }
        }
        sleep(pause).await;
        pause = BACKOFF.next(pause);
    }
}

impl FailoverSignal {
    /// Waits until the server is no longer the primary.
    pub async fn wait(&mut self) {
        let told = match self {
            FailoverSignal::Suspected(doubted) => doubted.changed().await.is_ok(),
            FailoverSignal::Announced(primary, endpoint) => {
                let is_another =
                    |at: &Option<Endpoint>| at.as_ref().is_some_and(|at| at != endpoint);
                primary.wait_for(is_another).await.is_ok()
            }
        };
        if !told {
            // Nobody will tell us any more.
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests;
