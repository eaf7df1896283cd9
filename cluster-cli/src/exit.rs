//! The codes that the tool exits with. Scripts depend on them.

pub(crate) const OK: u8 = 0;
/// The code for a call or request that was answered with an error, and for a change that failed.
pub(crate) const FAILURE: u8 = 1;
/// The code for bad arguments. Clap uses the same one.
pub(crate) const USAGE: u8 = 2;
pub(crate) const TIMED_OUT: u8 = 3;
pub(crate) const UNREACHABLE: u8 = 4;
pub(crate) const CHANGED: u8 = 5;
/// The code of `placement plan` if something would change. An error must never pass for that.
pub(crate) const WOULD_CHANGE: u8 = 6;
/// The code of `status --check` if the cluster has a problem.
pub(crate) const UNHEALTHY: u8 = 7;
/// The code after Ctrl-C: 128 and the number of the signal, as shells do it.
pub(crate) const INTERRUPTED: u8 = 130;

/// The description of the exit codes in the help text.
pub(crate) const HELP: &str = "\
Exit codes:
  0    done; of `placement plan`: nothing would change
  1    the answer was an error, or the change failed
  2    wrong arguments, names, JSON or placement document
  3    the wait timed out, and the change goes on
  4    the server can't be reached
  5    refused: something changed since --check-index
  6    of `placement plan`: something would change
  7    of `status --check`: the cluster has a problem
  130  ended by Ctrl-C; a change that was begun goes on";
