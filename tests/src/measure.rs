//! Benchmark support: a minimal echo module, child processes with resource accounting, and plain gRPC clients.

use std::{
    env,
    io::{BufRead as _, BufReader},
    net::SocketAddr,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use outpost::{App, BoxError, Config, Module};
use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tonic::{
    Request, Response, Status,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint},
};

use crate::{
    authority::{Authority, Files},
    v1::{
        Answer, Ask, Deed,
        relay_client::RelayClient,
        relay_server::{Relay, RelayServer},
    },
};

/// A service that returns the payload of each request, unless the request asks it to hang.
#[derive(Debug, Clone, Copy, Default)]
pub struct Echo {
    /// The value of `Answer.number`, which distinguishes instances.
    pub number: i64,
    /// Delay before each response.
    pub delay: Duration,
}

/// The configuration of the module, under `[modules.echo]`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EchoConfig {
    /// Delay before each response, in milliseconds.
    pub delay_ms: u64,
}

#[tonic::async_trait]
impl Relay for Echo {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        if !self.delay.is_zero() {
            // The future is boxed, so that calls without a delay do not carry its size.
            Box::pin(sleep(self.delay)).await;
        }
        if request.get_ref().deed() == Deed::Hang {
            std::future::pending::<()>().await;
        }
        let response = Answer { payload: request.into_inner().payload, number: self.number, ..Answer::default() };
        Ok(Response::new(response))
    }
}

/// Returns an application with a stateless `echo` module, which is exclusive unless the placement overrides it.
#[must_use]
pub fn echo_app(echo: Echo) -> App {
    let new = move |config: Config<EchoConfig>| async move {
        let delay = Duration::from_millis(config.delay_ms);
        Ok::<_, BoxError>(RelayServer::new(Echo { delay, ..echo }))
    };
    App::new("echo", "1").add(Module::new("echo", new).public().stateless())
}

/// Returns a request with a payload of `bytes` bytes.
#[must_use]
pub fn ask(bytes: usize) -> Ask {
    Ask { payload: vec![7; bytes], ..Ask::default() }
}

/// Returns a runtime with a single thread if `threads` is 1, and otherwise with one thread for each core.
///
/// # Panics
/// Panics if the runtime cannot be created.
#[must_use]
pub fn runtime(threads: usize) -> tokio::runtime::Runtime {
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    builder.enable_all().build().expect("failed to build runtime")
}

/// Returns the median, or NaN if there are no values.
#[must_use]
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    quantile(values, 0.5)
}

/// Returns the quantile `part`, or NaN if there are no values.
#[must_use]
pub fn quantile(values: impl IntoIterator<Item = f64>, part: f64) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let at = (values.len() as f64 * part) as usize;
    values.get(at.min(values.len().saturating_sub(1))).copied().unwrap_or(f64::NAN)
}

/// Connects with a plain tonic client.
///
/// # Panics
/// Panics if the connection fails.
pub async fn connect(address: impl std::fmt::Display) -> Channel {
    let endpoint = Endpoint::try_from(format!("http://{address}")).expect("URI should be valid");
    endpoint.tcp_nodelay(true).connect().await.unwrap_or_else(|error| panic!("{address}: {error}"))
}

/// Connects over TLS to a server whose certificate was issued by [`Authority::server_files`].
///
/// # Panics
/// Panics if the connection or certificate verification fails.
pub async fn connect_tls(address: impl std::fmt::Display, authority: &Authority) -> Channel {
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority.pem())).domain_name("localhost");
    let endpoint = Endpoint::try_from(format!("https://{address}")).and_then(|endpoint| endpoint.tls_config(tls));
    let endpoint = endpoint.expect("URI and CA certificate should be valid").tcp_nodelay(true);
    endpoint.connect().await.unwrap_or_else(|error| panic!("{address}: {error}"))
}

/// Throughput and latency results of a load run.
#[derive(Debug, Clone, Copy)]
pub struct LoadStats {
    /// The number of calls.
    pub calls: u32,
    /// Calls per second.
    pub rate: f64,
    /// The median latency, in microseconds.
    pub p50: f64,
    /// The 99th percentile of the latency, in microseconds.
    pub p99: f64,
    /// The 99.9th percentile of the latency, in microseconds.
    pub p999: f64,
}

/// Calls [`Relay`] for the given duration, with `in_flight` concurrent calls spread across `channels`.
///
/// # Panics
/// Panics if a call fails.
pub async fn load(channels: &[Channel], in_flight: usize, bytes: usize, time: Duration) -> LoadStats {
    let channels = channels.to_vec();
    let call = move |which: usize| {
        let mut client = RelayClient::new(channels[which % channels.len()].clone());
        async move {
            client.unary(ask(bytes)).await.expect("request failed");
        }
    };
    drive(in_flight, time, call).await
}

/// Makes sequential calls from each of `in_flight` tasks for the given duration. `make` receives the task index.
///
/// # Panics
/// Panics if a call panics.
pub async fn drive<F>(in_flight: usize, time: Duration, make: impl Fn(usize) -> F + Send + Sync + 'static) -> LoadStats
where
    F: Future<Output = ()> + Send + 'static,
{
    drive_at(f64::INFINITY, in_flight, time, make).await
}

/// Like [`drive`], but limited to `rate` calls per second. Latency of a late call is measured from its scheduled start.
///
/// # Panics
/// Panics if a call panics.
pub async fn drive_at<F>(
    rate: f64,
    in_flight: usize,
    time: Duration,
    make: impl Fn(usize) -> F + Send + Sync + 'static,
) -> LoadStats
where
    F: Future<Output = ()> + Send + 'static,
{
    let make = Arc::new(make);
    let began = Instant::now();
    let calling = |which: usize| {
        let make = Arc::clone(&make);
        async move {
            let mut took = Vec::new();
            for turn in 0.. {
                let due = began + Duration::from_secs_f64((which + turn * in_flight) as f64 / rate);
                let now = Instant::now();
                let mut from = if rate.is_finite() { due } else { now };
                if from - began >= time {
                    break;
                }
                if due > now {
                    sleep_until(due).await;
                    // Measure from here instead of the scheduled time, because the timer only has millisecond
                    // resolution.
                    from = Instant::now();
                }
                make(which).await;
                took.push(from.elapsed().as_secs_f64() * 1e6);
            }
            took
        }
    };
    let calls: JoinSet<Vec<f64>> = (0..in_flight).map(calling).collect();
    let mut took: Vec<f64> = calls.join_all().await.concat();
    took.sort_unstable_by(f64::total_cmp);
    let elapsed = began.elapsed();
    let calls = took.len() as u32;
    let part = |part| quantile(took.iter().copied(), part);
    LoadStats {
        calls,
        rate: f64::from(calls) / elapsed.as_secs_f64(),
        p50: part(0.5),
        p99: part(0.99),
        p999: part(0.999),
    }
}

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// Starts a process.
    ///
    /// # Panics
    /// Panics if the process cannot be spawned.
    #[must_use]
    pub fn start(command: &mut Command) -> Self {
        Self(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }

    /// Re-executes the current binary as a server and returns the addresses it prints on its first line. TLS is enabled
    /// if `files` is set (see [`Files::from_words`]).
    ///
    /// # Panics
    /// Panics if the process cannot be spawned or prints something other than addresses.
    #[must_use]
    pub fn serving(what: &str, files: Option<&Files>) -> (Self, Vec<SocketAddr>) {
        let mut command = Command::new(env::current_exe().expect("failed to locate current executable"));
        command.args(["--serve", what]).args(files.into_iter().flat_map(|files| [&files.certificate, &files.key]));
        let mut process = Self::start(command.stdout(Stdio::piped()));
        let mut line = String::new();
        BufReader::new(process.0.stdout.take().expect("stdout is piped"))
            .read_line(&mut line)
            .expect("failed to read addresses");
        (process, line.split_whitespace().map(|address| address.parse().expect("invalid address")).collect())
    }

    /// Returns the CPU time of the process, like [`cpu_of`].
    #[must_use]
    pub fn cpu(&self) -> Duration {
        cpu_of(self.0.id())
    }

    /// Returns the resident memory of the process, in KiB.
    #[must_use]
    pub fn resident_kib(&self) -> u64 {
        resident_kib_of(self.0.id())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the user and system time of all threads of a process.
///
/// # Panics
/// Panics if the process is not running.
#[must_use]
pub fn cpu_of(pid: u32) -> Duration {
    let stat = proc(pid, "stat");
    let fields: Vec<&str> = stat.rsplit(')').next().expect("name should be valid").split_whitespace().collect();
    let ticks: u64 = fields[11..13].iter().map(|field| field.parse::<u64>().expect("expected a number")).sum();
    Duration::from_millis(ticks * 10) // USER_HZ is 100, regardless of the kernel's tick rate
}

/// Returns the resident memory of a process, in KiB.
///
/// # Panics
/// Panics if the process is not running.
#[must_use]
pub fn resident_kib_of(pid: u32) -> u64 {
    let status = proc(pid, "status");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("missing VmRSS");
    line.split_whitespace().nth(1).expect("expected a number").parse().expect("expected a number")
}

fn proc(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_else(|error| panic!("process {pid}: {error}"))
}
