//! A TCP proxy that simulates network latency.
//!
//! The proxy uses threads because tokio's timers only have millisecond resolution. The entire round-trip time is added
//! to responses, which looks the same to the client as delaying both directions but needs half as many timers.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
        mpsc::{self, Receiver},
    },
    thread,
    time::Duration,
};

use tokio::time::Instant;

/// Maximum number of chunks in flight on a connection.
const QUEUE_CAPACITY: usize = 1024;

/// A handle to a proxy, which runs until the process exits.
pub(crate) struct DelayProxy {
    pub(crate) port: u16,
    delay_ms: AtomicU64,
    connections: AtomicUsize,
    peak_connections: AtomicUsize,
}

/// Response data that is waiting to be forwarded.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl DelayProxy {
    /// Starts a proxy for a local server, initially without a delay.
    pub(crate) fn start(server_port: u16) -> Arc<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("failed to bind listener");
        let proxy = Arc::new(Self {
            port: listener.local_addr().expect("listener is bound").port(),
            delay_ms: AtomicU64::new(0),
            connections: AtomicUsize::new(0),
            peak_connections: AtomicUsize::new(0),
        });
        let acceptor = Arc::clone(&proxy);
        thread::spawn(move || {
            for client in listener.incoming() {
                let client = client.expect("failed to accept connection");
                let proxy = Arc::clone(&acceptor);
                thread::spawn(move || proxy.serve(&client, server_port));
            }
        });
        proxy
    }

    /// Sets the delay for both new and existing connections.
    pub(crate) fn set_delay(&self, milliseconds: u64) {
        self.delay_ms.store(milliseconds, SeqCst);
    }

    /// Returns the highest number of concurrent connections since the proxy was started.
    pub(crate) fn peak_connections(&self) -> usize {
        self.peak_connections.load(SeqCst)
    }

    fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms.load(SeqCst))
    }

    fn serve(&self, client: &TcpStream, server_port: u16) -> io::Result<()> {
        // Account for the round trip of the TCP handshake.
        thread::sleep(self.delay());
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port))?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        self.peak_connections.fetch_max(self.connections.fetch_add(1, SeqCst) + 1, SeqCst);
        thread::scope(|scope| {
            // I/O errors are expected when a process is killed. Closing the socket reports them to the other side.
            scope.spawn(|| {
                let _ = self.forward_responses(&server, client);
                let _ = client.shutdown(Shutdown::Both);
            });
            let _ = io::copy(&mut { client }, &mut &server);
            let _ = server.shutdown(Shutdown::Both);
            self.connections.fetch_sub(1, SeqCst);
        });
        Ok(())
    }

    /// Timestamps each chunk as soon as it arrives, so that the delays of pipelined responses overlap.
    fn forward_responses(&self, mut server: &TcpStream, mut client: &TcpStream) -> io::Result<()> {
        let queued = &AtomicUsize::new(0);
        thread::scope(|scope| {
            let (sender, receiver) = mpsc::sync_channel(QUEUE_CAPACITY);
            scope.spawn(move || write_when_due(receiver, client, queued));
            let mut buffer = vec![0; 64 << 10];
            loop {
                let length = server.read(&mut buffer)?;
                if length == 0 {
                    return Ok(());
                }
                let delay = self.delay();
                // Bypassing the queue saves a context switch, but must not reorder data.
                if delay.is_zero() && queued.load(SeqCst) == 0 {
                    client.write_all(&buffer[..length])?;
                } else {
                    queued.fetch_add(1, SeqCst);
                    let chunk = Chunk { due: Instant::now() + delay, bytes: buffer[..length].to_vec() };
                    sender.send(chunk).map_err(io::Error::other)?;
                }
            }
        })
    }
}

fn write_when_due(chunks: Receiver<Chunk>, mut client: &TcpStream, queued: &AtomicUsize) -> io::Result<()> {
    for chunk in chunks {
        thread::sleep(chunk.due.saturating_duration_since(Instant::now()));
        client.write_all(&chunk.bytes)?;
        queued.fetch_sub(1, SeqCst);
    }
    Ok(())
}
