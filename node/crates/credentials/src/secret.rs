//! The cluster secret, and the certificates and keys that are derived from it.
//!
//! ```text
//!                   ┌─▶ Ed25519 key of a CA ─▶ short-lived certificates for nodes and operators
//! secret ─▶ HKDF ───┼─▶ gossip key
//!                   └─▶ ID, which is stored in the database and safe to log
//! ```
//!
//! Keys are derived with HKDF-SHA256 (RFC 5869). That function doesn't slow down guessing, so the secret has to be
//! random rather than a password.

use std::{
    collections::BTreeSet,
    fmt,
    time::{Duration, UNIX_EPOCH},
};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ED25519, SanType,
};
use rustls::crypto::tls13;

use crate::{Identity, Role, crypto, gossip::GossipKey, hex, mutual::Credentials};

/// Minimum length of a secret, in characters.
const MIN_LENGTH: usize = 32;
/// Minimum number of distinct characters in a secret.
const MIN_DISTINCT: usize = 10;
/// Length of a substring that is too long to occur twice in a random secret.
const REPEAT_LENGTH: usize = 12;
/// Maximum number of secrets in the list. A rotation needs two.
const MAX_SECRETS: usize = 4;

/// Validity period of a derived certificate, not counting [`BACKDATE`].
const VALIDITY: Duration = Duration::from_secs(24 * 3600);
/// How far to backdate certificates, to tolerate clock skew between machines.
const BACKDATE: Duration = Duration::from_secs(3600);

/// Trust domain and cluster name in derived certificates. They are fixed, because the CA already identifies the cluster.
const DOMAIN: &str = "outpost.internal";
const CLUSTER: &str = "default";

/// The bytes that precede the 32-byte key in the PKCS #8 encoding of an Ed25519 private key (RFC 8410, section 7).
const ED25519_PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// The value of `cluster.secret`: one secret, or a comma-separated list of them during a rotation.
///
/// The first secret signs and encrypts, and all of them are accepted. The `Debug` implementation only prints IDs.
///
/// # Examples
///
/// ```
/// use outpost_credentials::secret::ClusterSecret;
///
/// let secret = ClusterSecret::parse("5f0c9a7e41d2b8366e1a90c4f7d35b28")?;
/// assert!(secret.accepts(secret.id()));
/// assert!(ClusterSecret::parse("changeme").is_err());
/// # Ok::<_, outpost_credentials::secret::ParseSecretError>(())
/// ```
#[derive(Clone)]
pub struct ClusterSecret(Vec<DerivedKeys>);

#[derive(Clone)]
struct DerivedKeys {
    id: String,
    ca: [u8; 32],
    gossip: GossipKey,
}

/// Error returned by [`ClusterSecret::parse`]. The messages never include the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseSecretError {
    /// A secret has too few characters.
    #[error(
        "secret is {0} characters long, but the minimum is {MIN_LENGTH}; generate one with `outpost secret generate`"
    )]
    TooShort(usize),
    /// A secret is repetitive.
    #[error("secret is too predictable; generate one with `outpost secret generate`")]
    Predictable,
    /// The list contains too many secrets.
    #[error("found {0} comma-separated secrets, but the limit is {MAX_SECRETS}")]
    TooMany(usize),
    /// The list contains the same secret twice.
    #[error("the same secret is listed twice")]
    Duplicate,
}

/// Error returned by [`ClusterSecret::issue`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to derive a certificate from the cluster secret: {0}")]
pub struct IssueError(String);

impl From<rcgen::Error> for IssueError {
    fn from(error: rcgen::Error) -> Self {
        Self(error.to_string())
    }
}

impl ClusterSecret {
    /// Formats random bytes as a secret.
    #[must_use]
    pub fn render(random: [u8; 32]) -> String {
        hex::render(&random)
    }

    /// Parses a comma-separated list of secrets. Whitespace around each secret is ignored.
    ///
    /// # Errors
    /// Returns [`ParseSecretError`] if a secret is obviously weak or is listed twice, or if the list is too long.
    pub fn parse(text: &str) -> Result<Self, ParseSecretError> {
        let mut secrets: Vec<DerivedKeys> = Vec::new();
        for secret in text.split(',').map(str::trim) {
            check_strength(secret)?;
            let keys = DerivedKeys::of(secret);
            if secrets.iter().any(|known| known.id == keys.id) {
                return Err(ParseSecretError::Duplicate);
            }
            secrets.push(keys);
        }
        if secrets.len() > MAX_SECRETS {
            return Err(ParseSecretError::TooMany(secrets.len()));
        }
        Ok(Self(secrets))
    }

    /// Returns the ID of the first secret, as 16 hexadecimal digits.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.0[0].id
    }

    /// Returns `true` if any of the secrets has the given ID.
    #[must_use]
    pub fn accepts(&self, id: &str) -> bool {
        self.0.iter().any(|keys| keys.id == id)
    }

    /// Returns one gossip key for each secret.
    #[must_use]
    pub fn gossip_keys(&self) -> Vec<GossipKey> {
        self.0.iter().map(|keys| keys.gossip.clone()).collect()
    }

    /// Creates credentials with a new private key, which are valid for 24 hours from `now` (relative to the Unix epoch).
    ///
    /// # Errors
    /// Returns [`IssueError`] if the name in `role` is not valid in an [`Identity`].
    pub fn issue(&self, role: Role, now: Duration) -> Result<Credentials, IssueError> {
        let identity = Identity { domain: DOMAIN.to_owned(), cluster: CLUSTER.to_owned(), role };
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(identity.to_string().try_into()?)];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = (UNIX_EPOCH + now.saturating_sub(BACKDATE)).into();
        params.not_after = (UNIX_EPOCH + now + VALIDITY).into();
        let key = KeyPair::generate()?;
        let (ca_params, ca_key) = self.0[0].authority()?;
        let certificate = params.signed_by(&key, &Issuer::new(ca_params, ca_key))?;

        let mut authorities = String::new();
        for keys in &self.0 {
            let (ca_params, ca_key) = keys.authority()?;
            authorities += &ca_params.self_signed(&ca_key)?.pem();
        }
        Credentials::from_pem(certificate.pem().as_bytes(), key.serialize_pem().as_bytes(), authorities.as_bytes(), now)
            .map_err(|error| IssueError(error.to_string()))
    }
}

/// Returns `true` if credentials from [`ClusterSecret::issue`] should be replaced at `now` (relative to the Unix epoch).
///
/// That is the case halfway through their validity period, or if the clock has been set back since they were issued.
#[must_use]
pub fn needs_renewal(credentials: &Credentials, now: Duration) -> bool {
    let remaining = credentials.expires.saturating_sub(now);
    remaining < VALIDITY / 2 || remaining > VALIDITY + BACKDATE / 2
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|keys| &keys.id)).finish()
    }
}

impl DerivedKeys {
    fn of(secret: &str) -> Self {
        let expander = crypto::hkdf_sha256().extract_from_secret(Some(b"outpost cluster secret v1"), secret.as_bytes());
        let id: [u8; 8] = tls13::expand(&*expander, &[b"id"]);
        Self {
            id: hex::render(&id),
            ca: tls13::expand(&*expander, &[b"certificate authority"]),
            gossip: GossipKey::new(tls13::expand(&*expander, &[b"gossip"])),
        }
    }

    /// Returns the parameters and key of the CA. Every holder of the secret gets the same result.
    fn authority(&self) -> Result<(CertificateParams, KeyPair), rcgen::Error> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("Outpost cluster secret {}", self.id));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let pkcs8 = [&ED25519_PKCS8_PREFIX[..], &self.ca].concat();
        Ok((params, KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8.into(), &PKCS_ED25519)?))
    }
}

/// Rejects placeholders and repeated patterns. No check can tell whether a string was chosen at random.
fn check_strength(secret: &str) -> Result<(), ParseSecretError> {
    let characters: Vec<char> = secret.chars().collect();
    if characters.len() < MIN_LENGTH {
        return Err(ParseSecretError::TooShort(characters.len()));
    }
    let distinct: BTreeSet<&char> = characters.iter().collect();
    let substrings: BTreeSet<&[char]> = characters.windows(REPEAT_LENGTH).collect();
    if distinct.len() < MIN_DISTINCT || substrings.len() < characters.windows(REPEAT_LENGTH).len() {
        return Err(ParseSecretError::Predictable);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConnection, ServerConnection, pki_types::ServerName};

    use super::*;

    const OLD: &str = "5f0c9a7e41d2b8366e1a90c4f7d35b28";
    const NEW: &str = "c81e4b07d9a3f6520b7e8d14a6c9f350";
    const NOW: Duration = Duration::from_secs(1_800_000_000);

    fn issue(secret: &str, now: Duration) -> Credentials {
        ClusterSecret::parse(secret).unwrap().issue(Role::Node("n1".to_owned()), now).unwrap()
    }

    /// Performs an in-memory handshake between holders of the two secrets.
    fn handshake(client: &str, server: &str) -> Result<(), rustls::Error> {
        let now = Duration::from_secs(rustls::pki_types::UnixTime::now().as_secs());
        let mut client = ClientConnection::new(issue(client, now).client, ServerName::try_from("node").unwrap())?;
        let mut server = ServerConnection::new(issue(server, now).server)?;
        while client.is_handshaking() || server.is_handshaking() {
            let mut bytes = Vec::new();
            client.write_tls(&mut bytes).unwrap();
            if !bytes.is_empty() {
                server.read_tls(&mut &bytes[..]).unwrap();
            }
            server.process_new_packets()?;
            bytes.clear();
            server.write_tls(&mut bytes).unwrap();
            if !bytes.is_empty() {
                client.read_tls(&mut &bytes[..]).unwrap();
            }
            client.process_new_packets()?;
        }
        Ok(())
    }

    #[test]
    fn adjacent_steps_of_a_rotation_trust_each_other() {
        let steps = [OLD.to_owned(), format!("{OLD},{NEW}"), format!("{NEW}, {OLD}\n"), NEW.to_owned()];
        for pair in steps.windows(2) {
            assert_eq!(handshake(&pair[0], &pair[1]), Ok(()));
            assert_eq!(handshake(&pair[1], &pair[0]), Ok(()));
        }
        assert!(handshake(OLD, NEW).is_err());
        assert!(handshake(&steps[2], OLD).is_err(), "the server should reject a client that signs with a new secret");
    }

    /// A change to the derivation would lock every cluster out of its database. The values are from Python's `hmac`.
    #[test]
    fn derivation_is_stable() {
        let secret = ClusterSecret::parse(OLD).unwrap();
        assert_eq!(secret.id(), "db0c08a24b73c367");
        assert_eq!(hex::render(&secret.0[0].ca), "0f74f4ce1ff77292b516b1e4566fa2d06adc3196540427aee26a17607c7587be");
        assert_eq!(
            hex::render(secret.gossip_keys()[0].bytes()),
            "14b1bfaee36ffe6db6959bfb68f95112ff66490517736f3142f01f553ca145df"
        );
        assert_eq!(format!("{secret:?}"), r#"["db0c08a24b73c367"]"#);
    }

    #[test]
    fn weak_secrets_are_rejected() {
        let error = |text: &str| ClusterSecret::parse(text).unwrap_err();
        assert_eq!(error("changeme"), ParseSecretError::TooShort(8));
        assert_eq!(error(&format!("{OLD},")), ParseSecretError::TooShort(0));
        assert_eq!(error(&"0".repeat(64)), ParseSecretError::Predictable);
        assert_eq!(error(&"0123456789abcdef".repeat(4)), ParseSecretError::Predictable);
        assert_eq!(error(&format!("{OLD},{OLD}")), ParseSecretError::Duplicate);
    }

    #[test]
    fn certificate_is_renewed_early_and_after_the_clock_goes_back() {
        let credentials = issue(OLD, NOW);
        assert!(!needs_renewal(&credentials, NOW + Duration::from_secs(11 * 3600)));
        assert!(needs_renewal(&credentials, credentials.renew - Duration::from_secs(3600)));
        assert!(!needs_renewal(&credentials, NOW - Duration::from_secs(60)));
        assert!(needs_renewal(&credentials, NOW - BACKDATE));
    }
}
