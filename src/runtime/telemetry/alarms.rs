//! Alarms and rules in OpenMetrics text.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use sensorctl_core::data::alarm::rule::Severity;
use sensorctl_core::data::alarm::state::{Alarms, State};
use sensorctl_core::data::ledger::rules_report::RulesReport;

type Number = Family<Vec<(&'static str, String)>, Gauge<u64, AtomicU64>>;

/// The metrics for a region's alarms and this gateway's report, without `# EOF`.
pub fn text(region: &str, alarms: &Alarms, own: &RulesReport) -> String {
    let [counts, ringing, failing, number] = std::array::from_fn(|_| Number::default());
    let region = ("region", region.to_owned());

    for (state, name) in [(State::Waiting, "waiting"), (State::Ringing, "ringing")] {
        for severity in [Severity::Info, Severity::Warning, Severity::Critical] {
            let matching = alarms
                .alarms
                .iter()
                .filter(|alarm| alarm.state == state && alarm.severity.unwrap_or_default() == severity);
            let labels = vec![region.clone(), ("state", name.to_owned()), ("severity", severity.as_str().to_owned())];
            counts.get_or_create(&labels).set(matching.count() as u64);
        }
    }

    for alarm in alarms.alarms.iter().filter(|alarm| alarm.state == State::Ringing) {
        let labels = vec![
            region.clone(),
            ("alarm", alarm.rule.clone()),
            ("about", alarm.about.to_string()),
            ("severity", alarm.severity.unwrap_or_default().as_str().to_owned()),
            ("seen", alarm.seen.is_some().to_string()),
            ("silenced", alarm.silenced.to_string()),
        ];
        ringing.get_or_create(&labels).set(1);
    }

    for name in own.receivers.failing.keys() {
        failing.get_or_create(&vec![("receiver", name.clone())]).set(1);
    }
    number.get_or_create(&vec![region]).set(own.number);

    let mut registry = Registry::with_prefix("sensorctl");
    registry.register("alarms", "Alarms of this gateway's region", counts);
    registry.register("alarm_ringing", "1 for each alarm that fires in this gateway's region", ringing);
    registry.register("receiver_failing", "1 for each receiver that this gateway cannot send alarms to", failing);
    registry.register("rules_number", "Number of the agreed rules that this gateway uses", number);

    let mut text = String::new();
    encode(&mut text, &registry).expect("writing to a string does not fail");
    text.trim_end_matches("# EOF\n").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::alarm::state::Alarm;

    #[test]
    fn a_firing_alarm_is_counted_and_its_name_is_escaped() {
        let alarm = Alarm { rule: "too \"warm\"".into(), state: State::Ringing, ..Alarm::default() };
        let text = text("main", &Alarms { alarms: vec![alarm], ..Alarms::default() }, &RulesReport::default());
        assert!(text.contains(r#"sensorctl_alarms{region="main",state="ringing",severity="warning"} 1"#), "{text}");
        assert!(text.contains(r#"sensorctl_alarm_ringing{region="main",alarm="too \"warm\"","#), "{text}");
    }
}
