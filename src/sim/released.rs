//! `sensorctl::sim`: this crate, with aliases for the items that were renamed since a release.

pub use crate::*;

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
