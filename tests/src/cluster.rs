//! Adapts the test kit to Outpost's own scenarios: production's timings, a proxy before a node, and certificates.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use outpost::ConfigSources;
pub use outpost_testkit::{
    Setup, TestCluster, connection,
    view::{module, serves, settled},
};

use crate::{
    authority::{self, Authority, Kind},
    ports,
    proxy::Proxy,
};

/// Returns the setup of a cluster whose first node begins it, with nothing between the nodes.
pub fn nodes(count: usize) -> Setup {
    // Errors are shown even without `RUST_LOG`. The call fails if the process has a logger already.
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).try_init();
    let setup = outpost_testkit::nodes(count).voters(1).without_relays();
    setup.unset("cluster.lease_duration").unset("cluster.max_call_wait").unset("store.url")
}

/// Puts a proxy in front of a node. Other nodes reach the node through the proxy.
pub async fn behind_proxy(setup: Setup, node: &str) -> (Setup, Proxy) {
    let listen = ports::reserve();
    let proxy = Proxy::before(listen).await;
    let setup = setup.set_on(node, "cluster.listen", &listen.to_string());
    (setup.set_on(node, "cluster.advertise", &proxy.address.to_string()), proxy)
}

/// Returns a setup whose nodes and operators have certificates of this authority, and whose gossip is encrypted.
pub fn secured_nodes(count: usize, authority: &Arc<Authority>) -> Setup {
    let issuer = Arc::clone(authority);
    let authority = Arc::clone(authority);
    nodes(count).set("cluster.name", "test").with_trust(
        move |node, dir, sources| secure(&issuer, node, &trust_in(dir, node), sources),
        move |address| authority::connection(address, &authority.credentials(&authority::operator("tests"))),
    )
}

/// Returns the folder with a node's `NODE.pem`, `NODE.key`, `authorities.pem` and `gossip.keys`.
#[must_use]
pub fn trust_of(cluster: &TestCluster, node: &str) -> PathBuf {
    trust_in(cluster.dir(), node)
}

fn trust_in(dir: &Path, node: &str) -> PathBuf {
    dir.join(format!("{node}-trust"))
}

fn secure(authority: &Authority, node: &str, dir: &Path, sources: ConfigSources) -> ConfigSources {
    let certificate = dir.join(format!("{node}.pem"));
    let key = dir.join(format!("{node}.key"));
    let authorities = dir.join("authorities.pem");
    let gossip = dir.join("gossip.keys");
    // An existing folder is kept, since a test may have changed its files.
    if !dir.exists() {
        std::fs::create_dir_all(dir).expect("a folder for certificates");
        let (pem, secret) = authority.issue(&authority::node(node), Kind::Good);
        authority::replace(&certificate, &pem);
        authority::replace(&key, &secret);
        authority::replace(&authorities, authority.pem());
        authority::replace(&gossip, &authority::gossip_keys(&[7]));
    }
    let files = [("certificate", certificate), ("key", key), ("ca", authorities), ("gossip_keys", gossip)];
    files.iter().fold(sources, |sources, (key, path)| sources.set(&format!("trust.{key}"), &path.to_string_lossy()))
}

/// Gives the nodes that start from now on the overrides that these refusals have printed, and no other.
pub fn allow(cluster: &mut TestCluster, refusals: &str) {
    let lists = refusals.split("`cluster.allow_incompatible = [").skip(1);
    let values: Vec<&str> = lists.filter_map(|list| list.split(']').next()).collect();
    assert!(!values.is_empty(), "no override in: {refusals}");
    cluster.set("cluster.allow_incompatible", &format!("[{}]", values.join(", ")));
}

/// Starts a node that must be refused, and starts it again with the overrides that it has printed. Returns the refusal.
pub async fn add_with_override(cluster: &mut TestCluster, node: &str) -> String {
    let refusal = refusal_of(cluster, node).await;
    allow(cluster, &refusal);
    cluster.restart(node).await;
    refusal
}

/// Starts a node that must be refused, and returns the reason.
pub async fn refusal_of(cluster: &mut TestCluster, node: &str) -> String {
    outpost_testkit::until("the data directory", async || {
        let refusal = cluster.try_add(node).await.expect_err("the node must be refused").to_string();
        if refusal.contains("by another process") { Err(refusal) } else { Ok(refusal) }
    })
    .await
}
