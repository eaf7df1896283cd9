//! Accepts TLS connections from nodes, operators and clients.

use std::{io, sync::Arc, time::Duration};

use outpost_core::config::{ClientCertificates, TlsSettings};
use outpost_credentials::{
    Role,
    mutual::{self, Credentials},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, server};

use crate::{
    cert_expiry::ConnectionLifetime,
    error::TrustError,
    files::{ConfiguredFile, FileValue, Reloadable, warn_if_world_readable},
    node_tls::{NodeTls, Peer, explain_tls_error, permission_denied},
    operator_admission::OperatorAdmission,
    tls,
};

/// The authenticated peer of an accepted connection.
#[derive(Debug, Clone)]
pub enum RemoteEnd {
    /// A node or an operator.
    Peer(Peer),
    Client(mutual::ClientCertificate),
}

/// A TLS acceptor for one kind of peer: clients, nodes or operators.
#[derive(Clone)]
pub struct Acceptor(AcceptorKind);

#[derive(Clone)]
enum AcceptorKind {
    Clients(Arc<FileValue<tls::ClientListenerTls>>),
    Nodes(Arc<FileValue<Credentials>>),
    Operators(Arc<FileValue<Credentials>>, OperatorAdmission),
}

impl Acceptor {
    /// Creates an acceptor for external clients. If a client CA is configured, clients are asked for a certificate,
    /// which is either optional or required depending on the settings.
    ///
    /// # Errors
    /// Returns an error if a certificate, key or CA file is unreadable or invalid.
    pub fn for_clients(settings: &TlsSettings) -> Result<Self, TrustError> {
        let mut files = vec![
            ConfiguredFile::new("ingress.tls.certificate", &settings.certificate),
            ConfiguredFile::new("ingress.tls.key", &settings.key),
        ];
        warn_if_world_readable(&files[1]);
        if let Some(ca) = &settings.client_ca {
            files.push(ConfiguredFile::new("ingress.tls.client_ca", ca));
        }
        let required = settings.client_certificates == ClientCertificates::Required;
        let config = FileValue::load(files, move |files, contents| tls::for_clients(files, contents, required))?;
        Ok(Self(AcceptorKind::Clients(Arc::new(config))))
    }

    /// Creates an acceptor for other nodes. Returns `None` if this node has no certificate.
    pub fn for_nodes(trust: &NodeTls) -> Option<Self> {
        trust.credentials.clone().map(|credentials| Self(AcceptorKind::Nodes(credentials)))
    }

    /// Creates an acceptor for operators. Returns `None` if this node has no certificate.
    pub fn for_operators(trust: &NodeTls, admission: &OperatorAdmission) -> Option<Self> {
        trust.credentials.clone().map(|credentials| Self(AcceptorKind::Operators(credentials, admission.clone())))
    }

    /// Returns the ingress certificate's expiration time as a duration since the Unix epoch, if known.
    pub fn expires(&self) -> Option<Duration> {
        match &self.0 {
            AcceptorKind::Clients(config) => config.now().expires,
            AcceptorKind::Nodes(_) | AcceptorKind::Operators(..) => None,
        }
    }

    /// Returns the files to watch for changes. Node and operator acceptors return `None`, because they share the node's
    /// credentials.
    pub fn watched_files(&self) -> Option<Arc<dyn Reloadable>> {
        match &self.0 {
            AcceptorKind::Clients(config) => Some(Arc::clone(config) as Arc<dyn Reloadable>),
            AcceptorKind::Nodes(_) | AcceptorKind::Operators(..) => None,
        }
    }

    /// Performs the TLS handshake. Returns the stream, the peer's identity if it presented a certificate, and the
    /// lifetime of the connection.
    ///
    /// # Errors
    /// Returns an error if the handshake fails or the peer is not allowed to use this listener.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(server::TlsStream<S>, Option<RemoteEnd>, ConnectionLifetime)> {
        let (files, tokens) = match &self.0 {
            AcceptorKind::Clients(config) => {
                // Subscribe before loading the configuration, so that a reload during the handshake isn't missed.
                let changes = config.changes();
                let now = Arc::clone(&config.now().config);
                let stream = TlsAcceptor::from(now).accept(stream).await?;
                let Some(presented) = stream.get_ref().1.peer_certificates() else {
                    return Ok((stream, None, ConnectionLifetime::default()));
                };
                let client = mutual::client_certificate(presented).map_err(permission_denied)?;
                let lifetime = ConnectionLifetime::client(config, changes, presented, client.expires);
                return Ok((stream, Some(RemoteEnd::Client(client)), lifetime));
            }
            AcceptorKind::Nodes(files) => (files, false),
            AcceptorKind::Operators(files, admission) => (files, admission.accepts_tokens()),
        };
        let changes = files.changes();
        let credentials = files.current();
        // Operators with a token don't need a certificate, so the handshake must not require one.
        let config = if tokens { &credentials.optional_auth } else { &credentials.server };
        let stream = TlsAcceptor::from(Arc::clone(config)).accept(stream).await.map_err(explain_tls_error)?;
        let presented = stream.get_ref().1.peer_certificates();
        if tokens && presented.is_none() {
            // Without a certificate, the operator has to authenticate each request with a token.
            return Ok((stream, None, ConnectionLifetime::default()));
        }
        let peer = mutual::peer(presented, &credentials.identity).map_err(permission_denied)?;
        let lifetime = match &self.0 {
            AcceptorKind::Operators(..) => ConnectionLifetime::operator(files, changes, presented),
            _ => ConnectionLifetime::node(files, changes, &credentials, presented),
        };
        // Nodes and operators are verified against the same CAs, so we also have to check the certificate's role.
        let is_allowed = matches!(
            (&self.0, &peer.role),
            (AcceptorKind::Nodes(_), Role::Node(_)) | (AcceptorKind::Operators(..), Role::Operator(_))
        );
        if !is_allowed {
            return Err(permission_denied(format!("{peer} is not allowed to connect to this listener")));
        }
        Ok((stream, Some(RemoteEnd::Peer(Peer(peer))), lifetime))
    }
}
