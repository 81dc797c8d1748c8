//! What the same steps leave in two Redis, one of which carries out each in a script of its own.

use std::time::{Duration, Instant};

use dist_lock::backend::Redis;
use tokio::runtime::{Builder, Runtime};

use super::super::server::Server;
use super::{Hand, InRedis, Operation, PROCESSES, World};

/// The notes in a queue that are not about a process.
const NOTES: [&str; 7] = ["version-2", "window", "delay", "theirs", "shut", "pause", "capacity"];

/// By how much a time may differ (ms): the two are asked one after the other, and who joins a queue does not always
/// say so.
const BLUR: i64 = 1000;

/// What is granted by a message ends by itself after this time, at the earliest.
const LASTS: Duration = Duration::from_millis(1500);

/// Something that is written down, and for how much longer it holds (ms).
type Fact = (String, i64);

/// Two Redis with three processes each.
pub struct Twins {
    runtime: Runtime,
    hands: [InRedis; 2],
    processes: [Vec<Redis>; 2],
}

impl Twins {
    pub fn new(servers: [&Server; 2]) -> Self {
        Twins {
            runtime: Builder::new_current_thread().enable_all().build().unwrap(),
            hands: servers.map(InRedis::new),
            processes: servers.map(InRedis::processes),
        }
    }

    /// Carries out `steps` on both, as long as no lock ends by itself, and fails after the first that does not leave
    /// the same data.
    pub fn compare(&self, steps: &[Operation]) -> Result<(), String> {
        let Twins { runtime, hands: [one, other], processes: [ones, others] } = self;
        let mut worlds = [(one, ones), (other, others)].map(|(hand, processes)| {
            let mut world = runtime.block_on(World::new(hand, processes));
            runtime.block_on(world.subscribe(PROCESSES - 1));
            world
        });
        runtime.block_on(worlds[1].take(&Operation::Travel { together: true }));
        let started = Instant::now();
        for (number, step) in steps.iter().enumerate() {
            let [alone, together] = worlds.each_mut().map(|world| {
                runtime.block_on(world.take(step));
                // It names the tokens in their order.
                runtime.block_on(world.told());
                world.hand.data()
            });
            if started.elapsed() > LASTS {
                break;
            }
            let is_like =
                |(one, other): (&Fact, &Fact)| one.0 == other.0 && (one.1 - other.1).abs() <= BLUR;
            if alone.len() != together.len() || !alone.iter().zip(&together).all(is_like) {
                return Err(format!("{number}, {step:?}:\n{alone:#?}\n{together:#?}"));
            }
        }
        Ok(())
    }
}

impl InRedis {
    /// Everything in Redis, without what differs from run to run: tokens, tickets and the names of processes.
    fn data(&self) -> Vec<Fact> {
        let now = self.time() as i64;
        let mut keys: Vec<String> = self.ask(&["KEYS", "*"]);
        keys.sort();
        let mut facts = Vec::new();
        for key in keys {
            facts.push((key.clone(), self.ask(&["PTTL", &key])));
            let kind: String = self.ask(&["TYPE", &key]);
            let mut inside = match &*kind {
                "hash" => self.fields(&key, now),
                "zset" => self.members(&key, now),
                _ => Vec::new(),
            };
            facts.append(&mut inside);
        }
        facts
    }

    fn fields(&self, key: &str, now: i64) -> Vec<Fact> {
        let fields: Vec<(String, String)> = self.ask(&["HGETALL", key]);
        let mut facts: Vec<_> = fields
            .into_iter()
            .map(|(field, value)| match (&*field, value.split_once(' ')) {
                ("fence", _) => (field, 0),
                ("ends", _) => (field, value.parse::<i64>().unwrap() - now),
                (share, Some((until, rest))) if share.starts_with('=') => {
                    let owner = rest.split_once(' ').map_or("", |(_token, owner)| owner);
                    (format!("{field} {owner}"), until.parse::<i64>().unwrap() - now)
                }
                _ => (format!("{field} {value}"), 0),
            })
            .collect();
        facts.sort();
        facts
    }

    /// The notes by name, and then the waiters in their order.
    fn members(&self, key: &str, now: i64) -> Vec<Fact> {
        let members: Vec<(String, f64)> = self.ask(&["ZRANGE", key, "0", "-1", "WITHSCORES"]);
        let (notes, waiters): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|(_, score)| *score < 0.0);
        let mut facts: Vec<_> = notes
            .into_iter()
            .map(|(name, score)| {
                let name = if NOTES.contains(&&*name) { name } else { "a process".into() };
                let value = -score as i64;
                (name, if value > 1_000_000_000_000 { value - now } else { value })
            })
            .collect();
        facts.sort();
        facts.extend(waiters.into_iter().map(|(waiter, _)| {
            let mut words = waiter.splitn(3, ' ');
            let (id, _process, rest) = (words.next(), words.next(), words.next());
            (format!("{} {}", id.unwrap_or_default(), rest.unwrap_or_default()), 0)
        }));
        facts
    }
}
