//! Validation of client JSON Web Tokens (RFC 7519) against a JWK Set (RFC 7517).
//!
//! The allowed algorithms come from the node's configuration rather than from the token (RFC 8725, section 3.1), and
//! each key is only used with the algorithms it is intended for. Valid tokens are cached, because verifying a signature
//! takes longer than a typical call.

use std::{
    fmt,
    num::NonZeroUsize,
    sync::{Arc, Once},
    time::Duration,
};

use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey,
    crypto::{aws_lc, verify},
    dangerous::insecure_decode_claims,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, JwkSet, KeyAlgorithm, PublicKeyUse},
};
use lru::LruCache;
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::{Map, Number, Value};

use super::client::{ClientIdentity, MAX_IDENTITY_SIZE, Token};
use crate::config::{JwtSettings, TokenAlgorithm};

/// Maximum number of keys in a JWK Set.
const MAX_KEYS: usize = 64;
/// Maximum number of keys to try per token. This limits the work that an attacker can cause by sending tokens without a
/// key ID.
const MAX_KEYS_TRIED: usize = 4;
/// Capacity of the cache of validated tokens.
const CACHE_CAPACITY: NonZeroUsize = NonZeroUsize::new(10_000).expect("the capacity is nonzero");

/// Validates JWTs against the configured keys, issuer and audiences.
pub(crate) struct JwtValidator {
    keys: Vec<VerificationKey>,
    issuer: String,
    audiences: Vec<String>,
    algorithms: Vec<Algorithm>,
    leeway: Duration,
    scopes_claim: String,
    /// The claims that are passed on to modules, or `None` for all of them.
    claims: Option<Vec<String>>,
    /// Cache of validated tokens, keyed by hash.
    cache: Mutex<LruCache<blake3::Hash, ValidToken>>,
}

/// A verified token's validity period and client identity.
type ValidToken = (ValidityPeriod, Arc<ClientIdentity>);

struct VerificationKey {
    id: Option<String>,
    /// Algorithms that this key can be used with.
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwtError {
    #[error("bearer token is not a valid JWT")]
    Malformed,
    #[error("token signature algorithm is not allowed by `auth.jwt.algorithms`")]
    Algorithm,
    #[error("token signature does not match any of the issuer's keys (`auth.jwt.keys`)")]
    Signature,
    #[error("token issuer does not match `auth.jwt.issuer`")]
    Issuer,
    #[error("token audience does not match `auth.jwt.audiences`")]
    Audience,
    #[error("token has expired")]
    Expired,
    #[error("token is not valid yet")]
    NotYetValid,
    #[error("token has missing or invalid claims; `iss`, `sub`, `aud` and `exp` are required")]
    Claims,
    #[error("token claims exceed the limit of 8 KiB; list the ones that modules need in `auth.jwt.claims`")]
    TooLong,
}

/// Error returned when a JWK Set is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeySetError {
    #[error("invalid JWK Set: {0}; expected {{\"keys\": [...]}} as defined in RFC 7517")]
    Json(serde_json::Error),
    #[error("JWK Set contains {0} keys, which exceeds the limit of {MAX_KEYS}")]
    TooManyKeys(usize),
    #[error("JWK Set contains no signing key for any of the allowed algorithms ({})", .algorithms.join(", "))]
    NoUsableKey { algorithms: Vec<String> },
    #[error("invalid key {} in JWK Set: {error}", .id.as_deref().unwrap_or("without a `kid`"))]
    InvalidKey { id: Option<String>, error: jsonwebtoken::errors::Error },
}

#[derive(Debug, Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    aud: Audience,
    exp: Number,
    nbf: Option<Number>,
}

/// The `aud` claim, which can be either a single string or an array (RFC 7519, section 4.1.3).
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Many(Vec<String>),
}

/// The JWT header fields that are relevant to validation.
#[derive(Debug, Deserialize)]
struct Header {
    #[serde(deserialize_with = "algorithm")]
    alg: Algorithm,
    kid: Option<String>,
    /// Critical extensions. We don't support any, so a token that has this field is rejected.
    crit: Option<Value>,
}

impl Header {
    /// Parses the header from the signed portion of a token (`header.payload`).
    fn of(message: &str) -> Result<Self, JwtError> {
        let (header, _) = message.split_once('.').ok_or(JwtError::Malformed)?;
        let header = BASE64URL_NOPAD.decode(header.as_bytes()).map_err(|_| JwtError::Malformed)?;
        let header: Self = serde_json::from_slice(&header).map_err(|_| JwtError::Malformed)?;
        if header.crit.is_some() { Err(JwtError::Malformed) } else { Ok(header) }
    }
}

/// Deserializes an algorithm name, accepting `Ed25519` as an alias for `EdDSA` (RFC 9864).
fn algorithm<'de, D: Deserializer<'de>>(name: D) -> Result<Algorithm, D::Error> {
    let name = String::deserialize(name)?;
    if name == "Ed25519" { Ok(Algorithm::EdDSA) } else { name.parse().map_err(D::Error::custom) }
}

impl fmt::Debug for JwtValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<_> = self.keys.iter().map(|key| &key.id).collect();
        f.debug_struct("JwtValidator").field("issuer", &self.issuer).field("keys", &keys).finish_non_exhaustive()
    }
}

impl JwtValidator {
    /// Creates a validator from a JSON-encoded JWK Set.
    ///
    /// # Errors
    /// Returns an error if the set is malformed, is too large, or contains no usable keys.
    pub(crate) fn new(set: &[u8], settings: &JwtSettings) -> Result<Self, KeySetError> {
        static PROVIDER: Once = Once::new();
        PROVIDER.call_once(|| {
            // This only fails if the application has already installed a provider, in which case we use that one.
            let _ = aws_lc::DEFAULT_PROVIDER.install_default();
        });
        let set: JwkSet = serde_json::from_slice(set).map_err(KeySetError::Json)?;
        if set.keys.len() > MAX_KEYS {
            return Err(KeySetError::TooManyKeys(set.keys.len()));
        }
        let algorithms = settings.algorithms.iter().map(|algorithm| to_jwt_algorithm(*algorithm)).collect::<Vec<_>>();
        let keys =
            set.keys.iter().filter_map(|jwk| VerificationKey::of(jwk, &algorithms)).collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() {
            let algorithms = algorithms.iter().map(|algorithm| format!("{algorithm:?}")).collect();
            return Err(KeySetError::NoUsableKey { algorithms });
        }
        Ok(Self {
            keys,
            issuer: settings.issuer.clone(),
            audiences: settings.audiences.clone(),
            algorithms,
            leeway: settings.leeway.get(),
            scopes_claim: settings.scopes_claim.clone(),
            claims: settings.claims.clone(),
            cache: Mutex::new(LruCache::new(CACHE_CAPACITY)),
        })
    }

    /// Validates a token at time `now` (relative to the Unix epoch) and returns the client's identity.
    ///
    /// # Errors
    /// Returns [`JwtError`] if the token is invalid or has expired.
    pub(crate) fn check(&self, token: &str, now: Duration) -> Result<Arc<ClientIdentity>, JwtError> {
        let hash = blake3::hash(token.as_bytes());
        // Release the lock right away, so that it isn't held while a signature is verified.
        let known = self.cache.lock().get(&hash).cloned();
        if let Some((times, client)) = known {
            // A cached token may have expired since it was verified.
            times.check(now, self.leeway)?;
            return Ok(client);
        }
        let (times, client) = self.verify(token)?;
        times.check(now, self.leeway)?;
        // Only valid tokens are cached, so an attacker cannot evict entries by sending garbage.
        self.cache.lock().put(hash, (times, Arc::clone(&client)));
        Ok(client)
    }

    /// Returns `true` if a token names a signing key that is not in the set, so that a newer set might validate it.
    pub(crate) fn lacks_key_for(&self, token: &str) -> bool {
        let Ok(header) = Header::of(token) else { return false };
        self.algorithms.contains(&header.alg) && !self.keys.iter().any(|key| key.fits(&header))
    }

    /// Verifies the signature and all claims except the validity period.
    fn verify(&self, token: &str) -> Result<ValidToken, JwtError> {
        let (message, signature) = token.rsplit_once('.').ok_or(JwtError::Malformed)?;
        let header = Header::of(message)?;
        if !self.algorithms.contains(&header.alg) {
            return Err(JwtError::Algorithm);
        }
        for key in self.keys.iter().filter(|key| key.fits(&header)).take(MAX_KEYS_TRIED) {
            if verify(signature, message.as_bytes(), &key.key, header.alg).map_err(|_| JwtError::Malformed)? {
                // Decoding without verification is safe here, because the signature has just been checked.
                return self.read(insecure_decode_claims(token).map_err(|_| JwtError::Claims)?);
            }
        }
        Err(JwtError::Signature)
    }

    /// Validates the claims of a token whose signature has been verified.
    fn read(&self, mut claims: Map<String, Value>) -> Result<ValidToken, JwtError> {
        let Claims { iss, sub, aud, exp, nbf } = Claims::deserialize(&claims).map_err(|_| JwtError::Claims)?;
        if iss != self.issuer {
            return Err(JwtError::Issuer);
        }
        let audiences = match &aud {
            Audience::One(audience) => std::slice::from_ref(audience),
            Audience::Many(audiences) => audiences,
        };
        if !audiences.iter().any(|audience| self.audiences.contains(audience)) {
            return Err(JwtError::Audience);
        }
        let times = ValidityPeriod { expires: seconds(exp)?, not_before: nbf.map_or(Ok(0.0), seconds)? };
        let scopes: Vec<String> = match claims.get(&self.scopes_claim) {
            // Scopes are space-separated (RFC 8693, section 4.2).
            Some(Value::String(scopes)) => scopes.split_ascii_whitespace().map(ToOwned::to_owned).collect(),
            Some(Value::Array(scopes)) => scopes.iter().filter_map(Value::as_str).map(ToOwned::to_owned).collect(),
            _ => Vec::new(),
        };
        if let Some(selected) = &self.claims {
            claims.retain(|name, _| selected.contains(name));
        }
        let client = ClientIdentity::new(None, Some(Token::verified(iss, sub, scopes, claims)));
        if client.encoded().len() > MAX_IDENTITY_SIZE {
            return Err(JwtError::TooLong);
        }
        Ok((times, Arc::new(client)))
    }
}

fn seconds(number: Number) -> Result<f64, JwtError> {
    number.as_f64().filter(|seconds| seconds.is_finite()).ok_or(JwtError::Claims)
}

fn to_jwt_algorithm(algorithm: TokenAlgorithm) -> Algorithm {
    match algorithm {
        TokenAlgorithm::ES256 => Algorithm::ES256,
        TokenAlgorithm::ES384 => Algorithm::ES384,
        TokenAlgorithm::EdDSA => Algorithm::EdDSA,
        TokenAlgorithm::RS256 => Algorithm::RS256,
        TokenAlgorithm::RS384 => Algorithm::RS384,
        TokenAlgorithm::RS512 => Algorithm::RS512,
        TokenAlgorithm::PS256 => Algorithm::PS256,
        TokenAlgorithm::PS384 => Algorithm::PS384,
        TokenAlgorithm::PS512 => Algorithm::PS512,
    }
}

impl VerificationKey {
    /// Returns `true` if this key is a candidate for verifying a token with the given header.
    fn fits(&self, header: &Header) -> bool {
        let is_named = header.kid.is_none() || self.id.is_none() || self.id == header.kid;
        is_named && self.algorithms.contains(&header.alg)
    }

    /// Converts a JWK. Returns `None` if it is not a signing key for one of the `accepted` algorithms.
    fn of(jwk: &Jwk, accepted: &[Algorithm]) -> Option<Result<Self, KeySetError>> {
        if jwk.common.public_key_use.as_ref().is_some_and(|usage| *usage != PublicKeyUse::Signature) {
            return None;
        }
        let own = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => AlgorithmFamily::Rsa.algorithms(),
            AlgorithmParameters::EllipticCurve(curve) => match curve.curve {
                EllipticCurve::P256 => &[Algorithm::ES256][..],
                EllipticCurve::P384 => &[Algorithm::ES384][..],
                _ => return None,
            },
            AlgorithmParameters::OctetKeyPair(_) => AlgorithmFamily::Ed.algorithms(),
            // This also skips symmetric keys, since anyone who can verify with one can also forge tokens.
            _ => return None,
        };
        // `jsonwebtoken` parses `Ed25519` as an unknown algorithm. We can ignore that, because these keys only support
        // one algorithm.
        let is_edwards = matches!(jwk.algorithm, AlgorithmParameters::OctetKeyPair(_));
        let declared =
            jwk.common.key_algorithm.filter(|declared| !(is_edwards && *declared == KeyAlgorithm::UNKNOWN_ALGORITHM));
        let declared = declared.map(|algorithm| format!("{algorithm:?}"));
        let mut algorithms = own.to_vec();
        algorithms.retain(|algorithm| {
            accepted.contains(algorithm)
                && declared.as_ref().is_none_or(|declared| *declared == format!("{algorithm:?}"))
        });
        if algorithms.is_empty() {
            return None;
        }
        let id = jwk.common.key_id.clone();
        match DecodingKey::from_jwk(jwk) {
            Ok(key) => Some(Ok(Self { id, algorithms, key })),
            Err(error) => Some(Err(KeySetError::InvalidKey { id, error })),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
