//! Differential testing: runs the same operations on the memory backend and on Redis, and records
//! the replies and messages.

mod data;
mod control;
mod reply;
mod comparison;
mod operation;

use std::time::Duration;

use dist_lock::Backend;
use dist_lock::backend::{
    Acquired, AcquiredAll, Handoff, Heartbeat, Held, Holder, Listing, LockMode, Message, Messages,
    PROVISIONAL_TTL, Queued, Released, SharedStr, View, Wait, Waiter,
};
use dist_lock::error::{Error, Result};
use futures_util::future::join;

pub use data::Twins;
pub use control::{Hand, InMemory, InRedis};
use reply::{Said, Tokens};
pub use comparison::{Outcome, Stage};
pub use operation::{Operation, any_step};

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
    hand: &'a H,
    processes: &'a [B],
    listening: Vec<Option<Messages>>,
    tokens: Tokens,
    last: Option<Operation>,
    travels_together: bool,
}

fn id(number: usize) -> SharedStr {
    format!("id{number}").into()
}

fn caller(number: usize) -> Waiter {
    // One TTL is shorter than the provisional grant, and the others are long and round.
    let ttl = if number % IDS == 1 { PROVISIONAL_TTL - Duration::from_millis(500) } else { TTL };
    let sharing = match number % IDS {
        4 => LockMode::Shared,
        // The processes deliberately disagree about the number of permits.
        5 => LockMode::from_capacity(if number < 2 * IDS { 2 } else { 3 }),
        _ => LockMode::Exclusive,
    };
    Waiter { id: id(number), owner: OWNERS[number % OWNERS.len()].into(), ttl, mode: sharing }
}

impl<'a, B: Backend, H: Hand> World<'a, B, H> {
    async fn new(hand: &'a H, processes: &'a [B]) -> Self {
        hand.flush();
        let listening = processes.iter().map(|_| None).collect();
        let (tokens, last) = Default::default();
        let mut world = World { hand, processes, listening, tokens, last, travels_together: false };
        // The last process stays unsubscribed until an operation subscribes it.
        for process in 0..PROCESSES - 1 {
            world.subscribe(process).await;
        }
        world
    }

    async fn subscribe(&mut self, process: usize) {
        self.lose_subscription(process).await;
        self.listening[process] = Some(self.processes[process].subscribe().await.unwrap());
        self.until_quiet().await;
    }

    async fn lose_subscription(&mut self, process: usize) {
        self.listening[process] = None;
        self.until_quiet().await;
    }

    async fn until_quiet(&self) {
        self.hand.until_quiet(self.listening.iter().flatten().count()).await;
    }

    async fn take(&mut self, step: &Operation) -> Said {
        let step = match (step, self.last.take()) {
            (Operation::Again, None) => return Said::default(),
            (Operation::Again, Some(last)) => last,
            (step, _) => step.clone(),
        };
        self.last = Some(step.clone());
        self.tokens.before = self.tokens.largest;
        self.carry_out(step).await
    }

    async fn carry_out(&mut self, step: Operation) -> Said {
        let name = |key: usize| SharedStr::from(KEYS[key]);
        let version_2 = |id: usize| SharedStr::from(format!("old{id}"));
        let words = |words: String| Said { words, ..Said::default() };
        match step {
            Operation::Acquire { process, key, id, wait } => {
                let wait = self.wait(process, wait);
                let asked = caller(id);
                let key = name(key);
                let step = self.processes[process].acquire(&key, &asked, wait);
                let answer = self.ask(process, step).await;
                self.acquired(&asked, answer)
            }
            Operation::Turn { process, key, id } => {
                let (key, asked) = (name(key), caller(id));
                let (holder, wait) =
                    (self.holder(process, &key).await, self.wait(process, Wait::JoinQueue));
                let store = &self.processes[process];
                // Concurrent requests are sent in one batch, in this order.
                let steps = join(store.release(&key, &holder), store.acquire(&key, &asked, wait));
                let (released, acquired) = self.ask(process, steps).await;
                let released = self.say(released, Self::released).words;
                let acquired = self.acquired(&asked, acquired);
                Said { words: format!("{released}, {}", acquired.words), ..acquired }
            }
            Operation::All { process, id: number } => {
                let asked = caller(number);
                let ids = (0..KEYS.len()).map(|at| Waiter { id: id(number + at), ..asked.clone() });
                let wanted: Vec<_> = (0..KEYS.len()).map(name).zip(ids).collect();
                let answer = self.ask(process, self.processes[process].acquire_all(&wanted)).await;
                self.say(answer, |world, answer| match answer {
                    AcquiredAll::Held(token) => {
                        let ids = wanted.iter().map(|(_, waiter)| &waiter.id);
                        let named: Vec<_> = ids.map(|id| world.tokens.name(id, token)).collect();
                        words(format!("held {named:?}"))
                    }
                    taken => words(format!("{taken:?}")),
                })
            }
            Operation::Release { process, key, id: number } => {
                let answer = self
                    .ask(process, self.processes[process].release(&name(key), &id(number)))
                    .await;
                self.say(answer, Self::released)
            }
            Operation::HolderReleases { process, key } => {
                let holder = self.holder(process, &name(key)).await;
                let answer =
                    self.ask(process, self.processes[process].release(&name(key), &holder)).await;
                self.say(answer, Self::released)
            }
            Operation::Extend { process, key, id: number, lasts } => {
                let (key, id) = (name(key), id(number));
                let step = self.processes[process].extend(&key, &id, lasts);
                let answer = self.ask(process, step).await;
                self.say(answer, Self::released)
            }
            Operation::HolderExtends { process, key, lasts } => {
                let holder = self.holder(process, &name(key)).await;
                let key = name(key);
                let step = self.processes[process].extend(&key, &holder, lasts);
                let answer = self.ask(process, step).await;
                self.say(answer, Self::released)
            }
            Operation::Abandon { process, key, id } => {
                let answer = self
                    .ask(process, self.processes[process].cancel(&name(key), &caller(id)))
                    .await;
                self.say(answer, Self::released)
            }
            Operation::Beat { process, key, id, delay } => {
                let delay = Duration::from_millis(delay);
                let answer = self
                    .ask(process, self.processes[process].heartbeat(&name(key), &caller(id), delay))
                    .await;
                self.say(answer, |world, answer| match answer {
                    Heartbeat::Known(view) => world.view("known", view),
                    Heartbeat::Lost(view) => world.view("lost", view),
                    Heartbeat::NoQueue => words("no queue".into()),
                })
            }
            Operation::Read { process, key } => {
                let answer = self.ask(process, self.processes[process].read(&name(key))).await;
                self.say(answer, Self::holder_read)
            }
            Operation::Steal { process, key, id } => {
                let asked = caller(id);
                let answer =
                    self.ask(process, self.processes[process].steal(&name(key), &asked)).await;
                self.acquired(&asked, answer)
            }
            Operation::Force { process, key } => {
                let answer =
                    self.ask(process, self.processes[process].force_release(&name(key))).await;
                self.say(answer, Self::released)
            }
            Operation::List { process, key } => {
                let answer = self.ask(process, self.processes[process].list(&[name(key)])).await;
                self.say(answer, |world, listings| world.listed(listings))
            }
            Operation::Expire { key } => {
                self.hand.expire(&name(key));
                Said::default()
            }
            Operation::TakeAsVersion2 { key, id, first } => {
                if first {
                    self.hand.expire(&name(key));
                }
                words(self.hand.take_as_version_2(&name(key), &version_2(id)).to_string())
            }
            Operation::ReleaseAsVersion2 { key } => {
                let mut ids = [version_2(0), version_2(1)].into_iter();
                words(ids.any(|id| self.hand.release_as_version_2(&name(key), &id)).to_string())
            }
            Operation::Flush => {
                self.hand.flush();
                // Tokens restart from the clock. Earlier tokens can be ahead of it, because the
                // paused clock only moves between operations.
                self.tokens = Tokens::default();
                Said::default()
            }
            Operation::Subscribe { process } => {
                self.subscribe(process).await;
                Said::default()
            }
            Operation::LoseSubscription { process } => {
                self.lose_subscription(process).await;
                Said::default()
            }
            Operation::Wait { milliseconds } => {
                self.hand.wait(Duration::from_millis(milliseconds)).await;
                Said::default()
            }
            Operation::Travel { together } => {
                self.travels_together = together;
                Said::default()
            }
            Operation::Again => unreachable!("`take` replaces it with the previous operation"),
        }
    }

    /// Only a subscribed process can join a queue. Other processes poll.
    fn wait(&self, process: usize, wait: Wait) -> Wait {
        match wait {
            Wait::JoinQueue if self.listening[process].is_none() => {
                Wait::Poll(Duration::from_millis(100))
            }
            wait => wait,
        }
    }

    fn acquired(&mut self, asked: &Waiter, answer: Result<Acquired>) -> Said {
        self.say(answer, |world, answer| match answer {
            Acquired::Held(Some(token)) => {
                let words = format!("held {}", world.tokens.name(&asked.id, token));
                Said { words, ..Said::default() }
            }
            Acquired::Waiting(view, Some(_)) => world.view("waits", view),
            Acquired::Waiting(view, None) => world.view("taken", view),
            other => Said { words: format!("{other:?}"), ..Said::default() },
        })
    }

    async fn ask<T>(&self, process: usize, step: impl Future<Output = T>) -> T {
        if !self.travels_together {
            return step.await;
        }
        join(step, self.processes[process].read(&"another".into())).await.0
    }

    async fn holder(&self, process: usize, key: &SharedStr) -> SharedStr {
        let holder = self.processes[process].read(key).await.unwrap();
        holder.map_or_else(|| "nobody".into(), |holder| holder.id.into())
    }

    /// Redis errors are compared by code, because script errors contain the server's own wording.
    fn say<T>(&mut self, answer: Result<T>, say: impl FnOnce(&mut Self, T) -> Said) -> Said {
        match answer {
            Ok(answer) => say(self, answer),
            Err(Error::Redis { code, .. }) => Said { words: code, ..Said::default() },
            Err(error @ Error::Permits(_)) => Said { words: error.to_string(), ..Said::default() },
            Err(error) => panic!("{error}"),
        }
    }

    fn released(&mut self, released: Released) -> Said {
        let words = match released {
            Released::HandedOff(handed) => {
                let mut words = String::from("handed off");
                for Handoff { id, token } in handed {
                    words = format!("{words} {}", self.tokens.name(&id, token));
                }
                words
            }
            other => format!("{other:?}"),
        };
        Said { words, ..Said::default() }
    }

    fn holder_read(&mut self, holder: Option<Holder>) -> Said {
        let Some(holder) = holder else { return Said::default() };
        let left = holder.ttl_left;
        Said { words: self.holder_in_words(holder), left, told: Vec::new() }
    }

    fn holder_in_words(&mut self, holder: Holder) -> String {
        let Holder { id, owner, token, mode: sharing, .. } = holder;
        let name = token.map(|token| self.tokens.name(&SharedStr::from(id.as_str()), token));
        format!("{id} {owner:?} {name:?} {sharing:?}")
    }

    fn listed(&mut self, listings: Vec<Listing>) -> Said {
        let mut words = String::new();
        for Listing { key, holders, waiters } in listings {
            words += &key;
            for holder in holders {
                words = format!("{words} {}", self.holder_in_words(holder));
            }
            for Queued { id, owner, mode: sharing, .. } in waiters {
                words = format!("{words}, {id} {owner:?} {sharing:?}");
            }
        }
        Said { words, ..Said::default() }
    }

    fn view(&mut self, place: &str, View { held, ttl_left: left }: View) -> Said {
        let held = match held {
            Held::Ours(Handoff { id, token }) => self.tokens.name(&id, token),
            other => format!("{other:?}"),
        };
        Said { words: format!("{place}: {held}"), left, told: Vec::new() }
    }

    /// Returns the messages that each process has received since the last call.
    async fn told(&mut self) -> Vec<Vec<String>> {
        let told = self.hand.told(&mut self.listening).await;
        let mut words = |message| match message {
            Message::Granted(key, Handoff { id, token }) => {
                format!("granted {key} {}", self.tokens.name(&id, token))
            }
            Message::Check(key) => format!("look {key}"),
            Message::Missed => "missed (Cluster only)".into(),
            Message::Revoked(Handoff { id, token }) => {
                format!("lost {}", self.tokens.name(&id, token))
            }
        };
        told.into_iter().map(|heard| heard.into_iter().map(&mut words).collect()).collect()
    }
}
