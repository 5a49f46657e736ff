//! The values of the system's own channels, which begin with `@`. They spread like readings (S3).

mod health;
mod output;
mod policy;
mod sharing;
mod typed;
mod version;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::data::alarm::config::AlarmConfig;
use crate::data::alarm::notification::Delegations;
use crate::data::alarm::receipt::Receipts;
use crate::data::fusion::document::Summary;
use crate::data::hlc::Hlc;
pub use crate::data::ledger::document::Chain;
use crate::data::ledger::document::{Counts, Document};
use crate::data::state::entry::{Key, VALUE_BYTES_MAX, Value, ValueError};
use sensorctl_values::id::{Channel, Hash, Index, NodeId, RegionId, StoreId, Term, Voter};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

pub(crate) use health::text_hash;
pub use health::{Health, Problem, ProblemDetails};
pub use output::{ChainProgress, OutputProgress};
pub use output::{OutputSettings, ProgressStep, SenderState};
pub(crate) use policy::policy;
pub use sharing::{Copies, Shares};
pub use typed::SystemChannel;
pub(crate) use version::LEVEL;
pub use version::upgrade_advice;

/// An address, `host:port`. Cheap to clone.
pub type Addr = Arc<str>;

/// `@node`: a node's addresses and start. Published on change, and to refute a suspicion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Address for peers.
    pub addr: Addr,
    /// Address for clients, if the node has an API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<Addr>,
    /// The region it belongs to.
    pub region: RegionId,
    /// Its data directory.
    pub store: StoreId,
    /// Stamp of its start. After a new start, the trees of push are learned anew (P10).
    pub start: Hlc,
    /// Software version.
    pub version: String,
    /// The longest checkpoint interval that it accepts for its region, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_ms: Option<u64>,
    /// The key by which others know it on the roster of a closed cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Hash>,
    /// Its region's display label, if configured. Behind a pointer, since most have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region_label: Option<Arc<String>>,
    /// True if it signs its entries while the cluster has an outpost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub signs: bool,
    /// True if it keeps a history, and confirms the segments of others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub confirms: bool,
    /// True while its history is filling. It is here, so that nobody learns of a new store without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filling: bool,
    /// True if its readings stay in its region.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub regional: bool,
    /// Its keepalive interval and tolerated silence on cross-region links, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cross_ms: Option<(u32, u32)>,
    /// Whether its uplink is metered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metered: Option<Metering>,
    /// True if its uplink is configured as filtered. `metered` is `On` while the filter is in use (M8).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
    /// Its [`LEVEL`].
    #[serde(default)]
    pub level: u32,
    /// True once it has left on purpose.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left: bool,
}

impl NodeInfo {
    /// Whether its version holds copies of shared receivers.
    pub fn holds_copies(&self) -> bool {
        self.level >= version::COPIES_LEVEL
    }
}

/// A gateway's progress in switching to a metered uplink (M1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Metering {
    /// Configured as metered, but its region still votes at the top.
    Wanted,
    /// Other regions do not dial it.
    On,
}

/// `@uplink`: the link between a metered region and its hub, as reported by the gateway at the region's end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UplinkReport {
    /// The writer's start stamp. A restart invalidates the report.
    pub start: Hlc,
    /// The gateway at the other end, and the stamp of its start; none if the writer has no such link now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hub: Option<(NodeId, Hlc)>,
    /// Bytes in both directions within the last `seconds`, which are a day at most.
    pub bytes: u64,
    pub seconds: u64,
}

/// `@suspect/<node>`: a neighbour suspects that a node is dead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspicion {
    /// Stamp of the suspect's newest `@node` entry that the neighbour knows. A newer one ends the suspicion. Zero if
    /// the neighbour has reached the suspect since and takes the suspicion back.
    pub of: Hlc,
    /// True if the suspect's machine refused the connection, since no process listens there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
}

/// `@leader`: the writer leads a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderClaim {
    /// The region it leads.
    pub region: RegionId,
    /// The term in which it leads.
    pub term: Term,
    /// True if all of them have a metered uplink (M1).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metered: bool,
}

/// `@checkpoint`: the newest committed checkpoint of the writer's region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointRef {
    /// The region.
    pub region: RegionId,
    /// Its index in the region's ledger.
    pub index: Index,
    /// The hash of its document.
    pub hash: Hash,
    /// When it was taken, by its proposer's clock.
    #[serde(default)]
    pub taken_at: Hlc,
    /// Number of nodes and readings in it.
    #[serde(default)]
    pub counts: Counts,
    /// Number of live observers in the region. If readings stay in their region, other regions cannot count them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observers: Option<u64>,
}

/// `@voters`: the voters of the writer's region. The voters of the top follow them (H9).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionVoters {
    /// The region.
    pub region: RegionId,
    /// The committed checkpoint that made them voters.
    pub index: Index,
    /// The voters, with their store ids.
    pub voters: BTreeSet<Voter>,
}

/// `@top`: the writer leads the top, and this is the newest committed global checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopClaim {
    /// The term of the top in which it leads.
    pub term: Term,
    /// Index and hash of the newest committed global checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<(Index, Hash)>,
    /// What that checkpoint says, for gateways that do not fetch each one (H16).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outline: Option<Box<Outline>>,
    /// True once the writer has stepped down in this term (H19).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resigned: bool,
}

/// A global document in short. Its size does not grow with the number of regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    pub taken_at: Wall,
    pub counts: Counts,
    /// A digest of the regions, of their epochs, and of the number of the agreed rules.
    pub layout: u32,
    /// The first of the regions that it marks as stale, or lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale: Vec<RegionId>,
}

impl Outline {
    /// Maximum number of regions in `stale`.
    const STALE_MAX: usize = 16;

    /// The outline of a global document.
    pub(crate) fn of(document: &Document) -> Self {
        let header = document.header();
        let regions = header.all_regions().map(|(region, _)| region);
        let stale = regions.filter(|region| header.regions.get(*region).is_none_or(|at| at.stale_ms.is_some()));
        let stale = stale.take(Self::STALE_MAX).cloned().collect();
        Self { taken_at: header.taken_at.time.wall(), counts: header.counts, layout: Self::layout_of(document), stale }
    }

    /// The `layout` of a global document.
    pub(crate) fn layout_of(document: &Document) -> u32 {
        let header = document.header();
        let add = |digest: u64, name: &str| xxh3_64_with_seed(name.as_bytes(), digest);
        let rules = header.rules.as_ref().map_or(0, |set| set.number);
        let voting = header.voters.regions().keys().map(RegionId::as_str).fold(rules, add);
        let regions = header.metered.keys().map(RegionId::as_str).fold(add(voting, "/"), add);
        header.epochs.values().map(String::as_str).fold(regions, add) as u32
    }
}

/// `@waiting`: a client of the writer waits for the next checkpoint of this region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// The region.
    pub region: RegionId,
}

/// `@shared-tree`: the writer is the root of its region, and says whether all readings are to travel on its tree (P16).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedTree {
    pub used: bool,
}

/// `@border`: the writer is the border gateway of its region, unless another one has a higher term (B1).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BorderClaim {
    /// One more than the highest that the writer knew in its region; 0 if it has withdrawn, or only announces `direct`.
    pub term: u64,
    /// The border gateways of other regions to which it has a link.
    pub links: Arc<[NodeId]>,
    /// True if its region is not among the first regions. Not every gateway's settings list those.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joined: bool,
    /// The writer's setting: whether its region wants border links to other joined regions (B7).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub direct: Option<bool>,
}

/// `@forget/<node>`: all nodes drop the entries of that node up to a stamp, and refuse them from then on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forget {
    /// The last stamp that is forgotten.
    pub up_to: Hlc,
}

/// `@forget-channel/<digest>`: nobody shows the entry of one channel up to a stamp.
///
/// All nodes go on holding that entry until it expires. So repair finds them equal, whether or not they have received
/// this one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetChannel {
    /// The node that wrote the entry.
    pub origin: NodeId,
    /// The forgotten channel.
    pub channel: Channel,
    /// The last stamp that is forgotten.
    pub up_to: Hlc,
    /// When the forgotten reading was measured. It tells a new reading from one that its gateway renews (S8), or finds in
    /// its tail after a crash (S9).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Wall>,
}

/// `@history`: the chains of sealed readings that the writer stores, above all its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chains {
    /// Each chain and how far it goes.
    pub chains: Vec<Chain>,
}

/// How far a gateway's blocks are behind those of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryLag {
    /// True if its history has begun empty, and has not caught up since.
    pub is_filling: bool,
    /// How many it has of the blocks that it is to hold.
    pub blocks: u64,
    /// 0 while that is not known.
    pub blocks_total: u64,
    /// The first of the gateways for which its filling waits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<NodeId>,
    /// True if its filling waits to learn what the hub keeps for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_hub: bool,
}

impl HistoryLag {
    /// That of a history that is filling, and of which nothing else is known.
    pub fn filling() -> Self {
        Self { is_filling: true, ..Self::default() }
    }
}

/// The part of `@history` that follows the [`Chains`]. It is not in `@health`, which rings the `unhealthy` alarm.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LagReport {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<HistoryLag>,
}

/// `@sources`: the names of the writer's sources, and of those that it still lacks after a new disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceNames {
    pub names: BTreeSet<String>,
}

/// `@turn`: the restart lease, by which a region's gateways restart one at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    /// The number of the writer's request to restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asks: Option<u32>,
    /// As region leader, the writer grants the lease to this gateway's request with this number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given: Option<(NodeId, u32)>,
}

/// `@upgrade`: an upgrade is finished, and no gateway will go back to a version that lacks its store layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    /// The newest store layout to which all gateways may migrate.
    pub finished: u32,
}

/// `@probe`: the writer measures how long this entry takes to each node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestEntry {
    /// How long the writer waits for answers.
    pub timeout_ms: u64,
}

/// Prefix of all system channels, so they sort together.
pub(crate) const FIRST: &str = "@";
/// Channel of [`NodeInfo`].
pub const NODE: &str = "@node";
/// Channel of [`LeaderClaim`].
pub const LEADER: &str = "@leader";
/// Channel of [`CheckpointRef`].
pub(crate) const CHECKPOINT: &str = "@checkpoint";
/// Channel of [`Summary`].
pub(crate) const SUMMARY: &str = "@summary";
/// Channel of [`RegionVoters`].
pub(crate) const VOTERS: &str = "@voters";
/// Channel of [`TopClaim`].
pub(crate) const TOP: &str = "@top";
/// Channel of [`Health`].
pub(crate) const HEALTH: &str = "@health";
/// Channel of [`Chains`].
pub const HISTORY: &str = "@history";
/// Channel of [`AlarmConfig`].
pub const ALARMS: &str = "@alarms";
/// Channel of [`Shares`].
pub const SHARES: &str = "@shares";
/// Channel of [`Copies`].
pub const COPIES: &str = "@copies";
/// Channel of [`Receipts`].
pub(crate) const RECEIPTS: &str = "@told";
/// Channel of [`Delegations`].
pub const DELEGATIONS: &str = "@tell";
/// Channel of the episodes that the writer has found.
pub(crate) const MISSED: &str = "@missed";
/// Channel of the writer's incidents: what it has sent, and what it has found without a leader.
pub(crate) const INCIDENTS: &str = "@incidents";
/// Channel of the losses of gateways that the writer has seen without a leader.
pub(crate) const STOPS: &str = "@stops";
/// The history channel that records each correction. No replica entry uses it.
pub const CORRECTION: &str = "@correction";
/// Channel of [`SourceNames`].
pub(crate) const SOURCES: &str = "@sources";
/// Channel of [`Turn`].
pub(crate) const TURN: &str = "@turn";
/// Channel of [`Upgrade`].
pub(crate) const UPGRADE: &str = "@upgrade";
/// Channel of [`UplinkReport`].
pub(crate) const UPLINK: &str = "@uplink";
/// Channel of [`TestEntry`].
pub const TEST_ENTRY: &str = "@probe";

/// True for system channels, which are sent before readings. A test entry measures readings, so it waits with them
/// (E1).
pub(crate) fn has_priority(channel: &Channel) -> bool {
    channel.is_system() && channel.as_str() != TEST_ENTRY
}

/// Channel of [`Waiting`].
pub(crate) const WAITING: &str = "@waiting";
/// Channel of [`SharedTree`].
pub(crate) const SHARED_TREE: &str = "@shared-tree";
/// Channel of [`BorderClaim`].
pub(crate) const BORDER: &str = "@border";
/// Channels of [`OutputProgress`] begin with this, and end with a digest of the target.
pub(crate) const OUTPUT: &str = "@output/";
/// Channels of [`Suspicion`] begin with this, and end with the suspect's name.
pub(crate) const SUSPECT: &str = "@suspect/";
/// Channels of [`Forget`] begin with this, and end with the forgotten node's name.
pub const FORGET: &str = "@forget/";
/// Channels of [`ForgetChannel`] begin with this, and end with a digest of the forgotten channel and its node.
pub(crate) const FORGET_CHANNEL: &str = "@forget-channel/";
/// Hexadecimal digits of that digest.
const DIGEST_DIGITS: usize = 32;

/// The channel of [`NodeInfo`].
pub fn node_channel() -> Channel {
    channel(NODE)
}

/// The channel of a suspicion of `node`.
pub(crate) fn suspect_channel(node: &NodeId) -> Channel {
    channel(&format!("{SUSPECT}{node}"))
}

/// The gateway that a channel of suspicions is about.
pub(crate) fn suspect_in(channel: &Channel) -> Option<NodeId> {
    NodeId::new(channel.as_str().strip_prefix(SUSPECT)?).ok()
}

/// The channel that says that `node` is forgotten.
pub fn forget_channel(node: &NodeId) -> Channel {
    channel(&format!("{FORGET}{node}"))
}

/// The channel that says that one channel of a node is forgotten.
pub(crate) fn forget_key_channel(key: &Key) -> Channel {
    let digest = Hash::of(key.to_string().as_bytes()).to_string();
    channel(&format!("{FORGET_CHANNEL}{}", &digest[..DIGEST_DIGITS]))
}

/// True for channels that say that something is forgotten.
pub fn is_forget(channel: &Channel) -> bool {
    [FORGET, FORGET_CHANNEL].iter().any(|prefix| channel.as_str().starts_with(prefix))
}

/// A system channel by its name.
pub fn channel(name: &str) -> Channel {
    Channel::new(name).expect("system channel names are valid")
}

/// A value, decoded according to its channel. Large ones are boxed, since one is passed along with every reading.
#[derive(Clone, Debug, PartialEq)]
pub enum SystemValue {
    /// A sensor's reading of this time.
    Reading(Wall),
    /// `@node`.
    Node(Box<NodeInfo>),
    /// `@suspect/<node>`.
    Suspect(NodeId, Suspicion),
    /// `@leader`.
    Leader(LeaderClaim),
    /// `@checkpoint`.
    Checkpoint(Box<CheckpointRef>),
    /// `@summary`.
    Summary(Box<Summary>),
    /// `@voters`.
    Voters(RegionVoters),
    /// `@top`.
    Top(TopClaim),
    /// `@health`.
    Health(Health),
    /// `@history`.
    History(Chains),
    /// `@alarms`.
    Alarms(AlarmConfig),
    /// `@told`.
    Receipts(Receipts),
    /// `@tell`.
    Delegations(Delegations),
    /// `@waiting`.
    Waiting(Waiting),
    /// `@shared-tree`.
    SharedTree(SharedTree),
    /// `@turn`.
    Turn(Turn),
    /// `@upgrade`.
    Upgrade(Upgrade),
    /// `@probe`.
    TestEntry(TestEntry),
    /// `@output/<target>`.
    Serving(OutputProgress),
    /// `@forget/<node>`.
    Forget(NodeId, Forget),
    /// `@forget-channel/<digest>`.
    ForgetChannel(Box<ForgetChannel>),
    /// A system channel of a newer version. It is kept and passed on.
    Unknown,
}

/// Decodes a value according to its channel.
///
/// # Errors
/// [`ValueError`] if it is too long, or of the wrong type.
#[inline]
pub fn understand(channel: &Channel, value: &Value) -> Result<SystemValue, ValueError> {
    match value.fields() {
        Some(fields) if !channel.is_system() && value.as_str().len() <= VALUE_BYTES_MAX => {
            Ok(SystemValue::Reading(fields.time))
        }
        _ => parse_any(channel, value),
    }
}

#[inline(never)]
fn parse_any(channel: &Channel, value: &Value) -> Result<SystemValue, ValueError> {
    value.check()?;

    let malformed = |why: String| ValueError::Malformed { channel: channel.to_string(), why };
    let json = |error: serde_json::Error| malformed(error.to_string());
    let name = |text: &str| NodeId::new(text).map_err(|error| malformed(error.to_string()));

    Ok(match channel.as_str() {
        NODE => SystemValue::Node(value.read().map_err(json)?),
        LEADER => SystemValue::Leader(value.read().map_err(json)?),
        CHECKPOINT => SystemValue::Checkpoint(value.read().map_err(json)?),
        SUMMARY => {
            let summary: Box<Summary> = value.read().map_err(json)?;
            summary.check().map_err(|why| malformed(why.to_owned()))?;
            SystemValue::Summary(summary)
        }
        VOTERS => SystemValue::Voters(value.read().map_err(json)?),
        TOP => SystemValue::Top(value.read().map_err(json)?),
        HEALTH => SystemValue::Health(value.read().map_err(json)?),
        HISTORY => SystemValue::History(value.read().map_err(json)?),
        ALARMS => SystemValue::Alarms(value.read().map_err(json)?),
        RECEIPTS => SystemValue::Receipts(value.read().map_err(json)?),
        DELEGATIONS => SystemValue::Delegations(value.read().map_err(json)?),
        WAITING => SystemValue::Waiting(value.read().map_err(json)?),
        SHARED_TREE => SystemValue::SharedTree(value.read().map_err(json)?),
        TURN => SystemValue::Turn(value.read().map_err(json)?),
        TEST_ENTRY => SystemValue::TestEntry(value.read().map_err(json)?),
        UPGRADE => SystemValue::Upgrade(value.read().map_err(json)?),
        other => match (other.strip_prefix(SUSPECT), other.strip_prefix(FORGET)) {
            (Some(node), _) => SystemValue::Suspect(name(node)?, value.read().map_err(json)?),
            (_, Some(node)) => SystemValue::Forget(name(node)?, value.read().map_err(json)?),
            _ if other.starts_with(OUTPUT) => SystemValue::Serving(value.read().map_err(json)?),
            _ if other.starts_with(FORGET_CHANNEL) => SystemValue::ForgetChannel(value.read().map_err(json)?),
            _ if channel.is_system() => SystemValue::Unknown,
            _ => {
                let reading: Reading = value.read().map_err(json)?;
                reading.check().map_err(|error| malformed(error.to_string()))?;
                SystemValue::Reading(reading.time)
            }
        },
    })
}

/// Whether an address, `HOST:PORT`, leads to the machine on which it is used.
pub fn is_loopback(addr: &str) -> bool {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: core::net::IpAddr| ip.is_loopback())
}
