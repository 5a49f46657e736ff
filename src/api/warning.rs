//! The notes and reasons of `status` that commands act on.
//!
//! They are text in the API, and a command may ask a gateway of another version, so their first words must stay.

use std::fmt;

/// The subject of a note or a reason. It displays as the first words, which details follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Warning {
    /// Changes can be agreed on, but not after the loss of one more gateway or region.
    FragileTop,
    /// Only one gateway has a receiver.
    SingleSender,
    /// The gateway has lost its store (C11).
    LostStore,
}

impl Warning {
    pub fn parse(text: &str) -> Option<Self> {
        [Self::FragileTop, Self::SingleSender, Self::LostStore]
            .into_iter()
            .find(|warning| text.starts_with(warning.as_str()))
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::FragileTop => "one failure would block rules, silences and changes of regions",
            Self::SingleSender => "one failure would keep alarms from being sent",
            Self::LostStore => "its store was corrupt and has been set aside",
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The reason for a problem that a gateway reports of itself.
pub fn of_gateway(node: &str, problem: &str) -> String {
    format!("{node}: {problem}")
}

/// Whether a reason was made by [`of_gateway`] for this gateway.
pub fn is_of_gateway(reason: &str, node: &str) -> bool {
    reason.starts_with(&of_gateway(node, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_warnings_are_read_and_written_alike() {
        for (text, warning) in [
            ("one failure would block rules, silences and changes of regions", Warning::FragileTop),
            ("one failure would keep alarms from being sent", Warning::SingleSender),
            ("its store was corrupt and has been set aside", Warning::LostStore),
        ] {
            assert_eq!(Warning::parse(&format!("{text}: more")), Some(warning));
            assert_eq!(warning.to_string(), text);
        }
        assert_eq!(Warning::parse("one failure"), None);
        assert_eq!(of_gateway("gw-1", "the disk is full"), "gw-1: the disk is full");
        assert!(is_of_gateway("gw-1: the disk is full", "gw-1") && !is_of_gateway("gw-10: the disk is full", "gw-1"));
    }
}
