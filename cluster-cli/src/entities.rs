//! `entity`: lists, shows, deletes, exports and imports the entities of a durable module.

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
    change::asker,
    error::CliError,
    names,
    output::Output,
    text::{table, time},
};
use line::Line;

/// The most characters of a state in a list.
const SHOWN: usize = 80;

pub(crate) async fn run(command: &EntityCommand, out: &mut Output) -> Result<(), CliError> {
    match command {
        EntityCommand::List(args) => list(args, out).await,
        EntityCommand::Get(args) => get(args, out).await,
        EntityCommand::Delete(args) => delete(args, out).await,
        EntityCommand::Export(args) => transfer::export(args, out).await,
        EntityCommand::Import(args) => transfer::import(args, out).await,
    }
}

/// The entities of one module, by way of one node.
struct Entities {
    admin: Admin,
    module: String,
}

impl Entities {
    async fn of(module: &str, node: &NodeArgs) -> Result<Self, CliError> {
        let admin = Admin::connect(node).await?;
        let module = names::module(&admin.cluster().await?, module)?.name.clone();
        Ok(Self { admin, module })
    }

    async fn read(&self, request: EntitiesRequest) -> Result<EntitiesResponse, CliError> {
        let request = EntitiesRequest { module: self.module.clone(), ..request };
        self.admin.ask("the question for entities", self.admin.client().entities(request)).await
    }

    async fn find(&self, EntityArgs { key, base64, .. }: &EntityArgs) -> Result<StoredEntity, CliError> {
        let decoded = if *base64 { BASE64.decode(key.as_bytes()) } else { Ok(key.clone().into_bytes()) };
        let bytes = decoded.map_err(|error| CliError::Refusal(format!("the key is no base64: {error}")))?;
        let mut found = self.read(EntitiesRequest { key: Some(bytes), ..EntitiesRequest::default() }).await?;
        found.entities.pop().ok_or_else(|| CliError::Failed(format!("{} has no entity {key:?}", self.module)))
    }

    /// Returns how many entities were written.
    async fn write(&self, request: PutEntitiesRequest) -> Result<u64, CliError> {
        let request = PutEntitiesRequest { module: self.module.clone(), ..request };
        Ok(self.admin.ask("the request to write entities", self.admin.client().put_entities(request)).await?.written)
    }
}

async fn list(args: &EntityListArgs, out: &mut Output) -> Result<(), CliError> {
    let after = args.after.clone().map(String::into_bytes);
    let request = EntitiesRequest { after, limit: args.limit, count: true, ..EntitiesRequest::default() };
    let EntitiesResponse { entities, total, .. } = Entities::of(&args.module, &args.node).await?.read(request).await?;
    if args.output == DataOutput::Json {
        let lines: Vec<String> = entities.iter().map(Line::write).collect();
        return out.print(&format!("{{\"total\":{},\"entities\":[{}]}}", json!(total), lines.join(","))).await;
    }
    let Some(last) = entities.last() else { return out.print("there is no entity").await };
    let mut text = table(["KEY", "VERSION", "CHANGED", "REMINDERS", "STATE"], entities.iter().map(row));
    if let Some(total) = total.filter(|total| *total > entities.len() as u64) {
        text +=
            &format!("{} of {total}; the next ones: --after {:?}\n", entities.len(), Key::new(&last.key).to_string());
    }
    out.print_told(&text).await
}

fn row(entity: &StoredEntity) -> [String; 5] {
    let state = entity.state();
    let more = if state.chars().nth(SHOWN).is_some() { "..." } else { "" };
    [
        Key::new(&entity.key).to_string().escape_debug().to_string(),
        entity.version.to_string(),
        time(entity.changed_ms),
        entity.reminder_count.to_string(),
        state.chars().take(SHOWN).chain(more.chars()).collect(),
    ]
}

async fn get(args: &GetArgs, out: &mut Output) -> Result<(), CliError> {
    let entity = Entities::of(&args.entity.module, &args.node).await?.find(&args.entity).await?;
    match args.output {
        DataOutput::Json => out.print(&Line::write(&entity)).await,
        DataOutput::Table => out.print_told(entity.state()).await,
    }
}

async fn delete(args: &DeleteArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = Entities::of(&args.entity.module, &args.change.node).await?;
    let StoredEntity { key, .. } = entities.find(&args.entity).await?;
    let request = PutEntitiesRequest {
        entities: vec![StoredEntity { key, ..StoredEntity::default() }],
        overwrite: true,
        author: asker(args.change.author.as_deref()),
        reason: args.reason.clone(),
        ..PutEntitiesRequest::default()
    };
    let deleted = entities.write(request).await?;
    match args.change.output {
        DataOutput::Json => out.print_json(&json!({"deleted": deleted})).await,
        DataOutput::Table => {
            out.print_told(&format!("deleted entity {:?} of {}", args.entity.key, entities.module)).await
        }
    }
}
