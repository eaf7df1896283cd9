//! Modules with in-memory and durable state, along with the checks on their contents.
//!
//! ```text
//! pad      ephemeral, pre-copied before a move   empty after its owner crashes
//! shelf    ephemeral, transferred in one piece   empty after its owner crashes
//! ledger   durable, in a fenced store            keeps every acknowledged entry, and none from another cluster
//! ```
//!
//! Each module holds a list of appended entries. The expected contents at an epoch depend on that epoch's assignment,
//! which may not have been recorded yet, so checks are deferred to the end of each millisecond.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::TryFutureExt as _;
use outpost::{
    BoxError, Context, Snapshot, SnapshotReader, SnapshotWriter, State,
    fence::{Fence, FenceError},
    simulation::AssignmentRecord,
};
use tokio::{sync::oneshot, time::sleep};
use tonic::{Request, Response, Status};

use crate::{
    app::Admit,
    book,
    machine::turn,
    v1::{
        Appended, Entry,
        ledger_server::{self, LedgerServer},
        pad_server::{self, PadServer},
        shelf_server::{self, ShelfServer},
    },
};

/// The ephemeral module that is pre-copied.
pub const PAD: &str = "pad";
/// The ephemeral module that is transferred in one piece.
pub const SHELF: &str = "shelf";
/// The durable module.
pub const LEDGER: &str = "ledger";
/// ID of the second cluster.
const RIVAL: &str = "rival";
/// Maximum latency of a typical store request, in milliseconds.
const MAX_LATENCY_MS: u64 = 40;
/// Maximum latency of a request that is repeatedly retransmitted. This exceeds both the lease and client deadlines.
const SLOW_LATENCY_MS: u64 = 15_000;

fn me() -> String {
    turn().map(|board| board.name().to_owned()).unwrap_or_default()
}

/// An in-memory list. If `TRACKS` is `true`, it tracks changes so that it can be pre-copied.
#[derive(Debug, Default)]
pub struct List<const TRACKS: bool> {
    entries: Mutex<Vec<String>>,
    /// Index of the first entry added since tracking started.
    tracked: Mutex<usize>,
    /// Whether the list has been passed to a module factory.
    has_instance: AtomicBool,
}

impl<const TRACKS: bool> List<TRACKS> {
    fn entries(&self) -> MutexGuard<'_, Vec<String>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tracked(&self) -> MutexGuard<'_, usize> {
        self.tracked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<const TRACKS: bool> Snapshot for List<TRACKS> {
    async fn snapshot(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        let entries = self.entries().clone();
        if !TRACKS {
            book::lists(|lists| lists.sealed(SHELF, &entries));
        }
        Ok(out.write(serde_json::to_vec(&entries)?).await?)
    }

    async fn restore(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        let entries = serde_json::from_slice(&from.rest().await?)?;
        *self.entries() = entries;
        // The state check restores a snapshot into a scratch list, which must not be recorded.
        if !TRACKS && self.has_instance.load(Ordering::Relaxed) {
            book::lists(|lists| lists.read(SHELF));
        }
        Ok(())
    }

    fn track_changes(&self, track: bool) -> bool {
        if track {
            *self.tracked() = self.entries().len();
        }
        TRACKS
    }

    async fn changes(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        let entries = self.entries().clone();
        let since = *self.tracked();
        book::lists(|lists| lists.sealed(PAD, &entries));
        Ok(out.write(serde_json::to_vec(&(since, &entries[since..]))?).await?)
    }

    async fn apply(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        let (since, new): (usize, Vec<String>) = serde_json::from_slice(&from.rest().await?)?;
        let mut entries = self.entries();
        if entries.len() < since {
            return Err("the copy is older than the changes".into());
        }
        // The pre-copy may already include some of the new entries.
        entries.truncate(since);
        entries.extend(new);
        book::lists(|lists| lists.read(PAD));
        Ok(())
    }
}

/// A service backed by an in-memory list.
struct ListService<const TRACKS: bool> {
    ctx: Context,
    list: State<List<TRACKS>>,
    name: &'static str,
    /// Epoch of the most recent call.
    called: AtomicU64,
}

impl<const TRACKS: bool> ListService<TRACKS> {
    async fn add(&self, Entry { id, work_ms }: Entry) -> Appended {
        // Half of the calls do their work after taking effect rather than before.
        let (before, after) = if rand::random_bool(0.5) { (work_ms, 0) } else { (0, work_ms) };
        if before > 0 {
            sleep(Duration::from_millis(before.into())).await;
        }
        // Read the epoch after sleeping, because in-flight calls carry over when an owner continues in a new epoch.
        let epoch = self.ctx.epoch();
        if self.called.swap(epoch, Ordering::Relaxed) != epoch {
            let entries = self.list.entries().clone();
            book::lists(|lists| lists.opened(self.name, epoch, entries));
        }
        let place = {
            let mut entries = self.list.entries();
            entries.push(id.clone());
            entries.len() as u64
        };
        let node = me();
        book::appended(&id, self.name, epoch, &node);
        if after > 0 {
            sleep(Duration::from_millis(after.into())).await;
        }
        Appended { id, node, epoch, place, ..Appended::default() }
    }
}

#[tonic::async_trait]
impl pad_server::Pad for ListService<true> {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        Ok(Response::new(self.add(request.into_inner()).await))
    }
}

#[tonic::async_trait]
impl shelf_server::Shelf for ListService<false> {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        Ok(Response::new(self.add(request.into_inner()).await))
    }
}

/// Creates the `pad` module.
///
/// # Errors
///
/// This function never fails.
pub async fn pad(
    admit: Admit,
    ctx: Context,
    list: State<List<true>>,
) -> Result<Watched<PadServer<impl pad_server::Pad>>, BoxError> {
    Ok(PadServer::with_interceptor(ListService { ctx, list, name: PAD, called: AtomicU64::new(0) }, admit))
}

/// Creates the `shelf` module.
///
/// # Errors
///
/// This function never fails.
pub async fn shelf(
    admit: Admit,
    ctx: Context,
    list: State<List<false>>,
) -> Result<Watched<ShelfServer<impl shelf_server::Shelf>>, BoxError> {
    list.has_instance.store(true, Ordering::Relaxed);
    Ok(ShelfServer::with_interceptor(ListService { ctx, list, name: SHELF, called: AtomicU64::new(0) }, admit))
}

/// A server that records the calls it admits.
type Watched<S> = tonic::service::interceptor::InterceptedService<S, Admit>;

struct LedgerService {
    ctx: Context,
}

#[tonic::async_trait]
impl ledger_server::Ledger for LedgerService {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        let Entry { id, work_ms } = request.into_inner();
        let epoch = self.ctx.epoch();
        let cluster = cluster_of(&self.ctx.fence().token());
        sleep(Duration::from_millis(work_ms.into())).await;
        let place = store_request(cluster, epoch, Some(id.clone())).await;
        let place = place.map_err(|fenced| Status::aborted(fenced.to_string()))?;
        Ok(Response::new(Appended { id, node: me(), epoch, place }))
    }
}

/// Creates the `ledger` module.
///
/// # Errors
///
/// This function never fails.
pub async fn ledger(admit: Admit, ctx: Context) -> Result<Watched<LedgerServer<impl ledger_server::Ledger>>, BoxError> {
    let cluster = cluster_of(&ctx.fence().token());
    ctx.on_activate(move |epoch| store_request(cluster.clone(), epoch, None).map_ok(drop));
    Ok(LedgerServer::with_interceptor(LedgerService { ctx }, admit))
}

fn cluster_of(token: &str) -> String {
    token.split(' ').next().unwrap_or_default().to_owned()
}

/// Simulates a second cluster that was accidentally pointed at the ledger's store, and whose epochs overtake ours.
pub async fn rival() {
    for epoch in 1_u64.. {
        sleep(Duration::from_millis(rand::random_range(100..2000))).await;
        if book::lists(|lists| lists.fence.is_none()) {
            continue;
        }
        // The result can be ignored, because the stored token shows whether the fence was raised.
        let _ = store_request(RIVAL.to_owned(), epoch * 10, None).await;
        if book::lists(|lists| lists.token().is_some_and(|token| cluster_of(token) == RIVAL)) {
            // The simulated store reports a violation if it accepts this write.
            let _ = store_request(RIVAL.to_owned(), epoch * 10, Some(format!("{RIVAL}-{epoch}"))).await;
        }
    }
}

/// Sends an entry to the store, or only raises the fence if `id` is `None`. The request arrives even if the sender
/// dies.
async fn store_request(cluster: String, epoch: u64, id: Option<String>) -> Result<u64, FenceError> {
    // Use a detached fence, because the node's own fence would notify its supervisor from outside the node's turn.
    let fence = Fence::detached(LEDGER, &cluster, epoch).expect("the names are valid");
    let (done, response) = oneshot::channel();
    let long = id.is_some() && rand::random_ratio(1, 16);
    let now_ms = book::now_ms();
    book::lists(|lists| {
        let way = if long && lists.slow { SLOW_LATENCY_MS } else { MAX_LATENCY_MS };
        let at = now_ms + rand::random_range(1..way);
        lists.in_flight.push(Sent { at, fence, epoch, id, node: me(), done });
    });
    match response.await {
        Ok(response) => response,
        // The store never drops a request without responding.
        Err(_) => std::future::pending().await,
    }
}

/// An in-flight request to the ledger's store.
#[derive(Debug)]
struct Sent {
    /// Arrival time, in milliseconds.
    at: u64,
    fence: Fence,
    epoch: u64,
    id: Option<String>,
    node: String,
    done: oneshot::Sender<Result<u64, FenceError>>,
}

/// The state with which an instance started serving.
#[derive(Debug)]
struct Opened {
    module: &'static str,
    epoch: u64,
    entries: Vec<String>,
}

#[derive(Debug, Clone)]
struct Owned {
    owner: (String, u64),
    since: u64,
    taken_over: bool,
}

/// The epoch, node and list position reported in a response.
type Observed = (u64, String, u64);

/// The history of the lists, together with the ledger's simulated store.
#[derive(Debug, Default)]
pub struct Lists {
    /// First violation that has not been reported yet.
    pub wrong: Option<(&'static str, String)>,
    /// Snapshots written by each module.
    sealed: BTreeMap<&'static str, BTreeSet<Vec<String>>>,
    opened: Vec<Opened>,
    /// Latest contents of the list, by module and epoch.
    left: BTreeMap<(String, u64), Vec<String>>,
    /// Ownership information, by module and epoch.
    owned: BTreeMap<(String, u64), Owned>,
    /// The highest epoch of each module whose in-memory state may have been lost in a rollback of the store.
    rewound: BTreeMap<String, u64>,
    now_ms: u64,
    /// Node that most recently finished reading each module's state, and the time at which it did.
    read: BTreeMap<&'static str, (String, u64)>,
    /// Response received for each call.
    responses: BTreeMap<String, (&'static str, Observed)>,
    /// Whether some store requests are heavily delayed.
    pub slow: bool,
    /// In-flight store requests. The next two fields hold the store's fence and contents.
    in_flight: Vec<Sent>,
    fence: Option<(String, u64)>,
    stored: Vec<String>,
}

impl Lists {
    fn violated(&mut self, invariant: &'static str, text: String) {
        self.wrong.get_or_insert((invariant, text));
    }

    /// Records that the current node has finished reading a module's state.
    fn read(&mut self, module: &'static str) {
        self.read.insert(module, (me(), self.now_ms));
    }

    /// Returns `true` if `node` has read the module's state since `since_ms`, or if there is no state to transfer.
    #[must_use]
    pub fn is_read_by(&self, module: &str, node: &str, since_ms: u64) -> bool {
        let travels = [PAD, SHELF].contains(&module);
        !travels || self.read.get(module).is_some_and(|(by, at)| by == node && *at >= since_ms)
    }

    /// Records the owner specified by an assignment.
    pub fn owned(&mut self, module: &str, record: &AssignmentRecord, owner: &(String, u64)) {
        let since = record.since;
        let taken_over = record.epoch == record.fence;
        let owned = || Owned { owner: owner.clone(), since, taken_over };
        self.owned.entry((module.to_owned(), record.epoch)).or_insert_with(owned);
    }

    /// Records that the store has lost an assignment of `module`, whose epochs had not gone beyond `epoch`.
    pub fn rewind(&mut self, module: &str, epoch: u64) {
        let known = self.rewound.entry(module.to_owned()).or_default();
        *known = epoch.max(*known);
    }

    /// Returns `true` if the in-memory state of `module` at `epoch` may have been lost in a rollback of the store.
    #[must_use]
    pub fn is_rewound(&self, module: &str, epoch: u64) -> bool {
        module != LEDGER && self.rewound.get(module).is_some_and(|last| epoch <= *last)
    }

    /// Returns `true` if the state at epoch `after` may have been lost by epoch `until`, due to a failover to a node
    /// that did not hold that state.
    fn lost(&self, module: &str, after: u64, until: u64) -> bool {
        if after >= until {
            return false;
        }
        let had = self.owned.get(&(module.to_owned(), after)).map(|owned| &owned.owner);
        let mut later = self.owned.range((module.to_owned(), after + 1)..=(module.to_owned(), until));
        later.any(|(_, owned)| owned.taken_over && (owned.since > after || Some(&owned.owner) != had))
    }

    /// Returns `true` if the owner is continuing with a list that it held at an earlier epoch.
    fn goes_on(&self, module: &str, epoch: u64, entries: &[String]) -> bool {
        let Some(owned) = self.owned.get(&(module.to_owned(), epoch)) else { return false };
        let mut earlier = self.left.range((module.to_owned(), owned.since)..(module.to_owned(), epoch));
        earlier.any(|(_, list)| list.starts_with(entries))
    }

    /// Records a snapshot taken for a move.
    fn sealed(&mut self, module: &'static str, entries: &[String]) {
        self.sealed.entry(module).or_default().insert(entries.to_vec());
    }

    fn opened(&mut self, module: &'static str, epoch: u64, entries: Vec<String>) {
        if self.left.contains_key(&(module.to_owned(), epoch)) {
            return;
        }
        self.left.insert((module.to_owned(), epoch), entries.clone());
        self.opened.push(Opened { module, epoch, entries });
    }

    /// Records that an entry was appended.
    pub fn appended(&mut self, module: &str, epoch: u64, id: &str) {
        let list = self.left.entry((module.to_owned(), epoch)).or_default();
        let again = list.iter().any(|known| known == id);
        list.push(id.to_owned());
        if again {
            self.violated(
                "INV-2, duplicate execution",
                format!("{id} was added twice to `{module}`, the second time at epoch {epoch}"),
            );
        }
    }

    /// Records a successful response.
    pub fn responded(&mut self, module: &'static str, appended: &Appended) {
        let response: Observed = (appended.epoch, appended.node.clone(), appended.place);
        self.responses.insert(appended.id.clone(), (module, response));
        if module == LEDGER && self.stored.iter().filter(|id| **id == appended.id).count() != 1 {
            self.violated(
                "INV-3, lost update",
                format!("{} was acknowledged by the ledger but is not stored exactly once", appended.id),
            );
        }
    }

    /// Checks the instances that started serving during the last millisecond.
    pub fn settle(&mut self) {
        for opened in std::mem::take(&mut self.opened) {
            self.check(&opened);
        }
    }

    fn check(&mut self, opened: &Opened) {
        let Opened { module, epoch, entries } = opened;
        let earlier = self.left.range((module.to_string(), 0)..(module.to_string(), *epoch));
        let before = earlier.last().map(|((_, epoch), _)| *epoch);
        if before.is_some_and(|before| self.is_rewound(module, before)) {
            // The owner continues with whatever it has, which can be any earlier state.
            return;
        }
        let carried = before.is_some_and(|before| !self.lost(module, before, *epoch));
        let count = entries.len();
        let sealed = self.sealed.get(module).is_some_and(|sealed| sealed.contains(entries));
        // A target that had already received the release when the source died continues with the transferred state.
        let given = self.owned.get(&(module.to_string(), *epoch)).is_some_and(|owned| owned.since < *epoch);
        if self.goes_on(module, *epoch, entries) || (sealed && (carried || given)) {
            // The instance kept its own state or received a complete snapshot.
        } else if carried {
            let text = format!("`{module}` has {count} entries at epoch {epoch}, which match no snapshot");
            self.violated("INV-3, wrong state", text);
        } else if !entries.is_empty() {
            let text = format!("`{module}` failed over at epoch {epoch} with {count} entries, but should be empty");
            self.violated("INV-3, wrong state", text);
        }
        if let Some(before) = before {
            self.acknowledged(module, before, *epoch, entries);
        }
    }

    /// Checks that every entry acknowledged up to epoch `before` appears exactly once in the list at `epoch` (INV-3).
    fn acknowledged(&mut self, module: &str, before: u64, epoch: u64, entries: &[String]) {
        let there: BTreeSet<&String> = entries.iter().collect();
        let missing = self.responses.iter().find(|(id, (of, response))| {
            let is_expected = *of == module && response.0 <= before && !self.is_rewound(module, response.0);
            is_expected && !self.lost(module, response.0, epoch) && !there.contains(id)
        });
        if let Some((id, (_, response))) = missing {
            let text = format!("{id} was acknowledged by `{module}` as {response:?}, but is missing at epoch {epoch}");
            self.violated("INV-3, lost update", text);
        } else if there.len() != entries.len() {
            self.violated("INV-3, lost update", format!("`{module}` has a duplicate entry at epoch {epoch}"));
        }
    }

    /// Runs the final checks, after the clients have stopped.
    pub fn last_check(&mut self) {
        self.settle();
        for module in [PAD, SHELF] {
            let list = self.left.range((module.to_owned(), 0)..=(module.to_owned(), u64::MAX)).last();
            if let Some(((_, epoch), entries)) = list.map(|(key, entries)| (key.clone(), entries.clone())) {
                self.acknowledged(module, epoch, epoch, &entries);
            }
        }
        let stored = self.stored.clone();
        self.acknowledged(LEDGER, u64::MAX, 0, &stored);
    }

    /// Executes the store requests that have arrived by `now_ms`, and returns the entries that were added.
    pub fn arrive(&mut self, now_ms: u64) -> Vec<(String, String)> {
        self.now_ms = now_ms;
        let mut added = Vec::new();
        for Sent { fence, epoch, id, node, done, .. } in
            self.in_flight.extract_if(.., |sent| sent.at <= now_ms).collect::<Vec<_>>()
        {
            let response = match &id {
                Some(id) => self.write(&fence, epoch, id),
                None => self.raise(&fence, epoch).map(|()| 0),
            };
            added.extend(id.filter(|_| response.is_ok()).map(|id| (id, node)));
            // The sender may have been killed in the meantime.
            let _ = done.send(response);
        }
        added
    }

    fn token(&self) -> Option<&str> {
        self.fence.as_ref().map(|(token, _)| token.as_str())
    }

    fn raise(&mut self, fence: &Fence, epoch: u64) -> Result<(), FenceError> {
        if self.token().is_none_or(|stored| fence.may_replace(stored)) {
            self.fence = Some((fence.token(), epoch));
        }
        fence.check(self.token())
    }

    /// Appends an entry in a store transaction that checks the fence.
    fn write(&mut self, fence: &Fence, epoch: u64, id: &str) -> Result<u64, FenceError> {
        fence.check(self.token())?;
        if self.fence.as_ref().is_some_and(|(_, stored)| epoch < *stored) {
            let text = format!("the store accepted {id} at epoch {epoch}, but its fence is at {:?}", self.fence);
            self.violated("INV-12, fencing", text);
        } else if cluster_of(&fence.token()) == RIVAL {
            self.violated(
                "INV-12, fencing across clusters",
                format!("the store accepted {id}, which a second cluster wrote at epoch {epoch}"),
            );
        }
        if self.stored.iter().any(|known| known == id) {
            self.violated(
                "INV-2, duplicate execution",
                format!("the store accepted a duplicate of {id} at epoch {epoch}"),
            );
        }
        self.stored.push(id.to_owned());
        Ok(self.stored.len() as u64)
    }
}
