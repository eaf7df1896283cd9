//! Modules with state, one of each class whose state travels; and what must be true of what they hold.
//!
//! ```text
//! pad      ephemeral, copied before it moves     empty after a crash of its owner
//! shelf    checkpointed                          after a crash, what the newest checkpoint has
//! ledger   durable, in a store with a fence      whatever happens, all that was acknowledged, and nothing of another cluster
//! ```
//! Each holds a list of the entries that were added. What a list must be at an epoch is known when the placement's records
//! of that epoch are: so what is noted amid a millisecond is checked at its end.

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
    simulation::{self, Record},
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

/// The ephemeral module.
pub const PAD: &str = "pad";
/// The checkpointed one.
pub const SHELF: &str = "shelf";
/// The durable one.
pub const LEDGER: &str = "ledger";
/// The id of the second cluster.
const RIVAL: &str = "rival";
/// How long something is usually on its way to the store at the most, in milliseconds.
const WAY: u64 = 40;
/// And if it has to be sent again and again: longer than a lease, and than callers wait.
const LONG_WAY: u64 = 15_000;

fn me() -> String {
    turn().map(|board| board.name().to_owned()).unwrap_or_default()
}

/// A list in memory. The `TRACKS` one is copied before it moves.
#[derive(Debug, Default)]
pub struct List<const TRACKS: bool> {
    entries: Mutex<Vec<String>>,
    /// The first entry since tracking began.
    tracked: Mutex<usize>,
    /// Whether a factory has got the list.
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
        // The writer of a checkpoint reads it back, into a list that no instance has.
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
        // The copy may have some of them.
        entries.truncate(since);
        entries.extend(new);
        book::lists(|lists| lists.read(PAD));
        Ok(())
    }
}

/// What serves a list in memory.
struct Listing<const TRACKS: bool> {
    ctx: Context,
    list: State<List<TRACKS>>,
    name: &'static str,
    /// The last epoch at which it was called.
    called: AtomicU64,
}

impl<const TRACKS: bool> Listing<TRACKS> {
    async fn add(&self, Entry { id, work_ms }: Entry) -> Appended {
        // Some calls go on after their effect.
        let (before, after) = if rand::random_bool(0.5) { (work_ms, 0) } else { (0, work_ms) };
        if before > 0 {
            sleep(Duration::from_millis(before.into())).await;
        }
        // An owner that goes on does so with the calls inside.
        let epoch = self.ctx.epoch();
        if self.called.swap(epoch, Ordering::Relaxed) != epoch {
            let entries = self.list.entries().clone();
            book::lists(|lists| lists.opened(self.name, epoch, entries, None));
        }
        let place = {
            let mut entries = self.list.entries();
            entries.push(id.clone());
            entries.len() as u64
        };
        let node = me();
        book::appended(&id, self.name, epoch, &node, 0);
        if after > 0 {
            sleep(Duration::from_millis(after.into())).await;
        }
        Appended { id, node, epoch, place, ..Appended::default() }
    }
}

#[tonic::async_trait]
impl pad_server::Pad for Listing<true> {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        Ok(Response::new(self.add(request.into_inner()).await))
    }
}

#[tonic::async_trait]
impl shelf_server::Shelf for Listing<false> {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        Ok(Response::new(self.add(request.into_inner()).await))
    }
}

/// # Errors
/// None.
pub async fn pad(
    admit: Admit,
    ctx: Context,
    list: State<List<true>>,
) -> Result<Watched<PadServer<impl pad_server::Pad>>, BoxError> {
    Ok(PadServer::with_interceptor(Listing { ctx, list, name: PAD, called: AtomicU64::new(0) }, admit))
}

/// # Errors
/// None.
pub async fn shelf(
    admit: Admit,
    ctx: Context,
    list: State<List<false>>,
) -> Result<Watched<ShelfServer<impl shelf_server::Shelf>>, BoxError> {
    list.has_instance.store(true, Ordering::Relaxed);
    let opened = list.clone();
    ctx.on_activate(move |epoch| {
        let entries = opened.entries().clone();
        // Before this owner writes one.
        let newest = simulation::checkpoints().into_iter().rev().find(|(name, _)| name.contains("/shelf/"));
        let newest = newest.and_then(|(_, content)| simulation::state_of(content));
        let newest = newest.and_then(|state| serde_json::from_slice(&state).ok()).unwrap_or_default();
        book::lists(|lists| lists.opened(SHELF, epoch, entries, Some(newest)));
        async { Ok::<_, BoxError>(()) }
    });
    Ok(ShelfServer::with_interceptor(Listing { ctx, list, name: SHELF, called: AtomicU64::new(0) }, admit))
}

/// A server that notes which calls were let in.
type Watched<S> = tonic::service::interceptor::InterceptedService<S, Admit>;

struct Booking {
    ctx: Context,
}

#[tonic::async_trait]
impl ledger_server::Ledger for Booking {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        let Entry { id, work_ms } = request.into_inner();
        let epoch = self.ctx.epoch();
        let cluster = cluster_of(&self.ctx.fence().token());
        sleep(Duration::from_millis(work_ms.into())).await;
        let place = at_the_store(cluster, epoch, Some(id.clone())).await;
        let place = place.map_err(|fenced| Status::aborted(fenced.to_string()))?;
        Ok(Response::new(Appended { id, node: me(), generation: 0, epoch, place, is_first_hand: true }))
    }

    async fn append_once(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        Ok(self.append(request).await?.map(|appended| Appended { is_first_hand: false, ..appended }))
    }
}

/// # Errors
/// None.
pub async fn ledger(admit: Admit, ctx: Context) -> Result<Watched<LedgerServer<impl ledger_server::Ledger>>, BoxError> {
    let cluster = cluster_of(&ctx.fence().token());
    ctx.on_activate(move |epoch| at_the_store(cluster.clone(), epoch, None).map_ok(drop));
    Ok(LedgerServer::with_interceptor(Booking { ctx }, admit))
}

fn cluster_of(token: &str) -> String {
    token.split(' ').next().unwrap_or_default().to_owned()
}

/// Plays a second cluster that was started on the ledger's store by mistake. Its epochs climb over those of the first.
pub async fn rival() {
    for epoch in 1_u64.. {
        sleep(Duration::from_millis(rand::random_range(100..2000))).await;
        if book::lists(|lists| lists.fence.is_none()) {
            continue;
        }
        // A refusal shows in the token.
        let _ = at_the_store(RIVAL.to_owned(), epoch * 10, None).await;
        if book::lists(|lists| lists.token().is_some_and(|token| cluster_of(token) == RIVAL)) {
            // The store itself notices such a write.
            let _ = at_the_store(RIVAL.to_owned(), epoch * 10, Some(format!("{RIVAL}-{epoch}"))).await;
        }
    }
}

/// Sends an entry to the store, or only the epoch. What was sent arrives, whatever becomes of the sender.
async fn at_the_store(cluster: String, epoch: u64, id: Option<String>) -> Result<u64, FenceError> {
    // The node's own fence would report to its supervisor, from the store's thread of events.
    let fence = Fence::detached(LEDGER, &cluster, epoch).expect("the names are valid");
    let (done, response) = oneshot::channel();
    let long = id.is_some() && rand::random_ratio(1, 16);
    let now_ms = book::now_ms();
    book::lists(|lists| {
        let way = if long && lists.slow { LONG_WAY } else { WAY };
        let at = now_ms + rand::random_range(1..way);
        lists.under_way.push(Sent { at, fence, epoch, id, node: me(), done });
    });
    match response.await {
        Ok(response) => response,
        // The store never drops one.
        Err(_) => std::future::pending().await,
    }
}

/// What is on its way to the store of the ledger.
#[derive(Debug)]
struct Sent {
    /// When it arrives, in milliseconds.
    at: u64,
    fence: Fence,
    epoch: u64,
    id: Option<String>,
    node: String,
    done: oneshot::Sender<Result<u64, FenceError>>,
}

/// What an instance began to serve with.
#[derive(Debug)]
struct Opened {
    module: &'static str,
    epoch: u64,
    entries: Vec<String>,
    /// Of the newest checkpoint.
    checkpoint: Option<Vec<String>>,
}

#[derive(Debug, Clone)]
struct Owned {
    owner: (String, u64),
    since: u64,
    taken_over: bool,
}

/// An answer: the epoch, the node and the place in the list.
type Observed = (u64, String, u64);

/// What is known of the lists, and the store of the ledger.
#[derive(Debug, Default)]
pub struct Lists {
    /// What was wrong first, and is not told yet.
    pub wrong: Option<(&'static str, String)>,
    /// What was written as the state of a module.
    sealed: BTreeMap<&'static str, BTreeSet<Vec<String>>>,
    opened: Vec<Opened>,
    /// The list of each epoch of a module, as far as it has come.
    left: BTreeMap<(String, u64), Vec<String>>,
    /// Who owns each epoch of a module, since when that one has had it, and whether it got it by a take-over.
    owned: BTreeMap<(String, u64), Owned>,
    now_ms: u64,
    /// Who has read the last of a module's state, and when.
    read: BTreeMap<&'static str, (String, u64)>,
    /// The first answer that each call got.
    responses: BTreeMap<String, (&'static str, Observed)>,
    /// Whether some of what is sent to the store is on its way for long.
    pub slow: bool,
    /// The store: what is on its way to it, its epoch, and what it holds.
    under_way: Vec<Sent>,
    fence: Option<(String, u64)>,
    stored: Vec<String>,
}

impl Lists {
    fn violated(&mut self, invariant: &'static str, text: String) {
        self.wrong.get_or_insert((invariant, text));
    }

    /// The node whose turn it is has read the last of a module's state.
    fn read(&mut self, module: &'static str) {
        self.read.insert(module, (me(), self.now_ms));
    }

    /// Whether a node has, since then. Of a module without such a state there is nothing to read.
    #[must_use]
    pub fn is_read_by(&self, module: &str, node: &str, since_ms: u64) -> bool {
        let travels = [PAD, SHELF].contains(&module);
        !travels || self.read.get(module).is_some_and(|(by, at)| by == node && *at >= since_ms)
    }

    /// A record tells of an owner.
    pub fn owned(&mut self, module: &str, record: &Record, owner: &(String, u64)) {
        let since = record.since;
        let taken_over = record.epoch == record.fence;
        let owned = || Owned { owner: owner.clone(), since, taken_over };
        self.owned.entry((module.to_owned(), record.epoch)).or_insert_with(owned);
    }

    /// Whether what was there at one epoch may have been lost until another one: somebody took over who had not had the module
    /// at the first.
    fn lost(&self, module: &str, after: u64, until: u64) -> bool {
        if after >= until {
            return false;
        }
        let had = self.owned.get(&(module.to_owned(), after)).map(|owned| &owned.owner);
        let mut later = self.owned.range((module.to_owned(), after + 1)..=(module.to_owned(), until));
        later.any(|(_, owned)| owned.taken_over && (owned.since > after || Some(&owned.owner) != had))
    }

    /// Whether an owner goes on with a list that it had at an earlier epoch.
    fn goes_on(&self, module: &str, epoch: u64, entries: &[String]) -> bool {
        let Some(owned) = self.owned.get(&(module.to_owned(), epoch)) else { return false };
        let mut earlier = self.left.range((module.to_owned(), owned.since)..(module.to_owned(), epoch));
        earlier.any(|(_, list)| list.starts_with(entries))
    }

    /// A module writes its state, for another node or a checkpoint.
    fn sealed(&mut self, module: &'static str, entries: &[String]) {
        self.sealed.entry(module).or_default().insert(entries.to_vec());
    }

    fn opened(&mut self, module: &'static str, epoch: u64, entries: Vec<String>, checkpoint: Option<Vec<String>>) {
        if self.left.contains_key(&(module.to_owned(), epoch)) && checkpoint.is_none() {
            return;
        }
        self.left.insert((module.to_owned(), epoch), entries.clone());
        self.opened.push(Opened { module, epoch, entries, checkpoint });
    }

    /// An entry was added.
    pub fn appended(&mut self, module: &str, epoch: u64, id: &str) {
        let list = self.left.entry((module.to_owned(), epoch)).or_default();
        let again = list.iter().any(|known| known == id);
        list.push(id.to_owned());
        if again {
            self.violated("I4", format!("{id} was added twice to `{module}`, the second time at epoch {epoch}"));
        }
    }

    /// A call has been answered.
    pub fn responded(&mut self, module: &'static str, appended: &Appended) {
        let response: Observed = (appended.epoch, appended.node.clone(), appended.place);
        let Some((_, first)) = self.responses.get(&appended.id).cloned() else {
            self.responses.insert(appended.id.clone(), (module, response));
            if module == LEDGER && self.stored.iter().filter(|id| **id == appended.id).count() != 1 {
                self.violated("I3", format!("{} was acknowledged by the ledger, and is not there once", appended.id));
            }
            return;
        };
        let one = first.0.min(response.0);
        let other = first.0.max(response.0);
        if first != response && !self.lost(module, one, other) {
            let text = format!("{} was answered {first:?}, and then {response:?}, by `{module}`", appended.id);
            self.violated("I4", text);
        }
        // The entry is the later one's.
        self.responses.insert(appended.id.clone(), (module, response));
    }

    /// Whether a call is one of a list: those are checked here.
    #[must_use]
    pub fn is_of_one(&self, call: &str) -> bool {
        call.starts_with(PAD) || call.starts_with(SHELF)
    }

    /// All that was noted in a millisecond is checked.
    pub fn settle(&mut self) {
        for opened in std::mem::take(&mut self.opened) {
            self.check(&opened);
        }
    }

    fn check(&mut self, opened: &Opened) {
        let Opened { module, epoch, entries, checkpoint } = opened;
        let earlier = self.left.range((module.to_string(), 0)..(module.to_string(), *epoch));
        let before = earlier.last().map(|((_, epoch), _)| *epoch);
        let carried = before.is_some_and(|before| !self.lost(module, before, *epoch));
        let count = entries.len();
        let sealed = self.sealed.get(module).is_some_and(|sealed| sealed.contains(entries));
        // One that had the word when the other was lost goes on with what it was given.
        let given = self.owned.get(&(module.to_string(), *epoch)).is_some_and(|owned| owned.since < *epoch);
        if self.goes_on(module, *epoch, entries) || (sealed && (carried || given)) {
            // With what it had, or with all that was there.
        } else if carried {
            let text = format!("`{module}` has {count} entries at epoch {epoch}, and nobody sealed such a state");
            self.violated("I9", text);
        } else if *entries != checkpoint.clone().unwrap_or_default() {
            let text = format!(
                "`{module}` was taken over at epoch {epoch} with {count} entries, which are not those of its last checkpoint"
            );
            self.violated("I9", text);
        }
        if let Some(before) = before {
            self.acknowledged(module, before, *epoch, entries);
        }
    }

    /// What was acknowledged up to an epoch is in the list of a later one, once. (I3)
    fn acknowledged(&mut self, module: &str, before: u64, epoch: u64, entries: &[String]) {
        let there: BTreeSet<&String> = entries.iter().collect();
        let missing = self.responses.iter().find(|(id, (of, response))| {
            *of == module && response.0 <= before && !self.lost(module, response.0, epoch) && !there.contains(id)
        });
        if let Some((id, (_, response))) = missing {
            let text =
                format!("{id} was acknowledged by `{module}` as {response:?}, and is not there at epoch {epoch}");
            self.violated("I3", text);
        } else if there.len() != entries.len() {
            self.violated("I3", format!("`{module}` has an entry twice at epoch {epoch}"));
        }
    }

    /// When nobody calls any more.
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

    /// What has arrived at the store by now: transactions, in some order. Returns the entries that were added.
    pub fn arrive(&mut self, now_ms: u64) -> Vec<(String, String)> {
        self.now_ms = now_ms;
        let mut added = Vec::new();
        for Sent { fence, epoch, id, node, done, .. } in
            self.under_way.extract_if(.., |sent| sent.at <= now_ms).collect::<Vec<_>>()
        {
            let response = match &id {
                Some(id) => self.write(&fence, epoch, id),
                None => self.raise(&fence, epoch).map(|()| 0),
            };
            added.extend(id.filter(|_| response.is_ok()).map(|id| (id, node)));
            // Whoever sent it may have ended.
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

    /// A transaction of the store.
    fn write(&mut self, fence: &Fence, epoch: u64, id: &str) -> Result<u64, FenceError> {
        fence.check(self.token())?;
        if self.fence.as_ref().is_some_and(|(_, stored)| epoch < *stored) {
            let text = format!("the store took {id} at epoch {epoch}, and its fence is at {:?}", self.fence);
            self.violated("I6", text);
        } else if cluster_of(&fence.token()) == RIVAL {
            self.violated("I6, INV-12", format!("the store took {id}, which a second cluster wrote at epoch {epoch}"));
        }
        if self.stored.iter().any(|known| known == id) {
            self.violated("INV-2, I4", format!("the store has {id}, and got it again at epoch {epoch}"));
        }
        self.stored.push(id.to_owned());
        Ok(self.stored.len() as u64)
    }
}
