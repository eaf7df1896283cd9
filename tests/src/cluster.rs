//! Test kit extensions for Outpost's own tests: production timings, proxied nodes and certificates.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use outpost::ConfigSources;
use outpost_proto::admin::v1::ExplainRequest;
pub use outpost_testkit::{
    Setup, TestCluster, connection,
    view::{exclusive_host, module, serving_hosts},
};

use crate::{
    authority::{self, Authority, Kind},
    ports,
    proxy::Proxy,
};

/// Returns a cluster setup in which all modules start on the first node and nodes connect to each other directly.
pub fn nodes(count: usize) -> Setup {
    // Errors are logged even without `RUST_LOG`. Initialization fails harmlessly if a subscriber is already installed.
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).try_init();
    let setup = outpost_testkit::nodes(count).initial_nodes(1).without_relays();
    // On a busy machine, a node would otherwise reject the calls that tests send with a short deadline.
    let setup = setup.set("supervision.load_shedding", "false");
    setup.unset("cluster.lease_duration").unset("cluster.max_call_wait")
}

/// Puts a proxy in front of a node. Other nodes reach the node through the proxy.
pub async fn behind_proxy(setup: Setup, node: &str) -> (Setup, Proxy) {
    let listen = ports::reserve();
    let proxy = Proxy::before(listen).await;
    let setup = setup.set_on(node, "cluster.listen", &listen.to_string());
    (setup.set_on(node, "cluster.advertise", &proxy.address.to_string()), proxy)
}

/// Returns a setup with encrypted gossip and with node and operator certificates issued by `authority`.
pub fn secured_nodes(count: usize, authority: &Arc<Authority>) -> Setup {
    let issuer = Arc::clone(authority);
    let authority = Arc::clone(authority);
    nodes(count).set("cluster.name", "test").set("cluster.secret", authority::SECRET).with_trust(
        move |node, dir, sources| secure(&issuer, node, &trust_in(dir, node), sources),
        move |address| authority::connection(address, &authority.credentials(&authority::operator("tests"))),
    )
}

/// Returns the directory containing a node's `NODE.pem`, `NODE.key` and `authorities.pem`.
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
    // Leave an existing directory alone, since the test may have modified its files.
    if !dir.exists() {
        std::fs::create_dir_all(dir).expect("failed to create certificate directory");
        let (pem, secret) = authority.issue(&authority::node(node), Kind::Good);
        authority::replace(&certificate, &pem);
        authority::replace(&key, &secret);
        authority::replace(&authorities, authority.pem());
    }
    let files = [("certificate", certificate), ("key", key), ("ca", authorities)];
    files.iter().fold(sources, |sources, (key, path)| sources.set(&format!("trust.{key}"), &path.to_string_lossy()))
}

/// Sets `cluster.allow_incompatible` for subsequently started nodes to the overrides suggested in these error messages.
pub fn allow(cluster: &mut TestCluster, refusals: &str) {
    let lists = refusals.split("`cluster.allow_incompatible = [").skip(1);
    let values: Vec<&str> = lists.filter_map(|list| list.split(']').next()).collect();
    assert!(!values.is_empty(), "no override in: {refusals}");
    cluster.set("cluster.allow_incompatible", &format!("[{}]", values.join(", ")));
}

/// Starts a node that is expected to be rejected, then restarts it with the suggested overrides. Returns the original
/// error.
pub async fn add_with_override(cluster: &mut TestCluster, node: &str) -> String {
    let refusal = refusal_of(cluster, node).await;
    allow(cluster, &refusal);
    cluster.restart(node).await;
    refusal
}

/// Starts a node that is expected to be rejected and returns the error message.
pub async fn refusal_of(cluster: &mut TestCluster, node: &str) -> String {
    outpost_testkit::until("the previous process to release its lock", async || {
        let refusal = cluster.try_add(node).await.expect_err("the node should be rejected").to_string();
        if refusal.contains("is already running") { Err(refusal) } else { Ok(refusal) }
    })
    .await
}

/// Returns the explanation of a module's placement.
pub async fn why(cluster: &TestCluster, module: &str) -> String {
    let request = ExplainRequest { module: module.to_owned() };
    format!("{:?}", cluster.any_admin().explain(request).await.expect("failed to explain the placement").into_inner())
}
