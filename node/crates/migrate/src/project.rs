//! Reads a package's `sqlx.toml` and `.env` files in the same way as sqlx's macros. The functions in this module block.

use std::{
    env,
    error::Error as _,
    fs, io,
    path::{Path, PathBuf},
};

pub use sqlx::_unstable::config::Config as SqlxConfig;

#[derive(Debug, thiserror::Error)]
pub enum ProjectFileError {
    #[error("{0}")]
    Config(String),
    #[error("failed to read `{}`: {error}", path.display())]
    Read { path: PathBuf, error: io::Error },
    /// The line is not shown, because it may contain a secret.
    #[error("failed to parse `{}` at line {line}; {remedy}", path.display())]
    Parse { path: PathBuf, line: usize, remedy: &'static str },
}

/// Returns the contents of a package's `sqlx.toml`, or the defaults if it has none.
pub fn sqlx_config(package: &Path) -> Result<SqlxConfig, ProjectFileError> {
    SqlxConfig::try_from_path_or_default(package.join("sqlx.toml")).map_err(|error| {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        ProjectFileError::Config(format!("{error}{cause}"))
    })
}

/// Returns the value of the `variable` that holds the database URL, unless it is unset or empty.
///
/// The environment takes precedence over the `.env` files from `package` up to `workspace`, of which the last one wins.
pub fn database_url(variable: &str, package: &Path, workspace: &Path) -> Result<Option<String>, ProjectFileError> {
    let mut url = env::var(variable).ok();
    if url.is_none() {
        for dir in package.ancestors().take_while(|dir| *dir == package || dir.starts_with(workspace)) {
            url = read_variable(&dir.join(".env"), variable)?.or(url);
        }
    }
    Ok(url.filter(|url| !url.is_empty()))
}

fn read_variable(path: &Path, variable: &str) -> Result<Option<String>, ProjectFileError> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        // A directory with this name is usually a virtual environment of Python.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::IsADirectory) => return Ok(None),
        Err(error) => return Err(ProjectFileError::Read { path: path.to_owned(), error }),
    };
    let mut found = None;
    for entry in dotenvy::from_read_iter(text.as_bytes()) {
        match entry {
            Ok((name, value)) if name == variable => found = Some(value),
            Ok(_) => {}
            Err(dotenvy::Error::LineParse(invalid, _)) => {
                let line = text[..text.find(&invalid).unwrap_or(0)].matches('\n').count() + 1;
                let remedy = match invalid.starts_with('\u{feff}') {
                    true => "save the file without a byte order mark",
                    false => "expected NAME=VALUE, with double quotes around a value that has spaces or apostrophes",
                };
                return Err(ProjectFileError::Parse { path: path.to_owned(), line, remedy });
            }
            Err(error) => return Err(ProjectFileError::Read { path: path.to_owned(), error: io::Error::other(error) }),
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VARIABLE: &str = "SHOP_DATABASE_URL";

    #[test]
    fn outermost_file_in_the_workspace_wins() {
        let home = tempfile::tempdir().unwrap();
        let workspace = home.path().join("workspace");
        let package = workspace.join("shop");
        fs::create_dir_all(&package).unwrap();
        let url_after_writing = |dir: &Path, value: &str| {
            fs::write(dir.join(".env"), format!("# Comment\r\nexport {VARIABLE}=\"{value}\"\r\n")).unwrap();
            database_url(VARIABLE, &package, &workspace).unwrap()
        };
        assert_eq!(url_after_writing(home.path(), "outside"), None);
        assert_eq!(url_after_writing(&package, "inner").unwrap(), "inner");
        assert_eq!(url_after_writing(&workspace, "outer").unwrap(), "outer");
    }

    #[test]
    fn invalid_file_is_reported_with_its_line_but_without_its_values() {
        let package = tempfile::tempdir().unwrap();
        for (text, expected) in [
            ("\u{feff}SHOP_DATABASE_URL=secret\n", "at line 1; save the file without a byte order mark"),
            ("A=1\n\nGREETING=it's here\nSHOP_DATABASE_URL=secret\n", "at line 3; expected NAME=VALUE"),
            ("SHOP_DATABASE_URL=secret\r\nNAME=two words\r\n", "at line 2; expected NAME=VALUE"),
        ] {
            fs::write(package.path().join(".env"), text).unwrap();
            let error = database_url(VARIABLE, package.path(), package.path()).unwrap_err().to_string();
            assert!(error.contains(&format!(".env` {expected}")) && !error.contains("secret"), "{error}");
        }
    }
}
