//! The `provider` module, whose effects cannot be rolled back.

use std::time::Duration;

use outpost::BoxError;
use tonic::{Request, Response, Status};

use super::{
    common::{
        Action,
        provider_server::{Provider, ProviderServer},
    },
    fail_occasionally, journal, postpone,
};

pub(super) async fn new() -> Result<ProviderServer<Carrier>, BoxError> {
    Ok(ProviderServer::new(Carrier))
}

pub(super) struct Carrier;

#[tonic::async_trait]
impl Provider for Carrier {
    async fn ship(&self, request: Request<Action>) -> Result<Response<()>, Status> {
        let action = request.into_inner();
        if rand::random_ratio(1, 50) {
            return Err(postpone(Duration::from_millis(20)));
        }
        action.check_refusal()?;
        journal::append(&action)?;
        // The call has already taken effect, so neither a timeout nor an error may be reported as `Failed`.
        action.race().await;
        fail_occasionally().map(Response::new)
    }

    async fn cancel(&self, request: Request<Action>) -> Result<Response<()>, Status> {
        journal::append(request.get_ref())?;
        fail_occasionally().map(Response::new)
    }
}
