//! Connects to a service outside the program: TLS, the node's certificate for it, and a bearer token.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, LazyLock},
};

use http::HeaderValue;
use outpost_proto::external::Address;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::aws_lc_rs,
        pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
        sign::{CertifiedKey, SingleCertAndKey},
    },
};
use tokio_util::either::Either;

use super::{
    TrustError,
    files::{File, FileFollower, FileValue},
};
use crate::{
    config::ExternalSettings,
    machine::{TcpStream, disk},
};

const CA: &str = "external.MODULE.ca";
const CERTIFICATE: &str = "external.MODULE.certificate";
const KEY: &str = "external.MODULE.key";
const TOKEN: &str = "external.MODULE.token_file";

static SYSTEM: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// The credentials for one external module. The default trusts the system's authorities, and shows nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct ExternalTrust {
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
    pub(crate) fn load(settings: &ExternalSettings) -> Result<Self, TrustError> {
        let ExternalSettings { ca, certificate, key, token_file, server_name, .. } = settings;
        let named = [(CA, ca), (CERTIFICATE, certificate), (KEY, key), (TOKEN, token_file)];
        let files = named.into_iter().filter_map(|(key, path)| Some(File::new(key, path.as_ref()?))).collect();
        Ok(Self { files: Some(Arc::new(FileValue::load(files, credentials)?)), server_name: server_name.clone() })
    }

    pub(crate) fn follows(&self) -> Option<Arc<dyn FileFollower>> {
        self.files.clone().map(|files| files as Arc<dyn FileFollower>)
    }

    /// Returns the value of the header `authorization`.
    pub(crate) fn token(&self) -> Option<HeaderValue> {
        self.files.as_ref()?.now().token.clone()
    }

    pub(crate) fn server_name(&self, of: &Address) -> String {
        self.server_name.clone().unwrap_or_else(|| of.server_name())
    }

    /// Connects to one server of a service. A token never leaves this machine without TLS.
    pub(crate) async fn connect(
        &self,
        of: &Address,
        to: SocketAddr,
    ) -> io::Result<Either<TcpStream, TlsStream<TcpStream>>> {
        let credentials = self.files.as_ref().map(|files| files.current()).unwrap_or_default();
        if !of.tls && credentials.token.is_some() && !to.ip().is_loopback() {
            return Err(io::Error::other("a token needs an address with TLS"));
        }
        let stream = TcpStream::connect(to).await?;
        stream.set_nodelay(true)?;
        if !of.tls {
            return Ok(Either::Left(stream));
        }
        let roots = match &credentials.roots {
            Some(roots) => Arc::clone(roots),
            None => {
                disk::blocking(|| Arc::clone(&SYSTEM)).await.map_err(|error| io::Error::other(error.to_string()))?
            }
        };
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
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
                true => "see the settings `ca` and `server_name` in [external.MODULE]",
                false => "a service without TLS has an address with http://, dns+http: or srv+http:",
            };
            io::Error::other(format!("TLS failed: {error}; {remedy}"))
        })
    }
}

fn credentials(files: &[File], contents: &[Vec<u8>]) -> Result<ExternalCredentials, TrustError> {
    let mut all = ExternalCredentials::default();
    let mut chain = Vec::new();
    for (file, content) in files.iter().zip(contents) {
        match file.key {
            CA => {
                let mut roots = RootCertStore::empty();
                for root in certificates(file, content)? {
                    roots.add(root).map_err(|error| file.unusable(error))?;
                }
                all.roots = Some(Arc::new(roots));
            }
            CERTIFICATE => chain = certificates(file, content)?,
            KEY => {
                let key = PrivateKeyDer::from_pem_slice(content)
                    .map_err(|_| file.unusable("there is no private key in PEM"))?;
                let own = CertifiedKey::from_der(chain.clone(), key, &aws_lc_rs::default_provider());
                all.own = Some(Arc::new(own.map_err(|error| file.unusable(error))?));
            }
            _ => {
                let token = Some(content.trim_ascii()).filter(|token| !token.is_empty());
                let value = token.and_then(|token| HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok());
                all.token
                    .insert(value.ok_or_else(|| file.unusable("a token is one line of text"))?)
                    .set_sensitive(true);
            }
        }
    }
    Ok(all)
}

/// Parses the certificates of a PEM file, which must have at least one.
fn certificates(file: &File, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, TrustError> {
    let read = CertificateDer::pem_slice_iter(content).collect::<Result<Vec<_>, _>>();
    read.ok().filter(|read| !read.is_empty()).ok_or_else(|| file.unusable("there is no certificate in PEM"))
}
