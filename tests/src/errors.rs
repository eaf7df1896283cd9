//! Errors that test services return, and assertions on the errors that calls return.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::unwrap_used,
    reason = "the tests explain the fixture"
)]

use std::time::Duration;

use outpost::retry_after;
use tonic::{Code, Status};

/// Returns an error's outcome and reason, such as `not-executed entity-busy`.
pub fn outcome_and_reason(status: &Status) -> String {
    let value = |key| status.metadata().get(key).map_or("-", |value| value.to_str().unwrap());
    format!("{} {}", value("outpost-outcome"), value("outpost-reason"))
}

#[track_caller]
pub fn refused<T: std::fmt::Debug>(response: Result<T, Status>, code: Code, part: &str) {
    let status = response.unwrap_err();
    assert!(status.code() == code && status.message().contains(part), "{status}");
}

/// Returns an error that is retried.
pub fn outage() -> Status {
    Status::unavailable("the provider is down")
}

/// Returns an error that ends a call with a reply method.
pub fn refusal() -> Status {
    Status::failed_precondition("card declined")
}

/// Returns an error that asks for a retry after `delay`.
pub fn too_many_requests(delay: Duration) -> Status {
    retry_after(Status::resource_exhausted("429"), delay)
}
