//! A certificate authority for unit tests.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::{fs, path::PathBuf, time::Duration};

use outpost_core::{config::Settings, machine::clock};
use outpost_proto::id::NodeId;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType};
use tempfile::TempDir;

use crate::NodeTls;

pub struct TestCa {
    pub pem: String,
    issuer: Issuer<'static, KeyPair>,
    dir: TempDir,
}

impl TestCa {
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, format!("{:x}", rand::random::<u64>()));
        params.subject_alt_names = vec![SanType::URI("spiffe://example.org".try_into().unwrap())];
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key), dir: tempfile::tempdir().unwrap() }
    }

    pub fn write(&self, name: &str, content: &str) -> Option<PathBuf> {
        let path = self.dir.path().join(name);
        fs::write(&path, content).unwrap();
        Some(path)
    }

    /// Issues a certificate and key for a node, overwriting any existing files.
    pub fn issue(&self, node: &str, valid_for: Duration) -> [Option<PathBuf>; 2] {
        let mut params = CertificateParams::default();
        let uri = format!("spiffe://example.org/outpost/shop/node/{node}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let now = std::time::SystemTime::UNIX_EPOCH + Duration::from_millis(clock::wall().0);
        params.not_after = (now + valid_for).into();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        [self.write(&format!("{node}.pem"), &certificate), self.write(&format!("{node}.key"), &key.serialize_pem())]
    }

    /// Returns credentials for a node that trusts this CA.
    pub fn trust(&self, node: &str) -> NodeTls {
        self.trust_for(node, Duration::from_secs(86_400))
    }

    /// Returns credentials for a node whose certificate is valid for `valid_for`.
    pub fn trust_for(&self, node: &str, valid_for: Duration) -> NodeTls {
        let mut settings = Settings::default();
        settings.node.name = NodeId::parse(node).unwrap();
        [settings.trust.certificate, settings.trust.key] = self.issue(node, valid_for);
        settings.trust.ca = self.write("ca.pem", &self.pem);
        NodeTls::load(&settings, "shop", None).unwrap()
    }
}

/// Reloads the node's credentials and asserts that the reload succeeded.
pub fn reload(trust: &NodeTls) {
    let watched_files = trust.watched_files().unwrap();
    for _poll in 0..2 {
        watched_files.reload();
    }
    assert_eq!(watched_files.fault(), None);
}
