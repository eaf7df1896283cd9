//! Process exit codes. These are part of the CLI's stable interface, since scripts depend on them.

pub(crate) const OK: u8 = 0;
/// The server returned an error, or the requested change failed.
pub(crate) const FAILURE: u8 = 1;
/// The arguments or input were invalid. This matches the code that clap uses for usage errors.
pub(crate) const USAGE: u8 = 2;
/// Waiting for a change timed out. The change continues in the background.
pub(crate) const TIMED_OUT: u8 = 3;
/// The server could not be reached.
pub(crate) const UNREACHABLE: u8 = 4;
/// A `--check-index` precondition failed.
pub(crate) const CHANGED: u8 = 5;
/// `placement plan` found changes. This has its own code so that scripts can't mistake an error for a pending change.
pub(crate) const WOULD_CHANGE: u8 = 6;
/// `status --check` found a problem.
pub(crate) const UNHEALTHY: u8 = 7;
/// The command was interrupted by Ctrl-C. By shell convention, this is 128 plus the signal number.
pub(crate) const INTERRUPTED: u8 = 130;

/// Exit code table shown in `--help`.
pub(crate) const HELP: &str = "\
Exit codes:
  0    success (for `placement plan`: no changes)
  1    the server returned an error, or the change failed
  2    invalid arguments, name, JSON or placement document
  3    timed out waiting; the change continues in the background
  4    the server is unreachable
  5    rejected because --check-index is out of date
  6    `placement plan` found changes
  7    `status --check` found a problem
  130  interrupted by Ctrl-C; a change that has already started continues";
