//! Sentinel client: queries the sentinels for the primary, and subscribes to their failover
//! announcements.
//!
//! - A query reply may be stale, whereas an announcement is current. So a reply takes effect only
//!   after the server itself confirms that it is the primary, and a sentinel that was wrong is
//!   queried last from then on.
//! - If no sentinel replies or knows a primary, the last known primary is tried. It may still be
//!   healthy, and its role is checked as usual.
//! - A sentinel may be partitioned together with the old primary, which keeps granting locks. So
//!   the client subscribes to all sentinels, and one sentinel cannot outvote the others.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use redis::{Pipeline, Value};
use tokio::time::{Instant, timeout};

use super::client::Client;
use super::command::error_reply;
use super::connector::race;
use super::connector::transport::Transport;
use super::handshake::auth;
use super::settings::{Endpoint, Sentinels};
use super::subscriber::Subscriber;
use crate::error::{Cause, Error, Result};
use crate::task::lock;

pub mod primary;

/// How long after a failover announcement reports of the old primary are ignored. Most sentinels
/// learn of a failover within 2 seconds, and demote the old primary 8 seconds later.
const STALE_REPORT_WINDOW: Duration = Duration::from_secs(30);

/// The channels on which sentinels announce a new primary. The failover leader publishes
/// `+switch-master` only after the other replicas are reconfigured, while the old primary keeps
/// granting locks. It publishes `+promoted-slave` immediately.
const SWITCH_CHANNEL: &str = "+switch-master";
const PROMOTION_CHANNEL: &str = "+promoted-slave";

/// The channel on which a sentinel announces that it leads a failover, before it detaches a replica.
/// `+selected-slave` also names that replica, but must not be followed: if the leader dies, the other
/// sentinels keep the old primary, and the replica loses its locks.
const ELECTION_CHANNEL: &str = "+elected-leader";

/// The sentinels of one primary.
#[derive(Debug)]
pub struct Sentinel {
    settings: Sentinels,
    transport: Transport,
    /// The reply timeout on a subscription to a sentinel.
    limit: Duration,
    /// The timeout for connecting to a sentinel, authenticating and querying it.
    attempt: Duration,
    /// The sentinels' addresses in query order. The last one that was right comes first.
    order: Mutex<Vec<Endpoint>>,
    /// For each sentinel, the old primary of its last announcement, and when that was received.
    replaced: Mutex<HashMap<Endpoint, (Endpoint, Instant)>>,
    /// The primary that each sentinel last reported. The entry is removed if the sentinel cannot be
    /// subscribed to, or reports no primary.
    reported: Mutex<HashMap<Endpoint, Endpoint>>,
}

/// The primary according to one sentinel, whose view may be stale.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportedPrimary {
    /// The primary's address.
    pub endpoint: Endpoint,
    /// The sentinel that reported it.
    pub source: Endpoint,
}

impl Sentinel {
    /// Creates a client for the sentinels in `settings`. `limit` is the reply timeout and `attempt`
    /// the timeout of a connection attempt. An error names the invalid setting.
    pub fn new(settings: &Sentinels, limit: Duration, attempt: Duration) -> Result<Self> {
        Ok(Sentinel {
            settings: settings.clone(),
            transport: Transport::new(settings.tls.as_ref(), "sentinelTLS")?,
            limit,
            attempt,
            order: Mutex::new(settings.endpoints.clone()),
            replaced: Mutex::default(),
            reported: Mutex::default(),
        })
    }

    /// Finds the primary with staggered queries to the sentinels. A report is ignored if more
    /// sentinels report the currently known primary, `at`.
    pub async fn find(&self, at: Option<&Endpoint>) -> Result<ReportedPrimary> {
        let order = lock(&self.order).clone();
        let queries = order.into_iter().map(|sentinel| async move {
            let report = self.query(sentinel, None).await?;
            let is_outvoted = at.is_some_and(|at| self.is_preferred(at, &report.endpoint));
            if is_outvoted { Err(self.unknown_primary()) } else { Ok(report) }
        });
        let delay = race::head_start(self.attempt, queries.len());
        // The last query starts within one attempt timeout, and gets as long again.
        let limit = 2 * self.attempt;
        let timed_out = |_| Error::Unreachable(Cause::timeout("no sentinel answered", limit));
        let found = timeout(limit, race::first_success(queries, delay)).await.map_err(timed_out)?;
        found.map_err(|failures| {
            // Prefer a permanent error, then "unknown primary", then the error of a sentinel that
            // is down.
            let refusal = failures.iter().find(|error| !error.is_transient());
            let unknown_primary = self.unknown_primary();
            let is_unknown = failures.is_empty() || failures.contains(&unknown_primary);
            refusal.or(failures.last().filter(|_| !is_unknown)).cloned().unwrap_or(unknown_primary)
        })
    }

    /// The reports of all sentinels that reply within the attempt timeout.
    pub async fn query_all(&self) -> Vec<ReportedPrimary> {
        let query = |sentinel: &Endpoint| timeout(self.attempt, self.query(sentinel.clone(), None));
        join_all(self.all().iter().map(query)).await.into_iter().flatten().flatten().collect()
    }

    /// The addresses of all sentinels.
    pub fn all(&self) -> &[Endpoint] {
        &self.settings.endpoints
    }

    /// Subscribes to the [announcements](Self::announced) of `sentinel`, and then queries it for the primary. In
    /// the other order, a failover between the two would be missed. There is no subscriber if the sentinel does
    /// not allow it.
    pub async fn listen(
        &self,
        sentinel: &Endpoint,
    ) -> Result<(ReportedPrimary, Option<Subscriber>)> {
        let subscribe_and_query = async {
            let subscriber = self.subscribe(sentinel).await?;
            let replaced = lock(&self.replaced).get(sentinel).map(|(old, _)| old.clone());
            Ok((self.query(sentinel.clone(), replaced).await?, subscriber))
        };
        // There are two connections: one in subscriber mode accepts no query.
        let limit = 2 * self.limit.max(self.attempt);
        let timed_out = |_| Err(Error::Unreachable(Cause::timeout("no reply", limit)));
        let result = timeout(limit, subscribe_and_query).await.unwrap_or_else(timed_out);
        if result.is_err() {
            lock(&self.reported).remove(sentinel);
        }
        result
    }

    /// Records that `sentinel` reports `primary`.
    fn record_report(&self, sentinel: &Endpoint, primary: &Endpoint) {
        lock(&self.reported).insert(sentinel.clone(), primary.clone());
    }

    /// Discards the votes for other servers than `primary`.
    fn retain_votes(&self, primary: &Endpoint) {
        lock(&self.reported).retain(|_, reported| reported == primary);
    }

    /// Whether more of the reachable sentinels report `one` than `other`.
    pub fn is_preferred(&self, one: &Endpoint, other: &Endpoint) -> bool {
        let reported = lock(&self.reported);
        let votes = |primary| reported.values().filter(|reported| *reported == primary).count();
        votes(one) > votes(other)
    }

    /// Whether any reachable sentinel reports another server than `primary`.
    fn reports_other(&self, primary: &Endpoint) -> bool {
        lock(&self.reported).values().any(|reported| reported != primary)
    }

    /// Parses an announcement from `sentinel`, and returns the new primary if the announcement is
    /// about ours. From then on, reports of the old primary are ignored.
    pub fn announced(&self, sentinel: &Endpoint, payload: &[u8]) -> Option<Endpoint> {
        let text = String::from_utf8_lossy(payload);
        let words: Vec<&str> = text.split(' ').collect();
        match *words.as_slice() {
            [name, old_host, old_port, host, port]
            | [_, _, host, port, "@", name, old_host, old_port]
                if name == self.settings.name =>
            {
                let primary = self.endpoint(host, port)?;
                let old = self.endpoint(old_host, old_port);
                lock(&self.replaced)
                    .extend(old.map(|old| (sentinel.clone(), (old, Instant::now()))));
                self.clear_replaced(&primary);
                self.record_report(sentinel, &primary);
                Some(primary)
            }
            _ => None,
        }
    }

    /// Parses the announcement of a failover's leader, and returns the primary that it is about to
    /// replace if that has our name.
    pub fn failing_over(&self, payload: &[u8]) -> Option<Endpoint> {
        let text = String::from_utf8_lossy(payload);
        match *text.split(' ').collect::<Vec<_>>() {
            ["master", name, host, port] if name == self.settings.name => self.endpoint(host, port),
            _ => None,
        }
    }

    /// Whether `endpoint` was recently announced as the old primary of a failover.
    fn is_replaced(&self, endpoint: &Endpoint) -> bool {
        let replaced = lock(&self.replaced);
        replaced.values().any(|(old, announced_at)| {
            old == endpoint && announced_at.elapsed() < STALE_REPORT_WINDOW
        })
    }

    /// Records that `primary` is the primary again, even if it was replaced earlier.
    fn clear_replaced(&self, primary: &Endpoint) {
        lock(&self.replaced).retain(|_, (old, _)| old != primary);
    }

    fn unknown_primary(&self) -> Error {
        let name = &self.settings.name;
        Error::Unreachable(Cause::new(format!("no sentinel knows a primary called {name:?}")))
    }

    /// Connects to `sentinel`, authenticates and sends `commands`.
    async fn connect(
        &self,
        sentinel: &Endpoint,
        commands: Pipeline,
    ) -> Result<(Client, Vec<Value>)> {
        let commands = &commands;
        let opened = self.settings.credentials.connect(|login| async move {
            let mut client = Client::new(self.transport.open(sentinel).await?).await?;
            let handshake = auth::authenticate(&mut client, login.as_ref(), "dist-lock", commands);
            let replies = self.transport.handshake(sentinel, handshake).await?;
            Ok((client, replies))
        });
        opened.await.map_err(from_sentinel)
    }

    /// Subscribes to failover announcements. Returns `None` if the sentinel refuses.
    async fn subscribe(&self, sentinel: &Endpoint) -> Result<Option<Subscriber>> {
        let (client, _) = self.connect(sentinel, Pipeline::new()).await?;
        let mut subscriber = Subscriber::new(client, self.limit).await?;
        if subscriber.subscribe(SWITCH_CHANNEL).await.is_err() {
            return Ok(None);
        }
        // Without permission for these channels, a failover is only noticed later.
        for channel in [ELECTION_CHANNEL, PROMOTION_CHANNEL] {
            let _ = subscriber.subscribe(channel).await;
        }
        Ok(Some(subscriber))
    }

    /// Queries `sentinel` for the primary. `replaced` is the former primary of a failover that it announced.
    /// Only [`listen`](Self::listen) passes that: an open subscription misses no failback, and behind a load
    /// balancer another query may reach a sentinel that knows less.
    async fn query(
        &self,
        sentinel: Endpoint,
        replaced: Option<Endpoint>,
    ) -> Result<ReportedPrimary> {
        let mut query = Pipeline::new();
        query.cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(&self.settings.name);
        let (_, mut replies) = self.connect(&sentinel, query).await?;
        let primary = match error_reply::into_result(replies.pop().unwrap_or(Value::Nil))
            .map_err(from_sentinel)?
        {
            Value::Array(words) => match words.as_slice() {
                [Value::BulkString(host), Value::BulkString(port)] => {
                    let (host, port) =
                        (String::from_utf8_lossy(host), String::from_utf8_lossy(port));
                    self.endpoint(&host, &port)
                }
                _ => None,
            },
            _ => None,
        };
        match &primary {
            None => drop(lock(&self.reported).remove(&sentinel)),
            // A sentinel's view cannot be older than its own announcement, so we missed a failback.
            Some(back) if replaced.as_ref() == Some(back) => self.clear_replaced(back),
            Some(_) => {}
        }
        let primary = primary.filter(|primary| !self.is_replaced(primary));
        let report = ReportedPrimary {
            endpoint: primary.ok_or_else(|| self.unknown_primary())?,
            source: sentinel,
        };
        self.record_report(&report.source, &report.endpoint);
        Ok(report)
    }

    /// Translates an address that a sentinel reports into the endpoint to connect to.
    fn endpoint(&self, host: &str, port: &str) -> Option<Endpoint> {
        let (host, port) = match self.settings.nat_map.get(&format!("{host}:{port}")) {
            Some((host, port)) => (host.clone(), *port),
            None => (host.to_owned(), port.parse().ok()?),
        };
        Some(Endpoint::Tcp { host, port, family: None })
    }

    /// Queries the sentinel `source` first from now on, because the server that it reported is the
    /// primary.
    pub fn prioritize(&self, source: &Endpoint) {
        let mut order = lock(&self.order);
        order.retain(|other| other != source);
        order.insert(0, source.clone());
    }

    /// Queries the sentinel `source` last from now on, because the server that it reported is
    /// unreachable or not the primary.
    pub fn deprioritize(&self, source: &Endpoint) {
        let mut order = lock(&self.order);
        order.retain(|other| other != source);
        order.push(source.clone());
    }

    /// Accepts reports of the previous primary again, because the announced one does not work
    /// either.
    pub fn forget_announced(&self) {
        lock(&self.replaced).clear();
    }
}

/// Marks an authentication error as a sentinel's, so that its message names the right options.
fn from_sentinel(error: Error) -> Error {
    match (error.is_auth_failure(), error) {
        (true, Error::Redis { code, message }) => Error::Sentinel { code, message },
        (_, error) => error,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::backend::redis::settings::Credentials;

    fn sentinel() -> Sentinel {
        let outside = ("example.org".to_owned(), 7000);
        let settings = Sentinels {
            endpoints: Vec::new(),
            name: "mine".into(),
            credentials: Credentials::None,
            tls: None,
            nat_map: BTreeMap::from([("10.0.0.2:6379".to_owned(), outside)]),
        };
        Sentinel::new(&settings, Duration::from_secs(1), Duration::from_secs(1)).unwrap()
    }

    fn tcp(host: &str, port: u16) -> Option<Endpoint> {
        Some(Endpoint::Tcp { host: host.into(), port, family: None })
    }

    /// The address of a sentinel.
    fn sentinel_at(number: u16) -> Endpoint {
        tcp("127.0.0.1", number).unwrap()
    }

    #[test]
    fn only_a_valid_switch_master_for_our_primary_is_accepted() {
        let sentinel = sentinel();

        let announced = |payload| sentinel.announced(&sentinel_at(1), payload);
        assert_eq!(announced(b"mine 10.0.0.1 6379 10.0.0.3 6380"), tcp("10.0.0.3", 6380));
        for other in [&b"another 10.0.0.1 6379 10.0.0.3 6380"[..], b"mine 1 2 3 x", b"mine", b""] {
            assert_eq!(announced(other), None);
        }
    }

    #[test]
    fn promoted_slave_announces_the_new_primary() {
        let promoted = b"slave 10.0.0.3:6380 10.0.0.3 6380 @ mine 10.0.0.1 6379";
        let another = b"slave 10.0.0.3:6380 10.0.0.3 6380 @ another 10.0.0.1 6379";
        let sentinel = sentinel();

        assert_eq!(sentinel.announced(&sentinel_at(1), another), None);
        assert_eq!(sentinel.announced(&sentinel_at(1), promoted), tcp("10.0.0.3", 6380));
        assert!(sentinel.is_replaced(&tcp("10.0.0.1", 6379).unwrap()));
    }

    #[test]
    fn an_announced_address_is_translated_by_the_nat_map() {
        let announced = sentinel().announced(&sentinel_at(1), b"mine 10.0.0.1 6379 10.0.0.2 6379");

        assert_eq!(announced, tcp("example.org", 7000));
    }

    #[tokio::test]
    async fn the_error_names_a_sentinel_if_none_is_reachable() {
        let mut sentinel = sentinel();
        sentinel.order = Mutex::new(vec![Endpoint::Unix("/nowhere".into()); 3]);

        let error = sentinel.find(None).await.unwrap_err();

        assert!(error.is_transient() && error.to_string().contains("/nowhere"), "{error}");
    }
}
