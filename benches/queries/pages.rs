//! Measures the throughput of reading a page from an index, and compares it with a conventional axum server.

use std::io;

use crate::{
    client::{self, Caller, Connection},
    deployment::Deployment,
    options::Options,
    peer::Peer,
    report::{self, Series, Target},
    tickets::{self, LIST, PAGE_LEN},
};

const READERS: usize = 64;

/// Requests for the first page of a random queue.
#[derive(Clone, Copy)]
struct FirstPages {
    queues: u32,
}

impl Caller for FirstPages {
    async fn call(&mut self, connection: &mut Connection) -> io::Result<bool> {
        let request = format!(r#"{{"queue":{}}}"#, rand::random_range(1..=self.queues));
        let response = connection.post(LIST, "", &request).await?;
        // Parsing the response would take CPU time away from the servers.
        assert_eq!(response.matches('{').count(), 1 + PAGE_LEN, "expected a full page, got {response}");
        Ok(true)
    }
}

pub(crate) async fn run(deployment: &Deployment, peer: &Peer, options: &Options) {
    for queue in tickets::sample_queues(options.entities) {
        let listed = tickets::read_queue(deployment.address(), queue, options.entities).await;
        let expected = tickets::read_queue(peer.address, queue, options.entities).await;
        assert!(listed == expected, "expected both servers to return the same tickets for queue {queue}");
    }
    let workload = FirstPages { queues: tickets::queues(options.entities) };
    // Open the database connections and fill the caches.
    for server in [deployment.address(), peer.address] {
        client::run(server, workload, READERS, options.time * 2).await;
    }
    let mut outpost = Series::throughput("Outpost");
    let mut axum = Series::throughput("axum on PostgreSQL");
    for _ in 0..options.rounds {
        outpost.run(deployment.address(), workload, READERS, options).await;
        axum.run(peer.address, workload, READERS, options).await;
    }
    report::print_ratio(deployment.engine, "page of 50, 64 readers", &outpost, &axum, Target::AtLeast(0.8));
}
