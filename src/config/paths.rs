//! Paths as people write them: `~/data`, `$HOME/data`, `data`.
//!
//! A path that exists literally always wins, so that a folder actually named `~` stays in use.

use std::path::{Path, PathBuf};

/// The path that is meant by `text`, with the home directory and variables of the environment filled in.
///
/// # Errors
/// If it names somebody else's home, or a variable that is not set.
pub(crate) fn expand(text: &str) -> Result<PathBuf, String> {
    expand_here(text).map_err(|error| error.to_string())
}

fn expand_here(text: &str) -> Result<PathBuf, ExpandError> {
    expand_with(text, std::env::home_dir(), |name| std::env::var(name).ok().filter(|value| !value.is_empty()))
}

/// Why a path cannot be expanded. The message follows the name of the setting.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum ExpandError {
    #[error("is {text:?}, but no home directory is known; write the whole path")]
    NoHome { text: String },
    #[error("is {text:?}; only a shell knows {first}: write the whole path")]
    OtherUser { text: String, first: String },
    #[error("is {text:?}, but ${name} is not set; write the whole path")]
    UnsetVariable { text: String, name: String },
}

fn expand_with(
    text: &str,
    home: Option<PathBuf>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<PathBuf, ExpandError> {
    let (first, rest) = text.split_once('/').unwrap_or((text, ""));
    let text = match first.strip_prefix('~') {
        Some("") => {
            let home = home.ok_or_else(|| ExpandError::NoHome { text: text.to_owned() })?;
            return Ok(if rest.is_empty() { home } else { home.join(rest.trim_start_matches('/')) });
        }
        Some(_) => return Err(ExpandError::OtherUser { text: text.to_owned(), first: first.to_owned() }),
        None => text,
    };
    let parts = text.split('/').map(|part| match name_of_variable(part) {
        Some(name) => {
            variable(name).ok_or_else(|| ExpandError::UnsetVariable { text: text.to_owned(), name: name.to_owned() })
        }
        None => Ok(part.to_owned()),
    });
    Ok(parts.collect::<Result<Vec<_>, _>>()?.join("/").into())
}

/// The name in `$NAME` or `${NAME}`.
fn name_of_variable(part: &str) -> Option<&str> {
    let name = part.strip_prefix('$')?;
    let name = name.strip_circumfix('{', '}').unwrap_or(name);
    let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name.then_some(name)
}

/// Resolves a path relative to `folder`.
pub(crate) fn resolve(text: &str, folder: &Path) -> Result<PathBuf, ExpandError> {
    let plain = folder.join(text);
    if plain.exists() {
        return Ok(plain);
    }
    expand_here(text).map(|path| folder.join(path))
}

/// Where the file or program of a source is: in the working directory, or else beside the file that names it.
pub(crate) fn find(text: &str, folder: &Path) -> Result<PathBuf, ExpandError> {
    let here = resolve(text, Path::new(""))?;
    if here.exists() {
        return Ok(here);
    }

    let beside = folder.join(&here);
    // A service starts in `/`, an unlikely place for readings, so expect a missing file beside the configuration.
    let is_beside = beside.exists() || std::env::current_dir().is_ok_and(|dir| dir.parent().is_none());
    Ok(if is_beside { beside } else { here })
}

/// Expands a command-line path that the shell left unexpanded, as in `--data-dir=~/data`.
pub fn given(path: PathBuf) -> Result<PathBuf, String> {
    match path.to_str() {
        Some(text) => resolve(text, Path::new("")).map_err(|error| error.to_string()),
        None => Ok(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_home_directory_and_variables_are_filled_in() {
        let read = |text: &str| {
            expand_with(text, Some("/home/ann".into()), |name| (name == "HOME").then(|| "/home/ann".into()))
                .map(|path| path.display().to_string())
        };
        for (text, path) in [
            ("~", "/home/ann"),
            ("~/data", "/home/ann/data"),
            ("$HOME/data", "/home/ann/data"),
            ("${HOME}/data", "/home/ann/data"),
            ("data/a$b", "data/a$b"),
            ("/var/lib/~x", "/var/lib/~x"),
            ("data", "data"),
            ("", ""),
        ] {
            assert_eq!(read(text).as_deref(), Ok(path), "{text}");
        }
        for text in ["~bob/data", "$DATA/x", "/home/$USER/x"] {
            let message = read(text).unwrap_err().to_string();
            assert!(message.contains("write the whole path"), "{message}");
        }
    }

    #[test]
    fn an_existing_folder_with_a_tilde_name_is_not_expanded() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(folder.path().join("~/data")).unwrap();
        assert_eq!(resolve("~/data", folder.path()).unwrap(), folder.path().join("~/data"));
        assert_eq!(resolve("~/other", folder.path()).unwrap(), std::env::home_dir().unwrap().join("other"));
        assert_eq!(resolve("data", folder.path()).unwrap(), folder.path().join("data"));
    }

    #[test]
    fn source_paths_prefer_the_working_directory_to_the_config_folder() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("readings.ndjson"), "").unwrap();
        std::fs::write(folder.path().join("Cargo.toml"), "").unwrap();
        let found = |text: &str| find(text, folder.path()).unwrap();
        assert_eq!(found("readings.ndjson"), folder.path().join("readings.ndjson"));
        assert_eq!(found("Cargo.toml"), Path::new("Cargo.toml"), "tests run where one is");
        assert_eq!(found("/dev/null"), Path::new("/dev/null"));
        assert_eq!(found("later.ndjson"), Path::new("later.ndjson"));
    }
}
