//! Checks that the operator of a program without entities doesn't read about entities, shards or epochs.

use outpost::{App, BoxError, ConfigSources, Context, Cron, Module};

use crate::cli::Shop;

async fn reports(ctx: Context) -> Result<(), BoxError> {
    ctx.cron("nightly", Cron::new("0 3 * * *", "UTC")?, || async { Ok(()) });
    Ok(())
}

fn mentions_entities(text: &str) -> bool {
    ["entit", "shard", "epoch"].iter().any(|word| text.to_lowercase().contains(word))
}

#[tokio::test]
async fn output_does_not_mention_entities_shards_or_epochs() {
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:");
    let app = App::new("cafe", "1.0.0").add(Module::worker("reports", reports).on_one_node());
    let cli = Shop { node: app.start(&sources).await.unwrap() };
    cli.run(&["status", "--check", "--wait", "1m"]).await.ok();
    cli.until(&["job", "list"], "cron:reports:nightly").await;
    let mut found = Vec::new();
    for (command, code) in [
        ("status", 0),
        ("status --local", 0),
        ("module list", 0),
        ("module list --local", 0),
        ("module describe reports", 0),
        ("module hosts reports", 0),
        ("module tree", 0),
        ("module graph --window 100ms", 0),
        ("module top reports --window 100ms", 0),
        ("node list", 0),
        ("move reports --to node-1", 0),
        ("move reports --wait", 1),
        ("job list", 0),
        ("job list --module reports", 0),
        ("job retry cron:reports:nightly", 0),
        ("job get cron:reports:nightly", 0),
        ("job cancel --module reports --all", 1),
        ("job --help", 0),
        ("job list --help", 0),
        ("cluster log", 0),
        ("cluster audit", 0),
    ] {
        let output = cli.run(&Vec::from_iter(command.split(' '))).await;
        assert_eq!(output.code, Some(code), "{command}: {output:?}");
        if mentions_entities(&output.out) || mentions_entities(&output.err) {
            found.push(format!("$ outpost {command}\n{}{}", output.out, output.err));
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
    assert!(cli.run(&["module", "list", "-o", "json"]).await.ok().contains(r#""epoch""#), "JSON keeps its fields");
}

#[tokio::test]
async fn durable_module_shows_its_epoch_and_entities() {
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:");
    let cli = Shop { node: auctions::app().start(&sources).await.unwrap() };
    cli.run(&["status", "--check", "--wait", "1m"]).await.ok();
    assert!(cli.run(&["module", "list"]).await.ok().contains("EPOCH"));
    assert!(cli.run(&["module", "describe", "auctions"]).await.ok().contains(", epoch "));
    assert!(cli.run(&["module", "top", "auctions", "--window", "100ms"]).await.ok().contains("ENTITIES"));
}
