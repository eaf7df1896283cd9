//! Pausing and resuming the deliveries to a method.

use outpost_proto::admin::v1::PauseMethodRequest;
use outpost_testkit::{until, within};
use outpost_tests::{engine::Engine, post::v1::SourceHandle};

use crate::events::{JOURNAL, Post, notes};

impl Post {
    /// Pauses or resumes a method, and waits until every node knows about it.
    async fn set_paused(&self, method: &str, paused: bool, nodes: &[&str]) {
        let request = PauseMethodRequest { method: method.to_owned(), paused, ..PauseMethodRequest::default() };
        assert!(self.cluster.any_admin().pause_method(request).await.unwrap().get_ref().changed);
        for node in nodes {
            until("the change to reach the node", async || {
                let view = self.cluster.view_at(node).await;
                if view.paused_methods.is_empty() == paused {
                    Err(format!("{:?}", view.paused_methods))
                } else {
                    Ok(())
                }
            })
            .await;
        }
    }

    /// Publishes an event, and waits until the sink has applied `total` of them. The journal would have received the
    /// event at the same time.
    async fn publish_to_sink(&self, total: i64) {
        self.cluster.handle::<SourceHandle>("n1").publish(notes("ada", 1)).await.unwrap();
        until("the other subscriber", async || match self.sunk("ada").await {
            sunk if sunk == total => Ok(()),
            sunk => Err(format!("{sunk} events")),
        })
        .await;
    }
}

#[tokio::test]
async fn pause_holds_back_one_method_through_a_move_and_a_restart() {
    let engine = Engine::sqlite();
    let mut post = Post::start(engine.mortal_nodes(2)).await;
    post.cluster.move_module("source", "n2").await;
    post.set_paused("Journal/OnNote", true, &["n1", "n2"]).await;
    post.publish_to_sink(1).await;
    post.cluster.move_module("source", "n1").await;
    post.publish_to_sink(2).await;

    post.cluster.stop("n2").await;
    post.cluster.stop("n1").await;
    post.cluster.restart("n1").await;
    post.publish_to_sink(3).await;
    until("the calls to be counted", async || match &post.backlog("journal").await.methods[..] {
        [calls] if calls.method == JOURNAL && calls.waiting() == 3 => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    assert!(post.arrivals.borrow().is_empty(), "a paused method should not be attempted");

    post.set_paused(JOURNAL, false, &["n1"]).await;
    within("the events", post.arrivals.clone().wait_for(|arrivals| arrivals.len() == 3)).await.map(drop).unwrap();
    assert_eq!(post.journal("ada"), [1, 2, 3]);
}
