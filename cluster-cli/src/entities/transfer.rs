//! Exports and imports all entities of a module, a page at a time.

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

use super::{Entities, line::Line, progress::Progress};
use crate::{
    args::{
        common::DataOutput,
        entity::{ExportArgs, ImportArgs},
    },
    change::asker,
    error::CliError,
    names,
    output::Output,
    status::printable,
    text::count,
};

/// The most entities of a page.
const PAGE: usize = 1000;
/// The size at which a page of an import takes no further line, in bytes.
const PAGE_BYTES: usize = 1 << 20;
/// How long a page is sent again while a shard or the store is away. A take-over ends sooner.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(500);

fn unusable(path: &Path, verb: &str, error: &io::Error) -> CliError {
    CliError::Refusal(format!("can't {verb} {}: {error}", path.display()))
}

pub(super) async fn export(args: &ExportArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = Entities::of(&args.module, &args.node).await?;
    if !args.leave_pending {
        check_pending(&entities, args).await?;
    }
    let Some(path) = &args.file else {
        each_page(&entities, async |lines| out.print(&lines).await).await?;
        return check_pending(&entities, args).await;
    };
    let unwritable = |error: io::Error| unusable(path, "write", &error);
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file = NamedTempFile::new_in(dir).map_err(unwritable)?;
    let exported = each_page(&entities, async |lines| file.write_all(lines.as_bytes()).map_err(unwritable)).await?;
    check_pending(&entities, args).await?;
    file.as_file().sync_all().map_err(unwritable)?;
    file.persist(path).map_err(|failed| unwritable(failed.error))?;
    out.print(&format!("exported {} of {} to {}", counted(exported), entities.module, path.display())).await
}

/// Fails if the module has calls that the export would leave behind. With `--leave-pending`, it only warns.
async fn check_pending(entities: &Entities, args: &ExportArgs) -> Result<(), CliError> {
    let Entities { admin, module } = entities;
    let companion = names::companion(&admin.describe().await?, module);
    let mut pending = 0;
    for sender in std::iter::once(module).chain(&companion) {
        let request = EntitiesRequest { module: sender.clone(), limit: 1, count: true, ..EntitiesRequest::default() };
        let response = patiently(async || {
            admin.ask("the request for pending calls", admin.client().entities(request.clone())).await
        });
        pending += response.await?.pending_calls;
    }
    if pending == 0 {
        return Ok(());
    }
    let problem = format!("{module} has {}, which an export leaves behind", count(pending as usize, "pending call"));
    if args.leave_pending {
        let _ = writeln!(io::stderr(), "warning: {problem}");
        return Ok(());
    }
    Err(CliError::Failed(format!(
        "{problem}; stop its clients, retry or discard its dead letters, and wait until `outpost delivery list` shows none, or pass --leave-pending"
    )))
}

/// Passes the lines of each page on, and returns their number.
async fn each_page(
    entities: &Entities,
    mut take: impl AsyncFnMut(String) -> Result<(), CliError>,
) -> Result<u64, CliError> {
    let request = |after, count| EntitiesRequest { after, limit: PAGE as u32, count, ..EntitiesRequest::default() };
    let mut page = entities.read(request(None, true)).await?;
    let mut progress = Progress::new("exported", page.total);
    while let Some(last) = page.entities.last() {
        take(page.entities.iter().map(|entity| Line::write(entity) + "\n").collect()).await?;
        progress.add(page.entities.len());
        page = patiently(async || entities.read(request(Some(last.key.clone()), false)).await).await?;
    }
    Ok(progress.count)
}

pub(super) async fn import(args: &ImportArgs, out: &mut Output) -> Result<(), CliError> {
    let entities = Entities::of(&args.module, &args.change.node).await?;
    let request = |entities, check_only| PutEntitiesRequest {
        entities,
        overwrite: args.overwrite,
        author: asker(args.change.author.as_deref()),
        reason: args.reason.clone(),
        check_only,
        ..PutEntitiesRequest::default()
    };
    let mut checked = Progress::new("checked", None);
    for page in pages(&args.file)? {
        let page = page?;
        checked.add(page.len());
        let refused = |error| CliError::Failed(printable(&format!("nothing was imported: {error}")));
        patiently(async || entities.write(request(page.clone(), true)).await).await.map_err(refused)?;
    }
    let mut sent = Progress::new("imported", Some(checked.count));
    let mut written = 0;
    for page in pages(&args.file)? {
        let page = page?;
        let result = patiently(async || entities.write(request(page.clone(), false)).await).await;
        let broken = |error| format!("the import has broken off after {}; run it again: {error}", counted(sent.count));
        written += result.map_err(|error| CliError::Failed(printable(&broken(error))))?;
        sent.add(page.len());
    }
    let kept = sent.count - written;
    let imported = format!("imported {} into {}", counted(written), entities.module);
    match args.change.output {
        DataOutput::Json => out.print_json(&json!({"imported": written, "existed": kept})).await,
        DataOutput::Table if kept == 0 => out.print(&imported).await,
        DataOutput::Table => {
            out.print(&format!("{imported}; {kept} existed, and only --overwrite replaces them")).await
        }
    }
}

/// Reads a file in pages.
fn pages(path: &Path) -> Result<impl Iterator<Item = Result<Vec<StoredEntity>, CliError>>, CliError> {
    let unreadable = |error: io::Error| unusable(path, "read", &error);
    if !path.metadata().map_err(unreadable)?.is_file() {
        return Err(unreadable(io::Error::other("it is read twice, so it must be a plain file")));
    }
    let mut lines = (1_u64..).zip(BufReader::new(File::open(path).map_err(unreadable)?).lines());
    let mut next_page = move || {
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < PAGE && bytes < PAGE_BYTES {
            let Some((number, line)) = lines.next() else { break };
            let line = line.map_err(unreadable)?;
            bytes += line.len();
            let bad = |problem| CliError::Refusal(printable(&format!("{}, line {number}: {problem}", path.display())));
            let line = line.trim_start_matches('\u{feff}').trim();
            if !line.is_empty() {
                page.push(Line::read(line).map_err(bad)?);
            }
        }
        Ok(Some(page).filter(|_| bytes > 0))
    };
    Ok(std::iter::from_fn(move || next_page().transpose()))
}

/// Makes a request again while the cluster says that it may work later.
async fn patiently<T>(request: impl AsyncFn() -> Result<T, CliError>) -> Result<T, CliError> {
    let began = Instant::now();
    loop {
        match request().await {
            Err(CliError::Server(response))
                if response.code() == Code::Unavailable && began.elapsed() < RETRY_TIMEOUT =>
            {
                eprintln!("waiting: {response}");
                sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}

fn counted(entities: u64) -> String {
    if entities == 1 { "1 entity".to_owned() } else { format!("{entities} entities") }
}
