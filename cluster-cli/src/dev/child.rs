//! Runs a node as a child process.

use std::{
    ffi::OsString,
    fs::File,
    io,
    os::unix::process::ExitStatusExt as _,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    process::{self, Command},
    sync::mpsc,
    task::JoinSet,
    time,
};

use super::{
    fleet::{CLEAN_EXIT, Stop},
    lines::LineBuffer,
};
use crate::secret;

/// How long to keep reading output after a node exits. A timeout is needed because a process spawned by the node may
/// keep the pipe open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Everything needed to spawn a node.
pub(super) struct SpawnConfig {
    pub(super) path: PathBuf,
    /// Outpost's flags. They are passed in the environment, because the program may have a command line of its own.
    pub(super) flags: Vec<String>,
    pub(super) arguments: Vec<OsString>,
    pub(super) database_url: Option<String>,
    /// The cluster secret. It is passed in the environment, because other users can see the arguments.
    pub(super) secret: Option<String>,
    /// Whether to force colored logs even though the node writes to a pipe.
    pub(super) colors: bool,
    /// Handle to the working directory's (empty) lock file. It is passed to the node as stdin, so that the directory
    /// stays locked for as long as the node runs, even if the CLI is killed.
    pub(super) lock: File,
}

#[derive(Debug)]
pub(super) enum ChildEvent {
    Line { node: usize, line: String },
    Exited { node: usize, exit_reason: String },
}

/// A handle to a running node.
#[derive(Debug)]
pub(super) struct Child {
    signals: mpsc::Sender<Signal>,
}

impl Child {
    /// Spawns a node, along with a task in `tasks` that supervises it. Dropping the task kills the process.
    pub(super) fn start(
        program: &SpawnConfig,
        node: usize,
        child_events: mpsc::Sender<ChildEvent>,
        tasks: &mut JoinSet<()>,
    ) -> io::Result<Self> {
        let mut command = Command::new(&program.path);
        command.args(&program.arguments).stdin(program.lock.try_clone()?).stdout(Stdio::piped()).stderr(Stdio::piped());
        // These variables configure the CLI and shouldn't be mistaken for node settings.
        for name in ["OUTPOST_NODE", "OUTPOST_CONTEXT", "OUTPOST_CONTEXTS", "OUTPOST_TOKEN_FILE"] {
            command.env_remove(name);
        }
        // A local cluster has its own credentials, even if the shell is set up to operate a real one.
        match &program.secret {
            Some(value) => command.env(secret::VARIABLE, value),
            None => command.env_remove(secret::VARIABLE),
        };
        command.env("OUTPOST_FLAGS", program.flags.join("\n"));
        if let Some(url) = &program.database_url {
            command.env("DATABASE_URL", url);
        }
        if program.colors {
            command.env("CLICOLOR_FORCE", "1");
        }
        // Put each node in its own process group, so that it doesn't receive Ctrl-C from the terminal in addition to
        // the signal that we send.
        command.process_group(0).kill_on_drop(true);
        let child = command.spawn()?;
        // A small buffer is enough. If it is full, the node already has signals pending.
        let (signals, received) = mpsc::channel(8);
        tasks.spawn(supervise(child, node, received, child_events));
        Ok(Self { signals })
    }

    pub(super) fn signal(&self, stop: Stop) {
        let signal = match stop {
            Stop::Graceful => Signal::TERM,
            Stop::Force => Signal::KILL,
        };
        let _ = self.signals.try_send(signal);
    }
}

/// Forwards the node's output and relays signals to the node until it exits, then reports the exit status.
async fn supervise(
    mut child: process::Child,
    node: usize,
    mut signals: mpsc::Receiver<Signal>,
    child_events: mpsc::Sender<ChildEvent>,
) {
    let outputs = (child.stdout.take(), child.stderr.take());
    let (Some(stdout), Some(stderr)) = outputs else { return };
    let read = async { tokio::join!(forward(stdout, node, &child_events), forward(stderr, node, &child_events)) };
    let mut read = std::pin::pin!(read);
    let mut reading = true;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status,
            Some(signal) = signals.recv() => {
                // The child hasn't been reaped yet, so its PID cannot have been reused.
                let group = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
                if let Some(group) = group {
                    let _ = kill_process_group(group, signal);
                }
            }
            _ = &mut read, if reading => reading = false,
        }
    };
    // Forward any remaining output before reporting the exit, since it may contain a requested override.
    if reading {
        let _ = time::timeout(DRAIN_TIMEOUT, read).await;
    }
    let exit_reason = status.map_or_else(|error| format!("failed to wait for process: {error}"), exit_reason);
    let _ = child_events.send(ChildEvent::Exited { node, exit_reason }).await;
}

async fn forward(mut output: impl AsyncRead + Unpin, node: usize, child_events: &mpsc::Sender<ChildEvent>) {
    let mut buffer = vec![0; 16 * 1024];
    let mut lines = LineBuffer::default();
    while let Ok(read @ 1..) = output.read(&mut buffer).await {
        for line in lines.push(&buffer[..read]) {
            let _ = child_events.send(ChildEvent::Line { node, line }).await;
        }
    }
    if let Some(line) = lines.finish() {
        let _ = child_events.send(ChildEvent::Line { node, line }).await;
    }
}

fn exit_reason(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(0), _) => CLEAN_EXIT.to_owned(),
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(9)) => "killed".to_owned(),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}
