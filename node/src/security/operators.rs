//! The operators of a cluster and their rights, from the file `admin.operators`. Pure.
//!
//! ```toml
//! [alice]                       # the name in her certificate: .../operator/alice
//! scope = "admin"
//!
//! [deploy]
//! scope = "operate"
//! modules = ["cart", "catalog"] # it may read the others, and not change them
//! # The operator may show one of these tokens in place of a certificate.
//! token_sha256 = ["5d41…ff until 2027-01-31T00:00:00Z"]
//! ```
//!
//! **Invariant:** a token appears neither in the file, nor in the output of `Debug`, nor in an error.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use outpost_identity::{
    is_segment,
    token::{BadHash, PREFIX, Token, TokenHash},
};
use outpost_proto::{
    id::{ModuleName, ParseTimestampError, Timestamp},
    text::names,
};
use serde::{Deserialize, Serialize};

/// The scopes of operators. Each scope includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Scope {
    /// Reads everything.
    Read,
    /// Moves, scales and pins modules; drains, cordons and uncordons nodes.
    Operate,
    /// Changes the placement as a whole, the voters, and the list of nodes.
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
    /// Returns the scope that a method of the admin API needs. An unknown method needs the highest scope.
    pub(crate) fn of_method(method: &str) -> Self {
        match method {
            "Describe" | "Watch" | "Explain" | "Tree" | "Traffic" | "Events" | "Plan" | "History" | "Audit" => {
                Self::Read
            }
            // These two show keys, which are the data of the application.
            "Top" | "Deliveries" => Self::Operate,
            "Move" | "AbortMove" | "Scale" | "Pin" | "Unpin" | "Drain" | "Cordon" | "RunJob" => Self::Operate,
            _ => Self::Admin,
        }
    }
}

/// The rights of one operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rights {
    scope: Scope,
    /// The modules that the operator may change; `None` is all.
    modules: Option<BTreeSet<ModuleName>>,
}

/// An operator's entry in the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OperatorEntry {
    scope: Scope,
    modules: Option<BTreeSet<ModuleName>>,
    /// The hashes of the operator's tokens. There may be several, so that a new token replaces an old one without a gap.
    #[serde(default)]
    token_sha256: Vec<String>,
}

/// The operators of a file, with their rights and tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Operators {
    rights: BTreeMap<String, Rights>,
    /// The known tokens. A token that is shown is compared with all of them, so that the duration reveals nothing.
    tokens: Vec<KnownToken>,
}

/// The hash of a token, with its owner and its expiry.
#[derive(Debug, Clone, PartialEq, Eq)]
struct KnownToken {
    hash: TokenHash,
    /// The operator who owns the token.
    operator: String,
    /// The time from which the token is invalid.
    until: Option<Timestamp>,
}

impl KnownToken {
    /// Parses `HASH`, or `HASH until TIME`. Errors show nothing of the text: it may be part of a token.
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

/// The reason why a file of operators can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OperatorsError {
    #[error("line {line} has a token in it; write its hash, and replace the token: whoever has read the file has it")]
    PlainToken { line: usize },
    #[error("{}", .0.to_string().trim_end())]
    Toml(toml::de::Error),
    #[error(
        "`{0}` can't name an operator, in a certificate or in the audit log; use letters, digits, dashes, dots and \
         underscores, and 253 at the most"
    )]
    Name(String),
    #[error("token_sha256 of `{name}`: {error}; this has {characters} characters")]
    Hash { name: String, error: BadHash, characters: usize },
    #[error("token_sha256 of `{name}`: what comes after `until` is {error}")]
    Expiry { name: String, error: ParseTimestampError },
    #[error("token_sha256 of `{name}`: {hash} is there twice, for `{other}` too; each token is one operator's")]
    DuplicateToken { name: String, hash: TokenHash, other: String },
}

/// The credentials that a caller shows to a node. The type has no `Debug`, since it holds a token.
pub(crate) struct ShownCredentials<'a> {
    /// The operator's name in the certificate of the connection.
    pub(crate) certificate: Option<&'a str>,
    /// The text that was sent as a token, valid or not.
    pub(crate) token: Option<&'a str>,
    /// Whether nobody else could read the token on its way: it came by TLS, or from this machine.
    pub(crate) private: bool,
    /// The address that the connection comes from.
    pub(crate) from: String,
}

/// A caller of the admin API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Operator {
    /// The operator's name; `None` where callers need not say who they are.
    pub(crate) name: Option<String>,
    /// The address that the connection comes from.
    pub(crate) from: String,
    rights: Rights,
}

/// The reason why a caller could not be identified.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stranger {
    #[error(
        "the request has no credentials; send an operator's token (metadata `authorization: Bearer TOKEN`, or \
         `--token-file` of the tool) or certificate"
    )]
    ShowsNothing,
    #[error("metadata `authorization` is not one `Bearer TOKEN`, with a token such as `outpost token generate` prints")]
    Malformed,
    #[error("no operator of this node has this token; check `token_sha256` in the file of `admin.operators`")]
    UnknownToken,
    #[error("the token of operator `{operator}` expired at {until}; use a new one")]
    ExpiredToken { operator: String, until: Timestamp },
    #[error("the token was sent in plain text, so replace it; send tokens only by TLS or from the same machine")]
    Plain,
}

/// The reason why a caller may not make a call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OperatorDenial {
    #[error("{0}")]
    Stranger(#[from] Stranger),
    #[error("operator `{0}` is not listed in the file of `admin.operators`")]
    Unknown(String),
    #[error("operator `{name}` has scope `{has}`, and this needs `{needs}`")]
    Scope { name: String, has: Scope, needs: Scope },
    #[error("operator `{name}` may not change module `{module}`, only {}", list(.only))]
    Module { name: String, module: ModuleName, only: BTreeSet<ModuleName> },
    #[error("operator `{name}` may only change {}, and this concerns more than that", list(.only))]
    Wide { name: String, only: BTreeSet<ModuleName> },
}

fn list(modules: &BTreeSet<ModuleName>) -> String {
    if modules.is_empty() { "none".to_owned() } else { names(modules) }
}

const ALL: Rights = Rights { scope: Scope::Admin, modules: None };

impl Operators {
    /// Parses a file of operators.
    ///
    /// # Errors
    /// A description of the problem, and where it is.
    pub(crate) fn parse(text: &str) -> Result<Self, OperatorsError> {
        // This check comes first, since errors of TOML quote the line that they are about.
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
            operators.rights.insert(name, Rights { scope, modules });
        }
        Ok(operators)
    }

    /// Returns whether some operator may show a token.
    pub(crate) fn take_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }

    /// Returns the token with this hash. Compares all tokens, even after a match.
    fn known(&self, hash: TokenHash) -> Option<&KnownToken> {
        self.tokens.iter().fold(None, |found, known| if known.hash == hash { Some(known) } else { found })
    }

    /// Returns the owner of a token.
    fn owner(&self, hash: TokenHash, now: Timestamp) -> Result<&str, Stranger> {
        match self.known(hash).ok_or(Stranger::UnknownToken)? {
            KnownToken { operator, until: Some(until), .. } if *until <= now => {
                Err(Stranger::ExpiredToken { operator: operator.clone(), until: *until })
            }
            known => Ok(&known.operator),
        }
    }
}

impl Operator {
    /// Returns a caller that need not say who it is, and may do everything.
    pub(crate) fn anyone(from: String) -> Self {
        Self { name: None, from, rights: ALL }
    }

    /// Returns the operator who makes a call.
    ///
    /// A token decides, if one is shown, even beside a valid certificate: whoever shows a token means it, and has to learn
    /// that it is invalid. Without a list of operators, each operator's certificate gives all rights.
    ///
    /// # Errors
    /// A caller who can't be identified, or who is not in the list.
    pub(crate) fn of(
        shown: ShownCredentials<'_>,
        known: Option<&Operators>,
        now: Timestamp,
    ) -> Result<Self, OperatorDenial> {
        let ShownCredentials { certificate, token, private, from } = shown;
        let name = match (token, certificate) {
            (Some(_), _) if !private => return Err(Stranger::Plain.into()),
            (Some(text), _) => {
                let token: Token = text.parse().map_err(|_| Stranger::Malformed)?;
                known.ok_or(Stranger::UnknownToken)?.owner(token.hash(), now)?
            }
            (None, Some(name)) => name,
            (None, None) => return Err(Stranger::ShowsNothing.into()),
        };
        let rights = match known {
            None => ALL,
            Some(known) => known.rights.get(name).cloned().ok_or_else(|| OperatorDenial::Unknown(name.to_owned()))?,
        };
        Ok(Self { name: Some(name.to_owned()), from, rights })
    }

    fn name(&self) -> String {
        self.name.clone().unwrap_or_default()
    }

    /// Checks that the operator may call a method.
    ///
    /// # Errors
    /// The operator's scope is too low.
    pub(crate) fn may_call(&self, method: &str) -> Result<(), OperatorDenial> {
        self.needs(Scope::of_method(method))
    }

    /// Checks that the operator has a scope.
    ///
    /// # Errors
    /// The operator's scope is too low.
    pub(crate) fn needs(&self, needs: Scope) -> Result<(), OperatorDenial> {
        if self.rights.scope >= needs {
            Ok(())
        } else {
            Err(OperatorDenial::Scope { name: self.name(), has: self.rights.scope, needs })
        }
    }

    /// Checks that the operator may change a module.
    ///
    /// # Errors
    /// The operator may change only other modules.
    pub(crate) fn may_change(&self, module: &ModuleName) -> Result<(), OperatorDenial> {
        match &self.rights.modules {
            Some(only) if !only.contains(module.module()) => {
                Err(OperatorDenial::Module { name: self.name(), module: module.clone(), only: only.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Checks that the operator may change something that concerns all modules: a node, or the placement as a whole.
    ///
    /// # Errors
    /// The operator may change only some modules.
    pub(crate) fn may_change_all(&self) -> Result<(), OperatorDenial> {
        match &self.rights.modules {
            None => Ok(()),
            Some(only) => Err(OperatorDenial::Wide { name: self.name(), only: only.clone() }),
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

    fn certificate(name: &str) -> ShownCredentials<'_> {
        ShownCredentials { certificate: Some(name), token: None, private: true, from: "127.0.0.1:1".to_owned() }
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
    fn operator_may_call_what_its_scope_allows() {
        let all = ["Watch", "Plan", "Move", "Drain", "Apply", "RemoveNode", "SetVoters", "Rollback", "Unheard"];
        let may = |name: &str| {
            let operator = operator(name).unwrap();
            all.iter().filter(|method| operator.may_call(method).is_ok()).count()
        };
        assert_eq!((may("viewer"), may("deploy"), may("alice")), (2, 4, all.len()));
        assert_eq!(operator("mallory"), Err(OperatorDenial::Unknown("mallory".to_owned())));
    }

    #[test]
    fn operator_may_be_limited_to_some_modules() {
        let deploy = operator("deploy").unwrap();
        assert_eq!(deploy.may_change(&module("cart")), Ok(()));
        let refused = deploy.may_change(&module("payment")).unwrap_err().to_string();
        assert!(refused.contains("`deploy`") && refused.contains("`payment`") && refused.contains("cart"), "{refused}");
        assert!(deploy.may_change_all().is_err());
        let none = Operators::parse("[x]\nscope = \"operate\"\nmodules = []").unwrap();
        let none = Operator::of(certificate("x"), Some(&none), NOW).unwrap();
        assert!(none.may_change(&module("cart")).is_err(), "no module is not all of them");
        let alice = operator("alice").unwrap();
        assert_eq!((alice.may_change(&module("payment")), alice.may_change_all()), (Ok(()), Ok(())));
    }

    #[test]
    fn operator_certificate_allows_everything_without_a_list() {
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
        assert!(known.take_tokens() && !Operators::parse(FILE).unwrap().take_tokens());
        let [ci, next, other] = [ci, next, token(3)].map(|token| token.secret());
        let shown = |token| ShownCredentials { token, certificate: None, ..certificate("") };
        let asks = |shown, known| Operator::of(shown, known, NOW).map(|operator| operator.name());
        for token in [&ci, &next] {
            assert_eq!(asks(shown(Some(token)), Some(&known)).unwrap(), "ci");
            assert_eq!(
                asks(ShownCredentials { token: Some(token), ..certificate("alice") }, Some(&known)).unwrap(),
                "ci"
            );
        }
        let stranger = |shown, known| match Operator::of(shown, known, NOW) {
            Err(OperatorDenial::Stranger(stranger)) => stranger,
            other => panic!("{other:?}"),
        };
        // The certificate alone would be valid.
        assert_eq!(
            stranger(ShownCredentials { token: Some(&other), ..certificate("alice") }, Some(&known)),
            Stranger::UnknownToken
        );
        assert_eq!(stranger(shown(Some(&other)), None), Stranger::UnknownToken);
        for text in ["", &ci[1..], &ci[..ci.len() - 1]] {
            assert_eq!(
                stranger(ShownCredentials { token: Some(text), ..certificate("alice") }, Some(&known)),
                Stranger::Malformed
            );
        }
        assert_eq!(stranger(ShownCredentials { private: false, ..shown(Some(&ci)) }, Some(&known)), Stranger::Plain);
        assert_eq!(stranger(shown(None), Some(&known)), Stranger::ShowsNothing);
        let read = Operator::of(shown(Some(&ci)), Some(&known), NOW).unwrap();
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
        let shown = |token| ShownCredentials { token: Some(token), ..certificate("ci") };
        assert_eq!(Operator::of(shown(&new), Some(&known), NOW).unwrap().name(), "ci");
        let refused = Operator::of(shown(&old), Some(&known), NOW).unwrap_err();
        assert_eq!(refused.to_string(), "the token of operator `ci` expired at 2027-01-15T08:00:00Z; use a new one");
        assert!(known.take_tokens(), "there may be another one");
    }

    #[test]
    fn no_error_shows_what_may_be_a_token() {
        let secret = token(0xab).secret();
        let hash = token(1).hash();
        for (text, part) in [
            (format!("# {secret}\n"), "line 1 has a token in it"),
            (format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{secret}\"]"), "line 3 has a token in it"),
            (
                format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{}\"]", &secret[15..]),
                "`ci`: the hash of a token is 64",
            ),
            (format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{hash}\", \"{hash}\"]"), "for `ci` too"),
            (
                format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{hash} until {}\"]", &secret[15..]),
                "not a time in UTC",
            ),
            (format!("[ci]\nscope = \"read\"\ntoken_sha256 = [\"{hash} till 2027\"]"), "this has 74 characters"),
        ] {
            let error = Operators::parse(&text).unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("abab"), "{part} in {error}");
        }
    }

    #[test]
    fn file_error_names_the_place_of_the_fault() {
        for (text, part) in [
            ("[alice]\nscope = \"root\"", "line 2"),
            ("[alice]\nscope = \"read\"\nmodule = [\"cart\"]", "line 3"),
            ("[alice]\nscope = \"read\"\nmodules = [\"Cart!\"]", "Cart!"),
            ("[alice]", "scope"),
            ("[\"al ice\"]\nscope = \"read\"", "`al ice` can't name"),
            ("[alice]\nscope = \"read\"\ntoken_sha256 = \"00\"", "line 3"),
            ("[alice]\nscope = \"read\"\ntoken_sha256 = [\"00\"]", "this has 2 characters"),
            ("alice", "line 1"),
        ] {
            let error = Operators::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{part} in {error}");
        }
    }
}
