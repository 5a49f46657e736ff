//! `sensorctl::sim`: this crate, with aliases for the items that were renamed since a release.

use sensorctl_core::id::ChainId;
use sensorctl_core::keeping::{Keep, MemoryHistory};

pub use crate::*;

impl disk::Disk {
    /// Stores the next history write in `past` if its number is at most `up_to`, after showing it to `each`.
    pub fn keep_next(&mut self, me: &ChainId, up_to: u64, each: impl FnOnce(&MemoryHistory, &[Keep])) -> Option<u64> {
        let (seq, items) = self.take_history_write(up_to)?;
        each(&self.past, &items);
        self.past.keep(me, items);
        Some(seq)
    }
}

impl oracles::history::History {
    /// Checks items that a disk has persisted in addition to `past`.
    ///
    /// # Errors
    /// If no sensor reported one of the readings, or a block does not fit into its chain.
    pub fn kept(&mut self, past: &MemoryHistory, items: &[Keep]) -> oracles::Verdict {
        self.persisted(|chain, number| Some(past.blocks.get(&(chain.clone(), number))?.header.id()), items)
    }
}

pub mod cluster {
    pub use crate::cluster::{Progress as Reached, RunReport as Report, *};
}

pub mod crowd {
    pub use crate::crowd::{ScaleSim as Crowd, *};
}

pub mod model {
    pub use crate::model::{ModelReport as Report, *};
}

pub mod oracles {
    pub use crate::oracles::{OracleResult as Verdict, *};
    pub mod arrivals {
        pub use crate::oracles::arrivals::{Origin as Place, *};
    }
    pub mod memory {
        pub use crate::oracles::memory::{ClusterSize as World, *};
    }
}

pub mod queue {
    pub use crate::queue::{SimEvent as What, *};
}
