//! The patterns and templates in profiles.

use glob::{MatchOptions, Pattern};
use serde::Deserialize;
use serde_json::Value;

use crate::path;

/// Topics with more levels match no pattern, which bounds the search.
const LEVELS_MAX: usize = 32;

/// The named parts of a topic.
pub(super) type Captures<'a> = Vec<(&'a str, String)>;

/// Why a pattern of paths or topics is invalid.
#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    #[error("{text:?} is not a valid pattern: {reason}")]
    Glob { text: String, reason: &'static str },
    #[error("{text:?} has more than three multi-level wildcards")]
    TooManyWildcards { text: String },
    #[error("{text:?}: a name in braces must be a whole topic level")]
    MisplacedCapture { text: String },
}

fn glob(text: &str) -> Result<Pattern, PatternError> {
    Pattern::new(text).map_err(|error| PatternError::Glob { text: text.to_owned(), reason: error.msg })
}

/// Paths of fields, as `ENERGY.Total` or `*_kwh`. Each matches the last keys of a path, or all of them if it begins with a dot.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Paths(Vec<Pattern>);

impl TryFrom<Vec<String>> for Paths {
    type Error = PatternError;

    fn try_from(texts: Vec<String>) -> Result<Self, PatternError> {
        texts.iter().map(|text| glob(text)).collect::<Result<_, _>>().map(Self)
    }
}

impl Paths {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `path` has a dot before each key.
    pub fn matches(&self, path: &str) -> bool {
        let options = MatchOptions { case_sensitive: false, ..MatchOptions::new() };
        let tails = path.rmatch_indices('.').take(LEVELS_MAX).map(|(at, _)| &path[at + 1..]);
        tails.chain([path]).any(|tail| self.0.iter().any(|pattern| pattern.matches_with(tail, options)))
    }

    /// Whether a message has one of these fields, at its top or one level below. True if there are none.
    pub(super) fn occur_in(&self, message: &Value) -> bool {
        let is_named = |path: &str| self.0.iter().any(|pattern| pattern.matches(path));
        let is_within = |key: &str, inner: &Value| {
            is_named(key) || inner.as_object().into_iter().flatten().any(|(sub, _)| is_named(&format!("{key}.{sub}")))
        };
        self.is_empty()
            || message.get(0).is_some_and(|first| is_within("0", first))
            || message.as_object().into_iter().flatten().any(|(key, inner)| is_within(key, inner))
    }
}

/// A pattern of topics, as `tele/{device...}/SENSOR`.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct TopicPattern(Vec<Level>);

#[derive(Debug)]
struct Level {
    name: Option<String>,
    /// How many levels of a topic it takes.
    count: std::ops::RangeInclusive<usize>,
    glob: Option<Pattern>,
}

impl TryFrom<String> for TopicPattern {
    type Error = PatternError;

    fn try_from(text: String) -> Result<Self, PatternError> {
        let levels: Vec<Level> = text.split('/').map(Level::parse).collect::<Result<_, _>>()?;
        if levels.iter().filter(|level| *level.count.end() > 1).count() > 3 {
            return Err(PatternError::TooManyWildcards { text });
        }
        Ok(Self(levels))
    }
}

impl Level {
    fn parse(text: &str) -> Result<Self, PatternError> {
        let one = Self { name: None, count: 1..=1, glob: None };
        let Some(name) = text.strip_circumfix('{', '}') else {
            return match text {
                "+" => Ok(one),
                "#" => Ok(Self { count: 0..=LEVELS_MAX, ..one }),
                _ if text.contains(['{', '}']) => Err(PatternError::MisplacedCapture { text: text.to_owned() }),
                _ => Ok(Self { glob: Some(glob(text)?), ..one }),
            };
        };
        if let Some(name) = name.strip_suffix("...") {
            return Ok(Self { name: Some(name.to_owned()), count: 1..=LEVELS_MAX, ..one });
        }
        let (name, pattern) = name.split_once('=').unwrap_or((name, "*"));
        Ok(Self { name: Some(name.to_owned()), glob: Some(glob(pattern)?), ..one })
    }
}

impl TopicPattern {
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.0.iter().any(|level| level.name.as_deref() == Some(name))
    }

    /// The named parts of a topic that matches. `{bridge...}` only takes what `is_bridge`.
    pub(crate) fn captures(&self, topic: &[&str], is_bridge: &dyn Fn(&str) -> bool) -> Option<Captures<'_>> {
        if topic.len() > LEVELS_MAX { None } else { capture(&self.0, topic, is_bridge) }
    }
}

fn capture<'a>(levels: &'a [Level], topic: &[&str], is_bridge: &dyn Fn(&str) -> bool) -> Option<Captures<'a>> {
    let Some((level, later)) = levels.split_first() else { return topic.is_empty().then(Vec::new) };
    if let Some(glob) = &level.glob
        && !glob.matches(topic.first()?)
    {
        return None;
    }
    level.count.clone().map_while(|count| topic.split_at_checked(count)).find_map(|(own, rest)| {
        let mut captures = capture(later, rest, is_bridge)?;
        if let Some(name) = &level.name {
            let text = own.join("/");
            if name == "bridge" && !is_bridge(&text) {
                return None;
            }
            captures.push((name, text));
        }
        Some(captures)
    })
}

/// A name of parts: literal ones, `{name}` from the topic, and `{.path}` from the payload.
#[derive(Debug, Deserialize)]
pub(super) struct Template(String);

impl Template {
    /// A placeholder that is neither a payload path nor accepted by `is_captured`.
    pub(crate) fn unknown_part(&self, is_captured: impl Fn(&str) -> bool) -> Option<&str> {
        self.0.split('/').find(|part| {
            let is_known =
                placeholder(part).is_some_and(|name| name.starts_with('.') || name == "topic" || is_captured(name));
            part.contains(['{', '}']) && !is_known
        })
    }

    /// Parts that the message does not have are left out.
    pub(super) fn fill(&self, captures: &Captures<'_>, message: &Value) -> String {
        let parts = self.0.split('/').filter_map(|part| {
            let Some(name) = placeholder(part) else { return Some(part.to_owned()) };
            match name.strip_prefix('.') {
                Some(keys) => Some(path::name_in(path::find(message, keys)?)?.replace('/', "_")),
                None => captures.iter().find(|(own, _)| *own == name).map(|(_, text)| text.clone()),
            }
        });
        parts.collect::<Vec<_>>().join("/")
    }
}

fn placeholder(part: &str) -> Option<&str> {
    part.strip_circumfix('{', '}')
}
