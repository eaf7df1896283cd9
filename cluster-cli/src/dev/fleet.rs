//! A pure state machine that decides when to start, stop and restart the nodes of a local cluster.
//!
//! New builds are deployed with a rolling restart: each node must be ready on the new build before the next one is
//! stopped. If a node exits, times out or fails to start a module, all nodes are rolled back to the last good build.
//!
//! A successful rolling restart only reports its start and end. Individual nodes are mentioned when they are affected
//! by a command or when something goes wrong.

use super::{command::ConsoleCommand, flags::name};
use crate::{exit, text::count};

/// Description of a successful exit status in [`FleetEvent::Exited`].
pub(super) const CLEAN_EXIT: &str = "exit code 0";

/// An input to the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FleetEvent {
    Typed(ConsoleCommand),
    /// A new build with the given number is available.
    Built(u64),
    /// A readiness probe finished. On failure, `ready` holds the reason why the node is not ready.
    Probed {
        node: usize,
        run: u64,
        ready: Result<Vec<FailedStart>, String>,
    },
    /// Stdin was closed, so no more commands will arrive.
    StdinClosed,
    /// A node exited or could not be spawned.
    Exited {
        node: usize,
        exit_reason: String,
    },
    /// Ctrl-C or another termination signal was received.
    Interrupt,
    /// A node's stop timeout elapsed.
    DeadlinePassed {
        node: usize,
        run: u64,
    },
}

/// A module that failed to start on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FailedStart {
    pub(super) node: usize,
    pub(super) module: String,
}

/// A side effect for the caller to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FleetAction {
    /// Start a node with the desired build.
    Start(usize),
    /// Probe the node, and send [`FleetEvent::Probed`] once it is ready or the probe times out.
    Probe(usize, u64),
    Signal(usize, Stop),
    /// Send [`FleetEvent::DeadlinePassed`] after the stop timeout.
    Deadline(usize, u64),
    Print(String),
    /// Exit with the given code.
    End(u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    Graceful,
    Force,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProcessPhase {
    /// The process is running but has not passed its readiness probe yet.
    Starting,
    Ready,
    /// The node has been signaled to stop, and will be restarted afterwards if `again` is set.
    Stopping {
        again: bool,
    },
    /// The user stopped or killed the node.
    Down,
    /// The node either has not been started yet or has exited unexpectedly. It will be started when the next build is
    /// ready.
    AwaitingBuild,
}

impl ProcessPhase {
    fn is_down(self) -> bool {
        matches!(self, Self::Down | Self::AwaitingBuild)
    }
}

#[derive(Debug)]
struct FleetNode {
    phase: ProcessPhase,
    /// Number of times the node has been started. Used to ignore probes and deadlines from previous runs.
    run: u64,
    build: u64,
}

#[derive(Debug)]
pub(super) struct Fleet {
    nodes: Vec<FleetNode>,
    /// Code to exit with once all nodes are down. Set when shutdown begins.
    ending: Option<u8>,
    stdin_open: bool,
    /// Whether watch mode is enabled, in which case more builds may arrive.
    is_watching: bool,
    /// Build that all nodes should be running.
    desired: u64,
    /// Last build that was rolled out successfully, and the target for rollbacks.
    good: Option<u64>,
    /// The module that failed to start in the desired build. Only set if a rollback is impossible.
    broken: Option<String>,
    /// Whether the end of the current rollout has been reported.
    is_announced: bool,
}

impl Fleet {
    /// Creates a fleet whose nodes are all waiting for the first build.
    pub(super) fn new(nodes: usize, is_watching: bool) -> Self {
        let nodes = (0..nodes).map(|_| FleetNode { phase: ProcessPhase::AwaitingBuild, run: 0, build: 0 }).collect();
        Self {
            nodes,
            ending: None,
            stdin_open: true,
            is_watching,
            desired: 0,
            good: None,
            broken: None,
            is_announced: false,
        }
    }

    /// Returns the build that nodes should be started with.
    pub(super) fn desired(&self) -> u64 {
        self.desired
    }

    /// Returns `true` if `build` may still be needed to start a node.
    pub(super) fn needs(&self, build: u64) -> bool {
        build == self.desired || Some(build) == self.good
    }

    /// Returns the nodes that can serve client traffic.
    pub(super) fn ready(&self) -> Vec<usize> {
        self.nodes_where(|node| node.phase == ProcessPhase::Ready)
    }

    /// Returns the nodes that can serve admin requests.
    ///
    /// If no node is ready, this falls back to the starting ones, so that `outpost status` can show what they are
    /// waiting for.
    pub(super) fn reachable(&self) -> Vec<usize> {
        let ready = self.ready();
        if ready.is_empty() { self.nodes_where(|node| node.phase == ProcessPhase::Starting) } else { ready }
    }

    /// Returns the nodes that were last started with the same build as `node`, including `node` itself.
    pub(super) fn same_build(&self, node: usize) -> Vec<usize> {
        self.nodes_where(|other| other.build == self.nodes[node].build)
    }

    fn nodes_where(&self, predicate: impl Fn(&FleetNode) -> bool) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| predicate(&self.nodes[*node])).collect()
    }

    pub(super) fn on_event(&mut self, event: FleetEvent) -> Vec<FleetAction> {
        let mut actions = match event {
            FleetEvent::Built(build) => self.built(build),
            FleetEvent::Probed { node, run, ready } => self.probed(node, run, ready),
            FleetEvent::Typed(command) => self.typed(command),
            FleetEvent::Interrupt => self.end(),
            FleetEvent::StdinClosed => {
                self.stdin_open = false;
                Vec::new()
            }
            FleetEvent::Exited { node, exit_reason } => self.exited(node, &exit_reason),
            FleetEvent::DeadlinePassed { node, run } => match self.nodes.get(node) {
                Some(FleetNode { phase: ProcessPhase::Stopping { .. }, run: current, .. }) if *current == run => vec![
                    FleetAction::Print(format!("{} did not stop in time; killing it", name(node))),
                    FleetAction::Signal(node, Stop::Force),
                ],
                _ => Vec::new(),
            },
        };
        if self.ending.is_none() {
            actions.extend(self.roll());
        }
        if self.nodes.iter().all(|node| node.phase.is_down()) {
            match self.ending {
                Some(code) => actions.push(FleetAction::End(code)),
                // With stdin closed and no watcher, nothing can ever start a node again.
                None if !self.stdin_open && !self.is_watching => actions.push(FleetAction::End(exit::FAILURE)),
                None => {}
            }
        }
        actions
    }

    fn built(&mut self, build: u64) -> Vec<FleetAction> {
        if self.ending.is_some() {
            return Vec::new();
        }
        self.desired = build;
        self.broken = None;
        self.is_announced = false;
        let mut actions = Vec::new();
        if self.nodes.iter().any(|node| !node.phase.is_down()) {
            actions.push(FleetAction::Print(format!("rolling out build {build}")));
        }
        for node in self.nodes_where(|node| node.phase == ProcessPhase::AwaitingBuild) {
            actions.extend(self.start(node));
        }
        actions
    }

    fn probed(&mut self, node: usize, run: u64, ready: Result<Vec<FailedStart>, String>) -> Vec<FleetAction> {
        let state = &mut self.nodes[node];
        // Ignore the result if the node has been stopped or restarted since the probe began.
        if state.run != run || state.phase != ProcessPhase::Starting {
            return Vec::new();
        }
        match ready {
            Ok(failures) => {
                state.phase = ProcessPhase::Ready;
                // During a rollout, `roll` prints a single line for all nodes instead.
                let report = self.is_announced.then(|| FleetAction::Print(format!("{} is ready", name(node))));
                report.into_iter().chain(failures.into_iter().flat_map(|failure| self.failed_start(failure))).collect()
            }
            Err(reason) => {
                let message = FleetAction::Print(format!("{} is not ready: {reason}", name(node)));
                // Keep probing if a rollback is impossible.
                vec![message, self.roll_back(node).unwrap_or(FleetAction::Probe(node, run))]
            }
        }
    }

    fn failed_start(&mut self, FailedStart { node, module }: FailedStart) -> Vec<FleetAction> {
        if let Some(message) = self.roll_back(node) {
            return vec![FleetAction::Print(format!("module `{module}` failed to start on {}", name(node))), message];
        }
        if self.good.is_none() && self.nodes[node].build == self.desired {
            self.broken = Some(module);
        }
        Vec::new()
    }

    /// Advances the rolling restart by one step, if possible.
    fn roll(&mut self) -> Vec<FleetAction> {
        let desired = self.desired;
        // Nodes that aren't ready serve no traffic, so they can be restarted without waiting their turn.
        let unready = self.nodes_where(|node| node.phase == ProcessPhase::Starting && node.build != desired);
        let mut actions: Vec<FleetAction> = unready.into_iter().flat_map(|node| self.stop(node, true)).collect();
        let ready = self.ready();
        let is_settled = self.nodes.iter().all(|node| node.phase == ProcessPhase::Ready || node.phase.is_down());
        // Wait until no node is starting or stopping, so that only one ready node is taken down at a time.
        if !is_settled || ready.is_empty() {
            return actions;
        }
        if let Some(outdated) = ready.iter().find(|node| self.nodes[**node].build != desired) {
            actions.extend(self.stop(*outdated, true));
        } else if !std::mem::replace(&mut self.is_announced, true) {
            let nodes = count(ready.len(), "node");
            actions.push(FleetAction::Print(match &self.broken {
                Some(module) => {
                    format!(
                        "build {desired} is running on {nodes}, but module `{module}` failed to start; see `outpost \
                         status`"
                    )
                }
                None => {
                    self.good = Some(desired);
                    format!("build {desired} is ready on {nodes}")
                }
            }));
        }
        actions
    }

    /// Starts a rollback to the last good build after `node` has failed, and returns the message to print.
    ///
    /// Returns `None` if no earlier build worked, or if `node` was not running the desired build.
    fn roll_back(&mut self, node: usize) -> Option<FleetAction> {
        let failed = self.nodes[node].build;
        let good = self.good.filter(|good| failed == self.desired && failed != *good)?;
        self.desired = good;
        Some(FleetAction::Print(format!(
            "build {failed} failed on {}; rolling back to build {good}. If the two builds are incompatible, type `q` \
             and run `outpost dev` again",
            name(node)
        )))
    }

    fn typed(&mut self, command: ConsoleCommand) -> Vec<FleetAction> {
        if self.ending.is_some() {
            return vec![FleetAction::Print("already shutting down; press Ctrl-C to kill the nodes".to_owned())];
        }
        match command {
            ConsoleCommand::Quit => self.end(),
            ConsoleCommand::Add => {
                self.nodes.push(FleetNode { phase: ProcessPhase::Down, run: 0, build: 0 });
                self.start_by_request(self.nodes.len() - 1)
            }
            ConsoleCommand::Restart(node)
            | ConsoleCommand::Kill(node)
            | ConsoleCommand::Stop(node)
            | ConsoleCommand::Start(node) => match self.nodes.get(node).map(|node| node.phase) {
                None => {
                    let last = name(self.nodes.len().saturating_sub(1));
                    vec![FleetAction::Print(format!("{} does not exist; the last node is {last}", name(node)))]
                }
                Some(phase) => self.on_node_command(command, node, phase),
            },
        }
    }

    fn on_node_command(&mut self, command: ConsoleCommand, node: usize, phase: ProcessPhase) -> Vec<FleetAction> {
        let name = name(node);
        match (command, phase) {
            (ConsoleCommand::Restart(_), ProcessPhase::Starting | ProcessPhase::Ready) => {
                self.stop_by_request(node, true)
            }
            (ConsoleCommand::Stop(_), ProcessPhase::Starting | ProcessPhase::Ready) => {
                self.stop_by_request(node, false)
            }
            (ConsoleCommand::Kill(_), ProcessPhase::Starting | ProcessPhase::Ready | ProcessPhase::Stopping { .. }) => {
                self.nodes[node].phase = ProcessPhase::Stopping { again: false };
                vec![FleetAction::Signal(node, Stop::Force)]
            }
            (ConsoleCommand::Restart(_) | ConsoleCommand::Start(_), ProcessPhase::Stopping { .. }) => {
                self.nodes[node].phase = ProcessPhase::Stopping { again: true };
                vec![FleetAction::Print(format!("{name} will restart once it has stopped"))]
            }
            (
                ConsoleCommand::Restart(_) | ConsoleCommand::Start(_),
                ProcessPhase::Down | ProcessPhase::AwaitingBuild,
            ) => self.start_by_request(node),
            (ConsoleCommand::Start(_), ProcessPhase::Starting | ProcessPhase::Ready) => {
                vec![FleetAction::Print(format!("{name} is already running"))]
            }
            (ConsoleCommand::Stop(_), ProcessPhase::Stopping { .. }) => {
                self.nodes[node].phase = ProcessPhase::Stopping { again: false };
                vec![FleetAction::Print(format!("{name} is already stopping"))]
            }
            (ConsoleCommand::Stop(_) | ConsoleCommand::Kill(_), ProcessPhase::Down | ProcessPhase::AwaitingBuild) => {
                vec![FleetAction::Print(format!("{name} is already down"))]
            }
            // Handled by the caller, since these commands don't take a node.
            (ConsoleCommand::Add | ConsoleCommand::Quit, _) => Vec::new(),
        }
    }

    fn start_by_request(&mut self, node: usize) -> Vec<FleetAction> {
        [vec![FleetAction::Print(format!("starting {}", name(node)))], self.start(node)].concat()
    }

    fn stop_by_request(&mut self, node: usize, again: bool) -> Vec<FleetAction> {
        [vec![FleetAction::Print(format!("stopping {}", name(node)))], self.stop(node, again)].concat()
    }

    /// Starts `node` with the desired build and begins probing it.
    fn start(&mut self, node: usize) -> Vec<FleetAction> {
        let state = &mut self.nodes[node];
        state.phase = ProcessPhase::Starting;
        state.run += 1;
        state.build = self.desired;
        vec![FleetAction::Start(node), FleetAction::Probe(node, state.run)]
    }

    fn stop(&mut self, node: usize, again: bool) -> Vec<FleetAction> {
        let state = &mut self.nodes[node];
        state.phase = ProcessPhase::Stopping { again };
        vec![FleetAction::Signal(node, Stop::Graceful), FleetAction::Deadline(node, state.run)]
    }

    /// Stops all nodes gracefully, or kills them if shutdown is already in progress.
    fn end(&mut self) -> Vec<FleetAction> {
        let again = self.ending.is_some();
        self.ending = Some(if again { exit::INTERRUPTED } else { exit::OK });
        let mut actions = match again {
            false => vec![FleetAction::Print("stopping all nodes; press Ctrl-C to kill them".to_owned())],
            true => Vec::new(),
        };
        for node in 0..self.nodes.len() {
            match self.nodes[node].phase {
                ProcessPhase::Down | ProcessPhase::AwaitingBuild => {}
                _ if again => actions.push(FleetAction::Signal(node, Stop::Force)),
                ProcessPhase::Starting | ProcessPhase::Ready => actions.extend(self.stop(node, false)),
                ProcessPhase::Stopping { .. } => self.nodes[node].phase = ProcessPhase::Stopping { again: false },
            }
        }
        actions
    }

    fn exited(&mut self, node: usize, exit_reason: &str) -> Vec<FleetAction> {
        let phase = std::mem::replace(&mut self.nodes[node].phase, ProcessPhase::Down);
        let name = name(node);
        let number = node + 1;
        match phase {
            // A clean exit is a routine step of a rolling restart and isn't worth reporting.
            ProcessPhase::Stopping { again: true }
                if exit_reason == CLEAN_EXIT && self.nodes[node].build != self.desired =>
            {
                self.start(node)
            }
            ProcessPhase::Stopping { again: true } => {
                let mut actions = vec![FleetAction::Print(format!("{name} stopped ({exit_reason}); restarting"))];
                actions.extend(self.start(node));
                actions
            }
            ProcessPhase::Stopping { again: false } if self.ending.is_none() => {
                vec![FleetAction::Print(format!("{name} is down ({exit_reason}); type `s {number}` to start it"))]
            }
            ProcessPhase::Stopping { again: false } => {
                vec![FleetAction::Print(format!("{name} stopped ({exit_reason})"))]
            }
            ProcessPhase::Starting | ProcessPhase::Ready => {
                self.nodes[node].phase = ProcessPhase::AwaitingBuild;
                let ended = format!("{name} exited unexpectedly ({exit_reason})");
                match self.roll_back(node) {
                    Some(message) => [vec![FleetAction::Print(ended), message], self.start(node)].concat(),
                    // The node was running an outdated build, so the desired one is still worth trying.
                    None if self.nodes[node].build != self.desired => {
                        [vec![FleetAction::Print(ended)], self.start(node)].concat()
                    }
                    None => vec![FleetAction::Print(format!("{ended}; type `s {number}` to start it"))],
                }
            }
            ProcessPhase::Down | ProcessPhase::AwaitingBuild => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exited(node: usize) -> FleetEvent {
        FleetEvent::Exited { node, exit_reason: CLEAN_EXIT.to_owned() }
    }

    fn effects(actions: Vec<FleetAction>) -> Vec<FleetAction> {
        actions.into_iter().filter(|action| !matches!(action, FleetAction::Print(_) | FleetAction::Probe(..))).collect()
    }

    fn probed(fleet: &mut Fleet, node: usize, ready: Result<(), String>) -> Vec<FleetAction> {
        fleet.on_event(FleetEvent::Probed { node, run: fleet.nodes[node].run, ready: ready.map(|()| Vec::new()) })
    }

    /// Reports that `node` is ready and that a module failed to start on node `failed`.
    fn probed_with_failure(fleet: &mut Fleet, node: usize, failed: usize) -> Vec<FleetAction> {
        let ready = Ok(vec![FailedStart { node: failed, module: "cart".to_owned() }]);
        fleet.on_event(FleetEvent::Probed { node, run: fleet.nodes[node].run, ready })
    }

    /// Returns a fleet in which every node is ready on build 1.
    fn serving(nodes: usize, is_watching: bool) -> Fleet {
        let mut fleet = Fleet::new(nodes, is_watching);
        fleet.on_event(FleetEvent::Built(1));
        for node in 0..nodes {
            probed(&mut fleet, node, Ok(()));
        }
        fleet
    }

    fn stopped(actions: Vec<FleetAction>) -> Vec<usize> {
        let signalled = |action| if let FleetAction::Signal(node, _) = action { Some(node) } else { None };
        actions.into_iter().filter_map(signalled).collect()
    }

    /// Returns the lines that `actions` would print.
    fn printed(actions: Vec<FleetAction>) -> Vec<String> {
        let line = |action| if let FleetAction::Print(text) = action { Some(text) } else { None };
        actions.into_iter().filter_map(line).collect()
    }

    #[test]
    fn first_start_and_rolling_restart_do_not_report_individual_nodes() {
        let mut fleet = Fleet::new(3, true);
        let mut actions = fleet.on_event(FleetEvent::Built(1));
        for node in 0..3 {
            actions.extend(probed(&mut fleet, node, Ok(())));
        }
        assert_eq!(printed(actions), ["build 1 is ready on 3 nodes"]);

        let mut actions = fleet.on_event(FleetEvent::Built(2));
        for node in 0..3 {
            actions.extend(fleet.on_event(exited(node)));
            actions.extend(probed(&mut fleet, node, Ok(())));
        }
        assert_eq!(printed(actions), ["rolling out build 2", "build 2 is ready on 3 nodes"]);
    }

    #[test]
    fn unclean_exit_during_rolling_restart_is_reported() {
        let mut fleet = serving(2, true);
        fleet.on_event(FleetEvent::Built(2));
        let actions = fleet.on_event(FleetEvent::Exited { node: 0, exit_reason: "exit code 1".to_owned() });
        assert_eq!(printed(actions), ["node-1 stopped (exit code 1); restarting"]);
    }

    #[test]
    fn requested_restart_reports_each_step() {
        let mut fleet = serving(2, false);
        let mut actions = fleet.on_event(FleetEvent::Typed(ConsoleCommand::Restart(1)));
        actions.extend(fleet.on_event(exited(1)));
        actions.extend(probed(&mut fleet, 1, Ok(())));
        assert_eq!(
            printed(actions),
            ["stopping node-2", "node-2 stopped (exit code 0); restarting", "node-2 is ready"]
        );
    }

    #[test]
    fn rolling_restart_waits_for_each_node_to_become_ready() {
        let mut fleet = serving(3, true);
        fleet.on_event(FleetEvent::Typed(ConsoleCommand::Kill(1)));
        fleet.on_event(exited(1));
        assert_eq!(stopped(fleet.on_event(FleetEvent::Built(2))), [0]);
        assert_eq!(fleet.ready(), [2], "a stopping node should not receive client traffic");
        assert_eq!(effects(fleet.on_event(exited(0))), [FleetAction::Start(0)]);
        assert_eq!(
            fleet.on_event(FleetEvent::Probed { node: 0, run: 1, ready: Ok(Vec::new()) }),
            [],
            "a probe from a previous run should be ignored"
        );
        assert_eq!(stopped(probed(&mut fleet, 0, Ok(()))), [2], "the killed node should stay down");
        fleet.on_event(exited(2));
        assert!(fleet.needs(1));
        assert_eq!(probed(&mut fleet, 2, Ok(())), [FleetAction::Print("build 2 is ready on 2 nodes".to_owned())]);
        assert!(!fleet.needs(1));
    }

    #[test]
    fn build_that_fails_on_a_node_is_rolled_back() {
        for ends in [true, false] {
            let mut fleet = serving(3, true);
            fleet.on_event(FleetEvent::Built(2));
            fleet.on_event(exited(0));
            probed(&mut fleet, 0, Ok(()));
            fleet.on_event(exited(1));
            if !ends {
                assert_eq!(stopped(probed(&mut fleet, 1, Err("failed to read state".to_owned()))), [1]);
            }
            assert_eq!(effects(fleet.on_event(exited(1))), [FleetAction::Start(1)]);
            assert_eq!(fleet.desired(), 1);
            assert_eq!(stopped(probed(&mut fleet, 1, Ok(()))), [0], "node-1 should be rolled back as well");
        }
    }

    #[test]
    fn build_whose_module_cannot_start_is_rolled_back() {
        let mut fleet = serving(3, true);
        fleet.on_event(FleetEvent::Built(2));
        fleet.on_event(exited(0));
        assert_eq!(
            stopped(probed_with_failure(&mut fleet, 0, 2)),
            [1],
            "a failure in the old build should not trigger a rollback"
        );
        fleet.on_event(exited(1));
        assert_eq!(stopped(probed_with_failure(&mut fleet, 1, 0)), [0]);
        assert_eq!(fleet.desired(), 1);
    }

    #[test]
    fn broken_first_build_is_not_a_rollback_target() {
        let mut fleet = Fleet::new(1, true);
        fleet.on_event(FleetEvent::Built(1));
        let message = "build 1 is running on 1 node, but module `cart` failed to start; see `outpost status`";
        assert_eq!(probed_with_failure(&mut fleet, 0, 0), [FleetAction::Print(message.to_owned())]);
        fleet.on_event(FleetEvent::Built(2));
        fleet.on_event(exited(0));
        probed_with_failure(&mut fleet, 0, 0);
        assert_eq!(fleet.desired(), 2);
    }

    #[test]
    fn new_build_replaces_nodes_that_have_never_served() {
        let mut fleet = Fleet::new(2, true);
        fleet.on_event(FleetEvent::StdinClosed);
        fleet.on_event(FleetEvent::Built(1));
        fleet.on_event(exited(0));
        let actions = effects(fleet.on_event(FleetEvent::Built(2)));
        assert_eq!(
            actions,
            [FleetAction::Start(0), FleetAction::Signal(1, Stop::Graceful), FleetAction::Deadline(1, 1)]
        );
    }

    #[test]
    fn restart_waits_for_node_to_exit() {
        let mut fleet = serving(2, false);
        let actions = effects(fleet.on_event(FleetEvent::Typed(ConsoleCommand::Restart(1))));
        assert_eq!(actions, [FleetAction::Signal(1, Stop::Graceful), FleetAction::Deadline(1, 1)]);
        assert_eq!(effects(fleet.on_event(exited(1))), [FleetAction::Start(1)]);
        let late = fleet.on_event(FleetEvent::DeadlinePassed { node: 1, run: 1 });
        assert_eq!(late, [], "a deadline from a previous run should be ignored");
    }

    #[test]
    fn node_past_its_stop_deadline_is_killed() {
        let mut fleet = serving(1, false);
        fleet.on_event(FleetEvent::Typed(ConsoleCommand::Stop(0)));
        let actions = effects(fleet.on_event(FleetEvent::DeadlinePassed { node: 0, run: 1 }));
        assert_eq!(actions, [FleetAction::Signal(0, Stop::Force)]);
    }

    #[test]
    fn killed_node_stays_down_until_started() {
        let mut fleet = serving(2, false);
        assert_eq!(fleet.on_event(FleetEvent::Typed(ConsoleCommand::Kill(0))), [FleetAction::Signal(0, Stop::Force)]);
        assert_eq!(effects(fleet.on_event(exited(0))), []);
        assert_eq!(effects(fleet.on_event(FleetEvent::Typed(ConsoleCommand::Start(0)))), [FleetAction::Start(0)]);
    }

    #[test]
    fn unexpected_exit_is_reported_without_restart() {
        let mut fleet = serving(2, false);
        let event = FleetEvent::Exited { node: 1, exit_reason: "exit code 3".to_owned() };
        let message = "node-2 exited unexpectedly (exit code 3); type `s 2` to start it".to_owned();
        assert_eq!(fleet.on_event(event), [FleetAction::Print(message)]);
    }

    #[test]
    fn add_command_starts_another_node() {
        let mut fleet = serving(2, false);
        assert_eq!(effects(fleet.on_event(FleetEvent::Typed(ConsoleCommand::Add))), [FleetAction::Start(2)]);
        let unknown = fleet.on_event(FleetEvent::Typed(ConsoleCommand::Kill(3)));
        assert_eq!(unknown, [FleetAction::Print("node-4 does not exist; the last node is node-3".to_owned())]);
    }

    #[test]
    fn first_interrupt_stops_nodes_and_second_kills_them() {
        let mut fleet = serving(2, false);
        fleet.on_event(FleetEvent::Typed(ConsoleCommand::Restart(0)));
        let actions = effects(fleet.on_event(FleetEvent::Interrupt));
        assert_eq!(actions, [FleetAction::Signal(1, Stop::Graceful), FleetAction::Deadline(1, 1)]);
        assert_eq!(effects(fleet.on_event(exited(0))), [], "shutdown should cancel the pending restart");
        assert_eq!(fleet.on_event(FleetEvent::Interrupt), [FleetAction::Signal(1, Stop::Force)]);
        assert_eq!(effects(fleet.on_event(exited(1))), [FleetAction::End(exit::INTERRUPTED)]);
    }

    #[test]
    fn dev_exits_when_all_nodes_are_down_and_stdin_is_closed() {
        let mut fleet = serving(1, false);
        assert_eq!(effects(fleet.on_event(exited(0))), []);
        assert_eq!(fleet.on_event(FleetEvent::StdinClosed), [FleetAction::End(exit::FAILURE)]);
        let mut fleet = serving(1, false);
        fleet.on_event(FleetEvent::StdinClosed);
        assert_eq!(effects(fleet.on_event(FleetEvent::Typed(ConsoleCommand::Quit))).len(), 2);
        assert_eq!(effects(fleet.on_event(exited(0))), [FleetAction::End(exit::OK)]);
    }
}
