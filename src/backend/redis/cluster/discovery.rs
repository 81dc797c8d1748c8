//! One look at the map: asking nodes in turn which of them has which slots, until one answers.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::settings::Address;
use super::slots;
use super::slots::Range;
use crate::backend::redis::command::reply;
use crate::backend::redis::connector::Connector;
use crate::backend::redis::connector::race;
use crate::backend::redis::settings::Endpoint;
use crate::error::{Cause, Error, Result};
use crate::task::lock;

/// While some nodes hang, those that have failed are asked again after this long: they may be back.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// An error says what became of so many nodes at most.
const MOST_NAMED: usize = 3;

/// A node that is asked over a connection of its own: those for steps may be stuck.
struct Asked {
    endpoint: Endpoint,
    opener: Connector,
    /// Why the latest try has failed, if it has.
    failure: Mutex<Option<Error>>,
}

/// The first answer of any of these nodes, which are reached with the settings of `opener`. Fails once all have
/// failed, or after `connectTimeout`.
pub async fn discover_slots(endpoints: Vec<Endpoint>, opener: &Connector) -> Result<Vec<Range>> {
    let nodes: Vec<_> = endpoints.into_iter().map(|one| Asked::new(one, opener)).collect();
    let mut again: FuturesUnordered<_> = nodes.iter().map(Asked::answers_again).collect();
    let (began, limit) = (Instant::now(), opener.settings.connect_timeout);
    let was_silent = |node: &Asked| node.failure().is_some_and(|error| error.is_timeout());
    select! {
        biased;
        answer = race::first_success(Vec::from_iter(nodes.iter().map(Asked::ask)), race::head_start(limit, nodes.len())) => match answer {
            Err(_) if nodes.iter().any(was_silent) => Err(silence(&nodes, began.elapsed())),
            answer => answer.map_err(gravest),
        },
        Some(ranges) = again.next() => Ok(ranges),
        () = sleep(limit) => Err(silence(&nodes, began.elapsed())),
    }
}

/// The error where there is no node to ask.
pub fn no_node() -> Error {
    Error::Unreachable(Cause::new("no Cluster node is known"))
}

/// Of these failures, the one that says most.
fn gravest(failures: Vec<Error>) -> Error {
    failures.into_iter().min_by_key(Error::is_transient).unwrap_or_else(no_node)
}

/// The error once some nodes have been silent for so `long`.
fn silence(nodes: &[Asked], long: Duration) -> Error {
    // The others would say the same.
    let is_refusal =
        |error: &Error| error.is_auth_failure() || error.redis_code() == Some("NOPERM");
    if let Some(refusal) = nodes.iter().filter_map(Asked::failure).find(is_refusal) {
        return refusal;
    }
    let fates: Vec<_> = nodes.iter().take(MOST_NAMED).map(Asked::fate).collect();
    let mut cause = Cause::timeout("no Cluster node replied", long);
    cause.message += &format!(" ({})", fates.join("; "));
    Error::Unreachable(cause)
}

impl Asked {
    fn new(endpoint: Endpoint, opener: &Connector) -> Self {
        Asked { opener: opener.for_endpoint(endpoint.clone()), endpoint, failure: Mutex::default() }
    }

    async fn ask(&self) -> Result<Vec<Range>> {
        let reply = self.opener.query(slots::command()).await.map_err(explain);
        let ranges =
            reply.and_then(|reply| match slots::read(&reply, &Address::from(&self.endpoint)) {
                ranges if ranges.is_empty() => Err(Error::Redis {
                    code: "CLUSTERDOWN".into(),
                    message: format!("{} reports no hash slots", self.endpoint),
                }),
                ranges => Ok(ranges),
            });
        ranges.inspect_err(|error| *lock(&self.failure) = Some(error.clone()))
    }

    /// Its answer after it has failed.
    async fn answers_again(&self) -> Vec<Range> {
        loop {
            sleep(ASK_AGAIN).await;
            if self.failure().is_some()
                && let Ok(ranges) = self.ask().await
            {
                return ranges;
            }
        }
    }

    fn failure(&self) -> Option<Error> {
        lock(&self.failure).clone()
    }

    /// Why it has not answered, for people.
    fn fate(&self) -> String {
        match self.failure() {
            None => self.opener.describe_progress(),
            // It names the node.
            Some(Error::Unreachable(cause)) => cause.to_string(),
            Some(error) => format!("{}: {error}", self.endpoint),
        }
    }
}

/// What an error in reply to the question for slots means.
fn explain(error: Error) -> Error {
    match error {
        Error::Redis { code, .. } if reply::is_cluster_disabled(&error) => {
            let message = "this server is not a node of a Redis Cluster: \
                create the manager from its URL or { host, port }";
            Error::Redis { code, message: message.into() }
        }
        error => error,
    }
}
