//! Operator authentication for the admin API.

use std::sync::Arc;

use outpost_core::{config::AdminSettings, machine::clock};

use crate::{
    error::TrustError,
    files::{ConfiguredFile, FileValue, Reloadable},
    node_tls::NodeTls,
    operators::{self, Operator, OperatorDenial, Operators},
};

/// A cheaply cloneable handle that authenticates operators and looks up their permissions.
#[derive(Clone)]
pub struct OperatorAdmission {
    /// Whether callers are required to authenticate.
    requires_auth: bool,
    known: Option<Arc<FileValue<Operators>>>,
}

impl OperatorAdmission {
    /// Loads the operators file, if one is configured.
    ///
    /// # Errors
    /// Returns an error if the file is unreadable or invalid. If TLS is disabled, the file must define at least one
    /// token.
    pub fn load(settings: &AdminSettings, trust: &NodeTls) -> Result<Self, TrustError> {
        let certificates = trust.credentials.is_some();
        let mut known = None;
        if let Some(path) = &settings.operators {
            let files = vec![ConfiguredFile::new("admin.operators", path)];
            let operators =
                FileValue::load(files, move |files, contents| parse(&files[0], &contents[0], certificates))?;
            known = Some(Arc::new(operators));
        }
        Ok(Self { requires_auth: certificates || known.is_some(), known })
    }

    /// Authenticates an operator using the certificate or token they presented.
    ///
    /// # Errors
    /// Returns an error if the operator is unknown or the token is invalid.
    pub fn admit(&self, presented: operators::PresentedCredentials<'_>) -> Result<Operator, OperatorDenial> {
        match (self.requires_auth, presented.token) {
            (false, None) => Ok(Operator::anyone(presented.from)),
            // A token is checked even if authentication is disabled, so that it is rejected rather than ignored.
            _ => Operator::of(presented, self.known.as_ref().map(|known| known.current()).as_deref(), clock::wall()),
        }
    }

    /// Returns `true` if at least one operator can authenticate with a token.
    pub(crate) fn accepts_tokens(&self) -> bool {
        self.known.as_ref().is_some_and(|known| known.now().has_tokens())
    }

    /// Returns the operators file to watch for changes, if one is configured.
    pub fn watched_files(&self) -> Option<Arc<dyn Reloadable>> {
        self.known.clone().map(|known| known as Arc<dyn Reloadable>)
    }
}

/// Parses the operators file. If `certificates` is `false`, at least one operator must have a token, since there would
/// be no other way to authenticate.
fn parse(file: &ConfiguredFile, content: &[u8], certificates: bool) -> Result<Operators, TrustError> {
    let operators = Operators::parse(&String::from_utf8_lossy(content)).map_err(|error| file.invalid(error))?;
    if !certificates && !operators.has_tokens() {
        return Err(file.invalid(
            "no operator can authenticate because `cluster.secret` is not set and no tokens are defined; run \
             `outpost token generate` and add the hash as `token_sha256`",
        ));
    }
    Ok(operators)
}
