//! Builds the TLS configuration for a PostgreSQL connection.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use outpost_credentials::{
    crypto,
    postgres::{PostgresVerifier, Verification},
};
use tokio_rustls::rustls::{
    self, ClientConfig, InconsistentKeys,
    crypto::CryptoProvider,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject as _},
    },
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};

/// The ALPN protocol name, without which servers reject `sslnegotiation=direct`.
const ALPN: &[u8] = b"postgresql";

/// The values of `sslmode`, from weakest to strongest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TlsMode {
    #[default]
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// The TLS options of a URL.
#[derive(Debug, Clone, Default)]
pub(super) struct TlsSettings {
    pub(super) mode: TlsMode,
    /// Path to the trusted CA certificates. If `None`, [`TlsMode::VerifyFull`] uses the system's root certificates.
    pub(super) root_file: Option<PathBuf>,
    pub(super) client: Option<ClientCertificate>,
    pub(super) disables_sni: bool,
    pub(super) disables_tls12: bool,
    pub(super) disables_tls13: bool,
}

/// Paths to a client certificate and its private key.
#[derive(Debug, Clone)]
pub(super) struct ClientCertificate {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

/// Error returned when the files in the TLS options cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("failed to read `{}` (`{option}`): {error}", file.display())]
    Unreadable { option: &'static str, file: PathBuf, error: pem::Error },
    #[error("`{}` (`{option}`) does not contain a certificate in PEM format", file.display())]
    NoCertificate { option: &'static str, file: PathBuf },
    #[error("`{}` (`sslkey`) does not contain an unencrypted private key in PEM format", .0.display())]
    NoKey(PathBuf),
    #[error("failed to load the private key in `{}` (`sslkey`): {error}", file.display())]
    InvalidKey { file: PathBuf, error: rustls::Error },
    #[error("the private key in `{}` (`sslkey`) does not match the certificate in `sslcert`", .0.display())]
    KeyMismatch(PathBuf),
    #[error(transparent)]
    Config(#[from] rustls::Error),
}

impl TlsSettings {
    /// Returns the checks for the server's certificate. As in libpq, a root file enables verification in every mode.
    pub(super) fn verification(&self) -> Verification {
        match self.mode {
            TlsMode::VerifyFull => Verification::Full,
            TlsMode::VerifyCa => Verification::Issuer,
            TlsMode::Allow | TlsMode::Prefer | TlsMode::Require if self.root_file.is_some() => Verification::Issuer,
            TlsMode::Disable | TlsMode::Allow | TlsMode::Prefer | TlsMode::Require => Verification::None,
        }
    }

    /// Reads the certificate and key files. This performs blocking I/O.
    pub(super) fn load(&self) -> Result<ClientConfig, TlsError> {
        let verification = self.verification();
        let roots = match &self.root_file {
            _ if verification == Verification::None => Vec::new(),
            Some(file) => read_certificates("sslrootcert", file)?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut versions = Vec::new();
        if !self.disables_tls13 {
            versions.push(&TLS13);
        }
        if !self.disables_tls12 {
            versions.push(&TLS12);
        }
        let provider = crypto::provider();
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(PostgresVerifier::new(verification, roots)));
        let mut config = match &self.client {
            Some(client) if self.mode != TlsMode::Disable => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client.load(&provider)?)))
            }
            _ => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.enable_sni = !self.disables_sni;
        Ok(config)
    }
}

impl ClientCertificate {
    fn load(&self, provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
        let chain = read_certificates("sslcert", &self.certificate)?;
        let file = self.key.clone();
        let key = match PrivateKeyDer::from_pem_file(&file) {
            Ok(key) => key,
            Err(error @ pem::Error::Io(_)) => return Err(TlsError::Unreadable { option: "sslkey", file, error }),
            // A syntax error can quote a line of the file, which may be part of the key.
            Err(_) => return Err(TlsError::NoKey(file)),
        };
        let certified = match provider.key_provider.load_private_key(key) {
            Ok(key) => CertifiedKey::new(chain, key),
            Err(error) => return Err(TlsError::InvalidKey { file, error }),
        };
        // Other errors are ignored because rustls cannot parse X.509 version 1 certificates, which servers accept.
        if certified.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            return Err(TlsError::KeyMismatch(file));
        }
        Ok(certified)
    }
}

fn read_certificates(option: &'static str, file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
    match certificates {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Err(error @ pem::Error::Io(_)) => Err(TlsError::Unreadable { option, file: file.to_owned(), error }),
        _ => Err(TlsError::NoCertificate { option, file: file.to_owned() }),
    }
}
