//! Decides what happens to a call that will not be attempted again.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use outpost_core::machine::probes::{self, SafetyRule};
use outpost_jobs::delivery::{
    outcome::{self, Outcome},
    retries,
};
use outpost_proto::{delivery::Attempts, shard::Key};
use outpost_store::{
    delivery::{DeliveryReport, DeliveryUpdate},
    engine::StoreError,
    entry::{OutboxEntry, REPLY_LANE},
    outbox::EntryFilter,
};
use tonic::Status;

use super::Dispatcher;

impl Dispatcher {
    fn is_transactional(&self, entry: &OutboxEntry) -> bool {
        outcome::is_transactional(&self.channel, &entry.id.method, entry.transactional_since)
    }

    /// Returns the outcome of a call that ends with `status`, after the earlier attempts in `history`.
    pub(super) fn failure(&self, entry: &OutboxEntry, history: &Attempts, status: Status) -> Outcome<Bytes> {
        if self.is_transactional(entry) {
            return Outcome::Failed(status);
        }
        let may_have_run = retries::may_have_run(history) || !self.lanes.lock().has_full_history(&entry.id);
        if may_have_run { Outcome::Unknown(status) } else { Outcome::Failed(status) }
    }

    /// Returns the outcome of a call whose deadline has passed.
    pub(super) fn expiry(&self, entry: &OutboxEntry, history: &Attempts) -> Outcome<Bytes> {
        if !entry.id.has_reply() {
            let module = self.engine.context.module();
            let key = Key::new(&entry.key);
            tracing::warn!(%module, method = entry.id.method, ?key, error = history.error, "dropped an expired call");
        }
        self.failure(entry, history, outcome::deadline_exceeded(&history.error))
    }

    /// Discards the matching calls, and returns their number. Those that have a reply method end with `CANCELLED`.
    pub(super) async fn discard(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        let database = &self.rows.node.database;
        let until = self.engine.now();
        let mut total = database.discard_entries(filter, until).await?;
        loop {
            let mut calls = database.calls_with_replies(filter, until).await?;
            calls.retain(|call| !self.lanes.lock().is_unsaved(&call.id));
            if calls.is_empty() {
                return Ok(total);
            }
            total += calls.len() as u64;
            let ended = self.end_in_store(calls, |call| {
                let status = Status::cancelled("the call was discarded by an operator");
                // Unlike a deadline, this doesn't prevent an attempt from starting right now.
                if self.is_transactional(call) { Outcome::Failed(status) } else { Outcome::Unknown(status) }
            });
            ended.await?;
        }
    }

    /// Ends calls without waiting for their turn in their lanes.
    pub(super) async fn end_in_store(
        &self,
        calls: Vec<OutboxEntry>,
        outcome: impl Fn(&OutboxEntry) -> Outcome<Bytes>,
    ) -> Result<(), StoreError> {
        let reports: Arc<[DeliveryReport]> = calls.iter().map(|call| final_report(call, &outcome(call))).collect();
        let _ended = EndedCalls { dispatcher: self, calls };
        self.rows.report(reports, Duration::ZERO).await
    }

    /// Returns `true` if an entry is a reply whose method doesn't exist in this version.
    pub(super) fn needs_fallback(&self, entry: &OutboxEntry) -> bool {
        entry.reply.is_some() && self.channel.lacks_method(&entry.id.method)
    }

    /// Schedules the reply to a call that has ended in the store.
    ///
    /// Pass the outcome only if it is true no matter which transaction ended the call. Otherwise, the reply is read from
    /// the store.
    pub(super) fn schedule_reply(&self, call: &OutboxEntry, outcome: Option<&Outcome<Bytes>>) {
        let time = self.engine.now();
        let reply = outcome.map(|outcome| Arc::new(call.to_reply(outcome.to_wire(&call.id.method), time)));
        self.update(|lanes, now| match &reply {
            Some(reply) => lanes.finish_save(reply, true, now, time),
            None => lanes.written(REPLY_LANE, &call.id.reply_to, call.id.hash(), time, now),
        });
    }
}

/// Calls that are being ended. Their lanes are read again on drop, so that this happens even if the outcome is unknown.
struct EndedCalls<'a> {
    dispatcher: &'a Dispatcher,
    calls: Vec<OutboxEntry>,
}

impl Drop for EndedCalls<'_> {
    fn drop(&mut self) {
        for call in &self.calls {
            self.dispatcher.update(|lanes, now| lanes.removed(&call.id, now));
            if call.id.has_reply() {
                self.dispatcher.schedule_reply(call, None);
            }
        }
    }
}

/// Returns the report that ends a call with `outcome`.
pub(super) fn final_report(entry: &OutboxEntry, outcome: &Outcome<Bytes>) -> DeliveryReport {
    let loses_reply = !matches!(outcome, Outcome::Done(_)) && probes::is_broken(SafetyRule::CallEndsInReply);
    let update = if entry.id.has_reply() && !loses_reply {
        DeliveryUpdate::Reply(outcome.to_wire(&entry.id.method))
    } else {
        DeliveryUpdate::End
    };
    DeliveryReport { id: entry.id.clone(), update }
}
