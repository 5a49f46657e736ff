//! The system channel of each type of value.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::data::alarm::config::AlarmConfig;
use crate::data::alarm::notification::{Delegations, ReceiverStates};
use crate::data::alarm::receipt::Receipts;
use crate::data::ledger::rules_report::{self, RulesReport};
use crate::data::system::{
    self, BorderClaim, Chains, CheckpointRef, Health, LagReport, LeaderClaim, SourceNames, Turn, UplinkReport,
};

/// A value that gateways publish on one fixed system channel. `Replica::system` reads it.
pub trait SystemChannel: Serialize + DeserializeOwned {
    const NAME: &'static str;
}

macro_rules! system_channels {
    ($($value:ty => $name:expr,)*) => {
        $(impl SystemChannel for $value {
            const NAME: &'static str = $name;
        })*
    };
}

system_channels! {
    AlarmConfig => system::ALARMS,
    BorderClaim => system::BORDER,
    Chains => system::HISTORY,
    CheckpointRef => system::CHECKPOINT,
    Health => system::HEALTH,
    LagReport => system::HISTORY,
    LeaderClaim => system::LEADER,
    Delegations => system::DELEGATIONS,
    Receipts => system::RECEIPTS,
    // A part of the report, which is cheaper to decode.
    ReceiverStates => rules_report::CHANNEL,
    RulesReport => rules_report::CHANNEL,
    SourceNames => system::SOURCES,
    Turn => system::TURN,
    UplinkReport => system::UPLINK,
}
