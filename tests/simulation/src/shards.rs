//! Entity modules, along with their clients and per-key checks. Each entity is a list of the calls it has handled.
//!
//! - `tally` is in-memory. It starts with a single shard, which the operator splits.
//! - `vault` is durable and starts with two shards. Its entities have reminders and are evicted quickly. During fault
//!   injection, its store drops requests and responses and commits batches late. Each list has a twin that is kept in
//!   sync through events. The lists also have indexes and a collection, which `index_checks` checks.
//!
//! When the store is rolled back, the checks exempt exactly those entries that the rollback removed from a list. An
//! event whose delivery was undone must be delivered again, but may be overtaken by events that were already underway.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use futures_util::FutureExt as _;
use outpost::{Context, Entity, Key, Module, Queries, Shards, StateClass, Topic, simulation};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};

use crate::{
    app::CALL,
    book,
    clients::{self, ClientControl, ClientStrategy},
    indexes::{self, KEYS, List},
    machine::{MachineEnv, turn},
    reply_checks::COURIER,
    status::{self, Target},
    v1::{
        KeyedEntry, Listed, Pushed,
        tally_client::TallyClient,
        tally_server::KeyedTally,
        vault_client::VaultClient,
        vault_server::{KeyedVault, VaultCall},
    },
};

const TALLY: &str = "tally";
pub(crate) const VAULT: &str = "vault";
/// The services of the two modules.
pub const SERVICES: [&str; 2] = ["register.v1.Tally", "register.v1.Vault"];
const QUERY_INTERVAL: Duration = Duration::from_millis(250);
/// Prefix of entries written by a method that fails or is cancelled. Such entries must never be committed.
const UNCOMMITTED: &str = "uncommitted-";
/// Status code of deliberately injected errors.
const PLANNED: Code = Code::OutOfRange;

#[derive(Debug, Default)]
struct Notes {
    /// Shard, epoch and key of every running method.
    writers: BTreeSet<(String, u64, u32)>,
    /// Acknowledged calls and their epochs, by module and key.
    responded: BTreeMap<(&'static str, u32), Vec<(String, u64)>>,
    /// Acknowledged calls that set a reminder.
    promised: Vec<KeyedEntry>,
    /// Calls that were dropped outside a move, restart or shutdown, by shard, epoch and key.
    torn: BTreeMap<(String, u64, u32), String>,
    /// Entries that a rollback of the store removed from a list.
    lost: BTreeSet<String>,
    /// Entries whose delivery was undone by a rollback, each with the list position from which later entries must not
    /// overtake it.
    undelivered: BTreeMap<String, usize>,
}

thread_local! {
    static NOTES: RefCell<Notes> = RefCell::default();
}

/// Returns the two modules.
#[must_use]
pub fn modules() -> [Module; 2] {
    let tally = Module::entities(TALLY, Shard).state(StateClass::Ephemeral);
    let vault = Module::entities(VAULT, |ctx: Context, pushed: Topic<Pushed>, queries: Queries<List>| {
        ctx.spawn("query", query(queries));
        Vault { shard: Shard(ctx), pushed }
    });
    let vault = vault.idle_timeout(Duration::from_millis(80));
    [
        tally.public_methods(["Append"]).sharded(Shards::new(1)),
        indexes::declare(vault.public_methods(["Append"]).sharded(Shards::new(2))),
    ]
}

/// Returns `true` if `name` refers to a module with entities or to one of its shards.
#[must_use]
pub fn has_keys(name: &str) -> bool {
    [TALLY, VAULT, COURIER].iter().any(|module| name.starts_with(module))
}

/// A guard that tracks a running method.
struct Writer<'a> {
    ctx: &'a Context,
    place: (String, u64, u32),
    /// ID of the call, cleared once the method has finished its work.
    unfinished: Option<String>,
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        let may_be_cut = self.ctx.draining().now_or_never().is_some();
        NOTES.with_borrow_mut(|notes| {
            notes.writers.remove(&self.place);
            if !may_be_cut && let Some(id) = self.unfinished.take() {
                notes.torn.insert(self.place.clone(), id);
            }
        });
    }
}

pub(crate) struct Shard(pub(crate) Context);

impl Shard {
    async fn push(&self, list: &mut Entity<List>, entry: KeyedEntry) -> Result<Listed, Status> {
        let KeyedEntry { key, id, work_ms, fails, .. } = entry;
        let shard = self.0.module().to_string();
        let epoch = self.0.epoch();
        let mut writer = Writer { ctx: &self.0, place: (shard.clone(), epoch, key), unfinished: Some(id.clone()) };
        if !NOTES.with_borrow_mut(|notes| notes.writers.insert(writer.place.clone())) || !self.0.range().contains(&key)
        {
            book::violation("INV-8", format!("{id} writes key {key} in `{shard}`, which has another writer"));
        }
        // A crash also drops methods, but it ends the epoch, so it cannot trigger this check.
        if let Some(torn) = NOTES.with_borrow(|notes| notes.torn.get(&writer.place).cloned()) {
            book::violation(
                "INV-8, torn",
                format!("{id} ran in `{shard}` after {torn} was cancelled midway by its caller"),
            );
        }
        check_committed(list);
        list.push(format!("{UNCOMMITTED}{id}"));
        sleep(Duration::from_millis(work_ms.into())).await;
        writer.unfinished = None;
        if fails || (list.idempotency_key().is_some() && rand::random_ratio(1, 10)) {
            return Err(Status::new(PLANNED, "a planned failure"));
        }
        list.pop();
        if list.contains(&id) {
            book::violation("INV-2, duplicate effect", format!("{id} took effect twice in `{shard}`"));
        }
        if let (None, Some(board)) = (list.idempotency_key(), turn()) {
            book::executed(&id, board.name());
        }
        list.push(id);
        Ok(Listed { ids: list.to_vec(), shard, epoch })
    }
}

/// Checks that a list contains no changes from a failed or cancelled method.
fn check_committed(list: &List) {
    if let Some(entry) = list.iter().find(|entry| entry.starts_with(UNCOMMITTED)) {
        book::violation(
            "INV-15",
            format!("a list contains {entry}, which was written by a method that did not succeed"),
        );
    }
}

impl KeyedTally for Shard {
    type State = List;

    async fn append(&self, list: &mut Entity<List>, entry: KeyedEntry) -> Result<Listed, Status> {
        self.push(list, entry).await
    }
}

struct Vault {
    shard: Shard,
    pushed: Topic<Pushed>,
}

impl KeyedVault for Vault {
    type State = List;

    async fn append(&self, list: &mut Entity<List>, entry: KeyedEntry) -> Result<Listed, Status> {
        if entry.reminds {
            // Wall clocks jump in the simulation, so use a time that is always in the past.
            list.remind(&entry.id, VaultCall::append(&echo(&entry)).at(UNIX_EPOCH))?;
        }
        let id = if entry.fails { format!("{UNCOMMITTED}{}", entry.id) } else { entry.id.clone() };
        self.pushed.publish(list, &Pushed { key: entry.key + KEYS, id })?;
        let row = entry.id.clone();
        let key = entry.key;
        let listed = self.shard.push(list, entry).await?;
        indexes::ENTRIES.push(list, &row)?;
        if key < indexes::SUMMARIZED_KEYS {
            let summary = indexes::summary_of(key, list.as_slice());
            indexes::SUMMARY.put(list, &0, &summary)?;
        }
        Ok(listed)
    }

    async fn on_pushed(&self, twin: &mut Entity<List>, Pushed { id, .. }: Pushed) -> Result<Listed, Status> {
        check_committed(twin);
        if rand::random_ratio(1, 20) {
            twin.push(format!("{UNCOMMITTED}{id}"));
            return Err(Status::new(PLANNED, "a planned failure"));
        }
        twin.push(id);
        Ok(Listed::default())
    }
}

/// Returns the request that a call's reminder will send.
fn echo(entry: &KeyedEntry) -> KeyedEntry {
    let prefix = if entry.fails { UNCOMMITTED } else { "" };
    KeyedEntry { id: format!("{prefix}echo-{}", entry.id), reminds: false, fails: false, ..*entry }
}

/// Calls random keys on random nodes, checking that each response includes every previously acknowledged call (INV-3).
pub async fn call(name: String, habit: ClientStrategy, board: Arc<MachineEnv>, orders: Rc<RefCell<ClientControl>>) {
    let mut channels = BTreeMap::new();
    let mut failing: Option<(SocketAddr, &str, u32)> = None;
    for number in (0_u64..).take_while(|_| !orders.borrow().stop) {
        let nodes = orders.borrow().nodes.clone();
        let calm = orders.borrow().calm;
        // The node may have restarted with a different address.
        failing.take_if(|(node, ..)| !nodes.contains(node));
        let (node, module, key) = failing.unwrap_or_else(|| {
            let module = if rand::random() { TALLY } else { VAULT };
            (nodes[rand::random_range(0..nodes.len())], module, rand::random_range(0..KEYS))
        });
        // Reconnect after recovery, because a connection may have been lost unnoticed during the faults.
        let channel = channels.entry((node, calm)).or_insert_with(|| clients::channel(&board, node)).clone();
        let mut id = format!("{name}-{number}");
        let claims = module == VAULT && !calm && rand::random_ratio(1, 5);
        if claims {
            id = indexes::with_claim(&id);
        }
        let work_ms = if rand::random_ratio(1, 3) { rand::random_range(0..300) } else { 0 };
        let reminds = module == VAULT && !calm && rand::random_ratio(1, 4);
        let entry = KeyedEntry { key, id: id.clone(), work_ms, reminds, fails: !calm && rand::random_ratio(1, 8) };
        let mut request = Request::new(entry.clone());
        request.metadata_mut().insert(CALL, id.parse().expect("an id is ASCII"));
        let limit = match habit {
            _ if calm => Duration::from_secs(5),
            ClientStrategy::Random => Duration::from_millis(rand::random_range(50..900)),
            ClientStrategy::Persistent => status::FAIR_DEADLINE,
        };
        request.set_timeout(limit);
        let earlier = NOTES.with_borrow(|notes| notes.responded.get(&(module, key)).cloned()).unwrap_or_default();
        book::sent(&id, node.ip());
        orders.borrow_mut().in_flight += 1;
        let calling = timeout(limit, async {
            match module {
                TALLY => TallyClient::new(channel).append(request).await,
                _ => VaultClient::new(channel).append(request).await,
            }
        });
        let response = calling.await.unwrap_or_else(|_| Err(Status::deadline_exceeded("client timed out")));
        orders.borrow_mut().in_flight -= 1;
        let outcome = response.map(|listed| responded(module, entry, listed.get_ref(), &earlier));
        book::ended(&id, clients::end_of(&outcome));
        let is_rejected = claims && outcome.as_ref().is_err_and(|status| status.code() == Code::AlreadyExists);
        if is_rejected {
            indexes::rejected(&id);
        }
        let error = outcome.as_ref().err().filter(|status| status.code() != PLANNED && !is_rejected);
        let is_outage = status::call_ended(Target { node, module, key: Some(key) }, limit, error);
        failing = (habit == ClientStrategy::Persistent && is_outage).then_some((node, module, key));
        if let (Err(status), true) = (outcome, calm) {
            book::violation(
                "INV-6",
                format!("{id} to `{module}` failed on {node} after the cluster had recovered: {status}"),
            );
        }
        sleep(Duration::from_millis(rand::random_range(0..60))).await;
    }
}

fn responded(
    module: &'static str,
    entry: KeyedEntry,
    Listed { ids, shard, epoch }: &Listed,
    earlier: &[(String, u64)],
) {
    // In-memory state may be lost in a failover, or if the store loses an assignment.
    let kept_since = book::truth(shard).filter(|_| module == TALLY).map_or(0, |record| record.fence);
    let is_kept =
        |epoch| epoch >= kept_since && (module == VAULT || !book::lists(|lists| lists.is_rewound(TALLY, epoch)));
    if let Some((lost, at)) = earlier.iter().find(|(id, at)| is_kept(*at) && !ids.contains(id) && !is_lost(id)) {
        book::violation(
            "INV-3, lost update",
            format!("{lost} was acknowledged at epoch {at}, but is missing from `{shard}` at epoch {epoch}"),
        );
    }
    NOTES.with_borrow_mut(|notes| {
        // A commit that is rolled back before it is confirmed can still succeed when the node retries it.
        if notes.lost.contains(&entry.id) && stored_list(entry.key).contains(&entry.id) {
            notes.lost.remove(&entry.id);
        }
        notes.responded.entry((module, entry.key)).or_default().push((entry.id.clone(), *epoch));
        notes.promised.extend(entry.reminds.then_some(entry));
    });
}

/// Queries the `length` index forever, checking that each page reflects all calls that were acknowledged before it.
async fn query(lists: Queries<List>) {
    loop {
        sleep(QUERY_INTERVAL).await;
        let earlier: Vec<Vec<String>> = (0..KEYS).map(acknowledged).collect();
        // A query can fail while the store is disturbed, but it must never return a wrong result.
        let result = lists.index(indexes::LENGTH).await;
        if let Ok(page) = result
            && !indexes::is_disabled()
        {
            check_page(&page.items, &earlier);
        }
    }
}

fn check_page(items: &[(Key, List)], earlier: &[Vec<String>]) {
    let places: Vec<(usize, &[u8])> = items.iter().map(|(key, list)| (list.len(), key.as_bytes())).collect();
    if !places.is_sorted_by(|one, other| one < other) {
        let text = format!("a page has duplicate or unordered rows; lengths and keys: {places:?}");
        return book::violation("INV-21, order", text);
    }
    for (number, ids) in (0..KEYS).zip(earlier) {
        let key = Key::new(&number);
        let found = items.iter().find(|(listed, _)| *listed == key);
        for id in ids {
            if !found.is_some_and(|(_, list)| list.contains(id)) && !is_lost(id) {
                let text = format!("{id} was acknowledged for key {number}, but is missing from a later query");
                return book::violation("INV-21, stale query", text);
            }
        }
    }
}

/// Returns the IDs of the calls to a `vault` list that have been acknowledged so far.
fn acknowledged(key: u32) -> Vec<String> {
    let calls = NOTES.with_borrow(|notes| notes.responded.get(&(VAULT, key)).cloned()).unwrap_or_default();
    calls.into_iter().map(|(id, _)| id).collect()
}

/// Returns `true` if a rollback of the store removed this entry from its list.
fn is_lost(id: &str) -> bool {
    NOTES.with_borrow(|notes| notes.lost.contains(id))
}

fn stored_list(key: u32) -> List {
    let (state, _) = simulation::stored_entity(VAULT, &Key::new(&key)).unwrap_or_default();
    serde_json::from_slice(&state).unwrap_or_default()
}

/// Returns the lists and twins that are in the store, by key.
#[must_use]
pub fn stored_lists() -> BTreeMap<u32, Vec<String>> {
    (0..2 * KEYS).map(|key| (key, stored_list(key))).collect()
}

/// Records the effects of a rollback, given the result of [`stored_lists`] from just `before` it.
pub fn rolled_back(before: &BTreeMap<u32, Vec<String>>, is_failover: bool, stats: &mut RollbackStats) {
    NOTES.with_borrow_mut(|notes| {
        for key in 0..KEYS {
            let original = stored_list(key);
            let twin = stored_list(key + KEYS);
            for id in &before[&key] {
                if !original.contains(id) {
                    notes.lost.insert(id.clone());
                    stats.lost_changes += 1;
                }
            }
            // A sender notices a new instance before it commits anything else. Otherwise, it keeps publishing and
            // delivering events until another node reports the loss.
            let limit = if is_failover { original.len() } else { usize::MAX };
            for id in &before[&(key + KEYS)] {
                if original.contains(id) && !twin.contains(id) {
                    let known = notes.undelivered.entry(id.clone()).or_default();
                    *known = limit.max(*known);
                    stats.lost_deliveries += 1;
                }
            }
        }
    });
}

/// Statistics on the rollbacks of a run.
#[derive(Debug, Clone, Copy, Default, serde::Serialize, serde::Deserialize)]
pub struct RollbackStats {
    /// Number of times the store was rolled back.
    pub count: u64,
    /// Number of list entries that were discarded.
    pub lost_changes: u64,
    /// Number of delivered events that were put back into the outbox.
    pub lost_deliveries: u64,
    /// Number of certain or possible losses that were reported to the cluster.
    pub reports: u64,
}

/// Returns `true` if every event and reminder has been delivered or is blocked by a dead letter.
#[must_use]
pub fn is_delivered() -> bool {
    (0..KEYS).all(|key| simulation::first_entry(VAULT, &Key::new(&key)) != Some(simulation::EntryStatus::Due))
        && missing_reminder().is_none()
}

/// Checks that the twin of `key` contains the entries of its list exactly once and in order.
fn check_twin(key: u32, undelivered: &BTreeMap<String, usize>, is_rollback_unnoticed: bool) {
    let original = stored_list(key);
    let twin = stored_list(key + KEYS);
    check_committed(&original);
    check_committed(&twin);
    // Positions in `original` of the entries that have not been found in the twin yet.
    let mut pending: Vec<usize> = (0..original.len()).collect();
    for id in &twin {
        let Some(index) = pending.iter().position(|position| original[*position] == *id) else {
            let text = format!("the twin of key {key} contains {id} more often than the list does");
            return book::violation("INV-13, duplicate", text);
        };
        let position = pending.remove(index);
        for overtaken in pending[..index].iter().map(|earlier| &original[*earlier]) {
            if position >= undelivered.get(overtaken).copied().unwrap_or(0) {
                return book::violation("INV-13, order", format!("{id} overtook {overtaken} in the twin of key {key}"));
            }
        }
    }
    if simulation::first_entry(VAULT, &Key::new(&key)) == Some(simulation::EntryStatus::DeadLetter) {
        return;
    }
    for id in pending.iter().map(|position| &original[*position]) {
        // A sender only looks for undone deliveries if it knows about the rollback.
        if !(undelivered.contains_key(id) && is_rollback_unnoticed) {
            return book::violation("INV-13, stuck", format!("{id} never reached the twin of key {key}"));
        }
    }
}

/// Checks the twins, and that every reminder either fired or was dead-lettered because of crashes.
pub fn last_check(is_rollback_unnoticed: bool) {
    NOTES.with_borrow(|notes| {
        for key in 0..KEYS {
            check_twin(key, &notes.undelivered, is_rollback_unnoticed);
        }
    });
    if let Some(KeyedEntry { key, id, .. }) = missing_reminder() {
        book::violation("reminders fire", format!("key {key} is missing {id}"));
    }
}

/// Returns the request of an acknowledged reminder that has neither fired nor been dead-lettered.
fn missing_reminder() -> Option<KeyedEntry> {
    let lists: Vec<List> = (0..KEYS).map(stored_list).collect();
    NOTES.with_borrow(|notes| {
        let mut requests = notes.promised.iter().filter(|entry| !notes.lost.contains(&entry.id)).map(echo);
        requests.find(|it| !lists[it.key as usize].contains(&it.id) && !is_dead_reminder(it.key, &it.id))
    })
}

/// Returns `true` if the reminder that appends `id` was dead-lettered after being interrupted by three crashes.
fn is_dead_reminder(key: u32, id: &str) -> bool {
    let (_, reminders) = simulation::stored_entity(VAULT, &Key::new(&key)).unwrap_or_default();
    let reminders = String::from_utf8_lossy(&reminders);
    // In the encoded list, a reminder's error comes after its request and before the next reminder's method name. The
    // text comes from `count_crash` in `node/crates/jobs/src/delivery/retries.rs`.
    let own = reminders.split_once(id).and_then(|(_, rest)| rest.split(SERVICES[1]).next());
    own.is_some_and(|own| own.contains("three crashes"))
}
