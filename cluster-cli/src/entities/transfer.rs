//! The `entity export` and `entity import` commands, which transfer a module's entities in pages.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    mem,
    path::Path,
    time::Duration,
};

use outpost_proto::admin::v1::{EntitiesRequest, PageSelector, PutEntitiesRequest, StoredEntity};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{EntityClient, file_error, line, pages::PageReader, progress::TransferProgress};
use crate::{
    args::{
        common::DataOutput,
        entity::{ExportArgs, ImportArgs},
    },
    error::CliError,
    modify::resolve_author,
    output::Output,
    status::printable,
    text::count,
};

/// Maximum number of entities or rows that an export reads with one request.
const PAGE_LIMIT: u32 = 1000;
/// How long to retry a request while a shard or the store is unavailable. This is long enough to outlast a failover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) async fn export(args: &ExportArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = EntityClient::of(&args.module, &args.node).await?;
    // Fail early rather than after reading every entity. With `--leave-pending`, the final check prints the warning.
    if !args.leave_pending {
        check_pending(&entities, args).await?;
    }
    let Some(path) = &args.file else {
        each_page(&entities, args, async |lines| out.print(&lines).await).await?;
        return check_pending(&entities, args).await;
    };
    let write_error = |error: io::Error| file_error(path, "write", &error);
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Write to a temporary file and rename it at the end, so that a failed export leaves no partial file behind.
    let mut file = NamedTempFile::new_in(dir).map_err(write_error)?;
    let exported =
        each_page(&entities, args, async |lines| file.write_all(lines.as_bytes()).map_err(write_error)).await?;
    // Check again, since the module may have sent more calls while the export was running.
    check_pending(&entities, args).await?;
    file.as_file().sync_all().map_err(write_error)?;
    file.persist(path).map_err(|failed| write_error(failed.error))?;
    let summary = counted(exported.entities) + &exported.and_rows();
    out.print(&format!("exported {summary} from {} to {}", entities.module, path.display())).await
}

/// Returns an error if the module has pending calls, since those are not included in an export.
///
/// With `--leave-pending`, this prints a warning instead.
async fn check_pending(entities: &EntityClient, args: &ExportArgs) -> Result<(), CliError> {
    let EntityClient { admin, module } = entities;
    let request = EntitiesRequest { module: module.clone(), limit: 1, count: true, ..EntitiesRequest::default() };
    let response = with_retries(async || {
        admin.get("the pending call count request", admin.client().entities(request.clone())).await
    });
    let pending = response.await?.pending_calls;
    if pending == 0 {
        return Ok(());
    }
    let problem =
        format!("module `{module}` has {} that will not be exported", count(pending as usize, "pending call"));
    if args.leave_pending {
        let _ = writeln!(io::stderr(), "warning: {problem}");
        return Ok(());
    }
    Err(CliError::Failed(format!(
        "{problem}; stop the module's clients, retry or cancel its dead letters, and wait until `outpost job list` \
         shows no pending calls, or pass --leave-pending"
    )))
}

/// Calls `on_page` with the serialized lines of each page, and returns the totals.
async fn each_page(
    entities: &EntityClient,
    args: &ExportArgs,
    mut on_page: impl AsyncFnMut(String) -> Result<(), CliError>,
) -> Result<TransferProgress, CliError> {
    let mut declared = DeclaredCollections::of(entities).await?;
    let key = args.key.clone().map(String::into_bytes);
    let request = EntitiesRequest { key, limit: PAGE_LIMIT, with_rows: true, ..EntitiesRequest::default() };
    let mut page = entities.read(EntitiesRequest { count: request.key.is_none(), ..request.clone() }).await?;
    if let Some(key) = &request.key
        && page.entities.is_empty()
    {
        return Err(entities.not_found(key));
    }
    let mut progress = TransferProgress::new("exported", page.total);
    while let Some(after) = page.entities.last().map(|last| last.key.clone()) {
        let mut lines = String::new();
        for mut entity in page.entities {
            declared.retain(&mut entity);
            lines += &(line::entity_line(&entity) + "\n");
            progress.add(1, 0);
            for collection in entity.collections {
                let mut rows = collection.rows;
                let mut page_token = collection.next_page_token;
                loop {
                    lines.extend(rows.iter().map(|row| line::row_line(&entity.key, &collection.name, row) + "\n"));
                    progress.add(0, rows.len());
                    if page_token.is_empty() {
                        break;
                    }
                    on_page(mem::take(&mut lines)).await?;
                    let selector = PageSelector { limit: PAGE_LIMIT, page_token, ..PageSelector::default() };
                    let next =
                        with_retries(async || entities.rows(&entity.key, &collection.name, selector.clone()).await)
                            .await?;
                    rows = next.rows;
                    page_token = next.next_page_token;
                }
            }
        }
        if !lines.is_empty() {
            on_page(lines).await?;
        }
        if request.key.is_some() {
            break;
        }
        let request = EntitiesRequest { after: Some(after), ..request.clone() };
        page = with_retries(async || entities.read(request.clone()).await).await?;
    }
    Ok(progress)
}

/// The collections that an export covers. Rows can only be read if the module still declares their collection.
struct DeclaredCollections {
    names: BTreeSet<String>,
    /// The other collections that a warning has been printed for.
    reported: BTreeSet<String>,
}

impl DeclaredCollections {
    async fn of(entities: &EntityClient) -> Result<Self, CliError> {
        let names = entities.schema().await?.collections.into_iter().map(|collection| collection.name).collect();
        Ok(Self { names, reported: BTreeSet::new() })
    }

    /// Removes the entity's undeclared collections, with one warning for each name.
    fn retain(&mut self, entity: &mut StoredEntity) {
        for collection in entity.collections.extract_if(.., |collection| !self.names.contains(&collection.name)) {
            if self.reported.insert(collection.name.clone()) {
                let name = printable(&collection.name);
                eprintln!(
                    "warning: collection `{name}` will not be exported, because the module no longer declares it"
                );
            }
        }
    }
}

pub(super) async fn import(args: &ImportArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = EntityClient::of(&args.module, &args.change.node).await?;
    let template = PutEntitiesRequest {
        overwrite: args.overwrite,
        allowed_fields: args.allow_field.clone(),
        author: resolve_author(args.change.author.as_deref()),
        reason: args.reason.clone(),
        import_id: rand::random::<[u8; 16]>().to_vec(),
        ..PutEntitiesRequest::default()
    };
    // Validate the whole file in a first pass, so that nothing is written if any entity is invalid.
    let mut checked = TransferProgress::new("checked", None);
    let mut pages = PageReader::open(&args.file)?;
    while let Some(page) = pages.next_page()? {
        let request = PutEntitiesRequest { entities: page.entities, check_only: true, ..template.clone() };
        with_retries(async || entities.write(request.clone()).await).await.map_err(|error| {
            CliError::Failed(printable(&format!("validation failed and no entities were imported: {error}")))
        })?;
        checked.add(page.entity_count, page.row_count);
    }
    let mut sent = TransferProgress::new("imported", Some(checked.entities));
    let mut written = 0;
    let mut pages = PageReader::open(&args.file)?;
    while let Some(page) = pages.next_page()? {
        let request = PutEntitiesRequest { entities: page.entities, ..template.clone() };
        let result = with_retries(async || entities.write(request.clone()).await).await;
        written += result.map_err(|error| import_error(&error, sent.entities))?;
        sent.add(page.entity_count, page.row_count);
    }
    let skipped = sent.entities - written;
    let module = &entities.module;
    let text = match args.change.output {
        DataOutput::Json => return out.print_json(&json!({"imported": written, "existed": skipped})).await,
        DataOutput::Table if skipped == 0 => format!("imported {}{} into {module}", counted(written), sent.and_rows()),
        DataOutput::Table => format!(
            "imported {} into {module}; skipped {skipped} that already existed (pass --overwrite to replace them)",
            counted(written)
        ),
    };
    out.print(&text).await
}

fn import_error(error: &CliError, sent: u64) -> CliError {
    let remedy = match error {
        CliError::Refused(_) => "resolve the conflict and rerun the command",
        _ => "rerun the command to finish it",
    };
    // The entities of a request are written concurrently, so any number of them may have succeeded.
    let progress = format!("{} finished, and others may have been written too", counted(sent));
    CliError::Failed(printable(&format!("import failed partway ({progress}; {remedy}): {error}")))
}

/// Runs `request`, retrying for up to [`RETRY_TIMEOUT`] while it fails with `UNAVAILABLE`.
async fn with_retries<T>(request: impl AsyncFn() -> Result<T, CliError>) -> Result<T, CliError> {
    let start_time = Instant::now();
    loop {
        match request().await {
            Err(CliError::Server(response))
                if response.code() == Code::Unavailable && start_time.elapsed() < RETRY_TIMEOUT =>
            {
                eprintln!("request failed, retrying: {response}");
                sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

fn counted(entities: u64) -> String {
    if entities == 1 { "1 entity".to_owned() } else { format!("{entities} entities") }
}
