//! Lets a module say that an error of a `DEDUPE` call is not the call's answer for good.

use std::{error::Error as _, sync::Arc};

use tonic::Status;

/// The source of a status that [`retryable`] has marked. A source never crosses a call.
#[derive(Debug, thiserror::Error)]
#[error("the call has had no effect")]
struct Retryable;

/// Marks the error of a `DEDUPE` method that has had no effect. The next call with the same id runs the method again.
///
/// Each other error is kept as the id's answer, since the method may have done a part of its work. The caller gets the
/// status as it is.
///
/// ```
/// fn connection() -> Result<(), tonic::Status> {
///     Err(outpost::retryable(tonic::Status::unavailable("the database has no free connection")))
/// }
/// assert_eq!(connection().unwrap_err().code(), tonic::Code::Unavailable);
/// ```
#[must_use]
pub fn retryable(mut status: Status) -> Status {
    status.set_source(Arc::new(Retryable));
    status
}

pub(super) fn is_marked(status: &Status) -> bool {
    status.source().is_some_and(<dyn std::error::Error>::is::<Retryable>)
}
