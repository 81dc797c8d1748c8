//! Locks held with a majority of several independent stores (Redlock): they survive the loss of the
//! others, and no store has to know of another.
//!
//! A call answers as soon as enough stores have. There is no queue, since no store knows who
//! came first, and there are no tokens, since each store counts for itself.
//!
//! **With a majority of stores, each attempt has an id of its own.** An attempt without a majority
//! is undone in all stores, even if its outcome is unknown. That may happen after the next attempt,
//! and must not free what that one got. The quorum sees to that, because only it
//! knows which stores granted it. Where a majority was won, an unknown outcome is left
//! alone: to undo it later could take away a vote that an extension has counted.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, Weak};
use std::time::Duration;

use super::{
    Acquired, AcquiredAll, AnyBackend, Backend, Heartbeat, Holder, Listing, LockMode, Messages,
    Mode, Released, Settings as OfOne, SharedStr, Ttl, Wait, Waiter, read_each,
};
use crate::clock::BootInstant;
use crate::error::{Cause, Error, Result};
use crate::id;
use crate::retry::MAX_ROLLBACK_TIME;
use crate::task::lock;

mod attempt;
mod node;
mod round;
mod tally;

use attempt::{Attempt, Outcome};
use node::QuorumNode;
use round::Round;
use tally::{Tally, Verdict};

/// An acquire waits no longer than its ttl divided by this, so that most of the lease is left.
const SHARE_OF_TTL: u32 = 5;

/// How long a member may take to go through its keys.
const LONGEST_SCAN: Duration = Duration::from_secs(600);

/// Why waiters have to poll, and why some calls are refused.
const NO_QUEUE: &str = "several independent servers have no queue together";

/// The members of all quorums. One that is away outlives its quorum, to be told of releases when it is back, and the next
/// quorum takes it over: a program may make a manager for each job, and each would go on trying to connect.
static MEMBERS: LazyLock<Mutex<HashMap<Seat, Weak<QuorumNode<AnyBackend>>>>> =
    LazyLock::new(Mutex::default);

/// A quorum, and the number of one of its members.
type Seat = (Settings, usize);

/// Which stores, and how long to wait for one of them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Settings {
    /// The stores, each independent of the others.
    pub nodes: Vec<OfOne>,
    /// How long to wait for one of them while the others cannot decide.
    pub node_timeout: Duration,
}

/// Locks held with a majority of several stores.
#[derive(Debug)]
pub struct Quorum<B: Backend> {
    members: Arc<[Arc<QuorumNode<B>>]>,
    node_timeout: Duration,
    process: SharedStr,
    /// The longest ttl that a lock was given here, in milliseconds.
    longest: AtomicU64,
}

impl Quorum<AnyBackend> {
    /// The stores that `settings` name, for the process with this name; nothing is connected before the first step.
    pub fn open(process: SharedStr, settings: &Settings) -> Result<Self> {
        let mut known = lock(&MEMBERS);
        known.retain(|_, member| member.strong_count() > 0);
        let open = |(number, of_one): (usize, &OfOne)| {
            let known = known.entry((settings.clone(), number)).or_default();
            if let Some(member) = known.upgrade() {
                return Ok(member);
            }
            let store = AnyBackend::open(process.clone(), of_one)?;
            let member = Arc::new(QuorumNode::new(of_one.to_string().into(), store));
            *known = Arc::downgrade(&member);
            Ok(member)
        };
        let members = settings.nodes.iter().enumerate().map(open).collect::<Result<_>>()?;
        let node_timeout = settings.node_timeout;
        Ok(Quorum { members, node_timeout, process, longest: AtomicU64::new(0) })
    }
}

impl<B: Backend> Quorum<B> {
    /// Locks held with a majority of `members`, which have names for people to read.
    pub fn new(members: Vec<(SharedStr, B)>, node_timeout: Duration) -> Self {
        let members =
            members.into_iter().map(|(name, store)| Arc::new(QuorumNode::new(name, store)));
        let (members, process) = (members.collect(), id::process());
        Quorum { members, node_timeout, process, longest: AtomicU64::new(0) }
    }

    /// Notes that a lock may last for this long.
    fn lasts(&self, milliseconds: u64) {
        self.longest.fetch_max(milliseconds, Ordering::Relaxed);
    }

    /// For how long to go on freeing a lock.
    fn longest(&self) -> Duration {
        Duration::from_millis(self.longest.load(Ordering::Relaxed)).max(MAX_ROLLBACK_TIME)
    }

    fn ask<T, F>(&self, limit: Duration, step: impl Fn(Arc<QuorumNode<B>>) -> F) -> Round<B, T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        Round::new(self.members.clone(), self.node_timeout, limit, step)
    }

    /// Carries out `step` on all members, and returns what a majority of them answers. If that is
    /// known although some members failed, calls `fails` for each of these. Without a majority, the
    /// outcome is unknown if at least `enough` members [may have done it](Tally::error).
    async fn agree<F>(
        &self,
        enough: usize,
        step: impl Fn(Arc<QuorumNode<B>>) -> F,
        fails: impl Fn(&Arc<QuorumNode<B>>) + Send + 'static,
    ) -> Result<Released>
    where
        F: Future<Output = Result<Released>> + Send + 'static,
    {
        let mut round = self.ask(self.node_timeout, step);
        let mut ballot = Tally::new(self.members.len());
        let mut failed = Vec::new();
        while let Some((number, answer)) = round.next().await {
            let member = &self.members[number];
            let answer = match answer {
                // It still waits for a connection, and is sent once there is one.
                Err(Error::Unreachable(cause)) if round.is_open(number) => {
                    Err(Error::Unknown(cause))
                }
                Err(error) if error.is_wrong_type() => Ok(Released::No),
                answer => answer,
            };
            if answer.is_err() && !round.is_open(number) {
                failed.push(member);
            }
            ballot.count(member.name(), answer.map(|released| released != Released::No));
            let released = match ballot.verdict() {
                Some(Verdict::Yes) => Released::Yes,
                Some(Verdict::No) => Released::No,
                // Some members may have done it, and the error names all that failed.
                None => continue,
            };
            failed.into_iter().for_each(&fails);
            round.leave(move |member, answer| {
                if answer.is_err() {
                    fails(member);
                }
            });
            return Ok(released);
        }
        round.leave(|_, _| {});
        Err(ballot.error(enough))
    }
}

impl<B: Backend> Backend for Quorum<B> {
    async fn acquire(&self, key: &SharedStr, waiter: &Waiter, _wait: Wait) -> Result<Acquired> {
        if waiter.mode != LockMode::Exclusive {
            return Err(unsupported());
        }
        self.lasts(waiter.ttl.as_millis() as u64);
        let limit = self.node_timeout.min(waiter.ttl / SHARE_OF_TTL);
        let round = self.ask(limit, |member| {
            let (key, waiter) = (key.clone(), waiter.clone());
            async move { member.take(&key, &waiter).await }
        });
        let attempt = Attempt::new(self.members.clone(), round, key.clone(), waiter.clone());
        match attempt.outcome().await? {
            Outcome::Won => Ok(Acquired::Held(None)),
            // They may each have voted for another one, but to find out would cost every refusal a second round trip.
            Outcome::Busy => Ok(Acquired::NoQueue),
            Outcome::Partial => match self.read(key).await {
                Ok(Some(_)) => Ok(Acquired::NoQueue),
                // Nobody has a majority, unless with a member that does not say.
                Ok(None) | Err(_) => Ok(Acquired::SplitVote),
            },
        }
    }

    async fn acquire_all(&self, _wanted: &[(SharedStr, Waiter)]) -> Result<AcquiredAll> {
        Err(unsupported())
    }

    async fn steal(&self, _key: &SharedStr, _waiter: &Waiter) -> Result<Acquired> {
        Err(unsupported())
    }

    async fn force_release(&self, _key: &SharedStr) -> Result<Released> {
        Err(unsupported())
    }

    async fn names(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        // A member that has many keys takes long to go through them, and is in no trouble.
        let mut round = Round::new(self.members.clone(), LONGEST_SCAN, LONGEST_SCAN, |member| {
            let prefix = SharedStr::from(prefix);
            async move { member.send(member.backend().names(&prefix)).await }
        });
        let mut ballot = Tally::new(self.members.len());
        let mut all = Vec::new();
        while let Some((number, answer)) = round.next().await {
            let answered = answer.as_ref().map(|_| true).map_err(Clone::clone);
            ballot.count(self.members[number].name(), answered);
            all.extend(answer.into_iter().flatten());
            // What a majority holds is known to one of these, too.
            if ballot.verdict() == Some(Verdict::Yes) {
                return Ok(all);
            }
        }
        Err(ballot.error(usize::MAX))
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        read_each(self, keys).await
    }

    fn process(&self) -> &SharedStr {
        &self.process
    }

    async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<Released> {
        let step = |member: Arc<QuorumNode<B>>| {
            let (key, id) = (key.clone(), id.clone());
            async move { member.send(member.backend().release(&key, &id)).await }
        };
        let (key, id) = (key.clone(), id.clone());
        let longest = self.longest();
        let fails = move |member: &Arc<QuorumNode<B>>| member.free_later(&key, &id, longest);
        self.agree(1, step, fails).await
    }

    async fn extend(&self, key: &SharedStr, id: &SharedStr, lasts: Ttl) -> Result<Released> {
        self.lasts(lasts.milliseconds() as u64);
        let step = |member: Arc<QuorumNode<B>>| {
            let (key, id) = (key.clone(), id.clone());
            async move { member.extend(&key, &id, lasts).await }
        };
        let extended = self.agree(1, step, |_| {}).await?;
        if extended == Released::No {
            // A minority may have extended it, and its holder has no reason to release it.
            self.members.iter().for_each(|member| member.free_later(key, id, self.longest()));
        }
        Ok(extended)
    }

    async fn cancel(&self, key: &SharedStr, waiter: &Waiter) -> Result<Released> {
        self.release(key, &waiter.id).await
    }

    async fn heartbeat(
        &self,
        _key: &SharedStr,
        _first: &Waiter,
        _delay: Duration,
    ) -> Result<Heartbeat> {
        Ok(Heartbeat::NoQueue)
    }

    async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        let mut round = self.ask(self.node_timeout, |member| {
            let key = key.clone();
            async move { member.send(member.backend().read(&key)).await }
        });
        let mut ballot = Tally::new(self.members.len());
        // The holders that members have named, each with how many did.
        let mut holders: Vec<(Holder, usize)> = Vec::new();
        let mut foreign = 0;
        while let Some((number, answer)) = round.next().await {
            let answer = match answer {
                // That member has no such lock. If most say so, it is an error, as with one server.
                Err(error) if error.is_wrong_type() => {
                    foreign += 1;
                    if foreign == ballot.majority() {
                        return Err(error);
                    }
                    Ok(None)
                }
                answer => answer,
            };
            let is_held = answer.as_ref().map(Option::is_some).map_err(Clone::clone);
            ballot.count(self.members[number].name(), is_held);
            if let Ok(Some(holder)) = answer {
                let known = holders.iter_mut().find(|(known, _)| known.id == holder.id);
                match known {
                    Some((known, count)) => {
                        // That long, all who have named it so far have it; unknown, if one does not say.
                        known.ttl_left = known.ttl_left.min(holder.ttl_left);
                        *count += 1;
                    }
                    None => holders.push((holder, 1)),
                }
            }
            holders.sort_by_key(|(_, count)| Reverse(*count));
            let most = holders.first().map_or(0, |(_, count)| *count);
            let said_nothing = ballot.pending() + ballot.failed();
            let held = match () {
                () if most >= ballot.majority() => holders.into_iter().next(),
                () if foreign > 0 && foreign + ballot.pending() >= ballot.majority() => continue,
                () if most + said_nothing < ballot.majority() => None,
                () => continue,
            };
            round.leave(|_, _| {});
            // The members' tokens cannot be compared.
            return Ok(held.map(|(holder, _)| Holder { token: None, ..holder }));
        }
        round.leave(|_, _| {});
        Err(ballot.error(usize::MAX))
    }

    async fn subscribe(&self) -> Result<Messages> {
        Err(Error::Settings(NO_QUEUE.into()))
    }

    async fn mode(&self, _key: Option<&SharedStr>) -> Result<Mode> {
        let step = |member: Arc<QuorumNode<B>>| async move {
            member.send(member.backend().mode(None)).await.map(|_| Released::Yes)
        };
        self.agree(usize::MAX, step, |_| {}).await.map(|_| Mode::Classic(NO_QUEUE.into()))
    }

    fn is_connected(&self) -> bool {
        let connected = self.members.iter().filter(|member| member.backend().is_connected());
        connected.count() >= tally::majority(self.members.len())
    }

    /// Until a majority has settled: the votes of the others do not count.
    fn grace_period_end(&self) -> Option<BootInstant> {
        let settles = |member: &Arc<QuorumNode<B>>| member.backend().grace_period_end();
        let mut ends: Vec<_> = self.members.iter().map(settles).collect();
        ends.sort();
        ends.into_iter().nth(tally::majority(self.members.len()) - 1)?
    }

    fn is_quorum(&self) -> bool {
        true
    }
}

fn unsupported() -> Error {
    Error::Unsupported(Cause::new(NO_QUEUE))
}
