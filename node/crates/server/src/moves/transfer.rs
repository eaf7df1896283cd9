//! Transfers a module's state from the source of a move to its target.
//!
//! ```text
//! target                                   source
//!   │ begin (identifies the move) ───────────▶│
//!   │◀────────────── base: chunks, end ───────│ live snapshot, only if the module tracks changes
//!   │◀────────────────────────────── copied ──│
//!   │   (the target commits Handover; the source closes its gate and drains in-flight calls)
//!   │◀─── changes or full state: chunks, end ─│
//!   │◀─── complete: digest, bytes ────────────│
//!   │ installed: digest ─────────────────────▶│
//!   │◀───────────────────────────── released ─│ the release, after which the target serves
//! ```
//!
//! The target initiates the transfer, so the source holds no resources for a target that has disappeared. If anything
//! fails before `installed`, the source keeps the module and resumes serving immediately. If the release might have
//! been lost in transit, the target requests it again.

use std::{
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use indexmap::IndexMap;
use outpost_core::BoxError;
use outpost_module::state::{
    chunks::{SnapshotReader, SnapshotWriter},
    snapshot::{DynSnapshot, ErasedState},
};
use outpost_placement::moves::{InstanceId, MoveEvent, Release};
use outpost_proto::{
    cluster::v1::{
        Complete, Copied, Released, SampleRequest, Section, SectionEnd, TransferBegin, TransferRequest,
        TransferResponse, handoff_client::HandoffClient, handoff_server::Handoff, transfer_request,
        transfer_response::Step,
    },
    id::{Incarnation, ModuleName, NodeId},
    text::with_causes,
};
use outpost_security::{self as security, NodeTls, Peer};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, Endpoint},
};
use twox_hash::xxhash3_128;

use super::error::{is_move_over, move_over, no_state};

/// Timeout for each step of a transfer. On the source, it applies to receiving the next message. On the target, it
/// applies to connecting and to obtaining the release.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of chunks buffered on the source.
const QUEUE: usize = 8;
/// HTTP/2 flow control window, in bytes.
const WINDOW: u32 = 8 << 20;
/// Maximum HTTP/2 frame size, in bytes. Larger frames reduce the overhead on both nodes.
const FRAME: u32 = 1 << 20;
/// Maximum size of a gRPC message, which holds one chunk plus framing.
const MAX_MESSAGE: usize = 4 << 20;

/// A request to release a module, sent by a target that has received the complete state.
#[derive(Debug)]
pub(crate) struct ReleaseRequest {
    pub(crate) module: ModuleName,
    pub(crate) id: InstanceId,
    pub(crate) move_id: u64,
    /// Channel for granting the release. The sender is dropped if the request is denied.
    pub(crate) release: oneshot::Sender<Release>,
}

/// The source's record of an outgoing move, from which the target can pull the module's state.
#[derive(Debug)]
pub struct MoveOffer {
    pub module: ModuleName,
    pub id: InstanceId,
    pub(crate) move_id: u64,
    pub to: Incarnation,
    /// The module's state, or `None` if the move does not transfer state.
    pub state: Option<ErasedState>,
    /// ID of the move for which the instance has been sealed and drained.
    pub(crate) sealed_move: watch::Receiver<u64>,
    /// Cancelled when the move completes or is aborted.
    pub(crate) over: CancellationToken,
    /// Cancelled when the source instance stops, regardless of the outcome of the move.
    pub(crate) gone: CancellationToken,
    pub events: mpsc::Sender<MoveEvent>,
    pub(crate) installed: mpsc::Sender<ReleaseRequest>,
    /// Maximum size of the state, in bytes.
    pub(crate) limit: u64,
    /// The [`Checksum`] of the sealed state. Set once all of the state has been sent.
    pub(crate) sent: Mutex<Option<String>>,
}

impl MoveOffer {
    /// Returns `true` if `begin` refers to this move and comes from its target.
    fn matches(&self, begin: &TransferBegin) -> bool {
        self.move_id == begin.r#move && self.to.node.as_str() == begin.node && self.to.generation == begin.generation
    }

    /// Returns the module's snapshot hooks, or `None` if there is no state to transfer.
    pub(crate) fn hooks(&self) -> Option<&Arc<dyn DynSnapshot>> {
        self.state.as_ref().map(|held| &held.hooks)
    }
}

/// Registry of the module states that other nodes can request from this node.
#[derive(Debug, Default)]
pub struct MoveOffers {
    /// Outgoing moves, keyed by module.
    moving: watch::Sender<IndexMap<ModuleName, Arc<MoveOffer>>>,
    /// The state of each module's most recently active instance on this node. The references are weak because the
    /// instance owns its state.
    served: Mutex<IndexMap<ModuleName, Weak<dyn DynSnapshot>>>,
}

impl MoveOffers {
    /// Replaces the set of outgoing moves.
    pub fn set(&self, offers: IndexMap<ModuleName, Arc<MoveOffer>>) {
        self.moving.send_replace(offers);
    }

    pub fn now(&self) -> IndexMap<ModuleName, Arc<MoveOffer>> {
        self.moving.borrow().clone()
    }

    /// Makes `state` available for sampling by other nodes for as long as its instance exists.
    pub fn serve(&self, module: &ModuleName, state: &ErasedState) {
        self.served.lock().insert(module.clone(), Arc::downgrade(&state.hooks));
    }

    fn served(&self, module: &str) -> Option<Arc<dyn DynSnapshot>> {
        self.served.lock().get(module)?.upgrade()
    }

    /// Returns the outgoing move that matches `begin`. Waits for a while in case this node has not learned about the
    /// move yet.
    async fn find(&self, begin: &TransferBegin) -> Result<Arc<MoveOffer>, Status> {
        let mut offers = self.moving.subscribe();
        let wait = async {
            let all =
                offers.wait_for(|all| all.get(begin.module.as_str()).is_some_and(|offer| offer.matches(begin))).await;
            all.ok()?.get(begin.module.as_str()).cloned()
        };
        match timeout(STEP_TIMEOUT, wait).await {
            Ok(Some(offer)) => Ok(offer),
            _ => {
                let text =
                    format!("module `{}` is not being moved to {}#{}", begin.module, begin.node, begin.generation);
                Err(Status::failed_precondition(text))
            }
        }
    }
}

/// The gRPC service that streams module state to other nodes.
#[derive(Debug)]
pub struct HandoffService {
    offers: Arc<MoveOffers>,
    /// The cluster ID.
    cluster: watch::Receiver<String>,
    sending: Mutex<JoinSet<()>>,
}

impl HandoffService {
    pub fn new(offers: Arc<MoveOffers>, cluster: watch::Receiver<String>) -> Self {
        Self { offers, cluster, sending: Mutex::default() }
    }

    /// Checks that a request is for this cluster and that the peer is the node that it claims to be.
    fn admit(&self, peer: Option<&Peer>, cluster: &str, node: &str) -> Result<(), Status> {
        if *self.cluster.borrow() != cluster {
            return Err(Status::failed_precondition(format!("this node is not a member of cluster `{cluster}`")));
        }
        security::verify_peer_node(peer, node)
    }

    /// Runs `send_state` in a separate task and returns the stream of responses that it sends.
    fn respond<F>(&self, send_state: impl FnOnce(StateSender) -> F) -> Response<ResponseStream>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (to, responses) = mpsc::channel(QUEUE);
        let mut sending = self.sending.lock();
        // Reap finished tasks so that the set does not grow without bound.
        while sending.try_join_next().is_some() {}
        sending.spawn(send_state(StateSender { to, checksum: Checksum::default(), bytes: 0 }));
        Response::new(Box::pin(ReceiverStream::new(responses)))
    }
}

type ResponseStream = Pin<Box<dyn Stream<Item = Result<TransferResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Handoff for HandoffService {
    type TransferStream = ResponseStream;

    async fn transfer(
        &self,
        request: Request<Streaming<TransferRequest>>,
    ) -> Result<Response<Self::TransferStream>, Status> {
        let peer = request.extensions().get::<Peer>().cloned();
        let mut requests = request.into_inner();
        let first = timeout(STEP_TIMEOUT, requests.message()).await;
        let first = first
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the first message of a state transfer"))??;
        let Some(TransferRequest { step: Some(transfer_request::Step::Begin(begin)) }) = first else {
            return Err(Status::invalid_argument(
                "protocol error: expected `begin` as the first message of a state transfer",
            ));
        };
        self.admit(peer.as_ref(), &begin.cluster, &begin.node)?;
        let offer = self.offers.find(&begin).await?;
        // The task exits when the response stream is dropped, because sending fails from then on.
        Ok(self.respond(|out| async move {
            let to = out.to.clone();
            let sending = tokio::select! {
                biased;
                () = offer.gone.cancelled() => Err(Status::aborted("the module stopped on the source node")),
                () = offer.over.cancelled() => Err(move_over()),
                given = offer.send_state(out, requests, &begin) => given,
            };
            let Err(status) = sending else { return };
            if !is_move_over(&status) {
                // This is not a warning, because it also happens when the target learns of an aborted move first.
                tracing::info!(module = %offer.module, to = %offer.to, error = status.message(), "state transfer to target was interrupted");
                offer.report_not_received(status.message()).await;
            }
            // The target may have disconnected already.
            let _ = to.send(Err(status)).await;
        }))
    }

    type SampleStream = ResponseStream;

    async fn sample(&self, request: Request<SampleRequest>) -> Result<Response<Self::SampleStream>, Status> {
        let SampleRequest { cluster, module, node } = request.get_ref();
        self.admit(request.extensions().get::<Peer>(), cluster, node)?;
        let hooks = self.offers.served(module).ok_or_else(|| no_state(module))?;
        Ok(self.respond(|mut out| async move {
            let to = out.to.clone();
            // The requesting node enforces the size and time limits by closing the stream.
            tokio::select! {
                () = to.closed() => {}
                sent = out.section(Section::Sample, &hooks, u64::MAX) => if let Err(status) = sent {
                    let _ = to.send(Err(status)).await;
                }
            }
        }))
    }
}

/// The sending half of a transfer, which tracks the checksum and size of the data sent so far.
struct StateSender {
    to: mpsc::Sender<Result<TransferResponse, Status>>,
    checksum: Checksum,
    bytes: u64,
}

/// A running checksum over all chunks of a transfer.
///
/// This detects corrupted or reordered chunks. It offers no protection against tampering, which is the job of TLS.
#[derive(Default)]
struct Checksum(xxhash3_128::Hasher);

impl Checksum {
    fn add(&mut self, chunk: &[u8]) {
        self.0.write(chunk);
    }

    /// Returns the 128-bit XXH3 hash as a hex string.
    fn to_hex(&self) -> String {
        format!("{:032x}", self.0.finish_128())
    }
}

impl StateSender {
    async fn step(&self, step: Step) -> Result<(), Status> {
        let sent = self.to.send(Ok(TransferResponse { step: Some(step) })).await;
        sent.map_err(|_| Status::cancelled("the target node disconnected"))
    }

    async fn chunk(&mut self, chunk: Bytes) -> Result<(), Status> {
        self.checksum.add(&chunk);
        self.bytes += chunk.len() as u64;
        self.step(Step::Chunk(chunk)).await
    }

    /// Streams a section produced by the module's hooks. `limit` applies to the combined size of all sections.
    async fn section(&mut self, section: Section, hooks: &Arc<dyn DynSnapshot>, limit: u64) -> Result<(), Status> {
        self.step(Step::Begin(section.into())).await?;
        let (mut writer, mut chunks) = SnapshotWriter::new(limit.saturating_sub(self.bytes));
        writer.is_sample = section == Section::Sample;
        writer.is_precopy = section == Section::Base || writer.is_sample;
        let hooks = Arc::clone(hooks);
        // Run the hook in a separate task so that serializing and sending can proceed in parallel. The `JoinSet` aborts
        // the task if this future is dropped.
        let mut writing = JoinSet::new();
        writing.spawn(async move {
            match section {
                Section::Changes => hooks.changes(&mut writer).await,
                _ => hooks.snapshot(&mut writer).await,
            }
        });
        while let Some(chunk) = chunks.recv().await {
            self.chunk(chunk).await?;
        }
        match writing.join_next().await {
            Some(Ok(written)) => written.map_err(|error| failed(&error))?,
            _ => return Err(Status::aborted("the module panicked or was stopped while writing its state")),
        }
        self.step(Step::End(SectionEnd {})).await
    }
}

impl MoveOffer {
    async fn send_state(
        &self,
        mut out: StateSender,
        mut requests: Streaming<TransferRequest>,
        begin: &TransferBegin,
    ) -> Result<(), Status> {
        // A target that already has the state is repeating its request because the release was lost.
        let known = self.sent.lock().clone();
        if known.is_some_and(|sent| !begin.installed.is_empty() && sent == begin.installed) {
            return out.step(Step::Released(self.release().await)).await;
        }
        if !begin.installed.is_empty() {
            return Err(Status::failed_precondition("the target's state digest does not match the sealed state"));
        }
        let hooks = self.hooks();
        let tracks = match hooks {
            Some(hooks) => {
                let tracks = hooks.track_changes(true).map_err(|error| failed(&error))?;
                // The driver disables tracking when a move ends. If that happened just before we enabled it, we have to
                // disable it again ourselves.
                if self.over.is_cancelled() || self.gone.is_cancelled() {
                    hooks.track_changes(false).map_err(|error| failed(&error))?;
                    // The caller will see the cancellation, drop this future, and respond to the target.
                    return std::future::pending().await;
                }
                tracks
            }
            None => false,
        };
        if tracks && let Some(hooks) = hooks {
            out.section(Section::Base, hooks, self.limit).await?;
        }
        out.step(Step::Copied(Copied {})).await?;
        // Wait until the gate is sealed and all calls have finished, after which the state can no longer change.
        let mut sealed_move = self.sealed_move.clone();
        tokio::select! {
            sealed = sealed_move.wait_for(|sealed_move| *sealed_move == self.move_id) => {
                sealed.map_err(|_| Status::aborted("the module stopped on the source node"))?;
            }
            () = out.to.closed() => return Err(Status::cancelled("the target node disconnected")),
        }
        if let Some(hooks) = hooks {
            let section = if tracks { Section::Changes } else { Section::State };
            out.section(section, hooks, self.limit).await?;
        }
        let digest = out.checksum.to_hex();
        // Record the digest before sending it. From then on, the target is able to request the release, so a failure
        // must no longer be reported as `NotReceived`.
        *self.sent.lock() = Some(digest.clone());
        out.step(Step::Complete(Complete { digest: digest.clone(), bytes: out.bytes })).await?;
        let response = timeout(STEP_TIMEOUT, requests.message()).await;
        let response = response
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the target to acknowledge the state"))??;
        match response.and_then(|request| request.step) {
            Some(transfer_request::Step::Installed(installed)) if installed == digest => {
                out.step(Step::Released(self.release().await)).await
            }
            _ => Err(Status::aborted("the target did not acknowledge the state")),
        }
    }

    /// Notifies the driver that the target did not receive the complete state.
    ///
    /// In that case, the target can never ask for the module to be released, so the source can resume serving without
    /// waiting for it.
    async fn report_not_received(&self, error: &str) {
        if self.sent.lock().is_none() {
            let error = format!("state transfer to {} failed: {error}", self.to.node);
            // Sending only fails if the driver has stopped.
            let _ = self
                .events
                .send(MoveEvent::NotReceived { module: self.module.clone(), id: self.id, move_id: self.move_id, error })
                .await;
        }
    }

    /// Asks the driver to release the module to the target and waits for it to do so.
    ///
    /// If the request is denied, this future never completes, and the outcome is determined by the placement log.
    async fn release(&self) -> Released {
        let (release, given) = oneshot::channel();
        let request = ReleaseRequest { module: self.module.clone(), id: self.id, move_id: self.move_id, release };
        // Sending only fails if the driver has stopped.
        let _ = self.installed.send(request).await;
        match given.await {
            Ok(Release { waited, cancelled }) => {
                Released { waited_us: u64::try_from(waited.as_micros()).unwrap_or(u64::MAX), cancelled }
            }
            Err(_) => std::future::pending().await,
        }
    }
}

/// Receives the next message from the source, treating the end of the stream as an error.
async fn next_step(responses: &mut Streaming<TransferResponse>) -> Result<Step, Status> {
    let step = responses.message().await?.and_then(|response| response.step);
    step.ok_or_else(|| Status::aborted("the source closed the stream before sending the complete state"))
}

fn unexpected_message() -> Status {
    Status::aborted("protocol error: unexpected message from the source of a state transfer")
}

fn failed(error: &BoxError) -> Status {
    Status::aborted(with_causes(&**error))
}

/// Error returned when the target of a move does not obtain the module's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReceiveError {
    /// The move is no longer in progress, although this node's log does not show that yet. This is not a failure.
    Over,
    /// The source or the connection failed. The module itself is not at fault.
    Lost(String),
    /// The module or this node rejected the state.
    Refused(String),
}

impl ReceiveError {
    fn refused(reason: &str) -> Self {
        Self::Refused(reason.to_owned())
    }
}

impl From<Status> for ReceiveError {
    fn from(status: Status) -> Self {
        if is_move_over(&status) { Self::Over } else { Self::Lost(status.message().to_owned()) }
    }
}

/// Opens a dedicated connection to `node` for transferring state.
pub(super) async fn connect(
    trust: &NodeTls,
    node: &NodeId,
    address: SocketAddr,
) -> Result<HandoffClient<Channel>, Status> {
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).map_err(|error| unreachable(node, address, &error))?;
    let endpoint = endpoint
        .connect_timeout(STEP_TIMEOUT)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .max_frame_size(FRAME)
        .http2_keep_alive_interval(Duration::from_secs(1))
        .keep_alive_timeout(Duration::from_secs(4));
    let connector = trust.connector(address, Some(node.clone()));
    let channel =
        endpoint.connect_with_connector(connector).await.map_err(|error| unreachable(node, address, &error))?;
    Ok(HandoffClient::new(channel).max_decoding_message_size(MAX_MESSAGE))
}

fn unreachable(node: &NodeId, address: SocketAddr, error: &tonic::transport::Error) -> Status {
    Status::unavailable(format!("failed to connect to node `{node}` at {address}: {}", with_causes(error)))
}

/// The receiving half of a state transfer, which runs on the target node.
#[derive(Debug)]
pub(crate) struct StateReceiver {
    pub(crate) cluster: String,
    pub(crate) module: ModuleName,
    pub(crate) id: InstanceId,
    /// Channel for reporting progress to the driver.
    pub(crate) events: mpsc::Sender<MoveEvent>,
    pub(crate) move_id: u64,
    pub(crate) me: Incarnation,
    pub(crate) from: NodeId,
    pub(crate) trust: NodeTls,
    pub(crate) state: Option<ErasedState>,
    /// Number of bytes received so far.
    pub(crate) progress: Arc<AtomicU64>,
    pub(crate) limit: u64,
}

impl StateReceiver {
    /// Receives the state from the source at `address`, and waits for it to release the module. Returns the size of the
    /// state in bytes, along with the release.
    ///
    /// Sends [`MoveEvent::Copied`] once everything that can be copied while the source is still serving has arrived.
    ///
    /// # Errors
    /// Returns an error if the source is unreachable or aborts the move, if the state is incomplete or corrupt, or if
    /// the module rejects it.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the instance with partial state, so the instance must not serve afterwards.
    pub(crate) async fn take(&self, address: SocketAddr) -> Result<(u64, Release), ReceiveError> {
        let (digest, bytes, released) = self.receive_state(address).await?;
        let released = match released {
            Some(released) => released,
            None => self.retry_release(address, &digest).await?,
        };
        Ok((bytes, Release { waited: Duration::from_micros(released.waited_us), cancelled: released.cancelled }))
    }

    /// Repeats the release request until it succeeds or times out, in case the first response was lost.
    async fn retry_release(&self, address: SocketAddr, digest: &str) -> Result<Released, Status> {
        let asking = async {
            loop {
                match self.request_release(address, digest).await {
                    Ok(released) => return Ok(released),
                    Err(status) if is_move_over(&status) => return Err(status),
                    Err(status) => {
                        tracing::debug!(module = %self.module, from = %self.from, error = status.message(), "release request failed; retrying");
                    }
                }
                sleep(Duration::from_millis(100)).await;
            }
        };
        match timeout(STEP_TIMEOUT, asking).await {
            Ok(result) => result,
            Err(_) => Err(Status::deadline_exceeded(format!(
                "timed out waiting for node `{}` to release the module",
                self.from
            ))),
        }
    }

    fn begin(&self, installed: &str) -> TransferRequest {
        let begin = TransferBegin {
            cluster: self.cluster.clone(),
            module: self.module.to_string(),
            r#move: self.move_id,
            node: self.me.node.to_string(),
            generation: self.me.generation,
            installed: installed.to_owned(),
        };
        TransferRequest { step: Some(transfer_request::Step::Begin(begin)) }
    }

    async fn open(
        &self,
        address: SocketAddr,
        installed: &str,
    ) -> Result<(mpsc::Sender<TransferRequest>, Streaming<TransferResponse>), Status> {
        let mut client = connect(&self.trust, &self.from, address).await?;
        let (to, requests) = mpsc::channel(2);
        // This cannot fail, because the channel was just created.
        let _ = to.try_send(self.begin(installed));
        let responses = client.transfer(ReceiverStream::new(requests)).await?.into_inner();
        Ok((to, responses))
    }

    /// Receives the state and returns its digest, its size, and the release. The release is `None` if it was lost in
    /// transit.
    async fn receive_state(&self, address: SocketAddr) -> Result<(String, u64, Option<Released>), ReceiveError> {
        let (to, mut responses) = self.open(address, "").await?;
        let mut checksum = Checksum::default();
        let mut bytes = 0;
        loop {
            match next_step(&mut responses).await? {
                Step::Begin(section) => {
                    let section = Section::try_from(section).unwrap_or_default();
                    bytes += self.section(section, &mut responses, &mut checksum).await?;
                }
                Step::Copied(Copied {}) => {
                    // Sending only fails if the driver has stopped.
                    let _ = self.events.send(MoveEvent::Copied { module: self.module.clone(), id: self.id }).await;
                }
                Step::Complete(complete) => {
                    let digest = checksum.to_hex();
                    if (digest.as_str(), bytes) != (complete.digest.as_str(), complete.bytes) {
                        let text = format!("state checksum mismatch (received {bytes} of {} bytes)", complete.bytes);
                        return Err(ReceiveError::Lost(text));
                    }
                    let installed = transfer_request::Step::Installed(digest.clone());
                    let sent = to.send(TransferRequest { step: Some(installed) }).await;
                    let response = match sent {
                        Ok(()) => responses.message().await,
                        Err(_) => Ok(None),
                    };
                    // The source may already have released the module, so a failure here is not final. The caller asks
                    // again.
                    let released = match response {
                        Ok(Some(TransferResponse { step: Some(Step::Released(released)) })) => Some(released),
                        Err(status) if is_move_over(&status) => return Err(ReceiveError::Over),
                        _ => None,
                    };
                    return Ok((digest, bytes, released));
                }
                Step::Chunk(_) | Step::End(_) | Step::Released(_) => return Err(unexpected_message().into()),
            }
        }
    }

    /// Feeds one section of the transfer to the module and returns the section's size in bytes.
    async fn section(
        &self,
        section: Section,
        responses: &mut Streaming<TransferResponse>,
        checksum: &mut Checksum,
    ) -> Result<u64, ReceiveError> {
        let (to, mut reader) = SnapshotReader::new();
        let mut reading = JoinSet::new();
        match section {
            Section::Base | Section::State => {
                let hooks = self.hooks()?;
                reading.spawn(async move { hooks.restore(&mut reader).await }.boxed())
            }
            Section::Changes => {
                let hooks = self.hooks()?;
                reading.spawn(async move { hooks.apply(&mut reader).await }.boxed())
            }
            Section::Unspecified | Section::Sample => {
                return Err(ReceiveError::refused("protocol error: unknown section type in state transfer"));
            }
        };
        let mut bytes = 0;
        let fed = loop {
            match next_step(responses).await? {
                Step::Chunk(chunk) => {
                    bytes += chunk.len() as u64;
                    if self.progress.fetch_add(chunk.len() as u64, Ordering::Relaxed) > self.limit {
                        return Err(ReceiveError::Refused(format!(
                            "state exceeds the limit of {} bytes (`cluster.max_state_size`)",
                            self.limit
                        )));
                    }
                    checksum.add(&chunk);
                    // If the reader is gone because the hook failed, the hook's error takes precedence below.
                    if to.send(Ok(chunk)).await.is_err() {
                        break Err(ReceiveError::refused("the module stopped reading before the end of its state"));
                    }
                }
                Step::End(SectionEnd {}) => break Ok(bytes),
                _ => return Err(unexpected_message().into()),
            }
        };
        // Closing the channel signals the end of the section to the hook.
        drop(to);
        match reading.join_next().await {
            Some(Ok(Ok(()))) => fed,
            Some(Ok(Err(error))) => Err(ReceiveError::Refused(with_causes(&*error))),
            _ => Err(ReceiveError::refused("the module panicked while restoring its state")),
        }
    }

    fn hooks(&self) -> Result<Arc<dyn DynSnapshot>, ReceiveError> {
        match &self.state {
            Some(state) => Ok(Arc::clone(&state.hooks)),
            None => Err(ReceiveError::refused("the module is stateless in this node's version of the program")),
        }
    }

    async fn request_release(&self, address: SocketAddr, digest: &str) -> Result<Released, Status> {
        let (_to, mut responses) = self.open(address, digest).await?;
        match responses.message().await?.and_then(|response| response.step) {
            Some(Step::Released(released)) => Ok(released),
            _ => Err(unexpected_message()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, pin::pin};

    use outpost_proto::cluster::v1::handoff_server::HandoffServer;
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::Server;

    use super::*;

    #[tokio::test]
    async fn aborted_move_is_not_reported_as_target_failure() {
        let module = ModuleName::parse("cart").unwrap();
        let me = Incarnation { node: NodeId::parse("b").unwrap(), generation: 1 };
        let (installed, _installed) = mpsc::channel(1);
        let (_empty, sealed_move) = watch::channel(0);
        let offer = Arc::new(MoveOffer {
            module: module.clone(),
            id: 1,
            move_id: 7,
            to: me.clone(),
            state: None,
            sealed_move,
            events: mpsc::channel(1).0,
            installed,
            limit: 1 << 20,
            over: CancellationToken::new(),
            gone: CancellationToken::new(),
            sent: Mutex::default(),
        });
        let offers = Arc::new(MoveOffers::default());
        offers.set(IndexMap::from([(module.clone(), Arc::clone(&offer))]));
        let (_cluster, cluster) = watch::channel("c".to_owned());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = HandoffServer::new(HandoffService::new(offers, cluster));
        let mut serving = JoinSet::new();
        serving.spawn(Server::builder().serve_with_incoming(service, TcpListenerStream::new(listener)));

        let (events, mut received) = mpsc::channel(4);
        let receiver = StateReceiver {
            cluster: "c".to_owned(),
            module,
            id: 2,
            events,
            move_id: 7,
            me,
            from: NodeId::parse("a").unwrap(),
            trust: NodeTls::default(),
            state: None,
            progress: Arc::default(),
            limit: 1 << 20,
        };
        let mut taken = pin!(receiver.take(address));
        tokio::select! {
            taken = &mut taken => panic!("{taken:?}"),
            event = received.recv() => assert!(matches!(event, Some(MoveEvent::Copied { .. })), "{event:?}"),
        }
        offer.over.cancel();
        assert_eq!(taken.await, Err(ReceiveError::Over));
    }
}
