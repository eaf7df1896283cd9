//! Tests for clusters that run several versions of a program.

use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicBool, Ordering},
};

use outpost::{App, Module};
use outpost_tests::{
    ScriptedService,
    cluster::{Setup, TestCluster, add_with_override, allow, nodes, refusal_of, why},
    relay,
    v1::kinds_server::KindsServer,
    witness::{self, Book},
};
use prost::Message as _;
use prost_types::{
    DescriptorProto, FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto,
};
use tonic::{Code, server::NamedService};

/// Descriptors for an incompatible version of `Kinds`, which has a single method with a different message type.
static CHANGED: LazyLock<&'static [u8]> = LazyLock::new(|| {
    let (package, service) = KindsServer::<ScriptedService>::NAME.rsplit_once('.').unwrap();
    let method = MethodDescriptorProto {
        name: Some("Unary".to_owned()),
        input_type: Some(format!(".{package}.Changed")),
        output_type: Some(format!(".{package}.Changed")),
        ..MethodDescriptorProto::default()
    };
    let service = ServiceDescriptorProto {
        name: Some(service.to_owned()),
        method: vec![method],
        ..ServiceDescriptorProto::default()
    };
    let file = FileDescriptorProto {
        name: Some("changed.proto".to_owned()),
        package: Some(package.to_owned()),
        syntax: Some("proto3".to_owned()),
        message_type: vec![DescriptorProto { name: Some("Changed".to_owned()), ..DescriptorProto::default() }],
        service: vec![service],
        ..FileDescriptorProto::default()
    };
    FileDescriptorSet { file: vec![file] }.encode_to_vec().leak()
});

/// Starts a cluster and returns a flag that makes nodes started afterwards run the incompatible version.
async fn upgraded(setup: Setup) -> (TestCluster, Arc<AtomicBool>) {
    let book = Arc::new(Book::default());
    let changed = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&changed);
    let app = move |node: &str| {
        let kinds = witness::kinds(node, &book, &ScriptedService::default());
        match switch.load(Ordering::Relaxed) {
            false => App::new("kinds", "1.0.0").add(kinds).add(Module::new("relay", relay).public().stateless()),
            // The descriptors only describe this one service, which is fine because reflection is not under test.
            true => App::new("kinds", "2.0.0")
                .add(kinds.descriptors(*CHANGED))
                .add(Module::new("relay", relay).public().stateless()),
        }
    };
    (setup.start_each(app).await, changed)
}

#[tokio::test]
async fn incompatible_version_is_refused_and_difference_named() {
    let (mut cluster, changed) = upgraded(nodes(2)).await;
    changed.store(true, Ordering::Relaxed);
    let error = cluster.try_add("n3").await.unwrap_err().to_string();
    let versions = "kinds: version 2.0.0 is incompatible with version 1.0.0 on n";
    let problem = "field was removed";
    for part in [versions, problem, "outpost cluster check-compat", "cluster.allow_incompatible = [\"api:kinds:"] {
        assert!(error.contains(part), "no `{part}` in: {error}");
    }
    // A compatible version can still join.
    changed.store(false, Ordering::Relaxed);
    cluster.add("n4").await;
    cluster.move_module("kinds", "n4").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn override_that_stays_in_the_settings_allows_no_later_rollout() {
    let (mut cluster, changed) = upgraded(nodes(1)).await;
    changed.store(true, Ordering::Relaxed);
    add_with_override(&mut cluster, "n2").await;
    cluster.kill("n1");
    cluster.restart("n1").await;
    changed.store(false, Ordering::Relaxed);
    let refusal = refusal_of(&mut cluster, "n3").await;
    assert!(refusal.contains("version 1.0.0 is incompatible with version 2.0.0 on n"), "{refusal}");
}

#[tokio::test]
#[ignore = "slow"]
async fn incompatible_node_gets_module_after_old_nodes_leave() {
    let (mut cluster, changed) = upgraded(nodes(1)).await;
    changed.store(true, Ordering::Relaxed);
    add_with_override(&mut cluster, "n2").await;
    // This waits until n1 has found n2.
    cluster.move_module("relay", "n2").await;
    let status = cluster.start_move("kinds", "n2").await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
    assert!(status.message().contains("is incompatible with version 1.0.0 on n1"), "{status:?}");
    assert!(why(&cluster, "kinds").await.contains("is incompatible with"));
    cluster.stop("n1").await;
    assert_eq!(cluster.host_of("kinds").await, "n2");
}

#[tokio::test]
#[ignore = "slow"]
async fn returning_node_is_compared_with_current_versions() {
    let (mut cluster, changed) = upgraded(nodes(3)).await;
    cluster.stop("n3").await;
    changed.store(true, Ordering::Relaxed);
    let refusal = refusal_of(&mut cluster, "n4").await;
    allow(&mut cluster, &refusal);
    for node in ["n1", "n2"] {
        cluster.stop(node).await;
        cluster.restart(node).await;
    }
    cluster.set("cluster.allow_incompatible", "[]");
    // The other nodes ran the old version when n3 last saw them.
    cluster.restart("n3").await;
    let ready = |view: &outpost_proto::admin::v1::Cluster| match view.nodes.iter().find(|node| node.name == "n3") {
        Some(node) if node.state == "ready" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("n3 to be back", ready).await;
    cluster.move_module("kinds", "n3").await;
}
