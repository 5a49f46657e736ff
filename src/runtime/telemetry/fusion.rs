//! Estimates and faults of sensors in OpenMetrics text.

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

use sensorctl_fusion::diagnosis::Verdict;
use sensorctl_fusion::estimate::{Estimate, Status};
use sensorctl_fusion::kind::Kind;
use sensorctl_values::id::Channel;
use sensorctl_values::spelling::written;

/// A current fault of one of this gateway's sensors.
#[derive(Clone, Debug)]
pub struct StandingFault {
    /// The sensor.
    pub channel: Channel,
    /// What is wrong, since when, and how sure that is.
    pub verdict: Verdict,
}

type Labels = Vec<(&'static str, String)>;
type Number = Family<Labels, Gauge<f64, AtomicU64>>;

/// The metrics, without `# EOF`. Only current series are included.
pub fn text(estimates: &[Estimate], active_faults: &[StandingFault]) -> String {
    let mut registry = Registry::with_prefix("sensorctl");
    let [value, sigma, lower, upper, inflation] = std::array::from_fn(|_| Number::default());
    let sensors: Family<Labels, Gauge> = Family::default();
    let consistent: Family<Labels, Gauge> = Family::default();
    let tolerated: Family<Labels, Gauge> = Family::default();
    let faults: Family<Labels, Gauge> = Family::default();

    for estimate in estimates {
        let subject = &estimate.subject;
        let labels: Labels = vec![
            ("quantity", written(&subject.quantity).into_owned()),
            ("group", subject.group.clone()),
            ("region", subject.region.as_ref().map(ToString::to_string).unwrap_or_default()),
            ("unit", subject.unit.clone().unwrap_or_default()),
        ];

        let numbers = [
            (&value, estimate.value),
            (&sigma, estimate.sigma),
            (&lower, estimate.interval.map(|interval| interval.lo)),
            (&upper, estimate.interval.map(|interval| interval.hi)),
            (&inflation, Some(estimate.inflation)),
        ];
        for (family, number) in numbers {
            if let Some(number) = number {
                family.get_or_create(&labels).set(number);
            }
        }

        // Counters have no estimate, and that is no fault.
        if estimate.kind != Kind::Counter {
            consistent.get_or_create(&labels).set(i64::from(estimate.status == Status::Ok));
        }
        tolerated.get_or_create(&labels).set(estimate.tolerates as i64);

        let counts = [("used", estimate.used), ("rejected", estimate.n - estimate.used), ("stale", estimate.stale)];
        for (state, count) in counts {
            let labels = [labels.clone(), vec![("state", state.to_owned())]].concat();
            sensors.get_or_create(&labels).set(count as i64);
        }
    }

    for StandingFault { channel, verdict } in active_faults {
        let labels = vec![("channel", channel.to_string()), ("fault", verdict.fault.as_str().to_owned())];
        faults.get_or_create(&labels).set(1);
    }

    registry.register("estimate", "Fused value; for states the number that are on, for alarms the highest", value);
    registry.register("estimate_sigma", "Standard uncertainty of the fused value", sigma);
    registry.register(
        "estimate_lower",
        "Lower end of the interval that holds the truth while no more sensors are wrong than are tolerated",
        lower,
    );
    registry.register("estimate_upper", "Upper end of the fault-tolerant interval", upper);
    registry.register("estimate_inflation", "By how much sensors disagree more than they claim", inflation);
    registry.register("estimate_ok", "1 while the estimate is trustworthy", consistent);
    registry.register("estimate_tolerates", "Sensors that may be wrong", tolerated);
    registry.register("estimate_sensors", "Sensors by the state of their readings in fusion", sensors);
    registry.register("sensor_fault", "1 while a local sensor has this fault", faults);

    let mut text = String::new();
    encode(&mut text, &registry).expect("writing to a string does not fail");
    text.trim_end_matches("# EOF\n").to_owned()
}
