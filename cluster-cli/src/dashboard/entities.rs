//! Builds the JSON data for the read-only entity browser.
//!
//! States and rows are passed to the browser as strings, because parsing them in JavaScript would round large numbers.

use data_encoding::BASE64URL_NOPAD;
use outpost_proto::{
    admin::v1::{
        EntitiesRequest, MeasureRequest, PageSelector, QueryEntitiesRequest, RowsRequest, SchemaRequest, StoredEntity,
    },
    shard::Key,
};
use serde_json::{Value, json};
use tonic::Code;

use super::{indent::indent, parameters::QueryParameters};
use crate::{admin::Admin, error::CliError, status::printable};

/// Number of entities or rows on a page.
const PAGE_SIZE: u32 = 50;
/// Maximum number of characters of a state or row that are shown in a table.
const MAX_PREVIEW_CHARS: usize = 100;

/// Lists the durable modules.
pub(super) async fn modules(admin: &Admin) -> Result<Value, CliError> {
    let cluster = admin.cluster().await?;
    let mut modules = Vec::new();
    for module in cluster.modules.iter().filter(|module| module.state_class == "durable") {
        modules.push(json!({"name": module.name, "state": module.state, "shards": module.shards.len().max(1)}));
    }
    Ok(json!({"modules": modules}))
}

/// Returns a module's indexes, and one page of the entities that match the query in `parameters`.
pub(super) async fn list(admin: &Admin, module: &str, parameters: &QueryParameters) -> Result<Value, CliError> {
    let request = SchemaRequest { module: module.to_owned() };
    let schema = match admin.get("the schema request", admin.client().schema(request)).await {
        Ok(schema) => schema,
        Err(error) => return refusal(error),
    };
    let request = QueryEntitiesRequest {
        module: module.to_owned(),
        index: parameters.text("index"),
        key_prefix: parameters.text("prefix").into_bytes(),
        page: Some(selector(parameters)),
    };
    let page = match admin.get("the entity query", admin.client().query_entities(request)).await {
        Ok(found) => {
            let mut items = Vec::new();
            for entity in &found.entities {
                items.push(json!({
                    "key": display_key(&entity.key),
                    "id": BASE64URL_NOPAD.encode(&entity.key),
                    "value": entity.value,
                    "version": entity.version,
                    "size": entity.state.len(),
                    "preview": preview(&entity.state),
                }));
            }
            json!({"items": items, "next": found.next_page_token})
        }
        Err(error) => refusal(error)?,
    };
    Ok(json!({"indexes": schema.indexes, "page": page}))
}

/// Returns an entity's state, and one page of the selected collection.
pub(super) async fn entity(admin: &Admin, module: &str, parameters: &QueryParameters) -> Result<Value, CliError> {
    let key = decode(parameters, "id")?;
    let request = EntitiesRequest { module: module.to_owned(), key: Some(key.clone()), ..EntitiesRequest::default() };
    let mut found = match admin.get("the entity read request", admin.client().entities(request)).await {
        Ok(found) => found,
        Err(error) => return refusal(error),
    };
    let Some(entity) = found.entities.pop() else {
        return Ok(json!({"problem": format!("entity {:?} not found in module `{module}`", Key::new(&key))}));
    };
    let first = entity.collections.first().map(|collection| collection.name.clone());
    let collection = parameters.get("collection").or(first);
    let page = match &collection {
        Some(collection) => rows(admin, module, &entity, collection, parameters).await?,
        None => Value::Null,
    };
    Ok(json!({
        "key": display_key(&key),
        "version": entity.version,
        "size": entity.size,
        "changed_ms": entity.changed_ms,
        "reminders": entity.reminder_count,
        "state": indent(entity.state()),
        "collections": entity.collections,
        "collection": collection,
        "page": page,
    }))
}

async fn rows(
    admin: &Admin,
    module: &str,
    entity: &StoredEntity,
    collection: &str,
    parameters: &QueryParameters,
) -> Result<Value, CliError> {
    let request = RowsRequest {
        module: module.to_owned(),
        key: entity.key.clone(),
        collection: collection.to_owned(),
        page: Some(selector(parameters)),
    };
    let found = match admin.get("the collection query", admin.client().rows(request)).await {
        Ok(found) => found,
        Err(error) => return refusal(error),
    };
    let mut items = Vec::new();
    for row in &found.rows {
        let preview = preview(&row.value);
        let full = (preview != row.value).then(|| indent(&row.value));
        items.push(json!({
            "position": row.position,
            "version": row.version,
            "size": row.value.len(),
            "preview": preview,
            "full": full,
        }));
    }
    Ok(json!({"items": items, "next": found.next_page_token}))
}

/// Counts the next part of an index or, if `parameters` identify an entity, of one of its collections.
pub(super) async fn measure(admin: &Admin, module: &str, parameters: &QueryParameters) -> Result<Value, CliError> {
    let key = decode(parameters, "id")?;
    let request = MeasureRequest {
        module: module.to_owned(),
        name: parameters.text("name"),
        key: (!key.is_empty()).then_some(key),
        resume_from: decode(parameters, "resume")?,
    };
    let part = admin.get("the size request", admin.client().measure(request)).await?;
    Ok(json!({"count": part.count, "bytes": part.bytes, "resume": BASE64URL_NOPAD.encode(&part.resume_from)}))
}

/// Converts an error returned by the node into page content, so that the page shows it instead of retrying.
pub(super) fn refusal(error: CliError) -> Result<Value, CliError> {
    match error {
        CliError::Server(status) | CliError::Refused(status) => {
            Ok(json!({"problem": status.to_string(), "is_denied": status.code() == Code::PermissionDenied}))
        }
        other => Err(other),
    }
}

fn selector(parameters: &QueryParameters) -> PageSelector {
    PageSelector {
        equals: parameters.list("equals"),
        from: parameters.get("from"),
        before: parameters.get("before"),
        starts_with: parameters.get("starts_with"),
        descending: parameters.get("descending").is_some(),
        limit: PAGE_SIZE,
        page_token: parameters.text("page"),
    }
}

/// Decodes a binary parameter. Keys are passed in base64 because they are not necessarily valid UTF-8.
fn decode(parameters: &QueryParameters, name: &str) -> Result<Vec<u8>, CliError> {
    let decoded = BASE64URL_NOPAD.decode(parameters.text(name).as_bytes());
    decoded.map_err(|error| CliError::InvalidInput(format!("parameter `{name}` is not valid base64: {error}")))
}

fn display_key(key: &[u8]) -> String {
    printable(&Key::new(key).to_string())
}

fn preview(json: &str) -> String {
    match json.char_indices().nth(MAX_PREVIEW_CHARS) {
        Some((end, _)) => format!("{}…", &json[..end]),
        None => json.to_owned(),
    }
}
