//! A JWT issuer for test clients.

use data_encoding::BASE64URL_NOPAD;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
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
    key: EcdsaKeyPair,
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
        let random = SystemRandom::new();
        let pkcs8 =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).expect("failed to generate key");
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8.as_ref(), &random)
            .expect("key should be valid");
        Self { key, name: name.to_owned() }
    }

    /// Returns the public key that verifies the tokens.
    #[must_use]
    pub fn jwk(&self) -> Value {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|coordinate| BASE64URL_NOPAD.encode(coordinate));
        json!({ "kty": "EC", "crv": "P-256", "alg": "ES256", "kid": self.name, "x": x, "y": y })
    }

    /// Returns a token that expires in `seconds` seconds. Pass a negative value to get an expired token.
    ///
    /// # Panics
    /// Panics if signing fails.
    #[must_use]
    pub fn token(&self, subject: &str, scopes: &str, seconds: i64) -> String {
        let expires = i64::try_from(wall().as_secs()).unwrap_or(i64::MAX).saturating_add(seconds);
        let claims = json!({ "iss": ISSUER, "aud": AUDIENCE, "sub": subject, "scope": scopes, "exp": expires });
        self.sign(&claims)
    }

    /// Returns a token with exactly these claims.
    ///
    /// # Panics
    /// Panics if signing fails.
    #[must_use]
    pub fn sign(&self, claims: &Value) -> String {
        let header = json!({ "alg": "ES256", "kid": self.name });
        let message = [&header, claims].map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes()).expect("failed to sign token");
        format!("{message}.{}", BASE64URL_NOPAD.encode(signature.as_ref()))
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
