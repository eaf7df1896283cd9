//! Transfers the state of a module from the node that serves it to the node that it moves to.
//!
//! ```text
//! target                                   source
//!   │ begin (which move) ────────────────────▶│
//!   │◀────────────── base: chunks, end ───────│ snapshot, while it serves; only of a module that tracks its changes
//!   │◀────────────────────────────── copied ──│
//!   │   (the target commits Handover; the source closes its gate, calls inside finish)
//!   │◀─── changes, or the state: chunks, end ─│
//!   │◀─── replies: chunks, end ───────────────│ what the framework keeps of calls that may come again
//!   │◀─── whole: digest, bytes ───────────────│
//!   │ installed: digest ─────────────────────▶│
//!   │◀──────────────────────────────── yours ─│ the release: from now on the target serves
//! ```
//! The target asks, so that a source whose target has gone keeps nothing for it. If anything breaks before `installed`, the
//! source keeps the module, and serves on at once. If the release may have been lost, the target asks again.

use std::{
    collections::BTreeMap,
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
use outpost_placement::migration::{InstanceId, MoveEvent, Release};
use outpost_proto::{
    cluster::v1::{
        Copied, SampleRequest, Section, SectionEnd, TransferBegin, TransferRequest, TransferResponse, Whole, Yours,
        handoff_client::HandoffClient, handoff_server::Handoff, transfer_request, transfer_response::Step,
    },
    id::{Incarnation, ModuleName, NodeId},
    text::with_causes,
};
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
use crate::{
    BoxError,
    host::dedupe::Dedupe,
    security::{self, NodeTls, Peer},
    state::snapshot::{ErasedState, Hooks, SnapshotReader, SnapshotWriter},
};

/// The longest time that a source waits for a step of its target, and that a target waits for a connection or for the
/// release.
const SILENCE: Duration = Duration::from_secs(10);
/// The most chunks in flight within the source.
const QUEUE: usize = 8;
/// The size of the pieces that replies are sent in, in bytes.
const CHUNK: usize = 256 << 10;
/// The most bytes in flight between the nodes.
const WINDOW: u32 = 8 << 20;
/// The most bytes in an HTTP/2 frame. Fewer frames are less work for both nodes.
const FRAME: u32 = 1 << 20;
/// The most bytes in a message: a chunk, and what is around it.
const MAX_MESSAGE: usize = 4 << 20;

/// The request of a target that has the state, and asks for the release.
#[derive(Debug)]
pub(crate) struct ReleaseRequest {
    pub(crate) module: ModuleName,
    pub(crate) id: InstanceId,
    pub(crate) move_id: u64,
    /// Sends the release. Dropped if the module is not released.
    pub(crate) release: oneshot::Sender<Release>,
}

/// A module that moves away, as it is offered to its target.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) module: ModuleName,
    pub(crate) id: InstanceId,
    pub(crate) move_id: u64,
    pub(crate) to: Incarnation,
    /// The module's state, and the replies that are kept for calls which may come again. `None` if nothing travels.
    pub(crate) state: Option<(Option<ErasedState>, Arc<Dedupe>)>,
    /// The move for which the instance is empty: no call is inside, and none will be.
    pub(crate) empty: watch::Receiver<u64>,
    /// Cancelled when the move is over.
    pub(crate) over: CancellationToken,
    /// Cancelled when the module has ended here, whatever becomes of the move.
    pub(crate) gone: CancellationToken,
    pub(crate) events: mpsc::Sender<MoveEvent>,
    pub(crate) installed: mpsc::Sender<ReleaseRequest>,
    /// The most bytes that the state may have.
    pub(crate) limit: u64,
    /// The digest of the sealed state, once that was sent: see [`Checksum`].
    pub(crate) sent: Mutex<Option<String>>,
}

impl Offer {
    /// Returns whether a request names this move and its target.
    fn matches(&self, begin: &TransferBegin) -> bool {
        self.move_id == begin.r#move && self.to.node.as_str() == begin.node && self.to.generation == begin.generation
    }

    /// Returns the module's hooks, if it has a state that travels.
    pub(crate) fn hooks(&self) -> Option<&Arc<dyn Hooks>> {
        self.state.as_ref().and_then(|(held, _)| held.as_ref()).map(|held| &held.hooks)
    }
}

/// The states that other nodes may ask for.
#[derive(Debug, Default)]
pub(crate) struct Offers {
    /// The modules that move away from this node.
    moving: watch::Sender<BTreeMap<ModuleName, Arc<Offer>>>,
    /// The state of the instance that has last served each module here. The instance owns it.
    served: Mutex<BTreeMap<ModuleName, Weak<dyn Hooks>>>,
}

impl Offers {
    /// Replaces the offers.
    pub(crate) fn set(&self, offers: BTreeMap<ModuleName, Arc<Offer>>) {
        self.moving.send_replace(offers);
    }

    pub(crate) fn now(&self) -> BTreeMap<ModuleName, Arc<Offer>> {
        self.moving.borrow().clone()
    }

    /// Lets other nodes have samples of a state, as long as its instance lives.
    pub(crate) fn serve(&self, module: &ModuleName, state: &ErasedState) {
        self.served.lock().insert(module.clone(), Arc::downgrade(&state.hooks));
    }

    fn served(&self, module: &str) -> Option<Arc<dyn Hooks>> {
        self.served.lock().get(module)?.upgrade()
    }

    /// Returns the offer of a move. Waits for a while, since this node may have yet to hear of the move.
    async fn find(&self, begin: &TransferBegin) -> Result<Arc<Offer>, Status> {
        let mut offers = self.moving.subscribe();
        let wait = async {
            let all =
                offers.wait_for(|all| all.get(begin.module.as_str()).is_some_and(|offer| offer.matches(begin))).await;
            all.ok()?.get(begin.module.as_str()).cloned()
        };
        match timeout(SILENCE, wait).await {
            Ok(Some(offer)) => Ok(offer),
            _ => {
                let text =
                    format!("module `{}` is not on its way to {}#{}", begin.module, begin.node, begin.generation);
                Err(Status::failed_precondition(text))
            }
        }
    }
}

/// The service that sends states to their targets.
#[derive(Debug)]
pub(crate) struct Source {
    offers: Arc<Offers>,
    /// The cluster's id.
    cluster: watch::Receiver<String>,
    giving: Mutex<JoinSet<()>>,
}

impl Source {
    pub(crate) fn new(offers: Arc<Offers>, cluster: watch::Receiver<String>) -> Self {
        Self { offers, cluster, giving: Mutex::default() }
    }

    /// Checks that a request comes from the node that it names, and from this cluster.
    fn admit(&self, peer: Option<&Peer>, cluster: &str, node: &str) -> Result<(), Status> {
        if *self.cluster.borrow() != cluster {
            return Err(Status::failed_precondition(format!("this node is not of cluster `{cluster}`")));
        }
        security::may_speak_for(peer, node)
    }

    /// Returns the responses that `give` sends from a task of its own.
    fn respond<F>(&self, give: impl FnOnce(StateSender) -> F) -> Response<ResponseStream>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (to, responses) = mpsc::channel(QUEUE);
        let mut giving = self.giving.lock();
        while giving.try_join_next().is_some() {}
        giving.spawn(give(StateSender { to, checksum: Checksum::default(), bytes: 0 }));
        Response::new(Box::pin(ReceiverStream::new(responses)))
    }
}

type ResponseStream = Pin<Box<dyn Stream<Item = Result<TransferResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Handoff for Source {
    type TransferStream = ResponseStream;

    async fn transfer(
        &self,
        request: Request<Streaming<TransferRequest>>,
    ) -> Result<Response<Self::TransferStream>, Status> {
        let peer = request.extensions().get::<Peer>().cloned();
        let mut requests = request.into_inner();
        let first = timeout(SILENCE, requests.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("the target did not say what it wants"))??;
        let Some(TransferRequest { step: Some(transfer_request::Step::Begin(begin)) }) = first else {
            return Err(Status::invalid_argument("a transfer begins with `begin`"));
        };
        self.admit(peer.as_ref(), &begin.cluster, &begin.node)?;
        let offer = self.offers.find(&begin).await?;
        // The task ends when the stream of responses does, since nothing can be sent after that.
        Ok(self.respond(|out| async move {
            let to = out.to.clone();
            let giving = tokio::select! {
                biased;
                () = offer.gone.cancelled() => Err(Status::aborted("the module has ended here")),
                () = offer.over.cancelled() => Err(move_over()),
                given = offer.give(out, requests, &begin) => given,
            };
            let Err(status) = giving else { return };
            if !is_move_over(&status) {
                tracing::warn!(module = %offer.module, to = %offer.to, error = status.message(), "a state was not handed over");
                offer.untaken(status.message()).await;
            }
            // The target may have gone.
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
            // The node that asks has the limits of size and time, and hangs up.
            tokio::select! {
                () = to.closed() => {}
                sent = out.section(Section::Sample, &hooks, u64::MAX) => if let Err(status) = sent {
                    let _ = to.send(Err(status)).await;
                }
            }
        }))
    }
}

/// The stream to a target, with the checksum and the size of what was sent.
struct StateSender {
    to: mpsc::Sender<Result<TransferResponse, Status>>,
    checksum: Checksum,
    bytes: u64,
}

/// The checksum of all chunks, in their order. It finds chunks that were damaged or mixed up on the way. An attacker could
/// change the checksum too; certificates protect against that.
#[derive(Default)]
struct Checksum(xxhash3_128::Hasher);

impl Checksum {
    fn add(&mut self, chunk: &[u8]) {
        self.0.write(chunk);
    }

    /// Returns the XXH3 hash of 128 bits, in hexadecimal.
    fn told(&self) -> String {
        format!("{:032x}", self.0.finish_128())
    }
}

impl StateSender {
    async fn step(&self, step: Step) -> Result<(), Status> {
        let sent = self.to.send(Ok(TransferResponse { step: Some(step) })).await;
        sent.map_err(|_| Status::cancelled("the target has gone"))
    }

    async fn chunk(&mut self, chunk: Bytes) -> Result<(), Status> {
        self.checksum.add(&chunk);
        self.bytes += chunk.len() as u64;
        self.step(Step::Chunk(chunk)).await
    }

    /// Sends a section that the module writes. All sections together may have `limit` bytes.
    async fn section(&mut self, section: Section, hooks: &Arc<dyn Hooks>, limit: u64) -> Result<(), Status> {
        self.step(Step::Begin(section.into())).await?;
        let (mut writer, mut chunks) = SnapshotWriter::new(limit.saturating_sub(self.bytes));
        writer.is_sample = section == Section::Sample;
        writer.is_precopy = section == Section::Base || writer.is_sample;
        let hooks = Arc::clone(hooks);
        // The module writes on a task of its own, so that one core writes while another one sends. The task ends with this
        // future.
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
            _ => return Err(Status::aborted("the module was dropped while it wrote its state")),
        }
        self.step(Step::End(SectionEnd {})).await
    }
}

impl Offer {
    async fn give(
        &self,
        mut out: StateSender,
        mut requests: Streaming<TransferRequest>,
        begin: &TransferBegin,
    ) -> Result<(), Status> {
        let known = self.sent.lock().clone();
        if known.is_some_and(|sent| !begin.installed.is_empty() && sent == begin.installed) {
            return out.step(Step::Yours(self.release().await)).await;
        }
        if !begin.installed.is_empty() {
            return Err(Status::failed_precondition("the state that the target has is not the one that was sealed"));
        }
        let hooks = self.hooks();
        let tracks = match hooks {
            Some(hooks) => {
                let tracks = hooks.track_changes(true).map_err(|error| failed(&error))?;
                // The end of a move also ends the tracking, and may have come just before this.
                if self.over.is_cancelled() || self.gone.is_cancelled() {
                    hooks.track_changes(false).map_err(|error| failed(&error))?;
                    // The cancellation ends this future, and answers the target.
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
        let mut empty = self.empty.clone();
        tokio::select! {
            sealed = empty.wait_for(|empty| *empty == self.move_id) => {
                sealed.map_err(|_| Status::aborted("the module has ended here"))?;
            }
            () = out.to.closed() => return Err(Status::cancelled("the target has gone")),
        }
        if let Some(hooks) = hooks {
            let section = if tracks { Section::Changes } else { Section::State };
            out.section(section, hooks, self.limit).await?;
        }
        if let Some((_, replies)) = &self.state {
            out.step(Step::Begin(Section::Replies.into())).await?;
            let mut replies = replies.encode();
            while !replies.is_empty() {
                out.chunk(replies.split_to(replies.len().min(CHUNK))).await?;
            }
            out.step(Step::End(SectionEnd {})).await?;
        }
        let digest = out.checksum.told();
        *self.sent.lock() = Some(digest.clone());
        out.step(Step::Whole(Whole { digest: digest.clone(), bytes: out.bytes })).await?;
        let response = timeout(SILENCE, requests.message()).await;
        let response =
            response.map_err(|_| Status::deadline_exceeded("the target does not say that it has the state"))??;
        match response.and_then(|request| request.step) {
            Some(transfer_request::Step::Installed(installed)) if installed == digest => {
                out.step(Step::Yours(self.release().await)).await
            }
            _ => Err(Status::aborted("the target did not take the state")),
        }
    }

    /// Reports that a target has not got all of the state. Such a target can't ask for the release, so callers need not
    /// wait for it.
    async fn untaken(&self, error: &str) {
        if self.sent.lock().is_none() {
            let error = format!("{} did not take the state: {error}", self.to.node);
            // The driver may have ended.
            let _ = self
                .events
                .send(MoveEvent::NotReceived { module: self.module.clone(), id: self.id, move_id: self.move_id, error })
                .await;
        }
    }

    /// Waits until the module is released to the target. Never returns if it is not released: the log will show that.
    async fn release(&self) -> Yours {
        let (release, given) = oneshot::channel();
        let request = ReleaseRequest { module: self.module.clone(), id: self.id, move_id: self.move_id, release };
        // The driver may have ended.
        let _ = self.installed.send(request).await;
        match given.await {
            Ok(Release { waited, cut }) => {
                Yours { waited_us: u64::try_from(waited.as_micros()).unwrap_or(u64::MAX), cut }
            }
            Err(_) => std::future::pending().await,
        }
    }
}

/// Returns the next step of a source that has yet to send the whole state.
async fn next_step(responses: &mut Streaming<TransferResponse>) -> Result<Step, Status> {
    let step = responses.message().await?.and_then(|response| response.step);
    step.ok_or_else(|| Status::aborted("the source ended in the middle of the state"))
}

fn out_of_turn() -> Status {
    Status::aborted("the source sent something out of turn")
}

fn failed(error: &BoxError) -> Status {
    Status::aborted(with_causes(&**error))
}

/// The reasons why a target has no state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReceiveError {
    /// The move is over, as this node's log will show. Nothing has failed.
    Over,
    /// The source failed, or the connection to it. The module could have taken the state.
    Lost(String),
    /// The module, or this node, can't take the state.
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

/// Opens a connection for states to another node.
pub(super) async fn connect(
    trust: &NodeTls,
    node: &NodeId,
    address: SocketAddr,
) -> Result<HandoffClient<Channel>, Status> {
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).map_err(|error| unreachable(node, address, &error))?;
    let endpoint = endpoint
        .connect_timeout(SILENCE)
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
    Status::unavailable(format!("node `{node}` at {address} can't be reached: {}", with_causes(error)))
}

/// The target's end of a transfer.
#[derive(Debug)]
pub(crate) struct StateReceiver {
    pub(crate) cluster: String,
    pub(crate) module: ModuleName,
    pub(crate) id: InstanceId,
    /// The driver, which gets the progress.
    pub(crate) events: mpsc::Sender<MoveEvent>,
    pub(crate) move_id: u64,
    pub(crate) me: Incarnation,
    pub(crate) from: NodeId,
    /// The address of the source.
    pub(crate) address: SocketAddr,
    pub(crate) trust: NodeTls,
    pub(crate) state: Option<ErasedState>,
    pub(crate) replies: Arc<Dedupe>,
    /// The number of bytes that have arrived.
    pub(crate) progress: Arc<AtomicU64>,
    pub(crate) limit: u64,
}

impl StateReceiver {
    /// Takes the state, and waits until the source releases the module. Sends [`MoveEvent::Copied`] once it has all that can be
    /// had while the source serves. Returns the size of the state in bytes.
    ///
    /// # Errors
    /// Fails if the source can't be reached or gives up the move, if the state does not arrive whole, and if the module
    /// refuses the state.
    /// # Cancel safety
    /// Dropping the future leaves the instance with an incomplete state, which must not serve.
    pub(crate) async fn take(&self) -> Result<(u64, Release), ReceiveError> {
        let (digest, bytes, yours) = self.try_take().await?;
        let yours = match yours {
            Some(yours) => yours,
            None => self.ask_again(&digest).await?,
        };
        Ok((bytes, Release { waited: Duration::from_micros(yours.waited_us), cut: yours.cut }))
    }

    /// Asks again, for a while, for a release that may have been lost.
    async fn ask_again(&self, digest: &str) -> Result<Yours, Status> {
        let asking = async {
            loop {
                match self.try_ask(digest).await {
                    Ok(yours) => return Ok(yours),
                    Err(status) if is_move_over(&status) => return Err(status),
                    Err(status) => {
                        tracing::debug!(module = %self.module, from = %self.from, error = status.message(), "the source was not asked");
                    }
                }
                sleep(Duration::from_millis(100)).await;
            }
        };
        match timeout(SILENCE, asking).await {
            Ok(result) => result,
            Err(_) => {
                Err(Status::deadline_exceeded(format!("node `{}` did not confirm the release in time", self.from)))
            }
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
        installed: &str,
    ) -> Result<(mpsc::Sender<TransferRequest>, Streaming<TransferResponse>), Status> {
        let mut client = connect(&self.trust, &self.from, self.address).await?;
        let (to, requests) = mpsc::channel(2);
        // A new channel has room.
        let _ = to.try_send(self.begin(installed));
        let responses = client.transfer(ReceiverStream::new(requests)).await?.into_inner();
        Ok((to, responses))
    }

    /// Takes the state. Returns its digest and its size, and the release unless that was lost on the way.
    async fn try_take(&self) -> Result<(String, u64, Option<Yours>), ReceiveError> {
        let (to, mut responses) = self.open("").await?;
        let mut checksum = Checksum::default();
        let mut bytes = 0;
        loop {
            match next_step(&mut responses).await? {
                Step::Begin(section) => {
                    let section = Section::try_from(section).unwrap_or_default();
                    bytes += self.section(section, &mut responses, &mut checksum).await?;
                }
                Step::Copied(Copied {}) => {
                    // The driver may have ended.
                    let _ = self.events.send(MoveEvent::Copied { module: self.module.clone(), id: self.id }).await;
                }
                Step::Whole(whole) => {
                    let digest = checksum.told();
                    if (digest.as_str(), bytes) != (whole.digest.as_str(), whole.bytes) {
                        let text = format!("the state arrived with another digest: {bytes} of {} bytes", whole.bytes);
                        return Err(ReceiveError::Lost(text));
                    }
                    let installed = transfer_request::Step::Installed(digest.clone());
                    let sent = to.send(TransferRequest { step: Some(installed) }).await;
                    let response = match sent {
                        Ok(()) => responses.message().await,
                        Err(_) => Ok(None),
                    };
                    let yours = match response {
                        Ok(Some(TransferResponse { step: Some(Step::Yours(yours)) })) => Some(yours),
                        Err(status) if is_move_over(&status) => return Err(ReceiveError::Over),
                        _ => None,
                    };
                    return Ok((digest, bytes, yours));
                }
                Step::Chunk(_) | Step::End(_) | Step::Yours(_) => return Err(out_of_turn().into()),
            }
        }
    }

    /// Lets the module read a section. Returns the size of the section in bytes.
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
            Section::Replies => {
                let replies = Arc::clone(&self.replies);
                reading.spawn(async move { Ok(replies.decode(&reader.rest().await?)?) }.boxed())
            }
            Section::Unspecified | Section::Sample => {
                return Err(ReceiveError::refused("the source sent a section that this node does not know"));
            }
        };
        let mut bytes = 0;
        let fed = loop {
            match next_step(responses).await? {
                Step::Chunk(chunk) => {
                    bytes += chunk.len() as u64;
                    if self.progress.fetch_add(chunk.len() as u64, Ordering::Relaxed) > self.limit {
                        return Err(ReceiveError::Refused(format!("the state has more than {} bytes", self.limit)));
                    }
                    checksum.add(&chunk);
                    // If the module has failed, its own error is returned below.
                    if to.send(Ok(chunk)).await.is_err() {
                        break Err(ReceiveError::refused("the module does not read its state to the end"));
                    }
                }
                Step::End(SectionEnd {}) => break Ok(bytes),
                _ => return Err(out_of_turn().into()),
            }
        };
        drop(to);
        match reading.join_next().await {
            Some(Ok(Ok(()))) => fed,
            Some(Ok(Err(error))) => Err(ReceiveError::Refused(with_causes(&*error))),
            _ => Err(ReceiveError::refused("it panicked while it read its state")),
        }
    }

    fn hooks(&self) -> Result<Arc<dyn Hooks>, ReceiveError> {
        match &self.state {
            Some(state) => Ok(Arc::clone(&state.hooks)),
            None => Err(ReceiveError::refused("the module has no state in this node's program")),
        }
    }

    async fn try_ask(&self, digest: &str) -> Result<Yours, Status> {
        let (_to, mut responses) = self.open(digest).await?;
        match responses.message().await?.and_then(|response| response.step) {
            Some(Step::Yours(yours)) => Ok(yours),
            _ => Err(out_of_turn()),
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
    use crate::host::dedupe::book::Bounds;

    #[tokio::test]
    async fn ended_move_is_no_failure_of_its_target() {
        let module = ModuleName::parse("cart").unwrap();
        let me = Incarnation { node: NodeId::parse("b").unwrap(), generation: 1 };
        let (installed, _installed) = mpsc::channel(1);
        let (_empty, empty) = watch::channel(0);
        let replies = Dedupe::new(module.clone(), Bounds { entries: 1, bytes: 1 << 20 }, 1 << 20);
        let offer = Arc::new(Offer {
            module: module.clone(),
            id: 1,
            move_id: 7,
            to: me.clone(),
            state: None,
            empty,
            events: mpsc::channel(1).0,
            installed,
            limit: 1 << 20,
            over: CancellationToken::new(),
            gone: CancellationToken::new(),
            sent: Mutex::default(),
        });
        let offers = Arc::new(Offers::default());
        offers.set(BTreeMap::from([(module.clone(), Arc::clone(&offer))]));
        let (_cluster, cluster) = watch::channel("c".to_owned());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = HandoffServer::new(Source::new(offers, cluster));
        let mut serving = JoinSet::new();
        serving.spawn(Server::builder().serve_with_incoming(service, TcpListenerStream::new(listener)));

        let (events, mut told) = mpsc::channel(4);
        let taking = StateReceiver {
            cluster: "c".to_owned(),
            module,
            id: 2,
            events,
            move_id: 7,
            me,
            from: NodeId::parse("a").unwrap(),
            address,
            trust: NodeTls::default(),
            state: None,
            replies,
            progress: Arc::default(),
            limit: 1 << 20,
        };
        let mut taken = pin!(taking.take());
        tokio::select! {
            taken = &mut taken => panic!("{taken:?}"),
            event = told.recv() => assert!(matches!(event, Some(MoveEvent::Copied { .. })), "{event:?}"),
        }
        offer.over.cancel();
        assert_eq!(taken.await, Err(ReceiveError::Over));
    }
}
