//! The `call` command, which invokes a method on any gRPC server that supports reflection.

use std::{
    fs,
    future::pending,
    io::{self, IsTerminal as _, Write as _},
    path::PathBuf,
};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use outpost_json::{JsonText, Mapping, WriteOptions, unwrap_json};
use outpost_proto::{codec::BytesCodec, signature::is_rust_method};
use prost_reflect::{MessageDescriptor, MethodDescriptor, ServiceDescriptor};
use serde_json::json;
use tokio::{io::AsyncReadExt as _, sync::oneshot, time::Instant};
use tonic::{
    Code, Request, Status, client::Grpc, codec::CompressionEncoding, codegen::http::uri::PathAndQuery,
    metadata::MetadataMap, transport::Channel,
};

use crate::{
    address::Address,
    args::call::{CallArgs, CallOutput},
    connect::{self, AdminTarget, connect},
    describe,
    error::CliError,
    json::{self, JsonSplitter, MessageParser},
    metadata,
    names::{LookupError, resolve, similar},
    output::{self, Output},
    reflect::Reflection,
    status::{ServerError, printable},
    text::table,
    tunnel::Tunnel,
};

pub(crate) async fn run(args: &CallArgs, out: &mut Output) -> Result<(), CliError> {
    let mut metadata = metadata::map(&args.headers);
    // Dropping `_tunnel` closes the port forward, so it has to outlive the call.
    let (address, from, _tunnel, channel) = if args.internal {
        let node = AdminTarget::of(&args.node).await?;
        node.bearer().add_to(&mut metadata);
        let channel = node.connect().await?;
        (node.address.clone(), node.source(), node.into_tunnel(), channel)
    } else {
        let (address, from, tunnel) = server(args).await?;
        let channel = connect(&address, &from, Some(&args.tls)).await?;
        (address, from, tunnel, channel)
    };
    let (mut reflection, services) = Reflection::begin(channel.clone(), metadata.clone(), &address, &from).await?;
    let Some(text) = &args.method else {
        return list(&mut reflection, &services, args.output, out).await;
    };
    let resolved = resolve(&address.to_string(), text, &services);
    if matches!(resolved, Err(LookupError::UnknownService { .. })) {
        hint_at_private_methods(&from);
    }
    let (service, method) = resolved?;
    let service = reflection.service(&service).await?;
    match method {
        None => explain(&service, args.output, out).await,
        Some(name) => {
            let method = method_named(&service, &name).inspect_err(|_| hint_at_private_methods(&from))?;
            let input = RequestInput::of(args)?;
            let requests = send(input, args.key.as_deref(), &method).await?;
            call(PreparedCall { channel, metadata, method, requests, args }, out).await
        }
    }
}

/// Prints a hint about private methods after a failed name lookup.
///
/// The ingress hides private methods from clients, so calling one is indistinguishable from a typo.
fn hint_at_private_methods(from: &connect::AddressSource) {
    if matches!(from, connect::AddressSource::Ingress(_)) {
        let _ = writeln!(
            io::stderr(),
            "note: only public methods are visible to clients; use --internal to call a private method, or expose it \
             with `.public_methods([..])`"
        );
    }
}

/// Resolves the server to call, which is `--address` if set and the node's ingress otherwise.
async fn server(args: &CallArgs) -> Result<(Address, connect::AddressSource, Option<Tunnel>), CliError> {
    let tls = args.tls.is_set();
    match &args.address {
        Some(address) => Ok((address.clone().with_tls(tls), connect::AddressSource::Address, None)),
        None => {
            let node = AdminTarget::of(&args.node).await?;
            let ingress = match node.ingress.clone() {
                Some(ingress) => ingress,
                None => describe::ingress(&node).await?,
            };
            let (ingress, tunnel) = node.reach(ingress).await?;
            Ok((ingress.with_tls(tls), connect::AddressSource::Ingress(node.address), tunnel))
        }
    }
}

fn method_named(service: &ServiceDescriptor, name: &str) -> Result<MethodDescriptor, CliError> {
    service.methods().find(|method| method.name() == name).ok_or_else(|| {
        let methods: Vec<String> = service.methods().map(|method| method.name().to_owned()).collect();
        let service = service.full_name().to_owned();
        let similar = similar(name, &methods);
        let name = name.to_owned();
        CliError::Name(LookupError::UnknownMethod { service, name, similar, methods })
    })
}

/// The source of the request messages.
enum RequestInput {
    None,
    Text(Vec<u8>),
    Stdin,
}

impl RequestInput {
    fn of(args: &CallArgs) -> Result<Self, CliError> {
        Ok(match (&args.json, args.data.as_deref()) {
            (None, None) => Self::None,
            (Some(text), _) => Self::Text(text.clone().into_bytes()),
            (None, Some("-")) => Self::Stdin,
            (None, Some(data)) => match data.strip_prefix('@') {
                None => Self::Text(data.to_owned().into_bytes()),
                Some(path) => {
                    let path = PathBuf::from(path);
                    Self::Text(fs::read(&path).map_err(|error| CliError::File { path, error })?)
                }
            },
        })
    }
}

/// The stream of encoded request messages, and a channel that reports input errors.
///
/// The stream is left open after an input error, because the server would treat a closed stream as a complete request.
struct RequestMessages {
    messages: BoxStream<'static, Vec<u8>>,
    input_error: oneshot::Receiver<CliError>,
}

async fn send(input: RequestInput, key: Option<&str>, method: &MethodDescriptor) -> Result<RequestMessages, CliError> {
    match (key, takes_key(method)) {
        (None, true) => return Err(CliError::MissingKey { method: path(method) }),
        (Some(_), false) => return Err(CliError::UnusedKey { method: path(method) }),
        _ => {}
    }
    let (input_error_tx, input_error) = oneshot::channel();
    let parser = MessageParser::new(&method.input());
    let text = match (input, method.is_client_streaming()) {
        (RequestInput::None, true) => return Err(CliError::NoMessages { method: path(method) }),
        (RequestInput::None, false) => b"{}".to_vec(),
        (RequestInput::Text(text), _) => text,
        (RequestInput::Stdin, false) => {
            let mut text = Vec::new();
            tokio::io::stdin().read_to_end(&mut text).await.map_err(CliError::Stdin)?;
            text
        }
        (RequestInput::Stdin, true) => {
            if io::stdin().is_terminal() {
                let _ = writeln!(
                    io::stderr(),
                    "enter {} messages as JSON; press Ctrl-D to finish",
                    method.input().full_name()
                );
            }
            let stdin = StdinMessageReader { splitter: Some(JsonSplitter::new()), parser };
            return Ok(RequestMessages { messages: stdin_messages(stdin, input_error_tx), input_error });
        }
    };
    // Parse every message before sending any, so that a typo in the last one doesn't leave the call partially applied.
    let mut messages = Vec::new();
    for document in json::split(&text) {
        if is_rust_method(method) {
            messages.push(json::rust_request(key.unwrap_or_default(), &document)?);
        } else {
            messages.push(parser.parse(&document)?);
        }
    }
    if !method.is_client_streaming() && messages.len() != 1 {
        return Err(CliError::OneMessage { method: path(method), count: messages.len() });
    }
    Ok(RequestMessages { messages: stream::iter(messages).boxed(), input_error })
}

/// Reads JSON messages from stdin, yielding each one as soon as it is complete.
struct StdinMessageReader {
    /// Set to `None` once stdin reaches EOF.
    splitter: Option<JsonSplitter>,
    parser: MessageParser,
}

impl StdinMessageReader {
    async fn next(&mut self) -> Result<Option<Vec<u8>>, CliError> {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let Some(splitter) = &mut self.splitter else { return Ok(None) };
            let mut document = splitter.next();
            if document.is_none() {
                match tokio::io::stdin().read(&mut buffer).await.map_err(CliError::Stdin)? {
                    0 => document = self.splitter.take().and_then(JsonSplitter::finish),
                    read => splitter.push(&buffer[..read]),
                }
            }
            if let Some(document) = document {
                return Ok(Some(self.parser.parse(&document)?));
            }
        }
    }
}

fn stdin_messages(stdin: StdinMessageReader, input_error: oneshot::Sender<CliError>) -> BoxStream<'static, Vec<u8>> {
    stream::unfold((stdin, input_error), |(mut stdin, input_error)| async move {
        match stdin.next().await {
            Ok(Some(message)) => Some((message, (stdin, input_error))),
            Ok(None) => None,
            Err(error) => {
                let _ = input_error.send(error);
                // Never end the stream, or the server would process the truncated request.
                pending().await
            }
        }
    })
    .boxed()
}

struct PreparedCall<'a> {
    channel: Channel,
    metadata: MetadataMap,
    method: MethodDescriptor,
    requests: RequestMessages,
    args: &'a CallArgs,
}

async fn call(call: PreparedCall<'_>, out: &mut Output) -> Result<(), CliError> {
    let PreparedCall { channel, metadata, method, requests, args } = call;
    let RequestMessages { messages, mut input_error } = requests;
    let mut request = Request::new(messages);
    *request.metadata_mut() = metadata;
    let deadline = args.timeout.map(|limit| (limit, Instant::now() + limit));
    if let Some(limit) = args.timeout {
        request.set_timeout(limit);
    }
    let expired = async {
        match deadline {
            Some((_, deadline)) => tokio::time::sleep_until(deadline).await,
            None => pending().await,
        }
    };
    let timed_out = |limit| CliError::TimedOut { what: "the call", limit, remedy: "increase --timeout to wait longer" };
    let responded = tokio::select! {
        // If all input was parsed up front, the sender has been dropped and this branch is disabled.
        Ok(error) = &mut input_error => return Err(error),
        responded = responses(channel, request, &method, args, out) => responded,
        // A call with a single response runs to completion even if stdout is closed, because it may have side effects.
        () = output::closed(), if method.is_server_streaming() => return Err(CliError::StdoutClosed),
        () = expired => Err(InvokeError::Status(Status::deadline_exceeded(""))),
    };
    match responded {
        Ok(()) => Ok(()),
        Err(InvokeError::Cli(error)) => Err(error),
        Err(InvokeError::Status(status)) => match deadline {
            // tonic enforces the deadline too, and reports CANCELLED if its timer fires before ours.
            Some((limit, deadline))
                if Instant::now() >= deadline && matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded) =>
            {
                Err(timed_out(limit))
            }
            _ => Err(CliError::Server(ServerError::new(&status, Some(method.parent_pool())))),
        },
    }
}

enum InvokeError {
    Status(Status),
    Cli(CliError),
}

impl From<Status> for InvokeError {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

impl From<CliError> for InvokeError {
    fn from(error: CliError) -> Self {
        Self::Cli(error)
    }
}

/// Sends the request and prints each response as it arrives.
///
/// All methods are called as bidirectional streams. On the wire, a unary message is just a stream of length one.
async fn responses(
    channel: Channel,
    request: Request<BoxStream<'static, Vec<u8>>>,
    method: &MethodDescriptor,
    args: &CallArgs,
    out: &mut Output,
) -> Result<(), InvokeError> {
    let mut grpc = Grpc::new(channel)
        .max_decoding_message_size(usize::MAX)
        .accept_compressed(CompressionEncoding::Gzip)
        .accept_compressed(CompressionEncoding::Zstd);
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    let uri = PathAndQuery::try_from(format!("/{}", path(method)))
        .map_err(|error| Status::internal(format!("method name is not a valid URI path: {error}")))?;
    let mapping = Mapping::new(&method.output());
    let options = WriteOptions { emit_defaults: args.emit_defaults, omit_invalid: true };
    let mut responses =
        grpc.streaming(request.map(|messages| messages.map(Bytes::from)), uri, BytesCodec).await?.into_inner();
    let mut count = 0_usize;
    while let Some(message) = responses.message().await? {
        let text = if is_rust_method(method) { rust_response(&message) } else { mapping.write(&message, options) };
        let text = text.map_err(CliError::NotJson)?;
        for omitted in &text.omitted {
            let _ = writeln!(
                io::stderr(),
                "note: omitted a value that cannot be represented as JSON: {}",
                printable(omitted)
            );
        }
        match args.output {
            CallOutput::Json => out.print(&text.json).await?,
            CallOutput::Pretty => out.print(&json::indent(&text.json)).await?,
        }
        count += 1;
    }
    if count == 0 && !method.is_server_streaming() {
        return Err(CliError::NoResponse { method: path(method) }.into());
    }
    Ok(())
}

fn rust_response(message: &[u8]) -> Result<JsonText, String> {
    Ok(JsonText { json: String::from_utf8_lossy(unwrap_json(message)?).into_owned(), omitted: Vec::new() })
}

/// Returns the method's full name, such as `shop.v1.Cart/Add`.
fn path(method: &MethodDescriptor) -> String {
    format!("{}/{}", method.parent_service().full_name(), method.name())
}

fn streamed(message: &MessageDescriptor, is_stream: bool) -> String {
    format!("{}{}", if is_stream { "stream " } else { "" }, message.full_name())
}

fn request_type(method: &MethodDescriptor) -> String {
    streamed(&method.input(), method.is_client_streaming())
}

fn response_type(method: &MethodDescriptor) -> String {
    streamed(&method.output(), method.is_server_streaming())
}

async fn list(
    reflection: &mut Reflection,
    services: &[String],
    output: CallOutput,
    out: &mut Output,
) -> Result<(), CliError> {
    let mut rows = Vec::new();
    for service in services {
        match reflection.service(service).await {
            Ok(service) => {
                for method in service.methods() {
                    if output == CallOutput::Json {
                        out.print(&as_json(&method).to_string()).await?;
                    }
                    rows.push([path(&method), request_type(&method), response_type(&method)]);
                }
            }
            // One invalid descriptor shouldn't prevent the other services from being listed.
            Err(error @ CliError::Descriptors { .. }) => {
                let _ = writeln!(io::stderr(), "note: skipping service `{service}`: {error}");
            }
            Err(error) => return Err(error),
        }
    }
    match output {
        CallOutput::Json => Ok(()),
        CallOutput::Pretty => out.print(table(["METHOD", "REQUEST", "RESPONSE"], rows).trim_end()).await,
    }
}

/// Prints the signature and an example request for each method of `service`.
async fn explain(service: &ServiceDescriptor, output: CallOutput, out: &mut Output) -> Result<(), CliError> {
    for method in service.methods() {
        match output {
            CallOutput::Json => out.print(&as_json(&method).to_string()).await?,
            // The comment of a Rust method ends with its signature and an example.
            CallOutput::Pretty if is_rust_method(&method) => {
                out.print(&path(&method)).await?;
                for line in comment(&method).lines().filter(|line| !line.trim().is_empty()) {
                    out.print(&format!(" {}", printable(line))).await?;
                }
            }
            CallOutput::Pretty => {
                let path = path(&method);
                let example = json::example(&method.input());
                out.print(&format!(
                    "{path} ({}) returns ({})\n  {example}",
                    request_type(&method),
                    response_type(&method)
                ))
                .await?;
                // The example shows only the first field of each oneof, so list the alternatives.
                for oneof in method.input().oneofs().filter(|oneof| oneof.fields().len() > 1) {
                    let names: Vec<String> = oneof.fields().map(|field| field.name().to_owned()).collect();
                    out.print(&format!("  one of: {}", names.join(", "))).await?;
                }
            }
        }
    }
    Ok(())
}

fn comment(method: &MethodDescriptor) -> String {
    let file = method.parent_file();
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let location = locations.find(|location| location.path == method.path());
    location.map(|location| location.leading_comments().to_owned()).unwrap_or_default()
}

/// Returns `true` for a Rust method that has a key. Reflection drops a method's options, but keeps its comment.
fn takes_key(method: &MethodDescriptor) -> bool {
    let comment = comment(method);
    is_rust_method(method) && [",", ")"].iter().any(|end| comment.contains(&format!("`{}(key{end}", method.name())))
}

fn as_json(method: &MethodDescriptor) -> serde_json::Value {
    json!({
        "method": path(method),
        "input": method.input().full_name(),
        "client_streaming": method.is_client_streaming(),
        "output": method.output().full_name(),
        "server_streaming": method.is_server_streaming(),
    })
}
