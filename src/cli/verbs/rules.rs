//! `sensorctl rules`: the fusion groups, sensor settings and alarms that the cluster has agreed on.

mod other_file;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::client::refusal::RequestError;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, number, print_note, print_notes, text};
use crate::print::{output, time};
use crate::verbs::status::refuse_lost_store;
use sensorctl_api::effective_rules::{EffectiveRule, Watched};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ErrorCause;
use sensorctl_api::request::Call;
use sensorctl_api::rules::{
    AdoptedUnits, AgreedRules, EditRule, ReplaceMode, ReplaceRules, RuleChange, RuleDifference, RulesApplied,
};
use sensorctl_api::text::{and_more, first_few};
use sensorctl_config::rules::{self, saved};
use sensorctl_core::data::ledger::rules::{ALARM, GROUP, SENSOR, Table};
use sensorctl_fusion::params::GroupRule;
use sensorctl_values::vec_map::VecSet;

const TIMEOUT: Duration = Duration::from_secs(45);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout and poll interval for all running gateways to apply a change.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Rules that are listed for people after a change.
const LISTED_MAX: usize = 50;

#[derive(Args)]
pub struct RulesArgs {
    #[command(subcommand)]
    verb: Option<RulesVerb>,
}

#[derive(Subcommand)]
enum RulesVerb {
    /// Print the agreed rules as a file
    Show,
    /// Apply the rules of a file on all gateways, without a restart
    Apply(FileArgs),
    /// Check a file, and show what applying it would change
    Diff(FileArgs),
    /// List who has changed the rules, and when
    History,
    /// Undo the last change; repeat to go further back
    Undo,
}

#[derive(Args)]
struct FileArgs {
    /// A file with groups, sensor settings and alarms
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Remove the rules that this file lacks, although they came from a file of another name
    #[arg(long)]
    replace: bool,
    /// Like --replace, and also remove the rules that were never in a file: calibration records, and rules from the page
    #[arg(long)]
    prune: bool,
}

impl FileArgs {
    /// The file's name without its folder, which differs from machine to machine.
    fn name(&self) -> String {
        self.file.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    fn may_replace(&self) -> bool {
        self.replace || self.prune
    }
}

pub(crate) async fn run(cx: &Context, args: RulesArgs) -> Result<(), CliError> {
    match args.verb.unwrap_or(RulesVerb::Show) {
        RulesVerb::Show => show(cx).await,
        RulesVerb::Apply(args) => replace(cx, &args, false).await,
        RulesVerb::Diff(args) => replace(cx, &args, true).await,
        RulesVerb::History => history(cx).await,
        RulesVerb::Undo => {
            let client = cx.client()?;
            let applied = client.command(&endpoints::UNDO_RULES, TIMEOUT).await?;
            print_differences(cx, &applied, LISTED_MAX)?;
            wait_until_in_use(&client, &applied).await
        }
    }
}

/// Sets keys of the agreed `[[fusion.sensor]]` tables with the same `sensors`, and waits until the running gateways use them.
///
/// Null removes a key, and other keys stay. A calibration record with a new date is added before the earlier ones.
/// All tables are one change, which one `rules undo` takes back.
///
/// # Errors
/// If a rule is refused, the cluster cannot agree, or a running gateway is still behind after 15 s.
pub(crate) async fn set_sensor_keys(
    client: &Client,
    mut tables: impl Iterator<Item = Map<String, Value>>,
) -> Result<(), CliError> {
    let Some(keys) = tables.next() else { return Ok(()) };
    let edit = EditRule { table: SENSOR.to_owned(), keys, more: tables.collect(), create: false, remove: false };
    let applied = change(client, &endpoints::EDIT_RULE.body(&edit)).await?;
    wait_until_in_use(client, &applied).await
}

/// The agreed group of this name that applies in all regions.
pub(super) async fn agreed_group(client: &Client, name: &str) -> Result<Option<GroupRule>, CliError> {
    let tables = parse(&agreed(client).await?)?;
    let table =
        tables.into_iter().find(|table| table.kind == GROUP && table.name() == name && table.regions.is_empty());
    let group = table.map(|table| serde_json::to_value(table.keys).and_then(serde_json::from_value));
    group.transpose().map_err(|error| CliError::because(format!("cannot read the group {name}"), &error))
}

/// Sets keys of a group, and waits until the running gateways use them.
pub(super) async fn set_group_keys(client: &Client, keys: Map<String, Value>, create: bool) -> Result<(), CliError> {
    let edit = EditRule { table: GROUP.to_owned(), keys, more: Vec::new(), create, remove: false };
    let applied = change(client, &endpoints::EDIT_RULE.body(&edit)).await?;
    wait_until_in_use(client, &applied).await
}

/// Sends an idempotent change, retrying through an election.
async fn change(client: &Client, call: &Call<RulesApplied>) -> Result<RulesApplied, RequestError> {
    let end = Instant::now() + ELECTION_TIMEOUT;
    loop {
        match client.try_command(call, TIMEOUT).await {
            Err(error) if error.has_cause(ErrorCause::NoLeader) && Instant::now() < end => {
                sleep(POLL_INTERVAL).await;
            }
            outcome => return outcome,
        }
    }
}

/// The agreed rules as a gateway knows them.
async fn agreed(client: &Client) -> Result<AgreedRules, CliError> {
    client.get(&endpoints::RULES, TIMEOUT).await
}

/// Like [`agreed`]. The text is left out.
async fn agreed_briefly(client: &Client) -> Result<AgreedRules, CliError> {
    client.get(&endpoints::RULES.with("brief", true), TIMEOUT).await
}

async fn show(cx: &Context) -> Result<(), CliError> {
    let client = cx.client()?;
    let agreed = client.get(&endpoints::RULES.with("units", true), TIMEOUT).await?;
    if agreed.history.is_empty() {
        refuse_lost_store(&client).await?;
    }

    if !cx.format.is_for_people() {
        return output::print(cx.format, &agreed, std::slice::from_ref(&agreed), &[]);
    }
    std::io::stdout().write_all(agreed.text.as_bytes())?;
    if let Some(built_in) = &agreed.built_in {
        print_built_in(built_in)?;
    }
    match agreed.history.first() {
        None => print_note("the cluster has no agreed rules: `sensorctl rules apply FILE` gives it some"),
        Some(last) => {
            let file = agreed.file.as_ref().map(|file| format!(", from {file}")).unwrap_or_default();
            print_note(&format!("rules {}{file}, since {}, by {}", agreed.number, time::date_time(&last.time), last.by))
        }
    }
    if !agreed.behind.is_empty() {
        print_note(&format!("not in use yet on {}", agreed.behind.join(", ")));
    }
    print_adopted_units(&agreed.units);
    Ok(())
}

/// Prints the built-in rule as a comment, so that applying the output changes nothing.
fn print_built_in(rule: &str) -> std::io::Result<()> {
    const HEADING: &str = "Built in, for each region that no other rule watches. A rule of this name replaces it.";
    [HEADING].into_iter().chain(rule.trim().lines()).try_for_each(|line| writeln!(std::io::stdout(), "# {line}"))
}

/// Prints one line for each alarm and its units. They are notes, so that the output stays the file that was applied.
fn print_adopted_units(adopted: &[AdoptedUnits]) {
    const NAMED_MAX: usize = 6;
    let mut regions = BTreeMap::<_, Vec<String>>::new();
    for AdoptedUnits { alarm, region, units } in adopted {
        regions.entry((alarm, units)).or_default().push(region.clone());
    }

    for ((alarm, units), regions) in regions {
        let units = units.join(" and ");
        let regions = first_few(&regions, NAMED_MAX);
        print_note(&format!("the alarm {alarm:?} has no `unit`, and has adopted {units} in {regions}"));
    }
}

async fn history(cx: &Context) -> Result<(), CliError> {
    const COLUMNS: &[Column<RuleChange>] = &[
        number("no", |change| change.number.to_string()),
        text("time", |change| time::date_time(&change.time)),
        text("by", |change| change.by.clone()),
        text("change", |change| change.what.clone()),
    ];
    let client = cx.client()?;
    let agreed = if cx.format.is_for_people() { agreed_briefly(&client).await? } else { agreed(&client).await? };
    output::print(cx.format, &agreed, &agreed.history, COLUMNS)?;
    if agreed.history.last().is_some_and(|oldest| oldest.number > 1) {
        print_note("`sensorctl events` has earlier changes");
    }
    Ok(())
}

async fn replace(cx: &Context, args: &FileArgs, dry_run: bool) -> Result<(), CliError> {
    let read = rules::load(&args.file).map_err(|error| CliError::new(Kind::Config, error.to_string()))?;
    print_notes(&read.doubts);

    let client = cx.client()?;
    let text = saved::render_file(&read.tables, read.complete_at);
    let mode = (!args.prune).then_some(ReplaceMode::Keep);
    let request = ReplaceRules { text, mode, ..ReplaceRules::default() };
    let applied = if dry_run { compare(&client, &request).await? } else { apply(&client, args, &request).await? };

    print_differences(cx, &applied, if dry_run { usize::MAX } else { LISTED_MAX })?;
    print_kept(&applied.kept);
    // Skip the warnings that were printed above with their line numbers.
    print_notes(applied.warnings.iter().skip(read.doubts.len()));
    if dry_run {
        if let Some(refusal) = other_file::refusal(&client, args, &request, &agreed_briefly(&client).await?).await? {
            print_note(&format!("warning: `rules apply` refuses this without --replace: {}", refusal.message));
        }
        return Ok(());
    }

    wait_until_in_use(&client, &applied).await?;
    if read.tables.iter().any(|table| table.kind == ALARM) {
        print_watched(&client, &applied).await;
    }
    Ok(())
}

/// What a request would change.
async fn compare(client: &Client, request: &ReplaceRules) -> Result<RulesApplied, CliError> {
    Ok(change(client, &endpoints::REPLACE_RULES.body(&ReplaceRules { dry_run: true, ..request.clone() })).await?)
}

/// Applies a file under its name, unless it would remove the rules of another.
async fn apply(client: &Client, args: &FileArgs, request: &ReplaceRules) -> Result<RulesApplied, CliError> {
    let end = Instant::now() + ELECTION_TIMEOUT;
    loop {
        let agreed = agreed_briefly(client).await?;
        if let Some(refusal) = other_file::refusal(client, args, request, &agreed).await? {
            return Err(refusal);
        }

        // The check holds only for the rules that it has seen.
        let base = (!args.may_replace()).then_some(agreed.number);
        let file = Some(args.name());
        let call = endpoints::REPLACE_RULES.body(&ReplaceRules { base, file, ..request.clone() });
        match change(client, &call).await {
            Err(error) if error.has_cause(ErrorCause::RulesChanged) && Instant::now() < end => {
                sleep(POLL_INTERVAL).await;
            }
            outcome => return Ok(outcome?),
        }
    }
}

/// Prints what the changed alarms watch, and every alarm that watches nothing. The change is made even if that fails.
async fn print_watched(client: &Client, applied: &RulesApplied) {
    let Ok(rules) = client.get(&endpoints::EFFECTIVE_RULES.with("watches", true), TIMEOUT).await else { return };
    let changed: VecSet<&str> =
        applied.differences.iter().filter(|change| change.table == ALARM).map(|change| change.name.as_str()).collect();

    let mut warnings = Vec::new();
    let mut notes = Vec::new();
    for EffectiveRule { keys, watches, .. } in rules.alarms {
        let (Some(name), Some(Watched { count, first })) = (keys.get("name").and_then(Value::as_str), watches) else {
            continue;
        };
        if count == 0 {
            warnings
                .push(format!("warning: the alarm {name:?} watches nothing now; check its names with `sensorctl get`"));
        } else if changed.contains(name) {
            let more = and_more(count - first.len() as u64);
            notes.push(format!("the alarm {name:?} watches {}{more}", first.join(", ")));
        }
    }

    print_notes(notes.iter().take(LISTED_MAX));
    print_notes(warnings.iter().take(LISTED_MAX));
    if warnings.len() > LISTED_MAX {
        print_note(&format!("warning: {} more alarms watch nothing now", warnings.len() - LISTED_MAX));
    }
}

fn parse(agreed: &AgreedRules) -> Result<Vec<Table>, CliError> {
    let file = rules::parse(&agreed.text, "the agreed rules").map_err(|error| CliError::failed(error.to_string()))?;
    Ok(file.tables)
}

fn print_kept(retained: &[String]) {
    const NAMED_MAX: usize = 6;
    if retained.is_empty() {
        return;
    }
    let names = first_few(retained, NAMED_MAX);
    print_note(&format!("kept rules that were saved by commands or the web page: {names}. --prune removes them"));
}

fn print_differences(cx: &Context, applied: &RulesApplied, listed_max: usize) -> Result<(), CliError> {
    if cx.format.is_for_people() && applied.differences.is_empty() {
        print_note(if applied.changed {
            "only the order or the source of the rules differs"
        } else {
            "no rule differs"
        });
        return Ok(());
    }

    let unlisted = applied.differences.len().saturating_sub(listed_max);
    let rest = (unlisted > 0).then(|| format!("and {unlisted} more rules"));
    let listed = applied.differences.iter().take(listed_max);
    output::print_with(cx.format, applied, &applied.differences, |_| {
        listed.clone().map(lines).chain(rest.clone()).collect::<Vec<_>>().join("\n\n")
    })
}

/// Formats a rule's diff: `-` for removed lines, `+` for added ones.
fn lines(difference: &RuleDifference) -> String {
    let [before, after]: [Vec<&str>; 2] =
        [&difference.before, &difference.after].map(|text| text.iter().flat_map(|text| text.lines()).collect());
    let old = before.iter().map(|line| format!("{} {line}", if after.contains(line) { ' ' } else { '-' }));
    let new = after.iter().filter(|line| !before.contains(line)).map(|line| format!("+ {line}"));
    old.chain(new).collect::<Vec<_>>().join("\n")
}

/// Waits until all running gateways use the rule set that `applied` reports.
async fn wait_until_in_use(client: &Client, applied: &RulesApplied) -> Result<(), CliError> {
    let number = applied.number;
    let mut end = Instant::now() + SPREAD_TIMEOUT;
    let mut fewest_behind = usize::MAX;
    loop {
        let mut now = agreed_briefly(client).await?;
        if now.number < number {
            now.behind.push(now.answered_by);
        }
        if now.behind.is_empty() {
            print_note(&format!("version {number} of the rules is in use on all running gateways"));
            if !now.offline.is_empty() {
                print_note(&format!("offline, and catching up when they are back: {}", now.offline.join(", ")));
            }
            return Ok(());
        }

        // The timeout starts again whenever a gateway catches up.
        if now.behind.len() < fewest_behind {
            fewest_behind = now.behind.len();
            end = Instant::now() + SPREAD_TIMEOUT;
        } else if Instant::now() > end {
            let why = format!("rules {number} are agreed, and not in use yet on {}", now.behind.join(", "));
            return Err(
                CliError::unreachable(why).hint("they catch up by themselves; `sensorctl status` shows why not yet")
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}
