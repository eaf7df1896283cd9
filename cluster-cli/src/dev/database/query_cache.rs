//! Keeps the `.sqlx` directory in step with the source, as `cargo sqlx prepare` would.
//!
//! That command collects what the macros write during a full build. This module describes the queries before the build
//! instead, so that `outpost::migrate!` embeds the current ones, and so that those of tests are included. Only a query
//! that another macro generates is picked up afterwards.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    env, fs, io, mem,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use outpost_migrate::{project::sqlx_config, releases::CheckedQuery, text::server_error};
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use sqlx::{AssertSqlSafe, Describe, Executor as _, PgConnection, Postgres, SqlSafeStr as _};
use tempfile::TempDir;
use tokio::process::Command;

use super::queries::{SourceQueries, all_strings, is_made_of};
use crate::{
    dev::{notes::Notes, workspace::ProgramPackage},
    error::dev::DevError,
    text::count,
};

const DIRECTORY: &str = ".sqlx";

#[derive(Serialize)]
struct QueryFile<'a> {
    db_name: &'a str,
    query: &'a str,
    describe: Describe<Postgres>,
    hash: String,
}

/// The state of the project and its database before a build.
pub(super) struct CacheInputs<'a> {
    pub(super) packages: &'a [ProgramPackage],
    pub(super) sources: &'a [PathBuf],
    /// The schema of the store, whose views of entities only exist once a node has started.
    pub(super) store: &'a str,
    /// `false` if some migrations are left to the nodes.
    pub(super) is_migrated: bool,
}

#[derive(Debug)]
pub(super) struct QueryCache {
    workspace: PathBuf,
    /// The environment variable that identifies the packages whose queries are meant for this database.
    variable: String,
    /// Whether the files were described against the current schema.
    is_current: bool,
    is_first_update: bool,
    /// The directory into which sqlx's macros write the queries that they check.
    expanded: TempDir,
    /// The names of the files for the queries in the source, as of the last update.
    in_source: BTreeSet<String>,
    /// The files whose queries the compiler has seen although they are not in the source.
    generated: BTreeSet<String>,
    /// The former paths of the files that were removed, in case they turn out to be generated.
    removed: BTreeMap<String, PathBuf>,
}

impl QueryCache {
    pub(super) fn new(workspace: &Path, variable: &str) -> Result<Self, DevError> {
        Ok(Self {
            workspace: workspace.to_owned(),
            variable: variable.to_owned(),
            is_current: false,
            is_first_update: true,
            expanded: TempDir::new().map_err(failed(&env::temp_dir()))?,
            in_source: BTreeSet::new(),
            generated: BTreeSet::new(),
            removed: BTreeMap::new(),
        })
    }

    /// Makes the next update describe all queries again, and not only the new ones.
    pub(super) fn invalidate(&mut self) {
        self.is_current = false;
    }

    /// Updates the files, and tells `build` whether to check the queries against the database.
    pub(super) async fn update(
        &mut self,
        connection: &mut PgConnection,
        inputs: &CacheInputs<'_>,
        build: &mut Command,
        notes: &Notes,
    ) -> Result<(), DevError> {
        let is_offline = env::var("SQLX_OFFLINE").is_ok_and(|value| value == "1" || value.eq_ignore_ascii_case("true"));
        if is_offline {
            return Ok(());
        }
        let Some(program) = inputs.packages.first() else { return Ok(()) };
        let program_dir = self.dir_of(&program.dir);
        let queries = SourceQueries::find(inputs.sources);
        self.in_source = queries.packages.values().flatten().map(|sql| file_name(sql)).collect();
        connection.force_generic_plan_for_describe().await?;

        let mut dirs = BTreeSet::new();
        let mut changes = 0;
        let mut needs_nodes = false;
        for package in inputs.packages {
            if sqlx_config(&package.dir)?.common.database_url_var() != self.variable {
                continue;
            }
            let dir = self.dir_of(&package.dir);
            let mut is_outdated = false;
            for sql in queries.packages.get(&package.dir).into_iter().flatten() {
                // `migrate!` embeds the directory of the program, so that needs the queries of its libraries too.
                let paths = [&dir, &program_dir].map(|dir| dir.join(file_name(sql)));
                if self.is_current && paths.iter().all(|path| path.exists()) {
                    continue;
                }
                let is_cached = paths[0].exists();
                match describe(connection, sql).await {
                    Ok(text) => {
                        let has_changed = write(&paths[0], &text)?;
                        changes += usize::from(has_changed) + usize::from(write(&paths[1], &text)?);
                        is_outdated |= is_cached && has_changed;
                    }
                    Err(error) => {
                        // The compiler reports the error, unless the nodes are expected to remove its cause.
                        let Some(rejection) = server_error(&error) else { return Err(error.into()) };
                        let is_about_store = rejection.message().contains(&format!("{}.", inputs.store));
                        let is_expected = is_about_store || !inputs.is_migrated;
                        needs_nodes |= is_cached && is_expected;
                        is_outdated |= is_cached && !is_expected;
                    }
                }
            }
            // Cargo doesn't know that a crate depends on the schema. The program's own build script watches for that.
            if is_outdated && package.dir != program.dir {
                recompile(package)?;
            }
            dirs.insert(dir);
        }
        match queries.invalid.first() {
            Some(file) => notes.send(format!("cannot parse {}, so {DIRECTORY} keeps its unused files", file.display())),
            None => changes += self.remove_unused(&dirs, inputs)?,
        }
        self.is_current = inputs.is_migrated && !needs_nodes;
        if changes > 0 {
            notes.send(format!("updated {} in {DIRECTORY}", count(changes, "file")));
        }
        build.env("SQLX_OFFLINE", needs_nodes.to_string()).env("SQLX_OFFLINE_DIR", self.expanded.path());
        Ok(())
    }

    fn dir_of(&self, package: &Path) -> PathBuf {
        let own = package.join(DIRECTORY);
        if own.is_dir() { own } else { self.workspace.join(DIRECTORY) }
    }

    /// Removes the files of PostgreSQL queries that are gone from the source, and returns their number.
    fn remove_unused(&mut self, dirs: &BTreeSet<PathBuf>, inputs: &CacheInputs<'_>) -> Result<usize, DevError> {
        let strings = LazyCell::new(|| all_strings(inputs.sources));
        let mut removed = 0;
        for (name, path) in dirs.iter().flat_map(|dir| query_files(dir)) {
            if self.in_source.contains(&name) || self.generated.contains(&name) {
                continue;
            }
            let text = fs::read_to_string(&path).map_err(failed(&path))?;
            if let Ok(Some(query)) = CheckedQuery::from_file(&text)
                && !is_made_of(&query.sql, &strings)
            {
                fs::remove_file(&path).map_err(failed(&path))?;
                self.removed.insert(name, path);
                removed += 1;
            }
        }
        // The queries may be generated ones, which only a compilation of their crate brings back.
        if mem::take(&mut self.is_first_update) && removed > 0 {
            for package in inputs.packages {
                recompile(package)?;
            }
        }
        Ok(removed)
    }

    /// Adds the queries that the compiler has checked although they are not in the source.
    pub(super) fn add_generated(&mut self, package: &Path) -> Result<(), DevError> {
        for (name, expanded) in query_files(self.expanded.path()) {
            if !self.in_source.contains(&name) {
                let path = self.removed.get(&name).cloned().unwrap_or_else(|| self.dir_of(package).join(&name));
                write(&path, &fs::read_to_string(&expanded).map_err(failed(&expanded))?)?;
                self.generated.insert(name);
            }
            fs::remove_file(&expanded).map_err(failed(&expanded))?;
        }
        Ok(())
    }
}

fn hash(sql: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(sql))
}

fn file_name(sql: &str) -> String {
    format!("query-{}.json", hash(sql))
}

async fn describe(connection: &mut PgConnection, sql: &str) -> Result<String, sqlx::Error> {
    let describe = connection.describe(AssertSqlSafe(sql).into_sql_str()).await?;
    let file = QueryFile { db_name: "PostgreSQL", query: sql, describe, hash: hash(sql) };
    Ok(serde_json::to_string_pretty(&file).map_err(|error| sqlx::Error::Encode(error.into()))? + "\n")
}

fn query_files(dir: &Path) -> Vec<(String, PathBuf)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("query-") && name.ends_with(".json") {
            files.push((name, entry.path()));
        }
    }
    files
}

/// Writes a file unless it has these contents already, since that would cause a rebuild. Returns `true` if it did.
fn write(path: &Path, text: &str) -> Result<bool, DevError> {
    if fs::read_to_string(path).is_ok_and(|old| old.lines().eq(text.lines())) {
        return Ok(false);
    }
    fs::create_dir_all(path.parent().unwrap_or(path)).and_then(|()| fs::write(path, text)).map_err(failed(path))?;
    Ok(true)
}

#[expect(clippy::disallowed_methods, reason = "Cargo compares modification times with the wall clock")]
fn recompile(package: &ProgramPackage) -> Result<(), DevError> {
    for root in &package.roots {
        fs::File::open(root).and_then(|file| file.set_modified(std::time::SystemTime::now())).map_err(failed(root))?;
    }
    Ok(())
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> DevError + use<> {
    let path = path.to_owned();
    |error| DevError::QueryCache { path, error }
}
