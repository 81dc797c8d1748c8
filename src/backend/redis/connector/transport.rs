//! How a server is reached: over TCP, a unix socket, or TLS over TCP.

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

use super::socket::{Plain, unreachable};
use super::stream::Stream;
use super::tls_detection;
use crate::backend::redis::handshake::credentials::{Provider, Shown};
use crate::backend::redis::settings::Endpoint;
use crate::backend::redis::tls;
use crate::backend::redis::tls::{Identity, TlsSettings, authorities};
use crate::error::{Cause, Error, Result};
use crate::task;
use crate::task::lock;

/// How often a server that hangs up on us is asked whether it speaks TLS.
const BETWEEN_QUESTIONS: Duration = Duration::from_secs(1);

/// How we speak to servers: encrypted or not.
#[derive(Debug, Clone)]
pub struct Transport {
    encryption: Option<Encryption>,
    /// The name of the option that decides it.
    option: &'static str,
    /// Who has understood us. With anybody else, the settings may be wrong.
    met: Arc<Mutex<HashMap<Endpoint, Met>>>,
}

/// What is known of a server's way to speak.
#[derive(Debug)]
enum Met {
    /// It has understood us.
    Understands,
    /// It was asked then whether it speaks TLS.
    Asked(Instant),
}

/// What encrypts a stream.
#[derive(Debug, Clone)]
struct Encryption {
    config: Arc<ClientConfig>,
    identity: Arc<Identity>,
    servername: Option<String>,
    judge: Option<Provider>,
}

impl Transport {
    /// As `settings` ask for, which come from this option; an error names the part that cannot be
    /// used.
    pub fn new(settings: Option<&TlsSettings>, option: &'static str) -> Result<Self> {
        let encryption = settings.map(|settings| {
            let (config, identity) = settings.client_config()?;
            let servername = settings.servername.clone();
            let judge = settings.judge.clone();
            Ok(Encryption { config: Arc::new(config), identity, servername, judge })
        });
        Ok(Transport { encryption: encryption.transpose()?, option, met: Arc::default() })
    }

    /// Opens the stream to `endpoint`.
    pub async fn open(&self, endpoint: &Endpoint) -> Result<Box<dyn Stream>> {
        self.encrypt(endpoint, Plain::open(endpoint).await?).await
    }

    /// Encrypts the stream to `endpoint`, if it has to be encrypted.
    pub async fn encrypt(&self, endpoint: &Endpoint, plain: Plain) -> Result<Box<dyn Stream>> {
        let (stream, encryption) = match (plain, &self.encryption) {
            (Plain::Tcp(stream), Some(encryption)) => (stream, encryption),
            (Plain::Tcp(stream), None) => return Ok(Box::new(stream)),
            #[cfg(unix)]
            (Plain::Unix(stream), _) => return Ok(Box::new(stream)),
        };
        let shaken = encryption.shake(endpoint, stream)?;
        let is_understood = self.is_understood_by(endpoint);
        let opened = select! {
            opened = shaken => opened,
            // A Redis that expects no encryption takes the first message for half a command, and
            // waits.
            () = tls_detection::detect_plaintext(endpoint), if !is_understood => {
                return Err(self.not_encrypted(endpoint));
            }
        };
        let error = match opened {
            Ok(stream) => {
                encryption.judge(endpoint, &stream).await?;
                return Ok(Box::new(stream));
            }
            Err(error) => error,
        };
        // What TLS itself refused is final; what the network broke is not.
        Err(match refusal(&error) {
            // It has spoken TLS before. It may say in plain text that it is full, or be a proxy that lacks a route just now.
            Some(
                rustls::Error::InvalidMessage(_)
                | rustls::Error::AlertReceived(AlertDescription::UnrecognisedName),
            ) if is_understood => unreachable(endpoint)(error),
            Some(rustls::Error::InvalidMessage(_)) => self.not_encrypted(endpoint),
            Some(refusal) if tls::is_premature(refusal) => {
                task::on_thread("authorities", authorities::read_platform)
                    .await
                    .map_err(unreachable(endpoint))?;
                return Box::pin(self.open(endpoint)).await;
            }
            Some(refusal) => {
                let reason = tls::reason(refusal, encryption.identity.is_missing());
                refused(format!("{endpoint}: {reason}"), refusal)
            }
            None if self.is_worth_a_question(endpoint)
                && tls_detection::is_plaintext_only(endpoint).await =>
            {
                self.not_encrypted(endpoint)
            }
            None => unreachable(endpoint)(io::Error::new(error.kind(), error.to_string())),
        })
    }

    fn is_understood_by(&self, endpoint: &Endpoint) -> bool {
        matches!(lock(&self.met).get(endpoint), Some(Met::Understands))
    }

    fn not_encrypted(&self, endpoint: &Endpoint) -> Error {
        Error::TlsRejected(Cause::new(format!(
            "{endpoint} does not use TLS: use redis:// instead of rediss://, or remove the option `{}`",
            self.option
        )))
    }

    /// Whether a server that hung up never understood us, and was not asked lately whether it speaks TLS. Each
    /// question takes a connection, and the server may be down for long.
    fn is_worth_a_question(&self, endpoint: &Endpoint) -> bool {
        let mut met = lock(&self.met);
        let is_due = match met.get(endpoint) {
            Some(Met::Understands) => false,
            Some(Met::Asked(at)) => at.elapsed() >= BETWEEN_QUESTIONS,
            None => true,
        };
        if is_due {
            met.insert(endpoint.clone(), Met::Asked(Instant::now()));
        }
        is_due
    }

    /// Waits for `greeting`, the first that is said to `endpoint`. If the server hangs up on that because it
    /// expects encryption, the error says so.
    pub async fn handshake<T>(
        &self,
        endpoint: &Endpoint,
        greeting: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let greeted = greeting.await;
        if matches!(greeted, Ok(_) | Err(Error::Redis { .. })) && !self.is_understood_by(endpoint) {
            lock(&self.met).insert(endpoint.clone(), Met::Understands);
        }
        match greeted {
            Err(Error::Unreachable(_))
                if self.encryption.is_none()
                    && self.is_worth_a_question(endpoint)
                    && tls_detection::is_tls_only(endpoint).await =>
            {
                Err(Error::TlsRequired(Cause::new(format!(
                    "{endpoint} requires TLS: use a rediss:// URL, or set the option `{}`",
                    self.option
                ))))
            }
            // A proxy may lose its route for a moment, and answer by itself.
            Err(Error::NotRedis(cause)) if self.is_understood_by(endpoint) => {
                Err(of_server(endpoint, Error::Unreachable(cause)))
            }
            greeted => greeted.map_err(|error| of_server(endpoint, error)),
        }
    }
}

/// The same error, which names the server.
fn of_server(endpoint: &Endpoint, error: Error) -> Error {
    let name = endpoint.to_string();
    let named = |cause: Cause| match cause.message.starts_with(&name) {
        true => cause,
        false => Cause { message: format!("{name}: {}", cause.message), ..cause },
    };
    match error {
        Error::Unreachable(cause) => Error::Unreachable(named(cause)),
        // With TLS 1.3, a server says only now that it does not accept our certificate.
        Error::TlsRejected(cause) => Error::TlsRejected(named(cause)),
        Error::NotRedis(cause) => Error::NotRedis(named(cause)),
        error => error,
    }
}

impl Encryption {
    /// The name that the server has to prove.
    fn name<'n>(&'n self, endpoint: &'n Endpoint) -> &'n str {
        let host = match endpoint {
            Endpoint::Tcp { host, .. } => host,
            Endpoint::Unix(_) => "",
        };
        self.servername.as_deref().unwrap_or(host)
    }

    /// Asks the program, if it wants to be asked, whether the certificate is that of the server.
    async fn judge(&self, endpoint: &Endpoint, stream: &TlsStream<TcpStream>) -> Result<()> {
        let shown = stream.get_ref().1.peer_certificates();
        let (Some(judge), Some(certificates)) = (&self.judge, shown) else { return Ok(()) };
        let host = self.name(endpoint).to_owned();
        let certificates = certificates.iter().flat_map(|one| one.to_vec()).collect();
        let judged = judge.0.call(Some(Shown { host, certificates })).await;
        judged.map(drop).map_err(|error| match error {
            Error::Unreachable(cause) => {
                Error::Untrusted(Cause::new(format!("{endpoint}: {}", cause.message)))
            }
            error => error,
        })
    }

    fn shake(&self, endpoint: &Endpoint, stream: TcpStream) -> Result<Connect<TcpStream>> {
        let name = self.name(endpoint);
        // Not quoted: whoever mixes up options may have a secret there.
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

/// The error when an open stream fails. With TLS 1.3, a server says only at that point that it does
/// not accept our certificate.
pub fn io_error(error: &io::Error) -> Error {
    match refusal(error) {
        Some(refusal) => refused(tls::reason(refusal, false), refusal),
        None => Error::Unreachable(Cause::from(error)),
    }
}

fn refusal(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref().and_then(|inner| inner.downcast_ref())
}

fn refused(message: String, refusal: &rustls::Error) -> Error {
    let cause = Cause::new(message);
    match refusal {
        // This says nothing of us, and may have passed a moment later.
        rustls::Error::AlertReceived(AlertDescription::InternalError) => Error::Unreachable(cause),
        rustls::Error::AlertReceived(_) => Error::TlsRejected(cause),
        _ => Error::Untrusted(cause),
    }
}
