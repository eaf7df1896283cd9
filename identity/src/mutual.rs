//! TLS 1.3 between the nodes and operators of a cluster. Both sides show a certificate that names an [`Identity`].
//!
//! rustls compares names of hosts, but an identity is a URI. So the verifiers check only that an authority has signed the
//! certificate, for this use and this time, and has not revoked it. [`peer`] reads the identity once the handshake is over,
//! before any other data is exchanged.

use std::{fmt, io, sync::Arc, time::Duration};

use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, OtherError, RootCertStore, ServerConfig,
    SignatureScheme,
    client::{
        Resumption, WantsClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    server::{
        ClientCertVerifierBuilder, ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier,
        danger::ClientCertVerifier,
    },
    version::TLS13,
};
use webpki::{EndEntityCert, KeyUsage, RevocationOptionsBuilder, UnknownStatusPolicy};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate, time::ASN1Time};

use crate::{Identity, revocation::Lists};

/// The certificate and key of one end of a connection, and the checks of the other end.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// The holder of the certificate.
    pub identity: Identity,
    /// The time, since 1970, at which the certificate expires.
    pub expires: Duration,
    /// The time, since 1970, at which the certificate should be renewed: after two thirds of its validity.
    pub renew: Duration,
    /// The configuration for accepted connections.
    pub server: Arc<ServerConfig>,
    /// The configuration for accepted connections on which a certificate is optional. A certificate that is shown has to be
    /// valid.
    pub lenient: Arc<ServerConfig>,
    /// The configuration for outgoing connections.
    pub client: Arc<ClientConfig>,
    signed: ServerVerifier,
}

/// The texts that credentials are made from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The chain of certificates, the holder's own first.
    Certificate,
    /// The private key.
    Key,
    /// The certificates of the trusted authorities.
    Authorities,
    /// The lists of certificates that the authorities have revoked.
    Revocations,
}

/// An error in one of the texts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadCredentials {
    /// The text with the error.
    pub part: Part,
    /// The problem, in words.
    pub problem: String,
}

impl fmt::Display for BadCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = match self.part {
            Part::Certificate => "the certificate",
            Part::Key => "the private key",
            Part::Authorities => "the authorities",
            Part::Revocations => "the lists of revoked certificates",
        };
        write!(f, "{part}: {}", self.problem)
    }
}

impl std::error::Error for BadCredentials {}

impl Credentials {
    /// Creates credentials from three texts in PEM. Refuses a certificate that other nodes would refuse `now`, a time since
    /// 1970.
    ///
    /// # Errors
    /// [`BadCredentials`] with the part.
    pub fn from_pem(certificate: &[u8], key: &[u8], authorities: &[u8], now: Duration) -> Result<Self, BadCredentials> {
        Self::with_revocations(certificate, key, authorities, None, now)
    }

    /// Creates credentials as [`from_pem`](Self::from_pem) does, with lists of revoked certificates (see [`Lists`]).
    ///
    /// # Errors
    /// [`BadCredentials`] with the part.
    pub fn with_revocations(
        certificate: &[u8],
        key: &[u8],
        authorities: &[u8],
        revocations: Option<&[u8]>,
        now: Duration,
    ) -> Result<Self, BadCredentials> {
        let bad = |part, problem: String| BadCredentials { part, problem };
        let chain = certificates(certificate).map_err(|problem| bad(Part::Certificate, problem))?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|error| bad(Part::Key, format!("{error}; a private key in PEM is needed")))?;
        let named = read(&chain[0]).map_err(|problem| bad(Part::Certificate, problem))?;
        let trusted = Authorities::from_pem(authorities, revocations)?;

        let provider = Arc::new(aws_lc_rs::default_provider());
        let clients = trusted.clients(Arc::clone(&provider));
        let lenient = clients.clone().allow_unauthenticated().build();
        let built = clients.build().and_then(|clients| Ok((clients, lenient?)));
        let (clients, lenient) = built.map_err(|error| bad(Part::Authorities, error.to_string()))?;
        let signed = ServerVerifier { trusted, algorithms: provider.signature_verification_algorithms };
        let at = UnixTime::since_unix_epoch(now);
        let as_server = signed.verify(&chain[0], &chain[1..], at);
        let as_client = clients.verify_client_cert(&chain[0], &chain[1..], at).map(drop);
        as_server.and(as_client).map_err(|error| bad(Part::Certificate, told(&error)))?;

        Self::configured(named, chain, key, &provider, signed, clients, lenient)
            .map_err(|error| bad(Part::Key, format!("it does not go with the certificate: {error}")))
    }

    fn configured(
        CertificateFacts { identity, from, expires }: CertificateFacts,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        provider: &Arc<CryptoProvider>,
        signed: ServerVerifier,
        clients: Arc<dyn ClientCertVerifier>,
        lenient: Arc<dyn ClientCertVerifier>,
    ) -> Result<Self, rustls::Error> {
        let server = |clients| {
            let server = ServerConfig::builder_with_provider(Arc::clone(provider)).with_protocol_versions(&[&TLS13])?;
            let server = server.with_client_cert_verifier(clients);
            let mut server = server.with_single_cert(chain.clone(), key.clone_key())?;
            server.alpn_protocols = vec![b"h2".to_vec()];
            // Certificates are not checked again when a session is resumed.
            server.send_tls13_tickets = 0;
            Ok::<_, rustls::Error>(Arc::new(server))
        };
        let lenient = server(lenient)?;
        let server = server(clients)?;
        let client = client(provider, signed.clone())?.with_client_auth_cert(chain, key)?;
        let renew = from + expires.saturating_sub(from) * 2 / 3;
        Ok(Self { identity, expires, renew, server, lenient, client: finished(client), signed })
    }

    /// Returns the time, since 1970, at which the lists of revoked certificates should be renewed. Returns `None` without
    /// lists.
    #[must_use]
    pub fn lists_due(&self) -> Option<Duration> {
        self.signed.trusted.lists.as_ref().map(|lists| lists.due)
    }

    #[cfg(test)]
    pub(crate) fn verifier(&self) -> &impl ServerCertVerifier {
        &self.signed
    }

    /// Returns whether a chain of certificates that was shown earlier would be accepted `now`, a time since 1970.
    #[must_use]
    pub fn believes(&self, shown: &[CertificateDer<'_>], now: Duration) -> bool {
        let [certificate, intermediates @ ..] = shown else { return false };
        self.signed.verify(certificate, intermediates, UnixTime::since_unix_epoch(now)).is_ok()
    }
}

/// Creates a client's configuration without a certificate. The client trusts servers whose certificate one of `authorities`
/// (in PEM) has signed.
///
/// # Errors
/// A description of the problem with the authorities.
pub fn without_certificate(authorities: &[u8]) -> Result<Arc<ClientConfig>, String> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let trusted = Authorities::from_pem(authorities, None).map_err(|bad| bad.problem)?;
    let signed = ServerVerifier { trusted, algorithms: provider.signature_verification_algorithms };
    let client = client(&provider, signed).map_err(|error| told(&error))?;
    Ok(finished(client.with_no_client_auth()))
}

fn client(
    provider: &Arc<CryptoProvider>,
    signed: ServerVerifier,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let client = ClientConfig::builder_with_provider(Arc::clone(provider)).with_protocol_versions(&[&TLS13])?;
    Ok(client.dangerous().with_custom_certificate_verifier(Arc::new(signed)))
}

fn finished(mut client: ClientConfig) -> Arc<ClientConfig> {
    client.alpn_protocols = vec![b"h2".to_vec()];
    client.resumption = Resumption::disabled();
    // SNI would send a name in clear text. The certificate, which is encrypted, already names the server.
    client.enable_sni = false;
    Arc::new(client)
}

/// The trusted authorities, and the lists of certificates that they have revoked.
#[derive(Debug, Clone)]
struct Authorities {
    roots: Arc<RootCertStore>,
    lists: Option<Lists>,
}

impl Authorities {
    fn from_pem(authorities: &[u8], revocations: Option<&[u8]>) -> Result<Self, BadCredentials> {
        let bad = |part| move |problem| BadCredentials { part, problem };
        let authorities = certificates(authorities).map_err(bad(Part::Authorities))?;
        let lists = revocations.map(|lists| Lists::signed_by(&authorities, lists)).transpose();
        let lists = lists.map_err(bad(Part::Revocations))?;
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority).map_err(|error| bad(Part::Authorities)(told(&error)))?;
        }
        Ok(Self { roots: Arc::new(roots), lists })
    }

    /// Returns a builder of verifiers for clients' certificates.
    fn clients(&self, provider: Arc<CryptoProvider>) -> ClientCertVerifierBuilder {
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.roots), provider);
        match &self.lists {
            // The whole chain is looked up, and a certificate whose authority has no list passes. `ServerVerifier::verify` does the
            // same.
            Some(lists) => clients.with_crls(lists.der.clone()).allow_unknown_revocation_status(),
            None => clients,
        }
    }
}

/// Returns the identity of the other end, from its certificates. The identity has to be of the same cluster as `own`.
///
/// # Errors
/// The reason why the certificates are refused, in words.
pub fn peer(shown: Option<&[CertificateDer<'_>]>, own: &Identity) -> Result<Identity, String> {
    let identity = identity(shown)?;
    if !identity.is_of_cluster(own) {
        return Err(format!(
            "the peer's certificate names {identity}, which does not belong to cluster `{}` of {}",
            own.cluster, own.domain
        ));
    }
    Ok(identity)
}

/// Returns the identity of the other end, for a caller that has no identity itself. The caller knows only the cluster's
/// name, so any trust domain of the authorities passes.
///
/// # Errors
/// The reason why the certificates are refused, in words.
pub fn peer_of(shown: Option<&[CertificateDer<'_>]>, cluster: &str) -> Result<Identity, String> {
    let identity = identity(shown)?;
    if identity.cluster != cluster {
        return Err(format!("the peer's certificate names {identity}, which does not belong to cluster `{cluster}`"));
    }
    Ok(identity)
}

fn identity(shown: Option<&[CertificateDer<'_>]>) -> Result<Identity, String> {
    let certificate = shown.and_then(<[_]>::first).ok_or("it shows no certificate")?;
    let CertificateFacts { identity, .. } =
        read(certificate).map_err(|problem| format!("its certificate: {problem}"))?;
    Ok(identity)
}

/// Returns the time, since 1970, at which the other end's certificate expires.
#[must_use]
pub fn expires(shown: Option<&[CertificateDer<'_>]>) -> Option<Duration> {
    read(shown?.first()?).ok().map(|named| named.expires)
}

/// The name and expiry in a client's certificate. Any authority that is trusted for clients may have signed the
/// certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The certificate's first URI, or else its first DNS name, or else its common name.
    pub name: String,
    /// The time, since 1970, at which the certificate expires.
    pub expires: Duration,
}

/// Reads the first of the certificates that a client has shown.
///
/// # Errors
/// The reason why the certificate names nobody, in words.
pub fn shown(certificates: &[CertificateDer<'_>]) -> Result<ClientCertificate, String> {
    /// The most bytes of a name, since the name travels with each call.
    const LONGEST: usize = 1024;
    let certificate = certificates.first().ok_or("it shows no certificate")?;
    let (_, certificate) = parse_x509_certificate(certificate).map_err(|error| error.to_string())?;
    let names = names(&certificate)?;
    let uri = names.iter().find_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    });
    let dns = || {
        names.iter().find_map(|name| match name {
            GeneralName::DNSName(name) => Some(*name),
            _ => None,
        })
    };
    // A common name that looks like a URI does not count: an authority may check URIs, and sign any common name.
    let common = || certificate.subject().iter_common_name().find_map(|name| name.as_str().ok());
    let common = || common().filter(|name| !name.contains([':', '/']));
    let name = uri.or_else(dns).or_else(common).filter(|name| !name.is_empty() && name.len() <= LONGEST);
    let name = name.ok_or("its certificate has no URI, DNS name or common name of 1 to 1024 bytes")?.to_owned();
    Ok(ClientCertificate { name, expires: since_1970(certificate.validity().not_after) })
}

/// The check of the certificates that clients show.
#[derive(Debug, Clone)]
pub struct Clients {
    /// The verifier for a listener's configuration.
    pub verifier: Arc<dyn ClientCertVerifier>,
    /// The time, since 1970, at which the lists of revoked certificates should be renewed; `None` without lists.
    pub lists_due: Option<Duration>,
}

impl Clients {
    /// Creates the check from texts in PEM. One of `authorities` has to have signed a client's certificate, and not revoked
    /// it. Clients without a certificate pass too, unless it is `required`.
    ///
    /// # Errors
    /// [`BadCredentials`] with the part.
    pub fn from_pem(
        authorities: &[u8],
        revocations: Option<&[u8]>,
        provider: Arc<CryptoProvider>,
        required: bool,
    ) -> Result<Self, BadCredentials> {
        let trusted = Authorities::from_pem(authorities, revocations)?;
        let clients = trusted.clients(provider);
        let clients = if required { clients } else { clients.allow_unauthenticated() };
        let bad = |error: VerifierBuilderError| BadCredentials { part: Part::Authorities, problem: error.to_string() };
        Ok(Self { verifier: clients.build().map_err(bad)?, lists_due: trusted.lists.map(|lists| lists.due) })
    }

    /// Returns whether a chain of certificates that was shown earlier would be accepted `now`, a time since 1970.
    #[must_use]
    pub fn believes(&self, shown: &[CertificateDer<'_>], now: Duration) -> bool {
        let [certificate, intermediates @ ..] = shown else { return false };
        self.verifier.verify_client_cert(certificate, intermediates, UnixTime::since_unix_epoch(now)).is_ok()
    }
}

/// Returns the alternative names of a certificate's subject.
fn names<'a>(certificate: &'a X509Certificate<'_>) -> Result<&'a [GeneralName<'a>], String> {
    let names = certificate.subject_alternative_name().map_err(|error| error.to_string())?;
    Ok(names.map(|extension| &extension.value.general_names[..]).unwrap_or_default())
}

pub(crate) fn since_1970(time: ASN1Time) -> Duration {
    Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or_default())
}

/// The identity in a certificate, and the certificate's validity.
struct CertificateFacts {
    identity: Identity,
    /// The start of the validity. Both times are since 1970.
    from: Duration,
    expires: Duration,
}

fn read(certificate: &CertificateDer<'_>) -> Result<CertificateFacts, String> {
    let (_, certificate) = parse_x509_certificate(certificate).map_err(|error| error.to_string())?;
    let names = names(&certificate)?;
    let uris = names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    });
    // X509-SVID.md, section 2: a certificate has exactly one URI.
    let [uri] = uris.collect::<Vec<_>>()[..] else {
        return Err("it names no URI that says whom it is for, or more than one".to_owned());
    };
    let identity = uri.parse::<Identity>().map_err(|error| error.to_string())?;
    let validity = certificate.validity();
    Ok(CertificateFacts { identity, from: since_1970(validity.not_before), expires: since_1970(validity.not_after) })
}

pub(crate) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    if found.is_empty() {
        return Err("there is no certificate in PEM".to_owned());
    }
    Ok(found)
}

/// Describes a TLS error to the person who has to fix it.
#[must_use]
pub fn told(error: &rustls::Error) -> String {
    use CertificateError as Bad;
    let rustls::Error::InvalidCertificate(problem) = error else { return error.to_string() };
    match problem {
        Bad::Expired | Bad::ExpiredContext { .. } => "it has expired".to_owned(),
        Bad::NotValidYet | Bad::NotValidYetContext { .. } => "it is not valid yet; are the clocks right?".to_owned(),
        Bad::UnknownIssuer => "none of the authorities that are trusted has signed it".to_owned(),
        Bad::Revoked => "it has been revoked".to_owned(),
        Bad::BadSignature => "its signature is not that of the authority it names".to_owned(),
        Bad::InvalidPurpose | Bad::InvalidPurposeContext { .. } => {
            "it is not for both ends of a connection (extended key usage: serverAuth and clientAuth)".to_owned()
        }
        _ => problem.to_string(),
    }
}

/// Describes a failed handshake, if the other end or its certificate is the cause.
#[must_use]
pub fn refused(error: &io::Error) -> Option<String> {
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        bad @ rustls::Error::InvalidCertificate(_) => Some(format!("its certificate: {}", told(bad))),
        rustls::Error::AlertReceived(alert) => Some(format!("it refuses the certificate that was shown ({alert:?})")),
        rustls::Error::InvalidMessage(_) => Some("it does not speak TLS".to_owned()),
        rustls::Error::NoCertificatesPresented => Some("it shows no certificate".to_owned()),
        _ => None,
    }
}

/// A verifier that accepts servers whose certificate an authority has signed and not revoked, whatever their name.
#[derive(Debug, Clone)]
struct ServerVerifier {
    trusted: Authorities,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let Authorities { roots, lists } = &self.trusted;
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all)?;
        match lists {
            Some(lists) => self.look_up(lists, certificate, intermediates, now),
            None => Ok(()),
        }
    }

    /// Checks that no certificate of a chain has been revoked. rustls checks this for clients, but not for a server whose
    /// name is not a host's.
    fn look_up(
        &self,
        lists: &Lists,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let other = |error: webpki::Error| CertificateError::Other(OtherError(Arc::new(error)));
        let certificate = EndEntityCert::try_from(certificate).map_err(other)?;
        let lists: Vec<_> = lists.parsed.iter().collect();
        let revoked = RevocationOptionsBuilder::new(&lists).ok();
        let revoked = revoked.map(|revoked| revoked.with_status_policy(UnknownStatusPolicy::Allow).build());
        let all = self.algorithms.all;
        let roots = &self.trusted.roots.roots;
        let usage = KeyUsage::server_auth();
        let looked = certificate.verify_for_usage(all, roots, intermediates, now, usage, revoked, None);
        looked.map(drop).map_err(|error| match error {
            webpki::Error::CertRevoked => CertificateError::Revoked.into(),
            error => other(error).into(),
        })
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
