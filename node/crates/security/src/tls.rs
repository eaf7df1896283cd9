//! Builds TLS configurations from PEM files.

use std::{sync::Arc, time::Duration};

use outpost_core::machine::clock;
use outpost_credentials::{
    crypto,
    mutual::{self, ClientVerifier, Credentials, CredentialsPart},
};
use tokio_rustls::rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
};

use crate::{TrustError, files::ConfiguredFile};

/// TLS configuration for the client-facing listener.
pub(crate) struct ClientListenerTls {
    pub(crate) config: Arc<ServerConfig>,
    /// Client certificate verifier, or `None` if client certificates are not requested.
    pub(crate) clients: Option<ClientVerifier>,
    /// The listener certificate's expiration time as a duration since the Unix epoch, if known.
    pub(crate) expires: Option<Duration>,
}

/// Builds the TLS configuration for the client-facing listener.
///
/// `files` contains the certificate chain and the private key, optionally followed by a client CA bundle. If a CA
/// bundle is given, clients are asked for a certificate, and `required` controls whether they must present one.
pub(crate) fn for_clients(
    files: &[ConfiguredFile],
    contents: &[Vec<u8>],
    required: bool,
) -> Result<ClientListenerTls, TrustError> {
    let chain: Result<Vec<CertificateDer<'static>>, _> = CertificateDer::pem_slice_iter(&contents[0]).collect();
    let chain = chain.map_err(|error| files[0].invalid(format!("expected a PEM certificate chain: {error}")))?;
    if chain.is_empty() {
        return Err(files[0].invalid("no PEM-encoded certificate found"));
    }
    let expires = mutual::client_certificate(&chain).ok().map(|presented| presented.expires);
    let key = PrivateKeyDer::from_pem_slice(&contents[1])
        .map_err(|error| files[1].invalid(format!("expected a PEM-encoded private key: {error}")))?;
    let provider = crypto::provider();
    let clients = contents.get(2).map(|ca| ClientVerifier::from_pem(ca, Arc::clone(&provider), required));
    let clients = clients.transpose().map_err(|problem| files[2].invalid(problem))?;
    let client_verifier = clients.as_ref().map(|clients| Arc::clone(&clients.verifier));
    let verifier = client_verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth);
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.and_then(|config| config.with_client_cert_verifier(verifier).with_single_cert(chain, key));
    let mut config = config.map_err(|error| {
        let certificate = files[0].path.display();
        files[1].invalid(format!("private key does not match the certificate {certificate}: {error}"))
    })?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if clients.is_some() {
        // Disable session resumption, because a resumed session skips certificate verification.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
    }
    Ok(ClientListenerTls { config: Arc::new(config), clients, expires })
}

/// Builds the credentials that a node uses to authenticate with its peers.
///
/// `files` contains the certificate chain, the private key and the CA bundle.
pub(crate) fn for_node(
    files: &[ConfiguredFile],
    contents: &[Vec<u8>],
    cluster: &str,
    node: &str,
) -> Result<Credentials, TrustError> {
    let now = Duration::from_millis(clock::wall().0);
    let [certificate, key, ca] = [0, 1, 2].map(|part| contents[part].as_slice());
    let credentials = Credentials::from_pem(certificate, key, ca, now);
    let credentials = credentials.map_err(|bad| {
        let file = match bad.part {
            CredentialsPart::Certificate => &files[0],
            CredentialsPart::Key => &files[1],
            CredentialsPart::TrustAnchors => &files[2],
        };
        file.invalid(bad.problem)
    })?;
    let identity = &credentials.identity;
    if identity.cluster != cluster || identity.node() != Some(node) {
        return Err(files[0].invalid(format!(
            "certificate is for {identity}, but this is node `{node}` in cluster `{cluster}`; issue one for \
             spiffe://{}/outpost/{cluster}/node/{node}",
            identity.domain
        )));
    }
    Ok(credentials)
}
