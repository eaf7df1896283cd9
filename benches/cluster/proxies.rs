//! Starts nginx and haproxy from the PATH, as proxies between a client and a node.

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

/// A proxy program.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kind {
    pub(crate) name: &'static str,
    /// The name of its Debian package.
    pub(crate) package: &'static str,
    /// Renders the configuration. The parameters are the listen address, the node's address, the number of threads or
    /// workers, the folder and the certificates.
    configuration: fn(SocketAddr, SocketAddr, usize, &Path, Option<&Tls>) -> String,
    /// The arguments before the path of the configuration file.
    arguments: &'static [&'static str],
}

/// nginx with `grpc_pass` and persistent connections. The configuration lifts the limits on calls per connection, which
/// would make nginx reconnect again and again.
pub(crate) const NGINX: Kind =
    Kind { name: "nginx", package: "nginx-light", configuration: nginx, arguments: &["-e", "stderr", "-c"] };

/// haproxy with HTTP/2 on both sides. Calls of all clients share the open connections.
pub(crate) const HAPROXY: Kind =
    Kind { name: "haproxy", package: "haproxy", configuration: haproxy, arguments: &["-db", "-f"] };

/// The proxy's certificate for clients, and the authorities that it trusts for nodes.
#[derive(Debug)]
pub(crate) struct Tls {
    files: Files,
    /// A file with both certificate and key.
    both: PathBuf,
    authorities: PathBuf,
}

impl Tls {
    pub(crate) fn of(authority: &Authority) -> Self {
        let files = authority.server_files();
        let [certificate, key] = [&files.certificate, &files.key].map(|path| fs::read_to_string(path).expect("a file"));
        let both = authority.write("proxy-both.pem", &(certificate + &key));
        Self { files, both, authorities: authority.write("proxy-authorities.pem", authority.pem()) }
    }
}

/// A running proxy.
#[derive(Debug)]
pub(crate) struct Proxy {
    process: Process,
    pub(crate) address: SocketAddr,
}

impl Proxy {
    /// Starts a proxy in front of a node, with its own folder and `threads` threads or workers.
    pub(crate) async fn start(
        kind: Kind,
        program: &Path,
        dir: &Path,
        threads: usize,
        to: SocketAddr,
        tls: Option<&Tls>,
    ) -> Self {
        let address = outpost_tests::ports::reserve();
        let dir = dir.join(format!("{}-{threads}", kind.name));
        fs::create_dir(&dir).expect("a folder");
        let file = dir.join("configuration");
        fs::write(&file, (kind.configuration)(address, to, threads, &dir, tls)).expect("a file");
        let mut command = Command::new(program);
        command.args(kind.arguments).arg(file);
        let process = Process::start(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()));
        let began = Instant::now();
        while TcpStream::connect(address).await.is_err() {
            assert!(began.elapsed() < Duration::from_secs(10), "{command:?} does not serve: run it to see why");
            sleep(Duration::from_millis(20)).await;
        }
        Self { process, address }
    }

    /// Returns the ids of the process and its children.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let own = self.process.0.id();
        let processes = fs::read_dir("/proc").expect("a Linux system");
        let others = processes.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());
        others.filter(|pid| *pid == own || parent(*pid) == Some(own)).collect()
    }
}

impl Drop for Proxy {
    /// Sends SIGTERM: the children of a killed proxy would go on.
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.process.0), Signal::TERM);
        let _ = self.process.0.wait();
    }
}

fn parent(pid: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit(')').next()?.split_whitespace().nth(1)?.parse().ok()
}

/// Finds a program on the PATH or in the folders for system programs.
pub(crate) fn program(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = env::split_paths(&path).chain(["/usr/sbin", "/usr/local/sbin"].map(PathBuf::from));
    dirs.map(|dir| dir.join(name)).find(|file| file.is_file())
}

fn nginx(address: SocketAddr, to: SocketAddr, workers: usize, dir: &Path, tls: Option<&Tls>) -> String {
    let here = dir.display();
    let (ssl, certificates, scheme) = match tls {
        Some(Tls { files: Files { certificate, key }, authorities, .. }) => {
            let certificate = certificate.display();
            let key = key.display();
            let authorities = authorities.display();
            let own = format!("ssl_certificate {certificate}; ssl_certificate_key {key}; ssl_protocols TLSv1.3;");
            let node = format!(
                "grpc_ssl_protocols TLSv1.3; grpc_ssl_verify on; grpc_ssl_name localhost;
    grpc_ssl_trusted_certificate {authorities};"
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
        Some(Tls { both, authorities, .. }) => (
            format!("ssl crt {} alpn h2", both.display()),
            format!(
                "ssl ca-file {} verify required verifyhost localhost sni str(localhost) alpn h2 proto h2",
                authorities.display()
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
