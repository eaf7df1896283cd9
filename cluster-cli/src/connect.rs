//! Connection setup for gRPC servers and the admin API, including TLS, tokens and Kubernetes port forwarding.

use std::{
    error::Error,
    fs, io,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use hyper_util::rt::TokioIo;
use outpost_credentials::{
    mutual::{self, Credentials, CredentialsPart},
    secret::ClusterSecret,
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
    context::{ConnectionSecurity, Contexts, CredentialFiles},
    error::{CliError, unreachable::Unreachable},
    secret,
    status::cause,
    token,
    tunnel::{KubernetesTarget, Tunnel},
};

const USER_AGENT: &str = concat!("outpost/", env!("CARGO_PKG_VERSION"));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for admin and reflection requests. This does not apply to `outpost call`, which has its own `--timeout`.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The origin of an address, used to suggest a fix if the connection fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AddressSource {
    /// The `--node` flag or its default.
    Node,
    /// The `--node` flag or its default, after the node has presented a valid certificate.
    VerifiedNode,
    /// The `--address` flag.
    Address,
    /// The ingress address reported by the node at the given admin address.
    Ingress(Address),
}

/// A node's admin API address, along with the credentials needed to connect to it.
#[derive(Debug, Clone)]
pub(crate) struct AdminTarget {
    pub(crate) address: Address,
    /// Ingress address from the context, which overrides the one that the node reports.
    pub(crate) ingress: Option<Address>,
    /// TLS settings, or `None` for a plaintext connection.
    tls: Option<AdminTls>,
    bearer: BearerToken,
    /// Active `kubectl port-forward` tunnel, if the context points to Kubernetes.
    tunnel: Option<(KubernetesTarget, Tunnel)>,
}

/// TLS configuration for the admin API, including the identity that the server must present.
#[derive(Debug, Clone)]
struct AdminTls {
    config: Arc<ClientConfig>,
    expected_peer: ExpectedPeer,
}

#[derive(Debug, Clone)]
enum ExpectedPeer {
    /// A node in the same cluster as the operator's certificate.
    SameClusterAs(outpost_credentials::Identity),
    /// A node in the cluster with the given name.
    InCluster(String),
}

impl AdminTls {
    fn of(security: &ConnectionSecurity) -> Result<Option<Self>, CliError> {
        match security {
            ConnectionSecurity::Plain => Ok(None),
            ConnectionSecurity::Secret(path) => Self::derived_from(&secret::read(path)?).map(Some),
            ConnectionSecurity::Certificate(files) => {
                let Credentials { client, identity, .. } = credentials(files)?;
                Ok(Some(Self { config: client, expected_peer: ExpectedPeer::SameClusterAs(identity) }))
            }
            ConnectionSecurity::Cluster { name, ca: path } => {
                let authorities = fs::read(path).map_err(|error| CliError::File { path: path.clone(), error })?;
                let config = mutual::without_certificate(&authorities);
                let config =
                    config.map_err(|problem| CliError::InvalidInput(format!("{}: {problem}", path.display())))?;
                Ok(Some(Self { config, expected_peer: ExpectedPeer::InCluster(name.clone()) }))
            }
        }
    }

    fn derived_from(secret: &ClusterSecret) -> Result<Self, CliError> {
        let issued = secret.issue(secret::operator(), unix_time());
        let Credentials { client, identity, .. } = issued.map_err(|error| CliError::InvalidInput(error.to_string()))?;
        Ok(Self { config: client, expected_peer: ExpectedPeer::SameClusterAs(identity) })
    }

    /// Verifies that the peer is a node of the expected cluster.
    ///
    /// This runs right after the handshake, so that a token is never sent to the wrong server.
    fn check(&self, presented: Option<&[CertificateDer<'_>]>) -> Result<(), String> {
        let peer = match &self.expected_peer {
            ExpectedPeer::SameClusterAs(own) => mutual::peer(presented, own)?,
            ExpectedPeer::InCluster(cluster) => mutual::peer_in_cluster(presented, cluster)?,
        };
        match peer.node() {
            Some(_) => Ok(()),
            None => Err(format!("expected a node certificate, but the server presented one for {peer}")),
        }
    }
}

/// An interceptor that adds the operator's token, if any, to every request.
#[derive(Debug, Clone)]
pub(crate) struct BearerToken(Option<MetadataValue<Ascii>>);

impl BearerToken {
    fn of(token: Option<&Token>) -> Self {
        Self(token.map(|token| {
            let value = MetadataValue::try_from(format!("Bearer {}", token.secret()));
            let mut value = value.expect("tokens only contain characters that are valid in metadata");
            // Keep the token out of `Debug` output and the HPACK dynamic table.
            value.set_sensitive(true);
            value
        }))
    }
}

impl BearerToken {
    /// Inserts the token into `metadata` as an `authorization` header.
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

impl AdminTarget {
    /// Resolves the target from the command-line arguments, falling back to the selected context.
    pub(crate) async fn of(args: &NodeArgs) -> Result<Self, CliError> {
        let contexts = match args.context.as_deref() {
            // Skip loading the contexts file, so that `--context none` works even if it is unreadable.
            Some("none") => Contexts::default(),
            _ => Contexts::load()?,
        };
        let context = contexts.choose(args.context.as_deref())?;
        let tls = match (&args.secret_file, context) {
            (Some(path), _) => AdminTls::of(&ConnectionSecurity::Secret(path.clone()))?,
            (None, Some(context)) => AdminTls::of(&context.security().expect("`choose` rejects incomplete contexts"))?,
            (None, None) => secret::from_environment()?.as_ref().map(AdminTls::derived_from).transpose()?,
        };
        let token = args.token_file.as_ref().or(context.and_then(|context| context.token_file.as_ref()));
        let token = token.map(|path| token::read(path)).transpose()?;
        let node = context.and_then(|context| context.node.as_ref());
        let location = context.and_then(|context| context.kubernetes.as_ref());
        let (address, tunnel) = match (&args.node, node, location) {
            (Some(node), _, _) => (node.clone(), None),
            (None, Some(node), _) => {
                (node_address(node).map_err(|error| CliError::InvalidInput(error.to_string()))?, None)
            }
            (None, None, Some(location)) => {
                let tunnel = Tunnel::open(location, ADMIN_PORT).await?;
                (tunnel.address.clone(), Some((location.clone(), tunnel)))
            }
            (None, None, None) => (Address::local(ADMIN_PORT), None),
        };
        if token.is_some() && tls.is_none() && !address.is_loopback() {
            return Err(CliError::InvalidInput(format!(
                "refusing to send the token to {address} in plaintext; use a context with --ca (see `outpost context \
                 set --help`), or forward the port to this machine"
            )));
        }
        // An explicit --node may belong to a different cluster than the context's ingress.
        let ingress = if args.node.is_none() { context.and_then(|context| context.ingress.as_deref()) } else { None };
        let ingress =
            ingress.map(node_address).transpose().map_err(|error| CliError::InvalidInput(error.to_string()))?;
        Ok(Self { address, ingress, tls, bearer: BearerToken::of(token.as_ref()), tunnel })
    }

    /// Creates a target for a node listening on the loopback interface.
    pub(crate) fn local(port: u16, security: &ConnectionSecurity) -> Result<Self, CliError> {
        let address = Address::local(port);
        Ok(Self { address, ingress: None, tls: AdminTls::of(security)?, bearer: BearerToken::of(None), tunnel: None })
    }

    /// Consumes the target and returns its tunnel, which must be kept alive while the connection is in use.
    pub(crate) fn into_tunnel(self) -> Option<Tunnel> {
        self.tunnel.map(|(_, tunnel)| tunnel)
    }

    /// Returns the source to blame if a connection to the admin API fails after it has been established.
    pub(crate) fn source(&self) -> AddressSource {
        if self.tls.is_some() { AddressSource::VerifiedNode } else { AddressSource::Node }
    }

    pub(crate) fn bearer(&self) -> BearerToken {
        self.bearer.clone()
    }

    /// Returns an address at which another of the node's listeners can be reached from this machine.
    ///
    /// For a Kubernetes context this opens a second tunnel, which must be kept alive while the address is in use.
    pub(crate) async fn reach(&self, address: Address) -> Result<(Address, Option<Tunnel>), CliError> {
        match &self.tunnel {
            None => Ok((address, None)),
            Some((location, _)) => {
                let tunnel = Tunnel::open(location, address.port()).await?;
                Ok((tunnel.address.clone().with_tls(address.tls), Some(tunnel)))
            }
        }
    }

    /// Connects to the admin API, timing out after [`CONNECT_TIMEOUT`].
    pub(crate) async fn connect(&self) -> Result<Channel, CliError> {
        let Some(tls) = &self.tls else { return connect(&self.address, &AddressSource::Node, None).await };
        let unreachable = |cause: String| {
            let remedy = match cause.contains("certificate") {
                true => {
                    "check that this is the right cluster and that its node certificates are valid; `outpost context \
                     list -o json` shows the CA file or secret file for each context"
                        .to_owned()
                }
                false if cause.contains("TLS") => "if the node does not use TLS, pass --context none".to_owned(),
                false => remedy(&self.address, &AddressSource::Node),
            };
            Unreachable { address: self.address.clone(), cause, remedy }
        };
        let endpoint = Endpoint::from_shared(self.address.uri())
            .and_then(|endpoint| endpoint.user_agent(USER_AGENT))
            .map_err(|error| unreachable(cause(&error)))?;
        let connector = tls_connector(self.address.clone(), tls.clone());
        let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
        let connecting = endpoint.connect_with_connector(connector);
        match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(channel)) => Ok(channel),
            Ok(Err(error)) => Err(unreachable(cause(&error)).into()),
            Err(_) => Err(unreachable(timeout_message()).into()),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "certificate validity uses wall-clock time")]
fn unix_time() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

fn credentials(files: &CredentialFiles) -> Result<Credentials, CliError> {
    let read = |path: &PathBuf| fs::read(path).map_err(|error| CliError::File { path: path.clone(), error });
    let certificate = read(&files.certificate)?;
    let key = read(&files.key)?;
    let authorities = read(&files.ca)?;
    Credentials::from_pem(&certificate, &key, &authorities, unix_time()).map_err(|bad| {
        let path = match bad.part {
            CredentialsPart::Certificate => &files.certificate,
            CredentialsPart::Key => &files.key,
            CredentialsPart::TrustAnchors => &files.ca,
        };
        CliError::InvalidInput(format!("{}: {}", path.display(), bad.problem))
    })
}

/// Returns a TLS connector that only accepts nodes of the expected cluster.
fn tls_connector(
    address: Address,
    tls: AdminTls,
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
            // Nodes are identified by the URI in their certificate, which `check` verifies below. rustls still requires
            // a server name, so we pass the IP address.
            let ip = stream.peer_addr()?.ip();
            let connector = TlsConnector::from(Arc::clone(&tls.config));
            let stream =
                connector.connect(ServerName::IpAddress(ip.into()), stream).await.map_err(explain_tls_error)?;
            tls.check(stream.get_ref().1.peer_certificates()).map_err(io::Error::other)?;
            Ok(TokioIo::new(stream))
        }
    })
}

/// Replaces a rustls handshake error with a more readable message, if one is available.
fn explain_tls_error(error: io::Error) -> io::Error {
    mutual::handshake_error(&error).map_or(error, io::Error::other)
}

fn timeout_message() -> String {
    format!("connection timed out after {}", humantime::format_duration(CONNECT_TIMEOUT))
}

/// Connects to a gRPC server, timing out after [`CONNECT_TIMEOUT`].
pub(crate) async fn connect(
    address: &Address,
    from: &AddressSource,
    tls: Option<&TlsArgs>,
) -> Result<Channel, CliError> {
    let unreachable =
        |cause: String| {
            let remedy = match cause.contains("certificate") {
            true =>
                "use --tls-ca to trust the server's CA, or --tls-name if the certificate was issued for a different \
                 name".into(),
            false => remedy(address, from),
        };
            Unreachable { address: address.clone(), cause, remedy }
        };
    let endpoint = Endpoint::from_shared(address.uri())
        .and_then(|endpoint| endpoint.user_agent(USER_AGENT))
        .map_err(|error| unreachable(cause(&error)))?;
    let mut endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
    if address.tls {
        let config = client_tls(tls)?;
        endpoint = endpoint.tls_config(config).map_err(|error| unreachable(cause(&error)))?;
    }
    match tokio::time::timeout(CONNECT_TIMEOUT, endpoint.connect()).await {
        Ok(Ok(channel)) => Ok(channel),
        Ok(Err(error)) => Err(unreachable(cause(&error)).into()),
        Err(_) => Err(unreachable(timeout_message()).into()),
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

/// Returns the hint to show when `address` cannot be reached.
fn remedy(address: &Address, from: &AddressSource) -> String {
    let scheme = match address.tls {
        true => "and that it uses TLS",
        false => "and pass --tls if it requires TLS",
    };
    match from {
        AddressSource::Node if !address.is_loopback() => {
            "without certificates, the admin API listens on loopback only; forward the port, or configure a \
             certificate with `outpost context set`"
                .to_owned()
        }
        AddressSource::Node => {
            "check that the application is running and that --node matches its `admin.listen` address; if the node \
             uses TLS, pass --secret-file or configure credentials with `outpost context set`"
                .to_owned()
        }
        // In TLS 1.3, the client completes its handshake before the server has checked its certificate.
        AddressSource::VerifiedNode => {
            "the node has either stopped or rejected your credentials, and its log says which. If you use a list of \
             secrets, the node must accept the first one"
                .to_owned()
        }
        AddressSource::Address => format!("check that --address points to a gRPC server, {scheme}"),
        AddressSource::Ingress(node) => format!(
            "this is the ingress address reported by node {node}; if it is not reachable from this machine, override \
             it with --address"
        ),
    }
}

/// Converts `status` into a connection error if it was caused by a transport failure.
///
/// Only statuses that tonic creates locally have a source error; those sent by the server do not.
pub(crate) fn not_grpc(address: &Address, from: &AddressSource, status: &Status) -> Option<Unreachable> {
    status.source().map(|error| Unreachable {
        address: address.clone(),
        cause: format!("no valid gRPC response ({})", cause(error)),
        remedy: remedy(address, from),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_omits_os_error_code() {
        let refused = io::Error::from_raw_os_error(111);
        assert_eq!(cause(&refused), "connection refused");
        assert_eq!(cause(&io::Error::other("DNS is down")), "DNS is down");
    }

    #[test]
    fn remedy_depends_on_address_source() {
        let address = |text: &str| text.parse::<Address>().unwrap();
        assert!(remedy(&address("127.0.0.1:1"), &AddressSource::Node).contains("admin.listen"));
        assert!(remedy(&address("10.0.0.1:1"), &AddressSource::Node).contains("loopback only"));
        assert!(remedy(&address("10.0.0.1:1"), &AddressSource::Ingress(address("127.0.0.1:1"))).contains("--address"));
    }
}
