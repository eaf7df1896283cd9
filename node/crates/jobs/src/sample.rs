//! Reads a sample of the calls in the store, so that a new version can check that it understands them (INV-18).

use std::collections::BTreeSet;

use bytes::Bytes;
use outpost_proto::delivery::JobState;
use outpost_store::{
    database::StoreDatabase,
    engine::StoreError,
    jobs::scans::{JobListFilter, Queues},
};

use crate::runner::queue_state::is_reply_id;

/// Number of oldest and of newest calls that are read for each method and sender.
const CALLS: i64 = 100;

/// A job, event, one-way call, reply or reminder that is waiting in the store.
#[derive(Debug)]
pub struct StoredCall {
    pub method: String,
    pub request: Bytes,
    pub is_reply: bool,
}

/// Samples the calls to the methods that satisfy `is_wanted`, and the reminders of `modules`. Dead letters are skipped.
pub async fn stored_calls(
    database: &StoreDatabase,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<StoredCall>, StoreError> {
    let mut calls = Vec::new();
    let mut methods = BTreeSet::new();
    for (method, sender, _) in database.pending_methods().await? {
        if !is_wanted(&method) {
            continue;
        }
        for entry in database.sample_entries(&sender, &method, CALLS).await? {
            let request = entry.method_request();
            calls.push(StoredCall { method: method.clone(), request, is_reply: entry.reply.is_some() });
        }
        methods.insert(method);
    }
    for method in methods {
        let filter = JobListFilter { queues: Queues::Named(method.clone()), key: Vec::new() };
        for state in [JobState::Scheduled, JobState::Ready, JobState::Running] {
            for row in database.unfinished_jobs(state, &filter, CALLS as usize).await? {
                let is_reply = is_reply_id(&row.job.id);
                calls.push(StoredCall { method: method.clone(), request: row.job.payload.request, is_reply });
            }
        }
    }
    Ok(calls)
}
