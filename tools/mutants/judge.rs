//! Runs seeds of scenarios and then walks the model, until something fails. `tools/mutants/run` gives every mutant to it.
//!
//!     judge SECONDS SEEDS SCENARIO.toml[:FIRST_SEED]...
//!
//! SECONDS are of processor time, so a busy machine changes nothing. Prints what has failed and ends with 0, or ends with 1.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::Duration;

use sensorctl_sim::cluster::run;
use sensorctl_sim::model::{Bounds, walk};
use sensorctl_sim::scenario::Scenario;
use sensorctl_sim::swarm::{Cut, Plan};
use sensorctl_sim::trace::Trace;

/// Worlds of the model, the small ones first. Each is walked as far as these states.
const WORLDS: [Bounds; 6] = [
    world(3, 2, 1, 1, 1, 0, 0),
    world(3, 2, 2, 0, 0, 1, 1),
    top(3, 1),
    world(3, 3, 2, 0, 0, 0, 0),
    world(5, 2, 1, 0, 0, 0, 0),
    top(2, 2),
];

/// Three regions of three, of which so many come to have another leader.
const fn top(region_leaders: u8, terms: u64) -> Bounds {
    Bounds { regions: 3, region_leaders, ..world(3, terms, 1, 0, 0, 0, 0) }
}

const fn world(voters: usize, terms: u64, checkpoints: u64, crashes: u8, late: u8, added: u8, removed: u8) -> Bounds {
    Bounds {
        regions: 1,
        voters,
        terms,
        checkpoints,
        crashes,
        late_writes: late,
        additions: added,
        removals: removed,
        region_leaders: 0,
        recovery: false,
        depth: 10_000,
        states: 400_000,
    }
}

fn main() -> ExitCode {
    let mut args = std::env::args().skip(1);
    let seconds = args.next().and_then(|text| text.parse().ok()).expect("seconds");
    let seeds: u64 = args.next().and_then(|text| text.parse().ok()).expect("seeds");
    let scenarios: Vec<(Scenario, u64)> = args.map(|path| load(&path)).collect();
    std::panic::set_hook(Box::new(|_| ()));
    let limit = Duration::from_secs(seconds);
    // The model has only the agreement on checkpoints, which no long scenario is about.
    let has_model = !scenarios.iter().any(|(scenario, _)| scenario.week);
    let killer = if has_model {
        simulate(&scenarios, seeds, limit / 2).or_else(|| walk_model(limit))
    } else {
        simulate(&scenarios, seeds, limit)
    };
    let Some(killer) = killer else { return ExitCode::FAILURE };
    println!("{killer}");
    ExitCode::SUCCESS
}

/// A scenario, and the seed to begin with.
fn load(argument: &str) -> (Scenario, u64) {
    let (path, seed) = argument.split_once(':').unwrap_or((argument, "1"));
    let text = std::fs::read_to_string(path).expect("a scenario");
    let mut scenario: Scenario = toml::from_str(&text).expect("a scenario");
    scenario.name = std::path::Path::new(path).file_stem().expect("a name").to_string_lossy().into_owned();
    (scenario, seed.parse().expect("a seed"))
}

/// The processor time that this process has used.
fn processor_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("the system tells what a process has used");
    let mut after_name = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11);
    let mut ticks = || after_name.next().and_then(|text| text.parse::<u64>().ok()).expect("a count of ticks");
    Duration::from_millis((ticks() + ticks()) * 10)
}

/// Runs seeds of all scenarios in turn, until an oracle fails.
fn simulate(scenarios: &[(Scenario, u64)], seeds: u64, limit: Duration) -> Option<String> {
    let runs = (0..seeds).flat_map(|offset| scenarios.iter().map(move |(scenario, first)| (scenario, first + offset)));
    runs.take_while(|_| processor_time() < limit).find_map(|(scenario, seed)| {
        let violation = run(&Plan::draw(scenario, seed, &Cut::default()), Trace::default()).violation?;
        let oracle = match violation.oracle {
            "assertion" => assertion(&violation.detail),
            oracle => format!("oracle `{oracle}`"),
        };
        Some(format!("{oracle}, in `{}` seed {seed}", scenario.name))
    })
}

/// Walks the worlds of the model, until a property fails.
fn walk_model(limit: Duration) -> Option<String> {
    WORLDS.iter().take_while(|_| processor_time() < limit).find_map(|bounds| {
        match catch_unwind(AssertUnwindSafe(|| walk(bounds, &mut |_| ()).violation)) {
            Ok(violation) => violation.map(|(broken, path)| format!("the model, after {} steps: {broken}", path.len())),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                Some(assertion(text.or_else(|| panic.downcast_ref().copied()).unwrap_or_default()))
            }
        }
    })
}

fn assertion(text: &str) -> String {
    format!("an assertion: {}", text.lines().next().unwrap_or_default().replace('|', "/"))
}
