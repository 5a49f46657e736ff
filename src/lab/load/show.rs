//! The table of a load test, and the notes on it.

use crate::load::arrivals::Convergence;
use crate::load::result::Report;
use crate::load::stats::Latency;
use sensorctl_api::text::counted;
use sensorctl_cli::print::output::{Column, NONE, duration_us, number, text};

/// One kind of latency with its name.
pub(super) type Line<'a> = (String, &'a Latency);

pub(super) fn columns<'a>() -> [Column<Line<'a>>; 7] {
    fn time(latency: &Latency, us: u64) -> String {
        if latency.count > 0 { duration_us(us) } else { NONE.to_owned() }
    }
    [
        text("what", |(what, _)| what.clone()),
        number("count", |(_, latency)| latency.count.to_string()),
        number("p50", |(_, latency)| time(latency, latency.p50_us)),
        number("p90", |(_, latency)| time(latency, latency.p90_us)),
        number("p99", |(_, latency)| time(latency, latency.p99_us)),
        number("p99.9", |(_, latency)| time(latency, latency.p999_us)),
        number("max", |(_, latency)| time(latency, latency.max_us)),
    ]
}

/// What the corrected latencies are of.
pub(super) fn corrected_name(report: &Report) -> &'static str {
    if report.has_unanswered() { "answered or given up" } else { "answered" }
}

pub(super) fn lines(report: &Report) -> Vec<Line<'_>> {
    let mut lines: Vec<Line<'_>> = vec![
        (format!("{}, from due time", corrected_name(report)), &report.latency),
        ("answered, from send time".to_owned(), &report.latency_uncorrected),
    ];
    if report.by_kind.len() > 1 {
        for (kind, latency) in report.by_kind.iter() {
            lines.push((format!("{kind}, from due time"), latency));
        }
    }

    if let Some(convergence) = &report.convergence {
        let reached = match report.unwatched.len() {
            0 if convergence.watched == 1 => "reached the gateway".to_owned(),
            0 => format!("reached all {} gateways", convergence.watched),
            others => {
                format!("reached the {} watched of {} gateways", convergence.watched, convergence.watched + others)
            }
        };
        lines.push((reached, &convergence.to_all));
        lines.push(("reached the first of them".to_owned(), &convergence.to_first));
    }

    lines
}

/// What was sent, and what went wrong.
pub(super) fn notes(report: &Report) -> Vec<String> {
    let errors: Vec<String> = report.errors.iter().map(|(kind, n)| failures_text(kind, *n)).collect();
    let errors = if errors.is_empty() { "no errors".to_owned() } else { errors.join(", ") };
    let mut notes = vec![format!(
        "{} of {} sent at {}, {:.0}/s succeeded; {errors}; {} sent late",
        report.sent,
        report.scheduled,
        report.target_rate,
        report.rate,
        counted(report.missed_sends, "request")
    )];

    if let Some(why) = report.invalid_reason() {
        notes.push(format!("{why}. The figures reflect a lower rate"));
    }
    if let Some(Convergence { unseen, unseen_metered, watched, gaps, .. }) = report.convergence {
        if unseen > 0 || gaps > 0 {
            notes.push(format!(
                "{unseen} acknowledged readings did not reach all {watched} gateways in time; \
                 the watchers lagged and missed {gaps} changes"
            ));
        }
        if unseen_metered > 0 {
            notes.push(format!("{unseen_metered} of them cross a metered uplink, and may take 48 s"));
        }
    }

    notes.extend(report.failing_gateways());

    match report.max_rate {
        Some(Some(rate)) => {
            notes.push(format!("the highest sustainable rate is {rate}/s, found in {} steps", report.steps.len()));
        }
        Some(None) => notes.push("no rate holds".to_owned()),
        None => {}
    }
    notes
}

/// Names the gateways that could not be watched, if there are any.
pub(super) fn unwatched(report: &Report) -> Option<String> {
    (!report.unwatched.is_empty())
        .then(|| format!("not watched (offline, or API unreachable from here): {}", report.unwatched.join(", ")))
}

/// The requests that have failed in one way, in words.
fn failures_text(kind: &str, count: u64) -> String {
    let how = match kind {
        "connection" => "without a connection",
        "timeout" => "timed out",
        "not_ready" => "refused for lack of a leader",
        "redirect" => "redirected to the leader",
        "not_sent" => "never sent",
        other => other,
    };
    format!("{} {how}", counted(count, "request"))
}
