//! Builds and verifies a shard's indexes in the background.
//!
//! ```text
//! read a page of entities ─▶ compute their entries ─┬─ same as stored: nothing to do
//!                                                   └─ different: lock the entity, read it again, write the entries
//! ```
//!
//! Calls keep the entries of the entities that they change up to date, so an entity that has been swept stays correct.

mod duplicates;
mod rows;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt as _, StreamExt as _,
    stream::{self, FuturesUnordered},
};
use outpost_call::context::error::CallError;
use outpost_core::BoxError;
use outpost_module::{state::format::StateFormat, supervision::Problem};
use outpost_proto::shard::{AsKey as _, HashRange, Key};
use outpost_store::{
    batch::{EntityChange, Row},
    index_stamps::{IndexStamp, KEY_INDEX},
    scans::ListedEntity,
};
use prost::Message as _;
use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};

use crate::{
    delivery::reminders::reminder::{SavedReminders, earliest_needed},
    instance::EntityRuntime,
    metadata::EntityMetadata,
    model::add_values,
    transaction::storage::{EntityStorage, PreparedChange},
};

/// Maximum number of entities that are read at once.
const PAGE: usize = 512;
/// Maximum number of entities that are written concurrently. They share commits with the node's calls, so a
/// higher value speeds up the build at the cost of their latency.
const MAX_REPAIRS: usize = 128;
/// Maximum number of entities whose collection rows are compared or corrected concurrently.
const MAX_ROW_SWEEPS: usize = 8;
/// Number of entities to inspect before letting other tasks run.
const YIELD_INTERVAL: usize = 32;
/// Interval at which progress is saved and reported, and minimum delay between two passes.
const INTERVAL: Duration = Duration::from_secs(1);

/// The reason why an entity could not be indexed, keyed by the name of the index.
type IndexFailures = BTreeMap<String, String>;

/// The reasons why indexes have to be swept again.
#[derive(Default)]
struct SweepProblems {
    /// These keep an index from being queried.
    failures: IndexFailures,
    /// These only leave an entity out of it.
    duplicates: IndexFailures,
}

impl SweepProblems {
    fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, text) in &self.failures {
            lines.push(format!("cannot finish {}: {text}", describe_index(name)));
        }
        for (name, text) in &self.duplicates {
            lines.push(format!("index `{name}` leaves out a duplicate: {text}"));
        }
        lines
    }
}

/// The result of comparing an entity's stored entries with the ones that it should have.
struct Inspection {
    stored: EntityMetadata,
    correct: EntityMetadata,
    /// The indexes whose functions failed for the entity.
    failures: IndexFailures,
    /// The reason why the state cannot be decoded. The entity then keeps its entries in the declared indexes.
    unreadable: Option<String>,
}

/// The state of one pass over the shard.
struct SweepPass<'a> {
    storage: &'a EntityStorage,
    range: HashRange,
    stamps: Vec<IndexStamp>,
    problems: SweepProblems,
    saved_at: Instant,
}

impl SweepPass<'_> {
    async fn save(&mut self) -> Result<(), BoxError> {
        self.storage.rows.save_stamps(self.range, self.stamps.clone()).await?;
        self.storage.stamps.send_replace(self.stamps.clone());
        self.saved_at = Instant::now();
        Ok(())
    }

    /// Takes indexes offline that were believed to be complete, but have outdated entries at `hash` or later.
    async fn invalidate(&mut self, names: &BTreeSet<String>, hash: u16) -> Result<(), BoxError> {
        let mut is_changed = false;
        for stamp in self.stamps.iter_mut().filter(|stamp| stamp.is_complete && names.contains(&stamp.name)) {
            stamp.is_complete = false;
            stamp.next_hash = stamp.next_hash.min(hash.into());
            is_changed = true;
        }
        if is_changed {
            self.save().await?;
            self.storage.model.on_problem.notify_waiters();
        }
        Ok(())
    }

    fn add_failures(&mut self, failures: IndexFailures) {
        for (name, text) in failures {
            self.problems.failures.entry(name).or_insert(text);
        }
    }

    /// Holds back every unfinished index that the program declares, or all of them if `includes_built_in` is set.
    fn fail_unfinished(&mut self, text: &str, includes_built_in: bool) {
        for stamp in self.stamps.iter().filter(|stamp| !stamp.is_complete) {
            if includes_built_in || (stamp.name != KEY_INDEX && !stamp.is_retired()) {
                self.problems.failures.entry(stamp.name.clone()).or_insert_with(|| text.to_owned());
            }
        }
    }

    /// Holds back all indexes that could have entries for an entity's rows, which could not be checked or corrected.
    fn fail_rows(&mut self, key: &Key, error: &BoxError) -> Result<(), BoxError> {
        let text = format!("failed to update the rows of entity {key:?}: {error}");
        if self.storage.rows.node.is_unreachable() {
            return Err(text.into());
        }
        for stamp in self.stamps.iter().filter(|stamp| !stamp.is_swept() && stamp.name != KEY_INDEX) {
            self.problems.failures.entry(stamp.name.clone()).or_insert_with(|| text.clone());
        }
        Ok(())
    }

    /// Returns the stamps that have not reached the end of the range, and have not had a problem in this pass.
    fn advancing(&mut self) -> impl Iterator<Item = &mut IndexStamp> {
        let Self { stamps, problems: SweepProblems { failures, duplicates }, .. } = self;
        let unswept = stamps.iter_mut().filter(|stamp| !stamp.is_swept());
        unswept.filter(|stamp| !failures.contains_key(&stamp.name) && !duplicates.contains_key(&stamp.name))
    }

    /// Updates the stamps at the end of the range.
    fn finish(&mut self) {
        for stamp in self.advancing() {
            stamp.finish();
        }
        let SweepProblems { failures, duplicates } = &self.problems;
        for stamp in &mut self.stamps {
            if duplicates.contains_key(&stamp.name) && !failures.contains_key(&stamp.name) {
                stamp.complete();
            }
        }
        self.stamps.retain(|stamp| !(stamp.is_retired() && stamp.is_swept()));
    }
}

impl EntityRuntime {
    /// Sweeps the shard until all of its indexes are complete and verified.
    pub(crate) async fn sweep(&self, storage: &EntityStorage) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        while storage.is_sweeping() {
            let turn = storage.model.sweeps.acquire().await;
            let started_at = Instant::now();
            let pass = self.sweep_pass(storage).await;
            // Let the next shard start right away, so that many small shards can save their stamps in one request.
            drop(turn);
            let result = match pass {
                Ok(mut pass) => pass.save().await.map(|()| pass.problems.describe()),
                Err(error) => Err(error),
            };
            match result {
                Ok(lines) if lines.is_empty() => {
                    supervisor.resolve_problem(Problem::Index, shard);
                    continue;
                }
                Ok(lines) => supervisor.report_problem(Problem::Index, shard, &lines.join(". Also ")),
                // An outage is reported once for the whole node.
                Err(_) if storage.rows.node.is_unreachable() => {}
                Err(error) => {
                    supervisor.report_problem(Problem::Index, shard, &format!("failed to build indexes: {error}"));
                }
            }
            // Limit retries to a fifth of the time, because each one reads the rest of the shard again.
            sleep(INTERVAL.max(started_at.elapsed() * 4)).await;
        }
    }

    /// Sweeps from the first unswept hash to the end of the range. The caller must save the result.
    ///
    /// The pass continues after a failure. Entities further on may hold outdated unique values that are in the way.
    async fn sweep_pass<'a>(&self, storage: &'a EntityStorage) -> Result<SweepPass<'a>, BoxError> {
        let range = self.context.range();
        let stamps = storage.stamps.borrow().clone();
        let first = stamps.iter().map(|stamp| stamp.next_hash).fold(range.last().into(), u32::min);
        let remaining = HashRange::of(first as u16).join(HashRange::of(range.last()));
        let mut pass =
            SweepPass { storage, range, stamps, problems: SweepProblems::default(), saved_at: Instant::now() };
        let mut after = None;
        loop {
            let database = &storage.rows.node.database;
            let page = database.entities(&storage.model.module, remaining, after.as_ref(), PAGE).await?;
            let Some(last) = page.last() else { break };
            self.sweep_page(&mut pass, &page).await?;
            // More entities with the last hash may follow.
            for stamp in pass.advancing() {
                stamp.next_hash = stamp.next_hash.max(last.key.key_hash().into());
            }
            after = Some(last.key.clone());
            if pass.saved_at.elapsed() >= INTERVAL {
                pass.save().await?;
            }
        }
        pass.finish();
        Ok(pass)
    }

    async fn sweep_page(&self, pass: &mut SweepPass<'_>, page: &[ListedEntity]) -> Result<(), BoxError> {
        let storage = pass.storage;
        let mut outdated = Vec::new();
        let mut names = BTreeSet::new();
        let mut unreadable = None;
        let mut with_rows = Vec::new();
        for chunk in page.chunks(YIELD_INTERVAL) {
            for ListedEntity { key, row, .. } in chunk {
                let mut inspection = self.inspect(storage, key, row);
                self.skip_duplicates(pass, key, &mut inspection, &names).await?;
                let edits = inspection.stored.index_edits(&inspection.correct, key);
                if !edits.is_empty() {
                    outdated.push(key);
                }
                names.extend(edits.into_iter().map(|edit| edit.name));
                names.extend(inspection.failures.keys().cloned());
                pass.add_failures(inspection.failures);
                unreadable = unreadable.or(inspection.unreadable);
                let collections = rows::collections_to_sweep(&storage.model, &inspection.stored);
                if !collections.is_empty() {
                    with_rows.push((key, collections));
                }
            }
            yield_now().await;
        }
        pass.invalidate(&names, page[0].key.key_hash()).await?;
        if let Some(text) = unreadable {
            pass.fail_unfinished(&text, false);
        }
        self.sweep_rows(pass, &with_rows, page[0].key.key_hash()).await?;

        let mut waiting = outdated.into_iter();
        let mut repairs = FuturesUnordered::new();
        loop {
            for key in waiting.by_ref().take(MAX_REPAIRS - repairs.len()) {
                repairs.push(self.repair(storage, key).map(move |result| (key, result)).boxed());
            }
            match repairs.next().await {
                None => return Ok(()),
                Some((_, Ok(conflicts))) => {
                    pass.add_failures(conflicts.failures);
                    pass.problems.duplicates.extend(conflicts.duplicates);
                }
                Some((key, Err(error))) if storage.rows.node.is_unreachable() => {
                    return Err(format!("failed to update entity {key:?}: {error}").into());
                }
                Some((key, Err(error))) => {
                    pass.fail_unfinished(&format!("failed to update entity {key:?}: {error}"), true)
                }
            }
        }
    }

    /// Sweeps the given collections of the entities on a page, the first of which has `hash`.
    async fn sweep_rows(
        &self,
        pass: &mut SweepPass<'_>,
        entities: &[(&Key, Vec<String>)],
        hash: u16,
    ) -> Result<(), BoxError> {
        let storage = pass.storage;
        let mut inspections = Vec::new();
        for (key, collections) in entities {
            inspections.push(self.inspect_rows(storage, key, collections).boxed());
        }
        let inspections: Vec<_> = stream::iter(inspections).buffered(MAX_ROW_SWEEPS).collect().boxed().await;
        let mut repairs = Vec::new();
        for ((key, collections), inspection) in entities.iter().zip(inspections) {
            let mut inspection = match inspection {
                Ok(inspection) => inspection,
                Err(error) => {
                    pass.fail_rows(key, &error)?;
                    continue;
                }
            };
            if !inspection.outdated.is_empty() {
                repairs.push(self.repair_rows(storage, key, collections).map(move |result| (*key, result)).boxed());
            }
            inspection.outdated.extend(inspection.failures.keys().cloned());
            pass.invalidate(&inspection.outdated, hash).await?;
            pass.add_failures(inspection.failures);
            if let Some(text) = inspection.unreadable {
                pass.fail_unfinished(&text, false);
            }
        }
        let mut repairs = stream::iter(repairs).buffer_unordered(MAX_ROW_SWEEPS).boxed();
        while let Some((key, result)) = repairs.next().await {
            if let Err(error) = result {
                pass.fail_rows(key, &error)?;
            }
        }
        Ok(())
    }

    fn inspect(&self, storage: &EntityStorage, key: &Key, row: &Row) -> Inspection {
        let indexes: Vec<_> = storage.model.state_indexes().collect();
        let stored = EntityMetadata::decode(&*row.reminders).unwrap_or_default();
        let correct = EntityMetadata { is_listed: true, values: Vec::new(), ..stored.clone() };
        let mut inspection = Inspection { stored, correct, failures: IndexFailures::new(), unreadable: None };
        if indexes.is_empty() {
            return inspection;
        }
        let values = &mut inspection.correct.values;
        match self.table.codec.decode_known_fields(key.clone(), row.version, StateFormat::Json, &row.state) {
            Ok(entity) => {
                for index in indexes {
                    if let Err(error) = add_values(index, entity.as_any(), values) {
                        let text = format!("entity {key:?}: {error}; change the entity or the index function");
                        inspection.failures.insert(index.name.to_owned(), text);
                    }
                }
                values.sort_unstable();
            }
            Err(error) => {
                values.clone_from(&inspection.stored.values);
                values.retain(|value| indexes.iter().any(|index| index.name == value.index));
                inspection.unreadable = Some(format!("failed to decode entity {key:?}: {error}"));
            }
        }
        inspection
    }

    /// Writes the correct entries for an entity, without changing its state. Returns the indexes that it conflicts in.
    async fn repair(&self, storage: &EntityStorage, key: &Key) -> Result<SweepProblems, BoxError> {
        let mut conflicts = SweepProblems::default();
        let cell = self.open_cell(key.clone()).await?;
        let mut locked = self.lock(&cell).await?;
        // A call may have changed the entity since the page was read.
        let Some(row) = storage.load_row(key, self.max_wait).await? else { return Ok(conflicts) };
        let reminders = SavedReminders::decode(&*row.reminders)?;
        let Inspection { stored, mut correct, .. } = self.inspect(storage, key, &row);
        // Leave the entity unloaded if we are cancelled or fail, since we then don't know which entries it has.
        let mut loaded = locked.take();
        while stored != correct {
            let change = with_metadata(key, &row, &reminders, &stored, &correct);
            let prepared = PreparedChange {
                change,
                before: Some(Arc::new(stored.clone())),
                after: Some(Arc::new(correct.clone())),
            };
            match storage.save(prepared, Vec::new()).await {
                Ok(_) => break,
                // Write the other entries anyway, and give up the outdated ones.
                Err(CallError::UniqueViolation { index }) => {
                    let mut duplicate = None;
                    if let Some(value) = correct.values.iter().find(|value| value.index == index) {
                        duplicate = self.find_duplicate(storage, key, value).await?;
                    }
                    correct.values.retain(|value| value.index != index || stored.contains(value));
                    if let Some(text) = duplicate {
                        conflicts.duplicates.insert(index, text);
                    } else {
                        let text = format!("entity {key:?} needs a value that another entity has yet to give up");
                        conflicts.failures.insert(index, text);
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        if let Some(entity) = &mut loaded {
            entity.metadata = correct.into_shared();
        } else {
            self.table.cells().evict(&cell);
        }
        *locked = loaded;
        Ok(conflicts)
    }

    /// Reports unfinished indexes and failed queries in `outpost status`. Never returns.
    pub(crate) async fn monitor_indexes(&self, storage: &EntityStorage) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let model = &storage.model;
        loop {
            // Waiting first keeps short builds out of the status.
            sleep(INTERVAL).await;
            let woken = model.on_problem.notified();
            let Ok(progress) = model.progress().await else { continue };
            // Shards that are still starting are reported elsewhere, and are no reason to mention the key index.
            let unfinished = progress.iter().rfind(|it| !it.is_ready && (it.is_building || it.name != KEY_INDEX));
            match unfinished {
                Some(index) => {
                    let text = format!("{} cannot be queried yet: {}", describe_index(&index.name), index.describe());
                    supervisor.report_problem(Problem::IndexBuild, shard, &text);
                }
                None => supervisor.resolve_problem(Problem::IndexBuild, shard),
            }
            let failure = model.query_failure();
            match &failure {
                Some(text) => supervisor.report_problem(Problem::Query, shard, text),
                None => supervisor.resolve_problem(Problem::Query, shard),
            }
            if unfinished.is_none() && failure.is_none() {
                woken.await;
            }
        }
    }
}

fn describe_index(name: &str) -> String {
    if name == KEY_INDEX { "the list of keys".to_owned() } else { format!("index `{name}`") }
}

/// Returns a change that rewrites a row with different metadata.
fn with_metadata(
    key: &Key,
    row: &Row,
    reminders: &SavedReminders,
    before: &EntityMetadata,
    after: &EntityMetadata,
) -> EntityChange {
    let encoded = [reminders.encode_to_vec(), after.encode_to_vec()].concat();
    EntityChange {
        reminder_count: reminders.reminders.len() as i64,
        due: earliest_needed(&reminders.reminders),
        index_edits: before.index_edits(after, key),
        ..EntityChange::new(
            key.clone(),
            Some(Row { version: row.version, state: row.state.clone(), reminders: encoded }),
        )
    }
}
