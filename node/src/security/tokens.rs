//! Checks the tokens of clients: JSON Web Tokens (RFC 7519), by the keys of a JWK Set (RFC 7517).
//!
//! The node's settings choose the algorithms, not the sender of a token (RFC 8725, section 3.1), and each key is used only
//! with its own algorithms. Tokens that were checked are remembered, since checking a signature takes longer than a call.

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

use super::client::{ClientIdentity, Token};
use crate::config::{JwtSettings, TokenAlgorithm};

/// The most keys of a file.
const MAX_KEYS: usize = 64;
/// The most keys that are tried for one token. Anybody can send a token that does not name its key.
const MAX_TRIED: usize = 4;
/// The most tokens that are remembered.
const MAX_SEEN: NonZeroUsize = NonZeroUsize::new(10_000).expect("it is not zero");
/// The most bytes of names in a token, since the names travel with each call.
const MAX_NAMES: usize = 2 << 10;

/// The keys and rules by which tokens are checked.
pub(crate) struct Tokens {
    keys: Vec<Key>,
    issuer: String,
    audiences: Vec<String>,
    algorithms: Vec<Algorithm>,
    leeway: Duration,
    scopes_claim: String,
    /// The tokens that were checked, by their hashes.
    seen: Mutex<LruCache<blake3::Hash, ValidToken>>,
}

/// The times at which a token is valid, and the client who shows it.
type ValidToken = (Times, Arc<ClientIdentity>);

struct Key {
    id: Option<String>,
    /// The algorithms that the key may be used with.
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

/// The validity of a token, in seconds since 1970.
#[derive(Debug, Clone, Copy)]
struct Times {
    expires: f64,
    not_before: f64,
}

impl Times {
    fn check(self, now: Duration, leeway: Duration) -> Result<(), BadToken> {
        let now = now.as_secs_f64();
        let leeway = leeway.as_secs_f64();
        // RFC 7519, section 4.1.4: a token is invalid on or after its expiry.
        if now >= self.expires + leeway {
            return Err(BadToken::Expired);
        }
        if now + leeway < self.not_before {
            return Err(BadToken::NotYet);
        }
        Ok(())
    }
}

/// The reason why a token is refused. It holds nothing of the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadToken {
    #[error("the token is no JSON Web Token")]
    NotAToken,
    #[error("the token's signature algorithm is not accepted (`auth.jwt.algorithms`)")]
    Algorithm,
    #[error("none of the keys in `auth.jwt.keys` has signed the token")]
    Signature,
    #[error("the token is not of the issuer that is believed (`auth.jwt.issuer`)")]
    Issuer,
    #[error("the token is for another audience (`auth.jwt.audiences`)")]
    Audience,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYet,
    #[error("the token lacks one of the claims `iss`, `sub`, `aud` and `exp`, or they are of the wrong type")]
    Claims,
    #[error("the token's issuer, subject and scopes are longer than 2 KiB together")]
    TooLong,
}

/// The reason why a JWK Set can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeySetError {
    #[error("{0}; a JWK Set is needed: {{\"keys\": [...]}} (RFC 7517)")]
    Json(serde_json::Error),
    #[error("it has {0} keys, and {MAX_KEYS} are the most")]
    TooManyKeys(usize),
    #[error("none of its keys is for signatures by {}", .algorithms.join(", "))]
    NoUsableKey { algorithms: Vec<String> },
    #[error("key {}: {error}", .id.as_deref().unwrap_or("without a name"))]
    InvalidKey { id: Option<String>, error: jsonwebtoken::errors::Error },
}

#[derive(Debug, Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    aud: Audience,
    exp: Number,
    nbf: Option<Number>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// RFC 7519, section 4.1.3: one audience may stand without a list.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Many(Vec<String>),
}

/// The header of a token, as far as it counts.
#[derive(Debug, Deserialize)]
struct Header {
    #[serde(deserialize_with = "algorithm")]
    alg: Algorithm,
    kid: Option<String>,
    /// Extensions that the receiver must understand. There are none that this file understands.
    crit: Option<Value>,
}

impl Header {
    /// Reads the header of a token without its signature.
    fn of(message: &str) -> Result<Self, BadToken> {
        let (header, _) = message.split_once('.').ok_or(BadToken::NotAToken)?;
        let header = BASE64URL_NOPAD.decode(header.as_bytes()).map_err(|_| BadToken::NotAToken)?;
        let header: Self = serde_json::from_slice(&header).map_err(|_| BadToken::NotAToken)?;
        if header.crit.is_some() { Err(BadToken::NotAToken) } else { Ok(header) }
    }
}

/// Reads the name of an algorithm. RFC 9864 calls `EdDSA` with the curve Ed25519 by the curve's name.
fn algorithm<'de, D: Deserializer<'de>>(name: D) -> Result<Algorithm, D::Error> {
    let name = String::deserialize(name)?;
    if name == "Ed25519" { Ok(Algorithm::EdDSA) } else { name.parse().map_err(D::Error::custom) }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<_> = self.keys.iter().map(|key| &key.id).collect();
        f.debug_struct("Tokens").field("issuer", &self.issuer).field("keys", &keys).finish_non_exhaustive()
    }
}

impl Tokens {
    /// Reads a JWK Set.
    ///
    /// # Errors
    /// A description of the problem.
    pub(crate) fn new(set: &[u8], settings: &JwtSettings) -> Result<Self, KeySetError> {
        static PROVIDER: Once = Once::new();
        PROVIDER.call_once(|| {
            // This fails if the application has chosen a provider before, which is as good.
            let _ = aws_lc::DEFAULT_PROVIDER.install_default();
        });
        let set: JwkSet = serde_json::from_slice(set).map_err(KeySetError::Json)?;
        if set.keys.len() > MAX_KEYS {
            return Err(KeySetError::TooManyKeys(set.keys.len()));
        }
        let algorithms = settings.algorithms.iter().map(|algorithm| by(*algorithm)).collect::<Vec<_>>();
        let keys = set.keys.iter().filter_map(|jwk| Key::of(jwk, &algorithms)).collect::<Result<Vec<_>, _>>()?;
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
            seen: Mutex::new(LruCache::new(MAX_SEEN)),
        })
    }

    /// Checks a token at `now`, a time since 1970.
    ///
    /// # Errors
    /// The reason why the token is refused.
    pub(crate) fn check(&self, token: &str, now: Duration) -> Result<Arc<ClientIdentity>, BadToken> {
        let hash = blake3::hash(token.as_bytes());
        let known = self.seen.lock().get(&hash).cloned();
        if let Some((times, client)) = known {
            times.check(now, self.leeway)?;
            return Ok(client);
        }
        let (times, client) = self.verify(token)?;
        times.check(now, self.leeway)?;
        self.seen.lock().put(hash, (times, Arc::clone(&client)));
        Ok(client)
    }

    /// Checks everything but the times.
    fn verify(&self, token: &str) -> Result<ValidToken, BadToken> {
        let (message, signature) = token.rsplit_once('.').ok_or(BadToken::NotAToken)?;
        let header = Header::of(message)?;
        if !self.algorithms.contains(&header.alg) {
            return Err(BadToken::Algorithm);
        }
        for key in self.keys.iter().filter(|key| key.fits(&header)).take(MAX_TRIED) {
            if verify(signature, message.as_bytes(), &key.key, header.alg).map_err(|_| BadToken::NotAToken)? {
                return self.read(insecure_decode_claims(token).map_err(|_| BadToken::Claims)?);
            }
        }
        Err(BadToken::Signature)
    }

    /// Checks the claims of a token whose signature is right.
    fn read(&self, Claims { iss, sub, aud, exp, nbf, others }: Claims) -> Result<ValidToken, BadToken> {
        if iss != self.issuer {
            return Err(BadToken::Issuer);
        }
        let audiences = match &aud {
            Audience::One(audience) => std::slice::from_ref(audience),
            Audience::Many(audiences) => audiences,
        };
        if !audiences.iter().any(|audience| self.audiences.contains(audience)) {
            return Err(BadToken::Audience);
        }
        let times = Times { expires: seconds(exp)?, not_before: nbf.map_or(Ok(0.0), seconds)? };
        let scopes: Vec<String> = match others.get(&self.scopes_claim) {
            // RFC 8693, section 4.2: spaces separate the scopes.
            Some(Value::String(scopes)) => scopes.split_ascii_whitespace().map(ToOwned::to_owned).collect(),
            Some(Value::Array(scopes)) => scopes.iter().filter_map(Value::as_str).map(ToOwned::to_owned).collect(),
            _ => Vec::new(),
        };
        // Each scope takes a few more bytes on the wire.
        let length: usize = scopes.iter().map(|scope| scope.len() + 2).sum::<usize>() + iss.len() + sub.len();
        if length > MAX_NAMES {
            return Err(BadToken::TooLong);
        }
        Ok((times, Arc::new(ClientIdentity::new(None, Some(Token::new(iss, sub, scopes))))))
    }
}

fn seconds(number: Number) -> Result<f64, BadToken> {
    number.as_f64().filter(|seconds| seconds.is_finite()).ok_or(BadToken::Claims)
}

fn by(algorithm: TokenAlgorithm) -> Algorithm {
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

impl Key {
    /// Returns whether this key may have signed a token with this header.
    fn fits(&self, header: &Header) -> bool {
        let is_named = header.kid.is_none() || self.id.is_none() || self.id == header.kid;
        is_named && self.algorithms.contains(&header.alg)
    }

    /// Reads a key. Returns `None` if the key is not for signatures that are accepted here.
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
            // Secret keys are refused, too: whoever can check with a secret key can also sign with it.
            _ => return None,
        };
        // The library does not know the name `Ed25519`. A key of that kind has only one algorithm.
        let is_edwards = matches!(jwk.algorithm, AlgorithmParameters::OctetKeyPair(_));
        let said = jwk.common.key_algorithm.filter(|said| !(is_edwards && *said == KeyAlgorithm::UNKNOWN_ALGORITHM));
        let said = said.map(|algorithm| format!("{algorithm:?}"));
        let mut algorithms = own.to_vec();
        algorithms.retain(|algorithm| {
            accepted.contains(algorithm) && said.as_ref().is_none_or(|said| *said == format!("{algorithm:?}"))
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
