//! Client for the admin API. Any node can serve requests for the whole cluster.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use outpost_proto::admin::v1::{
    Cluster, DescribeRequest, DescribeResponse, Event, EventsRequest, TrafficRequest, TrafficResponse, TreeRequest,
    TreeResponse, WatchRequest, admin_client::AdminClient,
};
use tonic::{Code, Response, Status, Streaming, service::interceptor::InterceptedService, transport::Channel};

use crate::{
    args::common::NodeArgs,
    connect::{AdminTarget, BearerToken, REQUEST_TIMEOUT, not_grpc},
    error::CliError,
    status::ServerError,
};

const CLUSTER_REQUEST: &str = "the cluster status request";

/// Advice shown when a request that changes the cluster times out.
const CHANGE_REMEDY: &str =
    "run `outpost status` to check that the store is reachable; the change may still have been applied";
/// Advice shown when a read-only request times out.
const READ_REMEDY: &str = "check that the node is responsive and that --node is its `admin.listen` address";

type Client = AdminClient<InterceptedService<Channel, BearerToken>>;

/// A connection to a node's admin API.
#[derive(Debug)]
pub(crate) struct Admin {
    node: AdminTarget,
    client: Client,
}

impl Admin {
    pub(crate) async fn connect(node: &NodeArgs) -> Result<Self, CliError> {
        Self::at(AdminTarget::of(node).await?).await
    }

    pub(crate) async fn at(node: AdminTarget) -> Result<Self, CliError> {
        let client = AdminClient::with_interceptor(node.connect().await?, node.bearer());
        let client = client.max_decoding_message_size(usize::MAX);
        Ok(Self { node, client })
    }

    pub(crate) fn target(&self) -> &AdminTarget {
        &self.node
    }

    /// Returns a client for building a request to pass to [`Admin::ask`].
    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    /// Awaits `request` for up to [`REQUEST_TIMEOUT`], converting any error status into a [`CliError`].
    ///
    /// `what` is a noun phrase that describes the request in the timeout error.
    pub(crate) async fn ask<T>(
        &self,
        what: &'static str,
        request: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, CliError> {
        self.ask_within(REQUEST_TIMEOUT, what, request).await
    }

    /// Like [`Admin::ask`], but for a change that can take up to `limit`.
    pub(crate) async fn ask_within<T>(
        &self,
        limit: Duration,
        what: &'static str,
        request: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, CliError> {
        let response = with_timeout(limit, what, CHANGE_REMEDY, request).await?;
        response.map(Response::into_inner).map_err(|status| self.error(&status))
    }

    /// Awaits a read-only `request` like [`Admin::ask`], except that the timeout error does not mention a change.
    pub(crate) async fn get<T>(
        &self,
        what: &'static str,
        request: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, CliError> {
        let response = with_timeout(REQUEST_TIMEOUT, what, READ_REMEDY, request).await?;
        response.map(Response::into_inner).map_err(|status| self.error(&status))
    }

    /// Returns information about the node and the modules in its program.
    pub(crate) async fn describe(&self) -> Result<DescribeResponse, CliError> {
        self.get("the node info request", self.client().describe(DescribeRequest {})).await
    }

    /// Returns the traffic counters of all nodes.
    pub(crate) async fn traffic(&self) -> Result<TrafficResponse, CliError> {
        self.get("the traffic request", self.client().traffic(TrafficRequest {})).await
    }

    /// Returns the modules and tasks running on each node.
    pub(crate) async fn tree(&self) -> Result<TreeResponse, CliError> {
        self.get("the module tree request", self.client().tree(TreeRequest {})).await
    }

    /// Returns the node's current view of the cluster.
    pub(crate) async fn cluster(&self) -> Result<Cluster, CliError> {
        Ok(self.watch().await?.0)
    }

    /// Returns the current view of the cluster, along with a stream that yields a new view on every change.
    pub(crate) async fn watch(&self) -> Result<(Cluster, Streaming<Cluster>), CliError> {
        let mut stream = self.get(CLUSTER_REQUEST, self.client().watch(WatchRequest {})).await?;
        let cluster = self.next(&mut stream).await?;
        Ok((cluster, stream))
    }

    /// Reads the next cluster view from `stream`, failing if none arrives within [`REQUEST_TIMEOUT`].
    pub(crate) async fn next(&self, stream: &mut Streaming<Cluster>) -> Result<Cluster, CliError> {
        match with_timeout(REQUEST_TIMEOUT, CLUSTER_REQUEST, READ_REMEDY, stream.message()).await? {
            Ok(Some(cluster)) => Ok(cluster),
            Ok(None) => Err(CliError::NoCluster { address: self.node.address.clone() }),
            Err(status) => Err(self.error(&status)),
        }
    }

    /// Returns the events at or after log index `since`, oldest first.
    ///
    /// If `module` is set, only events for that module are returned.
    pub(crate) async fn events_of(&self, module: Option<&str>, since: u64) -> Result<Vec<Event>, CliError> {
        const WHAT: &str = "the cluster log request";
        // `after` is exclusive, whereas `since` is inclusive.
        let request = EventsRequest { after: since.saturating_sub(1), follow: false };
        let stream = self.get(WHAT, self.client().events(request)).await?;
        let events = with_timeout(REQUEST_TIMEOUT, WHAT, READ_REMEDY, stream.try_collect::<Vec<Event>>()).await?;
        let mut events = events.map_err(|status| self.error(&status))?;
        events.retain(|event| module.is_none_or(|module| event.module == module));
        Ok(events)
    }

    /// Converts an error status from the admin API into a [`CliError`].
    pub(crate) fn error(&self, status: &Status) -> CliError {
        if let Some(unreachable) = not_grpc(&self.node.address, &self.node.source(), status) {
            return unreachable.into();
        }
        let response = ServerError::new(status, None);
        match response.code() {
            Code::Unimplemented => CliError::NotAdmin { address: self.node.address.clone(), response },
            Code::Aborted => CliError::Changed(response),
            Code::InvalidArgument => CliError::Refused(response),
            _ => CliError::Server(response),
        }
    }
}

async fn with_timeout<T>(
    limit: Duration,
    what: &'static str,
    remedy: &'static str,
    future: impl Future<Output = T>,
) -> Result<T, CliError> {
    tokio::time::timeout(limit, future).await.map_err(|_| CliError::TimedOut { what, limit, remedy })
}
