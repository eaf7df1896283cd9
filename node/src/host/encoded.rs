//! Calls the unary methods of a service with encoded messages, without a tonic server in between.

use std::{pin::Pin, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use tonic::{Request, Response, Status};

use super::{bulkhead::crossing::Crossing, execution::Work};
use crate::context::{direct_response::CallFuture, error::CallError, message::prefixed};

/// The future of an answer whose message is encoded.
pub type EncodedFuture<'a> = Pin<Box<dyn Future<Output = Result<Response<Bytes>, Status>> + Send + 'a>>;

/// A service whose methods take and return encoded messages. `outpost-build` generates the implementations.
pub trait EncodedService: Send + Sync + 'static {
    /// Calls a unary method, by its path.
    fn carry<'a>(&'a self, path: &str, request: Request<Bytes>) -> EncodedFuture<'a>;
}

/// The call of a method with an encoded message.
pub(crate) struct EncodedWork<'a> {
    pub(crate) service: &'a Arc<dyn EncodedService>,
    pub(crate) path: &'a str,
    pub(crate) request: Request<Bytes>,
}

impl<'a> Work<'a> for EncodedWork<'a> {
    type Outcome = Result<Response<Bytes>, Status>;

    #[inline]
    fn begin(self) -> EncodedFuture<'a> {
        self.service.carry(self.path, self.request)
    }

    fn cross(self, crossing: Crossing) -> BoxFuture<'static, Result<Self::Outcome, CallError>> {
        let service = Arc::clone(self.service);
        let path = self.path.to_owned();
        let request = self.request;
        crossing.run(async move { service.carry(&path, request).await })
    }
}

/// Calls a method with an encoded message.
pub fn carry<'a, Req, Res>(
    request: Request<Bytes>,
    call: impl FnOnce(Request<Req>) -> CallFuture<'a, Res>,
) -> EncodedFuture<'a>
where
    Req: Message + Default,
    Res: Message + 'a,
{
    let (metadata, extensions, message) = request.into_parts();
    match Req::decode(message) {
        Ok(message) => {
            let response = call(Request::from_parts(metadata, extensions, message));
            Box::pin(async move { Ok(response.await?.map(|message| prefixed(&message))) })
        }
        // tonic's server gives the same status.
        Err(error) => Box::pin(std::future::ready(Err(Status::internal(error.to_string())))),
    }
}

/// Returns the answer for a path that names no unary method of the service.
pub fn carry_nothing<'a>() -> EncodedFuture<'a> {
    Box::pin(std::future::ready(Err(Status::unimplemented(""))))
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::DrainRequest;

    use super::*;
    use crate::context::message::message_of;

    #[test]
    fn fast_path_accepts_only_one_uncompressed_message() {
        let message = DrainRequest { node: "a".repeat(300), ..DrainRequest::default() };
        let body = prefixed(&message);
        assert_eq!(DrainRequest::decode(message_of(&body).unwrap()).unwrap(), message);
        assert_eq!(message_of(&prefixed(&DrainRequest::default())).unwrap(), "");
        let changed = |at: usize, to: u8| {
            let mut body = body.to_vec();
            body[at] = to;
            message_of(&body.into())
        };
        assert_eq!(changed(0, 1), None, "compressed");
        assert_eq!(changed(4, 0), None, "of another length");
        for short in [&b""[..], b"\0\0\0\0"] {
            assert_eq!(message_of(&Bytes::copy_from_slice(short)), None);
        }
        assert_eq!(message_of(&[&body[..], b"x"].concat().into()), None, "more than one");
    }

    #[tokio::test]
    async fn undecodable_request_is_refused_before_reaching_module() {
        let request = Request::new(Bytes::from_static(b"\xff"));
        let call = |_: Request<DrainRequest>| -> CallFuture<'_, DrainRequest> { panic!("the module was called") };
        let status = carry(request, call).await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::Internal);
        assert_eq!(carry_nothing().await.unwrap_err().code(), tonic::Code::Unimplemented);
    }
}
