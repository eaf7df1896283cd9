//! A certificate authority for tests, which signs anything.

use std::{
    fs,
    io::Write as _,
    net::SocketAddr,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use hyper_util::rt::TokioIo;
use outpost_identity::{
    keyring::{self, GossipKey},
    mutual::{self, Credentials},
};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber,
};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, ServerConfig,
        crypto::aws_lc_rs,
        pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
    },
};
use tonic::transport::{Channel, Endpoint, Identity};

use crate::wall_clock_us;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A certificate authority. Its files are deleted when it is dropped.
#[derive(Debug)]
pub struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
    dir: TempDir,
    /// The serial numbers of issued certificates, with their URIs.
    issued: Mutex<Vec<(String, SerialNumber)>>,
}

/// The paths of a certificate and its key.
#[derive(Debug, Clone)]
pub struct Files {
    /// The certificate.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl Files {
    /// Returns the files that the last arguments of [`Process::serving`](crate::measure::Process::serving) name, if
    /// there are any.
    #[must_use]
    pub fn from_words(mut words: impl Iterator<Item = String>) -> Option<Self> {
        let (certificate, key) = words.next().zip(words.next())?;
        Some(Self { certificate: certificate.into(), key: key.into() })
    }

    /// Returns the identity for a stock tonic server.
    ///
    /// # Panics
    /// When the files can't be read.
    #[must_use]
    pub fn identity(&self) -> Identity {
        let [certificate, key] = [&self.certificate, &self.key].map(|path| fs::read(path).expect("a file"));
        Identity::from_pem(certificate, key)
    }

    /// Returns the configuration of a server that presents the certificate and requests none.
    ///
    /// # Panics
    /// When the files can't be read, or do not belong together.
    #[must_use]
    pub fn server(&self) -> Arc<ServerConfig> {
        let chain = CertificateDer::from_pem_file(&self.certificate).expect("a certificate");
        let key = PrivateKeyDer::from_pem_file(&self.key).expect("a key");
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|config| config.with_no_client_auth().with_single_cert(vec![chain], key));
        Arc::new(config.expect("a certificate and its key"))
    }
}

/// The validity of a certificate.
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

/// Returns the URI of a node in the tests' cluster.
#[must_use]
pub fn node(name: &str) -> String {
    format!("spiffe://example.org/outpost/test/node/{name}")
}

/// Returns the URI of an operator in the tests' cluster.
#[must_use]
pub fn operator(name: &str) -> String {
    format!("spiffe://example.org/outpost/test/operator/{name}")
}

impl Authority {
    /// Makes an authority.
    ///
    /// # Panics
    /// When the files can't be written.
    #[must_use]
    #[expect(clippy::new_without_default, reason = "each is another one")]
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("authority {:x}", rand::random::<u64>()));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        let dir = tempfile::tempdir().expect("a folder");
        Self { pem, issuer: Issuer::new(params, key), dir, issued: Mutex::default() }
    }

    /// Returns the authority's own certificate, for those who should trust it.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Signs a certificate for a server on this machine.
    ///
    /// # Panics
    /// When the files can't be written.
    #[must_use]
    pub fn server_files(&self) -> Files {
        let params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let name = format!("{:x}", rand::random::<u64>());
        Files {
            certificate: self.write(&format!("{name}.pem"), &certificate.pem()),
            key: self.write(&format!("{name}.key"), &key.serialize_pem()),
        }
    }

    /// Signs a certificate for this URI.
    ///
    /// # Panics
    /// When the text is not a URI.
    #[must_use]
    pub fn issue(&self, uri: &str, kind: Kind) -> (String, String) {
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(uri.try_into().expect("a URI"))];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if kind != Kind::OneSided {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        let number = SerialNumber::from(rand::random::<u64>());
        params.serial_number = Some(number.clone());
        self.issued.lock().unwrap_or_else(PoisonError::into_inner).push((uri.to_owned(), number));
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
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        (certificate.pem(), key.serialize_pem())
    }

    /// Signs a certificate for this URI, and writes it and its key to files.
    ///
    /// # Panics
    /// When the text is not a URI, or the files can't be written.
    #[must_use]
    pub fn issue_files(&self, uri: &str, kind: Kind) -> Files {
        let (certificate, key) = self.issue(uri, kind);
        let name = format!("{:x}", rand::random::<u64>());
        Files {
            certificate: self.write(&format!("{name}.pem"), &certificate),
            key: self.write(&format!("{name}.key"), &key),
        }
    }

    /// Returns a revocation list with all certificates that were issued for these URIs until now.
    ///
    /// # Panics
    /// Never: the authority may sign lists.
    #[must_use]
    pub fn revocations(&self, uris: &[String]) -> String {
        let now = SystemTime::UNIX_EPOCH + wall();
        let issued = self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        let revoked = issued.iter().filter(|(uri, _)| uris.contains(uri)).map(|(_, number)| RevokedCertParams {
            serial_number: number.clone(),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: (now + DAY).into(),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).and_then(|list| list.pem()).expect("a list")
    }

    /// Writes a file, and returns its path.
    ///
    /// # Panics
    /// When the file can't be written.
    pub fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        replace(&path, content);
        path
    }

    /// Returns the credentials of an operator in the tests' cluster.
    ///
    /// # Panics
    /// When the text is not a URI.
    #[must_use]
    pub fn credentials(&self, uri: &str) -> Credentials {
        let (certificate, key) = self.issue(uri, Kind::Good);
        Credentials::from_pem(certificate.as_bytes(), key.as_bytes(), self.pem.as_bytes(), wall()).expect("good ones")
    }
}

/// Returns the time since 1970.
#[must_use]
pub fn wall() -> Duration {
    Duration::from_micros(u64::try_from(wall_clock_us()).unwrap_or_default())
}

/// Replaces a file atomically.
///
/// # Panics
/// When the file can't be written.
pub fn replace(path: &Path, content: &str) {
    let new = path.with_extension("new");
    // Some of the files are keys, so only the owner may read them.
    let file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new);
    let written = file.and_then(|mut file| file.write_all(content.as_bytes()));
    written.and_then(|()| fs::rename(&new, path)).expect("a place for a file");
}

/// Returns a gossip key whose bytes are all the same.
#[must_use]
pub fn gossip_key(byte: u8) -> GossipKey {
    GossipKey::new([byte; 32])
}

/// Returns the content of a file with such keys.
#[must_use]
pub fn gossip_keys(bytes: &[u8]) -> String {
    keyring::render(&bytes.iter().copied().map(gossip_key).collect::<Vec<_>>())
}

/// Returns a connection that presents these credentials and trusts their authorities. The connection opens at its first
/// use.
///
/// # Panics
/// Never: an address is a URI.
#[must_use]
pub fn connection(address: SocketAddr, credentials: &Credentials) -> Channel {
    by(address, &credentials.client)
}

/// Returns a connection that presents no certificate and trusts this authority. The connection opens at its first use.
///
/// # Panics
/// Never: an address is a URI, and the authority is one.
#[must_use]
pub fn nameless(address: SocketAddr, authority: &Authority) -> Channel {
    by(address, &mutual::without_certificate(authority.pem().as_bytes()).expect("an authority"))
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
    Endpoint::try_from(format!("http://{address}")).expect("an address is a URI").connect_with_connector_lazy(connector)
}
