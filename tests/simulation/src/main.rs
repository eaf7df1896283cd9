//! Command-line interface for running a range of seeds or replaying one.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, Write as _},
    process::{Child, Command, ExitCode, Stdio},
    thread,
    time::{Duration, Instant},
};

use clap::{Parser, Subcommand, ValueEnum};
use outpost::simulation::SafetyRule;
use outpost_simulation::{
    book::Calls,
    chaos::{Fault, NOT_YET},
    idle::{self, Progress},
    machine::turn,
    paths::Hops,
    reply_checks::ReplyStats,
    run::{Plan, Report, Waits, run},
    shards::RollbackStats,
    status::Reported,
};
use tracing_subscriber::fmt::{format::Writer, time::FormatTime};

/// Real time after which a run is considered hung.
const LONGEST: Duration = Duration::from_secs(600);

/// Runs a deterministic simulation of an Outpost cluster. Any run can be replayed from its seed.
#[derive(Debug, Parser)]
#[command(
    name = "outpost-simulation",
    after_help = "Examples:
  outpost-simulation run --seeds 100               # Run seeds 0 to 99
  outpost-simulation run --from 5000 --minutes 10  # Run for ten minutes
  outpost-simulation replay 42                     # Replay a seed and print its report
  outpost-simulation replay 42 --trace             # Also print the logs
  outpost-simulation run --only store-rollback     # Inject a single kind of fault
  outpost-simulation run --break no-lease-check    # Disable a safety rule and expect a violation
  outpost-simulation idle --nodes 300              # Measure the traffic and CPU usage of 300 idle nodes

Exit codes: 0 if all invariants held, 1 if an invariant was violated, 2 on invalid arguments."
)]
struct Cli {
    #[command(subcommand)]
    command: CliCommand,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    /// Run consecutive seeds, stopping at the first invariant violation.
    Run {
        /// Number of seeds to run.
        #[arg(long, default_value_t = 20)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// Run for this many minutes instead of a fixed number of seeds.
        #[arg(long)]
        minutes: Option<u64>,
        /// Number of seeds to run in parallel, each in its own process.
        #[arg(long)]
        jobs: Option<usize>,
        #[command(flatten)]
        options: Options,
    },
    /// Run a single seed.
    Replay {
        /// The seed to run.
        seed: u64,
        /// Print node logs and injected faults with simulated timestamps. Filter them with `OUTPOST_LOG`.
        #[arg(long)]
        trace: bool,
        /// Print the report as JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Measure the traffic and CPU usage of an idle cluster.
    Idle {
        /// Number of nodes.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(3..))]
        nodes: u16,
    },
}

#[derive(Debug, Clone, clap::Args)]
struct Options {
    /// Duration of fault injection in each run, in simulated seconds.
    #[arg(long, default_value_t = 40)]
    seconds: u64,
    /// Deliberately disable one of the node's safety rules.
    #[arg(long = "break", value_enum)]
    broken: Option<Broken>,
    /// Enable an additional kind of fault.
    #[arg(long, value_enum)]
    with: Vec<Extra>,
    /// Inject only this kind of fault. Can be repeated.
    #[arg(long, value_enum, conflicts_with = "with")]
    only: Vec<Fault>,
    /// Instead of injecting faults, block all shared worker threads on every node.
    #[arg(long)]
    hog: bool,
}

/// Safety rules that can be disabled with `--break`.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Broken {
    /// Fail over before the owner's lease has expired.
    EarlyFailover,
    /// Admit calls without checking the lease.
    NoLeaseCheck,
    /// Send responses without rechecking the lease.
    LateResponse,
    /// Accept responses that predate a known failover.
    NoCallerFence,
    /// Retry calls that may already have been executed.
    SecondAttempt,
    /// Seal the state while calls are in flight.
    EarlySeal,
    /// Let a fenced store accept writes from a previous owner.
    NoFence,
    /// Serve a pre-copied or partial state after a failover.
    UnsealedCopy,
    /// Forward calls using routing information that is no newer than the sender's.
    OldRoute,
    /// Remove the limit on the number of queued calls.
    Crowd,
    /// Let queued calls wait until their deadline.
    EndlessWait,
    /// Split the state while calls are in flight.
    EarlySplit,
    /// Evict an entity while a call or a save is using it.
    EarlyEviction,
    /// Cancel a method that is modifying its entity when the caller disconnects.
    TornEntity,
    /// Commit the changes of a method that returns an error.
    CommittedError,
    /// Let a fenced store accept writes from another cluster with a higher epoch.
    TwoClusters,
    /// Apply duplicate events to a durable entity.
    DoubledEvent,
    /// Deliver later events ahead of one that failed.
    OvertakenEvent,
    /// Omit module problems from `status`.
    SilentStatus,
    /// Keep delivering from memory after the store may have lost commits, instead of reading the outbox again.
    NoRescan,
    /// Keep an entity's previous index entry when its value changes.
    StaleIndex,
    /// Commit a change that claims the unique value of another entity.
    TwoHolders,
    /// Delete a failed call without sending its reply.
    LostReply,
    /// Commit an attempt that finishes after its call was reported as failed.
    LateEffect,
    /// Stop serving replicated modules while the node has no lease.
    LeasedReplicas,
    /// Respond to a call while the commit that it shares with others is still in flight.
    OpenOutputGate,
    /// Attempt a call although the previous owner of its sender is still running it.
    IgnoredClaim,
    /// Take over jobs that another node is still running.
    IgnoredJobClaim,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Extra {
    /// Suspend a machine, stopping its monotonic clock.
    Suspend,
    /// Delay a node's outgoing traffic until after a failover, and use longer client deadlines.
    Mute,
}

impl Options {
    fn plan(&self, seed: u64) -> Plan {
        let broken = self.broken.map(|broken| match broken {
            Broken::EarlyFailover => SafetyRule::FailoverWaitsForLease,
            Broken::NoLeaseCheck => SafetyRule::GateChecksLease,
            Broken::LateResponse => SafetyRule::ResponseChecksLease,
            Broken::NoCallerFence => SafetyRule::CallerChecksFence,
            Broken::SecondAttempt => SafetyRule::NoSecondAttempt,
            Broken::EarlySeal => SafetyRule::SealWaitsForCalls,
            Broken::NoFence => SafetyRule::FenceIsChecked,
            Broken::UnsealedCopy => SafetyRule::TargetWaitsForRelease,
            Broken::OldRoute => SafetyRule::EpochsIncrease,
            Broken::Crowd => SafetyRule::WaitQueueIsBounded,
            Broken::EndlessWait => SafetyRule::WaitTimeIsBounded,
            Broken::EarlySplit => SafetyRule::SplitSealsFirst,
            Broken::EarlyEviction => SafetyRule::EntityStaysWhileUsed,
            Broken::TornEntity => SafetyRule::WriterRunsToCompletion,
            Broken::CommittedError => SafetyRule::ErrorRollsBack,
            Broken::TwoClusters => SafetyRule::FenceChecksCluster,
            Broken::DoubledEvent => SafetyRule::ReceiverDeletesEntry,
            Broken::OvertakenEvent => SafetyRule::DeliveryIsOrderedByKey,
            Broken::SilentStatus => SafetyRule::StatusReportsProblems,
            Broken::NoRescan => SafetyRule::OutboxIsReadAfterFailover,
            Broken::StaleIndex => SafetyRule::IndexFollowsState,
            Broken::TwoHolders => SafetyRule::UniqueValueHasOneHolder,
            Broken::LostReply => SafetyRule::CallEndsInReply,
            Broken::LateEffect => SafetyRule::FailureRemovesCall,
            Broken::LeasedReplicas => SafetyRule::ReplicasNeedNoLease,
            Broken::OpenOutputGate => SafetyRule::ResponseWaitsForCommit,
            Broken::IgnoredClaim => SafetyRule::ClaimIsRespected,
            Broken::IgnoredJobClaim => SafetyRule::JobClaimIsRespected,
        });
        let with = self.with.iter().map(|extra| match extra {
            Extra::Suspend => Fault::Suspend,
            Extra::Mute => Fault::Mute,
        });
        Plan { seed, seconds: self.seconds, broken, with: with.collect(), only: self.only.clone(), hog: self.hog }
    }

    /// Converts the options back into command-line arguments.
    fn written(&self) -> Vec<String> {
        let mut written = vec!["--seconds".to_owned(), self.seconds.to_string()];
        let name =
            |value: &dyn Fn() -> Option<clap::builder::PossibleValue>| value().map(|value| value.get_name().to_owned());
        if let Some(broken) = self.broken
            && let Some(name) = name(&|| broken.to_possible_value())
        {
            written.extend(["--break".to_owned(), name]);
        }
        written.extend(self.hog.then(|| "--hog".to_owned()));
        for extra in &self.with {
            if let Some(name) = name(&|| extra.to_possible_value()) {
                written.extend(["--with".to_owned(), name]);
            }
        }
        for value in self.only.iter().filter_map(ValueEnum::to_possible_value) {
            written.extend(["--only".to_owned(), value.get_name().to_owned()]);
        }
        written
    }
}

fn main() -> ExitCode {
    let done = match Cli::parse().command {
        CliCommand::Run { seeds, from, minutes, jobs, options } => {
            let jobs = jobs.or_else(|| thread::available_parallelism().ok().map(usize::from)).unwrap_or(1);
            many(from, if minutes.is_some() { u64::MAX } else { seeds }, minutes, jobs.max(1), &options)
        }
        CliCommand::Replay { seed, trace, json, options } => one(options.plan(seed), trace, json),
        CliCommand::Idle { nodes } => measure_idle(nodes.into()),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("failed to run the simulation: {error}");
            ExitCode::from(2)
        }
    }
}

/// Prefixes log lines with the simulated time and the current machine.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, w: &mut Writer<'_>) -> fmt::Result {
        let ms = outpost_simulation::book::now_ms();
        let who = turn().map(|board| board.name().to_owned()).unwrap_or_else(|| "--".to_owned());
        write!(w, "{:>5}.{:03} {who:<7}", ms / 1000, ms % 1000)
    }
}

/// Runs a simulation on a fresh thread, because earlier activity on this one would affect the random numbers.
fn simulate<T: Send>(simulation: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let running = thread::Builder::new().stack_size(16 << 20).spawn_scoped(scope, simulation)?;
        running.join().map_err(|_| io::Error::other("the simulation itself panicked"))
    })
}

fn measure_idle(nodes: usize) -> io::Result<bool> {
    let cost = simulate(|| {
        idle::measure(nodes, |Progress { seconds, leased, log_index }| {
            eprintln!("{seconds:>4} s: {leased} of {nodes} nodes hold a lease, log index {log_index}");
        })
    })??;
    writeln!(io::stdout(), "{cost}")?;
    Ok(true)
}

fn one(plan: Plan, trace: bool, json: bool) -> io::Result<bool> {
    if trace {
        let filter = std::env::var("OUTPOST_LOG").unwrap_or_else(|_| "info,chitchat=warn".to_owned());
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(false)
            .with_timer(SimulatedTime)
            .with_writer(io::stderr)
            .init();
    }
    let report = simulate(|| run(&plan))?;
    let mut out = io::stdout().lock();
    match json {
        true => writeln!(out, "{}", serde_json::to_string(&report)?)?,
        false => writeln!(out, "{}", Totals::of(&report))?,
    }
    if let Some(violation) = &report.violation {
        eprintln!("{violation}");
    }
    Ok(report.violation.is_none())
}

/// Totals over several runs.
#[derive(Debug, Default)]
struct Totals {
    runs: u64,
    simulated_ms: u64,
    calls: Calls,
    hops: Hops,
    responses: u64,
    outages: Reported,
    waits: Waits,
    moves_asked: u64,
    given_up: (u64, u64),
    moves: u64,
    failovers: u64,
    splits: u64,
    rollbacks: RollbackStats,
    replies: ReplyStats,
    faults: BTreeMap<String, u64>,
    sprung: u64,
    starts: u64,
    slowest_recovery_ms: u64,
    hash: u64,
}

impl Totals {
    fn of(report: &Report) -> Self {
        let mut sums = Self::default();
        sums.add(report);
        sums
    }

    fn add(&mut self, report: &Report) {
        self.runs += 1;
        self.simulated_ms += report.simulated_ms;
        let sums = &mut self.calls;
        let calls = report.calls;
        sums.sent += calls.sent;
        sums.acknowledged += calls.acknowledged;
        sums.not_executed += calls.not_executed;
        sums.unknown += calls.unknown;
        sums.lost += calls.lost;
        sums.duplicated += calls.duplicated;
        let sums = &mut self.hops;
        let hops = report.hops;
        sums.made += hops.made;
        sums.onwards += hops.onwards;
        sums.longest = sums.longest.max(hops.longest);
        self.responses += report.responses;
        self.outages.by_module += report.outages.by_module;
        self.outages.by_cluster += report.outages.by_cluster;
        self.waits.max = self.waits.max.max(report.waits.max);
        self.waits.longest_ms = self.waits.longest_ms.max(report.waits.longest_ms);
        self.moves_asked += report.moves_asked;
        self.given_up.0 += report.given_up.0;
        self.given_up.1 += report.given_up.1;
        self.moves += report.moves;
        self.failovers += report.failovers;
        self.splits += report.splits;
        self.rollbacks.count += report.rollbacks.count;
        self.rollbacks.lost_changes += report.rollbacks.lost_changes;
        self.rollbacks.lost_deliveries += report.rollbacks.lost_deliveries;
        self.rollbacks.reports += report.rollbacks.reports;
        self.replies.done += report.replies.done;
        self.replies.failed += report.replies.failed;
        self.replies.late += report.replies.late;
        self.replies.unknown += report.replies.unknown;
        self.replies.jobs += report.replies.jobs;
        self.sprung += report.sprung;
        self.starts += report.starts;
        self.slowest_recovery_ms = self.slowest_recovery_ms.max(report.recovered_ms);
        self.hash ^= report.hash;
        for (kind, count) in &report.faults {
            *self.faults.entry(kind.clone()).or_default() += count;
        }
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Calls { sent, acknowledged, not_executed, unknown, lost, duplicated } = self.calls;
        writeln!(
            f,
            "runs          {}, {} simulated seconds, digest {:016x}",
            self.runs,
            self.simulated_ms / 1000,
            self.hash
        )?;
        writeln!(
            f,
            "calls         {sent} sent: {acknowledged} acknowledged, {not_executed} not executed, {unknown} unknown"
        )?;
        writeln!(f, "              {lost} lost, {duplicated} duplicated")?;
        let Hops { made, onwards, longest } = self.hops;
        writeln!(
            f,
            "              {made} hops between nodes, {onwards} of them forwarded again; at most {longest} per call"
        )?;
        writeln!(f, "              {} response checks", self.responses)?;
        let Reported { by_module, by_cluster } = self.outages;
        writeln!(
            f,
            "              outages longer than a lease: {by_module} reported for the module, {by_cluster} for the whole cluster"
        )?;
        let Waits { max, longest_ms } = self.waits;
        writeln!(f, "              at most {max} queued per module and node; longest wait {longest_ms} ms")?;
        writeln!(
            f,
            "moves         {} requested, {} completed; {} failovers",
            self.moves_asked, self.moves, self.failovers
        )?;
        let (asked, given_up) = self.given_up;
        writeln!(f, "              {asked} aborts requested, {given_up} succeeded")?;
        writeln!(f, "processes     {} started; slowest recovery {} ms", self.starts, self.slowest_recovery_ms)?;
        let faults: u64 = self.faults.values().sum();
        let kinds: Vec<String> = self.faults.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        writeln!(f, "splits        {}", self.splits)?;
        let RollbackStats { count, lost_changes, lost_deliveries, reports } = self.rollbacks;
        writeln!(
            f,
            "rollbacks     {count}, which undid {lost_changes} changes and {lost_deliveries} deliveries; \
             {reports} loss reports"
        )?;
        let ReplyStats { done, failed, late, unknown, jobs } = self.replies;
        writeln!(f, "replies       {done} done, {failed} failed ({late} with a late attempt), {unknown} unknown")?;
        writeln!(f, "jobs          {jobs}")?;
        write!(f, "faults        {faults}, {} of them at a step of a move: {}", self.sprung, kinds.join(", "))
    }
}

/// Returns the real time on the host.
#[expect(clippy::disallowed_methods, reason = "only used outside the simulation")]
fn real_now() -> Instant {
    Instant::now()
}

/// A child process that is running a seed.
struct Running {
    seed: u64,
    child: Child,
    since: Instant,
    output: thread::JoinHandle<io::Result<String>>,
}

fn begin(seed: u64, options: &Options) -> io::Result<Running> {
    let mut child = Command::new(std::env::current_exe()?)
        .args(["replay", &seed.to_string(), "--json"])
        .args(options.written())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let mut stdout = child.stdout.take().ok_or_else(|| io::Error::other("failed to capture child stdout"))?;
    let output = thread::spawn(move || io::read_to_string(&mut stdout));
    Ok(Running { seed, child, since: real_now(), output })
}

/// Waits for a seed to finish and returns the reason it failed, or `None` if it passed.
fn end(running: Running, sums: &mut Totals) -> io::Result<Option<String>> {
    let Running { mut child, output, .. } = running;
    let status = child.wait()?;
    let output = output.join().map_err(|_| io::Error::other("the stdout reader thread panicked"))??;
    let Ok(report) = serde_json::from_str::<Report>(&output) else {
        return Ok(Some(format!("process exited without a report ({status})")));
    };
    sums.add(&report);
    Ok(report.violation.map(|violation| violation.to_string()))
}

fn many(from: u64, seeds: u64, minutes: Option<u64>, jobs: usize, options: &Options) -> io::Result<bool> {
    let began = real_now();
    let over = minutes.map(|minutes| Duration::from_secs(minutes * 60));
    let mut sums = Totals::default();
    let mut next = from;
    let mut running: Vec<Running> = Vec::new();
    let mut failed: Option<(u64, String)> = None;
    loop {
        let more = failed.is_none() && next - from < seeds && over.is_none_or(|over| began.elapsed() < over);
        if more && running.len() < jobs {
            running.push(begin(next, options)?);
            next += 1;
            continue;
        }
        if running.is_empty() {
            break;
        }
        let mut index = 0;
        while index < running.len() {
            if running[index].since.elapsed() > LONGEST {
                running[index].child.kill()?;
            } else if running[index].child.try_wait()?.is_none() {
                index += 1;
                continue;
            }
            let ended = running.swap_remove(index);
            let seed = ended.seed;
            if let Some(why) = end(ended, &mut sums)?
                && failed.as_ref().is_none_or(|(known, _)| seed < *known)
            {
                failed = Some((seed, why));
            }
        }
        thread::sleep(Duration::from_millis(20));
    }
    let took = began.elapsed().as_secs_f64();
    let mut out = io::stdout().lock();
    writeln!(out, "{sums}")?;
    let per_hour = sums.runs as f64 * 3600.0 / took;
    let speed = sums.simulated_ms as f64 / 1000.0 / took;
    writeln!(out, "speed         {per_hour:.0} seeds per hour, {speed:.0}x real time, {jobs} jobs")?;
    for (fault, why) in NOT_YET {
        writeln!(out, "disabled      {}: {why}", fault.name())?;
    }
    let Some((seed, why)) = failed else { return Ok(true) };
    writeln!(
        out,
        "\nseed {seed} failed: {why}\nto reproduce:\n  cargo simulation replay {seed} {} --trace",
        options.written().join(" ")
    )?;
    Ok(false)
}
