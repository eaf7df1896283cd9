//! Tests the schemas of modules, the views of entities, and the test kit's databases.

use outpost::{App, ConfigSources, Db, Module};
use outpost_tests::{
    cluster::nodes,
    orders::{self, RelayHandle},
    postgres::Postgres,
};

use crate::fixture::{Shop, probe, taken};

fn with_schema(billing: Module) -> Module {
    billing.schema("billing", outpost::migrate!("./migrations/billing")).publish_view("totals", ["reports"])
}

async fn error_of(db: &Db, query: &'static str) -> String {
    sqlx::query(query).execute(db).await.expect_err(query).to_string()
}

#[tokio::test]
async fn module_can_only_use_its_own_tables_the_shared_ones_and_published_views() {
    let [(billing, owner), (reports, reader), (comments, stranger)] =
        ["billing", "reports", "comments"].map(probe::<Db>);
    let app = move || orders::app().add(with_schema(billing())).add(reports()).add(comments());
    let cluster = nodes(2).postgres().start(app).await;
    let (owner, reader, stranger) = tokio::join!(taken(owner), taken(reader), taken(stranger));

    for query in [
        "SELECT FROM billing.invoices",
        "UPDATE billing.invoices SET cents = 0",
        "DELETE FROM billing.invoices",
        "INSERT INTO billing.invoices (cents) VALUES (1)",
    ] {
        let error = error_of(&stranger, query).await;
        assert!(
            error.contains("`comments` cannot use table `billing.invoices`, which belongs to module `billing`"),
            "{error}"
        );
    }
    sqlx::query("INSERT INTO billing.invoices (cents) VALUES (1)").execute(&owner).await.unwrap();
    let join = sqlx::query_scalar::<_, i64>("SELECT invoices FROM billing.totals LEFT JOIN orders ON true");
    assert_eq!(join.fetch_one(&reader).await.unwrap(), 1);
    assert!(error_of(&reader, "SELECT FROM billing.invoices").await.contains("module `reports` cannot use"));
    assert!(error_of(&reader, "SELECT FROM billing.drafts").await.contains("permission denied"));
    assert!(error_of(&stranger, "SELECT FROM billing.totals").await.contains("permission denied"));

    let described = cluster.node("n1").describe();
    let reports = described.modules.iter().find(|module| module.name == "reports").unwrap();
    assert_eq!(reports.dependencies, ["billing"]);

    // The roles can send and end messages too.
    cluster.handle::<orders::SendersHandle>("n2").place(1, 1).await.unwrap();
    cluster.wait_idle().await;
    let count = "SELECT (SELECT count(*) FROM effects), (SELECT count(*) FROM billing._sqlx_migrations)";
    assert_eq!(sqlx::query_as::<_, (i64, i64)>(count).fetch_one(cluster.db()).await.unwrap(), (3, 1));
}

#[tokio::test]
async fn schemas_are_not_enforced_in_production_or_without_the_privilege() {
    for is_enforced in ["false", "true"] {
        let database = Postgres::database().await;
        let [(billing, _owner), (reports, reader)] = ["billing", "reports"].map(probe::<Db>);
        let app = move || App::new("shop", "1.0.0").add(with_schema(billing())).add(reports());
        let _cluster =
            nodes(1).set("store.url", &database.url()).set("sql.enforce_schemas", is_enforced).start(app).await;
        sqlx::query("SELECT FROM billing.invoices").execute(&taken(reader).await).await.unwrap();
        assert_eq!(database.sql("SELECT 1 FROM pg_policy").await, [""; 0]);
    }
}

#[tokio::test]
async fn mistakes_in_schemas_are_reported_at_startup() {
    let module = |name| probe::<Db>(name).0();
    let app = App::new("shop", "1.0.0").add(with_schema(module("billing"))).add(with_schema(module("invoices")));
    let app = app.add(module("site").publish_view("pages", ["billing"]));
    let error = app.start(&ConfigSources::on_free_ports()).await.unwrap_err().to_string();
    for part in ["`reports` is not registered", "schema `billing` belongs to module `billing`", "has no schema"] {
        assert!(error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn entities_can_be_read_through_a_view_whatever_their_keys_and_states() {
    let shop = Shop::start(nodes(1)).await;
    let relay: RelayHandle = shop.cluster.handle("n1");
    let keys: [&[u8]; 5] = [b"17", "zo\u{eb}\\\u{1f600}".as_bytes(), b"\xff", b"a\0", b"\xed\xa0\x80"];
    for key in keys {
        relay.record(key, 1).await.unwrap();
    }
    let read =
        "SELECT key, state -> 'calls', changed_at > now() - interval '1 hour' FROM outpost.entities_relay ORDER BY key";
    assert_eq!(
        shop.database.sql(read).await,
        ["17|1|t", "\\x6100|1|t", "\\xeda080|1|t", "\\xff|1|t", "zo\u{eb}\\\u{1f600}|1|t"]
    );

    shop.database.sql(r#"UPDATE outpost_entities SET state = '{"text": "\u0000 \\u0000"}' WHERE key = '17'"#).await;
    let text = shop.database.sql("SELECT state ->> 'text' FROM outpost.entities_relay WHERE key = '17'").await;
    assert_eq!(text, ["\u{fffd} \\u0000"]);
    assert!(error_of(&shop.senders.db, "DELETE FROM outpost.entities_relay").await.contains("cannot delete from view"));
}
