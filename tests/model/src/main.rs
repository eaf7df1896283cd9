//! Command-line interface for the model checker.
#![expect(
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "the checker prints results and measures elapsed time"
)]

use std::{process::ExitCode, time::Instant};

use clap::Parser;
use outpost_model::{
    check::SearchFailure,
    configuration::{ALL, Configuration, Outcome, Subject},
    rule::{Rule, Rules},
};

/// Runs a bounded model check of moves, failovers and coordination through the store.
#[derive(Debug, Parser)]
#[command(name = "outpost-model")]
struct Args {
    /// Configurations to check. Defaults to all except the slow ones.
    #[arg(value_name = "CONFIGURATION")]
    configurations: Vec<String>,
    /// Also check the slow configurations.
    #[arg(long)]
    slow: bool,
    /// Disable a rule and print the shortest counterexample. If no configuration is given, one that needs the rule is
    /// chosen.
    #[arg(long, value_name = "RULE", hide_possible_values = true)]
    without: Vec<Rule>,
    /// Disable each rule in turn and print the resulting violation.
    #[arg(long, conflicts_with_all = ["without", "configurations"])]
    each_rule: bool,
    /// List the configurations and the rules.
    #[arg(long)]
    list: bool,
}

fn main() -> ExitCode {
    let args = Args::parse();
    if args.list {
        list();
        return ExitCode::SUCCESS;
    }
    if args.each_rule {
        let found = Rule::all().iter().filter(|rule| run(&rule.name(), &rule.missed_in(), false)).count();
        println!("{found} of {} rules cause a violation when disabled", Rule::all().len());
        return if found == Rule::all().len() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    if let ([], [rule]) = (&*args.configurations, &*args.without) {
        run(&format!("without {}", rule.name()), &rule.missed_in(), true);
        return ExitCode::FAILURE;
    }
    let mut chosen: Vec<&Configuration> = Vec::new();
    for name in &args.configurations {
        let Some(configuration) = Configuration::named(name) else {
            println!("unknown configuration `{name}`; use `--list` to see the available configurations");
            return ExitCode::from(2);
        };
        chosen.push(configuration);
    }
    if chosen.is_empty() {
        chosen = ALL.iter().filter(|configuration| args.slow || !configuration.slow).collect();
    }
    let mut wrong = false;
    for configuration in chosen {
        let rules = args.without.iter().fold(Rules::ALL, |rules, rule| rules.without(*rule));
        wrong |= run(configuration.name, &configuration.subject.with(rules), true);
    }
    if wrong { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn list() {
    println!("Configurations:");
    for Configuration { name, about, slow, .. } in ALL {
        println!("  {name:<27} {about}{}", if *slow { " (slow)" } else { "" });
    }
    println!("\nRules:");
    for rule in Rule::all() {
        println!("  {:<27} {}", rule.name(), rule.text());
    }
}

/// Checks a model and prints the result. Returns `true` if a problem was found.
fn run(name: &str, subject: &Subject, trace: bool) -> bool {
    let began = Instant::now();
    let Outcome { states, depth, wrong, steps, trace: way } = subject.explore();
    let seconds = began.elapsed().as_secs_f64();
    let verdict = match wrong {
        None => format!("ok (depth {depth})"),
        Some(SearchFailure::Broken(broken)) => format!("after {steps} steps: {broken}"),
        Some(SearchFailure::Dead(dead)) => {
            format!("{dead} unrecoverable states, the first reached after {steps} steps")
        }
        Some(SearchFailure::TooMany) => "state limit exceeded".to_owned(),
    };
    println!("{name:<27} {states:>9} states {seconds:>7.2} s  {verdict}");
    if trace && wrong.is_some() {
        println!("{way}");
    }
    wrong.is_some()
}
