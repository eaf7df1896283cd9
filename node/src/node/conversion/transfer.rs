//! The transaction that moves all rows to the new store.

use data_encoding::BASE64;
use outpost_core::machine::clock;
use outpost_placement::{Command, Proposal, State};
use outpost_store::{
    condition::StoreIdentity,
    dialect::Dialect,
    engine::{StoreError, StoreValue},
    migrations::{self, MIGRATIONS},
    placement_log::LogPosition,
};
use tokio::time::Instant;

use super::{
    Conversion, PROGRESS_INTERVAL,
    connection::Connection,
    decisions::Decisions,
    error::ConversionError,
    inventory::{Inventory, OldFence},
    jobs::ConvertedJob,
    rows::{Converted, RowConverter, job_row},
    search::OldStore,
    tables::{self, OnConflict, Table, TableReader, TableRow},
};

/// The tables that are copied row by row. Pending jobs come before the records of used IDs, which must yield to them.
const COPIED: [&Table; 10] = [
    &tables::ENTITIES,
    &tables::COLLECTIONS,
    &tables::COLLECTION_ROWS,
    &tables::INDEX_ENTRIES,
    &tables::INDEX_RANGES,
    &tables::INDEXES,
    &tables::DELETIONS,
    &tables::DELETION_RANGES,
    &tables::OUTBOX,
    &tables::ANSWERS,
];
/// The other old tables, apart from two that stay: modules can use `outpost_fence` for their own tables, and
/// `outpost_checkpoints` has no successor.
const REPLACED: [&str; 5] = ["store", "cluster", "positions", "writers", "activations"];
/// The tables in which a node leaves rows even if the application stores nothing.
const BOOKKEEPING: [&str; 10] = [
    "cluster",
    "log",
    "leases",
    "positions",
    "jobs",
    "index_entries",
    "index_ranges",
    "indexes",
    "collections",
    "collection_rows",
];
/// The old indexes that have the same names as new ones.
const INDEXES: [&str; 5] = ["entities_due", "answers_age", "outbox_failed", "collections_owner", "collections_deleted"];
/// The old functions on PostgreSQL.
const FUNCTIONS: [&str; 12] = [
    "check_3",
    "claim_4",
    "commit_3",
    "commit_4",
    "commit_5",
    "commit_rows_7",
    "count_8",
    "instance_3",
    "load_3",
    "read_4",
    "read_rows_9",
    "register_3",
];

/// Returns the names of the tables that the conversion drops, without `outpost_`.
pub(super) fn old_tables() -> impl Iterator<Item = &'static str> {
    COPIED.into_iter().map(|table| table.name).chain(REPLACED)
}

/// A conversion that has passed its checks.
pub(super) struct Transfer<'a> {
    pub(super) conversion: &'a Conversion<'a>,
    pub(super) old: &'a OldStore,
    pub(super) inventory: Inventory,
    pub(super) decisions: Option<Decisions>,
    /// Whether there is a new store already, which then has no data.
    pub(super) has_new_store: bool,
}

impl Transfer<'_> {
    /// Completes the transaction that has excluded all other nodes.
    pub(super) async fn run(&self, connection: &mut Connection) -> Result<(), ConversionError> {
        let started_at = Instant::now();
        tracing::info!(location = self.old.location, "converting the store of Outpost 0.2");
        connection.execute(&self.set_old_tables_aside(connection.dialect)).await?;
        connection.execute(&self.create_new_tables(connection)).await?;
        let mut converter = RowConverter::new(self.conversion, clock::wall());
        let mut report_at = started_at + PROGRESS_INTERVAL;
        let mut rows = 0;
        for table in COPIED {
            rows += self.copy(connection, table, &mut converter, &mut report_at).await?;
        }
        self.create_cluster(connection).await?;
        connection.execute(&self.remove_old_tables(connection)).await?;
        connection.execute("COMMIT").await?;

        let elapsed_ms = started_at.elapsed().as_millis();
        tracing::info!(location = self.old.location, rows, elapsed_ms, "converted the store of Outpost 0.2");
        if converter.jobs.renamed > 0 {
            tracing::warn!(jobs = converter.jobs.renamed, "gave new IDs to jobs whose IDs were invalid or not unique");
        }
        if !self.inventory.checkpoints.is_empty() {
            tracing::warn!("left the checkpoints of modules that no longer exist in table `outpost_checkpoints`");
        }
        if let Some(reason) = self.reason_to_pause() {
            tracing::warn!(
                "paused all deliveries, because {reason}; pause the methods that must not run, apply your placement \
                 document, and run `outpost job resume --all`"
            );
        }
        Ok(())
    }

    /// Returns statements that free the old names, and that lock the old nodes out.
    fn set_old_tables_aside(&self, dialect: Dialect) -> String {
        let schema = &self.old.schema;
        let mut script = String::new();
        for table in old_tables() {
            script += &format!("ALTER TABLE {schema}.outpost_{table} RENAME TO outpost_old_{table};");
        }
        if self.old.is_in_place {
            for index in INDEXES {
                script += &format!("DROP INDEX {schema}.outpost_{index};");
            }
        } else {
            // An old node would create an empty store without this table, and fails because it has no `format`.
            script += &format!("CREATE TABLE {schema}.outpost_store (converted_by TEXT);");
            script += &format!("INSERT INTO {schema}.outpost_store VALUES ('Outpost {}');", env!("CARGO_PKG_VERSION"));
        }
        if dialect == Dialect::Postgres {
            for function in FUNCTIONS {
                script += &format!("DROP FUNCTION {schema}.outpost_{function};");
            }
        }
        script
    }

    /// Returns statements that leave an empty store. A new one gets the first schema, so that later migrations see its rows.
    fn create_new_tables(&self, connection: &Connection) -> String {
        let schema = connection.new_schema();
        let mut script = String::new();
        if self.has_new_store {
            for table in BOOKKEEPING {
                script += &format!("DELETE FROM {schema}.outpost_{table};");
            }
        } else if let Some(name) = &connection.schema {
            script += &migrations::postgres_script(&MIGRATIONS[..1], name);
        } else {
            script += &migrations::sqlite_script(&MIGRATIONS[..1], 0);
        }
        let old = &self.old.schema;
        // Later calls have to get higher numbers than the pending ones, and page tokens depend on the ID.
        script
            + &format!(
                "; UPDATE {schema}.outpost_activations SET last_block = (SELECT last_block FROM {old}.outpost_old_activations); \
                 UPDATE {schema}.outpost_store SET id = (SELECT id FROM {old}.outpost_old_store); \
                 DELETE FROM {schema}.outpost_fence"
            )
    }

    fn remove_old_tables(&self, connection: &Connection) -> String {
        let schema = &self.old.schema;
        let mut script = String::new();
        // SQLite commits the main file before an attached one, and a crash in between must not matter.
        if self.old.separate_file().is_some() {
            return script;
        }
        for table in old_tables() {
            script += &format!("DROP TABLE {schema}.outpost_old_{table};");
        }
        if self.inventory.checkpoints.is_empty() {
            script += &format!("DROP TABLE {schema}.outpost_checkpoints;");
        }
        if connection.dialect == Dialect::Postgres {
            script += &format!("DROP SEQUENCE IF EXISTS {schema}.outpost_outbox_numbers;");
        }
        script
    }

    /// Copies a table, and returns the number of rows that it had.
    async fn copy(
        &self,
        connection: &mut Connection,
        table: &'static Table,
        converter: &mut RowConverter<'_>,
        report_at: &mut Instant,
    ) -> Result<usize, ConversionError> {
        let mut reader = TableReader::new(table, &self.old.schema);
        let mut total = 0;
        loop {
            let page = reader.next_page(connection).await?;
            if page.is_empty() {
                return Ok(total);
            }
            total += page.len();
            let mut rows = Vec::new();
            let mut jobs = Vec::new();
            for row in page {
                match converter.convert(table, row)? {
                    Converted::Row(row) => rows.push(row),
                    Converted::Job(job) => jobs.push(job),
                    Converted::Nothing => {}
                }
            }
            tables::insert(connection, rows, OnConflict::Fail).await?;
            let on_conflict = if table.name == tables::ANSWERS.name { OnConflict::Skip } else { OnConflict::Fail };
            tables::insert(connection, jobs, on_conflict).await?;
            if Instant::now() >= *report_at {
                tracing::info!(table = table.name, rows = total, "still converting the store of Outpost 0.2");
                *report_at = Instant::now() + PROGRESS_INTERVAL;
            }
        }
    }

    /// Returns why deliveries have to wait for an operator, if they do.
    fn reason_to_pause(&self) -> Option<&'static str> {
        if self.decisions.as_ref().is_none_or(|decisions| decisions.may_be_outdated) {
            Some("the old pauses are unknown without the data directory of every node of Outpost 0.2")
        } else if self.inventory.record.as_ref().is_some_and(|record| record.owner.secret_id.is_empty()) {
            Some("the database was taken over")
        } else {
            None
        }
    }

    /// Stores the cron jobs, the fences and the first snapshot of the log.
    ///
    /// The cluster keeps its ID, which is also in the deleted prefixes and in the fences of the modules' own databases.
    async fn create_cluster(&self, connection: &mut Connection) -> Result<(), ConversionError> {
        let Self { conversion, inventory, .. } = self;
        let now = clock::wall();
        let unknown = Decisions::default();
        let decisions = self.decisions.as_ref().unwrap_or(&unknown);
        let mut cron_jobs = Vec::new();
        for (module, records) in decisions.jobs.iter().filter(|(module, _)| conversion.declares(module)) {
            for (name, record) in records {
                cron_jobs.extend(ConvertedJob::cron(module, name, record, now).map(job_row));
            }
        }
        tables::insert(connection, cron_jobs, OnConflict::Fail).await?;

        let cluster = inventory.cluster(conversion).unwrap_or(&inventory.id).to_owned();
        let mut state = decisions.first_state(conversion, &cluster, &inventory.fences);
        let mut fences = Vec::new();
        for OldFence { shard, module, owner, epoch, holder, .. } in &inventory.fences {
            let is_own = conversion.declares(module) || conversion.is_built_in(module);
            // An old node that opens the same SQLite file cannot raise a fence from the new epoch.
            let epoch = if is_own { state.epochs_above.0.cast_signed() } else { *epoch };
            let values = vec![shard[..].into(), module[..].into(), owner[..].into(), epoch.into(), holder[..].into()];
            fences.push(TableRow::new(&tables::FENCE, values));
        }
        tables::insert(connection, fences, OnConflict::Fail).await?;

        if let Some(reason) = self.reason_to_pause() {
            let proposal = Proposal::new(now, conversion.log.node.to_string(), Command::pause_all(reason));
            state.apply(state.index + 1, &proposal).expect("pausing all deliveries is never rejected");
        }
        Ok(self.create_log(connection, state, cluster).await?)
    }

    async fn create_log(&self, connection: &mut Connection, state: State, cluster: String) -> Result<(), StoreError> {
        let log = self.conversion.log;
        let database = &log.tables.0;
        let read = database.qualify("SELECT id, outpost_instance(), outpost_timeline() FROM outpost_store");
        let row = connection.first_row(&read).await?;
        let mut row = row.ok_or_else(|| StoreError::Rejected("table `outpost_store` is empty".to_owned()))?;
        let identity = StoreIdentity { id: row.text()?, instance: row.text()? };
        let (LogPosition { index, id }, snapshot) = log.first_snapshot(state, cluster, identity, row.text()?)?;
        let insert = database.qualify(
            "INSERT INTO outpost_cluster (singleton, name, secret_id, position, entry_id, snapshot_position, snapshot) \
             VALUES (1, $1, $2, $3, $4, $3, $5)",
        );
        let owner = log.owner();
        let values = vec![
            StoreValue::Text(owner.name),
            StoreValue::Text(owner.secret_id),
            index.cast_signed().into(),
            id.into(),
            StoreValue::Text(BASE64.encode(&snapshot)),
        ];
        connection.query(&insert, values).await.map(drop)
    }
}
