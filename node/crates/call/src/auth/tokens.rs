//! Validation of client JSON Web Tokens (RFC 7519) against a JWK Set (RFC 7517).
//!
//! The allowed algorithms come from the node's configuration rather than from the token (RFC 8725, section 3.1), and
//! each key is only used with the algorithms it is intended for. Valid tokens are cached, because verifying a signature
//! takes longer than a typical call.
//!
//! We don't use `jsonwebtoken` (as of version 12), because it has no backend for ring, and takes its backend from a
//! process-wide default. If we enabled one and the application the other, its own calls to that crate would panic. It also
//! rejects the algorithm name `Ed25519` (RFC 9864).

use std::{
    fmt,
    num::NonZeroUsize,
    sync::{Arc, OnceLock},
    time::Duration,
};

use data_encoding::BASE64URL_NOPAD;
use lru::LruCache;
use outpost_core::config::{JwtSettings, TokenAlgorithm};
use outpost_credentials::crypto::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use outpost_json::from_base64;
use parking_lot::Mutex;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IntoDeserializer as _},
};
use serde_json::{Map, Value};

use super::{
    claim_paths,
    client::{ClientIdentity, MAX_IDENTITY_SIZE, Token},
};

/// Maximum number of keys to try per token. This limits the work that an attacker can cause by sending tokens without a
/// key ID.
const MAX_KEYS_TRIED: usize = 4;
/// Minimum size of an RSA modulus, in bytes (RFC 7518, section 3.3).
const MIN_MODULUS_SIZE: usize = 256;
/// Capacity of the cache of validated tokens.
const CACHE_CAPACITY: NonZeroUsize = NonZeroUsize::new(10_000).expect("the capacity is nonzero");
/// Values of the `typ` claim by which Keycloak marks tokens that grant no access. Their other claims can be the same as
/// those of an access token.
const OTHER_TOKEN_TYPES: [&str; 5] = ["ID", "Serialized-ID", "Refresh", "Offline", "Logout"];

/// Validates JWTs against the configured keys, issuer and audiences.
pub struct JwtValidator {
    keys: Vec<VerificationKey>,
    /// Errors for the malformed keys of the set, which are skipped.
    invalid_keys: Vec<KeySetError>,
    /// Error for the first malformed key that a token has named. Until then, such a key is harmless.
    fault: OnceLock<String>,
    settings: JwtSettings,
    /// Cache of validated tokens, keyed by hash.
    cache: Mutex<LruCache<blake3::Hash, ValidToken>>,
}

/// A verified token's validity period and client identity.
type ValidToken = (ValidityPeriod, Arc<ClientIdentity>);

struct VerificationKey {
    id: Option<String>,
    /// Algorithms that this key can be used with.
    algorithms: Vec<TokenAlgorithm>,
    key: PublicKey,
}

enum PublicKey {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An encoded point on an elliptic curve.
    Point(Vec<u8>),
}

#[derive(Deserialize)]
struct JwkSet {
    /// Each key is parsed on its own, so that a malformed one can be skipped.
    keys: Vec<Value>,
}

/// The members of a JSON Web Key that are relevant to verification (RFC 7518, section 6, and RFC 8037).
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    key_ops: Option<Vec<String>>,
    crv: Option<String>,
    x: Option<String>,
    y: Option<String>,
    n: Option<String>,
    e: Option<String>,
}

/// The validity period of a token, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy)]
struct ValidityPeriod {
    expires: f64,
    not_before: f64,
}

impl ValidityPeriod {
    fn check(self, now: Duration, leeway: Duration) -> Result<(), JwtError> {
        let now = now.as_secs_f64();
        let leeway = leeway.as_secs_f64();
        // A token must be rejected on or after its expiration time (RFC 7519, section 4.1.4).
        if now >= self.expires + leeway {
            return Err(JwtError::Expired);
        }
        if now + leeway < self.not_before {
            return Err(JwtError::NotYetValid);
        }
        Ok(())
    }
}

/// Error returned when a JWT is rejected. It never contains any part of the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    #[error("bearer token is not a valid JWT")]
    Malformed,
    #[error("token issuer is not the `issuer` of any section in `auth.jwt`")]
    Issuer,
    #[error("token signature algorithm is not in its issuer's `algorithms` in `auth.jwt`")]
    Algorithm,
    #[error("token is signed with a shared secret; switch its issuer to asymmetric signing keys")]
    SharedSecret,
    #[error("token signature does not match any of its issuer's keys")]
    Signature,
    #[error("token cannot be verified, because its issuer's keys could not be fetched; try again later")]
    KeysUnavailable,
    #[error(
        "token has no `{0}` claim; send an access token, or if another claim names its audience, set `audience_claim` in `auth.jwt`"
    )]
    NoAudience(String),
    #[error("token claim `{0}` does not match its issuer's `audiences` in `auth.jwt`")]
    Audience(String),
    #[error("token has the type `{0}`; send an access token instead")]
    NotAccessToken(&'static str),
    #[error("token has expired")]
    Expired,
    #[error("token is not valid yet")]
    NotYetValid,
    #[error("token claim `{0}` is missing or has the wrong type")]
    Claim(&'static str),
    #[error("token claims exceed the limit of 8 KiB; list the ones that modules need as `claims` in `auth.jwt`")]
    TooLong,
}

impl JwtError {
    /// Returns `true` if the token is not even meant for this check, such as an API key.
    pub(super) fn is_foreign(&self) -> bool {
        matches!(self, Self::Malformed | Self::Issuer)
    }
}

/// Error returned when a JWK Set is invalid.
#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    #[error("invalid JWK Set: {0}; expected {{\"keys\": [...]}} as defined in RFC 7517")]
    Json(serde_json::Error),
    #[error("JWK Set contains no signing key for any of the allowed algorithms ({})", .algorithms.join(", "))]
    NoUsableKey { algorithms: Vec<String> },
    #[error("invalid key {} in JWK Set: {problem}", .id.as_deref().unwrap_or("without a `kid`"))]
    InvalidKey { id: Option<String>, problem: String },
}

/// Returns the issuer that a token names, without verifying anything.
pub(super) fn claimed_issuer(token: &str) -> Result<String, JwtError> {
    #[derive(Deserialize)]
    struct Payload {
        #[serde(default)]
        iss: String,
    }

    let payload: Payload = token.split('.').nth(1).and_then(decode_json).ok_or(JwtError::Malformed)?;
    Ok(payload.iss)
}

/// The JWT header fields that are relevant to validation.
#[derive(Debug, Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Critical extensions. We don't support any, so a token that has this field is rejected.
    crit: Option<Value>,
}

impl Header {
    /// Parses the header from the signed portion of a token (`header.payload`).
    fn of(message: &str) -> Result<Self, JwtError> {
        let (header, _) = message.split_once('.').ok_or(JwtError::Malformed)?;
        let header: Self = decode_json(header).ok_or(JwtError::Malformed)?;
        if header.crit.is_some() { Err(JwtError::Malformed) } else { Ok(header) }
    }
}

/// Decodes the header or the payload of a token.
fn decode_json<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64URL_NOPAD.decode(part.as_bytes()).ok()?).ok()
}

/// Parses an algorithm name. Returns `None` if the algorithm is not supported.
fn parse_algorithm(name: &str) -> Option<TokenAlgorithm> {
    let parsed: Result<_, serde::de::value::Error> = TokenAlgorithm::deserialize(name.into_deserializer());
    parsed.ok()
}

impl fmt::Debug for JwtValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<_> = self.keys.iter().map(|key| &key.id).collect();
        f.debug_struct("JwtValidator")
            .field("issuer", &self.settings.issuer)
            .field("keys", &keys)
            .finish_non_exhaustive()
    }
}

impl JwtValidator {
    /// Creates a validator from a JSON-encoded JWK Set.
    ///
    /// # Errors
    /// Returns an error if the set is malformed or contains no usable keys.
    pub fn new(set: &[u8], settings: &JwtSettings) -> Result<Self, KeySetError> {
        let set: JwkSet = serde_json::from_slice(set).map_err(KeySetError::Json)?;
        let algorithms = &settings.algorithms;
        let mut keys = Vec::new();
        let mut errors = Vec::new();
        for jwk in &set.keys {
            match VerificationKey::of(jwk, algorithms) {
                Ok(key) => keys.extend(key),
                Err(problem) => {
                    errors.push(KeySetError::InvalidKey { id: jwk["kid"].as_str().map(str::to_owned), problem });
                }
            }
        }
        if keys.is_empty() {
            let algorithms = algorithms.iter().map(|algorithm| format!("{algorithm:?}")).collect();
            return Err(errors.pop().unwrap_or(KeySetError::NoUsableKey { algorithms }));
        }
        // Rejecting the whole set would keep its predecessor in use, along with any keys that have been withdrawn since
        // (RFC 7517, section 5).
        for error in &errors {
            tracing::warn!("ignoring {error}");
        }
        Ok(Self {
            keys,
            invalid_keys: errors,
            fault: OnceLock::new(),
            settings: settings.clone(),
            cache: Mutex::new(LruCache::new(CACHE_CAPACITY)),
        })
    }

    /// Validates a token at time `now` (relative to the Unix epoch) and returns the client's identity.
    ///
    /// # Errors
    /// Returns [`JwtError`] if the token is invalid or has expired.
    pub fn check(&self, token: &str, now: Duration) -> Result<Arc<ClientIdentity>, JwtError> {
        let hash = blake3::hash(token.as_bytes());
        // Release the lock right away, so that it isn't held while a signature is verified.
        let known = self.cache.lock().get(&hash).cloned();
        if let Some((times, client)) = known {
            // A cached token may have expired since it was verified.
            times.check(now, self.settings.leeway.get())?;
            return Ok(client);
        }
        let (times, client) = self.verify(token)?;
        times.check(now, self.settings.leeway.get())?;
        // Only valid tokens are cached, so an attacker cannot evict entries by sending garbage.
        self.cache.lock().put(hash, (times, Arc::clone(&client)));
        Ok(client)
    }

    /// Returns `true` if a token names a signing key that is not in the set, so that a newer set might validate it.
    pub(crate) fn lacks_key_for(&self, token: &str) -> bool {
        let Ok(header) = Header::of(token) else { return false };
        let Some(algorithm) = self.allowed_algorithm(&header) else { return false };
        !self.keys.iter().any(|key| key.fits(&header, algorithm))
    }

    /// Returns an error message if tokens have been rejected because their signing key is malformed.
    pub(super) fn fault(&self) -> Option<String> {
        self.fault.get().cloned()
    }

    fn allowed_algorithm(&self, header: &Header) -> Option<TokenAlgorithm> {
        parse_algorithm(&header.alg).filter(|algorithm| self.settings.algorithms.contains(algorithm))
    }

    /// Verifies the signature and all claims except the validity period.
    fn verify(&self, token: &str) -> Result<ValidToken, JwtError> {
        let (message, signature) = token.rsplit_once('.').ok_or(JwtError::Malformed)?;
        let header = Header::of(message)?;
        if header.alg.starts_with("HS") {
            return Err(JwtError::SharedSecret);
        }
        let algorithm = self.allowed_algorithm(&header).ok_or(JwtError::Algorithm)?;
        let signature = BASE64URL_NOPAD.decode(signature.as_bytes()).map_err(|_| JwtError::Malformed)?;
        for key in self.keys.iter().filter(|key| key.fits(&header, algorithm)).take(MAX_KEYS_TRIED) {
            if key.key.verifies(algorithm, message.as_bytes(), &signature) {
                let (_, payload) = message.split_once('.').ok_or(JwtError::Malformed)?;
                return self.read(decode_json(payload).ok_or(JwtError::Malformed)?);
            }
        }
        for error in &self.invalid_keys {
            if matches!(error, KeySetError::InvalidKey { id, .. } if *id == header.kid) {
                self.fault.get_or_init(|| format!("{error}; tokens signed with this key are rejected"));
            }
        }
        Err(JwtError::Signature)
    }

    /// Validates the claims of a token whose signature has been verified.
    fn read(&self, mut claims: Map<String, Value>) -> Result<ValidToken, JwtError> {
        let JwtSettings { issuer, scopes_claim, .. } = &self.settings;
        if claims.get("iss").and_then(Value::as_str) != Some(issuer) {
            return Err(JwtError::Issuer);
        }
        let subject = claims.get("sub").and_then(Value::as_str).filter(|subject| !subject.is_empty());
        let subject = subject.ok_or(JwtError::Claim("sub"))?.to_owned();
        if let Some(kind) = claims.get("typ")
            && let Some(kind) = OTHER_TOKEN_TYPES.into_iter().find(|other| kind == other)
        {
            return Err(JwtError::NotAccessToken(kind));
        }
        self.check_audience(&claims)?;
        let times = ValidityPeriod {
            expires: claims.get("exp").and_then(Value::as_f64).ok_or(JwtError::Claim("exp"))?,
            not_before: match claims.get("nbf") {
                None | Some(Value::Null) => 0.0,
                Some(time) => time.as_f64().ok_or(JwtError::Claim("nbf"))?,
            },
        };
        let scopes: Vec<String> = match claim_paths::find(&claims, scopes_claim) {
            // Scopes are space-separated (RFC 8693, section 4.2).
            Some(Value::String(scopes)) => scopes.split_ascii_whitespace().map(ToOwned::to_owned).collect(),
            Some(scopes) => claim_paths::strings(scopes).map(ToOwned::to_owned).collect(),
            None => Vec::new(),
        };
        if let Some(paths) = &self.settings.claims {
            // A nested claim becomes one whose name is its path.
            claims = paths
                .iter()
                .filter_map(|path| Some((path.clone(), claim_paths::find(&claims, path)?.clone())))
                .collect();
        }
        let expires_at = Duration::try_from_secs_f64(times.expires + self.settings.leeway.get().as_secs_f64()).ok();
        let client = ClientIdentity::of_jwt(Token::verified(issuer.clone(), subject, scopes, claims), expires_at);
        if client.encoded().len() > MAX_IDENTITY_SIZE {
            return Err(JwtError::TooLong);
        }
        Ok((times, Arc::new(client)))
    }

    fn check_audience(&self, claims: &Map<String, Value>) -> Result<(), JwtError> {
        let audience_claim = &self.settings.audience_claim;
        let audience =
            claim_paths::find(claims, audience_claim).ok_or_else(|| JwtError::NoAudience(audience_claim.clone()))?;
        if !self.accepts(audience) {
            return Err(JwtError::Audience(audience_claim.clone()));
        }
        // The claim that names a token's client doesn't override an `aud` that names another API (RFC 7519, section 4.1.3).
        if claims.get("aud").is_some_and(|audience| !audience.is_null() && !self.accepts(audience)) {
            return Err(JwtError::Audience("aud".to_owned()));
        }
        Ok(())
    }

    fn accepts(&self, audience: &Value) -> bool {
        claim_paths::strings(audience).any(|name| self.settings.audiences.iter().any(|accepted| accepted == name))
    }
}

impl VerificationKey {
    /// Returns `true` if this key is a candidate for verifying a token with the given header.
    fn fits(&self, header: &Header, algorithm: TokenAlgorithm) -> bool {
        let is_named = header.kid.is_none() || self.id.is_none() || self.id == header.kid;
        is_named && self.algorithms.contains(&algorithm)
    }

    /// Converts a JWK. Returns `None` if it is not a signing key for one of the `accepted` algorithms.
    fn of(jwk: &Value, accepted: &[TokenAlgorithm]) -> Result<Option<Self>, String> {
        use TokenAlgorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};

        let jwk = Jwk::deserialize(jwk).map_err(|error| error.to_string())?;
        if jwk.r#use.as_deref().is_some_and(|usage| usage != "sig")
            || jwk.key_ops.as_ref().is_some_and(|operations| !operations.iter().any(|it| it == "verify"))
        {
            return Ok(None);
        }
        let mut algorithms = match (jwk.kty.as_str(), jwk.crv.as_deref()) {
            ("RSA", _) => vec![RS256, RS384, RS512, PS256, PS384, PS512],
            ("EC", Some("P-256")) => vec![ES256],
            ("EC", Some("P-384")) => vec![ES384],
            ("OKP", Some("Ed25519")) => vec![EdDSA],
            // This also skips symmetric keys, since anyone who can verify with one can also forge tokens.
            _ => return Ok(None),
        };
        algorithms.retain(|algorithm| accepted.contains(algorithm));
        if let Some(declared) = &jwk.alg {
            algorithms.retain(|algorithm| Some(*algorithm) == parse_algorithm(declared));
        }
        if algorithms.is_empty() {
            return Ok(None);
        }
        let key = PublicKey::of(&jwk)?;
        Ok(Some(Self { id: jwk.kid, algorithms, key }))
    }
}

impl PublicKey {
    fn of(jwk: &Jwk) -> Result<Self, String> {
        let decode = |member: &str, value: &Option<String>| {
            let text = value.as_deref().ok_or_else(|| format!("`{member}` is missing"))?;
            from_base64(text.as_bytes()).ok_or_else(|| format!("`{member}` is not valid base64"))
        };
        // Some issuers add a zero byte in front of the modulus (RFC 7518, section 6.3.1.1).
        let trim = |number: Vec<u8>| -> Vec<u8> { number.into_iter().skip_while(|byte| *byte == 0).collect() };
        Ok(match jwk.kty.as_str() {
            "RSA" => {
                let modulus = trim(decode("n", &jwk.n)?);
                if modulus.len() < MIN_MODULUS_SIZE {
                    return Err(format!("the modulus has {} bits, but at least 2048 are required", 8 * modulus.len()));
                }
                Self::Rsa { modulus, exponent: trim(decode("e", &jwk.e)?) }
            }
            "EC" => {
                let size: usize = if jwk.crv.as_deref() == Some("P-384") { 48 } else { 32 };
                // The byte 4 marks an uncompressed point (SEC 1, section 2.3.3).
                let mut point = vec![4];
                // Some issuers write a coordinate like an RSA modulus, instead of giving it a fixed size.
                for coordinate in [trim(decode("x", &jwk.x)?), trim(decode("y", &jwk.y)?)] {
                    let padding = size.checked_sub(coordinate.len()).ok_or("a coordinate is too long for its curve")?;
                    point.resize(point.len() + padding, 0);
                    point.extend(coordinate);
                }
                Self::Point(point)
            }
            _ => Self::Point(decode("x", &jwk.x)?),
        })
    }

    /// Returns `true` if `signed` is this key's signature of `message`.
    fn verifies(&self, algorithm: TokenAlgorithm, message: &[u8], signed: &[u8]) -> bool {
        match self {
            Self::Rsa { modulus, exponent } => {
                let parameters = match algorithm {
                    TokenAlgorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    TokenAlgorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    TokenAlgorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    TokenAlgorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
                    TokenAlgorithm::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
                    TokenAlgorithm::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                RsaPublicKeyComponents { n: modulus, e: exponent }.verify(parameters, message, signed).is_ok()
            }
            Self::Point(point) => {
                let parameters: &'static dyn signature::VerificationAlgorithm = match algorithm {
                    TokenAlgorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
                    TokenAlgorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
                    TokenAlgorithm::EdDSA => &signature::ED25519,
                    _ => return false,
                };
                UnparsedPublicKey::new(parameters, point).verify(message, signed).is_ok()
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
