//! Carries the connections of the application's pool, to do what sqlx cannot.
//!
//! ```text
//! sqlx ─▶ a Unix socket that only this process can use ─▶ TLS with the store's settings ─▶ the primary
//! ```
//!
//! - sqlx has no channel binding, and trusts the system's roots in addition to `sslrootcert`.
//! - sqlx 0.9 cannot cancel a query. The tunnel does so when a connection is closed in the middle of one.
//! - sqlx 0.9 loses track of a `COPY` that is dropped. The tunnel knows when the pool has to check for that.

mod exchange;
mod relay;
mod reservation;

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use outpost_core::machine::net::{UnixListener, UnixStream};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink},
    runtime::Handle,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

pub use self::exchange::COPY_CHECK;
use self::relay::{BUFFER_SIZE, Relay, Traffic};
use crate::server::{PgAddress, PgConnectError, PgServer, ServerStream, TrustedCertificate};

/// Delay after a failure to accept a connection, such as for lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);
const CANCEL_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_CANCEL_RETRIES: u32 = 3;

#[derive(Debug)]
pub(crate) struct Tunnel {
    dir: PathBuf,
    /// The port in the name of the socket, which is that of the first primary.
    port: u16,
    destination: Arc<Destination>,
    _task: AbortOnDropHandle<()>,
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
        let listener = UnixListener::bind(dir.join(format!(".s.PGSQL.{port}")))?;
        let trusted = TrustedCertificate::default();
        let traffic = Traffic::default();
        let destination = Arc::new(Destination { server, address: Mutex::new(address), trusted, timeout, traffic });
        let task = Handle::current().spawn(Arc::clone(&destination).serve(listener));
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

impl Destination {
    async fn serve(self: Arc<Self>, listener: UnixListener) {
        let mut connections = JoinSet::new();
        loop {
            match listener.accept().await {
                // Any other process could log in with our client certificate.
                Ok((client, _)) if is_this_process(&client) => drop(connections.spawn(Arc::clone(&self).relay(client))),
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection of the pool");
                    sleep(ACCEPT_DELAY).await;
                }
            }
            while connections.try_join_next().is_some() {}
        }
    }

    /// The client learns of any error, since its connection is closed.
    async fn relay(self: Arc<Self>, mut client: UnixStream) -> io::Result<()> {
        let address = self.address.lock().clone();
        let mut server = match self.limit(self.connect(&address)).await {
            Ok(server) => server,
            Err(error) => {
                // Closing a socket with unread data would reset it.
                let _startup_message = client.read(&mut vec![0; BUFFER_SIZE]).await?;
                return client.write_all(&error_response(&error)).await;
            }
        };
        let relay = Relay::new(&self.traffic);
        let result = relay.run(client, &mut server).await;
        let request = relay.cancel_request();
        // A pooler ignores the cancel request of a client that has left, so that comes first.
        if let Some(request) = &request {
            self.cancel(&address, request).await;
        }
        let _ = timeout(self.timeout, relay.terminate(&mut server)).await;
        if let Some(request) = &request {
            self.repeat_cancel(&address, request, &mut server).await;
        }
        result
    }

    /// Repeats a request a few times while the session is open, because the server ignores one that arrives between two
    /// statements. A pooler ends the session at once, and closes its own connection to the server.
    async fn repeat_cancel(&self, address: &PgAddress, request: &[u8], session: &mut ServerStream) {
        for _ in 0..MAX_CANCEL_RETRIES {
            if timeout(CANCEL_RETRY_DELAY, copy(session, &mut sink())).await.is_ok() {
                return;
            }
            self.cancel(address, request).await;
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

fn is_this_process(client: &UnixStream) -> bool {
    client.peer_cred().is_ok_and(|peer| peer.pid() == Some(std::process::id().cast_signed()))
}

/// Encodes the message with which a server refuses a connection.
fn error_response(error: &PgConnectError) -> Vec<u8> {
    // sqlx's pool waits for a server that is restarting, which refuses connections and then says `cannot_connect_now`.
    let is_restarting = matches!(error, PgConnectError::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused);
    let code = if is_restarting { "57P03" } else { "08001" };
    let fields = format!("SFATAL\0VFATAL\0C{code}\0M{error}\0\0");
    [&b"E"[..], &(fields.len() as u32 + 4).to_be_bytes(), fields.as_bytes()].concat()
}
