//! Reschedules the calls to a paused method when an operator resumes it.
//!
//! Paused calls wait in the store without being polled, so that they don't take permits from other calls.

use std::collections::BTreeSet;

use outpost_store::entry::OutboxEntry;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Dispatcher;

/// The paused methods that calls are waiting for.
#[derive(Debug, Default)]
pub(super) struct AwaitedMethods {
    methods: Mutex<BTreeSet<String>>,
    on_added: Notify,
}

impl Dispatcher {
    /// Returns the paused method that holds back an entry. For a reply, this can also be its fallback method.
    pub(super) fn paused_method<'a>(&'a self, entry: &'a OutboxEntry) -> Option<&'a str> {
        let context = &self.engine.context;
        let method = &entry.id.method;
        if context.is_paused(method) {
            return Some(method);
        }
        if !self.needs_fallback(entry) {
            return None;
        }
        let fallback = self.routes.methods.reply_fallback(method)?;
        context.is_paused(fallback).then_some(fallback)
    }

    /// Arranges for the outbox to be read again when `method` is resumed. Returns `false` if it has been already.
    ///
    /// The caller must hold the lock on the lanes until it has rescheduled its stream, or it could miss the resumption.
    pub(super) fn wait_for_resume(&self, method: String) -> bool {
        if !self.engine.context.is_paused(&method) {
            return false;
        }
        if self.awaited.methods.lock().insert(method) {
            self.awaited.on_added.notify_one();
        }
        true
    }

    /// Reads the outbox again whenever an awaited method is resumed. Never returns.
    pub(super) async fn watch_pauses(&self) {
        let context = &self.engine.context;
        loop {
            let awaited = self.awaited.methods.lock().clone();
            tokio::select! {
                () = self.awaited.on_added.notified() => {}
                () = context.any_resumed(&awaited), if !awaited.is_empty() => self.update(|lanes, now| {
                    self.awaited.methods.lock().retain(|method| context.is_paused(method));
                    lanes.invalidate(now);
                }),
            }
        }
    }
}
