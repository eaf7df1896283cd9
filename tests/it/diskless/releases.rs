//! Tests that a diskless cluster can start from the database that each release has left behind.

use super::*;
use crate::releases::archives::{Data, Engine, check};

#[tokio::test]
#[ignore = "slow"]
async fn data_of_each_release_is_read() {
    check(Engine::Postgres, "diskless", write, read).await;
}

/// Writes the cluster record, a placement, an entity and a checkpoint.
async fn write(data: &Data) {
    let mut deployment = Deployment::new(&data.store_url());
    // The default name contains the host name, which doesn't belong in an archive.
    deployment.set("OUTPOST_NODE__NAME", "n1");
    let node = deployment.start(1).await[0];
    deployment.add(node, "ada", 7).await.unwrap();
    put(&deployment, node, 42).await;
    let scale = ScaleRequest { module: "office".to_owned(), replicas: 1, ..ScaleRequest::default() };
    deployment.admin(node).scale(scale).await.unwrap();
    deployment.stop(&[node]).await;
}

async fn read(data: &Data) {
    let mut deployment = Deployment::new(&data.store_url());
    let node = deployment.start(1).await[0];
    assert_eq!(deployment.add(node, "ada", 1).await.unwrap(), 7, "the entity should be restored");
    assert_eq!(register(&deployment, node).await, 42, "the checkpoint should be restored");
    let view = deployment.settled(node, 1, 1).await;
    assert_eq!(view.era, 2, "the cluster should succeed the recorded one");
    assert_eq!(view.placement, 1, "the placement should be restored");
    assert!(view.modules.iter().all(|module| module.state_loss.is_none()), "{view:?}");
}
