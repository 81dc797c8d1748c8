//! How connections to one server are made, and how often to try.
//!
//! **Nothing is queued while there is no connection.** A step that cannot be sent fails, and the
//! call decides whether to try again. Attempts to connect are at least 50 ms apart, however many
//! callers wait. One may take a quarter of `connectTimeout`, but at least 2 seconds, and so long each step waits
//! for a connection, whenever the attempt began. While a server is silent, steps hear that sooner, so that each call
//! ends in its own time.
//!
//! **Nobody waits for what the network has lost.** If a connection takes long, another one is begun beside it,
//! and the first that is ready is used.
//!
//! **A server that has accepted a connection has more time**, up to `connectTimeout`. With TLS, no other is begun beside
//! it for a while, either: when all processes come back after a failover, each has keys to exchange, and those who begin anew
//! would make the server busier, until nobody gets in.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use redis::{Cmd, Value};
use tokio::select;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use super::client::Client;
use super::command::pending::Pending;
use super::command::script::ScriptOptions;
use super::handshake::eviction;
use super::handshake::server::{Server, Topic};
use super::handshake::{Handshake, Met};
use super::sentinel::primary::{Candidate, FailoverSignal, Primary};
use super::settings::{Endpoint, Login, Settings, Target};
use crate::backend::SharedStr;
use crate::clock::BootInstant;
use crate::error::{Cause, Error, Result};
use crate::task::lock;
use reachability::Reachability;
use socket::Plain;
use transport::Transport;

pub mod dns;
mod queries;
pub mod race;
pub mod reachability;
pub mod socket;
pub mod stream;
pub mod tls_detection;
pub mod transport;

/// The shortest time between two tries to connect, so that a server that is down is not
/// hammered, however many callers wait for it.
const BETWEEN_TRIES: Duration = Duration::from_millis(50);

/// If no connection is accepted after this long, another one is begun: the network may have lost what was sent over
/// the first, and be well again.
const ALONE: Duration = Duration::from_millis(500);

/// A server that has refused to write so lately does so still, if a new connection leads to it.
const LATELY: Duration = Duration::from_secs(10);

/// A connection that was silent for this long is replaced: load balancers forget it after four minutes.
/// Keepalive prevents that, but not while a machine sleeps or a host freezes its programs.
const FORGOTTEN: Duration = Duration::from_secs(200);

/// Makes connections with the same settings.
#[derive(Debug)]
pub struct Connector {
    /// How to connect.
    pub settings: Settings,
    /// Which server to use.
    pub primary: Primary,
    /// Notified when another server has taken over, which may not know all locks that are held; the same for all
    /// servers of a store.
    pub failed_over: Arc<Notify>,
    /// The name under which our waiters queue.
    pub process: SharedStr,
    /// Tells listeners whether the server is reached.
    pub reachability: Reachability,
    transport: Transport,
    server: Mutex<Server>,
    /// When the last connection failed, open or not, and why: a server that one cannot reach, others cannot reach
    /// either.
    failed: Mutex<Option<(Instant, Error)>>,
    /// Locked while somebody finds out whether the server answers.
    probing: tokio::sync::Mutex<()>,
    /// How far it has come since somebody last began to open a connection.
    progress: Mutex<Progress>,
}

/// What an attempt to connect waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The program's function for credentials.
    Credentials,
    /// That the server accepts a connection.
    Connection,
    /// Its answer over a connection that it has accepted.
    Answer,
}

/// A connection for steps.
pub struct Opened {
    /// The connection itself.
    pub client: Client,
    /// Whether the server was a replica at the greeting.
    pub is_replica: bool,
    /// Until when it is of use.
    pub failover: FailoverSignal,
}

impl Connector {
    #[cfg(test)]
    pub fn new(settings: Settings) -> Result<Self> {
        Connector::for_process(crate::id::process(), settings)
    }

    /// Makes connections with `settings` for the process with this name; an error names the setting that cannot be used.
    pub fn for_process(process: SharedStr, settings: Settings) -> Result<Self> {
        let transport = Transport::new(settings.tls.as_ref(), "tls")?;
        let (answer, attempt) = (settings.command_timeout, settings.attempt_timeout());
        let moved = Arc::<Notify>::default();
        let primary = Primary::new(&settings.target, answer, attempt, moved.clone())?;
        Ok(Connector::with(settings, transport, primary, moved, process))
    }

    /// Makes connections to another server, for the same process and with otherwise equal settings.
    pub fn for_endpoint(&self, endpoint: Endpoint) -> Self {
        let target = Target::Server(endpoint.clone());
        let settings = Settings { target, ..self.settings.clone() };
        let primary = Primary::fixed(endpoint);
        let (transport, moved) = (self.transport.clone(), self.failed_over.clone());
        Connector::with(settings, transport, primary, moved, self.process.clone())
    }

    fn with(
        settings: Settings,
        transport: Transport,
        primary: Primary,
        moved: Arc<Notify>,
        process: SharedStr,
    ) -> Self {
        Connector {
            reachability: Reachability::new(settings.target.to_string()),
            server: Mutex::new(Server::at(&settings)),
            settings,
            transport,
            primary,
            failed_over: moved,
            process,
            failed: Mutex::default(),
            probing: tokio::sync::Mutex::default(),
            progress: Mutex::new(Progress::Connection),
        }
    }

    /// What is known of the server.
    pub fn server(&self) -> MutexGuard<'_, Server> {
        lock(&self.server)
    }

    /// How scripts are sent.
    pub fn dialect(&self) -> ScriptOptions<'_> {
        let server = self.server();
        let (queue, met_version_2) = (server.capabilities.has_full_script(), server.has_version_2);
        ScriptOptions {
            has_full_script: queue,
            has_version_2: met_version_2,
            can_publish: server.capabilities.publish_refusal().is_none(),
            uses_eval: false,
            process: &self.process,
        }
    }

    /// When the server last rejected a write, if that was recent and Sentinel cannot name another server.
    pub fn rejected_at(&self) -> Option<BootInstant> {
        self.server()
            .rejected_at
            .filter(|at| !self.primary.uses_sentinel() && BootInstant::now() - *at < LATELY)
    }

    /// Whether a connection that has been `idle` for so long is replaced. It is kept if reconnecting needs a
    /// JavaScript callback, because a renewal could not reconnect while the event loop is blocked.
    pub fn is_idle_too_long(&self, idle: Duration) -> bool {
        idle >= FORGOTTEN && !self.settings.calls_javascript()
    }

    /// What to ask the server together with `steps`.
    pub fn due_checks(&self, steps: &[Pending]) -> Vec<(Topic, Cmd)> {
        self.server().due_checks(&self.process, steps)
    }

    /// Understands the replies to such questions.
    pub fn record_check(&self, topic: Topic, reply: Value) {
        match topic {
            Topic::Info => eviction::check_policy(&reply, &self.settings.target),
            Topic::Version2 => self.server().record_version_2(&reply),
            Topic::Capabilities { is_last } => self.server().probed_again(reply, is_last),
            Topic::Subscribers(subscription) => {
                if reply == Value::Int(0) && self.server().record_no_subscriber(&subscription) {
                    self.primary.suspect_failover();
                }
            }
        }
    }

    /// Opens a connection for steps, which is of use until its server is no longer the primary. `fail` tells those who
    /// have asked at least so long ago why there is none.
    pub async fn open(&self, mut fail: impl FnMut(&Error, Duration)) -> Result<Opened> {
        let mut opening = pin!(self.paced(self.attempt(|login| self.open_as(login))));
        let limit = match &*lock(&self.failed) {
            // It was waited for already, by callers whose time may be over soon.
            Some((_, error)) if error.is_timeout() => self.settings.connect_timeout / 20,
            _ => self.settings.attempt_timeout(),
        };
        loop {
            match timeout(BETWEEN_TRIES, &mut opening).await {
                Ok(Ok(opened)) => return Ok(opened),
                Ok(Err(error)) => {
                    // Who came meanwhile has not waited for that long.
                    fail(&error, if error.is_timeout() { limit } else { Duration::ZERO });
                    return Err(error);
                }
                Err(_) => fail(&self.trouble(), limit),
            }
        }
    }

    async fn open_as(&self, login: Option<Login>) -> Result<Opened> {
        loop {
            let mut found = self.primary.find().await?;
            let greet = || self.greeted(&found, login.as_ref());
            let Some(greeted) = self.unless_replaced(&found, greet).await else { continue };
            let (client, Met { is_replica, is_new_server: is_another }) = greeted?;
            if let Some(is_another) = is_another {
                self.primary.record_handshake(&mut found, is_another);
            }
            if is_another == Some(true) {
                self.failed_over.notify_one();
            }
            // What is sent over a connection that is to end would be lost with it.
            if !found.is_suspected() {
                return Ok(Opened { client, is_replica, failover: self.stays_with(found) });
            }
        }
    }

    /// The first outcome of such attempts. `None`: another server was named, and this one may never answer.
    async fn unless_replaced<F: Future>(
        &self,
        found: &Candidate,
        attempt: impl FnMut() -> F,
    ) -> Option<F::Output> {
        select! {
            outcome = race::hedged(attempt, ALONE, || self.is_busy()) => Some(outcome),
            () = found.replaced() => None,
        }
    }

    /// Notes that the server that was found has said that it is the primary.
    fn stays_with(&self, found: Candidate) -> FailoverSignal {
        self.primary.follow(|| {
            let opener = self.for_endpoint(found.endpoint.clone());
            Arc::new(move |endpoint| {
                let opener = opener.for_endpoint(endpoint);
                Box::pin(async move { opener.query(redis::cmd("ROLE")).await })
            })
        });
        found.confirm()
    }

    /// Connects to the server that was found, and greets it.
    async fn greeted(&self, found: &Candidate, login: Option<&Login>) -> Result<(Client, Met)> {
        let mut client = self.connect(&found.endpoint).await?;
        let greeting = Handshake {
            login,
            database: self.settings.database,
            process: &self.process,
            server: &self.server,
            candidate: found,
            must_be_primary: self.primary.uses_sentinel(),
        };
        let met = self.transport.handshake(&found.endpoint, greeting.perform(&mut client)).await?;
        Ok((client, met))
    }

    /// Connects to the server at `endpoint`.
    async fn connect(&self, endpoint: &Endpoint) -> Result<Client> {
        let plain = Plain::open(endpoint).await?;
        *lock(&self.progress) = Progress::Answer;
        Client::new(self.transport.encrypt(endpoint, plain).await?).await
    }

    /// Why there is no connection, as far as is known while one is being opened.
    fn trouble(&self) -> Error {
        let is_recent = |at: &Instant| at.elapsed() < self.settings.attempt_timeout();
        match &*lock(&self.failed) {
            Some((at, error)) if error.is_transient() && is_recent(at) => error.clone(),
            _ => self.no_connection(),
        }
    }

    /// Whether the server may have much to do for the connection that it has accepted.
    fn is_busy(&self) -> bool {
        self.settings.tls.is_some() && self.has_accepted()
    }

    fn has_accepted(&self) -> bool {
        *lock(&self.progress) == Progress::Answer
    }

    /// The error for an attempt that took too long.
    fn no_connection(&self) -> Error {
        Error::Unreachable(Cause { code: Some("ETIMEDOUT"), message: self.describe_progress() })
    }

    /// What the latest attempt to connect lacks, for people.
    pub fn describe_progress(&self) -> String {
        let what = match *lock(&self.progress) {
            Progress::Credentials => "the function for credentials has not returned any",
            Progress::Connection => "no connection",
            Progress::Answer if self.settings.tls.is_some() => {
                "it accepts connections, but does not answer over TLS"
            }
            Progress::Answer => "it accepts connections, but does not answer",
        };
        format!("{}: {what}", self.settings.target)
    }

    /// Whether the latest connection has failed with this `error`, and none was opened since.
    pub fn has_failed_with(&self, error: &Error) -> bool {
        lock(&self.failed).as_ref().is_some_and(|(_, failure)| failure == error)
    }

    /// Notes that an open connection has failed.
    pub fn record_failure(&self, cause: &Cause) {
        self.reachability.set_unreachable(cause);
        *lock(&self.failed) = Some((Instant::now(), Error::Unreachable(cause.clone())));
    }

    async fn paced<T>(&self, open: impl Future<Output = Result<T>>) -> Result<T> {
        let failed = lock(&self.failed).as_ref().map(|(at, _)| *at);
        if let Some(at) = failed {
            sleep_until(at + BETWEEN_TRIES).await;
        }
        let opened = open.await;
        self.note(&opened);
        let failure = opened.as_ref().err();
        *lock(&self.failed) = failure.map(|error| (Instant::now(), error.clone()));
        opened
    }

    /// A server that refuses us something has been reached all the same.
    fn note<T>(&self, opened: &Result<T>) {
        match opened {
            Ok(_) => self.reachability.set_reachable(),
            Err(Error::Redis { .. } | Error::Credentials { .. }) => {}
            Err(error) => self.reachability.set_unreachable(error),
        }
    }

    /// Gives up once an attempt has taken too long, or a call would not wait any longer: a function for credentials
    /// may never return any.
    async fn attempt<T, F: Future<Output = Result<T>>>(
        &self,
        open: impl FnOnce(Option<Login>) -> F,
    ) -> Result<T> {
        *lock(&self.progress) = Progress::Credentials;
        let credentials = &self.settings.credentials;
        let opened = timeout(self.settings.connect_timeout, async {
            let login = credentials.login().await?;
            *lock(&self.progress) = Progress::Connection;
            let mut opens = pin!(open(login));
            loop {
                match timeout(self.settings.attempt_timeout(), &mut opens).await {
                    Ok(opened) => return opened,
                    Err(_) if self.has_accepted() => {}
                    Err(_) => return Err(self.no_connection()),
                }
            }
        });
        let opened = opened.await.unwrap_or_else(|_| Err(self.no_connection()));
        opened.map_err(|error| credentials.refused(error))
    }
}

#[cfg(test)]
mod tests;
