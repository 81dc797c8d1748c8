//! Differential testing: runs the same operations on the memory backend and on Redis, and records
//! the replies and messages.

mod comparison;
mod control;
mod data;
mod operation;
mod reply;

use std::time::Duration;

use dist_lock::Backend;
use dist_lock::backend::{
    AcquireAllReply, AcquireReply, Handoff, Heartbeat, Held, Holder, Listing, LockMode, Message,
    Messages, PROVISIONAL_TTL, Queued, SharedStr, StealFrom, UpdateReply, View, Wait, Waiter,
};
use dist_lock::error::{Error, Result};
use futures_util::future::join;

pub use comparison::{Comparison, Outcome};
pub use control::{Control, InMemory, InRedis};
pub use data::BatchComparison;
pub use operation::{Operation, any_operation};
use reply::{Reply, Tokens};

/// Long enough that no lock expires during a sequence. Expiry is an explicit operation.
pub const TTL: Duration = Duration::from_secs(600);
pub const PROCESSES: usize = 3;
/// How many ids each process has.
pub const IDS: usize = 6;
/// Keys that could be split at the wrong character, or be hashed to another slot.
const KEYS: [&str; 2] = ["lock:a", "lock:{b} c%d"];
const OWNERS: [&str; 4] = ["ann", "", "two words ", "line\nünd %s {x}"];

/// Three processes on one backend, with their subscriptions.
struct World<'a, B, H> {
    control: &'a H,
    processes: &'a [B],
    listening: Vec<Option<Messages>>,
    tokens: Tokens,
    last: Option<Operation>,
    is_batched: bool,
    /// Whether a process polls or may not publish, so that no message shows some handoffs.
    has_unpublished_grants: bool,
}

fn id(number: usize) -> SharedStr {
    format!("id{number}").into()
}

fn caller(number: usize) -> Waiter {
    // One TTL is shorter than the provisional grant, and the others are long and round.
    let ttl = if number % IDS == 1 { PROVISIONAL_TTL - Duration::from_millis(500) } else { TTL };
    let mode = match number % IDS {
        4 => LockMode::Shared,
        // The processes deliberately disagree about the number of permits, and only some tolerate that.
        5 => LockMode::from_capacity(if number < 2 * IDS { 2 } else { 3 }),
        _ => LockMode::Exclusive,
    };
    Waiter {
        id: id(number),
        owner: OWNERS[number % OWNERS.len()].into(),
        ttl,
        mode,
        mixed_permits: number >= IDS,
    }
}

impl<'a, B: Backend, H: Control> World<'a, B, H> {
    async fn new(control: &'a H, processes: &'a [B]) -> Self {
        control.flush();
        let listening = processes.iter().map(|_| None).collect();
        let (tokens, last) = Default::default();
        let mut world = World {
            control,
            processes,
            listening,
            tokens,
            last,
            is_batched: false,
            has_unpublished_grants: false,
        };
        // The last process stays unsubscribed until an operation subscribes it.
        for process in 0..PROCESSES - 1 {
            world.subscribe(process).await;
        }
        world
    }

    async fn subscribe(&mut self, process: usize) {
        self.lose_subscription(process).await;
        self.listening[process] = match self.processes[process].subscribe().await {
            Err(Error::Unsupported(_)) => None,
            Err(Error::Redis { code, .. }) if code == "NOPERM" => None,
            messages => Some(messages.unwrap()),
        };
        self.has_unpublished_grants |= self.listening[process].is_none();
        self.await_subscribers().await;
    }

    async fn lose_subscription(&mut self, process: usize) {
        self.listening[process] = None;
        self.await_subscribers().await;
    }

    async fn await_subscribers(&self) {
        self.control.await_subscribers(self.listening.iter().flatten().count()).await;
    }

    async fn take(&mut self, operation: &Operation) -> Reply {
        let operation = match (operation, self.last.take()) {
            (Operation::Again, None) => return Reply::default(),
            (Operation::Again, Some(last)) => last,
            (operation, _) => operation.clone(),
        };
        self.last = Some(operation.clone());
        self.has_unpublished_grants |=
            matches!(operation, Operation::Acquire { wait, .. } if wait.poll_delay().is_some());
        self.tokens.before = self.tokens.largest;
        let mut reply = self.execute(operation).await;
        if self.has_unpublished_grants {
            // Each token must be seen in the operation that issued it, to check that it has increased.
            let listings = self.processes[0].list(&KEYS.map(SharedStr::from)).await.unwrap();
            reply.text += &self.listed(listings).text;
        }
        reply
    }

    async fn execute(&mut self, operation: Operation) -> Reply {
        let name = |key: usize| SharedStr::from(KEYS[key]);
        let version_2 = |id: usize| SharedStr::from(format!("old{id}"));
        let text = |text: String| Reply { text, ..Reply::default() };
        match operation {
            Operation::Acquire { process, key, id, wait } => {
                let wait = self.wait(process, wait);
                let requester = caller(id);
                let key = name(key);
                let operation = self.processes[process].acquire(&key, &requester, wait);
                let result = self.send(process, operation).await;
                self.acquired(&requester, result)
            }
            Operation::ReleaseAndAcquire { process, key, id } => {
                let (key, requester) = (name(key), caller(id));
                let (holder, wait) =
                    (self.holder(process, &key).await, self.wait(process, Wait::JoinQueue));
                let backend = &self.processes[process];
                // Concurrent requests are sent in one batch, in this order.
                let both =
                    join(backend.release(&key, &holder), backend.acquire(&key, &requester, wait));
                let (released, acquired) = self.send(process, both).await;
                let released = self.normalize(released, Self::released).text;
                let acquired = self.acquired(&requester, acquired);
                Reply { text: format!("{released}, {}", acquired.text), ..acquired }
            }
            Operation::All { process, id: number } => {
                let requester = caller(number);
                let ids =
                    (0..KEYS.len()).map(|at| Waiter { id: id(number + at), ..requester.clone() });
                let wanted: Vec<_> = (0..KEYS.len()).map(name).zip(ids).collect();
                let result = self.send(process, self.processes[process].acquire_all(&wanted)).await;
                self.normalize(result, |world, result| match result {
                    AcquireAllReply::Held(token) => {
                        let ids = wanted.iter().map(|(_, waiter)| &waiter.id);
                        let named: Vec<_> = ids.map(|id| world.tokens.name(id, token)).collect();
                        text(format!("held {named:?}"))
                    }
                    taken => text(format!("{taken:?}")),
                })
            }
            Operation::Release { process, key, id: number } => {
                let result = self
                    .send(process, self.processes[process].release(&name(key), &id(number)))
                    .await;
                self.normalize(result, Self::released)
            }
            Operation::HolderReleases { process, key } => {
                let holder = self.holder(process, &name(key)).await;
                let result =
                    self.send(process, self.processes[process].release(&name(key), &holder)).await;
                self.normalize(result, Self::released)
            }
            Operation::Extend { process, key, id: number, ttl } => {
                let (key, id) = (name(key), id(number));
                let operation = self.processes[process].extend(&key, &id, ttl);
                let result = self.send(process, operation).await;
                self.normalize(result, Self::released)
            }
            Operation::HolderExtends { process, key, ttl } => {
                let holder = self.holder(process, &name(key)).await;
                let key = name(key);
                let operation = self.processes[process].extend(&key, &holder, ttl);
                let result = self.send(process, operation).await;
                self.normalize(result, Self::released)
            }
            Operation::Cancel { process, key, id } => {
                let result = self
                    .send(process, self.processes[process].cancel(&name(key), &caller(id)))
                    .await;
                self.normalize(result, Self::released)
            }
            Operation::Heartbeat { process, key, id, delay } => {
                let delay = Duration::from_millis(delay);
                let result = self
                    .send(
                        process,
                        self.processes[process].heartbeat(&name(key), &caller(id), delay),
                    )
                    .await;
                self.normalize(result, |world, result| match result {
                    Heartbeat::Known(view) => world.view("known", view),
                    Heartbeat::Lost(view) => world.view("lost", view),
                    Heartbeat::NoQueue => text("no queue".into()),
                })
            }
            Operation::Read { process, key } => {
                let result = self.send(process, self.processes[process].read(&name(key))).await;
                self.normalize(result, Self::holder_read)
            }
            Operation::Steal { process, key, id } => {
                let requester = caller(id);
                let key = name(key);
                let steal = self.processes[process].steal(&key, &requester, &StealFrom::Anyone);
                let result = self.send(process, steal).await;
                self.acquired(&requester, result)
            }
            Operation::Adopt { process, key, id: number, from, is_renewed } => {
                let (key, requester) = (name(key), caller(number));
                let id = match from {
                    Some(number) => id(number),
                    None => self.holder(process, &key).await,
                };
                let from = StealFrom::Holder { id, is_renewed };
                let adopt = self.processes[process].steal(&key, &requester, &from);
                let result = self.send(process, adopt).await;
                self.acquired(&requester, result)
            }
            Operation::Force { process, key } => {
                let result =
                    self.send(process, self.processes[process].force_release(&name(key))).await;
                self.normalize(result, Self::released)
            }
            Operation::List { process, key } => {
                let result = self.send(process, self.processes[process].list(&[name(key)])).await;
                self.normalize(result, |world, listings| world.listed(listings))
            }
            Operation::Expire { key } => {
                self.control.expire(&name(key));
                Reply::default()
            }
            Operation::TakeAsVersion2 { key, id, first } => {
                if first {
                    self.control.expire(&name(key));
                }
                text(self.control.take_as_version_2(&name(key), &version_2(id)).to_string())
            }
            Operation::ReleaseAsVersion2 { key } => {
                let mut ids = [version_2(0), version_2(1)].into_iter();
                text(ids.any(|id| self.control.release_as_version_2(&name(key), &id)).to_string())
            }
            Operation::Flush => {
                self.control.flush();
                // Tokens restart from the clock. Earlier tokens can be ahead of it, because the
                // paused clock only moves between operations.
                self.tokens = Tokens::default();
                Reply::default()
            }
            Operation::Subscribe { process } => {
                self.subscribe(process).await;
                Reply::default()
            }
            Operation::LoseSubscription { process } => {
                self.lose_subscription(process).await;
                Reply::default()
            }
            Operation::Wait { milliseconds } => {
                self.control.wait(Duration::from_millis(milliseconds)).await;
                Reply::default()
            }
            Operation::SetBatching { batched } => {
                self.is_batched = batched;
                Reply::default()
            }
            Operation::Again => unreachable!("`take` replaces it with the previous operation"),
        }
    }

    /// Only a subscribed process can wait for a message. Other processes poll.
    fn wait(&self, process: usize, wait: Wait) -> Wait {
        match wait {
            Wait::JoinQueue if self.listening[process].is_none() => {
                Wait::Poll(Duration::from_millis(100))
            }
            wait => wait,
        }
    }

    fn acquired(&mut self, requester: &Waiter, result: Result<AcquireReply>) -> Reply {
        self.normalize(result, |world, result| match result {
            AcquireReply::Held(Some(token)) => {
                let text = format!("held {}", world.tokens.name(&requester.id, token));
                Reply { text, ..Reply::default() }
            }
            AcquireReply::Mismatch(existing, reply) => {
                let reply = world.acquired(requester, Ok(*reply));
                Reply { text: format!("{}, in use {existing}", reply.text), ..reply }
            }
            AcquireReply::Waiting(view, Some(_)) => world.view("waits", view),
            AcquireReply::Waiting(view, None) => world.view("taken", view),
            other => Reply { text: format!("{other:?}"), ..Reply::default() },
        })
    }

    async fn send<T>(&self, process: usize, operation: impl Future<Output = T>) -> T {
        if !self.is_batched {
            return operation.await;
        }
        join(operation, self.processes[process].read(&"another".into())).await.0
    }

    async fn holder(&self, process: usize, key: &SharedStr) -> SharedStr {
        let holder = self.processes[process].read(key).await.unwrap();
        holder.map_or_else(|| "nobody".into(), |holder| holder.id.into())
    }

    /// Redis errors are compared by code, because script errors contain the server's own wording.
    fn normalize<T>(
        &mut self,
        result: Result<T>,
        normalize: impl FnOnce(&mut Self, T) -> Reply,
    ) -> Reply {
        match result {
            Ok(result) => normalize(self, result),
            Err(Error::Redis { code, .. }) => Reply { text: code, ..Reply::default() },
            Err(error @ Error::Permits(_)) => Reply { text: error.to_string(), ..Reply::default() },
            Err(Error::Unsupported(_)) => Reply { text: "unsupported".into(), ..Reply::default() },
            Err(error) => panic!("{error}"),
        }
    }

    fn released(&mut self, released: UpdateReply) -> Reply {
        let text = match released {
            UpdateReply::HandedOff(handed) => {
                let mut text = String::from("handed off");
                for Handoff { id, token } in handed {
                    text = format!("{text} {}", self.tokens.name(&id, token));
                }
                text
            }
            other => format!("{other:?}"),
        };
        Reply { text, ..Reply::default() }
    }

    fn holder_read(&mut self, holder: Option<Holder>) -> Reply {
        let Some(holder) = holder else { return Reply::default() };
        let left = holder.ttl_left;
        Reply { text: self.format_holder(holder), left, messages_seen: Vec::new() }
    }

    fn format_holder(&mut self, holder: Holder) -> String {
        let Holder { id, owner, token, mode, .. } = holder;
        let name = token.map(|token| self.tokens.name(&SharedStr::from(id.as_str()), token));
        format!("{id} {owner:?} {name:?} {mode:?}")
    }

    fn listed(&mut self, listings: Vec<Listing>) -> Reply {
        let mut text = String::new();
        for Listing { key, holders, waiters, .. } in listings {
            text += &key;
            for holder in holders {
                text = format!("{text} {}", self.format_holder(holder));
            }
            for Queued { id, owner, mode, .. } in waiters {
                text = format!("{text}, {id} {owner:?} {mode:?}");
            }
        }
        Reply { text, ..Reply::default() }
    }

    fn view(&mut self, place: &str, View { held, ttl_left: left }: View) -> Reply {
        let held = match held {
            Held::Exclusive(Handoff { id, token }) => self.tokens.name(&id, token),
            other => format!("{other:?}"),
        };
        Reply { text: format!("{place}: {held}"), left, messages_seen: Vec::new() }
    }

    /// Returns the messages that each process has received since the last call.
    async fn drain_messages(&mut self) -> Vec<Vec<String>> {
        let messages_seen = self.control.drain_messages(&mut self.listening).await;
        let mut text = |message| match message {
            Message::Granted(key, Handoff { id, token }) => {
                format!("granted {key} {}", self.tokens.name(&id, token))
            }
            Message::Check(key) => format!("look {key}"),
            Message::Missed => "missed (Cluster only)".into(),
            Message::Revoked(Handoff { id, token }) => {
                format!("lost {}", self.tokens.name(&id, token))
            }
        };
        messages_seen
            .into_iter()
            .map(|received| received.into_iter().map(&mut text).collect())
            .collect()
    }
}
