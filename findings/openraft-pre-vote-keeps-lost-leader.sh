#!/usr/bin/env bash
# openraft 0.10.0-alpha.37: with pre-vote enabled, a partitioned follower stays a follower and keeps reporting its old leader.
#
# A readiness check based on `current_leader` detects a partition without pre-vote, but not with it. Track the time of
# the last message from the leader yourself.
# Observed 30 election timeouts after the partition: without pre-vote, the node is a Candidate with no leader; with
# pre-vote, it is a Follower of the old leader.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat >Cargo.toml <<'T'
[package]
name = "finding"
edition = "2024"

[dependencies]
openraft = "=0.10.0-alpha.37"
openraft-memstore = "=0.10.0-alpha.37"
openraft-rt = "=0.10.0-alpha.37"
openraft-rt-tokio = "=0.10.0-alpha.37"
tokio = { version = "1", features = ["macros", "rt", "time"] }

[profile.dev]
debug = false
T
cat >src/main.rs <<'R'
use std::{collections::{BTreeMap, BTreeSet}, sync::{Arc, Mutex}, time::Duration};

use openraft::{
    Config, RaftNetworkFactory, RaftNetworkV2, ServerState,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse},
    type_config::{alias::{SnapshotOf, VoteOf}, async_runtime::WatchReceiver},
};
use openraft_memstore::{MemStateMachine, TypeConfig as C, new_mem_store};

type Raft = openraft::Raft<C, Arc<MemStateMachine>>;
type Data = std::io::Cursor<Vec<u8>>;

/// The reachable members. If this is empty, all members are partitioned from each other.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<BTreeMap<u64, Raft>>>);
struct Link(Network, u64);

impl Link {
    fn peer(&self) -> Result<Raft, RPCError<C>> {
        let peer = self.0.0.lock().unwrap().get(&self.1).cloned();
        peer.ok_or_else(|| Unreachable::new(&std::io::Error::other("partitioned")).into())
    }
}

impl RaftNetworkFactory<C> for Network {
    type Network = Link;
    async fn new_client(&mut self, target: u64, _: &()) -> Link { Link(self.clone(), target) }
}

impl RaftNetworkV2<C> for Link {
    type SnapshotData = Data;
    async fn append_entries(&mut self, it: AppendEntriesRequest<C>, _: RPCOption) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        Ok(self.peer()?.append_entries(it).await.unwrap())
    }
    async fn vote(&mut self, it: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        Ok(self.peer()?.vote(it).await.unwrap())
    }
    async fn pre_vote(&mut self, it: VoteRequest<C>, _: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        Ok(self.peer()?.pre_vote(it).await.unwrap())
    }
    async fn full_snapshot(
        &mut self, _: VoteOf<C>, _: SnapshotOf<C, Data>, _: impl Future<Output = ReplicationClosed> + Send + 'static, _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        unreachable!("the log is too short to need a snapshot")
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    for (pre_vote, expected) in [(false, (None, ServerState::Candidate)), (true, (Some(1), ServerState::Follower))] {
        let config = Arc::new(Config { enable_pre_vote: Some(pre_vote), ..Config::default() }.validate().unwrap());
        let network = Network::default();
        let mut members = BTreeMap::new();
        for id in 1..=3 {
            let (log, machine) = new_mem_store();
            members.insert(id, Raft::new(id, Arc::clone(&config), network.clone(), log, machine).await.unwrap());
        }
        network.0.lock().unwrap().clone_from(&members);
        members[&1].initialize(BTreeSet::from([1, 2, 3])).await.unwrap();
        members[&3].wait(Some(Duration::from_secs(10))).applied_index(Some(1), "follower catches up").await.unwrap();

        network.0.lock().unwrap().clear();
        tokio::time::sleep(Duration::from_millis(30 * config.election_timeout_max)).await;
        let metrics = members[&3].metrics().borrow_watched().clone();
        println!("openraft 0.10.0-alpha.37, pre-vote {pre_vote}: leader {:?}, state {:?}", metrics.current_leader, metrics.state);
        assert_eq!((metrics.current_leader, metrics.state), expected);
    }
}
R
cargo run --quiet --target-dir target
