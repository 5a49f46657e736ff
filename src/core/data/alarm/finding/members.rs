//! The members of a group, as a rule with a limit sees them.
//!
//! A *member* is a sensor with all its readers. For a derived value, an input that is a mean is one member, since its
//! probes stand in for each other.

use std::collections::BTreeMap;

use super::{Finding, Verdict};
use crate::data::alarm::about::{Cause, DETAIL_CHARS_MAX, Observation};
use sensorctl_fusion::derived::Operation;
use sensorctl_fusion::estimate::Estimate;
use sensorctl_fusion::kind::Kind;
use sensorctl_values::spelling::written;

/// How the value of a group depends on its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Combination {
    /// The members are redundant: each can replace the others.
    Mean,
    /// A missing member may change the value in either direction.
    Sum,
    /// The highest value, or the number of members that are on. A missing member can only raise it.
    Highest,
    /// The lowest value. A missing member can only lower it.
    Lowest,
}

impl Combination {
    /// `None` for a value that needs all of a fixed set of inputs, and for counters.
    pub(in crate::data::alarm) fn of(estimate: &Estimate) -> Option<Self> {
        match (estimate.derived, estimate.kind) {
            (Some(Operation::Sum), _) => Some(Self::Sum),
            (Some(Operation::Minimum), _) => Some(Self::Lowest),
            (Some(Operation::Maximum), _) | (None, Kind::Alarm | Kind::State) => Some(Self::Highest),
            (None, Kind::Amount | Kind::Direction) => Some(Self::Mean),
            (Some(_), _) | (None, Kind::Counter | Kind::Sum) => None,
        }
    }
}

/// The members of a group at one instant.
#[derive(Debug, PartialEq)]
pub(crate) struct Members {
    pub combination: Combination,
    pub all: Vec<Member>,
    /// The index in `all` by each name.
    pub(in crate::data::alarm) indices: BTreeMap<String, usize>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Member {
    /// The member's sensors as `NODE:CHANNEL`. The first has the best reading.
    pub names: Vec<String>,
    /// The finding for the member's own alarm. It is a violation only if the member has no value.
    pub own: Finding,
    /// The member's value, compared with the limits. Where members are counted, on is above and off is below.
    pub(in crate::data::alarm) compared: Observation,
    /// Whether the member's value is between the limit and `until`.
    pub(in crate::data::alarm) is_between: bool,
    /// Whether the member counts in the group's mean.
    pub is_used: bool,
}

impl Members {
    /// The member to which a sensor belongs.
    pub(crate) fn get(&self, name: &str) -> Option<&Member> {
        self.indices.get(name).map(|index| &self.all[*index])
    }

    pub(crate) fn without_value(&self) -> impl Iterator<Item = &Member> {
        self.all.iter().filter(|member| member.lacks_value())
    }
}

impl Member {
    pub(crate) fn name(&self) -> &str {
        &self.names[0]
    }

    pub(crate) fn lacks_value(&self) -> bool {
        self.own.verdict == Verdict::Wrong
    }

    /// How far the member's value is above the upper limit, or as a negative number below the lower one. Zero within
    /// them.
    pub(crate) fn excess(&self) -> f64 {
        let distance = self.compared.excess().unwrap_or(1.0);
        match self.compared.cause {
            Some(Cause::Above) => distance,
            Some(Cause::Below) => -distance,
            _ => 0.0,
        }
    }

    /// Whether a reliable value shows that the member is no longer beyond the limit by which it had this `excess`.
    pub(crate) fn is_back_from(&self, excess: f64) -> bool {
        let is_reliable = self.own.verdict == Verdict::Right && !self.own.may_be_outdated && self.own.cached.is_none();
        is_reliable && !self.is_between && self.excess() * excess <= 0.0
    }

    /// The member's name, and why it has no value.
    pub(crate) fn describe(&self) -> String {
        let why = self.own.observation.detail.as_deref().unwrap_or("no value");
        format!("{}: {why}", written(self.name())).chars().take(DETAIL_CHARS_MAX).collect()
    }
}
