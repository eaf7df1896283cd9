//! Provides the program that nodes run: once, or after each change of its sources.
//!
//! The builder compares the times and sizes of files. Unlike notifications, that loses no change, and works on any file
//! system.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use futures_util::stream::{self, Stream};
use tempfile::TempDir;
use tokio::time::sleep;

use super::{
    project::{self, Project},
    work_dir,
};
use crate::error::dev::BadDev;

/// The time between two looks at the files.
const PAUSE: Duration = Duration::from_millis(150);

#[derive(Debug)]
pub(super) enum Source {
    Project(Project),
    /// A program that somebody else builds.
    Program(PathBuf),
}

/// A program that nodes can run.
#[derive(Debug)]
pub(super) struct Build {
    /// The place where it was built.
    pub(super) origin: PathBuf,
    /// The folder with a copy, since the next build replaces the original.
    copy: Option<TempDir>,
}

#[derive(Debug)]
pub(super) enum BuildEvent {
    /// A file has changed, and a build begins.
    Changed(PathBuf),
    Built(Build),
    /// The build has left the program as it was.
    Unchanged,
    Failed(BadDev),
}

/// The time of a file's last change, and its size.
type Stamp = (SystemTime, u64);

#[derive(Debug)]
pub(super) struct Builder {
    source: Source,
    /// The folder for copies, if the builder watches.
    copies: Option<PathBuf>,
    is_due: bool,
    /// The files that the last good build has read.
    inputs: Vec<PathBuf>,
    /// The files as they were when the last build began.
    seen: BTreeMap<PathBuf, Stamp>,
    /// The program of the last good build.
    built: Option<Stamp>,
}

impl Build {
    pub(super) fn path(&self) -> PathBuf {
        match &self.copy {
            Some(dir) => dir.path().join(self.origin.file_name().unwrap_or_default()),
            None => self.origin.clone(),
        }
    }
}

impl Builder {
    /// Returns the events of all builds. Without a folder for copies, there is only one build.
    pub(super) fn events(source: Source, copies: Option<PathBuf>) -> impl Stream<Item = BuildEvent> {
        let builder = Self { source, copies, is_due: true, inputs: Vec::new(), seen: BTreeMap::new(), built: None };
        stream::unfold(builder, |mut builder| async { Some((builder.next().await?, builder)) })
    }

    async fn next(&mut self) -> Option<BuildEvent> {
        if std::mem::take(&mut self.is_due) {
            return Some(self.build().await.unwrap_or_else(BuildEvent::Failed));
        }
        self.copies.as_ref()?;
        let changed = self.change().await;
        self.is_due = true;
        Some(BuildEvent::Changed(changed))
    }

    /// Waits until the files differ from those of the last build, and are at rest. Returns one that differs.
    async fn change(&self) -> PathBuf {
        let mut before = self.stamps();
        loop {
            sleep(PAUSE).await;
            let now = self.stamps();
            let changed = now.keys().chain(self.seen.keys()).find(|file| now.get(*file) != self.seen.get(*file));
            if let Some(file) = changed.filter(|_| now == before) {
                return file.clone();
            }
            before = now;
        }
    }

    async fn build(&mut self) -> Result<BuildEvent, BadDev> {
        self.seen = self.stamps();
        let origin = match &self.source {
            Source::Program(program) => program.clone(),
            Source::Project(project) => {
                let program = project.build().await?;
                self.learn(project::inputs(&program));
                program
            }
        };
        let Some(copies) = &self.copies else { return Ok(BuildEvent::Built(Build { origin, copy: None })) };
        let built = stamp(&origin);
        if built.is_some() && built == self.built {
            return Ok(BuildEvent::Unchanged);
        }
        let failed = |error| BadDev::Copy { path: origin.clone(), error };
        let copy = TempDir::with_prefix_in(work_dir::BUILD, copies).map_err(failed)?;
        let build = Build { origin: origin.clone(), copy: Some(copy) };
        fs::copy(&origin, build.path()).map_err(failed)?;
        self.built = built;
        Ok(BuildEvent::Built(build))
    }

    /// Takes the inputs of a build. One that is new to the list has not changed for that reason.
    fn learn(&mut self, inputs: Vec<PathBuf>) {
        for file in &inputs {
            if let Some(stamp) = stamp(file) {
                self.seen.entry(file.clone()).or_insert(stamp);
            }
        }
        self.inputs = inputs;
    }

    fn stamps(&self) -> BTreeMap<PathBuf, Stamp> {
        let files: Vec<PathBuf> = match &self.source {
            Source::Project(project) => project.sources().chain(self.inputs.iter().cloned()).collect(),
            Source::Program(program) => vec![program.clone()],
        };
        files.into_iter().filter_map(|file| stamp(&file).map(|stamp| (file, stamp))).collect()
    }
}

fn stamp(file: &Path) -> Option<Stamp> {
    let metadata = fs::metadata(file).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}
