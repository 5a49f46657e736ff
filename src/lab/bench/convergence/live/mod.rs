//! `--live`: measures a running cluster with test entries written by the queried gateway.

pub(super) mod show;
mod tally;

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::MissedTickBehavior;

use crate::bench::convergence::result::Run;
use crate::bench::driver::Driver;
use sensorctl_api::endpoints;
use sensorctl_api::test_entries::{TargetState, TestEntryRequest, TestEntryResult};
use sensorctl_cli::client::Client;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output::{duration_ms, print_note};
use sensorctl_core::cluster::test_entries::TIMEOUT_MAX;

use tally::Tally;
#[cfg(test)]
pub(super) use tally::tests::example;

/// Timeout for listing the gateways, and extra time for a response after a test entry's timeout.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Both maximums stay below a gateway's own limits, since requests do not arrive evenly.
const RATE_MAX: f64 = 20.0;
const OPEN_MAX: u64 = 200;
const TEST_ENTRIES_MAX: u64 = 10_000;

/// How many test entries are sent, how fast, and how long each waits for answers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    test_entries: u64,
    rate: f64,
    timeout: Duration,
}

impl Plan {
    pub(super) fn new(test_entries: u64, rates: &[f64], timeout_s: f64) -> Result<Self, CliError> {
        let &[rate] = rates else { return Err(CliError::usage("--live takes one --rate")) };
        let ranges = [
            ("rate", rate, 0.01, RATE_MAX),
            ("writes", test_entries as f64, 1.0, TEST_ENTRIES_MAX as f64),
            ("timeout", timeout_s, 0.1, TIMEOUT_MAX.as_secs_f64()),
        ];
        if let Some((name, value, lo, hi)) = ranges.iter().find(|(_, value, lo, hi)| !(lo..=hi).contains(&value)) {
            return Err(CliError::usage(format!("with --live, --{name} {value} is not between {lo} and {hi}")));
        }

        if test_entries > OPEN_MAX && rate * timeout_s > OPEN_MAX as f64 {
            let why = format!("more than {OPEN_MAX} test entries could be in flight at once");
            return Err(CliError::usage(why).hint("lower --rate, --timeout or --writes"));
        }
        Ok(Self { test_entries, rate, timeout: Duration::from_secs_f64(timeout_s) })
    }
}

/// Sends the test entries. Returns their result, and whether the cluster is closed.
///
/// # Errors
/// If the gateway that is asked does not answer, or refuses. Other gateways that do not answer are part of the result.
pub(super) async fn measure(driver: &Driver<'_>, plan: Plan) -> Result<(Run, bool), CliError> {
    let (client, _) = driver.cx.client()?.pinned().await?;
    let targets = client.get(&endpoints::TEST_ENTRY_TARGETS, ANSWER_TIMEOUT).await?;
    let online = targets.gateways.iter().filter(|target| target.state == TargetState::Online);
    let wait_for = online.map(|target| target.node.clone()).collect();
    let request = TestEntryRequest { wait_for, timeout_ms: plan.timeout.as_millis() as u64 };

    let duration = duration_ms((plan.test_entries as f64 / plan.rate * 1000.0) as u64);
    print_note(&format!("plan: {} test entries at {}/s, about {duration}", plan.test_entries, plan.rate));
    let progress = driver.progress(plan.test_entries, "measuring");
    progress.set_message(format!("measuring {} gateways from {}", targets.gateways.len(), targets.writer));

    // Test entries follow a schedule, so that a slow gateway delays no later test entry.
    let mut ticks = tokio::time::interval(Duration::from_secs_f64(1.0 / plan.rate));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let schedule = stream::poll_fn(|cx| ticks.poll_tick(cx).map(Some)).take(plan.test_entries as usize);
    let mut results =
        schedule.map(|_| send_test_entry(&client, &request, plan.timeout)).buffer_unordered(OPEN_MAX as usize);

    let mut tally = Tally::new(&targets);
    while let Some(result) = results.try_next().await? {
        tally.add(&result.arrivals);
        progress.inc(1);
    }

    // By now the cluster may know why a gateway has stopped answering.
    if tally.has_missing()
        && let Ok(now) = client.get(&endpoints::TEST_ENTRY_TARGETS, ANSWER_TIMEOUT).await
    {
        tally.update_states(&now);
    }
    Ok((tally.into_run(plan.rate, plan.timeout), targets.closed))
}

async fn send_test_entry(
    client: &Client,
    request: &TestEntryRequest,
    timeout: Duration,
) -> Result<TestEntryResult, CliError> {
    client.command(&endpoints::TEST_ENTRY.body(request), timeout + ANSWER_TIMEOUT).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_keeps_within_the_limits_of_a_gateway() {
        let why = |test_entries, rates: &[f64], timeout| Plan::new(test_entries, rates, timeout).unwrap_err().message;
        assert_eq!(why(100, &[100.0], 5.0), "with --live, --rate 100 is not between 0.01 and 20");
        assert!(
            why(100, &[10.0], f64::NAN).contains("--timeout NaN") && why(100, &[1.0, 2.0], 5.0).contains("one --rate")
        );
        assert!(why(1000, &[10.0], 90.0).contains("could be in flight at once"));
        assert!(Plan::new(100, &[10.0], 90.0).is_ok());
    }
}
