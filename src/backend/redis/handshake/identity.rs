//! Whether a server is still the same one, and how long nothing is granted if it is not.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use redis::Value;

use crate::backend::redis::settings::{Endpoint, Target};
use crate::clock::BootInstant;
use crate::task::lock;

/// For each target and time to settle. They outlive all connections, since a program may make a manager for each job.
static SETTLINGS: LazyLock<Mutex<HashMap<(Target, Duration), Shared>>> =
    LazyLock::new(Mutex::default);

type Shared = Arc<Mutex<Settling>>;

/// Which server we were connected to last. Another one may not know all locks that are held, nor
/// may the same after a restart, or after it was a replica.
#[derive(Debug, Default)]
pub struct ServerIdentity {
    last: Last,
    /// `None` if a server that takes over need not settle.
    settling: Option<Shared>,
}

/// What all connections of the process to one target have noticed, whatever their other options.
#[derive(Debug, Default)]
struct Settling {
    time: Duration,
    last: Last,
    until: Option<BootInstant>,
}

/// The server that was met last.
#[derive(Debug, Default)]
struct Last(Option<Known>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Known {
    endpoint: Endpoint,
    /// The random id of its run, if the server tells it.
    run: Option<String>,
    /// The history from which it last took over. A server forgets that when it has no replicas for long.
    took_over: Option<String>,
}

impl Known {
    fn of(endpoint: &Endpoint, info: &Value) -> Self {
        let took_over =
            field(info, "master_replid2:").filter(|id| id.bytes().any(|digit| digit != b'0'));
        Known { endpoint: endpoint.clone(), run: field(info, "run_id:"), took_over }
    }

    /// Whether the one that was met `later` has the memory of this one.
    fn is(&self, later: &Known) -> bool {
        match (&self.run, &later.run) {
            (Some(run), Some(other)) => {
                run == other && (later.took_over.is_none() || later.took_over == self.took_over)
            }
            _ => self.endpoint == later.endpoint,
        }
    }
}

impl Last {
    fn is_not(&self, met: &Known) -> bool {
        self.0.as_ref().is_some_and(|last| !last.is(met))
    }

    /// Returns whether this is another one.
    fn meets(&mut self, met: &Known) -> bool {
        let is_another = self.is_not(met);
        // One that does not tell makes us forget nothing.
        if met.run.is_some() || is_another || self.0.is_none() {
            self.0 = Some(met.clone());
        }
        is_another
    }
}

impl Settling {
    fn begin(&mut self) {
        self.until = Some(BootInstant::now() + self.time);
    }
}

impl ServerIdentity {
    /// That of the servers at `target`, each of which settles for this `time` when it has taken over.
    pub fn at(target: &Target, time: Duration) -> Self {
        let new = || Arc::new(Mutex::new(Settling { time, ..Settling::default() }));
        let shared = || lock(&SETTLINGS).entry((target.clone(), time)).or_insert_with(new).clone();
        ServerIdentity { last: Last::default(), settling: (!time.is_zero()).then(shared) }
    }

    /// Notes a connection to the server at `endpoint`, which answered the question for its run with `info`. If
    /// that is another server than the process has met before, it settles. `is_doubted`: another one may have
    /// taken over since the connection was begun, so only the server that we know counts.
    ///
    /// Returns whether it has taken over from the one before; `None` if that cannot be told.
    pub fn record(&mut self, endpoint: &Endpoint, info: &Value, is_doubted: bool) -> Option<bool> {
        let met = Known::of(endpoint, info);
        if is_doubted && self.last.is_not(&met) {
            return None;
        }
        if let Some(mut settling) = self.settling()
            && settling.last.meets(&met)
        {
            settling.begin();
        }
        let is_another = self.last.meets(&met);
        met.run.map(|_| is_another)
    }

    /// Notes that the server took over from another one, and settles.
    pub fn succeeds(&self) {
        self.settling().iter_mut().for_each(|settling| settling.begin());
    }

    /// Until when nothing may be granted.
    pub fn grace_period_end(&self) -> Option<BootInstant> {
        self.settling()?.until.filter(|until| !until.has_passed())
    }

    fn settling(&self) -> Option<MutexGuard<'_, Settling>> {
        self.settling.as_deref().map(lock)
    }
}

fn field(info: &Value, name: &str) -> Option<String> {
    let Value::BulkString(text) = info else { return None };
    let text = String::from_utf8_lossy(text);
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::from_secs(30);

    fn at(host: &str) -> Endpoint {
        Endpoint::Tcp { host: host.into(), port: 6379, family: None }
    }

    fn new() -> ServerIdentity {
        ServerIdentity::at(&Target::Server(at(&crate::id::process())), TIME)
    }

    fn run(id: &str) -> Value {
        Value::BulkString(format!("# Server\r\nrun_id:{id}\r\n").into_bytes())
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_server_need_not_settle_and_another_does_for_its_time() {
        let mut succession = new();
        succession.record(&at("a"), &run("1"), false);
        succession.record(&at("a"), &run("1"), false);
        assert_eq!(succession.grace_period_end(), None);

        succession.record(&at("b"), &run("2"), false);
        assert_eq!(succession.grace_period_end(), Some(BootInstant::now() + TIME));
        tokio::time::advance(TIME).await;

        assert_eq!(succession.grace_period_end(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_was_started_again_is_another_and_one_under_another_name_is_not() {
        let settles = |before: (&str, Value), then: (&str, Value)| {
            let mut succession = new();
            succession.record(&at(before.0), &before.1, false);
            succession.record(&at(then.0), &then.1, false);
            succession.grace_period_end().is_some()
        };

        assert!(settles(("a", run("1")), ("a", run("2"))));
        assert!(!settles(("a", run("1")), ("b", run("1"))));
        // Without the id of a run, the address decides.
        assert!(settles(("a", Value::Nil), ("b", run("1"))));
        assert!(!settles(("a", Value::Nil), ("a", Value::Nil)));
    }

    #[test]
    fn a_server_that_was_a_replica_meanwhile_is_another_and_one_that_forgets_this_is_not() {
        let mut succession = new();
        let took_over = |from: &str| {
            let info = format!("run_id:1\nmaster_replid2:{from}").into_bytes();
            succession.record(&at("a"), &Value::BulkString(info), false) == Some(true)
        };

        assert_eq!(
            ["00", "0a", "0a", "b0", "00"].map(took_over),
            [false, true, false, true, false]
        );
    }

    #[test]
    fn each_run_takes_over_from_another_and_one_that_does_not_tell_changes_nothing() {
        let mut succession = new();
        let mut took_over = |info: Value| succession.record(&at("a"), &info, false);

        assert_eq!(took_over(run("1")), Some(false));
        assert_eq!(took_over(run("2")), Some(true));
        assert_eq!(took_over(Value::Nil), None);
        assert_eq!(took_over(run("2")), Some(false));
        assert_eq!(took_over(run("1")), Some(true), "it is back");
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_met_and_noticed_at_a_target_is_known_to_all_connections_there() {
        let there = || ServerIdentity::at(&Target::Server(at("shared")), TIME);
        let earlier = there();
        there().record(&at("a"), &run("1"), false);

        there().record(&at("a"), &run("2"), false);

        for one in [earlier, there()] {
            assert_eq!(one.grace_period_end(), Some(BootInstant::now() + TIME));
        }
        assert_eq!(new().grace_period_end(), None);
    }
}
