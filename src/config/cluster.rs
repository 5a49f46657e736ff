//! A local cluster's file: its nodes, and what they have in common.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::duration::Span;
use crate::error::{ConfigError, typed};
use crate::findings::{Findings, MissingSecret};
use crate::locator::Locator;
use crate::parse::{self, SettingsFile};
use crate::raw::RawNode;
use crate::sources::{SimulatedSource, SourceConfig, SystemSource};
use crate::{address, check};
use sensorctl_core::interface::params::{CROWD, ConsensusParams, LivenessParams};
use sensorctl_values::vec_map::VecSet;

/// Generated clusters with more nodes than this count as large for one machine.
const MANY: usize = 30;
/// Budget of readings per second that all nodes together store, replicas included.
const STORED_PER_SECOND: u64 = 5_000;
/// Bootstrap peers of a node: how many in its own region, and how many other regions supply one each.
const BOOTSTRAP_OWN: usize = 5;
const BOOTSTRAP_REMOTE: usize = 5;

/// Peer ports start at this plus one; API ports are 100 above the peer ports.
pub const BASE_PORT: u16 = 7400;
const API_OFFSET: u16 = 100;

/// A local cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// Its name.
    pub name: String,
    /// Where its ports begin.
    #[serde(default = "base_port")]
    pub base_port: u16,
    /// Settings of every node, by section, over the defaults.
    #[serde(default)]
    pub defaults: Table,
    /// Its nodes.
    pub nodes: Vec<ClusterNode>,
    /// The cluster file's directory: the base of the files that its settings name.
    #[serde(skip)]
    pub folder: PathBuf,
}

/// One node of a local cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterNode {
    /// Its name.
    pub id: String,
    /// Its region.
    #[serde(default = "main_region")]
    pub region: String,
    /// Whether it is an initial voter.
    #[serde(default = "yes")]
    pub voter: bool,
    /// Peer address, if not the one that follows from the base port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<String>,
    /// API address, if not the one that follows from the base port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// The network namespace of its process, made by `ip netns add`. Default: that of the parent process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Settings of this node alone, by section.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub settings: Table,
    /// Its sensors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<SourceConfig>,
}

fn base_port() -> u16 {
    BASE_PORT
}

fn main_region() -> String {
    "main".into()
}

fn yes() -> bool {
    true
}

impl ClusterConfig {
    /// Reads and checks a cluster's file.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::load_with_warnings(path, MissingSecret::Warning).map(|(config, _)| config)
    }

    /// Like `load`, and also returns warnings.
    pub(crate) fn load_with_warnings(path: &Path, missing: MissingSecret) -> Result<(Self, Vec<String>), ConfigError> {
        let file = SettingsFile::read(path)?;
        // The nodes' configuration files are in other directories.
        let folder = file.folder.and_then(|folder| std::path::absolute(folder.join(".")).ok());
        Self::read(&file, folder.unwrap_or_default(), missing)
    }

    /// Checks a cluster's configuration; `file` names it in errors.
    pub fn parse(text: &str, file: &str) -> Result<Self, ConfigError> {
        Self::parse_in(text, file, Path::new(""))
    }

    /// Like `parse`, for the stored settings of a cluster whose file was in `folder`.
    pub fn parse_in(text: &str, file: &str, folder: &Path) -> Result<Self, ConfigError> {
        Self::read(&SettingsFile::of_text(text, file), folder.to_owned(), MissingSecret::Warning)
            .map(|(config, _)| config)
    }

    fn read(
        file: &SettingsFile<'_>,
        folder: PathBuf,
        missing: MissingSecret,
    ) -> Result<(Self, Vec<String>), ConfigError> {
        let config = Self { folder, ..file.parse()?.0 };
        let at = file.locator();

        let mut ids = BTreeSet::new();
        for (i, node) in config.nodes.iter().enumerate() {
            if !ids.insert(&node.id) {
                let location = at.place(&["nodes", &i.to_string(), "id"]);
                return Err(ConfigError::new(format!("{location}: two nodes are called {}", node.id)));
            }
        }
        if config.nodes.is_empty() {
            return Err(file.error("a cluster needs nodes: write [[nodes]] with an id each"));
        }

        let warnings = config.check(&at, file.folder.is_some(), missing)?;
        Ok((config, warnings))
    }

    /// Validates every node's configuration as it would be written, and returns the warnings. The files of sources are
    /// looked up only if it `has_file`.
    fn check(&self, at: &Locator<'_>, has_file: bool, missing: MissingSecret) -> Result<Vec<String>, ConfigError> {
        let mut warnings = at.hidden();
        let mut reported = BTreeSet::new();
        let mut alone = self.clone();
        // A node alone needs a voter. But a founder that has moved to another region is among the listed ones already.
        let lists_voters = self.defaults.get("cluster").is_some_and(|cluster| cluster.get("voters").is_some());

        // Validate each node alone first, so that its errors are not also reported for nodes that refer to it.
        for (i, node) in self.nodes.iter().enumerate() {
            alone.nodes = vec![ClusterNode { voter: node.voter || !lists_voters, ..node.clone() }];
            let note = format!(": node {}", node.id);
            let own =
                alone.check_node(0, at.under(roots(i), note.clone()), has_file.then_some(&self.folder), missing)?;
            // Report warnings about shared settings only once.
            warnings.extend(own.into_iter().filter(|warning| reported.insert(warning.replacen(&note, "", 1))));
        }

        for (i, node) in self.nodes.iter().enumerate() {
            self.check_node(i, at.under(roots(i), format!(": node {}", node.id)), None, missing)?;
        }
        Ok(warnings)
    }

    /// Checks the file of one node, and returns its warnings. `at` finds its settings in the cluster's file.
    fn check_node(
        &self,
        i: usize,
        at: Locator<'_>,
        folder: Option<&Path>,
        missing: MissingSecret,
    ) -> Result<Vec<String>, ConfigError> {
        let raw = parse::parse(&self.node_toml(i, Path::new("data")), &at)?;
        Ok(check::node(raw, Findings::new(at).with(missing), Path::new(""), folder)?.doubts)
    }

    /// `count` nodes in one region, on this machine's own sensors and a simulated temperature each.
    pub fn flat(name: &str, count: usize) -> Self {
        Self::regions(name, &["main".to_owned()], count)
    }

    /// Regions of `each` nodes. In a large cluster, since all share one machine, nodes read only a simulated sensor, at
    /// a rate that the machine can replicate, and readings stay in their region. Beyond [`CROWD`] nodes, timeouts and
    /// the checkpoint interval grow in proportion.
    pub fn regions(name: &str, regions: &[String], each: usize) -> Self {
        let total = regions.len() * each;
        let many = total > MANY;

        let mut defaults = Table::new();
        if many && regions.len() > 1 {
            let state = Table::from_iter([("scope".to_owned(), Value::from("region"))]);
            defaults.insert("state".to_owned(), state.into());
        }
        if total > CROWD {
            Self::add_crowd_timing(&mut defaults, total);
        }

        let holders = if regions.len() > 1 { each } else { total };
        let interval = Span::millis(((total * holders) as u64 * 1_000 / STORED_PER_SECOND).max(1_000));
        let mut nodes = Vec::new();
        for region in regions {
            for i in 0..each {
                let number = nodes.len() + 1;
                let sources = if many {
                    vec![SourceConfig::Simulated(SimulatedSource { interval, ..simulated(number) })]
                } else {
                    own_sources(number)
                };
                nodes.push(ClusterNode {
                    id: format!("gw-{number}"),
                    region: region.clone(),
                    // The leader adds voters up to voters_max by itself; three are enough to begin with.
                    voter: i < 3,
                    listen: None,
                    api: None,
                    namespace: None,
                    settings: Table::new(),
                    sources,
                });
            }
        }

        Self { name: name.to_owned(), base_port: BASE_PORT, defaults, nodes, folder: PathBuf::new() }
    }

    /// Adds the timeouts and intervals that suit `total` nodes on one machine.
    fn add_crowd_timing(defaults: &mut Table, total: usize) {
        let mut add_section = |section: &str, times: &[(&str, Duration)]| {
            let settings = times.iter().map(|&(key, time)| (key.to_owned(), Value::from(Span(time).to_string())));
            defaults.insert(section.to_owned(), Table::from_iter(settings).into());
        };

        let LivenessParams { keepalive_interval, silence_max, suspicion_timeout } = LivenessParams::of_crowd(total);
        add_section(
            "liveness",
            &[
                ("keepalive_interval", keepalive_interval),
                ("silence_max", silence_max),
                ("suspicion_timeout", suspicion_timeout),
            ],
        );

        let region = ConsensusParams::default().of_crowd(total);
        add_section(
            "consensus",
            &[
                ("heartbeat_interval", region.heartbeat_interval),
                ("election_timeout", region.election_timeout),
                ("checkpoint_interval", region.checkpoint_wait),
                ("checkpoint_wait", region.checkpoint_wait),
            ],
        );

        let top = ConsensusParams::top().of_crowd(total);
        add_section("hierarchy", &[("checkpoint_interval", top.checkpoint_interval)]);
    }

    /// Peer address of a node.
    pub fn listen(&self, i: usize) -> String {
        let port = self.base_port as usize + 1 + i;
        self.nodes[i].listen.as_deref().map_or_else(|| format!("127.0.0.1:{port}"), plain)
    }

    /// API address of a node.
    pub fn api(&self, i: usize) -> String {
        let offset = (API_OFFSET as usize).max(self.nodes.len().next_multiple_of(100));
        let port = self.base_port as usize + offset + 1 + i;
        self.nodes[i].api.as_deref().map_or_else(|| format!("127.0.0.1:{port}"), plain)
    }

    /// The complete file of one node. Its data directory is absolute, so that the file may lie anywhere.
    pub fn node_toml(&self, i: usize, data_dir: &Path) -> String {
        let node = &self.nodes[i];
        let mut table = Table::new();
        overlay(&mut table, &self.defaults);
        overlay(&mut table, &node.settings);

        let mut voters: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for voter in self.nodes.iter().filter(|node| node.voter) {
            voters.entry(voter.region.clone()).or_default().push(voter.id.clone().into());
        }

        // A cluster founded on other machines has its initial voters and bootstrap peers there.
        let elsewhere = table.get("cluster").and_then(|cluster| cluster.get("bootstrap")).and_then(Value::as_array);
        let elsewhere = elsewhere.cloned().unwrap_or_default().into_iter();
        let here = self.bootstrap(i).into_iter().map(|other| Value::from(self.listen(other)));
        let bootstrap: Vec<Value> = elsewhere.chain(here).collect();

        let identity = Table::from_iter([
            ("id".to_owned(), Value::from(node.id.clone())),
            ("region".to_owned(), node.region.clone().into()),
            ("listen".to_owned(), self.listen(i).into()),
            ("api".to_owned(), self.api(i).into()),
            ("data_dir".to_owned(), data_dir.display().to_string().into()),
        ]);
        let mut cluster = Table::from_iter([
            ("name".to_owned(), Value::from(self.name.clone())),
            ("bootstrap".to_owned(), bootstrap.into()),
        ]);
        if !voters.is_empty() {
            let voters = voters.into_iter().map(|(region, nodes)| (region, nodes.into())).collect();
            cluster.insert("voters".to_owned(), Value::Table(voters));
        }
        let own = Table::from_iter([("node".to_owned(), identity.into()), ("cluster".to_owned(), cluster.into())]);
        overlay(&mut table, &own);

        if !node.sources.is_empty() {
            let sources = Value::try_from(&node.sources).expect("the value serializes to TOML");
            table.insert("sources".into(), sources);
        }

        resolve_paths(&mut table, &self.folder);
        toml::to_string_pretty(&table).expect("tables are TOML")
    }

    /// A node's bootstrap peers: a few in its own region and one in each of some others. It learns the rest from them.
    /// The initial voters found the cluster once all have met, and no other node can introduce them before that.
    fn bootstrap(&self, i: usize) -> Vec<usize> {
        if self.nodes[i].voter {
            return (0..self.nodes.len()).filter(|other| *other != i && self.nodes[*other].voter).collect();
        }
        let region = &self.nodes[i].region;
        let others = (0..self.nodes.len()).filter(|other| *other != i);
        let (own, remote): (Vec<usize>, Vec<usize>) = others.partition(|other| self.nodes[*other].region == *region);
        let mut firsts: BTreeMap<&str, usize> = BTreeMap::new();
        for other in remote {
            firsts.entry(&self.nodes[other].region).or_insert(other);
        }
        // Take the regions that follow this node's, so that not all nodes pick the same ones.
        let (before, after): (Vec<_>, Vec<_>) = firsts.into_iter().partition(|(name, _)| *name < region.as_str());
        let remote = after.into_iter().chain(before).map(|(_, first)| first);
        own.into_iter().take(BOOTSTRAP_OWN).chain(remote.take(BOOTSTRAP_REMOTE)).collect()
    }

    /// Adds a node that joins later, and returns its index.
    pub fn add_node(&mut self, region: Option<&str>) -> usize {
        let number = (1..)
            .find(|n| !self.nodes.iter().any(|node| node.id == format!("gw-{n}")))
            .expect("the range has a free value");
        let region = region.map_or_else(|| self.nodes[0].region.clone(), str::to_owned);

        // Give it explicit ports, since those of the other nodes must not change.
        let taken: VecSet<String> = (0..self.nodes.len()).flat_map(|i| [self.listen(i), self.api(i)]).collect();
        let apis = (API_OFFSET as usize).max(self.nodes.len().next_multiple_of(100));
        for i in 0..self.nodes.len() {
            let listen = self.listen(i);
            let api = self.api(i);
            self.nodes[i].listen = Some(listen);
            self.nodes[i].api = Some(api);
        }

        let free = |from: usize| {
            let mut ports = (from + 1..65_536).map(|port| format!("127.0.0.1:{port}"));
            ports.find(|addr| !taken.contains(addr)).unwrap_or_else(|| "127.0.0.1:0".into())
        };
        let listen = free(self.base_port as usize);
        let api = free(self.base_port as usize + apis);

        self.nodes.push(ClusterNode {
            id: format!("gw-{number}"),
            region,
            voter: false,
            listen: Some(listen),
            api: Some(api),
            namespace: None,
            settings: Table::new(),
            sources: own_sources(number),
        });
        self.nodes.len() - 1
    }

    /// Serializes the configuration as TOML.
    pub fn to_toml(&self) -> String {
        toml::to_string_pretty(self).expect("the value serializes to TOML")
    }
}

/// The sources of a node in a generated cluster: the machine's system sensors and a simulated temperature.
fn own_sources(number: usize) -> Vec<SourceConfig> {
    vec![SourceConfig::System(SystemSource::default()), SourceConfig::Simulated(simulated(number))]
}

fn simulated(number: usize) -> SimulatedSource {
    SimulatedSource { seed: Some(number as u64), ..SimulatedSource::default() }
}

/// Paths of node `i`'s settings in the cluster file: its own, the shared ones, its name and addresses, and its sources.
/// Each comes with the number of leading path components to skip.
fn roots(i: usize) -> Vec<(Vec<String>, usize)> {
    let own = |steps: &[&str]| ["nodes", &i.to_string()].iter().chain(steps).map(ToString::to_string).collect();
    vec![(own(&["settings"]), 0), (vec!["defaults".to_owned()], 0), (own(&[]), 1), (own(&[]), 0)]
}

/// Normalizes a listen address. An invalid one is reported when the node's own file is validated.
fn plain(addr: &str) -> String {
    address::plain(addr).unwrap_or_else(|_| addr.to_owned())
}

/// Writes the paths that a node's settings mean in `folder`, since its own file is elsewhere. They are validated later.
fn resolve_paths(table: &mut Table, folder: &Path) {
    let Ok(mut raw) = typed::<RawNode>(table.clone()) else { return };
    for mut setting in raw.paths() {
        setting.resolve(folder);
        setting.make_absolute();
        let location = setting.location();
        let written = table.get_mut(location[0]).and_then(|section| {
            location[1..].iter().try_fold(section, |value, step| match value {
                Value::Array(list) => list.get_mut(step.parse::<usize>().ok()?),
                table => table.get_mut(step),
            })
        });
        if let Some(written) = written {
            *written = setting.text.as_str().into();
        }
    }
}

/// Merges the sections of `over` into `base`.
fn overlay(base: &mut Table, over: &Table) {
    for (key, value) in over {
        match (base.get_mut(key), value) {
            (Some(Value::Table(base)), Value::Table(over)) => overlay(base, over),
            _ => {
                base.insert(key.clone(), value.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founder_may_be_in_another_region_unless_it_founds_that_too() {
        let parse = |region: &str, voter: bool| {
            let text = format!(
                "name = 'fleet'\n[defaults.cluster]\nbootstrap = ['127.0.0.1:1']\nvoters = {{ hub = ['hub-1'] }}\n\
                 [[nodes]]\nid = 'hub-1'\nregion = '{region}'\nvoter = {voter}\n"
            );
            ClusterConfig::parse(&text, "fleet").map(drop).map_err(|error| error.to_string())
        };
        assert_eq!([parse("hub", false), parse("shop", false)], [Ok(()), Ok(())]);
        assert!(parse("shop", true).unwrap_err().contains("listed already"));
    }
}
