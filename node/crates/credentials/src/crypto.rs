//! The choice of cryptography library: ring, or AWS-LC with the `aws-lc` feature.
//!
//! Always pass [`provider`] to rustls. Its builders otherwise use the process-wide default, and panic if there is none
//! and the application's dependencies enable both libraries.

#![allow(deprecated, reason = "rustls 0.23.48 deprecates its ring provider, which has no post-quantum key exchange")]

use std::sync::Arc;

#[cfg(feature = "aws-lc")]
pub use aws_lc_rs::signature;
#[cfg(not(feature = "aws-lc"))]
pub use ring::signature;
#[cfg(feature = "aws-lc")]
use rustls::crypto::aws_lc_rs as library;
#[cfg(not(feature = "aws-lc"))]
use rustls::crypto::ring as library;
use rustls::crypto::{CryptoProvider, tls13::Hkdf};

/// Returns the provider for every TLS configuration.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(library::default_provider())
}

/// Makes [`provider`] the process-wide default, for libraries that cannot be given one.
pub fn install_default() {
    // This only fails if the application has installed its own, which then applies.
    let _ = library::default_provider().install_default();
}

pub(crate) fn hkdf_sha256() -> &'static dyn Hkdf {
    // A TLS 1.3 cipher suite is how rustls exposes the HKDF implementation of a provider.
    library::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13().expect("this is a TLS 1.3 cipher suite").hkdf_provider
}
