//! The `entity` commands, which list, query, delete, export and import the entities of a durable module.

mod describe;
mod line;
mod pages;
mod prefix;
mod progress;
mod query;
mod transfer;

use std::{io, path::Path};

use data_encoding::BASE64;
use outpost_proto::{
    admin::v1::{
        EntitiesRequest, EntitiesResponse, PageSelector, PutEntitiesRequest, RowsRequest, RowsResponse, SchemaRequest,
        SchemaResponse, StoredEntity,
    },
    shard::Key,
};
use serde_json::json;

use crate::{
    admin::Admin,
    args::{
        common::{DataOutput, NodeArgs},
        entity::{DeleteArgs, EntityCommand, EntityListArgs, GetArgs},
    },
    error::CliError,
    modify::resolve_author,
    names,
    output::Output,
    text::{bytes, table, time},
};

/// Maximum number of characters of a state or row that a table shows.
const MAX_STATE_CHARS: usize = 80;

pub(crate) async fn run(command: &EntityCommand, out: &mut Output) -> Result<(), CliError> {
    match command {
        EntityCommand::List(args) => list(args, out).await,
        EntityCommand::Get(args) => get(args, out).await,
        EntityCommand::Query(args) => query::query(args, out).await,
        EntityCommand::Rows(args) => query::rows(args, out).await,
        EntityCommand::Describe(args) => describe::run(args, out).await,
        EntityCommand::Delete(args) => delete(args, out).await,
        EntityCommand::Deletions(args) => prefix::deletions(args, out).await,
        EntityCommand::Release(args) => prefix::release(args, out).await,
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

    async fn find(&self, key: &[u8]) -> Result<StoredEntity, CliError> {
        let mut found = self.read(EntitiesRequest { key: Some(key.to_vec()), ..EntitiesRequest::default() }).await?;
        found.entities.pop().ok_or_else(|| self.not_found(key))
    }

    fn not_found(&self, key: &[u8]) -> CliError {
        CliError::Failed(format!("entity {:?} not found in module `{}`", Key::new(key), self.module))
    }

    async fn schema(&self) -> Result<SchemaResponse, CliError> {
        let request = SchemaRequest { module: self.module.clone() };
        self.admin.get("the schema request", self.admin.client().schema(request)).await
    }

    async fn rows(&self, key: &[u8], collection: &str, page: PageSelector) -> Result<RowsResponse, CliError> {
        let request = RowsRequest {
            module: self.module.clone(),
            key: key.to_vec(),
            collection: collection.to_owned(),
            page: Some(page),
        };
        self.admin.get("the collection read request", self.admin.client().rows(request)).await
    }

    /// Writes or deletes entities, returning the number of entities affected.
    async fn write(&self, request: PutEntitiesRequest) -> Result<u64, CliError> {
        let request = PutEntitiesRequest { module: self.module.clone(), ..request };
        Ok(self.admin.ask("the entity write request", self.admin.client().put_entities(request)).await?.written)
    }
}

fn decode_key(key: &str, is_base64: bool) -> Result<Vec<u8>, CliError> {
    let decoded = if is_base64 { BASE64.decode(key.as_bytes()) } else { Ok(key.into()) };
    decoded.map_err(|error| CliError::InvalidInput(format!("key is not valid base64: {error}")))
}

fn display_key(key: &[u8]) -> String {
    Key::new(key).to_string().escape_debug().to_string()
}

/// Shortens JSON so that it fits into a table cell.
fn abbreviate(json: &str) -> String {
    let more = if json.chars().nth(MAX_STATE_CHARS).is_some() { "..." } else { "" };
    json.chars().take(MAX_STATE_CHARS).chain(more.chars()).collect()
}

fn file_error(path: &Path, verb: &str, error: &io::Error) -> CliError {
    CliError::InvalidInput(format!("failed to {verb} `{}`: {error}", path.display()))
}

async fn list(args: &EntityListArgs, out: &mut Output) -> Result<(), CliError> {
    if let Some(prefix) = &args.prefix {
        return query::list_prefix(args, prefix, out).await;
    }
    let after = args.after.clone().map(String::into_bytes);
    let request = EntitiesRequest { after, limit: args.limit, count: true, ..EntitiesRequest::default() };
    let EntitiesResponse { entities, total, .. } =
        EntityClient::of(&args.module, &args.node).await?.read(request).await?;
    if args.output == DataOutput::Json {
        // The JSON is assembled by hand because converting to `Value` could round large numbers in the state.
        let lines: Vec<String> = entities.iter().map(line::entity_record).collect();
        return out.print(&format!("{{\"total\":{},\"entities\":[{}]}}", json!(total), lines.join(","))).await;
    }
    let Some(last) = entities.last() else { return out.print("no entities found").await };
    let mut text = table(["KEY", "VERSION", "UPDATED", "REMINDERS", "SIZE", "STATE"], entities.iter().map(row));
    if let Some(total) = total.filter(|total| *total > entities.len() as u64) {
        text += &format!(
            "showing {} of {total}; for the next page, pass --after {:?}\n",
            entities.len(),
            Key::new(&last.key).to_string()
        );
    }
    out.print_untrusted(&text).await
}

fn row(entity: &StoredEntity) -> [String; 6] {
    [
        display_key(&entity.key),
        entity.version.to_string(),
        time(entity.changed_ms),
        entity.reminder_count.to_string(),
        bytes(entity.size),
        abbreviate(entity.state()),
    ]
}

async fn get(args: &GetArgs, out: &mut Output) -> Result<(), CliError> {
    let key = decode_key(&args.entity.key, args.entity.base64)?;
    let entity = EntityClient::of(&args.entity.module, &args.node).await?.find(&key).await?;
    match args.output {
        DataOutput::Json => out.print(&line::entity_record(&entity)).await,
        DataOutput::Table => out.print_untrusted(entity.state()).await,
    }
}

async fn delete(args: &DeleteArgs, out: &mut Output) -> Result<(), CliError> {
    if let Some(prefix) = &args.prefix {
        return prefix::delete(args, prefix, out).await;
    }
    let module = args.module.as_deref().expect("clap requires a module unless --prefix is given");
    let key_text = args.key.as_deref().expect("clap requires a key unless --prefix is given");
    let entities = EntityClient::of(module, &args.change.node).await?;
    let StoredEntity { key, .. } = entities.find(&decode_key(key_text, args.base64)?).await?;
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
            out.print_untrusted(&format!("deleted entity {key_text:?} from {}", entities.module)).await
        }
    }
}
