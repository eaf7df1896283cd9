//! Serves one connection: the TLS handshake, HTTP, and the reasons why the connection ends.
//!
//! A rule about the address of a client belongs here: the address is known before TLS. Rules about names are in
//! `security::caller_policy`.

mod lifecycle;

use std::{
    io,
    net::Ipv4Addr,
    sync::{Arc, atomic::AtomicUsize},
};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto,
};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::transport::server::Connected;

use super::{
    calls::{Callers, Peer, network},
    front::{ConnectionService, Front},
    head_timer::HeadTimer,
    idle_stream::WatchedStream,
    web::Visitor,
};
use crate::{
    call::activity::Activity,
    config::IngressSettings,
    context::{requester::Requester, web::ConnectionInfo},
    executor::{CoalescedWrites, ConnectionTask, MovableStream, Relocation, StreamExecutor},
    link::{CONNECTION_WINDOW, MAX_FORGOTTEN, MAX_HEADERS, MAX_IN_A_FRAME, STREAM_WINDOW},
    machine::{Runtimes, TcpStream},
    security::{Acceptor, ConnectionLifetime, RemoteEnd},
    util::LogThrottle,
};
use lifecycle::{Lifecycle, Step};

/// The largest headers that are read. Headers over the limit of the settings are refused with a status, so they have to be
/// read first.
const MAX_READ_HEADERS: u32 = 256 << 10;
/// The bytes that a client may send ahead on one stream, and on all streams of a connection. A stream whose module does
/// not read keeps its part, so the second must be far larger: a proxy has the calls of many clients on one connection.
const CLIENT_STREAM_WINDOW: u32 = 256 << 10;
const CLIENT_CONNECTION_WINDOW: u32 = 4 << 20;

fn http(
    settings: &IngressSettings,
    front: &Front,
    streams: StreamExecutor,
    head_timer: HeadTimer,
) -> auto::Builder<StreamExecutor> {
    let mut http = auto::Builder::new(streams);
    let header_list = u32::try_from(settings.max_header_list_size.bytes()).unwrap_or(u32::MAX).max(MAX_READ_HEADERS);
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(settings.max_concurrent_streams)
        .max_header_list_size(header_list)
        .initial_stream_window_size(CLIENT_STREAM_WINDOW)
        .initial_connection_window_size(CLIENT_CONNECTION_WINDOW)
        .keep_alive_interval(settings.keepalive_interval.get())
        .keep_alive_timeout(settings.keepalive_timeout.get());
    if front.has_sites() {
        http.http2().enable_connect_protocol();
    }
    if front.callers() == Callers::Nodes {
        // Many resets from one client are the mark of an attack. From a node they are normal, because many clients may
        // give up at once, and closing the connection would end the calls of the others. The number of streams has no
        // limit here, so that no call waits for another to end: the nodes already limit their clients.
        http.http2()
            .max_pending_accept_reset_streams(MAX_FORGOTTEN)
            .max_local_error_reset_streams(None)
            .max_concurrent_streams(None)
            .max_header_list_size(MAX_HEADERS)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(MAX_IN_A_FRAME);
    }
    http.http1().timer(head_timer).header_read_timeout(settings.idle_timeout.get()).max_buf_size(header_list as usize);
    http
}

/// The parameters with which each connection is served.
#[derive(Clone)]
pub(super) struct Connection {
    pub(super) settings: Arc<IngressSettings>,
    pub(super) tls: Option<Acceptor>,
    pub(super) front: Front,
    /// The number of reads from clients, and of writes to them.
    pub(super) moved: Arc<AtomicUsize>,
    /// Cancelled once the port is closed. Only then are clients told to end their connections: if they connected anew
    /// before, the new connections would be reset.
    pub(super) port_closed: CancellationToken,
    pub(super) cut: CancellationToken,
    /// Cancelled when the streams of responses that pass through are to end.
    pub(super) cut_passing: CancellationToken,
    pub(super) passing: TaskTracker,
    pub(super) refusals: Arc<Mutex<LogThrottle>>,
    /// The runtimes, if connections begin on the control threads.
    pub(super) runtimes: Option<Runtimes>,
}

/// The other end of a connection, as budgets and as web modules see it.
struct RemoteClient {
    requester: Requester,
    remote: ConnectionInfo,
}

impl Connection {
    /// Serves a connection. `number` is the sequence number that the listener gave it.
    pub(super) async fn serve(self, stream: TcpStream, number: u32, activity: Arc<Activity>) {
        // A reply must not wait for the next one to fill a packet. This fails if the peer is gone.
        if stream.set_nodelay(true).is_err() {
            return;
        }
        let relocation = self.runtimes.clone().map(Relocation::new);
        let stream = MovableStream::new(stream, relocation.clone());
        let streams = StreamExecutor::following(relocation.clone());
        let standby = Arc::clone(&self.front.standby);
        let serving = standby.run(self.serve_tls(stream, streams.clone(), number, activity).boxed(), streams);
        match relocation {
            Some(relocation) => relocation.run(serving).await,
            None => serving.await,
        }
    }

    async fn serve_tls(self, stream: MovableStream, streams: StreamExecutor, number: u32, activity: Arc<Activity>) {
        let peer_address = stream.connect_info().remote_addr();
        let requester = Requester::new(peer_address.map_or(0, |address| network(address.ip())), number);
        let address = peer_address.map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip().to_canonical());
        let client = RemoteClient { requester, remote: ConnectionInfo { address, is_secure: self.tls.is_some() } };
        let Some(acceptor) = &self.tls else {
            return self.serve_http(stream, streams, client, activity, None, ConnectionLifetime::default()).await;
        };
        let handshake = tokio::time::timeout(self.settings.handshake_timeout.get(), acceptor.accept(stream));
        match self.cut.run_until_cancelled(activity.displaced.run_until_cancelled(handshake)).await.flatten() {
            Some(Ok(Ok((stream, accepted, until)))) => {
                self.serve_http(stream, streams, client, activity, accepted, until).await
            }
            Some(Ok(Err(error))) if error.kind() == io::ErrorKind::PermissionDenied => {
                let may_log = self.refusals.lock().may_log();
                let peer = peer_address.map(tracing::field::display);
                if may_log {
                    tracing::warn!(peer, %error, "refused a connection");
                }
            }
            Some(Ok(Err(error))) => tracing::debug!(%error, "a TLS handshake failed"),
            Some(Err(_)) => tracing::debug!("a TLS handshake took too long"),
            None => {}
        }
    }

    async fn serve_http<S>(
        self,
        stream: S,
        streams: StreamExecutor,
        RemoteClient { requester, remote }: RemoteClient,
        activity: Arc<Activity>,
        accepted: Option<RemoteEnd>,
        until: ConnectionLifetime,
    ) where
        S: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
    {
        let lifetime = accepted.is_some().then(|| Arc::new(until.clone()));
        let mut lifecycle = Lifecycle::new(&self, Arc::clone(&activity), until);
        let turn = streams.turn().clone();
        let service = ConnectionService {
            front: self.front.clone(),
            info: stream.connect_info(),
            accepted,
            ending: lifecycle.ending.clone(),
            visitor: Visitor { peer: Peer { cut: lifecycle.calls.clone(), requester }, remote, activity, lifetime },
            streams: streams.clone(),
        };
        let idle = lifecycle.calls.holders();
        let stream = WatchedStream::new(stream, &self.settings, self.moved, lifecycle.spoke.clone());
        let head_timer = HeadTimer { has_read: stream.has_read(), head_timeout: self.settings.preface_timeout.get() };
        let stream = TokioIo::new(CoalescedWrites::new(stream, Some(turn)));
        let http = http(&self.settings, &self.front, streams.clone(), head_timer);
        let mut connection = ConnectionTask::new(http.serve_connection_with_upgrades(stream, service), streams);
        loop {
            // The set polls its future only when that was woken, and not with each request.
            let mut steps = FuturesUnordered::from_iter([lifecycle.next(idle)]);
            let step = tokio::select! {
                biased; // what has come is read first
                ended = &mut connection => {
                    if let Err(error) = ended {
                        tracing::debug!(%error, "a connection ended with an error");
                    }
                    return;
                }
                step = steps.next() => step,
            };
            match (step, connection.connection()) {
                (Some(Step::Shutdown), Some(connection)) => connection.graceful_shutdown(),
                (Some(Step::Shutdown), None) => {}
                (Some(Step::Close) | None, _) => return,
            }
        }
    }
}
