//! Times in the API's JSON.

use std::fmt;
use std::ops::Deref;

use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use sensorctl_values::time::Wall;

// It keeps the text that was read, so that stored events and the answers of other gateways are passed on byte for byte.
// All times that gateways write have one length, so their order is that of their texts. The default is no time at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Time(String);

/// RFC 3339 in UTC, to the millisecond.
pub fn rfc3339(wall: Wall) -> Time {
    let millis = i64::try_from(wall.as_millis()).unwrap_or(i64::MAX);
    Time(match Timestamp::from_millisecond(millis) {
        Ok(time) => DateTimePrinter::new().precision(Some(3)).timestamp_to_string(&time),
        Err(_) => format!("{millis}ms"),
    })
}

impl Time {
    /// `None` if its text is not RFC 3339.
    pub fn timestamp(&self) -> Option<Timestamp> {
        self.0.parse().ok()
    }

    /// Like [`Time::timestamp`], and `None` before 1970.
    pub fn wall(&self) -> Option<Wall> {
        Some(Wall::from_millis(self.timestamp()?.as_millisecond().try_into().ok()?))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Deref for Time {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl From<&str> for Time {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl From<Time> for String {
    fn from(time: Time) -> Self {
        time.0
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_time_is_written_as_it_was_read() {
        for (text, millis) in
            [("1970-01-01T00:00:01.007Z", Some(1007)), ("1970-01-01T01:00:02+01:00", Some(2000)), ("", None)]
        {
            let time: Time = serde_json::from_value(json!(text)).unwrap();
            assert_eq!((json!(time), time.wall()), (json!(text), millis.map(Wall::from_millis)));
        }
    }

    #[test]
    fn the_schema_is_that_of_any_string() {
        let schema = schemars::SchemaGenerator::default().subschema_for::<Time>();
        assert_eq!(json!(schema), json!({ "type": "string" }));
    }
}
