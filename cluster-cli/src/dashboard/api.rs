//! Admin API requests made on behalf of the dashboard.
//!
//! All pages share a cached snapshot of the cluster, which is refreshed about once per second.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use outpost_proto::admin::v1::{
    Changed, Cluster, Event, EventsRequest, ExplainRequest, ExplainResponse, MoveRequest, TrafficResponse,
};
use tokio::{sync::Mutex, time::Instant};
use tokio_stream::{Stream, StreamExt as _};

use super::pages::{self, ClusterSnapshot};
use crate::{admin::Admin, error::CliError, modify::resolve_author, traffic::rates::TrafficRates};

/// How long a snapshot is cached. This is slightly shorter than the one-second interval at which pages poll.
const SNAPSHOT_TTL: Duration = Duration::from_millis(800);
/// Length of the sliding window over which rates are averaged.
const WINDOW: Duration = Duration::from_millis(10_500);

pub(super) struct DashboardApi {
    pub(super) admin: Admin,
    history: Mutex<SnapshotCache>,
}

#[derive(Default)]
struct SnapshotCache {
    /// Counter readings taken within the last [`WINDOW`], oldest first.
    readings: VecDeque<(Instant, TrafficResponse)>,
    last: Arc<ClusterSnapshot>,
}

impl DashboardApi {
    pub(super) fn new(admin: Admin) -> Self {
        Self { admin, history: Mutex::default() }
    }

    pub(super) async fn snapshot(&self) -> Result<Arc<ClusterSnapshot>, CliError> {
        // The lock is held while fetching so that concurrent requests share a single refresh.
        let SnapshotCache { readings, last } = &mut *self.history.lock().await;
        let now = Instant::now();
        if readings.back().is_none_or(|(at, _)| now - *at > SNAPSHOT_TTL) {
            let (mut cluster, traffic): (Cluster, _) = tokio::try_join!(self.admin.cluster(), self.admin.traffic())?;
            cluster.problems.extend(traffic.problems.iter().map(|problem| format!("missing metrics from {problem}")));
            readings.retain(|(at, _)| now - *at < WINDOW);
            let rates = TrafficRates::between(
                readings.front().map_or(&TrafficResponse::default(), |(_, oldest)| oldest),
                &traffic,
            );
            *last = Arc::new(ClusterSnapshot { cluster, rates, window: readings.front().map(|(at, _)| now - *at) });
            readings.push_back((now, traffic));
        }
        Ok(Arc::clone(last))
    }

    pub(super) async fn explain(&self, module: &str) -> Result<ExplainResponse, CliError> {
        let request = ExplainRequest { module: module.to_owned() };
        self.admin.get("the module details request", self.admin.client().explain(request)).await
    }

    pub(super) async fn plan(&self, module: &str, node: &str) -> Result<serde_json::Value, CliError> {
        Ok(pages::plan(&self.explain(module).await?, node))
    }

    /// Starts a move. If `check_index` is set, the request fails if the module has changed since it was at that index.
    pub(super) async fn start_move(
        &self,
        module: &str,
        node: &str,
        check_index: Option<u64>,
    ) -> Result<Changed, CliError> {
        let module = module.to_owned();
        let node = node.to_owned();
        let reason = "requested from the dashboard".to_owned();
        let request = MoveRequest {
            address: String::new(),
            module,
            node,
            check_index,
            discard_state: false,
            author: resolve_author(None),
            reason,
        };
        self.admin.ask("the move request", self.admin.client().r#move(request)).await
    }

    /// Returns a stream of the retained events, followed by new events as they occur.
    ///
    /// The stream ends on the first error, and the page is expected to reconnect.
    pub(super) async fn events(&self) -> Result<impl Stream<Item = Event> + use<>, CliError> {
        let request = EventsRequest { after: 0, follow: true };
        Ok(self.admin.get("the cluster log request", self.admin.client().events(request)).await?.map_while(Result::ok))
    }
}
