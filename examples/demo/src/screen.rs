//! Draws the cluster on one screen of 24 lines.

use std::io::{self, Write as _};

use crossterm::{
    cursor, execute, queue,
    style::{Attribute, Print, SetAttribute},
    terminal::{self, ClearType},
};
use outpost_proto::admin::v1::{Cluster, ClusterModule, ClusterNode};

use crate::{
    cluster::brief,
    tally::{Counts, Pace},
};

/// The content of the screen.
#[derive(Debug, Default)]
pub(crate) struct Picture {
    pub(crate) cluster: Cluster,
    /// A node whose process has ended, which the cluster may not know yet.
    pub(crate) down: Option<String>,
    pub(crate) counts: Counts,
    pub(crate) pace: Pace,
    /// The report of the last step, in lines.
    pub(crate) news: Vec<String>,
    /// Names of the logs and of a command that tells more.
    pub(crate) hints: Vec<String>,
}

const KEYS: &str = "m moves a module    s stops a node in order    k kills a node    q ends";

impl Picture {
    pub(crate) fn lines(&self) -> Vec<String> {
        let nodes = &self.cluster.nodes;
        let row = |first: &str, cells: &mut dyn Iterator<Item = &str>| {
            let cells: String = cells.map(|cell| format!("{cell:^12}")).collect();
            format!("{first:<17}{cells}").trim_end().to_owned()
        };
        let is_down = |node: &ClusterNode| self.down.as_ref() == Some(&node.name);
        let states: Vec<&str> = nodes
            .iter()
            .map(|node| match node.state.as_str() {
                "joining" => "starting",
                _ if is_down(node) => "down",
                "ready" if node.name == self.cluster.leader => "leader",
                "ready" => "ready",
                "draining" | "leaving" => "stopping",
                _ => "down",
            })
            .collect();
        let mut lines = vec![
            "Outpost: one program of eleven modules, on three nodes".to_owned(),
            KEYS.to_owned(),
            String::new(),
            row("", &mut nodes.iter().map(|node| node.name.as_str())),
            row("", &mut states.into_iter()),
        ];
        for module in &self.cluster.modules {
            lines.push(row(&module.name, &mut nodes.iter().map(|node| mark(module, &node.name, is_down(node)))));
        }
        let Pace { rate, p50, p99 } = self.pace;
        lines.extend([
            String::new(),
            format!("{rate} calls a second    p50 {}    p99 {}", brief(p50), brief(p99)),
            format!(
                "{} of {} calls failed    {} orders",
                self.counts.failed(),
                self.counts.calls(),
                self.counts.orders
            ),
            String::new(),
        ]);
        lines.extend(self.news.iter().cloned());
        lines.extend(self.hints.iter().cloned());
        lines
    }
}

/// Returns the mark for a module on a node: served there, about to be served, or served until the node went down.
fn mark(module: &ClusterModule, node: &str, is_down: bool) -> &'static str {
    match module.hosts.iter().find(|host| host.node == node).map(|host| host.state.as_str()) {
        Some(_) if is_down => "×",
        Some("serving") => "●",
        Some(_) => "○",
        None if module.moving_to == node => "○",
        None => "·",
    }
}

/// The terminal while it shows the picture. Dropping this value restores the terminal.
#[derive(Debug)]
pub(crate) struct Screen(());

impl Screen {
    pub(crate) fn open() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let screen = Self(());
        execute!(io::stdout(), terminal::EnterAlternateScreen, cursor::Hide)?;
        Ok(screen)
    }

    /// Draws over the last picture, so that nothing flickers.
    pub(crate) fn draw(&self, picture: &Picture) -> io::Result<()> {
        let mut out = io::stdout().lock();
        let (width, height) = terminal::size()?;
        queue!(out, cursor::MoveTo(0, 0), SetAttribute(Attribute::Bold))?;
        for (index, line) in picture.lines().iter().take(height.into()).enumerate() {
            let line: String = line.chars().take(width.into()).collect();
            let next = if index == 0 { "" } else { "\r\n" };
            queue!(out, Print(next), Print(line), SetAttribute(Attribute::Reset))?;
            queue!(out, terminal::Clear(ClearType::UntilNewLine))?;
        }
        queue!(out, terminal::Clear(ClearType::FromCursorDown))?;
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // A closed terminal needs no restoring.
        let _ = execute!(io::stdout(), cursor::Show, terminal::LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use outpost_proto::admin::v1::ModuleHost;

    use super::*;

    #[test]
    fn screen_marks_each_module_under_its_node() {
        let node =
            |name: &str, state: &str| ClusterNode { name: name.into(), state: state.into(), ..Default::default() };
        let host = |node: &str| ModuleHost { node: node.into(), state: "serving".into(), ..Default::default() };
        let cart = ClusterModule {
            name: "cart".into(),
            hosts: vec![host("node-1")],
            moving_to: "node-2".into(),
            ..Default::default()
        };
        let cluster = Cluster {
            leader: "node-2".into(),
            nodes: vec![node("node-1", "ready"), node("node-2", "ready"), node("node-3", "dead")],
            modules: vec![cart],
            ..Default::default()
        };
        let pace = Pace { rate: 100, p50: Duration::from_millis(4), p99: Duration::from_millis(1234) };
        let counts = Counts { orders: 5, responded: 10, ..Default::default() };
        let lines = Picture { cluster, counts, pace, ..Default::default() }.lines();
        assert_eq!(
            lines[3..9],
            [
                "                    node-1      node-2      node-3",
                "                    ready       leader       down",
                "cart                  ●           ○           ·",
                "",
                "100 calls a second    p50 4 ms    p99 1.2 s",
                "0 of 10 calls failed    5 orders",
            ]
        );
    }
}
