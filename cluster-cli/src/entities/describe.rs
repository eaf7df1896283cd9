//! The `entity describe` command, which shows a module's indexes and collections, or the size of one entity.

use outpost_proto::admin::v1::{IndexSchema, MeasureRequest, MeasureResponse};
use serde_json::json;
use tokio::time::Instant;

use super::{EntityClient, decode_key, display_key, line};
use crate::{
    args::{common::DataOutput, entity::DescribeArgs},
    error::CliError,
    output::Output,
    screen::ProgressDisplay,
    text::{bytes, count, table, time},
};

pub(super) async fn run(args: &DescribeArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = EntityClient::of(&args.module, &args.node).await?;
    match &args.key {
        Some(key) => describe_entity(&entities, &decode_key(key, args.base64)?, args.output, out).await,
        None => describe_module(&entities, args, out).await,
    }
}

/// Counts an index or, if `key` is given, that entity's collection. Stops after about a second unless `is_exact` is set.
async fn measure(
    EntityClient { admin, module }: &EntityClient,
    name: &str,
    key: Option<&[u8]>,
    is_exact: bool,
) -> Result<MeasureResponse, CliError> {
    let start_time = Instant::now();
    let mut screen = ProgressDisplay::stderr();
    let mut total = MeasureResponse::default();
    loop {
        let request = MeasureRequest {
            module: module.clone(),
            name: name.to_owned(),
            key: key.map(<[u8]>::to_vec),
            resume_from: total.resume_from,
        };
        let part = admin.get("the size request", admin.client().measure(request)).await?;
        total = MeasureResponse { count: total.count + part.count, bytes: total.bytes + part.bytes, ..part };
        if total.resume_from.is_empty() || !is_exact {
            return Ok(total);
        }
        screen.more(start_time.elapsed(), &format!("counting {}: {} so far", display_name(name), total.count));
    }
}

fn display_name(name: &str) -> &str {
    if name.is_empty() { "(keys)" } else { name }
}

async fn describe_module(entities: &EntityClient, args: &DescribeArgs, out: &mut Output) -> Result<(), CliError> {
    let schema = entities.schema().await?;
    let mut rows = Vec::new();
    let mut records = Vec::new();
    let mut has_lower_bounds = false;
    for index in &schema.indexes {
        let size = measure(entities, &index.name, None, args.exact).await?;
        let is_exact = size.resume_from.is_empty();
        has_lower_bounds |= !is_exact;
        rows.push(index_cells(index, &size));
        let mut record = json!(index);
        record["entries"] = json!(size.count);
        record["bytes"] = json!(size.bytes);
        record["is_exact"] = json!(is_exact);
        records.push(record);
    }
    if args.output == DataOutput::Json {
        return out.print_json(&json!({"indexes": records, "collections": schema.collections})).await;
    }
    let mut text = table(["INDEX", "DEFINITION", "ENTRIES", "SIZE", "STATUS"], rows);
    if has_lower_bounds {
        text += "counts marked with + are lower bounds; pass --exact to count all entries\n";
    }
    if !schema.collections.is_empty() {
        let collections = schema.collections.iter();
        let rows =
            collections.map(|it| [it.name.clone(), format!("({})", it.components.join(", ")), it.version.to_string()]);
        text += "\n";
        text += &table(["COLLECTION", "POSITION", "VERSION"], rows);
    }
    out.print_untrusted(&text).await
}

fn index_cells(index: &IndexSchema, size: &MeasureResponse) -> [String; 5] {
    let more = if size.resume_from.is_empty() { "" } else { "+" };
    [
        display_name(&index.name).to_owned(),
        index.definition.clone(),
        format!("{}{more}", size.count),
        format!("{}{more}", bytes(size.bytes)),
        if index.is_ready { "ready".to_owned() } else { format!("not ready: {}", index.reason) },
    ]
}

async fn describe_entity(
    entities: &EntityClient,
    key: &[u8],
    output: DataOutput,
    out: &mut Output,
) -> Result<(), CliError> {
    let entity = entities.find(key).await?;
    let mut rows = Vec::new();
    let mut records = Vec::new();
    for collection in &entity.collections {
        let name = &collection.name;
        let size = measure(entities, name, Some(key), true).await?;
        rows.push([name.clone(), size.count.to_string(), bytes(size.bytes), collection.last_position.clone()]);
        let last_position = line::raw_json(&collection.last_position);
        records.push(json!({"name": name, "rows": size.count, "bytes": size.bytes, "last_position": last_position}));
    }
    if output == DataOutput::Json {
        let record = json!({
            "version": entity.version,
            "size": entity.size,
            "changed_ms": entity.changed_ms,
            "reminder_count": entity.reminder_count,
            "collections": records,
        });
        return out.print_json(&record).await;
    }
    let mut text = format!(
        "{}: {}, version {}, {}, updated {}\n",
        display_key(key),
        bytes(entity.size),
        entity.version,
        count(entity.reminder_count as usize, "reminder"),
        time(entity.changed_ms)
    );
    if !rows.is_empty() {
        text += "\n";
        text += &table(["COLLECTION", "ROWS", "SIZE", "LAST POSITION"], rows);
    }
    out.print_untrusted(&text).await
}
