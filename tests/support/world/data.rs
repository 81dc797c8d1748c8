//! Compares the data that the same operations leave in two Redis servers, one batched and one
//! unbatched.

use std::time::{Duration, Instant};

use dist_lock::backend::Redis;
use tokio::runtime::{Builder, Runtime};

use super::super::server::Server;
use super::{Control, InRedis, Operation, PROCESSES, World};

/// The metadata members of a queue that do not belong to a process.
const METADATA: [&str; 7] = ["version-2", "window", "delay", "theirs", "shut", "pause", "capacity"];

/// The tolerance for times (ms). The servers are queried one after the other, and joining a queue
/// does not always refresh its times.
const TOLERANCE: i64 = 1000;

/// The earliest time after which a provisional grant expires.
const EARLIEST_EXPIRY: Duration = Duration::from_millis(1500);

/// A stored item and its remaining lifetime (ms).
type Item = (String, i64);

/// Two Redis servers with three processes each.
pub struct BatchComparison {
    runtime: Runtime,
    controls: [InRedis; 2],
    processes: [Vec<Redis>; 2],
}

impl BatchComparison {
    pub fn new(servers: [&Server; 2]) -> Self {
        BatchComparison {
            runtime: Builder::new_current_thread().enable_all().build().unwrap(),
            controls: servers.map(InRedis::new),
            processes: servers.map(InRedis::processes),
        }
    }

    /// Executes `operations` on both servers, and fails at the first one that leaves different data.
    /// Stops early once a lock could have expired.
    pub fn compare(&self, operations: &[Operation]) -> Result<(), String> {
        let BatchComparison { runtime, controls: [one, other], processes: [ones, others] } = self;
        let mut worlds = [(one, ones), (other, others)].map(|(control, processes)| {
            let mut world = runtime.block_on(World::new(control, processes));
            runtime.block_on(world.subscribe(PROCESSES - 1));
            world
        });
        runtime.block_on(worlds[1].take(&Operation::SetBatching { batched: true }));
        let started = Instant::now();
        for (number, operation) in operations.iter().enumerate() {
            let [alone, batched] = worlds.each_mut().map(|world| {
                runtime.block_on(world.take(operation));
                // Draining the messages numbers the tokens in order.
                runtime.block_on(world.drain_messages());
                world.control.data()
            });
            if started.elapsed() > EARLIEST_EXPIRY {
                break;
            }
            let agrees_with = |(one, other): (&Item, &Item)| {
                one.0 == other.0 && (one.1 - other.1).abs() <= TOLERANCE
            };
            if alone.len() != batched.len() || !alone.iter().zip(&batched).all(agrees_with) {
                return Err(format!("{number}, {operation:?}:\n{alone:#?}\n{batched:#?}"));
            }
        }
        Ok(())
    }
}

impl InRedis {
    /// Dumps all data in Redis, except what differs between runs: tokens, tickets and process ids.
    fn data(&self) -> Vec<Item> {
        let now = self.time() as i64;
        let mut keys: Vec<String> = self.send(&["KEYS", "*"]);
        keys.sort();
        let mut items = Vec::new();
        for key in keys {
            items.push((key.clone(), self.send(&["PTTL", &key])));
            let kind: String = self.send(&["TYPE", &key]);
            let mut inside = match &*kind {
                "hash" => self.fields(&key, now),
                "zset" => self.members(&key, now),
                _ => Vec::new(),
            };
            items.append(&mut inside);
        }
        items
    }

    fn fields(&self, key: &str, now: i64) -> Vec<Item> {
        let fields: Vec<(String, String)> = self.send(&["HGETALL", key]);
        let mut items: Vec<_> = fields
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
        items.sort();
        items
    }

    /// Returns the metadata members sorted by name, followed by the waiters in queue order.
    fn members(&self, key: &str, now: i64) -> Vec<Item> {
        let members: Vec<(String, f64)> = self.send(&["ZRANGE", key, "0", "-1", "WITHSCORES"]);
        let (metadata, waiters): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|(_, score)| *score < 0.0);
        let mut items: Vec<_> = metadata
            .into_iter()
            .map(|(name, score)| {
                let name = if METADATA.contains(&&*name) { name } else { "a process".into() };
                let value = -score as i64;
                (name, if value > 1_000_000_000_000 { value - now } else { value })
            })
            .collect();
        items.sort();
        items.extend(waiters.into_iter().map(|(waiter, _)| {
            let mut text = waiter.splitn(3, ' ');
            let (id, _process, rest) = (text.next(), text.next(), text.next());
            (format!("{} {}", id.unwrap_or_default(), rest.unwrap_or_default()), 0)
        }));
        items
    }
}
