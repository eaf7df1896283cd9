//! Checks that a store belongs to a cluster, before a node or `outpost dev` writes to its database.

use crate::secret::ClusterSecret;

/// Error returned when a store belongs to another cluster.
#[derive(Debug, thiserror::Error)]
pub enum OwnerError {
    /// The store was created with another secret.
    #[error(
        "the store at {location} belongs to a cluster with a different `cluster.secret` (secret ID {stored}, but this \
         node has {own}); use that cluster's secret, or another database or `store.schema`. If the secret is lost or the \
         database is a copy, see \"Taking over a database\" in docs/deployment.md"
    )]
    OtherSecret {
        /// The URL of the store, without credentials.
        location: String,
        /// The ID of the store's secret.
        stored: String,
        /// The ID of the caller's secret, or `none`.
        own: String,
    },
    /// The store was created with another cluster name.
    #[error(
        "the store at {location} belongs to cluster `{stored}`, but this node is configured for `{own}`; set \
         `cluster.name = \"{stored}\"` if the application was renamed, or use another database or `store.schema`"
    )]
    OtherName {
        /// The URL of the store, without credentials.
        location: String,
        /// The name of the store's cluster.
        stored: String,
        /// The name of the caller's cluster.
        own: String,
    },
}

/// Compares the secret ID in a store with the caller's secret. An empty ID admits everyone.
///
/// # Errors
/// Returns [`OwnerError::OtherSecret`] unless one of the caller's secrets has that ID.
pub fn check_secret(location: &str, stored: &str, secret: Option<&ClusterSecret>) -> Result<(), OwnerError> {
    if stored.is_empty() || secret.is_some_and(|secret| secret.accepts(stored)) {
        return Ok(());
    }
    let own = secret.map_or("none", ClusterSecret::id).to_owned();
    Err(OwnerError::OtherSecret { location: location.to_owned(), stored: stored.to_owned(), own })
}

/// Compares the cluster name in a store with the caller's. An empty name admits everyone.
///
/// # Errors
/// Returns [`OwnerError::OtherName`] if they differ.
pub fn check_name(location: &str, stored: &str, own: &str) -> Result<(), OwnerError> {
    if stored.is_empty() || stored == own {
        return Ok(());
    }
    Err(OwnerError::OtherName { location: location.to_owned(), stored: stored.to_owned(), own: own.to_owned() })
}
