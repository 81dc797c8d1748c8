//! DNS resolution, with a short-lived cache as a fallback for slow lookups.
//!
//! Every connection resolves the name again, because it may point to another server right after a
//! failover. But if the first name server is down, a lookup takes five seconds, which exceeds the
//! timeout of a connection attempt. So after one second, a connection uses the result of any recent
//! or concurrent lookup. That result may be stale.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, Weak};
use std::time::{Duration, Instant};

use dns_lookup::{AddrFamily, AddrInfoHints, SockType, getaddrinfo};
use tokio::select;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::backend::redis::settings::{Endpoint, Family};
use crate::error::Cause;
use crate::task::{self, lock};

/// How long a lookup may take before the cache is used. By then a second attempt has repeated the
/// query, in case a packet was lost, and the first attempt still has time to connect.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);

/// How long a result is cached. This is longer than any backoff between two attempts.
const CACHE_TTL: Duration = Duration::from_secs(10);

/// A host name, a port, and the only family to look up, if any.
type Name = (String, u16, Option<Family>);

/// The result of a lookup.
struct Lookup {
    addresses: Vec<SocketAddr>,
    started: Instant,
    ended: Instant,
}

/// For each name, the result of the most recently started lookup.
type Cache = HashMap<Name, Lookup>;

static CACHE: LazyLock<watch::Sender<Cache>> = LazyLock::new(watch::Sender::default);

/// The names that are being looked up. Each lookup's thread keeps its entry alive.
static PENDING: Mutex<Vec<Weak<Name>>> = Mutex::new(Vec::new());

/// Resolves `host` to the addresses of `family`, or of both families. An IP address is returned whatever
/// its family, as in Node.
pub async fn resolve(host: &str, port: u16, family: Option<Family>) -> io::Result<Vec<SocketAddr>> {
    match host.parse::<IpAddr>() {
        Ok(address) => Ok(vec![SocketAddr::new(address, port)]),
        Err(_) => resolve_with((host.into(), port, family), query_system).await,
    }
}

/// The cause of a timeout, if `endpoint` has no known address because its lookup has not finished.
pub fn pending_lookup(endpoint: &Endpoint) -> Option<Cause> {
    let Endpoint::Tcp { host, port, .. } = endpoint else { return None };
    let matches = |name: &Name| (&name.0, &name.1) == (host, port);
    let is_pending = lock(&PENDING).iter().filter_map(Weak::upgrade).any(|name| matches(&name));
    let is_known = CACHE.borrow().iter().any(|(name, lookup)| matches(name) && lookup.is_fresh());
    let message = || format!("{endpoint}: the DNS lookup has not finished; check the name server");
    (is_pending && !is_known).then(|| Cause { code: Some("ETIMEDOUT"), ..Cause::new(message()) })
}

/// Like [`pending_lookup`], for `endpoints` of which any one would do. Otherwise it would hide why the
/// others fail.
pub fn all_pending(endpoints: &[Endpoint]) -> Option<Cause> {
    endpoints.iter().map(pending_lookup).reduce(|first, next| next.and(first))?
}

/// Calls the system's resolver. Unlike Node, it passes no flags: with glibc, `AI_ADDRCONFIG` would hide `::1`
/// on a host without another IPv6 address. On macOS, no flags mean `AI_DEFAULT`, which includes
/// `AI_ADDRCONFIG`, and maps the IPv4 addresses of a name that has no IPv6 address.
fn query_system((host, port, family): &Name) -> io::Result<Vec<SocketAddr>> {
    let family = match family {
        // The standard library also makes an old glibc read `resolv.conf` again after a failure.
        None => return Ok((host.as_str(), *port).to_socket_addrs()?.collect()),
        Some(Family::V4) => AddrFamily::Inet,
        Some(Family::V6) => AddrFamily::Inet6,
    };
    let hints = AddrInfoHints {
        address: family.into(),
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    let found = getaddrinfo(Some(host), Some(&port.to_string()), Some(hints))?;
    found.map(|info| Ok(info?.sockaddr)).collect()
}

async fn resolve_with(
    name: Name,
    resolve: impl FnOnce(&Name) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let (query, started) = (Arc::new(name.clone()), Instant::now());
    {
        let mut pending = lock(&PENDING);
        pending.retain(|name| name.strong_count() > 0);
        pending.push(Arc::downgrade(&query));
    }
    let own = task::on_thread("names", move || {
        let addresses = resolve(&query)?;
        store(
            Name::clone(&query),
            Lookup { addresses: addresses.clone(), started, ended: Instant::now() },
        );
        Ok(addresses)
    });
    let is_cached = |cache: &Cache| cache.get(&name).is_some_and(Lookup::is_fresh);
    let cached = async {
        sleep(SLOW_LOOKUP).await;
        CACHE.subscribe().wait_for(is_cached).await.map(|cache| cache[&name].addresses.clone())
    };
    select! {
        biased;
        own = own => own?,
        Ok(addresses) = cached => Ok(addresses),
    }
}

fn store(name: Name, lookup: Lookup) {
    CACHE.send_modify(|cache| {
        cache.retain(|_, other| other.is_fresh());
        if cache.get(&name).is_none_or(|other| other.started < lookup.started) {
            cache.insert(name, lookup);
        }
    });
}

impl Lookup {
    fn is_fresh(&self) -> bool {
        self.ended.elapsed() < CACHE_TTL
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures_util::FutureExt;

    use super::*;

    /// Resolves `host` with a fake resolver that returns `port` after `delay`. Returns the port of
    /// the result.
    async fn resolve_slowly(host: &str, delay: Duration, port: u16) -> u16 {
        let resolve = move |_: &Name| {
            thread::sleep(delay);
            Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))])
        };
        resolve_with((host.into(), 0, None), resolve).await.unwrap()[0].port()
    }

    #[tokio::test]
    async fn the_result_of_an_abandoned_lookup_serves_later_attempts() {
        assert_eq!(resolve_slowly("slow", SLOW_LOOKUP + SLOW_LOOKUP / 2, 1).now_or_never(), None);
        assert_eq!(resolve_slowly("other", Duration::ZERO, 2).await, 2);

        assert_eq!(resolve_slowly("slow", CACHE_TTL, 3).await, 1);
        assert_eq!(resolve_slowly("slow", CACHE_TTL, 4).await, 1);
    }

    #[tokio::test]
    async fn a_fast_lookup_takes_precedence_over_the_cache() {
        resolve_slowly("moves", SLOW_LOOKUP + SLOW_LOOKUP / 2, 1).await;

        assert_eq!(resolve_slowly("moves", Duration::ZERO, 2).await, 2);
    }

    #[tokio::test]
    async fn a_delayed_lookup_does_not_overwrite_a_newer_result() {
        let (started, addresses) = (Instant::now(), vec![SocketAddr::from(([127, 0, 0, 1], 1))]);
        resolve_slowly("moved", Duration::ZERO, 2).await;

        store(("moved".into(), 0, None), Lookup { addresses, started, ended: Instant::now() });

        assert_eq!(resolve_slowly("moved", CACHE_TTL, 3).await, 2);
    }
}
