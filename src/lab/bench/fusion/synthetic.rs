//! Measures with simulated sensors and faults. Their true value is known.

use crate::bench::fusion::{Detection, Point, Tally, Window, member};
use sensorctl_config::Span;
use sensorctl_config::sources::SimulatedSource;
use sensorctl_fusion::diagnosis::{Diagnosis, Limits, Observation, Peers};
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Member;
use sensorctl_gateway::sensors::Simulated;
use sensorctl_values::id::NodeId;
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

/// Standard uncertainty of every simulated sensor.
const SIGMA: f64 = 0.1;
/// Time between windows.
const STEP_MS: u64 = 10_000;
const BEGAN_MS: u64 = 1_700_000_000_000;

/// What faulty sensors do.
#[derive(Clone, Copy)]
enum Kind {
    Stuck,
    Drift,
    Spikes,
    /// All faulty sensors report the same value, far from the truth.
    Collusion,
    /// All faulty sensors report the same value, with the largest error that fusion still accepts.
    SlyCollusion,
    /// Each faulty sensor has another fault.
    Mixed,
}

const KINDS: [(Kind, &str); 6] = [
    (Kind::Stuck, "stuck"),
    (Kind::Drift, "drift"),
    (Kind::Spikes, "spikes"),
    (Kind::Collusion, "collusion"),
    (Kind::SlyCollusion, "sly collusion"),
    (Kind::Mixed, "mixed"),
];

fn source(kind: Option<Kind>, index: usize, seed: u64) -> SimulatedSource {
    let sign = if index.is_multiple_of(2) { 1.0 } else { -1.0 };
    let healthy = SimulatedSource {
        mean: 20.0,
        amplitude: 2.0,
        period: Span::secs(3600),
        noise: SIGMA,
        seed: Some(seed * 1000 + index as u64),
        ..SimulatedSource::default()
    };
    match kind {
        None => healthy,
        Some(Kind::Stuck) => {
            SimulatedSource { amplitude: 0.0, noise: 0.0, bias: sign * 0.5 * (1 + index % 4) as f64, ..healthy }
        }
        Some(Kind::Drift) => SimulatedSource { drift: sign * (1 + index % 3) as f64, ..healthy },
        Some(Kind::Spikes) => SimulatedSource { spike_rate: 0.3, spike: sign * 10.0, ..healthy },
        Some(Kind::Collusion) => SimulatedSource { bias: 2.0, ..healthy },
        Some(Kind::SlyCollusion) => SimulatedSource { bias: 2.5 * SIGMA, ..healthy },
        Some(Kind::Mixed) => {
            let kinds = [Kind::Stuck, Kind::Drift, Kind::Spikes, Kind::Collusion];
            source(Some(kinds[index % 4]), index, seed)
        }
    }
}

/// Errors for more and more faulty sensors, up to the number that fusion tolerates and beyond.
pub(super) fn curves(sensors: usize, windows: u64, seed: u64) -> Vec<Point> {
    let terms = Rules::default().terms(None);
    let most = (sensors / 2 + 1).min(sensors - 1);
    let mut points = Vec::new();

    for (kind, name) in KINDS {
        for faulty in 0..=most {
            let mut tally = Tally::default();
            let mut played = play(sensors, faulty, kind, seed);
            for i in 0..windows {
                let at = Wall::from_millis(BEGAN_MS + i * STEP_MS);
                let members: Vec<Member> = played
                    .iter_mut()
                    .enumerate()
                    .filter_map(|(index, source)| {
                        let value = source.read(at)?.value?;
                        Some(member(&format!("gw-{index:03}"), value, SIGMA, 0.0, at))
                    })
                    .collect();
                let truth = played[sensors - 1].truth(at);
                tally.add(&Window { truth, truth_sigma: 0.0, all: &members, healthy: &members[faulty..], at }, &terms);
            }
            points.push(tally.point(name, faulty as u64));
        }
    }
    points
}

fn play(sensors: usize, faulty: usize, kind: Kind, seed: u64) -> Vec<Simulated> {
    let node = NodeId::new("gw").expect("a good name");
    let sources = (0..sensors).map(|index| {
        let kind = (index < faulty).then_some(kind);
        Simulated::new(source(kind, index, seed), &node, Wall::from_millis(BEGAN_MS))
    });
    sources.collect()
}

/// Simulates each fault `repeats` times: it begins after an hour in one of ten sensors. Measures when it is reported.
pub(super) fn detection(seed: u64, repeats: u64) -> Vec<Detection> {
    let faults: [(&str, Fault, Kind); 3] = [
        ("stuck", Fault::Stuck, Kind::Stuck),
        ("drift", Fault::Drift, Kind::Drift),
        ("spikes", Fault::Spike, Kind::Spikes),
    ];
    const SENSORS: usize = 10;

    let detections = faults.map(|(name, fault, kind)| {
        let runs = (0..repeats).map(|repeat| watch(SENSORS, kind, fault, seed * 100 + repeat));
        let (outcomes, false_alarms): (Vec<_>, Vec<u64>) = runs.unzip();
        let healthy = repeats * (SENSORS as u64 - 1);
        Detection::of(format!("{name} (simulated)"), &outcomes, healthy, false_alarms.iter().sum())
    });
    detections.into()
}

/// Returns the time until the fault of the first sensor was reported, whether it was the right one, and how many of the
/// other sensors were reported as faulty.
fn watch(sensors: usize, kind: Kind, fault: Fault, seed: u64) -> (Option<(f64, bool)>, u64) {
    let terms = Rules::default().terms(None);
    let begins = 360;
    let mut rng = Rng::new(seed);
    let index = rng.below(3);
    let node = NodeId::new("gw").expect("a good name");
    let broken_at = Wall::from_millis(BEGAN_MS + begins * STEP_MS);
    let mut played = play(sensors, 0, kind, seed);
    let mut broken = Simulated::new(source(Some(kind), index, seed), &node, broken_at);

    let mut watched: Vec<Option<Diagnosis>> = vec![None; sensors];
    let mut marked_faulty = vec![false; sensors];
    let mut found = None;
    let limits = Limits {
        sigma: Some(SIGMA),
        spread: 0.0,
        min: None,
        max: None,
        // Simulated days last an hour.
        drift_after_ms: 1_800_000,
        silent_after_ms: 300_000,
    };

    for i in 0..3600 {
        let at = Wall::from_millis(BEGAN_MS + i * STEP_MS);
        let mut members = Vec::new();
        for (index, source) in played.iter_mut().enumerate() {
            let value = source.read(at).and_then(|reading| reading.value).unwrap_or_default();
            members.push(member(&format!("gw-{index:03}"), value, SIGMA, 0.0, at));
        }
        if i >= begins {
            members[0].value = broken.read(at).and_then(|reading| reading.value);
        }

        let fused = super::fuse(&members, &terms, at);
        let peers = fused.value.zip(fused.sigma).map(|(value, sigma)| Peers { value, sigma });
        for (index, member) in members.iter().enumerate() {
            let Some(value) = member.value else { continue };
            let observation = Observation::live("simulated", value, at);
            let diagnosis = watched[index].get_or_insert_with(|| Diagnosis::new(&observation));
            diagnosis.observe(&observation, &limits, peers);

            let Some(verdict) = diagnosis.standing() else { continue };
            if index == 0 && i >= begins && found.is_none() {
                found = Some((((i - begins) * STEP_MS) as f64 / 1000.0, verdict.fault == fault));
            }
            marked_faulty[index] |= index > 0 || i < begins;
        }
    }
    (found, marked_faulty.iter().skip(1).filter(|marked| **marked).count() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_fusion::interval::faults_tolerated;

    /// Up to a third of the sensors may be faulty. With more, fusion must say that the sensors contradict each other.
    #[test]
    fn a_third_of_faulty_sensors_is_tolerated_and_more_are_flagged() {
        let points = curves(10, 200, 1);
        let of = |fault: &str, faulty: u64| points.iter().find(|p| p.fault == fault && p.faulty == faulty).unwrap();
        for (_, name) in KINDS {
            for faulty in 0..=faults_tolerated(10) {
                let point = of(name, faulty);
                assert!(point.coverage >= 0.99, "{point:?}");
                // The fused interval is no wider than the widest healthy sensor's. Widening it to contain the value ± 2
                // sigma may add a quarter.
                assert!(point.sigma_ratio <= 2.0 && point.width_ratio <= 1.25, "{point:?}");
                assert!(name == "sly collusion" || point.within_2_sigma >= 0.93, "{point:?}");
            }
        }
        assert!(of("collusion", 3).mean_within_2_sigma < 0.01);
        assert!(of("collusion", 4).inconsistent > 0.99, "{:?}", of("collusion", 4));
    }
}
