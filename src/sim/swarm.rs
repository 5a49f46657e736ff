//! Swarm testing: each seed draws which faults of its scenario are on, and how strong they are (Groce et al., ISSTA
//! 2012).
//!
//! With all faults on in every run, some errors would never show, for instance those that need a long time without a
//! crash.

use crate::fault::{Fault, PerFault};
use crate::scenario::Scenario;
use sensorctl_values::rng::Rng;

/// A scenario with the random choices of one seed.
#[derive(Clone, Debug)]
pub struct Plan {
    pub scenario: Scenario,
    pub seed: u64,
    /// Rate or probability of every fault in this run; 0 if the fault is off.
    pub rates: PerFault<f64>,
    /// Every message is encoded and decoded on its way, to check that nothing is lost by that.
    pub codec: bool,
}

/// What to leave out of a failing run, to make it smaller.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cut {
    /// Faults switched off.
    pub without: Vec<Fault>,
    /// Length of the phase with faults; `None` for the length that the scenario says.
    pub duration_s: Option<f64>,
}

/// Probability that a seed switches a fault of its scenario on.
const SHARE_ON: f64 = 0.45;

impl Plan {
    /// Draws the plan of `seed`. What `cut` leaves out does not affect the other random choices.
    pub fn draw(scenario: &Scenario, seed: u64, cut: &Cut) -> Self {
        let mut rng = Rng::new(seed ^ 0x5157_4152_4d00_0000);
        let mut rates = PerFault::default();
        for fault in Fault::ALL {
            let full = scenario.faults.get(fault).copied().unwrap_or(0.0);
            let on = rng.chance(SHARE_ON);
            let strength = strength(&mut rng);
            rates[*fault] = if !scenario.swarm {
                full
            } else if on {
                full * strength
            } else {
                0.0
            };
            if !fault.is_rate() && !matches!(fault, Fault::Skew | Fault::Drift) {
                rates[*fault] = rates[*fault].min(1.0);
            }
        }
        let codec = rng.chance(1.0 / 16.0);
        for fault in &cut.without {
            rates[*fault] = 0.0;
        }
        let mut scenario = scenario.clone();
        if let Some(duration_s) = cut.duration_s {
            scenario.duration_s = duration_s;
        }
        Self { scenario, seed, rates, codec }
    }
}

/// A factor between a third and three. Its logarithm is evenly distributed, so that weak and strong are equally likely.
fn strength(rng: &mut Rng) -> f64 {
    3f64.powf(2.0 * rng.unit() - 1.0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn all_on() -> Scenario {
        Scenario { faults: Fault::ALL.iter().map(|fault| (*fault, 0.1)).collect(), ..Scenario::default() }
    }

    #[test]
    fn seeds_draw_different_faults_and_a_cut_leaves_the_others_alone() {
        let on = |seed| -> BTreeMap<Fault, bool> {
            Plan::draw(&all_on(), seed, &Cut::default()).rates.iter().map(|(f, rate)| (f, rate > 0.0)).collect()
        };
        assert_ne!(on(1), on(2));
        let uncut = Plan::draw(&all_on(), 1, &Cut::default());
        let cut = Plan::draw(&all_on(), 1, &Cut { without: vec![Fault::Crash], duration_s: Some(1.0) });
        assert!(Fault::ALL.iter().all(|f| *f == Fault::Crash || cut.rates[*f] == uncut.rates[*f]));
        assert_eq!((cut.rates[Fault::Crash], cut.scenario.duration_s), (0.0, 1.0));
    }

    #[test]
    fn without_swarm_the_configured_rates_are_used() {
        let plan = Plan::draw(&Scenario { swarm: false, ..all_on() }, 3, &Cut::default());
        assert!(plan.rates.iter().all(|(_, rate)| rate == 0.1));
    }
}
