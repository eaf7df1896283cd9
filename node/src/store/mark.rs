//! Keeps the last confirmed batch in the data directory. So the next start notices a store that was restored meanwhile.
//!
//! An old mark, or none, only hides a loss. So the file is not synced, and a failure to write it is no problem.

use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use super::batch::Mark;
use crate::machine::disk;

const FILE: &str = "store-mark.json";
/// Each mark fills one sector, and replaces the last one in its place. That needs no room on a disk that is full.
const LENGTH: usize = 512;

pub(super) async fn read(data_dir: &Path) -> Option<Mark> {
    let file = data_dir.join(FILE);
    disk::blocking(|| serde_json::from_slice(&std::fs::read(file).ok()?).ok()).await.ok()?
}

pub(super) async fn write(data_dir: PathBuf, mark: Mark) {
    if let Ok(Err(error)) = disk::blocking(move || overwrite(&data_dir.join(FILE), &mark)).await {
        tracing::debug!(%error, "can't note the store's last batch in the data directory");
    }
}

fn overwrite(path: &Path, mark: &Mark) -> io::Result<()> {
    let text = format!("{:LENGTH$}", serde_json::to_string(mark)?);
    let mut file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    file.write_all(text.as_bytes())
}
