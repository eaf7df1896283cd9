//! The [`Error`] that a Rust method returns, and what its callers get to see of it.

use std::{convert::Infallible, fmt};

use outpost_call::{
    context::{
        CallContext,
        error_marks::{commit_anyway, is_committed},
        headers, refusal,
    },
    web::error_page,
};
use outpost_core::BoxError;
use tonic::Status;

use super::refusal::{MaybeRefusal, Refusal, ServiceError};

/// The result of a method of a Rust service. `E` is its [`Refusal`], if it has one.
pub type Result<T, E = Infallible> = std::result::Result<T, Error<E>>;

/// The error of a method of a Rust service, which is either a [`Refusal`] of type `E` or a failure.
///
/// `?` converts any error into this type:
///
/// | Error | Becomes |
/// |---|---|
/// | An `E`, or a call that was refused with one | A refusal |
/// | An error that a `#[from]` variant of `E` can hold, or a call that was refused with one | A refusal |
/// | A [`Status`], or a call that failed | A failure with the same code |
/// | Any other error, including any other refusal | A failure with the code `INTERNAL` |
///
/// A failure is logged with its causes, and the caller only receives its code. There are two exceptions: a `Status` that
/// blames the request, such as `NOT_FOUND` or `UNAUTHENTICATED`, keeps its message, and a job or event records the cause
/// for operators.
///
/// Like `anyhow::Error`, this type doesn't implement `std::error::Error`, which is what lets it be converted from every
/// type that does.
///
/// # Examples
///
/// ```
/// # use outpost_docs::tickets::PostError;
/// fn parse_priority(text: &str, is_closed: bool) -> outpost::Result<u8, PostError> {
///     if is_closed {
///         return Err(PostError::Closed.into());
///     }
///     Ok(text.parse()?)
/// }
///
/// assert!(matches!(parse_priority("1", true).unwrap_err().refusal(), Some(PostError::Closed)));
/// assert!(parse_priority("high", false).unwrap_err().refusal().is_none());
/// ```
pub struct Error<E = Infallible> {
    error: Box<ServiceError<E>>,
    commits: bool,
}

impl<E> Error<E> {
    pub(super) fn new(error: ServiceError<E>) -> Self {
        Self { error: Box::new(error), commits: false }
    }

    /// Returns the refusal, or `None` if this is a failure.
    pub fn refusal(&self) -> Option<&E> {
        self.error.refusal()
    }

    /// Commits the changes of the entity or the `Tx` although the method returns this error, for example to count a failed login.
    #[must_use]
    pub fn commit_anyway(self) -> Self {
        Self { commits: true, ..self }
    }

    pub(super) fn into_status(self, encode: fn(&E) -> Status) -> Status {
        let status = match *self.error {
            ServiceError::Refused(refusal) => encode(&refusal),
            ServiceError::Failed(status) => status,
        };
        if self.commits { commit_anyway(status) } else { status }
    }

    /// Converts this into a type that implements `std::error::Error`.
    pub fn into_inner(self) -> ServiceError<E> {
        *self.error
    }
}

#[diagnostic::do_not_recommend]
impl<E: MaybeRefusal, X: Into<BoxError>> From<X> for Error<E> {
    fn from(error: X) -> Self {
        Self::new(
            E::take(error.into()).map_or_else(|error| ServiceError::Failed(failure(error)), ServiceError::Refused),
        )
    }
}

/// Converts an error that is not the method's own refusal.
fn failure(error: BoxError) -> Status {
    let status = refusal::status_of(error);
    // Passing it on would let the caller mistake it for a variant of its own type that has the same name.
    if refusal::of(&status).is_some() {
        return Status::internal(format!("unhandled refusal: {}", status.message()));
    }
    // The code of this error would tell the caller to retry its own request.
    if headers::is_request_too_large(&status) {
        return Status::internal(status.message());
    }
    status
}

impl<E: Refusal> From<Error<Infallible>> for Error<E> {
    fn from(Error { error, commits }: Error<Infallible>) -> Self {
        Self { commits, ..Self::new(ServiceError::Failed((*error).into())) }
    }
}

impl<E: MaybeRefusal> From<Error<E>> for Status {
    fn from(error: Error<E>) -> Self {
        error.into_status(E::encode)
    }
}

impl<E: MaybeRefusal> From<Error<E>> for error_page::Error {
    fn from(error: Error<E>) -> Self {
        Status::from(error).into()
    }
}

impl<E: fmt::Debug> fmt::Debug for Error<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl<E: fmt::Display> fmt::Display for Error<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

/// Logs the cause of a failure, and returns a status without it.
#[cold]
pub fn hide_cause(path: &str, status: Status) -> Status {
    // The delivery engine logs and records the errors that it receives.
    if headers::is_rejection(&status) || CallContext::is_delivery() {
        return status;
    }
    tracing::error!(method = path, code = ?status.code(), error = status.message(), "method failed");
    let hidden = Status::with_metadata(status.code(), status.code().description(), status.metadata().clone());
    if is_committed(&status) { commit_anyway(hidden) } else { hidden }
}
