//! Lets a method say what its error means for the call's effect.
//!
//! A mark is the source of a status, and a source never crosses a call. So `?` does not pass a mark on to the caller's own error.

use std::{error::Error as _, sync::Arc};

use tonic::Status;

/// The source of a status that [`retryable`] has marked.
#[derive(Debug, thiserror::Error)]
#[error("the call has had no effect")]
struct Retryable;

/// The source of a status that [`commit_anyway`] has marked.
#[derive(Debug, thiserror::Error)]
#[error("the method's changes are committed")]
struct CommitAnyway;

/// Marks the error of a `DEDUPE` method that has had no effect. The next call with the same id runs the method again.
///
/// Any other error is kept as the id's answer, since the method may have done a part of its work. The caller gets the
/// status as it is. An error of [`commit_anyway`] has an effect, so this leaves it unchanged.
///
/// ```
/// fn connection() -> Result<(), tonic::Status> {
///     Err(outpost::retryable(tonic::Status::unavailable("the database has no free connection")))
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

/// Marks an error so that the changes of the method are committed, although it fails.
///
/// Any other error rolls back all that a method of an [`Entity`](crate::Entity) has done. The caller gets the status, with the
/// header `outpost-committed`. An event, a one-way call or a reminder counts as delivered, and is not retried. That holds for
/// any method, so return the error of [`DurableMap::try_update`](crate::DurableMap::try_update) as it is.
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
