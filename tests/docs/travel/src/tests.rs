use std::time::Duration;

use outpost_testkit::TestCluster;

use crate::v1::{Booking, TripsHandle};

fn booking(id: &str, card: &str) -> Booking {
    Booking { id: id.into(), flight: "LX318".into(), card: card.into() }
}

/// Books a trip, and returns the step at which its saga comes to rest.
async fn book(cluster: &TestCluster, id: &str, card: &str) -> String {
    let trips: TripsHandle = cluster.handle("n1");
    trips.book(booking(id, card)).await.unwrap();
    cluster.wait_idle().await;
    trips.get(booking(id, card)).await.unwrap().into_inner().step
}

#[tokio::test]
async fn seat_is_released_if_the_provider_stays_down() {
    let cluster = outpost_testkit::nodes(1).start(crate::app).await;
    assert_eq!(book(&cluster, "ada", "visa").await, "Booked");
    assert_eq!(book(&cluster, "eve", "offline").await, "Charging");
    // Eve is holding the last seat.
    assert_eq!(book(&cluster, "bob", "visa").await, "Cancelled");

    cluster.advance(Duration::from_secs(600)).await;
    assert_eq!(book(&cluster, "eve", "offline").await, "Cancelled");
    assert_eq!(book(&cluster, "joe", "visa").await, "Booked");
}
