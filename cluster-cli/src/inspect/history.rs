//! The `placement history` and `placement show` commands.

use outpost_proto::admin::v1::PlacementVersion;
use serde_json::json;

use crate::{
    admin::Admin,
    args::{
        common::DataOutput,
        placement::{HistoryArgs, ShowArgs},
    },
    error::CliError,
    modify::document,
    output::Output,
    text::{dash, table, time},
};

pub(crate) async fn run(args: &HistoryArgs, out: &mut Output) -> Result<(), CliError> {
    let versions = document::history(&Admin::connect(&args.node).await?).await?;
    match args.output {
        DataOutput::Json => out.print_json(&json!(versions)).await,
        DataOutput::Table => out.print_untrusted(&text(&versions)).await,
    }
}

pub(crate) async fn show(args: &ShowArgs, out: &mut Output) -> Result<(), CliError> {
    let versions = document::history(&Admin::connect(&args.node).await?).await?;
    let version = args.version;
    let found = versions.iter().find(|it| it.version == version).ok_or(CliError::NoVersion { version })?;
    match args.output {
        DataOutput::Json => out.print_json(&json!(found)).await,
        // Print the document verbatim so that the output can be passed to `placement apply`.
        DataOutput::Table => out.print(&found.document).await,
    }
}

fn text(versions: &[PlacementVersion]) -> String {
    let rows = versions.iter().map(|it| {
        [it.version.to_string(), time(it.at_ms), dash(&it.author), dash(it.reason.lines().next().unwrap_or_default())]
    });
    table(["VERSION", "CREATED", "AUTHOR", "REASON"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placement_version_prints_as_one_line() {
        let version = PlacementVersion {
            version: 3,
            at_ms: 1_700_000_000_000,
            author: "ada@desk".to_owned(),
            reason: "for the sale\nand more".to_owned(),
            document: String::new(),
        };
        let rendered = text(&[version]);
        assert_eq!(rendered.lines().nth(1), Some(" 3        2023-11-14T22:13:20Z  ada@desk  for the sale"));
    }
}
