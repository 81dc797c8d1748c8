//! Whether a server expects encryption: found out by saying a word to it, because most
//! servers do not tell a client that speaks the wrong way.
//!
//! **A wrong scheme is found out by asking.** Redis waits for the rest of what it takes for a
//! command when it gets the start of a TLS handshake, and hangs up without a word in the opposite
//! case. So as long as a server has not understood us, a second connection says a word the other
//! way.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::socket::Plain;
use crate::backend::redis::settings::Endpoint;
use crate::backend::redis::tls::TlsSettings;

/// If a handshake has taken this long, it may be one that never ends. Not sooner: some ports take both ways to speak.
const UNUSUAL: Duration = Duration::from_secs(1);

/// How long a server may take to answer a word.
const LIMIT: Duration = Duration::from_secs(1);

/// Returns if a server that does not answer a handshake turns out to expect no encryption; never if
/// it does.
pub async fn detect_plaintext(endpoint: &Endpoint) {
    sleep(UNUSUAL).await;
    if !is_plain(endpoint).await {
        pending::<()>().await;
    }
}

/// Whether the server speaks only without encryption.
pub async fn is_plaintext_only(endpoint: &Endpoint) -> bool {
    is_plain(endpoint).await && !is_encrypted(endpoint).await
}

/// Whether the server speaks only with encryption.
pub async fn is_tls_only(endpoint: &Endpoint) -> bool {
    is_encrypted(endpoint).await && !is_plain(endpoint).await
}

/// Whether the server speaks without encryption. Redis answers everybody, if only with an error. But `-ERR` is also how
/// some say that they expect encryption.
async fn is_plain(endpoint: &Endpoint) -> bool {
    let answer = answer(endpoint, b"PING\r\n").await;
    matches!(answer, Some([b'+' | b'-', _])) && answer != Some(*b"-E")
}

/// Whether the server speaks with encryption.
async fn is_encrypted(endpoint: &Endpoint) -> bool {
    const ALERT: u8 = 21;
    const HANDSHAKE: u8 = 22;
    let Some(hello) = hello(endpoint) else { return false };
    matches!(answer(endpoint, &hello).await, Some([ALERT | HANDSHAKE, 3]))
}

/// The first message of TLS.
fn hello(endpoint: &Endpoint) -> Option<Vec<u8>> {
    let Endpoint::Tcp { host, .. } = endpoint else { return None };
    let (config, _) =
        TlsSettings { accept_any: true, ..Default::default() }.client_config().ok()?;
    let name = ServerName::try_from(host.clone()).ok()?;
    let mut hello = Vec::new();
    ClientConnection::new(Arc::new(config), name).ok()?.write_tls(&mut hello).ok()?;
    Some(hello)
}

/// The first two bytes that the server answers to `word`.
async fn answer(endpoint: &Endpoint, word: &[u8]) -> Option<[u8; 2]> {
    let asked = async {
        let mut start = [0; 2];
        match Plain::open(endpoint).await.ok()? {
            Plain::Tcp(mut stream) => {
                stream.write_all(word).await.ok()?;
                stream.read_exact(&mut start).await.ok()?;
                Some(start)
            }
            #[cfg(unix)]
            Plain::Unix(_) => None,
        }
    };
    timeout(LIMIT, asked).await.ok()?
}
