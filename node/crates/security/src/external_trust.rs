//! Credentials for connecting to external services: trusted CAs, a client certificate and a bearer token.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, LazyLock},
};

use http::HeaderValue;
use outpost_core::{
    config::ExternalSettings,
    machine::{TcpStream, disk},
};
use outpost_credentials::crypto;
use outpost_proto::external::Address;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
        sign::{CertifiedKey, SingleCertAndKey},
    },
};
use tokio_util::either::Either;

use crate::{
    TrustError,
    files::{ConfiguredFile, FileValue, Reloadable},
};

const CA: &str = "external.MODULE.ca";
const CERTIFICATE: &str = "external.MODULE.certificate";
const KEY: &str = "external.MODULE.key";
const TOKEN: &str = "external.MODULE.token_file";

/// Returns the system's root certificates, which are read from disk on first use.
async fn system_roots() -> io::Result<Arc<RootCertStore>> {
    static ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Arc::new(roots)
    });
    disk::blocking(|| Arc::clone(&ROOTS)).await.map_err(|error| io::Error::other(error.to_string()))
}

/// The credentials for one external module. By default, the system CAs are trusted and no certificate or token is sent.
#[derive(Debug, Clone, Default)]
pub struct ExternalTrust {
    files: Option<Arc<FileValue<ExternalCredentials>>>,
    server_name: Option<String>,
}

#[derive(Default)]
struct ExternalCredentials {
    roots: Option<Arc<RootCertStore>>,
    own: Option<Arc<CertifiedKey>>,
    token: Option<HeaderValue>,
}

impl ExternalTrust {
    pub fn load(settings: &ExternalSettings) -> Result<Self, TrustError> {
        let ExternalSettings { ca, certificate, key, token_file, server_name, .. } = settings;
        let named = [(CA, ca), (CERTIFICATE, certificate), (KEY, key), (TOKEN, token_file)];
        let files =
            named.into_iter().filter_map(|(key, path)| Some(ConfiguredFile::new(key, path.as_ref()?))).collect();
        Ok(Self { files: Some(Arc::new(FileValue::load(files, credentials)?)), server_name: server_name.clone() })
    }

    pub fn watched_files(&self) -> Option<Arc<dyn Reloadable>> {
        self.files.clone().map(|files| files as Arc<dyn Reloadable>)
    }

    /// Returns the value for the `authorization` header, if a token is configured.
    pub fn token(&self) -> Option<HeaderValue> {
        self.files.as_ref()?.now().token.clone()
    }

    pub fn server_name(&self, of: &Address) -> String {
        self.server_name.clone().unwrap_or_else(|| of.server_name())
    }

    /// Connects to one of a service's servers. If a token is configured, plaintext connections are only allowed to
    /// loopback addresses.
    pub async fn connect(&self, of: &Address, to: SocketAddr) -> io::Result<Either<TcpStream, TlsStream<TcpStream>>> {
        let credentials = self.files.as_ref().map(|files| files.current()).unwrap_or_default();
        if !of.tls && credentials.token.is_some() && !to.ip().is_loopback() {
            return Err(io::Error::other(
                "refusing to send a bearer token over a plaintext connection; use a TLS address",
            ));
        }
        let stream = TcpStream::connect(to).await?;
        stream.set_nodelay(true)?;
        if !of.tls {
            return Ok(Either::Left(stream));
        }
        let roots = match &credentials.roots {
            Some(roots) => Arc::clone(roots),
            None => system_roots().await?,
        };
        let config = ClientConfig::builder_with_provider(crypto::provider());
        let config =
            config.with_safe_default_protocol_versions().map_err(io::Error::other)?.with_root_certificates(roots);
        let mut config = match credentials.own.clone() {
            Some(own) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        let name = ServerName::try_from(self.server_name(of)).map_err(io::Error::other)?;
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.map(Either::Right).map_err(|error| {
            let remedy = match error.to_string().contains("certificate") {
                true => "check the `ca` and `server_name` settings in [external.MODULE]",
                false => "if the service does not use TLS, use an http://, dns+http: or srv+http: address",
            };
            io::Error::other(format!("TLS handshake failed: {error}; {remedy}"))
        })
    }
}

fn credentials(files: &[ConfiguredFile], contents: &[Vec<u8>]) -> Result<ExternalCredentials, TrustError> {
    let mut all = ExternalCredentials::default();
    let mut chain = Vec::new();
    for (file, content) in files.iter().zip(contents) {
        match file.key {
            CA => {
                let mut roots = RootCertStore::empty();
                for root in certificates(file, content)? {
                    roots.add(root).map_err(|error| file.invalid(error))?;
                }
                all.roots = Some(Arc::new(roots));
            }
            CERTIFICATE => chain = certificates(file, content)?,
            KEY => {
                // `load` lists the certificate before the key, so `chain` has already been read.
                let key = PrivateKeyDer::from_pem_slice(content)
                    .map_err(|_| file.invalid("no PEM-encoded private key found"))?;
                let own = CertifiedKey::from_der(chain.clone(), key, &crypto::provider());
                all.own = Some(Arc::new(own.map_err(|error| file.invalid(error))?));
            }
            _ => {
                let token = Some(content.trim_ascii()).filter(|token| !token.is_empty());
                let value = token.and_then(|token| HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok());
                all.token
                    .insert(value.ok_or_else(|| file.invalid("token file must contain a single line of text"))?)
                    .set_sensitive(true);
            }
        }
    }
    Ok(all)
}

/// Parses the certificates in a PEM file, returning an error if there are none.
fn certificates(file: &ConfiguredFile, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, TrustError> {
    let read = CertificateDer::pem_slice_iter(content).collect::<Result<Vec<_>, _>>();
    read.ok().filter(|read| !read.is_empty()).ok_or_else(|| file.invalid("no PEM-encoded certificate found"))
}
