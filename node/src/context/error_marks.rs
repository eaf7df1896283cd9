//! Markers that let a method specify how its error affects retries and commits.
//!
//! A marker is stored as the source of the status. Sources are dropped at call boundaries, so a caller that propagates
//! the error with `?` does not inherit the marker.

use std::{error::Error as _, sync::Arc};

use tonic::Status;

/// Marker attached to a status by [`retryable`].
#[derive(Debug, thiserror::Error)]
#[error("the call had no effect and can be retried")]
struct Retryable;

/// Marker attached to a status by [`commit_anyway`].
#[derive(Debug, thiserror::Error)]
#[error("the method's changes were committed despite the error")]
struct CommitAnyway;

/// Marks an error from a `DEDUPE` method as safe to retry.
///
/// By default, an error is cached as the response for its call ID, because the method may have done part of its work
/// before failing. Use this function when the method had no effect, so that the next call with the same ID runs the
/// method again. The status that the caller receives is unchanged.
///
/// This function has no effect on an error marked with [`commit_anyway`].
///
/// ```
/// fn connection() -> Result<(), tonic::Status> {
///     Err(outpost::retryable(tonic::Status::unavailable("database connection pool exhausted")))
/// }
/// assert_eq!(connection().unwrap_err().code(), tonic::Code::Unavailable);
/// ```
#[must_use]
pub fn retryable(mut status: Status) -> Status {
    if !is_committed(&status) {
        status.set_source(Arc::new(Retryable));
    }
    status
}

/// Marks an error so that the method's changes are committed instead of rolled back.
///
/// By default, returning an error from an [`Entity`](crate::Entity) method rolls back everything the method did. With
/// this marker, the changes are committed and the caller receives the status with an additional `outpost-committed`
/// header.
///
/// An event, one-way call or reminder that fails with a marked error is considered delivered and is not retried. This
/// applies to all methods, not just entity methods, so errors from
/// [`DurableMap::try_update`](crate::DurableMap::try_update) should be returned unchanged.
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

pub(crate) fn is_retryable(status: &Status) -> bool {
    status.source().is_some_and(<dyn std::error::Error>::is::<Retryable>)
}

pub(crate) fn is_committed(status: &Status) -> bool {
    status.source().is_some_and(<dyn std::error::Error>::is::<CommitAnyway>)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_wins_over_retry_in_either_order() {
        for status in [retryable(commit_anyway(Status::aborted(""))), commit_anyway(retryable(Status::aborted("")))] {
            assert!(is_committed(&status) && !is_retryable(&status));
        }
    }
}
