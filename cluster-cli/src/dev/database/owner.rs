//! Keeps `outpost dev` from migrating the database of another cluster.
//!
//! This is stricter than a node, since the program's settings may not all be known before the build. It examines every
//! store in the database unless `store.schema` is set, and trusts one without a secret only while it has no nodes.

use outpost_credentials::{
    owner::{check_name, check_secret},
    secret::ClusterSecret,
};
use outpost_migrate::{
    releases::LeaseHolders,
    text::{identifier, location, run},
};
use sqlx::{PgConnection, Row as _, postgres::PgConnectOptions};

use crate::{dev::settings::NodeSettings, error::dev::DevError};

#[derive(Debug)]
pub(super) struct OwnerCheck {
    /// The URL of the database, without credentials.
    pub(super) location: String,
    /// Whether this `outpost dev` has started nodes of its own.
    pub(super) has_nodes: bool,
    secret: Option<ClusterSecret>,
    settings: NodeSettings,
}

impl OwnerCheck {
    pub(super) fn new(options: &PgConnectOptions, secret: Option<ClusterSecret>, settings: NodeSettings) -> Self {
        Self { location: location(options), has_nodes: false, secret, settings }
    }

    /// Returns the schema of this cluster's store, or `None` if the database has no store yet.
    pub(super) async fn check(
        &self,
        connection: &mut PgConnection,
        application: Option<&str>,
    ) -> Result<Option<String>, DevError> {
        const FIND: &str = "SELECT schemaname::text FROM pg_tables WHERE tablename = 'outpost_cluster' ORDER BY 1";
        let own_schema = self.settings.get("store", "schema", application);
        let mut stores = Vec::new();
        for row in run(connection, FIND).await? {
            let schema: String = row.try_get(0)?;
            if own_schema.as_ref().is_some_and(|own| *own != schema) {
                continue;
            }
            let read = format!("SELECT name, secret_id FROM {}.outpost_cluster", identifier(&schema));
            let Some(owner) = run(connection, &read).await?.pop() else { continue };
            let secret_id: String = owner.try_get(1)?;
            // No other cluster has the secret of this directory.
            if self.secret.as_ref().is_some_and(|secret| secret.accepts(&secret_id)) {
                return Ok(Some(schema));
            }
            stores.push((schema, owner.try_get::<String, _>(0)?, secret_id));
        }

        let own_name = self.settings.get("cluster", "name", application);
        for (schema, name, secret_id) in &stores {
            check_secret(&self.location, secret_id, self.secret.as_ref())?;
            if let Some(own_name) = own_name.as_deref().or(application) {
                check_name(&self.location, name, own_name)?;
            }
            if !self.has_nodes && !LeaseHolders::watch(connection, schema).await?.alive.is_empty() {
                return Err(DevError::DatabaseInUse { location: self.location.clone() });
            }
        }
        Ok(stores.pop().map(|(schema, ..)| schema))
    }
}
