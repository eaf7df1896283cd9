//! Writes command results. All output to stdout goes through this module.

use std::io;

use tokio::io::{AsyncWriteExt as _, Stdout};

use crate::{error::CliError, status::printable};

pub(crate) struct Output {
    // Use tokio's stdout so that Ctrl-C still works while a slow reader is blocking a write.
    stdout: Stdout,
}

impl Output {
    pub(crate) fn stdout() -> Self {
        Self { stdout: tokio::io::stdout() }
    }

    /// Writes `text` with a trailing newline, and flushes so that streamed responses appear immediately.
    pub(crate) async fn print(&mut self, text: &str) -> Result<(), CliError> {
        let end = if text.ends_with('\n') { "" } else { "\n" };
        let written = async {
            self.stdout.write_all(text.as_bytes()).await?;
            self.stdout.write_all(end.as_bytes()).await?;
            self.stdout.flush().await
        };
        written.await.map_err(|error: io::Error| match error.kind() {
            io::ErrorKind::BrokenPipe => CliError::StdoutClosed,
            _ => CliError::Stdout(error),
        })
    }

    /// Writes text received from the cluster, escaping control characters because it may contain untrusted input.
    pub(crate) async fn print_untrusted(&mut self, text: &str) -> Result<(), CliError> {
        self.print(&printable(text)).await
    }

    /// Writes `value` as pretty-printed JSON.
    pub(crate) async fn print_json(&mut self, value: &serde_json::Value) -> Result<(), CliError> {
        self.print(&format!("{value:#}")).await
    }
}

/// Completes when the reading end of stdout is closed.
///
/// This lets `outpost call Orders/Watch ... | head -1` exit as soon as `head` does, rather than on the next response,
/// which may never arrive.
pub(crate) async fn closed() {
    use std::os::fd::AsFd as _;

    use tokio::{io::Interest, net::unix::pipe};

    // The checked constructor would set `O_NONBLOCK`, which would affect other processes that share this stdout.
    let watched = io::stdout().as_fd().try_clone_to_owned().and_then(pipe::Sender::from_owned_fd_unchecked);
    // Regular files can't be polled, but they also have no reader that could go away.
    let Ok(stdout) = watched else { return std::future::pending().await };
    if stdout.ready(Interest::ERROR).await.is_err() {
        std::future::pending::<()>().await;
    }
}
