//! Sets up the log of a process.

use std::io::{self, IsTerminal as _};

use tracing_subscriber::{EnvFilter, Layer as _, layer::SubscriberExt as _, util::SubscriberInitExt as _};

use crate::{
    config::{LogFormat, LogSettings},
    context::trace::Trace,
};

/// Log levels for crates whose details help only their own developers. `log.filter` can override them. While a node is
/// down, openraft logs several errors a second; the node itself reports what matters.
const QUIET_TARGETS: &str = "openraft=off,chitchat=warn,h2=warn,hyper=warn";

pub(super) fn to_stderr(settings: &LogSettings, exports_spans: bool) {
    let filter = EnvFilter::new(format!("{QUIET_TARGETS},{}", settings.filter));
    let format = settings.format;
    // `outpost dev` reads the log through a pipe and shows it on a terminal, so the variable can force colours:
    // https://bixense.com/clicolors
    let forced = std::env::var_os("CLICOLOR_FORCE").is_some_and(|forced| forced != "0");
    let colour = io::stderr().is_terminal() || forced;
    // Otherwise, code that logs would panic once nobody reads stderr any more.
    let log = tracing_subscriber::fmt::layer()
        .with_writer(move || Stderr(format))
        .with_ansi(colour)
        .log_internal_errors(false);
    let log = match format {
        LogFormat::Text => log.boxed(),
        LogFormat::Json => log.json().boxed(),
    };
    let layers = [Some(log.with_filter(filter).boxed()), exports_spans.then(|| Trace::layer().boxed())];
    // The application may have installed a subscriber of its own.
    let _ = tracing_subscriber::registry().with(layers.into_iter().flatten().collect::<Vec<_>>()).try_init();
}

/// Stderr, with the id of the current trace at the end of each line. The subscriber writes each line in one piece.
struct Stderr(LogFormat);

impl io::Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let traced = Trace::current().and_then(|trace| {
            let (begin, end) = match self.0 {
                LogFormat::Text => (line.strip_suffix(b"\n")?, format!(" trace_id={}\n", trace.id())),
                LogFormat::Json => (line.strip_suffix(b"}\n")?, format!(",\"trace_id\":\"{}\"}}\n", trace.id())),
            };
            Some([begin, end.as_bytes()].concat())
        });
        io::stderr().write_all(traced.as_deref().unwrap_or(line)).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
