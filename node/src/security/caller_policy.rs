//! The rules for calls, from the file `auth.policy`: who may call which module. Pure.
//!
//! The rules know who a client is, and not where it is: `server/ingress/client_admission.rs` has its address.
//!
//! ```toml
//! [orders]                                   # a module
//! clients = ["token"]                        # the clients that may call the module
//! modules = ["checkout"]                     # the modules that may call it, of those that depend on it
//!
//! [orders.methods."shop.v1.Orders/Refund"]   # rules of one method, which replace those of the module
//! clients = ["scope:refunds", "certificate:spiffe://example.org/backoffice/*"]
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};

use outpost_proto::{id::ModuleName, text::names};
use serde::Deserialize;

use super::client::ClientIdentity;

/// The reason why a policy can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PolicyError {
    #[error("{}", .0.to_string().trim_end())]
    Toml(toml::de::Error),
    #[error("it asks for tokens, and nothing says how they are checked (`auth.jwt`)")]
    TokensNotConfigured,
    #[error("it asks for certificates, and clients are asked for none (`ingress.tls.client_ca`)")]
    CertificatesNotConfigured,
    #[error("there is no module `{module}`; the modules are: {}", names(.known))]
    UnknownModule { module: ModuleName, known: Vec<ModuleName> },
    #[error("module `{module}` serves no `{service}`, but {}", .known.join(", "))]
    UnknownService { module: ModuleName, service: String, known: Vec<String> },
}

/// The reason why a client pattern or a method in a policy is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("`{0}`: a `*` can only be at the end")]
    MisplacedWildcard(String),
    #[error("a name is missing after the colon")]
    MissingName,
    #[error("`{0}` names no clients; write anyone, token, token:SUBJECT, scope:NAME, certificate or certificate:NAME")]
    Clients(String),
    #[error("`{0}` is no method; write package.Service/Method")]
    Method(String),
}

/// The clients that a policy names.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) enum ClientPattern {
    /// All clients, whether they show something or not.
    Anyone,
    /// Clients that show a token. The name, if there is one, is the token's subject.
    Token(Option<Name>),
    /// Clients that show a token with this scope.
    Scope(Name),
    /// Clients that show a certificate. The name, if there is one, is the certificate's.
    Certificate(Option<Name>),
}

/// A name, or the beginning of names: `spiffe://example.org/web/*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Name {
    text: String,
    begins: bool,
}

impl Name {
    fn parse(text: &str) -> Result<Self, PatternError> {
        let (begin, begins) = text.strip_suffix('*').map_or((text, false), |begin| (begin, true));
        if begin.contains('*') {
            return Err(PatternError::MisplacedWildcard(text.to_owned()));
        }
        if begin.is_empty() {
            return Err(PatternError::MissingName);
        }
        Ok(Self { text: begin.to_owned(), begins })
    }

    fn is(&self, name: &str) -> bool {
        if self.begins { name.starts_with(&self.text) } else { name == self.text }
    }
}

impl TryFrom<String> for ClientPattern {
    type Error = PatternError;

    fn try_from(text: String) -> Result<Self, PatternError> {
        let (kind, name) = text.split_once(':').map_or((&*text, None), |(kind, name)| (kind, Some(name)));
        let name = name.map(Name::parse).transpose()?;
        match (kind, name) {
            ("anyone", None) => Ok(Self::Anyone),
            ("token", name) => Ok(Self::Token(name)),
            ("scope", Some(name)) => Ok(Self::Scope(name)),
            ("certificate", name) => Ok(Self::Certificate(name)),
            _ => Err(PatternError::Clients(text)),
        }
    }
}

impl ClientPattern {
    fn includes(&self, client: Option<&ClientIdentity>) -> bool {
        let token = client.and_then(ClientIdentity::token);
        match self {
            Self::Anyone => true,
            Self::Token(name) => token.is_some_and(|token| matches(name.as_ref(), token.subject())),
            Self::Scope(name) => token.is_some_and(|token| token.scopes().iter().any(|scope| name.is(scope))),
            Self::Certificate(name) => {
                client.and_then(ClientIdentity::certificate).is_some_and(|shown| matches(name.as_ref(), shown))
            }
        }
    }
}

/// Returns whether a client's name matches a pattern. A pattern without a name matches every client.
fn matches(pattern: Option<&Name>, shown: &str) -> bool {
    pattern.is_none_or(|pattern| pattern.is(shown))
}

/// The callers of a module, or of one of its methods.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Callers {
    /// The clients that may call; `None` is every client. Either way, the method must be public.
    clients: Option<Vec<ClientPattern>>,
    /// The modules that may call; `None` is all that depend on this one.
    modules: Option<BTreeSet<ModuleName>>,
}

impl Callers {
    fn admits(&self, from: &ModuleName) -> bool {
        self.modules.as_ref().is_none_or(|modules| modules.contains(from))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rules {
    clients: Option<Vec<ClientPattern>>,
    modules: Option<BTreeSet<ModuleName>>,
    /// The rules of single methods, by `package.Service/Method`.
    #[serde(default)]
    methods: BTreeMap<Method, Callers>,
}

/// The path of a method, without its first slash.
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

/// The rules of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    modules: HashMap<ModuleName, Rule>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Rule {
    all: Callers,
    /// The rules of single methods, by path. The module's rules fill in what a method's rules lack.
    methods: HashMap<String, Callers>,
}

impl From<Rules> for Rule {
    fn from(Rules { clients, modules, methods }: Rules) -> Self {
        let all = Callers { clients, modules };
        let methods = methods.into_iter().map(|(Method(method), said)| {
            let clients = said.clients.or_else(|| all.clients.clone());
            let modules = said.modules.or_else(|| all.modules.clone());
            (format!("/{method}"), Callers { clients, modules })
        });
        Self { methods: methods.collect(), all }
    }
}

/// The policy's answer about a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Admitted,
    /// The client has shown nothing, but the policy asks for something.
    Nameless,
    Refused,
}

impl Policy {
    /// Parses a policy.
    ///
    /// # Errors
    /// A description of the problem, and where it is.
    pub(crate) fn parse(text: &str) -> Result<Self, PolicyError> {
        let read: BTreeMap<ModuleName, Rules> = toml::from_str(text).map_err(PolicyError::Toml)?;
        Ok(Self { modules: read.into_iter().map(|(module, rules)| (module, Rule::from(rules))).collect() })
    }

    /// Returns the modules that the policy names, as called or as calling.
    pub(crate) fn modules(&self) -> impl Iterator<Item = &ModuleName> {
        let callers = self.rules().filter_map(|callers| callers.modules.as_ref()).flatten();
        self.modules.keys().chain(callers)
    }

    fn rules(&self) -> impl Iterator<Item = &Callers> {
        self.modules.values().flat_map(|rule| rule.methods.values().chain([&rule.all]))
    }

    /// Returns whether some rule admits clients by a token.
    pub(crate) fn asks_for_tokens(&self) -> bool {
        self.names(|who| matches!(who, ClientPattern::Token(_) | ClientPattern::Scope(_)))
    }

    /// Returns whether some rule admits clients by a certificate.
    pub(crate) fn asks_for_certificates(&self) -> bool {
        self.names(|who| matches!(who, ClientPattern::Certificate(_)))
    }

    fn names(&self, which: impl Fn(&ClientPattern) -> bool) -> bool {
        self.rules().filter_map(|callers| callers.clients.as_ref()).flatten().any(which)
    }

    /// Returns the services of a module that the policy names.
    pub(crate) fn services(&self, module: &ModuleName) -> impl Iterator<Item = &str> {
        let methods = self.modules.get(module).into_iter().flat_map(|rule| rule.methods.keys());
        methods.filter_map(|path| path.strip_prefix('/')?.rsplit_once('/')).map(|(service, _)| service)
    }

    /// Returns whether the policy refuses every client's call of a method.
    pub(crate) fn is_closed(&self, module: &ModuleName, path: &str) -> bool {
        self.of(module, path).and_then(|callers| callers.clients.as_ref()).is_some_and(Vec::is_empty)
    }

    fn of(&self, module: &ModuleName, path: &str) -> Option<&Callers> {
        let rule = self.modules.get(module)?;
        Some(rule.methods.get(path).unwrap_or(&rule.all))
    }

    /// Decides whether a client may call a method.
    pub(crate) fn client(&self, module: &ModuleName, path: &str, client: Option<&ClientIdentity>) -> Verdict {
        match self.of(module, path).and_then(|callers| callers.clients.as_ref()) {
            None => Verdict::Admitted,
            Some(clients) if clients.iter().any(|who| who.includes(client)) => Verdict::Admitted,
            Some(clients) if client.is_none() && !clients.is_empty() => Verdict::Nameless,
            Some(_) => Verdict::Refused,
        }
    }

    /// Returns whether a module may call at least one method of another one.
    pub(crate) fn admits_to_some(&self, from: &ModuleName, module: &ModuleName) -> bool {
        self.any(module, |callers| callers.admits(from))
    }

    fn any(&self, module: &ModuleName, holds: impl Fn(&Callers) -> bool) -> bool {
        self.modules
            .get(module)
            .map_or(holds(&Callers::default()), |rule| rule.methods.values().chain([&rule.all]).any(holds))
    }

    /// Returns whether a module that depends on another one may call all of its methods.
    pub(crate) fn admits_to_all(&self, from: &ModuleName, module: &ModuleName) -> bool {
        from == module || !self.any(module, |callers| !callers.admits(from))
    }

    /// Returns whether a module that depends on another one may call one of its methods. A module may always call itself.
    pub(crate) fn admits(&self, from: &ModuleName, module: &ModuleName, path: &str) -> bool {
        from == module || self.of(module, path).is_none_or(|callers| callers.admits(from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::Token;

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
        Some(ClientIdentity::new(None, Some(Token::new("https://id.example".to_owned(), subject.to_owned(), scopes))))
    }

    fn certificate(name: &str) -> Option<ClientIdentity> {
        Some(ClientIdentity::new(Some(name.to_owned()), None))
    }

    #[test]
    fn clients_are_admitted_by_token_scope_or_certificate() {
        use Verdict::{Admitted, Nameless, Refused};
        let policy = Policy::parse(FILE).unwrap();
        let alice = || token("alice", &["orders"]);
        for (path, client, expected) in [
            ("/shop.v1.Orders/Get", None, Nameless),
            ("/shop.v1.Orders/Get", alice(), Admitted),
            ("/shop.v1.Orders/Get", certificate("spiffe://example.org/web"), Refused),
            ("/shop.v1.Orders/Refund", None, Nameless),
            ("/shop.v1.Orders/Refund", alice(), Refused),
            ("/shop.v1.Orders/Refund", token("bob", &["orders", "refunds"]), Admitted),
            ("/shop.v1.Orders/Refund", certificate("spiffe://example.org/backoffice/7"), Admitted),
            ("/shop.v1.Orders/Refund", certificate("spiffe://example.org/backoffic"), Refused),
            ("/shop.v1.Orders/Export", None, Refused),
            ("/shop.v1.Orders/Export", alice(), Refused),
        ] {
            assert_eq!(policy.client(&module("orders"), path, client.as_ref()), expected, "{path} {client:?}");
        }
        assert_eq!(policy.client(&module("catalog"), "/shop.v1.Catalog/List", None), Admitted);
        // The policy names only modules here, or nothing.
        assert_eq!(policy.client(&module("payment"), "/shop.v1.Payment/Pay", alice().as_ref()), Admitted);
        assert_eq!(policy.client(&module("cart"), "/shop.v1.Cart/Add", None), Admitted);
    }

    #[test]
    fn policy_names_token_subjects_exactly_or_by_prefix() {
        let policy = Policy::parse("[a]\nclients = [\"token:alice\", \"token:robot-*\"]").unwrap();
        let admitted = |subject| policy.client(&module("a"), "/a.A/B", token(subject, &["alice"]).as_ref());
        assert_eq!(admitted("alice"), Verdict::Admitted);
        assert_eq!(admitted("robot-7"), Verdict::Admitted);
        assert_eq!(admitted("alice2"), Verdict::Refused);
        // The name in a certificate is no subject of a token.
        assert_eq!(policy.client(&module("a"), "/a.A/B", certificate("alice").as_ref()), Verdict::Refused);
    }

    #[test]
    fn modules_are_admitted_by_name() {
        let policy = Policy::parse(FILE).unwrap();
        let admits = |from, to, path| policy.admits(&module(from), &module(to), path);
        assert!(admits("checkout", "orders", "/shop.v1.Orders/Get"));
        assert!(admits("checkout", "orders", "/shop.v1.Orders/Refund"), "what is not said of a method is the module's");
        assert!(!admits("checkout", "orders", "/shop.v1.Orders/Export"));
        assert!(!admits("cart", "orders", "/shop.v1.Orders/Get"));
        assert!(admits("orders", "orders", "/shop.v1.Orders/Export"), "itself");
        assert!(admits("cart", "catalog", "/shop.v1.Catalog/List"));
        let to_all = |from, to| policy.admits_to_all(&module(from), &module(to));
        assert!(!to_all("checkout", "orders"), "not to one of its methods");
        assert!(!to_all("cart", "orders") && !to_all("cart", "payment"));
        assert!(to_all("orders", "orders") && to_all("cart", "catalog") && to_all("orders", "payment"));
        assert!(!admits("cart", "payment", "/shop.v1.Payment/Pay"));
    }

    #[test]
    fn file_error_names_the_place_of_the_fault() {
        for (text, part) in [
            ("[orders]\nclients = [\"everyone\"]", "line 2"),
            ("[orders]\nclients = [\"token:\"]", "missing"),
            ("[orders]\nclients = [\"token:a*b\"]", "at the end"),
            ("[orders]\nclients = [\"scope\"]", "scope:NAME"),
            ("[orders]\nclient = []", "line 2"),
            ("[Orders!]\nclients = []", "Orders!"),
            ("[orders.methods.Refund]\nclients = []", "package.Service/Method"),
            ("[orders]\nmodules = [\"No Module\"]", "line 2"),
            ("orders", "line 1"),
        ] {
            let error = Policy::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{part} in {error}");
        }
    }
}
