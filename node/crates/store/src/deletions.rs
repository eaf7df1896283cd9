//! Statements that record the deletion of a key prefix and its progress.
//!
//! ```text
//! request ─▶ pending ─ every shard has removed its entities ─▶ done ─ release ─▶ released
//! ```

use std::ops::Range;

use outpost_proto::{
    id::Timestamp,
    shard::{AsKey as _, HashRange, Key},
};

use crate::{
    batch::FencingToken,
    database::{LimitedDelete, StoreDatabase, limited_delete},
    delivery::DeliveryId,
    engine::{StoreError, StoreValue, sql_time},
    entry::{DEADLINE_STREAM_LEN, REPLY_LANE},
    envelope::REPLY_TO_KEY,
    index_stamps::KEY_INDEX_DEFINITION,
    range_read::prefix_end,
    tombstones::{Deletion, DeletionMode, DeletionState},
};

/// Maximum number of rows that one statement reads or deletes.
pub(crate) const CHUNK: usize = 1000;
/// Expression for the revision of a new change. Changes are serialized, so revisions are committed in order.
const NEXT_REVISION: &str = "coalesce((SELECT revision FROM outpost_deletions ORDER BY revision DESC LIMIT 1), 0) + 1";

/// The part of a `SELECT` that reads the next chunk of a shard's outbox entries after a cursor.
macro_rules! outbox_chunk {
    () => {
        " FROM outpost_outbox WHERE module = $1 AND hash <= $2 AND (hash, receiver, stream, number) > ($4, $5, $6, $7) \
         ORDER BY hash, receiver, stream, number LIMIT $3"
    };
}

/// A call or a job that an entity is waiting for.
#[derive(Debug)]
pub struct PendingStep {
    pub method: String,
    pub deadline: Option<Timestamp>,
}

impl StoreDatabase {
    /// Returns the next changes after `revision`, each with its own revision.
    pub(crate) async fn deletions_after(&self, revision: i64) -> Result<Vec<(i64, Deletion)>, StoreError> {
        const READ: &str = "SELECT revision, module, prefix, id, state, requested_ms FROM outpost_deletions \
                            WHERE revision > $1 ORDER BY revision LIMIT $2";
        let mut changes = Vec::new();
        for mut row in self.query_for_activation(READ, vec![revision.into(), (CHUNK as i64).into()]).await? {
            let revision = row.number()?;
            let module = row.text()?;
            let prefix = row.bytes()?;
            let id = row.number()?;
            let state = row.text()?;
            let deletion =
                Deletion { module, prefix, id, state: DeletionState::parse(&state), requested_at: row.time()? };
            changes.push((revision, deletion));
        }
        Ok(changes)
    }

    /// Returns the modules that have ever stored entities for a cluster, whether or not it still runs them.
    pub async fn stored_modules(&self, cluster: &str) -> Result<Vec<String>, StoreError> {
        const READ: &str = "SELECT module FROM (SELECT DISTINCT module FROM outpost_fence WHERE owner = $1) AS fenced \
             WHERE (SELECT definition FROM outpost_index_ranges AS it WHERE it.module = fenced.module AND name = '' \
                    LIMIT 1) = $2";
        let rows = self.query(READ, vec![cluster.into(), KEY_INDEX_DEFINITION.into()]).await?;
        rows.into_iter().map(|mut row| row.text()).collect()
    }

    /// Returns a statement that blocks a prefix, unless it is blocked already. If there is a `mode`, the module's
    /// shards then delete its entities.
    pub fn request_deletion(&self, module: &str, prefix: &[u8], mode: Option<DeletionMode>, now: Timestamp) -> String {
        let state = mode.map_or("done", DeletionMode::state);
        format!(
            "INSERT INTO outpost_deletions (module, prefix, id, state, requested_ms, revision) \
             VALUES ('{module}', {}, {NEXT_REVISION}, '{state}', {}, {NEXT_REVISION}) \
             ON CONFLICT (module, prefix) DO UPDATE SET id = excluded.id, state = excluded.state, \
             requested_ms = excluded.requested_ms, revision = excluded.revision \
             WHERE outpost_deletions.state = 'released'",
            self.dialect().bytes(prefix),
            sql_time(now),
        )
    }

    /// Returns a statement that changes a pending deletion from `mode` to [`DeletionMode::RunHooks`].
    pub fn require_hooks(&self, deletion: &Deletion, mode: DeletionMode) -> String {
        self.change_state(deletion, mode.state(), DeletionMode::RunHooks.state())
    }

    /// Returns statements that mark a pending deletion as done.
    pub fn finish_deletion(&self, deletion: &Deletion) -> String {
        let update = self.change_state(deletion, "pending%", "done");
        format!("{update}; DELETE FROM outpost_deletion_ranges WHERE id = {}", deletion.id)
    }

    /// Returns a statement that unblocks the keys of a finished deletion.
    pub fn release_deletion(&self, deletion: &Deletion) -> String {
        self.change_state(deletion, "done", "released")
    }

    /// Returns a statement that sets the state to `to` if it matches the `LIKE` pattern `from`.
    fn change_state(&self, Deletion { module, prefix, id, .. }: &Deletion, from: &str, to: &str) -> String {
        format!(
            "UPDATE outpost_deletions SET state = '{to}', revision = {NEXT_REVISION} \
             WHERE module = '{module}' AND prefix = {} AND id = {id} AND state LIKE '{from}'",
            self.dialect().bytes(prefix)
        )
    }

    /// Returns the ranges in which a pending deletion has finished, sorted by their start.
    pub async fn deleted_ranges(&self, deletion: &Deletion) -> Result<Vec<HashRange>, StoreError> {
        const READ: &str =
            "SELECT first_hash, last_hash FROM outpost_deletion_ranges WHERE id = $1 ORDER BY first_hash";
        let mut ranges = Vec::new();
        for mut row in self.query(READ, vec![deletion.id.into()]).await? {
            ranges.push(HashRange::of(row.number()? as u16).join(HashRange::of(row.number()? as u16)));
        }
        Ok(ranges)
    }

    /// Records that a deletion has finished in a shard's range. This has no effect if the shard has a new owner, which
    /// may not know about the deletion yet.
    pub(crate) async fn add_deleted_range(
        &self,
        deletion: &Deletion,
        range: HashRange,
        fencing_token: &FencingToken,
    ) -> Result<(), StoreError> {
        const INSERT: &str = "INSERT INTO outpost_deletion_ranges (id, first_hash, last_hash) SELECT $1, $2, $3 \
             WHERE EXISTS (SELECT 1 FROM outpost_fence WHERE shard = $4 AND owner || ' ' || epoch || ' ' || holder = $5) \
             AND EXISTS (SELECT 1 FROM outpost_deletions WHERE module = $6 AND prefix = $7 AND id = $1 \
             AND state LIKE 'pending%') ON CONFLICT DO NOTHING";
        let values = vec![
            deletion.id.into(),
            i64::from(range.first()).into(),
            i64::from(range.last()).into(),
            fencing_token.shard.as_str().into(),
            fencing_token.token.as_str().into(),
            deletion.module.as_str().into(),
            deletion.prefix[..].into(),
        ];
        self.update(INSERT, values).await.map(drop)
    }

    /// Deletes the responses that entities with the deleted prefix had cached by `until`.
    pub async fn discard_responses(&self, deletion: &Deletion, until: Timestamp) -> Result<(), StoreError> {
        const DISCARD: LimitedDelete = limited_delete!(
            "outpost_answers",
            "module, key, call",
            "module = $1 AND key >= $2 AND key < $3 AND at_ms + 0 <= $4 LIMIT $5"
        );
        let Deletion { module, prefix, .. } = deletion;
        let end = prefix_end(prefix);
        let values =
            vec![module.as_str().into(), prefix[..].into(), end[..].into(), until.into(), (CHUNK as i64).into()];
        while self.delete(DISCARD, values.clone()).await? > 0 {}
        Ok(())
    }

    /// Returns the call that ends last among an entity's unfinished calls that have a reply method or a deadline. A call
    /// without a deadline counts as the last.
    pub async fn last_step(&self, module: &str, key: &Key) -> Result<Option<PendingStep>, StoreError> {
        const READ_CALL: &str = "SELECT stream, method FROM outpost_outbox WHERE module = $1 AND hash = $2 AND key = $3 \
             AND receiver <> $4 AND (length(stream) = $5 OR substr(request, 1, 3) = $6) \
             ORDER BY length(stream), stream DESC LIMIT 1";
        const READ_JOB: &str = "SELECT queue, deadline_ms FROM outpost_jobs \
             WHERE length(sender_key) > 0 AND expires_ms = 0 AND sender = $1 AND sender_key = $2 \
             AND (deadline_ms <> 0 OR reply_to <> '') ORDER BY deadline_ms = 0 DESC, deadline_ms DESC LIMIT 1";
        let values = vec![
            module.into(),
            i64::from(key.key_hash()).into(),
            key.as_bytes().into(),
            REPLY_LANE.into(),
            (DEADLINE_STREAM_LEN as i64).into(),
            REPLY_TO_KEY[..].into(),
        ];
        let mut steps = Vec::new();
        for mut row in self.query(READ_CALL, values).await? {
            let deadline = DeliveryId { stream: row.bytes()?, ..DeliveryId::default() }.deadline();
            steps.push(PendingStep { method: row.text()?, deadline });
        }
        for mut row in self.query(READ_JOB, vec![module.into(), key.as_bytes().into()]).await? {
            let method = row.text()?;
            steps.push(PendingStep { method, deadline: Some(row.time()?).filter(|time| *time > Timestamp::MIN) });
        }
        Ok(steps.into_iter().max_by_key(|step| step.deadline.unwrap_or(Timestamp::MAX)))
    }

    /// Deletes the outbox entries whose sender is in one of the sorted ranges of `keys`. Returns their number.
    ///
    /// The outbox is not ordered by sender, so this reads the shard's entire backlog, one chunk at a time.
    pub async fn discard_sent(
        &self,
        module: &str,
        keys: &[Range<Vec<u8>>],
        range: HashRange,
    ) -> Result<u64, StoreError> {
        const READ: &str = concat!("SELECT hash, receiver, stream, number, key", outbox_chunk!());
        const DISCARD: LimitedDelete = LimitedDelete {
            sqlite: concat!(
                "DELETE FROM outpost_outbox WHERE (module, hash, receiver, stream, number) IN (",
                "SELECT module, hash, receiver, stream, number FROM (SELECT module, hash, receiver, stream, number, key",
                outbox_chunk!(),
                ") AS chunk WHERE key >= $8 AND key < $9)"
            ),
            postgres: concat!(
                "DELETE FROM outpost_outbox WHERE ctid = ANY (ARRAY(SELECT ctid FROM (SELECT ctid, key",
                outbox_chunk!(),
                ") AS chunk WHERE key >= $8 AND key < $9))"
            ),
        };
        let scope: [StoreValue; 3] = [module.into(), i64::from(range.last()).into(), (CHUNK as i64).into()];
        let mut cursor: [StoreValue; 4] = [i64::from(range.first()).into(), "".into(), b""[..].into(), 0.into()];
        let mut total = 0;
        loop {
            let rows = self.query(READ, [&scope[..], &cursor].concat()).await?;
            let is_last = rows.len() < CHUNK;
            let mut next = cursor.clone();
            let mut matched = None;
            for mut row in rows {
                next =
                    [row.number()?.into(), row.text()?.as_str().into(), row.bytes()?[..].into(), row.number()?.into()];
                let key = row.bytes()?;
                if let Some(candidate) = keys.get(keys.partition_point(|it| it.end <= key))
                    && candidate.contains(&key)
                {
                    matched = Some([candidate.start[..].into(), candidate.end[..].into()]);
                }
            }
            if let Some(bounds) = matched {
                // Other entities may have sent entries in the meantime, which shifts the chunk. We therefore only
                // advance after reading a chunk that has nothing to delete.
                total += self.delete(DISCARD, [&scope[..], &cursor, &bounds].concat()).await?;
            } else if is_last {
                return Ok(total);
            } else {
                cursor = next;
            }
        }
    }
}
