//! `log.level`: a level as people and other programs call it, or a tracing filter.

use tracing_subscriber::EnvFilter;

/// The levels, and what other programs call them.
const LEVELS: &[(&str, &[&str])] = &[
    ("off", &["0", "none"]),
    ("error", &["1", "err", "errors", "critical", "crit", "fatal", "alert", "emerg", "emergency"]),
    ("warn", &["2", "warning", "warnings"]),
    ("info", &["3", "information", "informational", "notice"]),
    ("debug", &["4"]),
    ("trace", &["5"]),
];

/// Crates of this program that log. A filter may name a crate, or a prefix of its name, without a level.
const CRATES: &[&str] = &["sensorctl", "hyper_util"];

/// A filter that is invalid, or names neither a level nor a log target, which would silence everything.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "is {0:?}; write error, warn, info, debug, trace or off, or add modules, as in \"info,sensorctl::shell=debug\""
)]
pub(crate) struct InvalidFilter(String);

/// The tracing filter that `text` means.
pub(crate) fn filter(text: &str) -> Result<String, InvalidFilter> {
    let wrong = || InvalidFilter(text.to_owned());
    let filter = if text.contains('[') {
        // The fields of a span may hold commas of their own.
        text.to_owned()
    } else {
        let parts: Vec<&str> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
        let has_valid_part = parts.iter().any(|part| {
            level(part).is_some() || part.contains(['=', ':']) || CRATES.iter().any(|name| name.starts_with(part))
        });
        if !parts.is_empty() && !has_valid_part {
            return Err(wrong());
        }
        parts.into_iter().map(normalize).collect::<Vec<_>>().join(",")
    };

    EnvFilter::try_new(&filter).map(|_| filter).map_err(|_| wrong())
}

/// Rewrites a filter directive to use tracing's name for its level.
fn normalize(part: &str) -> String {
    match part.split_once('=') {
        Some((module, word)) => format!("{}={}", module.trim(), level(word).unwrap_or(word.trim())),
        None => level(part).unwrap_or(part).to_owned(),
    }
}

/// The level that a word means.
fn level(word: &str) -> Option<&'static str> {
    let word = word.trim().to_lowercase();
    let known = LEVELS.iter().find(|(name, others)| *name == word || others.contains(&word.as_str()));
    known.map(|(name, _)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_is_known_by_the_names_that_other_programs_give_it() {
        for (text, expected) in [
            ("warning", "warn"),
            (" info", "info"),
            ("ERR", "error"),
            ("3", "info"),
            ("warning, sensorctl::shell = DEBUG", "warn,sensorctl::shell=debug"),
            ("info,h2=err", "info,h2=error"),
            ("sensorctl", "sensorctl"),
            ("sensorctl::core", "sensorctl::core"),
            ("", ""),
        ] {
            assert_eq!(filter(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_unknown_level_that_would_disable_logging_is_refused() {
        for text in ["verbose", "wran", "info;debug", "sensorctl=loud"] {
            let message = filter(text).unwrap_err().to_string();
            assert!(message.contains(text) && message.contains("error, warn, info"), "{message}");
        }
    }
}
