//! Translates the store's connection settings for sqlx, which takes a single host and has other defaults.

use std::{os::unix::ffi::OsStrExt as _, path::Path};

use outpost_core::config::Secret;
use outpost_credentials::postgres::Verification;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use tokio_postgres::Config;

use super::{
    PgAddress,
    tls::{TlsMode, TlsSettings},
};

#[derive(Default)]
struct UrlOptions(Vec<String>);

impl UrlOptions {
    fn add(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.0.push(format!("{name}={}", percent_encode(value.as_ref(), NON_ALPHANUMERIC)));
    }

    fn add_path(&mut self, name: &str, path: &Path) {
        self.add(name, path.as_os_str().as_bytes());
    }

    fn add_tls(&mut self, tls: &TlsSettings) {
        let mode = match (tls.verification(), tls.mode) {
            (Verification::Full | Verification::Issuer, _) => "verify-full",
            (Verification::None, TlsMode::Disable) => "disable",
            // With `allow`, sqlx never tries TLS.
            (Verification::None, TlsMode::Allow | TlsMode::Prefer) => "prefer",
            (Verification::None, _) => "require",
        };
        self.add("sslmode", mode);
        if let Some(client) = &tls.client {
            self.add_path("sslcert", &client.certificate);
            self.add_path("sslkey", &client.key);
        }
    }
}

pub(super) fn build(config: &Config, tls: &TlsSettings, address: &PgAddress) -> Secret {
    let mut options = UrlOptions::default();
    match address {
        PgAddress::Tcp { name, ip, port } => {
            options.add("host", name);
            options.add("hostaddr", ip.to_string());
            options.add("port", port.to_string());
            options.add_tls(tls);
        }
        PgAddress::Unix { dir, port } => {
            options.add_path("host", dir);
            options.add("port", port.to_string());
            options.add_tls(&TlsSettings::default());
        }
    }
    for (name, value) in [
        ("user", config.get_user().map(str::as_bytes)),
        ("password", config.get_password()),
        ("dbname", config.get_dbname().map(str::as_bytes)),
        ("application_name", config.get_application_name().map(str::as_bytes)),
        ("options", config.get_options().map(str::as_bytes)),
    ] {
        if let Some(value) = value {
            options.add(name, value);
        }
    }
    Secret::new(format!("postgres://?{}", options.0.join("&")))
}
