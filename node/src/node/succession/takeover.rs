//! Replaces a single node with a new one that has no network connection to it.
//!
//! Many platforms deploy by starting a new container, waiting until it is healthy, sending it the traffic and only then
//! stopping the old one. If the new node waited until it could join, the deploy would never finish.
//!
//! ```text
//! new node:  reports ready ─▶ holds its first request ─▶ asks for a takeover      founds the successor ─▶ responds
//!                                                                │                        ▲
//! old node:  serves ─────────────────────────────────────────────┴─▶ stops and releases ──┴─▶ restarts, and waits
//! ```
//!
//! The old node stops as it would on a signal, so a takeover is an ordinary succession and INV-28 does not depend on
//! anything in this module. A process that has made way never asks for a takeover, so two nodes can't take turns.

use std::{convert::Infallible, future::pending, sync::atomic::Ordering::Relaxed, time::Duration};

use outpost_module::StartError;
use outpost_raft::Log;
use tokio::time::{Instant, sleep};

use super::{ClusterStatus, POLL_INTERVAL, RETRY_DELAY, SilenceTimer, Succession, list};

/// Interval between warnings while a node waits for another one to stop.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

impl Succession {
    /// Waits for as long as the cluster consists of a single node that this one cannot reach.
    pub(in crate::node) async fn wait_while_isolated(&self) -> Result<(), StartError> {
        // A probe can take a second, so it must not delay the reads that notice a release.
        tokio::select! {
            result = self.wait_until_gone() => result,
            result = self.wait_until_reachable() => result,
        }
    }

    async fn wait_until_gone(&self) -> Result<(), StartError> {
        let mut timer = SilenceTimer::default();
        loop {
            let Some(record) = self.retry(|| self.table.read()).await? else { return Ok(()) };
            self.check_owner(&record)?;
            // Release a silent record, so that the next step of the startup doesn't have to wait for another lease.
            if record.is_released
                || (self.assess(&record, &mut timer).await == ClusterStatus::Gone
                    && self.table.release(&record.version).await == Ok(true))
            {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_until_reachable(&self) -> Result<(), StartError> {
        let mut next_report = Instant::now() + self.lease / 4;
        loop {
            let Some(record) = self.retry(|| self.table.read()).await? else { return Ok(()) };
            if record.addresses.len() != 1 || !self.probe.responders(&record.addresses).await.is_empty() {
                return Ok(());
            }
            if Instant::now() >= next_report {
                next_report = Instant::now() + REPORT_INTERVAL;
                tracing::warn!(
                    address = list(&record.addresses),
                    "cannot reach the cluster's only node; waiting for it to stop. To run both nodes, allow TCP and UDP \
                     between them on that port"
                );
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Keeps asking the cluster to shut down, once `first_request` has completed.
    pub(in crate::node) async fn take_over(&self, first_request: impl Future<Output = ()>) -> Infallible {
        tracing::info!("standing by to take over at the first request");
        self.has_stood_by.store(true, Relaxed);
        first_request.await;
        tracing::info!("received a request; asking the running node to stop");
        loop {
            // If the store is down, `wait_while_isolated` reports it.
            if let Ok(Some(record)) = self.table.read().await
                && !record.is_takeover_requested
            {
                let _ = self.table.request_takeover(&record.version.cluster).await;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Cancels `self.takeover` once a new node asks for one, provided that this node is alone in its cluster.
    pub(super) async fn watch_for_takeover(&self, log: &Log) -> Infallible {
        loop {
            sleep(self.lease / 16).await;
            if log.current_state().incarnations().count() == 1
                && let Ok(Some(record)) = self.table.read().await
                && record.is_takeover_requested
            {
                self.takeover.cancel();
                return pending().await;
            }
        }
    }
}
