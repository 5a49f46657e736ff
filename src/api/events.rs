//! The JSON of `GET /v1/events`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::kinds::{EventKind, EventLevel};

/// Something that happened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// Its number at the gateway that answers: later events have higher ones. 0 if it has `recorded_by`.
    #[serde(default)]
    pub id: u64,
    /// The time of the event.
    #[serde(default)]
    pub time: Time,
    /// `bad`, `warn`, `good` or `info`.
    pub level: EventLevel,
    /// For programs: `gateway_lost`, `leader`, …
    pub kind: EventKind,
    /// The region that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The group of sensors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<String>,
    /// The quantity of that group, if an alarm is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quantity: Option<String>,
    /// The gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// The sensor, a channel of that gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub channel: Option<String>,
    /// The alarm, as commands name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarm: Option<String>,
    /// For an alarm: when its excursion began, when it was acknowledged, or when it ended. It is the same at all
    /// gateways, and distinguishes the events of one kind about one alarm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_since: Option<Time>,
    /// The term of an election.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// For the end of an outage: how long that has lasted, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// With `cluster=true`: the gateway that has recorded it, if the one that answers has not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_by: Option<String>,
    /// What happened, for people.
    pub text: String,
}

impl Event {
    /// Whether it is about keys, tokens or who may administer.
    pub fn is_about_access(&self) -> bool {
        self.is_from_roster() || self.kind == EventKind::Access
    }

    /// Whether it follows from the roster, which all gateways have.
    pub fn is_from_roster(&self) -> bool {
        [
            EventKind::TokenMade,
            EventKind::TokenRemoved,
            EventKind::GatewayJoined,
            EventKind::GatewayRemoved,
            EventKind::Admin,
        ]
        .contains(&self.kind)
    }

    /// Whether it begins or ends the loss of a gateway or a region.
    pub fn is_about_loss(&self) -> bool {
        let kinds = [
            EventKind::GatewayLost,
            EventKind::GatewayBack,
            EventKind::RegionLost,
            EventKind::RegionBack,
            EventKind::RegionRemoved,
            EventKind::Unlisted,
        ];
        kinds.contains(&self.kind) && self.room.is_none() && self.alarm.is_none()
    }

    /// Whether it begins or ends a loss or a stall. Such an event depends on whom its gateway could reach.
    pub fn is_about_outage(&self) -> bool {
        self.is_about_loss()
            || [EventKind::NoLeader, EventKind::LeaderBack, EventKind::NotSaved, EventKind::Saved].contains(&self.kind)
    }

    /// Adds to the text which gateway has seen it.
    pub fn name_witness(&mut self, gateway: &str) {
        self.text += &format!(" (seen by {gateway})");
    }

    /// Whether it is of a kind that a gateway records about itself, and that no other one may have.
    pub fn is_first_hand(&self) -> bool {
        [
            EventKind::GatewayOff,
            EventKind::GatewayStopped,
            EventKind::GatewayStarted,
            EventKind::StoreLost,
            EventKind::HistoryFull,
            EventKind::Access,
        ]
        .contains(&self.kind)
    }
}

/// The response to `GET /v1/events`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EventList {
    /// `sensorctl/events/v1`.
    pub schema: String,
    /// The node that answered. Each has its own events, with its own numbers.
    pub answered_by: String,
    /// Newest first; with `since`, oldest first.
    pub events: Vec<Event>,
    /// With `cluster=true`: the gateways, and the regions without a known gateway, whose lists are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
    /// With `cluster=true`: the open regions of which no gateway has answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent_regions: Vec<String>,
    /// True if older events of the period are missing, because of `limit` or since a gateway keeps only 5,000.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// With `cluster=true`: the regions that were not asked, since a metered uplink leads there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metered: Vec<String>,
    /// What the list may lack, for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}
