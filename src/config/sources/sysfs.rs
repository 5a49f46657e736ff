//! Sensors on the buses of this machine, which Linux shows in sysfs.

use std::path::Path;

use super::profiles::ProfileFiles;
use super::shared::{shared_accessors, source_settings};
use super::source::{Finding, ReadingDefaults, Setting, Source, interval, missing_root};
use crate::duration::Span;
use crate::path_settings::{PathKind, PathSetting};

/// Declares the settings of a bus source. `$folder` lists the bus's devices in sysfs, and `$advice` tells the user what
/// to do if there are none.
macro_rules! bus {
    ($(#[$doc:meta])* $settings:ident, $name:literal, $folder:literal, $advice:literal) => {
        source_settings! {
            $(#[$doc])*
            pub struct $settings(name = $name) {
                /// Where sysfs is.
                pub root: String = "/sys".into(),
                /// Time between readings.
                pub interval: Span = Span::secs(10),
                shared unit,
                shared sigma,
                shared profiles,
            }
        }

        impl $settings {
            /// The folder that lists the devices.
            pub fn folder(&self) -> std::path::PathBuf {
                Path::new(&self.root).join($folder)
            }

            /// The message for a bus without devices.
            pub fn none(&self) -> String {
                format!("{} shows no sensor; {}", self.folder().display(), $advice)
            }
        }

        impl Source for $settings {
            shared_accessors!(unit, sigma);

            fn findings(&self) -> Vec<Finding> {
                vec![interval(self.interval)]
            }

            fn paths(&mut self) -> Vec<PathSetting<'_>> {
                self.profiles.paths().chain([PathSetting::new("root", PathKind::Input, &mut self.root)]).collect()
            }

            fn doubts(&self, _folder: &Path) -> Vec<Setting> {
missing_root(&self.root)
            }
        }
    };
}

bus!(
    /// 1-Wire thermometers.
    W1Source,
    "w1",
    "bus/w1/devices",
    "check the wiring, and on a Raspberry Pi write dtoverlay=w1-gpio into config.txt"
);
bus!(
    /// Sensors of the industrial I/O subsystem.
    IioSource,
    "iio",
    "bus/iio/devices",
    "load the driver, on a Raspberry Pi by a dtoverlay line in config.txt"
);
