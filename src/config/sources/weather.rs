//! Weather stations that upload to the gateway.

use super::profiles::ProfileFiles;
use super::shared::{shared_accessors, source_settings};
use super::source::{Finding, ReadingDefaults, Source, TimeSource, listen, prefix};
use crate::path_settings::PathSetting;

source_settings! {
    /// A port on which the gateway accepts uploads from weather stations.
    pub struct WeatherSource(name = "weather") {
        /// Where stations connect.
        pub listen: String = "127.0.0.1:7580".into(),
        /// The prefix of all channels; the source's name if empty.
        pub prefix: String = String::new(),
        shared unit,
        shared sigma,
        shared profiles,
        shared timestamps,
        shared encoding,
        shared anyone,
    }
}

impl Source for WeatherSource {
    shared_accessors!(unit, sigma);

    fn listens(&self) -> bool {
        true
    }

    fn paths(&mut self) -> Vec<PathSetting<'_>> {
        self.profiles.paths().collect()
    }

    fn findings(&self) -> Vec<Finding> {
        vec![listen(&self.listen), prefix(&self.prefix)]
    }
}
