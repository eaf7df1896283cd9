//! Reads views of the cluster until a wait ends.

use std::{future::pending, time::Duration};

use futures_util::{Stream, StreamExt as _, stream};
use outpost_proto::admin::v1::{Cluster, MoveStatus};
use tokio::time::{self, Instant};
use tonic::Streaming;

use super::{Progress, Wait};
use crate::{admin::Admin, connect::Target, error::CliError, screen::Screen};

/// The time without any move after which the remaining targets count as missed.
const QUIET: Duration = Duration::from_secs(2);
const RECONNECT: Duration = Duration::from_millis(300);
const TICK: Duration = Duration::from_millis(100);

/// The outcome of a wait that neither the time limit nor the user ended.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The cluster has reached the goal, except for what `missing` names.
    Done {
        cluster: Box<Cluster>,
        missing: Option<String>,
        /// The last state of the move that the wait was about.
        movement: Option<MoveStatus>,
    },
    Failed(String),
}

/// Reads views, beginning with `first`, until the goal is reached. Waits at most until `limit` after `began`.
///
/// # Errors
/// The end of the time limit, or Ctrl-C. In both cases the change continues.
pub(crate) async fn follow(
    node: &Target,
    first: Cluster,
    rest: Streaming<Cluster>,
    wait: &Wait,
    began: Instant,
    limit: Duration,
) -> Result<Outcome, CliError> {
    let mut screen = Screen::stderr();
    let mut views = std::pin::pin!(stream::iter([first]).chain(views(node.clone(), rest)));
    let mut now = "begun".to_owned();
    if let Some(opening) = &wait.opening {
        screen.step(began.elapsed(), opening);
        now.clone_from(opening);
    }
    let mut reached = String::new();
    let mut movement = None;
    // The text that a terminal shows beside the time until the next view.
    let mut live = now.clone();
    let mut quiet_until: Option<Instant> = None;
    let mut last = Box::new(Cluster::default());
    let mut ticks = time::interval(TICK);
    let goes_on = || wait.goes_on.clone();
    loop {
        let quiet = async {
            match quiet_until {
                Some(until) => time::sleep_until(until).await,
                None => pending().await,
            }
        };
        tokio::select! {
            Some(cluster) = views.next() => {
                let quiet_before = quiet_until.take();
                let progress = wait.on_cluster(&cluster);
                movement = wait.movement(&cluster).cloned().or(movement);
                last = Box::new(cluster);
                match progress {
                    Progress::Done => return Ok(Outcome::Done { cluster: last, missing: None, movement }),
                    Progress::Failed(why) => return Ok(Outcome::Failed(why)),
                    Progress::Behind(text) => now = text,
                    Progress::Step { phase, text } => {
                        match phase == reached {
                            true => screen.more(began.elapsed(), &text),
                            false => screen.step(began.elapsed(), &text),
                        }
                        reached = phase;
                        now = text.clone();
                        live = text;
                    }
                    Progress::Going(text) => {
                        screen.now(began.elapsed(), &text);
                        now = text.clone();
                        live = text;
                    }
                    Progress::Quiet(text) => {
                        // A busy cluster has new views all the time. They must not put the end off.
                        quiet_until = quiet_before.or_else(|| Some(Instant::now() + QUIET));
                        now = text;
                    }
                }
            }
            () = quiet => return Ok(Outcome::Done { cluster: last, missing: Some(now), movement }),
            () = time::sleep_until(began + limit) => {
                let last = wait.in_full(&last).unwrap_or(now);
                return Err(CliError::WaitTimedOut { what: wait.what.clone(), limit, last, goes_on: goes_on() });
            }
            Ok(()) = tokio::signal::ctrl_c() => {
                return Err(CliError::Interrupted { what: wait.what.clone(), goes_on: goes_on() });
            }
            _ = ticks.tick(), if screen.is_terminal() => screen.now(began.elapsed(), &live),
        }
    }
}

/// Streams a node's views. If the stream breaks, the function connects again, since the change continues without the
/// tool.
pub(crate) fn views(node: Target, stream: Streaming<Cluster>) -> impl Stream<Item = Cluster> {
    stream::unfold((node, Some(stream)), |(node, mut stream)| async move {
        loop {
            match &mut stream {
                Some(open) => match open.message().await {
                    Ok(Some(cluster)) => return Some((cluster, (node, stream))),
                    Ok(None) | Err(_) => stream = None,
                },
                None => {
                    time::sleep(RECONNECT).await;
                    let again = async { Admin::at(node.clone()).await?.watch().await };
                    if let Ok((cluster, open)) = again.await {
                        return Some((cluster, (node, Some(open))));
                    }
                }
            }
        }
    })
}
