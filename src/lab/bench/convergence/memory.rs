//! Refuses a run that cannot fit into the memory, before it takes all of it.

use crate::bench::convergence::phases::Phases;
use crate::bench::convergence::setting::Transport;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output::size;

/// Each gateway knows every other one, so this term decides. 1,000 simulated gateways take 1.0 GB, and 2,000 take 3.5.
const BYTES_PER_PAIR: u64 = 800;
/// A gateway also holds the reading and the tree of each writer.
const BYTES_PER_WRITER: u64 = 400;
/// A gateway also holds the entries that each region's leader publishes, and a line of each global document.
const BYTES_PER_REGION: u64 = 3000;
const BYTES_PER_GATEWAY: u64 = 200_000;
/// The allocator asks for memory in steps of this size.
const BYTES_AT_ONCE: u64 = 32 << 20;
/// In a partition, a gateway gets suspicions of most others.
const BYTES_PER_PAIR_IN_PARTITION: u64 = 2000;
/// The log of when each write arrived at a gateway.
const BYTES_PER_ARRIVAL: u64 = 40;
/// The model has only links.
const BYTES_PER_MODEL_LINK: u64 = 24;

/// Fails if a run needs more than `limit` bytes.
pub(super) fn check(phases: &Phases, limit: u64) -> Result<(), CliError> {
    let needed = estimate(phases);
    if needed <= limit {
        return Ok(());
    }

    let setting = &phases.setting;
    let hint = if setting.regions == 1 && setting.transport != Transport::Model {
        "use fewer --nodes or --writes, or `--transport model`, which simulates push alone in a flat cluster"
    } else {
        "use fewer --nodes or --writes"
    };
    let why = format!("{setting} needs about {} of memory, and this process may use {}", size(needed), size(limit));
    Err(CliError::usage(why).hint(hint))
}

fn estimate(phases: &Phases) -> u64 {
    let Phases { setting, options } = phases;
    let nodes = setting.nodes as u64;
    if setting.transport == Transport::Model {
        return nodes * setting.degree as u64 * BYTES_PER_MODEL_LINK;
    }

    let per_pair = BYTES_PER_PAIR + if options.partition.is_some() { BYTES_PER_PAIR_IN_PARTITION } else { 0 };
    let of_others = nodes * per_pair + setting.regions as u64 * BYTES_PER_REGION;
    let of_writes = phases.writers() as u64 * BYTES_PER_WRITER + phases.writes() * BYTES_PER_ARRIVAL;
    BYTES_AT_ONCE + nodes * (BYTES_PER_GATEWAY + of_others + of_writes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::convergence::phases::RunOptions;
    use crate::bench::convergence::setting::Setting;

    fn check_in_8_gb(transport: Transport, nodes: usize, regions: usize) -> Result<(), CliError> {
        let setting = Setting { transport, nodes, regions, degree: 6, ..Setting::default() };
        check(&Phases { setting, options: RunOptions { writes: 400, ..RunOptions::default() } }, 8_000_000_000)
    }

    #[test]
    fn only_a_run_that_cannot_fit_is_refused() {
        assert!(check_in_8_gb(Transport::Sim, 2000, 10).is_ok());
        assert!(check_in_8_gb(Transport::Model, 5_000_000, 1).is_ok());
        assert!(check_in_8_gb(Transport::Sim, 2000, 2000).is_err(), "regions count");

        let refusal = |regions| format!("{:?}", check_in_8_gb(Transport::Sim, 10_000, regions).unwrap_err());
        assert!(refusal(1).contains("needs about") && refusal(1).contains("--transport model"), "{}", refusal(1));
        assert!(!refusal(10).contains("--transport model"), "the model has no regions");
    }
}
