//! The `move` command, which starts, watches or aborts a module move.
//!
//! ```text
//! --to ────▶ Move ──┐
//! --wait ───────────┼──▶ MoveReporter ─▶ wait ─▶ events ─▶ MoveOutcome ─▶ report
//! --id ─────────────┘
//! --abort ─▶ AbortMove
//! ```
//!
//! Moves are driven by the cluster and continue if the CLI exits. The user can reattach to a move by repeating the
//! command or by passing the move ID.

mod report;

use outpost_proto::admin::v1::{AbortMoveRequest, Changed, ClusterModule, ModuleHost, MoveRequest, MoveStatus};
use outpost_proto::external::TARGET;
use tokio::time::Instant;

use self::report::{MoveReporter, MoveSummary};
use super::{ClusterOperation, FIXED, ResultText, author, rule::wait_for};
use crate::{
    admin::Admin,
    args::moving::MoveArgs,
    ask::confirm,
    error::CliError,
    inspect::moves,
    names,
    output::Output,
    text::{epoch_suffix, time},
    wait::{
        DesiredHosts, WaitGoal, WaitSpec,
        follow::WaitOutcome,
        host_names, is_switching,
        movement::{MoveOutcome, move_outcome},
        problem_suffix,
    },
};

pub(crate) async fn run(args: &MoveArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = ClusterOperation::open(&args.change.node).await?;
    let module = names::module(&operation.before, &args.module)?.clone();
    match &args.to {
        Some(to) => start_move(args, to, operation, module, out).await,
        None if is_switching(&module) && args.abort => {
            let name = &module.name;
            let current_hosts = if module.kind == TARGET { TARGET.to_owned() } else { host_names(&module) };
            Err(CliError::Failed(format!(
                "cannot abort the move of `{name}` to {} because it is a placement change; run `outpost move {name} \
                 --to {current_hosts}` to revert it",
                module.moving_to
            )))
        }
        None if is_switching(&module) => {
            let changed =
                Changed { index: operation.before.index, placement: operation.before.placement, changed: false };
            follow_external(args, operation, &module, &module.moving_to, changed, out).await
        }
        None if args.abort => abort(args, operation, &module, out).await,
        None => attach(args, operation, module, out).await,
    }
}

async fn start_move(
    args: &MoveArgs,
    to: &str,
    mut operation: ClusterOperation,
    before: ClusterModule,
    out: &mut Output,
) -> Result<(), CliError> {
    // A node could itself be named `external`, in which case the node wins unless `--address` was given.
    let to_external = to == TARGET && (args.address.is_some() || names::node(&operation.before, to).is_err());
    if !to_external {
        if args.address.is_some() {
            return Err(CliError::InvalidInput(format!("--address requires `--to external`, but found `--to {to}`")));
        }
        names::node(&operation.before, to)?;
    }
    let current_hosts = host_names(&before);
    let discard_state = args.discard_state
        || (before.state_class == FIXED
            && current_hosts != to
            && confirm(&format!(
                "The in-memory state of {} cannot be transferred and will be lost if it is moved off {current_hosts}. \
                 Continue?",
                before.name
            )));
    // Start the clock after the prompt, so that the time spent waiting for the user is not counted.
    let start_time = Instant::now();
    let request = MoveRequest {
        module: before.name.clone(),
        node: to.to_owned(),
        check_index: args.check_index,
        discard_state,
        address: args.address.clone().unwrap_or_default(),
        author: author(&args.change),
        reason: args.reason.text.clone(),
    };
    let result = operation.admin.ask("the move request", operation.admin.client().r#move(request)).await;
    let changed = result.map_err(|error| with_remedy(error, &before))?;
    if to_external || before.kind == TARGET || is_switching(&before) {
        return follow_external(args, operation, &before, to, changed, out).await;
    }
    if !before.shards.is_empty() {
        return follow_shards(args, operation, to, changed, out).await;
    }
    if before.kind == "replicated" {
        let reporter = MoveReporter::new(&before, &host_names(&before), to, changed);
        return follow_replicas(args, operation, reporter, out).await;
    }
    if changed.changed {
        let initial_message = format!("started move {}", changed.index);
        let reporter = MoveReporter::new(&before, &host_names(&before), to, changed).started_at(start_time);
        return follow(args, operation, reporter, initial_message, out).await;
    }
    // The module is already on the target or moving there. Another operator may have started that move after we read
    // the first view, so we need a newer view to tell the two cases apart.
    operation.catch_up(changed.index).await?;
    let now = names::module(&operation.before, &args.module)?.clone();
    match &now.active_move {
        Some(movement) if movement.to == to => follow_movement(args, operation, &now, movement, changed, out).await,
        _ if now.hosts.iter().any(|host| host.node == to) => {
            let reporter = MoveReporter::new(&now, "", to, changed);
            reporter.print_unchanged(args.change.output, &now, out).await
        }
        // The move finished before we could observe it.
        _ => {
            let reporter = MoveReporter::new(&now, &host_names(&before), to, changed);
            follow(args, operation, reporter, format!("move {} was already in progress", changed.index), out).await
        }
    }
}

/// Watches a move to or from an external service.
async fn follow_external(
    args: &MoveArgs,
    operation: ClusterOperation,
    before: &ClusterModule,
    to: &str,
    changed: Changed,
    out: &mut Output,
) -> Result<(), CliError> {
    let module = &before.name;
    let output = args.change.output;
    let start_time = Instant::now();
    let reporter = MoveReporter::new(before, &host_names(before), to, changed);
    if !changed.changed && !is_switching(before) {
        return reporter.print_unchanged(output, before, out).await;
    }
    let Some(limit) = args.wait.limit() else { return reporter.print_in_progress(output, out).await };
    let wait = WaitSpec {
        what: format!("the move of {module} to {to}"),
        goal: WaitGoal::Switched { module: module.clone() },
        index: changed.index,
        initial_message: None,
        progress_hint: format!(
            "the move continues in the background (run `outpost module describe {module}` to check its progress)"
        ),
    };
    let cluster = match operation.wait(&wait, start_time, limit).await? {
        WaitOutcome::Done { cluster, .. } => cluster,
        WaitOutcome::Failed(reason) => return reporter.print_failed(output, "failed", &reason, out).await,
    };
    let now = names::module(&cluster, module)?;
    if (now.kind == TARGET) != (to == TARGET) {
        return reporter.print_failed(output, "failed", "the placement was changed during the move", out).await;
    }
    let hosts = host_names(now);
    if now.kind == "exclusive" && hosts != to {
        let reason = format!("the module was placed on {hosts} instead; run `outpost cluster log` for details");
        return reporter.print_failed(output, "failed", &reason, out).await;
    }
    let reporter = MoveReporter::new(before, &host_names(before), &hosts, changed);
    reporter
        .print_moved(
            output,
            MoveSummary { module: now, elapsed: Some(start_time.elapsed()), movement: None, moved: None },
            out,
        )
        .await
}

/// Watches the progress of moving a module's shards to the node `to`.
async fn follow_shards(
    args: &MoveArgs,
    operation: ClusterOperation,
    to: &str,
    changed: Changed,
    out: &mut Output,
) -> Result<(), CliError> {
    let module = args.module.clone();
    let limit = args.wait.limit();
    let done = format!("all shards of {module} {} {to}", if limit.is_some() { "are on" } else { "are moving to" });
    let what = format!("the move of {module} to {to}");
    let progress_hint =
        "the move continues in the background (run `outpost module list --moving` to check its progress)".to_owned();
    let wait = WaitSpec {
        what,
        goal: WaitGoal::ShardsMoved { module, to: to.to_owned() },
        index: changed.index,
        initial_message: None,
        progress_hint,
    };
    operation
        .finish(changed, &wait, limit, ResultText { output: args.change.output, done: &done, unchanged: &done }, out)
        .await
}

/// Watches the move of a replicated module, which completes once the target is its only host.
async fn follow_replicas(
    args: &MoveArgs,
    operation: ClusterOperation,
    reporter: MoveReporter,
    out: &mut Output,
) -> Result<(), CliError> {
    let module = &args.module;
    let Some(limit) = args.wait.limit() else { return reporter.print_in_progress(args.change.output, out).await };
    let wait = wait_for(module, DesiredHosts::Nodes(vec![reporter.to.clone()]), reporter.id());
    match operation.wait(&wait, Instant::now(), limit).await? {
        WaitOutcome::Done { missing: None, .. } => reporter.print_single_replica(args.change.output, out).await,
        WaitOutcome::Done { missing: Some(reason), .. } | WaitOutcome::Failed(reason) => {
            Err(CliError::Failed(format!("failed to move all replicas of `{module}` to {}: {reason}", reporter.to)))
        }
    }
}

/// Appends the module's active move, if any, to a server error, since that move is the likely cause.
fn with_remedy(error: CliError, module: &ClusterModule) -> CliError {
    match (&error, &module.active_move) {
        (CliError::Server(response), Some(movement)) => CliError::Failed(format!(
            "{response}\n  move {}\n  run `outpost move {module} --wait` to watch that move, or `outpost move \
             {module} --abort` to abort it",
            moves::line(movement, module),
            module = module.name
        )),
        _ => error,
    }
}

/// Attaches to a move that was started earlier.
async fn attach(
    args: &MoveArgs,
    operation: ClusterOperation,
    module: ClusterModule,
    out: &mut Output,
) -> Result<(), CliError> {
    let name = &module.name;
    let placement = operation.before.placement;
    let found = |id| Changed { index: id, placement, changed: false };
    match (&module.active_move, args.id) {
        (Some(movement), requested) if requested.is_none_or(|id| id == movement.id) => {
            follow_movement(args, operation, &module, movement, found(movement.id), out).await
        }
        (Some(movement), Some(id)) => Err(CliError::Failed(format!(
            "move {id} of `{name}` is not in progress; the active move is {}; run `outpost move {name} --wait` to \
             watch it",
            moves::line(movement, &module)
        ))),
        (None, Some(id)) => {
            // The move may have finished already, in which case we can still report it from the cluster log.
            let events = operation.admin.events_of(Some(name), id).await?;
            let started = events.iter().find(|event| event.index == id && event.kind == "move-started");
            let Some(started) = started else {
                return Err(CliError::Failed(format!(
                    "move {id} of `{name}` is not in progress and was not found in the cluster log (the module is on \
                     {}); run `outpost module list --moving` to list active moves",
                    host_names(&module)
                )));
            };
            let reporter = MoveReporter::new(&module, "", &started.node, found(id));
            follow(args, operation, reporter, format!("move {id}: {}", started.text), out).await
        }
        (None, None) | (Some(_), None) => Err(CliError::Failed(format!(
            "module `{name}` is on {}{} and has no move in progress; run `outpost move {name} --to NODE` to \
             start one",
            host_names(&module),
            epoch_suffix(&module)
        ))),
    }
}

async fn follow_movement(
    args: &MoveArgs,
    operation: ClusterOperation,
    module: &ClusterModule,
    movement: &MoveStatus,
    changed: Changed,
    out: &mut Output,
) -> Result<(), CliError> {
    let changed = Changed { index: movement.id, ..changed };
    let reporter = MoveReporter::new(module, &movement.from, &movement.to, changed);
    let since = if movement.started_ms == 0 { String::new() } else { format!(" since {}", time(movement.started_ms)) };
    let author = if movement.author.is_empty() { String::new() } else { format!(" (by {})", movement.author) };
    follow(args, operation, reporter, format!("move {} in progress{since}{author}", movement.id), out).await
}

/// Waits for a move to finish, unless `--no-wait` was given, and prints the outcome.
async fn follow(
    args: &MoveArgs,
    operation: ClusterOperation,
    reporter: MoveReporter,
    initial_message: String,
    out: &mut Output,
) -> Result<(), CliError> {
    let output = args.change.output;
    let Some(limit) = args.wait.limit() else { return reporter.print_in_progress(output, out).await };
    let module = reporter.module.clone();
    let to = reporter.to.clone();
    let id = reporter.id();
    let again = format!("run `outpost move {module} --id {id}` to watch it");
    let wait = WaitSpec {
        what: format!("the move of {module} to {to}"),
        goal: WaitGoal::Moved { module: module.clone(), to: to.clone(), id },
        index: id,
        initial_message: Some(initial_message),
        progress_hint: format!(
            "the move continues in the background ({again}, or `outpost move {module} --abort` to abort it)"
        ),
    };
    let outcome = operation.wait(&wait, reporter.start_time().unwrap_or_else(Instant::now), limit).await?;
    // Read the clock first so that the time spent fetching events is not reported as part of the move.
    let elapsed = reporter.start_time().map(|start_time| start_time.elapsed());
    let ended = match Admin::connect(&args.change.node).await {
        Ok(admin) => admin.events_of(Some(&module), id).await.map(|events| move_outcome(&events, &module, id)),
        Err(error) => Err(error),
    };
    // If the events are unavailable, we fall back to inferring the outcome from the last cluster view.
    let ended = ended.unwrap_or(MoveOutcome::Unknown);
    match (outcome, ended) {
        (_, MoveOutcome::Interrupted { outcome, reason }) => reporter.print_failed(output, outcome, &reason, out).await,
        (WaitOutcome::Failed(reason), _) => reporter.print_failed(output, "failed", &reason, out).await,
        (WaitOutcome::Done { cluster, movement, .. }, move_outcome) => {
            let now = names::module(&cluster, &module)?;
            let moved = match move_outcome {
                MoveOutcome::Moved(moved) => Some(moved),
                MoveOutcome::Unknown if is_serving(now, &to) => None,
                _ => {
                    let reason = format!(
                        "the module is on {} and the cluster log has no record of how the move ended{}",
                        host_names(now),
                        problem_suffix(now)
                    );
                    return reporter.print_failed(output, "unknown", &reason, out).await;
                }
            };
            reporter.print_moved(output, MoveSummary { module: now, elapsed, movement, moved }, out).await
        }
    }
}

fn is_serving(module: &ClusterModule, node: &str) -> bool {
    module.hosts.iter().any(|ModuleHost { node: host, state, .. }| host == node && state == "serving")
}

async fn abort(
    args: &MoveArgs,
    operation: ClusterOperation,
    module: &ClusterModule,
    out: &mut Output,
) -> Result<(), CliError> {
    let name = &module.name;
    let requested = |movement: &&MoveStatus| args.id.is_none_or(|id| id == movement.id);
    // Once the target owns the module, the move can no longer be aborted.
    if let Some(movement) = module.active_move.as_ref().filter(requested)
        && movement.phase == "activating"
    {
        return Err(CliError::Failed(format!(
            "cannot abort move {} of `{name}`: {} is already the owner{}; to move it back, run `outpost \
             move {name} --wait` and then `outpost move {name} --to {}`",
            movement.id,
            movement.to,
            epoch_suffix(module),
            movement.from
        )));
    }
    let request = AbortMoveRequest {
        module: name.clone(),
        move_id: args.id.unwrap_or_default(),
        author: author(&args.change),
        reason: args.reason.text.clone(),
    };
    let mut client = operation.admin.client();
    let result = operation.admin.ask("the abort request", client.abort_move(request)).await;
    let changed = result.map_err(|error| match error {
        CliError::Server(response) => CliError::Failed(format!(
            "{response}\n  no move was aborted; run `outpost module list --moving` to list active moves"
        )),
        other => other,
    })?;
    report::print_aborted(args.change.output, module, changed, out).await
}
