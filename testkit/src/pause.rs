//! Methods for pausing the deliveries to a method.

use crate::{
    TestCluster,
    admin::{Cluster, PauseMethodRequest},
    wait::within,
};

/// Methods for holding back deliveries.
impl TestCluster {
    /// Pauses the delivery of events, one-way calls, replies and jobs to a method, like
    /// `outpost job pause`. Returns once all reachable nodes have stopped starting attempts.
    ///
    /// `method` is a path such as `/shop.v1.Payment/Charge`, or just `Payment/Charge`. Use this to stop a saga at a
    /// particular step, so that you can crash a node or [upgrade](TestCluster::upgrade) the application at that point.
    /// Deadlines still expire, and [`TestCluster::wait_idle`] ignores paused calls.
    ///
    /// # Panics
    /// Panics if the method is unknown or its name is ambiguous.
    pub async fn pause(&self, method: &str) {
        self.set_paused(method, true).await;
    }

    /// Resumes the deliveries to a [paused](TestCluster::pause) method.
    ///
    /// Call [`TestCluster::wait_idle`] afterwards to wait for the calls that were held back.
    ///
    /// # Panics
    /// Panics if the method is neither known nor paused, or if its name is ambiguous.
    pub async fn resume(&self, method: &str) {
        self.set_paused(method, false).await;
    }

    async fn set_paused(&self, method: &str, paused: bool) {
        let verb = if paused { "pause" } else { "resume" };
        let reason = format!("deliveries to `{method}` to {verb}");
        let request =
            PauseMethodRequest { method: method.to_owned(), paused, author: "tester".to_owned(), ..Default::default() };
        let path = match within(&reason, self.any_admin().pause_method(request)).await {
            Ok(response) => response.into_inner().method,
            Err(status) => panic!("failed to {verb} `{method}`: {}", status.message()),
        };
        for node in self.peers(self.observer()) {
            self.wait_until_at(node, &reason, |view| check_paused(view, &path, paused)).await;
        }
    }
}

fn check_paused(view: &Cluster, path: &str, paused: bool) -> Result<(), String> {
    if view.paused_methods.iter().any(|it| it.method == path) == paused {
        Ok(())
    } else {
        Err(format!("paused methods: {:?}", view.paused_methods))
    }
}
