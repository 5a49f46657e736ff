//! Finds the members of a group, and compares each with the limits of a rule.

use std::collections::BTreeMap;

use super::{compare, of_sensor};
use crate::data::alarm::about::{Cause, Observation};
use crate::data::alarm::finding::{Combination, Finding, Member, Members, Verdict, violation};
use crate::data::alarm::queued;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::scene::Scene;
use crate::data::state::entry::Key;
use sensorctl_fusion::estimate::{Contribution, Estimate, Status};
use sensorctl_fusion::rejection::Rejection;
use sensorctl_fusion::units::{self, Conversion};
use sensorctl_values::reading::Reading;

/// A group's own estimate, or one from which a value is derived, with its sensors.
pub(super) struct Input<'a> {
    pub estimate: Estimate,
    pub sensors: Vec<(Contribution, &'a (Key, Reading))>,
}

/// Sensors with the same identity form one member.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Identity<'a> {
    Input(usize),
    Device(&'a str),
    Key(&'a Key),
}

/// A sensor in one of the inputs.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    input: &'a Estimate,
    part: &'a Contribution,
    key: &'a Key,
    reading: &'a Reading,
}

impl Members {
    /// `is_count` says that the value of the `group` is the number of members that are on.
    pub(super) fn of(
        rule: &CheckedRule,
        group: &Estimate,
        combination: Combination,
        is_count: bool,
        inputs: &[Input<'_>],
        scene: &Scene<'_>,
    ) -> Self {
        let mut by_identity: BTreeMap<Identity<'_>, Vec<Candidate<'_>>> = BTreeMap::new();
        for (index, Input { estimate, sensors }) in inputs.iter().enumerate() {
            let is_one_member =
                group.derived.is_some() && sensors.len() > 1 && Combination::of(estimate) == Some(Combination::Mean);
            for (part, (key, reading)) in sensors {
                let identity = match reading.device.as_deref() {
                    _ if is_one_member => Identity::Input(index),
                    Some(device) => Identity::Device(device),
                    None => Identity::Key(key),
                };
                by_identity.entry(identity).or_default().push(Candidate { input: estimate, part, key, reading });
            }
        }

        let mut members = Self { combination, all: Vec::new(), indices: BTreeMap::new() };
        for (identity, mut candidates) in by_identity {
            candidates.sort_by_key(|it| std::cmp::Reverse(it.rank()));
            let best = candidates[0];
            let compared = match identity {
                _ if is_count => of_switch(best.part.value),
                // The limit of a sum says nothing about its terms.
                _ if combination == Combination::Sum => Finding::new(Verdict::Right, Observation::default()),
                Identity::Input(_) => of_mean_input(rule, &candidates),
                Identity::Device(_) | Identity::Key(_) => of_value(rule, best.input, best.part.value),
            };

            let names: Vec<String> = candidates.iter().map(|it| it.key.to_string()).collect();
            members.indices.extend(names.iter().map(|name| (name.clone(), members.all.len())));
            members.all.push(Member {
                names,
                own: best.own_finding(rule, scene),
                is_between: compared.verdict == Verdict::Between,
                compared: compared.observation,
                // The sensors beside a reference are neither rejected nor used.
                is_used: best.part.rejection().is_none() && (!best.input.reference || best.part.weight > 0.0),
            });
        }
        members
    }

    /// For a group without a reliable value: the violation that the members with a value show by themselves.
    pub(super) fn violation_of_the_rest(
        &self,
        rule: &CheckedRule,
        group: &Estimate,
        inputs: &[Input<'_>],
    ) -> Option<Finding> {
        let extreme = |cause: Cause| {
            let beyond = self.all.iter().filter(|it| !it.lacks_value() && it.compared.cause == Some(cause));
            let worst = beyond.max_by(|a, b| a.excess().abs().total_cmp(&b.excess().abs()))?;
            Some(Finding::new(Verdict::Wrong, worst.compared.clone()))
        };
        match self.combination {
            Combination::Mean => None,
            Combination::Highest => extreme(Cause::Above),
            Combination::Lowest => extreme(Cause::Below),
            Combination::Sum => {
                let detail = Some(format!("without {}", self.without_value().next()?.describe()).into());
                let finding = compare(rule, Observation { detail, ..partial_sum(inputs)? }, group.is_difference());
                (finding.observation.cause == Some(Cause::Above)).then_some(finding)
            }
        }
    }
}

impl Candidate<'_> {
    /// Whether the sensor has a usable value, even if the estimate leaves that value out.
    fn has_value(&self) -> bool {
        self.reading.usable_value().is_some()
            && matches!(self.part.rejection(), None | Some(Rejection::Outlier | Rejection::Copy | Rejection::Other(_)))
    }

    fn rank(&self) -> impl Ord + use<> {
        let is_current = self.part.rejection() != Some(Rejection::Stale);
        (self.has_value(), self.part.rejection().is_none(), is_current, self.reading.time)
    }

    fn own_finding(&self, rule: &CheckedRule, scene: &Scene<'_>) -> Finding {
        // The estimate decides when a reading has expired, so that the group and its member change together.
        let is_stale = self.part.rejection() == Some(Rejection::Stale);
        let then = if is_stale { scene.clone() } else { scene.when_read(self.reading) };
        let mut finding = of_sensor(rule, self.key, self.reading, &then);

        if self.has_value() {
            let is_difference = units::names_difference(self.key.channel.as_str());
            let observation = compare(rule, scene.observation(self.key, self.reading), is_difference).observation;
            let good = Finding::new(Verdict::Right, Observation { cause: None, limit: None, ..observation });
            finding = good.measured_at(self.reading.time, false);
        } else if finding.observation.cause != Some(Cause::CannotTell) {
            let detail = self.part.reason.as_ref().map(|reason| format!("its value is rejected: {reason}").into());
            let rejected = Observation { unit: finding.observation.unit, detail, ..Observation::default() };
            finding = violation(rejected, Cause::CannotTell, None).measured_at(self.reading.time, false);
        }
        if !is_stale {
            queued::qualify(&mut finding, [(self.key, self.reading)].into_iter(), true, scene);
        }
        finding
    }
}

fn of_switch(value: Option<f64>) -> Finding {
    let cause = value.map(|value| if value == 0.0 { Cause::Below } else { Cause::Above });
    Finding::new(Verdict::Right, Observation { value, cause, ..Observation::default() })
}

pub(super) fn of_value(rule: &CheckedRule, input: &Estimate, value: Option<f64>) -> Finding {
    let observation = Observation { value, unit: input.subject.unit.clone(), ..Observation::default() };
    compare(rule, observation, input.is_difference())
}

/// Compares a mean that is an input of an extreme, which also counts the probes that the mean leaves out.
fn of_mean_input(rule: &CheckedRule, probes: &[Candidate<'_>]) -> Finding {
    let input = probes[0].input;
    let mean = of_value(rule, input, if input.status == Status::Ok { input.value } else { None });
    if mean.observation.is_beyond_limit() || input.status != Status::Ok {
        return mean;
    }

    let left_out =
        probes.iter().filter(|it| it.has_value() && it.part.rejection().is_some_and(|why| why != Rejection::Copy));
    left_out.map(|it| of_value(rule, input, it.part.value)).find(|it| it.observation.is_beyond_limit()).unwrap_or(mean)
}

/// The sum of the inputs that have a value. `None` if none has, or if their units do not convert.
fn partial_sum(inputs: &[Input<'_>]) -> Option<Observation> {
    let terms = inputs.iter().map(|input| &input.estimate).filter(|estimate| estimate.status == Status::Ok);
    let unit = terms.clone().next()?.subject.unit.clone();

    let mut sum = 0.0;
    for term in terms {
        let conversion = Conversion::between(term.subject.unit.as_deref(), unit.as_deref().unwrap_or_default()).ok()?;
        sum += conversion.for_differences(term.is_difference()).value(term.value?);
    }
    Some(Observation { value: Some(sum), unit, ..Observation::default() })
}
