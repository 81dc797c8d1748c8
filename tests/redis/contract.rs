//! The rules of the lock's contract that the public API cannot reach: retries, renewals, rollbacks
//! and provisional grants. `__test__/topologies/contract.test.js` has the others.
//!
//! Each rule runs on every backend and for every kind of lock, with its operations sent alone and in
//! a batch. Sentinel is omitted, because it only finds the address of one server.

mod deployment;

use std::cell::Cell;
use std::time::Duration;

use dist_lock::Backend;
use dist_lock::backend::{
    AcquireAllReply, AcquireReply, AnyBackend, Heartbeat, LockMode, Message, PROVISIONAL_TTL,
    SharedStr, StealFrom, Token, Ttl, UpdateReply, Wait, Waiter,
};
use tokio::time::timeout;

use crate::support::waiter;
use deployment::{Deployment, TAG};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// What a backend supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Support {
    /// Exclusive locks without tokens or a queue. Before Redis 7, a renewal can also shorten one.
    Classic,
    /// Everything but messages, which a steal and a provisional grant need.
    NoPubSub,
    Full,
}

#[tokio::test]
async fn in_memory() {
    check(Deployment::memory(), Support::Full).await;
}

#[tokio::test]
async fn on_one_server() {
    check(Deployment::server(&["~*", "&*", "+@all"]), Support::Full).await;
}

#[tokio::test]
async fn on_a_cluster() {
    check(Deployment::cluster(false).await, Support::Full).await;
}

#[tokio::test]
async fn in_a_migrating_slot() {
    check(Deployment::cluster(true).await, Support::Full).await;
}

#[tokio::test]
async fn without_pubsub() {
    check(Deployment::server(&["~*", "+@all"]), Support::NoPubSub).await;
}

#[tokio::test]
async fn with_the_commands_of_version_2() {
    let rules = [
        "~lock:*", "+eval", "+evalsha", "+exists", "+hmset", "+hget", "+hmget", "+pexpire", "+del",
    ];
    check(Deployment::server(&rules), Support::Classic).await;
}

#[tokio::test]
async fn on_a_quorum() {
    check(Deployment::quorum(), Support::Classic).await;
}

async fn check(deployment: Deployment, support: Support) {
    let modes = [LockMode::Exclusive, LockMode::Shared, LockMode::Permits(1.try_into().unwrap())];
    let modes = if support == Support::Classic { &modes[..1] } else { &modes };
    let (backend, other, count) = (deployment.process(1), deployment.process(2), Cell::new(0));
    let mut case = Case { deployment, backend, other, count, mode: modes[0], is_batched: false };
    // In a migrating slot, only keys on the same node share a batch.
    case.grant(&TAG.into(), &case.caller(HOUR)).await;

    for (&mode, is_batched) in modes.iter().flat_map(|mode| [(mode, false), (mode, true)]) {
        println!("{mode:?}, in a batch: {is_batched}");
        (case.mode, case.is_batched) = (mode, is_batched);
        a_retry_returns_the_same_grant_and_renews_it(&case).await;
        a_delayed_retry_does_not_shorten_an_extended_lock(&case).await;
        a_renewal_lengthens_a_lock_and_never_shortens_it(&case).await;
        a_stale_id_does_not_renew_its_successor(&case).await;
        a_renewal_creates_no_key(&case).await;
        a_rollback_does_not_release_another_holder(&case).await;
        if support != Support::Classic {
            a_retried_list_returns_the_same_token_and_only_lengthens_its_locks(&case).await;
            a_heartbeat_does_not_report_another_holder_as_the_caller(&case).await;
        }
        if support == Support::Full {
            a_retried_steal_returns_the_same_grant(&case).await;
            a_remote_handoff_is_provisional_until_it_is_confirmed(&case).await;
        }
    }
}

/// Two processes, a kind of lock, and a way of sending operations.
struct Case {
    deployment: Deployment,
    backend: AnyBackend,
    other: AnyBackend,
    count: Cell<usize>,
    mode: LockMode,
    is_batched: bool,
}

impl Case {
    fn unique(&self, prefix: &str) -> SharedStr {
        format!("{prefix}{:012}", self.count.replace(self.count.get() + 1)).into()
    }

    fn key(&self) -> SharedStr {
        self.unique(TAG)
    }

    /// A new caller in the process of `backend`.
    fn caller(&self, ttl: Duration) -> Waiter {
        Waiter { mode: self.mode, ..waiter(&self.unique(self.backend.process()), ttl) }
    }

    /// Awaits an operation of `backend`. In a batch, it takes the general path of the script.
    async fn send<T>(&self, operation: impl Future<Output = dist_lock::Result<T>>) -> T {
        if !self.is_batched {
            return operation.await.unwrap();
        }
        let companion = TAG.into();
        tokio::try_join!(self.backend.read(&companion), operation).unwrap().1
    }

    async fn grant(&self, key: &SharedStr, caller: &Waiter) -> Option<Token> {
        match self.send(self.backend.acquire(key, caller, Wait::No)).await {
            AcquireReply::Held(token) => token,
            reply => panic!("expected a grant, got {reply:?}"),
        }
    }

    async fn renew(&self, key: &SharedStr, caller: &Waiter, ttl: Duration) -> UpdateReply {
        self.send(self.backend.extend(key, &caller.id, Ttl::AtLeast(ttl))).await
    }

    async fn set_ttl(&self, key: &SharedStr, caller: &Waiter, ttl: Duration) {
        let ttl = Ttl::Exactly(ttl.as_millis() as f64);
        assert_eq!(
            self.send(self.backend.extend(key, &caller.id, ttl)).await,
            UpdateReply::Applied
        );
    }

    async fn assert_ttl(&self, key: &SharedStr, holder: &Waiter, expected: Duration) {
        let ttl = self.deployment.ttl(key, &holder.id).await;
        assert!(expected / 2 < ttl && ttl <= expected, "expected {expected:?}, got {ttl:?}");
    }
}

async fn a_retry_returns_the_same_grant_and_renews_it(case: &Case) {
    let (key, caller) = (case.key(), case.caller(MINUTE));
    let token = case.grant(&key, &caller).await;

    let retried = case.grant(&key, &Waiter { ttl: HOUR, ..caller.clone() }).await;

    assert_eq!(retried, token);
    case.assert_ttl(&key, &caller, HOUR).await;
}

async fn a_delayed_retry_does_not_shorten_an_extended_lock(case: &Case) {
    let (key, caller) = (case.key(), case.caller(MINUTE));
    let token = case.grant(&key, &caller).await;
    case.set_ttl(&key, &caller, HOUR).await;

    assert_eq!(case.grant(&key, &caller).await, token);

    case.assert_ttl(&key, &caller, HOUR).await;
}

async fn a_renewal_lengthens_a_lock_and_never_shortens_it(case: &Case) {
    let (key, caller) = (case.key(), case.caller(MINUTE));
    case.grant(&key, &caller).await;

    let renewals = async {
        for ttl in [HOUR, MINUTE] {
            assert_eq!(case.renew(&key, &caller, ttl).await, UpdateReply::Applied);
            case.assert_ttl(&key, &caller, HOUR).await;
        }
    };
    case.deployment.migrating(renewals).await;
}

async fn a_stale_id_does_not_renew_its_successor(case: &Case) {
    let (key, former, successor) = (case.key(), case.caller(MINUTE), case.caller(MINUTE));
    case.grant(&key, &former).await;
    case.send(case.backend.release(&key, &former.id)).await;
    case.grant(&key, &successor).await;

    let renewal = async { assert_eq!(case.renew(&key, &former, HOUR).await, UpdateReply::NotHeld) };
    case.deployment.migrating(renewal).await;

    case.assert_ttl(&key, &successor, MINUTE).await;
    assert_eq!(case.deployment.ttl(&key, &former.id).await, Duration::ZERO);
}

/// A quorum's repair does create keys, but it is another operation: see `core/quorum/repair.rs`.
async fn a_renewal_creates_no_key(case: &Case) {
    let (key, caller) = (case.key(), case.caller(MINUTE));

    let renewal = async { assert_eq!(case.renew(&key, &caller, HOUR).await, UpdateReply::NotHeld) };
    case.deployment.migrating(renewal).await;

    assert!(!case.deployment.has(&key).await);
}

async fn a_rollback_does_not_release_another_holder(case: &Case) {
    let (key, holder) = (case.key(), case.caller(MINUTE));
    case.grant(&key, &holder).await;

    let reply = case.send(case.backend.cancel(&key, &case.caller(MINUTE))).await;

    assert_eq!(reply, UpdateReply::NotHeld);
    case.assert_ttl(&key, &holder, MINUTE).await;
}

async fn a_retried_list_returns_the_same_token_and_only_lengthens_its_locks(case: &Case) {
    let member = |_| (case.key(), Waiter { mode: LockMode::Exclusive, ..case.caller(MINUTE) });
    let list = [0, 1].map(member);
    let granted = case.send(case.backend.acquire_all(&list)).await;
    let [(first_key, first), (second_key, second)] = &list;
    case.set_ttl(first_key, first, MINUTE / 3).await;
    case.set_ttl(second_key, second, HOUR).await;

    let retried = case.send(case.backend.acquire_all(&list)).await;

    assert!(matches!(granted, AcquireAllReply::Held(_)), "{granted:?}");
    assert_eq!(retried, granted);
    case.assert_ttl(first_key, first, MINUTE).await;
    case.assert_ttl(second_key, second, HOUR).await;
    let longer = [list[0].clone(), member(2)];
    assert_ne!(case.send(case.backend.acquire_all(&longer)).await, granted);
}

async fn a_heartbeat_does_not_report_another_holder_as_the_caller(case: &Case) {
    let (key, holder) = (case.key(), case.caller(MINUTE));
    let stranger = Waiter { mode: LockMode::Exclusive, ..case.caller(MINUTE) };
    case.grant(&key, &holder).await;

    let reply = case.send(case.backend.heartbeat(&key, &stranger, MINUTE)).await;

    assert!(matches!(reply, Heartbeat::Lost(_)), "{reply:?}");
}

async fn a_retried_steal_returns_the_same_grant(case: &Case) {
    let key = case.key();
    let thief = Waiter { mode: LockMode::Exclusive, ..case.caller(MINUTE) };
    case.grant(&key, &case.caller(HOUR)).await;
    let steal = || case.send(case.backend.steal(&key, &thief, &StealFrom::Anyone));

    let granted = steal().await;
    case.assert_ttl(&key, &thief, MINUTE).await;
    assert!(matches!(granted, AcquireReply::Held(Some(_))), "{granted:?}");

    for (before, after) in [(MINUTE / 3, MINUTE), (HOUR, HOUR)] {
        case.set_ttl(&key, &thief, before).await;
        assert_eq!(steal().await, granted);
        case.assert_ttl(&key, &thief, after).await;
    }
}

async fn a_remote_handoff_is_provisional_until_it_is_confirmed(case: &Case) {
    let key = case.key();
    let holder = Waiter { mode: LockMode::Exclusive, ..case.caller(HOUR) };
    let remote = Waiter { id: case.unique(case.other.process()), ..case.caller(MINUTE) };
    let mut messages = case.other.subscribe().await.unwrap();
    case.grant(&key, &holder).await;
    case.other.acquire(&key, &remote, Wait::JoinQueue).await.unwrap();

    case.send(case.backend.release(&key, &holder.id)).await;

    let handoff = loop {
        if let Message::Granted(_, handoff) =
            timeout(MINUTE / 6, messages.recv()).await.unwrap().unwrap()
        {
            break handoff;
        }
    };
    assert!(case.deployment.ttl(&key, &remote.id).await <= PROVISIONAL_TTL);
    let confirmed = case.other.acquire(&key, &remote, Wait::No).await.unwrap();
    assert_eq!(confirmed, AcquireReply::Held(Some(handoff.token)));
    case.assert_ttl(&key, &remote, MINUTE).await;
}
