//! The transport to a server: TCP, a unix socket, or TLS over TCP.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig};
use tokio::net::TcpStream;
use tokio::select;
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{Connect, TlsConnector};

use super::io_error::{from_tls_error, tls_error};
use super::socket::{Socket, unreachable};
use super::stream::Stream;
use super::tls_detection;
use crate::backend::redis::handshake::provider::{PeerCertificate, Provider};
use crate::backend::redis::settings::Endpoint;
use crate::backend::redis::tls;
use crate::backend::redis::tls::{Identity, TlsSettings, authorities};
use crate::error::{Cause, Error, Result};
use crate::task;
use crate::task::lock;

/// The minimum time between two probes for a TLS mismatch on one server.
const TLS_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A TLS handshake that succeeds after this long shows that the server is slow rather than stuck.
const SLOW_HANDSHAKE: Duration = Duration::from_secs(1);

/// How long a slow handshake is remembered.
const SLOW_HANDSHAKE_MEMORY: Duration = Duration::from_secs(30);

/// The backoff after a slow handshake, as a multiple of its duration. The commands that follow it
/// need several round trips, each of which may be as slow.
const BACKOFF_FACTOR: u32 = 5;

/// Opens plaintext or TLS streams, and diagnoses a mismatch between the two.
#[derive(Debug, Clone)]
pub struct Transport {
    encryption: Option<TlsContext>,
    /// The name of the option that enables TLS, for error messages.
    option: &'static str,
    /// The protocol state of each server. Until it is confirmed, the TLS setting may be wrong.
    protocols: Arc<Mutex<HashMap<Endpoint, ProtocolState>>>,
    /// When the latest TLS handshake ended and how long it took, if it was slow.
    slow_handshake: Arc<Mutex<Option<(Instant, Duration)>>>,
}

/// Whether a server is known to use the configured protocol, TLS or plaintext.
#[derive(Debug)]
enum ProtocolState {
    /// A handshake has received a Redis reply.
    Confirmed,
    /// The server was last probed for a TLS mismatch at this time.
    Probed(Instant),
}

/// The TLS configuration of a transport.
#[derive(Debug, Clone)]
struct TlsContext {
    config: Arc<ClientConfig>,
    identity: Arc<Identity>,
    servername: Option<String>,
    identity_check: Option<Provider>,
}

impl Transport {
    /// Creates a transport that uses TLS if there are `settings`, which come from `option`. An
    /// error names the invalid setting.
    pub fn new(settings: Option<&TlsSettings>, option: &'static str) -> Result<Self> {
        let encryption = settings.map(|settings| {
            let (config, identity) = settings.client_config()?;
            let servername = settings.servername.clone();
            let identity_check = settings.verify_identity.clone();
            Ok(TlsContext { config: Arc::new(config), identity, servername, identity_check })
        });
        let (protocols, slow_handshake) = Default::default();
        Ok(Transport { encryption: encryption.transpose()?, option, protocols, slow_handshake })
    }

    /// How long the latest TLS handshake of this transport or a clone took, if it was recent and slow.
    pub fn slow_handshake(&self) -> Option<Duration> {
        let (at, took) = (*lock(&self.slow_handshake))?;
        (at.elapsed() < SLOW_HANDSHAKE_MEMORY).then_some(took)
    }

    /// For how long to avoid a handshake that may be needless. Zero unless handshakes are slow.
    pub fn handshake_backoff(&self) -> Duration {
        BACKOFF_FACTOR * self.slow_handshake().unwrap_or_default()
    }

    /// Records a successful TLS handshake that `took` this long.
    pub fn record_handshake(&self, took: Duration) {
        *lock(&self.slow_handshake) = (took >= SLOW_HANDSHAKE).then(|| (Instant::now(), took));
    }

    /// Opens a stream to `endpoint`.
    pub async fn open(&self, endpoint: &Endpoint) -> Result<Box<dyn Stream>> {
        self.encrypt(endpoint, Socket::open(endpoint).await?).await
    }

    /// Performs the TLS handshake on `socket` if TLS is enabled.
    pub async fn encrypt(&self, endpoint: &Endpoint, socket: Socket) -> Result<Box<dyn Stream>> {
        let (stream, encryption) = match (socket, &self.encryption) {
            (Socket::Tcp(stream), Some(encryption)) => (stream, encryption),
            (Socket::Tcp(stream), None) => return Ok(Box::new(stream)),
            #[cfg(unix)]
            (Socket::Unix(stream), _) => return Ok(Box::new(stream)),
        };
        let (handshake, started) = (encryption.connect(endpoint, stream)?, Instant::now());
        let is_confirmed = self.is_protocol_confirmed(endpoint);
        let opened = select! {
            opened = handshake => opened,
            // A plaintext Redis takes the ClientHello for an incomplete command, and waits.
            () = tls_detection::detect_plaintext(endpoint), if !is_confirmed => {
                return Err(self.tls_not_supported(endpoint));
            }
        };
        let error = match opened {
            Ok(stream) => {
                self.record_handshake(started.elapsed());
                encryption.check_server_identity(endpoint, &stream).await?;
                return Ok(Box::new(stream));
            }
            Err(error) => error,
        };
        // A TLS error is permanent, whereas a network error is transient.
        Err(match tls_error(&error) {
            // This server has used TLS before. It may be reporting `maxclients` in plaintext, or be
            // a proxy that temporarily has no route.
            Some(
                rustls::Error::InvalidMessage(_)
                | rustls::Error::AlertReceived(AlertDescription::UnrecognisedName),
            ) if is_confirmed => unreachable(endpoint)(error),
            Some(rustls::Error::InvalidMessage(_)) => self.tls_not_supported(endpoint),
            Some(tls_error) if tls::needs_platform_store(tls_error) => {
                task::on_thread("authorities", authorities::read_platform)
                    .await
                    .map_err(unreachable(endpoint))?;
                return Box::pin(self.open(endpoint)).await;
            }
            Some(tls_error) => {
                let reason = tls::reason(tls_error, encryption.identity.is_missing());
                from_tls_error(format!("{endpoint}: {reason}"), tls_error)
            }
            None if self.take_due_probe(endpoint)
                && tls_detection::is_plaintext_only(endpoint).await =>
            {
                self.tls_not_supported(endpoint)
            }
            None => unreachable(endpoint)(io::Error::new(error.kind(), error.to_string())),
        })
    }

    fn is_protocol_confirmed(&self, endpoint: &Endpoint) -> bool {
        matches!(lock(&self.protocols).get(endpoint), Some(ProtocolState::Confirmed))
    }

    fn tls_not_supported(&self, endpoint: &Endpoint) -> Error {
        Error::TlsRejected(Cause::new(format!(
            "{endpoint} does not use TLS: use redis:// instead of rediss://, or remove the option `{}`",
            self.option
        )))
    }

    /// Whether to probe a server that closed the connection for a TLS mismatch: its protocol is
    /// unconfirmed, and it was not probed recently. Each probe costs a connection, and the server
    /// may be down for a long time.
    fn take_due_probe(&self, endpoint: &Endpoint) -> bool {
        let mut protocols = lock(&self.protocols);
        let is_due = match protocols.get(endpoint) {
            Some(ProtocolState::Confirmed) => false,
            Some(ProtocolState::Probed(at)) => at.elapsed() >= TLS_PROBE_INTERVAL,
            None => true,
        };
        if is_due {
            protocols.insert(endpoint.clone(), ProtocolState::Probed(Instant::now()));
        }
        is_due
    }

    /// Awaits `exchange`, the first commands on a connection to `endpoint`. If the server closes
    /// the connection because it requires TLS, the error says so.
    pub async fn handshake<T>(
        &self,
        endpoint: &Endpoint,
        exchange: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let result = exchange.await;
        if matches!(result, Ok(_) | Err(Error::Redis { .. }))
            && !self.is_protocol_confirmed(endpoint)
        {
            lock(&self.protocols).insert(endpoint.clone(), ProtocolState::Confirmed);
        }
        match result {
            Err(Error::Unreachable(_))
                if self.encryption.is_none()
                    && self.take_due_probe(endpoint)
                    && tls_detection::is_tls_only(endpoint).await =>
            {
                Err(Error::TlsRequired(Cause::new(format!(
                    "{endpoint} requires TLS: use a rediss:// URL, or set the option `{}`",
                    self.option
                ))))
            }
            // A proxy that briefly loses its route may send an error in its own protocol.
            Err(Error::NotRedis(cause)) if self.is_protocol_confirmed(endpoint) => {
                Err(with_address(endpoint, Error::Unreachable(cause)))
            }
            result => result.map_err(|error| with_address(endpoint, error)),
        }
    }
}

/// Adds the server's address to the message of `error`.
fn with_address(endpoint: &Endpoint, error: Error) -> Error {
    let name = endpoint.to_string();
    let prefixed = |cause: Cause| match cause.message.starts_with(&name) {
        true => cause,
        false => Cause { message: format!("{name}: {}", cause.message), ..cause },
    };
    match error {
        Error::Unreachable(cause) => Error::Unreachable(prefixed(cause)),
        // With TLS 1.3, a server rejects the client certificate only after the TLS handshake.
        Error::TlsRejected(cause) => Error::TlsRejected(prefixed(cause)),
        Error::NotRedis(cause) => Error::NotRedis(prefixed(cause)),
        error => error,
    }
}

impl TlsContext {
    /// The name that the server's certificate must match.
    fn name<'n>(&'n self, endpoint: &'n Endpoint) -> &'n str {
        let host = match endpoint {
            Endpoint::Tcp { host, .. } => host,
            Endpoint::Unix(_) => "",
        };
        self.servername.as_deref().unwrap_or(host)
    }

    /// Calls the application's `checkServerIdentity`, if there is one, with the server's
    /// certificate chain.
    async fn check_server_identity(
        &self,
        endpoint: &Endpoint,
        stream: &TlsStream<TcpStream>,
    ) -> Result<()> {
        let chain = stream.get_ref().1.peer_certificates();
        let (Some(check), Some(certificates)) = (&self.identity_check, chain) else {
            return Ok(());
        };
        let host = self.name(endpoint).to_owned();
        let certificates = certificates.iter().flat_map(|one| one.to_vec()).collect();
        let verdict = check.0.call(Some(PeerCertificate { host, certificates })).await;
        verdict.map(drop).map_err(|error| match error {
            Error::Unreachable(cause) => {
                Error::Untrusted(Cause::new(format!("{endpoint}: {}", cause.message)))
            }
            error => error,
        })
    }

    fn connect(&self, endpoint: &Endpoint, stream: TcpStream) -> Result<Connect<TcpStream>> {
        let name = self.name(endpoint);
        // The error omits the value, which could be a secret passed in the wrong option.
        let name = ServerName::try_from(name.to_owned()).map_err(|_| {
            let expected =
                "the name of one host, without a wildcard, a port, or a last label of digits";
            Error::Settings(format!(
                "Expected the TLS option `servername`, or else `host`, to be {expected}"
            ))
        })?;
        Ok(TlsConnector::from(self.config.clone()).connect(name, stream))
    }
}
