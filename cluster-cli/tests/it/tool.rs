//! Helpers for running the `outpost` binary and inspecting its output.

use std::{process::Stdio, time::Duration};

use tokio::{
    io::{AsyncRead, BufReader, Lines},
    process::{Child, Command},
};

/// Timeout for all waits. It is generous enough that only a hung test will reach it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn outpost(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_outpost"));
    command.args(args).env("USER", "ada").kill_on_drop(true);
    command.env_remove("OUTPOST_NODE").env_remove("OUTPOST_CONTEXT").env_remove("OUTPOST_TOKEN_FILE");
    // Use an unwritable path so that tests never touch the developer's own contexts.
    command.env("OUTPOST_CONTEXTS", "/proc/none/contexts.toml");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[derive(Debug)]
pub(crate) struct CliOutput {
    pub(crate) out: String,
    pub(crate) err: String,
    pub(crate) code: Option<i32>,
}

impl CliOutput {
    /// Asserts that the command succeeded with an empty stderr, and returns its stdout.
    pub(crate) fn ok(self) -> String {
        assert_eq!((self.code, self.err.as_str()), (Some(0), ""), "{self:?}");
        self.out
    }

    /// Like [`Self::ok`], but allows the progress lines that are written to stderr while the CLI waits for a change.
    pub(crate) fn done(mut self) -> String {
        let is_progress = |line: &str| line.split_once(" ms  ").is_some_and(|(ms, _)| ms.trim().parse::<u64>().is_ok());
        self.err = self.err.lines().filter(|line| !is_progress(line)).collect();
        self.ok()
    }

    /// Asserts that the command exited with `code`, and returns its stderr.
    pub(crate) fn failed(self, code: i32) -> String {
        assert_eq!(self.code, Some(code), "{self:?}");
        self.err
    }
}

pub(crate) async fn output(child: Child) -> CliOutput {
    let output = tokio::time::timeout(TIMEOUT, child.wait_with_output())
        .await
        .expect("timed out waiting for the CLI to exit")
        .unwrap();
    CliOutput {
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
        code: output.status.code(),
    }
}

/// Reads lines until one contains `text`, and returns that line.
pub(crate) async fn line_with<R: AsyncRead + Unpin>(lines: &mut Lines<BufReader<R>>, text: &str) -> String {
    let mut seen = Vec::new();
    let found = async {
        loop {
            match lines.next_line().await.unwrap() {
                Some(line) if line.contains(text) => return line,
                Some(line) => seen.push(line),
                None => panic!("output ended without `{text}`:\n{}", seen.join("\n")),
            }
        }
    };
    tokio::time::timeout(TIMEOUT, found).await.unwrap_or_else(|_| panic!("timed out waiting for `{text}`"))
}

pub(crate) async fn send(signal: &str, child: &Child) {
    let pid = child.id().unwrap().to_string();
    assert!(Command::new("kill").args([signal, &pid]).status().await.unwrap().success());
}
