//! Tests for the `outpost entity` commands that work with indexes, collections and key prefixes.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use outpost::{App, Collection, ConfigSources, Entity, Index, Versions};
use outpost_credentials::token::Token;
use outpost_proto::admin::v1::{
    PutEntitiesRequest, StoredCollection, StoredEntity, StoredRow, admin_client::AdminClient,
};
use outpost_tests::{closures::ClosureEntities, postgres::Postgres};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::{
    cli::Shop,
    tool::{CliOutput, TIMEOUT},
};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Ticket {
    owner: String,
    /// Seconds since the Unix epoch.
    opened: u64,
    alias: Option<String>,
}

const BY_OWNER: Index<Ticket, (String, SystemTime)> =
    Index::new("by-owner", |ticket| Some((ticket.owner.clone(), UNIX_EPOCH + Duration::from_secs(ticket.opened))));
const BY_ALIAS: Index<Ticket, String> = Index::unique("by-alias", |ticket| ticket.alias.clone());
const NOTES: Collection<Ticket, u64, String> =
    Collection::new("notes").versions(|| Versions::since(1).then(|old: u32| old.to_string()));
const VOTES: Collection<Ticket, (String, i64), bool> = Collection::new("votes");

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Wallet {
    free: u64,
    cards: BTreeMap<String, Card>,
    expired: Vec<Card>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Card {
    limit: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WalletV1 {
    euros: u64,
}

fn wallet_versions() -> Versions<Wallet> {
    Versions::since(1).then(|old: WalletV1| Wallet { free: old.euros * 100, ..Wallet::default() })
}

const HOLDS: Collection<Wallet, u64, Wallet> = Collection::new("holds").versions(wallet_versions);

const SQLITE: &str = "sqlite::memory:";

/// A node with the durable modules `tickets` and `users`.
struct HelpDesk {
    cli: Shop,
    tickets: ClosureEntities<Ticket>,
    users: ClosureEntities<u32>,
}

impl HelpDesk {
    async fn start(url: &str) -> Self {
        Self::with(ConfigSources::on_free_ports().set("store.url", url)).await
    }

    async fn with(sources: ConfigSources) -> Self {
        let tickets = ClosureEntities::<Ticket>::default();
        let users = ClosureEntities::<u32>::default();
        let module = tickets.module("tickets").index(BY_OWNER).index(BY_ALIAS).collection(NOTES).collection(VOTES);
        let app = App::new("desk", "1").add(module).add(users.second_module("users"));
        let cli = Shop { node: app.start(&sources).await.unwrap() };
        // A node starts before its durable modules have been activated.
        let activated = async {
            while tickets.get("none").await.is_err() || users.get("none").await.is_err() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(TIMEOUT, activated).await.expect("the modules should be activated");
        Self { cli, tickets, users }
    }

    /// Starts a node that only has the module `wallets`.
    async fn with_wallets() -> Self {
        let wallets = ClosureEntities::<Wallet>::default();
        let app = App::new("bank", "1").add(wallets.module("wallets").versions(wallet_versions()).collection(HOLDS));
        let node = app.start(&ConfigSources::on_free_ports().set("store.url", SQLITE)).await.unwrap();
        Self { cli: Shop { node }, tickets: ClosureEntities::default(), users: ClosureEntities::default() }
    }

    /// Runs `outpost entity` with arguments that are separated by spaces.
    async fn run(&self, args: &str) -> CliOutput {
        let args: Vec<&str> = ["entity"].into_iter().chain(args.split(' ')).collect();
        self.cli.run(&args).await
    }

    /// Returns the output of a command that succeeds. Its stderr may contain progress lines.
    async fn out(&self, args: &str) -> String {
        let output = self.run(args).await;
        assert_eq!(output.code, Some(0), "{args}: {output:?}");
        output.out
    }

    async fn json(&self, args: &str) -> Value {
        self.out(&format!("{args} -o json")).await.parse().unwrap()
    }

    async fn keys(&self, args: &str) -> Vec<String> {
        column(&self.json(args).await["entities"], "key").iter().map(|key| key.as_str().unwrap().to_owned()).collect()
    }

    async fn open(&self, key: &str, owner: &str, opened: u64) {
        let ticket = Ticket { owner: owner.to_owned(), opened, alias: Some(format!("#{opened}")) };
        self.tickets.update(key, |it| *it = ticket).await.unwrap();
    }

    /// Appends `count` notes and returns the position of the last one.
    async fn add_notes(&self, key: &str, count: u32) -> u64 {
        let added = self.tickets.run(key, move |ticket: &mut Entity<Ticket>| {
            (0..count).try_fold(0, |_, _| NOTES.push(ticket, &"note".to_owned()))
        });
        added.await.unwrap()
    }

    async fn note_count(&self, key: &str) -> Value {
        self.json(&format!("describe tickets {key}")).await["collections"][0]["rows"].take()
    }

    async fn import(&self, path: &Path, lines: &str, flags: &str) -> CliOutput {
        std::fs::write(path, lines).unwrap();
        self.run(format!("import tickets {} {flags}", path.display()).trim_end()).await
    }

    /// Returns an export without its timestamps.
    async fn export(&self) -> Vec<Value> {
        let mut lines: Vec<Value> = self.out("export tickets").await.lines().map(|it| it.parse().unwrap()).collect();
        for line in &mut lines {
            line.as_object_mut().unwrap().remove("changed_ms");
        }
        lines
    }
}

fn column(items: &Value, field: &str) -> Vec<Value> {
    items.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected `{expected}` in: {text}");
}

#[tokio::test]
async fn queries_sizes_and_deletion_on_sqlite() {
    queries_sizes_and_deletion(SQLITE).await;
}

#[tokio::test]
async fn queries_sizes_and_deletion_on_postgres() {
    let postgres = Postgres::database().await;
    queries_sizes_and_deletion(&postgres.url()).await;
}

async fn queries_sizes_and_deletion(url: &str) {
    let desk = HelpDesk::start(url).await;
    for (key, owner, opened) in [("acme/2", "ada", 10), ("acme/1", "ada", 30), ("acme2/1", "ada", 20), ("b/1", "al", 5)]
    {
        desk.open(key, owner, opened).await;
    }
    check_queries(&desk).await;
    check_collections(&desk).await;
    check_deletion(&desk).await;
}

async fn check_queries(desk: &HelpDesk) {
    assert_eq!(desk.keys("list tickets --prefix acme/").await, ["acme/1", "acme/2"]);
    assert_eq!(desk.keys("list tickets --prefix= --descending --limit 2").await, ["b/1", "acme2/1"]);

    let first = desk.json("query tickets by-owner ada --descending --limit 2").await;
    assert_eq!(column(&first["entities"], "key"), ["acme/1", "acme2/1"]);
    assert_eq!(first["entities"][0]["value"], json!(["ada", "1970-01-01T00:00:30Z"]));
    let token = first["next_page_token"].as_str().unwrap();
    assert_eq!(desk.keys(&format!("query tickets by-owner ada --descending --page-token {token}")).await, ["acme/2"]);
    let range = "query tickets by-owner ada --from 1970-01-01T01:00:20+01:00 --before 1970-01-01T00:00:30Z";
    assert_eq!(desk.keys(range).await, ["acme2/1"]);
    assert_eq!(desk.keys("query tickets by-owner --starts-with al").await, ["b/1"]);
    let shown = desk.out("query tickets by-alias #5").await;
    let cells: Vec<&str> = shown.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(cells, [r##""#5""##, "b/1", "1", "38", "B", r##"{"owner":"al","opened":5,"alias":"#5"}"##]);

    for (args, message) in [
        ("by-title", "index `by-title` not found in module `tickets` (declared: by-owner, by-alias)"),
        ("by-owner ada noon", "invalid value `noon`: expected a time"),
        ("by-alias a --from b", "too many values for index `by-alias`"),
        (&*format!("by-owner al --page-token {token}"), "invalid page token"),
    ] {
        assert_contains(&desk.run(&format!("query tickets {args}")).await.failed(2), message);
    }
}

async fn check_collections(desk: &HelpDesk) {
    // Counting takes one statement per 10,000 rows.
    desk.add_notes("acme/1", 5001).await;
    desk.add_notes("acme/1", 5001).await;
    desk.add_notes("acme/2", 1).await;
    let entity = desk.json("describe tickets acme/1").await;
    let notes = json!({"name": "notes", "rows": 10_002, "bytes": 10_002 * (9 + 6), "last_position": 10_002});
    assert_eq!(entity["collections"], json!([notes]));
    assert!(entity["size"].as_u64().unwrap() > 40, "{entity}");
    let page = desk.json("rows tickets acme/1 notes --before 10002 --descending --limit 2").await;
    assert_eq!(column(&page["rows"], "position"), [10_001, 10_000]);
    assert_eq!(desk.out("rows tickets acme/1 votes ada -3").await, "no rows found\n");
    assert_contains(&desk.run("rows tickets acme/9 notes").await.failed(1), r#"entity "acme/9" not found"#);

    let module = desk.json("describe tickets").await;
    assert_eq!(column(&module["indexes"], "definition"), ["keys", "(string, time)", "unique (string)"]);
    assert_eq!(column(&module["indexes"], "entries"), [4, 4, 4]);
    assert_eq!(column(&module["indexes"], "is_ready"), [true; 3]);
    assert_eq!(column(&module["collections"], "version"), [2, 1]);
}

async fn check_deletion(desk: &HelpDesk) {
    desk.users.update("acme/ada", |it| *it = 1).await.unwrap();
    desk.users.update("b/al", |it| *it = 1).await.unwrap();
    assert_contains(&desk.run("delete --prefix acme/").await.failed(2), "pass --yes");
    assert_contains(&desk.run("delete --prefix acme --yes").await.failed(2), "followed by a separator");
    assert_eq!(desk.out("deletions").await, "no deleted prefixes found\n");

    assert_contains(&desk.out("delete --prefix acme/ --yes --reason closed").await, "from tickets, users");
    assert_eq!(desk.keys("query tickets by-owner").await, ["acme2/1", "b/1"]);
    assert_eq!(desk.keys("list users").await, ["b/al"]);
    assert_eq!(desk.json("delete --prefix b/ --module users --yes").await["state"], "done");
    assert_eq!(desk.keys("list tickets --prefix b/").await, ["b/1"]);
    let listed = desk.json("deletions").await;
    assert_eq!(column(&listed["deletions"], "modules"), [json!(["users"]), json!(["tickets", "users"])]);
    assert_eq!(column(&listed["deletions"], "percent"), [100, 100]);

    let file = tempfile::NamedTempFile::new().unwrap();
    let line = r#"{"key": "acme/1", "version": 1, "state": {"owner": "ada", "opened": 1}}"#;
    let refused = desk.import(file.path(), line, "").await.failed(1);
    assert_contains(&refused, r#"entity "acme/1": its key starts with a deleted prefix"#);
    assert!(!refused.contains("retrying"), "{refused}");
    assert_contains(&desk.run("release other/").await.failed(1), "has not been deleted");
    assert_eq!(desk.out("release acme/").await, "released prefix \"acme/\" in tickets, users\n");
    desk.import(file.path(), line, "").await.ok();
    assert_eq!(desk.add_notes("acme/1", 1).await, 1, "the new entity should not inherit any rows");

    let audit = desk.cli.run(&["cluster", "audit"]).await.ok();
    assert_contains(&audit, "delete a key prefix in tickets, users: closed");
    assert_eq!((audit.matches("prefix-deletion").count(), audit.matches("prefix-release").count()), (2, 1), "{audit}");
    assert!(!audit.contains("acme"), "{audit}");
}

#[tokio::test]
async fn collections_survive_export_and_import_on_postgres() {
    let postgres = Postgres::database().await;
    let url = postgres.url();
    let (source, target) = tokio::join!(HelpDesk::start(SQLITE), HelpDesk::start(&url));
    for number in 0..20 {
        let key = format!("t/{number}");
        source.open(&key, "ada", number).await;
        source.add_notes(&key, if number == 7 { 2300 } else { 2 }).await;
    }
    let edited = source.tickets.run("t/7", |ticket| {
        NOTES.remove(ticket, &2300)?;
        VOTES.put(ticket, &("null".to_owned(), -1), &true)
    });
    edited.await.unwrap();
    let exported = source.out("export tickets").await;
    assert_eq!(NOTES.read_export(&exported).unwrap().len(), 19 * 2 + 2299);
    assert_eq!(Versions::<Ticket>::default().read_export(&exported).unwrap().len(), 20);

    let file = tempfile::NamedTempFile::new().unwrap();
    target.open("t/7", "bob", 99).await;
    let vote = target.tickets.run("t/7", |ticket| VOTES.put(ticket, &("bob".to_owned(), 1), &false));
    vote.await.unwrap();
    assert_contains(
        &target.import(file.path(), &exported, "").await.out,
        "imported 19 entities into tickets; skipped 1",
    );
    assert_eq!(target.out("rows tickets t/7 notes").await, "no rows found\n");

    assert_contains(&target.import(file.path(), &exported, "--overwrite").await.out, "20 entities and 2338 rows");
    assert_eq!(target.export().await, source.export().await);
    assert_eq!(target.keys("query tickets by-alias #7").await, ["t/7"]);
    assert_eq!(target.out("query tickets by-owner bob").await, "no entities found\n");
    assert_eq!(target.add_notes("t/7", 1).await, 2301, "the removed position should not be reused");
    target.import(file.path(), &exported, "").await;
    assert_eq!(target.note_count("t/7").await, 2300);
    assert_eq!(source.out("export tickets --key t/3").await.lines().count(), 3);
}

#[tokio::test]
async fn import_rejects_invalid_rows_and_finishes_after_an_interruption() {
    const ENTITY: &str = r#"{"key": "a", "version": 1, "state": {"owner": "ada", "opened": 1, "alias": "x"}}"#;
    const ROW: &str = r#"{"key": "a", "collection": "notes", "position": 2, "version": 1, "value": 7}"#;
    let desk = HelpDesk::start(SQLITE).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for (from, to, code, message) in [
        ("notes", "gone", 1, r#"entity "a": collection `gone` is not declared"#),
        (": 7", ": true", 1, "row 2 of collection `notes`: "),
        (": 2", ": -2", 1, "row -2 of collection `notes`: the position of a row is not of type"),
        (r#""a""#, r#""b""#, 2, "line 2: a row must directly follow its entity"),
    ] {
        let lines = format!("{ENTITY}\n{}", ROW.replace(from, to));
        assert_contains(&desk.import(file.path(), &lines, "").await.failed(code), message);
    }
    assert_eq!(desk.out("list tickets").await, "no entities found\n");

    // Send the first request of an import that never sends the others.
    let row = StoredRow { position: "1".to_owned(), version: 2, value: r#""first""#.to_owned(), line: 0 };
    let entity = StoredEntity {
        key: b"a".to_vec(),
        version: 1,
        state: Some(r#"{"owner": "ada", "opened": 1, "alias": "x"}"#.to_owned()),
        collections: vec![StoredCollection { name: "notes".to_owned(), rows: vec![row], ..Default::default() }],
        has_more_rows: true,
        ..StoredEntity::default()
    };
    let request = PutEntitiesRequest { module: "tickets".to_owned(), entities: vec![entity], ..Default::default() };
    let mut admin = AdminClient::connect(format!("http://{}", desk.cli.node.admin_address().unwrap())).await.unwrap();
    assert_eq!(admin.put_entities(request.clone()).await.unwrap_err().code(), Code::InvalidArgument);
    admin.put_entities(PutEntitiesRequest { import_id: vec![1], ..request }).await.unwrap();
    desk.tickets.update("a", |ticket| ticket.opened = 5).await.unwrap();

    let lines = format!("{ENTITY}\n{ROW}");
    assert_eq!(desk.import(file.path(), &lines, "").await.out, "imported 1 entity and 1 row into tickets\n");
    assert_eq!(column(&desk.json("rows tickets a notes").await["rows"], "value"), ["first", "7"]);
    assert_eq!(desk.tickets.get("a").await.unwrap().opened, 5);
    assert_contains(&desk.import(file.path(), &lines, "").await.out, "skipped 1");

    let record = desk.out("get tickets a -o json").await;
    assert_contains(&desk.import(file.path(), &record, "--overwrite").await.failed(2), "lacks the rows");
    let conflict = desk.import(file.path(), &ENTITY.replace(r#""a""#, r#""b""#), "").await.failed(1);
    assert_contains(&conflict, r#"entity "b": another entity already has this value in unique index `by-alias`"#);
    assert!(!conflict.contains("retrying"), "{conflict}");
}

#[tokio::test]
async fn import_rejects_unknown_fields_unless_they_are_allowed() {
    const ADA: &str = r#"{"key": "ada", "version": 2, "state": {"free": 1}}"#;
    const ROW: &str = r#"{"key": "ada", "collection": "holds", "position": 1, "version": 2, "value": {"free": 1}}"#;
    let desk = HelpDesk::with_wallets().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let import = async |lines: &str, flags: &str| {
        std::fs::write(file.path(), lines).unwrap();
        desk.run(format!("import wallets {} {flags}", file.path().display()).trim_end()).await
    };
    let bob = ADA.replace("ada", "bob");
    for line in [&bob, ROW] {
        for (from, to, field) in [
            ("free", "Free", "Free"),
            (r#""free": 1"#, r#""cards": {"visa": {"Limit": 1}}"#, "cards.visa.Limit"),
            (r#""free": 1"#, r#""expired": [{"Limit": 1}]"#, "expired.0.Limit"),
            // The previous version has no such field, so its upgrade would ignore it.
            (r#""version": 2"#, r#""version": 1"#, "free"),
        ] {
            let error = import(&format!("{ADA}\n\n{}", line.replace(from, to)), "").await.failed(1);
            assert_contains(&error, "line 3: ");
            assert_contains(&error, &format!("unknown field `{field}`"));
        }
    }
    assert_eq!(desk.out("list wallets").await, "no entities found\n");

    // An export can have the fields of a newer release, or of an older one.
    let newer = format!("{ADA}\n{ROW}").replace(r#""free": 1"#, r#""free":1,"cards":{"visa":{"pin":7}},"tier":"gold""#);
    assert_contains(&import(&newer, "").await.failed(1), "--allow-field pin --allow-field tier");
    assert_contains(&import(&newer, "--allow-field tier").await.failed(1), "unknown field `cards.visa.pin`");
    assert_contains(&import(&newer, "--allow-field tier --allow-field pin").await.out, "imported 1 entity and 1 row");
    let exported = desk.out("export wallets").await;
    assert_eq!([r#""pin":7"#, r#""tier":"gold""#].map(|field| exported.matches(field).count()), [2, 2], "{exported}");
    let older = r#"{"key": "eve", "version": 1, "state": {"euros": 5}}"#;
    assert_contains(&import(older, "").await.out, "imported 1 entity");
}

#[tokio::test]
async fn import_rejects_a_line_that_would_replace_an_earlier_one() {
    const ENTITY: &str = r#"{"key": "a", "version": 1, "state": {"owner": "ada", "opened": 1}}"#;
    const ROW: &str = r#"{"key": "a", "collection": "notes", "position": 2, "version": 2, "value": "x"}"#;
    let desk = HelpDesk::start(SQLITE).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for (repeated, message) in [(ENTITY, r#"line 3: entity "a" appears"#), (ROW, "line 3: row 2 of collection `notes`")]
    {
        let lines = format!("{ENTITY}\n{ROW}\n{repeated}");
        assert_contains(&desk.import(file.path(), &lines, "--overwrite").await.failed(2), message);
    }
    assert_eq!(desk.out("list tickets").await, "no entities found\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_deletion_is_listed_and_cannot_be_released() {
    let desk = HelpDesk::start(SQLITE).await;
    desk.users.update("acme/ada", |it| *it = 1).await.unwrap();
    // A deletion has to wait for an update that holds the entity's lock.
    let (entered, on_entered) = tokio::sync::oneshot::channel();
    let (finish, on_finish) = tokio::sync::oneshot::channel::<()>();
    let users = desk.users.clone();
    let hold = async move {
        entered.send(()).unwrap();
        on_finish.await.unwrap_err();
    };
    let mut update = tokio::task::JoinSet::new();
    update.spawn(async move {
        let increment = users.run_after("acme/ada", hold, |count| {
            **count += 1;
            Ok(())
        });
        increment.await
    });
    on_entered.await.unwrap();

    assert_eq!(desk.json("delete --prefix acme/ --module users --yes --no-wait").await["state"], "deleting");
    let waited = desk.run("delete --prefix acme/ --module users --yes --timeout 300ms").await.failed(3);
    assert_contains(&waited, "the deletion continues in the background");
    let listed = desk.out("deletions").await;
    assert!(listed.lines().nth(1).unwrap().split_whitespace().take(3).eq(["acme/", "deleting", "0%"]), "{listed}");
    assert_contains(&desk.run("release acme/").await.failed(1), "while it is being deleted from users");

    drop(finish);
    update.join_next().await.unwrap().unwrap().unwrap_err();
    assert_eq!(desk.json("delete --prefix acme/ --module users --yes").await["state"], "done");
}

#[tokio::test]
async fn data_requires_admin_rights_for_each_module() {
    let dir = tempfile::tempdir().unwrap();
    let mut operators = String::new();
    for (name, rights, byte) in [("ops", "scope = 'operate'", 1), ("hr", "scope = 'admin'\nmodules = ['users']", 2)] {
        let token = Token::new([byte; 32]);
        operators += &format!("[{name}]\n{rights}\ntoken_sha256 = ['{}']\n", token.hash());
        std::fs::write(dir.path().join(name), token.secret()).unwrap();
    }
    let path = dir.path().join("operators.toml");
    std::fs::write(&path, operators).unwrap();
    let sources =
        ConfigSources::on_free_ports().set("store.url", SQLITE).set("admin.operators", path.to_str().unwrap());
    let desk = HelpDesk::with(sources).await;
    for (name, args) in [
        ("ops", "query tickets by-owner"),
        ("ops", "deletions"),
        ("ops", "delete --prefix a/ --yes"),
        ("hr", "list tickets --prefix a/"),
        ("hr", "rows tickets a notes"),
        ("hr", "describe tickets"),
        ("hr", "delete --prefix a/ --yes"),
        ("hr", "delete --prefix a/ --module users --module tickets --yes"),
        ("hr", "release a/"),
    ] {
        let output = desk.run(&format!("{args} --token-file {}", dir.path().join(name).display())).await;
        assert_contains(&output.failed(1), "PERMISSION_DENIED");
    }
    let token = dir.path().join("hr");
    desk.out(&format!("delete --prefix a/ --module users --yes --token-file {}", token.display())).await;
    assert_contains(&desk.out(&format!("deletions --token-file {}", token.display())).await, "users");
}
