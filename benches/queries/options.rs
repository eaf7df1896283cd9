//! Command-line options.

use std::{process, time::Duration};

use crate::{
    cli::{usage_error, value},
    database::Engine,
    tickets::QUEUE_LEN,
};

const HELP: &str = "\
Usage: cargo bench -p outpost-benches --bench queries -- [OPTIONS] [SCENARIO]...

Scenarios (default: all):
  page        Reading a page of 50 from an index vs. axum
  collection  Appends and first calls with a large collection vs. an empty one
  list        Appending to a list of 1 MB vs. axum
  writes      Write throughput of 256 callers with vs. without an index
  unique      Write throughput while 256 callers race for 1,000 unique values
  build       Duration of an index build, and its effect on the latency of calls

Options:
  --engine NAME  `sqlite` or `postgres` [default: both]
  --entities N   Number of entities, and of rows in the large collection; at least 1000 [default: 1000000]
  --seconds N    Duration of each round [default: 0.5]
  --rounds N     Number of interleaved rounds [default: 5]
  --rate N       Calls per second in `build` [default: 500]
  --minutes N    Time limit for the run, after which unfinished builds are extrapolated [default: 6.75]
  --help         Print help";

/// The scenarios, in the order in which they run. `Page` is first because it expects the tickets to be unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scenario {
    Page,
    Collection,
    List,
    Writes,
    Unique,
    Build,
}

const SCENARIOS: [(&str, Scenario); 6] = [
    ("page", Scenario::Page),
    ("collection", Scenario::Collection),
    ("list", Scenario::List),
    ("writes", Scenario::Writes),
    ("unique", Scenario::Unique),
    ("build", Scenario::Build),
];

pub(crate) struct Options {
    pub(crate) scenarios: Vec<Scenario>,
    pub(crate) engines: Vec<Engine>,
    pub(crate) entities: u32,
    /// Duration of each round.
    pub(crate) time: Duration,
    pub(crate) rounds: u32,
    /// Calls per second before and during an index build.
    pub(crate) rate: u32,
    pub(crate) time_limit: Duration,
}

impl Options {
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Self {
        let mut options = Self {
            scenarios: Vec::new(),
            engines: vec![Engine::Sqlite, Engine::Postgres],
            entities: 1_000_000,
            time: Duration::from_millis(500),
            rounds: 5,
            rate: 500,
            time_limit: Duration::from_secs(405),
        };
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--bench" => {}
                "--engine" => options.engines = vec![value(&arg, args.next())],
                "--entities" => options.entities = value(&arg, args.next()),
                "--seconds" => options.time = Duration::from_secs_f64(value(&arg, args.next())),
                "--rounds" => options.rounds = value(&arg, args.next()),
                "--rate" => options.rate = value(&arg, args.next()),
                "--minutes" => options.time_limit = Duration::from_secs(60).mul_f64(value(&arg, args.next())),
                "--help" => {
                    println!("{HELP}");
                    process::exit(0);
                }
                _ => match SCENARIOS.iter().find(|(name, _)| *name == arg) {
                    Some((_, scenario)) => options.scenarios.push(*scenario),
                    None => usage_error(&format!("unexpected argument `{arg}`")),
                },
            }
        }
        if options.entities < QUEUE_LEN {
            usage_error(&format!("`--entities` must be at least {QUEUE_LEN}"));
        }
        if options.rounds == 0 || options.rate == 0 || options.time.is_zero() {
            usage_error("`--rounds`, `--rate` and `--seconds` must be greater than 0");
        }
        if options.scenarios.is_empty() {
            options.scenarios.extend(SCENARIOS.map(|(_, scenario)| scenario));
        }
        options.scenarios.sort_unstable();
        options.scenarios.dedup();
        options
    }

    pub(crate) fn selects(&self, scenario: Scenario) -> bool {
        self.scenarios.contains(&scenario)
    }
}
