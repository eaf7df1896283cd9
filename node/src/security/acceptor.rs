//! Accepts connections of nodes, operators and clients, by TLS.

use std::{io, sync::Arc, time::Duration};

use outpost_identity::{
    Role,
    mutual::{self, Credentials},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, server};

use super::{
    callers::ClientCertificate,
    cert_expiry::ConnectionLifetime,
    client::ClientIdentity,
    error::TrustError,
    files::{File, FileFollower, FileValue, warn_if_open},
    node_tls::{NodeTls, Peer, in_words, refused},
    operator_admission::OperatorAdmission,
    tls,
};
use crate::config::{ClientCertificates, TlsSettings};

/// The other end of an accepted connection.
#[derive(Debug, Clone)]
pub(crate) enum RemoteEnd {
    /// A node or an operator.
    Peer(Peer),
    Client(ClientCertificate),
}

/// The TLS configuration of a listener, for one kind of peers.
#[derive(Clone)]
pub(crate) struct Acceptor(Kind);

#[derive(Clone)]
enum Kind {
    Clients(Arc<FileValue<tls::ClientListenerTls>>),
    Nodes(Arc<FileValue<Credentials>>),
    Operators(Arc<FileValue<Credentials>>, OperatorAdmission),
}

impl Acceptor {
    /// Creates an acceptor for clients. Where the settings name authorities for clients, clients may or have to show a
    /// certificate.
    ///
    /// # Errors
    /// A file that can't be used.
    pub(crate) fn for_clients(settings: &TlsSettings) -> Result<Self, TrustError> {
        let mut files = vec![
            File::new("ingress.tls.certificate", &settings.certificate),
            File::new("ingress.tls.key", &settings.key),
        ];
        warn_if_open(&files[1]);
        if let Some(authorities) = &settings.client_ca {
            files.push(File::new("ingress.tls.client_ca", authorities));
            let revocations = settings.client_crl.as_ref();
            files.extend(revocations.map(|path| File::new("ingress.tls.client_crl", path)));
        }
        let required = settings.client_certificates == ClientCertificates::Required;
        let config = FileValue::load(files, move |files, contents| tls::for_clients(files, contents, required))?;
        let config = config.due(3, |config| config.clients.as_ref()?.lists_due);
        Ok(Self(Kind::Clients(Arc::new(config))))
    }

    /// Creates an acceptor for other nodes, or `None` where this node has no certificate.
    pub(crate) fn for_nodes(trust: &NodeTls) -> Option<Self> {
        trust.credentials.clone().map(|credentials| Self(Kind::Nodes(credentials)))
    }

    /// Creates an acceptor for operators, or `None` where this node has no certificate.
    pub(crate) fn for_operators(trust: &NodeTls, admission: &OperatorAdmission) -> Option<Self> {
        trust.credentials.clone().map(|credentials| Self(Kind::Operators(credentials, admission.clone())))
    }

    /// Returns the time, since 1970, at which the certificate for clients expires, if it is known.
    pub(crate) fn expires(&self) -> Option<Duration> {
        match &self.0 {
            Kind::Clients(config) => config.now().expires,
            Kind::Nodes(_) | Kind::Operators(..) => None,
        }
    }

    /// Returns the files that only this acceptor uses, to be followed.
    pub(crate) fn follows(&self) -> Option<Arc<dyn FileFollower>> {
        match &self.0 {
            Kind::Clients(config) => Some(Arc::clone(config) as Arc<dyn FileFollower>),
            Kind::Nodes(_) | Kind::Operators(..) => None,
        }
    }

    /// Performs the TLS handshake. Returns the peer, if the peer has shown a certificate, and how long the connection may
    /// be used.
    ///
    /// # Errors
    /// An error of TLS, or a peer that may not connect here.
    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(server::TlsStream<S>, Option<RemoteEnd>, ConnectionLifetime)> {
        let (files, tokens) = match &self.0 {
            Kind::Clients(config) => {
                let changes = config.changes();
                let now = Arc::clone(&config.now().config);
                let stream = TlsAcceptor::from(now).accept(stream).await?;
                let Some(shown) = stream.get_ref().1.peer_certificates() else {
                    return Ok((stream, None, ConnectionLifetime::default()));
                };
                let mutual::ClientCertificate { name, expires } = mutual::shown(shown).map_err(refused)?;
                let until = ConnectionLifetime::client(config, changes, shown, expires);
                let client = ClientCertificate { client: Arc::new(ClientIdentity::new(Some(name), None)), expires };
                return Ok((stream, Some(RemoteEnd::Client(client)), until));
            }
            Kind::Nodes(files) => (files, false),
            Kind::Operators(files, admission) => (files, admission.takes_tokens()),
        };
        let changes = files.changes();
        let credentials = files.current();
        let config = if tokens { &credentials.lenient } else { &credentials.server };
        let stream = TlsAcceptor::from(Arc::clone(config)).accept(stream).await.map_err(in_words)?;
        let shown = stream.get_ref().1.peer_certificates();
        if tokens && shown.is_none() {
            // Each call has to show a token.
            return Ok((stream, None, ConnectionLifetime::default()));
        }
        let peer = mutual::peer(shown, &credentials.identity).map_err(refused)?;
        let until = match &self.0 {
            Kind::Operators(..) => ConnectionLifetime::shown(files, changes, shown),
            _ => ConnectionLifetime::between(files, changes, &credentials, shown),
        };
        let may =
            matches!((&self.0, &peer.role), (Kind::Nodes(_), Role::Node(_)) | (Kind::Operators(..), Role::Operator(_)));
        if !may {
            return Err(refused(format!("{peer} may not connect here")));
        }
        Ok((stream, Some(RemoteEnd::Peer(Peer(peer))), until))
    }
}
