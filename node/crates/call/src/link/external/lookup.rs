//! Periodic DNS resolution of external module addresses.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use outpost_core::{BoxError, machine::net::lookup_host};
use outpost_proto::external::Address;
use tokio::time::{sleep, timeout};
use tokio_util::task::JoinMap;

use super::UpstreamMonitor;

/// Interval between lookups while all servers are healthy.
const REFRESH: Duration = Duration::from_secs(10);
/// Minimum interval between lookups.
const RETRY: Duration = Duration::from_secs(1);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

impl UpstreamMonitor {
    /// Repeatedly resolves `address` and monitors each server it resolves to. Only returns if the configuration is
    /// invalid.
    pub(super) async fn discover(self: Arc<Self>, address: String) {
        if let Some(service) = &self.contract.undescribed {
            let problem = format!("no descriptors found for service `{service}`; add `.descriptors(..)` to its module");
            return self.change(|servers| servers.lookup = Some(problem));
        }
        let address = match address.parse::<Address>() {
            Ok(address) => address,
            Err(error) => return self.change(|servers| servers.lookup = Some(error.to_string())),
        };
        let mut watched = JoinMap::new();
        let mut servers = self.servers.subscribe();
        loop {
            let found =
                timeout(LOOKUP_TIMEOUT, resolve(&address)).await.unwrap_or_else(|_| Err("lookup timed out".into()));
            match found.and_then(|found| if found.is_empty() { Err("no addresses found".into()) } else { Ok(found) }) {
                Ok(found) => {
                    self.change(|servers| {
                        servers.lookup = None;
                        servers.all.retain(|server, _| found.contains_key(server));
                        for (server, priority) in found.iter() {
                            servers.all.entry(*server).or_default().priority = *priority
                        }
                    });
                    watched.abort_matching(|server| !found.contains_key(server));
                    // Aborted tasks stay in the map until they are joined. Wait for them, so that a server that
                    // reappears later is not mistaken for one that is still being monitored.
                    while watched.keys().any(|server| !found.contains_key(server)) {
                        watched.join_next().await;
                    }
                    for server in found.into_keys() {
                        if !watched.contains_key(&server) {
                            watched.spawn(server, Arc::clone(&self).watch(address.clone(), server));
                        }
                    }
                }
                Err(error) => self
                    .change(|servers| servers.lookup = Some(format!("failed to resolve `{}`: {error}", address.host))),
            }
            sleep(RETRY).await;
            // Resolve again early if a server is down, since it may have been replaced.
            let degraded =
                servers.wait_for(|it| it.lookup.is_some() || it.all.values().any(|server| server.subchannel.is_none()));
            drop(timeout(REFRESH - RETRY, degraded).await);
        }
    }
}

/// Resolves an address to a map from socket address to SRV priority.
async fn resolve(address: &Address) -> Result<BTreeMap<SocketAddr, u16>, BoxError> {
    let host = address.host.as_str();
    match (host.parse(), address.port, address.name_server) {
        (Ok(ip), Some(port), _) => Ok([(SocketAddr::new(ip, port), 0)].into()),
        (_, Some(port), None) => Ok(lookup_host(&format!("{host}:{port}")).await?.map(|server| (server, 0)).collect()),
        #[cfg(feature = "dns")]
        _ => super::dns::resolve(address).await,
        #[cfg(not(feature = "dns"))]
        _ => Err("this address requires the `dns` feature of `outpost-rs`".into()),
    }
}
