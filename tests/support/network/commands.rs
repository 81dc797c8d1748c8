//! A mock Redis server: parses commands and executes them on the memory backend.

use std::collections::HashSet;
use std::iter::{Peekable, StepBy};
use std::slice::Iter;
use std::time::Duration;

use dist_lock::Backend;
use dist_lock::backend::{LockMode, SharedStr, StealFrom, Ttl, Wait, Waiter};

use super::audit::Operation;
use super::operations::{self, now};
use super::{Process, lock, replies};

/// The SHA-1 hashes of all scripts that were ever loaded, and of those still in the cache.
#[derive(Default)]
pub struct Scripts {
    loaded: HashSet<String>,
    known: HashSet<String>,
}

impl Scripts {
    /// Empties the cache, as `SCRIPT FLUSH` does.
    pub fn flush(&mut self) {
        self.known.clear();
    }

    fn load(&mut self, text: &str) -> String {
        let name = name_of(text);
        self.loaded.insert(name.clone());
        self.known.insert(name.clone());
        name
    }
}

fn name_of(text: &str) -> String {
    sha1_smol::Sha1::from(text).digest().to_string()
}

/// Removes and returns the first command in the buffer, or `None` if it is incomplete.
pub fn take(arrived: &mut Vec<u8>) -> Option<Vec<String>> {
    let number = |at: usize| {
        let end = at + arrived.get(at..)?.iter().position(|byte| *byte == b'\r')?;
        let digits = std::str::from_utf8(&arrived[at + 1..end]).expect("a valid RESP command");
        Some((digits.parse::<usize>().expect("a valid RESP command"), end + 2))
    };
    let (count, mut at) = number(0)?;
    let mut args = Vec::with_capacity(count);
    for _ in 0..count {
        let (length, begins) = number(at)?;
        at = begins + length + 2;
        let word = arrived.get(begins..at)?;
        args.push(String::from_utf8_lossy(&word[..length]).into_owned());
    }
    arrived.drain(..at);
    Some(args)
}

/// Whether this command can shorten a lock. If it were executed late, the lock's expiry would be
/// unknowable.
pub fn extends(args: &[String]) -> bool {
    args.iter().any(|word| word == "extend")
}

/// Executes a command and returns the encoded reply.
pub fn execute(process: &Process, args: &[String]) -> String {
    let scripts = || lock(&process.network.scripts);
    let word = |at: usize| args.get(at).map_or("", |word| &**word);
    match (word(0), word(1)) {
        ("SCRIPT", "LOAD") => replies::bulk(&scripts().load(word(2))),
        ("SCRIPT", _) => {
            let exists = |name| replies::number(i64::from(scripts().known.contains(name)));
            replies::list(args[2..].iter().map(exists))
        }
        ("PUBLISH", _) => replies::number(i64::from(process.is_subscribed())),
        ("EVALSHA", name) if !scripts().known.contains(name) => "-NOSCRIPT No script.\r\n".into(),
        ("EVALSHA", _) => batch(process, &args[2..]),
        ("EVAL", text) if scripts().loaded.contains(&name_of(text)) => {
            scripts().load(text);
            batch(process, &args[2..])
        }
        // The client is querying the server's run id.
        ("EVAL", text) if text.contains("run_id") => replies::bulk("run_id:0123456789abcdef"),
        ("EVAL" | "WAIT", _) => replies::number(1),
        _ => "+OK\r\n".into(),
    }
}

/// Executes a batch in the format of `src/backend/redis/lua/batch.lua`.
fn batch(process: &Process, args: &[String]) -> String {
    let (keys, args) = args[1..].split_at(args[0].parse().expect("the number of keys"));
    // The first key is the fencing counter, and the first argument is the process id.
    let keys = keys[1..].iter().step_by(2);
    let mut args = args[1..].iter().peekable();
    args.next_if(|word| *word == "version-2");
    let results = Batch { process, keys, args }.results();
    match &*results {
        [alone] if alone.starts_with([':', '$']) => alone.clone(),
        _ => replies::list(results),
    }
}

struct Batch<'w> {
    process: &'w Process,
    keys: StepBy<Iter<'w, String>>,
    args: Peekable<Iter<'w, String>>,
}

impl Batch<'_> {
    fn results(&mut self) -> Vec<String> {
        let mut results = Vec::new();
        while self.args.peek().is_some() {
            let word = self.text();
            let (count, name) = match word.parse() {
                Ok(count) => (count, self.text()),
                Err(_) => (1, word),
            };
            let mixed_permits = &*name == "mix";
            let name = if &*name == "share" || mixed_permits { "acquire" } else { &*name };
            if name == "all" {
                results.extend((0..count).map(|_| self.all()));
                continue;
            }
            let acquire_args = (name == "acquire").then(|| {
                let (owner, (ttl, mode)) = (self.text(), self.terms());
                (Waiter { id: "".into(), owner, ttl, mode, mixed_permits }, self.text())
            });
            results.extend((0..count).map(|_| self.reply(name, acquire_args.clone())));
        }
        results
    }

    fn reply(&mut self, name: &str, acquire_args: Option<(Waiter, SharedStr)>) -> String {
        let (process, key) = (self.process, self.keys.next().expect("a key for the operation"));
        let key = &SharedStr::from(key.as_str());
        if let Some((waiter, wait)) = acquire_args {
            let waiter = &Waiter { id: self.text(), ..waiter };
            let wait = self.wait(&wait);
            let operation = Operation {
                polls: wait.poll_delay().is_some(),
                ..self.operation("acquire", key, &waiter.id, &waiter.owner)
            };
            let reply = process
                .execute(&operation, |backend, _| operations::acquire(backend, key, waiter, wait));
            return replies::reply(reply, replies::acquired);
        }
        let id = &if matches!(name, "list" | "read") { "".into() } else { self.text() };
        let operation = |name, owner: &SharedStr| self.operation(name, key, id, owner);
        match name {
            "release" => {
                let operation = operation("release", &"".into());
                let reply =
                    process.execute(&operation, |backend, _| operations::release(backend, key, id));
                replies::reply(reply, replies::released)
            }
            "extend" | "renew" => {
                let operation = operation("extend", &"".into());
                let milliseconds: f64 = self.text().parse().expect("a number");
                let to = match name {
                    "renew" => Ttl::AtLeast(Duration::from_millis(milliseconds as u64)),
                    _ => Ttl::Exactly(milliseconds),
                };
                let reply = process
                    .execute(&operation, |backend, _| operations::extend(backend, key, id, to));
                replies::reply(reply, replies::released)
            }
            "list" => {
                self.text();
                let mut listed = now(process.client.list(std::slice::from_ref(key))).unwrap();
                replies::listing(listed.remove(0))
            }
            "read" => replies::reply(now(process.client.read(key)), replies::holder),
            name => self.reply_to_waiter(name, key, id),
        }
    }

    fn reply_to_waiter(&mut self, name: &str, key: &SharedStr, id: &SharedStr) -> String {
        let (process, owner) = (self.process, self.text());
        let (ttl, mode) = self.terms();
        let waiter = &Waiter { id: id.clone(), owner, ttl, mode, mixed_permits: false };
        let operation = |name| self.operation(name, key, id, &waiter.owner);
        match name {
            "abandon" => {
                let operation = operation("abandon");
                let reply = process
                    .execute(&operation, |backend, _| operations::cancel(backend, key, waiter));
                replies::reply(reply, replies::released)
            }
            "beat" => {
                let (operation, delay) = (operation("beat"), Duration::from_millis(self.number()));
                let heartbeat =
                    |backend: &_, _: &_| operations::heartbeat(backend, key, waiter, delay);
                replies::reply(process.execute(&operation, heartbeat), replies::heartbeat_reply)
            }
            "steal" if id.is_empty() => {
                let operation = operation("force");
                let (_from, _expiry) = (self.text(), self.text());
                let reply =
                    process.execute(&operation, |backend, _| operations::force(backend, key));
                replies::reply(reply, replies::released)
            }
            "steal" => {
                let (operation, holder) = (operation("steal"), self.text());
                let is_renewed = &*self.text() == "exactly";
                let from = if holder.is_empty() {
                    StealFrom::Anyone
                } else {
                    StealFrom::Holder { id: holder, is_renewed }
                };
                let steal = |backend: &_, _: &_| operations::steal(backend, key, waiter, &from);
                replies::reply(process.execute(&operation, steal), replies::acquired)
            }
            name => unreachable!("unknown operation {name}"),
        }
    }

    fn all(&mut self) -> String {
        let count = self.number() as usize;
        let (process, owner, (ttl, mode)) = (self.process, self.text(), self.terms());
        let keys: Vec<SharedStr> =
            self.keys.by_ref().take(count).map(|key| key.as_str().into()).collect();
        let waiter = |id| Waiter { id, owner: owner.clone(), ttl, mode, mixed_permits: false };
        let wanted: Vec<(SharedStr, Waiter)> =
            keys.into_iter().map(|key| (key, waiter(self.text()))).collect();
        let operation = self.operation("all", &wanted[0].0, &wanted[0].1.id, &owner);
        let audit = &process.network.audit;
        let all = |backend: &_, operation: &_| {
            operations::acquire_all(backend, &wanted, operation, audit)
        };
        replies::reply(process.execute(&operation, all), replies::acquired_all)
    }

    fn operation(
        &self,
        name: &'static str,
        key: &SharedStr,
        id: &SharedStr,
        owner: &SharedStr,
    ) -> Operation {
        let (key, id, owner) = (key.clone(), id.clone(), owner.clone());
        let (process, requested) = (self.process.number(), self.process.network.began);
        Operation { process, name, key, id, owner, requested, polls: false }
    }

    fn text(&mut self) -> SharedStr {
        self.args.next().expect("another argument").as_str().into()
    }

    fn number(&mut self) -> u64 {
        self.text().parse().expect("a number")
    }

    /// Parses the arguments of the wait with this name.
    fn wait(&mut self, name: &str) -> Wait {
        let mut duration = || Duration::from_millis(self.number());
        match name {
            "try" => Wait::No,
            "join" => Wait::JoinQueue,
            "leave" => Wait::LeaveQueue,
            "poll" => Wait::Poll(duration()),
            "poll-in-queue" => Wait::PollInQueue(duration()),
            "poll-ahead" => Wait::PollAhead { delay: duration(), waited: duration() },
            name => unreachable!("unknown wait {name}"),
        }
    }

    /// Parses a TTL and a lock mode.
    fn terms(&mut self) -> (Duration, LockMode) {
        let terms = self.text();
        let (ttl, capacity) = terms.split_once(':').unwrap_or((&terms, ""));
        let mode = capacity.parse().map_or(LockMode::Exclusive, LockMode::from_capacity);
        (Duration::from_millis(ttl.parse().expect("a TTL")), mode)
    }
}
