//! A closed-loop load generator that sends JSON over persistent HTTP/1.1 connections.

use std::{
    io,
    net::SocketAddr,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use outpost_tests::measure::quantile;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::deployment::TIMEOUT;

/// Initial balance of every wallet, which is large enough that transfers never run out of funds.
const INITIAL_CENTS: u32 = 1_000_000_000;

/// The calls to make, along with the keys of the wallets to use.
#[derive(Clone)]
pub(crate) enum Workload {
    /// Deposits to random wallets.
    Deposits(Range<usize>),
    /// Deposits to random wallets, each with a unique `Idempotency-Key` header.
    IdempotentDeposits(Range<usize>),
    /// One deposit to each wallet. The remaining keys are shared between the callers.
    FirstDeposits(Arc<Mutex<Range<usize>>>),
    /// Transfers between random wallets.
    Transfers(Range<usize>),
}

impl Workload {
    pub(crate) fn first_deposits(keys: Range<usize>) -> Self {
        Self::FirstDeposits(Arc::new(Mutex::new(keys)))
    }

    /// Makes the next call, or returns `false` if the workload is exhausted.
    async fn call(&self, connection: &mut Connection) -> io::Result<bool> {
        match self {
            Self::Deposits(keys) => {
                connection.post("Deposit", "", &deposit(&random_key(keys), 1)).await?;
            }
            Self::IdempotentDeposits(keys) => {
                let header = format!("idempotency-key: {:032x}\r\n", rand::random::<u128>());
                connection.post("Deposit", &header, &deposit(&random_key(keys), 1)).await?;
            }
            Self::FirstDeposits(keys) => {
                let Some(key) = keys.lock().expect("the lock is never poisoned").next() else { return Ok(false) };
                let response = connection.post("Deposit", "", &deposit(&key.to_string(), 1)).await?;
                let balance = (INITIAL_CENTS + 1).to_string();
                assert!(response.contains(&balance), "expected the stored balance to be loaded, got {response}");
            }
            Self::Transfers(keys) => {
                let body = format!(r#"{{"owner":"{}","to":"{}","cents":1}}"#, random_key(keys), random_key(keys));
                connection.post("Transfer", "", &body).await?;
            }
        }
        Ok(true)
    }
}

fn random_key(keys: &Range<usize>) -> String {
    rand::random_range(keys.clone()).to_string()
}

fn deposit(owner: &str, cents: u32) -> String {
    format!(r#"{{"owner":"{owner}","cents":{cents}}}"#)
}

/// Deposits the initial balance into a new wallet.
pub(crate) async fn create_wallet(server: SocketAddr, owner: &str) {
    Connection::open(server).await.post("Deposit", "", &deposit(owner, INITIAL_CENTS)).await.expect("call failed");
}

/// The results of running a workload.
pub(crate) struct Stats {
    pub(crate) calls: usize,
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
}

/// Runs a workload with one connection per caller, until `time` has elapsed or the workload is exhausted.
pub(crate) async fn run(server: SocketAddr, workload: Workload, callers: usize, time: Duration) -> Stats {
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
async fn call_until(mut connection: Connection, workload: Workload, deadline: Instant) -> io::Result<Vec<f64>> {
    let mut latencies = Vec::new();
    loop {
        let started_at = Instant::now();
        if started_at >= deadline || !workload.call(&mut connection).await? {
            return Ok(latencies);
        }
        latencies.push(started_at.elapsed().as_secs_f64() * 1000.0);
    }
}

struct Connection {
    stream: BufReader<TcpStream>,
    head: String,
    body: Vec<u8>,
}

impl Connection {
    async fn open(server: SocketAddr) -> Self {
        let stream = TcpStream::connect(server).await.expect("failed to connect");
        stream.set_nodelay(true).expect("failed to set `TCP_NODELAY`");
        Self { stream: BufReader::new(stream), head: String::new(), body: Vec::new() }
    }

    /// Calls a method of the wallet service and returns the response body. Each line in `headers` must end with CRLF.
    async fn post(&mut self, method: &str, headers: &str, body: &str) -> io::Result<&str> {
        let request = format!(
            "POST /wallets.v1.Wallet/{method} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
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
        let response = str::from_utf8(&self.body).expect("response is not valid UTF-8");
        if !self.head.starts_with("HTTP/1.1 200") {
            return Err(io::Error::other(format!("unexpected response to `{method}`: {}{response}", self.head)));
        }
        Ok(response)
    }
}
