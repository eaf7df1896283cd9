//! Periodic DNS resolution of external module addresses.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use hickory_resolver::{
    TokioResolver,
    config::{NameServerConfig, ResolverConfig},
    net::runtime::TokioRuntimeProvider,
    proto::rr::RData,
};
use outpost_proto::external::Address;
use tokio::time::{sleep, timeout};
use tokio_util::task::JoinMap;

use super::UpstreamMonitor;
use crate::{BoxError, machine::net::lookup_host};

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
    // Only SRV lookups and custom name servers need our own resolver. Everything else is either an IP address or goes
    // through the system resolver.
    let resolver = match (host.parse(), address.port, address.name_server) {
        (Ok(ip), Some(port), _) => return Ok([(SocketAddr::new(ip, port), 0)].into()),
        (_, Some(port), None) => {
            return Ok(lookup_host(&format!("{host}:{port}")).await?.map(|server| (server, 0)).collect());
        }
        (_, None, None) => TokioResolver::builder_tokio()?.build()?,
        (_, _, Some(server)) => {
            let mut config = NameServerConfig::udp_and_tcp(server.ip());
            for connection in config.connections.iter_mut() {
                connection.port = server.port();
            }
            TokioResolver::builder_with_config(
                ResolverConfig::from_name_servers(vec![config]),
                TokioRuntimeProvider::default(),
            )
            .build()?
        }
    };
    let targets = match address.port {
        Some(port) => vec![(host.to_owned(), port, 0)],
        None => {
            let lookup = resolver.srv_lookup(host).await?;
            let records =
                lookup.answers().iter().filter_map(|it| if let RData::SRV(srv) = &it.data { Some(srv) } else { None });
            records.map(|srv| (srv.target.to_ascii(), srv.port, srv.priority)).collect()
        }
    };
    let lookups: Vec<_> = targets.iter().map(|(target, ..)| resolver.lookup_ip(target.clone())).collect();
    let mut found = BTreeMap::new();
    for (ips, (_, port, priority)) in join_all(lookups).await.into_iter().zip(targets) {
        // Ignore lookup errors here, so that one stale SRV target doesn't hide the others.
        found.extend(ips.iter().flat_map(|ips| ips.iter()).map(|ip| (SocketAddr::new(ip, port), priority)));
    }
    Ok(found)
}
