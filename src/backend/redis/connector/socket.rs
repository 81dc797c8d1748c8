//! A stream to a server, over TCP or a unix socket, that nothing encrypts.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use super::{dns, race};
use crate::backend::redis::settings::{Endpoint, Family};
use crate::error::{Cause, Error, Result};

/// If an address has not answered for this long, the next one is tried as well, as Node does: a
/// host may have addresses that cannot be reached from here.
const ALONE: Duration = Duration::from_millis(250);

/// Firewalls and load balancers forget connections on which nothing happens, some after a minute, and
/// then swallow what is sent. This keeps them awake, and ends a connection whose server is gone
/// before the next caller has to find out.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// A stream that is not encrypted.
#[derive(Debug)]
pub enum Plain {
    /// Over the network.
    Tcp(TcpStream),
    /// Within this machine.
    #[cfg(unix)]
    Unix(tokio::net::UnixStream),
}

impl Plain {
    /// Opens the stream to `endpoint`.
    pub async fn open(endpoint: &Endpoint) -> Result<Self> {
        let opened = match endpoint {
            Endpoint::Tcp { host, port, family } => open_tcp(host, *port, *family).await,
            Endpoint::Unix(path) => open_unix(path).await,
        };
        opened.map_err(unreachable(endpoint))
    }
}

async fn open_tcp(host: &str, port: u16, family: Option<Family>) -> io::Result<Plain> {
    let mut addresses = dns::resolve(host, port).await?;
    addresses.retain(|address| is_of(family, address));
    let stream = connect(addresses).await?;
    stream.set_nodelay(true)?;
    // A system that knows no such thing is no reason to do without the connection.
    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
    Ok(Plain::Tcp(stream))
}

/// Connects to the first of `addresses` that lets us.
async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let connected = race::first_success(addresses.into_iter().map(connect_to), ALONE).await;
    connected.map_err(most_telling)
}

async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    unless_itself(TcpStream::connect(address).await?)
}

/// Where nobody listens on a port of this host, the system may give a socket just that port. It would then answer itself,
/// and keep the server from starting.
fn unless_itself(stream: TcpStream) -> io::Result<TcpStream> {
    if stream.local_addr().ok().is_none_or(|own| stream.peer_addr().ok() != Some(own)) {
        return Ok(stream);
    }
    // Or the port would stay taken for a minute.
    SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    Err(io::ErrorKind::ConnectionRefused.into())
}

/// A refusal shows that the host was reached. Another of its addresses may be of a family that cannot be used here.
fn most_telling(failures: Vec<io::Error>) -> io::Error {
    let is_other = |failure: &io::Error| failure.kind() != io::ErrorKind::ConnectionRefused;
    let nowhere = || io::Error::new(io::ErrorKind::NotFound, "the host has no usable address");
    failures.into_iter().min_by_key(is_other).unwrap_or_else(nowhere)
}

#[cfg(unix)]
async fn open_unix(path: &std::path::Path) -> io::Result<Plain> {
    Ok(Plain::Unix(tokio::net::UnixStream::connect(path).await?))
}

#[cfg(not(unix))]
async fn open_unix(_: &std::path::Path) -> io::Result<Plain> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "there are no unix sockets on this platform"))
}

fn is_of(family: Option<Family>, address: &SocketAddr) -> bool {
    match family {
        None => true,
        Some(Family::V4) => address.is_ipv4(),
        Some(Family::V6) => address.is_ipv6(),
    }
}

/// The error when `endpoint` could not be reached.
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
    async fn a_host_is_reached_though_its_first_address_does_not_answer() {
        // Linux ignores whoever connects to a listener that has enough waiting.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(1).unwrap();
        let (silent, mut waiting) = (full.local_addr().unwrap(), Vec::new());
        while let Ok(stream) = timeout(ALONE, TcpStream::connect(silent)).await {
            waiting.push(stream.unwrap());
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();

        let connected = timeout(20 * ALONE, connect(vec![silent, address])).await;

        assert_eq!(connected.unwrap().unwrap().peer_addr().unwrap(), address);
    }

    #[test]
    fn a_refusal_is_told_rather_than_that_another_address_cannot_be_used() {
        use io::ErrorKind::{AddrNotAvailable, ConnectionRefused};

        for kinds in [[ConnectionRefused, AddrNotAvailable], [AddrNotAvailable, ConnectionRefused]]
        {
            assert_eq!(most_telling(kinds.map(io::Error::from).into()).kind(), ConnectionRefused);
        }
    }

    #[tokio::test]
    async fn a_connection_is_kept_awake_while_nothing_happens_on_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();

        let Plain::Tcp(stream) = open_tcp("127.0.0.1", port, None).await.unwrap() else { panic!() };

        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert!(socket.tcp_keepalive_time().unwrap() < Duration::from_secs(60));
    }

    #[tokio::test]
    async fn a_socket_that_has_reached_itself_is_refused_and_leaves_the_port_to_the_server() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();

        let connected = unless_itself(socket.connect(address).await.unwrap());

        assert_eq!(connected.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert!(TcpListener::bind(address).await.is_ok());
    }
}
