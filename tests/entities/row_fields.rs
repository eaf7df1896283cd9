//! INV-18: after a rollback, a row that is read and written back keeps the fields that the newer version added.

use outpost_testkit::TestCluster;
use outpost_tests::{
    cards::{CardClient, Op, SEATS},
    engine::Engine,
    errors::refused,
};
use tonic::Code;

use crate::query_fixture::start_cards;

/// Leaves out the rows of deleted entities, which are removed in the background.
const SEAT_ROWS: &str = "SELECT value FROM outpost_collection_rows \
                         WHERE id IN (SELECT id FROM outpost_collections WHERE key IS NOT NULL) ORDER BY entry";

/// Starts a cluster in which `ada` has four seats, which a newer version has stored as `json`.
async fn start_with_seats(engine: &Engine, json: &str) -> (TestCluster, CardClient) {
    let (cluster, cards, _) = start_cards(engine.nodes(1), |it| it.collection(SEATS)).await;
    cards.edit("ada", &[1, 2, 3, 4].map(Op::PutSeat)).await.unwrap();
    engine.sql(&format!("UPDATE outpost_collection_rows SET value = '{json}'")).await;
    (cluster, cards)
}

#[tokio::test]
async fn unknown_fields_stay_with_a_row_that_was_read() {
    let engine = Engine::sqlite();
    let (_cluster, cards) = start_with_seats(&engine, r#"{"price":5,"guests":[],"occasion":"birthday"}"#).await;
    cards.edit("ada", &[Op::RaisePrice(1), Op::RaisePrice(1), Op::RaisePrice(2)]).await.unwrap();
    cards.edit("ada", &[Op::PutSeat(2), Op::RaisePrice(3), Op::RemoveSeat(3), Op::PutSeat(3)]).await.unwrap();
    let new = r#"{"price":0,"guests":[]}"#;
    assert_eq!(engine.sql(SEAT_ROWS).await[..3], [r#"{"price":7,"guests":[],"occasion":"birthday"}"#, new, new]);

    cards.edit("ada", &[Op::RaisePrice(4), Op::Delete, Op::PutSeat(4)]).await.unwrap();
    assert_eq!(engine.sql(SEAT_ROWS).await, [new], "a new entity should not inherit fields");
}

#[tokio::test]
async fn row_with_a_field_that_cannot_be_preserved_is_not_rewritten() {
    let engine = Engine::sqlite();
    let stored = r#"{"price":5,"guests":[{"name":"Ada","diet":"vegan"}]}"#;
    let (_cluster, cards) = start_with_seats(&engine, stored).await;
    refused(cards.edit("ada", &[Op::RaisePrice(1)]).await, Code::Internal, "diet` that this version cannot preserve");
    assert_eq!(engine.sql(SEAT_ROWS).await[0], stored);
}
