//! The `cluster log` command, which prints cluster events.

use outpost_proto::admin::v1::{Event, EventsRequest};
use serde_json::json;

use crate::{
    admin::Admin,
    args::{cluster::LogArgs, common::DataOutput},
    error::CliError,
    output::{self, Output},
    text::time,
};

pub(crate) async fn run(args: &LogArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.node).await?;
    let request = EventsRequest { after: args.since, follow: args.follow };
    let mut events = admin.get("the cluster log request", admin.client().events(request)).await?;
    let printed = async {
        while let Some(event) = events.message().await.map_err(|status| admin.error(&status))? {
            match args.output {
                DataOutput::Json => out.print(&json!(event).to_string()).await?,
                DataOutput::Table => out.print_untrusted(&line(&event)).await?,
            }
        }
        Ok(())
    };
    tokio::select! {
        printed = printed => printed,
        // With `--follow`, the next write may be a long way off, so we can't rely on it to detect a closed pipe.
        () = output::closed() => Err(CliError::StdoutClosed),
    }
}

/// Formats an event as a single line.
///
/// The columns have fixed widths because events are printed as they arrive, whereas a table needs all of its rows up
/// front.
pub(super) fn line(event: &Event) -> String {
    // Only prefix the module and node if the text doesn't already mention them.
    let subject =
        [&event.module, &event.node].into_iter().filter(|name| !name.is_empty() && !event.text.contains(*name));
    // The author is already shown at the end of the line.
    let subject = subject.filter(|name| **name != event.author);
    let subject: String = subject.map(|name| format!("{name}: ")).collect();
    let author = if event.author.is_empty() { String::new() } else { format!(" (by {})", event.author) };
    format!("{} {:>6}  {:15}  {subject}{}{author}", time(event.at_ms), event.index, event.kind, event.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_prints_as_one_line() {
        let event = Event {
            index: 12,
            at_ms: 1_700_000_000_000,
            kind: "moved".to_owned(),
            module: "cart".to_owned(),
            node: "node-2".to_owned(),
            author: "ada@desk".to_owned(),
            text: "moved from node-1 to node-2".to_owned(),
        };
        assert_eq!(
            line(&event),
            "2023-11-14T22:13:20Z     12  moved            cart: moved from node-1 to node-2 (by ada@desk)"
        );
    }
}
