//! `advise`: prints the placement in force, with more rules that save calls between nodes. Changes nothing.

use outpost_proto::admin::v1::{Cluster, Document};
use serde_json::json;
use toml::Table;

use crate::{
    admin::Admin,
    args::{common::DataOutput, traffic::AdviseArgs},
    change::document::{ask_plan, history},
    error::CliError,
    output::Output,
    traffic::{self, advice, price::Price, rates::Rates},
};

/// The most pairs that are tried. Each costs the cluster a plan.
const TRIED: usize = 16;

pub(crate) async fn run(args: &AdviseArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.node).await?;
    let rates = traffic::measure(&admin, args.price.window).await?;
    let cluster = admin.cluster().await?;
    let current = history(&admin).await?.into_iter().next().unwrap_or_default();
    let unreadable = |error| {
        CliError::Failed(format!("can't read the placement in force: {error}; use the tool of the cluster's version"))
    };
    let mut document: Table = current.document.parse().map_err(unreadable)?;
    let mut price = Price::default();
    let min_rate = f64::from(args.min_rate);
    let mut advised = Vec::new();
    let mut left = Vec::new();
    for pair in advice::pairs(&cluster, &rates, min_rate).iter().take(TRIED) {
        let Some(next) = pair.joined_in(document.clone()) else {
            left.push(format!("{}; one of them is on several nodes", pair.describe()));
            continue;
        };
        match try_out(&admin, &next, &cluster, &rates, args).await? {
            Ok(lower) if price.remote_per_second - lower.remote_per_second > min_rate => {
                advised.push(format!("{}; {}", pair.describe(), pair.saving(&price, &lower)));
                document = next;
                price = lower;
            }
            Ok(_) => left.push(format!("{}; a rule for them would save too little in all", pair.describe())),
            Err(objection) => left.push(format!("{}; {objection}", pair.describe())),
        }
    }
    if args.output == DataOutput::Json {
        let json = json!({"advice": advised, "left": left, "price": price, "document": document.to_string(), "check_index": current.version});
        return out.print_json(&json).await;
    }
    let mut notes = match advised.is_empty() {
        true if rates.flows.is_empty() => {
            "The cluster had no calls; ask again under load. This is the placement in force.".to_owned()
        }
        true => {
            format!(
                "No rule saves more than {min_rate} calls a second between nodes (--min-rate). This is the placement in force."
            )
        }
        false => format!(
            "{}\n\nIn all: {price}\n\nSave this, look at `outpost plan FILE`, and then use `outpost apply FILE --check-index {}`.",
            advised.join("\n"),
            current.version
        ),
    };
    if !left.is_empty() {
        notes += &format!("\n\nNo rule helps these:\n  {}", left.join("\n  "));
    }
    let notes: String = notes.lines().map(|line| format!("# {line}").trim_end().to_owned() + "\n").collect();
    out.print_told(&format!("{notes}\n{document}")).await
}

/// Returns the price of a document, or the objection to it.
async fn try_out(
    admin: &Admin,
    document: &Table,
    cluster: &Cluster,
    rates: &Rates,
    args: &AdviseArgs,
) -> Result<Result<Price, String>, CliError> {
    let document = Document { text: document.to_string(), format: "toml".to_owned(), name: "advice".to_owned() };
    let plan = match ask_plan(admin, document).await {
        Err(CliError::Refused(_)) => return Ok(Err("the rules in force keep them apart".to_owned())),
        plan => plan?,
    };
    let price = Price::of(&plan.changes, cluster, rates, args.price.cost.call_cost);
    Ok(advice::objection(&plan, cluster, rates).map_or(Ok(price), Err))
}
