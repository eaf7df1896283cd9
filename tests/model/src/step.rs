//! The steps of the protocol and their human-readable descriptions.

use std::fmt;

use crate::{
    real::Input,
    world::{Change, Content, HostId, Record},
};

/// A step of a host, the leader, the log or the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Display` describes each step")]
pub enum Step {
    // Steps of the leader and the store.
    StartMove { to: HostId },
    AbortMove,
    AssignOfGone { to: HostId },
    Failover { to: HostId },
    CommitAssign { to: HostId },
    AbortFailover,
    ChangeLeader,
    Renew(HostId),

    // Steps of a host's lease, its view of the log, and its process.
    Learn(HostId),
    TakeLease(HostId),
    LeaseEnds(HostId),
    Suspend(HostId),
    Resume(HostId),
    Notice(HostId),
    Crash(HostId),
    Restart(HostId),

    // Steps of a host's driver. A host that `learns` reads the newest assignment along with the event.
    Event { host: HostId, input: Input, learns: bool },
    FinalPart(HostId, Content),
    Install(HostId, Content),
    Open(HostId),
    ProposeTakeBack(HostId),
    Commit(Change),

    // Steps of calls.
    Admit(usize, HostId),
    Apply(usize, HostId),
    StoreRefuses(usize, HostId),
    ReplyLeaves(usize, HostId),
    ReplyStopped(usize, HostId),
    Cut(usize, HostId),
    Accept(usize),
    Refuse(usize),
    ReplyLost(usize),
    Retry(usize),
    CallerLearns,
}

impl Step {
    /// Returns `true` if the step is a fault. Recovery must never depend on a fault occurring.
    pub fn is_fault(self) -> bool {
        matches!(
            self,
            Self::LeaseEnds(_)
                | Self::Suspend(_)
                | Self::Crash(_)
                | Self::ChangeLeader
                | Self::ReplyLost(_)
                | Self::Event { input: Input::Failed | Input::Lost | Input::NotReceived(_), .. }
        )
    }
}

/// Returns the name of a host: A, B or C.
pub(crate) fn name(host: HostId) -> char {
    char::from(b'A' + host)
}

/// Formats a state as the set of calls that have modified it.
pub(crate) fn content(content: Content) -> &'static str {
    ["{}", "{1}", "{2}", "{1,2}"][usize::from(content & 3)]
}

fn event(input: Input) -> &'static str {
    match input {
        Input::Reconcile => "reconciles",
        Input::LookLate => "times out",
        Input::NewLease => "is notified of its new lease",
        Input::NoLease => "is notified that its lease expired",
        Input::Started { .. } => "has started an instance",
        Input::Failed => "fails a job for its instance",
        Input::Lost => "loses its connection to the source",
        Input::Copied => "has a copy of the state",
        Input::Released(_) => "receives the source's release",
        Input::Activated => "has run the module's hooks",
        Input::Closed => "has closed its gate",
        Input::NotReceived(_) => "loses its connection to the target",
        Input::Installed(_) => "is notified that its state is installed",
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::StartMove { to } => write!(f, "leader: StartMove to {}", name(to)),
            Self::AbortMove => write!(f, "leader: AbortMove"),
            Self::AssignOfGone { to } => write!(f, "leader: the previous owner restarted; Assign to {}", name(to)),
            Self::Failover { to } => write!(f, "leader: withholds leases and proposes Assign to {}", name(to)),
            Self::CommitAssign { to } => write!(f, "log: the Assign to {} commits", name(to)),
            Self::AbortFailover => write!(f, "leader: times out on its proposal and stops withholding leases"),
            Self::ChangeLeader => write!(f, "log: another node becomes the leader"),
            Self::Renew(host) => write!(f, "store: grants {} a lease", name(host)),
            Self::Learn(host) => write!(f, "{}: applies the log", name(host)),
            Self::TakeLease(host) => write!(f, "{}: uses the lease that it was granted", name(host)),
            Self::LeaseEnds(host) => write!(f, "fault: {}'s lease expires while it is running", name(host)),
            Self::Suspend(host) => write!(f, "fault: {}'s lease expires while its clock is stopped", name(host)),
            Self::Resume(host) => {
                write!(f, "{}: gets a new lease before noticing that the old one expired", name(host))
            }
            Self::Notice(host) => write!(f, "{}: notices that its clock was stopped", name(host)),
            Self::Crash(host) => write!(f, "fault: {} crashes", name(host)),
            Self::Restart(host) => write!(f, "{}: restarts as a new incarnation", name(host)),
            Self::Event { host, input, learns } => {
                write!(
                    f,
                    "{}: {}{}",
                    name(host),
                    event(input),
                    if learns { ", just as it applies the log" } else { "" }
                )
            }
            Self::FinalPart(host, state) => {
                write!(f, "{}: sealed with {}; the final part is in flight", name(host), content(state))
            }
            Self::Install(host, state) => write!(f, "{}: installs {} and confirms", name(host), content(state)),
            Self::ProposeTakeBack(host) => write!(f, "{}: proposes TakeBack", name(host)),
            Self::Commit(change) => write!(f, "log: {change:?} commits"),
            Self::Open(host) => write!(f, "{}: opens its gate", name(host)),
            Self::Admit(call, host) => write!(f, "call {}: is admitted by {}", call + 1, name(host)),
            Self::Apply(call, host) => write!(f, "call {}: takes effect on {}", call + 1, name(host)),
            Self::StoreRefuses(call, host) => {
                write!(f, "call {}: the store rejects its write from {}", call + 1, name(host))
            }
            Self::ReplyLeaves(call, host) => write!(f, "call {}: its reply leaves {}", call + 1, name(host)),
            Self::ReplyStopped(call, host) => {
                write!(f, "call {}: {} has lost its lease and responds `unknown`", call + 1, name(host))
            }
            Self::Cut(call, host) => {
                write!(f, "call {}: {} stops draining and responds `unknown`", call + 1, name(host))
            }
            Self::Accept(call) => write!(f, "call {}: the caller accepts the response", call + 1),
            Self::Refuse(call) => write!(f, "call {}: the caller rejects the pre-failover response", call + 1),
            Self::ReplyLost(call) => write!(f, "fault: the reply of call {} is lost", call + 1),
            Self::Retry(call) => write!(f, "call {}: the caller retries", call + 1),
            Self::CallerLearns => write!(f, "the caller applies the log"),
        }
    }
}

/// Displays an assignment on a single line.
#[derive(Debug)]
pub(crate) struct Line<'a>(pub(crate) &'a Record);

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { version, epoch, fence, since, owner, active, moving, from } = self.0;
        if *version > 0 {
            write!(f, "v{version} ")?;
        }
        write!(f, "epoch {epoch}")?;
        if *fence > 0 {
            write!(f, " fence {fence}")?;
        }
        if let Some(owner) = owner {
            write!(f, " owner {}{}", name(owner.host), owner.generation)?;
            if since < epoch {
                write!(f, " since {since}")?;
            }
        }
        if *active && *version > 0 {
            f.write_str(" active")?;
        }
        if let Some(moving) = moving {
            write!(f, " moving to {}{}", name(moving.to.host), moving.to.generation)?;
        }
        if let Some(from) = from {
            write!(f, " from {}{} of epoch {}", name(from.process.host), from.process.generation, from.epoch)?;
        }
        Ok(())
    }
}
