//! Copies the bytes of one connection in both directions, until either side closes it.

use std::{io, sync::OnceLock, time::Duration};

use futures_util::FutureExt as _;
use outpost_core::machine::net::UnixStream;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, Interest, split},
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::{
    exchange::{Exchange, PING, TERMINATE, may_start_copy},
    reservation::Reservations,
};

const BUFFER_SIZE: usize = 32 << 10;
/// How long a response shows that the server is alive. sqlx pings after every query, and the round trips that this saves
/// make up for the cost of the tunnel.
const ALIVE_FOR: Duration = Duration::from_millis(100);
/// Interval at which a relay that is waiting for the server checks whether its client is still there.
const CLIENT_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// What the relays of a tunnel have in common.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// Counts the connections whose query has neither ended nor been cancelled.
    pub(super) queries: TaskTracker,
    /// Counts the connections that have not been checked since their `COPY`.
    pub(super) copies: TaskTracker,
    supports_flush: OnceLock<bool>,
}

pub(super) struct Relay<'a> {
    state: Mutex<RelayState>,
    reservations: Reservations<'a>,
    traffic: &'a Traffic,
}

struct RelayState {
    exchange: Exchange,
    responded_at: Instant,
    query: Option<TaskTrackerToken>,
    copy: Option<TaskTrackerToken>,
    /// Whether the server has only received whole messages.
    is_between_requests: bool,
}

impl<'a> Relay<'a> {
    pub(super) fn new(traffic: &'a Traffic) -> Self {
        let state = RelayState {
            exchange: Exchange::new(),
            responded_at: Instant::now(),
            query: None,
            copy: None,
            is_between_requests: false,
        };
        Self { state: Mutex::new(state), reservations: Reservations::new(&traffic.supports_flush), traffic }
    }

    /// Returns when either side has finished. The session stays open until [`Self::terminate`].
    pub(super) async fn run(&self, client: &mut UnixStream, server: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = split(server);
        let (ping_responses, receiver) = mpsc::channel(1);
        tokio::select! {
            biased;
            result = self.forward_requests(from_client, to_server, ping_responses) => result,
            result = self.forward_responses(from_server, to_client, receiver) => result,
        }
    }

    /// Returns the message that cancels the connection's query, if it has one.
    pub(super) fn cancel_request(&self) -> Option<Vec<u8>> {
        let state = self.state.lock();
        state.query.as_ref()?;
        state.exchange.cancel_request()
    }

    /// Ends the session. PgBouncer cannot cancel a query that is still waiting for a server, but this makes it drop that.
    pub(super) async fn terminate(&self, server: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        if self.state.lock().is_between_requests {
            server.write_all(TERMINATE).await?;
        }
        server.shutdown().await
    }

    async fn forward_requests(
        &self,
        mut client: impl AsyncRead + AsRef<UnixStream> + Unpin,
        mut server: impl AsyncWrite + Unpin,
        ping_responses: mpsc::Sender<[u8; 6]>,
    ) -> io::Result<()> {
        let mut buffer = Vec::with_capacity(BUFFER_SIZE);
        while client.read_buf(&mut buffer).await? > 0 {
            if buffer == PING
                && let Some(response) = self.ping_response()
            {
                ping_responses.send(response).await.map_err(io::Error::other)?;
            } else {
                tokio::select! {
                    biased;
                    result = self.forward_request(&buffer, client.as_ref(), &mut server) => result?,
                    () = until_closed(client.as_ref()) => break,
                }
            }
            if self.state.lock().exchange.has_left() {
                break;
            }
            buffer.clear();
        }
        Ok(())
    }

    /// Discards `bytes` if the client is leaving, since nobody would wait for the response.
    async fn forward_request(
        &self,
        bytes: &[u8],
        client: &UnixStream,
        server: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        if self.reservations.is_needed(bytes.len()) && self.state.lock().exchange.is_between_transactions() {
            let _copy = may_start_copy(bytes).then(|| self.traffic.copies.token());
            self.reservations.reserve(server).await?;
            if is_closed(client) {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
        }
        if self.record_request(bytes) {
            server.write_all(bytes).await?;
            server.flush().await?;
            let mut state = self.state.lock();
            state.is_between_requests = state.exchange.is_between_requests();
        }
        Ok(())
    }

    fn ping_response(&self) -> Option<[u8; 6]> {
        let state = self.state.lock();
        if state.responded_at.elapsed() < ALIVE_FOR { state.exchange.ping_response() } else { None }
    }

    /// Returns `false` if the client is leaving.
    fn record_request(&self, bytes: &[u8]) -> bool {
        let mut state = self.state.lock();
        state.exchange.record_request(bytes);
        if state.exchange.has_left() {
            return false;
        }
        // The relay can end at any point while these bytes are written.
        state.is_between_requests = false;
        if state.exchange.is_busy() {
            state.query.get_or_insert_with(|| self.traffic.queries.token());
        }
        if state.exchange.needs_copy_check() {
            state.copy.get_or_insert_with(|| self.traffic.copies.token());
        } else {
            state.copy = None;
        }
        true
    }

    async fn forward_responses(
        &self,
        mut server: impl AsyncRead + Unpin,
        mut client: impl AsyncWrite + Unpin,
        mut ping_responses: mpsc::Receiver<[u8; 6]>,
    ) -> io::Result<()> {
        let mut received = Vec::with_capacity(BUFFER_SIZE);
        let mut unsent = Vec::new();
        loop {
            let read = async {
                // A client doesn't read its notifications while it is writing the statement that waits for a reservation.
                if !unsent.is_empty() {
                    self.reservations.until_asking().await;
                }
                server.read_buf(&mut received).await
            };
            tokio::select! {
                // A ping's response belongs before anything that the server has sent since.
                biased;
                Some(response) = ping_responses.recv() => unsent.extend(response),
                size = client.write(&unsent), if !unsent.is_empty() => drop(unsent.drain(..size?)),
                size = read => {
                    if !matches!(size, Ok(1..)) {
                        // This includes an error with which the server has ended a reservation.
                        return client.write_all(&[unsent, received].concat()).await;
                    }
                    if self.reservations.take_responses(&mut received) {
                        self.record_response(&received);
                        unsent.append(&mut received);
                    }
                }
            }
        }
    }

    fn record_response(&self, bytes: &[u8]) {
        let mut state = self.state.lock();
        state.exchange.record_response(bytes);
        state.responded_at = Instant::now();
        if !state.exchange.is_busy() {
            state.query = None;
        }
    }
}

/// Returns `true` if the client has closed the connection, even if some of its bytes have not been read.
fn is_closed(client: &UnixStream) -> bool {
    client.ready(Interest::READABLE).now_or_never().is_some_and(|ready| ready.map_or(true, |it| it.is_read_closed()))
}

/// tokio can only wait for a socket to be readable, which it is all the time if it has unread bytes.
async fn until_closed(client: &UnixStream) {
    while !is_closed(client) {
        sleep(CLIENT_CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::DuplexStream, time::advance};

    use super::*;

    const STARTUP: &[u8] = b"\0\0\0\x09\0\x03\0\0\0";
    const KEY: &[u8] = b"K\0\0\0\x0c12345678";
    const READY: &[u8] = b"Z\0\0\0\x05I";
    const QUERY: &[u8] = b"Q\0\0\0\x0bSELECT\0";

    async fn pass(bytes: &[u8], from: &mut (impl AsyncWrite + Unpin), to: &mut (impl AsyncRead + Unpin)) {
        from.write_all(bytes).await.unwrap();
        let mut received = vec![0; bytes.len()];
        to.read_exact(&mut received).await.unwrap();
        assert_eq!(received, bytes);
    }

    /// Logs in and runs `session`. Returns what the server receives afterwards, and whether a query needs cancelling.
    async fn relay(session: impl AsyncFnOnce(&mut UnixStream, &mut DuplexStream)) -> (Vec<u8>, bool) {
        let (mut client, mut near) = UnixStream::pair().unwrap();
        let (mut server, mut far) = tokio::io::duplex(BUFFER_SIZE);
        let traffic = Traffic { supports_flush: true.into(), ..Traffic::default() };
        let relay = Relay::new(&traffic);
        let drive = async {
            pass(STARTUP, &mut client, &mut server).await;
            pass(&[KEY, READY].concat(), &mut server, &mut client).await;
            session(&mut client, &mut server).await;
            client.shutdown().await.unwrap();
        };
        tokio::join!(relay.run(&mut near, &mut far), drive).0.unwrap();
        relay.terminate(&mut far).await.unwrap();
        let mut rest = Vec::new();
        server.read_to_end(&mut rest).await.unwrap();
        (rest, relay.cancel_request().is_some())
    }

    #[tokio::test]
    async fn query_that_comes_with_the_end_of_the_session_is_not_run() {
        let outcome = relay(async |client, _| client.write_all(&[QUERY, TERMINATE].concat()).await.unwrap()).await;
        assert_eq!(outcome, (TERMINATE.to_vec(), false));
    }

    #[tokio::test]
    async fn client_that_leaves_during_a_query_causes_a_cancel_request() {
        for goodbye in [TERMINATE, b""] {
            let outcome = relay(async |client, server| {
                pass(QUERY, client, server).await;
                client.write_all(goodbye).await.unwrap();
            });
            assert_eq!(outcome.await, (TERMINATE.to_vec(), true));
        }
    }

    #[tokio::test]
    async fn nothing_is_appended_to_part_of_a_message() {
        let outcome = relay(async |client, server| pass(&QUERY[..QUERY.len() - 2], client, server).await).await;
        assert_eq!(outcome, (Vec::new(), false));
    }

    #[tokio::test(start_paused = true)]
    async fn ping_only_reaches_a_server_that_has_been_silent() {
        let outcome = relay(async |client, server| {
            client.write_all(PING).await.unwrap();
            let mut response = [0; READY.len()];
            client.read_exact(&mut response).await.unwrap();
            assert_eq!(response, READY);

            advance(ALIVE_FOR).await;
            pass(PING, client, server).await;
            pass(READY, server, client).await;
        });
        assert_eq!(outcome.await, (TERMINATE.to_vec(), false));
    }
}
