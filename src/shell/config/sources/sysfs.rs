//! Sensors on the buses of this machine, which Linux shows in sysfs.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Finding, ProfileFiles, ReadingDefaults, Setting, Source, interval};
use crate::config::duration::Span;

/// Makes the settings of a bus, which lists its devices in `$folder` once `$advice` is followed.
macro_rules! bus {
    ($(#[$about:meta])* $settings:ident, $name:literal, $folder:literal, $advice:literal) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $settings {
            /// Shown in status.
            pub name: String,
            /// Where sysfs is.
            pub root: String,
            /// Time between readings.
            pub interval: Span,
            /// Unit of readings that have none.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub unit: Option<String>,
            /// Standard uncertainty of readings that state none, in their unit.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub sigma: Option<f64>,
            /// Files with device profiles, which go before the built-in ones.
            #[serde(skip_serializing_if = "ProfileFiles::is_empty")]
            pub profiles: ProfileFiles,
        }

        impl $settings {
            /// The folder that lists the devices.
            pub(crate) fn folder(&self) -> std::path::PathBuf {
                Path::new(&self.root).join($folder)
            }

            /// The message for a bus without devices.
            pub(crate) fn none(&self) -> String {
                format!("{} shows no sensor; {}", self.folder().display(), $advice)
            }
        }

        impl Default for $settings {
            fn default() -> Self {
                Self {
                    name: $name.into(),
                    root: "/sys".into(),
                    interval: Span::secs(10),
                    unit: None,
                    sigma: None,
                    profiles: ProfileFiles::default(),
                }
            }
        }

        impl Source for $settings {
            fn name(&self) -> &str {
                &self.name
            }

            fn defaults(&self) -> ReadingDefaults {
                ReadingDefaults { unit: self.unit.clone(), sigma: self.sigma }
            }

            fn findings(&self) -> Vec<Finding> {
                vec![interval(self.interval)]
            }

            fn place(&mut self) -> Option<(&'static str, &mut String)> {
                Some(("root", &mut self.root))
            }

            fn doubts(&self, _folder: &Path) -> Vec<Setting> {
                let why = || ("root", format!("names {:?}, and there is no such folder", self.root));
                (!Path::new(&self.root).is_dir()).then(why).into_iter().collect()
            }
        }
    };
}

bus!(
    /// 1-Wire thermometers.
    W1Source, "w1", "bus/w1/devices", "check the wiring, and on a Raspberry Pi write dtoverlay=w1-gpio into config.txt"
);
bus!(
    /// Sensors of the industrial I/O subsystem.
    IioSource, "iio", "bus/iio/devices", "load the driver, on a Raspberry Pi by a dtoverlay line in config.txt"
);
