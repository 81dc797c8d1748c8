//! The addresses of a host.
//!
//! **Each connection looks the name up anew**: after a failover, it may lead to another server at once. But where the
//! first name server is down, that takes five seconds, which is longer than an attempt to connect may take. So after
//! a second, a connection takes what another look-up has found lately, or finds from then on. That may be out of date.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio::select;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::task;

/// A look-up that takes this long is slow. By then another attempt has asked again, in case one question was lost; and the
/// first still has time to connect.
const SLOW: Duration = Duration::from_secs(1);

/// For how long what one has found counts: longer than any pause between two attempts.
const KEPT: Duration = Duration::from_secs(10);

/// A host, and a port there.
type Name = (String, u16);

/// What a look-up has found.
struct Found {
    addresses: Vec<SocketAddr>,
    began: Instant,
    ended: Instant,
}

/// For each name, of the look-up that began last.
type Latest = HashMap<Name, Found>;

static LATEST: LazyLock<watch::Sender<Latest>> = LazyLock::new(watch::Sender::default);

/// The addresses of `host`.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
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
    let (asked, began) = (name.clone(), Instant::now());
    let own = task::on_thread("names", move || {
        let addresses = resolve(&asked)?;
        note(asked, Found { addresses: addresses.clone(), began, ended: Instant::now() });
        Ok(addresses)
    });
    let has_it = |latest: &Latest| latest.get(&name).is_some_and(Found::counts);
    let of_another = async {
        sleep(SLOW).await;
        LATEST.subscribe().wait_for(has_it).await.map(|latest| latest[&name].addresses.clone())
    };
    select! {
        biased;
        own = own => own?,
        Ok(addresses) = of_another => Ok(addresses),
    }
}

fn note(name: Name, found: Found) {
    LATEST.send_modify(|latest| {
        latest.retain(|_, other| other.counts());
        if latest.get(&name).is_none_or(|other| other.began < found.began) {
            latest.insert(name, found);
        }
    });
}

impl Found {
    fn counts(&self) -> bool {
        self.ended.elapsed() < KEPT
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
        assert_eq!(finds("slow", SLOW + SLOW / 2, 1).now_or_never(), None);
        assert_eq!(finds("other", Duration::ZERO, 2).await, 2);

        assert_eq!(finds("slow", KEPT, 3).await, 1);
        assert_eq!(finds("slow", KEPT, 4).await, 1);
    }

    #[tokio::test]
    async fn nothing_that_is_remembered_goes_before_a_look_up_that_is_quick() {
        finds("moves", SLOW + SLOW / 2, 1).await;

        assert_eq!(finds("moves", Duration::ZERO, 2).await, 2);
    }

    #[tokio::test]
    async fn a_look_up_that_ends_late_does_not_lead_back_to_where_the_host_was() {
        let (began, addresses) = (Instant::now(), vec![SocketAddr::from(([127, 0, 0, 1], 1))]);
        finds("moved", Duration::ZERO, 2).await;

        note(("moved".into(), 0), Found { addresses, began, ended: Instant::now() });

        assert_eq!(finds("moved", KEPT, 3).await, 2);
    }
}
