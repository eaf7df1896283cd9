//! Calls a method of any gRPC server: `call`.

use std::{
    fs,
    future::pending,
    io::{self, IsTerminal as _, Write as _},
    path::PathBuf,
};

use comfy_table::{Table, presets};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use outpost_json::{Mapping, WriteOptions};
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
    codec::BytesCodec,
    connect::{self, Target, connect},
    describe,
    error::CliError,
    json::{self, Parser, Splitter},
    metadata,
    names::{BadName, near, resolve},
    output::{self, Output},
    reflect::Reflection,
    status::{ServerError, printable},
    tunnel::Tunnel,
};

pub(crate) async fn run(args: &CallArgs, out: &mut Output) -> Result<(), CliError> {
    let mut metadata = metadata::map(&args.headers);
    // The tunnel stays open until the call is over.
    let (address, from, _tunnel, channel) = if args.internal {
        let node = Target::of(&args.node).await?;
        node.bearer().add_to(&mut metadata);
        let channel = node.connect().await?;
        (node.address.clone(), connect::AddressSource::Node, node.into_tunnel(), channel)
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
    if matches!(resolved, Err(BadName::UnknownService { .. })) {
        hint_at_private_methods(&from);
    }
    let (service, method) = resolved?;
    let service = reflection.service(&service).await?;
    match method {
        None => explain(&service, args.output, out).await,
        Some(name) => {
            let method = method_named(&service, &name).inspect_err(|_| hint_at_private_methods(&from))?;
            let input = Input::of(args)?;
            let requests = send(input, &method).await?;
            call(Call { channel, metadata, method, requests, args }, out).await
        }
    }
}

/// Explains an unknown name. A node hides its private methods from clients, so they look like typos.
fn hint_at_private_methods(from: &connect::AddressSource) {
    if matches!(from, connect::AddressSource::Ingress(_)) {
        let _ = writeln!(
            io::stderr(),
            "note: clients see only public methods; use --internal to call a private one, or register its module with \
             `.public_methods([..])`"
        );
    }
}

async fn server(args: &CallArgs) -> Result<(Address, connect::AddressSource, Option<Tunnel>), CliError> {
    let tls = args.tls.is_set();
    match &args.address {
        Some(address) => Ok((address.clone().with_tls(tls), connect::AddressSource::Address, None)),
        None => {
            let node = Target::of(&args.node).await?;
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
        let near = near(name, &methods);
        let name = name.to_owned();
        CliError::Name(BadName::UnknownMethod { service, name, near, methods })
    })
}

/// The source of a call's messages.
enum Input {
    None,
    Text(Vec<u8>),
    Stdin,
}

impl Input {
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

/// The messages that a call sends, and the fault that ended them. After a fault the stream stays open, since the server
/// would take a closed stream for a complete one.
struct Requests {
    messages: BoxStream<'static, Vec<u8>>,
    fault: oneshot::Receiver<CliError>,
}

async fn send(input: Input, method: &MethodDescriptor) -> Result<Requests, CliError> {
    let (fault_tx, fault) = oneshot::channel();
    let parser = Parser::new(&method.input());
    let text = match (input, method.is_client_streaming()) {
        (Input::None, true) => return Err(CliError::NoMessages { method: path(method) }),
        (Input::None, false) => b"{}".to_vec(),
        (Input::Text(text), _) => text,
        (Input::Stdin, false) => {
            let mut text = Vec::new();
            tokio::io::stdin().read_to_end(&mut text).await.map_err(CliError::Stdin)?;
            text
        }
        (Input::Stdin, true) => {
            if io::stdin().is_terminal() {
                let _ = writeln!(io::stderr(), "type {} as JSON; Ctrl-D ends", method.input().full_name());
            }
            let stdin = Stdin { splitter: Some(Splitter::new()), parser };
            return Ok(Requests { messages: typed(stdin, fault_tx), fault });
        }
    };
    // All messages are parsed before the first one is sent: a typo in the last one must not leave the work half done.
    let documents = json::split(&text);
    let messages: Vec<_> = documents.iter().map(|document| parser.parse(document)).collect::<Result<_, _>>()?;
    if !method.is_client_streaming() && messages.len() != 1 {
        return Err(CliError::OneMessage { method: path(method), count: messages.len() });
    }
    Ok(Requests { messages: stream::iter(messages).boxed(), fault })
}

/// Messages from stdin, each as soon as its JSON is complete.
struct Stdin {
    /// The splitter, or `None` after the end of stdin.
    splitter: Option<Splitter>,
    parser: Parser,
}

impl Stdin {
    async fn next(&mut self) -> Result<Option<Vec<u8>>, CliError> {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let Some(splitter) = &mut self.splitter else { return Ok(None) };
            let mut document = splitter.next();
            if document.is_none() {
                match tokio::io::stdin().read(&mut buffer).await.map_err(CliError::Stdin)? {
                    0 => document = self.splitter.take().and_then(Splitter::finish),
                    read => splitter.push(&buffer[..read]),
                }
            }
            if let Some(document) = document {
                return Ok(Some(self.parser.parse(&document)?));
            }
        }
    }
}

fn typed(stdin: Stdin, fault: oneshot::Sender<CliError>) -> BoxStream<'static, Vec<u8>> {
    stream::unfold((stdin, fault), |(mut stdin, fault)| async move {
        match stdin.next().await {
            Ok(Some(message)) => Some((message, (stdin, fault))),
            Ok(None) => None,
            Err(error) => {
                let _ = fault.send(error);
                pending().await
            }
        }
    })
    .boxed()
}

struct Call<'a> {
    channel: Channel,
    metadata: MetadataMap,
    method: MethodDescriptor,
    requests: Requests,
    args: &'a CallArgs,
}

async fn call(call: Call<'_>, out: &mut Output) -> Result<(), CliError> {
    let Call { channel, metadata, method, requests, args } = call;
    let Requests { messages, mut fault } = requests;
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
    let timed_out = |limit| CliError::TimedOut { what: "the call", limit, remedy: "--timeout allows no more" };
    let responded = tokio::select! {
        Ok(error) = &mut fault => return Err(error),
        responded = responses(channel, request, &method, args, out) => responded,
        // A call with a single answer continues after stdout is closed, since the call may have other effects.
        () = output::closed(), if method.is_server_streaming() => return Err(CliError::StdoutClosed),
        () = expired => Err(CallFault::Status(Status::deadline_exceeded(""))),
    };
    match responded {
        Ok(()) => Ok(()),
        Err(CallFault::Cli(error)) => Err(error),
        Err(CallFault::Status(status)) => match deadline {
            // The transport has a timer of its own, and returns CANCELLED if that timer fires first.
            Some((limit, deadline))
                if Instant::now() >= deadline && matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded) =>
            {
                Err(timed_out(limit))
            }
            _ => Err(CliError::Server(ServerError::new(&status, Some(method.parent_pool())))),
        },
    }
}

enum CallFault {
    Status(Status),
    Cli(CliError),
}

impl From<Status> for CallFault {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

impl From<CliError> for CallFault {
    fn from(error: CliError) -> Self {
        Self::Cli(error)
    }
}

/// Sends the request and prints each answer as it arrives. gRPC sends every call as two streams; a single message is a
/// stream of length one.
async fn responses(
    channel: Channel,
    request: Request<BoxStream<'static, Vec<u8>>>,
    method: &MethodDescriptor,
    args: &CallArgs,
    out: &mut Output,
) -> Result<(), CallFault> {
    let mut grpc = Grpc::new(channel)
        .max_decoding_message_size(usize::MAX)
        .accept_compressed(CompressionEncoding::Gzip)
        .accept_compressed(CompressionEncoding::Zstd);
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    let uri = PathAndQuery::try_from(format!("/{}", path(method)))
        .map_err(|error| Status::internal(format!("the method's name is no path: {error}")))?;
    let mapping = Mapping::new(&method.output());
    let options = WriteOptions { emit_defaults: args.emit_defaults, omit_invalid: true };
    let mut responses = grpc.streaming(request, uri, BytesCodec).await?.into_inner();
    let mut count = 0_usize;
    while let Some(message) = responses.message().await? {
        let text = mapping.write(&message, options).map_err(CliError::NotJson)?;
        for omitted in &text.omitted {
            let _ = writeln!(io::stderr(), "note: not printed, since it has no JSON form: {}", printable(omitted));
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

/// Returns the path of a method: `shop.v1.Cart/Add`.
fn path(method: &MethodDescriptor) -> String {
    format!("{}/{}", method.parent_service().full_name(), method.name())
}

fn streamed(message: &MessageDescriptor, is_stream: bool) -> String {
    format!("{}{}", if is_stream { "stream " } else { "" }, message.full_name())
}

fn takes(method: &MethodDescriptor) -> String {
    streamed(&method.input(), method.is_client_streaming())
}

fn gives(method: &MethodDescriptor) -> String {
    streamed(&method.output(), method.is_server_streaming())
}

async fn list(
    reflection: &mut Reflection,
    services: &[String],
    output: CallOutput,
    out: &mut Output,
) -> Result<(), CliError> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(["METHOD", "TAKES", "ANSWERS"]);
    for service in services {
        match reflection.service(service).await {
            Ok(service) => {
                for method in service.methods() {
                    if output == CallOutput::Json {
                        out.print(&as_json(&method).to_string()).await?;
                    }
                    table.add_row([path(&method), takes(&method), gives(&method)]);
                }
            }
            // A service without a usable descriptor does not hide the others.
            Err(error @ CliError::Descriptors { .. }) => {
                let _ = writeln!(io::stderr(), "note: {service} is left out: {error}");
            }
            Err(error) => return Err(error),
        }
    }
    match output {
        CallOutput::Json => Ok(()),
        CallOutput::Pretty => out.print(&table.trim_fmt()).await,
    }
}

async fn explain(service: &ServiceDescriptor, output: CallOutput, out: &mut Output) -> Result<(), CliError> {
    for method in service.methods() {
        match output {
            CallOutput::Json => out.print(&as_json(&method).to_string()).await?,
            CallOutput::Pretty => {
                let path = path(&method);
                let example = json::example(&method.input());
                out.print(&format!("{path} ({}) returns ({})\n  {example}", takes(&method), gives(&method))).await?;
                // The example has only the first field of each oneof.
                for oneof in method.input().oneofs().filter(|oneof| oneof.fields().len() > 1) {
                    let names: Vec<String> = oneof.fields().map(|field| field.name().to_owned()).collect();
                    out.print(&format!("  one of: {}", names.join(", "))).await?;
                }
            }
        }
    }
    Ok(())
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
