//! The identity of an external client.

use std::time::Duration;

use bytes::Bytes;
use outpost_proto::cluster::v1 as wire;
use prost::Message as _;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::claim_paths;

/// Maximum size of an encoded token, in bytes. The token is attached to every call.
pub(crate) const MAX_IDENTITY_SIZE: usize = 8 << 10;

/// The authenticated identity of an external client.
///
/// The identity is derived from the TLS certificate and bearer token that the client presented to the ingress node.
/// Clients cannot set or override it through other metadata.
///
/// ```
/// fn name(client: &outpost::ClientIdentity) -> Option<&str> {
///     let subject = client.token().map(|token| token.subject());
///     subject.or(client.certificate())
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientIdentity {
    certificate: Option<String>,
    token: Option<Token>,
    /// Time since the Unix epoch at which the token stops being accepted. Only the node that has verified it knows this.
    token_expires_at: Option<Duration>,
    /// The reason why the client's bearer token was not accepted, if it has sent one.
    rejection: Option<wire::TokenRejection>,
    /// Cached wire encoding, used when a call is forwarded to another node.
    encoded: Bytes,
}

/// The claims of an authenticated user.
///
/// A token comes either from a JWT whose signature, issuer, audience and validity period the node has verified, or from
/// a web module that has passed its own session to [`Caller::run_as`](crate::context::caller::Caller::run_as).
///
/// # Examples
///
/// ```
/// use outpost::Token;
///
/// let token = Token::new("ada").with_claim("tenant", "acme").with_claim("roles", ["admin"]);
/// assert_eq!(token.claim::<String>("tenant").unwrap(), "acme");
/// assert_eq!(token.claim::<Vec<String>>("roles").unwrap(), ["admin"]);
/// assert_eq!(token.claim::<u64>("tenant"), None);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    issuer: String,
    subject: String,
    scopes: Vec<String>,
    /// A JSON object. Most calls never read it, so it is only parsed on demand.
    claims: String,
}

impl Token {
    /// Creates a token for a user that the application has authenticated itself.
    ///
    /// Its issuer is empty, which is never the case for a verified JWT.
    pub fn new(subject: impl Into<String>) -> Self {
        Self::verified(String::new(), subject.into(), Vec::new(), Map::new())
    }

    pub(crate) fn verified(issuer: String, subject: String, scopes: Vec<String>, claims: Map<String, Value>) -> Self {
        Self { issuer, subject, scopes, claims: Value::Object(claims).to_string() }
    }

    /// Returns all claims.
    pub(crate) fn all_claims(&self) -> Map<String, Value> {
        serde_json::from_str(&self.claims).unwrap_or_default()
    }

    /// Adds a claim, replacing any other of the same name.
    ///
    /// Claims are sent along with every call to another node, so keep them small.
    #[must_use]
    pub fn with_claim(self, name: &str, value: impl Into<Value>) -> Self {
        let mut claims = self.parse_claims();
        claims.insert(name.to_owned(), value.into());
        Self::verified(self.issuer, self.subject, self.scopes, claims)
    }

    /// Returns the token's issuer (the `iss` claim).
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the token's subject (the `sub` claim).
    #[must_use]
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// Returns the token's scopes, taken from the claim that its issuer's `scopes_claim` setting names.
    #[must_use]
    pub fn scopes(&self) -> &[String] {
        &self.scopes
    }

    /// Returns a claim, or `None` if the token doesn't have it or it is not a `T`.
    ///
    /// `path` is a name, or leads into an object, as `app_metadata.tenant` does. All claims of a JWT are available, unless
    /// its issuer's `claims` setting selects some of them.
    #[must_use]
    pub fn claim<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        T::deserialize(claim_paths::find(&self.parse_claims(), path)?).ok()
    }

    fn parse_claims(&self) -> Map<String, Value> {
        serde_json::from_str(&self.claims).unwrap_or_default()
    }
}

impl ClientIdentity {
    /// Creates an identity from a certificate name and a verified token.
    pub(crate) fn new(certificate: Option<String>, token: Option<Token>) -> Self {
        Self::encode(certificate, token, None)
    }

    /// Creates the identity of a client that has presented a valid JWT.
    pub(crate) fn of_jwt(token: Token, expires_at: Option<Duration>) -> Self {
        Self { token_expires_at: expires_at, ..Self::new(None, Some(token)) }
    }

    /// Returns an identity with the same token and the given certificate name.
    pub(crate) fn with_certificate(&self, certificate: Option<String>) -> Self {
        Self { token_expires_at: self.token_expires_at, ..Self::new(certificate, self.token.clone()) }
    }

    /// Returns the time since the Unix epoch at which the token stops being accepted, if this node has verified it.
    #[doc(hidden)]
    pub fn token_expires_at(&self) -> Option<Duration> {
        self.token_expires_at
    }

    /// Creates the identity of a client whose token was not accepted.
    pub(crate) fn rejected(certificate: Option<String>, rejection: wire::TokenRejection) -> Self {
        Self::encode(certificate, None, Some(rejection))
    }

    fn encode(certificate: Option<String>, token: Option<Token>, rejection: Option<wire::TokenRejection>) -> Self {
        let proto = token.clone().map(|Token { issuer, subject, scopes, claims }| wire::Token {
            issuer,
            subject,
            scopes,
            claims,
        });
        let proto = wire::Client {
            certificate: certificate.clone().unwrap_or_default(),
            token: proto,
            rejection: rejection.clone(),
        };
        Self { certificate, token, token_expires_at: None, rejection, encoded: proto.encode_to_vec().into() }
    }

    /// Decodes an identity forwarded by another node. Returns `None` if the input is empty or malformed.
    #[doc(hidden)]
    pub fn decode(encoded: Bytes) -> Option<Self> {
        if encoded.is_empty() {
            return None;
        }
        let wire::Client { certificate, token, rejection } = wire::Client::decode(encoded.clone()).ok()?;
        let token =
            token.map(|wire::Token { issuer, subject, scopes, claims }| Token { issuer, subject, scopes, claims });
        let certificate = Some(certificate).filter(|name| !name.is_empty());
        Some(Self { certificate, token, token_expires_at: None, rejection, encoded })
    }

    /// Returns `true` if this identity is nothing but the reason why a token was not accepted.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.certificate.is_none() && self.token.is_none()
    }

    pub(crate) fn rejection(&self) -> Option<&wire::TokenRejection> {
        self.rejection.as_ref()
    }

    /// Returns a string that uniquely identifies this client. Scopes are excluded, because they can differ between
    /// tokens issued to the same client.
    #[doc(hidden)]
    pub fn key(&self) -> String {
        if self.is_anonymous() {
            return String::new();
        }
        let certificate = self.certificate.as_deref().unwrap_or_default();
        let (issuer, subject) = self.token.as_ref().map_or(("", ""), |token| (token.issuer(), token.subject()));
        // The length prefixes prevent different identities from producing the same key.
        format!("{}:{certificate}{}:{issuer}{subject}", certificate.len(), issuer.len())
    }

    /// Returns the wire encoding of this identity.
    #[doc(hidden)]
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Returns the name in the client's certificate, if it presented one.
    ///
    /// This is the first URI in the certificate's subject alternative names, falling back to the first DNS name and
    /// then to the common name.
    #[must_use]
    pub fn certificate(&self) -> Option<&str> {
        self.certificate.as_deref()
    }

    /// Returns the client's verified bearer token or session, if it has one.
    #[must_use]
    pub fn token(&self) -> Option<&Token> {
        self.token.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_round_trips_through_wire_encoding() {
        let token = Token::verified(
            "https://id.example".to_owned(),
            "alice".to_owned(),
            vec!["refunds".to_owned()],
            Map::new(),
        );
        let token = token.with_claim("tenant", "acme");
        let some = |text: &str| Some(text.to_owned());
        for client in [
            ClientIdentity::new(None, Some(token.clone())),
            ClientIdentity::new(some("spiffe://example.org/web"), None),
            ClientIdentity::new(some("web"), Some(token)),
            ClientIdentity::rejected(
                None,
                wire::TokenRejection { code: 16, message: "expired".to_owned(), is_foreign: false },
            ),
        ] {
            assert_eq!(ClientIdentity::decode(client.encoded().clone()), Some(client));
        }
        let key = |certificate: &str, issuer: &str, subject: &str, scopes: &[&str]| {
            let scopes = scopes.iter().map(ToString::to_string).collect();
            ClientIdentity::new(
                some(certificate),
                Some(Token::verified(issuer.to_owned(), subject.to_owned(), scopes, Map::new())),
            )
            .key()
        };
        assert_eq!(key("c", "i", "s", &["a"]), key("c", "i", "s", &["b"]));
        assert_ne!(key("c", "i", "s", &[]), key("ci", "", "s", &[]));
        assert_ne!(key("c", "i", "s", &[]), key("c", "is", "", &[]));
        assert_eq!(ClientIdentity::decode(Bytes::new()), None);
        assert_eq!(ClientIdentity::decode(Bytes::from_static(b"\xff")), None);
    }
}
