//! A test certificate authority that signs any certificate.

use std::{
    fs,
    io::Write as _,
    net::SocketAddr,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use hyper_util::rt::TokioIo;
use outpost_credentials::{
    Role, crypto,
    mutual::{self, Credentials},
    secret::ClusterSecret,
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType,
};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
    },
};
use tonic::transport::{Channel, Endpoint, Identity};

use crate::wall_clock_us;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The cluster secret of test clusters.
pub const SECRET: &str = "5f0c9a7e41d2b8366e1a90c4f7d35b28";
/// A secret to rotate to, or that belongs to another cluster.
pub const OTHER_SECRET: &str = "c81e4b07d9a3f6520b7e8d14a6c9f350";

/// A certificate authority. Its files are deleted when it is dropped.
#[derive(Debug)]
pub struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
    dir: TempDir,
}

/// Paths to a certificate and its private key.
#[derive(Debug, Clone)]
pub struct Files {
    /// The certificate.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl Files {
    /// Parses the optional certificate and key arguments passed by
    /// [`Process::serving`](crate::measure::Process::serving).
    #[must_use]
    pub fn from_words(mut words: impl Iterator<Item = String>) -> Option<Self> {
        let (certificate, key) = words.next().zip(words.next())?;
        Some(Self { certificate: certificate.into(), key: key.into() })
    }

    /// Returns the identity for a stock tonic server.
    ///
    /// # Panics
    /// Panics if the files cannot be read.
    #[must_use]
    pub fn identity(&self) -> Identity {
        let [certificate, key] =
            [&self.certificate, &self.key].map(|path| fs::read(path).expect("failed to open file"));
        Identity::from_pem(certificate, key)
    }

    /// Returns a TLS server configuration that presents this certificate and does not request client certificates.
    ///
    /// # Panics
    /// Panics if the files cannot be read or the key does not match the certificate.
    #[must_use]
    pub fn server(&self) -> Arc<ServerConfig> {
        let chain = CertificateDer::from_pem_file(&self.certificate).expect("certificate should be valid");
        let key = PrivateKeyDer::from_pem_file(&self.key).expect("key should be valid");
        let config = ServerConfig::builder_with_provider(crypto::provider())
            .with_safe_default_protocol_versions()
            .and_then(|config| config.with_no_client_auth().with_single_cert(vec![chain], key));
        Arc::new(config.expect("key should match the certificate"))
    }
}

/// The kind of certificate to issue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A valid certificate.
    Good,
    /// A certificate that is valid for ten days.
    Lasting,
    /// A certificate that expired yesterday.
    Expired,
    /// A certificate that becomes valid tomorrow.
    Early,
    /// A certificate for servers only.
    OneSided,
    /// A certificate that expires in two seconds.
    Brief,
}

/// Returns the SPIFFE ID of a node in the test cluster.
#[must_use]
pub fn node(name: &str) -> String {
    format!("spiffe://example.org/outpost/test/node/{name}")
}

/// Returns the SPIFFE ID of an operator in the test cluster.
#[must_use]
pub fn operator(name: &str) -> String {
    format!("spiffe://example.org/outpost/test/operator/{name}")
}

impl Authority {
    /// Creates a CA with a fresh key.
    ///
    /// # Panics
    /// Panics if the files cannot be written.
    #[must_use]
    #[expect(clippy::new_without_default, reason = "every call generates a different CA")]
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("authority {:x}", rand::random::<u64>()));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().expect("key should be valid");
        let pem = params.self_signed(&key).expect("certificate should be valid").pem();
        let dir = tempfile::tempdir().expect("failed to create temp dir");
        Self { pem, issuer: Issuer::new(params, key), dir }
    }

    /// Returns the CA certificate in PEM format.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Issues a server certificate for `localhost`.
    ///
    /// # Panics
    /// Panics if the files cannot be written.
    #[must_use]
    pub fn server_files(&self) -> Files {
        let params = CertificateParams::new(["localhost".to_owned()]).expect("name should be valid");
        let key = KeyPair::generate().expect("key should be valid");
        let certificate = params.signed_by(&key, &self.issuer).expect("certificate should be valid");
        let name = format!("{:x}", rand::random::<u64>());
        Files {
            certificate: self.write(&format!("{name}.pem"), &certificate.pem()),
            key: self.write(&format!("{name}.key"), &key.serialize_pem()),
        }
    }

    /// Issues a certificate for `uri`, returning the certificate and key in PEM format.
    ///
    /// # Panics
    /// Panics if `uri` is invalid.
    #[must_use]
    pub fn issue(&self, uri: &str, kind: Kind) -> (String, String) {
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(uri.try_into().expect("URI should be valid"))];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if kind != Kind::OneSided {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        let now = SystemTime::UNIX_EPOCH + wall();
        let (from, until) = match kind {
            Kind::Good | Kind::OneSided => (now - DAY, now + DAY),
            Kind::Lasting => (now - DAY, now + 10 * DAY),
            Kind::Expired => (now - 2 * DAY, now - DAY),
            Kind::Early => (now + DAY, now + 2 * DAY),
            Kind::Brief => (now - DAY, now + Duration::from_secs(2)),
        };
        params.not_before = from.into();
        params.not_after = until.into();
        let key = KeyPair::generate().expect("key should be valid");
        let certificate = params.signed_by(&key, &self.issuer).expect("certificate should be valid");
        (certificate.pem(), key.serialize_pem())
    }

    /// Issues a certificate for `uri` and writes the certificate and key to disk.
    ///
    /// # Panics
    /// Panics if `uri` is invalid or the files cannot be written.
    #[must_use]
    pub fn issue_files(&self, uri: &str, kind: Kind) -> Files {
        let (certificate, key) = self.issue(uri, kind);
        let name = format!("{:x}", rand::random::<u64>());
        Files {
            certificate: self.write(&format!("{name}.pem"), &certificate),
            key: self.write(&format!("{name}.key"), &key),
        }
    }

    /// Writes a file to the CA's temporary directory and returns its path.
    ///
    /// # Panics
    /// Panics if the file cannot be written.
    pub fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        replace(&path, content);
        path
    }

    /// Issues a certificate for `uri` and returns it as mutual TLS credentials.
    ///
    /// # Panics
    /// Panics if `uri` is invalid.
    #[must_use]
    pub fn credentials(&self, uri: &str) -> Credentials {
        let (certificate, key) = self.issue(uri, Kind::Good);
        Credentials::from_pem(certificate.as_bytes(), key.as_bytes(), self.pem.as_bytes(), wall())
            .expect("credentials should be valid")
    }
}

/// Returns the time since the Unix epoch.
#[must_use]
pub fn wall() -> Duration {
    Duration::from_micros(u64::try_from(wall_clock_us()).unwrap_or_default())
}

/// Replaces a file atomically.
///
/// # Panics
/// Panics if the file cannot be written.
pub fn replace(path: &Path, content: &str) {
    let new = path.with_extension("new");
    // Some of the files are keys, so only the owner may read them.
    let file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new);
    let written = file.and_then(|mut file| file.write_all(content.as_bytes()));
    written.and_then(|()| fs::rename(&new, path)).expect("failed to write file");
}

/// Returns an operator's credentials for a cluster that derives its certificates from [`SECRET`].
///
/// # Panics
/// Panics if no certificate can be derived.
#[must_use]
pub fn secret_operator() -> Credentials {
    let secret = ClusterSecret::parse(SECRET).expect("secret should be valid");
    secret.issue(Role::Operator("tests".to_owned()), wall()).expect("name should be valid")
}

/// Returns a lazily connected channel that uses `credentials` for mutual TLS.
///
/// # Panics
/// Panics if `address` does not form a valid URI.
#[must_use]
pub fn connection(address: SocketAddr, credentials: &Credentials) -> Channel {
    by(address, &credentials.client)
}

/// Returns a lazily connected channel that trusts `authority` and presents no client certificate.
///
/// # Panics
/// Panics if the address or the CA certificate is invalid.
#[must_use]
pub fn nameless(address: SocketAddr, authority: &Authority) -> Channel {
    by(address, &mutual::without_certificate(authority.pem().as_bytes()).expect("CA certificate should be valid"))
}

fn by(address: SocketAddr, client: &Arc<ClientConfig>) -> Channel {
    let client = Arc::clone(client);
    let connector = tower::service_fn(move |_| {
        let connector = TlsConnector::from(Arc::clone(&client));
        async move {
            let stream = TcpStream::connect(address).await?;
            let name = ServerName::IpAddress(address.ip().into());
            connector.connect(name, stream).await.map(TokioIo::new)
        }
    });
    Endpoint::try_from(format!("http://{address}"))
        .expect("a socket address is a valid URI")
        .connect_with_connector_lazy(connector)
}
