//! A gateway's join token, configured inline or as a file.
//!
//! Invariant: what is written about a configuration, such as `config show`, errors and logs, never has the text of a token.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize, Serializer};

use crate::credentials::SecretFormat;
use sensorctl_runtime::access::{Kind, Token};

/// What `sensorctl token gateway` prints before a token.
const COMMAND: &str = "sensorctl join ";
/// How a token begins.
const START: &str = "sctl_";

/// The raw setting. It is deserialized, but never serialized in clear.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct RawToken(String);

impl RawToken {
    /// True if there is no token.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The setting's text, if it names a file.
    pub(crate) fn file(&mut self) -> Option<&mut String> {
        (!is_token(&self.0)).then_some(&mut self.0)
    }
}

impl fmt::Debug for RawToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", masked(&self.0))
    }
}

impl Serialize for RawToken {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&masked(&self.0))
    }
}

/// Where a gateway's token is.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// In the configuration.
    Text(String),
    /// In a file.
    File(PathBuf),
}

impl TokenSource {
    /// Parses the setting; `None` if it is empty.
    pub(crate) fn of(raw: &RawToken) -> Option<Self> {
        match raw.0.as_str() {
            "" => None,
            text if is_token(text) => Some(Self::Text(text.to_owned())),
            path => Some(Self::File(path.into())),
        }
    }

    /// The token.
    pub fn read(&self) -> Result<Token, String> {
        let text = match self {
            Self::Text(text) => text.clone(),
            Self::File(path) => SecretFormat::Trimmed.read(path).map_err(|error| format!("is unusable: {error}"))?,
        };
        let text = text.trim();
        let token: Token = text.trim_prefix(COMMAND).parse().map_err(|why| match self {
            Self::Text(_) => format!("is refused: {why}"),
            Self::File(path) => format!("names {}, which is refused: {why}", path.display()),
        })?;
        match token.kind {
            Kind::Gateway => Ok(token),
            Kind::Client => Err("is a token for clients of the API; write one of `sensorctl token gateway`".to_owned()),
        }
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("Text"),
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}

/// Whether a setting is a token, and not the path of a file.
pub(crate) fn is_token(text: &str) -> bool {
    let text = text.trim_start();
    let text = text.trim_prefix(COMMAND);
    text.get(..START.len()).is_some_and(|start| start.eq_ignore_ascii_case(START))
}

/// Masks each token in a text, up to the next quote or blank. A match after a slash or letter is part of a name.
pub(crate) fn masked(text: &str) -> String {
    let lower = text.to_ascii_lowercase();
    let mut masked_text = String::new();
    let mut done = 0;
    for (start, _) in lower.match_indices(START) {
        let is_name = text[..start].ends_with(|c: char| c.is_alphanumeric() || "/._-".contains(c));
        if start < done || is_name {
            continue;
        }

        let secret = start + START.len();
        let end = text[secret..].find(|c: char| c.is_ascii_whitespace() || "\"'`".contains(c));
        masked_text.push_str(&text[done..secret]);
        done = end.map_or(text.len(), |end| secret + end);
        if done > secret {
            masked_text.push('…');
        }
    }
    masked_text + &text[done..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::Hash;

    fn token(kind: Kind) -> String {
        Token::new(kind, &Hash::of(b"key"), ["127.0.0.1:7401".into()]).to_string()
    }

    #[test]
    fn a_token_is_found_in_the_setting_and_in_a_file_also_with_the_command_before_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("gateways.token");
        let created = token(Kind::Gateway);
        let read = |text: &str| TokenSource::of(&RawToken(text.to_owned())).unwrap().read();
        for text in [created.clone(), format!("{COMMAND}{created}\n"), created.to_uppercase()] {
            assert_eq!(read(&text).unwrap().to_string(), created);
            std::fs::write(&file, text).unwrap();
            assert_eq!(read(file.to_str().unwrap()).unwrap().to_string(), created);
        }
        assert!(read("nowhere.token").unwrap_err().contains("nowhere.token cannot be read"));
        assert!(read(&created[..50]).unwrap_err().contains("copy the whole line"));
        assert!(read(&token(Kind::Client)).unwrap_err().contains("sensorctl token gateway"));
    }

    #[test]
    fn messages_about_the_setting_never_reveal_the_token() {
        for (text, expected) in [
            ("sctl_abc", "sctl_…"),
            ("SCTL_abc", "SCTL_…"),
            ("line 3: \"sctl_ab\\u{200b}c\" has a blank, sctl_d e", "line 3: \"sctl_…\" has a blank, sctl_… e"),
            ("write sctl_, °C", "write sctl_… °C"),
            ("/run/secrets/sctl_token", "/run/secrets/sctl_token"),
            ("sctl_", "sctl_"),
        ] {
            assert_eq!(masked(text), expected);
        }
        let source = TokenSource::of(&RawToken("sctl_abc".to_owned()));
        assert_eq!(format!("{source:?} {:?}", RawToken("sctl_abc".to_owned())), "Some(Text) \"sctl_…\"");
    }
}
