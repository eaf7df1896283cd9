//! Connects to gRPC servers, and to the admin API with TLS or through Kubernetes.

use std::{
    error::Error,
    fs, io,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use hyper_util::rt::TokioIo;
use outpost_identity::{
    mutual::{self, Credentials, Part},
    token::Token,
};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig,
        pki_types::{CertificateDer, ServerName},
    },
};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataMap, MetadataValue},
    service::Interceptor,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};

use crate::{
    address::{ADMIN_PORT, Address, node_address},
    args::{call::TlsArgs, common::NodeArgs},
    context::{Contexts, Files, Security},
    error::{CliError, unreachable::Unreachable},
    status::cause,
    token,
    tunnel::{Place, Tunnel},
};

const USER_AGENT: &str = concat!("outpost/", env!("CARGO_PKG_VERSION"));
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// The time limit of the tool's own requests. Users set the limit of their calls themselves.
pub(crate) const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// The origin of an address, for the remedy in an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AddressSource {
    /// The flag `--node`, or its default.
    Node,
    /// The flag `--address`.
    Address,
    /// The ingress address that the node at this address reported.
    Ingress(Address),
}

/// The admin API of a node, with the credentials for it.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) address: Address,
    /// The address for clients' calls, if the context has one.
    pub(crate) ingress: Option<Address>,
    /// The TLS settings. Without them, the connection is plain text.
    tls: Option<Tls>,
    bearer: BearerToken,
    /// The tunnel into Kubernetes, if one is needed.
    tunnel: Option<(Place, Tunnel)>,
}

/// The TLS configuration, and the peer that it expects.
#[derive(Debug, Clone)]
struct Tls {
    config: Arc<ClientConfig>,
    whom: ExpectedPeer,
}

#[derive(Debug, Clone)]
enum ExpectedPeer {
    /// A node of the cluster that the operator's own certificate names.
    Beside(outpost_identity::Identity),
    /// A node of the cluster of this name.
    Of(String),
}

impl Tls {
    fn of(way: &Security) -> Result<Option<Self>, CliError> {
        match way {
            Security::Plain => Ok(None),
            Security::Certificate(files) => {
                let Credentials { client, identity, .. } = credentials(files)?;
                Ok(Some(Self { config: client, whom: ExpectedPeer::Beside(identity) }))
            }
            Security::Cluster { name, ca: path } => {
                let authorities = fs::read(path).map_err(|error| CliError::File { path: path.clone(), error })?;
                let config = mutual::without_certificate(&authorities);
                let config = config.map_err(|problem| CliError::Refusal(format!("{}: {problem}", path.display())))?;
                Ok(Some(Self { config, whom: ExpectedPeer::Of(name.clone()) }))
            }
        }
    }

    /// Checks that the peer is a node of the expected cluster, before any request is sent.
    fn check(&self, shown: Option<&[CertificateDer<'_>]>) -> Result<(), String> {
        let peer = match &self.whom {
            ExpectedPeer::Beside(own) => mutual::peer(shown, own)?,
            ExpectedPeer::Of(cluster) => mutual::peer_of(shown, cluster)?,
        };
        match peer.node() {
            Some(_) => Ok(()),
            None => Err(format!("the peer's certificate names {peer}, which is no node")),
        }
    }
}

/// The operator's token, which each request carries if there is one.
#[derive(Debug, Clone)]
pub(crate) struct BearerToken(Option<MetadataValue<Ascii>>);

impl BearerToken {
    fn of(token: Option<&Token>) -> Self {
        Self(token.map(|token| {
            let value = MetadataValue::try_from(format!("Bearer {}", token.secret()));
            let mut value = value.expect("digits and letters can be metadata");
            // Sensitive values are hidden in `Debug`, and stay out of HTTP/2's header tables.
            value.set_sensitive(true);
            value
        }))
    }
}

impl BearerToken {
    /// Adds the token to the metadata of a request.
    pub(crate) fn add_to(&self, metadata: &mut MetadataMap) {
        if let Some(token) = &self.0 {
            metadata.insert("authorization", token.clone());
        }
    }
}

impl Interceptor for BearerToken {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        self.add_to(request.metadata_mut());
        Ok(request)
    }
}

impl Target {
    /// Combines the arguments with the context. Arguments take precedence.
    pub(crate) async fn of(args: &NodeArgs) -> Result<Self, CliError> {
        let contexts = match args.context.as_deref() {
            // Without a context, no home folder is needed.
            Some("none") => Contexts::default(),
            _ => Contexts::load()?,
        };
        let context = contexts.choose(args.context.as_deref())?;
        let way = context.map_or(Security::Plain, |context| context.way().expect("a context that is chosen is whole"));
        let tls = Tls::of(&way)?;
        let token = args.token_file.as_ref().or(context.and_then(|context| context.token_file.as_ref()));
        let token = token.map(|path| token::read(path)).transpose()?;
        let node = context.and_then(|context| context.node.as_ref());
        let place = context.and_then(|context| context.kubernetes.as_ref());
        let (address, tunnel) = match (&args.node, node, place) {
            (Some(node), _, _) => (node.clone(), None),
            (None, Some(node), _) => (node_address(node).map_err(|error| CliError::Refusal(error.to_string()))?, None),
            (None, None, Some(place)) => {
                let tunnel = Tunnel::open(place, ADMIN_PORT).await?;
                (tunnel.address.clone(), Some((place.clone(), tunnel)))
            }
            (None, None, None) => (Address::local(ADMIN_PORT), None),
        };
        if token.is_some() && tls.is_none() && !address.is_loopback() {
            return Err(CliError::Refusal(format!(
                "the token is not sent to {address}: in plain text, whoever is on the way could take it; name a context \
                 with authorities (`outpost context set --help`), or forward the port to this machine"
            )));
        }
        let ingress = context.and_then(|context| context.ingress.as_deref()).filter(|_| args.node.is_none());
        let ingress = ingress.map(node_address).transpose().map_err(|error| CliError::Refusal(error.to_string()))?;
        Ok(Self { address, ingress, tls, bearer: BearerToken::of(token.as_ref()), tunnel })
    }

    /// Returns a node on this machine.
    pub(crate) fn local(port: u16, way: &Security) -> Result<Self, CliError> {
        let address = Address::local(port);
        Ok(Self { address, ingress: None, tls: Tls::of(way)?, bearer: BearerToken::of(None), tunnel: None })
    }

    /// Returns the tunnel, which must stay open while a connection is used.
    pub(crate) fn into_tunnel(self) -> Option<Tunnel> {
        self.tunnel.map(|(_, tunnel)| tunnel)
    }

    pub(crate) fn bearer(&self) -> BearerToken {
        self.bearer.clone()
    }

    /// Returns the address of another listener of the node, as reachable from here, and the tunnel that must stay open
    /// meanwhile.
    pub(crate) async fn reach(&self, address: Address) -> Result<(Address, Option<Tunnel>), CliError> {
        match &self.tunnel {
            None => Ok((address, None)),
            Some((place, _)) => {
                let tunnel = Tunnel::open(place, address.port()).await?;
                Ok((tunnel.address.clone().with_tls(address.tls), Some(tunnel)))
            }
        }
    }

    /// Connects within 5 seconds, or returns the reason for the failure.
    pub(crate) async fn connect(&self) -> Result<Channel, CliError> {
        let Some(tls) = &self.tls else { return connect(&self.address, &AddressSource::Node, None).await };
        let unreachable = |cause: String| {
            let remedy = match cause.contains("certificate") {
                true => {
                    "is it the right cluster, and are its nodes' certificates good? `outpost context list` tells which \
                         authorities this tool trusts for it"
                        .to_owned()
                }
                false if cause.contains("TLS") => "--context none speaks to a node without certificates".to_owned(),
                false => remedy(&self.address, &AddressSource::Node),
            };
            Unreachable { address: self.address.clone(), cause, remedy }
        };
        let endpoint = Endpoint::from_shared(self.address.uri())
            .and_then(|endpoint| endpoint.user_agent(USER_AGENT))
            .map_err(|error| unreachable(cause(&error)))?;
        let connector = secured(self.address.clone(), tls.clone());
        let endpoint = endpoint.connect_timeout(CONNECT_LIMIT);
        let connecting = endpoint.connect_with_connector(connector);
        match tokio::time::timeout(CONNECT_LIMIT, connecting).await {
            Ok(Ok(channel)) => Ok(channel),
            Ok(Err(error)) => Err(unreachable(cause(&error)).into()),
            Err(_) => Err(unreachable(too_slow()).into()),
        }
    }
}

fn credentials(files: &Files) -> Result<Credentials, CliError> {
    let read = |path: &PathBuf| fs::read(path).map_err(|error| CliError::File { path: path.clone(), error });
    let certificate = read(&files.certificate)?;
    let key = read(&files.key)?;
    let authorities = read(&files.ca)?;
    #[expect(clippy::disallowed_methods, reason = "certificates are of the wall clock's time")]
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Credentials::from_pem(&certificate, &key, &authorities, now).map_err(|bad| {
        let path = match bad.part {
            Part::Certificate => &files.certificate,
            Part::Key => &files.key,
            // The tool reads no revocation list.
            Part::Authorities | Part::Revocations => &files.ca,
        };
        CliError::Refusal(format!("{}: {}", path.display(), bad.problem))
    })
}

/// Returns a connector that uses TLS and accepts only nodes of the expected cluster.
fn secured(
    address: Address,
    tls: Tls,
) -> impl tower::Service<
    tonic::codegen::http::Uri,
    Response = TokioIo<TlsStream<TcpStream>>,
    Error = io::Error,
    Future: Send,
> + Send
+ Clone
+ 'static {
    tower::service_fn(move |_| {
        let address = address.to_string();
        let tls = tls.clone();
        async move {
            let stream = TcpStream::connect(&address).await?;
            stream.set_nodelay(true)?;
            let ip = stream.peer_addr()?.ip();
            let connector = TlsConnector::from(Arc::clone(&tls.config));
            let stream = connector.connect(ServerName::IpAddress(ip.into()), stream).await.map_err(in_words)?;
            tls.check(stream.get_ref().1.peer_certificates()).map_err(io::Error::other)?;
            Ok(TokioIo::new(stream))
        }
    })
}

fn in_words(error: io::Error) -> io::Error {
    mutual::refused(&error).map_or(error, io::Error::other)
}

fn too_slow() -> String {
    format!("no connection within {}", humantime::format_duration(CONNECT_LIMIT))
}

/// Connects within 5 seconds, or returns the reason for the failure.
pub(crate) async fn connect(
    address: &Address,
    from: &AddressSource,
    tls: Option<&TlsArgs>,
) -> Result<Channel, CliError> {
    let unreachable = |cause: String| {
        let remedy = match cause.contains("certificate") {
            true => "trust who signed it with --tls-ca, and if it is for another name, set that with --tls-name".into(),
            false => remedy(address, from),
        };
        Unreachable { address: address.clone(), cause, remedy }
    };
    let endpoint = Endpoint::from_shared(address.uri())
        .and_then(|endpoint| endpoint.user_agent(USER_AGENT))
        .map_err(|error| unreachable(cause(&error)))?;
    let mut endpoint = endpoint.connect_timeout(CONNECT_LIMIT);
    if address.tls {
        let config = client_tls(tls)?;
        endpoint = endpoint.tls_config(config).map_err(|error| unreachable(cause(&error)))?;
    }
    match tokio::time::timeout(CONNECT_LIMIT, endpoint.connect()).await {
        Ok(Ok(channel)) => Ok(channel),
        Ok(Err(error)) => Err(unreachable(cause(&error)).into()),
        Err(_) => Err(unreachable(too_slow()).into()),
    }
}

fn client_tls(args: Option<&TlsArgs>) -> Result<ClientTlsConfig, CliError> {
    let read = |path: &PathBuf| fs::read(path).map_err(|error| CliError::File { path: path.clone(), error });
    let mut config = ClientTlsConfig::new();
    config = match args.and_then(|args| args.tls_ca.as_ref()) {
        None => config.with_native_roots(),
        Some(path) => config.ca_certificate(Certificate::from_pem(read(path)?)),
    };
    if let Some(args) = args
        && let (Some(certificate), Some(key)) = (&args.tls_certificate, &args.tls_key)
    {
        config = config.identity(Identity::from_pem(read(certificate)?, read(key)?));
    }
    if let Some(name) = args.and_then(|args| args.tls_name.as_ref()) {
        config = config.domain_name(name);
    }
    Ok(config)
}

fn remedy(address: &Address, from: &AddressSource) -> String {
    let scheme = match address.tls {
        true => "and does it speak TLS?",
        false => "and does it speak gRPC without TLS (else use --tls)?",
    };
    match from {
        AddressSource::Node if !address.is_loopback() => "an admin API without certificates listens on loopback only: name \
             yours with `outpost context set`, or run this on the node's machine, or forward the port"
            .to_owned(),
        AddressSource::Node => {
            "is the application running, and is its admin.listen this address? set another with --node; one that asks for \
             certificates needs a context with one, or with a token that it knows: see `outpost context --help`"
                .to_owned()
        }
        AddressSource::Address => format!("is this the --address of a gRPC server, {scheme}"),
        AddressSource::Ingress(node) => format!(
            "node {node} says that its ingress is there; if it has another address from here, set it with --address"
        ),
    }
}

/// Returns an error if the status was made on this side because the connection failed.
pub(crate) fn not_grpc(address: &Address, from: &AddressSource, status: &Status) -> Option<Unreachable> {
    status.source().map(|error| Unreachable {
        address: address.clone(),
        cause: format!("it does not answer as a gRPC server ({})", cause(error)),
        remedy: remedy(address, from),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_shows_system_error_without_its_number() {
        let refused = io::Error::from_raw_os_error(111);
        assert_eq!(cause(&refused), "connection refused");
        assert_eq!(cause(&io::Error::other("DNS is down")), "DNS is down");
    }

    #[test]
    fn remedy_depends_on_origin_of_the_address() {
        let address = |text: &str| text.parse::<Address>().unwrap();
        assert!(remedy(&address("127.0.0.1:1"), &AddressSource::Node).contains("admin.listen"));
        assert!(remedy(&address("10.0.0.1:1"), &AddressSource::Node).contains("loopback only"));
        assert!(remedy(&address("10.0.0.1:1"), &AddressSource::Ingress(address("127.0.0.1:1"))).contains("--address"));
    }
}
