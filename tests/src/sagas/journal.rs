//! A file that records the calls that ran, whether or not they were committed.
//!
//! All nodes of a fleet share a working directory, and the file outlives a process that is killed. It therefore also
//! serves as the provider's database.

use std::{collections::BTreeSet, fs::File, io::Write as _, path::Path};

use tonic::Status;

use super::common::{Action, Step};

const FILE_NAME: &str = "saga-journal";

/// Records that a call ran.
pub(super) fn append(action: &Action) -> Result<(), Status> {
    // A line is appended with a single write, so that lines from different processes cannot interleave.
    let line = format!("{} {}\n", action.plan.unwrap_or_default().number, action.step().as_str_name());
    Ok(File::options().create(true).append(true).open(FILE_NAME)?.write_all(line.as_bytes())?)
}

/// Returns the order number and step of every call that was recorded in `dir`.
///
/// # Panics
/// Panics if the file is missing or malformed.
#[must_use]
pub fn read(dir: &Path) -> BTreeSet<(u64, Step)> {
    let text = std::fs::read_to_string(dir.join(FILE_NAME)).expect("at least one call should have been recorded");
    text.lines().map(|line| parse(line).unwrap_or_else(|| panic!("invalid journal line `{line}`"))).collect()
}

fn parse(line: &str) -> Option<(u64, Step)> {
    let (order, step) = line.split_once(' ')?;
    Some((order.parse().ok()?, Step::from_str_name(step)?))
}
