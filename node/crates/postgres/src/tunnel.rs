//! Carries the connections of the application's pool, to do what sqlx cannot.
//!
//! ```text
//! sqlx ─▶ a Unix socket that only this process can use ─▶ TLS with the store's settings ─▶ the primary
//! ```
//!
//! - sqlx has no channel binding, and trusts the system's roots in addition to `sslrootcert`.
//! - sqlx 0.9 cannot cancel a query. The tunnel does so when a connection is closed in the middle of one.
//! - sqlx 0.9 loses track of a `COPY` that is dropped. The tunnel knows when the pool has to check for that.

mod dead_end;
mod exchange;
mod relay;
mod reservation;

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join;
use outpost_core::machine::net::{UnixListener, UnixStream};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink},
    runtime::Handle,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::task::{AbortOnDropHandle, task_tracker::TaskTrackerToken};

use self::relay::{Relay, Traffic};
pub use self::{
    dead_end::DEAD_END_PORT,
    exchange::{COMMIT_PREFIX, COPY_CHECK},
};
use crate::server::{PgAddress, PgConnectError, PgServer, ServerStream, TrustedCertificate};

/// Delay after a failure to accept a connection, such as for lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);
const CANCEL_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long a session has to end after its query has been abandoned.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);
/// How much a client can still write after its session has ended, so that it gets to read the server's last error.
const MAX_DISCARDED_SIZE: u64 = 1 << 20;

#[derive(Debug)]
pub(crate) struct Tunnel {
    dir: PathBuf,
    /// The port in the name of the socket, which is that of the first primary.
    port: u16,
    destination: Arc<Destination>,
    _task: AbortOnDropHandle<((), ())>,
}

#[derive(Debug)]
struct Destination {
    server: PgServer,
    address: Mutex<PgAddress>,
    trusted: TrustedCertificate,
    timeout: Duration,
    traffic: Traffic,
}

impl Tunnel {
    pub(crate) fn open(server: PgServer, address: PgAddress, timeout: Duration) -> io::Result<Self> {
        let (PgAddress::Tcp { port, .. } | PgAddress::Unix { port, .. }) = address;
        let name = format!("outpost-tunnel-{:016x}", rand::random::<u64>());
        // An abstract socket needs no writable directory, which a container may not have.
        let dir = if cfg!(target_os = "linux") {
            PathBuf::from(format!("\0{name}"))
        } else {
            let dir = Path::new("/tmp").join(name);
            fs::create_dir(&dir)?;
            dir
        };
        let bind = |port| UnixListener::bind(dir.join(format!(".s.PGSQL.{port}")));
        let listener = bind(port)?;
        let dead_end = bind(DEAD_END_PORT)?;
        let trusted = TrustedCertificate::default();
        let traffic = Traffic::default();
        let destination = Arc::new(Destination { server, address: Mutex::new(address), trusted, timeout, traffic });
        let relayed = Arc::clone(&destination);
        let relays = serve(listener, move |client| Arc::clone(&relayed).relay(client));
        let task = Handle::current().spawn(join(relays, serve(dead_end, dead_end::serve)));
        Ok(Self { dir, port, destination, _task: AbortOnDropHandle::new(task) })
    }

    /// Sends new connections to `address`, and returns the directory and the port of the socket.
    pub(crate) fn lead_to(&self, address: &PgAddress) -> (&Path, u16) {
        self.destination.address.lock().clone_from(address);
        (&self.dir, self.port)
    }

    /// Returns `true` if some connection has begun a `COPY` since its last [`COPY_CHECK`].
    pub(crate) fn needs_copy_check(&self) -> bool {
        !self.destination.traffic.copies.is_empty()
    }

    /// Counts as a running query until the result is dropped.
    pub(crate) fn track_query(&self) -> TaskTrackerToken {
        self.destination.traffic.queries.token()
    }

    /// Waits until no query is running.
    pub(crate) async fn until_idle(&self) {
        self.destination.traffic.queries.close();
        self.destination.traffic.queries.wait().await;
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        if self.dir.is_absolute() {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}

async fn serve<F>(listener: UnixListener, handle: impl Fn(UnixStream) -> F)
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            // Any other process could log in with our client certificate.
            Ok((client, _)) if is_this_process(&client) => drop(connections.spawn(handle(client))),
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection of the pool");
                sleep(ACCEPT_DELAY).await;
            }
        }
        // The client has learned of any error, since its connection is closed.
        while connections.try_join_next().is_some() {}
    }
}

impl Destination {
    async fn relay(self: Arc<Self>, mut client: UnixStream) -> io::Result<()> {
        let address = self.address.lock().clone();
        let mut server = match self.limit(self.connect(&address)).await {
            Ok(server) => server,
            Err(error) => {
                client.write_all(&error_response(&error)).await?;
                return close(client).await;
            }
        };
        let relay = Relay::new(&self.traffic);
        let result = relay.run(&mut client, &mut server).await;
        let ((), closed) = join(self.end_session(relay, &address, server), close(client)).await;
        result.and(closed)
    }

    /// Cancels the session's query, if it has one, and closes it.
    async fn end_session(&self, relay: Relay<'_>, address: &PgAddress, mut server: ServerStream) {
        let Some(request) = relay.cancel_request() else {
            let _ = timeout(self.timeout, relay.terminate(&mut server)).await;
            return;
        };
        let cancel = async {
            // A pooler ignores the cancel request of a client that has left, so that comes first.
            self.cancel(address, &request).await;
            let _ = timeout(CANCEL_RETRY_DELAY, relay.terminate(&mut server)).await;
            // The server ignores a request that arrives between two statements.
            while timeout(CANCEL_RETRY_DELAY, copy(&mut server, &mut sink())).await.is_err() {
                self.cancel(address, &request).await;
            }
        };
        if timeout(CANCEL_TIMEOUT, cancel).await.is_err() {
            // If the network is down, the query must not reach the server once it is back.
            server.reset();
            self.cancel(address, &request).await;
        }
    }

    async fn connect(&self, address: &PgAddress) -> Result<ServerStream, PgConnectError> {
        self.server.open_stream(address, &self.trusted).await
    }

    async fn cancel(&self, address: &PgAddress, request: &[u8]) {
        if let Err(error) = self.limit(self.send_cancel_request(address, request)).await {
            tracing::warn!(%error, "failed to cancel an abandoned query");
        }
    }

    async fn send_cancel_request(&self, address: &PgAddress, request: &[u8]) -> Result<(), PgConnectError> {
        let mut server = self.connect(address).await?;
        server.write_all(request).await?;
        server.flush().await?;
        // The server responds by closing the connection, with or without ending TLS first.
        let _ = server.read_u8().await;
        Ok(())
    }

    async fn limit<T>(&self, work: impl Future<Output = Result<T, PgConnectError>>) -> Result<T, PgConnectError> {
        timeout(self.timeout, work).await.map_err(|_| PgConnectError::TimedOut(self.timeout))?
    }
}

/// Ends the input of a client, but lets it write for a while, as TCP would.
async fn close(mut client: UnixStream) -> io::Result<()> {
    client.shutdown().await?;
    copy(&mut client.take(MAX_DISCARDED_SIZE), &mut sink()).await.map(drop)
}

fn is_this_process(client: &UnixStream) -> bool {
    client.peer_cred().is_ok_and(|peer| peer.pid() == Some(std::process::id().cast_signed()))
}

/// Encodes the message with which a server refuses a connection.
fn error_response(error: &PgConnectError) -> Vec<u8> {
    // sqlx's pool and its listener wait for a server that says `cannot_connect_now`. A certificate will stay invalid.
    let is_temporary = match error {
        PgConnectError::Io(error) => !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::Other),
        _ => matches!(error, PgConnectError::TimedOut(_)),
    };
    let code = if is_temporary { "57P03" } else { "08001" };
    let fields = format!("SFATAL\0VFATAL\0C{code}\0M{error}\0\0");
    [&b"E"[..], &(fields.len() as u32 + 4).to_be_bytes(), fields.as_bytes()].concat()
}

#[cfg(all(test, not(outpost_simulation)))]
mod tests {
    use outpost_core::{
        config::{Secret, StoreSettings},
        machine::net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn session_is_reset_if_its_query_cannot_be_cancelled() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let local = listener.local_addr().unwrap();
        let address = PgAddress::Tcp { name: "localhost".to_owned(), ip: local.ip(), port: local.port() };
        let settings = StoreSettings { url: Secret::new("postgres://localhost?sslmode=disable"), ..Default::default() };
        let server = PgServer::new(&settings, &Default::default()).unwrap();
        let tunnel = Tunnel::open(server, address, Duration::from_secs(1)).unwrap();
        let mut client = UnixStream::connect(tunnel.dir.join(format!(".s.PGSQL.{}", tunnel.port))).await.unwrap();
        client.write_all(b"\0\0\0\x09\0\x03\0\0\0").await.unwrap();
        let (mut session, _) = listener.accept().await.unwrap();
        drop(listener);
        session.read_exact(&mut [0; 9]).await.unwrap();
        // In a transaction, the tunnel has no requests of its own.
        session.write_all(b"K\0\0\0\x0c12345678Z\0\0\0\x05T").await.unwrap();
        client.read_exact(&mut [0; 19]).await.unwrap();
        client.write_all(b"Q\0\0\0\x0bDELETE\0").await.unwrap();
        session.read_exact(&mut [0; 12]).await.unwrap();

        drop(client);
        tunnel.until_idle().await;
        // After a normal close, the first write would succeed.
        session.write_all(b"Z").await.unwrap_err();
    }
}
