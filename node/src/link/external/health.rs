//! Checks the health of one server by `grpc.health.v1`, ejects the server, and takes it back.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use outpost_proto::external::Address;
use tokio::time::{sleep, timeout};
use tonic::Code;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use super::{Server, Watcher, connection::Dialer, error::ServerError, interface, subchannel::Subchannel};
use crate::link::RETRY;

const INTERVAL: Duration = Duration::from_secs(1);
const CHECK_LIMIT: Duration = Duration::from_secs(2);

impl Watcher {
    /// Keeps a connection to a server. Never returns.
    pub(super) async fn watch(self: Arc<Self>, address: Address, server: SocketAddr) {
        let mut failures = 0;
        loop {
            let Err(problem) = self.follow(&address, server, &mut failures).await;
            self.set(server, Server { problem: Some(problem.to_string()), ..Server::default() });
            // A server may end a good connection by its age. Calls wait for the next one.
            if failures > 0 {
                sleep(RETRY.jittered(failures)).await;
            }
            failures = failures.saturating_add(1);
        }
    }

    /// Connects, and checks the server until the connection is of no more use.
    async fn follow(
        &self,
        address: &Address,
        server: SocketAddr,
        failures: &mut u32,
    ) -> Result<std::convert::Infallible, ServerError> {
        let subchannel = Subchannel::open(Dialer::new(self, address, server)).await?;
        let mut fit = None;
        loop {
            let check = async {
                let unwell = self.check(&subchannel).await?;
                if fit.is_none() {
                    fit = Some(interface::compare(&self.contract.descriptors, &subchannel).await?);
                }
                Ok::<_, ServerError>(unwell)
            };
            let checked = timeout(CHECK_LIMIT, check).await.ok().transpose()?;
            let is_slow = checked.is_none();
            if is_slow {
                // A busy server still takes connections. The calls of a dead one would wait for ever.
                subchannel.probe().await?;
            }
            let unwell = checked.flatten();
            let known = fit.as_ref();
            let is_up = unwell.is_none() && known.is_some_and(|fit| !fit.breaks);
            let late = is_slow.then(|| "it answers its health check too late".to_owned());
            let problem = unwell.or(late).or_else(|| known?.difference.clone());
            let lacks_method = known.is_some_and(|fit| fit.lacks_method);
            self.set(
                server,
                Server {
                    subchannel: is_up.then(|| Arc::clone(&subchannel)),
                    is_slow,
                    lacks_method,
                    problem,
                    priority: 0,
                },
            );
            if timeout(INTERVAL, subchannel.doubted()).await.is_err() {
                *failures = 0;
            }
            subchannel.trim();
            // Another version may come behind a proxy that keeps the connection.
            fit.take_if(|fit| fit.breaks);
        }
    }

    /// Returns why the server should get no calls. The error is that of the connection.
    async fn check(&self, subchannel: &Arc<Subchannel>) -> Result<Option<String>, ServerError> {
        let mut client = HealthClient::new(subchannel.transport());
        for service in &self.contract.services {
            let mut response = client.check(HealthCheckRequest { service: service.clone() }).await;
            // Many servers report only their health as a whole.
            if response.as_ref().is_err_and(|status| status.code() == Code::NotFound) {
                response = client.check(HealthCheckRequest::default()).await;
            }
            match response {
                Ok(response) if response.get_ref().status() == ServingStatus::NotServing => {
                    return Ok(Some("its health check says NOT_SERVING".to_owned()));
                }
                Err(status) if status.code() == Code::Unavailable => return Err(ServerError::Unavailable(status)),
                Err(status) if status.code() == Code::Unauthenticated && self.contract.trust.token().is_some() => {
                    return Ok(Some("it refuses the token".to_owned()));
                }
                // A server without the health service has answered, too.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(None)
    }

    fn set(&self, server: SocketAddr, now: Server) {
        if self.servers.borrow().all.get(&server).is_none_or(|known| known.has_same_health(&now)) {
            return;
        }
        match (&now.subchannel, &now.problem) {
            (Some(_), None) => tracing::info!(module = %self.module, %server, "an external server is up"),
            (Some(_), Some(problem)) => {
                tracing::warn!(module = %self.module, %server, problem, "an external server is up")
            }
            (None, problem) => {
                tracing::warn!(module = %self.module, %server, problem, "an external server gets no calls")
            }
        }
        self.change(|servers| {
            if let Some(known) = servers.all.get_mut(&server) {
                *known = Server { priority: known.priority, ..now };
            }
        });
    }
}
