//! Health checking of external servers using `grpc.health.v1`. Unhealthy servers are ejected until they recover.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use outpost_proto::external::Address;
use tokio::time::{sleep, timeout};
use tonic::Code;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use super::{
    UpstreamMonitor, UpstreamServer, connection::Dialer, error::ExternalServerError, interface, subchannel::Subchannel,
};
use crate::link::RETRY;

const INTERVAL: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl UpstreamMonitor {
    /// Monitors a server, reconnecting whenever the connection is lost. This function never returns.
    pub(super) async fn watch(self: Arc<Self>, address: Address, server: SocketAddr) {
        let mut failures = 0;
        loop {
            let Err(problem) = self.run_health_checks(&address, server, &mut failures).await;
            self.set(server, UpstreamServer { problem: Some(problem.to_string()), ..UpstreamServer::default() });
            // Reconnect immediately the first time. Servers can close healthy connections that reach a maximum age, and
            // calls are waiting for the new connection.
            if failures > 0 {
                sleep(RETRY.jittered(failures)).await;
            }
            failures = failures.saturating_add(1);
        }
    }

    /// Connects to a server and runs periodic health checks until the connection fails.
    async fn run_health_checks(
        &self,
        address: &Address,
        server: SocketAddr,
        failures: &mut u32,
    ) -> Result<std::convert::Infallible, ExternalServerError> {
        let subchannel = Subchannel::open(Dialer::new(self, address, server)).await?;
        let mut compatibility = None;
        loop {
            let check = async {
                let unhealthy = self.check(&subchannel).await?;
                if compatibility.is_none() {
                    compatibility = Some(interface::compare(&self.contract.descriptors, &subchannel).await?);
                }
                Ok::<_, ExternalServerError>(unhealthy)
            };
            let checked = timeout(CHECK_TIMEOUT, check).await.ok().transpose()?;
            let is_slow = checked.is_none();
            if is_slow {
                // A busy server still accepts connections, while a dead one doesn't. We need to tell them apart,
                // because calls to a dead server would hang forever.
                subchannel.probe().await?;
            }
            let unhealthy = checked.flatten();
            let known = compatibility.as_ref();
            let is_up = unhealthy.is_none() && known.is_some_and(|compatibility| !compatibility.is_breaking);
            let late = is_slow.then(|| "health check timed out".to_owned());
            let problem = unhealthy.or(late).or_else(|| known?.difference.clone());
            let lacks_method = known.is_some_and(|compatibility| compatibility.lacks_method);
            self.set(
                server,
                UpstreamServer {
                    subchannel: is_up.then(|| Arc::clone(&subchannel)),
                    is_slow,
                    lacks_method,
                    problem,
                    priority: 0,
                },
            );
            // Only reset the backoff after a full interval without trouble, so that a server that keeps closing new
            // connections isn't redialed in a tight loop.
            if timeout(INTERVAL, subchannel.recheck_requested()).await.is_err() {
                *failures = 0;
            }
            subchannel.trim();
            // Repeat a failed compatibility check next time. If the connection goes through a proxy, the server can be
            // upgraded without us reconnecting.
            compatibility.take_if(|compatibility| compatibility.is_breaking);
        }
    }

    /// Runs a health check and returns the reason if the server is unhealthy. An error means that the connection
    /// failed.
    async fn check(&self, subchannel: &Arc<Subchannel>) -> Result<Option<String>, ExternalServerError> {
        let mut client = HealthClient::new(subchannel.transport());
        for service in &self.contract.services {
            let mut response = client.check(HealthCheckRequest { service: service.clone() }).await;
            // Many servers only report overall health, not per-service health.
            if response.as_ref().is_err_and(|status| status.code() == Code::NotFound) {
                response = client.check(HealthCheckRequest::default()).await;
            }
            match response {
                Ok(response) if response.get_ref().status() == ServingStatus::NotServing => {
                    return Ok(Some("health check returned NOT_SERVING".to_owned()));
                }
                Err(status) if status.code() == Code::Unavailable => {
                    return Err(ExternalServerError::Unavailable(status));
                }
                Err(status) if status.code() == Code::Unauthenticated && self.contract.trust.token().is_some() => {
                    return Ok(Some("server rejected the bearer token".to_owned()));
                }
                // Any other response shows that the server is alive, even if it doesn't implement the health service.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(None)
    }

    fn set(&self, server: SocketAddr, now: UpstreamServer) {
        // Skip the update if nothing has changed, or if the server has since been removed by a DNS lookup.
        if self.servers.borrow().all.get(&server).is_none_or(|known| known.has_same_health(&now)) {
            return;
        }
        match (&now.subchannel, &now.problem) {
            (Some(_), None) => tracing::info!(module = %self.module, %server, "external server is up"),
            (Some(_), Some(problem)) => {
                tracing::warn!(module = %self.module, %server, problem, "external server is up but degraded")
            }
            (None, problem) => {
                tracing::warn!(module = %self.module, %server, problem, "external server is unavailable")
            }
        }
        self.change(|servers| {
            if let Some(known) = servers.all.get_mut(&server) {
                *known = UpstreamServer { priority: known.priority, ..now };
            }
        });
    }
}
