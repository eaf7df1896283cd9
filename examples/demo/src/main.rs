//! An interactive demo that runs the shop on a three-node cluster and shows its status in the terminal.
//!
//! ```text
//! keys or arguments ─▶ main ─ steps ─▶ cluster ─ starts, stops, kills ─▶ nodes (three child processes)
//!                       ▲                  └──── moves, watches ───────▶   ▲
//!                       └── tally ◀── buyers ──────── orders ──────────────┘
//! ```

#![allow(clippy::print_stdout, reason = "the demo prints its results to stdout")]

mod buyers;
mod cluster;
mod export;
mod nodes;
mod screen;
mod tally;

use std::{collections::VecDeque, env, io, io::IsTerminal as _, process::ExitCode, sync::Arc, time::Duration};

use buyers::{Buyers, LoadStats};
use clap::Parser;
use cluster::{ClusterDriver, DemoStep, StepReport, format_duration};
use crossterm::event::{Event, EventStream, KeyCode, KeyModifiers};
use outpost::BoxError;
use screen::{Screen, ScreenContents};
use tally::CallCounts;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    time::{Instant, interval, sleep},
};
use tokio_stream::StreamExt as _;

/// Run an online shop on three nodes under load, and see how moves, crashes and deploys affect it.
///
/// In a terminal, the demo takes you on a short tour, and then lets you choose the steps with the keyboard. If steps are
/// given, or outside of a terminal, it runs the steps in order, prints a summary and exits.
#[derive(Debug, Parser)]
#[command(name = "cargo demo", after_help = EXAMPLES)]
struct DemoArgs {
    /// Steps to run in order, instead of reading keys. Defaults to `move kill deploy` outside of a terminal.
    #[arg(value_name = "STEP")]
    steps: Vec<DemoStep>,
    /// Orders per second. Each order makes two client calls and about twenty calls between modules.
    ///
    /// If the machine can't keep up, the demo places fewer orders.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
}

/// The steps that run if the user doesn't choose any.
const TOUR: [DemoStep; 3] = [DemoStep::Move, DemoStep::Kill, DemoStep::Deploy];
/// Time to read the screen before each step of the tour.
const TOUR_PAUSE: Duration = Duration::from_secs(4);

const EXAMPLES: &str = "\
Examples:
  cargo demo                    Run interactively
  cargo demo move kill deploy   Run three steps and exit

Exit codes:
  0    No calls failed, except as a result of a `kill` step
  1    A call failed, or the cluster did not complete a step
  2    Invalid arguments
  130  Interrupted by Ctrl-C";

/// An error that aborts the demo.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("failed to create a temporary directory: {0}")]
    TempDir(io::Error),
    #[error("not enough free ports between 7000 and 30000")]
    NoPorts,
    #[error("failed to start `{node}`: {error}")]
    Start { node: String, error: io::Error },
    #[error("`{node}` exited unexpectedly")]
    Crashed { node: String },
    #[error("timed out waiting for {what}")]
    Timeout { what: &'static str },
    #[error("found no exclusive module that can be moved")]
    NothingToMove,
    #[error("failed to move a module: {0}")]
    MoveRejected(String),
    #[error("failed to start the export job: {0}")]
    StartExport(BoxError),
    #[error("the export job wrote {rows} rows instead of {}", export::ROWS)]
    ExportInterrupted { rows: usize },
    #[error("terminal I/O failed: {0}")]
    Terminal(#[from] io::Error),
}

fn main() -> ExitCode {
    // The demo re-executes its own binary to run each node, so there is only one binary to build.
    if env::args_os().nth(1).is_some_and(|first| first == nodes::NODE_ARG) {
        return shop::app().add(export::module()).main();
    }
    let args = DemoArgs::parse();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("error: failed to start the tokio runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(run(args));
    // A blocking read from the terminal cannot be cancelled, so don't wait for it to finish.
    runtime.shutdown_background();
    code
}

async fn run(args: DemoArgs) -> ExitCode {
    let started = Instant::now();
    println!("starting the shop on three nodes");
    let stats = Arc::<LoadStats>::default();
    let mut driver = match ClusterDriver::new(Arc::clone(&stats)) {
        Ok(driver) => driver,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut reports = Vec::new();
    let ended = tokio::select! {
        ended = run_steps(&args, &mut driver, &stats, &mut reports) => ended.map(|()| true),
        () = shutdown_signal() => Ok(false),
    };
    driver.nodes.kill_all().await;

    let all = stats.tally().counts();
    // Failed calls and lost carts are expected during a kill. At any other time they make the demo fail.
    let killed = reports
        .iter()
        .filter(|report: &&StepReport| report.step == DemoStep::Kill)
        .map(|report| report.impact.losses());
    let unexpected = all.losses() - killed.sum::<u64>().min(all.losses());
    println!(
        "{} calls in {}, {} failed; {} orders",
        all.calls(),
        format_duration(started.elapsed()),
        all.failed(),
        all.orders
    );
    let missing: usize = reports.iter().map(|report| report.missing).sum();
    let unfinished: usize = reports.iter().map(|report| report.retried.unfinished).sum();
    match ended {
        Ok(true) if unfinished > 0 => eprintln!("error: {unfinished} interrupted orders did not finish"),
        Ok(true) if missing > 0 => eprintln!("error: {missing} acknowledged orders were lost"),
        Ok(true) if unexpected == 0 && all.orders > 0 => return ExitCode::SUCCESS,
        Ok(false) => return ExitCode::from(130),
        Ok(true) => eprintln!("error: {unexpected} failed calls or lost carts occurred outside of a `kill` step"),
        Err(error) => eprintln!("error: {error}"),
    }
    eprintln!("node logs were saved in {}", driver.nodes.keep().display());
    ExitCode::FAILURE
}

/// Waits for SIGINT (Ctrl-C), SIGTERM or SIGHUP.
async fn shutdown_signal() {
    let Ok([mut interrupt, mut terminate, mut hangup]) = (|| {
        io::Result::Ok([
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        ])
    })() else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
}

/// Starts the load and runs the steps, which come from either the command line or the keyboard.
async fn run_steps(
    args: &DemoArgs,
    driver: &mut ClusterDriver,
    stats: &Arc<LoadStats>,
    reports: &mut Vec<StepReport>,
) -> Result<(), DemoError> {
    driver.all_ready().await?;
    let _buyers = Buyers::start(&driver.nodes, args.rate, Arc::clone(stats));
    if args.steps.is_empty() && io::stdin().is_terminal() && io::stdout().is_terminal() {
        return run_interactive(driver, stats, reports).await;
    }
    let steps = if args.steps.is_empty() { &TOUR[..] } else { &args.steps };
    println!("{}", driver.nodes.hints().join("\n"));
    for step in steps {
        // Print a baseline to compare the step against.
        print_stats(stats, Duration::from_secs(2)).await;
        let report = driver.run_step(*step).await?;
        for line in report.lines().iter() {
            println!("{line}");
        }
        reports.push(report);
    }
    print_stats(stats, Duration::from_secs(2)).await;
    Ok(())
}

/// Prints the call statistics once per second until `limit` has elapsed.
async fn print_stats(stats: &LoadStats, limit: Duration) {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        sleep(Duration::from_secs(1)).await;
        let (recent_stats, CallCounts { orders, .. }) = {
            let mut tally = stats.tally();
            (tally.recent_stats(Instant::now()), tally.counts())
        };
        let failed = stats.tally().counts().failed();
        println!(
            "{} calls/s, p50 {}, p99 {}, {failed} failed, {orders} orders",
            recent_stats.rate,
            format_duration(recent_stats.p50),
            format_duration(recent_stats.p99)
        );
    }
}

async fn run_interactive(
    driver: &mut ClusterDriver,
    stats: &Arc<LoadStats>,
    reports: &mut Vec<StepReport>,
) -> Result<(), DemoError> {
    let screen = Screen::open()?;
    let mut keys = EventStream::new();
    let mut frames = interval(Duration::from_millis(200));
    let view = driver.view();
    let down = driver.down();
    let dir = driver.nodes.dir().to_owned();
    let mut contents = ScreenContents { hints: driver.nodes.hints(), ..ScreenContents::default() };
    // Run one step at a time, because overlapping steps would make it impossible to attribute failures to either.
    let (steps, mut step_rx) = mpsc::channel::<DemoStep>(1);
    let (report_tx, mut report_rx) = mpsc::channel(1);
    let work = async {
        while let Some(step) = step_rx.recv().await {
            let report = driver.run_step(step).await?;
            let _ = report_tx.send(report).await;
        }
        Ok::<(), DemoError>(())
    };
    tokio::pin!(work);
    let mut tour = VecDeque::from(TOUR);
    // `None` while a step is running.
    let mut idle_since = Some(Instant::now());
    loop {
        let mut next_step = None;
        tokio::select! {
            ended = &mut work => return ended,
            Some(report) = report_rx.recv() => {
                contents.messages = report.lines();
                reports.push(report);
                idle_since = Some(Instant::now());
            }
            _ = frames.tick() => {
                contents.cluster = view.borrow().clone();
                contents.down = down.borrow().clone();
                contents.export = export::Progress::read(&dir);
                (contents.counts, contents.recent_stats) = {
                    let mut tally = stats.tally();
                    (tally.counts(), tally.recent_stats(Instant::now()))
                };
                screen.draw(&contents)?;
                if idle_since.is_some_and(|since| since.elapsed() >= TOUR_PAUSE) {
                    next_step = tour.pop_front();
                }
            }
            event = keys.next() => {
                let Some(event) = event else { return Ok(()) };
                let Event::Key(key) = event? else { continue };
                tour.clear();
                next_step = match key.code {
                    KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
                    KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
                    KeyCode::Char('m') => Some(DemoStep::Move),
                    KeyCode::Char('s') => Some(DemoStep::Stop),
                    KeyCode::Char('k') => Some(DemoStep::Kill),
                    KeyCode::Char('d') => Some(DemoStep::Deploy),
                    _ => None,
                };
            }
        }
        if let Some(step) = next_step
            && idle_since.is_some()
            && steps.try_send(step).is_ok()
        {
            idle_since = None;
            contents.messages = vec![step.progress_message().to_owned()];
        }
    }
}
