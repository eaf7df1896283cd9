//! A closed-loop load generator that sends JSON over persistent HTTP/1.1 connections.

use std::{io, net::SocketAddr, time::Duration};

use outpost_tests::measure::quantile;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    task::JoinSet,
    time::{Instant, timeout},
};

/// Time limit for steps that only take this long if something is broken.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The source of the calls that are made on one connection.
pub(crate) trait Caller: Clone + Send + 'static {
    /// Makes the next call, or returns `false` if the workload is exhausted.
    fn call(&mut self, connection: &mut Connection) -> impl Future<Output = io::Result<bool>> + Send;
}

/// The results of running a workload.
pub(crate) struct Stats {
    pub(crate) calls: usize,
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
}

/// Runs a workload with one connection per caller, until `time` has elapsed or the workload is exhausted.
pub(crate) async fn run(server: SocketAddr, workload: impl Caller, callers: usize, time: Duration) -> Stats {
    let mut connections = Vec::new();
    for _ in 0..callers {
        connections.push(Connection::open(server).await);
    }
    let started_at = Instant::now();
    let mut tasks = JoinSet::new();
    for connection in connections {
        tasks.spawn(call_until(connection, workload.clone(), started_at + time));
    }
    let mut latencies = Vec::new();
    while let Some(result) = timeout(time + TIMEOUT, tasks.join_next()).await.expect("timed out waiting for a response")
    {
        latencies.extend(result.expect("caller panicked").expect("call failed"));
    }
    Stats {
        calls: latencies.len(),
        per_second: latencies.len() as f64 / started_at.elapsed().as_secs_f64(),
        p50_ms: quantile(latencies.iter().copied(), 0.5),
        p99_ms: quantile(latencies, 0.99),
    }
}

/// Makes sequential calls and returns their latencies in milliseconds.
async fn call_until(mut connection: Connection, mut workload: impl Caller, deadline: Instant) -> io::Result<Vec<f64>> {
    let mut latencies = Vec::new();
    loop {
        let started_at = Instant::now();
        if started_at >= deadline || !workload.call(&mut connection).await? {
            return Ok(latencies);
        }
        latencies.push(started_at.elapsed().as_secs_f64() * 1000.0);
    }
}

pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    head: String,
    body: Vec<u8>,
}

impl Connection {
    pub(crate) async fn open(server: SocketAddr) -> Self {
        let stream = TcpStream::connect(server).await.expect("failed to connect");
        stream.set_nodelay(true).expect("failed to set `TCP_NODELAY`");
        Self { stream: BufReader::new(stream), head: String::new(), body: Vec::new() }
    }

    /// Sends a request that is expected to succeed, and returns the response body.
    pub(crate) async fn post(&mut self, path: &str, headers: &str, body: &str) -> io::Result<&str> {
        match self.send(path, headers, body).await? {
            (200, response) => Ok(response),
            (status, response) => Err(io::Error::other(format!("`{path}` failed with status {status}: {response}"))),
        }
    }

    /// Sends a request and returns the status code and the response body. Each line in `headers` must end with CRLF.
    pub(crate) async fn send(&mut self, path: &str, headers: &str, body: &str) -> io::Result<(u16, &str)> {
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             content-length: {}\r\n{headers}\r\n{body}",
            body.len()
        );
        self.stream.write_all(request.as_bytes()).await?;
        self.head.clear();
        while !self.head.ends_with("\r\n\r\n") {
            if self.stream.read_line(&mut self.head).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let length = self.head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        self.body.resize(length.expect("missing `content-length` header"), 0);
        self.stream.read_exact(&mut self.body).await?;
        let status = self.head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("invalid status line");
        Ok((status, str::from_utf8(&self.body).expect("response is not valid UTF-8")))
    }
}
