//! The `entity` commands, which list, show, delete, export and import the entities of a durable module.

mod line;
mod progress;
mod transfer;

use data_encoding::BASE64;
use outpost_proto::{
    admin::v1::{EntitiesRequest, EntitiesResponse, PutEntitiesRequest, StoredEntity},
    shard::Key,
};
use serde_json::json;

use crate::{
    admin::Admin,
    args::{
        common::{DataOutput, NodeArgs},
        entity::{DeleteArgs, EntityArgs, EntityCommand, EntityListArgs, GetArgs},
    },
    error::CliError,
    modify::resolve_author,
    names,
    output::Output,
    text::{table, time},
};
use line::ExportLine;

/// Maximum number of characters of an entity's state shown by `entity list`.
const MAX_STATE_CHARS: usize = 80;

pub(crate) async fn run(command: &EntityCommand, out: &mut Output) -> Result<(), CliError> {
    match command {
        EntityCommand::List(args) => list(args, out).await,
        EntityCommand::Get(args) => get(args, out).await,
        EntityCommand::Delete(args) => delete(args, out).await,
        EntityCommand::Export(args) => transfer::export(args, out).await,
        EntityCommand::Import(args) => transfer::import(args, out).await,
    }
}

/// A client for reading and writing a module's entities through the admin API.
struct EntityClient {
    admin: Admin,
    module: String,
}

impl EntityClient {
    async fn of(module: &str, node: &NodeArgs) -> Result<Self, CliError> {
        let admin = Admin::connect(node).await?;
        let module = names::module(&admin.cluster().await?, module)?.name.clone();
        Ok(Self { admin, module })
    }

    async fn read(&self, request: EntitiesRequest) -> Result<EntitiesResponse, CliError> {
        let request = EntitiesRequest { module: self.module.clone(), ..request };
        self.admin.get("the entity read request", self.admin.client().entities(request)).await
    }

    async fn find(&self, EntityArgs { key, base64, .. }: &EntityArgs) -> Result<StoredEntity, CliError> {
        let decoded = if *base64 { BASE64.decode(key.as_bytes()) } else { Ok(key.clone().into_bytes()) };
        let bytes = decoded.map_err(|error| CliError::InvalidInput(format!("key is not valid base64: {error}")))?;
        let mut found = self.read(EntitiesRequest { key: Some(bytes), ..EntitiesRequest::default() }).await?;
        found
            .entities
            .pop()
            .ok_or_else(|| CliError::Failed(format!("entity {key:?} not found in module `{}`", self.module)))
    }

    /// Writes or deletes entities, returning the number of entities affected.
    async fn write(&self, request: PutEntitiesRequest) -> Result<u64, CliError> {
        let request = PutEntitiesRequest { module: self.module.clone(), ..request };
        Ok(self.admin.ask("the entity write request", self.admin.client().put_entities(request)).await?.written)
    }
}

async fn list(args: &EntityListArgs, out: &mut Output) -> Result<(), CliError> {
    let after = args.after.clone().map(String::into_bytes);
    let request = EntitiesRequest { after, limit: args.limit, count: true, ..EntitiesRequest::default() };
    let EntitiesResponse { entities, total, .. } =
        EntityClient::of(&args.module, &args.node).await?.read(request).await?;
    if args.output == DataOutput::Json {
        // The JSON is assembled by hand because converting to `Value` could round large numbers in the state.
        let lines: Vec<String> = entities.iter().map(ExportLine::write).collect();
        return out.print(&format!("{{\"total\":{},\"entities\":[{}]}}", json!(total), lines.join(","))).await;
    }
    let Some(last) = entities.last() else { return out.print("no entities found").await };
    let mut text = table(["KEY", "VERSION", "UPDATED", "REMINDERS", "STATE"], entities.iter().map(row));
    if let Some(total) = total.filter(|total| *total > entities.len() as u64) {
        text += &format!(
            "showing {} of {total}; for the next page, pass --after {:?}\n",
            entities.len(),
            Key::new(&last.key).to_string()
        );
    }
    out.print_untrusted(&text).await
}

fn row(entity: &StoredEntity) -> [String; 5] {
    let state = entity.state();
    let more = if state.chars().nth(MAX_STATE_CHARS).is_some() { "..." } else { "" };
    [
        Key::new(&entity.key).to_string().escape_debug().to_string(),
        entity.version.to_string(),
        time(entity.changed_ms),
        entity.reminder_count.to_string(),
        state.chars().take(MAX_STATE_CHARS).chain(more.chars()).collect(),
    ]
}

async fn get(args: &GetArgs, out: &mut Output) -> Result<(), CliError> {
    let entity = EntityClient::of(&args.entity.module, &args.node).await?.find(&args.entity).await?;
    match args.output {
        DataOutput::Json => out.print(&ExportLine::write(&entity)).await,
        DataOutput::Table => out.print_untrusted(entity.state()).await,
    }
}

async fn delete(args: &DeleteArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = EntityClient::of(&args.entity.module, &args.change.node).await?;
    let StoredEntity { key, .. } = entities.find(&args.entity).await?;
    // Writing an entity that has no state deletes it.
    let request = PutEntitiesRequest {
        entities: vec![StoredEntity { key, ..StoredEntity::default() }],
        overwrite: true,
        author: resolve_author(args.change.author.as_deref()),
        reason: args.reason.clone(),
        ..PutEntitiesRequest::default()
    };
    let deleted = entities.write(request).await?;
    match args.change.output {
        DataOutput::Json => out.print_json(&json!({"deleted": deleted})).await,
        DataOutput::Table => {
            out.print_untrusted(&format!("deleted entity {:?} from {}", args.entity.key, entities.module)).await
        }
    }
}
