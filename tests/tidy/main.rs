//! Automated checks of the repository's conventions.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod imports;
mod style;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use imports::Crate;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the contents of a file up to its inline test module. A `mod tests;` declaration is ignored because it can
/// precede other code.
fn code(path: &str) -> String {
    let text = read(path);
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned()
}

/// Returns a file's path relative to `src`, if the file belongs to the facade or to one of the crates behind it.
fn inside_node(file: &str) -> Option<&str> {
    let (package, inside) = file.split_once("/src/")?;
    (package == "node" || package.starts_with("node/crates/")).then_some(inside)
}

#[test]
fn pure_cores_do_no_io() {
    let mut files = [
        "node/src/module/program.rs",
        "node/crates/module/src/state/format.rs",
        "node/crates/module/src/state/json.rs",
        "node/crates/module/src/state/schema.rs",
        "node/crates/module/src/state/schema/probe.rs",
        "node/crates/module/src/state/unknown_fields.rs",
        "node/crates/entity/src/versions.rs",
        "node/crates/jobs/src/delivery/retries.rs",
        "node/crates/entity/src/delivery/events/lanes.rs",
        "node/crates/live/src/presence/roster.rs",
        "node/crates/store/src/batch.rs",
        "node/crates/store/src/condition.rs",
        "node/crates/cluster/src/log/clocks/majority.rs",
        "node/crates/cluster/src/log/copy.rs",
        "node/crates/cluster/src/view.rs",
        "node/crates/module/src/supervision/escalation.rs",
        "node/crates/module/src/supervision/history.rs",
        "node/crates/module/src/supervision/stalls.rs",
        "node/crates/call/src/auth/client.rs",
        "node/crates/security/src/operators.rs",
        "node/crates/call/src/auth/caller_policy.rs",
        "node/src/architecture.rs",
        "node/src/architecture/baseline.rs",
        "proto/src/graph.rs",
        "proto/src/describe.rs",
        "proto/src/id.rs",
    ]
    .map(str::to_owned)
    .to_vec();
    for dir in ["node/crates/placement/", "node/crates/json/src/", "cluster-cli/src/traffic/"] {
        let before = files.len();
        files.extend(self::files(&[".rs"]).into_iter().filter(|file| file.starts_with(dir)));
        assert!(files.len() > before, "no source files found in {dir}");
    }
    for file in files.into_iter().filter(|file| !file.ends_with("tests.rs")) {
        let code = code(&file);
        for word in ["tokio", "tonic::", "Instant", "SystemTime", "async ", "std::fs", "std::net"] {
            assert!(!code.contains(word), "{file} must not use `{word}`; move I/O and time handling to the caller");
        }
    }
}

/// The simulation replaces the `machine` layer, so any I/O outside of it would not be simulated.
#[test]
fn only_machine_layer_touches_network_disk_and_clocks() {
    const ALLOWED: [&str; 4] = ["machine/net.rs", "machine/disk.rs", "machine/clock.rs", "cli.rs"];
    for file in files(&[".rs"]) {
        let Some(inside) = inside_node(&file) else { continue };
        if ALLOWED.contains(&inside) || inside.ends_with("tests.rs") {
            continue;
        }
        let code = code(&file);
        for word in
            ["tokio::net", "std::net::Tcp", "std::net::Udp", "spawn_blocking", "connect_lazy()", "clock_gettime"]
        {
            assert!(!code.contains(word), "{file} must not use `{word}`; go through the `machine` layer instead");
        }
    }
}

#[test]
fn grpc_codes_are_named_only_in_error_rs() {
    const DIRS: [&str; 4] = ["src/module", "src/moves", "crates/module/src", "crates/cluster/src"];
    for file in files(&[".rs"]) {
        let Some((dir, name)) = file.rsplit_once('/') else { continue };
        if inside_node(&file).is_some() && DIRS.iter().any(|it| dir.ends_with(it)) && name != "error.rs" {
            let has_codes = read(&file).contains("Code::");
            assert!(!has_codes, "{file} must not use gRPC codes; map errors to codes in the layer's error.rs");
        }
    }
}

#[test]
fn dev_log_filter_names_every_crate_of_the_node() {
    let flags = read("cluster-cli/src/dev/flags.rs");
    for entry in fs::read_dir(root().join("node/crates")).unwrap() {
        let name = entry.unwrap().file_name();
        if !read(&format!("node/crates/{}/Cargo.toml", name.display())).contains("\ntracing = ") {
            continue;
        }
        let directive = format!("outpost_{}=warn", name.display());
        assert!(flags.contains(&directive), "add `{directive}` to LOG_FILTER, or `outpost dev` shows its info logs");
    }
}

#[test]
fn cluster_cli_does_not_depend_on_the_node() {
    let manifest = read("cluster-cli/Cargo.toml");
    let dependencies = manifest.split("[dev-dependencies]").next().unwrap();
    let names = |name: &str| dependencies.lines().any(|line| line.split([' ', '=', '.']).next() == Some(name));
    assert!(names("outpost-proto"));
    assert!(!names("outpost"), "cluster-cli must not depend on the node crate");
}

#[test]
fn placement_depends_on_no_runtime_and_no_random_source() {
    let manifest = read("node/crates/placement/Cargo.toml");
    let dependencies = manifest.split("[dev-dependencies]").next().unwrap();
    for line in dependencies.lines() {
        assert!(!["tokio", "tonic", "rand"].iter().any(|name| line.starts_with(name)), "{line}");
        assert!(!line.starts_with("outpost-proto") || line.contains("default-features = false"), "{line}");
    }
}

#[test]
fn diesel_recipe_matches_the_compiled_sources() {
    let page = read("docs/sql.md");
    let (file, quoted) = code_block(&page, "rust,ignore").split_once('\n').unwrap();
    let file = file.strip_prefix("// ").expect("the block should start with a file name");
    assert!(read(file).contains(quoted), "docs/sql.md quotes code that is not in {file}:\n{quoted}");
}

#[test]
fn saga_guide_matches_the_compiled_sources() {
    assert_guide_matches("docs/sagas.md", "tests/docs/travel", 5);
}

/// Applies a guide's code blocks in order. The result must equal the project in `dir`, which `outpost-docs` compiles.
fn assert_guide_matches(guide: &str, dir: &str, file_count: usize) {
    let page = read(guide);
    let mut project: BTreeMap<&str, String> = BTreeMap::new();
    for block in page.split("```").skip(1).step_by(2) {
        let (language, rest) = block.split_once('\n').unwrap();
        let (head, body) = rest.split_once('\n').unwrap();
        if language == "diff" {
            let file = project.get_mut(head.trim_start_matches("--- ")).expect(head);
            let before = diff_side(body, '+');
            assert_eq!(file.matches(&before).count(), 1, "expected exactly one match for:\n{head}\n{before}");
            *file = file.replace(&before, &diff_side(body, '-'));
        } else if language != "console" {
            project.insert(head.strip_prefix("// ").expect("the block should start with a file name"), body.to_owned());
        }
    }
    assert_eq!(project.len(), file_count, "{:?}", project.keys());
    for (name, text) in project {
        assert_eq!(text, read(&format!("{dir}/{name}")), "{name} differs from {guide}");
    }
}

/// Returns one side of a diff, by dropping the lines that start with `skipped`.
fn diff_side(diff: &str, skipped: char) -> String {
    diff.split_inclusive('\n').filter(|line| !line.starts_with(skipped)).map(|line| &line[1..]).collect()
}

/// Returns the contents of the first code block in `page` that is tagged with `language`.
fn code_block<'a>(page: &'a str, language: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("```{language}\n")).unwrap_or_else(|| panic!("no `{language}` block"));
    rest.split_once("\n```").expect("the code block should be closed").0
}

/// Returns the relative paths of all files in the repository that end with one of `endings`.
fn files(endings: &[&str]) -> Vec<String> {
    fn below(dir: &Path, files: &mut Vec<String>) {
        for path in fs::read_dir(root().join(dir)).unwrap().map(|entry| entry.unwrap().path()) {
            let path = path.strip_prefix(root()).unwrap().to_owned();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let is_own = !["target", ".git", "node_modules", ".venv"].contains(&name);
            if is_own && root().join(&path).is_dir() {
                below(&path, files);
            } else if is_own {
                files.extend(path.to_str().map(str::to_owned));
            }
        }
    }
    let mut all = Vec::new();
    below(Path::new(""), &mut all);
    all.retain(|file| endings.iter().any(|ending| file.ends_with(ending)));
    all
}

/// Paths are matched by suffix, so docs can omit leading directories that are clear from context.
#[test]
fn source_files_named_in_docs_exist() {
    let endings = [".rs", ".sh", ".py", ".proto"];
    let sources = files(&endings);
    let mut missing = Vec::new();
    for page in files(&[".md"]).into_iter().filter(|page| page != "CHANGELOG.md") {
        let text = read(&page);
        let names = text.split('`').skip(1).step_by(2).filter(|name| endings.iter().any(|end| name.ends_with(end)));
        for name in names.filter(|name| name.chars().all(|it| it.is_ascii_alphanumeric() || "_-./".contains(it))) {
            let is_it = |file: &String| file == name || file.ends_with(&format!("/{name}"));
            if !name.starts_with('.') && !sources.iter().any(is_it) {
                missing.push(format!("{page} refers to {name}"));
            }
        }
    }
    assert!(missing.is_empty(), "files not found:\n{}", missing.join("\n"));
}

#[test]
fn relative_links_in_docs_resolve() {
    let mut missing = Vec::new();
    for page in files(&[".md"]) {
        let text = read(&page);
        let dir = root().join(&page).parent().unwrap().to_owned();
        for target in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let path = target.split('#').next().unwrap_or_default();
            if !path.is_empty() && !path.contains(':') && !dir.join(path).exists() {
                missing.push(format!("{page} links to {target}"));
            }
        }
    }
    assert!(missing.is_empty(), "broken links:\n{}", missing.join("\n"));
}

#[test]
fn box_drawing_lines_in_docs_connect() {
    const GOES_DOWN: &str = "│┌┐├┤┬┼╪╤";
    const GOES_UP: &str = "│└┘├┤┴┼╪╧";
    let mut loose = Vec::new();
    for page in files(&[".md"]) {
        for diagram in read(&page).split("```").skip(1).step_by(2) {
            let lines: Vec<Vec<char>> = diagram.lines().map(|line| line.chars().collect()).collect();
            let at = |line: Option<usize>, column: usize| {
                line.and_then(|line| lines.get(line)).and_then(|line| line.get(column)).copied().unwrap_or(' ')
            };
            for (number, line) in lines.iter().enumerate() {
                for (column, sign) in line.iter().enumerate() {
                    // A line can also end at a label or an arrowhead.
                    let meets = |other: char, ends: &str| {
                        ends.contains(other) || other.is_alphanumeric() || "▼▲".contains(other)
                    };
                    let below = !GOES_DOWN.contains(*sign) || meets(at(Some(number + 1), column), GOES_UP);
                    let above = !GOES_UP.contains(*sign) || meets(at(number.checked_sub(1), column), GOES_DOWN);
                    if !below || !above {
                        loose.push(format!("{page}: column {column} of {}", line.iter().collect::<String>()));
                    }
                }
            }
        }
    }
    assert!(loose.is_empty(), "diagrams have disconnected lines:\n{}", loose.join("\n"));
}

/// A reader who already has one of these files may have no other copy of its content.
#[test]
fn no_recipe_overwrites_a_file_that_cannot_be_recreated() {
    let mut wrong = Vec::new();
    for file in files(&[".md", ".in", ".txt", ".yaml", ".rs"]) {
        if file == "CHANGELOG.md" || file.starts_with("tests/tidy/") {
            continue;
        }
        let text = read(&file);
        for redirection in [" > .env", "generate > ", " > audit.json", " > placement.toml"] {
            if text.lines().any(|line| line.contains("outpost ") && line.contains(redirection)) {
                wrong.push(format!("{file} has `{redirection}`"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn no_file_has_merge_conflict_markers() {
    for file in files(&[".md", ".rs", ".toml", ".yaml", ".sh", ".proto", ".json", ".tpl"]) {
        let marked = read(&file).lines().any(|line| line.starts_with("<<<<<<< ") || line.starts_with(">>>>>>> "));
        assert!(!marked, "{file} contains merge conflict markers");
    }
}

/// Files in an import cycle cannot be understood in isolation, so cycles must stay small.
#[test]
fn no_import_cycle_has_more_than_ten_files() {
    let roots = files(&["/lib.rs", "/main.rs"]);
    assert!(roots.iter().any(|file| file == "node/src/lib.rs"), "{roots:?}");
    let mut large = Vec::new();
    for file in roots {
        for cycle in Crate::read(&root().join(&file)).cycles().into_iter().filter(|cycle| cycle.len() > 10) {
            let names: Vec<String> = cycle.iter().map(|module| format!("/{}", module.join("/"))).collect();
            large.push(format!("{file}: {} files: {}", names.len(), names.join(" ")));
        }
    }
    assert!(
        large.is_empty(),
        "import cycles are too large; move the shared items to a file that imports none of these:\n{}",
        large.join("\n")
    );
}

#[test]
fn re_exports_do_not_hide_cycles() {
    let dir = tempfile::tempdir().unwrap();
    let sources = [
        ("lib.rs", "mod a; mod b; mod c; mod d; mod e; pub use a::A; pub use b::B as Renamed; pub use c::*;"),
        ("a.rs", "use super::Renamed; pub struct A(Renamed);"),
        ("b.rs", "pub struct B; fn f() { crate::work(); }"),
        ("c.rs", "use crate::d; pub fn work() { d::D::new(); }"),
        ("d.rs", "pub use crate::A as D; #[cfg(test)] mod tests { use crate::e::E; }"),
        ("e.rs", "use crate::{A, d}; pub struct E(A);"),
    ];
    for (name, text) in sources {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let cycles = Crate::read(&dir.path().join("lib.rs")).cycles();
    let cycle = BTreeSet::from(["a", "b", "c"].map(|name| vec![name.to_owned()]));
    assert_eq!(cycles, BTreeSet::from([cycle]));
}

/// Write `/// Number of in-flight calls.` rather than `/// CallOperation is inside.`
#[test]
fn doc_comments_begin_with_their_subject() {
    const NO_SUBJECT: [&str; 17] = [
        "What", "Who", "Whom", "It", "One", "Ones", "Of", "As", "Those", "That", "These", "Or", "And", "But", "So",
        "See", "...",
    ];
    let sources =
        files(&[".rs"]).into_iter().filter(|file| ["node/", "proto/src"].iter().any(|it| file.starts_with(it)));
    let mut all = 0;
    let mut without = Vec::new();
    for file in sources {
        let text = read(&file);
        let mut before = "";
        for line in text.lines().map(str::trim) {
            if let Some(comment) = line.strip_prefix("/// ").filter(|_| !before.starts_with("///")) {
                all += 1;
                let first = comment.split(' ').next().unwrap_or_default();
                if NO_SUBJECT.contains(&first) || comment.starts_with("The same") {
                    without.push(format!("{file}: {comment}"));
                }
            }
            before = line;
        }
    }
    assert!(
        without.len() * 100 < all,
        "{} of {all} doc comments have no subject:\n{}",
        without.len(),
        without.join("\n")
    );
}
