//! The settings that several kinds of sources share, declared once.
//!
//! They are macros because each kind has them as public fields of its own, and because serde cannot flatten a struct
//! into one that denies unknown fields.

/// Declares the settings of a kind of source, with their defaults.
///
/// Every source has a `name`, whose default follows the name of the struct. `shared unit,` inserts that shared setting;
/// likewise `sigma`, `profiles`, `timestamps`, `encoding` and `anyone`.
/// Settings are serialized in the order of their declaration.
macro_rules! source_settings {
    ($(#[$doc:meta])* pub struct $settings:ident(name = $name:literal) { $($fields:tt)* }) => {
        source_settings!(@fields [$(#[$doc])* pub struct $settings] []
            /// Shown in status.
            pub name: String = $name.into(),
            $($fields)*
        );
    };
    (@fields $head:tt $done:tt shared unit, $($rest:tt)*) => {
        source_settings!(@fields $head $done
            /// Unit of readings that have none.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub unit: Option<String> = None,
            $($rest)*
        );
    };
    (@fields $head:tt $done:tt shared sigma, $($rest:tt)*) => {
        source_settings!(@fields $head $done
            /// Standard uncertainty of readings that state none, in their unit.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub sigma: Option<f64> = None,
            $($rest)*
        );
    };
    (@fields $head:tt $done:tt shared profiles, $($rest:tt)*) => {
        source_settings!(@fields $head $done
            /// Files with device profiles, which go before the built-in ones.
            #[serde(skip_serializing_if = "ProfileFiles::is_empty")]
            pub profiles: ProfileFiles = ProfileFiles::default(),
            $($rest)*
        );
    };
    (@fields $head:tt $done:tt shared timestamps, $($rest:tt)*) => {
        source_settings!(@fields $head $done
            /// Whose clock dates its readings.
            #[serde(skip_serializing_if = "TimeSource::is_default")]
            pub timestamps: TimeSource = TimeSource::Device,
            $($rest)*
        );
    };
    (@fields $head:tt $done:tt shared encoding, $($rest:tt)*) => {
        source_settings!(@fields $head $done
            /// The encoding of its input, unless that has a byte order mark.
            #[serde(skip_serializing_if = "sensorctl_formats::text::Encoding::is_utf8")]
            pub encoding: sensorctl_formats::text::Encoding = sensorctl_formats::text::Encoding::default(),
            $($rest)*
        );
    };
    (@fields $head:tt $done:tt shared anyone, $($rest:tt)*) => {
        source_settings!(@fields $head $done
            /// Whether devices may write here without a token, even in a closed cluster.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub anyone: bool = false,
            $($rest)*
        );
    };
    (@fields $head:tt [$($done:tt)*] $(#[$attr:meta])* pub $field:ident: $type:ty = $default:expr, $($rest:tt)*) => {
        source_settings!(@fields $head [$($done)* $(#[$attr])* pub $field: $type = $default,] $($rest)*);
    };
    (@fields
        [$(#[$doc:meta])* pub struct $settings:ident]
        [$($(#[$attr:meta])* pub $field:ident: $type:ty = $default:expr,)*]
    ) => {
        $crate::declare::settings! {
            $(#[$doc])*
            pub struct $settings {
                $($(#[$attr])* pub $field: $type = $default,)*
            }
        }
    };
}

/// Implements `Source::name` and `Source::defaults`. A kind whose `unit` is not the shared setting lists only `sigma`.
macro_rules! shared_accessors {
    ($($field:ident),+) => {
        fn name(&self) -> &str {
            &self.name
        }

        fn defaults(&self) -> ReadingDefaults {
            let mut defaults = ReadingDefaults::default();
            $(defaults.$field.clone_from(&self.$field);)+
            defaults
        }
    };
}

pub(super) use {shared_accessors, source_settings};
