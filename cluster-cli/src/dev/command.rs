//! Parser for the interactive commands of `outpost dev`.

/// One-line summary of the available commands.
pub(super) const HELP: &str =
    "r N (restart node N), k N (kill), stop N, s N (start), add (add a node), q or Ctrl-C (quit)";

/// An interactive command. Nodes are identified by their zero-based index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsoleCommand {
    Restart(usize),
    Kill(usize),
    Stop(usize),
    Start(usize),
    Add,
    Quit,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ParseCommandError {
    #[error("unknown command `{0}`; available commands: {HELP}")]
    Unknown(String),
    #[error("missing node argument; try `{0} 2` or `{0} node-2`")]
    MissingNode(String),
    #[error("invalid node `{0}`: expected a number or name, such as 2 or node-2")]
    InvalidNode(String),
}

/// Parses a line of input, returning `None` if it is blank.
pub(super) fn parse(line: &str) -> Result<Option<ConsoleCommand>, ParseCommandError> {
    let mut words = line.split_whitespace();
    let Some(verb) = words.next() else { return Ok(None) };
    let node = words.next();
    let rest = words.next();
    let for_node: fn(usize) -> ConsoleCommand = match (verb, node) {
        ("add", None) => return Ok(Some(ConsoleCommand::Add)),
        ("q" | "quit" | "exit", None) => return Ok(Some(ConsoleCommand::Quit)),
        ("r" | "restart", _) => ConsoleCommand::Restart,
        ("k" | "kill", _) => ConsoleCommand::Kill,
        ("stop", _) => ConsoleCommand::Stop,
        ("s" | "start", _) => ConsoleCommand::Start,
        _ => return Err(ParseCommandError::Unknown(line.trim().to_owned())),
    };
    let Some(node) = node else { return Err(ParseCommandError::MissingNode(verb.to_owned())) };
    if rest.is_some() {
        return Err(ParseCommandError::Unknown(line.trim().to_owned()));
    }
    match node.strip_prefix("node-").unwrap_or(node).parse::<usize>() {
        Ok(number @ 1..) => Ok(Some(for_node(number - 1))),
        _ => Err(ParseCommandError::InvalidNode(node.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_long_and_short_commands() {
        for (line, command) in [
            ("r 2", Some(ConsoleCommand::Restart(1))),
            (" restart  node-2 ", Some(ConsoleCommand::Restart(1))),
            ("k 1", Some(ConsoleCommand::Kill(0))),
            ("stop node-3", Some(ConsoleCommand::Stop(2))),
            ("s 3", Some(ConsoleCommand::Start(2))),
            ("add", Some(ConsoleCommand::Add)),
            ("q", Some(ConsoleCommand::Quit)),
            ("", None),
        ] {
            assert_eq!(parse(line), Ok(command), "{line}");
        }
    }

    #[test]
    fn invalid_commands_are_rejected() {
        assert_eq!(parse("r"), Err(ParseCommandError::MissingNode("r".to_owned())));
        for node in ["0", "node-0", "two", "-1"] {
            assert_eq!(parse(&format!("k {node}")), Err(ParseCommandError::InvalidNode(node.to_owned())));
        }
        for line in ["x", "r 1 2", "q 1", "add 1"] {
            assert_eq!(parse(line), Err(ParseCommandError::Unknown(line.to_owned())));
        }
    }
}
