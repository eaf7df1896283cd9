//! The [`Refusal`] trait, and the [`ServiceError`] in which callers receive a refusal.

use std::{convert::Infallible, error::Error, fmt};

use outpost_call::context::refusal::{self, RefusalType};
use outpost_core::BoxError;
use outpost_proto::{codes, signature::TypeSchema};
use tonic::Status;

use super::codec::Codec;

/// An error with which a method declines a call, such as "the ticket is closed".
///
/// Callers receive the error itself, on any node. A refusal rolls back an entity's changes, and ends a saga step without
/// a retry. Its message is shown to clients.
///
/// Derive this trait on an error type that also derives `Serialize` and `Deserialize`. `#[refusal(status = ..)]` sets the
/// HTTP status of a variant, or of all variants if it is on the type. The default is 400.
///
/// # Examples
///
/// ```
/// use outpost::Refusal;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Debug, thiserror::Error, Serialize, Deserialize, Refusal)]
/// enum PostError {
///     #[error("the ticket is closed")]
///     #[refusal(status = 409)]
///     Closed,
///     #[error("the message has {length} characters; the limit is 4,000")]
///     TooLong { length: usize },
/// }
///
/// assert_eq!(PostError::Closed.http_status(), 409);
/// assert!(matches!(PostError::from_status(&PostError::Closed.to_status()), Some(PostError::Closed)));
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a refusal",
    note = "add `#[derive(serde::Serialize, serde::Deserialize, outpost::Refusal)]` to it"
)]
pub trait Refusal: Error + Send + Sync + Sized + 'static {
    #[doc(hidden)]
    const CODEC: Codec<Self>;

    /// Returns the status that HTTP clients receive, which is between 400 and 499.
    fn http_status(&self) -> u16;

    /// Converts an error that one of the type's `#[from]` variants can hold.
    #[doc(hidden)]
    fn from_source(error: BoxError) -> Result<Self, BoxError> {
        Err(error)
    }

    /// Converts the refusal into a gRPC status, for example to return it from a protobuf service.
    ///
    /// The status is `INTERNAL` if the refusal cannot be serialized. The message is truncated to 1 KiB, and the value is
    /// left out if its JSON is larger than 10 KiB.
    fn to_status(&self) -> Status {
        let mut json = Vec::new();
        match Self::CODEC.append_checked(self, &mut json) {
            Ok(()) => refusal::to_status(self.to_string(), String::from_utf8_lossy(&json).into(), self.http_status()),
            Err(error) => error.into_status("refusal", std::any::type_name::<Self>()),
        }
    }

    /// Returns the refusal that a status carries, such as the one in a saga's `Outcome::Failed`.
    ///
    /// Returns `None` for a failure, and for a variant that this version of the program doesn't have.
    #[must_use]
    fn from_status(status: &Status) -> Option<Self> {
        Self::CODEC.decode(refusal::of(status)?.json.as_bytes()).ok()
    }
}

/// A [`Refusal`], or [`Infallible`] for a method that has none.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a refusal",
    label = "this must be the application's own error type",
    note = "add `#[derive(serde::Serialize, serde::Deserialize, outpost::Refusal)]` to it",
    note = "if callers don't need to tell errors apart, return `outpost::Result<T>`, in which `?` accepts any error"
)]
pub trait MaybeRefusal: Sized + Send + Sync + 'static {
    /// Extracts a refusal of this type from an error that a method has raised.
    fn take(error: BoxError) -> Result<Self, BoxError>;
    fn encode(&self) -> Status;
    fn decode(status: &Status) -> Option<Self>;
    fn schema() -> Option<TypeSchema>;
}

#[diagnostic::do_not_recommend]
impl<E: Refusal> MaybeRefusal for E {
    fn take(error: BoxError) -> Result<Self, BoxError> {
        take(error).or_else(E::from_source)
    }

    fn encode(&self) -> Status {
        self.to_status()
    }

    fn decode(status: &Status) -> Option<Self> {
        E::from_status(status)
    }

    fn schema() -> Option<TypeSchema> {
        Some(E::CODEC.schema())
    }
}

#[diagnostic::do_not_recommend]
impl MaybeRefusal for Infallible {
    fn take(error: BoxError) -> Result<Self, BoxError> {
        Err(error)
    }

    fn encode(&self) -> Status {
        match *self {}
    }

    fn decode(_: &Status) -> Option<Self> {
        None
    }

    fn schema() -> Option<TypeSchema> {
        None
    }
}

/// Encodes and decodes the refusals of a method.
pub struct RefusalCodec<E> {
    pub(super) encode: fn(&E) -> Status,
    decode: fn(&Status) -> Option<E>,
    pub schema: fn() -> Option<TypeSchema>,
}

/// Creates the codec for a method's refusals.
pub const fn refusal_codec<E: MaybeRefusal>() -> RefusalCodec<E> {
    RefusalCodec { encode: E::encode, decode: E::decode, schema: E::schema }
}

impl<E> RefusalCodec<E> {
    #[cold]
    pub fn error_of(&self, status: Status) -> ServiceError<E> {
        (self.decode)(&status).map_or(ServiceError::Failed(status), ServiceError::Refused)
    }
}

/// Extracts an `E` from an error that is one, or that is a call which was refused with one.
pub fn take<E: Error + Send + Sync + 'static>(error: BoxError) -> Result<E, BoxError> {
    match error.downcast::<E>() {
        Ok(refusal) => Ok(*refusal),
        Err(error) => match *error.downcast::<ServiceError<E>>()? {
            ServiceError::Refused(refusal) => Ok(refusal),
            ServiceError::Failed(status) => Err(status.into()),
        },
    }
}

/// Returns the status for an error that is an `E` or a `ServiceError<E>`.
pub fn recognize<E: MaybeRefusal + Error>(error: &(dyn Error + 'static)) -> Option<Status> {
    if let Some(refusal) = error.downcast_ref::<E>() {
        return Some(refusal.encode());
    }
    match error.downcast_ref::<ServiceError<E>>()? {
        ServiceError::Refused(refusal) => Some(refusal.encode()),
        ServiceError::Failed(status) => Some(status.clone()),
    }
}

inventory::submit!(RefusalType(recognize::<Infallible>));

/// Returns the HTTP status of an error if it is a refusal, for a variant that wraps another refusal.
pub fn http_status_of(error: &(dyn Error + 'static)) -> Option<u16> {
    Some(refusal::http_status(&refusal::recognize(error)?)?.as_u16())
}

/// The error of a call through the handle of a Rust service. `E` is the method's [`Refusal`], if it has one.
///
/// Use `?` to pass it on from another method or from an HTTP handler.
///
/// # Examples
///
/// ```
/// use outpost::ServiceError;
/// # use outpost_docs::tickets::{PostError, TicketsHandle};
///
/// async fn reply(tickets: &TicketsHandle) -> String {
///     match tickets.post("17", "ada".into(), "Thanks!".into()).await {
///         Ok(number) => format!("posted message {number}"),
///         Err(ServiceError::Refused(PostError::Closed)) => "this ticket is closed".to_owned(),
///         Err(error) => format!("please try again later: {error}"),
///     }
/// }
/// ```
#[derive(Debug, Clone)]
#[expect(clippy::exhaustive_enums, reason = "telling the two apart is the purpose of this type")]
pub enum ServiceError<E = Infallible> {
    /// The method ran, and declined the call with its own error.
    Refused(E),
    /// The call failed for any other reason, such as a crash, a timeout or a database error. It may have taken effect.
    Failed(Status),
}

impl<E> ServiceError<E> {
    /// Returns the method's own error, or `None` if the call failed for another reason.
    pub fn refusal(&self) -> Option<&E> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::Failed(_) => None,
        }
    }
}

impl<E: fmt::Display> fmt::Display for ServiceError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Failed(status) => write!(f, "{}: {}", codes::name(status.code()), status.message()),
        }
    }
}

impl<E: Error> Error for ServiceError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.refusal()?.source()
    }
}

impl<E: MaybeRefusal> From<ServiceError<E>> for Status {
    fn from(error: ServiceError<E>) -> Self {
        match error {
            ServiceError::Refused(refusal) => refusal.encode(),
            ServiceError::Failed(status) => status,
        }
    }
}
