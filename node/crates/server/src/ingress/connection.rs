//! Per-connection handling: the TLS handshake, HTTP serving and shutdown.
//!
//! Access rules based on the client's address belong here, because the address is known before the TLS handshake. Rules
//! based on the client's identity are in `security::caller_policy`.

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
use outpost_call::{
    context::requester::Requester,
    executor::{CoalescedWrites, ConnectionTask, MovableStream, Relocation, StreamExecutor},
    link::{CONNECTION_WINDOW, MAX_FRAME_SIZE, MAX_HEADERS, MAX_RESET_STREAMS, STREAM_WINDOW},
    routing::activity::ConnectionActivity,
    web::ConnectionInfo,
};
use outpost_core::{
    config::IngressSettings,
    machine::{Runtimes, TcpStream, net},
    util::LogThrottle,
};
use outpost_security::{Acceptor, ConnectionLifetime, RemoteEnd};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::transport::server::Connected;

use super::{
    calls::{CallPeer, CallerKind, network},
    detached_stream::{BodyHandoff, BodySender, DetachableSocket},
    frontend::{ConnectionService, Frontend},
    head_timer::HeadTimer,
    idle_stream::WatchedStream,
    web::WebClient,
};
use lifecycle::{ConnectionLifecycle, LifecycleAction};

/// Request headers up to this size are parsed even if they exceed the configured limit.
///
/// Oversized headers have to be read before the request can be rejected with a proper gRPC status.
const MAX_READ_HEADERS: u32 = 256 << 10;
/// HTTP/2 flow control window for a single client stream.
///
/// If a module stops reading from a stream, the unread data still takes up part of the connection window. Since a proxy
/// multiplexes many clients over one connection, the connection window must be much larger than the stream window.
const CLIENT_STREAM_WINDOW: u32 = 256 << 10;
const CLIENT_CONNECTION_WINDOW: u32 = 4 << 20;

fn http(
    settings: &IngressSettings,
    frontend: &Frontend,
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
    if frontend.has_web_routes() {
        // Extended CONNECT (RFC 8441) is needed for WebSockets over HTTP/2.
        http.http2().enable_connect_protocol();
    }
    if frontend.callers() == CallerKind::Nodes {
        // A burst of stream resets from a client indicates an attack, but it is normal from a peer node, where many
        // clients can cancel at once. Closing the connection would fail everyone else's calls. We also lift the stream
        // limit so that calls never queue behind each other, since the peer already limits its own clients.
        http.http2()
            .max_pending_accept_reset_streams(MAX_RESET_STREAMS)
            .max_local_error_reset_streams(None)
            .max_concurrent_streams(None)
            .max_header_list_size(MAX_HEADERS)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(MAX_FRAME_SIZE);
    }
    http.http1().timer(head_timer).header_read_timeout(settings.idle_timeout.get()).max_buf_size(header_list as usize);
    http
}

/// Configuration and state that is shared by all connections of a listener.
pub(super) struct ConnectionContext {
    pub(super) settings: IngressSettings,
    pub(super) tls: Option<Acceptor>,
    pub(super) frontend: Arc<Frontend>,
    /// Number of socket reads and writes across all connections.
    pub(super) io_count: Arc<AtomicUsize>,
    /// Cancelled once the listening socket is closed. Clients are not asked to disconnect until then. Otherwise, they
    /// could reconnect just before the socket closes and have the new connection reset.
    pub(super) port_closed: CancellationToken,
    pub(super) abort: CancellationToken,
    /// Cancelled to abort response streams that are proxied from other nodes.
    pub(super) abort_proxied: CancellationToken,
    pub(super) long_lived: TaskTracker,
    pub(super) refusals: Mutex<LogThrottle>,
    /// The node's runtimes. Only set if connections start out on the control threads.
    pub(super) runtimes: Option<Runtimes>,
}

/// Information about a connected client: its fair queuing key and the connection details exposed to web modules.
struct RemoteClient {
    requester: Requester,
    remote: ConnectionInfo,
}

impl ConnectionContext {
    /// Serves a connection until it closes. `number` is its sequence number on this listener.
    pub(super) async fn serve(self: Arc<Self>, stream: TcpStream, number: u32, activity: Arc<ConnectionActivity>) {
        // Disable Nagle's algorithm so that responses are not delayed. This only fails if the peer has already
        // disconnected.
        if stream.set_nodelay(true).is_err() {
            return;
        }
        net::limit_unsent_data(&stream);
        let relocation = self.runtimes.clone().map(Relocation::new);
        let stream = MovableStream::new(stream, relocation.clone());
        let streams = StreamExecutor::following(relocation.clone());
        let standby = Arc::clone(&self.frontend.standby);
        let serving = standby.run(self.serve_stages(stream, streams.clone(), number, activity).boxed(), streams);
        match relocation {
            Some(relocation) => relocation.run(serving).await,
            None => serving.await,
        }
    }

    /// Serves requests, and then the detached response if there is one.
    async fn serve_stages(
        self: Arc<Self>,
        stream: MovableStream,
        streams: StreamExecutor,
        number: u32,
        activity: Arc<ConnectionActivity>,
    ) {
        // Box the first stage, so that its memory is released before the second one begins.
        let serving = self.serve_tls(stream, streams, number, activity).boxed();
        let Some((mut sender, mut lifecycle)) = serving.await else { return };
        // The response head has been sent, so an abort doesn't have to wait for the call to send an error status.
        let idle = usize::MAX;
        loop {
            let step = tokio::select! {
                biased;
                sent = &mut sender => {
                    if let Err(error) = sent {
                        tracing::debug!(%error, "event stream closed with error");
                    }
                    return;
                }
                step = lifecycle.next(idle) => step,
            };
            // A graceful shutdown needs no action, since the connection closes when the response ends.
            if matches!(step, LifecycleAction::Close) {
                return;
            }
        }
    }

    async fn serve_tls(
        &self,
        stream: MovableStream,
        streams: StreamExecutor,
        number: u32,
        activity: Arc<ConnectionActivity>,
    ) -> Option<(BodySender, ConnectionLifecycle)> {
        let peer_address = stream.connect_info().remote_addr();
        let requester = Requester::new(peer_address.map_or(0, |address| network(address.ip())), number);
        let address = peer_address.map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip());
        let client = RemoteClient { requester, remote: ConnectionInfo::new(address, self.tls.is_some()) };
        let Some(acceptor) = &self.tls else {
            return self.serve_http(stream, streams, client, activity, None, ConnectionLifetime::default()).await;
        };
        let handshake = tokio::time::timeout(self.settings.handshake_timeout.get(), acceptor.accept(stream));
        // A pending handshake is also abandoned on shutdown or eviction, so that a silent client can't hold on to its
        // slot.
        match self.abort.run_until_cancelled(activity.displaced.run_until_cancelled(handshake)).await.flatten() {
            Some(Ok(Ok((stream, accepted, until)))) => {
                return self.serve_http(stream, streams, client, activity, accepted, until).await;
            }
            Some(Ok(Err(error))) if error.kind() == io::ErrorKind::PermissionDenied => {
                let may_log = self.refusals.lock().may_log();
                let peer = peer_address.map(tracing::field::display);
                if may_log {
                    tracing::warn!(peer, %error, "rejected TLS connection");
                }
            }
            Some(Ok(Err(error))) => tracing::debug!(%error, "TLS handshake failed"),
            Some(Err(_)) => tracing::debug!("TLS handshake timed out"),
            None => {}
        }
        None
    }

    /// Serves requests until the connection closes, or until a response is [detached](crate::ingress::detached_stream) from it.
    async fn serve_http<S>(
        &self,
        stream: S,
        streams: StreamExecutor,
        RemoteClient { requester, remote }: RemoteClient,
        activity: Arc<ConnectionActivity>,
        accepted: Option<RemoteEnd>,
        until: ConnectionLifetime,
    ) -> Option<(BodySender, ConnectionLifecycle)>
    where
        S: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
    {
        let lifetime = accepted.is_some().then(|| Arc::new(until.clone()));
        let mut lifecycle = ConnectionLifecycle::new(self, Arc::clone(&activity), until);
        let turn = streams.turn().clone();
        let handoff = BodyHandoff::default();
        let service = ConnectionService {
            frontend: Arc::clone(&self.frontend),
            info: stream.connect_info(),
            accepted: accepted.map(Into::into),
            ending: lifecycle.ending.clone(),
            web_client: WebClient {
                peer: CallPeer { canceller: lifecycle.calls.clone(), requester },
                remote,
                activity,
                lifetime,
            },
            streams: streams.clone(),
            handoff: handoff.clone(),
        };
        // No calls have started yet, so this is the baseline against which in-flight calls are detected.
        let idle = lifecycle.calls.ref_count();
        let io_count = Arc::clone(&self.io_count);
        let stream = WatchedStream::new(stream, &self.settings, io_count, lifecycle.preface_received.clone());
        let head_timer = HeadTimer { has_read: stream.has_read(), head_timeout: self.settings.preface_timeout.get() };
        let (stream, detached) = DetachableSocket::new(CoalescedWrites::new(stream, Some(turn)), handoff);
        let mut detached = detached.fuse();
        let stream = TokioIo::new(stream);
        let http = http(&self.settings, &self.frontend, streams.clone(), head_timer);
        let mut connection = ConnectionTask::new(http.serve_connection_with_upgrades(stream, service), streams);
        loop {
            // `FuturesUnordered` only polls the lifecycle future when it has been woken, rather than on every request.
            let mut steps = FuturesUnordered::from_iter([lifecycle.next(idle)]);
            let step = tokio::select! {
                biased; // Process incoming data first.
                ended = &mut connection => {
                    if let Err(error) = ended {
                        tracing::debug!(%error, "connection closed with error");
                    }
                    return None;
                }
                Ok(sender) = &mut detached => {
                    drop(steps);
                    return Some((sender, lifecycle));
                }
                step = steps.next() => step,
            };
            match (step, connection.connection()) {
                (Some(LifecycleAction::Shutdown), Some(connection)) => connection.graceful_shutdown(),
                (Some(LifecycleAction::Shutdown), None) => {}
                (Some(LifecycleAction::Close) | None, _) => return None,
            }
        }
    }
}
