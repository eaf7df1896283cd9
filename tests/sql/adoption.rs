//! Tests that an existing application keeps its runtime, command line, log filter and listener.

use std::process::Stdio;

use outpost_testkit::{until, within};
use outpost_tests::{ports, postgres::Postgres, scrape::get};
use tokio::process::Command;

#[tokio::test]
async fn program_runs_under_its_own_main_in_each_of_three_ways() {
    for way in ["run", "--serve", "--embed"] {
        let database = Postgres::database().await;
        let address = ports::reserve();
        let mut command = Command::new(env!("CARGO_BIN_EXE_node"));
        command.env_clear().env("TEST_APP", "adopted").env("DATABASE_URL", database.url()).env("RUST_LOG", "warn");
        command.env("PORT", address.port().to_string());
        let flags = "--admin-listen=127.0.0.1:0\n--cluster-listen=127.0.0.1:0";
        command.env("OUTPOST_FLAGS", flags).arg(way).args((way == "--embed").then(|| address.to_string()));
        let child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();

        let peer =
            until("the program to listen", async || get(address, "/peer", "*/*").await.map_err(|it| it.to_string()));
        assert_eq!(peer.await.1, "127.0.0.1", "{way}");
        assert!(get(address, "/nested", "*/*").await.unwrap().0.contains("200"), "{way}");
        Command::new("kill").args(["-s", "INT", &child.id().unwrap().to_string()]).status().await.unwrap();
        let output = within("the program to exit", child.wait_with_output()).await.unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !log.contains("INFO"), "{way}: {log}");

        let warnings: Vec<&str> = log.lines().filter(|line| line.contains("while holding a `Tx`")).collect();
        if way != "--embed" {
            assert!(matches!(warnings[..], [warning] if warning.contains("/Effects/record")), "{way}: {log}");
        }
    }
}
