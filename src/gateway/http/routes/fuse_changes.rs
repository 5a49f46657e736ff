//! Decides which estimates a client of `/v1/fuse/watch` is sent.

use std::collections::{BTreeMap, BTreeSet};

use crate::fusion::EstimateView;
use sensorctl_fusion::estimate::{Estimate, Status, Subject, estimate};
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Partial;
use sensorctl_values::time::Wall;

/// What a client was last sent of each estimate that exists.
#[derive(Default)]
pub(super) struct Sent(BTreeMap<Subject, Summary>);

/// The fields of an estimate whose change is worth an event.
#[derive(Clone, Copy, PartialEq)]
struct Summary {
    kind: Kind,
    value: Option<f64>,
    status: Status,
    n: u64,
    used: u64,
}

impl Sent {
    /// Takes all current estimates, and returns those to send: the ones that are gone, and then the changed ones.
    pub(super) fn update(&mut self, current: Vec<EstimateView>, rules: &Rules, now: Wall) -> Vec<EstimateView> {
        let mut earlier = std::mem::take(&mut self.0);
        let mut changed = Vec::new();
        let mut new_names = BTreeSet::new();
        for view in current {
            let Estimate { ref subject, kind, value, status, n, used, .. } = view.estimate;
            let summary = Summary { kind, value, status, n, used };
            self.0.insert(subject.clone(), summary);

            let before = earlier.remove(subject);
            if before.is_none() {
                new_names.insert(without_unit(subject));
            }
            if before != Some(summary) {
                changed.push(view);
            }
        }

        // A client must not keep the last value of an estimate that is gone. One in a new unit replaces that value.
        let gone = earlier.into_iter().filter(|(subject, _)| !new_names.contains(&without_unit(subject)));
        let emptied = gone.map(|(subject, last)| {
            let empty = estimate(subject, &Partial::default(), &rules.terms(None), now);
            EstimateView::plain(&Estimate { kind: last.kind, ..empty })
        });
        emptied.chain(changed).collect()
    }
}

fn without_unit(subject: &Subject) -> Subject {
    Subject { unit: None, ..subject.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fusion::{EstimateFilter, fuse};
    use sensorctl_fusion::partial::Sensor;
    use sensorctl_values::reading::Reading;

    /// The value, unit and status of each event, when one sensor has this reading or is forgotten.
    fn events(sent: &mut Sent, reading: Option<(f64, &str)>) -> Vec<(Option<f64>, String, Status)> {
        let now = Wall::from_millis(1_700_000_000_000);
        let region = "main".parse().unwrap();
        let sensor = Sensor { node: "gw-1".parse().unwrap(), channel: "hall/temp".parse().unwrap() };
        let reading = reading.map(|(value, unit)| Reading { unit: Some(unit.into()), ..Reading::new(value, now) });
        let readings = reading.into_iter().map(|reading| (&region, &sensor, reading));
        let current = fuse(readings, Rules::default(), &EstimateFilter::default(), now);

        let events = sent.update(current, &Rules::default(), now).into_iter().map(|view| view.estimate);
        events.map(|estimate| (estimate.value, estimate.subject.unit.unwrap(), estimate.status)).collect()
    }

    #[test]
    fn each_change_of_the_unit_is_one_event_and_a_repeated_value_is_none() {
        let mut sent = Sent::default();
        for (value, unit) in [(20.0, "°C"), (86.0, "°F"), (20.0, "°C")] {
            assert_eq!(events(&mut sent, Some((value, unit))), [(Some(value), unit.to_owned(), Status::Ok)]);
            assert_eq!(events(&mut sent, Some((value, unit))), []);
        }
    }

    #[test]
    fn an_estimate_that_is_gone_is_sent_once_without_a_value_and_again_when_it_returns() {
        let mut sent = Sent::default();
        let first = events(&mut sent, Some((20.0, "°C")));

        assert_eq!(events(&mut sent, None), [(None, "°C".to_owned(), Status::Insufficient)]);
        assert_eq!(events(&mut sent, None), []);
        assert_eq!(events(&mut sent, Some((20.0, "°C"))), first);
    }
}
