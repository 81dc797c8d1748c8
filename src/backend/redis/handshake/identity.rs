//! Failover detection by server identity, and the grace period during which no lock is granted
//! afterwards.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use redis::Value;

use crate::backend::redis::settings::{Endpoint, Target};
use crate::clock::BootInstant;
use crate::diagnostics;
use crate::error::Cause;
use crate::task::lock;

/// The grace periods by target and duration. They outlive all connections, because an application
/// may create a manager for each job.
static GRACE_PERIODS: LazyLock<Mutex<HashMap<(Target, Duration), SharedGracePeriod>>> =
    LazyLock::new(Mutex::default);

type SharedGracePeriod = Arc<Mutex<GracePeriod>>;

/// Tracks the server of the last connection. Held locks may be missing on a different server, and
/// on the same server after a restart or after it was a replica.
#[derive(Debug, Default)]
pub struct ServerIdentity {
    last: LastServer,
    /// `None` if no grace period is configured.
    grace_period: Option<SharedGracePeriod>,
}

/// The failover state that all connections of this process to one target share, whatever their
/// other options.
#[derive(Debug, Default)]
struct GracePeriod {
    duration: Duration,
    last: LastServer,
    until: Option<BootInstant>,
}

/// The server of the most recent handshake.
#[derive(Debug, Default)]
struct LastServer(Option<Instance>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Instance {
    endpoint: Endpoint,
    /// The `run_id` from `INFO`, if the server reports it.
    run_id: Option<String>,
    /// `master_replid2`: the replication id from before the last promotion. Redis clears it after a
    /// long time without replicas.
    previous_replid: Option<String>,
}

impl Instance {
    fn of(endpoint: &Endpoint, info: &Value) -> Self {
        let previous_replid =
            field(info, "master_replid2:").filter(|id| id.bytes().any(|digit| digit != b'0'));
        Instance { endpoint: endpoint.clone(), run_id: field(info, "run_id:"), previous_replid }
    }

    /// Whether `later` is the same server, with the same data.
    fn is_same(&self, later: &Instance) -> bool {
        match (&self.run_id, &later.run_id) {
            (Some(run_id), Some(other)) => {
                run_id == other
                    && (later.previous_replid.is_none()
                        || later.previous_replid == self.previous_replid)
            }
            _ => self.endpoint == later.endpoint,
        }
    }
}

impl LastServer {
    fn differs_from(&self, instance: &Instance) -> bool {
        self.0.as_ref().is_some_and(|last| !last.is_same(instance))
    }

    /// Records `instance`, and returns whether it differs from the previous server.
    fn update(&mut self, instance: &Instance) -> bool {
        let is_new_server = self.differs_from(instance);
        // A handshake without a run id does not erase the known one.
        if instance.run_id.is_some() || is_new_server || self.0.is_none() {
            self.0 = Some(instance.clone());
        }
        is_new_server
    }
}

impl GracePeriod {
    fn begin(&mut self) {
        self.until = Some(BootInstant::now() + self.duration);
        diagnostics::debug(|| Cause::grace_period(self.duration).message);
    }
}

impl ServerIdentity {
    /// Creates the tracker for `target`, with a grace period of `duration` after each failover.
    pub fn at(target: &Target, duration: Duration) -> Self {
        let new = || Arc::new(Mutex::new(GracePeriod { duration, ..GracePeriod::default() }));
        let shared =
            || lock(&GRACE_PERIODS).entry((target.clone(), duration)).or_insert_with(new).clone();
        ServerIdentity {
            last: LastServer::default(),
            grace_period: (!duration.is_zero()).then(shared),
        }
    }

    /// Records a handshake with `endpoint`, where `info` contains the run id. Starts the grace
    /// period if this process last saw a different server. `is_suspected` means that a failover may
    /// have happened since the connection attempt started, so a different server is ignored.
    ///
    /// Returns whether the server has changed, or `None` if that is unknown.
    pub fn record(
        &mut self,
        endpoint: &Endpoint,
        info: &Value,
        is_suspected: bool,
    ) -> Option<bool> {
        let instance = Instance::of(endpoint, info);
        if is_suspected && self.last.differs_from(&instance) {
            return None;
        }
        if let Some(mut grace_period) = self.grace_period()
            && grace_period.last.update(&instance)
        {
            grace_period.begin();
        }
        let is_new_server = self.last.update(&instance);
        instance.run_id.map(|_| is_new_server)
    }

    /// Records a failover that was detected elsewhere, and starts the grace period.
    pub fn record_failover(&self) {
        self.grace_period().iter_mut().for_each(|grace_period| grace_period.begin());
    }

    /// The end of the current grace period, before which no lock may be granted.
    pub fn grace_period_end(&self) -> Option<BootInstant> {
        self.grace_period()?.until.filter(|until| !until.has_passed())
    }

    fn grace_period(&self) -> Option<MutexGuard<'_, GracePeriod>> {
        self.grace_period.as_deref().map(lock)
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

    const GRACE_PERIOD: Duration = Duration::from_secs(30);

    fn at(host: &str) -> Endpoint {
        Endpoint::Tcp { host: host.into(), port: 6379, family: None }
    }

    fn new() -> ServerIdentity {
        ServerIdentity::at(&Target::Server(at(&crate::id::process())), GRACE_PERIOD)
    }

    fn server_info(id: &str) -> Value {
        Value::BulkString(format!("# Server\r\nrun_id:{id}\r\n").into_bytes())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_change_of_server_starts_the_grace_period() {
        let mut identity = new();
        identity.record(&at("a"), &server_info("1"), false);
        identity.record(&at("a"), &server_info("1"), false);
        assert_eq!(identity.grace_period_end(), None);

        identity.record(&at("b"), &server_info("2"), false);
        assert_eq!(identity.grace_period_end(), Some(BootInstant::now() + GRACE_PERIOD));
        tokio::time::advance(GRACE_PERIOD).await;

        assert_eq!(identity.grace_period_end(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_is_a_failover_but_a_new_address_is_not() {
        let starts_grace_period = |before: (&str, Value), then: (&str, Value)| {
            let mut identity = new();
            identity.record(&at(before.0), &before.1, false);
            identity.record(&at(then.0), &then.1, false);
            identity.grace_period_end().is_some()
        };

        assert!(starts_grace_period(("a", server_info("1")), ("a", server_info("2"))));
        assert!(!starts_grace_period(("a", server_info("1")), ("b", server_info("1"))));
        // Without a run id, the address decides.
        assert!(starts_grace_period(("a", Value::Nil), ("b", server_info("1"))));
        assert!(!starts_grace_period(("a", Value::Nil), ("a", Value::Nil)));
    }

    #[test]
    fn a_new_replid2_is_a_failover_but_a_cleared_one_is_not() {
        let mut identity = new();
        let is_failover = |from: &str| {
            let info = format!("run_id:1\nmaster_replid2:{from}").into_bytes();
            identity.record(&at("a"), &Value::BulkString(info), false) == Some(true)
        };

        assert_eq!(
            ["00", "0a", "0a", "b0", "00"].map(is_failover),
            [false, true, false, true, false]
        );
    }

    #[test]
    fn each_new_run_id_is_a_failover_and_a_missing_one_is_ignored() {
        let mut identity = new();
        let mut is_failover = |info: Value| identity.record(&at("a"), &info, false);

        assert_eq!(is_failover(server_info("1")), Some(false));
        assert_eq!(is_failover(server_info("2")), Some(true));
        assert_eq!(is_failover(Value::Nil), None);
        assert_eq!(is_failover(server_info("2")), Some(false));
        assert_eq!(is_failover(server_info("1")), Some(true), "a failback");
    }

    #[tokio::test(start_paused = true)]
    async fn all_connections_to_a_target_share_the_grace_period() {
        let shared_identity = || ServerIdentity::at(&Target::Server(at("shared")), GRACE_PERIOD);
        let earlier = shared_identity();
        shared_identity().record(&at("a"), &server_info("1"), false);

        shared_identity().record(&at("a"), &server_info("2"), false);

        for one in [earlier, shared_identity()] {
            assert_eq!(one.grace_period_end(), Some(BootInstant::now() + GRACE_PERIOD));
        }
        assert_eq!(new().grace_period_end(), None);
    }
}
