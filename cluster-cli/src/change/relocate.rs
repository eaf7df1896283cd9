//! `move`: begins a move, follows a running one, or aborts it.
//!
//! ```text
//! --to ────▶ Move ──┐
//! --wait ───────────┼──▶ Course ─▶ wait ─▶ events ─▶ Ending ─▶ report
//! --id ─────────────┘    which move        what became of it
//! --abort ─▶ AbortMove
//! ```
//!
//! A move continues without the tool. A user who has lost sight of a move can follow it again, by the same command or
//! by the move's id.

mod report;

use outpost_proto::admin::v1::{AbortMoveRequest, Changed, ClusterModule, ModuleHost, MoveRequest, MoveStatus};
use outpost_proto::external::TARGET;
use tokio::time::Instant;

use self::report::{Course, MoveEnd};
use super::{FIXED, Operation, ResultText, by, rule::wait_for};
use crate::{
    admin::Admin,
    args::moving::MoveArgs,
    ask::agrees,
    error::CliError,
    look::moves,
    names,
    output::Output,
    text::time,
    wait::{
        Goal, Hosts, Wait, faults,
        follow::Outcome,
        host_names, is_switching,
        movement::{Ending, ending},
    },
};

pub(crate) async fn run(args: &MoveArgs, out: &mut Output) -> Result<(), CliError> {
    let operation = Operation::open(&args.change.node).await?;
    let module = names::module(&operation.before, &args.module)?.clone();
    match &args.to {
        Some(to) => begin(args, to, operation, module, out).await,
        None if is_switching(&module) && args.abort => {
            let name = &module.name;
            let stays = if module.kind == TARGET { TARGET.to_owned() } else { host_names(&module) };
            Err(CliError::Failed(format!(
                "the move of {name} to {} is a change of the placement; `outpost move {name} --to {stays}` or `outpost placement rollback` \
                 gives it up",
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

async fn begin(
    args: &MoveArgs,
    to: &str,
    mut operation: Operation,
    before: ClusterModule,
    out: &mut Output,
) -> Result<(), CliError> {
    let leaves = to == TARGET && (args.address.is_some() || names::node(&operation.before, to).is_err());
    if !leaves {
        if args.address.is_some() {
            return Err(CliError::Refusal(format!("--address is for `--to external`, and not for `--to {to}`")));
        }
        names::node(&operation.before, to)?;
    }
    let stays = host_names(&before);
    let lose_state = args.discard_state
        || (before.state_class == FIXED
            && stays != to
            && agrees(&format!(
                "{}'s state can't travel: what it has in memory on {stays} will be lost. Move it?",
                before.name
            )));
    let began = Instant::now();
    let request = MoveRequest {
        module: before.name.clone(),
        node: to.to_owned(),
        check_index: args.check_index,
        discard_state: lose_state,
        address: args.address.clone().unwrap_or_default(),
        author: by(&args.change),
        reason: args.reason.text.clone(),
    };
    let asked = operation.admin.ask("the request to move", operation.admin.client().r#move(request)).await;
    let changed = asked.map_err(|error| with_remedy(error, &before))?;
    if leaves || before.kind == TARGET || is_switching(&before) {
        return follow_external(args, operation, &before, to, changed, out).await;
    }
    if !before.shards.is_empty() {
        return follow_shards(args, operation, to, changed, out).await;
    }
    if before.kind == "replicated" {
        let course = Course::new(&before, &host_names(&before), to, changed);
        return follow_replicas(args, operation, course, out).await;
    }
    if changed.changed {
        let opening = format!("begun, as move {}", changed.index);
        let course = Course::new(&before, &host_names(&before), to, changed).started_at(began);
        return follow(args, operation, course, opening, out).await;
    }
    // The module is already at the target, or moving there. Another operator may have begun that move after the first
    // view.
    operation.catch_up(changed.index).await?;
    let now = names::module(&operation.before, &args.module)?.clone();
    match &now.active_move {
        Some(movement) if movement.to == to => follow_movement(args, operation, &now, movement, changed, out).await,
        _ if now.hosts.iter().any(|host| host.node == to) => {
            let course = Course::new(&now, "", to, changed);
            course.is_there(args.change.output, now.epoch, out).await
        }
        // The move has ended in the meantime.
        _ => {
            let course = Course::new(&now, &host_names(&before), to, changed);
            follow(args, operation, course, format!("move {} was under way", changed.index), out).await
        }
    }
}

/// Follows a move out of the program, or back in.
async fn follow_external(
    args: &MoveArgs,
    operation: Operation,
    before: &ClusterModule,
    to: &str,
    changed: Changed,
    out: &mut Output,
) -> Result<(), CliError> {
    let module = &before.name;
    let output = args.change.output;
    let began = Instant::now();
    let course = Course::new(before, &host_names(before), to, changed);
    if !changed.changed && !is_switching(before) {
        return course.is_there(output, before.epoch, out).await;
    }
    let Some(limit) = args.wait.limit() else { return course.is_under_way(output, out).await };
    let wait = Wait {
        what: format!("the move of {module} to {to}"),
        goal: Goal::Switched { module: module.clone() },
        index: changed.index,
        opening: None,
        goes_on: format!("it goes on: `outpost module describe {module}` tells what it waits for"),
    };
    let cluster = match operation.wait(&wait, began, limit).await? {
        Outcome::Done { cluster, .. } => cluster,
        Outcome::Failed(why) => return course.has_failed(output, "failed", &why, out).await,
    };
    let now = names::module(&cluster, module)?;
    if (now.kind == TARGET) != (to == TARGET) {
        return course.has_failed(output, "failed", "somebody has changed the placement meanwhile", out).await;
    }
    let hosts = host_names(now);
    if now.kind == "exclusive" && hosts != to {
        let why = format!("{to} did not take it, and it is on {hosts} now; `outpost cluster log` tells why");
        return course.has_failed(output, "failed", &why, out).await;
    }
    let course = Course::new(before, &host_names(before), &hosts, changed);
    course
        .has_moved(
            output,
            MoveEnd { epoch: now.epoch, elapsed: Some(began.elapsed()), movement: None, moved: None },
            out,
        )
        .await
}

/// Follows the moves of all shards of a module.
async fn follow_shards(
    args: &MoveArgs,
    operation: Operation,
    to: &str,
    changed: Changed,
    out: &mut Output,
) -> Result<(), CliError> {
    let module = args.module.clone();
    let limit = args.wait.limit();
    let done = format!("all shards of {module} {} {to}", if limit.is_some() { "are on" } else { "go to" });
    let what = format!("the move of {module} to {to}");
    let goes_on = "the move continues; see `outpost module list --moving`".to_owned();
    let wait =
        Wait { what, goal: Goal::Gathered { module, to: to.to_owned() }, index: changed.index, opening: None, goes_on };
    operation
        .finish(changed, &wait, limit, ResultText { output: args.change.output, done: &done, already: &done }, out)
        .await
}

/// Follows the move of a replicated module, which leaves all its other hosts.
async fn follow_replicas(
    args: &MoveArgs,
    operation: Operation,
    course: Course,
    out: &mut Output,
) -> Result<(), CliError> {
    let module = &args.module;
    let Some(limit) = args.wait.limit() else { return course.is_under_way(args.change.output, out).await };
    let wait = wait_for(module, Hosts::Nodes(vec![course.to.clone()]), course.id());
    match operation.wait(&wait, Instant::now(), limit).await? {
        Outcome::Done { missing: None, .. } => course.is_alone(args.change.output, out).await,
        Outcome::Done { missing: Some(why), .. } | Outcome::Failed(why) => {
            Err(CliError::Failed(format!("{module} is not on {} alone: {why}", course.to)))
        }
    }
}

/// Names the move in progress if that may be the reason for the error.
fn with_remedy(error: CliError, module: &ClusterModule) -> CliError {
    match (&error, &module.active_move) {
        (CliError::Server(response), Some(movement)) => CliError::Failed(format!(
            "{response}\n  move {}\n  `outpost move {module} --wait` follows it, and `outpost move {module} --abort` gives \
             it up",
            moves::line(movement, module.epoch),
            module = module.name
        )),
        _ => error,
    }
}

/// Follows a move that is already under way.
async fn attach(
    args: &MoveArgs,
    operation: Operation,
    module: ClusterModule,
    out: &mut Output,
) -> Result<(), CliError> {
    let name = &module.name;
    let placement = operation.before.placement;
    let found = |id| Changed { index: id, placement, changed: false };
    match (&module.active_move, args.id) {
        (Some(movement), wanted) if wanted.is_none_or(|id| id == movement.id) => {
            follow_movement(args, operation, &module, movement, found(movement.id), out).await
        }
        (Some(movement), Some(id)) => Err(CliError::Failed(format!(
            "move {id} of {name} is not under way, but another one: {}; `outpost move {name} --wait` follows that",
            moves::line(movement, module.epoch)
        ))),
        (None, Some(id)) => {
            let events = operation.admin.events_of(Some(name), id).await?;
            let started = events.iter().find(|event| event.index == id && event.kind == "move-started");
            let Some(started) = started else {
                return Err(CliError::Failed(format!(
                    "no move {id} of {name} is under way, and no event is kept that tells of one; {name} is on {}, and \
                     `outpost module list --moving` lists what is under way",
                    host_names(&module)
                )));
            };
            let course = Course::new(&module, "", &started.node, found(id));
            follow(args, operation, course, format!("move {id}: {}", started.text), out).await
        }
        (None, None) | (Some(_), None) => Err(CliError::Failed(format!(
            "no move of {name} is under way: it is on {} (epoch {}); begin one with `outpost move {name} --to NODE`",
            host_names(&module),
            module.epoch
        ))),
    }
}

async fn follow_movement(
    args: &MoveArgs,
    operation: Operation,
    module: &ClusterModule,
    movement: &MoveStatus,
    changed: Changed,
    out: &mut Output,
) -> Result<(), CliError> {
    let changed = Changed { index: movement.id, ..changed };
    let course = Course::new(module, &movement.from, &movement.to, changed);
    let since = if movement.started_ms == 0 { String::new() } else { format!(" since {}", time(movement.started_ms)) };
    let by = if movement.author.is_empty() { String::new() } else { format!(" (by {})", movement.author) };
    follow(args, operation, course, format!("move {} is under way{since}{by}", movement.id), out).await
}

/// Follows a move to its end unless the user asked not to, and prints the outcome.
async fn follow(
    args: &MoveArgs,
    operation: Operation,
    course: Course,
    opening: String,
    out: &mut Output,
) -> Result<(), CliError> {
    let output = args.change.output;
    let Some(limit) = args.wait.limit() else { return course.is_under_way(output, out).await };
    let module = course.module.clone();
    let to = course.to.clone();
    let id = course.id();
    let again = format!("`outpost move {module} --id {id}` follows it again");
    let wait = Wait {
        what: format!("the move of {module} to {to}"),
        goal: Goal::Moved { module: module.clone(), to: to.clone(), id },
        index: id,
        opening: Some(opening),
        goes_on: format!("it goes on: {again}, and `outpost move {module} --abort` gives it up"),
    };
    let outcome = operation.wait(&wait, course.began().unwrap_or_else(Instant::now), limit).await?;
    // The time is taken before any further request.
    let elapsed = course.began().map(|began| began.elapsed());
    let ended = match Admin::connect(&args.change.node).await {
        Ok(admin) => admin.events_of(Some(&module), id).await.map(|events| ending(&events, &module, id)),
        Err(error) => Err(error),
    };
    // The outcome is known without the events. They add details.
    let ended = ended.unwrap_or(Ending::Unknown);
    match (outcome, ended) {
        (_, Ending::Otherwise { outcome, reason }) => course.has_failed(output, outcome, &reason, out).await,
        (Outcome::Failed(why), _) => course.has_failed(output, "failed", &why, out).await,
        (Outcome::Done { cluster, movement, .. }, ending) => {
            let now = names::module(&cluster, &module)?;
            let moved = match ending {
                Ending::Moved(moved) => Some(moved),
                Ending::Unknown if serves(now, &to) => None,
                _ => {
                    let why =
                        format!("it is on {}, and no event is kept that tells why{}", host_names(now), faults(now));
                    return course.has_failed(output, "unknown", &why, out).await;
                }
            };
            course.has_moved(output, MoveEnd { epoch: now.epoch, elapsed, movement, moved }, out).await
        }
    }
}

fn serves(module: &ClusterModule, node: &str) -> bool {
    module.hosts.iter().any(|ModuleHost { node: host, state, .. }| host == node && state == "serving")
}

async fn abort(
    args: &MoveArgs,
    operation: Operation,
    module: &ClusterModule,
    out: &mut Output,
) -> Result<(), CliError> {
    let name = &module.name;
    let wanted = |movement: &&MoveStatus| args.id.is_none_or(|id| id == movement.id);
    if let Some(movement) = module.active_move.as_ref().filter(wanted)
        && movement.phase == "activating"
    {
        return Err(CliError::Failed(format!(
            "move {} of {name} can't be given up any more: {} is the owner since epoch {}; follow it with `outpost move \
             {name} --wait`, then move it back with `outpost move {name} --to {}`",
            movement.id, movement.to, module.epoch, movement.from
        )));
    }
    let request = AbortMoveRequest {
        module: name.clone(),
        move_id: args.id.unwrap_or_default(),
        author: by(&args.change),
        reason: args.reason.text.clone(),
    };
    let mut client = operation.admin.client();
    let asked = operation.admin.ask("the request to give the move up", client.abort_move(request)).await;
    let changed = asked.map_err(|error| match error {
        CliError::Server(response) => CliError::Failed(format!(
            "{response}\n  `outpost module list --moving` lists what is under way; nothing was given up"
        )),
        other => other,
    })?;
    report::given_up(args.change.output, module, changed, out).await
}
