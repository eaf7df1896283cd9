//! Decides what to do with the nodes after each event: a pure state machine.
//!
//! A new build is rolled out: one node stops, starts with that build, and is ready before the next one stops. If a node
//! fails with it, or can't start a module, all go back to the last build that has served.

use super::{command::Command, flags::name};
use crate::{exit, text::count};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    Typed(Command),
    /// A new build, with its number.
    Built(u64),
    /// The end of a probe. The error says why the node is not ready.
    Probed {
        node: usize,
        run: u64,
        ready: Result<Vec<FailedStart>, String>,
    },
    /// The end of stdin. No more commands can follow.
    StdinClosed,
    /// The end of a node, or a failure to start it.
    Exited {
        node: usize,
        how: String,
    },
    /// Ctrl-C, or another signal that asks the program to end.
    Interrupt,
    /// The end of the time that a node had to stop.
    DeadlinePassed {
        node: usize,
        run: u64,
    },
}

/// A module that can't start on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FailedStart {
    pub(super) node: usize,
    pub(super) module: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// Starts a node with the wanted build.
    Start(usize),
    /// Sends `Probed` when the node is ready, or has had its time for that.
    Probe(usize, u64),
    Signal(usize, Stop),
    /// Sends `DeadlinePassed` when the node's time to stop has passed.
    Deadline(usize, u64),
    Say(String),
    /// Ends the tool with this code.
    End(u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    Orderly,
    AtOnce,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The node runs, and has not been ready yet.
    Starting,
    Ready,
    /// The node was asked to stop. `again` says whether it starts again afterwards.
    Stopping {
        again: bool,
    },
    /// The user has ended the node.
    Down,
    /// The node has never run, or has ended by itself. The next build starts it.
    AwaitsBuild,
}

impl Phase {
    fn is_down(self) -> bool {
        matches!(self, Self::Down | Self::AwaitsBuild)
    }
}

#[derive(Debug)]
struct Node {
    phase: Phase,
    /// The number of starts. A deadline of an earlier run is ignored.
    run: u64,
    build: u64,
}

#[derive(Debug)]
pub(super) struct Fleet {
    nodes: Vec<Node>,
    /// The exit code, once all nodes are down.
    ending: Option<u8>,
    can_type: bool,
    /// Whether further builds may come.
    is_watching: bool,
    /// The build with which nodes start.
    wanted: u64,
    /// The last build that all running nodes have served.
    good: Option<u64>,
    /// A module that can't start with the wanted build, if there is no good build to go back to.
    broken: Option<String>,
    /// Whether the user has been told that the nodes serve the wanted build.
    is_announced: bool,
}

impl Fleet {
    /// Returns the state of a fleet that waits for its first build.
    pub(super) fn new(nodes: usize, is_watching: bool) -> Self {
        let nodes = (0..nodes).map(|_| Node { phase: Phase::AwaitsBuild, run: 0, build: 0 }).collect();
        Self {
            nodes,
            ending: None,
            can_type: true,
            is_watching,
            wanted: 0,
            good: None,
            broken: None,
            is_announced: false,
        }
    }

    /// Returns the build with which nodes start.
    pub(super) fn wanted(&self) -> u64 {
        self.wanted
    }

    /// Returns whether a node may still start with this build.
    pub(super) fn needs(&self, build: u64) -> bool {
        build == self.wanted || Some(build) == self.good
    }

    /// Returns the nodes that take clients.
    pub(super) fn ready(&self) -> Vec<usize> {
        self.those(|node| node.phase == Phase::Ready)
    }

    /// Returns the nodes that take operators. If none is ready, a starting one can tell why.
    pub(super) fn reachable(&self) -> Vec<usize> {
        let ready = self.ready();
        if ready.is_empty() { self.those(|node| node.phase == Phase::Starting) } else { ready }
    }

    /// Returns the nodes that were last started with the build of this one.
    pub(super) fn same_build(&self, node: usize) -> Vec<usize> {
        self.those(|other| other.build == self.nodes[node].build)
    }

    fn those(&self, fits: impl Fn(&Node) -> bool) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| fits(&self.nodes[*node])).collect()
    }

    pub(super) fn on_event(&mut self, event: Event) -> Vec<Action> {
        let mut actions = match event {
            Event::Built(build) => self.built(build),
            Event::Probed { node, run, ready } => self.probed(node, run, ready),
            Event::Typed(command) => self.typed(command),
            Event::Interrupt => self.end(),
            Event::StdinClosed => {
                self.can_type = false;
                Vec::new()
            }
            Event::Exited { node, how } => self.exited(node, &how),
            Event::DeadlinePassed { node, run } => match self.nodes.get(node) {
                Some(Node { phase: Phase::Stopping { .. }, run: current, .. }) if *current == run => vec![
                    Action::Say(format!("{} did not stop in time, and is killed", name(node))),
                    Action::Signal(node, Stop::AtOnce),
                ],
                _ => Vec::new(),
            },
        };
        if self.ending.is_none() {
            actions.extend(self.roll());
        }
        if self.nodes.iter().all(|node| node.phase.is_down()) {
            match self.ending {
                Some(code) => actions.push(Action::End(code)),
                None if !self.can_type && !self.is_watching => actions.push(Action::End(exit::FAILURE)),
                None => {}
            }
        }
        actions
    }

    fn built(&mut self, build: u64) -> Vec<Action> {
        if self.ending.is_some() {
            return Vec::new();
        }
        self.wanted = build;
        self.broken = None;
        self.is_announced = false;
        let waiting = self.those(|node| node.phase == Phase::AwaitsBuild);
        waiting.into_iter().flat_map(|node| self.start(node)).collect()
    }

    fn probed(&mut self, node: usize, run: u64, ready: Result<Vec<FailedStart>, String>) -> Vec<Action> {
        let state = &mut self.nodes[node];
        if state.run != run || state.phase != Phase::Starting {
            return Vec::new();
        }
        match ready {
            Ok(failures) => {
                state.phase = Phase::Ready;
                failures.into_iter().flat_map(|failure| self.failed_start(failure)).collect()
            }
            Err(why) => {
                let said = Action::Say(format!("{} is not ready: {why}", name(node)));
                vec![said, self.roll_back(node).unwrap_or(Action::Probe(node, run))]
            }
        }
    }

    fn failed_start(&mut self, FailedStart { node, module }: FailedStart) -> Vec<Action> {
        if let Some(said) = self.roll_back(node) {
            return vec![Action::Say(format!("`{module}` can't start on {}", name(node))), said];
        }
        if self.good.is_none() && self.nodes[node].build == self.wanted {
            self.broken = Some(module);
        }
        Vec::new()
    }

    /// Takes the next step towards the wanted build.
    fn roll(&mut self) -> Vec<Action> {
        let wanted = self.wanted;
        // A node that is not ready serves nobody, so it waits for no other.
        let unready = self.those(|node| node.phase == Phase::Starting && node.build != wanted);
        let mut actions: Vec<Action> = unready.into_iter().flat_map(|node| self.stop(node, true)).collect();
        let ready = self.ready();
        let is_at_rest = self.nodes.iter().all(|node| node.phase == Phase::Ready || node.phase.is_down());
        if !is_at_rest || ready.is_empty() {
            return actions;
        }
        if let Some(outdated) = ready.iter().find(|node| self.nodes[**node].build != wanted) {
            actions.extend(self.stop(*outdated, true));
        } else if !std::mem::replace(&mut self.is_announced, true) {
            let nodes = count(ready.len(), "node");
            actions.push(Action::Say(match &self.broken {
                Some(module) => {
                    format!("build {wanted} runs on {nodes}, but `{module}` can't start; `outpost status` says why")
                }
                None => {
                    self.good = Some(wanted);
                    format!("build {wanted} is ready on {nodes}")
                }
            }));
        }
        actions
    }

    /// Gives up the build with which a node has failed, if an earlier one has served.
    fn roll_back(&mut self, node: usize) -> Option<Action> {
        let failed = self.nodes[node].build;
        let good = self.good.filter(|good| failed == self.wanted && failed != *good)?;
        self.wanted = good;
        Some(Action::Say(format!(
            "build {failed} has failed on {}, so the nodes go back to build {good}. If the two builds can't run side by \
             side, type `q`, and start again",
            name(node)
        )))
    }

    fn typed(&mut self, command: Command) -> Vec<Action> {
        if self.ending.is_some() {
            return vec![Action::Say("all nodes are stopping; Ctrl-C kills them".to_owned())];
        }
        match command {
            Command::Quit => self.end(),
            Command::Add => {
                self.nodes.push(Node { phase: Phase::Down, run: 0, build: 0 });
                self.start(self.nodes.len() - 1)
            }
            Command::Restart(node) | Command::Kill(node) | Command::Stop(node) | Command::Start(node) => {
                match self.nodes.get(node).map(|node| node.phase) {
                    None => {
                        let last = name(self.nodes.len().saturating_sub(1));
                        vec![Action::Say(format!("there is no {}; the last is {last}", name(node)))]
                    }
                    Some(phase) => self.typed_of(command, node, phase),
                }
            }
        }
    }

    fn typed_of(&mut self, command: Command, node: usize, phase: Phase) -> Vec<Action> {
        let name = name(node);
        match (command, phase) {
            (Command::Restart(_), Phase::Starting | Phase::Ready) => self.stop(node, true),
            (Command::Stop(_), Phase::Starting | Phase::Ready) => self.stop(node, false),
            (Command::Kill(_), Phase::Starting | Phase::Ready | Phase::Stopping { .. }) => {
                self.nodes[node].phase = Phase::Stopping { again: false };
                vec![Action::Signal(node, Stop::AtOnce)]
            }
            (Command::Restart(_) | Command::Start(_), Phase::Stopping { .. }) => {
                self.nodes[node].phase = Phase::Stopping { again: true };
                vec![Action::Say(format!("{name} starts again when it has stopped"))]
            }
            (Command::Restart(_) | Command::Start(_), Phase::Down | Phase::AwaitsBuild) => self.start(node),
            (Command::Start(_), Phase::Starting | Phase::Ready) => vec![Action::Say(format!("{name} runs already"))],
            (Command::Stop(_), Phase::Stopping { .. }) => {
                self.nodes[node].phase = Phase::Stopping { again: false };
                vec![Action::Say(format!("{name} is stopping already"))]
            }
            (Command::Stop(_) | Command::Kill(_), Phase::Down | Phase::AwaitsBuild) => {
                vec![Action::Say(format!("{name} is down already"))]
            }
            // These commands name no node.
            (Command::Add | Command::Quit, _) => Vec::new(),
        }
    }

    fn start(&mut self, node: usize) -> Vec<Action> {
        let state = &mut self.nodes[node];
        state.phase = Phase::Starting;
        state.run += 1;
        state.build = self.wanted;
        vec![Action::Say(format!("starting {}", name(node))), Action::Start(node), Action::Probe(node, state.run)]
    }

    fn stop(&mut self, node: usize, again: bool) -> Vec<Action> {
        let state = &mut self.nodes[node];
        state.phase = Phase::Stopping { again };
        vec![
            Action::Say(format!("stopping {}", name(node))),
            Action::Signal(node, Stop::Orderly),
            Action::Deadline(node, state.run),
        ]
    }

    /// Stops all nodes. The second call kills them.
    fn end(&mut self) -> Vec<Action> {
        let again = self.ending.is_some();
        self.ending = Some(if again { exit::INTERRUPTED } else { exit::OK });
        let mut actions = match again {
            false => vec![Action::Say("stopping all; Ctrl-C kills them".to_owned())],
            true => Vec::new(),
        };
        for node in 0..self.nodes.len() {
            match self.nodes[node].phase {
                Phase::Down | Phase::AwaitsBuild => {}
                _ if again => actions.push(Action::Signal(node, Stop::AtOnce)),
                Phase::Starting | Phase::Ready => actions.extend(self.stop(node, false)),
                Phase::Stopping { .. } => self.nodes[node].phase = Phase::Stopping { again: false },
            }
        }
        actions
    }

    fn exited(&mut self, node: usize, how: &str) -> Vec<Action> {
        let phase = std::mem::replace(&mut self.nodes[node].phase, Phase::Down);
        let name = name(node);
        let number = node + 1;
        match phase {
            Phase::Stopping { again: true } => {
                let mut actions = vec![Action::Say(format!("{name} has stopped: {how}"))];
                actions.extend(self.start(node));
                actions
            }
            Phase::Stopping { again: false } if self.ending.is_none() => {
                vec![Action::Say(format!("{name} is down: {how}; `s {number}` starts it again"))]
            }
            Phase::Stopping { again: false } => vec![Action::Say(format!("{name} has stopped: {how}"))],
            Phase::Starting | Phase::Ready => {
                self.nodes[node].phase = Phase::AwaitsBuild;
                let ended = format!("{name} ended by itself: {how}");
                match self.roll_back(node) {
                    Some(said) => [vec![Action::Say(ended), said], self.start(node)].concat(),
                    None if self.nodes[node].build != self.wanted => {
                        [vec![Action::Say(ended)], self.start(node)].concat()
                    }
                    None => vec![Action::Say(format!("{ended}; `s {number}` starts it again"))],
                }
            }
            Phase::Down | Phase::AwaitsBuild => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exited(node: usize) -> Event {
        Event::Exited { node, how: "exit code 0".to_owned() }
    }

    fn without_words(actions: Vec<Action>) -> Vec<Action> {
        actions.into_iter().filter(|action| !matches!(action, Action::Say(_) | Action::Probe(..))).collect()
    }

    fn probed(fleet: &mut Fleet, node: usize, ready: Result<(), String>) -> Vec<Action> {
        fleet.on_event(Event::Probed { node, run: fleet.nodes[node].run, ready: ready.map(|()| Vec::new()) })
    }

    /// Tells the fleet that `node` is ready, and that a module can't start on `failed`.
    fn probed_with_failure(fleet: &mut Fleet, node: usize, failed: usize) -> Vec<Action> {
        let ready = Ok(vec![FailedStart { node: failed, module: "cart".to_owned() }]);
        fleet.on_event(Event::Probed { node, run: fleet.nodes[node].run, ready })
    }

    /// Returns a fleet whose nodes serve build 1.
    fn serving(nodes: usize, is_watching: bool) -> Fleet {
        let mut fleet = Fleet::new(nodes, is_watching);
        fleet.on_event(Event::Built(1));
        for node in 0..nodes {
            probed(&mut fleet, node, Ok(()));
        }
        fleet
    }

    fn stopped(actions: Vec<Action>) -> Vec<usize> {
        let signalled = |action| if let Action::Signal(node, _) = action { Some(node) } else { None };
        actions.into_iter().filter_map(signalled).collect()
    }

    #[test]
    fn next_node_stops_only_when_the_last_is_ready_with_the_new_build() {
        let mut fleet = serving(3, true);
        fleet.on_event(Event::Typed(Command::Kill(1)));
        fleet.on_event(exited(1));
        assert_eq!(stopped(fleet.on_event(Event::Built(2))), [0]);
        assert_eq!(fleet.ready(), [2], "no client goes to a node that stops");
        assert_eq!(without_words(fleet.on_event(exited(0))), [Action::Start(0)]);
        assert_eq!(
            fleet.on_event(Event::Probed { node: 0, run: 1, ready: Ok(Vec::new()) }),
            [],
            "a probe of the run before"
        );
        assert_eq!(stopped(probed(&mut fleet, 0, Ok(()))), [2], "the killed node stays down");
        fleet.on_event(exited(2));
        assert!(fleet.needs(1));
        assert_eq!(probed(&mut fleet, 2, Ok(())), [Action::Say("build 2 is ready on 2 nodes".to_owned())]);
        assert!(!fleet.needs(1));
    }

    #[test]
    fn build_that_fails_on_a_node_is_rolled_back() {
        for ends in [true, false] {
            let mut fleet = serving(3, true);
            fleet.on_event(Event::Built(2));
            fleet.on_event(exited(0));
            probed(&mut fleet, 0, Ok(()));
            fleet.on_event(exited(1));
            if !ends {
                assert_eq!(stopped(probed(&mut fleet, 1, Err("it can't read the state".to_owned()))), [1]);
            }
            assert_eq!(without_words(fleet.on_event(exited(1))), [Action::Start(1)]);
            assert_eq!(fleet.wanted(), 1);
            assert_eq!(stopped(probed(&mut fleet, 1, Ok(()))), [0], "it had the failed build too");
        }
    }

    #[test]
    fn build_whose_module_cannot_start_is_rolled_back() {
        let mut fleet = serving(3, true);
        fleet.on_event(Event::Built(2));
        fleet.on_event(exited(0));
        assert_eq!(stopped(probed_with_failure(&mut fleet, 0, 2)), [1], "that failure is the old build's");
        fleet.on_event(exited(1));
        assert_eq!(stopped(probed_with_failure(&mut fleet, 1, 0)), [0]);
        assert_eq!(fleet.wanted(), 1);
    }

    #[test]
    fn first_build_whose_module_cannot_start_is_nothing_to_go_back_to() {
        let mut fleet = Fleet::new(1, true);
        fleet.on_event(Event::Built(1));
        let said = "build 1 runs on 1 node, but `cart` can't start; `outpost status` says why";
        assert_eq!(probed_with_failure(&mut fleet, 0, 0), [Action::Say(said.to_owned())]);
        fleet.on_event(Event::Built(2));
        fleet.on_event(exited(0));
        probed_with_failure(&mut fleet, 0, 0);
        assert_eq!(fleet.wanted(), 2);
    }

    #[test]
    fn new_build_replaces_nodes_that_have_never_served() {
        let mut fleet = Fleet::new(2, true);
        fleet.on_event(Event::StdinClosed);
        fleet.on_event(Event::Built(1));
        fleet.on_event(exited(0));
        let actions = without_words(fleet.on_event(Event::Built(2)));
        assert_eq!(actions, [Action::Start(0), Action::Signal(1, Stop::Orderly), Action::Deadline(1, 1)]);
    }

    #[test]
    fn restart_stops_node_and_starts_it_after_its_exit() {
        let mut fleet = serving(2, false);
        let actions = without_words(fleet.on_event(Event::Typed(Command::Restart(1))));
        assert_eq!(actions, [Action::Signal(1, Stop::Orderly), Action::Deadline(1, 1)]);
        assert_eq!(without_words(fleet.on_event(exited(1))), [Action::Start(1)]);
        let late = fleet.on_event(Event::DeadlinePassed { node: 1, run: 1 });
        assert_eq!(late, [], "a deadline of the run before");
    }

    #[test]
    fn node_past_its_stop_deadline_is_killed() {
        let mut fleet = serving(1, false);
        fleet.on_event(Event::Typed(Command::Stop(0)));
        let actions = without_words(fleet.on_event(Event::DeadlinePassed { node: 0, run: 1 }));
        assert_eq!(actions, [Action::Signal(0, Stop::AtOnce)]);
    }

    #[test]
    fn killed_node_stays_down_until_started() {
        let mut fleet = serving(2, false);
        assert_eq!(fleet.on_event(Event::Typed(Command::Kill(0))), [Action::Signal(0, Stop::AtOnce)]);
        assert_eq!(without_words(fleet.on_event(exited(0))), []);
        assert_eq!(without_words(fleet.on_event(Event::Typed(Command::Start(0)))), [Action::Start(0)]);
    }

    #[test]
    fn node_that_exits_by_itself_is_reported_not_restarted() {
        let mut fleet = serving(2, false);
        let event = Event::Exited { node: 1, how: "exit code 3".to_owned() };
        let said = "node-2 ended by itself: exit code 3; `s 2` starts it again".to_owned();
        assert_eq!(fleet.on_event(event), [Action::Say(said)]);
    }

    #[test]
    fn add_command_starts_another_node() {
        let mut fleet = serving(2, false);
        assert_eq!(without_words(fleet.on_event(Event::Typed(Command::Add))), [Action::Start(2)]);
        let unknown = fleet.on_event(Event::Typed(Command::Kill(3)));
        assert_eq!(unknown, [Action::Say("there is no node-4; the last is node-3".to_owned())]);
    }

    #[test]
    fn first_interrupt_stops_nodes_and_second_kills_them() {
        let mut fleet = serving(2, false);
        fleet.on_event(Event::Typed(Command::Restart(0)));
        let actions = without_words(fleet.on_event(Event::Interrupt));
        assert_eq!(actions, [Action::Signal(1, Stop::Orderly), Action::Deadline(1, 1)]);
        assert_eq!(without_words(fleet.on_event(exited(0))), [], "it is not started again");
        assert_eq!(fleet.on_event(Event::Interrupt), [Action::Signal(1, Stop::AtOnce)]);
        assert_eq!(without_words(fleet.on_event(exited(1))), [Action::End(exit::INTERRUPTED)]);
    }

    #[test]
    fn dev_ends_when_all_nodes_are_down_and_stdin_is_closed() {
        let mut fleet = serving(1, false);
        assert_eq!(without_words(fleet.on_event(exited(0))), []);
        assert_eq!(fleet.on_event(Event::StdinClosed), [Action::End(exit::FAILURE)]);
        let mut fleet = serving(1, false);
        fleet.on_event(Event::StdinClosed);
        assert_eq!(without_words(fleet.on_event(Event::Typed(Command::Quit))).len(), 2);
        assert_eq!(without_words(fleet.on_event(exited(0))), [Action::End(exit::OK)]);
    }
}
