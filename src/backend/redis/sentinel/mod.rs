//! Asks sentinels where a primary is, and listens to them for a new one.
//!
//! **A sentinel may be out of date, and an announcement is not.** So what a sentinel says when
//! asked moves nothing before the server itself has said that it is the primary, and one that was
//! wrong is asked last from then on. If none of them answers, or knows a primary, the last known one is tried:
//! it may be fine, and its role is checked as always.
//!
//! **One of them may be cut off together with the old primary**, which goes on granting locks. So we
//! listen to all, and one of them does not outvote the others.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use redis::{Pipeline, Value};
use tokio::time::{Instant, timeout};

use super::client::Client;
use super::command::reply;
use super::connector::race;
use super::connector::transport::Transport;
use super::handshake::auth;
use super::pubsub::Subscriber;
use super::settings::{Endpoint, Sentinels};
use crate::error::{Cause, Error, Result};
use crate::task::lock;

pub mod primary;

/// For how long after a new primary was announced no sentinel is believed that still names the one
/// before. Most hear of it within 2 seconds, and make the old one a replica 8 seconds later.
const NOT_HEARD: Duration = Duration::from_secs(30);

/// The channels on which sentinels tell of a new primary. The one that leads a failover uses the
/// first only when the other replicas follow the new primary, while the old one goes on granting
/// locks; on the second, it tells at once.
const SWITCHES: &str = "+switch-master";
const PROMOTIONS: &str = "+promoted-slave";

/// The sentinels of one primary.
#[derive(Debug)]
pub struct Sentinel {
    settings: Sentinels,
    transport: Transport,
    /// How long a sentinel that we listen to may take to answer.
    limit: Duration,
    /// How long it may take to connect to one, log in and ask it.
    attempt: Duration,
    /// Where they listen, in the order they are asked: one that was right comes first.
    order: Mutex<Vec<Endpoint>>,
    /// Which primary each sentinel said was replaced, and when we heard of it.
    replaced: Mutex<HashMap<Endpoint, (Endpoint, Instant)>>,
    /// Which primary each sentinel named last, unless it could not be listened to since, or has named none.
    named: Mutex<HashMap<Endpoint, Endpoint>>,
}

/// The server that a sentinel names as the primary. The sentinel may be out of date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportedPrimary {
    /// Where the server listens.
    pub endpoint: Endpoint,
    /// Who says so.
    pub by: Endpoint,
}

impl Sentinel {
    /// The sentinels that `settings` name, for attempts to connect that may take `attempt`; an error names what cannot be
    /// used in them.
    pub fn new(settings: &Sentinels, limit: Duration, attempt: Duration) -> Result<Self> {
        Ok(Sentinel {
            settings: settings.clone(),
            transport: Transport::new(settings.tls.as_ref(), "sentinelTLS")?,
            limit,
            attempt,
            order: Mutex::new(settings.endpoints.clone()),
            replaced: Mutex::default(),
            named: Mutex::default(),
        })
    }

    /// Where the primary is. Sentinels are asked one after the other, without waiting long for any of
    /// them, and without believing one that is outvoted by those who name the primary that we know to be `at`.
    pub async fn find(&self, at: Option<&Endpoint>) -> Result<ReportedPrimary> {
        let order = lock(&self.order).clone();
        let answers = order.into_iter().map(|sentinel| async move {
            let nominee = self.query(sentinel, None).await?;
            let is_outvoted = at.is_some_and(|at| self.is_preferred(at, &nominee.endpoint));
            if is_outvoted { Err(self.unknown()) } else { Ok(nominee) }
        });
        let alone = race::head_start(self.attempt, answers.len());
        race::first_success(answers, alone).await.map_err(|failures| {
            // A refusal tells more than that none knows it, and that more than the news that another one is
            // down.
            let refusal = failures.iter().find(|error| !error.is_transient());
            let unknown = self.unknown();
            let is_unknown = failures.is_empty() || failures.contains(&unknown);
            refusal.or(failures.last().filter(|_| !is_unknown)).cloned().unwrap_or(unknown)
        })
    }

    /// The sentinels.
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
        let silence = |_| Err(Error::Unreachable(Cause::timeout("no answer", limit)));
        let answer = timeout(limit, subscribe_and_query).await.unwrap_or_else(silence);
        if answer.is_err() {
            lock(&self.named).remove(sentinel);
        }
        answer
    }

    /// Notes which primary a sentinel names.
    fn names(&self, sentinel: &Endpoint, primary: &Endpoint) {
        lock(&self.named).insert(sentinel.clone(), primary.clone());
    }

    /// Whether more of the sentinels that answer name `one` than `other`.
    pub fn is_preferred(&self, one: &Endpoint, other: &Endpoint) -> bool {
        let named = lock(&self.named);
        let votes = |primary| named.values().filter(|named| *named == primary).count();
        votes(one) > votes(other)
    }

    /// Where the primary is according to an announcement of this sentinel, if that is about ours. From
    /// then on, no sentinel is believed that still names the one before.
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
                self.is_back(&primary);
                self.names(sentinel, &primary);
                Some(primary)
            }
            _ => None,
        }
    }

    /// Whether this was the primary until a moment ago.
    fn is_replaced(&self, endpoint: &Endpoint) -> bool {
        let replaced = lock(&self.replaced);
        replaced.values().any(|(old, heard)| old == endpoint && heard.elapsed() < NOT_HEARD)
    }

    /// Notes that this is the primary, even if it was replaced before.
    fn is_back(&self, primary: &Endpoint) {
        lock(&self.replaced).retain(|_, (old, _)| old != primary);
    }

    fn unknown(&self) -> Error {
        let name = &self.settings.name;
        Error::Unreachable(Cause::new(format!("no sentinel knows a primary called {name:?}")))
    }

    /// Connects to `sentinel`, authenticates and sends `commands`.
    async fn connect(
        &self,
        sentinel: &Endpoint,
        commands: Pipeline,
    ) -> Result<(Client, Vec<Value>)> {
        let mut client = Client::new(self.transport.open(sentinel).await?).await?;
        let handshake = auth::authenticate(&mut client, self.settings.login.as_ref(), commands);
        let replies = self.transport.handshake(sentinel, handshake).await.map_err(from_sentinel)?;
        Ok((client, replies))
    }

    /// Subscribes to failover announcements. Returns `None` if the sentinel refuses.
    async fn subscribe(&self, sentinel: &Endpoint) -> Result<Option<Subscriber>> {
        let (client, _) = self.connect(sentinel, Pipeline::new()).await?;
        let mut subscriber = Subscriber::new(client, self.limit).await?;
        if subscriber.subscribe(SWITCHES).await.is_err() {
            return Ok(None);
        }
        // Without permission for this channel, a failover is only noticed later.
        let _ = subscriber.subscribe(PROMOTIONS).await;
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
        let primary =
            match reply::into_result(replies.pop().unwrap_or(Value::Nil)).map_err(from_sentinel)? {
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
            None => drop(lock(&self.named).remove(&sentinel)),
            // It cannot be behind what it has announced itself, so we have missed the failover back.
            Some(back) if replaced.as_ref() == Some(back) => self.is_back(back),
            Some(_) => {}
        }
        let primary = primary.filter(|primary| !self.is_replaced(primary));
        let nominee =
            ReportedPrimary { endpoint: primary.ok_or_else(|| self.unknown())?, by: sentinel };
        self.names(&nominee.by, &nominee.endpoint);
        Ok(nominee)
    }

    /// Where we reach the server that sentinels say is at `host:port`.
    fn endpoint(&self, host: &str, port: &str) -> Option<Endpoint> {
        let (host, port) = match self.settings.nat_map.get(&format!("{host}:{port}")) {
            Some((host, port)) => (host.clone(), *port),
            None => (host.to_owned(), port.parse().ok()?),
        };
        Some(Endpoint::Tcp { host, port, family: None })
    }

    /// Notes that the server that this sentinel named is the primary: it is asked first from now on.
    pub fn was_right(&self, by: &Endpoint) {
        let mut order = lock(&self.order);
        order.retain(|other| other != by);
        order.insert(0, by.clone());
    }

    /// Notes that the server that this sentinel named cannot be reached, or is no primary: the others
    /// may know more.
    pub fn was_wrong(&self, by: &Endpoint) {
        let mut order = lock(&self.order);
        order.retain(|other| other != by);
        order.push(by.clone());
    }

    /// Trusts sentinels again that name the previous primary: the announced one does not work either.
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

    fn sentinel() -> Sentinel {
        let outside = ("example.org".to_owned(), 7000);
        let settings = Sentinels {
            endpoints: Vec::new(),
            name: "mine".into(),
            login: None,
            tls: None,
            nat_map: BTreeMap::from([("10.0.0.2:6379".to_owned(), outside)]),
        };
        Sentinel::new(&settings, Duration::from_secs(1), Duration::from_secs(1)).unwrap()
    }

    fn tcp(host: &str, port: u16) -> Option<Endpoint> {
        Some(Endpoint::Tcp { host: host.into(), port, family: None })
    }

    /// The address of a sentinel.
    fn one_of_them(number: u16) -> Endpoint {
        tcp("127.0.0.1", number).unwrap()
    }

    #[test]
    fn a_switch_of_ours_is_understood_and_all_else_ignored() {
        let sentinel = sentinel();

        let announced = |payload| sentinel.announced(&one_of_them(1), payload);
        assert_eq!(announced(b"mine 10.0.0.1 6379 10.0.0.3 6380"), tcp("10.0.0.3", 6380));
        for other in [&b"another 10.0.0.1 6379 10.0.0.3 6380"[..], b"mine 1 2 3 x", b"mine", b""] {
            assert_eq!(announced(other), None);
        }
    }

    #[test]
    fn a_new_primary_is_heard_of_before_the_other_replicas_follow_it() {
        let promoted = b"slave 10.0.0.3:6380 10.0.0.3 6380 @ mine 10.0.0.1 6379";
        let another = b"slave 10.0.0.3:6380 10.0.0.3 6380 @ another 10.0.0.1 6379";
        let sentinel = sentinel();

        assert_eq!(sentinel.announced(&one_of_them(1), another), None);
        assert_eq!(sentinel.announced(&one_of_them(1), promoted), tcp("10.0.0.3", 6380));
        assert!(sentinel.is_replaced(&tcp("10.0.0.1", 6379).unwrap()));
    }

    #[test]
    fn a_server_behind_another_address_is_looked_for_there() {
        let announced = sentinel().announced(&one_of_them(1), b"mine 10.0.0.1 6379 10.0.0.2 6379");

        assert_eq!(announced, tcp("example.org", 7000));
    }

    #[tokio::test]
    async fn where_no_sentinel_answers_the_reason_of_one_is_told() {
        let mut sentinel = sentinel();
        sentinel.order = Mutex::new(vec![Endpoint::Unix("/nowhere".into()); 3]);

        let error = sentinel.find(None).await.unwrap_err();

        assert!(error.is_transient() && error.to_string().contains("/nowhere"), "{error}");
    }
}
