//! The result of a load test, its figures and its verdict. Scripts rely on the names of its fields.

use serde::Serialize;

use crate::figure::{Figure, count, measured, number, share, time};
use crate::load::arrivals::Convergence;
use crate::load::conn::RequestError;
use crate::load::stats::Latency;
use crate::threshold::Threshold;
use crate::verdict::{Measured, Verdict};
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::text::{counted, first_few};
use sensorctl_cli::error::{CliError, Kind};
use sensorctl_values::vec_map::VecMap;

/// The problems for which the alert rules fire `SensorctlRegionDown` or `SensorctlGatewayLost`.
pub(super) const LOSS_CODES: [Code; 8] = [
    Code::NoMajority,
    Code::RegionUnreachable,
    Code::CutOff,
    Code::RegionRefused,
    Code::VoterLost,
    Code::GatewayLost,
    Code::GatewayRefuses,
    Code::VoterLeft,
];
/// Gateways that a sentence names.
const NAMED_MAX: usize = 8;

#[derive(Serialize)]
pub(super) struct Report {
    pub schema: &'static str,
    pub cluster: String,
    pub targets: Vec<String>,
    /// Gateways that `convergence` does not cover: they are offline, or their API cannot be reached.
    pub unwatched: Vec<String>,
    /// The lost gateways and regions in the status at the start. Empty with `--no-watch` or `--targets`.
    pub losses: Vec<Problem>,
    pub seed: u64,
    pub duration_ms: u64,
    pub batch: u64,
    pub payload: usize,
    pub ack: String,
    /// Readings that should have been sent.
    pub scheduled: u64,
    /// Readings and other operations that were sent, and the number of those that succeeded.
    pub sent: u64,
    pub ok: u64,
    pub requests: u64,
    pub errors: VecMap<&'static str, u64>,
    /// The gateways at which requests have failed, each with their number.
    pub failed_at: VecMap<String, u64>,
    /// The watched gateways that lack readings, other than those of metered sites.
    pub unseen_at: Vec<String>,
    pub missed_sends: u64,
    pub kept_schedule: bool,
    pub interrupted: bool,
    /// Successful readings and other operations per second.
    pub rate: f64,
    pub target_rate: String,
    pub latency: Latency,
    pub latency_uncorrected: Latency,
    pub by_kind: VecMap<&'static str, Latency>,
    pub convergence: Option<Convergence>,
    /// With `--find-max`: the highest rate within the limit, and every step of the search.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_rate: Option<Option<f64>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
}

#[derive(Serialize)]
pub(super) struct Step {
    pub rate: f64,
    pub held: bool,
    pub why: String,
    pub p99_us: u64,
}

pub(super) const FIGURES: &[Figure<Report>] = &[
    time("p50", |report| measured(recorded(&report.latency)?.p50_us)),
    time("p90", |report| measured(recorded(&report.latency)?.p90_us)),
    time("p99", |report| measured(recorded(&report.latency)?.p99_us)),
    time("p999", |report| measured(recorded(&report.latency)?.p999_us)),
    time("max", |report| measured(recorded(&report.latency)?.max_us)),
    time("uncorrected_p99", |report| measured(recorded(&report.latency_uncorrected)?.p99_us)),
    share("errors", |report| Some(report.failed() as f64 / report.requests.max(1) as f64)),
    count("missed", |report| measured(report.missed_sends)),
    number("rate", "readings a second", 0, |report| Some(report.rate)),
    time("convergence_p50", |report| measured(report.to_all()?.p50_us)),
    time("convergence_p99", |report| measured(report.to_all()?.p99_us)),
    count("unseen", |report| measured(report.convergence.as_ref()?.unseen)),
];

/// `None` if no time was recorded.
fn recorded(latency: &Latency) -> Option<&Latency> {
    (latency.count > 0).then_some(latency)
}

impl Report {
    /// Number of requests that failed.
    pub(super) fn failed(&self) -> u64 {
        self.errors.values().sum()
    }

    /// The times until all watched gateways had a reading, if there are any and none was unseen.
    pub(super) fn to_all(&self) -> Option<&Latency> {
        recorded(&self.convergence.as_ref().filter(|convergence| convergence.unseen == 0)?.to_all)
    }

    /// Whether `latency` has requests that got no answer.
    pub(super) fn has_unanswered(&self) -> bool {
        self.latency.count > self.latency_uncorrected.count
    }

    /// Names the gateways at which requests have failed, and those that lack readings.
    pub(super) fn failing_gateways(&self) -> Vec<String> {
        let failed = Vec::from_iter(self.failed_at.iter().map(|(gateway, count)| format!("{gateway} ({count})")));
        let lists = [("requests failed at", &failed), ("readings did not reach", &self.unseen_at)];
        let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
        lists.map(|(what, names)| format!("{what} {}", first_few(names, NAMED_MAX))).collect()
    }

    /// Why the figures are invalid for the requested rate; `None` if they are valid.
    pub(super) fn invalid_reason(&self) -> Option<String> {
        (!self.kept_schedule).then(|| {
            format!("the rate was not reached: {} of {} requests were sent late", self.missed_sends, self.requests)
        })
    }
}

/// What a run has to meet.
#[derive(Clone, Copy)]
pub(super) struct Limits<'a> {
    pub thresholds: &'a [Threshold],
    /// The limit of `--find-max`.
    pub bound: Option<&'a Threshold>,
}

impl Limits<'_> {
    /// Why a step of `--find-max` does not hold; `None` if it does.
    pub(super) fn failing(self, report: &Report, bound: &Threshold) -> Option<String> {
        if report.failed() > 0 {
            return Some(format!("{} failed", counted(report.failed(), "request")));
        }
        if let Some(why) = report.invalid_reason() {
            return Some(why);
        }

        let missed = Verdict::of(std::slice::from_ref(bound), FIGURES, [report], |_| String::new()).reasons();
        missed.into_iter().next().or_else(|| self.unseen_readings(report))
    }

    pub(super) fn verdict(self, report: &Report) -> Verdict {
        let mut verdict = Verdict::default();
        for threshold in self.all() {
            let is_about_all = threshold.figure().starts_with("convergence") || threshold.figure() == "unseen";
            let unwatched = (is_about_all && !report.unwatched.is_empty())
                .then(|| format!("{} could not be watched", report.unwatched.join(", ")));
            let invalid_reason = report.invalid_reason().or(unwatched);
            verdict.compare(
                threshold,
                FIGURES,
                &[Measured { setting: String::new(), of: Some(report), invalid_reason }],
            );
        }

        if report.interrupted {
            verdict.fail_with("the run was interrupted".to_owned(), CliError::silent(Kind::Interrupted));
        }
        if verdict.has_thresholds() {
            for reason in self.failed_requests(report).into_iter().chain(self.unseen_readings(report)) {
                verdict.fail(reason);
            }
            for loss in &report.losses {
                verdict.fail(format!("at the start of the run, {}", loss.text));
            }
        }
        if report.max_rate == Some(None) {
            verdict.fail("no rate holds".to_owned());
        }
        if report.ok == 0 && verdict.has_passed() {
            let why = "no request succeeded";
            verdict.fail_with(why.to_owned(), CliError::unreachable(why));
        }
        verdict
    }

    fn all(&self) -> impl Iterator<Item = &Threshold> {
        self.thresholds.iter().chain(self.bound)
    }

    fn has_threshold_on(self, figure: &str) -> bool {
        self.all().any(|threshold| threshold.figure() == figure)
    }

    /// Names the failed requests, unless a threshold decides how many may fail.
    fn failed_requests(self, report: &Report) -> Option<String> {
        // A follower that redirects a linearizable read works as it should.
        let failed = report.failed() - report.errors.get(RequestError::Redirect.as_str()).copied().unwrap_or(0);
        (failed > 0 && !self.has_threshold_on("errors"))
            .then(|| format!("{} failed; allow some with --threshold 'errors<1%'", counted(failed, "request")))
    }

    /// Names the unseen readings, unless a threshold decides how many there may be.
    fn unseen_readings(self, report: &Report) -> Option<String> {
        // A metered site sends its readings later than a run waits for them.
        let convergence = report.convergence.as_ref()?;
        let unseen = convergence.unseen - convergence.unseen_metered;
        (unseen > 0 && !self.has_threshold_on("unseen")).then(|| {
            format!(
                "{} did not reach all gateways; allow some with --threshold 'unseen<10'",
                counted(unseen, "reading")
            )
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::stats::histogram;

    /// A run of 100 requests that were answered within 2 ms, apart from those that timed out.
    pub(in crate::load) fn report(timeouts: u64, unseen: u64, unseen_metered: u64) -> Report {
        let ok = 100 - timeouts;
        let latency = Latency { count: ok, p50_us: 1000, p90_us: 1500, p99_us: 2000, p999_us: 2000, max_us: 2000 };
        Report {
            schema: "",
            cluster: "<läden>".to_owned(),
            targets: Vec::new(),
            unwatched: Vec::new(),
            losses: Vec::new(),
            seed: 1,
            duration_ms: 1000,
            batch: 1,
            payload: 0,
            ack: "memory".to_owned(),
            scheduled: 100,
            sent: 100,
            ok,
            requests: 100,
            errors: (timeouts > 0).then_some(("timeout", timeouts)).into_iter().collect(),
            failed_at: VecMap::new(),
            unseen_at: Vec::new(),
            missed_sends: 0,
            kept_schedule: true,
            interrupted: false,
            rate: ok as f64,
            target_rate: "100/s".to_owned(),
            latency,
            latency_uncorrected: latency,
            by_kind: VecMap::new(),
            convergence: Some(Convergence {
                watched: 3,
                seen_by_all: ok - unseen,
                unseen,
                gaps: 0,
                to_all: latency,
                to_first: latency,
                unseen_metered,
                lacking: [].into(),
                times: histogram(),
            }),
            max_rate: None,
            steps: Vec::new(),
        }
    }

    pub(in crate::load) fn verdict(report: &Report, thresholds: &[&str]) -> Verdict {
        let thresholds: Vec<Threshold> = thresholds.iter().map(|text| text.parse().unwrap()).collect();
        Limits { thresholds: &thresholds, bound: None }.verdict(report)
    }

    fn failure(report: &Report, thresholds: &[&str]) -> Option<Kind> {
        verdict(report, thresholds).into_result().err().map(|error| error.kind)
    }

    #[test]
    fn failed_requests_fail_a_run_with_thresholds_unless_one_allows_them() {
        let report = report(5, 0, 0);
        assert_eq!(failure(&report, &["p99<1s"]), Some(Kind::Threshold));
        assert_eq!(failure(&report, &["p99<1s", "errors<1%"]), Some(Kind::Threshold));
        assert_eq!(failure(&report, &["p99<1s", "errors<0.1"]), None);
        assert_eq!(failure(&report, &[]), None);
    }

    #[test]
    fn unseen_readings_fail_a_run_with_thresholds_unless_one_allows_them() {
        let report = report(0, 5, 0);
        for missed in [&["p99<1s"][..], &["errors<50%"], &["unseen<1"]] {
            assert_eq!(failure(&report, missed), Some(Kind::Threshold), "{missed:?}");
        }
        assert_eq!(failure(&report, &["p99<1s", "unseen<=5"]), None);
        assert_eq!(failure(&report, &[]), None);

        let bound = "p99<1s".parse().unwrap();
        assert!(Limits { thresholds: &[], bound: Some(&bound) }.failing(&report, &bound).is_some());
    }

    #[test]
    fn a_gateway_that_is_lost_at_the_start_fails_a_run_with_any_threshold() {
        let losses = vec![Problem::of_gateway(Code::VoterLost, "gw-3", "voter gw-3 is dead")];
        let report = Report { losses, ..report(0, 0, 0) };
        let reasons = verdict(&report, &["errors<50%", "unseen<10"]).reasons();
        assert_eq!(reasons, ["at the start of the run, voter gw-3 is dead"]);
        assert_eq!(failure(&report, &[]), None);
    }

    #[test]
    fn readings_of_a_metered_site_fail_no_run_and_excuse_no_others() {
        assert_eq!(failure(&report(0, 5, 5), &["p99<1s"]), None);
        assert_eq!(failure(&report(0, 6, 5), &["p99<1s"]), Some(Kind::Threshold));
    }

    #[test]
    fn a_run_that_watches_nothing_passes_unless_a_threshold_needs_the_watch() {
        let report = Report { convergence: None, ..report(0, 0, 0) };
        assert_eq!(failure(&report, &["p99<1s", "errors=0"]), None);
        assert_eq!(failure(&report, &["unseen=0"]), Some(Kind::Threshold));
    }

    #[test]
    fn a_run_that_is_interrupted_or_gets_no_answer_does_not_pass() {
        assert_eq!(failure(&Report { interrupted: true, ..report(0, 0, 0) }, &["p99<1s"]), Some(Kind::Interrupted));
        assert_eq!(failure(&report(100, 0, 0), &["errors<=100%"]), Some(Kind::Unreachable));
    }
}
