//! Declares each setting once, with its default and its range.

use std::fmt::Display;
use std::ops::RangeInclusive;

use crate::findings::Findings;

/// Declares a table of settings: `pub name: Type = default,`, with `; within range` before the comma if it has one.
///
/// Settings are serialized in the order of their declaration.
macro_rules! settings {
    (
        $(#[$doc:meta])*
        pub struct $table:ident {
            $($(#[$attr:meta])* pub $field:ident: $type:ty = $default:expr $(; within $range:expr)?,)*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $table {
            $($(#[$attr])* pub $field: $type,)*
        }

        impl Default for $table {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl $crate::declare::Ranges for $table {
            fn out_of_range(&self) -> Vec<Option<(&'static str, String)>> {
                vec![$($($crate::declare::outside(stringify!($field), &self.$field, $range),)?)*]
            }
        }
    };
}

pub(crate) use settings;

/// The ranges that [`settings`] declares.
pub(crate) trait Ranges {
    /// For each setting with a range: its key and what is wrong, if it is outside.
    fn out_of_range(&self) -> Vec<Option<(&'static str, String)>>;

    /// Reports the settings of this section that are outside their ranges.
    fn check_ranges(&self, section: &str, f: &mut Findings<'_>) {
        for (key, why) in self.out_of_range().into_iter().flatten() {
            f.add(&[section, key], why);
        }
    }
}

/// The key and what is wrong, if a value is outside its range.
pub(crate) fn outside<T: PartialOrd + Display>(
    key: &'static str,
    value: &T,
    range: RangeInclusive<T>,
) -> Option<(&'static str, String)> {
    (!range.contains(value))
        .then(|| (key, format!("is {value}; it must be between {} and {}", range.start(), range.end())))
}
