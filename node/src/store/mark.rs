//! Keeps the last confirmed batch in the data directory. So the next start notices a store that was restored meanwhile.
//!
//! An old mark, or none, only hides a loss. So the file is not synced, and a failure to write it is no problem.

use std::path::{Path, PathBuf};

use super::batch::Mark;
use crate::machine::disk;

const FILE: &str = "store-mark.json";

pub(super) async fn read(data_dir: &Path) -> Option<Mark> {
    let file = data_dir.join(FILE);
    disk::blocking(|| serde_json::from_slice(&std::fs::read(file).ok()?).ok()).await.ok()?
}

pub(super) async fn write(data_dir: PathBuf, mark: Mark) {
    let write = move || {
        let new = data_dir.join(format!("{FILE}.new"));
        std::fs::write(&new, serde_json::to_vec(&mark)?)?;
        std::fs::rename(new, data_dir.join(FILE))
    };
    if let Ok(Err(error)) = disk::blocking(write).await {
        tracing::debug!(%error, "can't note the store's last batch in the data directory");
    }
}
