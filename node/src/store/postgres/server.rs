//! Reads the URL of a PostgreSQL server, and connects to the server.

use std::{io, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use outpost_proto::text::with_causes;
use percent_encoding::percent_decode_str;
use tokio::task::JoinError;
use tokio_postgres::{
    Client, Config, Connection, Socket,
    config::{Host, SslMode, TargetSessionAttrs},
    tls::MakeTlsConnect,
};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::{
    self, ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{
        CertificateDer,
        pem::{self, PemObject as _},
    },
};

use crate::{config::StoreSettings, machine::disk};

type TlsStream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;

/// The silence after which the kernel checks that the server is still there.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// An invalid PostgreSQL URL. No message contains the password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("write `@` and `?` in a name or a password as `%40` and `%3F`")]
    UnescapedCredentials,
    /// Leaves out the name of the option. It may be the end of a password with `&`.
    #[error("it has an unknown option; check their names, and write `&` in a value as `%26`")]
    UnknownOption,
    #[error("{}", with_causes(.0))]
    Syntax(tokio_postgres::Error),
    #[error("its options must begin with `?`")]
    OptionsInPath,
    #[error("it must name a user and a host; write `postgres://USER@HOST/DATABASE`")]
    MissingUserOrHost,
    #[error("`sslmode={0}` is not supported; write `verify-full` or `disable`")]
    UnsupportedSslMode(String),
}

impl From<tokio_postgres::Error> for UrlError {
    fn from(error: tokio_postgres::Error) -> Self {
        if with_causes(&error).contains("unknown option") { Self::UnknownOption } else { Self::Syntax(error) }
    }
}

/// A failure to connect to the server.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("can't read {} (`store.password_file`): {error}", file.display())]
    PasswordFile { file: PathBuf, error: io::Error },
    #[error("can't read {} (`sslrootcert`): {error}", file.display())]
    RootCertificates { file: PathBuf, error: pem::Error },
    #[error(transparent)]
    TlsConfig(#[from] rustls::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("{}; name its authority with `sslrootcert=FILE` in `store.url`", with_causes(.0))]
    UntrustedCertificate(tokio_postgres::Error),
    #[error("{}; `sslmode=disable` in `store.url` allows that", with_causes(.0))]
    TlsUnsupported(tokio_postgres::Error),
    #[error("{}", with_causes(.0))]
    Driver(tokio_postgres::Error),
}

impl From<tokio_postgres::Error> for ConnectError {
    fn from(error: tokio_postgres::Error) -> Self {
        // The driver does not expose the kind of an error, so this matches on its message.
        let message = with_causes(&error);
        if message.contains("certificate") {
            Self::UntrustedCertificate(error)
        } else if message.contains("does not support TLS") {
            Self::TlsUnsupported(error)
        } else {
            Self::Driver(error)
        }
    }
}

/// All that a node needs to connect to its server.
#[derive(Debug, Clone)]
pub(in crate::store) struct Server {
    config: Config,
    /// The file with the authorities of the server's certificate. `None` trusts those of the system.
    authorities: Option<PathBuf>,
    password_file: Option<PathBuf>,
}

impl Server {
    /// Reads a URL in the form of libpq. With TLS, the server's certificate and its name are always checked.
    pub(in crate::store) fn new(settings: &StoreSettings) -> Result<Self, UrlError> {
        let url = settings.url.expose();
        let (start, query) = url.split_once('?').unwrap_or((url, ""));
        // The rest of such a password would be taken for a host or an option, which errors show.
        if start.matches('@').count() > 1 || query.contains('@') {
            return Err(UrlError::UnescapedCredentials);
        }
        // The driver knows neither `sslrootcert` nor most values of `sslmode`.
        let (own, others): (Vec<&str>, Vec<&str>) =
            query.split('&').partition(|pair| pair.starts_with("sslmode=") || pair.starts_with("sslrootcert="));
        let ssl_mode = own.iter().find_map(|pair| pair.strip_prefix("sslmode="));
        let root_certificate = own.iter().find_map(|pair| pair.strip_prefix("sslrootcert="));
        let mut config: Config = format!("{start}?{}", others.join("&")).parse()?;
        if config.get_dbname().is_some_and(|name| name.contains('=')) {
            return Err(UrlError::OptionsInPath);
        }
        if config.get_hosts().is_empty() || config.get_user().is_none() {
            return Err(UrlError::MissingUserOrHost);
        }
        let authorities = root_certificate.map(|path| percent_decode_str(path).decode_utf8_lossy().into_owned());
        let is_local = config.get_hosts().iter().all(is_local) && authorities.is_none();
        config.ssl_mode(match ssl_mode {
            None if is_local => SslMode::Disable,
            Some("disable") => SslMode::Disable,
            None | Some("require" | "verify-full") => SslMode::Require,
            Some(other) => return Err(UrlError::UnsupportedSslMode(other.to_owned())),
        });
        // Of several hosts, only the primary will do.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite).keepalives_idle(KEEPALIVE);
        // A host that is silent must leave time for the next one.
        let share = settings.timeout.get() / (config.get_hosts().len() as u32 + 1);
        config.connect_timeout(config.get_connect_timeout().copied().unwrap_or(share));
        config.tcp_user_timeout(config.get_tcp_user_timeout().copied().unwrap_or(2 * KEEPALIVE));
        if config.get_application_name().is_none() {
            config.application_name("outpost");
        }
        let authorities = authorities.filter(|path| path != "system").map(PathBuf::from);
        Ok(Self { config, authorities, password_file: settings.password_file.clone() })
    }

    /// Returns the hosts and the database, for people.
    pub(in crate::store) fn place(&self) -> String {
        let ports = self.config.get_ports();
        let hosts = self.config.get_hosts().iter().enumerate().map(|(index, host)| match host {
            Host::Tcp(name) => format!("{name}:{}", ports.get(index).or(ports.first()).unwrap_or(&5432)),
            Host::Unix(dir) => dir.display().to_string(),
        });
        format!("postgres://{}/{}", hosts.collect::<Vec<_>>().join(","), self.config.get_dbname().unwrap_or_default())
    }

    /// Connects to the server. Reads the files anew, so that a new password needs no restart.
    pub(super) async fn connect(&self) -> Result<(Client, Connection<Socket, TlsStream>), ConnectError> {
        let server = self.clone();
        let (config, tls) = disk::blocking(move || server.with_files()).await??;
        Ok(config.connect(MakeRustlsConnect::new(tls)).await?)
    }

    fn with_files(self) -> Result<(Config, ClientConfig), ConnectError> {
        let Self { mut config, authorities, password_file } = self;
        if let Some(file) = password_file {
            let password =
                std::fs::read_to_string(&file).map_err(|error| ConnectError::PasswordFile { file, error })?;
            config.password(password.trim_end_matches(['\r', '\n']));
        }
        let mut roots = RootCertStore::empty();
        if config.get_ssl_mode() != SslMode::Disable {
            roots.add_parsable_certificates(root_certificates(authorities)?);
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let tls = tls.with_safe_default_protocol_versions()?;
        Ok((config, tls.with_root_certificates(roots).with_no_client_auth()))
    }
}

/// Reads the certificates in a PEM file, or the system's root certificates if there is no file.
fn root_certificates(file: Option<PathBuf>) -> Result<Vec<CertificateDer<'static>>, ConnectError> {
    let Some(file) = file else { return Ok(rustls_native_certs::load_native_certs().certs) };
    let certificates = CertificateDer::pem_file_iter(&file).and_then(Iterator::collect);
    certificates.map_err(|error| ConnectError::RootCertificates { file, error })
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Tcp(name) => name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback()),
        Host::Unix(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Secret;

    fn server(url: &str) -> Result<Server, UrlError> {
        Server::new(&StoreSettings { url: Secret::new(url), ..StoreSettings::default() })
    }

    #[test]
    fn only_loopback_and_an_explicit_wish_go_without_tls() {
        for (url, mode) in [
            ("postgres://shop@localhost/shop", SslMode::Disable),
            ("postgres://shop@127.0.0.1:1,[::1]:2/shop?application_name=x", SslMode::Disable),
            ("postgres://shop@localhost,db/shop", SslMode::Require),
            ("postgres://shop@localhost/shop?sslrootcert=ca.pem", SslMode::Require),
            ("postgresql://shop@db/shop?sslmode=disable", SslMode::Disable),
        ] {
            assert_eq!(server(url).unwrap().config.get_ssl_mode(), mode, "{url}");
        }
        assert!(
            server("postgres://shop@db/shop?sslmode=prefer")
                .unwrap_err()
                .to_string()
                .contains("`verify-full` or `disable`")
        );
    }

    #[test]
    fn password_is_never_shown() {
        let good = server("postgres://shop:sesame@a,b:6432/shop").unwrap();
        assert_eq!(good.place(), "postgres://a:5432,b:6432/shop");
        assert!(!format!("{good:?}").contains("sesame"));
        for url in [
            "postgres://shop:sesame@a:port/shop",
            "postgres://shop:open@sesame@a/shop",
            "postgres://shop:open?sesame=x@a/shop",
            "postgres://shop@a/shop&password=sesame",
            "postgres://shop@a/shop?password=open&sesame=x",
        ] {
            assert!(!server(url).unwrap_err().to_string().contains("sesame"), "{url}");
        }
    }
}
