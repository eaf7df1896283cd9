//! Keeps checkpoints in the store. A checkpoint is written in parts, so that no statement holds up the commits for long.
//!
//! **Invariant:** part 0 is written last and deleted first. So a checkpoint that is listed is whole.

use std::sync::Arc;

use bytes::{Buf, Bytes};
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
    pub(crate) async fn list(&self, folder: Option<&str>, limit: usize) -> Result<Vec<(String, String)>, StoreError> {
        const READ: &str =
            "SELECT folder, name FROM outpost_checkpoints WHERE folder >= $1 AND folder <= $2 AND part = 0 LIMIT $3";
        // The names of folders are ASCII.
        let start = folder.unwrap_or("");
        let end = folder.unwrap_or("~");
        let rows = self.database().await?.query(READ, vec![start.into(), end.into(), (limit as i64).into()]).await?;
        Ok(rows.into_iter().map(|mut row| (row.text(), row.text())).collect())
    }

    /// Returns a checkpoint, and the time of its write in milliseconds since 1970.
    pub(crate) async fn read(&self, folder: &str, name: &str) -> Result<(Bytes, u64), StoreError> {
        const READ: &str =
            "SELECT parts, written_ms, bytes FROM outpost_checkpoints WHERE folder = $1 AND name = $2 AND part = $3";
        let database = self.database().await?;
        let mut content = Vec::new();
        let mut written_ms = 0;
        for part in 0.. {
            // The digest of the checkpoint shows a missing part.
            let Some(mut row) = database.query(READ, vec![folder.into(), name.into(), part.into()]).await?.pop() else {
                break;
            };
            let parts = row.number();
            written_ms = row.number();
            content.extend(row.bytes());
            if part + 1 == parts {
                break;
            }
        }
        Ok((content.into(), written_ms.cast_unsigned()))
    }

    pub(crate) async fn write(
        &self,
        folder: &str,
        name: &str,
        chunks: Vec<Bytes>,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        const WRITE: &str = "INSERT INTO outpost_checkpoints VALUES ($1, $2, $3, $4, $5, $6)";
        let database = self.database().await?;
        let parts = chunks.iter().map(Bytes::len).sum::<usize>().div_ceil(PART) as i64;
        let write = |part: i64, bytes| {
            let written_ms = now_ms.cast_signed();
            let values =
                vec![folder.into(), name.into(), part.into(), parts.into(), written_ms.into(), Value::Bytes(bytes)];
            database.update(WRITE, values)
        };
        let mut chunks = chunks.into_iter().peekable();
        let mut next_part = || {
            let mut bytes = Vec::new();
            while let Some(chunk) = chunks.peek_mut().filter(|_| bytes.len() < PART) {
                bytes.extend_from_slice(&chunk.copy_to_bytes(chunk.len().min(PART - bytes.len())));
                chunks.next_if(Bytes::is_empty);
            }
            bytes
        };
        let first = next_part();
        for part in 1..parts {
            write(part, next_part()).await?;
        }
        write(0, first).await.map(drop)
    }

    /// Deletes a checkpoint, and all parts with earlier names. A write that was cut off has left those.
    pub(crate) async fn delete(&self, folder: &str, name: &str) -> Result<(), StoreError> {
        const DELETE: &str = "DELETE FROM outpost_checkpoints WHERE (folder, name, part) IN (SELECT folder, name, part \
                              FROM outpost_checkpoints WHERE folder = $1 AND name <= $2 ORDER BY name DESC, part LIMIT 16)";
        let database = self.database().await?;
        while database.update(DELETE, vec![folder.into(), name.into()]).await? == 16 {}
        Ok(())
    }
}
