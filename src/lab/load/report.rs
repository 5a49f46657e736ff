//! The page of `--report`.

use std::collections::BTreeSet;

use hdrhistogram::Histogram;

use crate::figure;
use crate::host::Host;
use crate::load::drive::RunResult;
use crate::load::result::{FIGURES, Report};
use crate::load::show;
use crate::load::timeline::{Period, Timeline};
use crate::report::axis::{Axis, percent, us};
use crate::report::html::{Chart, Page};
use crate::report::svg;
use crate::report::svg::Line;
use crate::verdict::Verdict;
use sensorctl_api::text::{counted, first_few};
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output::duration_ms;

const METHOD: &str = "Each request was due at a fixed time, whether or not earlier ones had been answered, and times \
    count from then. A reading has reached a gateway once that shows it, or a newer reading of its channel. A request \
    that timed out or was never sent counts with the time until it was given up. Other failed requests and unseen \
    readings have no time, and are in no curve of latency.";

/// Lost gateways and regions that the headline names.
const LOSSES_NAMED: usize = 3;
/// The percentiles of the first chart. The last is the maximum.
const QUANTILES: [f64; 6] = [0.5, 0.75, 0.9, 0.99, 0.999, 1.0];

pub(super) fn page(report: &Report, result: &RunResult, verdict: &Verdict, host: &Host) -> String {
    let mut page = Page::new("load", &headline(report, verdict));
    page.paragraph(&format!(
        "Cluster {}, {} written to for {}, acknowledged by {}, {}",
        report.cluster,
        counted(report.targets.len() as u64, "gateway"),
        duration_ms(report.duration_ms),
        report.ack,
        host.started_at
    ));
    page.tiles(tiles(report));
    verdict.write_to(&mut page);

    let mut charts = Vec::new();
    if report.ok > 0 {
        charts.push(by_percentile(report, result));
        charts.push(over_time(report, &result.timeline));
    }
    if report.failed() > 0 {
        charts.push(failures(report, &result.timeline));
    }
    page.charts(&charts);

    page.table(&show::columns(), &show::lines(report));
    for note in show::notes(report).into_iter().chain(show::unwatched(report)) {
        page.paragraph(&note);
    }
    page.finish(&[format!("The client: {}", host.line()), METHOD.to_owned()])
}

/// The page of a run that has no figures.
pub(super) fn page_of_error(error: &CliError, host: &Host) -> String {
    let mut page = Page::new("load", "The load test failed, and has no figures.");
    page.paragraph(&host.started_at);
    page.warning(&error.message);
    page.finish(&[format!("The client: {}", host.line())])
}

/// The result in one sentence.
fn headline(report: &Report, verdict: &Verdict) -> String {
    let rate = &report.target_rate;
    let opening = match (verdict.has_passed(), verdict.has_thresholds()) {
        (false, _) => format!("The load test failed: at {rate}"),
        (true, true) => format!("The load test passed: at {rate}"),
        (true, false) => format!("At {rate}"),
    };
    if report.ok == 0 {
        return format!("{opening}, no request succeeded.");
    }

    let mut parts = Vec::new();
    if !report.losses.is_empty() {
        let lost: BTreeSet<&str> = report.losses.iter().map(|loss| loss.subject.as_str()).collect();
        parts.push(format!("the cluster lacked {}", first_few(lost, LOSSES_NAMED)));
    }
    if report.failed() > 0 {
        parts.push(format!("{} of the requests failed", render(report, "errors")));
    }
    if !report.kept_schedule {
        parts.push(format!("only {:.0}/s were reached", report.rate));
    }
    let outcome = if report.has_unanswered() { "requests were answered or given up" } else { "answers came" };
    parts.push(format!("99% of the {outcome} within {}", render(report, "p99")));

    if let Some(convergence) = &report.convergence {
        let gateways = if report.unwatched.is_empty() { "gateway" } else { "watched gateway" };
        let unseen = counted(convergence.unseen, "reading");
        if convergence.unseen > convergence.unseen_metered {
            parts.push(format!("{unseen} did not reach every {gateways} in time"));
        } else if convergence.unseen > 0 {
            parts.push(format!("only {unseen} from or to metered sites had not yet reached every {gateways}"));
        } else if report.to_all().is_some() {
            let time = render(report, "convergence_p99");
            parts.push(format!("99% of the readings reached every {gateways} within {time}"));
        }
    }

    let last = parts.pop().unwrap_or_default();
    if parts.is_empty() {
        format!("{opening}, {last}.")
    } else {
        format!("{opening}, {}, and {last}.", parts.join(", "))
    }
}

fn render(report: &Report, name: &str) -> String {
    figure::render(FIGURES, name, report)
}

fn tiles(report: &Report) -> Vec<(String, String)> {
    let mut tiles = vec![
        (format!("{:.0}/s", report.rate), "succeeded".to_owned()),
        (
            render(report, "p99"),
            format!("p99 until {}; the median is {}", show::corrected_name(report), render(report, "p50")),
        ),
        (render(report, "errors"), "of the requests failed".to_owned()),
    ];
    if report.convergence.is_some() {
        tiles.push((render(report, "unseen"), "readings were unseen".to_owned()));
    }
    if let Some(Some(rate)) = report.max_rate {
        tiles.insert(0, (format!("{rate}/s"), "is the highest rate that holds".to_owned()));
    }
    tiles
}

fn by_percentile(report: &Report, result: &RunResult) -> Chart {
    let line = |name: &str, style, times: &Histogram<u64>| {
        let quantiles = if times.is_empty() { &[][..] } else { &QUANTILES };
        Line::new(name, style, quantiles.iter().map(|share| (*share, times.value_at_quantile(*share) as f64)))
    };
    let mut lines = vec![
        line(&format!("{}, from due time", show::corrected_name(report)), 1, &result.stats.corrected),
        line("answered, from send time", 2, &result.stats.uncorrected).dashed(),
    ];
    lines.extend(result.convergence.iter().map(|convergence| line("reached all gateways", 0, &convergence.times)));

    let label = |share: f64| if share < 1.0 { percent(share) } else { "max".to_owned() };
    let x = Axis::steps(QUANTILES.into(), "percentile", label);
    let svg = svg::lines(&x, &Axis::log(svg::ys(&lines), "latency", us), &lines);
    Chart::new("Latency by percentile", svg, "If due time and send time differ, requests have waited in the client.")
}

fn over_time(report: &Report, timeline: &Timeline) -> Chart {
    let line = |name: &str, style, times: fn(&Period) -> &Histogram<u64>, quantile| {
        let periods = timeline.periods().filter(|(_, period)| !times(period).is_empty());
        let points = periods.map(|(at_us, period)| (at_us as f64, times(period).value_at_quantile(quantile) as f64));
        Line::new(name, style, points).without_dots()
    };
    let corrected = show::corrected_name(report);
    let lines = [
        line(&format!("{corrected}, median"), 1, |period| &period.corrected, 0.5),
        line(&format!("{corrected}, p99"), 1, |period| &period.corrected, 0.99).dashed(),
        line("reached all gateways, median", 0, |period| &period.reached_all, 0.5),
        line("reached all gateways, p99", 0, |period| &period.reached_all, 0.99).dashed(),
    ];

    let svg = svg::lines(&time_axis(report), &Axis::log(svg::ys(&lines), "latency", us), &lines);
    let note = format!("Of the requests that were due in each of {} periods.", timeline.periods().count());
    Chart::new("Latency over time", svg, &note)
}

fn failures(report: &Report, timeline: &Timeline) -> Chart {
    let periods = timeline.periods().filter(|(_, period)| period.requests > 0);
    let points = periods.map(|(at_us, period)| (at_us as f64, period.failed as f64 / period.requests as f64));
    let lines = [Line::new("failed", 0, points).without_dots()];
    let svg = svg::lines(&time_axis(report), &Axis::linear(svg::ys(&lines), "share of requests", percent), &lines);
    Chart::new("Failed requests over time", svg, "")
}

fn time_axis(report: &Report) -> Axis {
    Axis::fixed(0.0, report.duration_ms as f64 * 1000.0, "time since the start", us)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::result::tests::{report, verdict};

    #[test]
    fn the_headline_states_the_verdict_and_what_went_wrong() {
        let headline = |report: Report, thresholds| headline(&report, &verdict(&report, thresholds));
        assert_eq!(
            headline(report(0, 0, 0), &["p99<1s"]),
            "The load test passed: at 100/s, 99% of the answers came within 2.00 ms, and 99% of the readings reached \
             every gateway within 2.00 ms."
        );
        assert_eq!(
            headline(report(55, 3, 0), &["p99<1s"]),
            "The load test failed: at 100/s, 55% of the requests failed, 99% of the answers came within 2.00 ms, and 3 \
             readings did not reach every gateway in time."
        );
        assert_eq!(headline(report(100, 0, 0), &[]), "The load test failed: at 100/s, no request succeeded.");
        assert!(headline(report(0, 0, 0), &[]).starts_with("At 100/s, 99%"));
    }
}
