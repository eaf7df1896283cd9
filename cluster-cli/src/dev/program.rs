//! Locates a prebuilt application binary, so that a bad path is reported before any node starts.

use std::{
    env,
    ffi::OsStr,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use crate::error::dev::DevError;

/// Resolves `program` the way a shell would, searching `PATH` if it is a bare name.
pub(super) fn find(program: &OsStr) -> Result<PathBuf, DevError> {
    let path = Path::new(program);
    let is_path = path.components().count() > 1;
    if is_path {
        return check(path);
    }
    let dirs = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&dirs).map(|dir| dir.join(path)).find(|file| check(file).is_ok());
    found.ok_or_else(|| missing(path))
}

fn check(path: &Path) -> Result<PathBuf, DevError> {
    let bad = |reason| DevError::NotAProgram { program: path.display().to_string(), reason };
    match fs::metadata(path) {
        Err(_) => Err(missing(path)),
        Ok(metadata) if metadata.is_dir() => Err(bad("path is a directory")),
        Ok(metadata) if metadata.permissions().mode() & 0o111 == 0 => Err(bad("file is not executable")),
        Ok(_) => Ok(path.to_owned()),
    }
}

fn missing(path: &Path) -> DevError {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let profile_dir = path.parent().and_then(Path::file_name).and_then(OsStr::to_str);
    let hint = match profile_dir {
        Some("release") => format!("; build it with `cargo build --release -p {name}`"),
        Some("debug") => format!("; build it with `cargo build -p {name}`"),
        _ if path.components().count() > 1 => String::new(),
        _ => format!(" in PATH; specify a path, such as ./target/release/{name}"),
    };
    DevError::NoProgram { program: path.display().to_string(), hint }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_program_error_suggests_a_remedy() {
        for (program, error) in [
            (
                "target/release/nothing",
                "program `target/release/nothing` not found; build it with `cargo build --release -p nothing`",
            ),
            (
                "target/debug/nothing",
                "program `target/debug/nothing` not found; build it with `cargo build -p nothing`",
            ),
            (
                "no-such-program",
                "program `no-such-program` not found in PATH; specify a path, such as ./target/release/no-such-program",
            ),
            ("./src", "cannot run `./src`: path is a directory"),
            ("./Cargo.toml", "cannot run `./Cargo.toml`: file is not executable"),
        ] {
            assert_eq!(find(OsStr::new(program)).unwrap_err().to_string(), error);
        }
        assert!(find(OsStr::new("sh")).unwrap().is_absolute());
    }
}
