//! Asks the cluster for the dashboard. All pages share one snapshot a second.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use outpost_proto::admin::v1::{
    Changed, Cluster, Event, EventsRequest, ExplainRequest, ExplainResponse, MoveRequest, TrafficResponse,
};
use tokio::{sync::Mutex, time::Instant};
use tokio_stream::{Stream, StreamExt as _};

use super::pages::{self, Snapshot};
use crate::{admin::Admin, change::asker, error::CliError, traffic::rates::Rates};

/// The age up to which a snapshot is served again. A page asks each second.
const FRESH: Duration = Duration::from_millis(800);
/// The time that rates are averaged over.
const WINDOW: Duration = Duration::from_millis(10_500);

pub(super) struct Api {
    pub(super) admin: Admin,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    /// The readings of the last [`WINDOW`], the oldest first.
    readings: VecDeque<(Instant, TrafficResponse)>,
    last: Arc<Snapshot>,
}

impl Api {
    pub(super) fn new(admin: Admin) -> Self {
        Self { admin, history: Mutex::default() }
    }

    pub(super) async fn snapshot(&self) -> Result<Arc<Snapshot>, CliError> {
        let History { readings, last } = &mut *self.history.lock().await;
        let now = Instant::now();
        if readings.back().is_none_or(|(at, _)| now - *at > FRESH) {
            let (mut cluster, traffic): (Cluster, _) = tokio::try_join!(self.admin.cluster(), self.admin.traffic())?;
            cluster.problems.extend(traffic.problems.iter().map(|problem| format!("no figures of {problem}")));
            readings.retain(|(at, _)| now - *at < WINDOW);
            let rates =
                Rates::between(readings.front().map_or(&TrafficResponse::default(), |(_, oldest)| oldest), &traffic);
            *last = Arc::new(Snapshot { cluster, rates, window: readings.front().map(|(at, _)| now - *at) });
            readings.push_back((now, traffic));
        }
        Ok(Arc::clone(last))
    }

    pub(super) async fn explain(&self, module: &str) -> Result<ExplainResponse, CliError> {
        let request = ExplainRequest { module: module.to_owned() };
        self.admin.ask("the question why the module is there", self.admin.client().explain(request)).await
    }

    pub(super) async fn plan(&self, module: &str, node: &str) -> Result<serde_json::Value, CliError> {
        Ok(pages::plan(&self.explain(module).await?, node))
    }

    /// Begins a move, unless the module has changed since the plan that had `check_index`.
    pub(super) async fn start_move(
        &self,
        module: &str,
        node: &str,
        check_index: Option<u64>,
    ) -> Result<Changed, CliError> {
        let module = module.to_owned();
        let node = node.to_owned();
        let why = "asked for in the dashboard".to_owned();
        let request = MoveRequest {
            address: String::new(),
            module,
            node,
            check_index,
            discard_state: false,
            author: asker(None),
            reason: why,
        };
        self.admin.ask("the request to move", self.admin.client().r#move(request)).await
    }

    /// Returns the events that are kept, and then those to come. The stream ends at an error, and the page asks again.
    pub(super) async fn events(&self) -> Result<impl Stream<Item = Event> + use<>, CliError> {
        let request = EventsRequest { after: 0, follow: true };
        Ok(self
            .admin
            .ask("the question what happened", self.admin.client().events(request))
            .await?
            .map_while(Result::ok))
    }
}
