//! Detects a TLS mismatch (`redis://` versus `rediss://`), which most servers do not report.
//!
//! A plaintext Redis takes a TLS ClientHello for an incomplete command and waits for the rest. A
//! TLS server closes a plaintext connection without an error. So until a handshake with a server
//! has succeeded, a second connection probes it with the other protocol.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::socket::Socket;
use crate::backend::redis::settings::Endpoint;
use crate::backend::redis::tls::TlsSettings;

/// How long a TLS handshake may take before the plaintext probe starts. It does not start sooner,
/// because some ports accept both protocols.
const DETECTION_DELAY: Duration = Duration::from_secs(1);

/// How long the server may take to reply to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Completes if a server whose TLS handshake hangs turns out to accept plaintext. Otherwise it
/// never completes.
pub async fn detect_plaintext(endpoint: &Endpoint) {
    sleep(DETECTION_DELAY).await;
    if !accepts_plaintext(endpoint).await {
        pending::<()>().await;
    }
}

/// Whether the server accepts plaintext but not TLS.
pub async fn is_plaintext_only(endpoint: &Endpoint) -> bool {
    accepts_plaintext(endpoint).await && !accepts_tls(endpoint).await
}

/// Whether the server accepts TLS but not plaintext.
pub async fn is_tls_only(endpoint: &Endpoint) -> bool {
    accepts_tls(endpoint).await && !accepts_plaintext(endpoint).await
}

/// Whether the server accepts plaintext. Redis replies to any client, if only with an error. `-ERR`
/// does not count, because some servers use it to say that they require TLS.
async fn accepts_plaintext(endpoint: &Endpoint) -> bool {
    let reply = probe(endpoint, b"PING\r\n").await;
    matches!(reply, Some([b'+' | b'-', _])) && reply != Some(*b"-E")
}

/// Whether the server replies to a ClientHello with a TLS record.
async fn accepts_tls(endpoint: &Endpoint) -> bool {
    const ALERT: u8 = 21;
    const HANDSHAKE: u8 = 22;
    let Some(client_hello) = client_hello(endpoint) else { return false };
    matches!(probe(endpoint, &client_hello).await, Some([ALERT | HANDSHAKE, 3]))
}

/// Builds a TLS ClientHello.
fn client_hello(endpoint: &Endpoint) -> Option<Vec<u8>> {
    let Endpoint::Tcp { host, .. } = endpoint else { return None };
    let (config, _) =
        TlsSettings { accept_any: true, ..Default::default() }.client_config().ok()?;
    let name = ServerName::try_from(host.clone()).ok()?;
    let mut client_hello = Vec::new();
    ClientConnection::new(Arc::new(config), name).ok()?.write_tls(&mut client_hello).ok()?;
    Some(client_hello)
}

/// Sends `request` on a new connection and returns the first two bytes of the reply.
async fn probe(endpoint: &Endpoint, request: &[u8]) -> Option<[u8; 2]> {
    let exchange = async {
        let mut start = [0; 2];
        match Socket::open(endpoint).await.ok()? {
            Socket::Tcp(mut stream) => {
                stream.write_all(request).await.ok()?;
                stream.read_exact(&mut start).await.ok()?;
                Some(start)
            }
            #[cfg(unix)]
            Socket::Unix(_) => None,
        }
    };
    timeout(PROBE_TIMEOUT, exchange).await.ok()?
}
