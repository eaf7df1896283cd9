//! Client authentication, and authorization of calls from clients and modules.
//!
//! Clients are checked on the node that receives their call, and modules are checked on the node they run on. Repeating
//! the module check on the destination node would add nothing, because it would have to trust the calling node anyway.
//!
//! **Invariant:** a client's identity is always verified by the ingress node, which discards any identity metadata
//! supplied by the client.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use http::{HeaderMap, header};
use outpost_core::{
    config::{AuthMode, AuthSettings, JwtSettings},
    debug_fields,
    machine::clock,
};
use outpost_proto::{cluster::v1::TokenRejection, id::ModuleName};
use outpost_security::{
    TrustError,
    files::{ConfiguredFile, FileValue, Reloadable},
};
use tonic::Status;

use super::{
    caller_policy::{AuthPolicy, CallKey, PolicyDecision, PolicyError},
    client::ClientIdentity,
    issuer_keys::IssuerKeys,
    issuers::TrustedIssuers,
    tokens::JwtError,
};
use crate::{
    context::{error::CallError, headers::CALL_ID, idempotency::IDEMPOTENCY_KEY},
    web,
};

/// The identity from a client's TLS certificate. This is added as an extension to every request on the connection.
#[derive(Debug, Clone)]
pub struct ClientCertificate {
    client: Arc<ClientIdentity>,
    /// Expiration time of the certificate, relative to the Unix epoch.
    expires: Duration,
}

impl ClientCertificate {
    pub fn new(name: String, expires: Duration) -> Self {
        Self { client: Arc::new(ClientIdentity::new(Some(name), None)), expires }
    }
}

/// Error returned when a call is denied. The call never reaches the module.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallDenial {
    #[error("{0}")]
    Token(#[from] JwtError),
    #[error("client certificate has expired; reconnect with a valid certificate")]
    Expired,
    #[error("module `{0}` requires authentication; send a token or a client certificate")]
    Anonymous(ModuleName),
    #[error(
        "method `{method}` of module `{module}` is private; to allow calls from clients, register the module with \
         `.public_methods([\"{method}\"])`"
    )]
    Private { module: ModuleName, method: String },
    #[error("client is not allowed to call module `{module}`: {reason}")]
    Client { module: ModuleName, reason: String },
    #[error("module `{from}` is not allowed to call module `{module}`: {reason}")]
    Module { from: ModuleName, module: ModuleName, reason: String },
}

impl CallDenial {
    /// Metric label values for the denial reasons.
    pub const REASONS: [&str; 5] = ["token", "expired", "anonymous", "client", "module"];

    fn reason(&self) -> usize {
        match self {
            Self::Token(_) => 0,
            Self::Expired => 1,
            Self::Anonymous(_) => 2,
            Self::Private { .. } | Self::Client { .. } => 3,
            Self::Module { .. } => 4,
        }
    }
}

/// The calling side of a module dependency, along with a cached policy decision.
///
/// Handles check the policy before every call. A policy lookup would cost about as much as an in-process call, so the
/// result is cached until the policy changes.
#[derive(Debug)]
pub struct CallingModule {
    pub module: ModuleName,
    /// The policy version that is known to allow all of the callee's methods, or 0 if there is none.
    allow_all_version: AtomicU64,
    /// The policy version that is known to deny some of the callee's methods, or 0 if there is none. While this version
    /// is in effect, each call must be checked individually.
    check_each_version: AtomicU64,
}

impl CallingModule {
    pub fn new(module: ModuleName) -> Self {
        Self { module, allow_all_version: AtomicU64::new(0), check_each_version: AtomicU64::new(0) }
    }
}

/// The result of admitting a client's call.
#[derive(Debug, Default)]
pub struct ClientAccess {
    /// The client's identity, or `None` if it is anonymous.
    pub client: Option<Arc<ClientIdentity>>,
    /// A check that the call still has to pass before it can be dispatched.
    pub key_check: Option<Box<KeyCheck>>,
}

/// The part of a call's authorization that has to wait for its request, because it depends on the key (INV-29).
#[derive(Debug)]
pub struct KeyCheck {
    policy: CallPolicy,
    client: Option<Arc<ClientIdentity>>,
}

impl KeyCheck {
    /// Checks that the policy allows the client to call the method with `key`.
    pub fn check(&self, module: &ModuleName, path: &str, key: &[u8]) -> Result<(), CallDenial> {
        let decision = self.policy.decide(module, path, self.client.as_deref(), CallKey::Known(key));
        decision.map(drop).inspect_err(|denied| self.policy.record_denial(denied))
    }
}

/// A cheaply cloneable handle that authorizes calls from clients and modules.
///
/// By default, any client can call any public method.
#[derive(Clone, Default)]
pub struct CallPolicy(Arc<Inner>);

#[derive(Default)]
struct Inner {
    policy: Option<Arc<FileValue<AuthPolicy>>>,
    issuers: TrustedIssuers,
    mode: AuthMode,
    /// Keys of the audit warnings that have already been logged. Keys never contain client input, so the set is
    /// bounded.
    warned: ArcSwap<HashSet<String>>,
    /// Number of denied calls, by reason.
    denied: [AtomicU64; CallDenial::REASONS.len()],
    /// Number of calls that were only allowed because of audit mode, by reason.
    audited: [AtomicU64; CallDenial::REASONS.len()],
}

debug_fields!(CallPolicy {});

/// The services of a module, each with the names of its methods as far as they are known.
pub type ServiceMethods = BTreeMap<String, Vec<String>>;

impl CallPolicy {
    /// Loads the policy and the JWT keys, if they are configured.
    ///
    /// `known` maps the program's modules to their services, and `certificates` indicates whether the ingress requests
    /// client certificates.
    ///
    /// # Errors
    /// Returns an error if a file is unreadable or invalid, or if the policy refers to an unknown module or service.
    pub fn load(
        settings: &AuthSettings,
        known: BTreeMap<ModuleName, ServiceMethods>,
        certificates: bool,
    ) -> Result<Self, TrustError> {
        let issuers = settings.jwt.clone();
        let policy = settings.policy.as_ref().map(|path| {
            FileValue::load(vec![ConfiguredFile::new("auth.policy", path)], move |files, contents| {
                let text = String::from_utf8_lossy(&contents[0]);
                load_policy(&text, &known, certificates, Some(&issuers)).map_err(|error| files[0].invalid(error))
            })
        });
        let policy = policy.transpose()?.map(Arc::new);
        let issuers = TrustedIssuers::load(&settings.jwt)?;
        Ok(Self(Arc::new(Inner { policy, issuers, mode: settings.mode, ..Inner::default() })))
    }

    /// Returns the files to watch for changes.
    pub fn watched_files(&self) -> impl Iterator<Item = Arc<dyn Reloadable>> {
        let policy = self.0.policy.clone().map(|policy| policy as Arc<dyn Reloadable>);
        policy.into_iter().chain(self.0.issuers.reloadable())
    }

    /// Returns the token keys that are fetched from their issuers. The caller must load them and keep them fresh.
    pub fn issuer_keys(&self) -> impl Iterator<Item = &Arc<IssuerKeys>> {
        self.0.issuers.fetched()
    }

    /// Returns a future to wait for before admitting a request, if the key of its token is being fetched.
    pub fn fetch_token_key(&self, headers: &HeaderMap) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.issuer_keys().next()?;
        self.0.issuers.fetch_key_for(bearer(headers).ok()??)
    }

    /// Authenticates a client and checks that it is allowed to call a public method.
    ///
    /// `key` is either absent or pending. In the latter case, the result can include a [`KeyCheck`].
    ///
    /// A token that is not accepted only matters if the call needs it. The module may well understand it as an API key.
    ///
    /// # Errors
    /// Returns an error if the certificate has expired, or if the policy denies the call.
    pub fn admit(
        &self,
        module: &ModuleName,
        path: &str,
        headers: &HeaderMap,
        peer_cert: Option<&ClientCertificate>,
        key: CallKey<'_>,
    ) -> Result<ClientAccess, CallDenial> {
        let admitted = self.client(headers, peer_cert).and_then(|(client, token_error)| {
            if let Some(error) = token_error
                && self.needs_token(module, path, headers, client.as_deref(), &error)
            {
                self.unless_audited(error.into(), path, ToString::to_string)?;
                return Ok(ClientAccess { client, key_check: None });
            }
            let mut key_check = None;
            if self.decide(module, path, client.as_deref(), key)? == PolicyDecision::DependsOnKey {
                key_check = Some(Box::new(KeyCheck { policy: self.clone(), client: client.clone() }));
            }
            Ok(ClientAccess { client, key_check })
        });
        if let Err(denied) = &admitted {
            self.record_denial(denied);
        }
        admitted
    }

    /// Records a denied call in the metrics.
    pub fn record_denial(&self, denied: &CallDenial) {
        count(&self.0.denied, denied);
    }

    /// Returns the number of denied calls and audit-mode violations for each of [`CallDenial::REASONS`].
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64, u64)> {
        let counts = self.0.denied.iter().zip(&self.0.audited);
        CallDenial::REASONS.into_iter().zip(counts).map(|(reason, (denied, audited))| {
            (reason, denied.load(Ordering::Relaxed), audited.load(Ordering::Relaxed))
        })
    }

    /// Builds the client's identity from its certificate and bearer token. Also returns why the token was not accepted.
    ///
    /// # Errors
    /// Returns an error if the certificate has expired.
    fn client(
        &self,
        headers: &HeaderMap,
        peer_cert: Option<&ClientCertificate>,
    ) -> Result<(Option<Arc<ClientIdentity>>, Option<JwtError>), CallDenial> {
        // A connection can outlive its certificate, so check for expiry on every call.
        if peer_cert.is_some_and(|peer_cert| peer_cert.expires <= now()) {
            return Err(CallDenial::Expired);
        }
        let peer_cert = peer_cert.map(|peer_cert| &peer_cert.client);
        let name = || peer_cert?.certificate().map(ToOwned::to_owned);
        Ok(match self.token(headers) {
            Ok(None) => (peer_cert.cloned(), None),
            Ok(token) if peer_cert.is_none() => (token, None),
            Ok(Some(token)) => (Some(Arc::new(token.with_certificate(name()))), None),
            Err(error) => {
                let status = Status::from(CallError::from(CallDenial::from(error.clone())));
                let rejection = TokenRejection {
                    code: status.code().into(),
                    message: status.message().to_owned(),
                    is_foreign: error.is_foreign(),
                };
                (Some(Arc::new(ClientIdentity::rejected(name(), rejection))), Some(error))
            }
        })
    }

    /// Validates the bearer token. Returns `None` if there is no token or JWT validation is not configured.
    fn token(&self, headers: &HeaderMap) -> Result<Option<Arc<ClientIdentity>>, JwtError> {
        if self.0.issuers.is_empty() {
            return Ok(None);
        }
        let Some(token) = bearer(headers)? else { return Ok(None) };
        self.0.issuers.check(token, now()).map(Some)
    }

    /// Returns `true` if a call must not go ahead without the token that has been rejected with `error`.
    fn needs_token(
        &self,
        module: &ModuleName,
        path: &str,
        headers: &HeaderMap,
        client: Option<&ClientIdentity>,
        error: &JwtError,
    ) -> bool {
        // These IDs are scoped to the client, so a retry whose token has expired would take effect a second time.
        let has_id = headers.contains_key(IDEMPOTENCY_KEY) || headers.contains_key(CALL_ID);
        if has_id && !error.is_foreign() && !web::is_method(path) {
            return true;
        }
        let Some(policy) = &self.0.policy else { return false };
        policy.now().client(module, path, client, CallKey::Absent) != PolicyDecision::Allowed
    }

    /// Evaluates the policy for a client's call to a public method. Returns an error if it must not proceed.
    fn decide(
        &self,
        module: &ModuleName,
        path: &str,
        client: Option<&ClientIdentity>,
        key: CallKey<'_>,
    ) -> Result<PolicyDecision, CallDenial> {
        let Some(policy) = &self.0.policy else { return Ok(PolicyDecision::Allowed) };
        let policy = policy.now();
        let decision = policy.client(module, path, client, key);
        let denied = |reason: &str| {
            let claim_problem = client.and_then(|client| policy.claim_problem(module, path, client.token()?));
            CallDenial::Client { module: module.clone(), reason: claim_problem.unwrap_or_else(|| reason.to_owned()) }
        };
        let denial = match decision {
            PolicyDecision::Allowed | PolicyDecision::DependsOnKey => return Ok(decision),
            PolicyDecision::Anonymous => CallDenial::Anonymous(module.clone()),
            PolicyDecision::NotOwner if key == CallKey::Absent => denied(
                "`auth.policy` only allows the owner of the key, which requires a sharded module and a method that takes \
                 a single request with a key",
            ),
            PolicyDecision::NotOwner => denied("`auth.policy` only allows the owner of this key"),
            PolicyDecision::Denied => denied("denied by `auth.policy`"),
        };
        self.unless_audited(denial, path, |_| format!("{module} {decision:?}"))?;
        Ok(decision)
    }

    /// Returns `true` if the policy is being enforced and denies all clients access to the method.
    pub fn is_closed(&self, module: &ModuleName, path: &str) -> bool {
        let Some(policy) = &self.0.policy else { return false };
        self.0.mode == AuthMode::Enforce && policy.current().is_closed(module, path)
    }

    /// Like `CallPolicy::authorize_module`, but uses the decision cached in `from` when possible.
    ///
    /// # Errors
    /// Returns an error if the policy denies the call.
    #[inline]
    pub fn authorize_caller(&self, from: &CallingModule, module: &ModuleName, path: &str) -> Result<(), CallDenial> {
        match &self.0.policy {
            Some(policy) if from.allow_all_version.load(Ordering::Relaxed) != policy.version() => {
                self.authorize_caller_slow(policy, from, module, path)
            }
            _ => Ok(()),
        }
    }

    fn authorize_caller_slow(
        &self,
        policy: &FileValue<AuthPolicy>,
        from: &CallingModule,
        module: &ModuleName,
        path: &str,
    ) -> Result<(), CallDenial> {
        // Read the version before the policy. If the policy changes in between, we cache a stale version and the next
        // call checks again.
        let version = policy.version();
        if from.check_each_version.load(Ordering::Relaxed) != version {
            if policy.now().allows_all_methods(&from.module, module) {
                from.allow_all_version.store(version, Ordering::Relaxed);
                return Ok(());
            }
            from.check_each_version.store(version, Ordering::Relaxed);
        }
        self.authorize_module(&from.module, module, path)
    }

    /// Checks whether `from` is allowed to call a method of another module.
    ///
    /// # Errors
    /// Returns an error if the policy denies the call.
    pub(crate) fn authorize_module(
        &self,
        from: &ModuleName,
        module: &ModuleName,
        path: &str,
    ) -> Result<(), CallDenial> {
        let Some(policy) = &self.0.policy else { return Ok(()) };
        if policy.now().allows(from, module, path) {
            return Ok(());
        }
        let reason = format!("`auth.policy` denies access to {path}");
        self.deny_module(from, module, path, reason)
    }

    /// Denies a call to a module that the caller has not declared as a dependency. In audit mode, the call is logged
    /// and allowed.
    ///
    /// # Errors
    /// Returns an error unless audit mode is enabled.
    #[cold]
    pub fn undeclared(&self, from: &ModuleName, module: &ModuleName, path: &str) -> Result<(), CallDenial> {
        let reason = format!("undeclared dependency; add `.depends_on(\"{module}\")` to the caller's registration");
        self.deny_module(from, module, path, reason)
    }

    #[cold]
    fn deny_module(
        &self,
        from: &ModuleName,
        module: &ModuleName,
        path: &str,
        reason: String,
    ) -> Result<(), CallDenial> {
        let denied = CallDenial::Module { from: from.clone(), module: module.clone(), reason };
        let admitted = self.unless_audited(denied, path, |_| format!("{from} {module}"));
        if let Err(denied) = &admitted {
            self.record_denial(denied);
        }
        admitted
    }

    /// Returns the denial as an error, or records it and returns `Ok` in audit mode.
    ///
    /// In audit mode, a warning is logged once per `key`. Keys must not contain client input, or clients could flood
    /// the log.
    fn unless_audited(
        &self,
        denied: CallDenial,
        path: &str,
        key: impl FnOnce(&CallDenial) -> String,
    ) -> Result<(), CallDenial> {
        if self.0.mode == AuthMode::Enforce {
            return Err(denied);
        }
        count(&self.0.audited, &denied);
        if self.is_first(&key(&denied)) {
            tracing::warn!(method = path, reason = %denied, "call would be denied with `auth.mode = \"enforce\"`");
        }
        Ok(())
    }

    fn is_first(&self, what: &str) -> bool {
        // Fast path: the warning has almost always been logged already, so avoid cloning the set.
        if self.0.warned.load().contains(what) {
            return false;
        }
        let before = self.0.warned.rcu(|warned| {
            let mut warned = HashSet::clone(warned);
            warned.insert(what.to_owned());
            warned
        });
        !before.contains(what)
    }
}

/// Returns the current time relative to the Unix epoch.
fn now() -> Duration {
    Duration::from_millis(clock::wall().0)
}

#[cold]
fn count(counts: &[AtomicU64; CallDenial::REASONS.len()], denied: &CallDenial) {
    counts[denied.reason()].fetch_add(1, Ordering::Relaxed);
}

/// Parses a policy file and applies every check that a node does. `issuers` is `None` if the node's are not known.
///
/// # Errors
/// Returns an error if the file is empty or malformed, or doesn't fit the program or its configuration.
pub fn load_policy(
    text: &str,
    known: &BTreeMap<ModuleName, ServiceMethods>,
    certificates: bool,
    issuers: Option<&BTreeMap<String, JwtSettings>>,
) -> Result<AuthPolicy, PolicyError> {
    // A script that fails while it writes the file must not open every module.
    if text.trim().is_empty() {
        return Err(PolicyError::Empty);
    }
    let mut policy = AuthPolicy::parse(text)?;
    validate_policy(&policy, known, certificates)?;
    if let Some(issuers) = issuers {
        policy.bind_issuers(issuers)?;
    }
    Ok(policy)
}

/// Validates a policy against the program and its configuration.
///
/// Every module and service in the policy must exist, since a misspelled rule would silently have no effect. If it
/// requires certificates, they must also be enabled.
fn validate_policy(
    policy: &AuthPolicy,
    known: &BTreeMap<ModuleName, ServiceMethods>,
    certificates: bool,
) -> Result<(), PolicyError> {
    if policy.requires_certificates() && !certificates {
        return Err(PolicyError::CertificatesNotConfigured);
    }
    for module in policy.modules() {
        let Some(services) = known.get(module) else {
            return Err(PolicyError::UnknownModule { module: module.clone(), known: known.keys().cloned().collect() });
        };
        for (service, method) in policy.methods(module) {
            let service = service.to_owned();
            let Some(methods) = services.get(&service) else {
                let known = services.keys().cloned().collect();
                return Err(PolicyError::UnknownService { module: module.clone(), service, known });
            };
            // Any other unknown name is accepted, so that a method can have its rules before it is deployed.
            if !methods.iter().any(|known| known == method)
                && let Some(spelling) = methods.iter().find(|known| differs_only_in_case(known, method)).cloned()
            {
                return Err(PolicyError::MisspelledMethod { service, method: method.to_owned(), spelling });
            }
        }
    }
    Ok(())
}

fn differs_only_in_case(one: &str, other: &str) -> bool {
    one.replace('_', "").eq_ignore_ascii_case(&other.replace('_', ""))
}

/// Extracts the bearer token from the `authorization` header, if present (RFC 6750, section 2.1).
pub fn bearer(headers: &HeaderMap) -> Result<Option<&str>, JwtError> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    // Reject multiple `authorization` headers, because it would be ambiguous which one applies.
    let (Some(value), None) = (values.next(), values.next()) else {
        return if headers.contains_key(header::AUTHORIZATION) { Err(JwtError::Malformed) } else { Ok(None) };
    };
    let value = value.to_str().map_err(|_| JwtError::Malformed)?;
    let (scheme, token) = value.split_once([' ', '\t']).unwrap_or((value, ""));
    // Other authentication schemes are left for the module to handle.
    Ok(scheme.eq_ignore_ascii_case("bearer").then(|| token.trim()))
}

#[cfg(test)]
mod tests;
