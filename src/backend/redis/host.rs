//! The addresses of a host.
//!
//! **Whichever look-up of a host ends first serves all who wait for one.** Where the first name server is down, each
//! takes five seconds, which is longer than an attempt to connect may take. So the next attempt gets what was found for
//! the one before. It also asks for itself: a single question may have been lost.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;

use tokio::select;
use tokio::sync::broadcast::{self, error::RecvError};

use crate::task;

/// A host, and a port there.
type Name = (String, u16);

/// Tells of each look-up that succeeds. Who misses one still has its own.
static FOUND: LazyLock<broadcast::Sender<(Name, Vec<SocketAddr>)>> =
    LazyLock::new(|| broadcast::Sender::new(64));

/// The addresses of `host`.
pub async fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match host.parse::<IpAddr>() {
        Ok(address) => Ok(vec![SocketAddr::new(address, port)]),
        Err(_) => {
            look_up_by((host.into(), port), |name| Ok(name.to_socket_addrs()?.collect())).await
        }
    }
}

async fn look_up_by(
    name: Name,
    resolve: impl FnOnce(&Name) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let (mut found, asked) = (FOUND.subscribe(), name.clone());
    let own = task::on_thread("names", move || {
        let addresses = resolve(&asked)?;
        // Nobody may wait for them any more.
        let _ = FOUND.send((asked, addresses.clone()));
        Ok(addresses)
    });
    let any = async {
        loop {
            match found.recv().await {
                Ok((other, addresses)) if other == name => return Some(addresses),
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    };
    select! {
        own = own => own?,
        Some(addresses) = any => Ok(addresses),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::time::timeout;

    use super::*;

    /// A look-up of `host` that finds what the test sends it.
    fn slow(
        host: &str,
    ) -> (mpsc::Sender<SocketAddr>, impl Future<Output = io::Result<Vec<SocketAddr>>>) {
        let (finds, found) = mpsc::channel();
        (finds, look_up_by((host.into(), 1), move |_| Ok(found.recv().into_iter().collect())))
    }

    #[tokio::test]
    async fn what_is_found_for_an_attempt_that_has_given_up_serves_the_next_for_the_same_host() {
        let [right, wrong] = [1, 2].map(|last| SocketAddr::from(([127, 0, 0, last], 1)));
        let ((first, given_up), (_second, next)) = (slow("slow"), slow("slow"));
        let (other, elsewhere) = slow("other");
        let mut next = pin!(next);
        assert!(given_up.now_or_never().is_none() && (&mut next).now_or_never().is_none());

        other.send(wrong).unwrap();
        elsewhere.await.unwrap();
        first.send(right).unwrap();

        assert_eq!(timeout(Duration::from_secs(5), next).await.unwrap().unwrap(), [right]);
    }
}
