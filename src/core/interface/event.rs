//! Everything that can happen to a node, as its driver reports it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::data::alarm::notification::Notification;
use crate::data::hlc::Hlc;
use crate::data::ledger::rules::RuleSet;
use crate::data::roster::{Closed, Grant, Newcomer, NotAdmitted, Welcome};
use crate::data::state::entry::Key;
use crate::data::system::{Addr, OutputProgress, Problem};
use crate::interface::keeping::Block;
use crate::interface::message::content::Content;
use crate::interface::message::test_entry::Arrival;
use crate::interface::message::{Message, QueryMessage};
use crate::interface::work::Done;
use sensorctl_series::{Sample, Sealed};
use sensorctl_values::id::{ChainId, Channel, Hash, LinkId, NodeId, PersistSeq, RegionId, RequestId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// Something that happened.
#[derive(Clone, Debug)]
pub enum Event {
    /// Nothing but time has passed.
    Wake,
    /// The node's scheduling lag under CPU load. Zero once that is over.
    Behind { by: Duration },
    /// A connection is established. `dialed` is the address of a [`crate::interface::effect::Effect::Dial`]. `key` is the SHA-256
    /// of the peer's authenticated key; a plain connection has none.
    LinkUp { link: LinkId, dialed: Option<Addr>, key: Option<Hash> },
    /// A connection is gone.
    LinkDown { link: LinkId },
    /// A dial failed; `refused` if the host refused the connection.
    DialFailed { addr: Addr, refused: bool },
    /// Everything sent on this link with `notify` has been handed to the network: there is room for more.
    LinkReady { link: LinkId },
    /// More bytes of a frame have come that has been arriving for a while: see [`crate::data::congestion`].
    Receiving { link: LinkId },
    /// A message came.
    Received { link: LinkId, message: Box<Message> },
    /// All writes up to and including this one are durable.
    Persisted { seq: PersistSeq },
    /// What a [`crate::interface::effect::Effect::Load`] asked for; `None` if it is not held.
    Loaded { content: Content, hash: Hash, bytes: Option<Vec<u8>> },
    /// A [`crate::interface::effect::Effect::Keep`] is durable, or has failed with this reason.
    Kept { seq: u64, outcome: Result<(), String> },
    /// What a [`crate::interface::effect::Effect::ReadBlock`] asked for; `None` if it is not held.
    BlockRead { chain: ChainId, number: u64, block: Option<Arc<Block>> },
    /// The payload of a block that was durable is damaged. This was the block.
    BlockDamaged { chain: ChainId, number: u64, id: Hash },
    /// What a [`crate::interface::effect::Effect::SumUp`] asked for; `None` if nothing is due.
    SummedUp { sums: Option<Sealed> },
    /// What a [`crate::interface::effect::Effect::Compute`] asked for.
    Computed { done: Box<Done> },
    /// What a [`crate::interface::effect::Effect::Notify`] asked for is done, or was given up, and why.
    Notified { notification: Box<Notification>, outcome: Result<(), String> },
    /// Readings of the local sensors.
    Sensed { readings: Vec<(Channel, Reading)> },
    /// This node's problems as the driver sees them, such as sources and disk. Empty if healthy.
    Problems { problems: Vec<Problem> },
    /// The codes of this node's warnings, which leave it healthy.
    Warnings { codes: Vec<String> },
    /// The names of the sources that this node has or lacks.
    Sources { names: Vec<String> },
    /// This node's progress for an output target; `channel` is the target's.
    Serving { channel: Channel, serving: OutputProgress },
    /// A write of the store has failed, so the node ends soon. Its history saves what it can.
    StoreFailed,
    /// A command of a local client.
    Asked { request: RequestId, command: Command },
    /// The driver asks another gateway, or answers a query that [`crate::interface::effect::Effect::Query`] has brought.
    Query { message: Box<QueryMessage> },
    /// The node is to leave: it tells the others, gives up leadership, and stops.
    Leave,
}

/// A command of a local client. Reading the state of a node needs none.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Write readings, and answer when they are as safe as `ack` says.
    Put { readings: Vec<(Channel, Reading)>, ack: Ack },
    /// Answer when the readings that a source has given are as safe as [`Ack::Default`] makes them. Never refused.
    ConfirmSensed { unconfirmed: Unconfirmed },
    /// Write readings, publish only the newest of each channel, and answer when they are [mirrored](Ack::Mirrored).
    Import { readings: Vec<(Channel, Reading)> },
    /// Write samples of this node's channels into the history alone, and answer when they are [mirrored](Ack::Mirrored).
    Correct { samples: Vec<(Channel, Vec<Sample>)> },
    /// Like `Correct`, but for the channels of a gateway that is gone. Answered when the samples are on this node's
    /// disk.
    CorrectGone { node: NodeId, samples: Vec<(Channel, Vec<Sample>)> },
    /// The newest committed checkpoint of the node's region, or with `top` the newest global one.
    Latest { linearizable: bool, top: bool },
    /// Drop the entries of a dead node on all nodes.
    Forget { node: NodeId },
    /// Hide the entries of channels on all nodes, each until its node writes it again. Unknown ones are skipped, unless
    /// all are unknown.
    ForgetChannels { keys: Vec<Key> },
    /// Reply once this node has its region's restart lease.
    TakeTurn,
    /// Announce to all nodes that no gateway will go back to a version that lacks the newest store layout.
    FinishUpgrade,
    /// Remove a node's vote until it is allowed again (leader only).
    RemoveVoter { node: NodeId },
    /// Let a node vote again whose vote was taken away (leader only).
    AllowVoter { node: NodeId },
    /// Campaign to lead the node's region, or with `top` the top level, although there is a leader.
    TakeOver { top: bool },
    /// Give a cluster without regions a top level (leader only).
    Grow,
    /// Add a region with these first voters (top-level leader only).
    AddRegion { region: RegionId, voters: Vec<NodeId> },
    /// Remove a region (top-level leader only).
    RemoveRegion { region: RegionId },
    /// Begin a new epoch in a region that has lost its majority (top-level leader only).
    RecoverRegion { region: RegionId },
    /// This node has these receivers from now on.
    SetReceivers { names: BTreeSet<String> },
    /// Publish which receivers this node shares.
    PublishShares { shares: crate::data::system::Shares },
    /// Publish which copies of receivers this node holds.
    PublishCopies { copies: crate::data::system::Copies },
    /// Let in a new gateway that has a token. `me` is the key of this node.
    Admit { newcomer: Newcomer, me: Hash },
    /// Record a token's permissions. `token` is the SHA-256 of its secret.
    Grant { token: Hash, grant: Grant },
    /// Remove keys and tokens for good.
    Revoke { about: Vec<Hash> },
    /// Close the cluster to all that are not on the roster, or open it again.
    Close { closed: Closed },
    /// Acknowledge the alarm with this number (leader only).
    SeeAlarm { number: u64 },
    /// Like `SeeAlarm`, and records who has done so. `lost_region` is another region, in which no gateway runs.
    AcknowledgeAlarm { lost_region: Option<RegionId>, number: u64, by: Option<String> },
    /// Agree on this rule set as the successor of the newest one (only the top-level leader, or the leader of a flat
    /// cluster).
    ApplyRules { set: Arc<RuleSet> },
    /// These receivers of this node get no new alarms at this time of day.
    OffHours { receivers: BTreeSet<String> },
    /// A test message has reached this receiver of this node.
    ReceiverWorks { name: String },
    /// Write a test entry, and answer when it is known to have reached the `awaited` nodes, or after `timeout`.
    TestEntry { timeout: Duration, awaited: Vec<NodeId> },
}

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ack {
    /// At once. A crash of this node may lose it.
    #[default]
    Memory,
    /// When it is in the history on this node's disk, and survives a crash of this node.
    History,
    /// The level of a write that names none. Past readings get [`Ack::History`], and so do live ones while the disk is fast
    /// and the budget of flushes lasts. Others get [`Ack::Memory`].
    Default,
    /// When it is on disk, both in the history and as its channel's latest value.
    Disk,
    /// When this many neighbours hold it. It survives as long as one of them does.
    Peers(u32),
    /// When a committed checkpoint contains it. It survives the loss of any minority of voters.
    Checkpoint,
    /// When it is on this node's disk, and in the history on the disk of one replica. The history survives the loss of
    /// any one disk, and no leader is needed.
    Mirrored,
}

/// A reading counts as live up to this age.
const LIVE_AGE_MAX: Duration = Duration::from_secs(60);

/// What the node needs to know of some readings to choose the level of their acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unconfirmed {
    /// The earliest of their times. `None` if there are no readings.
    pub oldest: Option<Wall>,
    /// Whether one of them has waited in a queue.
    pub is_queued: bool,
}

impl Unconfirmed {
    /// Describes these readings.
    pub fn of(readings: &[(Channel, Reading)]) -> Self {
        Self {
            oldest: readings.iter().map(|(_, reading)| reading.time).min(),
            is_queued: readings.iter().any(|(_, reading)| reading.queued_s.is_some()),
        }
    }

    /// Whether one of them is too old to be live. Its sender probably deletes it once it is acknowledged.
    pub fn has_old_reading(&self, now: Wall) -> bool {
        self.oldest.is_some_and(|oldest| oldest + LIVE_AGE_MAX < now)
    }

    /// Includes further readings.
    pub fn add(&mut self, other: Self) {
        self.oldest = self.oldest.into_iter().chain(other.oldest).min();
        self.is_queued |= other.is_queued;
    }
}

/// The answer to a [`Command`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// Written, with the stamps in the order of the readings. `ack` is the level that they have reached, and never
    /// [`Ack::Default`].
    Put { stamps: Vec<Hlc>, ack: Ack },
    /// The newest committed checkpoint, if there is one.
    Latest { latest: Option<crate::interface::hard_state::Position> },
    /// The gateway is let in, and this is what it needs to know.
    Admitted(Box<Welcome>),
    /// The nodes that a test entry is known to have reached, by name. Times count from when it was written.
    TestEntryArrivals { arrivals: Vec<Arrival> },
    /// Done.
    Done,
    /// Only the leader can do it. This is the leader, as far as this node knows.
    Redirect { leader: NodeId },
    /// Refused, for this reason.
    Refused { why: RefusedCommand },
}

/// Why a command was not carried out.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RefusedCommand {
    /// A reading is not valid.
    #[error("reading of {channel} refused: {why}")]
    Reading { channel: Channel, why: String },
    /// Only the system writes to its own channels.
    #[error("channel {0} belongs to the system: names beginning with @ are not for readings")]
    SystemChannel(Channel),
    /// No stamp could be issued, since the disk is too slow.
    #[error("the disk has not answered in time; nothing was written")]
    DiskBehind,
    /// The readings were published, but are not durable in the history.
    #[error("the readings are not safely stored in the history, so write them again: {0}")]
    NotStored(String),
    /// The level `history` needs a history.
    #[error("this gateway keeps no history; ask for the level `disk`, or set history.keep = true")]
    NoHistory,
    /// Only a gateway itself can correct its history, unless it is gone.
    #[error("{0} may come back: start it, or wait until it has been offline for ten minutes")]
    NotGone(NodeId),
    /// Too many readings are waiting to be sealed.
    #[error("the history is behind with storing readings; nothing was written, so try again")]
    HistoryBehind,
    /// The clock was set back, and the entries got new stamps.
    #[error(
        "this node's clock had run ahead and was set back before the write was as safe as asked for; write it again"
    )]
    ClockSetBack,
    /// There is no leader.
    #[error("there is no leader at the moment; try again in a few seconds")]
    NoLeader,
    /// The node does not belong to a cluster yet.
    #[error("this node does not belong to a cluster yet; waiting for: {0}")]
    NotJoined(String),
    /// There are fewer neighbours than asked for.
    #[error("{wanted} peers were to confirm, but only {there} are connected")]
    TooFewPeers { wanted: u32, there: u32 },
    /// A voter cannot be forgotten.
    #[error("{0} is a voter, and voters cannot be forgotten")]
    IsVoter(NodeId),
    /// The node is not known.
    #[error("no node named {0} is known here")]
    UnknownNode(NodeId),
    /// The node has no such channel.
    #[error("{} has no channel `{}`", .0.origin, .0.channel)]
    UnknownChannel(Key),
    /// The node is alive.
    #[error("{0} is alive: stop it first, or its entries come back at once")]
    IsAlive(NodeId),
    /// The node may not lead, for this reason.
    #[error("{0} cannot lead: {1}")]
    CannotLead(NodeId, String),
    /// The node could not win an election or lead, since it has no link to these gateways.
    #[error("{0} cannot lead: it does not reach {1}")]
    Unreached(NodeId, String),
    /// The last voter cannot be removed.
    #[error("{0} is the only voter left: a cluster needs one")]
    LastVoter(NodeId),
    /// There is no top level.
    #[error("this cluster is flat: it has no top level")]
    IsFlat,
    /// The region's name has been used.
    #[error("region {0} is part of the cluster, or was: a region's name is used once")]
    KnownRegion(RegionId),
    /// A new region needs voters.
    #[error("region {0} needs at least one voter to begin with")]
    NoVoters(RegionId),
    /// The node belongs to another region, or is not known.
    #[error("{0} is not known as a node of region {1}: start it with `region = \"{1}\"` first")]
    NotOfRegion(NodeId, RegionId),
    /// The last region cannot be removed.
    #[error("{0} is the only region left: a cluster needs one")]
    LastRegion(RegionId),
    /// The cluster has no such region.
    #[error("the cluster has no region {0}")]
    UnknownRegion(RegionId),
    /// The region can replace its voters by itself.
    #[error("most voters of region {0} are running, so it needs no recovery")]
    HasMajority(RegionId),
    /// There is no candidate for the region's new voter.
    #[error("no gateway of region {0} is running that may vote")]
    NoCandidate(RegionId),
    /// Other gateways are restarting or missing, or there is no leader.
    #[error(
        "no gateway of this region got its turn to restart for five minutes: too few are running, or there is no leader"
    )]
    NoTurn,
    /// The cluster is open.
    #[error(
        "this cluster is open: whoever reaches it belongs to it, and tokens mean nothing. `sensorctl secure links` closes it"
    )]
    IsOpen,
    /// Some voters have not been heard of since this node started, and would be shut out.
    #[error(
        "nothing has been heard yet of these gateways, which would be shut out; start them first, or remove them: {0}"
    )]
    Unheard(String),
    /// This node is an outpost, so its peers would ignore the change.
    #[error("this gateway is an outpost, which cannot change who belongs to the cluster: ask another")]
    OutpostAsked,
    /// Outposts never vote.
    #[error("{0} is an outpost, and outposts never vote")]
    IsOutpost(NodeId),
    /// Links between gateways are open.
    #[error("the API cannot be closed while links between gateways are open: whoever reaches those can still write")]
    LinksOpen,
    /// The newcomer's token does not allow it.
    #[error(transparent)]
    NotAdmitted(NotAdmitted),
    /// There is no such token.
    #[error("{0}")]
    Token(String),
    /// No alarm with this number is firing.
    #[error("no alarm rings with the number {0}")]
    UnknownAlarm(u64),
    /// The change is based on outdated rules.
    #[error("somebody else has changed the rules meanwhile; nothing was applied")]
    RulesChanged,
    /// The leader cannot use these rules.
    #[error("the rules are refused: {0}")]
    Rules(String),
    /// The limits on test entries are reached.
    #[error("too many test entries are under way; send fewer a second, or wait for another measurement to end")]
    TooManyTestEntries,
    /// This node stopped leading before it was done.
    #[error("this node stopped leading before it could answer; the request may have taken effect")]
    Deposed,
}
