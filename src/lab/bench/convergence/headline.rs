//! The sentence and the tiles with which the page of `--report` begins.
//!
//! Invariant: they compare only two runs of the largest size that differ in exactly one setting, and only if no run
//! has failed.

use crate::bench::convergence::result::{FIGURES, Run};
use crate::bench::convergence::setting::Setting;
use crate::bench::convergence::swept::Swept;
use crate::bench::convergence::words;
use crate::figure;
use crate::report::axis::us;
use sensorctl_cli::print::output::duration_ms;

/// Two figures count as alike if the larger is at most this many times the smaller.
const ALIKE: f64 = 1.1;

pub(super) struct Headline {
    pub sentence: String,
    /// Figures, each with what it means.
    pub tiles: Vec<(String, String)>,
}

/// A setting in which runs of one size can differ.
#[derive(Clone, Copy, PartialEq)]
enum Aspect {
    Regions,
    Fault,
    Victim,
    Number(Swept),
    Transport,
}

impl Aspect {
    /// The first in which two runs differ is the one that the headline is about.
    const ALL: [Self; 9] = [
        Self::Regions,
        Self::Fault,
        Self::Victim,
        Self::Number(Swept::RepairInterval),
        Self::Number(Swept::Loss),
        Self::Number(Swept::Degree),
        Self::Number(Swept::Rate),
        Self::Number(Swept::Payload),
        Self::Transport,
    ];

    fn differs(self, one: &Setting, other: &Setting) -> bool {
        match self {
            Self::Regions => one.regions != other.regions,
            Self::Fault => one.fault != other.fault,
            Self::Victim => one.victim != other.victim,
            Self::Number(swept) => swept.value(one) != swept.value(other),
            Self::Transport => one.transport != other.transport,
        }
    }

    /// Its value in a setting, to follow a figure.
    fn phrase(self, setting: &Setting) -> String {
        match self {
            Self::Regions => format!("in {}", words::regions(setting.regions)),
            Self::Fault | Self::Victim => format!("when {}", setting.fault_words().unwrap_or_default()),
            Self::Number(swept @ Swept::RepairInterval) => format!("with a repair every {}", swept.label(setting)),
            Self::Number(Swept::Loss) => format!("with {} loss", setting.loss_percent()),
            Self::Number(Swept::Rate) => format!("at {} readings a second", setting.rate),
            Self::Number(swept) => format!("with a {} of {}", swept.name(), swept.label(setting)),
            Self::Transport => format!("with transport {}", setting.transport.as_str()),
        }
    }
}

/// Two runs that differ only in this.
struct Pair<'a> {
    aspect: Aspect,
    first: &'a Run,
    second: &'a Run,
}

impl Headline {
    pub(super) fn of(runs: &[Run]) -> Self {
        let failed = runs.iter().filter(|run| run.invalid_reason().is_some()).count();
        if failed == runs.len() {
            return Self::without_figures("The benchmark failed, and has no result.".to_owned());
        }
        if failed > 0 {
            return Self::without_figures(format!("{failed} of {} runs failed, so nothing is compared.", runs.len()));
        }

        let size = runs.iter().map(|run| run.setting.nodes).max().unwrap_or(0);
        let largest: Vec<&Run> = runs.iter().filter(|run| run.setting.nodes == size).collect();
        if largest.iter().all(|run| run.as_run() == largest[0].as_run()) {
            return Self::of_one(largest[0]);
        }

        match Aspect::ALL.into_iter().find_map(|aspect| find_pair(&largest, aspect)) {
            Some(pair) => Self::of_pair(&pair, &largest),
            None => Self::without_figures(format!(
                "The runs of {} differ in more than one setting, so they are not compared.",
                words::gateways(size)
            )),
        }
    }

    fn without_figures(sentence: String) -> Self {
        Self { sentence, tiles: Vec::new() }
    }

    fn of_one(run: &Run) -> Self {
        let setting = run.as_run();
        let mut opening = format!("At {}", words::gateways(setting.nodes));
        if setting.regions > 1 {
            opening += &format!(" in {}", words::regions(setting.regions));
        }

        let sentence = if let Some(fault) = setting.fault_words() {
            let recovery = match figure::value(FIGURES, "normal_after", run) {
                Some(0.0) => "stay normal".to_owned(),
                Some(_) => format!("are normal again after {}", run.render("normal_after")),
                None => "are not normal again by the end".to_owned(),
            };
            let wait = run.render("longest_wait");
            format!("{opening}, a reading waits for up to {wait} when {fault}, and delays {recovery}.")
        } else {
            let reach = match &run.live {
                Some(live) if live.missing.is_empty() => "test entries reach all gateways",
                Some(_) => "test entries reach the gateways that answered",
                None if setting.filtered => "readings reach all gateways of the hub",
                None => "readings reach all gateways",
            };
            format!(
                "{opening}, 99% of the {reach} within {}, and half within {}.",
                run.render("p99"),
                run.render("p50")
            )
        };

        let mut tiles = vec![main_tile(run, "")];
        tiles.extend(further_tiles(run));
        Self { sentence, tiles }.with_healing(&[(run, String::new())])
    }

    /// Adds how long these runs took to heal a partition, if they had one. Each has a phrase to follow its figure.
    fn with_healing(mut self, runs: &[(&Run, String)]) -> Self {
        let Some(healing) = &runs[0].0.healing else { return self };

        let times = Vec::from_iter(runs.iter().map(|(run, phrase)| format!("{}{phrase}", run.render("heal"))));
        self.sentence += &format!(
            " After a partition of {}, all gateways are equal again within {}.",
            duration_ms(healing.partition_ms),
            times.join(", and ")
        );
        let tile = |(run, phrase): &(&Run, String)| (run.render("heal"), format!("to heal a partition{phrase}"));
        self.tiles.extend(runs.iter().map(tile));
        self
    }

    fn of_pair(pair: &Pair<'_>, largest: &[&Run]) -> Self {
        let Pair { aspect, first, second } = *pair;
        let phrase = |run: &Run| aspect.phrase(&run.as_run());

        let result = if first.recovery.is_some() {
            let [one, other] = [first, second].map(|run| format!("{} {}", run.render("longest_wait"), phrase(run)));
            format!("the longest wait of a reading is {one}, and {other}")
        } else if aspect == Aspect::Regions {
            regions_against_fewer(second, first)
        } else {
            let [one, other] = [first, second].map(|run| format!("{} {}", run.render("p99"), phrase(run)));
            format!("the p99 of the time to all is {one}, and {other}")
        };

        let mut tiles = Vec::from([first, second].map(|run| main_tile(run, &format!(" {}", phrase(run)))));
        if first.recovery.is_some() {
            tiles.extend([first, second].map(|run| normal_after_tile(run, &format!(" {}", phrase(run)))));
        } else if first.between_places.is_some() && second.between_places.is_some() {
            tiles.extend([first, second].map(|run| far_bytes_tile(run, &format!(" {}", phrase(run)))));
        }

        let opening = [words::gateways(first.setting.nodes)].into_iter().chain(shared_conditions(pair, largest));
        let sentence = format!("At {}, {result}.", opening.collect::<Vec<_>>().join(" "));
        Self { sentence, tiles }.with_healing(&[first, second].map(|run| (run, format!(" {}", phrase(run)))))
    }
}

/// The first run that has a counterpart in this aspect, with the last of those.
fn find_pair<'a>(runs: &[&'a Run], aspect: Aspect) -> Option<Pair<'a>> {
    let differs_only_in_it = |one: &Setting, other: &Setting| {
        network(one) == network(other) && Aspect::ALL.iter().all(|it| it.differs(one, other) == (*it == aspect))
    };

    runs.iter().find_map(|&first| {
        let second = *runs.iter().rfind(|other| differs_only_in_it(&first.as_run(), &other.as_run()))?;
        if second.setting.regions < first.setting.regions {
            return Some(Pair { aspect, first: second, second: first });
        }
        Some(Pair { aspect, first, second })
    })
}

/// What follows from other settings, and changes the times too. In a simulation, each region has a place of its own.
fn network(setting: &Setting) -> impl PartialEq {
    let places = if setting.transport.is_virtual() { setting.place_count() } else { 1 };
    (places, setting.link_ms, setting.far_ms, setting.jitter, setting.hub, setting.filtered)
}

/// The settings that the pair has in common, and that other runs of its size do not share.
fn shared_conditions(pair: &Pair<'_>, largest: &[&Run]) -> Vec<String> {
    let setting = pair.first.as_run();
    let varies = |aspect: Aspect| largest.iter().any(|run| aspect.differs(&setting, &run.as_run()));

    let mut conditions = Vec::new();
    for aspect in Aspect::ALL {
        let is_named = match aspect {
            // One phrase names both.
            Aspect::Fault => setting.fault.is_some() && pair.aspect != Aspect::Victim,
            Aspect::Victim => false,
            _ => varies(aspect),
        };
        if is_named && aspect != pair.aspect {
            conditions.push(aspect.phrase(&setting));
        }
    }
    conditions
}

fn regions_against_fewer(more: &Run, fewer: &Run) -> String {
    let subject = words::regions(more.setting.regions);
    let other = words::spelled(fewer.setting.regions);
    let speed = fewer.to_all.p99_us.max(1) as f64 / more.to_all.p99_us.max(1) as f64;
    let time = if speed > ALIKE {
        format!("{subject} are {speed:.1} times as fast as {other} at the p99")
    } else if 1.0 / speed > ALIKE {
        format!("{subject} are slower than {other} at the p99, by a factor of {:.1}", 1.0 / speed)
    } else {
        format!("{subject} are about as fast as {other} at the p99, within a tenth")
    };

    let far_bytes = |run| figure::value(FIGURES, "far_bytes", run).filter(|bytes| *bytes > 0.0);
    let Some(share) = far_bytes(more).zip(far_bytes(fewer)).map(|(more, fewer)| more / fewer) else { return time };
    let bytes = if share <= 0.1 {
        format!("1/{:.0} of the", 1.0 / share)
    } else if 1.0 / share > ALIKE {
        format!("{:.0}% of the", share * 100.0)
    } else if share > ALIKE {
        format!("{share:.1} times the")
    } else {
        "about as many".to_owned()
    };
    format!("{time}, and send {bytes} bytes between places")
}

/// The figure that the sentence is about. `condition` follows its name.
fn main_tile(run: &Run, condition: &str) -> (String, String) {
    if run.recovery.is_some() {
        return (run.render("longest_wait"), format!("longest wait{condition}"));
    }
    (run.render("p99"), format!("p99 to all{condition}; the median is {}", run.render("p50")))
}

fn normal_after_tile(run: &Run, condition: &str) -> (String, String) {
    (run.render("normal_after"), format!("until delays are normal again{condition}"))
}

fn far_bytes_tile(run: &Run, condition: &str) -> (String, String) {
    let bytes = figure::value(FIGURES, "far_bytes", run).unwrap_or(0.0).round() as usize;
    (words::with_commas(bytes), format!("bytes between places for each reading{condition}"))
}

/// What else there is to know of a single run.
fn further_tiles(run: &Run) -> Vec<(String, String)> {
    let mut tiles = Vec::new();
    if run.recovery.is_some() {
        tiles.push(normal_after_tile(run, ""));
        tiles.push((run.render("taken_for_dead"), "living gateways were taken for dead".to_owned()));
        return tiles;
    }

    if let Some(live) = &run.live {
        tiles.push((format!("± {}", run.render("error_p99")), "error bound of that p99".to_owned()));
        let answered = format!("{} of {}", run.setting.nodes - live.missing.len(), run.setting.nodes);
        tiles.push((answered, "answered every test entry".to_owned()));
        if let Some(link) = &live.slowest_link {
            tiles.push((us(link.p50_us as f64), format!("slowest link, {} to {}", link.from, link.to)));
        }
    }
    if run.between_places.is_some() {
        tiles.push((run.render("direct_p99"), "DIRECT: the p99 of the network delay alone".to_owned()));
        tiles.push(far_bytes_tile(run, ""));
    }

    if run.ratio_p50.is_some() {
        let accepted = run.render("accepted_p50");
        let what = format!("{accepted} from accepted to all against {}, medians", run.render("raw_p50"));
        tiles.push((format!("{} × the time of plain TCP", run.render("ratio")), what));
    } else if let Some(rounds) = run.rounds {
        let what = format!("rounds to all at the p99; log2 N + ln N is {:.1}", rounds.bound);
        tiles.push((run.render("rounds_p99"), what));
    } else if figure::value(FIGURES, "copies", run).is_some() {
        tiles.push((run.render("copies"), "messages that a gateway receives for each reading".to_owned()));
    }
    tiles
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::convergence::result::{BetweenPlaces, Healed, Healing};
    use crate::bench::convergence::setting::Transport;
    use crate::bench::pool::spreading::Spreading;
    use crate::stats::Percentiles;

    /// A simulated run at ten places.
    fn run(nodes: usize, regions: usize, p99_ms: u64, far_bytes: f64) -> Run {
        let setting =
            Setting { transport: Transport::Sim, nodes, regions, places: Some(10), rate: 100.0, ..Setting::default() };
        let mut run = Run::of(setting, 0, 0, &[]);
        run.to_all = Percentiles { p50_us: p99_ms * 500, p99_us: p99_ms * 1000, ..Percentiles::default() };
        run.between_places = Some(BetweenPlaces {
            direct: Percentiles::default(),
            bytes_per_update: far_bytes,
            copies_per_place: None,
            each_direct: Vec::new(),
            worst_pair: None,
        });
        run
    }

    fn with(mut run: Run, change: impl Fn(&mut Setting)) -> Run {
        change(&mut run.setting);
        run
    }

    fn sentence(runs: &[Run]) -> String {
        Headline::of(runs).sentence
    }

    #[test]
    fn regions_are_compared_with_a_flat_cluster_of_the_largest_size_in_any_order() {
        let mut runs = [run(10, 1, 41, 1e3), run(1000, 1, 169, 109e3), run(10, 3, 40, 4e2), run(1000, 10, 47, 1415.0)];
        for _ in 0..2 {
            let Headline { sentence, tiles } = Headline::of(&runs);
            assert_eq!(
                sentence,
                "At 1,000 gateways, ten regions are 3.6 times as fast as one at the p99, and send 1/77 of the bytes \
                 between places."
            );
            let figures: Vec<String> = tiles.into_iter().map(|(figure, _)| figure).collect();
            assert_eq!(figures, ["169 ms", "47.0 ms", "109,000", "1,415"]);
            runs.reverse();
        }
    }

    #[test]
    fn the_healing_of_a_partition_is_in_the_sentence_and_the_tiles() {
        let runs = [(1, 900_000), (5, 120_000)].map(|(regions, equal_us)| {
            let healed = Healed { equal_us, bytes: 0, far_bytes: 0 };
            let healing = Some(Healing::of(std::time::Duration::from_secs(30), vec![healed]));
            Run { healing, ..run(30, regions, 100, 1000.0) }
        });

        let Headline { sentence: of_both, tiles } = Headline::of(&runs);
        assert!(of_both.ends_with("equal again within 900 ms in one region, and 120 ms in five regions."), "{of_both}");
        assert_eq!(tiles.last().unwrap().0, "120 ms");
        assert!(sentence(&runs[..1]).ends_with("equal again within 900 ms."));
    }

    #[test]
    fn the_sentence_says_if_regions_are_slower_or_alike() {
        for (p99_ms, far_bytes, time, bytes) in [
            (140, 1500.0, "are slower than one at the p99, by a factor of 1.4", "1.5 times the bytes"),
            (109, 1050.0, "within a tenth", "about as many bytes"),
            (92, 950.0, "within a tenth", "about as many bytes"),
            (80, 400.0, "1.2 times as fast", "40% of the bytes"),
        ] {
            let sentence = sentence(&[run(30, 1, 100, 1000.0), run(30, 5, p99_ms, far_bytes)]);
            assert!(sentence.contains(time) && sentence.contains(bytes), "{sentence}");
        }
    }

    #[test]
    fn of_two_swept_settings_one_is_compared_and_the_other_is_named() {
        let lossy = |run| with(run, |setting| setting.loss = 0.02);
        let runs =
            [run(30, 1, 100, 0.0), lossy(run(30, 1, 900, 0.0)), run(30, 5, 50, 0.0), lossy(run(30, 5, 700, 0.0))];
        assert_eq!(
            sentence(&runs),
            "At 30 gateways with 0% loss, five regions are 2.0 times as fast as one at the p99."
        );

        let every = |nodes, ms, p99_ms| {
            let spreading = Spreading { no_push: true, repair_interval_ms: Some(ms) };
            with(run(nodes, 1, p99_ms, 0.0), |setting| setting.spreading = spreading)
        };
        assert_eq!(
            sentence(&[every(10, 200, 7), every(30, 200, 120), every(10, 1000, 37), every(30, 1000, 500)]),
            "At 30 gateways, the p99 of the time to all is 120 ms with a repair every 200 ms, and 500 ms with a repair \
             every 1 s."
        );
    }

    #[test]
    fn a_single_run_of_the_largest_size_is_compared_with_nothing() {
        let expected = "At 30 gateways, 99% of the readings reach all gateways within 100 ms, and half within 50.0 ms.";
        assert_eq!(sentence(&[run(30, 1, 100, 0.0)]), expected);
        assert_eq!(sentence(&[run(10, 3, 20, 0.0), run(30, 1, 100, 0.0)]), expected);
    }

    #[test]
    fn runs_that_failed_or_differ_in_more_than_one_setting_are_not_compared() {
        let flat = run(30, 1, 100, 0.0);
        let regions = run(30, 5, 50, 0.0);
        let failed = Run::failed(regions.setting, "why".to_owned());
        let at_own_places = |run: &Run| with(run.clone(), |setting| setting.places = None);

        for (runs, words) in [
            (vec![failed.clone()], "has no result"),
            (vec![run(10, 1, 9, 0.0), run(10, 3, 3, 0.0), flat.clone(), failed], "1 of 4 runs failed"),
            (vec![at_own_places(&flat), at_own_places(&regions)], "not compared"),
            (vec![flat.lowered_to(20.0), regions], "not compared"),
        ] {
            let Headline { sentence, tiles } = Headline::of(&runs);
            assert!(sentence.contains(words) && tiles.is_empty(), "{sentence}");
        }
    }
}
