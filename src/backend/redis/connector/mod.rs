//! Opens connections to one server: timeouts, hedged attempts and rate limiting.
//!
//! - There is no offline queue. An operation that cannot be sent fails, and its caller decides
//!   whether to retry.
//! - Attempts are at least 50 ms apart, however many callers are waiting.
//! - An attempt may take a quarter of `connectTimeout`, but at least 2 seconds. Each operation
//!   waits that long for a connection, regardless of when the attempt started. After a timeout,
//!   operations fail sooner, so that each call meets its own deadline.
//! - Attempts are hedged against packet loss. If one is slow, another starts in parallel and the
//!   first to finish is used.
//! - A server that has accepted the TCP connection may be working on its handshake. When all
//!   processes reconnect at once, each needs a key exchange, and repeating those would overload the
//!   server until none succeeds. So an accepted attempt continues for [`MAX_HANDSHAKE_TIME`], while
//!   operations fail on time. With TLS, hedging also backs off further.
//! - Only the hedged handshake may take that long. Every other await in an attempt needs its own timeout.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use redis::{Cmd, Value};
use tokio::select;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::client::Client;
use super::command::pending::Pending;
use super::command::script::ScriptOptions;
use super::handshake::server::{Server, Topic};
use super::handshake::{Handshake, HandshakeInfo, eviction};
use super::sentinel::primary::{Candidate, FailoverSignal, Primary};
use super::settings::{Endpoint, Login, Settings, Target};
use crate::backend::SharedStr;
use crate::clock::BootInstant;
use crate::diagnostics;
use crate::error::{Cause, Error, Result};
use crate::task::lock;
use race::Activity;
use reachability::Reachability;
use socket::Socket;
use transport::Transport;

mod dedicated;
pub mod dns;
mod io_error;
pub mod race;
pub mod reachability;
pub mod socket;
pub mod stream;
pub mod tls_detection;
pub mod transport;

/// The minimum time between two connection attempts, so that a server that is down is not flooded,
/// however many callers are waiting.
const MIN_RECONNECT_INTERVAL: Duration = Duration::from_millis(50);

/// How long an attempt runs before a parallel one starts. The network may have dropped the packets
/// of the first attempt and then recovered.
const HEDGE_DELAY: Duration = Duration::from_millis(500);

/// How long the handshake of a command or Pub/Sub connection may take, if `connectTimeout` is shorter.
const MAX_HANDSHAKE_TIME: Duration = Duration::from_secs(120);

/// If a server rejected a write within this time, a rejection on a new connection to it is final.
const REJECTION_WINDOW: Duration = Duration::from_secs(10);

/// A connection that has been idle for this long is replaced, because load balancers drop it after
/// four minutes. TCP keepalive prevents that, but not while the machine is suspended or the process
/// is frozen.
const MAX_IDLE_TIME: Duration = Duration::from_secs(200);

/// Opens connections that share the same settings.
#[derive(Debug)]
pub struct Connector {
    /// The connection settings.
    pub settings: Settings,
    /// Locates the server to connect to.
    pub primary: Primary,
    /// Notified after a failover, when the new primary may be missing held locks. All connectors of
    /// a backend share it.
    pub failed_over: Arc<Notify>,
    /// The process id under which this process's waiters are queued.
    pub process: SharedStr,
    /// Publishes diagnostics events when the server becomes reachable or unreachable.
    pub reachability: Reachability,
    /// Opens the streams. All connectors of a Cluster share its state.
    pub transport: Transport,
    server: Mutex<Server>,
    /// The time and error of the last failed connection or attempt. It is shared, because other
    /// callers would fail in the same way.
    last_failure: Mutex<Option<(Instant, Error)>>,
    /// Held during a liveness probe.
    probing: tokio::sync::Mutex<()>,
    /// The phase of the latest connection attempt.
    progress: Mutex<Progress>,
}

/// What a connection attempt is waiting for.
#[derive(Debug)]
enum Progress {
    /// The application's credentials provider.
    Credentials,
    /// The sentinels to name the primary, if there are any.
    Primary,
    /// The lookup of this server's name, or the server to accept the connection.
    Connection(Endpoint),
    /// The server's reply on an accepted connection.
    Reply,
}

/// What a connection attempt and its hedges have achieved.
#[derive(Debug, Default)]
struct Attempt {
    /// Whether the server has accepted one of their connections.
    is_accepted: AtomicBool,
    /// The longest [backoff](Transport::handshake_backoff) after one of their TLS handshakes.
    backoff: Mutex<Duration>,
}

/// A command connection that has completed its handshake.
pub struct OpenConnection {
    /// The connection.
    pub client: Client,
    /// Whether the server was a replica during the handshake.
    pub is_replica: bool,
    /// Fires when the server is no longer the primary.
    pub failover: FailoverSignal,
}

/// An attempt to open the command connection that has ended in an error.
#[derive(Debug)]
pub struct FailedAttempt {
    /// Why it failed.
    pub error: Error,
    /// Operations that have waited this long fail with it, unless another connection can send them.
    pub max_wait: Duration,
}

impl Connector {
    #[cfg(test)]
    pub fn new(settings: Settings) -> Result<Self> {
        Connector::for_process(crate::id::process(), settings)
    }

    /// Creates a connector for the process with this id. An error names the invalid setting.
    pub fn for_process(process: SharedStr, settings: Settings) -> Result<Self> {
        let transport = Transport::new(settings.tls.as_ref(), "tls")?;
        let (reply_timeout, attempt) = (settings.command_timeout, settings.attempt_timeout());
        let failed_over = Arc::<Notify>::default();
        let primary = Primary::new(&settings.target, reply_timeout, attempt, failed_over.clone())?;
        Ok(Connector::with(settings, transport, primary, failed_over, process))
    }

    /// Creates a connector for another server, with the same process id and otherwise equal
    /// settings.
    pub fn for_endpoint(&self, endpoint: Endpoint) -> Self {
        let target = Target::Server(endpoint.clone());
        let settings = Settings { target, ..self.settings.clone() };
        let primary = Primary::fixed(endpoint);
        let (transport, failed_over) = (self.transport.clone(), self.failed_over.clone());
        Connector::with(settings, transport, primary, failed_over, self.process.clone())
    }

    fn with(
        settings: Settings,
        transport: Transport,
        primary: Primary,
        failed_over: Arc<Notify>,
        process: SharedStr,
    ) -> Self {
        Connector {
            reachability: Reachability::new(settings.target.to_string()),
            server: Mutex::new(Server::at(&settings)),
            settings,
            transport,
            primary,
            failed_over,
            process,
            last_failure: Mutex::default(),
            probing: tokio::sync::Mutex::default(),
            progress: Mutex::new(Progress::Primary),
        }
    }

    /// The state that all connections to the server share.
    pub fn server(&self) -> MutexGuard<'_, Server> {
        lock(&self.server)
    }

    /// The options for building script commands for this server.
    pub fn script_options(&self) -> ScriptOptions<'_> {
        let server = self.server();
        ScriptOptions {
            has_full_script: server.capabilities.has_full_script(),
            has_version_2: server.has_version_2,
            can_publish: server.capabilities.publish_refusal().is_none(),
            uses_eval: false,
            process: &self.process,
        }
    }

    /// When the server last rejected a write, if that was recent and Sentinel cannot name another server.
    pub fn rejected_at(&self) -> Option<BootInstant> {
        self.server().rejected_at.filter(|at| {
            !self.primary.uses_sentinel() && BootInstant::now() - *at < REJECTION_WINDOW
        })
    }

    /// Whether a connection that has been `idle` for so long is replaced. It is kept if reconnecting needs a
    /// JavaScript callback, because a renewal could not reconnect while the event loop is blocked.
    pub fn is_idle_too_long(&self, idle: Duration) -> bool {
        idle >= MAX_IDLE_TIME && !self.settings.calls_javascript()
    }

    /// The server checks that are due and must be sent together with `operations`.
    pub fn due_checks(&self, operations: &[Pending]) -> Vec<(Topic, Cmd)> {
        self.server().due_checks(&self.process, operations)
    }

    /// Records the reply to one of the [`due_checks`](Self::due_checks). Returns whether it suggests
    /// a failover behind a fixed address.
    pub fn record_check(&self, topic: Topic, reply: Value) -> bool {
        match topic {
            Topic::Info => eviction::check_policy(&reply, &self.settings.target),
            Topic::Version2 => self.server().record_version_2(&reply),
            Topic::Capabilities { is_last } => self.server().probed_again(reply, is_last),
            Topic::Subscribers(subscription) => {
                return reply == Value::Int(0)
                    && self.server().record_no_subscriber(&subscription)
                    && !self.primary.uses_sentinel();
            }
        }
        false
    }

    /// Opens a command connection, which is valid until its server is no longer the primary.
    ///
    /// While the attempt lasts, `fail(error, age)` is called repeatedly. It must fail the
    /// operations that have waited for at least `age`, and return whether the connection is still needed.
    pub async fn open(
        &self,
        mut fail: impl FnMut(&Error, Duration) -> bool,
    ) -> std::result::Result<OpenConnection, FailedAttempt> {
        let attempt = &Attempt::default();
        let open = |login| self.open_as(login, attempt);
        let mut opening = pin!(self.rate_limited(self.attempt(MAX_HANDSHAKE_TIME, attempt, open)));
        let mut limit = self.max_wait();
        let mut overdue_at = Instant::now() + self.settings.connect_timeout;
        loop {
            match timeout(MIN_RECONNECT_INTERVAL, &mut opening).await {
                Ok(Ok(opened)) => return Ok(opened),
                Ok(Err(error)) => {
                    // Operations that arrived during the attempt have not used up their time yet.
                    let max_wait = if error.is_timeout() { limit } else { Duration::ZERO };
                    return Err(FailedAttempt { error, max_wait });
                }
                Err(_) if !fail(&self.current_error(), limit) => {
                    return Err(FailedAttempt { error: self.current_error(), max_wait: limit });
                }
                Err(_) if overdue_at <= Instant::now() => {
                    self.record_attempt(&Err::<(), _>(self.timeout_error()));
                    (limit, overdue_at) = (self.max_wait(), overdue_at + MAX_HANDSHAKE_TIME);
                }
                Err(_) => {}
            }
        }
    }

    /// How long an operation may wait for a connection.
    fn max_wait(&self) -> Duration {
        match &*lock(&self.last_failure) {
            // Callers have already waited through one timeout, and may be close to their deadline.
            Some((_, error)) if error.is_timeout() => self.settings.connect_timeout / 20,
            _ => self.settings.attempt_timeout(),
        }
    }

    async fn open_as(&self, login: Option<Login>, attempt: &Attempt) -> Result<OpenConnection> {
        loop {
            let mut candidate = self.primary.find().await?;
            let connect = || self.connect_and_handshake(&candidate, login.as_ref(), attempt);
            let Some(connected) = self.unless_replaced(&candidate, attempt, connect).await else {
                continue;
            };
            let (client, HandshakeInfo { is_replica, is_new_server }) = connected?;
            if let Some(is_new_server) = is_new_server {
                self.primary.record_handshake(&mut candidate, is_new_server);
            }
            if is_new_server == Some(true) {
                diagnostics::debug(|| {
                    format!("failover or restart: {} is a new server", candidate.endpoint)
                });
                self.failed_over.notify_one();
            }
            // After a suspected failover this connection would be closed, and the commands sent on
            // it would be lost.
            if !candidate.is_suspected() {
                return Ok(OpenConnection {
                    client,
                    is_replica,
                    failover: self.confirm_primary(candidate),
                });
            }
        }
    }

    /// Runs hedged attempts and returns the first outcome. Returns `None` if Sentinel names another
    /// primary first, because `candidate` may never reply.
    async fn unless_replaced<F: Future>(
        &self,
        candidate: &Candidate,
        attempt: &Attempt,
        connect: impl FnMut() -> F,
    ) -> Option<F::Output> {
        let Attempt { is_accepted, backoff } = attempt;
        is_accepted.store(false, Ordering::Relaxed);
        *lock(backoff) = Duration::ZERO;
        let activity = || match is_accepted.load(Ordering::Relaxed) && self.settings.tls.is_some() {
            true => Activity::MaybeBusy(*lock(backoff)),
            false => Activity::Unknown,
        };
        select! {
            outcome = race::hedged(connect, HEDGE_DELAY, self.settings.connect_timeout, activity) => Some(outcome),
            () = candidate.replaced(self.settings.connect_timeout) => None,
        }
    }

    /// Records that `candidate` has confirmed its role as the primary, and starts watching for
    /// failovers.
    fn confirm_primary(&self, candidate: Candidate) -> FailoverSignal {
        self.primary.follow(|| {
            let connector = self.for_endpoint(candidate.endpoint.clone());
            Arc::new(move |endpoint| {
                let connector = connector.for_endpoint(endpoint);
                Box::pin(async move { connector.query(redis::cmd("ROLE")).await })
            })
        });
        candidate.confirm()
    }

    /// Connects to `candidate` and performs the handshake.
    async fn connect_and_handshake(
        &self,
        candidate: &Candidate,
        login: Option<&Login>,
        attempt: &Attempt,
    ) -> Result<(Client, HandshakeInfo)> {
        let mut client = self.connect(&candidate.endpoint, attempt).await?;
        let handshake = Handshake {
            login,
            database: self.settings.database,
            process: &self.process,
            server: &self.server,
            candidate,
            must_be_primary: self.primary.uses_sentinel(),
        };
        let info =
            self.transport.handshake(&candidate.endpoint, handshake.perform(&mut client)).await?;
        Ok((client, info))
    }

    /// Connects to the server at `endpoint`.
    async fn connect(&self, endpoint: &Endpoint, attempt: &Attempt) -> Result<Client> {
        // A hedge must not hide that the server has accepted a connection.
        if !attempt.is_accepted.load(Ordering::Relaxed) {
            *lock(&self.progress) = Progress::Connection(endpoint.clone());
        }
        let socket = Socket::open(endpoint).await?;
        attempt.is_accepted.store(true, Ordering::Relaxed);
        *lock(&self.progress) = Progress::Reply;
        let stream = self.transport.encrypt(endpoint, socket).await?;
        let backoff = self.transport.handshake_backoff().max(*lock(&attempt.backoff));
        *lock(&attempt.backoff) = backoff;
        Client::new(stream).await
    }

    /// The best known reason why there is no connection, while an attempt is in progress.
    fn current_error(&self) -> Error {
        let is_recent = |at: &Instant| at.elapsed() < self.settings.attempt_timeout();
        match &*lock(&self.last_failure) {
            Some((at, error)) if error.is_transient() && is_recent(at) => error.clone(),
            _ => self.timeout_error(),
        }
    }

    /// The error for an attempt that timed out.
    pub fn timeout_error(&self) -> Error {
        Error::Unreachable(Cause {
            code: Some("ETIMEDOUT"),
            ..Cause::new(self.describe_progress())
        })
    }

    /// Describes what the latest attempt is waiting for, for an error message.
    pub fn describe_progress(&self) -> String {
        if let Some(cause) = self.pending_lookup() {
            return cause.message;
        }
        let status = match *lock(&self.progress) {
            Progress::Credentials => "the credentials provider has not returned",
            Progress::Primary | Progress::Connection(_) => "no connection",
            Progress::Reply if self.settings.tls.is_some() => {
                "it accepts connections, but does not answer over TLS"
            }
            Progress::Reply => "it accepts connections, but does not answer",
        };
        format!("{}: {status}", self.settings.target)
    }

    /// See [`crate::Backend::pending_lookup`].
    pub fn pending_lookup(&self) -> Option<Cause> {
        match (&*lock(&self.progress), &self.settings.target) {
            (Progress::Connection(endpoint), _) => dns::pending_lookup(endpoint),
            (Progress::Primary, Target::Primary(sentinels)) => {
                dns::all_pending(&sentinels.endpoints)
            }
            _ => None,
        }
    }

    /// Whether the latest connection failed with `error`, and none has been opened since.
    pub fn has_failed_with(&self, error: &Error) -> bool {
        lock(&self.last_failure).as_ref().is_some_and(|(_, failure)| failure == error)
    }

    /// Records that an open connection has failed.
    pub fn record_failure(&self, cause: &Cause) {
        self.reachability.set_unreachable(cause);
        *lock(&self.last_failure) = Some((Instant::now(), Error::Unreachable(cause.clone())));
    }

    /// Records that the previous connection stays in use, so that a failed attempt to replace it does not
    /// shorten the next one.
    pub fn record_fallback(&self) {
        diagnostics::debug(|| format!("keeping the idle connection to {}", self.settings.target));
        *lock(&self.last_failure) = None;
    }

    async fn rate_limited<T>(&self, open: impl Future<Output = Result<T>>) -> Result<T> {
        let last_failure = lock(&self.last_failure).as_ref().map(|(at, _)| *at);
        if let Some(at) = last_failure {
            sleep_until(at + MIN_RECONNECT_INTERVAL).await;
        }
        let opened = open.await;
        self.record_attempt(&opened);
        opened
    }

    /// Records the result of an attempt to open the command connection.
    fn record_attempt<T>(&self, opened: &Result<T>) {
        self.record_reachability(opened);
        let failure = opened.as_ref().err();
        *lock(&self.last_failure) = failure.map(|error| (Instant::now(), error.clone()));
    }

    /// Updates the reachability after an attempt. An error reply does not make the server
    /// unreachable.
    fn record_reachability<T>(&self, opened: &Result<T>) {
        match opened {
            Ok(_) => self.reachability.set_reachable(),
            Err(Error::Redis { code, .. } | Error::Credentials { code, .. }) => {
                diagnostics::debug(|| {
                    format!("{} refused the connection: {code}", self.settings.target)
                });
            }
            Err(error) => self.reachability.set_unreachable(error),
        }
    }

    /// Fetches the credentials and runs `open` with the attempt timeout. `connectTimeout` bounds
    /// the total, because a credentials provider may never return. Once the server has accepted a connection, the
    /// total may reach `handshake_limit` instead.
    async fn attempt<T, F: Future<Output = Result<T>>>(
        &self,
        handshake_limit: Duration,
        attempt: &Attempt,
        open: impl Fn(Option<Login>) -> F,
    ) -> Result<T> {
        *lock(&self.progress) = Progress::Credentials;
        let open = &open;
        let opened = self.settings.credentials.connect(|login| async move {
            *lock(&self.progress) = Progress::Primary;
            // Boxed, because each enclosing future would otherwise copy it on the stack.
            let mut opens = Box::pin(open(login));
            loop {
                match timeout(self.settings.attempt_timeout(), &mut opens).await {
                    Ok(opened) => return opened,
                    Err(_) if attempt.is_accepted.load(Ordering::Relaxed) => {}
                    Err(_) => return Err(self.timeout_error()),
                }
            }
        });
        let (mut opened, started) = (pin!(opened), Instant::now());
        let mut result = timeout(self.settings.connect_timeout, &mut opened).await;
        if result.is_err() && attempt.is_accepted.load(Ordering::Relaxed) {
            result = timeout_at(started + handshake_limit, opened).await;
        }
        result.unwrap_or_else(|_| Err(self.timeout_error()))
    }
}

#[cfg(test)]
mod tests;
