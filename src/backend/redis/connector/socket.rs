//! Unencrypted TCP and unix sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use super::{dns, race};
use crate::backend::redis::settings::{Endpoint, Family};
use crate::error::{Cause, Error, Result};

/// How long to wait for one address before also trying the next, as Node does ("Happy Eyeballs").
/// Some addresses of a host may be unreachable from here.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// Firewalls and load balancers drop idle connections, some after a minute, and then discard
/// packets silently. Keepalive prevents that, and detects a dead server before the next operation
/// does.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// An unencrypted socket.
#[derive(Debug)]
pub enum Socket {
    /// A TCP socket.
    Tcp(TcpStream),
    /// A unix domain socket.
    #[cfg(unix)]
    Unix(tokio::net::UnixStream),
}

impl Socket {
    /// Connects to `endpoint`.
    pub async fn open(endpoint: &Endpoint) -> Result<Self> {
        let opened = match endpoint {
            Endpoint::Tcp { host, port, family } => open_tcp(host, *port, *family).await,
            Endpoint::Unix(path) => open_unix(path).await,
        };
        opened.map_err(unreachable(endpoint))
    }
}

async fn open_tcp(host: &str, port: u16, family: Option<Family>) -> io::Result<Socket> {
    let stream = match family {
        Some(_) => connect(dns::resolve(host, port, family).await?).await?,
        None => connect_to_any_family(host, port).await?,
    };
    stream.set_nodelay(true)?;
    // The connection is still usable on a platform without these keepalive options.
    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
    Ok(Socket::Tcp(stream))
}

/// Looks up both families, and also IPv4 alone if that fails or is slow: some name servers and firewalls
/// drop or fail queries for IPv6 addresses. The first lookup continues, since the server may have only those.
async fn connect_to_any_family(host: &str, port: u16) -> io::Result<TcpStream> {
    let is_resolved = &AtomicBool::new(false);
    let connect_with = |family| async move {
        if is_resolved.load(Ordering::Relaxed) {
            return Err(None);
        }
        let addresses = dns::resolve(host, port, family).await?;
        is_resolved.store(true, Ordering::Relaxed);
        Ok(connect(addresses).await?)
    };
    let attempts = [None, Some(Family::V4)].map(connect_with);
    let connected = race::first_success(attempts, NEXT_ADDRESS_DELAY).await;
    connected.map_err(|failures| most_relevant(failures.into_iter().flatten().collect()))
}

/// Connects to the first of `addresses` that accepts.
async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let connected =
        race::first_success(addresses.into_iter().map(connect_to), NEXT_ADDRESS_DELAY).await;
    connected.map_err(most_relevant)
}

async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    reject_self_connection(TcpStream::connect(address).await?)
}

/// Rejects a TCP self-connection. If nothing listens on a local port, the kernel may pick that port
/// as the source port. The socket would then receive its own commands, and keep the server from
/// binding the port.
fn reject_self_connection(stream: TcpStream) -> io::Result<TcpStream> {
    if stream.local_addr().ok().is_none_or(|own| stream.peer_addr().ok() != Some(own)) {
        return Ok(stream);
    }
    // Without a reset, the port would stay in `TIME_WAIT` for a minute.
    SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    Err(io::ErrorKind::ConnectionRefused.into())
}

/// Prefers "connection refused", which shows that the host was reached. Its other addresses may
/// belong to an IP family that is unavailable here.
fn most_relevant(failures: Vec<io::Error>) -> io::Error {
    let is_other = |failure: &io::Error| failure.kind() != io::ErrorKind::ConnectionRefused;
    let no_address = || io::Error::new(io::ErrorKind::NotFound, "the host has no usable address");
    failures.into_iter().min_by_key(is_other).unwrap_or_else(no_address)
}

#[cfg(unix)]
async fn open_unix(path: &std::path::Path) -> io::Result<Socket> {
    Ok(Socket::Unix(tokio::net::UnixStream::connect(path).await?))
}

#[cfg(not(unix))]
async fn open_unix(_: &std::path::Path) -> io::Result<Socket> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "there are no unix sockets on this platform"))
}

/// Converts an I/O error into [`Error::Unreachable`] with the address of `endpoint`.
pub fn unreachable(endpoint: &Endpoint) -> impl Fn(io::Error) -> Error + '_ {
    move |error| {
        let cause = Cause::from(&error);
        let message = format!("{endpoint}: {}", cause.message);
        Error::Unreachable(Cause { message, ..cause })
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn the_next_address_is_tried_if_the_first_one_hangs() {
        // Linux drops connection requests to a listener whose backlog is full.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(1).unwrap();
        let (silent, mut waiting) = (full.local_addr().unwrap(), Vec::new());
        while let Ok(stream) = timeout(NEXT_ADDRESS_DELAY, TcpStream::connect(silent)).await {
            waiting.push(stream.unwrap());
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();

        let connected = timeout(20 * NEXT_ADDRESS_DELAY, connect(vec![silent, address])).await;

        assert_eq!(connected.unwrap().unwrap().peer_addr().unwrap(), address);
    }

    #[test]
    fn connection_refused_is_preferred_to_other_errors() {
        use io::ErrorKind::{AddrNotAvailable, ConnectionRefused};

        for kinds in [[ConnectionRefused, AddrNotAvailable], [AddrNotAvailable, ConnectionRefused]]
        {
            assert_eq!(most_relevant(kinds.map(io::Error::from).into()).kind(), ConnectionRefused);
        }
    }

    #[tokio::test]
    async fn tcp_keepalive_is_enabled() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();

        let Socket::Tcp(stream) = open_tcp("127.0.0.1", port, None).await.unwrap() else {
            panic!()
        };

        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert!(socket.tcp_keepalive_time().unwrap() < Duration::from_secs(60));
    }

    #[tokio::test]
    async fn a_self_connection_is_rejected_and_frees_the_port() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();

        let connected = reject_self_connection(socket.connect(address).await.unwrap());

        assert_eq!(connected.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert!(TcpListener::bind(address).await.is_ok());
    }
}
