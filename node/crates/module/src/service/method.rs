//! Turns the result of a Rust method into its response.

use std::{convert::Infallible, marker::PhantomData};

use futures_util::StreamExt as _;
use outpost_call::{
    context::direct_response::BoxStream,
    routing::{shard::key_field, stream::Streaming},
};
use outpost_core::BoxError;
use outpost_proto::shard::Key;
use tonic::Status;

use super::{
    envelope::{JsonResponse, Returns, unsendable_response},
    error::{Error, Result, hide_cause},
    refusal::{Refusal, RefusalCodec, ServiceError},
};

/// A `Result` that a method with the refusal `E` can return.
#[diagnostic::on_unimplemented(
    message = "a method cannot return `{Self}`",
    note = "return `outpost::Result<T>`, or `outpost::Result<T, E>` where `E` derives `outpost::Refusal`"
)]
pub trait MethodResult<T, E> {
    fn into_result(self) -> Result<T, E>;
}

impl<T, E> MethodResult<T, E> for Result<T, E> {
    #[inline]
    fn into_result(self) -> Self {
        self
    }
}

impl<T, E> MethodResult<T, E> for std::result::Result<T, E> {
    #[inline]
    fn into_result(self) -> Result<T, E> {
        self.map_err(|refusal| Error::new(ServiceError::Refused(refusal)))
    }
}

impl<T, E> MethodResult<T, E> for std::result::Result<T, ServiceError<E>> {
    #[inline]
    fn into_result(self) -> Result<T, E> {
        self.map_err(Error::new)
    }
}

impl<T> MethodResult<T, Infallible> for std::result::Result<T, Status> {
    #[inline]
    fn into_result(self) -> Result<T> {
        Ok(self?)
    }
}

impl<T> MethodResult<T, Infallible> for std::result::Result<T, BoxError> {
    #[inline]
    fn into_result(self) -> Result<T> {
        Ok(self?)
    }
}

/// Finds the refusal in an alias such as `type Result<T> = outpost::Result<T, MyError>`.
#[diagnostic::on_unimplemented(
    message = "a method cannot return `{Self}`",
    label = "callers cannot receive this error",
    note = "return `outpost::Result<T>`, in which `?` accepts any error",
    note = "to send callers your own error, derive `outpost::Refusal` on it"
)]
pub trait ResultAlias {
    type Refusal;
}

#[diagnostic::do_not_recommend]
impl<T, E> ResultAlias for Result<T, E> {
    type Refusal = E;
}

#[diagnostic::do_not_recommend]
impl<T> ResultAlias for std::result::Result<T, Status> {
    type Refusal = Infallible;
}

#[diagnostic::do_not_recommend]
impl<T> ResultAlias for std::result::Result<T, BoxError> {
    type Refusal = Infallible;
}

#[diagnostic::do_not_recommend]
impl<T, E: Refusal> ResultAlias for std::result::Result<T, E> {
    type Refusal = E;
}

/// Tells whether a concrete type is a `Result`. If the inherent constant doesn't apply, that of [`NoResult`] is used.
///
/// The macro only recognizes a `Result` by its name. Any other would be sent as a value, and commit even if it is `Err`.
pub struct ReturnType<T>(PhantomData<T>);

impl<T, E> ReturnType<std::result::Result<T, E>> {
    pub const IS_RESULT: bool = true;
}

pub trait NoResult {
    const IS_RESULT: bool = false;
}

impl<T> NoResult for ReturnType<T> {}

/// Returns the response for a method's result. `is_read_back` is that of the request.
///
/// If `must_encode` is set, this fails for a value that JSON cannot represent. An entity's change is then rolled back,
/// whereas it would be committed by the time that the response is encoded.
#[inline]
pub fn respond<A: Returns<T>, T, E>(
    result: Result<T, E>,
    refusals: &RefusalCodec<E>,
    is_read_back: bool,
    must_encode: bool,
) -> std::result::Result<JsonResponse<A, T>, Status> {
    let value = result.map_err(|error| hide_cause(A::PATH, error.into_status(refusals.encode)))?;
    A::RESPONSE.check(&value, is_read_back).map_err(unsendable_response::<A>)?;
    if must_encode {
        A::RESPONSE.hash(&value).map_err(unsendable_response::<A>)?;
    }
    Ok(JsonResponse::new(value))
}

/// Returns the response stream for the result of a streaming method.
pub fn respond_with_stream<A: Returns<T>, T: 'static, E>(
    result: Result<Streaming<T>, E>,
    refusals: &RefusalCodec<E>,
    is_read_back: bool,
) -> std::result::Result<BoxStream<T>, Status> {
    let items = result.map_err(|error| hide_cause(A::PATH, error.into_status(refusals.encode)))?;
    Ok(Box::pin(items.map(move |item| {
        let item = item.map_err(|status| hide_cause(A::PATH, status))?;
        A::RESPONSE.check(&item, is_read_back).map_err(unsendable_response::<A>)?;
        Ok(item)
    })))
}

/// Validates the key of a call to a method that takes a `Key`.
pub fn required_key(key: Option<Key>) -> std::result::Result<Key, Status> {
    let key = key.ok_or_else(|| key_field::fault("key", "is missing").into_sourced_status())?;
    key_field::check("key", key.as_bytes()).map_err(|error| error.into_sourced_status())?;
    Ok(key)
}
