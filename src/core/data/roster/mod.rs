//! The roster: which keys belong to a closed cluster, and what each may do.
//!
//! A gateway is identified by its key, and a client by its token. Every gateway has the whole roster and sends changes
//! to its peers, so admission and removal need no leader. Only the issuing gateway counts a join token's uses, which
//! enforces its limit.
//!
//! Invariants: rosters that have received the same changes are equal, regardless of order. Removals are permanent.

mod fleet;
mod losses;
mod moves;
mod notes;
mod restores;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use sensorctl_values::id::{Hash, NodeId, RegionId};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

pub use fleet::Setting;
pub use losses::{AcceptedLoss, HistoryLoss};
pub use moves::{FormerRegion, RemovedGateway};
pub use notes::{Action, RosterNote};
pub use restores::Restore;

/// Maximum number of lines of a roster. A thousand gateways with ten tokens each need a tenth of it.
pub(crate) const LINES_MAX: usize = 100_000;
/// Longest name of a client's token, in characters.
pub(crate) const TOKEN_NAME_MAX: usize = 64;

/// The lines by subject: the SHA-256 of a public key or of a token's secret.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    lines: BTreeMap<Hash, Line>,
    /// The newest `Closed` line: its time, author and value.
    closed: Option<(Wall, NodeId, Closed)>,
    /// Its fingerprint, cached on first use: each new link needs it, and a thousand lines take a millisecond.
    fingerprint: OnceLock<Hash>,
}

/// One line of the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The subject and its permissions.
    pub grant: Grant,
    /// The gateway that wrote the line.
    pub by: NodeId,
    /// When the line was written, by that gateway's clock.
    pub at: Wall,
    /// The keys that have used a token for newcomers, and when.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub used: BTreeMap<Hash, Wall>,
    /// When it was removed, and by which gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<(Wall, NodeId)>,
}

/// What a line is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grant {
    /// The key of a gateway that may be stolen: it never votes, and its roster changes are ignored.
    Outpost(Assignment),
    /// The key of a gateway.
    Gateway(Assignment),
    /// A token with which clients use the API.
    Client {
        /// Its display name.
        name: String,
        /// What it may do.
        role: Role,
        /// Its expiry, if any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Wall>,
    },
    /// A join token for new gateways.
    Newcomers {
        /// The key of the gateway that counts its uses.
        issuer: Hash,
        /// Maximum number of uses.
        uses: u32,
        /// Expiry, by the issuer's clock.
        until: Wall,
        /// The name that the new gateway must take. Its previous owner is removed.
        node: Option<NodeId>,
        /// The region that it has to belong to.
        region: Option<RegionId>,
        /// True if the new gateway joins as an outpost.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        outpost: bool,
    },
    /// Which interfaces are closed. The newest such line wins.
    Closed(Closed),
}

/// Which interfaces are restricted to those on the roster. If the roster does not specify this, all are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Closed {
    /// Links between gateways.
    pub links: bool,
    /// The HTTP API.
    pub api: bool,
}

/// A gateway's name and region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Assignment {
    /// Its name.
    pub node: NodeId,
    /// Its region, if its token said which one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionId>,
}

/// A client's role. Each role includes the permissions of the preceding ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Read everything.
    Read,
    /// Write readings.
    Write,
    /// Change the cluster.
    Admin,
}

/// A line with its subject, as gateways exchange and store it.
pub type Change = (Hash, Line);

/// Why a newcomer was not let in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotAdmitted {
    /// No such token, or it was removed.
    #[error("this token is not valid here")]
    Unknown,
    /// The token is used up.
    #[error("{node} has used this token")]
    Used { node: NodeId, at: Wall },
    /// The token has expired.
    #[error("this token is too old")]
    TooOld { until: Wall },
    /// Another gateway has that name.
    #[error("there is a {0} already")]
    NameTaken(NodeId),
    /// The token is for another name or region.
    #[error("this token is for {0}")]
    Other(String),
    /// The key was removed from this cluster.
    #[error("this key was removed from the cluster")]
    Removed,
}

/// A gateway that requests admission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newcomer {
    /// Its key.
    pub key: Hash,
    /// SHA-256 of the token's secret.
    pub token: Hash,
    /// The name that it wants; without one it gets the next free.
    pub node: Option<NodeId>,
    /// Its region, if it has chosen one.
    pub region: Option<RegionId>,
}

/// The reply to an admitted gateway: everything that it needs to run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's id, which a restore changes. Version 0.1.0 omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<Hash>,
    /// The newcomer's name.
    pub node: NodeId,
    /// Its region.
    pub region: RegionId,
    /// Addresses of gateways to contact first.
    pub peers: Vec<String>,
    /// The gateways that founded the cluster, by region.
    pub voters: BTreeMap<RegionId, Vec<NodeId>>,
    /// The whole roster.
    pub roster: Vec<Change>,
    /// The names of the sources that a gateway of the newcomer's name has last published, if they are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<BTreeSet<String>>,
}

impl Line {
    /// A new line.
    pub fn new(grant: Grant, by: &NodeId, at: Wall) -> Self {
        Self { grant, by: by.clone(), at, used: BTreeMap::new(), removed: None }
    }

    /// True unless it was removed.
    pub fn holds(&self) -> bool {
        self.removed.is_none()
    }

    /// The gateway whose key it is.
    pub fn assignment(&self) -> Option<&Assignment> {
        match &self.grant {
            Grant::Gateway(assignment) | Grant::Outpost(assignment) => Some(assignment),
            _ => None,
        }
    }

    /// Merges another version of the same line.
    fn merge(&mut self, other: &Self) {
        let written = |line: &Self| (line.grant.clone(), line.at, line.by.clone());
        if written(other) < written(self) {
            (self.grant, self.at, self.by) = written(other);
        }
        for (key, at) in &other.used {
            let seen = self.used.entry(*key).or_insert(*at);
            *seen = *at.min(seen);
        }
        self.removed = match (self.removed.take(), &other.removed) {
            (Some(ours), Some(theirs)) => Some(ours.min(theirs.clone())),
            (ours, theirs) => ours.or_else(|| theirs.clone()),
        };
    }
}

impl PartialEq for Roster {
    fn eq(&self, other: &Self) -> bool {
        self.lines == other.lines
    }
}

impl Eq for Roster {}

impl Roster {
    /// What is closed: nothing while the roster is empty.
    pub fn closed(&self) -> Closed {
        let all = !self.lines.is_empty();
        self.closed.as_ref().map_or(Closed { links: all, api: all }, |(_, _, closed)| *closed)
    }

    /// True if only gateways on the roster may use links.
    pub fn is_closed(&self) -> bool {
        self.closed().links
    }

    /// Whether the gateway with this key proves it when it dials. A member of a reopened cluster does, since the others
    /// may have closed the cluster again while it was offline (A7).
    pub fn dials_with_key(&self, key: &Hash) -> bool {
        self.is_closed() || self.gateway(key).is_some()
    }

    /// The change that closes or opens the cluster, overriding earlier ones.
    pub fn closing(&self, closed: Closed, by: &NodeId, now: Wall) -> Change {
        let last = self.closed.as_ref().map(|(at, ..)| Wall::from_millis(at.as_millis() + 1));
        let at = last.map_or(now, |last| last.max(now));
        (Hash::of(format!("closed {} {by}", at.as_millis()).as_bytes()), Line::new(Grant::Closed(closed), by, at))
    }

    /// All lines, also those that were removed.
    pub fn lines(&self) -> impl Iterator<Item = (&Hash, &Line)> {
        self.lines.iter()
    }

    /// All lines, as changes for another roster.
    pub fn into_lines(self) -> impl Iterator<Item = Change> {
        self.lines.into_iter()
    }

    /// True if there is a line about this key or token, also if that was removed.
    pub fn mentions(&self, about: &Hash) -> bool {
        self.lines.contains_key(about)
    }

    /// The line about a key or token, unless it was removed.
    pub fn line(&self, about: &Hash) -> Option<&Line> {
        self.lines.get(about).filter(|line| line.holds())
    }

    /// The gateway that has this key.
    pub fn gateway(&self, key: &Hash) -> Option<&Assignment> {
        self.line(key)?.assignment()
    }

    /// True if this is the key of an outpost.
    pub fn is_outpost(&self, key: &Hash) -> bool {
        self.line(key).is_some_and(|line| matches!(line.grant, Grant::Outpost(_)))
    }

    /// The names of the outposts.
    pub fn outposts(&self) -> impl Iterator<Item = &NodeId> {
        self.lines.values().filter(|line| line.holds()).filter_map(|line| match &line.grant {
            Grant::Outpost(assignment) => Some(&assignment.node),
            _ => None,
        })
    }

    /// What the client with this token may do now. `token` is the SHA-256 of its secret.
    pub fn role(&self, token: &Hash, now: Wall) -> Option<Role> {
        match self.line(token)?.grant {
            Grant::Client { role, until, .. } if until.is_none_or(|until| now < until) => Some(role),
            _ => None,
        }
    }

    /// Keys of the gateways called `node`.
    pub fn keys_of<'a>(&'a self, node: &'a NodeId) -> impl Iterator<Item = Hash> + 'a {
        let valid = self.lines.iter().filter(|(_, line)| line.holds());
        valid
            .filter(move |(_, line)| line.assignment().is_some_and(|assignment| assignment.node == *node))
            .map(|(key, _)| *key)
    }

    /// Names that several gateways share, because they were admitted by gateways that could not reach each other.
    pub fn duplicate_names(&self) -> BTreeSet<&NodeId> {
        // Only keys that joined with a token count. A second key of the same gateway is added without a token.
        let joined: VecSet<&Hash> = self.lines.values().flat_map(|line| line.used.keys()).collect();
        let mut seen = BTreeSet::new();
        joined
            .into_iter()
            .filter_map(|key| self.gateway(key))
            .map(|assignment| &assignment.node)
            .filter(|node| !seen.insert(*node))
            .collect()
    }

    /// A fingerprint for comparing rosters.
    ///
    /// # Panics
    /// If a line cannot be written as JSON, which no value of it can cause.
    pub fn fingerprint(&self) -> Hash {
        *self.fingerprint.get_or_init(|| Hash::of(&serde_json::to_vec(&self.lines).expect("lines are JSON")))
    }

    /// Merges changes, and returns the updated lines.
    pub fn merge(&mut self, changes: impl IntoIterator<Item = Change>) -> Vec<Change> {
        let mut updated: Vec<Change> = Vec::new();
        for (about, line) in changes {
            let has_room = self.lines.len() < LINES_MAX;
            match self.lines.get_mut(&about) {
                // A change received from several peers is new only once.
                Some(current) if *current == line => {}
                Some(current) => {
                    let before = current.clone();
                    current.merge(&line);
                    debug_assert!(before.removed.is_none() || current.removed.is_some(), "removals are permanent");
                    if *current != before {
                        updated.push((about, current.clone()));
                    }
                }
                None if has_room => {
                    self.lines.insert(about, line.clone());
                    updated.push((about, line));
                }
                None => {}
            }
        }

        if !updated.is_empty() {
            self.fingerprint = OnceLock::new();
        }
        for (_, line) in &updated {
            if let Grant::Closed(closed) = line.grant {
                self.closed = self.closed.take().max(Some((line.at, line.by.clone(), closed)));
            }
        }
        updated
    }

    /// The changes that remove these lines.
    pub fn removing(&self, about: impl IntoIterator<Item = Hash>, by: &NodeId, now: Wall) -> Vec<Change> {
        let current = about.into_iter().filter_map(|about| Some((about, self.line(&about)?.clone())));
        current.map(|(about, line)| (about, Line { removed: Some((now, by.clone())), ..line })).collect()
    }

    /// The name of a newcomer, and the changes that let it in. `me` is the key of this gateway, which is called `by`.
    /// `is_taken` knows names that are in use without being on the roster.
    ///
    /// An admitted gateway gets the same reply again, in case the first was lost.
    ///
    /// # Errors
    /// [`NotAdmitted`] if the token does not allow it.
    pub fn admit(
        &self,
        newcomer: &Newcomer,
        me: Hash,
        by: &NodeId,
        now: Wall,
        is_taken: impl Fn(&NodeId) -> bool,
    ) -> Result<(Assignment, Vec<Change>), NotAdmitted> {
        self.admit_naming(newcomer, me, by, now, is_taken, Naming::Number)
    }

    /// Like [`Roster::admit`], with a choice of how a newcomer without a name gets one.
    pub(crate) fn admit_naming(
        &self,
        newcomer: &Newcomer,
        me: Hash,
        by: &NodeId,
        now: Wall,
        is_taken: impl Fn(&NodeId) -> bool,
        naming: Naming,
    ) -> Result<(Assignment, Vec<Change>), NotAdmitted> {
        let current = self.line(&newcomer.token).ok_or(NotAdmitted::Unknown)?;
        let Grant::Newcomers { issuer, uses, until, node, region, outpost } = &current.grant else {
            return Err(NotAdmitted::Unknown);
        };
        if *issuer != me {
            return Err(NotAdmitted::Unknown);
        }

        if let Some(assignment) = self.gateway(&newcomer.key) {
            // The retry consumes this token too, so that nobody else can join with it.
            let has_used = current.used.contains_key(&newcomer.key) || current.used.len() >= *uses as usize;
            let mut token = current.clone();
            token.used.insert(newcomer.key, now);
            let changes = if has_used { Vec::new() } else { vec![(newcomer.token, token)] };
            return Ok((assignment.clone(), changes));
        }

        if self.lines.contains_key(&newcomer.key) {
            return Err(NotAdmitted::Removed);
        }
        if current.used.len() >= *uses as usize {
            let (last, at) = current.used.iter().max_by_key(|(_, at)| **at).ok_or(NotAdmitted::Unknown)?;
            let node = self.lines.get(last).and_then(Line::assignment).map(|assignment| assignment.node.clone());
            return Err(NotAdmitted::Used { node: node.ok_or(NotAdmitted::Unknown)?, at: *at });
        }
        if *until < now {
            return Err(NotAdmitted::TooOld { until: *until });
        }

        if let (Some(bound), Some(wanted)) = (region, &newcomer.region)
            && bound != wanted
        {
            return Err(NotAdmitted::Other(format!("region {bound}")));
        }
        if let (Some(bound), Some(wanted)) = (node, &newcomer.node)
            && bound != wanted
        {
            return Err(NotAdmitted::Other(bound.to_string()));
        }

        let name = match (node, &newcomer.node) {
            (Some(bound), _) => bound.clone(),
            (None, Some(wanted)) if self.keys_of(wanted).next().is_some() || is_taken(wanted) => {
                return Err(NotAdmitted::NameTaken(wanted.clone()));
            }
            (None, Some(wanted)) => wanted.clone(),
            (None, None) => match naming {
                Naming::Number => self.next_name(is_taken),
                Naming::Key => NodeId::new(&format!("gw-{}", newcomer.key.short())).expect("a valid name"),
            },
        };

        let mut changes = self.removing(self.keys_of(&name), by, now);
        let mut token = current.clone();
        token.used.insert(newcomer.key, now);
        changes.push((newcomer.token, token));
        let assignment = Assignment { node: name, region: region.clone().or_else(|| newcomer.region.clone()) };
        let grant = if *outpost { Grant::Outpost(assignment.clone()) } else { Grant::Gateway(assignment.clone()) };
        changes.push((newcomer.key, Line::new(grant, by, now)));
        Ok((assignment, changes))
    }

    /// The first of gw-1, gw-2, ... that nobody has or had.
    fn next_name(&self, is_taken: impl Fn(&NodeId) -> bool) -> NodeId {
        let had: VecSet<&NodeId> =
            self.lines.values().filter_map(Line::assignment).map(|assignment| &assignment.node).collect();
        let names = (1u32..).filter_map(|number| NodeId::new(&format!("gw-{number}")).ok());
        let mut free = names.filter(|name| !had.contains(name) && !is_taken(name));
        free.next().expect("there are more numbers than gateways")
    }
}

/// How an unnamed newcomer is named.
///
/// Gateways that cannot reach each other would give the same next number to two newcomers. So only one gateway of a cluster
/// gives numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    /// `gw-2`, with the next free number.
    Number,
    /// `gw-3fa2c19b07d4`, with the first digits of the newcomer's key.
    Key,
}

impl FromIterator<Change> for Roster {
    fn from_iter<T: IntoIterator<Item = Change>>(changes: T) -> Self {
        let mut roster = Self::default();
        roster.merge(changes);
        roster
    }
}

#[cfg(test)]
mod tests;
