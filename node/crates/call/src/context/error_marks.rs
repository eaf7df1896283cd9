//! Markers that let a method specify how its error affects retries and commits.
//!
//! A marker is stored as the source of the status. Sources are dropped at call boundaries, so a caller that propagates
//! the error with `?` does not inherit the marker.

use std::{error::Error as _, sync::Arc, time::Duration};

use tonic::Status;

/// The header in which a gRPC server asks for a retry delay, as defined in gRFC A6.
const RETRY_PUSHBACK: &str = "grpc-retry-pushback-ms";

/// Marker attached to a status by [`commit_anyway`].
#[derive(Debug, thiserror::Error)]
#[error("the method's changes were committed despite the error")]
struct CommitAnyway;

/// Marks an error so that the method's changes are committed instead of rolled back.
///
/// By default, returning an error from an `Entity` method rolls back everything the method did. With
/// this marker, the changes are committed and the caller receives the status with an additional `outpost-committed`
/// header.
///
/// An event, one-way call or reminder that fails with a marked error is considered delivered and is not retried. This
/// applies to all methods, not just entity methods.
///
/// ```
/// use outpost::Entity;
/// use tonic::Status;
///
/// fn log_in(failed_logins: &mut Entity<u32>, is_right_password: bool) -> Result<(), Status> {
///     if !is_right_password {
///         **failed_logins += 1;
///         return Err(outpost::commit_anyway(Status::unauthenticated("wrong password")));
///     }
///     **failed_logins = 0;
///     Ok(())
/// }
/// ```
#[must_use]
pub fn commit_anyway(mut status: Status) -> Status {
    status.set_source(Arc::new(CommitAnyway));
    status
}

/// Asks for a delivery to be retried after `delay`, without using up an attempt.
///
/// Use this when a provider responds with `429 Too Many Requests`, or when something is not ready yet. Only this one
/// call is delayed. Once a call has been deferred for a day, further deferrals count as failed attempts, so that it
/// cannot wait forever without anybody noticing.
///
/// The delay is sent in the standard `grpc-retry-pushback-ms` header. It therefore passes through `?`, and an external
/// service can set it too. A direct call through a handle simply receives the error.
///
/// ```
/// use std::time::Duration;
///
/// use tonic::Status;
///
/// fn check(http_status: u16, retry_after_seconds: u64) -> Result<(), Status> {
///     if http_status == 429 {
///         let delay = Duration::from_secs(retry_after_seconds);
///         return Err(outpost::retry_after(Status::resource_exhausted("rate limited"), delay));
///     }
///     Ok(())
/// }
/// ```
#[must_use]
pub fn retry_after(mut status: Status, delay: Duration) -> Status {
    let millis = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    status.metadata_mut().insert(RETRY_PUSHBACK, millis.into());
    status
}

/// Returns the delay that a status asks for, as set by [`retry_after`].
pub fn requested_delay(status: &Status) -> Option<Duration> {
    status.metadata().get(RETRY_PUSHBACK)?.to_str().ok()?.parse().ok().map(Duration::from_millis)
}

pub fn is_committed(status: &Status) -> bool {
    status.source().is_some_and(<dyn std::error::Error>::is::<CommitAnyway>)
}
