//! Resolves the addresses that the system resolver cannot: SRV records, and names on a specific name server.

use std::{collections::BTreeMap, net::SocketAddr};

use futures_util::future::join_all;
use hickory_resolver::{
    TokioResolver,
    config::{NameServerConfig, ResolverConfig},
    net::runtime::TokioRuntimeProvider,
    proto::rr::RData,
};
use outpost_core::BoxError;
use outpost_proto::external::Address;

/// Resolves an address to a map from socket address to SRV priority.
pub(super) async fn resolve(address: &Address) -> Result<BTreeMap<SocketAddr, u16>, BoxError> {
    let host = address.host.as_str();
    let resolver = match address.name_server {
        None => TokioResolver::builder_tokio()?.build()?,
        Some(server) => {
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
