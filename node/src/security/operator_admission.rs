//! Admits operators to the admin API.

use std::sync::Arc;

use super::{
    error::TrustError,
    files::{File, FileFollower, FileValue},
    node_tls::NodeTls,
    operators::{self, Operator, OperatorDenial, Operators},
};
use crate::{config::AdminSettings, machine::clock};

/// The rules of the admin API: which operator may do what. Cheap to clone.
#[derive(Clone)]
pub(crate) struct OperatorAdmission {
    /// Whether callers have to say who they are.
    named: bool,
    known: Option<Arc<FileValue<Operators>>>,
}

impl OperatorAdmission {
    /// Reads the file of operators, if there is one.
    ///
    /// # Errors
    /// An unusable file. Without certificates, a file in which no operator has a token is unusable too.
    pub(crate) fn load(settings: &AdminSettings, trust: &NodeTls) -> Result<Self, TrustError> {
        let certificates = trust.credentials.is_some();
        let mut known = None;
        if let Some(path) = &settings.operators {
            let files = vec![File::new("admin.operators", path)];
            let operators =
                FileValue::load(files, move |files, contents| parse(&files[0], &contents[0], certificates))?;
            known = Some(Arc::new(operators));
        }
        Ok(Self { named: certificates || known.is_some(), known })
    }

    /// Returns the operator who makes a call, by the certificate or token that was shown.
    ///
    /// # Errors
    /// A caller who is unknown, or who shows an invalid token.
    pub(crate) fn admit(&self, shown: operators::ShownCredentials<'_>) -> Result<Operator, OperatorDenial> {
        match (self.named, shown.token) {
            (false, None) => Ok(Operator::anyone(shown.from)),
            _ => Operator::of(shown, self.known.as_ref().map(|known| known.current()).as_deref(), clock::wall()),
        }
    }

    /// Returns whether some operator may show a token in place of a certificate.
    pub(crate) fn takes_tokens(&self) -> bool {
        self.known.as_ref().is_some_and(|known| known.now().take_tokens())
    }

    /// Returns the file of operators, to be followed, if there is one.
    pub(crate) fn follows(&self) -> Option<Arc<dyn FileFollower>> {
        self.known.clone().map(|known| known as Arc<dyn FileFollower>)
    }
}

/// Parses the file of operators. Unless the node has `certificates`, some operator needs a token.
fn parse(file: &File, content: &[u8], certificates: bool) -> Result<Operators, TrustError> {
    let operators = Operators::parse(&String::from_utf8_lossy(content)).map_err(|error| file.unusable(error))?;
    if !certificates && !operators.take_tokens() {
        return Err(file.unusable(
            "without certificates (`trust.certificate`), operators say who they are by tokens, and none has one; \
             give one a `token_sha256`, which `outpost token generate` prints",
        ));
    }
    Ok(operators)
}
