//! Uses gRPC server reflection to check that an external server is compatible with the service definitions compiled
//! into this program.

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

use super::{error::ExternalServerError, subchannel::Subchannel};

/// Reflection endpoints to try, in order. Both protocol versions use the same messages.
const PATHS: [&str; 2] = [
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

/// The result of a compatibility check.
pub(super) struct Compatibility {
    /// Whether there is a breaking difference. A server that is only missing methods, fields or enum values can still
    /// be used.
    pub(super) is_breaking: bool,
    pub(super) lacks_method: bool,
    /// Human-readable description of the most severe difference.
    pub(super) difference: Option<String>,
}

/// Compares the server's services with ours. A server that doesn't support reflection is assumed to be compatible.
pub(super) async fn compare(
    ours: &BTreeMap<String, &[u8]>,
    subchannel: &Arc<Subchannel>,
) -> Result<Compatibility, ExternalServerError> {
    let mut differences = Vec::new();
    for (service, set) in ours {
        let theirs = match describe(service, subchannel).await {
            Ok(theirs) => theirs,
            Err(status) if status.code() == Code::Unavailable => return Err(ExternalServerError::Unavailable(status)),
            Err(status) => {
                tracing::debug!(service, %status, "skipping compatibility check for external server");
                continue;
            }
        };
        let pool = descriptors::decode(set).map_err(|error| ExternalServerError::Descriptors(error.into()))?;
        let ours = pool.get_service_by_name(service);
        differences.extend(compat::compare(ours.as_slice(), theirs.as_slice()));
    }
    // Method options aren't available through server reflection, so ignore differences in them.
    differences.retain(|difference| difference.rule != Rule::SubscriberOpened);
    let worst = differences.iter().max_by_key(|it| (is_breaking(it.rule), it.rule == Rule::MethodRemoved));
    Ok(Compatibility {
        is_breaking: worst.is_some_and(|it| is_breaking(it.rule)),
        lacks_method: worst.is_some_and(|it| it.rule == Rule::MethodRemoved),
        difference: worst.map(|it| match is_breaking(it.rule) && it.rule != Rule::ServiceRemoved {
            true => format!("{} is incompatible with this program: {}", it.what, it.problem),
            false => format!("server is missing {}", it.what),
        }),
    })
}

/// Returns `true` if a violation of `rule` would cause one side to misinterpret the other.
fn is_breaking(rule: Rule) -> bool {
    !matches!(rule, Rule::MethodRemoved | Rule::FieldRemoved | Rule::EnumValueRemoved)
}

/// Fetches the descriptor of a service, or returns `None` if the server doesn't implement it.
async fn describe(service: &str, subchannel: &Arc<Subchannel>) -> Result<Option<ServiceDescriptor>, Status> {
    // Check the service list first. Python servers (grpcio-reflection 1.86.0) return descriptors for every service
    // loaded into the process, even those they don't serve.
    if let MessageResponse::ListServicesResponse(list) =
        reflect(MessageRequest::ListServices(String::new()), subchannel).await?
        && !list.service.iter().any(|listed| listed.name == service)
    {
        return Ok(None);
    }
    let mut files = match files_for(MessageRequest::FileContainingSymbol(service.to_owned()), subchannel).await {
        Err(status) if status.code() == Code::NotFound => return Ok(None),
        files => files?,
    };
    let pool = DescriptorPool::global();
    // A server is not required to return a file's imports along with the file, so fetch any that are missing.
    while let Some(import) = missing_import(&files, &pool) {
        files.extend(files_for(MessageRequest::FileByFilename(import.clone()), subchannel).await?);
        if !files.contains_key(&import) {
            return Err(Status::internal(format!("server reflection did not return the imported file `{import}`")));
        }
    }
    Ok(descriptors::add(pool, files.into_values().collect()).map_err(Status::internal)?.get_service_by_name(service))
}

/// Returns the name of an imported file that is in neither `files` nor `pool`.
fn missing_import(files: &BTreeMap<String, FileDescriptorProto>, pool: &DescriptorPool) -> Option<String> {
    let mut imports = files.values().flat_map(|file| &file.dependency);
    imports.find(|name| !files.contains_key(*name) && pool.get_file_by_name(name).is_none()).cloned()
}

async fn files_for(
    query: MessageRequest,
    subchannel: &Arc<Subchannel>,
) -> Result<BTreeMap<String, FileDescriptorProto>, Status> {
    let MessageResponse::FileDescriptorResponse(response) = reflect(query, subchannel).await? else {
        return Err(Status::internal("unexpected response type from server reflection"));
    };
    let files = response.file_descriptor_proto.iter().map(|file| FileDescriptorProto::decode(&**file));
    let files = files.map(|file| file.map(|file| (file.name().to_owned(), file)));
    files.collect::<Result<_, _>>().map_err(|error| Status::internal(error.to_string()))
}

async fn reflect(query: MessageRequest, subchannel: &Arc<Subchannel>) -> Result<MessageResponse, Status> {
    let request = ServerReflectionRequest { host: String::new(), message_request: Some(query) };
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
            // Fall back to the next protocol version.
            Ok(None) | Err(_) => {}
        }
    }
    Err(Status::unimplemented("server does not support reflection"))
}
