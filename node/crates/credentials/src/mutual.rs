//! Mutual TLS 1.3 for the nodes and operators of a cluster. Both sides present a certificate containing an
//! [`Identity`].
//!
//! rustls matches certificates against hostnames, whereas our identities are URIs. The verifiers in this module
//! therefore skip name verification, and only check that the certificate was signed by a trusted CA and is valid for
//! this purpose at the current time. The identity must be checked with [`peer`] after the handshake, before any
//! application data is exchanged.

use std::{fmt, io, sync::Arc, time::Duration};

use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
    client::{
        Resumption, WantsClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    server::{ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
    version::TLS13,
};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate, time::ASN1Time};

use crate::{Identity, crypto};

/// TLS configuration for one side of a mutual TLS connection, built from its certificate, private key and trusted CAs.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// Identity that the certificate was issued to.
    pub identity: Identity,
    /// Expiration time of the certificate, relative to the Unix epoch.
    pub expires: Duration,
    /// Time at which the certificate is due for renewal, relative to the Unix epoch. This is two thirds of the way
    /// through its validity period.
    pub renew: Duration,
    /// Server configuration that requires a client certificate.
    pub server: Arc<ServerConfig>,
    /// Server configuration that makes client certificates optional. If a client does present one, it must be valid.
    pub optional_auth: Arc<ServerConfig>,
    /// Client configuration for outgoing connections.
    pub client: Arc<ClientConfig>,
    chain: Vec<CertificateDer<'static>>,
    server_verifier: ServerVerifier,
}

/// Identifies one of the PEM inputs used to build [`Credentials`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialsPart {
    /// The certificate chain, starting with the leaf certificate.
    Certificate,
    /// The private key.
    Key,
    /// The trusted CA certificates.
    TrustAnchors,
}

/// Error returned when a certificate, private key or CA bundle is invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialsError {
    /// The input that failed validation.
    pub part: CredentialsPart,
    /// Human-readable description of the problem.
    pub problem: String,
}

impl fmt::Display for CredentialsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = match self.part {
            CredentialsPart::Certificate => "invalid certificate",
            CredentialsPart::Key => "invalid private key",
            CredentialsPart::TrustAnchors => "invalid CA bundle",
        };
        write!(f, "{part}: {}", self.problem)
    }
}

impl std::error::Error for CredentialsError {}

impl Credentials {
    /// Creates credentials from a PEM-encoded certificate chain, private key and CA bundle.
    ///
    /// The certificate is verified the same way a peer would verify it at time `now` (relative to the Unix epoch), so
    /// that a bad certificate is reported up front instead of on the first connection.
    ///
    /// # Errors
    /// Returns [`CredentialsError`] if any of the inputs is invalid.
    pub fn from_pem(
        certificate: &[u8],
        key: &[u8],
        authorities: &[u8],
        now: Duration,
    ) -> Result<Self, CredentialsError> {
        let bad = |part, problem: String| CredentialsError { part, problem };
        let chain = certificates(certificate).map_err(|problem| bad(CredentialsPart::Certificate, problem))?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|error| bad(CredentialsPart::Key, format!("expected a PEM-encoded private key: {error}")))?;
        let info = parse_certificate(&chain[0]).map_err(|problem| bad(CredentialsPart::Certificate, problem))?;
        let roots = roots(authorities).map_err(|problem| bad(CredentialsPart::TrustAnchors, problem))?;

        let provider = crypto::provider();
        // rustls fixes whether a client certificate is required when the verifier is built, so we need one verifier for
        // each mode.
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let optional_auth = clients.clone().allow_unauthenticated().build();
        let built = clients.build().and_then(|clients| Ok((clients, optional_auth?)));
        let (clients, optional_auth) = built.map_err(|error| bad(CredentialsPart::TrustAnchors, error.to_string()))?;
        let server_verifier = ServerVerifier { roots, algorithms: provider.signature_verification_algorithms };
        // The same certificate is used to accept and to initiate connections, so it must be valid in both roles.
        let at = UnixTime::since_unix_epoch(now);
        let as_server = server_verifier.verify(&chain[0], &chain[1..], at);
        let as_client = clients.verify_client_cert(&chain[0], &chain[1..], at).map(drop);
        as_server.and(as_client).map_err(|error| bad(CredentialsPart::Certificate, describe_error(&error)))?;

        Self::build_configs(info, chain, key, &provider, server_verifier, clients, optional_auth)
            .map_err(|error| bad(CredentialsPart::Key, format!("private key does not match the certificate: {error}")))
    }

    fn build_configs(
        CertificateInfo { identity, from, expires }: CertificateInfo,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        provider: &Arc<CryptoProvider>,
        server_verifier: ServerVerifier,
        clients: Arc<dyn ClientCertVerifier>,
        optional_auth: Arc<dyn ClientCertVerifier>,
    ) -> Result<Self, rustls::Error> {
        let server = |clients| {
            let server = ServerConfig::builder_with_provider(Arc::clone(provider)).with_protocol_versions(&[&TLS13])?;
            let server = server.with_client_cert_verifier(clients);
            let mut server = server.with_single_cert(chain.clone(), key.clone_key())?;
            server.alpn_protocols = vec![b"h2".to_vec()];
            // Disable session resumption, because a resumed session skips certificate verification.
            server.send_tls13_tickets = 0;
            Ok::<_, rustls::Error>(Arc::new(server))
        };
        let optional_auth = server(optional_auth)?;
        let server = server(clients)?;
        let client = client(provider, server_verifier.clone())?.with_client_auth_cert(chain.clone(), key)?;
        let renew = from + expires.saturating_sub(from) * 2 / 3;
        Ok(Self {
            identity,
            expires,
            renew,
            server,
            optional_auth,
            client: finish_client_config(client),
            chain,
            server_verifier,
        })
    }

    /// Returns `true` if a peer with the same CAs would accept this certificate at time `now` (relative to the Unix
    /// epoch).
    #[must_use]
    pub fn is_valid(&self, now: Duration) -> bool {
        self.accepts_chain(&self.chain, now)
    }

    /// Returns `true` if a previously presented certificate chain is still valid at time `now` (relative to the Unix
    /// epoch).
    #[must_use]
    pub fn accepts_chain(&self, presented: &[CertificateDer<'_>], now: Duration) -> bool {
        let [certificate, intermediates @ ..] = presented else { return false };
        self.server_verifier.verify(certificate, intermediates, UnixTime::since_unix_epoch(now)).is_ok()
    }
}

/// Creates a client configuration that does not present a certificate. Servers are verified against the PEM-encoded CA
/// bundle in `authorities`.
///
/// # Errors
/// Returns an error message if the CA bundle is invalid.
pub fn without_certificate(authorities: &[u8]) -> Result<Arc<ClientConfig>, String> {
    let provider = crypto::provider();
    let roots = roots(authorities)?;
    let server_verifier = ServerVerifier { roots, algorithms: provider.signature_verification_algorithms };
    let client = client(&provider, server_verifier).map_err(|error| describe_error(&error))?;
    Ok(finish_client_config(client.with_no_client_auth()))
}

fn client(
    provider: &Arc<CryptoProvider>,
    server_verifier: ServerVerifier,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let client = ClientConfig::builder_with_provider(Arc::clone(provider)).with_protocol_versions(&[&TLS13])?;
    Ok(client.dangerous().with_custom_certificate_verifier(Arc::new(server_verifier)))
}

fn finish_client_config(mut client: ClientConfig) -> Arc<ClientConfig> {
    client.alpn_protocols = vec![b"h2".to_vec()];
    client.resumption = Resumption::disabled();
    // SNI would leak a name in plaintext, and we don't need it: the server is identified by its certificate, which TLS
    // 1.3 encrypts.
    client.enable_sni = false;
    Arc::new(client)
}

/// Parses a PEM-encoded CA bundle.
fn roots(authorities: &[u8]) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(authorities)? {
        roots.add(authority).map_err(|error| describe_error(&error))?;
    }
    Ok(Arc::new(roots))
}

/// Extracts the peer's identity from its certificate chain and checks that it belongs to the same cluster as `own`.
///
/// # Errors
/// Returns an error message if the certificate is missing, has no valid identity, or belongs to a different cluster.
pub fn peer(presented: Option<&[CertificateDer<'_>]>, own: &Identity) -> Result<Identity, String> {
    let identity = identity(presented)?;
    if !identity.is_same_cluster(own) {
        return Err(format!(
            "peer certificate is for {identity}, which is not part of cluster `{}` in trust domain `{}`",
            own.cluster, own.domain
        ));
    }
    Ok(identity)
}

/// Extracts the peer's identity from its certificate chain and checks that it belongs to `cluster`.
///
/// This is for callers that have no certificate of their own and only know the cluster name. Unlike [`peer`], it
/// accepts any trust domain.
///
/// # Errors
/// Returns an error message if the certificate is missing, has no valid identity, or belongs to a different cluster.
pub fn peer_in_cluster(presented: Option<&[CertificateDer<'_>]>, cluster: &str) -> Result<Identity, String> {
    let identity = identity(presented)?;
    if identity.cluster != cluster {
        return Err(format!("peer certificate is for {identity}, which is not part of cluster `{cluster}`"));
    }
    Ok(identity)
}

fn identity(presented: Option<&[CertificateDer<'_>]>) -> Result<Identity, String> {
    let certificate = presented.and_then(<[_]>::first).ok_or("peer did not present a certificate")?;
    let CertificateInfo { identity, .. } =
        parse_certificate(certificate).map_err(|problem| format!("invalid peer certificate: {problem}"))?;
    Ok(identity)
}

/// Returns the expiration time of the peer's certificate, relative to the Unix epoch.
#[must_use]
pub fn expires(presented: Option<&[CertificateDer<'_>]>) -> Option<Duration> {
    parse_certificate(presented?.first()?).ok().map(|info| info.expires)
}

/// The name and expiration time extracted from a client certificate.
///
/// Unlike node and operator certificates, client certificates can be issued by any configured client CA and don't need
/// to contain a SPIFFE ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The first URI SAN, falling back to the first DNS SAN and then to the common name.
    pub name: String,
    /// Expiration time of the certificate, relative to the Unix epoch.
    pub expires: Duration,
}

/// Parses the leaf certificate of a chain presented by a client.
///
/// # Errors
/// Returns an error message if the certificate is missing, is malformed, or does not contain a usable name.
pub fn client_certificate(certificates: &[CertificateDer<'_>]) -> Result<ClientCertificate, String> {
    /// Maximum name length in bytes. Names are limited because they are attached to every call.
    const MAX_NAME_LEN: usize = 1024;
    let certificate = certificates.first().ok_or("peer did not present a certificate")?;
    let (_, certificate) = parse_x509_certificate(certificate).map_err(|error| error.to_string())?;
    let alt_names = alt_names(&certificate)?;
    let uri = alt_names.iter().find_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    });
    let dns = || {
        alt_names.iter().find_map(|name| match name {
            GeneralName::DNSName(name) => Some(*name),
            _ => None,
        })
    };
    // Ignore common names that look like URIs. A CA might validate URI SANs but sign any common name, which would let a
    // client impersonate someone else.
    let common = || certificate.subject().iter_common_name().find_map(|name| name.as_str().ok());
    let common = || common().filter(|name| !name.contains([':', '/']));
    let name = uri.or_else(dns).or_else(common).filter(|name| !name.is_empty() && name.len() <= MAX_NAME_LEN);
    let name = name.ok_or("certificate must contain a URI, DNS name or common name of 1 to 1024 bytes")?.to_owned();
    Ok(ClientCertificate { name, expires: unix_time(certificate.validity().not_after) })
}

/// Verifies the certificates presented by external clients.
#[derive(Debug, Clone)]
pub struct ClientVerifier {
    /// The rustls verifier to install in a listener's TLS configuration.
    pub verifier: Arc<dyn ClientCertVerifier>,
}

impl ClientVerifier {
    /// Creates a verifier from a PEM-encoded CA bundle.
    ///
    /// A client certificate is accepted if it was signed by one of the CAs. If `required` is `false`, clients may also
    /// connect without a certificate.
    ///
    /// # Errors
    /// Returns an error message if the CA bundle is invalid.
    pub fn from_pem(authorities: &[u8], provider: Arc<CryptoProvider>, required: bool) -> Result<Self, String> {
        let clients = WebPkiClientVerifier::builder_with_provider(roots(authorities)?, provider);
        let clients = if required { clients } else { clients.allow_unauthenticated() };
        Ok(Self { verifier: clients.build().map_err(|error| error.to_string())? })
    }

    /// Returns `true` if a previously presented certificate chain is still valid at time `now` (relative to the Unix
    /// epoch).
    #[must_use]
    pub fn accepts_chain(&self, presented: &[CertificateDer<'_>], now: Duration) -> bool {
        let [certificate, intermediates @ ..] = presented else { return false };
        self.verifier.verify_client_cert(certificate, intermediates, UnixTime::since_unix_epoch(now)).is_ok()
    }
}

/// Returns the subject alternative names (SANs) of a certificate.
fn alt_names<'a>(certificate: &'a X509Certificate<'_>) -> Result<&'a [GeneralName<'a>], String> {
    let alt_names = certificate.subject_alternative_name().map_err(|error| error.to_string())?;
    Ok(alt_names.map(|extension| &extension.value.general_names[..]).unwrap_or_default())
}

fn unix_time(time: ASN1Time) -> Duration {
    Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or_default())
}

/// The identity and validity period parsed from a certificate.
struct CertificateInfo {
    identity: Identity,
    /// Start of the validity period, relative to the Unix epoch.
    from: Duration,
    /// End of the validity period, relative to the Unix epoch.
    expires: Duration,
}

fn parse_certificate(certificate: &CertificateDer<'_>) -> Result<CertificateInfo, String> {
    let (_, certificate) = parse_x509_certificate(certificate).map_err(|error| error.to_string())?;
    let alt_names = alt_names(&certificate)?;
    let uris = alt_names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    });
    // Section 2 of the X509-SVID specification requires exactly one URI SAN.
    let [uri] = uris.collect::<Vec<_>>()[..] else {
        return Err("certificate must contain exactly one URI SAN with a SPIFFE ID".to_owned());
    };
    let identity = uri.parse::<Identity>().map_err(|error| error.to_string())?;
    let validity = certificate.validity();
    Ok(CertificateInfo { identity, from: unix_time(validity.not_before), expires: unix_time(validity.not_after) })
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    if found.is_empty() {
        return Err("no PEM-encoded certificate found".to_owned());
    }
    Ok(found)
}

/// Formats a rustls error, replacing common certificate errors with more helpful messages.
#[must_use]
pub fn describe_error(error: &rustls::Error) -> String {
    use CertificateError as Bad;
    let rustls::Error::InvalidCertificate(problem) = error else { return error.to_string() };
    match problem {
        Bad::Expired | Bad::ExpiredContext { .. } => "certificate has expired".to_owned(),
        Bad::NotValidYet | Bad::NotValidYetContext { .. } => {
            "certificate is not valid yet; check for clock skew".to_owned()
        }
        Bad::UnknownIssuer => "certificate is not signed by a trusted CA".to_owned(),
        Bad::BadSignature => "certificate signature does not match the issuing CA".to_owned(),
        Bad::InvalidPurpose | Bad::InvalidPurposeContext { .. } => {
            "certificate must have both the serverAuth and clientAuth extended key usages".to_owned()
        }
        _ => problem.to_string(),
    }
}

/// Returns a description of a handshake failure if it was caused by the peer or by a certificate, and `None` otherwise.
#[must_use]
pub fn handshake_error(error: &io::Error) -> Option<String> {
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        bad @ rustls::Error::InvalidCertificate(_) => {
            Some(format!("invalid peer certificate: {}", describe_error(bad)))
        }
        rustls::Error::AlertReceived(alert) => Some(format!("peer rejected our certificate ({alert:?})")),
        rustls::Error::InvalidMessage(_) => Some("peer is not using TLS".to_owned()),
        rustls::Error::NoCertificatesPresented => Some("peer did not present a certificate".to_owned()),
        _ => None,
    }
}

/// A server certificate verifier that checks the signature chain, but not the server name.
#[derive(Debug, Clone)]
struct ServerVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(certificate, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        // Our configurations only enable TLS 1.3, so this is never expected to be called.
        Err(rustls::PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
