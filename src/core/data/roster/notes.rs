//! Notes on the roster, and their encoding. No other module reads or writes the text of one.
//!
//! A note has the form of a client's token that expired in 1970, with its text as the name. So 0.3.0 stores a note that
//! it does not know, passes it on and shows nothing of it, while it would drop a new field or refuse a new kind of
//! line.

use std::ops::Range;

use crate::data::roster::{Grant, Line, Role, Roster, TOKEN_NAME_MAX};
use sensorctl_values::id::Hash;
use sensorctl_values::time::Wall;

const OWNER: &str = "admin owner ";
const LOCAL: &str = "admin local ";
const ACTOR: &str = "by ";
const LOSS: &str = "lost ";
const MAY_ACKNOWLEDGE: &str = "may acknowledge";
// Of two versions of a note, the one whose text sorts first counts.
const OFF: &str = "off";
const ON: &str = "on";
const ON_NEW_DISK: &str = "cluster from backup";
const RECOVERED: &str = "cluster recovered";
const SUPERSEDED: &str = "cluster superseded";

/// What a note says about the subject of its line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RosterNote<'a> {
    /// Who has done an [`Action`].
    Actor(&'a str),
    /// A session may acknowledge alarms, whatever its role.
    MayAcknowledge,
    /// Whether administration without a token is restricted to the gateway's owner. The highest number counts.
    Admin { number: u64, is_for_owner: bool },
    /// The value of a [`Setting`](super::Setting).
    Setting(bool),
    /// A [`Restore`](super::Restore) has founded the cluster. `has_new_disk` if its first voter has its former key on
    /// another disk.
    Restored { has_new_disk: bool },
    /// A restored cluster continues this one.
    Superseded,
    /// The period of a [`HistoryLoss`](super::HistoryLoss).
    HistoryLoss(Range<Wall>),
    /// An [`AcceptedLoss`](super::AcceptedLoss) begins with this block. It is written as a loss whose period ends at 0,
    /// as version 0.2.0 stores it.
    AcceptedLoss { first: u64 },
    /// The text of a note of a later version.
    Unknown(&'a str),
}

impl<'a> RosterNote<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        Some(match text {
            MAY_ACKNOWLEDGE => Self::MayAcknowledge,
            ON | OFF => Self::Setting(text == ON),
            ON_NEW_DISK | RECOVERED => Self::Restored { has_new_disk: text == ON_NEW_DISK },
            SUPERSEDED => Self::Superseded,
            _ if let Some(actor) = text.strip_prefix(ACTOR) => Self::Actor(actor),
            _ if let Some(period) = text.strip_prefix(LOSS) => {
                let (start, end) = period.split_once(' ')?;
                match (start.parse().ok()?, end.parse().ok()?) {
                    (first, 0) => Self::AcceptedLoss { first },
                    (start, end) => Self::HistoryLoss(Wall::from_millis(start)..Wall::from_millis(end)),
                }
            }
            _ => {
                let number = text.strip_prefix(OWNER).or_else(|| text.strip_prefix(LOCAL))?;
                Self::Admin { number: number.parse().ok()?, is_for_owner: text.starts_with(OWNER) }
            }
        })
    }

    pub(super) fn to_grant(&self) -> Grant {
        let text = match *self {
            Self::Actor(actor) => &format!("{ACTOR}{actor}"),
            Self::MayAcknowledge => MAY_ACKNOWLEDGE,
            Self::Admin { number, is_for_owner } => &admin_text(number, is_for_owner),
            Self::Setting(true) => ON,
            Self::Setting(false) => OFF,
            Self::Restored { has_new_disk: true } => ON_NEW_DISK,
            Self::Restored { has_new_disk: false } => RECOVERED,
            Self::Superseded => SUPERSEDED,
            Self::HistoryLoss(Range { start, end }) => &format!("{LOSS}{} {}", start.as_millis(), end.as_millis()),
            Self::AcceptedLoss { first } => &format!("{LOSS}{first} 0"),
            Self::Unknown(text) => text,
        };
        Grant::Client {
            name: text.chars().take(TOKEN_NAME_MAX).collect(),
            role: Role::Read,
            until: Some(Wall::default()),
        }
    }
}

fn admin_text(number: u64, is_for_owner: bool) -> String {
    format!("{}{number}", if is_for_owner { OWNER } else { LOCAL })
}

/// A change of the roster.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// The line about this key or token was written.
    Added(Hash),
    /// It was removed.
    Removed(Hash),
    /// The cluster was closed or opened, after this many such changes.
    Closing(usize),
}

impl Action {
    /// The note that says who did this.
    pub fn note(self, actor: &str) -> (Hash, Grant) {
        (self.id(), RosterNote::Actor(actor).to_grant())
    }

    fn id(self) -> Hash {
        let text = match self {
            Self::Added(about) => format!("added {about}"),
            Self::Removed(about) => format!("removed {about}"),
            Self::Closing(before) => format!("closing {before}"),
        };
        Hash::of(text.as_bytes())
    }
}

impl Line {
    /// What it says, if it is a note.
    pub fn note(&self) -> Option<RosterNote<'_>> {
        match &self.grant {
            Grant::Client { name, until: Some(until), .. } if *until == Wall::default() => {
                Some(RosterNote::parse(name).unwrap_or(RosterNote::Unknown(name)))
            }
            _ => None,
        }
    }
}

impl Roster {
    /// The note that lets the session with this token acknowledge alarms, whatever its role.
    pub fn acknowledge_note(token: &Hash) -> (Hash, Grant) {
        (Hash::of(format!("acknowledge {token}").as_bytes()), RosterNote::MayAcknowledge.to_grant())
    }

    /// Whether the token is valid and has that note.
    pub fn may_acknowledge(&self, token: &Hash, now: Wall) -> bool {
        self.role(token, now).is_some() && self.line(&Self::acknowledge_note(token).0).is_some_and(Line::holds)
    }

    /// Who has done this, if that was noted.
    pub fn actor(&self, action: Action) -> Option<&str> {
        let RosterNote::Actor(actor) = self.lines.get(&action.id())?.note()? else { return None };
        Some(actor)
    }

    /// True if local administration is restricted to processes of root and of the gateway's own user.
    pub fn is_admin_for_owner(&self) -> bool {
        self.admin_setting().is_some_and(|(_, is_for_owner)| is_for_owner)
    }

    /// The note that changes [`Roster::is_admin_for_owner`]. In concurrent changes, the stricter wins.
    pub fn admin_note(&self, is_for_owner: bool) -> (Hash, Grant) {
        let number = self.admin_setting().map_or(0, |(number, _)| number.saturating_add(1));
        (Hash::of(admin_text(number, is_for_owner).as_bytes()), RosterNote::Admin { number, is_for_owner }.to_grant())
    }

    /// The lines that closed or opened the cluster, the oldest first.
    pub fn closings(&self) -> Vec<&Line> {
        let mut closings: Vec<&Line> =
            self.lines.values().filter(|line| matches!(line.grant, Grant::Closed(_))).collect();
        closings.sort_by_key(|line| (line.at, &line.by));
        closings
    }

    fn admin_setting(&self) -> Option<(u64, bool)> {
        let settings = self.lines.values().filter_map(|line| match line.note()? {
            RosterNote::Admin { number, is_for_owner } => Some((number, is_for_owner)),
            _ => None,
        });
        settings.max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::NodeId;

    fn add(roster: &mut Roster, (id, grant): (Hash, Grant)) {
        roster.merge([(id, Line::new(grant, &NodeId::new("gw-1").unwrap(), Wall::from_millis(5)))]);
        assert_eq!(roster.role(&id, Wall::default()), None, "a note is no token, even by a clock that was never set");
    }

    #[test]
    fn released_notes_are_read_and_written_alike() {
        for (text, note) in [
            ("by token anna", RosterNote::Actor("token anna")),
            ("may acknowledge", RosterNote::MayAcknowledge),
            ("admin owner 0", RosterNote::Admin { number: 0, is_for_owner: true }),
            ("admin local 12", RosterNote::Admin { number: 12, is_for_owner: false }),
            ("on", RosterNote::Setting(true)),
            ("off", RosterNote::Setting(false)),
            ("cluster from backup", RosterNote::Restored { has_new_disk: true }),
            ("cluster recovered", RosterNote::Restored { has_new_disk: false }),
            ("cluster superseded", RosterNote::Superseded),
            ("lost 20 50", RosterNote::HistoryLoss(Wall::from_millis(20)..Wall::from_millis(50))),
            ("lost 7 0", RosterNote::AcceptedLoss { first: 7 }),
            ("lost keys", RosterNote::Unknown("lost keys")),
        ] {
            let grant = Grant::Client { name: text.to_owned(), role: Role::Read, until: Some(Wall::default()) };
            assert_eq!(note.to_grant(), grant);
            assert_eq!(Line::new(grant, &NodeId::new("gw-1").unwrap(), Wall::default()).note(), Some(note));
        }
    }

    #[test]
    fn the_last_setting_counts_and_of_two_at_once_the_stricter() {
        let mut roster = Roster::default();
        assert!(!roster.is_admin_for_owner());
        for is_for_owner in [true, false, true, false] {
            let note = roster.admin_note(is_for_owner);
            add(&mut roster, note);
            assert_eq!(roster.is_admin_for_owner(), is_for_owner);
        }
        for note in [roster.admin_note(true), roster.admin_note(false)] {
            add(&mut roster, note);
        }
        assert!(roster.is_admin_for_owner());
    }

    #[test]
    fn the_name_of_an_actor_changes_no_setting() {
        let (mut roster, token) = (Roster::default(), Hash::of(b"token"));
        add(&mut roster, Action::Added(token).note("admin owner 9"));
        assert_eq!(
            [Action::Added(token), Action::Removed(token)].map(|it| roster.actor(it)),
            [Some("admin owner 9"), None]
        );
        assert!(!roster.is_admin_for_owner());
    }
}
