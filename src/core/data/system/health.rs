//! `@health`: what a gateway reports to be wrong with itself.
//!
//! Invariant: the key of a problem never changes between versions, since alarms remember by it what was acknowledged.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// `@health`: a node's self-reported problems and warnings. Absent if it has never had any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// One sentence for each thing that is wrong.
    pub reasons: Vec<String>,
    /// The key of each reason, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<u32>,
    /// The details of each reason, in the same order. An entry that 0.2.0 has stored has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<ProblemDetails>,
    /// The codes of its warnings, which ring no alarm. They have no text, since its figures would cost traffic.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub warnings: BTreeSet<String>,
}

/// What programs need to know of a problem.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProblemDetails {
    /// Its code in the API. Empty if that is not known.
    pub code: String,
    /// What it is about, such as a source. Empty for the gateway itself.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// For a poll that has failed once: the seconds until it is repeated. Alarms wait for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_s: Option<u32>,
}

/// Something that is wrong with a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// It stays the same while the problem lasts, whatever the text says.
    pub key: u32,
    pub text: String,
    pub details: ProblemDetails,
}

impl Health {
    pub(crate) fn into_problems(self) -> Vec<Problem> {
        let mut keys = self.keys.into_iter();
        let mut details = self.details.into_iter();
        let problems = self.reasons.into_iter().map(|text| Problem {
            // An entry that 0.2.0 has stored may have no key.
            key: keys.next().unwrap_or_else(|| text_hash(&text)),
            details: details.next().unwrap_or_default(),
            text,
        });
        problems.collect()
    }
}

impl Problem {
    /// A problem without details, whose key is a hash of `kind` and `name`. The name tells problems of one kind apart,
    /// and may be empty.
    pub fn new(kind: &str, name: &str, text: impl Into<String>) -> Self {
        let key = xxh3_64_with_seed(name.as_bytes(), xxh3_64_with_seed(kind.as_bytes(), 0)) as u32;
        Self { key, text: text.into(), details: ProblemDetails::default() }
    }

    /// A problem without details, whose key is a hash of its first words.
    pub fn from_text(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { key: text_hash(&text), text, details: ProblemDetails::default() }
    }

    /// The problem of a gateway that stops, since its storage has failed.
    pub fn stopped(error: impl std::fmt::Display) -> Self {
        Self::from_text(format!("has stopped: {error}")).with_code("stopped", "")
    }

    pub fn with_code(mut self, code: &str, subject: &str) -> Self {
        self.details.code = code.to_owned();
        self.details.subject = subject.to_owned();
        self
    }
}

/// A hash of a problem's words before the first number or explanation. Alarms store it beside the problem's key, and
/// stored alarms may have only the hash.
pub(crate) fn text_hash(problem: &str) -> u32 {
    let words = problem.split([':', '(']).next().unwrap_or_default().split(' ');
    let stable: String = words.take_while(|word| !word.starts_with(|c: char| c.is_ascii_digit())).collect();
    xxh3_64(stable.as_bytes()) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_has_the_same_key_with_details_as_from_version_0_2_0() {
        let read = |json: &str| serde_json::from_str::<Health>(json).unwrap().into_problems().remove(0);

        let old = read(r#"{"reasons":["has stopped: disk full"]}"#);
        assert_eq!((old.key, old.details), (Problem::stopped("disk full").key, ProblemDetails::default()));

        let new =
            read(r#"{"reasons":["x"],"keys":[7],"details":[{"code":"later","subject":"kühl","retry_s":9,"more":1}]}"#);
        let details = ProblemDetails { code: "later".into(), subject: "kühl".into(), retry_s: Some(9) };
        assert_eq!(new, Problem { key: 7, text: "x".into(), details });
    }
}
