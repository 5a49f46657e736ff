//! Measures one setting in virtual time, with full gateways or with the model of push.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::ProgressBar;

use crate::bench::convergence::cities::Cities;
use crate::bench::convergence::fault::{Recovery, Sample, Trial, find_victim, is_whole_hub};
use crate::bench::convergence::pairs::{self, Pair, PairTimes};
use crate::bench::convergence::phases::{Phase, Phases, RunOptions, warm_up_rate};
use crate::bench::convergence::result::{BetweenPlaces, Healed, Healing, Repetition, Run};
use crate::bench::convergence::setting::{Fault, Setting};
use crate::bench::convergence::times::Times;
use crate::bench::pool::nodes::update_of;
use crate::bench::pool::orders::ArrivalLog;
use crate::bench::pool::plan::{Schedule, Traffic};
use crate::bench::world::START_INTERVAL_US;
use crate::host::resident_kib;
use crate::stats::{record, whole_us};
use sensorctl_cli::error::CliError;
use sensorctl_core::interface::params::GossipParams;
use sensorctl_sim::crowd::{DISK_US, Failure, HUB, Links, Places, Plan, ScaleSim, Sites};
use sensorctl_sim::flood;
use sensorctl_sim::flood::Flood;
use sensorctl_values::rng::Rng;

/// Virtual time within which all gateways must have joined and converged.
const CONVERGE_TIMEOUT_US: u64 = 300_000_000;
/// Virtual time until the gateways have chosen their neighbours.
const SETTLE_US: u64 = 30_000_000;
/// The same for a sampled fleet whose regions are full meshes, and only need their voters and border links.
const SETTLE_MESHES_US: u64 = 15_000_000;
/// Virtual time between two checks whether all gateways have joined, or hold an update.
const CHECK_INTERVAL_US: u64 = 250_000;
/// The resolution of the time until all gateways are equal.
const STEP_US: u64 = 10_000;
/// After this virtual time, the progress bar shows half of a healing as done.
const USUAL_HEALING_US: u64 = 500_000;
/// Maximum origins whose updates the model spreads.
const ORIGINS: usize = 32;

fn links(setting: &Setting) -> Links {
    Links {
        near_us: whole_us(setting.link_ms),
        far_us: whole_us(setting.far_ms),
        jitter: setting.jitter,
        loss: setting.loss,
    }
}

/// Simulates full gateways. Blocks until that is computed.
pub(super) fn crowd(
    setting: Setting,
    options: RunOptions,
    cities: Option<&Cities>,
    progress: &ProgressBar,
) -> Result<Run, CliError> {
    let phases = Phases { setting, options };
    let (clusters, repetitions_each) = phases.clusters();

    let mut frame_bytes = 0;
    let mut repetitions = Vec::new();
    let mut healings = Vec::new();
    let mut trials = Vec::new();
    let mut worst_pairs = Vec::new();
    for i in 0..clusters {
        let mut cluster = Cluster::start(phases, options.seed.wrapping_add(i as u64), cities, progress)?;
        frame_bytes = cluster.warm_up();
        cluster.choose_victim()?;
        for _ in 0..repetitions_each {
            let name = format!("{} of {}", repetitions.len() + 1, options.repetitions);
            let (repetition, trial) = cluster.measure(&name)?;
            repetitions.push(repetition);
            trials.extend(trial);
        }
        worst_pairs.extend(cluster.worst_pair(cities));
        if let Some(duration) = options.partition {
            healings.push(cluster.split_and_heal(duration)?);
        }
    }

    Ok(Run {
        between_places: BetweenPlaces::of(&setting, &repetitions, pairs::worst_of(worst_pairs, setting.jitter)),
        sampled_writers: phases.is_sampled().then(|| phases.writers()),
        members_known: phases.are_members_known(),
        overlays: Some(clusters),
        healing: options.partition.map(|duration| Healing::of(duration, healings)),
        recovery: Recovery::of(trials),
        ..Run::of(setting, frame_bytes, phases.writes(), &repetitions)
    })
}

/// A simulated cluster that is being measured.
struct Cluster<'a> {
    sim: ScaleSim,
    plan: Plan,
    places: Places,
    pair_times: PairTimes,
    phases: Phases,
    progress: &'a ProgressBar,
    /// Number of updates so far.
    written: u64,
    fault: Option<PlannedFault>,
}

/// The gateway that is to fail. Nothing waits for it, and it writes nothing, since its last readings may go down with it.
#[derive(Clone, Copy)]
struct PlannedFault {
    victim: usize,
    failure: Failure,
    /// The gateway that writes in its place.
    substitute: usize,
}

impl<'a> Cluster<'a> {
    /// Starts the gateways, and waits until they have joined and chosen their neighbours.
    fn start(phases: Phases, seed: u64, cities: Option<&Cities>, progress: &'a ProgressBar) -> Result<Self, CliError> {
        let setting = phases.setting;
        let mut gossip = GossipParams { overlay_degree: setting.degree, ..GossipParams::default() };
        setting.spreading.apply(&mut gossip);
        let plan = Plan {
            nodes: setting.nodes,
            regions: setting.regions,
            voters: setting.voters(),
            gossip,
            links: links(&setting),
            disk_us: DISK_US,
            seed,
        };
        let mut places = Places::new(setting.place_count(), &plan);
        if setting.hub {
            places = places.behind_nat();
        }
        if let Some(cities) = cities {
            places = places.in_cities(cities.delays_us.clone());
        }

        let starting = phases.begin_waiting(progress, "starting");
        let mut sim = if phases.are_members_known() {
            let on_prepared = |prepared| starting.reach(prepared as f64 / setting.nodes as f64);
            ScaleSim::with_known_members(plan.clone(), START_INTERVAL_US, places.clone(), on_prepared)
        } else if setting.has_joined_regions() {
            let sites = Sites { direct_links: setting.joined.then_some(true), are_filtered: setting.filtered };
            ScaleSim::around_hub(plan.clone(), START_INTERVAL_US, places.clone(), sites)
                .ok_or_else(|| CliError::unreachable("a region did not join the hub in five virtual minutes"))?
        } else {
            ScaleSim::at_places(plan.clone(), START_INTERVAL_US, places.clone())
        };

        // A hub has added all its sites by now.
        let is_one_cluster = |sim: &ScaleSim| setting.has_joined_regions() || sim.is_whole();
        let timeout = sim.now() + CONVERGE_TIMEOUT_US;
        while !(is_one_cluster(&sim) && sim.has_all_leaders()) {
            // Links within a region may be too slow for any election. Readings spread all the same.
            if sim.now() > timeout && is_one_cluster(&sim) {
                break;
            }
            if sim.now() > timeout {
                return Err(CliError::unreachable("the nodes did not become one cluster in five virtual minutes"));
            }
            // In short steps, since most of the work falls into the first virtual second.
            for _ in 0..CHECK_INTERVAL_US / STEP_US {
                sim.run_until(sim.now() + STEP_US);
                starting.reach(sim.share_known());
            }
        }
        starting.reach(1.0);

        let settling = phases.begin_waiting(progress, "settling");
        let has_meshes =
            phases.is_sampled() && setting.has_joined_regions() && setting.nodes <= setting.regions * setting.degree;
        let end = sim.now() + if has_meshes { SETTLE_MESHES_US } else { SETTLE_US };
        run_until(&mut sim, end, &settling);
        let pair_times = PairTimes::new(setting.place_count());
        Ok(Self { sim, plan, places, pair_times, phases, progress, written: 0, fault: None })
    }

    /// Lets each writer build its tree. Returns the size of a frame with one update.
    fn warm_up(&mut self) -> usize {
        let count = self.phases.warm_up();
        let interval_ns = (1e9 / warm_up_rate(&self.phases.setting)) as u64;
        let schedule = Schedule { in_turn: true, interval_ns, ..self.schedule(count) };
        self.write(schedule, &self.phases.begin(self.progress, "warming up", count));
        self.await_delivery(&self.updates(schedule));

        let (frames, bytes) = self.sim.take_traffic().get("SENSOR_UPDATE").copied().unwrap_or_default();
        (bytes / frames.max(1)) as usize
    }

    /// With `--fault`, chooses the gateway that the next repetition lets fail.
    fn choose_victim(&mut self) -> Result<(), CliError> {
        let setting = self.phases.setting;
        let Some((fault, victim)) = setting.fault.zip(setting.victim) else { return Ok(()) };
        let victim = find_victim(&self.sim, victim, setting.nodes, self.plan.seed)?;
        let failure = match fault {
            Fault::Kill => Failure::Kill,
            Fault::Hang => Failure::Hang,
        };

        let writers = (0..setting.possible_writers()).step_by(self.phases.writer_step());
        let substitute = writers.map(|writer| setting.gateway_of_writer(writer)).find(|gateway| *gateway != victim);
        self.fault = substitute.map(|substitute| PlannedFault { victim, failure, substitute });
        if self.fault.is_none() || !(0..setting.nodes).any(|node| self.is_awaited(node)) {
            let what =
                if is_whole_hub(&setting, victim) { "whole hub" } else { "only gateway that writes or receives" };
            return Err(CliError::failed(format!("the victim is the {what}; use more --nodes")));
        }
        Ok(())
    }

    /// Measures one repetition, and its fault if it has one.
    fn measure(&mut self, name: &str) -> Result<(Repetition, Option<Trial>), CliError> {
        self.reset_counters();
        let mut schedule = self.schedule(self.phases.options.writes);
        let begun_us = schedule.begin_us;
        let mut updates = self.updates(schedule);
        self.write(schedule, &self.phases.begin(self.progress, name, schedule.count));

        let failed_us = self.sim.now();
        if let Some(fault) = self.fault {
            self.sim.fail(fault.victim, fault.failure);
            schedule = self.schedule(self.phases.writes_after_fault());
            updates.extend(self.updates(schedule));
            self.write(schedule, &self.phases.begin(self.progress, "after the fault", schedule.count));
        }

        let mut received = self.take_traffic();
        let bytes_while_writing = received.bytes();
        self.await_delivery(&updates);
        received.add(&self.take_traffic());

        let (times, to_all_us) = self.take_times(&updates).map_err(|error| self.explain_loss(error))?;
        let repetition = Repetition {
            times,
            received,
            bytes_while_writing,
            writing_us: schedule.begin_us + schedule.duration_us() - begun_us,
            rss_kib: resident_kib(),
            direct_us: updates.iter().filter_map(|(_, writer, _)| self.direct_us(*writer)).collect(),
            crossings: self.sim.take_crossings(),
            ..Repetition::default()
        };
        Ok((repetition, self.trial(&updates, &to_all_us, failed_us)))
    }

    /// The times of these updates, and for each its time to all in µs. An error if one has not arrived.
    fn take_times(&mut self, updates: &[(u64, usize, u64)]) -> Result<(Times, Vec<u64>), CliError> {
        let arrivals = self.sim.take_held().into_iter().enumerate().filter(|(node, _)| self.is_awaited(*node));
        let logs: Vec<ArrivalLog> =
            arrivals.map(|(node_index, arrivals)| ArrivalLog { node_index, arrivals }).collect();

        let mut to_all_us = Vec::new();
        let on_update = |writer, delays_us: &[(usize, u64)]| {
            self.pair_times.record(writer, delays_us);
            to_all_us.push(delays_us.iter().map(|(_, delay)| *delay).max().unwrap_or(0));
        };
        let region_of = |index| self.plan.region_of(index);
        let times = Times::of_each(updates.iter().copied(), self.plan.nodes, &logs, region_of, on_update)?;
        Ok((times, to_all_us))
    }

    /// Adds the cause to the error of a missing reading, if that is the loss of the whole hub.
    fn explain_loss(&self, error: CliError) -> CliError {
        match self.fault {
            Some(fault) if is_whole_hub(&self.phases.setting, fault.victim) => {
                let message = format!("the victim is the whole hub, so {}; use more --nodes", error.message);
                CliError { message, ..error }
            }
            Some(_) | None => error,
        }
    }

    /// What the fault has cost these updates; `None` without a fault.
    fn trial(&self, updates: &[(u64, usize, u64)], to_all_us: &[u64], failed_us: u64) -> Option<Trial> {
        let victim = self.fault?.victim;
        let mut delays = Vec::new();
        let mut samples = Vec::new();
        for (&(_, writer, due_us), &delay_us) in updates.iter().zip(to_all_us) {
            delays.push((due_us, delay_us));
            samples.push(Sample { writer, written_us: due_us as i64 - failed_us as i64, delay_us });
        }
        Some(Trial::new(victim, self.sim.aftermath(&delays), samples))
    }

    /// True if a reading has to reach this gateway.
    fn is_awaited(&self, node: usize) -> bool {
        let is_victim = self.fault.is_some_and(|fault| fault.victim == node);
        !is_victim && (!self.phases.setting.filtered || self.plan.region_of(node) == HUB)
    }

    /// The network delay from a writer to the farthest gateway that is awaited.
    fn direct_us(&self, writer: usize) -> Option<u64> {
        if self.phases.setting.filtered { self.places.direct_us(writer, HUB) } else { self.places.farthest_us(writer) }
    }

    /// The worst pair of places in all repetitions so far.
    fn worst_pair(&self, cities: Option<&Cities>) -> Option<Pair> {
        let setting = self.phases.setting;
        let name = |place: usize| match cities {
            Some(cities) if setting.place_count() <= cities.count() => cities.name_of(place).to_owned(),
            Some(cities) => format!("{} {}", cities.name_of(place), place / cities.count() + 1),
            None => format!("place {}", place + 1),
        };
        self.pair_times.worst(setting.jitter, |from, to| self.places.direct_us(from, to), name)
    }

    fn take_traffic(&mut self) -> Traffic {
        Traffic(self.sim.take_traffic().into_iter().map(|(kind, sums)| (kind.to_owned(), sums)).collect())
    }

    /// Cuts every other place off while all writers write once, and then waits until all gateways are equal.
    fn split_and_heal(&mut self, duration: Duration) -> Result<Healed, CliError> {
        let place_count = self.phases.setting.place_count();
        self.sim.split(|node| (node % place_count).is_multiple_of(2));

        let writers = self.phases.writers() as u64;
        let interval_ns = duration.as_nanos() as u64 / writers;
        let schedule = Schedule { in_turn: true, interval_ns, ..self.schedule(writers) };
        self.write(schedule, &self.phases.begin_waiting(self.progress, "split"));

        let healing = self.phases.begin_waiting(self.progress, "healing");
        let healed_at = self.sim.now();
        self.reset_counters();
        self.sim.heal();
        while !self.sim.are_equal() {
            let waited_us = self.sim.now() - healed_at;
            if waited_us > CONVERGE_TIMEOUT_US {
                return Err(CliError::unreachable("the gateways still differ five virtual minutes after the healing"));
            }
            // The duration is not known, so the bar only approaches the end.
            healing.reach(waited_us as f64 / (waited_us + USUAL_HEALING_US) as f64);
            self.sim.run_until(self.sim.now() + STEP_US);
        }
        healing.reach(1.0);

        Ok(Healed {
            equal_us: self.sim.now() - healed_at,
            bytes: self.sim.take_traffic().values().map(|(_, bytes)| bytes).sum(),
            far_bytes: self.sim.take_crossings().bytes,
        })
    }

    fn reset_counters(&mut self) {
        self.sim.take_held();
        self.sim.take_traffic();
        self.sim.take_crossings();
    }

    /// The schedule of the next `count` updates.
    fn schedule(&mut self, count: u64) -> Schedule {
        let updates = self.written..self.written + count;
        self.written = updates.end;
        let schedule = self.phases.setting.schedule(self.sim.now() + 1000, updates, self.plan.seed);
        Schedule { nodes: self.phases.setting.possible_writers(), writer_step: self.phases.writer_step(), ..schedule }
    }

    /// For each update: its number, the gateway that writes it, and when it is due in µs.
    fn updates(&self, schedule: Schedule) -> Vec<(u64, usize, u64)> {
        let gateway_of = |writer| match (self.phases.setting.gateway_of_writer(writer), self.fault) {
            (gateway, Some(fault)) if gateway == fault.victim => fault.substitute,
            (gateway, _) => gateway,
        };
        schedule.updates().map(|(update, writer, due)| (update, gateway_of(writer), due)).collect()
    }

    /// Writes all updates of a schedule.
    fn write(&mut self, schedule: Schedule, phase: &Phase<'_>) {
        for (update, writer, due) in self.updates(schedule) {
            self.sim.write_at(due, writer, update_of(update, schedule.payload, ScaleSim::wall_at(due)));
        }
        run_until(&mut self.sim, schedule.begin_us + schedule.duration_us(), phase);
    }

    /// Lets virtual time pass until the last update of each writer has arrived, or until the timeout.
    fn await_delivery(&mut self, updates: &[(u64, usize, u64)]) {
        let timeout = self.sim.now() + self.phases.setting.spreading.arrival_timeout().as_micros() as u64;
        // Allow time for repair, in case push missed anything.
        self.sim.run_until(self.sim.now() + 1_000_000);

        // Writers have different trees, so an earlier update may arrive after the very last one.
        let last_updates: BTreeMap<usize, u64> = updates.iter().map(|&(update, writer, _)| (writer, update)).collect();
        let awaited: Vec<usize> = (0..self.plan.nodes).filter(|node| self.is_awaited(*node)).collect();
        for update in last_updates.into_values() {
            while !awaited.iter().all(|node| self.sim.holds(*node, update)) && self.sim.now() < timeout {
                self.sim.run_until(self.sim.now() + CHECK_INTERVAL_US);
            }
        }
    }
}

/// Lets virtual time pass until `end_us`, which is the end of the phase.
fn run_until(sim: &mut ScaleSim, end_us: u64, phase: &Phase<'_>) {
    const PARTS: u64 = 200;

    let begun = sim.now();
    for part in 1..=PARTS {
        sim.run_until(begun + (end_us - begun) * part / PARTS);
        phase.reach(part as f64 / PARTS as f64);
    }
}

/// Runs the model of push.
pub(super) fn model(setting: Setting, options: RunOptions, progress: &ProgressBar) -> Result<Run, CliError> {
    progress.set_message(format!("{setting}: generating the overlay"));
    let plan = flood::Plan { nodes: setting.nodes, degree: setting.degree, links: links(&setting), seed: options.seed };
    let mut flood = Flood::new(plan);
    let mut rng = Rng::new(options.seed);

    let origins = ORIGINS.min(setting.nodes).min(options.writes as usize);
    let writes_each = (options.writes as usize / origins).max(1);
    let writes = origins * writes_each;

    let mut repetitions = Vec::new();
    for i in 0..options.repetitions {
        let name = format!("{} of {}", i + 1, options.repetitions);
        let phase = Phases { setting, options }.begin(progress, &name, options.writes);
        let mut times = Times::default();
        let mut messages = 0;

        for _ in 0..origins {
            let mut tree = flood.tree(rng.below(setting.nodes));
            // The first update floods and builds the tree.
            flood.spread(&mut tree);

            for _ in 0..writes_each {
                let spread = flood.spread(&mut tree);
                if spread.reached < setting.nodes {
                    let cut_off = setting.nodes - spread.reached;
                    let why = format!("{cut_off} of {} nodes are cut off from the rest", setting.nodes);
                    return Err(CliError::failed(why));
                }

                messages += spread.messages;
                let [to_50, to_90, to_99, to_all] = spread.to;
                record(&mut times.to_50, to_50);
                record(&mut times.to_90, to_90);
                record(&mut times.to_99, to_99);
                record(&mut times.to_all, to_all);
                record(&mut times.accepted_to_all, to_all);
                phase.reach(times.to_all.len() as f64 / writes as f64);
            }
        }

        let mut repetition = Repetition { times, rss_kib: resident_kib(), ..Repetition::default() };
        repetition.received.0.insert("SENSOR_UPDATE".to_owned(), (messages, 0));
        repetitions.push(repetition);
    }
    Ok(Run::of(setting, 0, writes as u64, &repetitions))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::convergence::setting::{Transport, Victim};
    use crate::bench::pool::spreading::Spreading;

    fn setting(nodes: usize, regions: usize) -> Setting {
        let links = Setting { link_ms: 1.0, far_ms: 30.0, jitter: 0.1, ..Setting::default() };
        Setting { transport: Transport::Sim, nodes, regions, degree: 6, rate: 100.0, ..links }
    }

    fn options() -> RunOptions {
        RunOptions { writes: 20, repetitions: 1, seed: 1, ..RunOptions::default() }
    }

    fn run(setting: Setting, options: RunOptions) -> Run {
        let progress = ProgressBar::hidden();
        let run = crowd(setting, options, None, &progress).unwrap();
        assert_eq!(progress.position(), Phases { setting, options }.steps(), "the phases fill the bar");
        run
    }

    fn with_fault(setting: Setting, fault: Fault, victim: Victim) -> Setting {
        Setting { fault: Some(fault), victim: Some(victim), rate: 10.0, ..setting }
    }

    #[test]
    #[ignore = "long"]
    fn readings_wait_for_a_border_gateway_that_hangs_and_hardly_for_one_that_is_killed() {
        let fleet = Setting { hub: true, ..setting(6, 2) };
        let [killed, hung] =
            [Fault::Kill, Fault::Hang].map(|fault| run(with_fault(fleet, fault, Victim::Border), options()));
        assert_eq!(hung.writes, 20 + 200);
        let [killed, hung] = [killed, hung].map(|run| run.recovery.unwrap());

        assert!(killed.longest_wait_us < 1_000_000 && hung.longest_wait_us > 1_000_000, "{killed:?}");
        assert!(hung.normal_after_us.unwrap() > 1_000_000 && hung.taken_for_dead == 0);

        let Trial { victim, samples, .. } = &hung.each[0];
        assert_eq!(samples.iter().filter(|sample| sample.written_us < 0).count(), 20);
        assert!(victim.is_multiple_of(2) && samples.iter().all(|sample| sample.writer != *victim));
    }

    #[test]
    fn a_reading_that_never_arrives_fails_the_run() {
        // Sites behind NAT have no link to each other.
        let setting = with_fault(Setting { hub: true, ..setting(3, 3) }, Fault::Kill, Victim::Border);
        let error = crowd(setting, options(), None, &ProgressBar::hidden()).unwrap_err();
        assert!(error.message.contains("did not receive reading"), "{error:?}");
        assert!(error.message.starts_with("the victim is the whole hub"), "{error:?}");
    }

    #[test]
    fn a_payload_is_carried() {
        let frame = |payload| run(Setting { payload, ..setting(3, 1) }, options()).frame_bytes;
        let (bare, padded) = (frame(0), frame(200));
        assert!(padded > bare + 100, "{bare} bytes without and {padded} with a payload of 200");
    }

    #[test]
    #[ignore = "long"]
    fn without_push_the_time_follows_the_repair_interval() {
        let with = |no_push, interval_ms| {
            let spreading = Spreading { no_push, repair_interval_ms: Some(interval_ms) };
            run(Setting { spreading, rate: 2.0, ..setting(12, 1) }, options())
        };

        for interval_ms in [200, 3000] {
            let repaired = with(true, interval_ms);
            let rounds = repaired.rounds.unwrap();
            assert!(0.5 < rounds.p50 && rounds.p99 < rounds.bound, "{interval_ms} ms: {rounds:?}");
            assert!(repaired.data_messages_per_node_update < 0.5, "only system entries are pushed");
        }

        let pushed = with(false, 3000);
        assert!(pushed.rounds.is_none() && pushed.to_all.p99_us < 10_000, "{:?}", pushed.to_all);
    }

    #[test]
    fn a_repetition_with_a_new_overlay_is_the_run_of_the_next_seed() {
        let twice = RunOptions { repetitions: 2, ..options() };
        let second_seed = run(setting(4, 2), RunOptions { seed: 2, ..options() }).to_all;

        assert_eq!(run(setting(4, 2), RunOptions { new_overlays: true, ..twice }).each_to_all[1], second_seed);
        assert_ne!(run(setting(4, 2), twice).each_to_all[1], second_seed);
    }

    #[test]
    #[ignore = "long"]
    fn the_traffic_between_places_is_the_median_of_the_repetitions() {
        let flat = Setting { places: Some(2), ..setting(4, 1) };
        let far_bytes = |options| run(flat, options).between_places.unwrap().bytes_per_update;
        let mut each = [1, 2, 3].map(|seed| far_bytes(RunOptions { seed, ..options() }));
        each.sort_by(f64::total_cmp);

        assert_eq!(far_bytes(RunOptions { repetitions: 3, new_overlays: true, ..options() }), each[1], "{each:?}");
    }

    #[test]
    fn a_hub_is_measured_against_the_way_through_it() {
        let [founded, joined] = [false, true].map(|hub| run(Setting { hub, ..setting(3, 3) }, options()));
        let [founded, joined] = [founded, joined].map(|run| run.between_places.unwrap());

        assert_eq!(joined.copies_per_place, Some(1.0));
        assert!(founded.direct.max_us < 38_000 && joined.direct.max_us > 45_000, "{founded:?}, {joined:?}");
    }

    #[test]
    fn a_reading_of_a_filtered_site_is_measured_until_the_hub_holds_it() {
        let fleet = Setting { hub: true, ..setting(7, 3) };
        let [unfiltered, filtered] = [false, true].map(|filtered| run(Setting { filtered, ..fleet }, options()));
        let between = filtered.between_places.unwrap();

        // A busy uplink pauses for up to 20 ms between two batches.
        assert!(
            between.direct.p50_us < filtered.to_all.p50_us && filtered.to_all.max_us < between.direct.max_us + 30_000
        );
        assert!(between.direct.max_us < 38_000 && filtered.to_all.p50_us < unfiltered.to_all.p50_us, "{between:?}");
        assert!(filtered.bytes_per_node_update < unfiltered.bytes_per_node_update);
    }

    #[test]
    fn the_worst_pair_is_named_by_its_cities_and_is_near_its_direct_delay() {
        let world = Cities::load("world".as_ref()).unwrap();
        let setting = Setting { joined: true, ..setting(3, 3) };
        let run = crowd(setting, options(), Some(&world), &ProgressBar::hidden()).unwrap();

        let pair = run.between_places.unwrap().worst_pair.unwrap();
        assert!(["Dallas", "Toronto", "Washington"].contains(&pair.from.as_str()), "{pair:?}");
        assert!((pair.direct_us..pair.direct_us + 5_000).contains(&pair.p50_us), "{pair:?}");
        // Two of three readings arrive at each gateway, in messages of about 150 bytes.
        assert!((5_000.0..20_000.0).contains(&run.bytes_per_node_second), "{}", run.bytes_per_node_second);
    }

    #[test]
    #[ignore = "long"]
    fn a_site_joins_although_none_of_its_voters_has_dialed_the_leader() {
        let fleet = Setting { hub: true, ..setting(20, 4) };
        let between = run(fleet, RunOptions { seed: 9, ..options() }).between_places.unwrap();
        assert!(between.copies_per_place.unwrap() <= 1.1, "{between:?}");
    }

    #[test]
    #[ignore = "long"]
    fn a_run_waits_for_updates_that_arrive_after_the_last_one() {
        let slow = Setting { far_ms: 1000.0, ..setting(12, 1) }.at_places_of_regions();
        assert!(run(slow, RunOptions { writes: 50, ..options() }).to_all.max_us > 1_000_000);
    }

    #[test]
    #[ignore = "long"]
    fn healing_takes_at_least_the_delay_between_the_places() {
        let split = RunOptions { partition: Some(Duration::from_secs(20)), new_overlays: true, ..options() };
        for setting in [setting(6, 2), Setting { places: Some(2), ..setting(6, 1) }] {
            let healed = run(setting, split).healing.unwrap().median;
            assert!((22_000..15_000_000).contains(&healed.equal_us), "{healed:?}");
            assert!(0 < healed.far_bytes && healed.far_bytes < healed.bytes, "{healed:?}");
        }
        assert!(run(setting(4, 2), options()).healing.is_none());
    }

    #[test]
    fn the_readings_that_waited_on_a_connection_count_for_the_healing() {
        let split = RunOptions { partition: Some(Duration::from_secs(1)), new_overlays: true, ..options() };
        let healed = run(setting(4, 2), split).healing.unwrap().median;

        // Four readings cross once, each in a message of about 150 bytes.
        assert!((400..4000).contains(&healed.far_bytes), "{healed:?}");
    }
}
