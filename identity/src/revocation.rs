//! Lists of revoked certificates (RFC 5280, section 5).
//!
//! Each certificate that is shown is looked up, and so are the authorities in its chain. An authority without a list has
//! revoked nothing. A list that should have been renewed stays in force: see docs/security.md.
//!
//! rustls refuses every certificate of an authority whose list it can't check. So this file checks each list completely
//! before the list comes into force.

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

use crate::mutual::{certificates, since_1970};

/// Usable lists of revoked certificates, at most one for each authority.
#[derive(Debug, Clone)]
pub struct Lists {
    pub(crate) der: Vec<CertificateRevocationListDer<'static>>,
    pub(crate) parsed: Arc<[CertRevocationList<'static>]>,
    /// The time, since 1970, at which the first of the lists should have been renewed.
    pub due: Duration,
}

impl Lists {
    /// Parses lists in PEM. One of `authorities`, also in PEM, has to have signed each list.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn from_pem(lists: &[u8], authorities: &[u8]) -> Result<Self, String> {
        Self::signed_by(&certificates(authorities)?, lists)
    }

    pub(crate) fn signed_by(authorities: &[CertificateDer<'_>], pem: &[u8]) -> Result<Self, String> {
        let der = CertificateRevocationListDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
        let der = der.map_err(|error| format!("{error}; lists of revoked certificates in PEM are needed"))?;
        if der.is_empty() {
            return Err("there is no list of revoked certificates in PEM (`X509 CRL`)".to_owned());
        }
        // An authority that can't be parsed has signed none of the lists.
        let authorities: Vec<_> = authorities.iter().filter_map(|der| parse_x509_certificate(der).ok()).collect();
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        let mut parsed: Vec<CertRevocationList<'static>> = Vec::new();
        let mut due = Duration::MAX;
        for list in &der {
            let usable = OwnedCertRevocationList::from_der(list);
            let usable = CertRevocationList::from(usable.map_err(|error| format!("a list can't be used: {error}"))?);
            let (_, read) = parse_x509_crl(list).map_err(|error| format!("a list can't be read: {error}"))?;
            let issuer = read.issuer();
            if parsed.iter().any(|other| other.issuer() == usable.issuer()) {
                return Err(format!("there are two lists of {issuer}; one for each authority, the newer, is needed"));
            }
            let authorities = authorities.iter().map(|(_, authority)| authority);
            let signer = signer(&read, authorities).map_err(|problem| format!("the list of {issuer}: {problem}"))?;
            if !is_signed(list, signer, &algorithms) {
                return Err(format!("the list of {issuer}: its signature is not that of the authority it names"));
            }
            due = due.min(read.next_update().map_or(Duration::MAX, since_1970));
            parsed.push(usable);
        }
        Ok(Self { der, parsed: parsed.into(), due })
    }
}

/// Returns whether an authority has signed a certificate, both in PEM. The certificate's purpose and age do not matter.
///
/// # Errors
/// A text that holds no certificate.
pub fn has_signed(authority: &[u8], certificate: &[u8]) -> Result<bool, String> {
    let authority = certificates(authority)?.swap_remove(0);
    let certificate = certificates(certificate)?.swap_remove(0);
    let read = |der| parse_x509_certificate(der).map(|(_, read)| read).map_err(|error| error.to_string());
    let signer = read(&authority)?;
    let signed = read(&certificate)?;
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    Ok(signed.issuer().as_raw() == signer.subject().as_raw() && is_signed(&certificate, &signer, &algorithms))
}

/// Returns the authority that a list names.
fn signer<'a, 'b: 'a>(
    list: &CertificateRevocationList<'_>,
    authorities: impl Iterator<Item = &'a X509Certificate<'b>>,
) -> Result<&'a X509Certificate<'b>, String> {
    let mut named = authorities.filter(|authority| authority.subject().as_raw() == list.issuer().as_raw());
    let signer = named.next().ok_or("it is of none of the authorities that are trusted")?;
    // rustls would compare certificates of one authority with the other one's list, and refuse them.
    if named.any(|other| other.public_key().raw != signer.public_key().raw) {
        return Err("two authorities have this name and different keys, so it can't be told whose it is".to_owned());
    }
    let usage = signer.key_usage().map_err(|error| error.to_string())?;
    if usage.is_none_or(|usage| usage.value.crl_sign()) {
        Ok(signer)
    } else {
        Err("the authority's certificate is not for signing lists (key usage: cRLSign)".to_owned())
    }
}

/// Returns whether a list or a certificate has an authority's signature. rustls later checks each certificate in the same
/// way.
fn is_signed(der: &[u8], signer: &X509Certificate<'_>, algorithms: &WebPkiSupportedAlgorithms) -> bool {
    let check = || {
        // RFC 5280, sections 4.1 and 5.1: the signed bytes, the algorithm, the signature.
        let (_, whole) = element(der)?;
        let (rest, _) = element(whole.data)?;
        let signed = &whole.data[..whole.data.len() - rest.len()];
        let (rest, algorithm) = element(rest)?;
        let (_, signature) = element(rest)?;
        let signature = BitString::try_from(signature).ok()?;
        let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
        let key = RawPublicKeyEntity::try_from(&key).ok()?;
        let mut fitting = algorithms.all.iter().filter(|one| one.signature_alg_id().as_ref() == algorithm.data);
        Some(fitting.any(|one| key.verify_signature(*one, signed, signature.data.as_ref()).is_ok()))
    };
    check().unwrap_or_default()
}

/// Splits `der` into the bytes after its first element, and that element.
fn element(der: &[u8]) -> Option<(&[u8], Any<'_>)> {
    let read: ParseResult<'_, Any<'_>> = Any::from_der(der);
    read.ok()
}

#[cfg(test)]
mod tests;
