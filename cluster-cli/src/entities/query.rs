//! The `entity query` and `entity rows` commands, and `entity list --prefix`, which all read one page of a range.

use outpost_proto::admin::v1::{PageSelector, QueriedEntity, QueryEntitiesRequest, StoredRow};
use serde::Serialize;
use serde_json::{json, value::RawValue};
use tonic::Code;

use super::{EntityClient, abbreviate, decode_key, display_key, line};
use crate::{
    args::{
        common::DataOutput,
        entity::{EntityListArgs, QueryArgs, RangeArgs, RowsArgs},
    },
    error::CliError,
    output::Output,
    text::{bytes, table},
};

#[derive(Serialize)]
struct MatchRecord {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The indexed value, or `None` when listing by key.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    version: i64,
    state: Box<RawValue>,
    state_size: usize,
}

impl RangeArgs {
    fn selector(&self, values: &[String]) -> PageSelector {
        PageSelector {
            equals: values.to_vec(),
            from: self.from.clone(),
            before: self.before.clone(),
            starts_with: self.starts_with.clone(),
            descending: self.descending,
            limit: self.limit,
            page_token: self.page_token.clone().unwrap_or_default(),
        }
    }
}

pub(super) async fn list_prefix(args: &EntityListArgs, prefix: &str, out: &mut Output) -> Result<(), CliError> {
    let entities = EntityClient::of(&args.module, &args.node).await?;
    let page = PageSelector {
        descending: args.descending,
        limit: args.limit,
        page_token: args.page_token.clone().unwrap_or_default(),
        ..PageSelector::default()
    };
    let request = QueryEntitiesRequest { key_prefix: prefix.into(), page: Some(page), ..Default::default() };
    print_matches(&entities, request, args.output, out).await
}

pub(super) async fn query(args: &QueryArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = EntityClient::of(&args.module, &args.node).await?;
    let page = Some(args.range.selector(&args.values));
    let request = QueryEntitiesRequest { index: args.index.clone(), page, ..QueryEntitiesRequest::default() };
    print_matches(&entities, request, args.output, out).await
}

async fn print_matches(
    EntityClient { admin, module }: &EntityClient,
    request: QueryEntitiesRequest,
    output: DataOutput,
    out: &mut Output,
) -> Result<(), CliError> {
    let is_by_key = request.index.is_empty();
    let request = QueryEntitiesRequest { module: module.clone(), ..request };
    let page = admin.get("the query", admin.client().query_entities(request)).await.map_err(name_error)?;
    if output == DataOutput::Json {
        return out.print(&json_page("entities", page.entities.iter().map(record), &page.next_page_token)).await;
    }
    if page.entities.is_empty() {
        return out.print("no entities found").await;
    }
    let rows = page.entities.iter().map(cells);
    let text = if is_by_key {
        table(["KEY", "VERSION", "STATE SIZE", "STATE"], rows.map(|[_, rest @ ..]| rest))
    } else {
        table(["VALUE", "KEY", "VERSION", "STATE SIZE", "STATE"], rows)
    };
    out.print_untrusted(&(text + &next_page_hint(&page.next_page_token))).await
}

fn cells(entity: &QueriedEntity) -> [String; 5] {
    [
        entity.value.clone(),
        display_key(&entity.key),
        entity.version.to_string(),
        bytes(entity.state.len() as u64),
        abbreviate(&entity.state),
    ]
}

fn record(entity: &QueriedEntity) -> String {
    let (key, key_base64) = line::key_fields(&entity.key);
    line::to_line(&MatchRecord {
        key,
        key_base64,
        value: (!entity.value.is_empty()).then(|| line::raw_json(&entity.value)),
        version: entity.version,
        state: line::raw_json(&entity.state),
        state_size: entity.state.len(),
    })
}

pub(super) async fn rows(args: &RowsArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = EntityClient::of(&args.entity.module, &args.node).await?;
    let key = decode_key(&args.entity.key, args.entity.base64)?;
    let page = entities.rows(&key, &args.collection, args.range.selector(&args.values)).await.map_err(name_error)?;
    if page.rows.is_empty() {
        // Distinguish a mistyped key from an empty collection.
        entities.find(&key).await?;
    }
    if args.output == DataOutput::Json {
        let rows = page.rows.iter().map(|row| line::row_line(&key, &args.collection, row));
        return out.print(&json_page("rows", rows, &page.next_page_token)).await;
    }
    if page.rows.is_empty() {
        return out.print("no rows found").await;
    }
    let text = table(["POSITION", "VERSION", "SIZE", "VALUE"], page.rows.iter().map(row_cells));
    out.print_untrusted(&(text + &next_page_hint(&page.next_page_token))).await
}

fn row_cells(row: &StoredRow) -> [String; 4] {
    [row.position.clone(), row.version.to_string(), bytes(row.value.len() as u64), abbreviate(&row.value)]
}

/// Assembles the JSON for a page by hand, because converting to `Value` could round large numbers.
fn json_page(field: &str, items: impl Iterator<Item = String>, token: &str) -> String {
    let token = json!((!token.is_empty()).then_some(token));
    format!("{{\"{field}\":[{}],\"next_page_token\":{token}}}", items.collect::<Vec<_>>().join(","))
}

fn next_page_hint(token: &str) -> String {
    if token.is_empty() { String::new() } else { format!("for the next page, pass --page-token {token}\n") }
}

/// Reports an unknown index or collection as a usage error, like any other unknown name.
fn name_error(error: CliError) -> CliError {
    match error {
        CliError::Server(response) if response.code() == Code::NotFound => CliError::Refused(response),
        other => other,
    }
}
