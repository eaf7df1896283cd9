//! Resolves `cluster.advertise` to the address at which other nodes can reach this node.

use std::{collections::BTreeSet, io, net::SocketAddr, time::Duration};

use outpost_core::machine::net::{can_bind_udp, lookup_host};
use tokio::time::{Instant, sleep, timeout};

/// Interval between lookups until the name first resolves.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between lookups once the name has resolved.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for a DNS lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between warnings about a name that does not resolve.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// How long the name must resolve to a different address before the change is accepted.
const CHANGE_TIME: Duration = Duration::from_secs(60);

async fn look_up(name: &str) -> io::Result<BTreeSet<SocketAddr>> {
    let found = timeout(LOOKUP_TIMEOUT, lookup_host(name)).await.map_err(|_| io::ErrorKind::TimedOut)??;
    Ok(found.collect())
}

/// Resolves `name`, given as `HOST:PORT`, retrying until the lookup succeeds.
///
/// If there are several addresses, this prefers non-loopback addresses, and then those in the same address family as
/// `listen`.
pub async fn resolve(name: &str, listen: SocketAddr) -> SocketAddr {
    let mut reported = None;
    loop {
        let problem = match look_up(name).await {
            Ok(found) => {
                let first = found.into_iter().min_by_key(|address| {
                    (address.ip().is_loopback(), address.is_ipv4() != listen.is_ipv4(), *address)
                });
                if let Some(address) = first {
                    return address;
                }
                "no addresses found".to_owned()
            }
            Err(error) => error.to_string(),
        };
        if reported.is_none_or(|reported: Instant| reported.elapsed() >= REPORT_INTERVAL) {
            tracing::warn!(name, problem, "failed to resolve `cluster.advertise`; retrying");
            reported = Some(Instant::now());
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Waits until `name` no longer resolves to `address`, and returns one of its new addresses. The change must persist
/// for a full minute.
///
/// As long as `address` is still assigned to this machine, the DNS record is assumed to be wrong and is ignored.
pub async fn moved(name: &str, address: SocketAddr) -> SocketAddr {
    let mut elsewhere: Option<Instant> = None;
    loop {
        sleep(REFRESH_INTERVAL).await;
        match look_up(name).await {
            Ok(found) if !found.is_empty() && !found.contains(&address) => {
                let since = *elsewhere.get_or_insert_with(Instant::now);
                // Binding succeeds only if the old IP address is still assigned to this machine.
                if since.elapsed() >= CHANGE_TIME && !can_bind_udp(SocketAddr::new(address.ip(), 0)).await {
                    return found.into_iter().next().unwrap_or(address);
                }
            }
            _ => elsewhere = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn address_and_host_name_are_resolved() {
        let listen = "0.0.0.0:7002".parse().unwrap();
        assert_eq!(resolve("10.0.0.5:7002", listen).await, "10.0.0.5:7002".parse().unwrap());
        assert_eq!(resolve("localhost:7002", listen).await, "127.0.0.1:7002".parse().unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn address_change_is_detected_after_a_minute() {
        let started_at = Instant::now();
        assert_eq!(moved("10.0.0.9:7002", "10.0.0.5:7002".parse().unwrap()).await, "10.0.0.9:7002".parse().unwrap());
        assert!(started_at.elapsed() >= CHANGE_TIME);
        for (name, address) in [("10.0.0.5:7002", "10.0.0.5:7002"), ("10.0.0.9:7002", "127.0.0.1:7002")] {
            let stays = moved(name, address.parse().unwrap());
            assert!(timeout(CHANGE_TIME * 10, stays).await.is_err(), "{name} {address}");
        }
    }
}
