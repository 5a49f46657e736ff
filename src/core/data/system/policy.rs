//! How the entries of each system channel are stored and spread.

use crate::data::ledger::rules_report;
use crate::data::signature::SIGNED;
use crate::data::state::entry::Scope;
use crate::data::system::{
    ALARMS, BORDER, CHECKPOINT, COPIES, DELEGATIONS, FORGET, FORGET_CHANNEL, HEALTH, HISTORY, INCIDENTS, LEADER,
    MISSED, NODE, OUTPUT, RECEIPTS, SHARES, SOURCES, STOPS, SUMMARY, SUSPECT, TEST_ENTRY, TOP, TURN, UPGRADE, UPLINK,
    VOTERS, WAITING,
};
use sensorctl_values::id::Channel;

/// The treatment of a channel's entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// How far they spread. `None`: as far as their gateway's readings.
    pub scope: Option<Scope>,
    /// Whether their gateway writes them to disk.
    pub is_stored: bool,
    /// Whether metered sites get those of all gateways (M4).
    pub reaches_sites: bool,
    /// Whether they may wait for the next batch of a metered site (M5).
    pub may_wait: bool,
    /// Whether they travel on the shared tree while it is in use (P17).
    pub suits_shared_tree: bool,
}

const PLAIN: Policy =
    Policy { scope: None, is_stored: false, reaches_sites: false, may_wait: false, suits_shared_tree: false };
const GLOBAL: Policy = Policy { scope: Some(Scope::Global), ..PLAIN };
const EVERYWHERE: Policy = Policy { reaches_sites: true, ..GLOBAL };
const READINGS: Policy = Policy { is_stored: true, may_wait: true, suits_shared_tree: true, ..PLAIN };

#[inline]
pub(crate) fn policy(channel: &Channel) -> Policy {
    if channel.is_system() { of_system_channel(channel.as_str()) } else { READINGS }
}

fn of_system_channel(name: &str) -> Policy {
    // Channels that end with a name or a digest are listed by their prefix.
    match name.find('/').map_or(name, |slash| &name[..=slash]) {
        NODE | UPGRADE => Policy { reaches_sites: true, ..PLAIN },
        // All neighbours of a dead gateway write one just when their trees are broken.
        SUSPECT => Policy { reaches_sites: true, suits_shared_tree: true, ..PLAIN },
        LEADER | VOTERS | TOP => EVERYWHERE,
        // A gateway's alarm rules apply in all regions, and regions send notifications on each other's behalf.
        ALARMS | RECEIPTS | DELEGATIONS | rules_report::CHANNEL => EVERYWHERE,
        HEALTH => Policy { may_wait: true, ..EVERYWHERE },
        FORGET | FORGET_CHANNEL => Policy { is_stored: true, ..EVERYWHERE },
        // Every region publishes these with each checkpoint.
        CHECKPOINT | SUMMARY => Policy { suits_shared_tree: true, ..GLOBAL },
        UPLINK | BORDER => GLOBAL,
        // Both ends of an uplink must filter alike, and 0.3.0 keeps unknown channels from sites.
        SHARES | COPIES => GLOBAL,
        SOURCES => Policy { may_wait: true, ..GLOBAL },
        MISSED | INCIDENTS | STOPS => Policy { scope: Some(Scope::Region), is_stored: true, ..PLAIN },
        OUTPUT => Policy { is_stored: true, may_wait: true, ..PLAIN },
        HISTORY | WAITING | TURN => Policy { may_wait: true, ..PLAIN },
        // A test entry measures the way of readings, and their signatures go with them.
        TEST_ENTRY | SIGNED => Policy { is_stored: false, ..READINGS },
        _ => PLAIN,
    }
}
