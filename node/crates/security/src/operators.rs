//! Operators and their permissions, as defined in the `admin.operators` file. This module performs no I/O.
//!
//! ```toml
//! [alice]                       # name in the certificate: .../operator/alice
//! scope = "admin"
//!
//! [deploy]
//! scope = "operate"
//! modules = ["cart", "catalog"] # other modules are read-only
//! # Tokens that the operator can use instead of a certificate.
//! token_sha256 = ["5d41…ff until 2027-01-31T00:00:00Z"]
//! ```
//!
//! **Invariant:** tokens never appear in the file, in `Debug` output or in error messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use outpost_credentials::{
    is_segment,
    token::{PREFIX, ParseTokenHashError, Token, TokenHash},
};
use outpost_proto::{
    id::{ModuleName, ParseTimestampError, Timestamp},
    text::names,
};
use serde::{Deserialize, Serialize};

/// An operator's permission level. Each scope includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Allows read-only access.
    Read,
    /// Allows moving, scaling and pinning modules, and draining, cordoning and uncordoning nodes.
    Operate,
    /// Allows changing the placement and the cluster membership.
    Admin,
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Admin => "admin",
        })
    }
}

impl Scope {
    /// Returns the scope required to call an admin API method. Unlisted methods require the highest scope.
    pub(crate) fn of_method(method: &str) -> Self {
        match method {
            "Describe" | "Watch" | "Explain" | "Tree" | "Traffic" | "Events" | "Plan" | "History" | "Audit" => {
                Self::Read
            }
            // These are read-only, but they reveal entity keys, which are application data.
            "Top" | "Deliveries" | "Jobs" => Self::Operate,
            "Move" | "AbortMove" | "Scale" | "Pin" | "Unpin" | "Drain" | "Cordon" | "RunJob" => Self::Operate,
            _ => Self::Admin,
        }
    }
}

/// The permissions granted to an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OperatorPermissions {
    scope: Scope,
    /// Modules that the operator can modify, or `None` for all modules.
    modules: Option<BTreeSet<ModuleName>>,
}

/// An operator's section in the operators file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OperatorEntry {
    scope: Scope,
    modules: Option<BTreeSet<ModuleName>>,
    /// Hashes of the operator's tokens. Multiple tokens are allowed so that they can be rotated without downtime.
    #[serde(default)]
    token_sha256: Vec<String>,
}

/// A parsed `admin.operators` file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Operators {
    permissions: BTreeMap<String, OperatorPermissions>,
    /// All configured tokens. Lookups scan the entire list to avoid leaking information through timing.
    tokens: Vec<KnownToken>,
}

/// A configured token hash, with its owner and optional expiry.
#[derive(Debug, Clone, PartialEq, Eq)]
struct KnownToken {
    hash: TokenHash,
    /// Name of the operator that the token belongs to.
    operator: String,
    /// Time at which the token expires.
    until: Option<Timestamp>,
}

impl KnownToken {
    /// Parses `HASH` or `HASH until TIME`. Errors never include the input, since it could contain part of a token.
    fn parse(text: &str, operator: &str) -> Result<Self, OperatorsError> {
        let (hash, until) = text.split_once(" until ").map_or((text, None), |(hash, until)| (hash, Some(until)));
        let characters = hash.chars().count();
        let hash =
            hash.parse().map_err(|error| OperatorsError::Hash { name: operator.to_owned(), error, characters })?;
        let until = until.map(str::parse).transpose();
        let until = until.map_err(|error| OperatorsError::Expiry { name: operator.to_owned(), error })?;
        Ok(Self { hash, operator: operator.to_owned(), until })
    }
}

/// Formats a TOML error without the source excerpt, so that it fits on one line of `outpost status`.
fn single_line(error: &toml::de::Error) -> String {
    let message = error.message().trim().replace('\n', "; ");
    let text = error.to_string();
    match text.lines().next() {
        Some(location) if error.span().is_some() => format!("{location}: {message}"),
        _ => message,
    }
}

/// Error returned when the operators file is invalid.
#[derive(Debug, thiserror::Error)]
pub enum OperatorsError {
    #[error(
        "line {line} contains a plaintext token; treat it as compromised, generate a new token, and store only its \
         hash"
    )]
    PlainToken { line: usize },
    #[error("{}", single_line(.0))]
    Toml(toml::de::Error),
    #[error("invalid operator name `{0}`: expected at most 253 letters, digits, dashes, dots or underscores")]
    Name(String),
    #[error("`token_sha256` for operator `{name}`: {error} (found {characters} characters)")]
    Hash { name: String, error: ParseTokenHashError, characters: usize },
    #[error("invalid expiry time in `token_sha256` for operator `{name}`: {error}")]
    Expiry { name: String, error: ParseTimestampError },
    #[error("duplicate token hash {hash} for operator `{name}`: already assigned to `{other}`")]
    DuplicateToken { name: String, hash: TokenHash, other: String },
}

/// The credentials presented with an admin API request. This deliberately doesn't implement `Debug`, because it can
/// contain a token.
pub struct PresentedCredentials<'a> {
    /// Operator name from the connection's certificate.
    pub certificate: Option<&'a str>,
    /// The unvalidated bearer token.
    pub token: Option<&'a str>,
    /// Whether the request arrived over TLS or from the local machine, so that the token could not have been
    /// intercepted.
    pub private: bool,
    /// Remote address of the connection.
    pub from: String,
}

/// A caller of the admin API, along with their permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operator {
    /// Name of the operator, or `None` if authentication is disabled.
    pub name: Option<String>,
    /// Remote address of the connection.
    pub from: String,
    permissions: OperatorPermissions,
}

/// Error returned when an operator cannot be authenticated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OperatorAuthError {
    #[error(
        "missing credentials; provide an operator certificate or token (`--token-file` in the CLI, or an \
         `authorization: Bearer TOKEN` header)"
    )]
    MissingCredentials,
    #[error(
        "malformed `authorization` header: expected a single `Bearer TOKEN` with a token from `outpost token generate`"
    )]
    Malformed,
    #[error("unknown operator token; check `token_sha256` in the `admin.operators` file")]
    UnknownToken,
    #[error("token for operator `{operator}` expired at {until}; use a new token")]
    ExpiredToken { operator: String, until: Timestamp },
    #[error(
        "token was sent over an unencrypted connection and should be rotated; use TLS or connect from the same machine"
    )]
    InsecureTransport,
}

/// Error returned when an admin API request is denied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OperatorDenial {
    #[error("{0}")]
    Unauthenticated(#[from] OperatorAuthError),
    #[error("operator `{0}` is not listed in the `admin.operators` file")]
    Unknown(String),
    #[error("this operation requires scope `{needs}`, but operator `{name}` has scope `{has}`")]
    Scope { name: String, has: Scope, needs: Scope },
    #[error("operator `{name}` is not allowed to modify module `{module}` (allowed modules: {})", list(.only))]
    Module { name: String, module: ModuleName, only: BTreeSet<ModuleName> },
    #[error("operator `{name}` is not allowed to make cluster-wide changes (allowed modules: {})", list(.only))]
    ClusterWide { name: String, only: BTreeSet<ModuleName> },
}

fn list(modules: &BTreeSet<ModuleName>) -> String {
    if modules.is_empty() { "none".to_owned() } else { names(modules) }
}

const ALL: OperatorPermissions = OperatorPermissions { scope: Scope::Admin, modules: None };

impl Operators {
    /// Parses an operators file from TOML.
    ///
    /// # Errors
    /// Returns an error if the file is malformed, contains a plaintext token, or lists the same hash twice.
    pub fn parse(text: &str) -> Result<Self, OperatorsError> {
        // Check for tokens before parsing, because TOML errors quote the offending line and would leak them.
        if let Some(line) = text.lines().position(|line| line.contains(PREFIX)) {
            return Err(OperatorsError::PlainToken { line: line + 1 });
        }
        let raw: BTreeMap<String, OperatorEntry> = toml::from_str(text).map_err(OperatorsError::Toml)?;
        let mut operators = Self::default();
        for (name, OperatorEntry { scope, modules, token_sha256 }) in raw {
            if !is_segment(&name) {
                return Err(OperatorsError::Name(name));
            }
            for text in token_sha256 {
                let known = KnownToken::parse(&text, &name)?;
                if let Some(other) = operators.known(known.hash) {
                    return Err(OperatorsError::DuplicateToken {
                        name,
                        hash: other.hash,
                        other: other.operator.clone(),
                    });
                }
                operators.tokens.push(known);
            }
            operators.permissions.insert(name, OperatorPermissions { scope, modules });
        }
        Ok(operators)
    }

    /// Returns `true` if at least one operator has a token.
    pub(crate) fn has_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }

    /// Looks up a token by hash. To avoid a timing side channel, this doesn't stop at the first match.
    fn known(&self, hash: TokenHash) -> Option<&KnownToken> {
        self.tokens.iter().fold(None, |found, known| if known.hash == hash { Some(known) } else { found })
    }

    /// Returns the name of the operator that a token belongs to, provided it has not expired.
    fn owner(&self, hash: TokenHash, now: Timestamp) -> Result<&str, OperatorAuthError> {
        match self.known(hash).ok_or(OperatorAuthError::UnknownToken)? {
            KnownToken { operator, until: Some(until), .. } if *until <= now => {
                Err(OperatorAuthError::ExpiredToken { operator: operator.clone(), until: *until })
            }
            known => Ok(&known.operator),
        }
    }
}

impl Operator {
    /// Returns an anonymous operator with full permissions, for use when authentication is disabled.
    pub(crate) fn anyone(from: String) -> Self {
        Self { name: None, from, permissions: ALL }
    }

    /// Authenticates an operator and looks up their permissions.
    ///
    /// A token takes precedence over a certificate, so that an invalid token is reported rather than silently ignored.
    /// If there is no operators file, any operator certificate grants full permissions.
    ///
    /// # Errors
    /// Returns an error if authentication fails or the operator is not listed in `known`.
    pub(crate) fn of(
        presented: PresentedCredentials<'_>,
        known: Option<&Operators>,
        now: Timestamp,
    ) -> Result<Self, OperatorDenial> {
        let PresentedCredentials { certificate, token, private, from } = presented;
        let name = match (token, certificate) {
            (Some(_), _) if !private => return Err(OperatorAuthError::InsecureTransport.into()),
            (Some(text), _) => {
                let token: Token = text.parse().map_err(|_| OperatorAuthError::Malformed)?;
                known.ok_or(OperatorAuthError::UnknownToken)?.owner(token.hash(), now)?
            }
            (None, Some(name)) => name,
            (None, None) => return Err(OperatorAuthError::MissingCredentials.into()),
        };
        let permissions = match known {
            None => ALL,
            Some(known) => {
                known.permissions.get(name).cloned().ok_or_else(|| OperatorDenial::Unknown(name.to_owned()))?
            }
        };
        Ok(Self { name: Some(name.to_owned()), from, permissions })
    }

    fn name(&self) -> String {
        self.name.clone().unwrap_or_default()
    }

    /// Checks that the operator is allowed to call an admin API method.
    ///
    /// # Errors
    /// Returns an error if the method requires a higher scope.
    pub fn may_call(&self, method: &str) -> Result<(), OperatorDenial> {
        self.needs(Scope::of_method(method))
    }

    /// Checks that the operator has at least the given scope.
    ///
    /// # Errors
    /// Returns an error if the operator's scope is lower.
    pub fn needs(&self, needs: Scope) -> Result<(), OperatorDenial> {
        if self.permissions.scope >= needs {
            Ok(())
        } else {
            Err(OperatorDenial::Scope { name: self.name(), has: self.permissions.scope, needs })
        }
    }

    /// Checks that the operator is allowed to modify a module.
    ///
    /// # Errors
    /// Returns an error if the operator is restricted to other modules.
    pub fn may_change(&self, module: &ModuleName) -> Result<(), OperatorDenial> {
        match &self.permissions.modules {
            Some(only) if !only.contains(module.module()) => {
                Err(OperatorDenial::Module { name: self.name(), module: module.clone(), only: only.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Checks that the operator is allowed to make changes that affect all modules, such as draining a node or applying
    /// a placement.
    ///
    /// # Errors
    /// Returns an error if the operator is restricted to specific modules.
    pub fn may_change_all(&self) -> Result<(), OperatorDenial> {
        match &self.permissions.modules {
            None => Ok(()),
            Some(only) => Err(OperatorDenial::ClusterWide { name: self.name(), only: only.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);
    const FILE: &str = "
        [alice]
        scope = \"admin\"
        [deploy]
        scope = \"operate\"
        modules = [\"cart\"]
        [viewer]
        scope = \"read\"
    ";

    fn certificate(name: &str) -> PresentedCredentials<'_> {
        PresentedCredentials { certificate: Some(name), token: None, private: true, from: "127.0.0.1:1".to_owned() }
    }

    fn operator(name: &str) -> Result<Operator, OperatorDenial> {
        Operator::of(certificate(name), Some(&Operators::parse(FILE).unwrap()), NOW)
    }

    fn token(byte: u8) -> Token {
        Token::new([byte; 32])
    }

    fn module(name: &str) -> ModuleName {
        ModuleName::parse(name).unwrap()
    }

    #[test]
    fn scope_determines_allowed_methods() {
        let all = ["Watch", "Plan", "Move", "Drain", "Apply", "RemoveNode", "AdoptStore", "Rollback", "Unheard"];
        let may = |name: &str| {
            let operator = operator(name).unwrap();
            all.iter().filter(|method| operator.may_call(method).is_ok()).count()
        };
        assert_eq!((may("viewer"), may("deploy"), may("alice")), (2, 4, all.len()));
        assert_eq!(operator("mallory"), Err(OperatorDenial::Unknown("mallory".to_owned())));
    }

    #[test]
    fn operator_can_be_restricted_to_specific_modules() {
        let deploy = operator("deploy").unwrap();
        assert_eq!(deploy.may_change(&module("cart")), Ok(()));
        let refused = deploy.may_change(&module("payment")).unwrap_err().to_string();
        assert!(refused.contains("`deploy`") && refused.contains("`payment`") && refused.contains("cart"), "{refused}");
        assert!(deploy.may_change_all().is_err());
        let none = Operators::parse("[x]\nscope = \"operate\"\nmodules = []").unwrap();
        let none = Operator::of(certificate("x"), Some(&none), NOW).unwrap();
        assert!(none.may_change(&module("cart")).is_err(), "an empty list should not allow any module");
        let alice = operator("alice").unwrap();
        assert_eq!((alice.may_change(&module("payment")), alice.may_change_all()), (Ok(()), Ok(())));
    }

    #[test]
    fn certificate_grants_full_access_without_operators_file() {
        let named = Operator::of(certificate("eve"), None, NOW).unwrap();
        assert_eq!(named.may_call("RemoveNode"), Ok(()));
        assert_eq!(Operator::anyone(String::new()).may_call("RemoveNode"), Ok(()));
    }

    #[test]
    fn token_takes_precedence_over_certificate() {
        let ci = token(1);
        let next = token(2);
        let hashes = format!("token_sha256 = [\"{}\", \"{}\"]", ci.hash(), next.hash());
        let known = Operators::parse(&format!("{FILE}[ci]\nscope = \"operate\"\n{hashes}")).unwrap();
        assert!(known.has_tokens() && !Operators::parse(FILE).unwrap().has_tokens());
        let [ci, next, other] = [ci, next, token(3)].map(|token| token.secret());
        let presented = |token| PresentedCredentials { token, certificate: None, ..certificate("") };
        let authenticate = |presented, known| Operator::of(presented, known, NOW).map(|operator| operator.name());
        for token in [&ci, &next] {
            assert_eq!(authenticate(presented(Some(token)), Some(&known)).unwrap(), "ci");
            assert_eq!(
                authenticate(PresentedCredentials { token: Some(token), ..certificate("alice") }, Some(&known))
                    .unwrap(),
                "ci"
            );
        }
        let auth_error = |presented, known| match Operator::of(presented, known, NOW) {
            Err(OperatorDenial::Unauthenticated(auth_error)) => auth_error,
            other => panic!("{other:?}"),
        };
        // An unknown token is rejected even though the certificate is valid.
        assert_eq!(
            auth_error(PresentedCredentials { token: Some(&other), ..certificate("alice") }, Some(&known)),
            OperatorAuthError::UnknownToken
        );
        assert_eq!(auth_error(presented(Some(&other)), None), OperatorAuthError::UnknownToken);
        for text in ["", &ci[1..], &ci[..ci.len() - 1]] {
            assert_eq!(
                auth_error(PresentedCredentials { token: Some(text), ..certificate("alice") }, Some(&known)),
                OperatorAuthError::Malformed
            );
        }
        assert_eq!(
            auth_error(PresentedCredentials { private: false, ..presented(Some(&ci)) }, Some(&known)),
            OperatorAuthError::InsecureTransport
        );
        assert_eq!(auth_error(presented(None), Some(&known)), OperatorAuthError::MissingCredentials);
        let read = Operator::of(presented(Some(&ci)), Some(&known), NOW).unwrap();
        assert_eq!((read.may_call("Cordon"), read.may_call("RemoveNode").is_err()), (Ok(()), true));
    }

    #[test]
    fn token_is_valid_until_its_expiry() {
        let [old, new] = [token(1), token(2)];
        // NOW is 08:00:00.
        let hashes = format!(
            "token_sha256 = [\"{} until 2027-01-15T08:00:00Z\", \"{} until 2027-01-15T08:00:00.001Z\"]",
            old.hash(),
            new.hash()
        );
        let known = Operators::parse(&format!("[ci]\nscope = \"read\"\n{hashes}")).unwrap();
        let [old, new] = [old, new].map(|token| token.secret());
        let presented = |token| PresentedCredentials { token: Some(token), ..certificate("ci") };
        assert_eq!(Operator::of(presented(&new), Some(&known), NOW).unwrap().name(), "ci");
        let refused = Operator::of(presented(&old), Some(&known), NOW).unwrap_err();
        assert_eq!(refused.to_string(), "token for operator `ci` expired at 2027-01-15T08:00:00Z; use a new token");
        assert!(known.has_tokens(), "token authentication should stay enabled");
    }

    #[test]
    fn parse_errors_never_leak_tokens() {
        let secret = token(0xab).secret();
        let hash = token(1).hash();
        for (text, part) in [
            (format!("# {secret}\n"), "line 1 contains a plaintext token"),
            (format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{secret}\"]"), "line 3 contains a plaintext token"),
            (format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{}\"]", &secret[15..]), "`ci`: invalid token hash"),
            (format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{hash}\", \"{hash}\"]"), "already assigned to `ci`"),
            (
                format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{hash} until {}\"]", &secret[15..]),
                "invalid expiry time",
            ),
            (format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{hash} till 2027\"]"), "found 74 characters"),
        ] {
            let error = Operators::parse(&text).unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("abab"), "expected `{part}` and no token in `{error}`");
        }
    }

    #[test]
    fn parse_errors_report_their_location() {
        for (text, part) in [
            ("[alice]\nscope = \"root\"", "line 2"),
            ("[alice]\nscope = \"read\"\nmodule = [\"cart\"]", "line 3"),
            ("[alice]\nscope = \"read\"\nmodules = [\"Cart!\"]", "Cart!"),
            ("[alice]", "scope"),
            ("[\"al ice\"]\nscope = \"read\"", "invalid operator name `al ice`"),
            ("[alice]\nscope = \"read\"\ntoken_sha256 = \"00\"", "line 3"),
            ("[alice]\nscope = \"read\"\ntoken_sha256 = [\"00\"]", "found 2 characters"),
            ("alice", "line 1"),
        ] {
            let error = Operators::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "expected `{part}` in `{error}`");
        }
    }
}
