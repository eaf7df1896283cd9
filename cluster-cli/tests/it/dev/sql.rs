//! Tests what `outpost dev` does to a project's database before it builds. All of them need PostgreSQL.
//!
//! The projects depend on stand-ins for sqlx and Outpost, so that they build at once. `.ci/slow docs/guides` uses the real ones.

use outpost::{App, BoxError, Module};
use outpost_tests::{cluster::nodes, postgres::Postgres};

use super::*;
use crate::tool::CliOutput;

const MANIFEST: &str = "package = { name = 'shop', edition = '2024' }
dependencies = { outpost-sqlx.path = 'stubs/outpost', sqlx.path = 'stubs/sqlx' }";

const STUBS: [(&str, &str); 4] = [
    ("stubs/outpost/Cargo.toml", "package = { name = 'outpost-sqlx', edition = '2024' }"),
    ("stubs/outpost/src/lib.rs", ""),
    ("stubs/sqlx/Cargo.toml", "package = { name = 'sqlx', edition = '2024' }"),
    ("stubs/sqlx/src/lib.rs", "#[macro_export] macro_rules! ignore { ($($token:tt)*) => {} }"),
];

const APP: &str = r#"App::new("shop", "1.0.0").migrations(outpost::migrate!())"#;

struct SqlProject {
    dir: TempDir,
    database: Postgres,
}

impl SqlProject {
    async fn new(code: &str) -> Self {
        let project = Self { dir: tempfile::tempdir().unwrap(), database: Postgres::database().await };
        for (path, text) in STUBS {
            project.write(path, text);
        }
        project.write("Cargo.toml", MANIFEST);
        project.write(".env", &format!("DATABASE_URL={}\n", project.database.url()));
        project.write_program(code);
        project
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Writes a program that contains `code`, and exits at once.
    fn write_program(&self, code: &str) {
        self.write("src/main.rs", &format!("fn main() {{ sqlx::ignore!({code}); }}"));
    }

    fn start(&self, flags: &[&str]) -> Child {
        let mut command = outpost(&["dev", "--nodes", "1", "--base-port", BASE]);
        command.args(flags).current_dir(&self.dir);
        for variable in ["CARGO_TARGET_DIR", "DATABASE_URL", "SQLX_OFFLINE"] {
            command.env_remove(variable);
        }
        command.spawn().unwrap()
    }

    async fn dev(&self) -> CliOutput {
        output(self.start(&[])).await
    }

    /// Runs `outpost dev` until its only node has exited, and returns what it has printed.
    async fn build(&self) -> String {
        let output = self.dev().await;
        assert!(output.err.contains("all nodes have exited"), "{output:?}");
        output.out
    }

    async fn tables(&self) -> Vec<String> {
        let tables = "SELECT schemaname || '.' || tablename FROM pg_tables \
                      WHERE schemaname NOT IN ('pg_catalog', 'information_schema', 'outpost') ORDER BY 1";
        self.database.sql(tables).await
    }

    /// Returns the text and the nullability of each query in `.sqlx`.
    fn cached_queries(&self) -> Vec<String> {
        let mut queries = Vec::new();
        for entry in fs::read_dir(self.dir.path().join(".sqlx")).unwrap() {
            let file: serde_json::Value = serde_json::from_slice(&fs::read(entry.unwrap().path()).unwrap()).unwrap();
            queries.push(format!("{} {}", file["query"].as_str().unwrap(), file["describe"]["nullable"]));
        }
        queries.sort();
        queries
    }
}

fn idle_app(name: &'static str) -> impl Fn() -> App {
    move || App::new(name, "1.0.0").add(Module::worker("idle", async || Ok::<_, BoxError>(())))
}

#[tokio::test]
async fn database_of_another_cluster_is_not_migrated() {
    let project = SqlProject::new(APP).await;
    project.write("migrations/1_unfinished.sql", "CREATE TABLE unfinished ()");
    let _cluster = nodes(1).set("store.url", &project.database.url()).start(idle_app("shop")).await;
    let own =
        |name: &str, secret_id: &str| format!("UPDATE outpost_cluster SET name = '{name}', secret_id = '{secret_id}'");

    for (owner, expected) in [
        (own("shop", "0123456789abcdef"), "a different `cluster.secret`"),
        (own("blog", ""), "belongs to cluster `blog`"),
        (own("shop", ""), "nodes that `outpost dev` has not started are running"),
    ] {
        project.database.sql(&owner).await;
        let error = project.dev().await.failed(2);
        assert!(error.contains(expected) && !error.contains("Compiling"), "{error}");
        assert_eq!(project.tables().await, [""; 0]);
    }

    // With a store of its own, a second cluster can share the database, as it can outside of development.
    project.write("shop.toml", "[store]\nschema = 'development'");
    project.build().await;
    assert_eq!(project.tables().await, ["public._sqlx_migrations", "public.unfinished"]);
}

#[tokio::test]
async fn only_declared_directories_are_migrated() {
    let project =
        SqlProject::new(&format!(r#"{APP}.add(m.schema("billing", outpost::migrate!("sql/invoices")))"#)).await;
    project.write("migrations/1_orders.sql", "CREATE TABLE orders ()");
    project.write("migrations/archive/2_drop.sql", "DROP TABLE orders");
    project.write("sql/invoices/1_invoices.sql", "CREATE TABLE invoices ()");
    let printed = project.build().await;
    assert_eq!(
        project.tables().await,
        ["billing._sqlx_migrations", "billing.invoices", "public._sqlx_migrations", "public.orders"]
    );
    assert!(printed.contains("applying migration `billing/1_invoices.sql`"), "{printed}");
}

#[tokio::test]
async fn sqlx_toml_is_honored() {
    let project = SqlProject::new(APP).await;
    let config = "common.database-url-var = 'SHOP_URL'
        migrate = { table-name = 'app.history', create-schemas = ['app'], migrations-dir = 'db', ignored-chars = [' '] }";
    project.write("sqlx.toml", config);
    project.write(".env", &format!("SHOP_URL={}", project.database.url()));
    project.write("migrations/1_unused.sql", "CREATE TABLE unused ()");
    project.write("db/1_prices.sql", "CREATE TABLE prices AS SELECT 5 * 100 AS cents");
    project.build().await;
    project.write("db/1_prices.sql", "CREATE  TABLE  prices  AS  SELECT  5*100  AS  cents");
    project.build().await;
    assert_eq!(project.tables().await, ["app.history", "public.prices"]);
}

#[tokio::test]
async fn invalid_env_file_stops_the_start() {
    let project = SqlProject::new(APP).await;
    project.write(".env", &format!("A=1\nGREETING=it's here\nDATABASE_URL={}\n", project.database.url()));
    let error = project.dev().await.failed(2);
    assert!(error.contains(".env` at line 2"), "{error}");
    assert!(!project.dir.path().join(".outpost-dev/postgres").exists());
}

#[tokio::test]
async fn query_cache_follows_the_source_and_the_schema() {
    let project = SqlProject::new(&format!(r#"{APP}; query!("SELECT a FROM t"); query!("SELECT b FROM t")"#)).await;
    project.write("migrations/1_t.sql", "CREATE TABLE t (a int NOT NULL, b int NOT NULL)");
    project.write("tests/it.rs", r#"fn f() { query_scalar!("TABLE t") }"#);
    project.build().await;
    assert_eq!(
        project.cached_queries(),
        ["SELECT a FROM t [false]", "SELECT b FROM t [false]", "TABLE t [false,false]"]
    );

    project.write_program(&format!(r#"{APP}; query!("SELECT a FROM t")"#));
    project.write("migrations/2_null.sql", "ALTER TABLE t ALTER a DROP NOT NULL");
    project.build().await;
    assert_eq!(project.cached_queries(), ["SELECT a FROM t [true]", "TABLE t [true,false]"]);

    // The script stands in for a macro that generates a query, which sqlx then saves.
    let script = r##"fn main() {
        let file = r#"{"db_name": "PostgreSQL", "query": "generated", "describe": {"nullable": []}}"#;
        std::fs::write(std::env::var("SQLX_OFFLINE_DIR").unwrap() + "/query-1.json", file).unwrap();
        println!("cargo::rerun-if-changed=src");
    }"##;
    project.write("build.rs", script);
    for _ in 0..2 {
        project.build().await;
        assert_eq!(project.cached_queries(), ["SELECT a FROM t [true]", "TABLE t [true,false]", "generated []"]);
    }
}

#[tokio::test]
async fn query_cache_of_a_new_project_is_current() {
    let project = SqlProject::new(APP).await;
    let template = project.dir.path().join("cafe");
    output(outpost(&["new", template.to_str().unwrap()]).spawn().unwrap()).await.ok();
    for name in [".sqlx", "migrations", "src/site.rs", "src/barista.rs"] {
        fs::rename(template.join(name), project.dir.path().join(name)).unwrap();
    }
    fs::remove_dir_all(template).unwrap();
    let printed = project.build().await;
    assert_eq!(project.cached_queries().len(), 3);
    assert!(!printed.contains("in .sqlx"), "copy the project's `.sqlx` to `template/sql/queries`:\n{printed}");
}

#[tokio::test]
async fn watch_waits_for_a_new_migration_to_be_written() {
    let project = SqlProject::new(APP).await;
    project.write("migrations/1_a.sql", "-- Nothing to do");
    let mut dev = project.start(&["--watch"]);
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines();
    line_with(&mut lines, "running 1 node").await;
    project.write("migrations/2_b.sql", "-- Add migration script here\n");
    line_with(&mut lines, "migration 2 has no statements yet").await;
    project.write("migrations/2_b.sql", "CREATE TABLE b ()");
    line_with(&mut lines, "applying migration `2_b.sql`").await;
    line_with(&mut lines, "binary is unchanged").await;
    assert_eq!(project.tables().await, ["public._sqlx_migrations", "public.b"]);
}

#[tokio::test]
async fn queries_of_a_library_are_protected_and_compiled_again_after_a_migration() {
    let project = SqlProject::new(APP).await;
    project.write(
        "Cargo.toml",
        &MANIFEST.replace("dependencies = {", "workspace = {}\ndependencies = { data.path = 'data',"),
    );
    project.write(
        "data/Cargo.toml",
        "package = { name = 'data', edition = '2024' }\ndependencies.sqlx.path = '../stubs/sqlx'",
    );
    project.write("data/src/lib.rs", r#"sqlx::ignore!(query!("SELECT a FROM t"));"#);
    project.write("data/.sqlx/.keep", "");
    project.write("migrations/1_t.sql", "CREATE TABLE t (a int)");
    project.build().await;
    assert_eq!(project.cached_queries(), ["SELECT a FROM t [true]"]);

    project.write("migrations/2_drop.sql", "ALTER TABLE t DROP a");
    let printed = project.dev().await.err;
    assert!(printed.contains("Compiling data"), "{printed}");
}
