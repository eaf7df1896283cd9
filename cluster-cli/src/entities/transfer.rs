//! The `entity export` and `entity import` commands, which transfer a module's entities in pages.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Write as _},
    path::Path,
    time::Duration,
};

use outpost_proto::admin::v1::{EntitiesRequest, PutEntitiesRequest, StoredEntity};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{EntityClient, line::ExportLine, progress::TransferProgress};
use crate::{
    args::{
        common::DataOutput,
        entity::{ExportArgs, ImportArgs},
    },
    error::CliError,
    modify::resolve_author,
    names,
    output::Output,
    status::printable,
    text::count,
};

/// Maximum number of entities per page.
const PAGE_ENTITIES: usize = 1000;
/// Size in bytes at which an import page is considered full.
const PAGE_BYTES: usize = 1 << 20;
/// How long to retry a request while a shard or the store is unavailable. This is long enough to outlast a failover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(500);

fn file_error(path: &Path, verb: &str, error: &io::Error) -> CliError {
    CliError::InvalidInput(format!("failed to {verb} `{}`: {error}", path.display()))
}

pub(super) async fn export(args: &ExportArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = EntityClient::of(&args.module, &args.node).await?;
    // Fail early rather than after reading every entity. With `--leave-pending`, the final check prints the warning.
    if !args.leave_pending {
        check_pending(&entities, args).await?;
    }
    let Some(path) = &args.file else {
        each_page(&entities, async |lines| out.print(&lines).await).await?;
        return check_pending(&entities, args).await;
    };
    let write_error = |error: io::Error| file_error(path, "write", &error);
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Write to a temporary file and rename it at the end, so that a failed export leaves no partial file behind.
    let mut file = NamedTempFile::new_in(dir).map_err(write_error)?;
    let exported = each_page(&entities, async |lines| file.write_all(lines.as_bytes()).map_err(write_error)).await?;
    // Check again, since the module may have sent more calls while the export was running.
    check_pending(&entities, args).await?;
    file.as_file().sync_all().map_err(write_error)?;
    file.persist(path).map_err(|failed| write_error(failed.error))?;
    out.print(&format!("exported {} from {} to {}", counted(exported), entities.module, path.display())).await
}

/// Returns an error if the module has pending calls, since those are not included in an export.
///
/// With `--leave-pending`, this prints a warning instead.
async fn check_pending(entities: &EntityClient, args: &ExportArgs) -> Result<(), CliError> {
    let EntityClient { admin, module } = entities;
    let companion = names::companion(&admin.describe().await?, module);
    let mut pending = 0;
    for sender in std::iter::once(module).chain(&companion) {
        let request = EntitiesRequest { module: sender.clone(), limit: 1, count: true, ..EntitiesRequest::default() };
        let response = with_retries(async || {
            admin.get("the pending call count request", admin.client().entities(request.clone())).await
        });
        pending += response.await?.pending_calls;
    }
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
        "{problem}; stop the module's clients, retry or discard its dead letters, and wait until `outpost delivery \
         list` shows no pending calls, or pass --leave-pending"
    )))
}

/// Calls `on_page` with the serialized lines of each page, and returns the total number of entities.
async fn each_page(
    entities: &EntityClient,
    mut on_page: impl AsyncFnMut(String) -> Result<(), CliError>,
) -> Result<u64, CliError> {
    let request =
        |after, count| EntitiesRequest { after, limit: PAGE_ENTITIES as u32, count, ..EntitiesRequest::default() };
    let mut page = entities.read(request(None, true)).await?;
    let mut progress = TransferProgress::new("exported", page.total);
    while let Some(last) = page.entities.last() {
        on_page(page.entities.iter().map(|entity| ExportLine::write(entity) + "\n").collect()).await?;
        progress.add(page.entities.len());
        page = with_retries(async || entities.read(request(Some(last.key.clone()), false)).await).await?;
    }
    Ok(progress.count)
}

pub(super) async fn import(args: &ImportArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = EntityClient::of(&args.module, &args.change.node).await?;
    let request = |entities, check_only| PutEntitiesRequest {
        entities,
        overwrite: args.overwrite,
        author: resolve_author(args.change.author.as_deref()),
        reason: args.reason.clone(),
        check_only,
        ..PutEntitiesRequest::default()
    };
    // Validate the whole file in a first pass, so that nothing is written if any entity is invalid.
    let mut checked = TransferProgress::new("checked", None);
    for page in pages(&args.file)? {
        let page = page?;
        checked.add(page.len());
        let validation_error =
            |error| CliError::Failed(printable(&format!("validation failed and no entities were imported: {error}")));
        with_retries(async || entities.write(request(page.clone(), true)).await).await.map_err(validation_error)?;
    }
    let mut sent = TransferProgress::new("imported", Some(checked.count));
    let mut written = 0;
    for page in pages(&args.file)? {
        let page = page?;
        let result = with_retries(async || entities.write(request(page.clone(), false)).await).await;
        let import_error =
            |error| format!("import failed after {} (rerun the command to finish it): {error}", counted(sent.count));
        written += result.map_err(|error| CliError::Failed(printable(&import_error(error))))?;
        sent.add(page.len());
    }
    let skipped = sent.count - written;
    let imported = format!("imported {} into {}", counted(written), entities.module);
    match args.change.output {
        DataOutput::Json => out.print_json(&json!({"imported": written, "existed": skipped})).await,
        DataOutput::Table if skipped == 0 => out.print(&imported).await,
        DataOutput::Table => {
            out.print(&format!("{imported}; skipped {skipped} that already existed (pass --overwrite to replace them)"))
                .await
        }
    }
}

/// Returns an iterator over the entities in an export file, grouped into pages.
fn pages(path: &Path) -> Result<impl Iterator<Item = Result<Vec<StoredEntity>, CliError>>, CliError> {
    let read_error = |error: io::Error| file_error(path, "read", &error);
    if !path.metadata().map_err(read_error)?.is_file() {
        return Err(read_error(io::Error::other("expected a regular file, because the input is read twice")));
    }
    let mut lines = (1_u64..).zip(BufReader::new(File::open(path).map_err(read_error)?).lines());
    let mut next_page = move || {
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < PAGE_ENTITIES && bytes < PAGE_BYTES {
            let Some((number, line)) = lines.next() else { break };
            let line = line.map_err(read_error)?;
            bytes += line.len();
            let bad =
                |problem| CliError::InvalidInput(printable(&format!("{}, line {number}: {problem}", path.display())));
            // Some editors write a byte order mark at the start of a file.
            let line = line.trim_start_matches('\u{feff}').trim();
            if !line.is_empty() {
                page.push(ExportLine::read(line).map_err(bad)?);
            }
        }
        Ok(Some(page).filter(|_| bytes > 0))
    };
    Ok(std::iter::from_fn(move || next_page().transpose()))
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
