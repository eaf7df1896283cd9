//! A pass-through gRPC codec for messages whose types are only known at runtime.
//!
//! The generated servers use it for all unary methods, so that tonic's pipeline is compiled once instead of once per
//! method.

use std::convert::Infallible;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message;
use tonic::{
    Request, Response, Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::{Body, BoxFuture, StdError},
    server::{Grpc, UnaryService},
};

/// A codec that sends and receives encoded messages as they are.
#[derive(Debug, Clone, Copy)]
pub struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

type EncodedFuture = BoxFuture<Response<Bytes>, Status>;

/// A unary method that accepts and returns encoded messages.
pub(crate) struct EncodedMethod(Box<dyn FnMut(Request<Bytes>) -> EncodedFuture + Send>);

impl EncodedMethod {
    pub(crate) fn new<S, Req>(mut method: S) -> Self
    where
        S: UnaryService<Req, Response: Message, Future: Send + 'static> + Send + 'static,
        Req: Message + Default + 'static,
    {
        Self(Box::new(move |request: Request<Bytes>| -> EncodedFuture {
            let (metadata, extensions, message) = request.into_parts();
            match Req::decode(message) {
                Ok(message) => {
                    let response = method.call(Request::from_parts(metadata, extensions, message));
                    Box::pin(async move { Ok(response.await?.map(|message| message.encode_to_vec().into())) })
                }
                Err(error) => Box::pin(std::future::ready(Err(Status::internal(error.to_string())))),
            }
        }))
    }
}

impl UnaryService<Bytes> for EncodedMethod {
    type Response = Bytes;
    type Future = EncodedFuture;

    fn call(&mut self, request: Request<Bytes>) -> EncodedFuture {
        (self.0)(request)
    }
}

/// Serves a gRPC request for a unary method. The build script inserts the calls to this function.
pub(crate) fn serve_unary<B>(
    mut grpc: Grpc<BytesCodec>,
    method: EncodedMethod,
    request: http::Request<B>,
) -> BoxFuture<http::Response<tonic::body::Body>, Infallible>
where
    B: Body + Send + 'static,
    B::Error: Into<StdError> + Send,
{
    Box::pin(async move { Ok(grpc.unary(method, request).await) })
}
