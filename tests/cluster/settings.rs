//! Tests for loading settings from files, environment variables and flags.

use outpost::{App, Config, ConfigSources, Secret, StartError};
use outpost_tests::v1::{Ask, RelayHandle};

use crate::start::{Desk, File, assert_contains_all, config_error, config_errors, flag, variable, with_desk};

#[test]
fn every_setting_is_documented_with_its_default() {
    let settings = App::new("app", "1").settings(&ConfigSources::default()).unwrap();
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md")).unwrap();
    for entry in &settings {
        let row = format!("| `{}` | `{}` |", entry.key, entry.value);
        assert!(page.contains(&row), "docs/configuration.md is missing a row that starts with {row}");
    }
}

#[test]
fn unknown_setting_error_has_location_and_suggestion() {
    let meant = "did you mean `modules.front-desk.greeting`?";
    let text = config_error(&flag("modules.front-desk.greting", "\"hi\""));
    assert_contains_all(&text, &["flag --set modules.front-desk.greting", "`modules.front-desk.greting`", meant]);
    let text = config_error(&variable("OUTPOST_MODULES__FRONT_DESK__GRETING", "hi"));
    assert_contains_all(
        &text,
        &["variable OUTPOST_MODULES__FRONT_DESK__GRETING", "`modules.front-desk.greting`", meant],
    );
    let file = File::new("[log]\nfilter = \"warn\"\n\n[modules.front-desk]\nseats = 2\ngreting = \"hi\"\n");
    let text = config_error(&file.sources());
    assert_contains_all(&text, &[&file.line(6), "`modules.front-desk.greting`", meant]);

    let text = config_error(&variable("OUTPOST_INGRESS__LISTN", "127.0.0.1:0"));
    assert_contains_all(&text, &["OUTPOST_INGRESS__LISTN", "`ingress.listn`", "did you mean `ingress.listen`?"]);
    assert_contains_all(&config_error(&variable("OUTPOST_LOG_FILTER", "warn")), &["`OUTPOST_LOG__FILTER`"]);
    let text = config_error(&variable("OUTPOST_NONSENSE", "1"));
    assert_contains_all(&text, &["OUTPOST_NONSENSE", "`nonsense`"]);
}

#[test]
fn an_unknown_table_is_named_with_its_own_line() {
    let file = File::new("[ingres]\nlisten = \"127.0.0.1:0\"\nreflection = false\n");
    assert_contains_all(&config_error(&file.sources()), &[&file.line(1), "`ingres`", "did you mean `ingress`?"]);
}

#[test]
fn invalid_value_error_has_location() {
    let text = config_error(&flag("modules.front-desk.seats", "many"));
    assert_contains_all(&text, &["flag --set modules.front-desk.seats", "`modules.front-desk.seats`", "u8"]);
    let text = config_error(&flag("modules.front-desk.seats", "300"));
    assert_contains_all(&text, &["`modules.front-desk.seats`", "u8"]);
    let text = config_error(&variable("OUTPOST_MODULES__FRONT_DESK__PATIENCE", "soon"));
    assert_contains_all(&text, &["OUTPOST_MODULES__FRONT_DESK__PATIENCE", "`modules.front-desk.patience`", "\"10s\""]);
    let file = File::new("[node]\nstart_timeout = 5\n");
    assert_contains_all(&config_error(&file.sources()), &[&file.line(2), "`node.start_timeout = 5`", "\"10s\""]);
    let file = File::new("[ingress]\n\nmax_connections = -1\n");
    assert_contains_all(&config_error(&file.sources()), &[&file.line(3), "`ingress.max_connections"]);
    let file = File::new("[node]\nstart_timeout = \"1s\n");
    assert_contains_all(&config_error(&file.sources()), &[&file.line(2)]);
    let absent = ConfigSources { file: Some("/nowhere/absent.toml".into()), ..ConfigSources::on_free_ports() };
    assert_contains_all(&config_error(&absent), &["/nowhere/absent.toml"]);
}

/// `outpost dev` relies on this to provide a default store.
#[test]
fn default_applies_only_if_no_other_source_sets_the_key() {
    let file = File::new("[store]\nurl = \"sqlite:own.db\"\n");
    let other_key = File::new("[store]\ntimeout = \"9s\"\n");
    for (sources, expected) in [
        (other_key.sources(), "flag --default store.url".to_owned()),
        (file.sources(), format!("{}:2", file.0.display())),
        (variable("OUTPOST_STORE__URL", "sqlite:own.db"), "environment variable OUTPOST_STORE__URL".to_owned()),
        (flag("store.url", "sqlite:own.db"), "flag --set store.url".to_owned()),
    ] {
        let defaults = vec![("store.url".to_owned(), "sqlite:dev.db".to_owned())];
        let settings = App::new("app", "1").settings(&ConfigSources { defaults, ..sources }).unwrap();
        let url = settings.iter().find(|setting| setting.key == "store.url").unwrap();
        assert_eq!(url.origin.to_string(), expected);
    }
}

#[test]
fn out_of_range_settings_are_refused() {
    for (key, value) in [
        ("node.start_timeout", "\"0s\""),
        ("ingress.keepalive_interval", "\"0s\""),
        ("ingress.preface_timeout", "\"0s\""),
        ("ingress.idle_timeout", "\"0s\""),
        ("ingress.max_connections", "0"),
        ("ingress.max_concurrent_streams", "0"),
        ("ingress.max_message_size", "0"),
        ("ingress.max_header_list_size", "10"),
        ("ingress.allowed_origins", "[\"shop.example\"]"),
        ("ingress.allowed_origins", "[\"https://shop.example/\"]"),
        ("log.filter", "shop=loud"),
        ("log.format", "xml"),
    ] {
        let text = config_error(&flag(key, value));
        assert_contains_all(&text, &[&format!("flag --set {key}"), &format!("`{key}")]);
    }
}

#[test]
fn all_configuration_errors_are_reported_at_once() {
    let sources =
        flag("modules.front-desk.seats", "many").set("node.start_timeout", "\"0s\"").set("modules.nobody.a", "1");
    let text: Vec<String> = config_errors(&sources).iter().map(ToString::to_string).collect();
    assert_eq!(text.len(), 3, "{text:?}");
    for key in ["modules.front-desk.seats", "node.start_timeout", "modules.nobody"] {
        assert!(text.iter().any(|text| text.contains(&format!("`{key}"))), "{key}: {text:?}");
    }
}

#[test]
fn settings_for_module_without_configuration_are_refused() {
    let text = config_error(&flag("modules.kinds.greeting", "\"hi\""));
    assert_contains_all(&text, &["--set modules.kinds.greeting", "`kinds` does not take any configuration"]);
    let text = config_error(&flag("modules.front-dsk.greeting", "\"hi\""));
    assert_contains_all(&text, &["--set modules.front-dsk.greeting", "did you mean `modules.front-desk`?"]);
    let text = config_error(&flag("modules", "5"));
    assert_contains_all(&text, &["--set modules", "[modules.NAME]"]);
}

#[tokio::test]
async fn flag_overrides_environment_which_overrides_file() {
    let file = File::new("[modules.front-desk]\ngreeting = \"file\"\nseats = 1\npatience = \"1s\"\n");
    let mut sources = file.sources().set("modules.front-desk.greeting", "flag");
    for (name, value) in [("GREETING", "environment"), ("SEATS", "2")] {
        sources.environment.push((format!("OUTPOST_MODULES__FRONT_DESK__{name}"), value.to_owned()));
    }
    let settings = with_desk().settings(&sources).unwrap();
    let entry = |key: &str| {
        let entry = settings.iter().find(|entry| entry.key == format!("modules.front-desk.{key}")).unwrap();
        (entry.value.clone(), entry.origin.clone())
    };
    let pair = |value: &str, origin: &str| (value.to_owned(), origin.to_owned());
    assert_eq!(entry("greeting"), pair("\"flag\"", "flag --set modules.front-desk.greeting"));
    assert_eq!(entry("seats"), pair("2", "environment variable OUTPOST_MODULES__FRONT_DESK__SEATS"));
    assert_eq!(entry("patience"), pair("\"1s\"", file.line(4).trim_end_matches(':')));
    assert_eq!(entry("password"), pair("\"\"", "default"));

    let node = with_desk().start(&sources).await.unwrap();
    let relay: RelayHandle = node.handle().unwrap();
    assert_eq!(relay.unary(Ask::default()).await.unwrap().get_ref().text, "flag 2 ");
}

#[test]
fn value_set_by_an_inline_table_shows_its_origin() {
    let settings = with_desk().settings(&flag("modules.front-desk", "{ seats = 2 }")).unwrap();
    let seats = settings.iter().find(|entry| entry.key == "modules.front-desk.seats").unwrap();
    assert_eq!((seats.value.as_str(), seats.origin.as_str()), ("2", "flag --set modules.front-desk"));
    let settings = with_desk().settings(&variable("OUTPOST_LOG", "{ filter = \"warn\" }")).unwrap();
    let filter = settings.iter().find(|entry| entry.key == "log.filter").unwrap();
    assert_eq!((filter.value.as_str(), filter.origin.as_str()), ("\"warn\"", "environment variable OUTPOST_LOG"));
}

#[test]
fn a_secret_is_never_shown() {
    const PASSWORD: &str = "hunter2-correct-horse";
    let file = File::new(&format!("[modules.front-desk]\npassword = \"{PASSWORD}\"\nvault.token = \"{PASSWORD}\"\n"));
    for sources in [
        file.sources(),
        variable("OUTPOST_MODULES__FRONT_DESK__PASSWORD", PASSWORD),
        flag("modules.front-desk.password", PASSWORD),
    ] {
        let settings = with_desk().settings(&sources).unwrap();
        let shown = format!("{settings:?} {}", serde_json::to_string(&settings).unwrap());
        assert!(!shown.contains("hunter2"), "{shown}");
        let entry = settings.iter().find(|entry| entry.key == "modules.front-desk.password").unwrap();
        assert_eq!(entry.value, "\"***\"", "the value should be masked");
        assert!(
            !format!("{:?}", Config::new(Desk { password: Secret::new(PASSWORD), ..Desk::default() }))
                .contains("hunter2")
        );
    }
    for broken in [format!("password = {PASSWORD}"), format!("password = \"{PASSWORD}"), format!("\"{PASSWORD}\"")] {
        let file = File::new(&format!("[modules.front-desk]\n{broken}\n"));
        let shown = format!("{:?}", config_errors(&file.sources()));
        assert!(!shown.contains("hunter2"), "{broken}: {shown}");
    }
    // None of these mistakes may leak the secret into the error message.
    for wrong in [
        format!("password = [\"{PASSWORD}\"]"),
        format!("password = {{ value = \"{PASSWORD}\" }}"),
        format!("password.value = \"{PASSWORD}\""),
        format!("pasword = \"{PASSWORD}\""),
        format!("seats = \"{PASSWORD}\""),
        format!("patience = \"{PASSWORD}\""),
        format!("vault = \"{PASSWORD}\""),
        format!("vault.token = [\"{PASSWORD}\"]"),
        format!("vault.tokn = \"{PASSWORD}\""),
    ] {
        let file = File::new(&format!("[modules.front-desk]\n{wrong}\n"));
        let mut by_flag = ConfigSources::on_free_ports();
        let (key, value) = wrong.split_once(" = ").unwrap();
        by_flag = by_flag.set(&format!("modules.front-desk.{key}"), value);
        for sources in [file.sources(), by_flag] {
            // A flag value that is not valid for the setting's type may still be accepted as a plain string.
            let Err(error) = with_desk().settings(&sources) else { continue };
            let shown = format!("{error:?} {error}");
            assert!(!shown.contains("hunter2"), "{wrong}: {shown}");
        }
        assert!(with_desk().settings(&file.sources()).is_err(), "{wrong}");
    }
}

#[test]
fn secret_given_instead_of_table_is_not_shown() {
    let shown = [
        ("modules.front-desk", "hunter2-correct-horse"),
        ("modules.front-desk.vault", "hunter2-correct-horse"),
        ("store", "postgres://shop:hunter2@db/shop"),
    ]
    .map(|(key, value)| {
        let errors = config_errors(&flag(key, value));
        format!("{errors:?} {}", StartError::Config(errors.clone()))
    });
    let shown: Vec<&String> = shown.iter().filter(|shown| shown.contains("hunter2")).collect();
    assert!(shown.is_empty(), "{shown:#?}");
}

#[tokio::test]
async fn text_setting_takes_environment_value_verbatim() {
    for password in ["123456", "true", "1e5", "2026-01-01", "[x]"] {
        let sources = variable("OUTPOST_MODULES__FRONT_DESK__PASSWORD", password);
        let node = with_desk().start(&sources).await.unwrap_or_else(|error| panic!("{password}: {error}"));
        let relay: RelayHandle = node.handle().unwrap();
        let heard = relay.unary(Ask::default()).await.unwrap().into_inner().text;
        assert_eq!(heard, format!("hello 4 {password}"));
    }
}
