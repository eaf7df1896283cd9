//! Tests the application on a three-node cluster running inside the test process.

use tonic::Status;

use crate::v1::{CounterHandle, Name};

#[tokio::test]
async fn count_survives_a_move_and_a_crash() -> Result<(), Status> {
    let mut cluster = outpost_testkit::nodes(3).start(crate::app).await;
    let counter: CounterHandle = cluster.handle("n1");
    let ada = || Name { name: "ada".into() };

    counter.add(ada()).await?;
    cluster.move_module("counter", "n2").await;
    counter.add(ada()).await?;
    cluster.kill("n2");

    assert_eq!(counter.get(ada()).await?.get_ref().value, 2);
    Ok(())
}
