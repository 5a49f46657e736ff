//! `sensorctl doctor`: what is wrong with this machine or cluster, and what to do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::partition;
use crate::open_files;
use crate::print::hints::in_context;
use crate::print::output::{Column, size, text, until_full};
use crate::print::{output, time};
use crate::verbs::{outputs, status};
use sensorctl_api::devices::DeviceConflict;
use sensorctl_api::endpoints;
use sensorctl_api::model::{AccessState, DiskUse, Estimates, HistoryUse, NodeStatus, RegionStatus, Status};
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::text::{counted, first_few};
use sensorctl_values::vec_map::VecMap;

const TIMEOUT: Duration = Duration::from_secs(5);
const HOUR_MS: u64 = 3_600_000;

#[derive(Args)]
pub struct DoctorArgs {}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    ok: bool,
    findings: Vec<Finding>,
}

#[derive(Serialize)]
struct Finding {
    check: &'static str,
    ok: bool,
    /// True for a warning, which does not affect the exit code.
    warning: bool,
    what: String,
}

impl Finding {
    fn new(check: &'static str, ok: bool, what: String) -> Self {
        Self { check, ok, warning: false, what }
    }

    fn warning(check: &'static str, what: String) -> Self {
        Self { check, ok: true, warning: true, what }
    }
}

const COLUMNS: &[Column<Finding>] = &[
    text("check", |finding| finding.check.to_owned()),
    text("verdict", |finding| {
        match (finding.ok, finding.warning) {
            (false, _) => "wrong",
            (true, true) => "warning",
            (true, false) => "ok",
        }
        .to_owned()
    }),
    text("finding", |finding| in_context(&finding.what)),
];

pub(crate) async fn run(cx: &Context, _: DoctorArgs) -> Result<(), CliError> {
    let partition = cx.client().ok().as_ref().and_then(partition::describe_for);
    let mut findings = Vec::from_iter(partition.map(|sentence| Finding::new("partition", false, sentence)));
    if !cx.names_remote_gateway() {
        findings.extend([open_files(), home(cx)]);
    }
    match cluster(cx).await {
        Ok(found) => findings.extend(found),
        Err(error) => findings.push(Finding::new("cluster", false, error.message)),
    }

    let report = Report { schema: "sensorctl/doctor/v1", ok: findings.iter().all(|finding| finding.ok), findings };
    output::print(cx.format, &report, &report.findings, COLUMNS)?;
    if report.ok { Ok(()) } else { Err(CliError::silent(Kind::Unhealthy)) }
}

/// Runs the checks that need a gateway. Fails if none answers.
async fn cluster(cx: &Context) -> Result<Vec<Finding>, CliError> {
    let client = cx.client()?;
    let status = status::ask(&client).await?;
    let mut findings = vec![clocks(&status), versions(&status), health(&status)];

    // Estimates would wait for the regions behind a partition.
    if partition::named_in(&status).is_none()
        && let Ok(estimates) = client.get(&endpoints::FUSE, TIMEOUT).await
    {
        findings.push(sensors(&status, &estimates));
    }

    if let Ok(usage) = client.get(&endpoints::DISK, TIMEOUT).await {
        findings.push(disk(&usage));
        findings.extend(traffic(&status.regions, usage.pushed_bytes, usage.uptime_ms));
        if let Some(history_use) = &usage.history {
            findings.push(history(history_use));
            findings.extend(copies(&status, history_use));
        }
    }

    findings.extend(status::slow_disks::note(&status.nodes).map(|note| Finding::warning("disk", note)));
    findings.extend(warnings(&status));
    findings.extend(missing_sites(&client, &status).await);
    findings.extend(shared_devices(&client, &status).await);
    let local = client.target.cluster.as_ref().and_then(|name| cx.home.cluster(name).ok());
    let is_trial = local.is_some_and(|cluster| !cluster.is_part_of_fleet());
    findings.extend(access(&client, &status, is_trial).await);
    Ok(findings)
}

fn health(status: &Status) -> Finding {
    // A partition has a finding of its own.
    let problems: Vec<&Problem> = status.problems.iter().filter(|problem| problem.code != Code::Partition).collect();
    let what = match problems[..] {
        [] if status.healthy => "healthy".to_owned(),
        [] => "the gateways have not noticed the partition yet".to_owned(),
        _ => first_reasons(&problems),
    };
    Finding::new("cluster", status.healthy, what)
}

/// As many reasons as are about at most [`NAMED_MAX`] gateways together, and the number of the others.
fn first_reasons(problems: &[&Problem]) -> String {
    let mut named = BTreeSet::new();
    let mut shown = Vec::new();
    for problem in problems.iter().take(NAMED_MAX) {
        named.extend(&problem.gateways);
        if named.len() > NAMED_MAX {
            break;
        }
        shown.push(problem.text.clone());
    }

    let omitted = (problems.len() - shown.len()) as u64;
    if omitted > 0 {
        let noun = if shown.is_empty() { "problem" } else { "more problem" };
        shown.push(format!("`sensorctl status` lists {}", counted(omitted, noun)));
    }
    shown.join("; ")
}

fn clocks(status: &Status) -> Finding {
    let offset = status.nodes.iter().filter_map(|node| node.clock_offset_ms).map(i64::abs).max().unwrap_or(0);
    Finding::new("clocks", offset < 1000, format!("the clocks of two gateways differ by at most {offset} ms"))
}

/// Checks that all gateways run the same version, and lists the gateways of each version if they do not.
fn versions(status: &Status) -> Finding {
    let mut gateways = BTreeMap::<&str, Vec<&str>>::new();
    for node in status.nodes.iter().filter(|node| !node.version.is_empty()) {
        gateways.entry(node.version.as_str()).or_default().push(node.id.as_str());
    }

    let ok = gateways.len() <= 1;
    let each_max = NAMED_MAX / gateways.len().max(1);
    let mut listed: Vec<String> = Vec::new();
    for (version, ids) in gateways {
        let is_named = !ok && each_max > 0;
        listed.push(if is_named { format!("{version} ({})", first_few(ids, each_max)) } else { version.to_owned() });
    }

    let remedy = if ok {
        ""
    } else {
        "; install the same build on all gateways, then run `sensorctl restart NAME` for each that you changed"
    };
    Finding::new("versions", ok, format!("versions in use: {}{remedy}", listed.join(", ")))
}

/// Warns if a single failure would cost the top group its quorum or a receiver its sender, or if a file is not loaded.
fn warnings(status: &Status) -> impl Iterator<Item = Finding> {
    let notes = |code| status.warnings.iter().filter(move |note| note.code == code).map(|note| &note.text);
    let votes = notes(Code::FragileTop).map(|note| ("votes", note));
    let files = status.nodes.iter().filter_map(|node| Some(("config", node.own.config_note.as_ref()?)));
    let senders = notes(Code::SingleSender).chain(notes(Code::ReceiverOrphaned)).map(|note| ("alarms", note));
    votes.chain(senders).chain(files).map(|(check, what)| Finding::warning(check, what.clone()))
}

/// Warns of the sites that an output leaves out. Only a hub's outputs report those, so no uplink is crossed.
async fn missing_sites(client: &Client, status: &Status) -> Vec<Finding> {
    if status.regions.len() < 2 {
        return Vec::new();
    }
    let has_uplink = |id: &str| status.regions.iter().any(|region| region.id == id && region.uplink.is_some());
    let is_asked = |node: &NodeStatus| node.is_alive() && !has_uplink(&node.region);

    let survey = client.ask_each(status, is_asked, &endpoints::OUTPUTS, TIMEOUT).await;
    let notes = outputs::missing_site_notes(survey.answers.iter().flat_map(|answer| &answer.body.outputs));
    notes.into_iter().map(|note| Finding::warning("outputs", note)).collect()
}

/// Warns of probes that hide each other, since their readings name the same `device`.
async fn shared_devices(client: &Client, status: &Status) -> Option<Finding> {
    let survey = client.ask_each(status, |node| node.is_alive(), &endpoints::DEVICE_CONFLICTS, TIMEOUT).await;
    let conflicts = survey.answers.iter().flat_map(|answer| {
        answer.body.conflicts.iter().map(|DeviceConflict { device, channels: [first, second] }| {
            format!("{}:{first} and {second} (device {device:?})", answer.gateway)
        })
    });
    warning_about(
        "devices",
        &Vec::from_iter(conflicts),
        "these channels count as one sensor, although their values contradict each other:",
        "one can hide the alarm of the other, so give each probe its own `device`, such as logger-7/meat",
    )
}

/// Warnings about who may administer, files that all users can read, tokens of removed gateways, service accounts, and
/// writes from closed sockets.
async fn access(client: &Client, status: &Status, is_trial: bool) -> Vec<Finding> {
    let survey = client.ask_each(status, |node| node.is_alive(), &endpoints::ACCESS, TIMEOUT).await;
    let states = survey.answers.iter().map(|answer| (&answer.gateway, &answer.body));
    let open = states.clone().filter(|(_, state)| state.local_admin).map(|(id, _)| id.clone());
    let services = services(&Vec::from_iter(states.clone()), is_trial);
    let refusing = states.clone().filter(|(_, state)| state.closed_socket_writes > 0);
    let refusing = refusing.map(|(id, state)| format!("{id} ({})", counted(state.closed_socket_writes, "write")));
    let files = states.flat_map(|(id, state)| state.public_files.iter().map(move |path| format!("{id}: {path}")));

    let tokens = client.get(&endpoints::TOKENS, TIMEOUT).await.into_iter().flat_map(|listed| listed.tokens);
    let tokens = tokens.filter(|row| row.by_removed).map(|row| format!("{} of {}", row.name, row.by));

    let warnings = [
        warning_about(
            "admin",
            &Vec::from_iter(open),
            "any local user, proxy or forwarded port has admin access on",
            "run `sensorctl secure admin`",
        ),
        warning_about("files", &Vec::from_iter(files), "every user can read", "run `chmod o-rwx` on each"),
        warning_about(
            "tokens",
            &Vec::from_iter(tokens),
            "tokens of removed gateways are still valid:",
            "`sensorctl token rm NAME` revokes one",
        ),
        warning_about(
            "writes",
            &Vec::from_iter(refusing),
            "readings are lost: a local program closed its socket before its user was known, and was refused by",
            "let it wait for the answer, or give it a token from `sensorctl token write`",
        ),
    ];
    warnings.into_iter().flatten().chain(services).collect()
}

/// Warns of the gateways that service accounts use without a token. In a cluster of `cluster start`, they may.
fn services(states: &[(&String, &AccessState)], is_trial: bool) -> Vec<Finding> {
    let is_set = states.iter().any(|(_, state)| state.services_closed);
    let warning = |is_meant: &dyn Fn(&AccessState) -> bool, remedy: &str| {
        let gateways = states.iter().filter(|(_, state)| state.api_closed && is_meant(state));
        let gateways = Vec::from_iter(gateways.map(|(id, _)| (*id).clone()));
        warning_about("services", &gateways, "service accounts, such as that of a proxy, need no token on", remedy)
    };
    if is_trial && !is_set {
        return Vec::new();
    }

    let secure = "give tokens to those that use the API, then run `sensorctl secure services`";
    let upgrade = "the version there cannot tell them from other users: upgrade it";
    let upgrade = if is_set { upgrade.to_owned() } else { format!("{upgrade}, {secure}") };
    let kernel =
        "the kernel there does not name the user of a connection: set local = [] in [access] if a proxy runs there";
    let warnings = [
        warning(&|state| state.local_services == Some(true) && !state.services_closed, secure),
        warning(&|state| state.local_services == Some(true) && state.services_closed, kernel),
        warning(&|state| state.local_services.is_none(), &upgrade),
    ];
    warnings.into_iter().flatten().collect()
}

/// A warning about these names, if there are any.
fn warning_about(check: &'static str, names: &[String], what: &str, remedy: &str) -> Option<Finding> {
    let what = format!("{what} {}; {remedy}", first_few(names, LISTED_MAX));
    (!names.is_empty()).then_some(Finding::warning(check, what))
}

/// Advises filtered uplinks if the gateway passes many readings on, and several sites get all of them.
fn traffic(regions: &[RegionStatus], pushed_bytes: u64, uptime_ms: u64) -> Option<Finding> {
    const SITES_MIN: usize = 3;
    const BYTES_A_DAY_MAX: u64 = 300_000_000;

    let unfiltered = regions.iter().filter(|region| region.non_voting && region.uplink.is_none() && !region.closed);
    let sites: Vec<&str> = unfiltered.map(|region| &*region.id).collect();
    // The first seconds are no sample: trees are being learned.
    let bytes_a_day = pushed_bytes / (uptime_ms / 1000).max(60) * 86_400;
    (sites.len() >= SITES_MIN && bytes_a_day > BYTES_A_DAY_MAX).then(|| {
        let what = format!(
            "this gateway sends {} of readings a day, and each of {} gets those of all sites; to end that, set \
             node.uplink = \"filtered\" on their gateways. A site also uploads a copy for each site that it is linked \
             to; node.direct_links = false there leaves that to the hub",
            size(bytes_a_day),
            first_few(sites, LISTED_MAX)
        );
        Finding::warning("traffic", what)
    })
}

/// Warns of each gateway whose history is on its own disk only. `history` is that of the gateway that was asked.
fn copies(status: &Status, history: &HistoryUse) -> Vec<Finding> {
    let mut alone = Vec::new();
    for region in status.regions.iter().filter(|region| region.alive <= 1 && !region.copy_at_hub) {
        let members: Vec<_> = status.nodes.iter().filter(|node| node.region == region.id).collect();
        if let [only] = members[..] {
            alone.push(only.id.clone());
        }
    }

    let remedy = if status.regions.len() > 1 {
        "for a site, run `sensorctl regions copy SITE on`; else add a gateway, or make backups"
    } else {
        "add a gateway, or make backups"
    };
    let pruned = "this gateway is full, so only one disk has the older history of";
    let warnings = [
        warning_about("copies", &alone, "only one disk has the history of", remedy),
        warning_about("copies", &history.pruned_copies, pruned, "raise history.size_max at the hub, or make backups"),
    ];
    warnings.into_iter().flatten().collect()
}

/// Maximum names listed in a finding; `sensors` and `fuse --explain` list all sensors.
const LISTED_MAX: usize = 8;
/// Maximum gateways named in a finding that has several lists or sentences.
const NAMED_MAX: usize = 10;

/// Which sensors are faulty, or contradict those that measure the same thing.
fn sensors(status: &Status, fused: &Estimates) -> Finding {
    let faulty = status.nodes.iter().flat_map(|node| {
        node.own.faults.iter().map(|fault| (format!("{}:{}", node.id, fault.channel), fault.fault.to_string()))
    });
    // An estimate over all regions would judge a sensor by those of other sites.
    let of_regions = fused.estimates.iter().filter(|estimate| estimate.region.is_some());
    let rejected = of_regions.flat_map(|estimate| &estimate.rejected);
    let rejected = rejected.map(|row| (format!("{}:{}", row.node, row.channel), row.reason.clone()));
    let suspects: VecMap<String, String> = rejected.chain(faulty).collect();

    let what = if suspects.is_empty() {
        "no sensor is faulty, and none contradicts its neighbours".to_owned()
    } else {
        first_few(suspects.iter().map(|(name, why)| format!("{name} ({why})")), LISTED_MAX)
    };
    Finding::new("sensors", suspects.is_empty(), what)
}

/// Checks flash wear and disk usage.
fn disk(found: &DiskUse) -> Finding {
    let DiskUse { node, uptime_ms, written_bytes, free_bytes, ledger_bytes, ledger_bytes_a_year, .. } = found;
    let mut what = match written_bytes {
        Some(bytes) if *uptime_ms >= HOUR_MS => {
            format!("{node} writes {} a day; its", size(bytes * 24 * HOUR_MS / uptime_ms))
        }
        Some(bytes) => format!("{node} has written {} in {} min; its", size(*bytes), uptime_ms / 60_000),
        None => format!("{node}'s"),
    };
    what += &format!(" ledger grows to {} and then by {} a year", size(*ledger_bytes), size(*ledger_bytes_a_year));
    if let Some(free) = free_bytes {
        what += &format!("; {} are free", size(*free));
    }

    Finding::new("disk", free_bytes.is_none_or(|free| free > ledger_bytes + 10 * ledger_bytes_a_year), what)
}

/// Checks how far back the history goes and how full it is.
fn history(found: &HistoryUse) -> Finding {
    let HistoryUse { bytes, size_max, written_bytes, since, minutes_since, hours_since, full_in_days, .. } = found;
    if let Some(copy) = &found.copy {
        return Finding::warning("history", format!("{copy}; only other gateways have the rest"));
    }
    if !found.incomplete.is_empty() {
        let names = found.incomplete.join(", ");
        return Finding::warning("history", format!("lacks blocks of {names}; `sensorctl status` says what to do"));
    }

    // A tenth of the history's size is for hour summaries, and another for readings without a `keep` rule.
    if let Some(needed) = found.retention_bytes.filter(|needed| *needed > size_max / 10 * 8) {
        let what = format!(
            "the readings that rules keep will take about {}, and the history has {} for all: raise history.size_max, \
             or shorten `keep`",
            size(needed),
            size(*size_max)
        );
        return Finding::warning("history", what);
    }

    let reach = since.as_ref().map_or_else(
        || "the first readings are sealed after a full hour".to_owned(),
        |since| format!("all readings since {}", time::date_time(since)),
    );
    // Rollups are worth mentioning only once they reach back further.
    let sums = [("minutes", minutes_since), ("hours", hours_since)].into_iter().filter_map(|(what, from)| {
        let from = from.as_ref().filter(|from| since.as_ref().is_none_or(|since| *from < since))?;
        Some(format!(", {what} since {}", time::date_time(from)))
    });
    let sums: String = sums.collect();

    let bytes = size(*bytes);
    let size_max = size(*size_max);
    let written = size(*written_bytes);
    let full = full_in_days.map_or_else(String::new, |days| format!(" {}", until_full(days)));
    let headers = found.excess_header_bytes.map_or_else(String::new, |excess| {
        format!("; {} of block headers come on top of the limit, since proofs need them", size(excess))
    });
    let what = format!(
        "{reach}{sums}; {bytes} of {size_max}, and the oldest go when it is full{full}{headers}; {written} written in the \
         last day"
    );
    Finding::new("history", true, what)
}

/// Links and clients need a descriptor each.
fn open_files() -> Finding {
    let (now, _) = open_files::limits();
    let what =
        format!("the limit on open files of this shell is {now}; a gateway with clients may need 2000 (`ulimit -n`)");
    Finding::new("open files", now >= 1024, what)
}

fn home(cx: &Context) -> Finding {
    let dir = cx.home.cluster_dir("probe");
    let probe = dir.parent().map(std::fs::create_dir_all);
    match probe {
        Some(Err(error)) => Finding::new("home", false, format!("{}: {error}", dir.display())),
        _ => Finding::new("home", true, "the directory for local clusters is writable".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_is_advised_only_for_much_traffic_to_several_unfiltered_sites() {
        let site = r#"{"id":"shop","leader":null,"term":1,"checkpoint":null,"alive":1,"voters":1,"non_voting":true}"#;
        let site: RegionStatus = serde_json::from_str(site).unwrap();
        let filtered = RegionStatus { uplink: Some(Default::default()), ..site.clone() };
        let is_advised = |site: &RegionStatus, count, mb: u64| {
            traffic(&vec![site.clone(); count], mb * 1_000_000, 24 * HOUR_MS).is_some()
        };
        let advice = traffic(&vec![site.clone(); 12], 3_000_000_000, 24 * HOUR_MS).unwrap().what;
        assert!(advice.contains("node.uplink") && advice.contains("node.direct_links"), "{advice}");
        assert!(!is_advised(&site, 12, 100) && !is_advised(&site, 1, 3000) && !is_advised(&filtered, 12, 3000));
    }

    #[test]
    fn a_sensor_that_contradicts_those_of_its_region_is_reported() {
        let fused = |region: &str, rejected: &str| -> Estimates {
            let text = format!(
                r#"{{"schema":"","time":"","estimates":[{{"quantity":"temp","group":"hall","region":{region},"value":20,"unit":"°C",
                    "sigma":0.1,"interval":null,"n":4,"used":3,"rejected":[{rejected}],"stale":0,"tolerates":1,
                    "status":"ok","inflation":1,"oldest_age_ms":0,"newest_age_ms":0}}]}}"#
            );
            serde_json::from_str(&text).unwrap()
        };
        let status = status_of(&[]);
        let rejected = r#"{"node":"gw-2","channel":"hall/temp","reason":"outlier"}"#;
        let outlier = sensors(&status, &fused(r#""eu""#, rejected));
        assert_eq!((outlier.ok, outlier.what.as_str()), (false, "gw-2:hall/temp (outlier)"));
        assert!(sensors(&status, &fused(r#""eu""#, "")).ok);
        assert!(sensors(&status, &fused("null", rejected)).ok, "the sensors of other regions are no measure");
    }

    #[test]
    fn a_finding_names_at_most_ten_gateways_and_all_of_a_few() {
        let named = |finding: &Finding| finding.what.matches("gw-").count();
        let fleet = |count: usize| {
            let names: Vec<String> = (0..count).map(|number| format!("gw-{number}")).collect();
            let dead = |name| Problem::of_gateway(Code::VoterLost, name, format!("voter {name} is dead"));
            Status { problems: names.iter().map(dead).collect(), healthy: false, ..status_of(&names) }
        };

        let many = fleet(299);
        assert_eq!((named(&health(&many)), named(&versions(&many))), (10, 9));
        assert!(health(&many).what.ends_with("gw-9 is dead; `sensorctl status` lists 289 more problems"));
        let names: Vec<String> = many.nodes.iter().map(|node| node.id.clone()).collect();
        assert_eq!(named(&warning_about("copies", &names, "alone:", "add one").unwrap()), LISTED_MAX);

        let differing = |some: &[String]| Problem {
            gateways: some.to_vec(),
            ..Problem::new(Code::RulesDiffer, "warm", format!("the files differ ({})", some.join(", ")))
        };
        assert_eq!(named(&health(&Status { problems: names.chunks(4).map(differing).collect(), ..many })), 8);

        assert_eq!(health(&fleet(2)).what, "voter gw-0 is dead; voter gw-1 is dead");
        assert_eq!(named(&versions(&fleet(9))), 9);
    }

    #[test]
    fn each_reason_why_service_accounts_need_no_token_has_its_own_remedy() {
        let warnings = |gateways: &[(bool, Option<bool>)], is_trial| {
            let released = r#"{"schema":"","links_closed":true,"api_closed":true,"gateways":[],"callers":[]}"#;
            let released: AccessState = serde_json::from_str(released).unwrap();
            let states =
                Vec::from_iter(gateways.iter().enumerate().map(|(number, &(services_closed, local_services))| {
                    (format!("gw-{number}"), AccessState { services_closed, local_services, ..released.clone() })
                }));
            let findings = services(&Vec::from_iter(states.iter().map(|(id, state)| (id, state))), is_trial);
            findings.into_iter().map(|finding| finding.what).collect::<Vec<_>>().join("\n")
        };
        let (unset, old, works, blind) = ((false, Some(true)), (false, None), (true, Some(false)), (true, Some(true)));

        assert_eq!([warnings(&[works], false), warnings(&[unset, old], true)], ["", ""]);
        for existing in [unset, old] {
            assert!(warnings(&[existing], false).contains("`sensorctl secure services`"));
        }
        let mixed = warnings(&[works, old, blind], true);
        assert!(mixed.contains("on gw-1; the version") && mixed.contains("on gw-2; the kernel"), "{mixed}");
        assert!(!mixed.contains("gw-0") && !mixed.contains("secure"), "{mixed}");
    }

    /// A healthy cluster whose gateways run three versions in turn.
    fn status_of(gateways: &[String]) -> Status {
        let nodes = gateways.iter().enumerate().map(|(number, id)| NodeStatus {
            id: id.clone(),
            version: format!("0.1.{}", number % 3),
            ..NodeStatus::default()
        });
        let empty = r#"{"schema":"","healthy":true,"reasons":[],"cluster":{"name":"lab","id":null},"mode":"flat","leader":null,
            "term":0,"checkpoint":null,"nodes":[],"regions":[],"converged":null,"answered_by":"gw-1"}"#;
        Status { nodes: nodes.collect(), ..serde_json::from_str(empty).unwrap() }
    }
}
