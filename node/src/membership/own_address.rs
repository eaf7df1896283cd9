//! Finds the address at which other nodes reach this node, from `cluster.advertise`.

use std::{collections::BTreeSet, io, net::SocketAddr, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use crate::machine::net::{lookup_host, takes_datagrams};

/// The time between two lookups until the name is known.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two lookups after that.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The time that a resolver has to answer.
const LOOKUP_LIMIT: Duration = Duration::from_secs(5);
/// The shortest time between two reports of a name that is not known yet.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// For how long a name must point elsewhere before the node believes it.
const CHANGE_TIME: Duration = Duration::from_secs(60);

async fn look_up(name: &str) -> io::Result<BTreeSet<SocketAddr>> {
    let found = timeout(LOOKUP_LIMIT, lookup_host(name)).await.map_err(|_| io::ErrorKind::TimedOut)??;
    Ok(found.collect())
}

/// Returns the address that `name` stands for: `HOST:PORT`, as a seed is written. Waits until the name is known. If the
/// name has several addresses, prefers one that other machines may reach, and of the kind that the node listens on.
pub(crate) async fn resolve(name: &str, listen: SocketAddr) -> SocketAddr {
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
                "it has no address".to_owned()
            }
            Err(error) => error.to_string(),
        };
        if reported.is_none_or(|reported: Instant| reported.elapsed() >= REPORT_INTERVAL) {
            tracing::warn!(name, problem, "can't resolve cluster.advertise; trying again");
            reported = Some(Instant::now());
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Waits until `name` has stood for other addresses than `address` for a minute, and returns one of them. While this machine
/// still has the address, the name is wrong, and the node stays.
pub(crate) async fn moved(name: &str, address: SocketAddr) -> SocketAddr {
    let mut elsewhere: Option<Instant> = None;
    loop {
        sleep(REFRESH_INTERVAL).await;
        match look_up(name).await {
            Ok(found) if !found.is_empty() && !found.contains(&address) => {
                let since = *elsewhere.get_or_insert_with(Instant::now);
                if since.elapsed() >= CHANGE_TIME && !takes_datagrams(SocketAddr::new(address.ip(), 0)).await {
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
    async fn name_that_points_elsewhere_for_a_minute_has_moved() {
        let began = Instant::now();
        assert_eq!(moved("10.0.0.9:7002", "10.0.0.5:7002".parse().unwrap()).await, "10.0.0.9:7002".parse().unwrap());
        assert!(began.elapsed() >= CHANGE_TIME);
        for (name, address) in [("10.0.0.5:7002", "10.0.0.5:7002"), ("10.0.0.9:7002", "127.0.0.1:7002")] {
            let stays = moved(name, address.parse().unwrap());
            assert!(timeout(CHANGE_TIME * 10, stays).await.is_err(), "{name} {address}");
        }
    }
}
