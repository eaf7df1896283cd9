//! The requests and responses of Rust methods, and their encoding as `outpost.v1.Json`.

use std::marker::PhantomData;

use bytes::Bytes;
use outpost_call::context::{
    idempotency::IDEMPOTENCY_KEY,
    wire::{Decode, Encode},
};
use outpost_proto::shard::Key;
use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint},
};
use tonic::{Code, Request, Status};

use super::{
    codec::{Codec, Unsendable},
    metadata::CallMetadata,
};
use crate::{service::metadata::delivery_id, state::error::JsonError};

/// The initial capacity of the buffer for a message, in bytes.
const USUAL_SIZE: usize = 256;

/// The struct that is generated for the arguments of a method, such as `MailSendArgs` for `Mail::send`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the arguments of a method",
    note = "`#[outpost::service]` generates a struct for each method, such as `MailSendArgs` for `Mail::send`",
    note = "to receive the replies of a protobuf method, add `#[reply_to = \"shop.v1.Payment/Charge\"]`"
)]
pub trait MethodArgs: Sized + Send + Sync + 'static {
    /// The gRPC path of the method, such as `/Mail/send`.
    const PATH: &'static str;
    /// The number that identifies the method in the type of its calls.
    #[doc(hidden)]
    const ID: u32;
    #[doc(hidden)]
    const CODEC: Codec<Self>;
    #[doc(hidden)]
    const FORM: ArgsForm;
}

/// How the arguments of a method are represented in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArgsForm {
    /// An object in which every argument is required, unless it is an `Option`.
    Plain,
    /// An object in which some arguments have serde attributes.
    Customized,
    /// The event that is a subscriber's only argument.
    Event,
}

/// Implemented by the arguments of a method that returns a `T`, or a stream of them.
///
/// With an associated type, a public method could not return a type that is private to its crate.
#[diagnostic::on_unimplemented(
    message = "the method that takes `{Self}` does not return `{T}`",
    label = "expected the type that the method returns"
)]
pub trait Returns<T>: MethodArgs {
    const RESPONSE: Codec<T>;
}

/// The `outpost.v1.Json` message, with `bytes` fields so that decoding neither copies nor validates them.
#[derive(prost::Message)]
pub(super) struct Envelope {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) json: Bytes,
    #[prost(bool, tag = "3")]
    typed: bool,
}

impl Envelope {
    fn write<E>(
        key: Option<&Key>,
        out: &mut Vec<u8>,
        json: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        if let Some(key) = key {
            encode_key(1, WireType::LengthDelimited, out);
            encode_varint(key.as_bytes().len() as u64, out);
            out.extend_from_slice(key.as_bytes());
        }
        encode_key(2, WireType::LengthDelimited, out);
        // The length goes in front of the JSON, and is only known afterwards.
        let start = out.len();
        json(out)?;
        let end = out.len();
        encode_varint((end - start) as u64, out);
        let length_size = out.len() - end;
        out[start..].rotate_right(length_size);
        Ok(())
    }

    pub(super) fn read(bytes: Bytes) -> Result<Self, Status> {
        Self::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
    }

    /// Returns the JSON of a request, in which no text at all stands for no arguments.
    pub(super) fn arguments(&self, form: ArgsForm) -> Result<&[u8], Status> {
        match self.json.trim_ascii_start() {
            [] => Ok(b"{}"),
            // serde would also fill a struct from an array, which would make the order of the arguments matter.
            [first, ..] if *first != b'{' && form != ArgsForm::Event => {
                Err(Status::invalid_argument("invalid arguments: expected a JSON object"))
            }
            _ => Ok(&self.json),
        }
    }
}

/// The request of a Rust method.
#[derive(Debug, Clone)]
pub struct JsonRequest<A> {
    pub key: Option<Key>,
    pub args: A,
    /// Whether the request arrived as JSON, in which case the response is going to be encoded too.
    pub is_decoded: bool,
    /// Whether the response is going to be decoded, by a handle on another node, as a reply, or for a retry.
    pub is_read_back: bool,
    metadata: Option<Box<CallMetadata>>,
}

impl<A> JsonRequest<A> {
    #[inline]
    pub fn new(key: Option<Key>, args: A) -> Self {
        Self { key, args, is_decoded: false, is_read_back: false, metadata: None }
    }

    #[inline]
    pub fn key(&self) -> Option<&Key> {
        self.key.as_ref()
    }

    /// Corrects [`JsonRequest::is_read_back`] with what the call's metadata says.
    #[inline]
    pub fn inspect_metadata(request: &mut Request<Self>) {
        let metadata = request.metadata();
        if metadata.is_empty() {
            return;
        }
        let message = request.get_ref();
        let is_read_back = match delivery_id(metadata) {
            Some(delivery) => delivery.has_reply(),
            None => message.is_read_back || (!message.is_decoded && metadata.as_ref().contains_key(IDEMPOTENCY_KEY)),
        };
        request.get_mut().is_read_back = is_read_back;
    }

    /// Copies the call's metadata into its message, for a method that takes [`CallMetadata`].
    pub fn keep_metadata(request: &mut Request<Self>) {
        request.get_mut().metadata = Some(Box::new(request.metadata().clone().into()));
    }

    pub fn take_metadata(&mut self) -> CallMetadata {
        self.metadata.take().map(|metadata| *metadata).unwrap_or_default()
    }
}

impl<A: MethodArgs> JsonRequest<A> {
    /// In development and tests, checks that the arguments would arrive unchanged on another node.
    #[inline]
    pub fn check(&self) -> Result<(), Status> {
        A::CODEC.check(&self.args, false).map_err(unsendable_arguments::<A>)
    }

    /// Returns the canonical form of the arguments.
    pub fn canonical_args(&self) -> Result<Vec<u8>, Status> {
        A::CODEC.canonical_form(&self.args).map_err(unsendable_arguments::<A>)
    }
}

fn unsendable_arguments<A: MethodArgs>(error: impl Into<Unsendable>) -> Status {
    error.into().into_status("arguments of", A::PATH)
}

pub(super) fn unsendable_response<A: MethodArgs>(error: impl Into<Unsendable>) -> Status {
    error.into().into_status("response of", A::PATH)
}

impl<A: MethodArgs> Encode for JsonRequest<A> {
    fn write_wire(&self, out: &mut Vec<u8>) -> Result<(), Status> {
        Envelope::write(self.key(), out, |out| A::CODEC.append_checked(&self.args, out))
            .map_err(unsendable_arguments::<A>)?;
        prost::encoding::bool::encode(3, &true, out);
        Ok(())
    }

    fn size_hint(&self) -> usize {
        USUAL_SIZE
    }

    fn canonical_form(&self) -> Option<Result<Vec<u8>, Status>> {
        Some(self.canonical_args())
    }

    fn has_metadata(&self) -> bool {
        self.metadata.is_some()
    }
}

impl<A: MethodArgs> Decode for JsonRequest<A> {
    fn from_wire(bytes: Bytes) -> Result<Self, Status> {
        let envelope = Envelope::read(bytes)?;
        let args = A::CODEC.decode(envelope.arguments(A::FORM)?).map_err(|error| {
            Status::new(if envelope.typed { Code::Internal } else { Code::InvalidArgument }, describe(error))
        })?;
        let key = (!envelope.key.is_empty()).then(|| Key::new(&envelope.key));
        Ok(Self { key, args, is_decoded: true, is_read_back: envelope.typed, metadata: None })
    }
}

/// Describes invalid arguments. Both the path and the message can quote the request, so they are truncated.
#[cold]
fn describe(error: JsonError) -> String {
    let (path, error) = match error {
        JsonError::InField(error) => (error.path().to_string(), error.into_inner().to_string()),
        JsonError::WithoutField(error) => (String::new(), error.to_string()),
    };
    // The path is `.` at the top level, and ends with `?` if the error is in the name of a field.
    match path.trim_end_matches(['.', '?']) {
        "" => format!("invalid arguments: {error:.300}"),
        path => format!("invalid argument `{path:.200}`: {error:.300}"),
    }
}

/// The value that the method with the arguments `A` has returned.
#[derive(Debug)]
pub struct JsonResponse<A, T>(pub T, PhantomData<fn(A)>);

impl<A, T> JsonResponse<A, T> {
    #[inline]
    pub fn new(value: T) -> Self {
        Self(value, PhantomData)
    }
}

impl<A: Returns<T>, T: Send + Sync> Encode for JsonResponse<A, T> {
    fn write_wire(&self, out: &mut Vec<u8>) -> Result<(), Status> {
        Envelope::write(None, out, |out| A::RESPONSE.append(&self.0, out)).map_err(unsendable_response::<A>)
    }

    fn size_hint(&self) -> usize {
        USUAL_SIZE
    }
}

impl<A: Returns<T>, T: Send + Sync> Decode for JsonResponse<A, T> {
    fn from_wire(bytes: Bytes) -> Result<Self, Status> {
        let undecodable =
            |problem| Status::internal(format!("failed to decode the response of `{}`: {problem}", A::PATH));
        let envelope = Envelope::decode(bytes).map_err(|error| undecodable(error.to_string()))?;
        A::RESPONSE.decode(&envelope.json).map(Self::new).map_err(|error| undecodable(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use outpost_call::context::headers::DELIVERY_ID;
    use outpost_store::delivery::DeliveryId;
    use tonic::metadata::MetadataValue;

    use super::*;

    fn is_read_back(mut request: Request<JsonRequest<()>>) -> bool {
        JsonRequest::inspect_metadata(&mut request);
        request.get_ref().is_read_back
    }

    #[test]
    fn response_to_a_delivery_is_only_read_back_as_a_reply() {
        for (reply_to, expected) in [("", false), ("/Orders/charged", true)] {
            let delivery = DeliveryId { reply_to: reply_to.to_owned(), ..DeliveryId::default() };
            let mut request = Request::new(JsonRequest { is_read_back: true, ..JsonRequest::new(None, ()) });
            request.metadata_mut().insert_bin(DELIVERY_ID, MetadataValue::from_bytes(&delivery.encode_to_vec()));
            assert_eq!(is_read_back(request), expected);
        }
    }

    #[test]
    fn response_to_a_local_call_is_read_back_if_it_has_a_key() {
        let mut request = Request::new(JsonRequest::new(None, ()));
        request.metadata_mut().insert("idempotency-key", MetadataValue::from_static("first"));
        assert!(is_read_back(request));
        assert!(!is_read_back(Request::new(JsonRequest::new(None, ()))));
    }
}
