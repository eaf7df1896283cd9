use std::{sync::Arc, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    NameConstraints, date_time_ymd,
};
use rustls::{
    ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection, SupportedProtocolVersion,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::*;

/// A version 1 certificate for `db.example.org`, created with `openssl x509 -req`. rcgen only creates version 3.
const V1_CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIIBETCBuAIBATAKBggqhkjOPQQDAjAPMQ0wCwYDVQQDDARyb290MCAXDTI2MTIz
MDAyNTE1NVoYDzIxMjYxMjA2MDI1MTU1WjAZMRcwFQYDVQQDDA5kYi5leGFtcGxl
Lm9yZzBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABD/e0utNvB8GI2GLEDZRGuC8
XWq+s12HKyKWSZbZk1WX68wqA1RrWWvNPgmU1tEPFjU0pKpACRgO7By0JFXxIpMw
CgYIKoZIzj0EAwIDSAAwRQIgMZys8oUIHMlobcvxb1NxP8L0ALrxWDRJX8YNQ/F1
ZnECIQCOew+6VXh6mnoHZM3U92m5NsXMdNNSgV3uQcVgaPQXfA==
-----END CERTIFICATE-----
";
const V1_ROOT: &str = "\
-----BEGIN CERTIFICATE-----
MIIBdjCCARugAwIBAgIUR5axxMKA658Xsik2ILJoj4luNjUwCgYIKoZIzj0EAwIw
DzENMAsGA1UEAwwEcm9vdDAgFw0yNjEyMzAwMjUxNTVaGA8yMTI2MTIwNjAyNTE1
NVowDzENMAsGA1UEAwwEcm9vdDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABA1X
WG/FrxWwVvtoawz6zE8cyrEwIjrDW3EicL0qIDdB2eODWU0oYClxD9xj4XnQ1+7l
EBfH6odanW2DZJ5s1BKjUzBRMB0GA1UdDgQWBBR5vUCBD1pMJi7NAyNRzbuop6fO
rDAfBgNVHSMEGDAWgBR5vUCBD1pMJi7NAyNRzbuop6fOrDAPBgNVHRMBAf8EBTAD
AQH/MAoGCCqGSM49BAMCA0kAMEYCIQDLPj9lDwt2lWY1pM0xEInGhU0T7F3QVBz6
dW8TJGwm+wIhAOFTqXtOWZ5nqT3dSS9Nnl4fuXlN918bKxIMIFaNxl3V
-----END CERTIFICATE-----
";

/// A time in 2033.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));
const UNKNOWN_ISSUER: Result<(), Error> = Err(Error::InvalidCertificate(CertificateError::UnknownIssuer));

type Der = CertificateDer<'static>;

fn params(common_name: &str, alternative_names: &[&str]) -> CertificateParams {
    let names: Vec<String> = alternative_names.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn ca(common_name: &str) -> CertificateParams {
    let mut params = params(common_name, &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn self_signed(params: &CertificateParams) -> Der {
    params.self_signed(&KeyPair::generate().unwrap()).unwrap().into()
}

/// Returns a chain that starts with the server's certificate, given its parameters in the opposite order.
fn chain(root_first: &[CertificateParams]) -> Vec<Der> {
    let mut chain = Vec::new();
    let mut issuer = None;
    for params in root_first {
        let key = KeyPair::generate().unwrap();
        let certificate = match &issuer {
            Some(issuer) => params.signed_by(&key, issuer),
            None => params.self_signed(&key),
        };
        chain.insert(0, certificate.unwrap().into());
        issuer = Some(Issuer::new(params.clone(), key));
    }
    chain
}

fn verify(chain: &[Der], root: &Der, host: &str) -> Result<(), Error> {
    let verifier = PostgresVerifier::new(Verification::Full, vec![root.clone()]);
    verifier.verify_server_cert(&chain[0], &chain[1..], &host.try_into().unwrap(), &[], NOW).map(drop)
}

#[test]
fn self_signed_certificate_must_be_identical_to_a_root() {
    let own = [self_signed(&ca("db"))];
    assert_eq!(verify(&own, &own[0], "db"), Ok(()));
    assert!(verify(&own, &own[0], "other").is_err());
    assert_eq!(verify(&own, &self_signed(&ca("db")), "db"), UNKNOWN_ISSUER);
}

#[test]
fn self_signed_certificate_must_be_current_and_meant_for_servers() {
    let mut expired = ca("db");
    expired.not_after = date_time_ymd(2030, 1, 1);
    let mut early = ca("db");
    early.not_before = date_time_ymd(2040, 1, 1);
    let mut client = ca("db");
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    for (params, error) in [
        (expired, CertificateError::Expired),
        (early, CertificateError::NotValidYet),
        (client, CertificateError::InvalidPurpose),
    ] {
        let own = [self_signed(&params)];
        assert_eq!(verify(&own, &own[0], "db"), Err(error.into()));
    }
}

#[test]
fn common_name_only_counts_without_alternative_names_of_the_same_type() {
    for (common_name, alternative_names, host, is_valid) in [
        ("DB.example.org", &[][..], "db.example.org", true),
        ("db.example.org", &["10.0.0.1"], "db.example.org", true),
        ("db.example.org", &["other.example.org"], "db.example.org", false),
        ("*.example.org", &[], "db.example.org", true),
        ("*.example.org", &[], "a.db.example.org", false),
        ("*.example.org", &[], "example.org", false),
        ("10.0.0.1", &["db"], "10.0.0.1", true),
        ("10.0.0.1", &["10.0.0.2"], "10.0.0.1", false),
        ("*.0.0.1", &[], "10.0.0.1", false),
    ] {
        let chain = chain(&[ca("root"), params(common_name, alternative_names)]);
        assert_eq!(verify(&chain, &chain[1], host).is_ok(), is_valid, "{common_name} {alternative_names:?} {host}");
    }
}

#[test]
fn common_name_does_not_bypass_name_constraints() {
    let mut constrained = ca("constrained");
    let permitted_subtrees = vec![GeneralSubtree::DnsName("example.org".to_owned())];
    constrained.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    for mut issuers in [vec![constrained.clone()], vec![ca("root"), constrained]] {
        issuers.push(params("db.example.com", &[]));
        let mut chain = chain(&issuers);
        let root = chain.pop().unwrap();
        assert!(verify(&chain, &root, "db.example.com").is_err());
    }
}

#[test]
fn version_1_certificate_must_be_signed_by_a_root() {
    let chain = [Der::from_pem_slice(V1_CERTIFICATE.as_bytes()).unwrap()];
    let root = Der::from_pem_slice(V1_ROOT.as_bytes()).unwrap();
    assert_eq!(verify(&chain, &root, "db.example.org"), Ok(()));
    assert!(verify(&chain, &root, "db.example.com").is_err());
    assert_eq!(verify(&chain, &self_signed(&ca("root")), "db.example.org"), UNKNOWN_ISSUER);

    let mut forged = chain[0].to_vec();
    let name = forged.windows(3).position(|bytes| bytes == b"org").unwrap();
    forged[name..name + 3].copy_from_slice(b"com");
    assert_eq!(verify(&[forged.into()], &root, "db.example.com"), UNKNOWN_ISSUER);
}

/// Performs a handshake with a server that presents `certificate` and signs with `key`.
fn handshake(certificate: &Der, key: &KeyPair, version: &'static SupportedProtocolVersion) -> Result<(), Error> {
    let provider = crate::crypto::provider();
    let key = provider.key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[version])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate.clone()], key))));
    let client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PostgresVerifier::new(Verification::None, Vec::new())))
        .with_no_client_auth();
    let mut sender = Connection::from(ClientConnection::new(Arc::new(client), "db".try_into().unwrap())?);
    let mut receiver = Connection::from(ServerConnection::new(Arc::new(server))?);
    while sender.is_handshaking() || receiver.is_handshaking() {
        let mut bytes = Vec::new();
        sender.write_tls(&mut bytes).unwrap();
        receiver.read_tls(&mut &bytes[..]).unwrap();
        receiver.process_new_packets()?;
        std::mem::swap(&mut sender, &mut receiver);
    }
    Ok(())
}

#[test]
fn server_must_have_the_private_key_even_if_its_certificate_is_not_verified() {
    let key = KeyPair::generate().unwrap();
    let version_3: Der = ca("db").self_signed(&key).unwrap().into();
    // Replacing the key invalidates the issuer's signature, which is not checked here.
    let original = Der::from_pem_slice(V1_CERTIFICATE.as_bytes()).unwrap();
    let old_key = parse(&original).unwrap().tbs_certificate.subject_pki.raw;
    let start = original.windows(old_key.len()).position(|bytes| bytes == old_key).unwrap();
    let mut version_1 = original.to_vec();
    version_1[start..start + old_key.len()].copy_from_slice(parse(&version_3).unwrap().public_key().raw);

    for certificate in [version_1.into(), version_3] {
        for version in rustls::ALL_VERSIONS {
            assert_eq!(handshake(&certificate, &key, version), Ok(()));
            let stolen = handshake(&certificate, &KeyPair::generate().unwrap(), version);
            assert_eq!(stolen, Err(CertificateError::BadSignature.into()));
        }
    }
}
