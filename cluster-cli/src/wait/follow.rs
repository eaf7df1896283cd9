//! Drives a wait by watching the cluster and printing progress.

use std::{future::pending, time::Duration};

use futures_util::{Stream, StreamExt as _, stream};
use outpost_proto::admin::v1::{Cluster, MoveStatus};
use tokio::time::{self, Instant};
use tonic::Streaming;

use super::{WaitProgress, WaitSpec};
use crate::{admin::Admin, connect::AdminTarget, error::CliError, screen::ProgressDisplay};

/// How long to keep waiting for the requested placement once no modules are moving.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const RECONNECT_DELAY: Duration = Duration::from_millis(300);
const TICK: Duration = Duration::from_millis(100);

/// The outcome of a wait that ended without a timeout or an interruption.
#[derive(Debug)]
pub(crate) enum WaitOutcome {
    /// The cluster reached the goal, apart from any unmet targets described by `missing`.
    Done {
        cluster: Box<Cluster>,
        missing: Option<String>,
        /// The last observed status of the move, if the wait was for a move.
        movement: Option<MoveStatus>,
    },
    Failed(String),
}

/// Watches the cluster, starting with the view `first`, until the goal is reached or becomes unreachable.
///
/// # Errors
/// Returns an error if `limit` has elapsed since `start_time` or if the user presses Ctrl-C. In both cases, the cluster
/// continues to carry out the change.
pub(crate) async fn follow(
    node: &AdminTarget,
    first: Cluster,
    rest: Streaming<Cluster>,
    wait: &WaitSpec,
    start_time: Instant,
    limit: Duration,
) -> Result<WaitOutcome, CliError> {
    let mut screen = ProgressDisplay::stderr();
    let mut views = std::pin::pin!(stream::iter([first]).chain(views(node.clone(), rest)));
    let mut now = "started".to_owned();
    if let Some(initial_message) = &wait.initial_message {
        screen.step(start_time.elapsed(), initial_message);
        now.clone_from(initial_message);
    }
    let mut last_phase = String::new();
    let mut movement = None;
    // On a terminal, this text is redrawn on every tick with an updated elapsed time.
    let mut live = now.clone();
    let mut idle_deadline: Option<Instant> = None;
    let mut last = Box::new(Cluster::default());
    let mut ticks = time::interval(TICK);
    let progress_hint = || wait.progress_hint.clone();
    loop {
        let idle = async {
            match idle_deadline {
                Some(until) => time::sleep_until(until).await,
                None => pending().await,
            }
        };
        tokio::select! {
            Some(cluster) = views.next() => {
                let previous_deadline = idle_deadline.take();
                let progress = wait.on_cluster(&cluster);
                // The final view no longer lists the move, so retain the last status that we saw.
                movement = wait.movement(&cluster).cloned().or(movement);
                last = Box::new(cluster);
                match progress {
                    WaitProgress::Done => return Ok(WaitOutcome::Done { cluster: last, missing: None, movement }),
                    WaitProgress::Failed(reason) => return Ok(WaitOutcome::Failed(reason)),
                    WaitProgress::Stale(text) => now = text,
                    WaitProgress::Step { phase, text } => {
                        match phase == last_phase {
                            true => screen.more(start_time.elapsed(), &text),
                            false => screen.step(start_time.elapsed(), &text),
                        }
                        last_phase = phase;
                        now = text.clone();
                        live = text;
                    }
                    WaitProgress::Pending(text) => {
                        screen.now(start_time.elapsed(), &text);
                        now = text.clone();
                        live = text;
                    }
                    WaitProgress::Idle(text) => {
                        // Keep the existing deadline. A busy cluster produces new views constantly, which would
                        // otherwise postpone it forever.
                        idle_deadline = previous_deadline.or_else(|| Some(Instant::now() + IDLE_TIMEOUT));
                        now = text;
                    }
                }
            }
            () = idle => return Ok(WaitOutcome::Done { cluster: last, missing: Some(now), movement }),
            () = time::sleep_until(start_time + limit) => {
                let last = wait.details(&last).unwrap_or(now);
                return Err(CliError::WaitTimedOut { what: wait.what.clone(), limit, last, progress_hint: progress_hint() });
            }
            Ok(()) = tokio::signal::ctrl_c() => {
                return Err(CliError::Interrupted { what: wait.what.clone(), progress_hint: progress_hint() });
            }
            _ = ticks.tick(), if screen.is_terminal() => screen.now(start_time.elapsed(), &live),
        }
    }
}

/// Returns an endless stream of cluster views from `node`.
///
/// The stream reconnects if the connection is lost, since the change being watched continues regardless.
pub(crate) fn views(node: AdminTarget, stream: Streaming<Cluster>) -> impl Stream<Item = Cluster> {
    stream::unfold((node, Some(stream)), |(node, mut stream)| async move {
        loop {
            match &mut stream {
                Some(open) => match open.message().await {
                    Ok(Some(cluster)) => return Some((cluster, (node, stream))),
                    Ok(None) | Err(_) => stream = None,
                },
                None => {
                    time::sleep(RECONNECT_DELAY).await;
                    let again = async { Admin::at(node.clone()).await?.watch().await };
                    if let Ok((cluster, open)) = again.await {
                        return Some((cluster, (node, Some(open))));
                    }
                }
            }
        }
    })
}
