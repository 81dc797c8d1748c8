//! The addresses of a host.
//!
//! **What a slow look-up has found serves others for a moment.** Where the first name server is down, each takes five
//! seconds, which is longer than an attempt to connect may take. So the next attempt gets what was found for the one
//! before. Nothing else is remembered: after a failover, a name may lead to another server at once.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio::select;
use tokio::sync::watch;

use crate::task;

/// A look-up that takes this long is slow.
const SLOW: Duration = Duration::from_secs(1);

/// For how long what it has found counts: longer than any pause between two attempts.
const KEPT: Duration = Duration::from_secs(10);

/// A host, and a port there.
type Name = (String, u16);

/// What slow look-ups have found, and when.
type Found = HashMap<Name, (Vec<SocketAddr>, Instant)>;

static FOUND: LazyLock<watch::Sender<Found>> = LazyLock::new(watch::Sender::default);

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
        let began = Instant::now();
        let addresses = resolve(&asked)?;
        if began.elapsed() >= SLOW {
            FOUND.send_modify(|found| {
                found.retain(|_, (_, at)| at.elapsed() < KEPT);
                found.insert(asked, (addresses.clone(), Instant::now()));
            });
        }
        Ok(addresses)
    });
    let has_it = |found: &Found| found.get(&name).is_some_and(|(_, at)| at.elapsed() < KEPT);
    let of_another = async { found.wait_for(has_it).await.map(|found| found[&name].0.clone()) };
    select! {
        biased;
        Ok(addresses) = of_another => Ok(addresses),
        own = own => own?,
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures_util::FutureExt;

    use super::*;

    /// A look-up of `host` that takes so long, and finds the address with this port.
    async fn finds(host: &str, takes: Duration, port: u16) -> u16 {
        let resolve = move |_: &Name| {
            thread::sleep(takes);
            Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))])
        };
        look_up_by((host.into(), 0), resolve).await.unwrap()[0].port()
    }

    #[tokio::test]
    async fn what_is_found_for_an_attempt_that_has_given_up_serves_the_next_ones_for_that_host() {
        assert_eq!(finds("slow", SLOW, 1).now_or_never(), None);

        assert_eq!(finds("slow", KEPT, 2).await, 1);
        assert_eq!(finds("slow", KEPT, 3).await, 1);
        assert_eq!(finds("other", Duration::ZERO, 4).await, 4);
    }

    #[tokio::test]
    async fn what_is_found_at_once_is_not_remembered() {
        finds("quick", Duration::ZERO, 1).await;

        assert_eq!(finds("quick", Duration::ZERO, 2).await, 2);
    }
}
