//! Logging setup.

use std::io::{self, IsTerminal as _};

use outpost_call::context::trace::Trace;
use outpost_core::config::{Configuration, LogFormat};
use tracing_subscriber::{EnvFilter, Layer as _, layer::SubscriberExt as _, util::SubscriberInitExt as _};

/// Default filter directives for noisy dependencies, which `log.filter` can override.
const QUIET_TARGETS: &str = "chitchat=warn,h2=warn,hyper=warn";

pub(super) fn to_stderr(configuration: &Configuration, exports_spans: bool) {
    let settings = &configuration.settings.log;
    let origin = configuration.origin("log.filter");
    let directives = match std::env::var("RUST_LOG") {
        Ok(directives) if !directives.is_empty() && (origin == "default" || origin.contains("--default")) => directives,
        _ => settings.filter.clone(),
    };
    let filter = EnvFilter::new(format!("{QUIET_TARGETS},{directives}"));
    let format = settings.format;
    // `outpost dev` reads the log through a pipe but displays it on a terminal, so it needs a way to force colors:
    // https://bixense.com/clicolors
    let forced = std::env::var_os("CLICOLOR_FORCE").is_some_and(|forced| forced != "0");
    let color = io::stderr().is_terminal() || forced;
    // Internal errors are reported with `eprintln!`, which would make every log call panic once stderr is closed.
    let log = tracing_subscriber::fmt::layer()
        .with_writer(move || Stderr(format))
        .with_ansi(color)
        .log_internal_errors(false);
    let log = match format {
        LogFormat::Text => log.boxed(),
        LogFormat::Json => log.json().boxed(),
    };
    let layers = [Some(log.with_filter(filter).boxed()), exports_spans.then(|| crate::trace_layer().boxed())];
    // This fails if the application has already installed a subscriber, in which case we keep that one.
    let _ = tracing_subscriber::registry().with(layers.into_iter().flatten().collect::<Vec<_>>()).try_init();
}

/// A stderr writer that appends the current trace ID to each log line.
///
/// This relies on the subscriber writing each line with a single `write` call.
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
