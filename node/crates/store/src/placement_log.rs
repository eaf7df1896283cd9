//! The tables through which nodes coordinate: the placement log, its snapshot and the leases.
//!
//! Every request is one transaction that is sent in one message, so a frozen node cannot hold a lock, and a connection
//! pooler makes no difference. Values are therefore inlined. Each of them is a number, Base64, or a name that has been
//! validated or comes from the node's settings.
//!
//! A request that writes never returns entries, because a large response could keep its transaction open. If it returns
//! an error or is cancelled, it may still be applied later.

use std::{net::SocketAddr, str::FromStr, sync::Arc, time::Duration};

use data_encoding::BASE64;
use outpost_proto::id::{Incarnation, NodeId};

use crate::{condition::StoreIdentity, database::StoreDatabase, engine::StoreError};

/// Maximum number of entries in a response.
const PAGE: usize = 256;

/// This avoids a join. PostgreSQL assumes that a table which it has never analyzed has hundreds of rows, and would
/// compile the query with its JIT on every request.
const HEAD: &str = "SELECT 'head ' || (SELECT id FROM outpost_store) || ' ' || position || ' ' || entry_id || ' ' \
                    || snapshot_position || ' ' || (SELECT coalesce(max(revision), 0) FROM outpost_deletions) || ' ' \
                    || outpost_instance() FROM outpost_cluster";
const LEASES: &str = "SELECT 'lease ' || node || ' ' || generation || ' ' || sequence || ' ' || is_leased || ' ' \
                      || lease_ms || ' ' || applied || ' ' || is_serving || ' ' || is_outnumbered || ' ' || is_idle \
                      || ' ' || claim || ' ' || address FROM outpost_leases";

/// Statements that an engine runs as one transaction, in which each statement sees what has been committed before it.
#[derive(Debug, Clone)]
pub struct LogScript {
    pub writes: Vec<String>,
    /// A query that returns one column of text. It may call `outpost_instance()` and `outpost_timeline()` on either engine.
    pub read: String,
}

/// Identifies an entry. Indexes alone would not do, because they are used again after the log has gone back in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogPosition {
    pub index: u64,
    /// A random number.
    pub id: i64,
}

/// The end of the log, and the database in which it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogHead {
    pub store: StoreIdentity,
    pub last: LogPosition,
    /// Index of the last entry that the snapshot includes.
    pub snapshot: u64,
    /// Revision of the deleted key prefixes. It is read here so that an idle node doesn't have to poll for it.
    pub deletions: i64,
}

/// The cluster that a store belongs to. An empty value matches any node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreOwner {
    pub name: String,
    pub secret_id: String,
}

/// The row through which a process renews its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseRow {
    pub process: Incarnation,
    /// Increases with every write. It is 0 if the process has never written the row.
    pub sequence: i64,
    /// If `false`, the process is not serving exclusive modules, and won't before it has written the row again.
    pub is_leased: bool,
    pub lease: Duration,
    /// Index of the last entry that the process enforces.
    pub applied: u64,
    /// Whether the process still had a valid lease after it had applied that entry.
    pub is_serving: bool,
    /// Whether the process is cut off from at least half of the running nodes, or has yet to find out.
    pub is_outnumbered: bool,
    /// Whether the process has had no requests from clients lately.
    pub is_idle: bool,
    /// Increases each time that a process claims the leadership from one that it cannot reach.
    pub claim: u64,
    pub address: Option<SocketAddr>,
}

impl LeaseRow {
    /// Returns the row of a process that has not written one.
    pub fn missing(process: Incarnation) -> Self {
        let lease = Duration::ZERO;
        Self {
            process,
            sequence: 0,
            is_leased: false,
            lease,
            applied: 0,
            is_serving: false,
            is_outnumbered: true,
            is_idle: false,
            claim: 0,
            address: None,
        }
    }

    fn key(&self) -> String {
        format!("node = '{}' AND generation = {}", self.process.node, self.process.generation)
    }

    /// Returns the start of a statement that inserts the row, up to the assignments that update an existing one.
    fn upsert(&self) -> String {
        let Self { process: Incarnation { node, generation }, sequence, applied, claim, .. } = self;
        let [is_leased, is_serving, is_outnumbered, is_idle] =
            [self.is_leased, self.is_serving, self.is_outnumbered, self.is_idle].map(u8::from);
        let lease_ms = self.lease.as_millis();
        let address = self.address.map(|address| address.to_string()).unwrap_or_default();
        format!(
            "INSERT INTO outpost_leases AS stored \
             (node, generation, sequence, is_leased, lease_ms, applied, is_serving, is_outnumbered, is_idle, claim, \
             address) VALUES ('{node}', {generation}, {sequence}, {is_leased}, {lease_ms}, {applied}, {is_serving}, \
             {is_outnumbered}, {is_idle}, {claim}, '{address}') ON CONFLICT (node, generation) DO UPDATE SET"
        )
    }

    fn parse(mut fields: Fields<'_>) -> Option<Self> {
        Some(Self {
            process: Incarnation { node: NodeId::parse(fields.0.next()?).ok()?, generation: fields.next()? },
            sequence: fields.next()?,
            is_leased: fields.next::<u8>()? != 0,
            lease: Duration::from_millis(fields.next()?),
            applied: fields.next()?,
            is_serving: fields.next::<u8>()? != 0,
            is_outnumbered: fields.next::<u8>()? != 0,
            is_idle: fields.next::<u8>()? != 0,
            claim: fields.next()?,
            address: fields.next(),
        })
    }
}

/// An entry to append, and the conditions under which it may be appended.
#[derive(Debug)]
pub struct Append<'a> {
    /// The instance of the store that the entry is meant for.
    pub instance: &'a str,
    /// The entry that must be the last one in the log.
    pub after: LogPosition,
    pub position: LogPosition,
    pub entry: &'a [u8],
    /// The last seen rows of the processes that the entry evicts. None of them may have renewed its lease since.
    pub evicted: &'a [LeaseRow],
}

/// The result of a request. Only the parts that it asks for are filled in.
#[derive(Debug)]
pub struct LogResponse {
    pub head: LogHead,
    /// Encoded entries, in no particular order.
    pub entries: Vec<Vec<u8>>,
    pub leases: Vec<LeaseRow>,
}

/// The space-separated values in a row of a response.
struct Fields<'a>(std::str::Split<'a, char>);

impl Fields<'_> {
    fn next<T: FromStr>(&mut self) -> Option<T> {
        self.0.next()?.parse().ok()
    }
}

impl LogResponse {
    fn parse(rows: &[String]) -> Option<Self> {
        let mut head = None;
        let mut entries = Vec::new();
        let mut leases = Vec::new();
        for row in rows {
            let mut fields = Fields(row.split(' '));
            match fields.0.next()? {
                "entry" => entries.push(BASE64.decode(fields.0.next()?.as_bytes()).ok()?),
                "lease" => leases.push(LeaseRow::parse(fields)?),
                _ => {
                    let id = fields.next()?;
                    let last = LogPosition { index: fields.next()?, id: fields.next()? };
                    let snapshot = fields.next()?;
                    let deletions = fields.next()?;
                    head = Some(LogHead {
                        store: StoreIdentity { id, instance: fields.next()? },
                        last,
                        snapshot,
                        deletions,
                    });
                }
            }
        }
        Some(Self { head: head?, entries, leases })
    }
}

fn corrupt() -> StoreError {
    StoreError::Rejected("the placement log is missing or corrupt; restore the database from a backup".to_owned())
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// A handle to the coordination tables of a database.
#[derive(Debug, Clone)]
pub struct LogTables(pub Arc<StoreDatabase>);

impl LogTables {
    /// Returns the owner of the store, or `None` if it has no log yet. This writes nothing, even to an empty database.
    pub async fn owner(&self) -> Result<Option<StoreOwner>, StoreError> {
        if self.0.schema_version().await? == 0 {
            return Ok(None);
        }
        let rows = self.run(Vec::new(), "SELECT secret_id || ' ' || name FROM outpost_cluster".to_owned()).await?;
        let fields = rows.first().and_then(|row| row.split_once(' '));
        Ok(fields.map(|(secret_id, name)| StoreOwner { name: name.to_owned(), secret_id: secret_id.to_owned() }))
    }

    /// Creates the log with a snapshot at `position`, unless another node has created it first.
    pub async fn create(&self, owner: &StoreOwner, position: LogPosition, snapshot: &[u8]) -> Result<(), StoreError> {
        let LogPosition { index, id } = position;
        let insert = format!(
            "INSERT INTO outpost_cluster (singleton, name, secret_id, position, entry_id, snapshot_position, snapshot) \
             VALUES (1, {}, {}, {index}, {id}, {index}, '{}') ON CONFLICT DO NOTHING",
            quoted(&owner.name),
            quoted(&owner.secret_id),
            BASE64.encode(snapshot)
        );
        self.request(vec![insert], HEAD.to_owned()).await.map(drop)
    }

    /// Returns the timeline of the given instance, or an empty string if it is unknown.
    pub async fn timeline(&self, instance: &str) -> Result<String, StoreError> {
        let read = format!("SELECT outpost_timeline() WHERE outpost_instance() = {}", quoted(instance));
        Ok(self.run(Vec::new(), read).await?.pop().unwrap_or_default())
    }

    pub async fn snapshot(&self) -> Result<Vec<u8>, StoreError> {
        let rows = self.run(Vec::new(), "SELECT snapshot FROM outpost_cluster".to_owned()).await?;
        rows.first().and_then(|row| BASE64.decode(row.as_bytes()).ok()).ok_or_else(corrupt)
    }

    /// Replaces the snapshot at index `previous`, and deletes the entries which that one included.
    ///
    /// This does nothing unless the log contains the entry at `position`.
    pub async fn save_snapshot(&self, previous: u64, position: LogPosition, snapshot: &[u8]) -> Result<(), StoreError> {
        let LogPosition { index, id } = position;
        let writes = vec![
            format!(
                "UPDATE outpost_cluster SET snapshot_position = {index}, snapshot = '{}' \
                 WHERE snapshot_position = {previous} \
                 AND EXISTS (SELECT 1 FROM outpost_log WHERE position = {index} AND id = {id})",
                BASE64.encode(snapshot)
            ),
            format!(
                "DELETE FROM outpost_log WHERE position <= {previous} \
                 AND EXISTS (SELECT 1 FROM outpost_cluster WHERE snapshot_position > {previous})"
            ),
        ];
        self.request(writes, HEAD.to_owned()).await.map(drop)
    }

    /// Reads the head, and the first entries after index `after`.
    pub async fn read(&self, after: u64) -> Result<LogResponse, StoreError> {
        let page = format!("SELECT entry FROM outpost_log WHERE position > {after} ORDER BY position LIMIT {PAGE}");
        self.request(Vec::new(), format!("{HEAD} UNION ALL SELECT 'entry ' || entry FROM ({page}) AS page")).await
    }

    /// Appends an entry if its conditions hold. Returns the head, which shows whether they did.
    pub async fn append(&self, append: Append<'_>) -> Result<LogHead, StoreError> {
        let LogPosition { index, id } = append.position;
        let mut writes = Vec::new();
        let mut condition =
            format!("entry_id = {} AND outpost_instance() = {}", append.after.id, quoted(append.instance));
        for row in append.evicted {
            // Lock the row, even if it doesn't exist yet. A concurrent renewal then either comes first and fails the
            // condition, or comes second and reads the entry.
            writes.push(format!("{} sequence = stored.sequence", LeaseRow::missing(row.process.clone()).upsert()));
            condition += &format!(
                " AND NOT EXISTS (SELECT 1 FROM outpost_leases WHERE {} AND is_leased = 1 AND sequence <> {})",
                row.key(),
                row.sequence
            );
        }
        writes.push(format!("UPDATE outpost_cluster SET position = {index}, entry_id = {id} WHERE {condition}"));
        writes.push(format!(
            "INSERT INTO outpost_log (position, id, entry) SELECT position, entry_id, '{}' FROM outpost_cluster \
             WHERE entry_id = {id} ON CONFLICT DO NOTHING",
            BASE64.encode(append.entry)
        ));
        Ok(self.request(writes, HEAD.to_owned()).await?.head)
    }

    /// Reads the head and all lease rows.
    pub async fn leases(&self) -> Result<LogResponse, StoreError> {
        self.request(Vec::new(), format!("{HEAD} UNION ALL {LEASES}")).await
    }

    /// Writes a lease row, unless a later write has overtaken this one, and then reads the head and all lease rows.
    pub async fn renew(&self, row: &LeaseRow) -> Result<LogResponse, StoreError> {
        let write = format!(
            "{} sequence = excluded.sequence, is_leased = excluded.is_leased, lease_ms = excluded.lease_ms, \
             applied = excluded.applied, is_serving = excluded.is_serving, is_outnumbered = excluded.is_outnumbered, \
             is_idle = excluded.is_idle, claim = excluded.claim, address = excluded.address \
             WHERE stored.sequence < excluded.sequence",
            row.upsert()
        );
        self.request(vec![write], format!("{HEAD} UNION ALL {LEASES}")).await
    }

    /// Deletes a lease row, unless it has changed.
    pub async fn forget(&self, row: &LeaseRow) -> Result<(), StoreError> {
        let delete = format!("DELETE FROM outpost_leases WHERE {} AND sequence = {}", row.key(), row.sequence);
        self.request(vec![delete], HEAD.to_owned()).await.map(drop)
    }

    /// Replaces the owner of the store.
    pub async fn claim(&self, StoreOwner { name, secret_id }: &StoreOwner) -> Result<(), StoreError> {
        let [name, secret_id] = [name, secret_id].map(|text| quoted(text));
        let update = format!(
            "UPDATE outpost_cluster SET name = {name}, secret_id = {secret_id} \
             WHERE name <> {name} OR secret_id <> {secret_id}"
        );
        self.request(vec![update], HEAD.to_owned()).await.map(drop)
    }

    async fn request(&self, writes: Vec<String>, read: String) -> Result<LogResponse, StoreError> {
        LogResponse::parse(&self.run(writes, read).await?).ok_or_else(corrupt)
    }

    async fn run(&self, writes: Vec<String>, read: String) -> Result<Vec<String>, StoreError> {
        self.0.with_timeout(self.0.engine.coordinate(LogScript { writes, read })).await
    }
}
