//! Problems and warnings: a code and a subject for programs, and a sentence for people.
//!
//! Invariant: no code looks for a meaning in a sentence.

mod code;

use std::fmt::Display;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use code::{Code, EXPLANATIONS, Explanation};

/// Something that makes the cluster unhealthy, or a warning, which does not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Problem {
    /// Its kind, such as `voter_lost` or `source_failing`. The manual lists all. Later versions may add more.
    pub code: Code,
    /// The name of what it is about: a gateway, region, source, output, receiver or rule, or else the cluster.
    pub subject: String,
    /// One sentence, with what to do. The wording may change.
    pub text: String,
    /// The gateways that it is about.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<String>,
    /// The region that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// True if it says no more than the `liveness` of its gateway: dead or suspect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub offline: bool,
    /// True if its gateway reports it of itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub self_reported: bool,
    /// The end of `text`, if that advises to give up gateways that are lost for good.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_resort: Option<String>,
}

impl Problem {
    pub fn new(code: Code, subject: impl Display, text: impl Into<String>) -> Self {
        Self { code, subject: subject.to_string(), text: text.into(), ..Self::default() }
    }

    pub fn of_gateway(code: Code, node: impl Display, text: impl Into<String>) -> Self {
        Self { gateways: vec![node.to_string()], ..Self::new(code, node, text) }
    }

    pub fn of_region(code: Code, region: impl Display, text: impl Into<String>) -> Self {
        Self { region: Some(region.to_string()), ..Self::new(code, region, text) }
    }

    /// The same problem, as this gateway reports it of itself. Without another subject, the gateway is that.
    pub fn reported_by(self, node: impl Display, region: impl Display) -> Self {
        let subject = if self.subject.is_empty() { node.to_string() } else { self.subject };
        let region = Some(region.to_string());
        Self { subject, gateways: vec![node.to_string()], region, self_reported: true, ..self }
    }

    /// The same problem, whose sentence begins with the name of its gateway.
    pub fn with_gateway_named(mut self) -> Self {
        if let Some(node) = self.gateway() {
            self.text = format!("{node}: {}", self.text);
        }
        self
    }

    /// Appends the advice to give up gateways, with its leading punctuation.
    pub fn with_last_resort(self, advice: String) -> Self {
        Self { text: self.text + &advice, last_resort: Some(advice), ..self }
    }

    /// Takes that advice out again.
    pub fn drop_last_resort(&mut self) {
        let Some(advice) = self.last_resort.take() else { return };
        if let Some(rest) = self.text.strip_suffix(&advice) {
            self.text.truncate(rest.len());
        }
    }

    /// Its gateway, if it is about exactly one.
    pub fn gateway(&self) -> Option<&String> {
        if let [only] = &self.gateways[..] { Some(only) } else { None }
    }
}

impl Default for Problem {
    fn default() -> Self {
        Self {
            code: Code::Unknown,
            subject: String::new(),
            text: String::new(),
            gateways: Vec::new(),
            region: None,
            offline: false,
            self_reported: false,
            last_resort: None,
        }
    }
}

/// The sentences of these problems.
pub fn texts(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(|problem| problem.text.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_advice_to_give_gateways_up_is_dropped() {
        let plain = Problem::new(Code::SourceFailing, "kühl", "source kühl fails; if it is gone for good: unplug it");
        let mut with_advice = plain.clone().with_last_resort("; if that is lost: remove it".into());
        assert!(with_advice.text.ends_with("unplug it; if that is lost: remove it"));

        with_advice.drop_last_resort();
        assert_eq!(with_advice, plain);
        with_advice.drop_last_resort();
        assert_eq!(with_advice, plain);
    }
}
