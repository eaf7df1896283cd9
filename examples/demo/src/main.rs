//! Three nodes of the shop on one screen: the first thing to run.
//!
//! ```text
//! keys, or a script ─▶ main ─ steps ─▶ cluster ─ starts, stops, kills ─▶ nodes: three processes of this program
//!                       ▲                  └──── moves, watches ───────▶   ▲
//!                       └── tally ◀── buyers ──────── orders ──────────────┘
//! ```

#![allow(clippy::print_stdout, reason = "what it prints is what it is for")]

mod buyers;
mod cluster;
mod nodes;
mod screen;
mod tally;

use std::{env, io, io::IsTerminal as _, process::ExitCode, sync::Arc, time::Duration};

use buyers::{Buyers, Record};
use clap::Parser;
use cluster::{Operator, Report, Step, brief};
use crossterm::event::{Event, EventStream, KeyCode, KeyModifiers};
use screen::{Picture, Screen};
use tally::Counts;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    time::{Instant, interval, sleep},
};
use tokio_stream::StreamExt as _;

/// Starts an online shop on three nodes, lets buyers order, and shows what becomes of their calls.
///
/// On a terminal, keys move modules, and stop and kill nodes. Elsewhere, or with steps, it takes the steps by itself, prints
/// a summary, and ends.
#[derive(Debug, Parser)]
#[command(name = "cargo demo", after_help = EXAMPLES)]
struct Args {
    /// Steps to take by itself, in this order. Without a terminal: move move.
    #[arg(value_name = "STEP")]
    steps: Vec<Step>,
    /// Orders a second. An order is two calls of a client, and about ten between modules.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
}

const EXAMPLES: &str = "\
Examples:
  cargo demo                    one screen, and keys
  cargo demo move stop kill     a script

Exit codes: 0 no call failed, but for those that a kill has cost; 1 a call failed, or the cluster did not do
as it was told; 2 wrong arguments; 130 ended by Ctrl-C";

/// The reason why the demo can't go on.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("can't make a folder for the nodes' data: {0}")]
    TempDir(io::Error),
    #[error("no free ports are left between 7000 and 30000")]
    NoPorts,
    #[error("can't start {node}: {error}")]
    Start { node: String, error: io::Error },
    #[error("{node} has ended by itself")]
    Crashed { node: String },
    #[error("waited a minute for {what}")]
    Slow { what: &'static str },
    #[error("there is nothing to move: no module is on one node alone")]
    NothingToMove,
    #[error("the cluster refused to move a module: {0}")]
    Refused(String),
    #[error("can't use the terminal: {0}")]
    Terminal(#[from] io::Error),
}

fn main() -> ExitCode {
    // The nodes are this program too, so that one build is enough.
    if env::args_os().nth(1).is_some_and(|first| first == nodes::NODE) {
        return shop::app().main();
    }
    let args = Args::parse();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("error: can't start: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(run(args));
    // A read of the terminal can't be cancelled, and must not keep the process alive.
    runtime.shutdown_background();
    code
}

async fn run(args: Args) -> ExitCode {
    let began = Instant::now();
    println!("starting three nodes of the shop");
    let record = Arc::<Record>::default();
    let mut operator = match Operator::new(Arc::clone(&record)) {
        Ok(operator) => operator,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut reports = Vec::new();
    let ended = tokio::select! {
        ended = play(&args, &mut operator, &record, &mut reports) => ended.map(|()| true),
        () = told_to_stop() => Ok(false),
    };
    operator.nodes.end().await;

    let all = record.tally().counts();
    let killed = reports.iter().filter(|report: &&Report| report.step == Step::Kill).map(|report| report.cost.harm());
    let unexpected = all.harm() - killed.sum::<u64>().min(all.harm());
    println!("{} calls in {}, {} failed; {} orders", all.calls(), brief(began.elapsed()), all.failed(), all.orders);
    let gone: usize = reports.iter().map(|report| report.gone).sum();
    match ended {
        Ok(true) if gone > 0 => eprintln!("error: {gone} acknowledged orders are gone"),
        Ok(true) if unexpected == 0 && all.orders > 0 => return ExitCode::SUCCESS,
        Ok(false) => return ExitCode::from(130),
        Ok(true) => eprintln!("error: {unexpected} calls failed or carts were lost, and no kill explains them"),
        Err(error) => eprintln!("error: {error}"),
    }
    eprintln!("the nodes' logs are in {}", operator.nodes.keep().display());
    ExitCode::FAILURE
}

/// Waits for Ctrl-C, `kill`, or the end of the terminal.
async fn told_to_stop() {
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

/// Lets buyers order while the demo takes steps: those of the command line, or those that keys select.
async fn play(
    args: &Args,
    operator: &mut Operator,
    record: &Arc<Record>,
    reports: &mut Vec<Report>,
) -> Result<(), DemoError> {
    operator.all_ready().await?;
    let _buyers = Buyers::start(&operator.nodes, args.rate, Arc::clone(record));
    if args.steps.is_empty() && io::stdin().is_terminal() && io::stdout().is_terminal() {
        return by_keys(operator, record, reports).await;
    }
    let steps = if args.steps.is_empty() { &[Step::Move, Step::Move][..] } else { &args.steps };
    println!("{}", operator.nodes.hints().join("\n"));
    for step in steps {
        // The calls before the first step serve as a comparison.
        lines(record, Duration::from_secs(2)).await;
        let report = operator.take(*step).await?;
        for line in report.lines().iter() {
            println!("{line}");
        }
        reports.push(report);
    }
    lines(record, Duration::from_secs(2)).await;
    Ok(())
}

/// Prints a line each second until `limit` has passed.
async fn lines(record: &Record, limit: Duration) {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        sleep(Duration::from_secs(1)).await;
        let (pace, Counts { orders, .. }) = {
            let mut tally = record.tally();
            (tally.pace(Instant::now()), tally.counts())
        };
        let failed = record.tally().counts().failed();
        println!(
            "{} calls a second, p50 {}, p99 {}, {failed} failed, {orders} orders",
            pace.rate,
            brief(pace.p50),
            brief(pace.p99)
        );
    }
}

async fn by_keys(operator: &mut Operator, record: &Arc<Record>, reports: &mut Vec<Report>) -> Result<(), DemoError> {
    let screen = Screen::open()?;
    let mut keys = EventStream::new();
    let mut frames = interval(Duration::from_millis(200));
    let view = operator.view();
    let down = operator.down();
    let mut picture = Picture { hints: operator.nodes.hints(), ..Picture::default() };
    // Only one step runs at a time: a second one would hide the cost of the first.
    let (steps, mut asked) = mpsc::channel::<Step>(1);
    let (told, mut news) = mpsc::channel(1);
    let work = async {
        while let Some(step) = asked.recv().await {
            let report = operator.take(step).await?;
            let _ = told.send(report).await;
        }
        Ok::<(), DemoError>(())
    };
    tokio::pin!(work);
    let mut busy = false;
    loop {
        tokio::select! {
            ended = &mut work => return ended,
            Some(report) = news.recv() => {
                picture.news = report.lines();
                reports.push(report);
                busy = false;
            }
            _ = frames.tick() => {
                picture.cluster = view.borrow().clone();
                picture.down = down.borrow().clone();
                (picture.counts, picture.pace) = {
                    let mut tally = record.tally();
                    (tally.counts(), tally.pace(Instant::now()))
                };
                screen.draw(&picture)?;
            }
            event = keys.next() => {
                let Some(event) = event else { return Ok(()) };
                let Event::Key(key) = event? else { continue };
                let step = match key.code {
                    KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
                    KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
                    KeyCode::Char('m') => Step::Move,
                    KeyCode::Char('s') => Step::Stop,
                    KeyCode::Char('k') => Step::Kill,
                    _ => continue,
                };
                if !busy && steps.try_send(step).is_ok() {
                    busy = true;
                    picture.news = vec![step.begins().to_owned()];
                }
            }
        }
    }
}
