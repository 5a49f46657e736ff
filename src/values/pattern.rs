//! Patterns that name readings: `[[REGION/]NODE:]CHANNEL`, each part a glob.

mod path_glob;

use glob::{MatchOptions, PatternError as GlobError};
use smol_str::SmolStr;

use crate::spelling::written;

pub use path_glob::Glob;

/// A pattern. `*` stands for anything within one part of a channel, `**` for any number of parts.
#[derive(Clone, Debug)]
pub struct Pattern {
    region: Option<Part>,
    node: Option<Part>,
    channel: Part,
}

/// Region, node or channel of a pattern. `**` and plain names are matched without a glob, since watchers match every reading.
#[derive(Clone, Debug)]
enum Part {
    All,
    Name(SmolStr),
    Glob(Glob),
}

impl Part {
    fn new(text: &str) -> Result<Self, GlobError> {
        match text {
            "**" => Ok(Self::All),
            _ if text.contains(['*', '?', '[']) => Glob::new(text).map(Self::Glob),
            _ => Ok(Self::Name(text.into())),
        }
    }

    fn as_str(&self) -> &str {
        match self {
            Self::All => "**",
            Self::Name(name) => name,
            Self::Glob(glob) => glob.as_str(),
        }
    }

    fn matches(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Name(own) => own == name,
            Self::Glob(glob) => glob.matches(name),
        }
    }
}

/// Why text is not a pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "pattern {pattern:?} is malformed: {why}; write [[REGION/]NODE:]CHANNEL, for instance temp, lobby/* or eu/*:temp"
)]
pub struct PatternError {
    pattern: String,
    why: String,
}

/// The start of the channels that `sensorctl load` writes. Their readings are invented, so only a pattern that has this
/// start matches them.
pub const LOAD_PREFIX: &str = "sensorctl-load/";

/// Glob options: case-sensitive, and `/` is matched only by itself or `**`.
pub const OPTIONS: MatchOptions =
    MatchOptions { case_sensitive: true, require_literal_separator: true, require_literal_leading_dot: false };

impl Pattern {
    /// Reads a pattern.
    ///
    /// # Errors
    /// [`PatternError`] if a part is empty or no glob.
    pub fn parse(text: &str) -> Result<Self, PatternError> {
        let error = |why: &str| PatternError { pattern: text.to_owned(), why: why.to_owned() };
        let glob = |part: &str| match part {
            "" => Err(error("a part is empty")),
            part => Part::new(part).map_err(|e| error(e.msg)),
        };

        let (origin, channel) = match text.split_once(':') {
            Some((origin, channel)) => (Some(origin), channel),
            None => (None, text),
        };
        let (region, node) = match origin.map(|origin| origin.split_once('/')) {
            Some(Some((region, node))) => (Some(glob(region)?), Some(glob(node)?)),
            Some(None) => (None, origin.map(glob).transpose()?),
            None => (None, None),
        };

        // `gw-1:*` means all channels of the node, at any depth.
        let channel = if channel == "*" { "**" } else { channel };
        Ok(Self { region, node, channel: glob(&written(channel))? })
    }

    /// Whether readings of this gateway can match, whatever their channels are.
    pub fn matches_node(&self, region: &str, node: &str) -> bool {
        self.matches_region(region) && self.node.as_ref().is_none_or(|part| part.matches(node))
    }

    /// The gateway, if the pattern names exactly one.
    pub fn only_node(&self) -> Option<&str> {
        match &self.node {
            Some(Part::Name(name)) => Some(name),
            _ => None,
        }
    }

    /// The glob for channels.
    pub fn channel_glob(&self) -> &str {
        self.channel.as_str()
    }

    /// The text of this pattern, narrowed to one region.
    pub fn for_region(&self, region: &str) -> String {
        format!("{region}/{}:{}", self.node.as_ref().map_or("*", Part::as_str), self.channel.as_str())
    }

    /// The text of this pattern, narrowed to one gateway.
    pub fn for_node(&self, node: &str) -> String {
        format!("{node}:{}", self.channel.as_str())
    }

    /// Whether the pattern says which region, and this is one of them.
    pub fn names_region(&self, region: &str) -> bool {
        self.region.as_ref().is_some_and(|part| part.matches(region))
    }

    /// Whether the pattern names this reading, whose channel is given as people write it.
    pub fn matches(&self, region: &str, node: &str, channel: &str) -> bool {
        self.matches_region(region) && self.matches_in_any_region(node, channel)
    }

    /// Whether readings of this region may match.
    pub fn matches_region(&self, region: &str) -> bool {
        self.region.is_none() || self.names_region(region)
    }

    /// Whether node and channel match.
    pub fn matches_in_any_region(&self, node: &str, channel: &str) -> bool {
        self.node.as_ref().is_none_or(|part| part.matches(node))
            && self.channel.matches(channel)
            && (!channel.starts_with(LOAD_PREFIX) || self.channel.as_str().starts_with(LOAD_PREFIX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, region: &str, node: &str, channel: &str) -> bool {
        Pattern::parse(pattern).unwrap().matches(region, node, channel)
    }

    #[test]
    fn a_narrowed_pattern_matches_the_same_readings_of_its_region_or_gateway() {
        for text in ["**", "*", "temp", "gw-?:hall/*", "s*/gw-1:**/temp", "*:Küche/temp", "gw-1:a:b"] {
            let pattern = Pattern::parse(text).unwrap();
            let [region, node] =
                [pattern.for_region("shop"), pattern.for_node("gw-1")].map(|text| Pattern::parse(&text).unwrap());
            for channel in ["temp", "hall/temp", "Küche/temp", "a:b"] {
                let expected = pattern.matches("shop", "gw-1", channel);
                assert_eq!(
                    [&region, &node].map(|narrowed| narrowed.matches("shop", "gw-1", channel)),
                    [expected; 2],
                    "{text}"
                );
                assert!(!region.matches("hq", "gw-1", channel) && !node.matches("shop", "gw-2", channel), "{text}");
            }
        }
    }

    #[test]
    fn each_part_is_a_glob_of_its_own() {
        assert!(matches("temp", "main", "gw-1", "temp"));
        assert!(!matches("temp", "main", "gw-1", "temp/2"));
        assert!(matches("lobby/*", "main", "gw-1", "lobby/temp"));
        assert!(!matches("lobby/*", "main", "gw-1", "lobby/north/temp"));
        assert!(matches("lobby/**", "main", "gw-1", "lobby/north/temp"));
        assert!(matches("**/temp", "main", "gw-1", "lobby/north/temp"));
        assert!(matches("gw-1:*", "main", "gw-1", "lobby/temp"));
        assert!(!matches("gw-1:*", "main", "gw-2", "lobby/temp"));
        for pattern in ["b\u{fc}ro/?emp", "b%C3%BCro/*"] {
            assert!(matches(pattern, "main", "gw-1", "b\u{fc}ro/temp"));
        }
        assert!(matches("eu/*:temp", "eu", "gw-7", "temp"));
        assert!(!matches("eu/*:temp", "us", "gw-7", "temp"));
    }

    #[test]
    fn a_part_matches_what_its_glob_does() {
        let texts = ["**", "*", "a", "A", "a/b", "a/", "/a", "a//b", ".a", "a]", "[a]", "?", "a!", "ü", "@node"];
        for (pattern, name) in texts.iter().flat_map(|pattern| texts.map(|name| (pattern, name))) {
            let expected = glob::Pattern::new(pattern).unwrap().matches_with(name, OPTIONS);
            assert_eq!(Part::new(pattern).unwrap().matches(name), expected, "{pattern} and {name}");
        }
    }

    #[test]
    fn the_channels_of_load_match_only_if_they_are_named() {
        let matching =
            ["**", "gw-1:*", "*/7", "sensorctl-load/**"].map(|it| matches(it, "main", "gw-1", "sensorctl-load/7"));
        assert_eq!(matching, [false, false, false, true]);
    }

    #[test]
    fn a_malformed_pattern_says_how_to_write_one() {
        let error = Pattern::parse("gw-1:").unwrap_err().to_string();
        assert!(error.contains("a part is empty") && error.contains("[[REGION/]NODE:]CHANNEL"), "{error}");
        assert!(Pattern::parse("[").is_err());
    }
}
