//! Measures with a recording of sensors whose positions are known: leaves out one sensor at a time, and fuses its
//! neighbours.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use indicatif::ProgressBar;
use serde::Serialize;

use crate::bench::driver::Driver;
use crate::bench::fusion::rooms::Room;
use crate::bench::fusion::site::{BEGINS, Injected, Node, Plan, Site, WINDOW_MS};
use crate::bench::fusion::{Detection, Point, Tally, Window, fuse, member, rooms};
use sensorctl_api::rfc3339;
use sensorctl_cli::error::CliError;
use sensorctl_config::sources::ReplaySource;
use sensorctl_formats::value::ParsedValue;
use sensorctl_formats::{table, value};
use sensorctl_fusion::diagnosis::{Limits, Peers};
use sensorctl_fusion::groups::quantity;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::{Member, Terms};
use sensorctl_fusion::robust;
use sensorctl_gateway::intake::recording::read_rows;
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

/// A sensor that differs from its neighbours by more than this many spreads counts as standing in the sun.
const SUN_SPREADS: f64 = 5.0;
/// A sensor counts as drifting after it has differed from its neighbours for this long.
const DRIFT_AFTER_MS: u64 = 12 * 3_600_000;

/// Results of a recording.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Recorded {
    sensor: String,
    /// Number of nodes in the recording with a known position and readings.
    nodes: usize,
    /// Number of readings.
    readings: usize,
    /// Number of windows of five minutes.
    windows: usize,
    /// Number of neighbours that are fused.
    pub(super) neighbours: usize,
    /// How much the true values at neighbouring places differ, as a standard deviation.
    spread: f64,
    /// Error and coverage by number of faulty neighbours.
    pub(super) points: Vec<Point>,
    /// Errors of fusion and of the baselines in parts of the recorded site.
    pub(super) rooms: Vec<Room>,
    /// Nodes whose values were far from those of their neighbours for half an hour or more.
    in_sun: Vec<InSun>,
    /// Nodes that were reported as faulty, although no fault was simulated.
    condemned: Vec<FaultyNode>,
    /// The excluded parts of the recording, with reasons.
    left_out: Vec<String>,
}

/// A node whose values were far from those of its neighbours for a while.
#[derive(Clone, Debug, Serialize)]
struct InSun {
    node: String,
    /// Largest difference.
    most: f64,
    /// How long the difference lasted.
    minutes: u64,
}

/// A node that was reported as faulty.
#[derive(Clone, Debug, Serialize)]
struct FaultyNode {
    node: String,
    fault: Fault,
    since: String,
}

impl Recorded {
    /// Notes to print below the tables.
    pub(super) fn notes(&self) -> String {
        let sun = self.in_sun.iter().map(|sun| format!("{} ({:+.1} for {} min)", sun.node, sun.most, sun.minutes));
        let faulty = self.condemned.iter().map(|c| format!("{} ({}, {})", c.node, c.fault.as_str(), c.since));
        format!(
            "recording: {} of {} nodes, {} readings, {} windows; {} neighbours fused, places differ by {:.2}\n\
             far from their neighbours for half an hour or more: {}\n\
             reported faulty without an injected fault: {}\n\
             left out: {}",
            self.sensor,
            self.nodes,
            self.readings,
            self.windows,
            self.neighbours,
            self.spread,
            list_or_none(sun.collect()),
            list_or_none(faulty.collect()),
            list_or_none(self.left_out.clone()),
        )
    }
}

fn list_or_none(items: Vec<String>) -> String {
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}

pub(super) fn run(driver: &Driver<'_>, plan: &Plan) -> Result<(Recorded, Vec<Detection>), CliError> {
    let (nodes, left_out) = load(plan)?;
    let windows = nodes[0].windows.len();
    let progress = driver.progress(windows as u64 * 2, "fusing the recording");

    let spread = plan.spread.unwrap_or_else(|| spread(&nodes, plan.neighbours));
    let terms = Rules::default().terms(None);
    let points = points(plan, &nodes, spread, &terms, progress);
    let peers = peers(plan, &nodes, spread, &terms, progress);
    let in_sun = in_sun(&nodes, &peers, spread);

    let limits = Limits {
        sigma: Some(plan.sigma),
        spread,
        min: None,
        max: None,
        drift_after_ms: DRIFT_AFTER_MS,
        silent_after_ms: u64::MAX / 4,
    };
    let first =
        nodes.iter().filter_map(|node| node.readings.first()).map(|(at, _)| *at).min().expect("the list is not empty");
    let site = Site { nodes, peers, limits, first };

    let faulty = site.nodes.iter().enumerate().filter_map(|(i, node)| {
        let (fault, since) = site.watch(i, |_, value| value)?;
        Some(FaultyNode { node: node.name.clone(), fault, since: rfc3339(since).into() })
    });
    let faulty: Vec<FaultyNode> = faulty.collect();
    let rooms = rooms::run(plan, &site);
    let detection = detection(&site, &faulty, plan.seed);

    let recorded = Recorded {
        sensor: plan.sensor.clone(),
        nodes: site.nodes.len(),
        readings: site.nodes.iter().map(|node| node.readings.len()).sum(),
        windows,
        neighbours: plan.neighbours,
        spread,
        points,
        rooms,
        in_sun,
        condemned: faulty,
        left_out,
    };
    Ok((recorded, detection))
}

/// Loads the recording's nodes, and lists what was excluded.
fn load(plan: &Plan) -> Result<(Vec<Node>, Vec<String>), CliError> {
    let locations = positions(&plan.positions)?;
    let Rows { series, other_sensors, refused, first_refusal, without_value } = Rows::read(plan)?;

    let begin = series.values().filter_map(|readings| readings.first()).map(|(at, _)| *at).min();
    let end = series.values().filter_map(|readings| readings.last()).map(|(at, _)| *at).max();
    let (Some(begin), Some(end)) = (begin, end) else {
        let mut why = format!("{} has no readings of {}", plan.data.display(), plan.sensor);
        if !other_sensors.is_empty() {
            why += &format!("; --sensor chooses another: {}", first_names(&other_sensors));
        }
        if let Some(first) = first_refusal {
            why += &format!("; {refused} rows could not be read, the first: {first}");
        }
        return Err(CliError::failed(why));
    };

    let count = (end.millis_after(begin) as u64 / WINDOW_MS + 1) as usize;
    let mut nodes: Vec<Node> = Vec::new();
    let mut nowhere = BTreeSet::new();
    for (name, readings) in series {
        let Some(location) = locations.get(&name) else {
            nowhere.insert(name);
            continue;
        };
        let mut windows = vec![None; count];
        for (at, value) in &readings {
            windows[(at.millis_after(begin) as u64 / WINDOW_MS) as usize] = Some(*value);
        }
        let id = format!("n{:04}", nodes.len());
        let channel = format!("{id}/{}", plan.sensor);
        nodes.push(Node { name, id, channel, position: *location, readings, windows, near: Vec::new() });
    }

    if nodes.len() <= plan.neighbours {
        let mut why = format!("{} of its nodes have a position; more than {} are needed", nodes.len(), plan.neighbours);
        if !nowhere.is_empty() {
            let listed = first_names(&locations.into_keys().collect());
            why += &format!(
                "; there is none for {}, and {} names {listed}",
                first_names(&nowhere),
                plan.positions.display()
            );
        }
        return Err(CliError::failed(format!("{}: {why}", plan.data.display())));
    }
    find_neighbours(&mut nodes);

    let left_out = [
        first_refusal.map(|why| format!("rows that cannot be read: {refused}, the first: {why}")),
        (without_value > 0).then(|| format!("rows without a value: {without_value}")),
        (!nowhere.is_empty()).then(|| format!("nodes without a position: {}", first_names(&nowhere))),
        (!other_sensors.is_empty()).then(|| format!("other sensors: {}", first_names(&other_sensors))),
    ];
    Ok((nodes, left_out.into_iter().flatten().collect()))
}

/// The rows of a recording.
#[derive(Default)]
struct Rows {
    /// The readings of the chosen sensor by node, in the order of time.
    series: BTreeMap<String, Vec<(Wall, f64)>>,
    other_sensors: BTreeSet<String>,
    /// Number of rows that could not be read, and why the first of them could not.
    refused: usize,
    first_refusal: Option<String>,
    without_value: usize,
}

impl Rows {
    fn read(plan: &Plan) -> Result<Self, CliError> {
        let mut rows = Self::default();
        let read = read_rows(&plan.data, &ReplaySource::default(), |row| {
            match row {
                Ok(row) if row.sensor != plan.sensor && quantity(&row.channel) != plan.sensor => {
                    rows.other_sensors.insert(row.sensor);
                }
                Ok(row) => match u64::try_from(row.recorded_ms).ok().zip(row.reading.value) {
                    Some((at, value)) => rows.series.entry(row.node).or_default().push((Wall::from_millis(at), value)),
                    None => rows.without_value += 1,
                },
                Err(error) => {
                    rows.refused += 1;
                    rows.first_refusal.get_or_insert_with(|| error.to_string());
                }
            }
            true
        });
        read.map_err(|why| CliError::failed(format!("{}: {why}", plan.data.display())))?;

        for readings in rows.series.values_mut() {
            readings.sort_by_key(|(at, _)| *at);
        }
        Ok(rows)
    }
}

/// Lists for each node all the others, nearest first.
fn find_neighbours(nodes: &mut [Node]) {
    let at: Vec<(f64, f64)> = nodes.iter().map(|node| node.position).collect();
    for (i, node) in nodes.iter_mut().enumerate() {
        let distance = |j: &usize| (at[*j].0 - at[i].0).powi(2) + (at[*j].1 - at[i].1).powi(2);
        node.near = (0..at.len()).filter(|j| *j != i).collect();
        node.near.sort_by(|a, b| distance(a).total_cmp(&distance(b)).then(a.cmp(b)));
    }
}

/// Lists the first few names.
fn first_names(names: &BTreeSet<String>) -> String {
    const LISTED_MAX: usize = 5;
    let listed: Vec<&str> = names.iter().take(LISTED_MAX).map(String::as_str).collect();
    let more = if names.len() > LISTED_MAX { ", ..." } else { "" };
    format!("{}{more}", listed.join(", "))
}

/// Node positions, in metres.
fn positions(path: &Path) -> Result<BTreeMap<String, (f64, f64)>, CliError> {
    let mut locations = BTreeMap::new();
    let mut wrong = None;
    let read = table::read(path, ["node", "x_m", "y_m"], |line, row| {
        if row.is_empty() {
            return true;
        }

        let metres = |column: usize| {
            let parsed = row.number(column)?;
            match value::read(&parsed).map_err(|why| format!("{parsed:?}: {why}"))? {
                ParsedValue::Value(metres, None) => Ok(metres),
                ParsedValue::Value(_, Some(_)) | ParsedValue::Nothing(_) => {
                    Err(format!("{parsed:?}: x_m and y_m must be metres, as plain numbers"))
                }
            }
        };
        match metres(1).and_then(|x| Ok((x, metres(2)?))) {
            Ok(location) => drop(locations.insert(row.cells()[0].clone().into_owned(), location)),
            Err(why) => wrong = Some(format!("line {line}: {why}")),
        }
        wrong.is_none()
    });

    match read.err().or(wrong) {
        Some(why) => Err(CliError::failed(format!("{}: {why}", path.display()))),
        None => Ok(locations),
    }
}

/// The neighbours of a node with a value in this window, nearest first.
fn members(nodes: &[Node], target: usize, window: usize, plan: &Plan, spread: f64, at: Wall) -> Vec<Member> {
    let reporting = nodes[target].near.iter().filter_map(|j| Some((&nodes[*j].id, nodes[*j].windows[window]?)));
    reporting.take(plan.neighbours).map(|(id, value)| member(id, value, plan.sigma, spread, at)).collect()
}

/// How far the value of a node lies from the median of its neighbours, as a standard deviation. Computed from the median
/// distance: one broken node of fifty would raise a plain standard deviation by half.
fn spread(nodes: &[Node], neighbours: usize) -> f64 {
    let mut differences = Vec::new();
    for node in nodes {
        for (window, value) in node.windows.iter().enumerate().step_by(6) {
            let near = node.near.iter().filter_map(|j| nodes[*j].windows[window]).take(neighbours);
            let mut near: Vec<(f64, u64)> = near.map(|value| (value, 1)).collect();
            if let (Some(value), Some(median)) = (value, robust::median(&mut near)) {
                differences.push((value - median, 1));
            }
        }
    }
    robust::mad(&differences, 0.0).unwrap_or(0.0).max(1e-9)
}

/// Fuses the neighbours of each node that is left out, while the values of more and more neighbours are moved by ten
/// spreads. Compares the result with the median of the real values of the neighbours, and with the node that was left
/// out.
fn points(plan: &Plan, nodes: &[Node], spread: f64, terms: &Terms, progress: &ProgressBar) -> Vec<Point> {
    let most = plan.neighbours / 2 + 1;
    let mut clean: Vec<Tally> = (0..=most).map(|_| Tally::default()).collect();
    let mut held_out: Vec<Tally> = (0..=most).map(|_| Tally::default()).collect();
    let truth_sigma = (spread * spread + plan.sigma * plan.sigma).sqrt();
    let mut rng = Rng::new(plan.seed);

    for window in 0..nodes[0].windows.len() {
        progress.inc(1);
        if !window.is_multiple_of(plan.every) {
            continue;
        }

        let at = Wall::from_millis(1_000_000_000_000 + window as u64 * WINDOW_MS);
        for (i, node) in nodes.iter().enumerate() {
            let Some(own) = node.windows[window] else { continue };
            let mut all = members(nodes, i, window, plan, spread, at);
            if all.len() < plan.neighbours {
                continue;
            }

            // Shuffle, so that faults are independent of distance.
            rng.shuffle(&mut all);
            let mut values: Vec<(f64, u64)> = all.iter().filter_map(|member| Some((member.value?, 1))).collect();
            let median = robust::median(&mut values).expect("there are neighbours");

            for faulty in 0..=most {
                let mut lying = all.clone();
                for member in &mut lying[..faulty] {
                    member.value = member.value.map(|value| value + 10.0 * spread);
                }
                let window = Window { truth: median, truth_sigma: 0.0, all: &lying, healthy: &all[faulty..], at };
                clean[faulty].add(&window, terms);
                held_out[faulty].add(&Window { truth: own, truth_sigma, ..window }, terms);
            }
        }
    }

    let listed = [("collusion, against clean neighbours", clean), ("collusion, against the held-out sensor", held_out)];
    let points = listed.into_iter().flat_map(|(name, tallies)| {
        tallies.into_iter().enumerate().map(move |(faulty, tally)| tally.point(name, faulty as u64))
    });
    points.collect()
}

/// For every node and window, the fused values of the neighbours.
fn peers(plan: &Plan, nodes: &[Node], spread: f64, terms: &Terms, progress: &ProgressBar) -> Vec<Vec<Option<Peers>>> {
    let mut all: Vec<Vec<Option<Peers>>> = vec![Vec::new(); nodes.len()];
    for window in 0..nodes[0].windows.len() {
        progress.inc(1);
        let at = Wall::from_millis(1_000_000_000_000);
        for (i, peers) in all.iter_mut().enumerate() {
            let fused = fuse(&members(nodes, i, window, plan, spread, at), terms, at);
            let known = if fused.used >= 3 { fused.value.zip(fused.sigma) } else { None };
            peers.push(known.map(|(value, sigma)| Peers { value, sigma }));
        }
    }
    all
}

fn in_sun(nodes: &[Node], peers: &[Vec<Option<Peers>>], spread: f64) -> Vec<InSun> {
    let mut found = Vec::new();
    for (node, peers) in nodes.iter().zip(peers) {
        let pairs = node.windows.iter().zip(peers);
        let away: Vec<f64> = pairs.filter_map(|(value, peers)| Some((*value)? - peers.as_ref()?.value)).collect();
        let minutes = away.iter().filter(|away| away.abs() > SUN_SPREADS * spread).count() as u64 * WINDOW_MS / 60_000;
        if minutes >= 30 {
            let most = away.iter().copied().max_by(|a, b| a.abs().total_cmp(&b.abs())).unwrap_or(0.0);
            found.push(InSun { node: node.name.clone(), most, minutes });
        }
    }
    found
}

/// Simulates faults in one node at a time, from a quarter of the recording on.
fn detection(site: &Site, faulty: &[FaultyNode], seed: u64) -> Vec<Detection> {
    let nodes = &site.nodes;
    let faults = [
        ("stuck (recorded)", Injected::Stuck, Fault::Stuck),
        ("drift of 1 an hour (recorded)", Injected::Drift(1.0), Fault::Drift),
        ("spikes (recorded)", Injected::Spikes(15.0), Fault::Spike),
        ("noise (recorded)", Injected::Noise(6.0), Fault::Noise),
    ];
    let span = nodes[0].windows.len() as f64 * WINDOW_MS as f64;
    let begins = Wall::from_millis(site.first.as_millis() + (span * BEGINS) as u64);

    let mut found = Vec::new();
    for (name, injected, kind) in faults {
        let mut outcomes = Vec::new();
        for i in (0..nodes.len()).filter(|i| !faulty.iter().any(|faulty| faulty.node == nodes[*i].name)) {
            let mut rng = Rng::new(seed.wrapping_add(i as u64));
            let mut at_first = None;
            let reported = site.watch(i, |at, value| {
                if at < begins {
                    return value;
                }
                let hours = at.millis_after(begins) as f64 / 3_600_000.0;
                injected.apply(value, hours, *at_first.get_or_insert(value), &mut rng)
            });
            outcomes.push(reported.map(|(fault, at)| (at.millis_after(begins) as f64 / 1000.0, fault == kind)));
        }
        found.push(Detection::of(name.to_owned(), &outcomes, nodes.len() as u64, faulty.len() as u64));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_rows_and_nodes_are_reported() {
        let data = tempfile::NamedTempFile::new().unwrap();
        let positions = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(positions.path(), "node,x_m,y_m\na,0,0\nb,1,0\n").unwrap();
        let rows = "timestamp,node,sensor,value\n1,a,temp,1\n1,b,temp,2\n1,c,temp,3\n2,a,temp,warm\n2,b,temp,NaN\n\
                    2,a,TEMP,4\n";
        std::fs::write(data.path(), rows).unwrap();
        let plan = Plan {
            data: data.path().to_owned(),
            positions: positions.path().to_owned(),
            sensor: "temp".to_owned(),
            sigma: 0.1,
            spread: None,
            neighbours: 1,
            every: 1,
            seed: 1,
        };

        let (nodes, left_out) = load(&plan).unwrap();

        assert_eq!(
            nodes.iter().map(|node| (&*node.name, node.readings.len())).collect::<Vec<_>>(),
            [("a", 1), ("b", 1)]
        );
        assert_eq!(
            left_out,
            [
                "rows that cannot be read: 1, the first: line 5: value \"warm\": it is not a number",
                "rows without a value: 1",
                "nodes without a position: c",
                "other sensors: TEMP",
            ]
        );
    }

    #[test]
    fn positions_are_read_from_common_csv_variants() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            positions(file.path())
        };
        let plain = read("node,x_m,y_m\nB\u{fc}ro 1,1.5,0\n").unwrap();
        assert_eq!(plain, BTreeMap::from([("B\u{fc}ro 1".to_owned(), (1.5, 0.0))]));
        assert_eq!(read("\u{feff}Node;floor;X_m;Y_m\r\nB\u{fc}ro 1;2;1,5;0\r\n").unwrap(), plain);
        assert!(read("mote-1,1,0\n").unwrap_err().message.contains("no row names the columns node,x_m,y_m"));
        assert!(read("node,x_m,y_m\na,1,0\nb,left,0\n").unwrap_err().message.contains("line 3: \"left\": "));
    }
}
