//! Reads the URL of a PostgreSQL server, and connects to the server.

use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use outpost_proto::text::with_causes;
use percent_encoding::percent_decode_str;
use tokio_postgres::{
    Client, Config, Connection, Socket,
    config::{Host, SslMode, TargetSessionAttrs},
    tls::MakeTlsConnect,
};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, pem::PemObject as _},
};

use crate::{config::StoreSettings, machine::disk};

type TlsStream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;

/// The silence after which the kernel checks that the server is still there.
const KEEPALIVE: Duration = Duration::from_secs(30);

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
    ///
    /// # Errors
    /// A text for people, without the password.
    pub(in crate::store) fn new(settings: &StoreSettings) -> Result<Self, String> {
        let url = settings.url.expose();
        let (start, query) = url.split_once('?').unwrap_or((url, ""));
        // The rest of such a password would be taken for a host or an option, which errors show.
        if start.matches('@').count() > 1 || query.contains('@') {
            return Err("write `@` and `?` in a name or a password as `%40` and `%3F`".to_owned());
        }
        // The driver knows neither `sslrootcert` nor most values of `sslmode`.
        let (own, others): (Vec<&str>, Vec<&str>) =
            query.split('&').partition(|pair| pair.starts_with("sslmode=") || pair.starts_with("sslrootcert="));
        let own = |start: &str| own.iter().find_map(|pair| pair.strip_prefix(start));
        let mut config: Config =
            format!("{start}?{}", others.join("&")).parse().map_err(|error| parse_problem(&error))?;
        if config.get_dbname().is_some_and(|name| name.contains('=')) {
            return Err("its options must begin with `?`".to_owned());
        }
        if config.get_hosts().is_empty() || config.get_user().is_none() {
            return Err("it must name a user and a host; write `postgres://USER@HOST/DATABASE`".to_owned());
        }
        let authorities = own("sslrootcert=").map(|path| percent_decode_str(path).decode_utf8_lossy().into_owned());
        let is_local = config.get_hosts().iter().all(is_local) && authorities.is_none();
        config.ssl_mode(match own("sslmode=") {
            None if is_local => SslMode::Disable,
            Some("disable") => SslMode::Disable,
            None | Some("require" | "verify-full") => SslMode::Require,
            Some(other) => return Err(format!("`sslmode={other}` is not supported; write `verify-full` or `disable`")),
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
            Host::Unix(folder) => folder.display().to_string(),
        });
        format!("postgres://{}/{}", hosts.collect::<Vec<_>>().join(","), self.config.get_dbname().unwrap_or_default())
    }

    /// Connects to the server. Reads the files anew, so that a new password needs no restart.
    pub(super) async fn connect(&self) -> Result<(Client, Connection<Socket, TlsStream>), String> {
        let server = self.clone();
        let (config, tls) = disk::blocking(move || server.with_files()).await.map_err(|error| error.to_string())??;
        config.connect(MakeRustlsConnect::new(tls)).await.map_err(|error| match with_causes(&error) {
            text if text.contains("certificate") => {
                format!("{text}; name its authority with `sslrootcert=FILE` in `store.url`")
            }
            text if text.contains("does not support TLS") => {
                format!("{text}; `sslmode=disable` in `store.url` allows that")
            }
            text => text,
        })
    }

    fn with_files(self) -> Result<(Config, ClientConfig), String> {
        let Self { mut config, authorities, password_file } = self;
        if let Some(file) = password_file {
            let unreadable = |error| format!("can't read {} (`store.password_file`): {error}", file.display());
            config.password(std::fs::read_to_string(&file).map_err(unreadable)?.trim_end_matches(['\r', '\n']));
        }
        let mut roots = RootCertStore::empty();
        match authorities {
            _ if config.get_ssl_mode() == SslMode::Disable => {}
            None => drop(roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs)),
            Some(file) => {
                let unreadable = |error| format!("can't read {} (`sslrootcert`): {error}", file.display());
                let certificates =
                    CertificateDer::pem_file_iter(&file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
                roots.add_parsable_certificates(certificates.map_err(unreadable)?);
            }
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let tls = tls.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        Ok((config, tls.with_root_certificates(roots).with_no_client_auth()))
    }
}

/// Leaves out the name of an unknown option. It may be the end of a password with `&`.
fn parse_problem(error: &tokio_postgres::Error) -> String {
    match with_causes(error) {
        text if text.contains("unknown option") => {
            "it has an unknown option; check their names, and write `&` in a value as `%26`".to_owned()
        }
        text => text,
    }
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

    fn server(url: &str) -> Result<Server, String> {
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
        assert!(server("postgres://shop@db/shop?sslmode=prefer").unwrap_err().contains("`verify-full` or `disable`"));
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
            assert!(!server(url).unwrap_err().contains("sesame"), "{url}");
        }
    }
}
