//! Keeps the entities of a shard in the node's store: turns an entity into a row and back, and follows the store's condition.

use std::{future::pending, sync::Arc};

use outpost_proto::shard::Key;
use prost::Message as _;

use super::{
    Entities, Entity, EntityState, Versions,
    own_store::StoredEntity,
    reminder::{SavedReminders, wanted_from},
    sizes::Sizes,
};
use crate::{
    BoxError,
    module::{Context, format::Format, json, unknown_fields::Decoded},
    store::{
        batch::{Change, Row},
        engine::StoreError,
        shard_store::ShardStore,
    },
    supervision::Problem,
};

#[derive(Debug)]
pub(super) struct NodeRows(pub(super) Arc<ShardStore>);

impl NodeRows {
    /// Shuts the shard's earlier owners out.
    pub(super) async fn raise(&self, context: &Context) -> Result<(), BoxError> {
        let fence = context.fence();
        let statements = fence.raise(self.0.node.database.dialect());
        let raised = self.0.raise(context.recorded_store().as_deref(), statements, fence.token()).await;
        self.explain(raised, context).await
    }

    pub(super) async fn load<T: EntityState>(
        &self,
        key: &Key,
        versions: &Versions<T>,
        sizes: &Sizes,
    ) -> Result<Option<StoredEntity<Decoded<T>>>, BoxError> {
        let Some(Row { version, state, reminders }) = self.0.load(key).await? else { return Ok(None) };
        sizes.record(key, state.len() + reminders.len());
        Ok(Some(StoredEntity { state: versions.read(version, Format::Json, &state)?, reminders, answers: Vec::new() }))
    }

    /// Returns all that the store must write for an entity. Takes the parts that only the store keeps, but for the calls
    /// that the entity has sent.
    ///
    /// # Errors
    /// The state would not be read back as it is.
    pub(super) fn change<T: EntityState>(entity: &mut Entity<T>, versions: &Versions<T>) -> Result<Change, String> {
        let answer = entity.rare.as_mut().and_then(|rare| std::mem::take(&mut rare.answers).into_last());
        let taken = entity.rare.as_mut().and_then(|rare| rare.taken.take());
        let row = if entity.exists { Some(row(entity, versions)?) } else { None };
        let reminders = entity.reminders();
        let due_ms = wanted_from(reminders).map(|due_ms| i64::try_from(due_ms).unwrap_or(i64::MAX));
        let reminder_count = reminders.len() as i64;
        Ok(Change { key: entity.key().clone(), row, reminder_count, due_ms, answer, sent: Vec::new(), taken })
    }

    /// Returns `false` if the store has left the change out, since its call was a repeat.
    pub(super) async fn save(&self, change: Change, context: &Context) -> Result<bool, BoxError> {
        self.explain(self.0.save(change).await, context).await
    }

    /// Names the owner that has fenced this one off. The check also reports it, and restarts an instance that serves.
    async fn explain<T>(&self, result: Result<T, StoreError>, context: &Context) -> Result<T, BoxError> {
        if matches!(result, Err(StoreError::Fenced)) {
            context.fence().check(self.0.stored_token().await?.as_deref())?;
        }
        Ok(result?)
    }
}

fn row<T: EntityState>(entity: &Entity<T>, versions: &Versions<T>) -> Result<Row, String> {
    let state = entity.with_unknown(Format::Json, json::encode_checked(&entity.state)?)?;
    let reminders = SavedReminders { reminders: entity.reminders().to_vec() }.encode_to_vec();
    Ok(Row { version: versions.current().into(), state, reminders })
}

impl<T: EntityState> Entities<T> {
    /// Shows an outage of the node's store, and restarts the shard if that store has gone back. Never returns.
    pub(super) async fn follow_store(&self) {
        let Some(NodeRows(rows)) = self.node_rows() else { return pending().await };
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let mut conditions = rows.node.condition();
        loop {
            let condition = conditions.borrow_and_update().clone();
            if rows.era() != Some(condition.era) {
                self.context.tasks.renew("its store was restored or replaced");
            }
            match &condition.outage {
                Some(error) => {
                    let place = &rows.node.database.place;
                    let text = format!("the store at {place} is unreachable: {error}; check the database");
                    supervisor.problem_begins(Problem::StoreAway, shard, &text);
                }
                None => supervisor.problem_ends(Problem::StoreAway, shard),
            }
            // `rows` keeps the channel open.
            let _ = conditions.changed().await;
        }
    }
}
