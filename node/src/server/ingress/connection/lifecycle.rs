//! Decides when a client is told to end its connection, and when the connection is closed.

use std::{future::pending, mem, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::{
    call::{
        activity::Activity,
        ending::{CutOff, LAST_WORDS},
    },
    security::{ConnectionLifetime, LifetimeEvent},
    server::ingress::front::Ending,
};

/// The next thing to do with a connection.
pub(super) enum Step {
    /// Tell the client to begin no more calls.
    Shutdown,
    Close,
}

/// The reasons why a connection may end, and those that it has met.
pub(super) struct Lifecycle {
    /// Ends the calls of the connection.
    pub(super) calls: CutOff,
    pub(super) ending: Ending,
    /// Cancelled once the client has sent something.
    pub(super) spoke: CancellationToken,
    activity: Arc<Activity>,
    lifetime: ConnectionLifetime,
    cut: CancellationToken,
    cut_passing: CancellationToken,
    port_closed: CancellationToken,
    grace: Duration,
    ends: bool,
    is_told: bool,
    is_old: bool,
    is_displaced: bool,
    streams_pass: bool,
    /// The time at which the connection is old, and then the one at which its calls are cut off.
    old_at: Option<Instant>,
    closed_at: Option<Instant>,
}

impl Lifecycle {
    pub(super) fn new(connection: &super::Connection, activity: Arc<Activity>, lifetime: ConnectionLifetime) -> Self {
        let settings = &connection.settings;
        let age = settings.max_connection_age.map(|age| age.get().mul_f64(rand::random_range(0.9..1.1)));
        Self {
            calls: CutOff::of_connection(Arc::clone(&activity)),
            ending: Ending::default(),
            spoke: CancellationToken::new(),
            activity,
            lifetime,
            cut: connection.cut.child_token(),
            cut_passing: connection.cut_passing.clone(),
            port_closed: connection.port_closed.clone(),
            grace: settings.max_connection_age_grace.get(),
            ends: false,
            is_told: false,
            is_old: false,
            is_displaced: false,
            streams_pass: true,
            old_at: age.map(|age| Instant::now() + age),
            closed_at: None,
        }
    }

    /// Waits for the next step. `idle` is the number of holders of `calls` while no call runs. Cancel safe.
    pub(super) async fn next(&mut self, idle: usize) -> Step {
        loop {
            tokio::select! {
                biased;
                () = self.cut.cancelled(), if self.closed_at.is_none() => {
                    if self.calls.holders() <= idle {
                        return Step::Close;
                    }
                    self.calls.cut();
                    self.closed_at = Some(Instant::now() + LAST_WORDS);
                }
                () = reached(self.closed_at) => return Step::Close,
                event = self.lifetime.passes() => {
                    if event == LifetimeEvent::Over {
                        tracing::info!("closed a connection, because its certificate is no longer valid");
                        return Step::Close;
                    }
                    self.ending.give();
                    self.ends = true;
                }
                () = reached(self.old_at) => self.age(),
                // The client hears of the end first, since it may have a call on its way.
                () = self.activity.displaced.cancelled(), if !self.is_displaced => {
                    self.is_displaced = true;
                    self.ends = true;
                    self.is_old = true;
                    self.old_at = Some(Instant::now() + LAST_WORDS);
                }
                () = self.cut_passing.cancelled(), if self.streams_pass => {
                    self.streams_pass = false;
                    self.calls.cut_passing();
                }
                () = self.port_closed.cancelled(), if !self.ends => self.ends = true,
                // A client that has sent nothing yet is not told. Its connection would be closed, with a call that may be
                // on its way.
                () = self.spoke.cancelled(), if self.ends && !self.is_told => {
                    self.is_told = true;
                    return Step::Shutdown;
                }
            }
        }
    }

    fn age(&mut self) {
        if mem::replace(&mut self.is_old, true) {
            self.old_at = None;
            self.cut.cancel();
        } else {
            self.old_at = Some(Instant::now() + self.grace);
            self.ends = true;
        }
    }
}

async fn reached(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}
