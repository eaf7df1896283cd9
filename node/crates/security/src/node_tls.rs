//! Outgoing mutual TLS connections to other nodes.

use std::{fmt, io, net::SocketAddr, sync::Arc, time::Duration};

use hyper_util::rt::TokioIo;
use outpost_core::{
    config::Settings,
    machine::{NetworkSwitch, TcpStream, clock},
};
use outpost_credentials::{
    Identity, Role,
    mutual::{self, Credentials},
    secret::{self, ClusterSecret},
};
use outpost_proto::id::NodeId;
use tokio_rustls::{TlsConnector, client::TlsStream, rustls::pki_types::ServerName};
use tokio_util::either::Either;
use tonic::{Request, Status, transport::Uri};

use crate::{
    cert_expiry::ConnectionLifetime,
    error::TrustError,
    expiring_stream::ExpiringStream,
    files::{ConfiguredFile, FileValue, Reloadable, warn_if_world_readable},
    tls,
};

/// An outgoing connection, which may be plaintext or TLS.
pub(crate) type Stream = Either<TcpStream, ExpiringStream<TlsStream<TcpStream>>>;

/// A cheaply cloneable handle to the credentials that a node uses to authenticate with its peers.
///
/// If no credentials are configured, connections are plaintext and every peer is trusted.
#[derive(Clone, Default)]
pub struct NodeTls {
    pub credentials: Option<Arc<FileValue<Credentials>>>,
    /// Hook that lets the test kit redirect or block connections.
    pub switch: Option<Arc<dyn NetworkSwitch>>,
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeTls").field(&self.identity().map(|identity| identity.to_string())).finish()
    }
}

impl NodeTls {
    /// Loads the node's credentials from its certificate files, or else derives them from the cluster secret.
    ///
    /// # Errors
    /// Returns an error if a file is unreadable or invalid, or if the certificate was issued to a different node.
    pub fn load(settings: &Settings, cluster: &str, secret: Option<ClusterSecret>) -> Result<Self, TrustError> {
        let trust = &settings.trust;
        let (Some(certificate), Some(key), Some(ca)) = (&trust.certificate, &trust.key, &trust.ca) else {
            return match secret {
                Some(secret) => Self::derive(secret, &settings.node.name),
                None => Ok(Self::default()),
            };
        };
        let files = vec![
            ConfiguredFile::new("trust.certificate", certificate),
            ConfiguredFile::new("trust.key", key),
            ConfiguredFile::new("trust.ca", ca),
        ];
        warn_if_world_readable(&files[1]);
        let cluster = cluster.to_owned();
        let node = settings.node.name.clone();
        let credentials =
            FileValue::load(files, move |files, contents| tls::for_node(files, contents, &cluster, node.as_str()))?;
        Ok(Self { credentials: Some(Arc::new(credentials)), switch: None })
    }

    fn derive(secret: ClusterSecret, node: &NodeId) -> Result<Self, TrustError> {
        let role = Role::Node(node.to_string());
        let credentials = FileValue::generated(
            move || secret.issue(role.clone(), now()).map_err(|error| TrustError::Secret(error.to_string())),
            |credentials| secret::needs_renewal(credentials, now()),
        )?;
        Ok(Self { credentials: Some(Arc::new(credentials)), switch: None })
    }

    /// Returns the identity in this node's certificate, or `None` if TLS is disabled.
    pub fn identity(&self) -> Option<Identity> {
        self.credentials.as_ref().map(|credentials| credentials.current().identity.clone())
    }

    /// Returns `true` if this node's certificate or one of its intermediates has expired, so that peers reject it.
    pub fn is_invalid(&self) -> bool {
        self.credentials.as_ref().is_some_and(|credentials| !credentials.now().is_valid(now()))
    }

    /// Returns the files to watch for changes, or `None` if TLS is disabled.
    pub fn watched_files(&self) -> Option<Arc<dyn Reloadable>> {
        self.credentials.clone().map(|credentials| credentials as Arc<dyn Reloadable>)
    }

    /// Connects to a node and verifies its identity. If `node` is `None`, any node in the cluster is accepted.
    ///
    /// When either side's certificate becomes invalid, the connection is closed automatically after a grace period for
    /// in-flight calls.
    ///
    /// # Errors
    /// Returns an error if the connection or handshake fails, or if the peer is not the expected node.
    pub async fn connect(
        &self,
        address: SocketAddr,
        node: Option<&NodeId>,
    ) -> io::Result<(Stream, ConnectionLifetime)> {
        let stream =
            TcpStream::connect(self.switch.as_ref().map_or(Ok(address), |switch| switch.connect(address))?).await?;
        // Disable Nagle's algorithm so that small requests are sent immediately.
        stream.set_nodelay(true)?;
        let Some(files) = &self.credentials else { return Ok((Either::Left(stream), ConnectionLifetime::default())) };
        // Subscribe before loading the credentials, so that a reload during the handshake isn't missed.
        let changes = files.changes();
        let credentials = files.current();
        let connector = TlsConnector::from(Arc::clone(&credentials.client));
        let stream =
            connector.connect(ServerName::IpAddress(address.ip().into()), stream).await.map_err(explain_tls_error)?;
        let presented = stream.get_ref().1.peer_certificates();
        let peer = mutual::peer(presented, &credentials.identity).map_err(permission_denied)?;
        if let Some(node) = node
            && peer.node() != Some(node.as_str())
        {
            return Err(permission_denied(format!("expected node `{node}`, but the peer certificate is for {peer}")));
        }
        if peer.node().is_none() {
            return Err(permission_denied(format!("expected a node, but the peer certificate is for {peer}")));
        }
        let lifetime = ConnectionLifetime::node(files, changes, &credentials, presented);
        Ok((Either::Right(ExpiringStream::new(stream, lifetime.clone())), lifetime))
    }

    /// Returns a counter that increases whenever this node's certificate or CAs are reloaded.
    pub fn changes(&self) -> u64 {
        self.credentials.as_ref().map_or(0, |credentials| credentials.version())
    }

    /// Returns a tonic connector that calls [`connect`](Self::connect).
    pub fn connector(
        &self,
        address: SocketAddr,
        node: Option<NodeId>,
    ) -> impl tower::Service<Uri, Response = TokioIo<Stream>, Error = io::Error, Future: Send> + Send + Clone + 'static
    {
        let trust = self.clone();
        tower::service_fn(move |_: Uri| {
            let trust = trust.clone();
            let node = node.clone();
            async move { trust.connect(address, node.as_ref()).await.map(|(stream, _)| TokioIo::new(stream)) }
        })
    }
}

fn now() -> Duration {
    Duration::from_millis(clock::wall().0)
}

pub(crate) fn permission_denied(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, problem)
}

pub(crate) fn explain_tls_error(error: io::Error) -> io::Error {
    mutual::handshake_error(&error).map_or(error, permission_denied)
}

/// The identity of the node or operator on the other side of a connection. This is added as an extension to every
/// request on the connection.
#[derive(Debug, Clone)]
pub struct Peer(pub Identity);

/// Checks that a request was sent by `node`, which prevents nodes from impersonating each other.
///
/// # Errors
/// Returns `PERMISSION_DENIED` if the connection was authenticated with a different identity.
pub fn verify_sender<T>(request: &Request<T>, node: &str) -> Result<(), Status> {
    verify_peer_node(request.extensions().get::<Peer>(), node)
}

/// Like [`verify_sender`], but takes the peer instead of a request.
///
/// # Errors
/// Returns `PERMISSION_DENIED` if the peer has a different identity.
pub fn verify_peer_node(peer: Option<&Peer>, node: &str) -> Result<(), Status> {
    match peer {
        Some(Peer(identity)) if identity.node() != Some(node) => {
            Err(Status::permission_denied(format!("{identity} is not allowed to act on behalf of node `{node}`")))
        }
        _ => Ok(()),
    }
}
