//! Identifies clients, and decides which calls clients and modules may make.
//!
//! A client is checked by the node where its call comes in, and a module by its own node. Another node could not check the
//! module any better: it has to believe the module's node anyway.
//!
//! **Invariant:** the node where a client's call came in has checked the client's identity. That node drops metadata in
//! which a client claims to be somebody.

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
use outpost_proto::id::ModuleName;

use super::{
    TrustError,
    caller_policy::{Policy, PolicyError, Verdict},
    client::ClientIdentity,
    files::{File, FileFollower, FileValue},
    tokens::{BadToken, Tokens},
};
use crate::{
    config::{AuthMode, AuthSettings},
    machine::clock,
};

/// The client at the other end of a connection, by its certificate. Requests that come over the connection carry this value
/// as an extension.
#[derive(Debug, Clone)]
pub(crate) struct ClientCertificate {
    pub(crate) client: Arc<ClientIdentity>,
    /// The time, since 1970, at which the certificate expires.
    pub(crate) expires: Duration,
}

/// The reason why a call is denied. The module has not run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallDenial {
    #[error("{0}")]
    Token(#[from] BadToken),
    #[error("the certificate that was shown on this connection has expired; connect again, with another one")]
    Expired,
    #[error("module `{0}` requires authentication; send a token or a client certificate")]
    Nameless(ModuleName),
    #[error(
        "method `{method}` of module `{module}` is private; if anyone on the network should be able to call it, register the module with \
         `.public_methods([\"{method}\"])`"
    )]
    Private { module: ModuleName, method: String },
    #[error("clients may not call module `{module}`: {why}")]
    Client { module: ModuleName, why: &'static str },
    #[error("module `{from}` may not call module `{module}`: {why}")]
    Module { from: ModuleName, module: ModuleName, why: String },
}

impl CallDenial {
    /// The names of the reasons in metrics.
    pub(crate) const REASONS: [&str; 5] = ["token", "expired", "anonymous", "client", "module"];

    fn reason(&self) -> usize {
        match self {
            Self::Token(_) => 0,
            Self::Expired => 1,
            Self::Nameless(_) => 2,
            Self::Private { .. } | Self::Client { .. } => 3,
            Self::Module { .. } => 4,
        }
    }
}

/// A module that calls another one, with the last answer of the policy. The answer is kept until the policy changes: a
/// handle asks before each call, and a call within a process costs little more than a look into the policy.
#[derive(Debug)]
pub(crate) struct CallingModule {
    pub(crate) module: ModuleName,
    /// The version of the policy that lets the module call all methods of the other one; 0 if none is known.
    admitted_by: AtomicU64,
    /// The version of the policy that keeps the module from some methods of the other one, so that each call is checked; 0
    /// if none is known.
    asked_by: AtomicU64,
}

impl CallingModule {
    pub(crate) fn new(module: ModuleName) -> Self {
        Self { module, admitted_by: AtomicU64::new(0), asked_by: AtomicU64::new(0) }
    }
}

/// The rules for calls: which clients and modules may call what. Cheap to clone. The default lets every client call
/// every public method.
#[derive(Clone, Default)]
pub(crate) struct CallPolicy(Arc<Inner>);

#[derive(Default)]
struct Inner {
    policy: Option<Arc<FileValue<Policy>>>,
    tokens: Option<Arc<FileValue<Tokens>>>,
    mode: AuthMode,
    /// The warnings that were logged already. They consist of the program's own names, so their number has a bound.
    told: ArcSwap<HashSet<String>>,
    /// The number of refused calls, by reason. `audited` counts the calls that were served only because of an audit mode.
    refused: [AtomicU64; CallDenial::REASONS.len()],
    audited: [AtomicU64; CallDenial::REASONS.len()],
}

debug_fields!(CallPolicy {});

impl CallPolicy {
    /// Reads the files, if there are any. `known` are the program's modules with their services. `certificates` says
    /// whether clients are asked for certificates.
    ///
    /// # Errors
    /// An unusable file, or a policy that names something that does not exist.
    pub(crate) fn load(
        settings: &AuthSettings,
        known: BTreeMap<ModuleName, Vec<String>>,
        certificates: bool,
    ) -> Result<Self, TrustError> {
        let tokens = settings.jwt.is_some();
        let policy = settings.policy.as_ref().map(|path| {
            FileValue::load(vec![File::new("auth.policy", path)], move |files, contents| {
                let text = String::from_utf8_lossy(&contents[0]);
                let policy = Policy::parse(&text).map_err(|error| files[0].unusable(error))?;
                fits(&policy, &known, tokens, certificates).map_err(|error| files[0].unusable(error))?;
                Ok(policy)
            })
        });
        let tokens = settings.jwt.clone().map(|tokens| {
            FileValue::load(vec![File::new("auth.jwt.keys", &tokens.keys)], move |files, contents| {
                Tokens::new(&contents[0], &tokens).map_err(|problem| files[0].unusable(problem))
            })
        });
        let policy = policy.transpose()?.map(Arc::new);
        let tokens = tokens.transpose()?.map(Arc::new);
        Ok(Self(Arc::new(Inner { policy, tokens, mode: settings.mode, ..Inner::default() })))
    }

    /// Returns the files, to be followed.
    pub(crate) fn follows(&self) -> impl Iterator<Item = Arc<dyn FileFollower>> {
        let policy = self.0.policy.clone().map(|policy| policy as Arc<dyn FileFollower>);
        policy.into_iter().chain(self.0.tokens.clone().map(|tokens| tokens as Arc<dyn FileFollower>))
    }

    /// Returns the client who makes a call, if the client is known. Checks that the client may call this public method.
    ///
    /// # Errors
    /// An invalid token or certificate, or a client that may not make the call.
    pub(crate) fn admit(
        &self,
        module: &ModuleName,
        path: &str,
        headers: &HeaderMap,
        certified: Option<&ClientCertificate>,
    ) -> Result<Option<Arc<ClientIdentity>>, CallDenial> {
        let admitted = self.client(headers, certified).and_then(|client| {
            self.admits(module, path, client.as_deref())?;
            Ok(client)
        });
        if let Err(refused) = &admitted {
            self.count_refusal(refused);
        }
        admitted
    }

    /// Counts a refused call in the metrics.
    pub(crate) fn count_refusal(&self, refused: &CallDenial) {
        count(&self.0.refused, refused);
    }

    /// Returns the number of calls that were refused, and that would have been, for each of [`CallDenial::REASONS`].
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&'static str, u64, u64)> {
        let counts = self.0.refused.iter().zip(&self.0.audited);
        CallDenial::REASONS.into_iter().zip(counts).map(|(reason, (refused, audited))| {
            (reason, refused.load(Ordering::Relaxed), audited.load(Ordering::Relaxed))
        })
    }

    /// Returns the client, by its certificate and by the token in its metadata.
    ///
    /// # Errors
    /// An expired certificate, or an invalid token.
    fn client(
        &self,
        headers: &HeaderMap,
        certified: Option<&ClientCertificate>,
    ) -> Result<Option<Arc<ClientIdentity>>, CallDenial> {
        // A connection may outlast its certificate, so each call checks the time.
        if certified.is_some_and(|certified| certified.expires <= now()) {
            return Err(CallDenial::Expired);
        }
        let certified = certified.map(|certified| &certified.client);
        let token = match self.token(headers) {
            Ok(token) => token,
            Err(bad) => {
                self.unless_audited(bad.into(), "", ToString::to_string)?;
                None
            }
        };
        Ok(match (certified, token) {
            (Some(certified), Some(token)) => {
                let name = certified.certificate().map(ToOwned::to_owned);
                Some(Arc::new(ClientIdentity::new(name, token.token().cloned())))
            }
            (Some(certified), None) => Some(Arc::clone(certified)),
            (None, token) => token,
        })
    }

    /// Returns the client that the bearer token identifies, if there is a token and this node checks tokens.
    fn token(&self, headers: &HeaderMap) -> Result<Option<Arc<ClientIdentity>>, BadToken> {
        let Some(tokens) = &self.0.tokens else { return Ok(None) };
        let Some(token) = bearer(headers)? else { return Ok(None) };
        tokens.now().check(token, now()).map(Some)
    }

    /// Checks that a client may call a public method.
    fn admits(&self, module: &ModuleName, path: &str, client: Option<&ClientIdentity>) -> Result<(), CallDenial> {
        let Some(policy) = &self.0.policy else { return Ok(()) };
        let verdict = policy.now().client(module, path, client);
        let denial = match verdict {
            Verdict::Admitted => return Ok(()),
            Verdict::Nameless => CallDenial::Nameless(module.clone()),
            Verdict::Refused => {
                let why = "the policy (`auth.policy`) does not name this client";
                CallDenial::Client { module: module.clone(), why }
            }
        };
        self.unless_audited(denial, path, |_| format!("{module} {verdict:?}"))
    }

    /// Returns whether the policy refuses every client's call of a method.
    pub(crate) fn is_closed(&self, module: &ModuleName, path: &str) -> bool {
        let Some(policy) = &self.0.policy else { return false };
        self.0.mode == AuthMode::Enforce && policy.current().is_closed(module, path)
    }

    /// Checks a call as [`CallPolicy::admits_module`] does, by the answer that `from` remembers.
    ///
    /// # Errors
    /// The module may not make the call.
    #[inline]
    pub(crate) fn admits_caller(
        &self,
        from: &CallingModule,
        module: &ModuleName,
        path: &str,
    ) -> Result<(), CallDenial> {
        match &self.0.policy {
            Some(policy) if from.admitted_by.load(Ordering::Relaxed) != policy.version() => {
                self.look_at_caller(policy, from, module, path)
            }
            _ => Ok(()),
        }
    }

    fn look_at_caller(
        &self,
        policy: &FileValue<Policy>,
        from: &CallingModule,
        module: &ModuleName,
        path: &str,
    ) -> Result<(), CallDenial> {
        // The version is read before the policy. If the policy changes in between, the next call checks again.
        let version = policy.version();
        if from.asked_by.load(Ordering::Relaxed) != version {
            if policy.now().admits_to_all(&from.module, module) {
                from.admitted_by.store(version, Ordering::Relaxed);
                return Ok(());
            }
            from.asked_by.store(version, Ordering::Relaxed);
        }
        self.admits_module(&from.module, module, path)
    }

    /// Checks that a module may call a method of another one.
    ///
    /// # Errors
    /// The module may not make the call.
    pub(crate) fn admits_module(&self, from: &ModuleName, module: &ModuleName, path: &str) -> Result<(), CallDenial> {
        let Some(policy) = &self.0.policy else { return Ok(()) };
        if policy.now().admits(from, module, path) {
            return Ok(());
        }
        let why = format!("the policy (`auth.policy`) names other modules for {path}");
        self.refuse_module(from, module, path, why)
    }

    /// Refuses a call to a module that the caller does not declare. In audit mode, only logs the call.
    ///
    /// # Errors
    /// The module may not make the call.
    #[cold]
    pub(crate) fn undeclared(&self, from: &ModuleName, module: &ModuleName, path: &str) -> Result<(), CallDenial> {
        let why = format!("it does not declare that it does; add `.depends_on(\"{module}\")` where it is registered");
        self.refuse_module(from, module, path, why)
    }

    #[cold]
    fn refuse_module(&self, from: &ModuleName, module: &ModuleName, path: &str, why: String) -> Result<(), CallDenial> {
        let refused = CallDenial::Module { from: from.clone(), module: module.clone(), why };
        let admitted = self.unless_audited(refused, path, |_| format!("{from} {module}"));
        if let Err(refused) = &admitted {
            self.count_refusal(refused);
        }
        admitted
    }

    /// Returns a denial as an error, except in audit mode. There, denials are counted, and logged once for each
    /// `key`. A key holds nothing that a client has sent, so the log has a bound.
    fn unless_audited(
        &self,
        refused: CallDenial,
        path: &str,
        key: impl FnOnce(&CallDenial) -> String,
    ) -> Result<(), CallDenial> {
        if self.0.mode == AuthMode::Enforce {
            return Err(refused);
        }
        count(&self.0.audited, &refused);
        if self.is_first(&key(&refused)) {
            tracing::warn!(method = path, reason = %refused, "`auth.mode = \"enforce\"` would refuse a call");
        }
        Ok(())
    }

    fn is_first(&self, what: &str) -> bool {
        // Nearly always the warning was logged already, and many calls ask.
        if self.0.told.load().contains(what) {
            return false;
        }
        let before = self.0.told.rcu(|told| {
            let mut told = HashSet::clone(told);
            told.insert(what.to_owned());
            told
        });
        !before.contains(what)
    }
}

/// Returns the time since 1970.
fn now() -> Duration {
    Duration::from_millis(clock::wall().0)
}

#[cold]
fn count(counts: &[AtomicU64; CallDenial::REASONS.len()], refused: &CallDenial) {
    counts[refused.reason()].fetch_add(1, Ordering::Relaxed);
}

/// Checks that a policy names only modules and services that exist, since a misspelled rule would have no effect. Also
/// checks that clients can show what the policy asks for.
pub(crate) fn fits(
    policy: &Policy,
    known: &BTreeMap<ModuleName, Vec<String>>,
    tokens: bool,
    certificates: bool,
) -> Result<(), PolicyError> {
    if policy.asks_for_tokens() && !tokens {
        return Err(PolicyError::TokensNotConfigured);
    }
    if policy.asks_for_certificates() && !certificates {
        return Err(PolicyError::CertificatesNotConfigured);
    }
    for module in policy.modules() {
        let Some(services) = known.get(module) else {
            return Err(PolicyError::UnknownModule { module: module.clone(), known: known.keys().cloned().collect() });
        };
        if let Some(service) = policy.services(module).find(|service| !services.iter().any(|known| known == service)) {
            let service = service.to_owned();
            return Err(PolicyError::UnknownService { module: module.clone(), service, known: services.clone() });
        }
    }
    Ok(())
}

/// Returns the token in a request's metadata, if there is one (RFC 6750, section 2.1).
pub(crate) fn bearer(headers: &HeaderMap) -> Result<Option<&str>, BadToken> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return if headers.contains_key(header::AUTHORIZATION) { Err(BadToken::NotAToken) } else { Ok(None) };
    };
    let value = value.to_str().map_err(|_| BadToken::NotAToken)?;
    let (scheme, token) = value.split_once([' ', '\t']).unwrap_or((value, ""));
    // Another scheme is for the module to read.
    Ok(scheme.eq_ignore_ascii_case("bearer").then(|| token.trim()))
}

#[cfg(test)]
mod tests;
