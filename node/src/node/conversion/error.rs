//! The reasons why a store is not converted, each with the next step to take.

use std::{io, path::PathBuf};

use outpost_credentials::owner::OwnerError;
use outpost_store::engine::StoreError;

const GUIDE: &str = "see \"Upgrading from 0.2\" in docs/upgrades.md";

#[derive(Debug, thiserror::Error)]
pub(super) enum ConversionError {
    #[error("failed to convert a store of Outpost 0.2: {0}; fix the cause, and start the node again")]
    Store(#[from] StoreError),
    #[error("failed to lock `{}` in order to convert a store of Outpost 0.2: {error}; check its directory", path.display())]
    Lock { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the store of Outpost 0.2 at {location} was not converted, and is unchanged: {refusal} ({GUIDE})")]
    Located { location: String, refusal: Refusal },
}

impl ConversionError {
    /// Names the store that the error concerns.
    pub(super) fn at(self, location: &str) -> Self {
        let refusal = match self {
            Self::Refused(refusal) => refusal,
            Self::Store(StoreError::Rejected(error)) => Refusal::Rejected(error),
            other => return other,
        };
        Self::Located { location: location.to_owned(), refusal }
    }
}

/// A reason that another attempt would meet again.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "it has format {found}, and only format {expected} can be converted; start the application once with Outpost \
         0.2.0, which migrates it, then stop that and start this release"
    )]
    Format { found: i64, expected: i64 },
    #[error("{0} is still using it; stop all nodes that use this database, and then start this release")]
    InUse(String),
    #[error(
        "it belongs to cluster `{stored}`, but this node is configured for `{own}`; set `cluster.name = \"{stored}\"` \
         if the application was renamed, or use another database"
    )]
    OtherName { stored: String, own: String },
    #[error(
        "it belongs to a cluster with a different `cluster.secret`; use that cluster's secret, or another database. If \
         the secret is lost or the database is a copy, run `UPDATE {schema}.outpost_cluster SET secret_id = ''`"
    )]
    OtherSecret { schema: String },
    #[error(
        "it has data of modules that this program doesn't declare ({modules}), so another application may be using it; \
         if so, give this one a copy of the database. Then, or if they were removed, run `DELETE FROM \
         {schema}.outpost_fence WHERE module IN ({modules})`"
    )]
    Shared { schema: String, modules: String },
    #[error(
        "module `{module}` has checkpoints, which this release cannot read; use the old release to move its state to \
         durable entities. To let it start empty, run `DELETE FROM {schema}.outpost_checkpoints WHERE folder = \
         '{folder}'`"
    )]
    Checkpoints { schema: String, module: String, folder: String },
    #[error(
        "other objects depend on its tables ({0}); drop them, and create them again after the conversion, which \
         replaces the tables"
    )]
    Dependents(String),
    #[error(
        "there is another one at {other}; keep one of them, and have the other ignored by running a statement such as \
         `{ignore}` in it"
    )]
    SeveralStores { other: String, ignore: String },
    #[error(
        "the new store at {location} already has data, and the two cannot be merged. To keep the old data, stop all \
         nodes, export what you need from the new store, and {remove}. To keep the new data instead, run `{ignore}` in \
         the old store"
    )]
    NewStoreHasData { location: String, remove: String, ignore: String },
    #[error(transparent)]
    NewStoreOwner(Box<OwnerError>),
    #[error(
        "{subject} cannot be read by this release: {error}; declare the type that it was stored with, or use the old \
         release to change or delete it"
    )]
    Unreadable { subject: String, error: String },
    #[error("the cluster state in table `outpost_cluster` is unreadable: {0}; restore the table from a backup")]
    ClusterState(io::Error),
    #[error(
        "{0}; fix the cause, and start the node again. On PostgreSQL, the role must own the old tables and be able to \
         create the new ones. If they belong to another application, leave their schema out of the `search_path`"
    )]
    Rejected(String),
}
