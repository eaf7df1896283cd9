//! Parsing and evaluation of the `auth.policy` file, which controls who can call each module. This module performs no
//! I/O.
//!
//! Policies match on a client's identity only. Address-based checks are in `server/ingress/client_admission.rs`.
//!
//! ```toml
//! [orders]                                   # module name
//! clients = ["token"]                        # clients allowed to call the module
//! modules = ["checkout"]                     # dependent modules allowed to call it
//!
//! [orders.methods."shop.v1.Orders/Refund"]   # per-method rules override the module's rules
//! clients = ["scope:refunds", "certificate:spiffe://example.org/backoffice/*"]
//!
//! [carts]
//! clients = ["owner", "tenant:org"]          # clients can only use their own keys
//!
//! [reports]
//! clients = ["staff/scope:reports"]          # with several issuers, a rule names the one that it applies to
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};

use outpost_core::config::JwtSettings;
use outpost_proto::{id::ModuleName, text::names};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    claim_paths,
    client::{ClientIdentity, Token},
    key_space::KeySpace,
};

/// Error returned when a policy file is invalid.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error("{}", .0.to_string().trim_end())]
    Toml(toml::de::Error),
    #[error(
        "policy file is empty, so it may have been truncated; to allow all calls, add a comment or unset `auth.policy`"
    )]
    Empty,
    #[error("policy requires tokens, but token validation is not configured; set `auth.jwt`")]
    TokensNotConfigured,
    #[error(
        "`auth.jwt` has several issuers, whose subjects and claims can collide, so each rule about tokens must name one, \
         as in `{0}/token`"
    )]
    AmbiguousIssuer(String),
    #[error(
        "issuers `{first}` and `{second}` both have `owner` or `tenant` rules for module `{module}`, so their users would \
         share a key if they had the same ID; set `auth.jwt.{second}.key_prefix` to a value such as \"{second}:\", or to \
         \"\" if equal IDs mean the same user"
    )]
    SharedKeys { module: ModuleName, first: String, second: String },
    #[error("issuer `{name}` not found in `auth.jwt` (available issuers: {})", .known.join(", "))]
    UnknownIssuer { name: String, known: Vec<String> },
    #[error("policy compares claim `{claim}`, which `auth.jwt.{issuer}.claims` leaves out; add it there")]
    UnselectedClaim { issuer: String, claim: String },
    #[error("policy requires client certificates, but no client CA is configured; set `ingress.tls.client_ca`")]
    CertificatesNotConfigured,
    #[error("module `{module}` not found (available modules: {})", names(.known))]
    UnknownModule { module: ModuleName, known: Vec<ModuleName> },
    #[error("service `{service}` not found in module `{module}` (available services: {})", .known.join(", "))]
    UnknownService { module: ModuleName, service: String, known: Vec<String> },
    #[error("method `{method}` not found in service `{service}`; it is spelled `{spelling}`")]
    MisspelledMethod { service: String, method: String, spelling: String },
}

/// Error returned when a client pattern or method name in a policy is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("invalid pattern `{0}`: `*` is only allowed at the end")]
    MisplacedWildcard(String),
    #[error("invalid client pattern: missing name after `:`")]
    MissingName,
    #[error(
        "invalid client pattern `{0}`: expected anyone, token, token:SUBJECT, scope:NAME, owner, owner:CLAIM, \
         tenant:CLAIM, certificate or certificate:NAME; a pattern for tokens can start with ISSUER/"
    )]
    Clients(String),
    #[error("invalid method `{0}`: expected package.Service/Method")]
    Method(String),
}

/// A pattern that matches clients by their credentials.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) enum ClientPattern {
    /// Matches all clients, including anonymous ones.
    Anyone,
    /// Matches clients whose token satisfies the rule.
    Token {
        /// The name of the token's issuer, which [`AuthPolicy::bind_issuers`] replaces with its `iss` claim.
        issuer: Option<String>,
        rule: TokenRule,
        keys: KeySpace,
    },
    /// Matches clients with a valid certificate, optionally restricted by name.
    Certificate(Option<NamePattern>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TokenRule {
    /// Matches any token, optionally restricted by subject.
    Subject(Option<NamePattern>),
    /// Matches tokens that have the given scope.
    Scope(NamePattern),
    /// Matches calls whose key equals the given claim of the token, or else its subject.
    Owner(Option<String>),
    /// Matches calls whose key has the given claim as its first `/`-separated segment.
    Tenant(String),
}

/// The shard key of a call, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKey<'a> {
    /// The method doesn't have exactly one key, so no client can own it.
    Absent,
    /// The request has not been received yet.
    Pending,
    Known(&'a [u8]),
}

/// An exact name, or a prefix followed by a wildcard, such as `spiffe://example.org/web/*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamePattern {
    text: String,
    is_prefix: bool,
}

impl NamePattern {
    fn parse(text: &str) -> Result<Self, PatternError> {
        let (prefix, is_prefix) = text.strip_suffix('*').map_or((text, false), |prefix| (prefix, true));
        if prefix.contains('*') {
            return Err(PatternError::MisplacedWildcard(text.to_owned()));
        }
        if prefix.is_empty() {
            return Err(PatternError::MissingName);
        }
        Ok(Self { text: prefix.to_owned(), is_prefix })
    }

    fn is(&self, name: &str) -> bool {
        if self.is_prefix { name.starts_with(&self.text) } else { name == self.text }
    }
}

impl TryFrom<String> for ClientPattern {
    type Error = PatternError;

    fn try_from(text: String) -> Result<Self, PatternError> {
        let (kind, name) = text.split_once(':').map_or((&*text, None), |(kind, name)| (kind, Some(name)));
        let name = name.map(NamePattern::parse).transpose()?;
        let (issuer, kind) =
            kind.split_once('/').map_or((None, kind), |(issuer, kind)| (Some(issuer.to_owned()), kind));
        let rule = match (kind, name) {
            ("anyone", None) if issuer.is_none() => return Ok(Self::Anyone),
            ("certificate", name) if issuer.is_none() => return Ok(Self::Certificate(name)),
            ("token", name) => TokenRule::Subject(name),
            ("scope", Some(name)) => TokenRule::Scope(name),
            ("owner", None) => TokenRule::Owner(None),
            ("owner", Some(NamePattern { text, is_prefix: false })) => TokenRule::Owner(Some(text)),
            ("tenant", Some(NamePattern { text, is_prefix: false })) => TokenRule::Tenant(text),
            _ => return Err(PatternError::Clients(text)),
        };
        Ok(Self::Token { issuer, rule, keys: KeySpace::default() })
    }
}

impl ClientPattern {
    fn includes(&self, client: Option<&ClientIdentity>, key: CallKey<'_>) -> bool {
        match self {
            Self::Anyone => true,
            Self::Token { keys, .. } => {
                let Some(token) = client.and_then(ClientIdentity::token) else { return false };
                let key = match key {
                    CallKey::Known(key) => keys.strip_prefix(key).map_or(CallKey::Absent, CallKey::Known),
                    CallKey::Absent | CallKey::Pending => key,
                };
                self.rule_for(token.issuer()).is_some_and(|rule| rule.includes(token, key))
            }
            Self::Certificate(name) => {
                client.and_then(ClientIdentity::certificate).is_some_and(|presented| matches(name.as_ref(), presented))
            }
        }
    }

    /// Returns the rule, if this pattern applies to tokens with the given `iss` claim.
    fn rule_for(&self, iss: &str) -> Option<&TokenRule> {
        match self {
            Self::Token { issuer, rule, .. } if issuer.as_ref().is_none_or(|issuer| issuer == iss) => Some(rule),
            _ => None,
        }
    }

    fn bind_issuer(&mut self, issuers: &BTreeMap<String, JwtSettings>) -> Result<(), PolicyError> {
        let Self::Token { issuer, rule, keys } = self else { return Ok(()) };
        let first = issuers.keys().next().ok_or(PolicyError::TokensNotConfigured)?;
        if issuer.is_none() && issuers.len() > 1 {
            return Err(PolicyError::AmbiguousIssuer(first.clone()));
        }
        let name = issuer.take().unwrap_or_else(|| first.clone());
        let Some(settings) = issuers.get(&name) else {
            return Err(PolicyError::UnknownIssuer { name, known: issuers.keys().cloned().collect() });
        };
        if let Some(claim) = rule.claim()
            && let Some(selected) = &settings.claims
            && !selected.iter().any(|path| claim == path || claim.starts_with(&format!("{path}.")))
        {
            return Err(PolicyError::UnselectedClaim { issuer: name, claim: claim.to_owned() });
        }
        *issuer = Some(settings.issuer.clone());
        *keys = KeySpace::of(settings, issuers);
        Ok(())
    }
}

impl TokenRule {
    fn depends_on_key(&self) -> bool {
        matches!(self, Self::Owner(_) | Self::Tenant(_))
    }

    /// Returns the path of the claim that the rule compares with the key.
    fn claim(&self) -> Option<&str> {
        match self {
            Self::Owner(Some(claim)) | Self::Tenant(claim) => Some(claim),
            _ => None,
        }
    }

    fn includes(&self, token: &Token, key: CallKey<'_>) -> bool {
        match (self, key) {
            (Self::Subject(name), _) => matches(name.as_ref(), token.subject()),
            (Self::Scope(name), _) => token.scopes().iter().any(|scope| name.is(scope)),
            (Self::Owner(None), CallKey::Known(key)) => token.subject().as_bytes() == key,
            (Self::Owner(Some(claim)), CallKey::Known(key)) => has_value(token, claim, key),
            // Compare whole segments. With a prefix test, tenant `a` would share keys with a tenant named `a/b`.
            (Self::Tenant(claim), CallKey::Known(key)) => {
                has_value(token, claim, key.split(|byte| *byte == b'/').next().unwrap_or_default())
            }
            (Self::Owner(_) | Self::Tenant(_), CallKey::Absent | CallKey::Pending) => false,
        }
    }

    /// Explains why the rule can never match `token`, if the reason is one of its claims.
    fn claim_problem(&self, token: &Token) -> Option<String> {
        let path = self.claim()?;
        let Some(claim) = token.claim::<Value>(path) else {
            return Some(format!("`auth.policy` compares the key with claim `{path}`, which the token doesn't have"));
        };
        let found = claim_paths::elements(&claim).iter().find_map(|value| match value {
            Value::String(_) | Value::Number(_) => None,
            Value::Null => Some("null"),
            Value::Bool(_) => Some("a boolean"),
            Value::Array(_) => Some("a nested array"),
            Value::Object(members) if is_keyed_by_name(members) => None,
            Value::Object(_) => Some("an object"),
        })?;
        Some(format!(
            "`auth.policy` compares the key with claim `{path}`, which has {found} instead of a string or a number"
        ))
    }
}

/// Returns `true` if a claim is `owner`, or is a collection that contains it.
fn has_value(token: &Token, path: &str, owner: &[u8]) -> bool {
    let claim: Value = token.claim(path).unwrap_or_default();
    claim_paths::elements(&claim).iter().any(|value| match value {
        Value::String(text) => !text.is_empty() && text.as_bytes() == owner,
        Value::Number(number) => number.to_string().as_bytes() == owner,
        Value::Object(members) if is_keyed_by_name(members) => {
            members.keys().any(|name| !name.is_empty() && name.as_bytes() == owner)
        }
        _ => false,
    })
}

/// Returns `true` for an object such as Keycloak's `{"acme": {}}`, which maps names to their attributes.
///
/// In a record such as `{"id": "acme"}`, the names are the same for everyone, so they must not grant anything.
fn is_keyed_by_name(members: &Map<String, Value>) -> bool {
    members.values().all(Value::is_object)
}

/// Returns `true` if a client's name matches `pattern`. `None` matches any name.
fn matches(pattern: Option<&NamePattern>, presented: &str) -> bool {
    pattern.is_none_or(|pattern| pattern.is(presented))
}

/// The callers that are allowed to call a module or method.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct AllowedCallers {
    /// Allowed clients, or `None` to allow all. In both cases, the method must also be public.
    clients: Option<Vec<ClientPattern>>,
    /// Allowed modules, or `None` to allow every module that declares a dependency on this one.
    modules: Option<BTreeSet<ModuleName>>,
}

impl AllowedCallers {
    fn allows(&self, from: &ModuleName) -> bool {
        self.modules.as_ref().is_none_or(|modules| modules.contains(from))
    }
}

/// A module's section in the policy file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct ModuleSection {
    clients: Option<Vec<ClientPattern>>,
    modules: Option<BTreeSet<ModuleName>>,
    /// Per-method rules, keyed by `package.Service/Method`.
    #[serde(default)]
    methods: BTreeMap<Method, AllowedCallers>,
}

/// A method path without the leading slash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
struct Method(String);

impl TryFrom<String> for Method {
    type Error = PatternError;

    fn try_from(text: String) -> Result<Self, PatternError> {
        match text.split_once('/') {
            Some((service, method)) if !service.is_empty() && !method.is_empty() && !method.contains('/') => {
                Ok(Self(text))
            }
            _ => Err(PatternError::Method(text)),
        }
    }
}

/// A parsed `auth.policy` file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthPolicy {
    modules: HashMap<ModuleName, ModuleRules>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ModuleRules {
    all: AllowedCallers,
    /// Per-method rules, keyed by path. Fields that a method leaves unset are inherited from the module.
    methods: HashMap<String, AllowedCallers>,
}

impl ModuleRules {
    /// Returns `true` if any method has an `owner` or `tenant` rule for tokens with the given `iss` claim.
    fn has_key_rule_for(&self, iss: &str) -> bool {
        let patterns = self.methods.values().chain([&self.all]).flat_map(|callers| callers.clients.iter().flatten());
        patterns.filter_map(|pattern| pattern.rule_for(iss)).any(TokenRule::depends_on_key)
    }
}

impl From<ModuleSection> for ModuleRules {
    fn from(ModuleSection { clients, modules, methods }: ModuleSection) -> Self {
        let all = AllowedCallers { clients, modules };
        let methods = methods.into_iter().map(|(Method(method), overrides)| {
            let clients = overrides.clients.or_else(|| all.clients.clone());
            let modules = overrides.modules.or_else(|| all.modules.clone());
            (format!("/{method}"), AllowedCallers { clients, modules })
        });
        Self { methods: methods.collect(), all }
    }
}

/// The result of evaluating the policy for a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyDecision {
    Allowed,
    /// The client is anonymous, but the policy requires credentials.
    Anonymous,
    /// The call is allowed if the client owns its key, which is not known yet.
    DependsOnKey,
    /// The call would be allowed if the client owned its key.
    NotOwner,
    Denied,
}

impl AuthPolicy {
    /// Parses a policy from TOML.
    ///
    /// # Errors
    /// Returns an error with the location of the problem if the policy is malformed.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        let read: BTreeMap<ModuleName, ModuleSection> = toml::from_str(text).map_err(PolicyError::Toml)?;
        Ok(Self { modules: read.into_iter().map(|(module, rules)| (module, ModuleRules::from(rules))).collect() })
    }

    /// Returns every module mentioned in the policy, whether as a caller or a callee.
    pub fn modules(&self) -> impl Iterator<Item = &ModuleName> {
        let callers = self.rules().filter_map(|callers| callers.modules.as_ref()).flatten();
        self.modules.keys().chain(callers)
    }

    fn rules(&self) -> impl Iterator<Item = &AllowedCallers> {
        self.modules.values().flat_map(|rule| rule.methods.values().chain([&rule.all]))
    }

    /// Ties each rule about tokens to one of the configured issuers, which are keyed by name.
    pub(crate) fn bind_issuers(&mut self, issuers: &BTreeMap<String, JwtSettings>) -> Result<(), PolicyError> {
        for (module, rules) in &mut self.modules {
            for callers in rules.methods.values_mut().chain([&mut rules.all]) {
                for pattern in callers.clients.iter_mut().flatten() {
                    pattern.bind_issuer(issuers)?;
                }
            }
            let mut unprefixed =
                issuers.iter().filter(|(_, it)| it.key_prefix.is_none() && rules.has_key_rule_for(&it.issuer));
            if let (Some((first, _)), Some((second, _))) = (unprefixed.next(), unprefixed.next()) {
                return Err(PolicyError::SharedKeys {
                    module: module.clone(),
                    first: first.clone(),
                    second: second.clone(),
                });
            }
        }
        Ok(())
    }

    /// Returns `true` if any rule matches on client certificates.
    pub(crate) fn requires_certificates(&self) -> bool {
        let mut patterns = self.rules().filter_map(|callers| callers.clients.as_ref()).flatten();
        patterns.any(|pattern| matches!(pattern, ClientPattern::Certificate(_)))
    }

    /// Returns the service and the name of each method that has its own rules in a module.
    pub fn methods(&self, module: &ModuleName) -> impl Iterator<Item = (&str, &str)> {
        let methods = self.modules.get(module).into_iter().flat_map(|rule| rule.methods.keys());
        methods.filter_map(|path| path.strip_prefix('/')?.rsplit_once('/'))
    }

    /// Returns `true` if the policy denies all clients access to the method.
    pub fn is_closed(&self, module: &ModuleName, path: &str) -> bool {
        self.of(module, path).and_then(|callers| callers.clients.as_ref()).is_some_and(Vec::is_empty)
    }

    fn of(&self, module: &ModuleName, path: &str) -> Option<&AllowedCallers> {
        let rule = self.modules.get(module)?;
        Some(rule.methods.get(path).unwrap_or(&rule.all))
    }

    /// Evaluates the policy for a client's call to a method.
    pub fn client(
        &self,
        module: &ModuleName,
        path: &str,
        client: Option<&ClientIdentity>,
        key: CallKey<'_>,
    ) -> PolicyDecision {
        let Some(clients) = self.of(module, path).and_then(|callers| callers.clients.as_ref()) else {
            return PolicyDecision::Allowed;
        };
        if clients.iter().any(|pattern| pattern.includes(client, key)) {
            return PolicyDecision::Allowed;
        }
        // Only ask for credentials if they could help. An empty list denies every client.
        if client.is_none() && !clients.is_empty() {
            return PolicyDecision::Anonymous;
        }
        let Some(token) = client.and_then(ClientIdentity::token) else { return PolicyDecision::Denied };
        if !clients.iter().filter_map(|pattern| pattern.rule_for(token.issuer())).any(TokenRule::depends_on_key) {
            return PolicyDecision::Denied;
        }
        if key == CallKey::Pending { PolicyDecision::DependsOnKey } else { PolicyDecision::NotOwner }
    }

    /// Explains a denial if the token lacks a claim that a rule needs, or has it with another type.
    pub(crate) fn claim_problem(&self, module: &ModuleName, path: &str, token: &Token) -> Option<String> {
        let clients = self.of(module, path)?.clients.as_ref()?;
        clients.iter().find_map(|pattern| pattern.rule_for(token.issuer())?.claim_problem(token))
    }

    /// Returns `true` if `from` is allowed to call at least one method of `module`.
    pub fn allows_any_method(&self, from: &ModuleName, module: &ModuleName) -> bool {
        self.any(module, |callers| callers.allows(from))
    }

    fn any(&self, module: &ModuleName, holds: impl Fn(&AllowedCallers) -> bool) -> bool {
        self.modules
            .get(module)
            .map_or(holds(&AllowedCallers::default()), |rule| rule.methods.values().chain([&rule.all]).any(holds))
    }

    /// Returns `true` if `from` is allowed to call every method of `module`, assuming that it declares the dependency.
    pub(crate) fn allows_all_methods(&self, from: &ModuleName, module: &ModuleName) -> bool {
        from == module || !self.any(module, |callers| !callers.allows(from))
    }

    /// Returns `true` if `from` is allowed to call the given method, assuming that it declares the dependency. A module
    /// can always call itself.
    pub fn allows(&self, from: &ModuleName, module: &ModuleName, path: &str) -> bool {
        from == module || self.of(module, path).is_none_or(|callers| callers.allows(from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        [orders]
        clients = ["token"]
        modules = ["checkout"]

        [orders.methods."shop.v1.Orders/Refund"]
        clients = ["scope:refunds", "certificate:spiffe://example.org/backoffice/*"]

        [orders.methods."shop.v1.Orders/Export"]
        clients = []
        modules = []

        [catalog]
        clients = ["anyone"]

        [payment]
        modules = ["orders"]
    "#;

    fn module(name: &str) -> ModuleName {
        ModuleName::parse(name).unwrap()
    }

    fn token(subject: &str, scopes: &[&str]) -> Option<ClientIdentity> {
        let scopes = scopes.iter().map(ToString::to_string).collect();
        Some(ClientIdentity::new(
            None,
            Some(Token::verified("https://id.example".to_owned(), subject.to_owned(), scopes, serde_json::Map::new())),
        ))
    }

    fn certificate(name: &str) -> Option<ClientIdentity> {
        Some(ClientIdentity::new(Some(name.to_owned()), None))
    }

    #[test]
    fn clients_are_allowed_by_token_scope_or_certificate() {
        use PolicyDecision::{Allowed, Anonymous, Denied};
        let policy = AuthPolicy::parse(FILE).unwrap();
        let alice = || token("alice", &["orders"]);
        for (path, client, expected) in [
            ("/shop.v1.Orders/Get", None, Anonymous),
            ("/shop.v1.Orders/Get", alice(), Allowed),
            ("/shop.v1.Orders/Get", certificate("spiffe://example.org/web"), Denied),
            ("/shop.v1.Orders/Refund", None, Anonymous),
            ("/shop.v1.Orders/Refund", alice(), Denied),
            ("/shop.v1.Orders/Refund", token("bob", &["orders", "refunds"]), Allowed),
            ("/shop.v1.Orders/Refund", certificate("spiffe://example.org/backoffice/7"), Allowed),
            ("/shop.v1.Orders/Refund", certificate("spiffe://example.org/backoffic"), Denied),
            ("/shop.v1.Orders/Export", None, Denied),
            ("/shop.v1.Orders/Export", alice(), Denied),
        ] {
            assert_eq!(
                policy.client(&module("orders"), path, client.as_ref(), CallKey::Absent),
                expected,
                "{path} {client:?}"
            );
        }
        assert_eq!(policy.client(&module("catalog"), "/shop.v1.Catalog/List", None, CallKey::Absent), Allowed);
        // These modules have no `clients` rule, so all clients are allowed.
        assert_eq!(
            policy.client(&module("payment"), "/shop.v1.Payment/Pay", alice().as_ref(), CallKey::Absent),
            Allowed
        );
        assert_eq!(policy.client(&module("cart"), "/shop.v1.Cart/Add", None, CallKey::Absent), Allowed);
    }

    #[test]
    fn token_subjects_match_exactly_or_by_prefix() {
        let policy = AuthPolicy::parse("[a]\nclients = [\"token:alice\", \"token:robot-*\"]").unwrap();
        let admitted =
            |subject| policy.client(&module("a"), "/a.A/B", token(subject, &["alice"]).as_ref(), CallKey::Absent);
        assert_eq!(admitted("alice"), PolicyDecision::Allowed);
        assert_eq!(admitted("robot-7"), PolicyDecision::Allowed);
        assert_eq!(admitted("alice2"), PolicyDecision::Denied);
        // A certificate name must not match a token pattern.
        assert_eq!(
            policy.client(&module("a"), "/a.A/B", certificate("alice").as_ref(), CallKey::Absent),
            PolicyDecision::Denied
        );
    }

    #[test]
    fn owner_and_tenant_rules_compare_the_key() {
        use serde_json::json;

        for (rule, claim, key, is_allowed) in [
            ("owner", json!("bob"), "alice", true),
            ("owner", json!("bob"), "bob", false),
            ("owner", json!("bob"), "alice/1", false),
            ("owner:org", json!("acme"), "acme", true),
            ("owner:org", json!("acme"), "alice", false),
            ("owner:org", json!("acme"), "acme/1", false),
            ("owner:org", json!(17), "17", true),
            ("owner:org", json!(true), "true", false),
            ("owner:missing", json!("acme"), "acme", false),
            ("tenant:org", json!("acme"), "acme", true),
            ("tenant:org", json!("acme"), "acme/1/2", true),
            ("tenant:org", json!("acme"), "acme2/1", false),
            ("tenant:org", json!("acme/1"), "acme/1/2", false),
            ("tenant:org", json!(""), "/1", false),
            ("tenant:org", json!(["globex", "acme"]), "acme/1", true),
            ("tenant:org.id", json!({"id": "acme"}), "acme/1", true),
            ("tenant:org", json!({"id": "acme"}), "acme/1", false),
            ("tenant:org", json!([]), "acme/1", false),
        ] {
            let policy = AuthPolicy::parse(&format!("[a]\nclients = [\"{rule}\"]")).unwrap();
            let client = ClientIdentity::new(None, Some(Token::new("alice").with_claim("org", claim.clone())));
            let decide = |client, key| policy.client(&module("a"), "/a.A/B", client, key);
            let expected = if is_allowed { PolicyDecision::Allowed } else { PolicyDecision::NotOwner };
            assert_eq!(decide(Some(&client), CallKey::Known(key.as_bytes())), expected, "{rule} {claim} {key}");
            assert_eq!(decide(Some(&client), CallKey::Pending), PolicyDecision::DependsOnKey);
            assert_eq!(decide(Some(&client), CallKey::Absent), PolicyDecision::NotOwner);
            assert_eq!(decide(None, CallKey::Pending), PolicyDecision::Anonymous);
        }
    }

    #[test]
    fn modules_are_allowed_by_name() {
        let policy = AuthPolicy::parse(FILE).unwrap();
        let allows = |from, to, path| policy.allows(&module(from), &module(to), path);
        assert!(allows("checkout", "orders", "/shop.v1.Orders/Get"));
        assert!(allows("checkout", "orders", "/shop.v1.Orders/Refund"), "should inherit the module's rule");
        assert!(!allows("checkout", "orders", "/shop.v1.Orders/Export"));
        assert!(!allows("cart", "orders", "/shop.v1.Orders/Get"));
        assert!(allows("orders", "orders", "/shop.v1.Orders/Export"), "a module can call itself");
        assert!(allows("cart", "catalog", "/shop.v1.Catalog/List"));
        let to_all = |from, to| policy.allows_all_methods(&module(from), &module(to));
        assert!(!to_all("checkout", "orders"), "`Export` is denied");
        assert!(!to_all("cart", "orders") && !to_all("cart", "payment"));
        assert!(to_all("orders", "orders") && to_all("cart", "catalog") && to_all("orders", "payment"));
        assert!(!allows("cart", "payment", "/shop.v1.Payment/Pay"));
    }

    #[test]
    fn parse_errors_report_their_location() {
        for (text, part) in [
            ("[orders]\nclients = [\"everyone\"]", "line 2"),
            ("[orders]\nclients = [\"token:\"]", "missing"),
            ("[orders]\nclients = [\"token:a*b\"]", "at the end"),
            ("[orders]\nclients = [\"scope\"]", "scope:NAME"),
            ("[orders]\nclients = [\"tenant\"]", "tenant:CLAIM"),
            ("[orders]\nclients = [\"owner:org*\"]", "owner:CLAIM"),
            ("[orders]\nclients = [\"staff/anyone\"]", "ISSUER/"),
            ("[orders]\nclient = []", "line 2"),
            ("[Orders!]\nclients = []", "Orders!"),
            ("[orders.methods.Refund]\nclients = []", "package.Service/Method"),
            ("[orders]\nmodules = [\"No Module\"]", "line 2"),
            ("orders", "line 1"),
        ] {
            let error = AuthPolicy::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "expected `{part}` in `{error}`");
        }
    }
}
