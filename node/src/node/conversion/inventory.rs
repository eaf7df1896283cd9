//! Reads what an old store contains, and decides whether this node may convert it.

use std::collections::BTreeSet;

use outpost_cluster::log::LogOptions;
use outpost_credentials::owner::OwnerError;
use outpost_store::{engine::StoreValue, placement_log::StoreOwner};

use super::{
    Conversion,
    connection::Connection,
    error::{ConversionError, Refusal},
    jobs::QUEUES_MODULE,
    search::OldStore,
    transfer::old_tables,
};

/// The number of migrations that Outpost 0.2.0 had.
const FORMAT: i64 = 9;
/// The first format that has `outpost_cluster`.
const FORMAT_WITH_RECORD: i64 = 6;

/// A row of `outpost_fence`.
pub(super) struct OldFence {
    pub(super) shard: String,
    pub(super) module: String,
    /// The cluster ID, followed by `.INDEX` if an operator has adopted the module's data.
    pub(super) owner: String,
    pub(super) epoch: i64,
    /// The last process that served the shard. Empty if none has since its module was adopted.
    pub(super) holder: String,
    /// Whether the module has entities or pending calls.
    has_data: bool,
}

impl OldFence {
    fn cluster(&self) -> &str {
        self.owner.split_once('.').map_or(&self.owner, |(cluster, _)| cluster)
    }
}

/// The row that a cluster without disks kept in `outpost_cluster`.
pub(super) struct ClusterRecord {
    /// The owner, whose secret ID is empty if an operator has released the store.
    pub(super) owner: StoreOwner,
    /// The ID under which the cluster stored its data.
    pub(super) lineage: String,
}

pub(super) struct Inventory {
    pub(super) id: String,
    format: i64,
    pub(super) fences: Vec<OldFence>,
    pub(super) record: Option<ClusterRecord>,
    /// The folders that have checkpoints, each of which is `CLUSTER/SHARD`.
    pub(super) checkpoints: Vec<String>,
    /// The methods of some of the pending jobs.
    job_methods: Vec<String>,
    /// The node that started last, as `CLUSTER/NODE`.
    last_writer: Option<String>,
}

impl Inventory {
    /// Reads a store of any format.
    pub(super) async fn read(connection: &mut Connection, old: &OldStore) -> Result<Self, ConversionError> {
        let schema = &old.schema;
        let store = connection.first_row(&format!("SELECT id, format FROM {schema}.outpost_store")).await?;
        let mut store = store.ok_or(Refusal::Format { found: 0, expected: FORMAT })?;
        let id = store.text()?;
        let format = store.number()?;

        let read_fences = format!(
            "SELECT shard, module, owner, epoch, holder, CAST(coalesce( \
                 (SELECT 1 FROM {schema}.outpost_entities WHERE module = fence.module LIMIT 1), \
                 (SELECT 1 FROM {schema}.outpost_outbox WHERE module = fence.module LIMIT 1), 0) AS BIGINT) \
             FROM {schema}.outpost_fence AS fence ORDER BY shard"
        );
        let mut fences = Vec::new();
        for mut row in connection.query(&read_fences, Vec::new()).await? {
            fences.push(OldFence {
                shard: row.text()?,
                module: row.text()?,
                owner: row.text()?,
                epoch: row.number()?,
                holder: row.text()?,
                has_data: row.number()? != 0,
            });
        }

        let mut record = None;
        let mut last_writer = None;
        if format >= FORMAT_WITH_RECORD {
            let read_record = format!("SELECT name, secret_id, lineage FROM {schema}.outpost_cluster");
            if let Some(mut row) = connection.first_row(&read_record).await? {
                let owner = StoreOwner { name: row.text()?, secret_id: row.text()? };
                record = Some(ClusterRecord { owner, lineage: row.text()? });
            }
            let read_writer = format!("SELECT writer FROM {schema}.outpost_positions ORDER BY generation DESC LIMIT 1");
            last_writer = connection.texts(&read_writer).await?.pop();
        }
        let checkpoints =
            connection.texts(&format!("SELECT DISTINCT folder FROM {schema}.outpost_checkpoints")).await?;
        let read_methods =
            format!("SELECT method FROM {schema}.outpost_outbox WHERE module = '{QUEUES_MODULE}' LIMIT 1000");
        let job_methods = connection.texts(&read_methods).await?;
        Ok(Self { id, format, fences, record, checkpoints, job_methods, last_writer })
    }

    /// Returns `true` if the store has the name of this node's cluster, or data of one of its modules.
    pub(super) fn is_recognized(&self, conversion: &Conversion<'_>) -> bool {
        let durable = Vec::from_iter(conversion.modules.iter().filter(|it| it.uses_store()).map(|it| it.name.as_str()));
        let is_own_fence = |fence: &OldFence| {
            let module = conversion.publisher(&fence.module).unwrap_or(&fence.module);
            durable.contains(&module) || (fence.has_data && conversion.declares(module))
        };
        let is_own_method = |method: &String| {
            let mut services = conversion.modules.iter().flat_map(|module| &module.services);
            services.any(|service| method.split('/').nth(1) == Some(service))
        };
        self.record.as_ref().is_some_and(|record| record.owner.name == conversion.log.cluster_name)
            || self.fences.iter().any(is_own_fence)
            || self.job_methods.iter().any(is_own_method)
            || self.own_checkpoint(conversion).is_some()
    }

    /// Returns the ID of the cluster that has used the store, if any has.
    pub(super) fn cluster(&self, conversion: &Conversion<'_>) -> Option<&str> {
        if let Some(record) = &self.record {
            return Some(&record.lineage);
        }
        match self.fences.iter().find(|fence| conversion.declares(&fence.module)) {
            Some(fence) => Some(fence.cluster()),
            None => self.last_writer.as_ref()?.split('/').next(),
        }
    }

    /// Returns a module of this program that has checkpoints, and their folder.
    fn own_checkpoint(&self, conversion: &Conversion<'_>) -> Option<(&str, &str)> {
        let mut folders = self.checkpoints.iter().filter_map(|folder| Some((folder.split('/').nth(1)?, &**folder)));
        folders.find(|(module, _)| conversion.declares(module))
    }

    pub(super) fn check_format(&self) -> Result<(), Refusal> {
        if self.format == FORMAT { Ok(()) } else { Err(Refusal::Format { found: self.format, expected: FORMAT }) }
    }

    /// Checks that the store is this application's alone, and that all of its data has a place in the new one.
    ///
    /// `has_run_app` is set if the old cluster is known to have run an application with this one's name.
    pub(super) fn check(&self, conversion: &Conversion<'_>, old: &OldStore, has_run_app: bool) -> Result<(), Refusal> {
        let schema = old.operator_schema();
        let mut is_own_cluster = has_run_app;
        if let Some(ClusterRecord { owner, .. }) = &self.record
            && !owner.secret_id.is_empty()
        {
            match conversion.log.check_owner(owner.clone()) {
                Ok(()) => is_own_cluster = true,
                Err(OwnerError::OtherName { stored, own, .. }) => return Err(Refusal::OtherName { stored, own }),
                Err(OwnerError::OtherSecret { .. }) => return Err(Refusal::OtherSecret { schema }),
            }
        }

        // Clusters with different modules could share a store, and converting it would lock the others out.
        let cluster = self.cluster(conversion);
        let mut foreign = BTreeSet::new();
        for fence in self.fences.iter().filter(|fence| fence.has_data) {
            let is_of_cluster = Some(fence.cluster()) == cluster;
            let is_accounted_for = is_of_cluster && (is_own_cluster || conversion.is_built_in(&fence.module));
            if !is_accounted_for && !conversion.declares(&fence.module) {
                foreign.insert(format!("'{}'", fence.module));
            }
        }
        if !foreign.is_empty() {
            return Err(Refusal::Shared { schema, modules: Vec::from_iter(foreign).join(", ") });
        }
        match self.own_checkpoint(conversion) {
            Some((module, folder)) => {
                Err(Refusal::Checkpoints { schema, module: module.to_owned(), folder: folder.to_owned() })
            }
            None => Ok(()),
        }
    }
}

/// Fails if a view or a foreign key would keep PostgreSQL from dropping the old tables, which is the last step.
pub(super) async fn check_dependents(connection: &mut Connection, old: &OldStore) -> Result<(), ConversionError> {
    const FIND: &str = "SELECT DISTINCT coalesce( \
             (SELECT pg_describe_object('pg_class'::regclass, ev_class, 0) FROM pg_rewrite \
              WHERE classid = 'pg_rewrite'::regclass AND oid = objid), \
             pg_describe_object(classid, objid, 0)) \
         FROM pg_depend AS dependency JOIN unnest($1::text[]) AS name ON refobjid = to_regclass(name) \
         WHERE refclassid = 'pg_class'::regclass AND deptype = 'n' AND NOT EXISTS ( \
             SELECT FROM pg_depend AS own WHERE own.deptype = 'a' AND (own.classid, own.objid, own.refobjid) = \
                 (dependency.classid, dependency.objid, dependency.refobjid)) \
         ORDER BY 1";
    if old.file.is_some() {
        return Ok(());
    }
    let tables = old_tables().map(|table| StoreValue::Text(format!("{}.outpost_{table}", old.schema)));
    let rows = connection.query(FIND, vec![StoreValue::Array(tables.collect())]).await?;
    let dependents: Vec<String> = rows.into_iter().map(|mut row| row.text()).collect::<Result<_, _>>()?;
    if dependents.is_empty() { Ok(()) } else { Err(Refusal::Dependents(dependents.join(", ")).into()) }
}

/// Returns `true` if there already is a new store, and fails unless that can be replaced without losing anything.
pub(super) async fn check_new_store(
    connection: &mut Connection,
    old: &OldStore,
    log: &LogOptions,
) -> Result<bool, ConversionError> {
    const DATA: [&str; 6] = [
        "outpost_entities",
        "outpost_outbox",
        "outpost_answers",
        "outpost_deletions",
        "outpost_jobs WHERE id NOT LIKE 'cron:%'",
        "outpost_queue_keys WHERE limits <> ''",
    ];
    if !connection.has_new_store().await? {
        return Ok(false);
    }
    let schema = connection.new_schema();
    if let Some(mut row) =
        connection.first_row(&format!("SELECT name, secret_id FROM {schema}.outpost_cluster")).await?
    {
        let owner = StoreOwner { name: row.text()?, secret_id: row.text()? };
        log.check_owner(owner).map_err(|error| Refusal::NewStoreOwner(Box::new(error)))?;
    }
    for rows in DATA {
        if connection.exists(&format!("FROM {schema}.{rows}")).await? {
            let remove = match old.file {
                Some(_) => "move its directory out of `.outpost-data`".to_owned(),
                None => format!("run `ALTER SCHEMA {schema} RENAME TO outpost_replaced`"),
            };
            let location = log.tables.0.display_url.clone();
            return Err(Refusal::NewStoreHasData { location, remove, ignore: old.ignore_statement() }.into());
        }
    }
    Ok(true)
}
