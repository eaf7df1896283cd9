//! Verifies the certificates of PostgreSQL servers by the rules of libpq.
//!
//! libpq accepts three kinds of certificates that the Web PKI does not, and the commands in the PostgreSQL manual
//! create all of them:
//!
//! - A self-signed CA certificate that also serves as the server's certificate. It is accepted if it is identical to
//!   one of the roots.
//! - An X.509 version 1 certificate. It is accepted if one of the roots has signed it directly.
//! - A certificate that has the host name in its common name instead of a subject alternative name.
//!
//! Everything else is left to rustls. The server always has to prove that it has the certificate's private key, even if
//! the certificate is not verified, because SCRAM channel binding relies on that.

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime},
    server::ParsedCertificate,
};
use webpki::RawPublicKeyEntity;
use x509_parser::{
    asn1_rs::Any,
    oid_registry::OID_X509_EXT_NAME_CONSTRAINTS,
    prelude::{FromDer as _, GeneralName, X509Certificate, X509Version},
};

/// The checks that a server's certificate has to pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    /// Any certificate is accepted, as with `sslmode=require`.
    None,
    /// The certificate must lead to one of the roots, as with `sslmode=verify-ca`.
    Issuer,
    /// The certificate must also match the host name, as with `sslmode=verify-full`.
    Full,
}

/// A certificate verifier for connections to PostgreSQL.
#[derive(Debug)]
pub struct PostgresVerifier {
    verification: Verification,
    roots: Vec<CertificateDer<'static>>,
    anchors: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PostgresVerifier {
    /// Creates a verifier that trusts `roots`. Roots that cannot be parsed are ignored.
    #[must_use]
    pub fn new(verification: Verification, roots: Vec<CertificateDer<'static>>) -> Self {
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(roots.iter().cloned());
        let algorithms = crate::crypto::provider().signature_verification_algorithms;
        Self { verification, roots, anchors, algorithms }
    }

    fn verify_issuer(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = parse(der)?;
        if self.roots.iter().any(|root| root == der) {
            return verify_period_and_purpose(&certificate, now);
        }
        if certificate.version() == X509Version::V1 {
            self.verify_signed_by_root(&certificate)?;
            return verify_period_and_purpose(&certificate, now);
        }
        let parsed = ParsedCertificate::try_from(der)?;
        let result =
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.anchors, intermediates, now, self.algorithms.all);
        // rustls would complain that a self-signed certificate is a CA, although the remedy is to add it to the roots.
        if result.is_err() && certificate.subject() == certificate.issuer() {
            return Err(CertificateError::UnknownIssuer.into());
        }
        result
    }

    fn verify_signed_by_root(&self, certificate: &X509Certificate<'_>) -> Result<(), Error> {
        let signed = certificate.tbs_certificate.as_ref();
        let algorithm_id = signature_algorithm_id(certificate).ok_or(CertificateError::BadEncoding)?;
        let mut algorithms = self.algorithms.all.to_vec();
        algorithms.retain(|algorithm| algorithm.signature_alg_id().as_ref() == algorithm_id);
        for root in &self.roots {
            let Ok(root) = parse(root) else { continue };
            // We don't evaluate name constraints, so a root that has any cannot vouch for this certificate.
            let is_issuer = root.subject().as_raw() == certificate.issuer().as_raw() && !has_name_constraints(&root);
            if is_issuer && is_signed_by(&root, &algorithms, signed, &certificate.signature_value.data) {
                return Ok(());
            }
        }
        Err(CertificateError::UnknownIssuer.into())
    }

    fn verify_name(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> Result<(), Error> {
        let Err(error) = ParsedCertificate::try_from(der).and_then(|parsed| verify_server_name(&parsed, host)) else {
            return Ok(());
        };
        let presented = legacy_names(&parse(der)?, host)?;
        // rustls only applies name constraints to alternative names, so the common name would be a way around them.
        if presented.is_empty() || self.may_be_constrained(intermediates) {
            return Err(error);
        }
        if presented.iter().any(|name| matches_host(name, host)) {
            return Ok(());
        }
        Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into())
    }

    /// Returns `true` if any CA that could be part of the chain has name constraints.
    fn may_be_constrained(&self, intermediates: &[CertificateDer<'_>]) -> bool {
        self.anchors.roots.iter().any(|anchor| anchor.name_constraints.is_some())
            || intermediates.iter().any(|der| parse(der).map_or(true, |issuer| has_name_constraints(&issuer)))
    }
}

impl ServerCertVerifier for PostgresVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.verification != Verification::None {
            self.verify_issuer(end_entity, intermediates, now)?;
        }
        if self.verification == Verification::Full {
            self.verify_name(end_entity, intermediates, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der)?;
        if certificate.version() != X509Version::V1 {
            return crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
        }
        for (scheme, algorithms) in self.algorithms.mapping {
            if *scheme == signed.scheme && is_signed_by(&certificate, algorithms, message, signed.signature()) {
                return Ok(HandshakeSignatureValid::assertion());
            }
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der)?;
        if certificate.version() != X509Version::V1 {
            return crypto::verify_tls13_signature(message, der, signed, &self.algorithms);
        }
        let key = SubjectPublicKeyInfoDer::from(certificate.public_key().raw);
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

/// Returns the certificate's `signatureAlgorithm` field, in the encoding that rustls uses to identify algorithms.
fn signature_algorithm_id<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    let (_, fields) = Any::from_der(certificate.as_raw()).ok()?;
    let (after_body, _) = Any::from_der(fields.data).ok()?;
    let (_, algorithm) = Any::from_der(after_body).ok()?;
    Some(algorithm.data)
}

fn is_signed_by(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

fn has_name_constraints(certificate: &X509Certificate<'_>) -> bool {
    certificate.extensions().iter().any(|extension| extension.oid == OID_X509_EXT_NAME_CONSTRAINTS)
}

fn verify_period_and_purpose(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let now = now.as_secs().cast_signed();
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    let usage = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if usage.is_some_and(|usage| !usage.value.server_auth) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    Ok(())
}

/// Returns the names that libpq compares with `host`, but rustls does not.
///
/// The common name only counts if the certificate has no alternative name of the host's type. An IP address may also be
/// listed as a DNS name.
fn legacy_names(certificate: &X509Certificate<'_>, host: &ServerName<'_>) -> Result<Vec<String>, CertificateError> {
    let is_address = matches!(host, ServerName::IpAddress(_));
    let extension = certificate.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)?;
    let mut names = Vec::new();
    let mut uses_common_name = true;
    for name in extension.iter().flat_map(|extension| &extension.value.general_names) {
        match name {
            GeneralName::DNSName(name) if is_address => names.push((*name).to_owned()),
            GeneralName::IPAddress(_) if is_address => uses_common_name = false,
            GeneralName::DNSName(_) | GeneralName::Invalid(..) => uses_common_name = false,
            _ => {}
        }
    }
    let common_name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    if uses_common_name && let Some(name) = common_name {
        names.push(name.to_owned());
    }
    Ok(names)
}

/// Returns `true` if a name from a certificate matches `host`. A leading `*` matches exactly one DNS label.
fn matches_host(name: &str, host: &ServerName<'_>) -> bool {
    if let (Some(domain), ServerName::DnsName(host)) = (name.strip_prefix("*."), host) {
        return host.as_ref().split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain));
    }
    name.eq_ignore_ascii_case(&host.to_str())
}

#[cfg(test)]
mod tests;
