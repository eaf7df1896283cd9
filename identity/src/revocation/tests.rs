use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};
use rustls::{
    client::danger::ServerCertVerifier as _,
    pki_types::{ServerName, UnixTime},
};

use super::*;
use crate::mutual::{ClientVerifier, Credentials, CredentialsError, CredentialsPart};

/// An arbitrary fixed time in 2026.
const NOW: Duration = Duration::from_secs(1_780_000_000);

struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new(name: &str, usages: &[KeyUsagePurpose]) -> Self {
        let mut params = params(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = usages.to_vec();
        let key = KeyPair::generate().unwrap();
        Self { pem: params.self_signed(&key).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    fn named(name: &str) -> Self {
        Self::new(name, &[KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign])
    }

    /// Issues a certificate with the given serial number and returns it along with its private key.
    fn issue(&self, number: u64) -> [String; 2] {
        let mut params = params("a");
        let uri = format!("spiffe://example.org/outpost/shop/node/n{number}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.serial_number = Some(SerialNumber::from(number));
        let key = KeyPair::generate().unwrap();
        [params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem()]
    }

    /// Creates an intermediate CA with the given serial number, signed by this CA.
    fn intermediate(&self, number: u64) -> Self {
        let mut params = params("below");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.serial_number = Some(SerialNumber::from(number));
        let key = KeyPair::generate().unwrap();
        Self { pem: params.signed_by(&key, &self.issuer).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    fn list_until(&self, numbers: &[u64], year: i32) -> String {
        let revoked = |number: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*number),
            revocation_time: date_time_ymd(2026, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2025, 1, 1),
            next_update: date_time_ymd(year, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: numbers.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap().pem().unwrap()
    }

    fn list(&self, numbers: &[u64]) -> String {
        self.list_until(numbers, 2100)
    }
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn der(pem: &str) -> Vec<CertificateDer<'static>> {
    certificates(pem.as_bytes()).unwrap()
}

fn credentials(
    pair: &[String; 2],
    authorities: &str,
    crls: impl Into<Option<String>>,
) -> Result<Credentials, CredentialsError> {
    let crls = crls.into();
    let texts = [pair[0].as_bytes(), pair[1].as_bytes(), authorities.as_bytes()];
    let [certificate, key, authorities] = texts;
    Credentials::with_revocations(certificate, key, authorities, crls.as_ref().map(String::as_bytes), NOW)
}

/// Returns `true` if the chain is accepted, asserting that the client-side and server-side verifiers agree.
fn is_accepted(by: &Credentials, authorities: &str, crls: &str, presented: &str) -> bool {
    let presented = der(presented);
    let provider = Arc::new(aws_lc_rs::default_provider());
    let clients = ClientVerifier::from_pem(authorities.as_bytes(), Some(crls.as_bytes()), provider, true).unwrap();
    let accepts = clients.accepts_chain(&presented, NOW);
    assert_eq!(by.accepts_chain(&presented, NOW), accepts);
    let at = UnixTime::since_unix_epoch(NOW);
    let name = ServerName::try_from("any.example").unwrap();
    assert_eq!(by.verifier().verify_server_cert(&presented[0], &presented[1..], &name, &[], at).is_ok(), accepts);
    accepts
}

#[test]
fn only_revoked_certificates_are_rejected_by_both_verifiers() {
    let authority = Authority::named("one");
    let [first, second, third] = [1, 2, 300].map(|number| authority.issue(number));
    for (revoked, expected) in [(&[][..], [true, true]), (&[2][..], [false, true]), (&[300, 2][..], [false, false])] {
        let crls = authority.list(revoked);
        let own = credentials(&first, &authority.pem, crls.clone()).unwrap();
        let found = [&second, &third].map(|presented| is_accepted(&own, &authority.pem, &crls, &presented[0]));
        assert_eq!(found, expected, "{revoked:?}");
    }
    let own = credentials(&second, &authority.pem, authority.list(&[2])).unwrap_err();
    assert_eq!((own.part, own.problem.as_str()), (CredentialsPart::Certificate, "certificate has been revoked"));
}

#[test]
fn ca_without_crl_revokes_nothing() {
    let one = Authority::named("one");
    let two = Authority::named("two");
    let both = format!("{}{}", one.pem, two.pem);
    let crls = one.list(&[7]);
    let own = credentials(&one.issue(1), &both, crls.clone()).unwrap();
    assert!(is_accepted(&own, &both, &crls, &two.issue(7)[0]), "serial number was revoked by a different CA");
    let crls = crls + &two.list(&[7]);
    let own = credentials(&one.issue(1), &both, crls.clone()).unwrap();
    assert!(!is_accepted(&own, &both, &crls, &two.issue(7)[0]));
    assert!(!is_accepted(&own, &both, &crls, &one.issue(7)[0]));
}

/// Revocation is checked for the whole chain, not just the leaf certificate.
#[test]
fn revoking_intermediate_ca_revokes_its_chain() {
    let root = Authority::named("one");
    let intermediate = root.intermediate(8);
    let other = root.intermediate(9);
    let chain = |of: &Authority| of.issue(1)[0].clone() + &of.pem;
    let crls = root.list(&[8]);
    let own = credentials(&root.issue(1), &root.pem, crls.clone()).unwrap();
    assert!(!is_accepted(&own, &root.pem, &crls, &chain(&intermediate)));
    assert!(is_accepted(&own, &root.pem, &crls, &chain(&other)));
}

#[test]
fn stale_crl_is_still_enforced() {
    let authority = Authority::named("one");
    let crls = authority.list_until(&[2], 2026);
    let own = credentials(&authority.issue(1), &authority.pem, crls.clone()).unwrap();
    assert!(own.crl_next_update().unwrap() < NOW);
    assert!(!is_accepted(&own, &authority.pem, &crls, &authority.issue(2)[0]));
    assert!(is_accepted(&own, &authority.pem, &crls, &authority.issue(3)[0]));
    let none = credentials(&authority.issue(1), &authority.pem, None::<String>).unwrap();
    assert_eq!(none.crl_next_update(), None);
}

/// Loading an invalid CRL would cause rustls to reject every certificate issued by its CA.
#[test]
fn invalid_crls_are_rejected_with_reason() {
    let authority = Authority::named("one");
    let own = authority.issue(1);
    let untrusted = Authority::named("two");
    let twin = Authority::named("one");
    let weak = Authority::new("weak", &[KeyUsagePurpose::KeyCertSign]);
    // This CRL has a valid signature, but the CA certificate lacks the cRLSign key usage.
    let of_weak = Authority { pem: String::new(), issuer: unrestricted(&weak) }.list(&[1]);
    let list = authority.list(&[2]);
    let changed = {
        let mut der = CertificateRevocationListDer::from_pem_slice(list.as_bytes()).unwrap().to_vec();
        let last = der.len() - 1;
        der[last] ^= 1;
        armored(&der)
    };
    let truncated = list[..list.len() / 2].to_owned();
    let both = |other: &str| format!("{}{other}", authority.pem);
    for (authorities, crls, part) in [
        (authority.pem.clone(), String::new(), "no CRL found"),
        (authority.pem.clone(), "garbage".to_owned(), "no CRL found"),
        (authority.pem.clone(), authority.pem.clone(), "no CRL found"),
        (authority.pem.clone(), truncated, "expected PEM-encoded CRLs"),
        (authority.pem.clone(), armored(b"garbage"), "invalid CRL:"),
        (authority.pem.clone(), armored(&[]), "invalid CRL:"),
        (authority.pem.clone(), changed, "CN=one: signature does not match"),
        (authority.pem.clone(), untrusted.list(&[2]), "CN=two: issuer is not a trusted CA"),
        (authority.pem.clone(), format!("{list}{}", untrusted.list(&[])), "CN=two: issuer is not a trusted CA"),
        (authority.pem.clone(), twin.list(&[2]), "CN=one: signature does not match"),
        (authority.pem.clone(), list.clone() + &list, "two CRLs issued by CN=one"),
        (both(&twin.pem), list.clone(), "two CAs have the same name"),
        (both(&weak.pem), of_weak, "cRLSign"),
    ] {
        let bad = credentials(&own, &authorities, crls).unwrap_err();
        assert_eq!(bad.part, CredentialsPart::Revocations, "{bad}");
        assert!(bad.problem.contains(part), "expected `{part}` in `{bad}`");
    }
    // Listing the same CA twice does not make the issuer ambiguous.
    credentials(&own, &both(&authority.pem), list).unwrap();
}

fn unrestricted(authority: &Authority) -> Issuer<'static, KeyPair> {
    let key = KeyPair::from_pem(&authority.issuer.key().serialize_pem()).unwrap();
    Issuer::new(params("weak"), key)
}

fn armored(der: &[u8]) -> String {
    let body = data_encoding::BASE64.encode(der);
    let lines: Vec<&str> = body.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).unwrap()).collect();
    format!("-----BEGIN X509 CRL-----\n{}\n-----END X509 CRL-----\n", lines.join("\n"))
}
