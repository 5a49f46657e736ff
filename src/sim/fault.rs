//! The kinds of faults that the simulator knows, with their names.

use serde::{Deserialize, Serialize};

macro_rules! faults {
    ($($(#[$doc:meta])* $variant:ident = $name:literal),* $(,)?) => {
        /// A kind of fault. A scenario gives each kind a number, which the brackets explain: "per second" says how
        /// often the fault strikes somewhere in the cluster, per virtual second.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Fault {
            $($(#[$doc])* #[serde(rename = $name)] $variant,)*
        }

        impl Fault {
            /// Every kind, in the order of their numbers.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// Name in scenarios, on the command line and in reports.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }
    };
}

faults! {
    /// A process dies, and its host closes the connections (per second).
    Crash = "crash",
    /// A process dies in the middle of a step, when it has performed only some effects (probability per step).
    CrashMidStep = "crash_mid_step",
    /// A host loses power: other gateways get no answer any more, and no closed connection either (per second).
    PowerLoss = "power_loss",
    /// A process does nothing for up to three seconds (per second).
    Pause = "pause",
    /// A connection is reset, and all messages on their way are lost (per second).
    Reset = "reset",
    /// One end of a connection is closed, and the other end does not learn of it (per second).
    HalfOpen = "half_open",
    /// Nothing gets from one gateway to another for a while, though the other direction works (per second).
    OneWay = "one_way",
    /// A gateway is cut off for a while (per second).
    Isolate = "isolate",
    /// The gateways are split into two parts for a while (per second).
    Split = "split",
    /// Each gateway reaches only its two neighbours in a ring for a while (per second).
    Ring = "ring",
    /// Two parts of the cluster reach each other only through one gateway for a while (per second).
    Bridge = "bridge",
    /// The path between two gateways fails and recovers in rapid succession (per second).
    Flap = "flap",
    /// New connections to a gateway time out for a while (per second).
    DialTimeout = "dial_timeout",
    /// One direction of a connection delivers nothing for a while, and its sender must wait (per second).
    Stall = "stall",
    /// All paths of a gateway become slow for a while (per second).
    DelaySpike = "delay_spike",
    /// A consensus message is lost, though its connection works (probability per message).
    Loss = "loss",
    /// A consensus message arrives twice (probability per message).
    Duplicate = "duplicate",
    /// A consensus message is overtaken by later ones (probability per message).
    Reorder = "reorder",
    /// Every write to a disk takes long for a while (per second).
    SlowDisk = "slow_disk",
    /// A disk finishes nothing for a while (per second).
    StuckDisk = "stuck_disk",
    /// A disk is full: the process stops and starts again later (per second).
    FullDisk = "full_disk",
    /// A bit flips in a stored hard state, document or body. The next read finds a wrong checksum (per second).
    BitFlip = "bit_flip",
    /// A gateway loses its disk and comes back with an empty one (per second).
    Wipe = "wipe",
    /// Wall clocks are wrong from the start (largest error in seconds).
    Skew = "skew",
    /// Clocks run too fast or too slow (largest error in parts per million).
    Drift = "drift",
    /// A wall clock jumps by up to eight seconds, back or ahead (per second).
    ClockJump = "clock_jump",
    /// A wall clock jumps by more than gateways tolerate, and comes back later (per second).
    ClockMad = "clock_mad",
    /// Sensors report nonsense, and far too often, for a while (per second).
    MadSource = "mad_source",
    /// A new gateway joins (per second).
    Join = "join",
    /// A gateway leaves gracefully, and returns later (per second).
    Leave = "leave",
    /// A gateway restarts once it holds the restart lease, and returns later (per second).
    Restart = "restart",
    /// An operator removes a voter (per second).
    RemoveVoter = "remove_voter",
    /// An operator runs `forget` for a gateway that is down (per second).
    Forget = "forget",
    /// A gateway dies and comes back under another address (per second).
    Move = "move",
    /// A third of all gateways die at once, and stay offline for ten seconds (per second).
    LoseThird = "lose_third",
    /// A process does nothing for up to a second (per second).
    Hiccup = "hiccup",
    /// A packet is lost: TCP sends it again, and all later messages wait (probability per message).
    Retransmit = "retransmit",
    /// A region is cut off from the others for a while (per second).
    RegionCut = "region_cut",
    /// The gateways of a region are split into two parts for a while. One of them may lose the other regions too (per
    /// second).
    RegionSplit = "region_split",
    /// All processes of a region die (per second).
    RegionLoss = "region_loss",
    /// The leader of a region, or of the top, dies (per second).
    LeaderCrash = "leader_crash",
    /// The port of a dead process still accepts connections for up to 30 ms, and drops them, since the system takes its
    /// time to clean up (probability per death).
    Linger = "linger",
    /// In a closed cluster, an operator removes a gateway, which keeps running. Later its machine is reinstalled (per
    /// second).
    Expel = "expel",
    /// In a closed cluster, an unknown peer connects under a member's name (per second).
    Stranger = "stranger",
    /// In a closed cluster, a stolen outpost tells all its neighbours that an unknown peer was admitted and a gateway
    /// removed, and sends them a reading in another's name (per second).
    Mutiny = "mutiny",
    /// An operator closes a cluster that began open, or opens it again (per second).
    Close = "close",
    /// The history of a gateway cannot be written for a while, and its process goes on (per second).
    FullHistory = "full_history",
    /// All gateways stop gracefully at once, and return later (per second).
    StopAll = "stop_all",
    /// The database of the outputs is down for a while, or one gateway does not reach it (per second).
    TargetDown = "target_down",
}

impl Fault {
    pub(crate) const COUNT: usize = Self::ALL.len();

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|fault| fault.as_str() == name)
    }

    /// True if the number in a scenario is a rate per virtual second, for the whole cluster.
    pub(crate) const fn is_rate(self) -> bool {
        !matches!(
            self,
            Self::CrashMidStep
                | Self::Linger
                | Self::Loss
                | Self::Duplicate
                | Self::Reorder
                | Self::Retransmit
                | Self::Skew
                | Self::Drift
        )
    }
}

/// A value for every kind of fault.
#[derive(Clone, Debug, PartialEq)]
pub struct PerFault<T>([T; Fault::COUNT]);

impl<T: Copy + Default> Default for PerFault<T> {
    fn default() -> Self {
        Self([T::default(); Fault::COUNT])
    }
}

impl<T> std::ops::Index<Fault> for PerFault<T> {
    type Output = T;

    fn index(&self, fault: Fault) -> &T {
        &self.0[fault as usize]
    }
}

impl<T> std::ops::IndexMut<Fault> for PerFault<T> {
    fn index_mut(&mut self, fault: Fault) -> &mut T {
        &mut self.0[fault as usize]
    }
}

impl<T: Copy> PerFault<T> {
    /// Every kind with its value.
    pub fn iter(&self) -> impl Iterator<Item = (Fault, T)> + '_ {
        Fault::ALL.iter().map(|fault| (*fault, self[*fault]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_is_found_by_its_name() {
        assert!(Fault::ALL.iter().all(|fault| Fault::named(fault.as_str()) == Some(*fault)));
        assert_eq!(Fault::named("earthquake"), None);
        assert!(Fault::ALL.iter().enumerate().all(|(i, fault)| *fault as usize == i));
    }
}
