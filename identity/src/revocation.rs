//! Certificate revocation lists (CRLs), as defined in RFC 5280, section 5.
//!
//! Revocation is checked for every certificate in a presented chain, including intermediate CAs. A CA without a CRL is
//! assumed not to have revoked anything. A CRL is still enforced after its `nextUpdate` time has passed (see
//! docs/security.md).
//!
//! If rustls fails to verify a CRL, it rejects every certificate issued by that CA. To prevent a bad file from causing
//! an outage, this module fully validates each CRL before it is put into use.

use std::{sync::Arc, time::Duration};

use rustls::{
    crypto::{WebPkiSupportedAlgorithms, aws_lc_rs},
    pki_types::{CertificateDer, CertificateRevocationListDer, SubjectPublicKeyInfoDer, pem::PemObject as _},
};
use webpki::{CertRevocationList, OwnedCertRevocationList, RawPublicKeyEntity};
use x509_parser::{
    asn1_rs::{Any, BitString, FromDer as _, ParseResult},
    certificate::X509Certificate,
    parse_x509_certificate, parse_x509_crl,
    revocation_list::CertificateRevocationList,
};

use crate::mutual::{certificates, unix_time};

/// A set of validated CRLs, with at most one per CA.
#[derive(Debug, Clone)]
pub struct RevocationLists {
    pub(crate) der: Vec<CertificateRevocationListDer<'static>>,
    pub(crate) parsed: Arc<[CertRevocationList<'static>]>,
    /// Earliest `nextUpdate` time among the CRLs, relative to the Unix epoch.
    pub due: Duration,
}

impl RevocationLists {
    /// Parses PEM-encoded CRLs and verifies that each one was signed by a CA in the PEM bundle `authorities`.
    ///
    /// # Errors
    /// Returns an error message if a CRL is malformed, has an invalid signature, or has the same issuer as another CRL.
    pub fn from_pem(crls: &[u8], authorities: &[u8]) -> Result<Self, String> {
        Self::signed_by(&certificates(authorities)?, crls)
    }

    pub(crate) fn signed_by(authorities: &[CertificateDer<'_>], pem: &[u8]) -> Result<Self, String> {
        let der = CertificateRevocationListDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
        let der = der.map_err(|error| format!("expected PEM-encoded CRLs: {error}"))?;
        if der.is_empty() {
            return Err("no CRL found; expected an `X509 CRL` PEM block".to_owned());
        }
        // Skip CA certificates that fail to parse. Any CRL issued by one of them is rejected as untrusted below.
        let authorities: Vec<_> = authorities.iter().filter_map(|der| parse_x509_certificate(der).ok()).collect();
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        let mut parsed: Vec<CertRevocationList<'static>> = Vec::new();
        let mut due = Duration::MAX;
        for list in &der {
            // Each CRL is parsed twice: by webpki, which enforces it during handshakes, and by x509-parser, which
            // exposes the issuer name and `nextUpdate` time.
            let usable = OwnedCertRevocationList::from_der(list);
            let usable = CertRevocationList::from(usable.map_err(|error| format!("invalid CRL: {error}"))?);
            let (_, read) = parse_x509_crl(list).map_err(|error| format!("failed to parse CRL: {error}"))?;
            let issuer = read.issuer();
            if parsed.iter().any(|other| other.issuer() == usable.issuer()) {
                return Err(format!("found two CRLs issued by {issuer}; keep only the newer one"));
            }
            let authorities = authorities.iter().map(|(_, authority)| authority);
            let signer =
                signer(&read, authorities).map_err(|problem| format!("invalid CRL from {issuer}: {problem}"))?;
            if !is_signed(list, signer, &algorithms) {
                return Err(format!("invalid CRL from {issuer}: signature does not match the issuing CA"));
            }
            due = due.min(read.next_update().map_or(Duration::MAX, unix_time));
            parsed.push(usable);
        }
        Ok(Self { der, parsed: parsed.into(), due })
    }
}

/// Returns `true` if `certificate` was signed by the CA `authority`. Both must be PEM-encoded. Key usage and validity
/// period are not checked.
///
/// # Errors
/// Returns an error message if either input does not contain a valid certificate.
pub fn has_signed(authority: &[u8], certificate: &[u8]) -> Result<bool, String> {
    let authority = certificates(authority)?.swap_remove(0);
    let certificate = certificates(certificate)?.swap_remove(0);
    let read = |der| parse_x509_certificate(der).map(|(_, read)| read).map_err(|error| error.to_string());
    let signer = read(&authority)?;
    let signed = read(&certificate)?;
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    Ok(signed.issuer().as_raw() == signer.subject().as_raw() && is_signed(&certificate, &signer, &algorithms))
}

/// Finds the CA that matches the CRL's issuer name, and checks that it is allowed to sign CRLs.
fn signer<'a, 'b: 'a>(
    list: &CertificateRevocationList<'_>,
    authorities: impl Iterator<Item = &'a X509Certificate<'b>>,
) -> Result<&'a X509Certificate<'b>, String> {
    let mut named = authorities.filter(|authority| authority.subject().as_raw() == list.issuer().as_raw());
    let signer = named.next().ok_or("issuer is not a trusted CA")?;
    // If two CAs share a name, rustls would check one CA's certificates against the other's CRL and reject them.
    if named.any(|other| other.public_key().raw != signer.public_key().raw) {
        return Err("issuer is ambiguous because two CAs have the same name but different keys".to_owned());
    }
    let usage = signer.key_usage().map_err(|error| error.to_string())?;
    // A certificate without the key usage extension is not restricted to any particular usage.
    if usage.is_none_or(|usage| usage.value.crl_sign()) {
        Ok(signer)
    } else {
        Err("CA certificate is missing the cRLSign key usage".to_owned())
    }
}

/// Returns `true` if a DER-encoded CRL or certificate was signed by `signer`. This uses the same algorithms that rustls
/// uses during the handshake.
fn is_signed(der: &[u8], signer: &X509Certificate<'_>, algorithms: &WebPkiSupportedAlgorithms) -> bool {
    let check = || {
        // Certificates and CRLs are both a sequence of the signed data, the signature algorithm and the signature (RFC
        // 5280, sections 4.1 and 5.1).
        let (_, whole) = element(der)?;
        let (rest, _) = element(whole.data)?;
        // The signature covers the first element in its encoded form, including its tag and length.
        let signed = &whole.data[..whole.data.len() - rest.len()];
        let (rest, algorithm) = element(rest)?;
        let (_, signature) = element(rest)?;
        let signature = BitString::try_from(signature).ok()?;
        let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
        let key = RawPublicKeyEntity::try_from(&key).ok()?;
        // Several algorithms can share an identifier, such as ECDSA on different curves, so try each of them.
        let mut candidates = algorithms.all.iter().filter(|one| one.signature_alg_id().as_ref() == algorithm.data);
        Some(candidates.any(|one| key.verify_signature(*one, signed, signature.data.as_ref()).is_ok()))
    };
    check().unwrap_or_default()
}

/// Parses the first ASN.1 element of `der`, returning the remaining input and the element.
fn element(der: &[u8]) -> Option<(&[u8], Any<'_>)> {
    let read: ParseResult<'_, Any<'_>> = Any::from_der(der);
    read.ok()
}

#[cfg(test)]
mod tests;
