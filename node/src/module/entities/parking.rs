//! Reports the reminders of a shard that need an operator, and retries or cancels the parked ones.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_proto::shard::Key;
use tokio::time::sleep;

use super::{Entities, EntityState, eviction::AT_ONCE, reminder::SavedReminder};
use crate::{
    host::census::{Selection, Unpark},
    supervision::Problem,
};

/// The longest time until `outpost status` hears of a parked reminder.
const INTERVAL: Duration = Duration::from_secs(1);

impl<T: EntityState> Entities<T> {
    /// Keeps `outpost status` up to date. Never returns.
    pub(super) async fn report_parked_for_ever(&self) {
        let mut reported = None;
        loop {
            let parked = self.table.schedule.parked();
            if reported.replace(parked) != Some(parked) {
                self.report_parked();
            }
            self.report_lacking_method();
            sleep(INTERVAL).await;
        }
    }

    /// Reports such reminders long before they are parked. Until then, a version with the method needs no `unpark`.
    fn report_lacking_method(&self) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let Some(first) = self.table.schedule.first_lacking_method() else {
            return supervisor.problem_ends(Problem::ReminderMethod, shard);
        };
        let module = shard.module();
        let text = format!(
            "reminders call {}, which this version lacks; release a version with the method, or cancel them once they are \
             parked (see `outpost reminders {module}`)",
            first.method
        );
        supervisor.problem_begins(Problem::ReminderMethod, shard, &text);
    }

    fn report_parked(&self) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let (first, count) = self.table.schedule.list(&Selection { only_parked: true, ..Selection::default() }, 1);
        let Some(first) = first.first() else { return supervisor.problem_ends(Problem::ParkedReminders, shard) };
        let subject = if count == 1 { "1 reminder is".to_owned() } else { format!("{count} reminders are") };
        let text = format!(
            "{subject} parked (see `outpost reminders {} --parked`), such as `{}` of entity {:?}: {}",
            shard.module(),
            first.name,
            first.key,
            first.error
        );
        supervisor.problem_begins(Problem::ParkedReminders, shard, &text);
    }

    /// Returns how many saved calls were changed.
    pub(super) async fn unpark(self: &Arc<Self>, selection: &Selection, action: Unpark) -> Result<u64, String> {
        let mut count = 0;
        if let Some(courier) = &self.courier {
            count += courier.unpark(selection, action).await.map_err(|error| error.to_string())?;
        }
        if action != Unpark::Discard {
            count += self.unpark_reminders(selection, action).await?;
        }
        Ok(count)
    }

    /// Stops at the first entity that can't be changed.
    async fn unpark_reminders(self: &Arc<Self>, selection: &Selection, action: Unpark) -> Result<u64, String> {
        let mut keys = self.table.schedule.parked_keys();
        keys.retain(|key| selection.key.as_ref().is_none_or(|wanted| wanted == key));
        let one = |key: Key| {
            let this = Arc::clone(self);
            let selection = Selection { only_parked: true, ..selection.clone() };
            let edit = async move {
                let edited = this.edit_reminders(&key, |reminders| apply(action, reminders, &key, &selection)).await;
                edited.map_err(|error| format!("entity {key:?}: {error}"))
            };
            self.finish_order(edit.boxed())
        };
        let counts = stream::iter(keys).map(one).buffer_unordered(AT_ONCE).boxed();
        let counts = counts.try_collect::<Vec<u64>>().await;
        self.report_parked();
        Ok(counts?.into_iter().sum())
    }
}

/// Retries or cancels the selected reminders of a key. Returns their number.
fn apply(action: Unpark, reminders: &mut Vec<SavedReminder>, key: &Key, selection: &Selection) -> u64 {
    let selected: Vec<SavedReminder> = reminders.extract_if(.., |reminder| reminder.matches(key, selection)).collect();
    let count = selected.len() as u64;
    if action == Unpark::Retry {
        reminders.extend(selected.into_iter().map(|reminder| SavedReminder { attempts: None, ..reminder }));
    }
    count
}
