//! What alarms watch: resolves the names in their rules, and lists the sensors, rooms, gateways or regions that match.

use serde_json::{Map, Value};

use crate::fusion::EstimateFilter;
use crate::http::error::Failure;
use crate::http::routes::{fuse, readings};
use crate::http::state::Api;
use crate::names::{Names, PrefixIndex};
use crate::status::members;
use crate::status::regions::is_answering;
use sensorctl_api::effective_rules::Watched;
use sensorctl_api::model::{EstimateRow, ReadingRow, Readings};
use sensorctl_core::data::alarm::about::About;
use sensorctl_core::data::alarm::rule::Rule;
use sensorctl_core::data::alarm::silence::Silence;
use sensorctl_core::data::ledger::rules::{ALARM, Table};
use sensorctl_core::interface::view::View;
use sensorctl_values::id::RegionId;
use sensorctl_values::pattern::Pattern;

/// Maximum number of subjects that are named for one alarm.
pub(super) const NAMED_MAX: usize = 5;
/// The keys of an alarm that decide what it watches.
const KEYS: [&str; 9] = ["name", "group", "sensor", "gateway", "region", "quantity", "above", "below", "when"];

/// Everything that alarms can watch now.
pub(super) struct Subjects {
    readings: Vec<ReadingRow>,
    estimates: Vec<EstimateRow>,
    /// The regions that were asked for their readings, and did not answer.
    silent: Vec<String>,
    view: View,
    by_channel: PrefixIndex,
    by_group: PrefixIndex,
}

/// One thing that an alarm watches.
pub(super) struct Subject<'a> {
    pub name: String,
    region: &'a str,
    about: About,
    /// `None` for a gateway or a region.
    pub measured: Option<Measured<'a>>,
}

/// What a sensor or a room measures.
#[derive(Clone, Copy)]
pub(super) struct Measured<'a> {
    /// `None` if it has no current one.
    pub value: Option<f64>,
    pub sigma: Option<f64>,
    pub unit: Option<&'a str>,
}

impl Subjects {
    pub(super) async fn of(api: &Api) -> Result<Self, Failure> {
        let all = EstimateFilter::default();
        let (readings, estimates) =
            tokio::join!(readings::latest(api, readings::parse_pattern(None)?, false), fuse::latest(api, &all, false));
        let Readings { readings, forwarded, .. } = readings?;
        let estimates = estimates?.estimates;
        let silent = forwarded.into_iter().filter(|asked| asked.node.is_none()).map(|asked| asked.region).collect();
        let view = api.node.inspect(members::view).await?;

        let by_channel = PrefixIndex::new(readings.iter().map(|row| &row.channel));
        let by_group = PrefixIndex::new(estimates.iter().map(|row| &row.group));
        Ok(Self { readings, estimates, silent, view, by_channel, by_group })
    }

    /// Replaces a word or a label in these alarms by the pattern or room that it stands for. Returns a note for each.
    pub(super) fn resolve<'a>(
        &self,
        groups: Vec<Map<String, Value>>,
        tables: impl Iterator<Item = &'a mut Table>,
    ) -> Vec<String> {
        let names = Names::new(groups, &self.readings);
        let is_group = |name: &str| !self.by_group.candidates(name).is_empty() || names.may_be_room(name);

        let mut notes = Vec::new();
        for table in tables.filter(|table| table.kind == ALARM) {
            let alarm = table.name().to_owned();
            for (key, value) in &mut table.keys {
                let Some(text) = value.as_str().filter(|text| !text.contains(['*', '?', '[', ':'])) else { continue };
                let meant = match key.as_str() {
                    "sensor" if !names.is_literal(text) => names.pattern_for(text),
                    "group" if !is_group(text) => names.room(text),
                    _ => None,
                };

                if let Some(meant) = meant {
                    notes.push(format!("in the alarm {alarm:?}, {key} = {text:?} stands for {meant:?}"));
                    *value = meant.into();
                } else if key == "sensor"
                    && !names.is_literal(text)
                    && let Some(room) = names.room(text)
                {
                    notes.push(format!(
                        "in the alarm {alarm:?}, sensor = {text:?} matches nothing, since no one pattern has just the \
                         sensors of that room; write group = {room:?}"
                    ));
                }
            }
        }
        notes
    }

    /// What the alarm with these keys watches.
    pub(super) fn watched_by(&self, keys: &Map<String, Value>) -> Watched {
        let found = self.of_alarm(keys);
        Watched { count: found.len() as u64, first: found.into_iter().take(NAMED_MAX).map(|it| it.name).collect() }
    }

    /// Whether a silence covers any subject of the alarm with these keys. One for all subjects also covers future ones.
    pub(super) fn are_covered(&self, keys: &Map<String, Value>, silence: &Silence) -> bool {
        let is_for_all = silence.about.is_none() && silence.region.is_none();
        let covers = |Subject { region, about, .. }: &Subject<'_>| {
            silence.region.as_ref().is_none_or(|wanted| wanted.as_str() == *region) && silence.names_subject(about)
        };
        is_for_all || self.of_alarm(keys).iter().any(covers)
    }

    /// The regions in which the alarm with these keys would watch sensors, and which do not answer.
    pub(super) fn silent_regions(&self, keys: &Map<String, Value>) -> Vec<RegionId> {
        let text = |key: &str| keys.get(key).and_then(Value::as_str);
        let pattern = text("sensor").and_then(|text| Pattern::parse(text).ok());
        let gateway = pattern.as_ref().and_then(Pattern::only_node);
        let home = self.view.members.iter().find(|member| Some(member.node.as_str()) == gateway);

        let regions = self.view.regions.iter().map(|region| &region.id).filter(|id| {
            let is_silent = self.silent.iter().any(|name| name == id.as_str()) || !is_answering(&self.view, id);
            is_silent && applies_in(keys, id.as_str()) && home.is_none_or(|home| home.region == **id)
        });
        if text("group").or(text("sensor")).is_some() { regions.cloned().collect() } else { Vec::new() }
    }

    /// The subjects of the alarm with these keys; none if the keys are no valid rule.
    pub(super) fn of_alarm(&self, keys: &Map<String, Value>) -> Vec<Subject<'_>> {
        let known = keys.iter().filter(|(key, value)| KEYS.contains(&key.as_str()) && !value.is_null());
        let rule = serde_json::from_value::<Rule>(known.map(|(key, value)| (key.clone(), value.clone())).collect());
        let Some(rule) = rule.ok().and_then(|rule| rule.check().ok()) else { return Vec::new() };
        let applies_in = |region: &str| applies_in(keys, region);

        let mut found = Vec::new();
        if let Some(pattern) = rule.rule().sensor.as_deref().and_then(|text| Pattern::parse(text).ok()) {
            let rows =
                self.by_channel.candidates(pattern.channel_glob()).into_iter().map(|index| &self.readings[index]);
            let rows = rows.filter(|row| pattern.matches(&row.region, &row.node, &row.channel));
            found.extend(rows.filter(|row| applies_in(&row.region)).map(|row| {
                let name = format!("{}:{}", row.node, row.channel);
                let about = About { sensor: Some(name.clone()), ..About::default() };
                let value = if row.stopped.is_some() { None } else { row.value };
                let measured = Some(Measured { value, sigma: row.sigma, unit: row.unit.as_deref() });
                Subject { about, region: &row.region, name, measured }
            }));
        } else if let Some(glob) = &rule.rule().group {
            let rows = self.by_group.candidates(glob).into_iter().map(|index| &self.estimates[index]);
            let watched = rows.filter(|row| {
                let region = row.region.as_deref();
                region.is_some_and(applies_in)
                    && rule.watches_group(&row.group, region != Some(&row.group), &row.quantity)
            });
            found.extend(watched.map(|row| Subject {
                name: self.name_of(row),
                region: row.region.as_deref().unwrap_or_default(),
                about: About { group: Some(row.group.clone()), ..About::default() },
                measured: Some(Measured { value: row.value, sigma: row.sigma, unit: row.unit.as_deref() }),
            }));
        } else {
            let gateways = self.view.members.iter().filter(|member| applies_in(member.region.as_str()));
            let gateways = gateways
                .map(|member| (&member.region, About { gateway: Some(member.node.to_string()), ..About::default() }));
            let regions = self.view.regions.iter();
            let regions = regions
                .map(|region| (&region.id, About { other_region: Some(region.id.to_string()), ..About::default() }));
            let watched = gateways.chain(regions).filter(|(region, about)| rule.matches(region, about));
            found.extend(watched.filter_map(|(region, about)| {
                let name = about.gateway.as_ref().or(about.other_region.as_ref())?.clone();
                Some(Subject { name, region: region.as_str(), about, measured: None })
            }));
        }
        found
    }

    /// An estimate's name, with its region where that could be ambiguous.
    fn name_of(&self, row: &EstimateRow) -> String {
        match &row.region {
            Some(region) if self.view.regions.len() > 1 && *region != row.group => {
                let known = self.view.regions.iter().find(|known| known.id.as_str() == region);
                let region = known.and_then(|known| known.label.as_ref()).unwrap_or(region);
                format!("{} of {} in {region}", row.quantity, row.group)
            }
            _ => format!("{} of {}", row.quantity, row.group),
        }
    }
}

fn applies_in(keys: &Map<String, Value>, region: &str) -> bool {
    let regions = keys.get("regions").and_then(Value::as_array).filter(|regions| !regions.is_empty());
    regions.is_none_or(|regions| regions.iter().any(|listed| listed == region))
}
