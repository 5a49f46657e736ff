//! Enums for the states and kinds of the API.
//!
//! A command may ask a later gateway, and a gateway passes on the answers of others. So a value that this version does not
//! know is kept as it is. OpenAPI describes such a field as a string, so that generated clients accept later values too.

/// Declares an enum whose variants are written as the given strings. Its default is the empty string.
macro_rules! open_enum {
    (
        $(#[$attribute:meta])*
        $name:ident { $($(#[$variant_attribute:meta])* $variant:ident = $text:literal,)+ }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$variant_attribute])* $variant,)+
            /// A value that this version does not know. `From<&str>` makes it, never of a known one.
            Other(Box<str>),
        }

        impl $name {
            /// The values that this version knows.
            pub const KNOWN: &[Self] = &[$(Self::$variant),+];

            /// The spelling in the API.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Other(text) => text,
                }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)+
                    other => Self::Other(other.into()),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(Box::default())
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(deserializer).map(|text| Self::from(text.as_str()))
            }
        }

        impl schemars::JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                <String as schemars::JsonSchema>::json_schema(generator)
            }
        }
    };
}

pub(crate) use open_enum;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::problem::Code;

    #[test]
    fn known_and_later_values_are_written_as_they_were_read() {
        for (text, code) in [("disk_full", Code::DiskFull), ("später", Code::Other("später".into()))] {
            assert_eq!(serde_json::from_value::<Code>(json!(text)).unwrap(), code);
            assert_eq!(json!(code), json!(text));
        }
    }

    #[test]
    fn the_schema_is_that_of_any_string() {
        let schema = schemars::SchemaGenerator::default().subschema_for::<Code>();
        assert_eq!(json!(schema), json!({ "type": "string" }));
    }
}
