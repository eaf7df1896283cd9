//! Measures how much an index slows down writes to entities that are in memory.

use crate::{
    deployment::Deployment,
    options::Options,
    report::{self, Series, Target},
    tickets::{self, Updates, WRITERS},
};

pub(crate) async fn run(indexed: &Deployment, plain: &Deployment, options: &Options) {
    tickets::activate(plain.address(), options.entities).await;
    let same_value = tickets::activate(indexed.address(), options.entities).await;
    let new_value = Updates { changes_priority: true, ..same_value };

    let mut unchanged = Series::throughput("indexed");
    let mut baseline = Series::throughput("no index");
    let mut changed = Series::throughput("indexed");
    for _ in 0..options.rounds {
        unchanged.run(indexed.address(), same_value, WRITERS, options).await;
        // Without an index, both kinds of update cost the same, so they share one baseline.
        baseline.run(plain.address(), same_value, WRITERS, options).await;
        changed.run(indexed.address(), new_value, WRITERS, options).await;
    }
    let engine = indexed.engine;
    report::print_ratio(engine, "256 writers, no indexed value changes", &unchanged, &baseline, Target::AtLeast(0.95));
    report::print_ratio(engine, "256 writers, one indexed value changes", &changed, &baseline, Target::AtLeast(0.6));
    tickets::check_index(indexed, options.entities).await;
}
