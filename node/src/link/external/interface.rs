//! Compares the services of an external server with those that its callers were built against, by server reflection.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::stream;
use http::uri::PathAndQuery;
use outpost_proto::{
    compat::{self, Rule},
    descriptors,
};
use prost::Message as _;
use prost_reflect::{DescriptorPool, ServiceDescriptor};
use prost_types::FileDescriptorProto;
use tonic::{Code, Request, Status, client::Grpc};
use tonic_prost::ProstCodec;
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, ServerReflectionResponse, server_reflection_request::MessageRequest,
    server_reflection_response::MessageResponse,
};

use super::{error::ServerError, subchannel::Subchannel};

/// The two versions of the protocol have the same messages.
const PATHS: [&str; 2] = [
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

pub(super) struct Fit {
    /// Whether one side would misread the other. A server that only lacks an addition of the program is still of use.
    pub(super) breaks: bool,
    pub(super) lacks_method: bool,
    /// The worst difference, for people.
    pub(super) difference: Option<String>,
}

/// Compares each service. A server that does not describe itself is taken to fit. The error is that of the connection.
pub(super) async fn compare(ours: &BTreeMap<String, &[u8]>, subchannel: &Arc<Subchannel>) -> Result<Fit, ServerError> {
    let mut differences = Vec::new();
    for (service, set) in ours {
        let theirs = match describe(service, subchannel).await {
            Ok(theirs) => theirs,
            Err(status) if status.code() == Code::Unavailable => return Err(ServerError::Unavailable(status)),
            Err(status) => {
                tracing::debug!(service, %status, "an external server is not compared");
                continue;
            }
        };
        let pool = descriptors::decode(set).map_err(|error| ServerError::Descriptors(error.into()))?;
        let ours = pool.get_service_by_name(service);
        differences.extend(compat::compare(ours.as_slice(), theirs.as_slice()));
    }
    // Server reflection does not tell the options of a method.
    differences.retain(|difference| difference.rule != Rule::SubscriberOpened);
    let worst = differences.iter().max_by_key(|it| (breaks(it.rule), it.rule == Rule::MethodRemoved));
    Ok(Fit {
        breaks: worst.is_some_and(|it| breaks(it.rule)),
        lacks_method: worst.is_some_and(|it| it.rule == Rule::MethodRemoved),
        difference: worst.map(|it| match breaks(it.rule) && it.rule != Rule::ServiceRemoved {
            true => format!("{} differs from the program's: {}", it.what, it.problem),
            false => format!("it lacks {}", it.what),
        }),
    })
}

/// Returns whether a difference makes one side misread the other.
fn breaks(rule: Rule) -> bool {
    !matches!(rule, Rule::MethodRemoved | Rule::FieldRemoved | Rule::EnumValueRemoved)
}

/// Returns a service of the server, or `None` if the server has no such service.
async fn describe(service: &str, subchannel: &Arc<Subchannel>) -> Result<Option<ServiceDescriptor>, Status> {
    // A server in Python describes each service that its process has loaded, and lists only those that it serves.
    if let MessageResponse::ListServicesResponse(list) =
        ask(MessageRequest::ListServices(String::new()), subchannel).await?
        && !list.service.iter().any(|listed| listed.name == service)
    {
        return Ok(None);
    }
    let mut files = match files_for(MessageRequest::FileContainingSymbol(service.to_owned()), subchannel).await {
        Err(status) if status.code() == Code::NotFound => return Ok(None),
        files => files?,
    };
    let pool = DescriptorPool::global();
    while let Some(import) = missing_import(&files, &pool) {
        files.extend(files_for(MessageRequest::FileByFilename(import.clone()), subchannel).await?);
        if !files.contains_key(&import) {
            return Err(Status::internal(format!("it has no file `{import}`")));
        }
    }
    Ok(descriptors::add(pool, files.into_values().collect()).map_err(Status::internal)?.get_service_by_name(service))
}

/// Returns a file that one of `files` imports, and that is neither among them nor in `pool`.
fn missing_import(files: &BTreeMap<String, FileDescriptorProto>, pool: &DescriptorPool) -> Option<String> {
    let mut imports = files.values().flat_map(|file| &file.dependency);
    imports.find(|name| !files.contains_key(*name) && pool.get_file_by_name(name).is_none()).cloned()
}

async fn files_for(
    question: MessageRequest,
    subchannel: &Arc<Subchannel>,
) -> Result<BTreeMap<String, FileDescriptorProto>, Status> {
    let MessageResponse::FileDescriptorResponse(response) = ask(question, subchannel).await? else {
        return Err(Status::internal("it has answered another question"));
    };
    let files = response.file_descriptor_proto.iter().map(|file| FileDescriptorProto::decode(&**file));
    let files = files.map(|file| file.map(|file| (file.name().to_owned(), file)));
    files.collect::<Result<_, _>>().map_err(|error| Status::internal(error.to_string()))
}

async fn ask(question: MessageRequest, subchannel: &Arc<Subchannel>) -> Result<MessageResponse, Status> {
    let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
    for path in PATHS {
        let request = Request::new(stream::iter([request.clone()]));
        let codec = ProstCodec::<_, ServerReflectionResponse>::default();
        let response =
            Grpc::new(subchannel.transport()).client_streaming(request, PathAndQuery::from_static(path), codec).await;
        match response.map(|response| response.into_inner().message_response) {
            Ok(Some(MessageResponse::ErrorResponse(error))) => {
                return Err(Status::new(error.error_code.into(), error.error_message));
            }
            Ok(Some(response)) => return Ok(response),
            Err(status) if status.code() != Code::Unimplemented => return Err(status),
            Ok(None) | Err(_) => {}
        }
    }
    Err(Status::unimplemented("it has no server reflection"))
}
