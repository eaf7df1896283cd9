//! Measures the throughput of sagas that change three entities in turn.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    client::{self, Caller, Connection, TIMEOUT},
    contender::{Api, Contender, parse_count},
    options::Options,
    peers::Peers,
    ratio::{self, Series, Target},
};

const PARTICIPANTS: [&str; 3] = ["stock", "wallets", "carriers"];
/// Number of entities in each participant.
const KEYS: u32 = 1000;
const READERS: usize = 32;

struct Entry {
    contender: Contender,
    series: Series,
    /// Number of sagas that have finished, including those of the warm-up.
    sagas: u32,
}

pub(crate) async fn run(options: &Options) {
    let mut contenders = vec![Contender::outpost(options).await];
    if let Some(peers) = Peers::find(options) {
        contenders.push(peers.restate().await);
        contenders.push(peers.dbos().await);
    }
    let mut entries = Vec::new();
    for contender in contenders {
        let mut entry = Entry { series: Series::new(contender.name, "sagas/s"), contender, sagas: 0 };
        entry.run_round(options.callers, options.warm_up).await;
        entries.push(entry);
    }
    for _ in 0..options.rounds {
        for entry in &mut entries {
            let per_second = entry.run_round(options.callers, options.time).await;
            entry.series.push(per_second);
        }
    }
    for entry in &entries {
        entry.check().await;
    }

    let work = format!("three steps, {} sagas at a time", options.callers);
    let outpost = &entries[0].series;
    if entries.len() == 1 {
        ratio::print_value("saga", &work, &outpost.describe(), "-", "-");
    }
    for peer in &entries[1..] {
        ratio::print_ratio("saga", &work, outpost, &peer.series, Target::AtLeast(10.0));
    }
}

impl Entry {
    /// Returns the number of sagas per second, including the time needed to finish the last ones.
    async fn run_round(&mut self, callers: usize, time: Duration) -> f64 {
        let stats = client::run(self.contender.address, Checkouts(self.contender.api), callers, time).await;
        let responded_at = Instant::now();
        self.contender.wait_committed().await;
        let sagas = stats.calls as f64;
        self.sagas += stats.calls as u32;
        sagas / (sagas / stats.per_second + responded_at.elapsed().as_secs_f64())
    }

    /// Checks that each saga has changed each participant exactly once.
    async fn check(&self) {
        let Contender { name, address, api, .. } = self.contender;
        for participant in PARTICIPANTS {
            let reads = Reads { api, participant, next_key: Arc::default(), total: Arc::default() };
            client::run(address, reads.clone(), READERS, TIMEOUT).await;
            assert_eq!(
                reads.total.load(Relaxed),
                self.sagas,
                "expected one step per saga in `{participant}` on {name}"
            );
        }
    }
}

/// Runs sagas for new orders with random participants.
#[derive(Clone)]
struct Checkouts(Api);

impl Caller for Checkouts {
    async fn call(&mut self, connection: &mut Connection) -> io::Result<bool> {
        let id = format!("{:016x}", rand::random::<u64>());
        let [product, wallet, carrier] = [(); 3].map(|()| rand::random_range(0..KEYS));
        let body = format!(r#"{{"id":"{id}","product":"{product}","wallet":"{wallet}","carrier":"{carrier}"}}"#);
        let path = match self.0 {
            Api::Driver => "/jobs.Driver/Checkout".to_owned(),
            Api::Restate => format!("/orders/{id}/checkout"),
        };
        let steps = parse_count(connection.post(&path, "", &body).await?);
        assert_eq!(steps, 3, "expected the saga to complete all of its steps");
        Ok(true)
    }
}

/// Adds up the counters of all of a participant's entities.
#[derive(Clone)]
struct Reads {
    api: Api,
    participant: &'static str,
    next_key: Arc<AtomicU32>,
    total: Arc<AtomicU32>,
}

impl Caller for Reads {
    async fn call(&mut self, connection: &mut Connection) -> io::Result<bool> {
        let key = self.next_key.fetch_add(1, Relaxed);
        if key >= KEYS {
            return Ok(false);
        }
        let participant = self.participant;
        let path = match self.api {
            Api::Driver => "/jobs.Driver/Read".to_owned(),
            Api::Restate => format!("/{participant}/{key}/read"),
        };
        let body = format!(r#"{{"participant":"{participant}","key":"{key}"}}"#);
        self.total.fetch_add(parse_count(connection.post(&path, "", &body).await?), Relaxed);
        Ok(true)
    }
}
