//! Stores checkpoints in the database.
//!
//! Checkpoints are written in parts so that no single statement blocks commits for long.
//!
//! **Invariant:** part 0 is written last and deleted first, so every listed checkpoint is complete.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use outpost_proto::id::Timestamp;
use tokio::sync::OnceCell;

use super::{
    condition::StoreIdentity,
    database::{LimitedDelete, StoreDatabase, limited_delete},
    engine::{StoreError, StoreValue},
};

/// Maximum size of a checkpoint part in bytes.
const PART_SIZE: usize = 1 << 20;

/// The checkpoint table. As in an object store, checkpoints are addressed by directory and name.
#[derive(Debug)]
pub(crate) struct CheckpointTable {
    database: Arc<StoreDatabase>,
    /// Initialized once the table is known to exist.
    created: OnceCell<StoreIdentity>,
}

impl CheckpointTable {
    pub(crate) fn new(database: Arc<StoreDatabase>) -> Self {
        Self { database, created: OnceCell::new() }
    }

    async fn database(&self) -> Result<&StoreDatabase, StoreError> {
        self.created.get_or_try_init(|| self.database.identify()).await?;
        Ok(&self.database)
    }

    /// Lists the checkpoints in `dir`, or in all directories if it is `None`, as `(directory, name)` pairs.
    pub(crate) async fn list(&self, dir: Option<&str>, limit: usize) -> Result<Vec<(String, String)>, StoreError> {
        const READ: &str =
            "SELECT folder, name FROM outpost_checkpoints WHERE folder >= $1 AND folder <= $2 AND part = 0 LIMIT $3";
        // Directory names are ASCII, so `~` works as an upper bound.
        let start = dir.unwrap_or("");
        let end = dir.unwrap_or("~");
        let rows = self.database().await?.query(READ, vec![start.into(), end.into(), (limit as i64).into()]).await?;
        Ok(rows.into_iter().map(|mut row| (row.text(), row.text())).collect())
    }

    /// Reads a checkpoint and returns its contents along with the time it was written.
    pub(crate) async fn read(&self, dir: &str, name: &str) -> Result<(Bytes, Timestamp), StoreError> {
        const READ: &str =
            "SELECT parts, written_ms, bytes FROM outpost_checkpoints WHERE folder = $1 AND name = $2 AND part = $3";
        let database = self.database().await?;
        let mut content = Vec::new();
        let mut written_at = Timestamp::MIN;
        for part in 0.. {
            // If a part is missing, the caller will notice when it verifies the checkpoint's digest.
            let Some(mut row) = database.query(READ, vec![dir.into(), name.into(), part.into()]).await?.pop() else {
                break;
            };
            let parts = row.number();
            written_at = row.time();
            content.extend(row.bytes());
            if part + 1 == parts {
                break;
            }
        }
        Ok((content.into(), written_at))
    }

    pub(crate) async fn write(
        &self,
        dir: &str,
        name: &str,
        chunks: Vec<Bytes>,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        const WRITE: &str = "INSERT INTO outpost_checkpoints (folder, name, part, parts, written_ms, bytes) \
             VALUES ($1, $2, $3, $4, $5, $6)";
        let database = self.database().await?;
        let parts = chunks.iter().map(Bytes::len).sum::<usize>().div_ceil(PART_SIZE) as i64;
        let mut chunks = VecDeque::from(chunks);
        let mut first = take_part(&mut chunks);
        // Write part 0 last, because it makes the checkpoint visible.
        for part in (1..parts).chain([0]) {
            let bytes = if part == 0 { std::mem::take(&mut first) } else { take_part(&mut chunks) };
            let values = vec![dir.into(), name.into(), part.into(), parts.into(), now.into(), StoreValue::Bytes(bytes)];
            database.update(WRITE, values).await?;
        }
        Ok(())
    }

    /// Deletes a checkpoint. This also deletes any parts whose names sort before it, such as leftovers from interrupted
    /// writes.
    pub(crate) async fn delete(&self, dir: &str, name: &str) -> Result<(), StoreError> {
        const DELETE: LimitedDelete = limited_delete!(
            "outpost_checkpoints",
            "folder, name, part",
            "folder = $1 AND name <= $2 ORDER BY name DESC, part LIMIT 16"
        );
        // Delete in chunks to keep each statement short. The sort order ensures that part 0 goes first.
        let database = self.database().await?;
        while database.delete(DELETE, vec![dir.into(), name.into()]).await? == 16 {}
        Ok(())
    }
}

/// Removes up to one part's worth of bytes from the front of `chunks`.
fn take_part(chunks: &mut VecDeque<Bytes>) -> Vec<u8> {
    let mut part = Vec::new();
    while part.len() < PART_SIZE
        && let Some(chunk) = chunks.front_mut()
    {
        part.extend_from_slice(&chunk.split_to(chunk.len().min(PART_SIZE - part.len())));
        if chunk.is_empty() {
            chunks.pop_front();
        }
    }
    part
}
