//! Runs nginx and haproxy as reverse proxies in front of a node.

use std::{
    env, fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use outpost_tests::{
    authority::{Authority, Files},
    measure::Process,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep},
};

/// A supported reverse proxy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProxyKind {
    pub(crate) name: &'static str,
    /// Name of the Debian package that provides the proxy.
    pub(crate) package: &'static str,
    /// Renders the config file from the listen address, upstream address, number of threads or workers, working
    /// directory and TLS files.
    configuration: fn(SocketAddr, SocketAddr, usize, &Path, Option<&Tls>) -> String,
    /// Command-line arguments that precede the config file path.
    arguments: &'static [&'static str],
}

/// nginx with `grpc_pass` and keep-alive. The per-connection request limits are raised because nginx would otherwise
/// reconnect constantly.
pub(crate) const NGINX: ProxyKind =
    ProxyKind { name: "nginx", package: "nginx-light", configuration: nginx, arguments: &["-e", "stderr", "-c"] };

/// haproxy with HTTP/2 on both sides. Upstream connections are shared between clients.
pub(crate) const HAPROXY: ProxyKind =
    ProxyKind { name: "haproxy", package: "haproxy", configuration: haproxy, arguments: &["-db", "-f"] };

/// The proxy's server certificate and the CA that it uses to verify nodes.
#[derive(Debug)]
pub(crate) struct Tls {
    files: Files,
    /// PEM file containing both the certificate and the private key.
    both: PathBuf,
    ca: PathBuf,
}

impl Tls {
    pub(crate) fn of(authority: &Authority) -> Self {
        let files = authority.server_files();
        let [certificate, key] =
            [&files.certificate, &files.key].map(|path| fs::read_to_string(path).expect("failed to read PEM file"));
        let both = authority.write("proxy-both.pem", &(certificate + &key));
        Self { files, both, ca: authority.write("proxy-authorities.pem", authority.pem()) }
    }
}

/// A running proxy.
#[derive(Debug)]
pub(crate) struct Proxy {
    process: Process,
    pub(crate) address: SocketAddr,
}

impl Proxy {
    /// Starts a proxy in front of the node at `to`, using `threads` threads or worker processes.
    pub(crate) async fn start(
        kind: ProxyKind,
        program: &Path,
        dir: &Path,
        threads: usize,
        to: SocketAddr,
        tls: Option<&Tls>,
    ) -> Self {
        let address = outpost_tests::ports::reserve();
        let dir = dir.join(format!("{}-{threads}", kind.name));
        fs::create_dir(&dir).expect("failed to create directory");
        let file = dir.join("configuration");
        fs::write(&file, (kind.configuration)(address, to, threads, &dir, tls)).expect("failed to write file");
        let mut command = Command::new(program);
        command.args(kind.arguments).arg(file);
        let process = Process::start(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()));
        let started_at = Instant::now();
        while TcpStream::connect(address).await.is_err() {
            assert!(
                started_at.elapsed() < Duration::from_secs(10),
                "{command:?} did not start listening; run it manually to see the error"
            );
            sleep(Duration::from_millis(20)).await;
        }
        Self { process, address }
    }

    /// Returns the PIDs of the proxy and its child processes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let own = self.process.0.id();
        let processes = fs::read_dir("/proc").expect("failed to read /proc");
        let others = processes.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());
        others.filter(|pid| *pid == own || parent(*pid) == Some(own)).collect()
    }
}

impl Drop for Proxy {
    /// Stops the proxy with SIGTERM, because SIGKILL would leave its workers running.
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.process.0), Signal::TERM);
        let _ = self.process.0.wait();
    }
}

fn parent(pid: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit(')').next()?.split_whitespace().nth(1)?.parse().ok()
}

/// Searches for an executable in `PATH` and the `sbin` directories.
pub(crate) fn program(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = env::split_paths(&path).chain(["/usr/sbin", "/usr/local/sbin"].map(PathBuf::from));
    dirs.map(|dir| dir.join(name)).find(|file| file.is_file())
}

fn nginx(address: SocketAddr, to: SocketAddr, workers: usize, dir: &Path, tls: Option<&Tls>) -> String {
    let here = dir.display();
    let (ssl, certificates, scheme) = match tls {
        Some(Tls { files: Files { certificate, key }, ca, .. }) => {
            let certificate = certificate.display();
            let key = key.display();
            let ca = ca.display();
            let own = format!("ssl_certificate {certificate}; ssl_certificate_key {key}; ssl_protocols TLSv1.3;");
            let node = format!(
                "grpc_ssl_protocols TLSv1.3; grpc_ssl_verify on; grpc_ssl_name localhost;
    grpc_ssl_trusted_certificate {ca};"
            );
            (" ssl", format!("{own}\n    {node}"), "grpcs")
        }
        None => ("", String::new(), "grpc"),
    };
    format!(
        "daemon off;
worker_processes {workers};
pid {here}/pid;
error_log stderr error;
events {{ worker_connections 4096; }}
http {{
  access_log off;
  client_body_temp_path {here}/client;
  proxy_temp_path {here}/proxy;
  fastcgi_temp_path {here}/fastcgi;
  uwsgi_temp_path {here}/uwsgi;
  scgi_temp_path {here}/scgi;
  client_max_body_size 0;
  upstream node {{
    server {to};
    keepalive 256;
    keepalive_requests 1000000000;
    keepalive_timeout 1h;
  }}
  server {{
    listen {address}{ssl} http2;
    {certificates}
    http2_max_concurrent_streams 256;
    keepalive_requests 1000000000;
    location / {{ grpc_pass {scheme}://node; grpc_buffer_size 16k; }}
  }}
}}
"
    )
}

fn haproxy(address: SocketAddr, to: SocketAddr, threads: usize, _: &Path, tls: Option<&Tls>) -> String {
    let (clients, node) = match tls {
        Some(Tls { both, ca, .. }) => (
            format!("ssl crt {} alpn h2", both.display()),
            format!(
                "ssl ca-file {} verify required verifyhost localhost sni str(localhost) alpn h2 proto h2",
                ca.display()
            ),
        ),
        None => ("proto h2".to_owned(), "proto h2".to_owned()),
    };
    format!(
        "global
  nbthread {threads}
  maxconn 4096
  tune.h2.max-concurrent-streams 256
defaults
  mode http
  timeout connect 5s
  timeout client 60s
  timeout server 60s
frontend clients
  bind {address} {clients}
  default_backend node
backend node
  http-reuse always
  server node {to} {node} pool-purge-delay 60s
"
    )
}
