//! `--fault`: which settings it measures, which gateway fails, and the result.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::bench::convergence::setting::{Fault, Setting, Transport, Victim};
use sensorctl_cli::error::CliError;
use sensorctl_sim::crowd::{Aftermath, HUB, ScaleSim};
use sensorctl_values::rng::Rng;

/// The result of `--fault`. Each figure is that of its worst repetition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Recovery {
    /// The longest time until all living gateways held a reading.
    pub longest_wait_us: u64,
    /// The time from the fault until delays were normal again; `None` if they were not when the writing ended.
    pub normal_after_us: Option<u64>,
    /// Number of living gateways that were taken for dead.
    pub taken_for_dead: usize,
    pub each: Vec<Trial>,
}

/// One repetition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Trial {
    /// The number of the gateway that failed. Gateway 7 is named `n7`.
    pub victim: usize,
    pub longest_wait_us: u64,
    pub normal_after_us: Option<u64>,
    pub taken_for_dead: Vec<String>,
    #[serde(skip)]
    pub samples: Vec<Sample>,
}

/// One reading.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub writer: usize,
    /// When it was written, from the fault.
    pub written_us: i64,
    /// Time until all living gateways held it.
    pub delay_us: u64,
}

impl Trial {
    pub(super) fn new(victim: usize, aftermath: Aftermath, samples: Vec<Sample>) -> Self {
        let Aftermath { longest_wait_us, normal_after_us, taken_for_dead } = aftermath;
        let taken_for_dead = taken_for_dead.iter().map(ToString::to_string).collect();
        Self { victim, longest_wait_us, normal_after_us, taken_for_dead, samples }
    }
}

impl Recovery {
    /// `None` without a repetition.
    pub(super) fn of(each: Vec<Trial>) -> Option<Self> {
        Some(Self {
            longest_wait_us: each.iter().map(|trial| trial.longest_wait_us).max()?,
            normal_after_us: each.iter().try_fold(0, |longest, trial| Some(trial.normal_after_us?.max(longest))),
            taken_for_dead: each.iter().map(|trial| trial.taken_for_dead.len()).max()?,
            each,
        })
    }
}

/// Each setting with each fault and victim. An error if one of them is impossible.
pub(super) fn settings(healthy: &[Setting], faults: &[Fault], victims: &[Victim]) -> Result<Vec<Setting>, CliError> {
    let mut all = Vec::new();
    for setting in healthy {
        if setting.transport != Transport::Sim {
            return Err(CliError::usage("--fault needs simulated gateways").hint("leave out --transport"));
        }
        if setting.nodes < 3 {
            let why = "no two gateways would be left to exchange readings";
            return Err(CliError::usage(why).hint("with --fault, use --nodes 3 or more"));
        }

        let has_border = setting.regions > 1 && !setting.filtered;
        if victims.contains(&Victim::Border) && !has_border {
            return Err(CliError::usage("flat clusters, and fleets of filtered sites, have no border gateway")
                .hint("leave out --victim, or use --victim leader"));
        }

        let default = [if has_border { Victim::Border } else { Victim::Leader }];
        for &fault in faults {
            for &victim in if victims.is_empty() { &default } else { victims } {
                all.push(Setting { fault: Some(fault), victim: Some(victim), ..*setting });
            }
        }
    }
    Ok(all)
}

/// The number of the gateway that is to fail.
pub(super) fn find_victim(sim: &ScaleSim, victim: Victim, nodes: usize, seed: u64) -> Result<usize, CliError> {
    let found = match victim {
        Victim::Border => sim.border_gateway(HUB),
        Victim::Leader => sim.leader(HUB),
        Victim::Random => Some(Rng::new(seed).below(nodes)),
    };
    found.ok_or_else(|| CliError::failed(format!("cannot find {} of the first region", victim.words())))
}

/// True if a fleet's hub has no gateway but this one.
pub(super) fn is_whole_hub(setting: &Setting, gateway: usize) -> bool {
    setting.hub && gateway == HUB && setting.nodes <= setting.regions
}

/// The CSV of `--samples`. No cell needs quotes. `run` counts the rows of the table from 1.
pub(super) fn samples_csv<'a>(runs: impl Iterator<Item = (&'a Setting, Option<&'a Recovery>)>) -> String {
    let mut csv = "run,nodes,regions,fault,victim,repetition,writer,written_us,delay_us\n".to_owned();
    for (run, (setting, recovery)) in (1..).zip(runs) {
        let (Some(fault), Some(victim), Some(recovery)) = (setting.fault, setting.victim, recovery) else { continue };
        let of_run = format!("{run},{},{},{},{}", setting.nodes, setting.regions, fault.as_str(), victim.as_str());

        for (repetition, trial) in (1..).zip(&recovery.each) {
            for Sample { writer, written_us, delay_us } in &trial.samples {
                let _ = writeln!(csv, "{of_run},{repetition},{writer},{written_us},{delay_us}");
            }
        }
    }
    csv
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_victim_is_the_border_gateway_wherever_there_is_one() {
        let flat = Setting { transport: Transport::Sim, nodes: 9, regions: 1, ..Setting::default() };
        let regions = Setting { regions: 3, ..flat };
        let filtered = Setting { hub: true, filtered: true, ..regions };

        let all = settings(&[flat, regions, filtered], &[Fault::Hang], &[]).unwrap();
        let victims: Vec<Victim> = all.iter().filter_map(|setting| setting.victim).collect();
        assert_eq!(victims, [Victim::Leader, Victim::Border, Victim::Leader]);

        assert!(settings(&[flat], &[Fault::Hang], &[Victim::Border]).is_err());
        let accepts = |nodes| settings(&[Setting { nodes, ..flat }], &[Fault::Kill], &[]).is_ok();
        assert!(accepts(3) && !accepts(2));
        assert!(settings(&[Setting { transport: Transport::Tcp, ..regions }], &[Fault::Kill], &[]).is_err());
    }

    #[test]
    fn only_the_gateway_of_a_hub_of_one_is_a_whole_hub() {
        let fleet = Setting { hub: true, nodes: 3, regions: 3, ..Setting::default() };
        assert!(is_whole_hub(&fleet, 0) && !is_whole_hub(&fleet, 1));
        assert!(!is_whole_hub(&Setting { nodes: 4, ..fleet }, 0) && !is_whole_hub(&Setting { hub: false, ..fleet }, 0));
    }

    #[test]
    fn one_repetition_that_never_recovers_decides_the_result() {
        let normal_after = |each: [Option<u64>; 2]| {
            let trial = |normal_after_us| {
                Trial::new(0, Aftermath { longest_wait_us: 1, normal_after_us, taken_for_dead: Vec::new() }, Vec::new())
            };
            Recovery::of(each.map(trial).into()).unwrap().normal_after_us
        };
        assert_eq!((normal_after([Some(7), Some(3)]), normal_after([Some(7), None])), (Some(7), None));
    }
}
