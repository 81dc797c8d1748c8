//! One look at the map: asking nodes in turn which of them has which slots, until one answers.

use std::sync::OnceLock;
use std::time::Duration;

use futures_util::TryFutureExt;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::settings::Address;
use super::slots::{self, Range};
use crate::backend::redis::opener::Opener;
use crate::backend::redis::settings::Endpoint;
use crate::backend::redis::{admission, answer, attempts};
use crate::error::{Cause, Error, Result};

/// If a node has not answered for this long, another one is asked as well.
const ASK_ANOTHER: Duration = Duration::from_millis(250);

/// While some nodes hang, those that have failed are asked again after this long: they may be back.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// An error says what became of so many nodes at most.
const MOST_NAMED: usize = 3;

/// A node that is asked over a connection of its own: those for steps may be stuck.
struct Asked {
    endpoint: Endpoint,
    opener: Opener,
    failure: OnceLock<Error>,
}

/// The first answer of any of these nodes, which are reached with the settings of `opener`. Fails once all have
/// failed, or after `connectTimeout`.
pub async fn ask_around(endpoints: Vec<Endpoint>, opener: &Opener) -> Result<Vec<Range>> {
    let nodes: Vec<_> = endpoints.into_iter().map(|one| Asked::new(one, opener)).collect();
    let again = async {
        loop {
            sleep(ASK_AGAIN).await;
            if let Ok(ranges) =
                first(nodes.iter().filter(|node| node.failure.get().is_some())).await
            {
                return ranges;
            }
        }
    };
    let began = Instant::now();
    let was_silent = |node: &Asked| node.failure.get().is_some_and(Error::is_silence);
    select! {
        biased;
        answer = first(nodes.iter()) => match answer {
            Err(_) if nodes.iter().any(was_silent) => Err(silence(&nodes, began.elapsed())),
            answer => answer,
        },
        ranges = again => Ok(ranges),
        () = sleep(opener.settings.connect_timeout) => Err(silence(&nodes, began.elapsed())),
    }
}

/// The error where there is no node to ask.
pub fn no_node() -> Error {
    Error::Unreachable(Cause::new("no node of the Cluster is known"))
}

/// The first answer of these nodes, or the failure that says most.
fn first<'a>(nodes: impl Iterator<Item = &'a Asked>) -> impl Future<Output = Result<Vec<Range>>> {
    let answer = attempts::first(Vec::from_iter(nodes.map(Asked::ask)), ASK_ANOTHER);
    answer.map_err(|failures| {
        failures.into_iter().min_by_key(Error::is_transient).unwrap_or_else(no_node)
    })
}

/// The error once some nodes have been silent for so `long`.
fn silence(nodes: &[Asked], long: Duration) -> Error {
    // The others would say the same.
    let mut failures = nodes.iter().filter_map(|node| node.failure.get());
    if let Some(refusal) = failures.find(|error| admission::is_not_let_in(error)) {
        return refusal.clone();
    }
    let fates: Vec<_> = nodes.iter().take(MOST_NAMED).map(Asked::fate).collect();
    let mut cause = Cause::timeout("no node of the Cluster answered", long);
    cause.message += &format!(" ({})", fates.join("; "));
    Error::Unreachable(cause)
}

impl Asked {
    fn new(endpoint: Endpoint, opener: &Opener) -> Self {
        Asked { opener: opener.elsewhere(endpoint.clone()), endpoint, failure: OnceLock::new() }
    }

    async fn ask(&self) -> Result<Vec<Range>> {
        let reply = self.opener.ask(slots::ask()).await.map_err(explain);
        let ranges =
            reply.and_then(|reply| match slots::read(&reply, &Address::from(&self.endpoint)) {
                ranges if ranges.is_empty() => Err(Error::Redis {
                    code: "CLUSTERDOWN".into(),
                    message: format!("{} knows of no slots", self.endpoint),
                }),
                ranges => Ok(ranges),
            });
        ranges.inspect_err(|error| drop(self.failure.set(error.clone())))
    }

    /// Why it has not answered, for people.
    fn fate(&self) -> String {
        match self.failure.get() {
            None => self.opener.waits_for(),
            // It names the node.
            Some(Error::Unreachable(cause)) => cause.to_string(),
            Some(error) => format!("{}: {error}", self.endpoint),
        }
    }
}

/// What an error in reply to the question for slots means.
fn explain(error: Error) -> Error {
    match error {
        Error::Redis { code, .. } if answer::is_of_no_cluster(&error) => {
            let message = "this server is not a node of a Redis Cluster: \
                make the manager from its URL or { host, port }";
            Error::Redis { code, message: message.into() }
        }
        error => error,
    }
}
