//! The [`Migrations`] of an application or a module.

use outpost_migrate::releases::CheckedQuery;
use sqlx::migrate::Migrator;

/// A directory of sqlx migrations, along with the checked queries that the next release's migrations must not break.
///
/// Create one with `outpost::migrate!()`. It can also be converted from the result of `sqlx::migrate!()`, which knows
/// no queries.
///
/// # Examples
///
/// ```
/// let app = outpost::App::new("shop", "1.0.0").migrations(outpost::migrate!("../../../tests/migrations"));
/// ```
#[derive(Debug)]
pub struct Migrations {
    pub(crate) migrator: Migrator,
    /// The contents of the files in `.sqlx`.
    query_files: &'static [&'static str],
}

impl Migrations {
    #[doc(hidden)]
    #[must_use]
    pub fn new(migrator: Migrator, query_files: &'static [&'static str]) -> Self {
        Self { migrator, query_files }
    }

    /// Applies new migrations even if the files of some applied ones have been deleted, as after squashing them.
    ///
    /// Without this, such a release is refused, because a file that was renamed and edited would run a second time.
    ///
    /// # Examples
    ///
    /// ```
    /// let migrations = outpost::migrate!("../../../tests/migrations").ignore_missing();
    /// ```
    #[must_use]
    pub fn ignore_missing(mut self) -> Self {
        self.migrator.set_ignore_missing(true);
        self
    }

    /// Returns the checked queries that are meant for PostgreSQL.
    pub(crate) fn queries(&self) -> Vec<CheckedQuery> {
        let mut queries = Vec::new();
        for file in self.query_files {
            match CheckedQuery::from_file(file) {
                Ok(query) => queries.extend(query),
                Err(error) => tracing::warn!(%error, "ignoring an invalid file in `.sqlx`; run `cargo sqlx prepare`"),
            }
        }
        queries
    }
}

impl From<Migrator> for Migrations {
    fn from(migrator: Migrator) -> Self {
        Self::new(migrator, &[])
    }
}
