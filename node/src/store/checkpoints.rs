//! Keeps checkpoints in the store. A checkpoint is written in parts, so that no statement holds up the commits for long.
//!
//! **Invariant:** part 0 is written last and deleted first. So a checkpoint that is listed is whole.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use outpost_proto::id::Timestamp;
use tokio::sync::OnceCell;

use super::{
    database::Database,
    engine::{StoreError, Value},
};

/// The most bytes of a part.
const PART: usize = 1 << 20;

/// The table of checkpoints. A checkpoint has a folder and a name, as in an object store.
#[derive(Debug)]
pub(crate) struct CheckpointTable {
    database: Arc<Database>,
    /// Set once the table is known to exist.
    created: OnceCell<String>,
}

impl CheckpointTable {
    pub(crate) fn new(database: Arc<Database>) -> Self {
        Self { database, created: OnceCell::new() }
    }

    async fn database(&self) -> Result<&Database, StoreError> {
        self.created.get_or_try_init(|| self.database.identify()).await?;
        Ok(&self.database)
    }

    /// Returns the folder and the name of each checkpoint in a folder, or in all folders.
    pub(crate) async fn list(&self, dir: Option<&str>, limit: usize) -> Result<Vec<(String, String)>, StoreError> {
        const READ: &str =
            "SELECT folder, name FROM outpost_checkpoints WHERE folder >= $1 AND folder <= $2 AND part = 0 LIMIT $3";
        // The names of folders are ASCII.
        let start = dir.unwrap_or("");
        let end = dir.unwrap_or("~");
        let rows = self.database().await?.query(READ, vec![start.into(), end.into(), (limit as i64).into()]).await?;
        Ok(rows.into_iter().map(|mut row| (row.text(), row.text())).collect())
    }

    /// Returns a checkpoint, and the time of its write.
    pub(crate) async fn read(&self, dir: &str, name: &str) -> Result<(Bytes, Timestamp), StoreError> {
        const READ: &str =
            "SELECT parts, written_ms, bytes FROM outpost_checkpoints WHERE folder = $1 AND name = $2 AND part = $3";
        let database = self.database().await?;
        let mut content = Vec::new();
        let mut written_at = Timestamp::MIN;
        for part in 0.. {
            // The digest of the checkpoint shows a missing part.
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
        const WRITE: &str = "INSERT INTO outpost_checkpoints VALUES ($1, $2, $3, $4, $5, $6)";
        let database = self.database().await?;
        let parts = chunks.iter().map(Bytes::len).sum::<usize>().div_ceil(PART) as i64;
        let mut chunks = VecDeque::from(chunks);
        let mut first = take_part(&mut chunks);
        // Part 0 goes last, since it makes the checkpoint visible.
        for part in (1..parts).chain([0]) {
            let bytes = if part == 0 { std::mem::take(&mut first) } else { take_part(&mut chunks) };
            let values = vec![dir.into(), name.into(), part.into(), parts.into(), now.into(), Value::Bytes(bytes)];
            database.update(WRITE, values).await?;
        }
        Ok(())
    }

    /// Deletes a checkpoint, and all parts with earlier names. A write that was cut off has left those.
    pub(crate) async fn delete(&self, dir: &str, name: &str) -> Result<(), StoreError> {
        const DELETE: &str = "DELETE FROM outpost_checkpoints WHERE (folder, name, part) IN (SELECT folder, name, part \
                              FROM outpost_checkpoints WHERE folder = $1 AND name <= $2 ORDER BY name DESC, part LIMIT 16)";
        let database = self.database().await?;
        while database.update(DELETE, vec![dir.into(), name.into()]).await? == 16 {}
        Ok(())
    }
}

/// Takes the bytes of one part from the front of `chunks`.
fn take_part(chunks: &mut VecDeque<Bytes>) -> Vec<u8> {
    let mut part = Vec::new();
    while part.len() < PART
        && let Some(chunk) = chunks.front_mut()
    {
        part.extend_from_slice(&chunk.split_to(chunk.len().min(PART - part.len())));
        if chunk.is_empty() {
            chunks.pop_front();
        }
    }
    part
}
