//! A certificate authority for unit tests.

use std::{fs, path::PathBuf, time::Duration};

use outpost_proto::id::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SanType, SerialNumber,
};
use tempfile::TempDir;

use super::NodeTls;
use crate::{config::Settings, machine::clock};

pub(crate) struct TestCa {
    pub(crate) pem: String,
    issuer: Issuer<'static, KeyPair>,
    dir: TempDir,
}

impl TestCa {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, format!("{:x}", rand::random::<u64>()));
        params.subject_alt_names = vec![SanType::URI("spiffe://example.org".try_into().unwrap())];
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key), dir: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn write(&self, name: &str, content: &str) -> Option<PathBuf> {
        let path = self.dir.path().join(name);
        fs::write(&path, content).unwrap();
        Some(path)
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap()
    }

    /// Issues a certificate and key for a node, overwriting any existing files.
    pub(crate) fn issue(&self, node: &str, valid_for: Duration) -> [Option<PathBuf>; 2] {
        let mut params = CertificateParams::default();
        let uri = format!("spiffe://example.org/outpost/shop/node/{node}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.serial_number = Some(serial(node));
        let now = std::time::SystemTime::UNIX_EPOCH + Duration::from_millis(clock::wall().0);
        params.not_after = (now + valid_for).into();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        [self.write(&format!("{node}.pem"), &certificate), self.write(&format!("{node}.key"), &key.serialize_pem())]
    }

    /// Replaces the shared CRL with one that revokes exactly the given nodes.
    pub(crate) fn revoke(&self, nodes: &[&str], valid_for: Duration) {
        let now = std::time::SystemTime::UNIX_EPOCH + Duration::from_millis(clock::wall().0);
        let revoked = |node: &&str| RevokedCertParams {
            serial_number: serial(node),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: (now - Duration::from_secs(60)).into(),
            next_update: (now + valid_for).into(),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: nodes.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        self.write("crl.pem", &list.signed_by(&self.issuer).unwrap().pem().unwrap());
    }

    /// Returns credentials for a node that trusts this CA.
    pub(crate) fn trust(&self, node: &str) -> NodeTls {
        self.trust_for(node, Duration::from_secs(86_400))
    }

    /// Returns credentials for a node whose certificate is valid for `valid_for`.
    pub(crate) fn trust_for(&self, node: &str, valid_for: Duration) -> NodeTls {
        let mut settings = Settings::default();
        settings.node.name = NodeId::parse(node).unwrap();
        [settings.trust.certificate, settings.trust.key] = self.issue(node, valid_for);
        settings.trust.ca = self.write("ca.pem", &self.pem);
        settings.trust.crl = Some(self.dir.path().join("crl.pem")).filter(|lists| lists.exists());
        NodeTls::load(&settings, "shop", None).unwrap()
    }
}

/// Returns the serial number of a node's certificate.
fn serial(node: &str) -> SerialNumber {
    SerialNumber::from_slice(&blake3::hash(node.as_bytes()).as_bytes()[..16])
}

/// Reloads the node's credentials and asserts that the reload succeeded.
pub(crate) fn reload(trust: &NodeTls) {
    let watched_files = trust.watched_files().unwrap();
    for _poll in 0..2 {
        watched_files.reload();
    }
    assert_eq!(watched_files.fault(), None);
}
