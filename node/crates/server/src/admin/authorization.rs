//! Checks that the operator of a request may make its change.

use outpost_placement::State;
use outpost_proto::id::ModuleName;
use outpost_security::{Operator, OperatorDenial};
use tonic::Request;

use super::{AdminService, error::AdminError};

/// Returns the operator that [`guard`](super::guard) authenticated for this request.
pub(super) fn operator<T>(request: &Request<T>) -> Result<Operator, AdminError> {
    let known = request.extensions().get::<Operator>().cloned();
    known.ok_or_else(|| AdminError::Forbidden(OperatorDenial::Unknown(String::new())))
}

/// Returns the authenticated operator, or an error if their access is restricted to specific modules.
pub(super) fn unrestricted_operator<T>(request: &Request<T>) -> Result<Operator, AdminError> {
    let operator = operator(request)?;
    operator.may_change_all()?;
    Ok(operator)
}

impl AdminService {
    /// Looks up a module and checks that the operator is allowed to change it.
    pub(super) fn module_for(&self, operator: &Operator, state: &State, name: &str) -> Result<ModuleName, AdminError> {
        let (module, _) = self.module(state, name)?;
        operator.may_change(&module)?;
        Ok(module)
    }
}
