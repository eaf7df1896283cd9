//! Translates the store's login for sqlx. The tunnel takes care of the address and of TLS.

use std::{os::unix::ffi::OsStrExt as _, path::Path};

use outpost_core::config::Secret;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use tokio_postgres::Config;

pub(super) fn build(config: &Config, dir: &Path, port: u16) -> Secret {
    let mut url = format!("postgres://?port={port}&sslmode=disable");
    for (name, value) in [
        ("host", Some(dir.as_os_str().as_bytes())),
        ("user", config.get_user().map(str::as_bytes)),
        ("password", config.get_password()),
        ("dbname", config.get_dbname().map(str::as_bytes)),
        ("application_name", config.get_application_name().map(str::as_bytes)),
        ("options", config.get_options().map(str::as_bytes)),
    ] {
        if let Some(value) = value {
            url += &format!("&{name}={}", percent_encode(value, NON_ALPHANUMERIC));
        }
    }
    Secret::new(url)
}
