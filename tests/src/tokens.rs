//! A JWT issuer for test clients.

use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, jwk::Jwk};
use rcgen::KeyPair;
use serde_json::{Value, json};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::Interceptor,
};

use crate::authority::wall;

/// The issuer that test nodes trust.
pub const ISSUER: &str = "https://id.example";
/// The audience of the tokens.
pub const AUDIENCE: &str = "shop";

/// An issuer of tokens.
pub struct TokenIssuer {
    key: EncodingKey,
    name: String,
}

impl std::fmt::Debug for TokenIssuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenIssuer").field("name", &self.name).finish_non_exhaustive()
    }
}

impl TokenIssuer {
    /// Creates an issuer with a new key, using `name` as the key ID.
    ///
    /// # Panics
    /// Panics if key generation fails.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let key = KeyPair::generate().expect("key should be valid").serialize_der();
        Self { key: EncodingKey::from_ec_der(&key), name: name.to_owned() }
    }

    /// Returns the public key that verifies the tokens.
    ///
    /// # Panics
    /// Panics if the key is not a valid ES256 key.
    #[must_use]
    pub fn jwk(&self) -> Value {
        let mut jwk = Jwk::from_encoding_key(&self.key, Algorithm::ES256).expect("key is a valid ES256 key");
        jwk.common.key_id = Some(self.name.clone());
        serde_json::to_value(jwk).expect("a JWK is always serializable")
    }

    /// Returns a token that expires in `seconds` seconds. Pass a negative value to get an expired token.
    ///
    /// # Panics
    /// Panics if the key is not a valid ES256 key.
    #[must_use]
    pub fn token(&self, subject: &str, scopes: &str, seconds: i64) -> String {
        let expires = i64::try_from(wall().as_secs()).unwrap_or(i64::MAX).saturating_add(seconds);
        let claims = json!({ "iss": ISSUER, "aud": AUDIENCE, "sub": subject, "scope": scopes, "exp": expires });
        self.sign(&claims)
    }

    /// Returns a token with exactly these claims.
    ///
    /// # Panics
    /// Panics if the key is not a valid ES256 key.
    #[must_use]
    pub fn sign(&self, claims: &Value) -> String {
        let header = Header { kid: Some(self.name.clone()), ..Header::new(Algorithm::ES256) };
        encode(&header, claims, &self.key).expect("key is a valid ES256 key")
    }
}

/// Returns a key set with the keys of these issuers.
#[must_use]
pub fn key_set(issuers: &[&TokenIssuer]) -> String {
    json!({ "keys": issuers.iter().map(|issuer| issuer.jwk()).collect::<Vec<_>>() }).to_string()
}

/// An interceptor that adds a token to each call.
#[derive(Debug, Clone)]
pub struct Bearer(MetadataValue<Ascii>);

impl Bearer {
    /// Returns an interceptor for this token.
    ///
    /// # Panics
    /// Panics if the token is not ASCII.
    #[must_use]
    pub fn new(token: &str) -> Self {
        Self(format!("Bearer {token}").parse().expect("tokens are ASCII"))
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}
