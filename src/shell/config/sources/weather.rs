//! Weather stations that upload to the gateway.

use serde::{Deserialize, Serialize};

use super::{Finding, ProfileFiles, ReadingDefaults, Source, listen, prefix};

/// A port for their uploads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WeatherSource {
    /// Shown in status.
    pub name: String,
    /// Where stations connect.
    pub listen: String,
    /// The prefix of all channels; the source's name if empty.
    pub prefix: String,
    /// Unit of readings that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Standard uncertainty of readings that state none, in their unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
    /// Files with device profiles, which go before the built-in ones.
    #[serde(skip_serializing_if = "ProfileFiles::is_empty")]
    pub profiles: ProfileFiles,
    /// Whether devices may write here without a token, even in a closed cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub anyone: bool,
}

impl Default for WeatherSource {
    fn default() -> Self {
        Self {
            name: "weather".into(),
            listen: "127.0.0.1:7580".into(),
            prefix: String::new(),
            unit: None,
            sigma: None,
            anyone: false,
            profiles: ProfileFiles::default(),
        }
    }
}

impl Source for WeatherSource {
    fn name(&self) -> &str {
        &self.name
    }

    fn defaults(&self) -> ReadingDefaults {
        ReadingDefaults { unit: self.unit.clone(), sigma: self.sigma }
    }

    fn listens(&self) -> bool {
        true
    }

    fn findings(&self) -> Vec<Finding> {
        vec![listen(&self.listen), prefix(&self.prefix)]
    }
}
