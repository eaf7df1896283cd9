//! Command-line options.

use std::{process, time::Duration};

use crate::cli::{usage_error, value};

const HELP: &str = "\
Usage: cargo bench -p outpost-benches --bench jobs -- [OPTIONS] [SCENARIO]...

Scenarios (default: all):
  saga    Sagas with three steps vs. Restate and DBOS
  job     Enqueuing and running jobs, and draining a backlog, vs. graphile-worker
  rate    Accuracy of a limit of 100 calls per second on three nodes, while modules move
  deploy  Attempts for each long job through a move, a join, a scale-in and a rolling upgrade
  stream  Delay of the chunks that 1,000 jobs stream to their followers

Options:
  --seconds N       Duration of each round [default: 2]
  --rounds N        Number of interleaved rounds [default: 3]
  --warm-up N       Duration of each contender's warm-up, in seconds [default: 5]
  --callers N       Number of concurrent sagas or producers [default: 256]
  --backlog N       Number of calls in a backlog [default: 100000]
  --shards N        Number of shards in each module of the saga [default: 16]
  --job-seconds N   Duration of `rate`, and of each job in `deploy` and `stream` [default: 30]
  --streams N       Number of jobs in `stream` [default: 1000]
  --no-peers        Only measure Outpost
  --help            Print help

To install the peers, run `benches/jobs/setup.sh`.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    Saga,
    Job,
    Rate,
    Deploy,
    Stream,
}

impl Scenario {
    const ALL: [Self; 5] = [Self::Saga, Self::Job, Self::Rate, Self::Deploy, Self::Stream];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Saga => "saga",
            Self::Job => "job",
            Self::Rate => "rate",
            Self::Deploy => "deploy",
            Self::Stream => "stream",
        }
    }
}

pub(crate) struct Options {
    pub(crate) scenarios: Vec<Scenario>,
    /// Duration of each round.
    pub(crate) time: Duration,
    pub(crate) rounds: u32,
    pub(crate) warm_up: Duration,
    pub(crate) callers: usize,
    pub(crate) backlog: u32,
    pub(crate) shards: u16,
    pub(crate) job_time: Duration,
    pub(crate) streams: u32,
    pub(crate) has_peers: bool,
}

impl Options {
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Self {
        let mut options = Self {
            scenarios: Vec::new(),
            time: Duration::from_secs(2),
            rounds: 3,
            warm_up: Duration::from_secs(5),
            callers: 256,
            backlog: 100_000,
            shards: 16,
            job_time: Duration::from_secs(30),
            streams: 1000,
            has_peers: true,
        };
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--bench" => {}
                "--seconds" => options.time = Duration::from_secs_f64(value(&arg, args.next())),
                "--rounds" => options.rounds = value(&arg, args.next()),
                "--warm-up" => options.warm_up = Duration::from_secs_f64(value(&arg, args.next())),
                "--callers" => options.callers = value(&arg, args.next()),
                "--backlog" => options.backlog = value(&arg, args.next()),
                "--shards" => options.shards = value(&arg, args.next()),
                "--job-seconds" => options.job_time = Duration::from_secs_f64(value(&arg, args.next())),
                "--streams" => options.streams = value(&arg, args.next()),
                "--no-peers" => options.has_peers = false,
                "--help" => {
                    println!("{HELP}");
                    process::exit(0);
                }
                _ => match Scenario::ALL.into_iter().find(|scenario| scenario.name() == arg) {
                    Some(scenario) => options.scenarios.push(scenario),
                    None => usage_error(&format!("unexpected argument `{arg}`")),
                },
            }
        }
        if options.rounds == 0 || options.callers == 0 || options.backlog == 0 || options.time.is_zero() {
            usage_error("`--rounds`, `--callers`, `--backlog` and `--seconds` must be greater than 0");
        }
        if options.streams == 0 || options.job_time < Duration::from_secs(1) {
            usage_error("`--streams` and `--job-seconds` must be at least 1");
        }
        if options.scenarios.is_empty() {
            options.scenarios.extend(Scenario::ALL);
        }
        options
    }
}
