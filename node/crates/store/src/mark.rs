//! Records the last confirmed batch in the data directory, so that the node can detect on restart that the store was
//! restored from a backup.
//!
//! This is best effort. A stale or missing marker only means that a data loss goes undetected, so the file is not
//! fsynced and write errors are ignored.

use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use outpost_core::machine::disk;

use crate::batch::CommitMarker;

const FILE: &str = "store-mark.json";
/// Size of the marker file. The marker occupies a single sector and is overwritten in place, so updating it works even
/// when the disk is full.
const LENGTH: usize = 512;

pub(crate) async fn read(data_dir: &Path) -> Option<CommitMarker> {
    let file = data_dir.join(FILE);
    disk::blocking(|| serde_json::from_slice(&std::fs::read(file).ok()?).ok()).await.ok()?
}

pub(crate) async fn write(data_dir: PathBuf, mark: CommitMarker) {
    if let Ok(Err(error)) = disk::blocking(move || overwrite(&data_dir.join(FILE), &mark)).await {
        tracing::debug!(%error, "failed to write store commit marker");
    }
}

fn overwrite(path: &Path, mark: &CommitMarker) -> io::Result<()> {
    let text = format!("{:LENGTH$}", serde_json::to_string(mark)?);
    let mut file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    file.write_all(text.as_bytes())
}
