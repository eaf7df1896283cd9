//! Connects to other nodes by TLS, with certificates on both sides.

use std::{fmt, io, net::SocketAddr, sync::Arc};

use hyper_util::rt::TokioIo;
use outpost_identity::{
    Identity,
    mutual::{self, Credentials},
};
use outpost_proto::id::NodeId;
use tokio_rustls::{TlsConnector, client::TlsStream, rustls::pki_types::ServerName};
use tokio_util::either::Either;
use tonic::{Request, Status, transport::Uri};

use super::{
    cert_expiry::ConnectionLifetime,
    error::TrustError,
    expiring_stream::ExpiringStream,
    files::{File, FileFollower, FileValue, warn_if_open},
    tls,
};
use crate::{
    config::Settings,
    machine::{Switch, TcpStream},
};

/// A connection that this node has made, with or without TLS.
pub(crate) type Stream = Either<TcpStream, ExpiringStream<TlsStream<TcpStream>>>;

/// The credentials that a node shows to the other nodes of its cluster. Without credentials, a node trusts everybody. Cheap
/// to clone.
#[derive(Clone, Default)]
pub(crate) struct NodeTls {
    pub(crate) credentials: Option<Arc<FileValue<Credentials>>>,
    /// The network of a node that the test kit runs.
    pub(crate) switch: Option<Arc<dyn Switch>>,
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeTls").field(&self.identity().map(|identity| identity.to_string())).finish()
    }
}

impl NodeTls {
    /// Reads the files, if there are any.
    ///
    /// # Errors
    /// An unusable file, or the certificate of another node.
    pub(crate) fn load(settings: &Settings, cluster: &str) -> Result<Self, TrustError> {
        let trust = &settings.trust;
        let (Some(certificate), Some(key), Some(authorities)) = (&trust.certificate, &trust.key, &trust.ca) else {
            return Ok(Self::default());
        };
        let mut files = vec![
            File::new("trust.certificate", certificate),
            File::new("trust.key", key),
            File::new("trust.ca", authorities),
        ];
        files.extend(trust.crl.as_ref().map(|path| File::new("trust.crl", path)));
        warn_if_open(&files[1]);
        let cluster = cluster.to_owned();
        let node = settings.node.name.clone();
        let credentials =
            FileValue::load(files, move |files, contents| tls::for_node(files, contents, &cluster, node.as_str()))?;
        let credentials = credentials.due(3, Credentials::lists_due);
        Ok(Self { credentials: Some(Arc::new(credentials)), switch: None })
    }

    /// Returns the identity in this node's certificate, if there is one.
    pub(crate) fn identity(&self) -> Option<Identity> {
        self.credentials.as_ref().map(|credentials| credentials.current().identity.clone())
    }

    /// Returns the files, to be followed, if there are any.
    pub(crate) fn follows(&self) -> Option<Arc<dyn FileFollower>> {
        self.credentials.clone().map(|credentials| credentials as Arc<dyn FileFollower>)
    }

    /// Connects to a node. Without a name in `node`, any node of the cluster will do. Once a certificate on the connection
    /// is no longer valid, open calls have some time to finish; then the connection closes itself.
    ///
    /// # Errors
    /// An error of the system or of TLS, or another peer than the node that is meant.
    pub(crate) async fn connect(
        &self,
        address: SocketAddr,
        node: Option<&NodeId>,
    ) -> io::Result<(Stream, ConnectionLifetime)> {
        let stream =
            TcpStream::connect(self.switch.as_ref().map_or(Ok(address), |switch| switch.connect(address))?).await?;
        // Otherwise a small request would wait for the next one to fill a packet.
        stream.set_nodelay(true)?;
        let Some(files) = &self.credentials else { return Ok((Either::Left(stream), ConnectionLifetime::default())) };
        let changes = files.changes();
        let credentials = files.current();
        let connector = TlsConnector::from(Arc::clone(&credentials.client));
        let stream = connector.connect(ServerName::IpAddress(address.ip().into()), stream).await.map_err(in_words)?;
        let shown = stream.get_ref().1.peer_certificates();
        let peer = mutual::peer(shown, &credentials.identity).map_err(refused)?;
        if let Some(node) = node
            && peer.node() != Some(node.as_str())
        {
            return Err(refused(format!("{peer} is there, and not node `{node}`")));
        }
        if peer.node().is_none() {
            return Err(refused(format!("the peer's certificate names {peer}, which is no node")));
        }
        let until = ConnectionLifetime::between(files, changes, &credentials, shown);
        Ok((Either::Right(ExpiringStream::new(stream, until.clone())), until))
    }

    /// Returns a number that grows with each change of this node's certificate, or of the authorities that it trusts.
    pub(crate) fn changes(&self) -> u64 {
        self.credentials.as_ref().map_or(0, |credentials| credentials.version())
    }

    /// Returns a connector for tonic's endpoints, which connects as [`connect`](Self::connect) does.
    pub(crate) fn connector(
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

pub(crate) fn refused(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, problem)
}

pub(crate) fn in_words(error: io::Error) -> io::Error {
    mutual::refused(&error).map_or(error, refused)
}

/// The node or operator at the other end of a connection, by its certificate. Requests that come over the connection carry
/// this value as an extension.
#[derive(Debug, Clone)]
pub(crate) struct Peer(pub(crate) Identity);

/// Checks that a request comes from `node`. A node may speak only for itself.
///
/// # Errors
/// `PERMISSION_DENIED` if the connection is another node's.
pub(crate) fn speaks_for<T>(request: &Request<T>, node: &str) -> Result<(), Status> {
    may_speak_for(request.extensions().get::<Peer>(), node)
}

/// Checks a peer as [`speaks_for`] checks a request.
///
/// # Errors
/// `PERMISSION_DENIED` if the peer is another node.
pub(crate) fn may_speak_for(peer: Option<&Peer>, node: &str) -> Result<(), Status> {
    match peer {
        Some(Peer(identity)) if identity.node() != Some(node) => {
            Err(Status::permission_denied(format!("{identity} can't speak for node `{node}`")))
        }
        _ => Ok(()),
    }
}
