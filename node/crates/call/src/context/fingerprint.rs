//! Decides whether a call with a used idempotency key is a retry, which may receive the stored result.
//!
//! The result is looked up before the method runs, and thus before it could check an API key or a cookie. We cannot know
//! which headers a method authenticates with, so a retry must repeat all that aren't known to vary between attempts. The
//! same goes for the claims of a token, since one user can act for several tenants.

use http::{HeaderMap, HeaderName};

use super::{error::CallError, idempotency::IDEMPOTENCY_KEY};
use crate::auth::client::Token;

/// The headers that describe an attempt or its transport. A final `*` matches any suffix.
const VARYING: &str = "accept* cache-control connect-* connection content-* date early-data expect grpc-* host \
    idempotency-key keep-alive origin outpost-* pragma priority referer sec-* te transfer-encoding user-agent x-grpc-web \
    x-user-agent";
/// Proxies, CDNs and tracing systems add these headers to each attempt. A vendor that also passes on identities gets no
/// wildcard.
const VARYING_IN_TRANSIT: &str = "b3 baggage cdn-loop cf-connecting-* cf-ip* cf-ray cf-visitor cloudfront-* fastly-* \
    fly-client-ip fly-forwarded-* fly-region forwarded newrelic rndr-id total-route-time true-client-ip via x-amz-cf-id \
    x-appgw-* x-arr-log-id x-azure-* x-b3-* x-client-ip x-client-port x-datadog-* x-envoy-* x-forwarded-for \
    x-forwarded-host x-forwarded-port x-forwarded-proto x-forwarded-scheme x-forwarded-server x-original-forwarded-for \
    x-queue-start x-railway-edge x-real-ip x-request-start x-timer x-varnish x-vercel-forwarded-for x-vercel-id \
    x-vercel-ip-* x-vercel-proxied-for";
/// Parts of the names that tracing systems and client libraries give such headers.
const VARYING_PARTS: [&str; 6] = ["attempt", "correlation", "request-id", "requestid", "retry", "trace"];
/// The claims that describe a token or a login rather than its user, including those of well-known providers.
const VARYING_CLAIMS: &str = "aal acr aio amr at_hash auth_time c_hash exp fva iat ipaddr jti nbf nonce origin_jti rh \
    event_id session_id session_state sid uti xms_*";

/// Identifies the request that a stored result belongs to. Comparisons skip a hash of 0, which means unknown.
#[derive(Debug, Clone, Copy, Default)]
pub struct Fingerprint {
    /// Hash of the definition of the request's type.
    pub schema: u64,
    /// Hash of the request's canonical form.
    pub request: u64,
    /// Hash of the headers and claims that may identify the client.
    pub credentials: u64,
}

impl Fingerprint {
    pub fn new(schema: u64, canonical_form: &[u8]) -> Self {
        Self { schema, request: hash(canonical_form), credentials: 0 }
    }

    /// Adds what a method can learn about its client, which includes the headers if it `has_metadata`.
    #[must_use]
    pub fn with_client(self, headers: &HeaderMap, has_metadata: bool, token: Option<&Token>) -> Self {
        // Nobody can guess a call ID. The key, which is not stored, also keeps the hash from revealing a password.
        let Ok(Some(key)) = super::idempotency::key(headers) else { return self };
        if !has_metadata && token.is_none() {
            return self;
        }
        let mut lines = vec![[IDEMPOTENCY_KEY.as_ref(), key.as_bytes()].join(&b':')];
        for (name, value) in headers {
            let is_token = token.is_some() && name == http::header::AUTHORIZATION;
            if has_metadata && !is_token && !varies(name) {
                lines.push([name.as_ref(), value.as_bytes()].join(&b':'));
            }
        }
        for (name, mut value) in token.map(Token::all_claims).unwrap_or_default() {
            if !is_listed(&name, VARYING_CLAIMS) {
                value.sort_all_objects();
                lines.push(format!("{name:?}={value}").into_bytes());
            }
        }
        lines.sort_unstable();
        Self { credentials: hash(&lines.join(&b'\n')), ..self }
    }

    /// Returns an error unless this may be a retry of the request with the fingerprint `first`.
    pub fn check_retry_of(&self, first: &Self) -> Result<(), CallError> {
        let differ = |own: u64, first: u64| own != 0 && first != 0 && own != first;
        if differ(self.credentials, first.credentials) {
            return Err(CallError::IdempotencyKeyTaken);
        }
        if !differ(self.request, first.request) {
            return Ok(());
        }
        // Decoding drops unknown fields and adds defaults, so after a release this may well be the same request. It may
        // also be a stranger's, with other credentials among its arguments.
        Err(if self.schema == first.schema {
            CallError::IdempotencyKeyReused
        } else {
            CallError::IdempotencyKeyOutdated
        })
    }
}

fn varies(name: &HeaderName) -> bool {
    let name = name.as_str();
    is_listed(name, VARYING)
        || is_listed(name, VARYING_IN_TRANSIT)
        || VARYING_PARTS.iter().any(|part| name.contains(part))
}

fn is_listed(name: &str, patterns: &str) -> bool {
    patterns.split(' ').any(|pattern| pattern.strip_suffix('*').map_or(name == pattern, |it| name.starts_with(it)))
}

/// Returns the first bytes of a cryptographic hash.
pub fn hash(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(*blake3::hash(bytes).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &'static str, value: &str, has_token: bool) -> Fingerprint {
        let headers = [(IDEMPOTENCY_KEY, "first"), (HeaderName::from_static(name), value)];
        let headers = headers.into_iter().map(|(name, value)| (name, value.parse().unwrap())).collect();
        Fingerprint::default().with_client(&headers, true, has_token.then(|| Token::new("ada")).as_ref())
    }

    #[test]
    fn retry_can_have_a_new_token_but_not_another_tenant() {
        let headers = HeaderMap::from_iter([(IDEMPOTENCY_KEY, "first".parse().unwrap())]);
        let with = |claim, value: &str| {
            Fingerprint::default().with_client(&headers, false, Some(&Token::new("ada").with_claim(claim, value)))
        };
        assert!(with("jti", "2").check_retry_of(&with("jti", "1")).is_ok());
        assert!(with("org", "beta").check_retry_of(&with("org", "acme")).is_err());
    }

    #[test]
    fn retry_must_repeat_the_headers_that_may_be_credentials() {
        let may_change =
            |name, has_token| with(name, "2", has_token).check_retry_of(&with(name, "1", has_token)).is_ok();
        for name in ["authorization", "cookie", "x-api-key", "x-forwarded-user", "cf-access-jwt-assertion", "tenant"] {
            assert!(!may_change(name, false), "{name}");
        }
        for name in
            ["grpc-timeout", "grpc-previous-rpc-attempts", "traceparent", "x-amzn-trace-id", "cf-ray", "x-azure-ref"]
        {
            assert!(may_change(name, false), "{name}");
        }
        assert!(may_change("authorization", true) && !may_change("tenant", true));
    }

    #[test]
    fn other_request_is_refused_although_the_schema_has_changed() {
        let check = |schema, request| Fingerprint::new(schema, request).check_retry_of(&Fingerprint::new(1, b"a"));
        assert!(check(1, b"a").is_ok() && check(2, b"a").is_ok());
        assert!(matches!(check(1, b"b"), Err(CallError::IdempotencyKeyReused)));
        assert!(matches!(check(2, b"b"), Err(CallError::IdempotencyKeyOutdated)));
    }
}
