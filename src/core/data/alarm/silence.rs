//! Silences: periods in which matching alarms fire without notifications, as during maintenance.
//!
//! An alarm that still fires when its silence ends is sent then.

use serde::{Deserialize, Serialize};

use crate::data::alarm::rule::{NAME_BYTES_MAX, RuleError};
use crate::data::alarm::state::{Alarm, Alarms};
use crate::id::RegionId;
use crate::spelling::written;
use crate::time::Wall;

/// One silence.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Silence {
    /// The number of the rule set that introduced this silence.
    pub id: u64,
    /// The names of the alarms, as a glob.
    pub alarm: String,
    /// Restricts the silence to this group, sensor, gateway or lost region, as a glob.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// Restricts the silence to this region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionId>,
    pub from: Wall,
    pub until: Wall,
    /// The reason, as free text.
    pub comment: String,
    /// Who has asked for it.
    pub by: String,
}

impl Silence {
    /// Checks its texts and times.
    pub fn check(&self) -> Result<(), RuleError> {
        let texts = [("alarm", Some(&self.alarm)), ("about", self.about.as_ref()), ("comment", Some(&self.comment))];
        for (key, text) in texts.into_iter().filter_map(|(key, text)| Some((key, text?))) {
            if text.len() > NAME_BYTES_MAX || text.chars().any(char::is_control) {
                return Err(RuleError {
                    key,
                    why: format!("must have at most {NAME_BYTES_MAX} bytes, and be one line"),
                });
            }
        }
        if self.from < self.until {
            Ok(())
        } else {
            Err(RuleError { key: "for", why: "must be longer than nothing".into() })
        }
    }

    /// Whether the silence applies to alarms of the rule with this name.
    pub fn names(&self, rule: &str) -> bool {
        fits(&self.alarm, rule)
    }

    /// Whether it holds back an alarm of a region at this time.
    pub(crate) fn applies(&self, alarm: &Alarm, region: &RegionId, at: Wall) -> bool {
        self.region.as_ref().is_none_or(|only| only == region)
            && (self.from..self.until).contains(&at)
            && self.covers(alarm)
    }

    fn covers(&self, alarm: &Alarm) -> bool {
        let about = &alarm.about;
        let channel = about.sensor.as_deref().and_then(|sensor| Some(sensor.split_once(':')?.1));
        let subjects = [&about.group, &about.sensor, &about.gateway, &about.other_region].map(Option::as_deref);
        let mut names = subjects.iter().chain([&channel]).flatten();
        self.names(&alarm.rule)
            && self.about.as_ref().is_none_or(|wanted| names.any(|name| fits(wanted, &written(name))))
    }
}

/// Whether `text` equals `wanted`, or matches it as a glob in which `*` also matches `/`.
fn fits(wanted: &str, text: &str) -> bool {
    wanted == text || glob::Pattern::new(wanted).is_ok_and(|glob| glob.matches(text))
}

impl Alarms {
    /// Marks the alarms of a region that these silences cover now.
    pub(crate) fn silence(&mut self, silences: &[Silence], region: &RegionId, now: Wall) {
        for alarm in self.alarms.iter_mut().filter(|alarm| alarm.is_on()) {
            alarm.silenced = silences.iter().any(|silence| silence.applies(alarm, region, now));
        }
    }
}
