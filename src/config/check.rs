//! Validation of settings and of the constraints between them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use glob::Pattern;

use crate::access::{AccessConfig, is_origin};
use crate::declare::Ranges;
use crate::error::ConfigError;
use crate::findings::{Findings, MissingSecret};
use crate::joined::ExplicitSettings;
use crate::mqtt::{self, MqttConfig};
use crate::node::{IN_MEMORY, NodeConfig};
use crate::path_settings::PathError;
use crate::raw::{RawLogFormat, RawNode};
use crate::tls::read_certificate;
use crate::token::TokenSource;
use crate::tuning::DefaultAck;
use crate::{address, alarms, fusion, level, outputs, paths, receivers, units};
use sensorctl_core::data::roster::Role;
use sensorctl_core::interface::params::{AlarmParams, Params, UplinkKind};
use sensorctl_runtime::telemetry::LogFormat;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::spelling::check_label;

/// Checks everything and reports all findings at once.
///
/// `data_base` is the base of a relative data directory, and `folder` that of the file, if the settings are in one.
pub(crate) fn node(
    mut raw: RawNode,
    mut f: Findings<'_>,
    data_base: &Path,
    folder: Option<&Path>,
) -> Result<NodeConfig, ConfigError> {
    let id = NodeId::new(&raw.node.id).map_err(|error| f.add(&["node", "id"], format!("is refused: {error}"))).ok();
    let region = RegionId::new(&raw.node.region);
    let region = region.map_err(|error| f.add(&["node", "region"], format!("is refused: {error}"))).ok();
    let region_label = Some(raw.node.region_label.clone()).filter(|label| !label.is_empty());
    if let Err(why) = region_label.as_deref().map_or(Ok(()), check_label) {
        f.add(&["node", "region_label"], why);
    }
    let voters = voters(&raw, &mut f);
    addresses(&mut raw, &mut f);
    let mut api_hosts = api_hosts(&raw, &mut f);
    let public_url = receivers::public_url(&raw.node.public_url);
    let public_url = public_url.map_err(|why| f.add(&["node", "public_url"], why)).ok().flatten();
    api_hosts.extend(public_url.as_ref().and_then(|url| Pattern::new(&Pattern::escape(url.domain()?)).ok()));
    // `raw` stays as it was written, for `config show` and to find changes.
    let mut resolved = raw.clone().resolved(folder);
    let access = access(&resolved, &mut f);
    raw.state.check_ranges("state", &mut f);
    raw.history.check_ranges("history", &mut f);
    raw.gossip.check(&raw.state, &mut f);
    raw.liveness.check(&mut f);
    raw.consensus.check(&mut f);
    raw.hierarchy.check(&mut f);
    let [lowest, highest] = raw.node.protocol;
    if lowest == 0 || lowest > highest {
        f.add(
            &["node", "protocol"],
            format!("is [{lowest}, {highest}]; write the lowest and the highest protocol version, both 1 or more"),
        );
    }
    if raw.cluster.name.is_empty() || raw.cluster.name.len() > 64 {
        f.add(&["cluster", "name"], "must have 1 to 64 characters");
    }
    let log_level = level::filter(&raw.log.level).map_err(|why| f.add(&["log", "level"], why)).unwrap_or_default();
    let data_dir = data_dir(&raw.node.data_dir, data_base, &mut f);
    let mqtt = mqtt_and_sources(&mut resolved, folder, &mut f);
    let (rules, fusion) = fusion::check(&raw.fusion, &raw.node.id, &raw.sources, &mut f);
    fusion::warn(&raw.fusion, &rules, &mut f);
    fusion::warn_of_inputs(&raw.fusion, &rules, &mut f);
    let alarms = alarms::check(&raw.alarm, &mut f);
    receivers::check(&resolved.send, &mut f);
    receivers::warn(&resolved.send, &mut f);
    let regions: Vec<&str> = raw.cluster.voters.keys().chain([&raw.node.region]).map(String::as_str).collect();
    alarms::warn(&raw.alarm, &raw.send, &raw.fusion, &regions, &mut f);
    outputs::check(&mut resolved.outputs, raw.history.keep, &mut f);
    named_files(&mut resolved, folder, &mut f);
    let units = units::check(&raw.units, &mut f);
    let doubts = f.finish()?;

    let id = id.expect("checked above");
    let region = region.expect("checked above");
    let advertise = if raw.node.advertise.is_empty() { &raw.node.listen } else { &raw.node.advertise };
    let mut params = Params {
        region_label,
        api: (!raw.node.api.is_empty()).then(|| reached(&raw.node.api, advertise).into()),
        bootstrap: raw.cluster.bootstrap.iter().map(|addr| addr.as_str().into()).collect(),
        initial_voters: voters,
        fusion: rules,
        estimates: raw.fusion.in_checkpoints,
        versions: (lowest, highest),
        alarms: AlarmParams {
            rules: alarms.iter().map(|rule| rule.rule().clone()).collect(),
            sends: receivers::alarm_names(&raw.send),
        },
        software: crate::version::get().to_owned(),
        ..Params::new(&raw.cluster.name, id, region, advertise.as_str().into())
    };
    raw.state.apply(&mut params);
    raw.gossip.apply(&mut params.gossip);
    raw.liveness.apply(&mut params.liveness);
    raw.consensus.apply(&mut params.consensus);
    raw.hierarchy.apply(&mut params);
    params.history.flushes_by_default = raw.history.default_ack == DefaultAck::History;
    params.uplink.metered = raw.node.uplink == UplinkKind::Metered;
    params.uplink.filtered = raw.node.uplink == UplinkKind::Filtered;
    params.uplink.direct_links = raw.node.direct_links;
    let offset = raw.node.clock_offset.0.as_millis();
    Ok(NodeConfig {
        params,
        listen: raw.node.listen.clone(),
        api_listen: (!raw.node.api.is_empty()).then(|| raw.node.api.clone()),
        api_hosts,
        public_url: public_url.map(String::from),
        access,
        data_dir,
        history_bytes_max: raw.history.keep.then_some(raw.history.size_max),
        clock_offset_ms: i64::try_from(offset).unwrap_or(i64::MAX),
        log_level,
        log_format: match raw.log.format {
            RawLogFormat::Text => LogFormat::Text,
            RawLogFormat::Json => LogFormat::Json,
        },
        fusion,
        sends: resolved.send,
        mqtt,
        outputs: resolved.outputs,
        sources: resolved.sources,
        units,
        doubts,
        skipped: Vec::new(),
        explicit: ExplicitSettings::default(),
        origin: None,
        raw,
    })
}

/// The API's advertised address. A wildcard listen address is replaced by the node's advertised host.
fn reached(api: &str, advertise: &str) -> String {
    if let Some((host, port)) = api.rsplit_once(':')
        && let Some((advertised, _)) = advertise.rsplit_once(':')
        && host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    {
        return format!("{advertised}:{port}");
    }
    api.to_owned()
}

fn voters(raw: &RawNode, f: &mut Findings<'_>) -> BTreeMap<RegionId, Vec<NodeId>> {
    let mut voters = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for (region, names) in &raw.cluster.voters {
        let path = ["cluster", "voters", region];
        let region_id = match RegionId::new(region) {
            Ok(region_id) => region_id,
            // Already reported for `node.region`.
            Err(_) if *region == raw.node.region => continue,
            Err(error) => {
                f.add(&path, format!("is refused: {error}"));
                continue;
            }
        };
        if names.is_empty() {
            f.add(&path, "is empty; a region needs a voter, three or five are usual");
        }

        let mut ids = Vec::new();
        for name in names {
            match NodeId::new(name) {
                Ok(id) if seen.insert(id.clone()) => ids.push(id),
                Ok(id) => f.add(&path, format!("names {id}, which is listed already")),
                // Already reported for `node.id`.
                Err(_) if *name == raw.node.id => {}
                Err(error) => f.add(&path, format!("is refused: {error}")),
            }
        }
        voters.insert(region_id, ids);
    }

    // With a token, the gateway receives the missing settings when it joins.
    if raw.access.token.is_empty() && raw.cluster.bootstrap.is_empty() {
        check_without_bootstrap(raw, &voters, f);
    }
    voters
}

/// Checks that a gateway with neither a token nor bootstrap addresses can found its cluster alone.
fn check_without_bootstrap(raw: &RawNode, voters: &BTreeMap<RegionId, Vec<NodeId>>, f: &mut Findings<'_>) {
    if raw.cluster.voters.is_empty() {
        let why = "must list the cluster's initial voters, for instance main = [\"gw-1\", \"gw-2\", \"gw-3\"]; \
                   or name cluster.bootstrap addresses to join a cluster that exists, or an access.token to join a closed one";
        f.add(&["cluster", "voters"], why);
    }

    // A region that was added later is not among the initial ones: its nodes find the cluster by an address.
    if !voters.is_empty() && !raw.cluster.voters.contains_key(&raw.node.region) {
        let why = "has no voters for this node's region";
        f.add(&["cluster", "voters"], format!("{why} {}", raw.node.region));
    }

    let has_other_voters = voters.values().flatten().any(|voter| voter.as_str() != raw.node.id);
    if has_other_voters {
        f.add(&["cluster", "bootstrap"], "is empty, so the other voters cannot be found; name their peer addresses");
    }
}

fn addresses(raw: &mut RawNode, f: &mut Findings<'_>) {
    let node = &mut raw.node;
    check_address(&["node", "listen"], &mut node.listen, f);
    if !node.api.is_empty() {
        check_address(&["node", "api"], &mut node.api, f);
        // For port 0 the system chooses a free one each time.
        if node.api == node.listen && !node.api.ends_with(":0") {
            f.add(&["node", "api"], "is the same address as node.listen; peers and clients need a port each");
        }
    }
    if !node.advertise.is_empty() {
        check_address(&["node", "advertise"], &mut node.advertise, f);
    } else if node.listen.starts_with("0.0.0.0") || node.listen.starts_with("[::]") {
        f.add(&["node", "advertise"], "must say where peers reach this node, since node.listen is a wildcard address");
    }
    for addr in &mut raw.cluster.bootstrap {
        check_address(&["cluster", "bootstrap"], addr, f);
    }
}

/// Validates an address, and strips its scheme and trailing slash.
fn check_address(path: &[&str], value: &mut String, f: &mut Findings<'_>) {
    match address::plain(value) {
        Ok(plain) if plain == *value => {}
        Ok(plain) => {
            f.warn(path, format!("is read as {plain:?}; write it so"));
            *value = plain;
        }
        Err(why) => return f.add(path, format!("is refused: {why}")),
    }
    let port = value.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
    if !matches!(port, Some(Ok(_))) {
        f.add(path, format!("is {value:?}; write HOST:PORT, for instance \"127.0.0.1:7401\""));
    }
}

/// The data directory, `None` for none.
fn data_dir(text: &str, folder: &Path, f: &mut Findings<'_>) -> Option<PathBuf> {
    if text == IN_MEMORY {
        return None;
    }
    let path = paths::resolve(text, folder).map_err(|why| f.add(&["node", "data_dir"], why)).ok()?;
    if text.starts_with(['~', '$']) && path == folder.join(text) {
        let why = format!("is the folder {}, taken literally since it exists; write its whole path", path.display());
        f.warn(&["node", "data_dir"], why);
    }
    Some(path)
}

fn api_hosts(raw: &RawNode, f: &mut Findings<'_>) -> Vec<Pattern> {
    let mut patterns = Vec::new();
    for host in &raw.node.api_hosts {
        let is_name = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "/:@".contains(c));
        match Pattern::new(&host.to_ascii_lowercase()) {
            Ok(pattern) if is_name => patterns.push(pattern),
            _ => f.add(
                &["node", "api_hosts"],
                format!("names {host:?}; write names without scheme and port, for instance \"sensors.example.org\""),
            ),
        }
    }
    patterns
}

fn access(raw: &RawNode, f: &mut Findings<'_>) -> AccessConfig {
    let a = &raw.access;
    if a.anyone.contains(&Role::Admin) {
        let why = "has \"admin\": whoever reaches the API of a closed cluster can change it";
        f.warn(&["access", "anyone"], why);
    }

    let certificate = (!a.certificate.is_empty()).then(|| PathBuf::from(&a.certificate));
    if let Some(Err(why)) = certificate.as_deref().map(read_certificate) {
        f.add(&["access", "certificate"], why);
    }

    let token = TokenSource::of(&a.token);
    // A token that was already used may stay in place, even if malformed.
    if let Some(text @ TokenSource::Text(_)) = &token
        && let Err(why) = text.read()
    {
        f.warn(&["access", "token"], why);
    }
    if token.is_some() && raw.node.data_dir == IN_MEMORY {
        let why = "needs a data directory: without one the gateway needs a new token at each start";
        f.add(&["access", "token"], why);
    }

    for wrong in a.embed_in.iter().filter(|origin| !is_origin(origin)) {
        f.add(
            &["access", "embed_in"],
            format!("has {wrong:?}, which is not an origin; write it as \"https://HOST:PORT\", without a path"),
        );
    }

    let local = a.local.clone();
    let anyone = a.anyone.clone();
    let embed_in = a.embed_in.clone();
    AccessConfig { token, local, anyone, certificate, embed_in, file_with_secrets: None }
}

/// Checks `[mqtt]`, and the sources, which may use its broker.
pub(crate) fn mqtt_and_sources(
    resolved: &mut RawNode,
    folder: Option<&Path>,
    f: &mut Findings<'_>,
) -> Option<MqttConfig> {
    let mqtt = mqtt::check(&resolved.mqtt, &resolved.cluster.name, f);

    f.source_names = resolved.sources.iter().map(|source| source.name().to_owned()).collect();
    let mut names = BTreeSet::new();
    for (index, source) in resolved.sources.iter_mut().enumerate() {
        let index = index.to_string();
        let mut add = |key, why: String| f.add(&["sources", &index, key], why);
        if !names.insert(source.name().to_owned()) {
            add("name", "is used by another source; give each a name of its own".to_owned());
        }
        for (key, why) in source.findings() {
            add(key, why);
        }
        source.prepare(mqtt.as_ref().map(|mqtt| &mqtt.broker), &mut add);

        for (key, why) in folder.map(|folder| source.warnings(folder)).unwrap_or_default() {
            f.warn(&["sources", &index, key], why);
        }
    }
    mqtt
}

/// Checks every setting that names a file or a program.
pub(crate) fn named_files(resolved: &mut RawNode, folder: Option<&Path>, f: &mut Findings<'_>) {
    for setting in resolved.paths() {
        match setting.check(folder.is_some()) {
            Err(why @ PathError::Missing(_)) if f.missing_secret == MissingSecret::Warning => {
                f.warn(&setting.location(), why)
            }
            Err(why) => f.add(&setting.location(), why),
            Ok(()) if setting.has_malformed_token() => {
                f.warn(&setting.location(), "must name a file with the token alone, on one line")
            }
            Ok(()) => {}
        }
    }
}
