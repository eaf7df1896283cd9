//! A cluster of `wallets` processes with its own database.

use std::{net::SocketAddr, ops::Range};

use outpost_proto::{delivery::Attempts, shard::AsKey as _};
use outpost_tests::processes::Fleet;
use prost::Message as _;
use tokio_postgres::Client;
use wallets::v1::DepositRequest;

use crate::{
    Build,
    client::{self, TIMEOUT},
    database::Database,
    load::{self, Workload},
};

pub(crate) const SHARDS: usize = 256;
/// Number of blocked senders in each shard's backlog.
const SENDERS_PER_SHARD: usize = 4;

pub(crate) struct Deployment {
    // Declared first, so that the nodes are killed before the database is stopped.
    pub(crate) fleet: Fleet,
    pub(crate) database: Database,
    client: Client,
    /// The first key that has not been used for a wallet yet.
    next_key: usize,
}

impl Deployment {
    pub(crate) async fn start(build: &Build, nodes: usize) -> Self {
        let mut database = Database::start().await;
        let fleet = Fleet::started(&build.path, nodes, &[&format!("store.url={}", database.url())]).await;
        // Create wallet 0 through the API, to serve as a template for the rows that are inserted with SQL.
        load::create_wallet(fleet.node(0).ingress, "0").await;
        Self { fleet, client: database.connect().await, database, next_key: 1 }
    }

    /// Returns the ingress address of the first node.
    pub(crate) fn address(&self) -> SocketAddr {
        self.fleet.node(0).ingress
    }

    /// Inserts wallets directly into the database, so that no node has them in memory. Returns their keys.
    pub(crate) async fn store_wallets(&mut self, count: usize) -> Range<usize> {
        const INSERT: &str = "
            INSERT INTO outpost_entities (module, hash, key, version, state, changed_ms, reminders, reminder_count)
            SELECT module, new.hash, convert_to(new.key::text, 'UTF8'), version, state, changed_ms, reminders, 0
            FROM outpost_entities AS template, unnest($1::bigint[], $2::bigint[]) AS new(key, hash)
            WHERE (template.module, template.hash, template.key) = ('wallets', $3, '0')";
        let range = self.next_key..self.next_key + count;
        self.next_key = range.end;
        let keys: Vec<i64> = range.clone().map(|key| key as i64).collect();
        let hashes: Vec<i64> = keys.iter().map(|key| key.key_hash().into()).collect();
        let template_hash = i64::from("0".key_hash());
        let rows = self.client.execute(INSERT, &[&keys, &hashes, &template_hash]).await;
        assert_eq!(rows.expect("failed to insert wallets"), count as u64, "expected one row per wallet");
        range
    }

    /// Creates wallets and loads them into memory. Returns their keys.
    pub(crate) async fn load_wallets(&mut self, count: usize) -> Range<usize> {
        let keys = self.store_wallets(count).await;
        client::run(self.address(), Workload::first_deposits(keys.clone()), 256, TIMEOUT).await;
        keys
    }

    /// Inserts at least `entries` outbox entries, spread evenly across the shards. Returns the exact number.
    ///
    /// The first entry of each sender is a dead letter, which prevents the remaining entries from being delivered.
    pub(crate) async fn insert_backlog(&self, entries: usize) -> u64 {
        const INSERT: &str = "
            INSERT INTO outpost_outbox
                (module, hash, receiver, stream, number, nonce, at_ms, request, trace, attempts, due_ms, method, key)
            SELECT 'wallets', hash, 'wallets', uuid_send(md5(key)::uuid), number, (random() * 1e18)::bigint,
                (extract(epoch FROM now()) * 1000)::bigint, $4, '', CASE number WHEN 1 THEN $5::bytea ELSE '' END,
                CASE number WHEN 1 THEN -1 ELSE 0 END, '/wallets.v1.Wallet/Deposit', convert_to(key, 'UTF8')
            FROM unnest($1::text[], $2::bigint[]) AS sender(key, hash), generate_series(1, $3::bigint) AS number
            ORDER BY hash, key, number";
        let mut keys = Vec::new();
        for sender in 0..SENDERS_PER_SHARD {
            keys.extend(key_per_shard(&format!("blocked-{sender}")));
        }
        let hashes: Vec<i64> = keys.iter().map(|key| key.key_hash().into()).collect();
        let per_sender = entries.div_ceil(keys.len()) as i64;
        let request = DepositRequest { owner: "0".to_owned(), cents: 1 }.encode_to_vec();
        let attempts = Attempts { count: 20, is_dead_letter: true, ..Attempts::default() }.encode_to_vec();
        let rows = self.client.execute(INSERT, &[&keys, &hashes, &per_sender, &request, &attempts]).await;
        rows.expect("failed to insert outbox entries")
    }

    pub(crate) async fn outbox_entries(&self) -> u64 {
        let row = self.client.query_one("SELECT count(*) FROM outpost_outbox", &[]).await;
        row.expect("failed to count outbox entries").get::<_, i64>(0).cast_unsigned()
    }
}

/// Returns one key for each shard.
pub(crate) fn key_per_shard(prefix: &str) -> Vec<String> {
    let mut keys = Vec::new();
    for candidate in 0.. {
        let key = format!("{prefix}-{candidate}");
        // With 256 shards, the upper byte of the hash is the shard index.
        if usize::from(key.key_hash() >> 8) == keys.len() {
            keys.push(key);
        }
        if keys.len() == SHARDS {
            break;
        }
    }
    keys
}
