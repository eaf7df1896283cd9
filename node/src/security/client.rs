//! The identity of an outside client.

use bytes::Bytes;
use outpost_proto::cluster::v1 as wire;
use prost::Message as _;

/// An outside client, by the certificate and the token that it has shown to the node where its call came in. Other metadata
/// of a client never sets this identity.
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
    /// The client as other nodes receive it.
    encoded: Bytes,
}

/// The claims of a valid token. Its signature, issuer, audience and time were checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    issuer: String,
    subject: String,
    scopes: Vec<String>,
}

impl Token {
    pub(crate) fn new(issuer: String, subject: String, scopes: Vec<String>) -> Self {
        Self { issuer, subject, scopes }
    }

    /// Returns the token's issuer: the claim `iss`.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the token's subject: the claim `sub`.
    #[must_use]
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// Returns the token's scopes: the claim that `auth.jwt.scopes_claim` names.
    #[must_use]
    pub fn scopes(&self) -> &[String] {
        &self.scopes
    }
}

impl ClientIdentity {
    /// Creates a client from the name in its certificate and from its token.
    pub(crate) fn new(certificate: Option<String>, token: Option<Token>) -> Self {
        let told = token.clone().map(|Token { issuer, subject, scopes }| wire::Token { issuer, subject, scopes });
        let told = wire::Client { certificate: certificate.clone().unwrap_or_default(), token: told };
        Self { certificate, token, encoded: told.encode_to_vec().into() }
    }

    /// Decodes a client that another node has sent. Returns `None` if there is none, or if it is malformed.
    pub(crate) fn decode(encoded: Bytes) -> Option<Self> {
        if encoded.is_empty() {
            return None;
        }
        let wire::Client { certificate, token } = wire::Client::decode(encoded.clone()).ok()?;
        let token = token.map(|wire::Token { issuer, subject, scopes }| Token { issuer, subject, scopes });
        Some(Self { certificate: Some(certificate).filter(|name| !name.is_empty()), token, encoded })
    }

    /// Returns a text that tells this client apart from others. Scopes are not in it, since the client's next token may
    /// have others.
    pub(crate) fn key(&self) -> String {
        let certificate = self.certificate.as_deref().unwrap_or_default();
        let (issuer, subject) = self.token.as_ref().map_or(("", ""), |token| (token.issuer(), token.subject()));
        // The lengths keep two clients from having the same text.
        format!("{}:{certificate}{}:{issuer}{subject}", certificate.len(), issuer.len())
    }

    /// Returns the client as other nodes receive it.
    pub(crate) fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Returns the name in the client's certificate: its first URI, or else its first DNS name, or else its common name.
    #[must_use]
    pub fn certificate(&self) -> Option<&str> {
        self.certificate.as_deref()
    }

    /// Returns the token that the client has shown.
    #[must_use]
    pub fn token(&self) -> Option<&Token> {
        self.token.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_round_trips_to_the_next_node() {
        let token = Token::new("https://id.example".to_owned(), "alice".to_owned(), vec!["refunds".to_owned()]);
        let some = |text: &str| Some(text.to_owned());
        for client in [
            ClientIdentity::new(None, Some(token.clone())),
            ClientIdentity::new(some("spiffe://example.org/web"), None),
            ClientIdentity::new(some("web"), Some(token)),
        ] {
            assert_eq!(ClientIdentity::decode(client.encoded().clone()), Some(client));
        }
        let key = |certificate: &str, issuer: &str, subject: &str, scopes: &[&str]| {
            let scopes = scopes.iter().map(ToString::to_string).collect();
            ClientIdentity::new(some(certificate), Some(Token::new(issuer.to_owned(), subject.to_owned(), scopes)))
                .key()
        };
        assert_eq!(key("c", "i", "s", &["a"]), key("c", "i", "s", &["b"]));
        assert_ne!(key("c", "i", "s", &[]), key("ci", "", "s", &[]));
        assert_ne!(key("c", "i", "s", &[]), key("c", "is", "", &[]));
        assert_eq!(ClientIdentity::decode(Bytes::new()), None);
        assert_eq!(ClientIdentity::decode(Bytes::from_static(b"\xff")), None);
    }
}
