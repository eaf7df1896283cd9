//! A gRPC server reflection client.

use std::collections::BTreeMap;

use outpost_proto::descriptors;
use prost::Message as _;
use prost_reflect::{DescriptorPool, ServiceDescriptor};
use prost_types::FileDescriptorProto;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Code, Request, Status, Streaming, codegen::http::uri::PathAndQuery, metadata::MetadataMap, transport::Channel,
};
use tonic_prost::ProstCodec;
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, ServerReflectionResponse, server_reflection_request::MessageRequest as ReflectionRequest,
    server_reflection_response::MessageResponse as Reply,
};

use crate::{
    address::Address,
    connect::{self, REQUEST_TIMEOUT, not_grpc},
    error::CliError,
    status::ServerError,
};

/// Reflection protocol versions, in order of preference. Both use the same wire format.
const VERSIONS: [&str; 2] = ["v1", "v1alpha"];

/// A reflection session with a server, which caches the file descriptors fetched so far.
#[derive(Debug)]
pub(crate) struct Reflection {
    channel: Channel,
    metadata: MetadataMap,
    version: &'static str,
    // Some servers close the stream after an error, in which case the next request opens a new one.
    stream: Option<ReflectionStream>,
    files: BTreeMap<String, FileDescriptorProto>,
    address: Address,
}

#[derive(Debug)]
struct ReflectionStream {
    requests: mpsc::Sender<ServerReflectionRequest>,
    replies: Streaming<ServerReflectionResponse>,
}

impl Reflection {
    /// Starts a session, and returns it along with the sorted names of the server's services.
    pub(crate) async fn begin(
        channel: Channel,
        metadata: MetadataMap,
        address: &Address,
        from: &connect::AddressSource,
    ) -> Result<(Self, Vec<String>), CliError> {
        let mut this = Self {
            channel,
            metadata,
            version: VERSIONS[0],
            stream: None,
            files: BTreeMap::new(),
            address: address.clone(),
        };
        let mut listed = this.round_trip(ReflectionRequest::ListServices(String::new())).await;
        if matches!(&listed, Err(ReflectionError::Status(status)) if status.code() == Code::Unimplemented) {
            this.version = VERSIONS[1];
            listed = this.round_trip(ReflectionRequest::ListServices(String::new())).await;
        }
        match listed {
            Ok(Reply::ListServicesResponse(list)) => {
                let mut names: Vec<String> = list.service.into_iter().map(|service| service.name).collect();
                names.sort();
                names.dedup();
                Ok((this, names))
            }
            Ok(_) => Err(this.invalid_response("unexpected response type when listing services")),
            Err(ReflectionError::Status(status)) if status.code() == Code::Unimplemented => {
                Err(CliError::NoReflection { address: address.clone(), response: ServerError::new(&status, None) })
            }
            Err(ReflectionError::Status(status)) => match not_grpc(address, from, &status) {
                Some(unreachable) => Err(unreachable.into()),
                None => Err(CliError::Server(ServerError::new(&status, None))),
            },
            Err(ReflectionError::TimedOut) => Err(timed_out()),
        }
    }

    /// Fetches the descriptor for a service, including all of the message types that its methods use.
    pub(crate) async fn service(&mut self, name: &str) -> Result<ServiceDescriptor, CliError> {
        self.fetch(ReflectionRequest::FileContainingSymbol(name.to_owned()), name).await?;
        // Servers may omit a file's imports, so fetch the missing ones individually.
        loop {
            let missing = self.files.values().flat_map(|file| &file.dependency).find(|import| !self.has(import));
            let Some(import) = missing.cloned() else { break };
            self.fetch(ReflectionRequest::FileByFilename(import.clone()), &import).await?;
            // Without this check, we would request the same file forever.
            if !self.files.contains_key(&import) {
                return Err(self.invalid_response(format!("requested file `{import}` but received a different one")));
            }
        }
        // Start from the global pool, which contains the well-known types that servers often omit.
        let pool = descriptors::add(DescriptorPool::global(), self.files_of(name))
            .map_err(|error| self.invalid_response(error))?;
        pool.get_service_by_name(name)
            .ok_or_else(|| self.invalid_response(format!("service `{name}` is missing from the returned descriptors")))
    }

    /// Returns the file that defines `service`, along with its transitive imports.
    ///
    /// Files of other services are excluded because they may define conflicting names.
    fn files_of(&self, service: &str) -> Vec<FileDescriptorProto> {
        let defines = |file: &&FileDescriptorProto| {
            let in_package = match file.package() {
                "" => Some(service),
                package => service.strip_prefix(package).and_then(|rest| rest.strip_prefix('.')),
            };
            file.service.iter().any(|defined| Some(defined.name()) == in_package)
        };
        let mut names: Vec<&str> = self.files.values().filter(defines).map(FileDescriptorProto::name).collect();
        let mut at = 0;
        while let Some(name) = names.get(at) {
            let imports = self.files.get(*name).into_iter().flat_map(|file| &file.dependency).map(String::as_str);
            let new: Vec<&str> = imports.filter(|import| !names.contains(import)).collect();
            names.extend(new);
            at += 1;
        }
        names.iter().filter_map(|name| self.files.get(*name).cloned()).collect()
    }

    fn has(&self, file: &str) -> bool {
        self.files.contains_key(file) || DescriptorPool::global().get_file_by_name(file).is_some()
    }

    async fn fetch(&mut self, query: ReflectionRequest, name: &str) -> Result<(), CliError> {
        match self.round_trip(query).await {
            Ok(Reply::FileDescriptorResponse(response)) => {
                for bytes in response.file_descriptor_proto {
                    let file = FileDescriptorProto::decode(bytes.as_slice()).map_err(|error| {
                        self.invalid_response(format!("failed to decode the file descriptor for `{name}`: {error}"))
                    })?;
                    self.files.insert(file.name().to_owned(), file);
                }
                Ok(())
            }
            Ok(_) => Err(self
                .invalid_response(format!("unexpected response type when fetching the file descriptor for `{name}`"))),
            Err(ReflectionError::Status(status)) => Err(self.invalid_response(format!(
                "failed to fetch the file descriptor for `{name}` ({})",
                ServerError::new(&status, None)
            ))),
            Err(ReflectionError::TimedOut) => Err(timed_out()),
        }
    }

    async fn round_trip(&mut self, query: ReflectionRequest) -> Result<Reply, ReflectionError> {
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(query) };
        // Take the stream and only put it back on success, since it can't be reused after an error or timeout.
        let stream = self.stream.take();
        let Ok(received) = tokio::time::timeout(REQUEST_TIMEOUT, self.round_trip_on(stream, request)).await else {
            return Err(ReflectionError::TimedOut);
        };
        let (reply, stream) = received.map_err(ReflectionError::Status)?;
        self.stream = Some(stream);
        match reply.message_response {
            Some(Reply::ErrorResponse(error)) => {
                Err(ReflectionError::Status(Status::new(Code::from_i32(error.error_code), error.error_message)))
            }
            Some(reply) => Ok(reply),
            None => Err(ReflectionError::Status(Status::internal("empty reflection response"))),
        }
    }

    async fn round_trip_on(
        &self,
        stream: Option<ReflectionStream>,
        request: ServerReflectionRequest,
    ) -> Result<(ServerReflectionResponse, ReflectionStream), Status> {
        let closed = || Status::unavailable("server closed the reflection stream");
        let mut stream = match stream {
            Some(stream) => {
                stream.requests.send(request).await.map_err(|_| closed())?;
                stream
            }
            // Queue the first request before opening the stream, because some servers don't send response headers until
            // they receive it.
            None => self.open(request).await?,
        };
        let reply = stream.replies.message().await?.ok_or_else(closed)?;
        Ok((reply, stream))
    }

    async fn open(&self, first: ServerReflectionRequest) -> Result<ReflectionStream, Status> {
        let (requests, received) = mpsc::channel(1);
        requests.send(first).await.map_err(|error| Status::internal(error.to_string()))?;
        let mut grpc = tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let mut request = Request::new(ReceiverStream::new(received));
        *request.metadata_mut() = self.metadata.clone();
        let path = format!("/grpc.reflection.{}.ServerReflection/ServerReflectionInfo", self.version);
        let path = PathAndQuery::try_from(path).map_err(|error| Status::internal(error.to_string()))?;
        let codec = ProstCodec::<ServerReflectionRequest, ServerReflectionResponse>::default();
        let replies = grpc.streaming(request, path, codec).await?.into_inner();
        Ok(ReflectionStream { requests, replies })
    }

    fn invalid_response(&self, fault: impl Into<String>) -> CliError {
        CliError::Descriptors { address: self.address.clone(), fault: fault.into() }
    }
}

enum ReflectionError {
    Status(Status),
    TimedOut,
}

fn timed_out() -> CliError {
    let remedy = "check that the server is running and responsive";
    CliError::TimedOut { what: "server reflection", limit: REQUEST_TIMEOUT, remedy }
}
