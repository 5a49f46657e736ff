//! Notes on the roster: who made a change, which sessions may acknowledge alarms, and who may administer without a token.
//!
//! A note has the form of a client's token that expired in 1970, with its text as the name. So older versions store it, pass it
//! on and show nothing of it, while they would drop a new field or refuse a new kind of line.

use crate::id::Hash;
use crate::roster::{Grant, Line, Role, Roster, TOKEN_NAME_MAX};
use crate::time::Wall;

const OWNER: &str = "admin owner ";
const LOCAL: &str = "admin local ";
const ACTOR: &str = "by ";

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
        (self.id(), grant(format!("{ACTOR}{actor}")))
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

pub(super) fn grant(text: String) -> Grant {
    Grant::Client { name: text.chars().take(TOKEN_NAME_MAX).collect(), role: Role::Read, until: Some(Wall::default()) }
}

impl Line {
    /// Its text, if it is a note.
    #[doc(hidden)]
    pub fn note(&self) -> Option<&str> {
        match &self.grant {
            Grant::Client { name, until: Some(until), .. } if *until == Wall::default() => Some(name),
            _ => None,
        }
    }

    /// For a note on tokenless administration: its sequence number, and whether it is restricted to the gateway's
    /// owner.
    #[doc(hidden)]
    pub fn admin_setting(&self) -> Option<(u64, bool)> {
        let text = self.note()?;
        let number = text.strip_prefix(OWNER).or_else(|| text.strip_prefix(LOCAL))?;
        Some((number.parse().ok()?, text.starts_with(OWNER)))
    }
}

#[doc(hidden)]
impl Roster {
    /// The note that lets the session with this token acknowledge alarms, whatever its role.
    #[doc(hidden)]
    pub fn acknowledge_note(token: &Hash) -> (Hash, Grant) {
        (Hash::of(format!("acknowledge {token}").as_bytes()), grant("may acknowledge".to_owned()))
    }

    /// Whether the token is valid and has that note.
    #[doc(hidden)]
    pub fn may_acknowledge(&self, token: &Hash, now: Wall) -> bool {
        self.role(token, now).is_some() && self.line(&Self::acknowledge_note(token).0).is_some_and(Line::holds)
    }

    /// Who has done this, if that was noted.
    pub fn actor(&self, action: Action) -> Option<&str> {
        self.lines.get(&action.id())?.note()?.strip_prefix(ACTOR)
    }

    /// True if local administration is restricted to processes of root and of the gateway's own user.
    pub fn is_admin_for_owner(&self) -> bool {
        self.admin_setting().is_some_and(|(_, is_for_owner)| is_for_owner)
    }

    /// The note that changes [`Roster::is_admin_for_owner`]. In concurrent changes, the stricter wins.
    pub fn admin_note(&self, is_for_owner: bool) -> (Hash, Grant) {
        let number = self.admin_setting().map_or(0, |(number, _)| number.saturating_add(1));
        let text = format!("{}{number}", if is_for_owner { OWNER } else { LOCAL });
        (Hash::of(text.as_bytes()), grant(text))
    }

    /// The lines that closed or opened the cluster, the oldest first.
    pub fn closings(&self) -> Vec<&Line> {
        let mut closings: Vec<&Line> =
            self.lines.values().filter(|line| matches!(line.grant, Grant::Closed(_))).collect();
        closings.sort_by_key(|line| (line.at, &line.by));
        closings
    }

    fn admin_setting(&self) -> Option<(u64, bool)> {
        self.lines.values().filter_map(Line::admin_setting).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeId;

    fn add(roster: &mut Roster, (id, grant): (Hash, Grant)) {
        roster.merge([(id, Line::new(grant, &NodeId::new("gw-1").unwrap(), Wall::from_millis(5)))]);
        assert_eq!(roster.role(&id, Wall::default()), None, "a note is no token, even by a clock that was never set");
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
