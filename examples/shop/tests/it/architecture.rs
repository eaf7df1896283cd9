//! Holds the shop against `architecture.toml`, as a project's CI would.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
};

fn check(dir: &Path) -> std::io::Result<(Option<i32>, String)> {
    let mut shop = Command::new(env!("CARGO_BIN_EXE_shop"));
    let Output { status, stdout, stderr } =
        shop.args(["check", "--set", "auth.policy=callers.toml"]).current_dir(dir).output()?;
    Ok((status.code(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned()))
}

#[test]
fn shop_keeps_its_architecture() {
    let (code, said) = check(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap();
    assert_eq!(code, Some(0), "{said}");
}

#[test]
fn planted_violation_fails_with_its_remedy() {
    for (old, new, code, remedy) in [
        (
            "modules = [\"checkout\"]",
            "modules = []",
            1,
            "remove the handle of payment from the factory of checkout, or add \"checkout\" to `modules`",
        ),
        ("internal = [", "internal = [\"catalog\", ", 1, "remove `.public()` or `.public_methods(..)`"),
        ("max_fan_out = 6", "max_fan_out = 5", 1, "remove a dependency, or split the module"),
        ("\"cart\"", "\"kart\"", 2, "architecture.toml: there is no module `kart`"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("architecture.toml", include_str!("../../architecture.toml")),
            ("callers.toml", include_str!("../../callers.toml")),
        ] {
            fs::write(dir.path().join(name), text.replace(old, new)).unwrap();
        }
        let (ended, said) = check(dir.path()).unwrap();
        assert!(ended == Some(code) && said.contains(remedy), "{ended:?}: {said}");
    }
}
