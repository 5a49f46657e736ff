//! Silences: periods in which matching alarms fire without notifications, as during maintenance.
//!
//! An alarm that still fires when its silence ends is sent then.

use serde::{Deserialize, Serialize};

use crate::data::alarm::about::About;
use crate::data::alarm::readers::are_of_same_sensor;
use crate::data::alarm::rule::{NAME_BYTES_MAX, RuleError};
use crate::data::alarm::state::{Alarm, Alarms};
use crate::data::state::entry::Key;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::spelling::{spelled, written};
use sensorctl_values::time::Wall;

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
    /// Restricts the silence to the alarms about this region, its gateways and its sensors, whoever reports them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionId>,
    pub from: Wall,
    pub until: Wall,
    /// The reason, as free text.
    pub comment: String,
    /// Who has requested the silence.
    pub by: String,
}

/// Looks up the facts about an alarm's subject that its name does not contain.
pub(crate) trait Subjects {
    fn region_of(&self, gateway: &NodeId) -> Option<RegionId>;
    /// Whether `site` is a region without a vote, and `hub` one of the regions to which it connects.
    fn is_hub_of(&self, hub: &RegionId, site: &RegionId) -> bool;
    /// The latest reading of a channel, which names its device if several gateways may read that.
    fn reading_of(&self, sensor: &Key) -> Option<Reading>;
}

/// For tests that need no such facts.
#[cfg(test)]
impl Subjects for () {
    fn region_of(&self, _: &NodeId) -> Option<RegionId> {
        None
    }

    fn is_hub_of(&self, _: &RegionId, _: &RegionId) -> bool {
        false
    }

    fn reading_of(&self, _: &Key) -> Option<Reading> {
        None
    }
}

impl Silence {
    /// Checks the silence's texts and times.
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

    /// Whether the silence holds back an alarm of a region at this time.
    pub(crate) fn applies(&self, alarm: &Alarm, region: &RegionId, subjects: &impl Subjects, at: Wall) -> bool {
        (self.from..self.until).contains(&at)
            && self.names(&alarm.rule)
            && self.covers_region(&alarm.about, region, subjects)
            && self.covers_subject(&alarm.about, subjects)
    }

    /// A region that is switched off is reported by another one, so the subject's region counts, and not the reporter's.
    fn covers_region(&self, about: &About, reporter: &RegionId, subjects: &impl Subjects) -> bool {
        let Some(wanted) = &self.region else { return true };
        let home = match &about.other_region {
            Some(region) => RegionId::new(region).ok(),
            None => about.gateway_id().and_then(|gateway| subjects.region_of(&gateway)),
        };

        // Groups and sensors are in the reporter's region. For a gateway whose region is unknown, there is no other.
        let Some(home) = home else { return wanted == reporter };
        if home == *wanted {
            return true;
        }

        // A silence by an alarm's number has the reporter's region. And a site under maintenance loses its hub when its
        // router is switched off.
        wanted == reporter && (self.names_exactly(about) || subjects.is_hub_of(&home, reporter))
    }

    /// Whether the silence is restricted to this gateway or region by name, and not by a glob.
    fn names_exactly(&self, about: &About) -> bool {
        let subject = about.other_region.as_deref().or(about.gateway.as_deref());
        subject.zip(self.about.as_deref()).is_some_and(|(subject, wanted)| written(subject) == wanted)
    }

    fn covers_subject(&self, about: &About, subjects: &impl Subjects) -> bool {
        self.names_subject(about) || self.about.as_ref().is_some_and(|wanted| is_other_reader(wanted, about, subjects))
    }

    /// Whether the silence is for all subjects, or matches one of this subject's names.
    pub fn names_subject(&self, about: &About) -> bool {
        let Some(wanted) = &self.about else { return true };
        let channel = about.sensor.as_deref().and_then(|sensor| Some(sensor.split_once(':')?.1));
        let names = [&about.group, &about.sensor, &about.gateway, &about.other_region].map(Option::as_deref);
        names.iter().chain([&channel]).flatten().any(|name| fits(wanted, &written(name)))
    }
}

/// Whether `wanted` is the name that another gateway has for the sensor of an alarm. A glob is no such name: one for
/// the sensors of a gateway under maintenance must not hide what the other readers report.
fn is_other_reader(wanted: &str, about: &About, subjects: &impl Subjects) -> bool {
    let wanted = About { sensor: Some(spelled(wanted).into_owned()), ..About::default() };
    let Some((wanted, sensor)) = wanted.sensor_key().zip(about.sensor_key()) else { return false };
    let Some((silenced, alarming)) = subjects.reading_of(&wanted).zip(subjects.reading_of(&sensor)) else {
        return false;
    };

    wanted.origin != sensor.origin
        && are_of_same_sensor((&wanted, &silenced), (&sensor, &alarming))
        // Sites that are built alike have devices with the same names.
        && subjects.region_of(&wanted.origin) == subjects.region_of(&sensor.origin)
}

/// Whether `text` equals `wanted`, or matches it as a glob in which `*` also matches `/`.
fn fits(wanted: &str, text: &str) -> bool {
    wanted == text || glob::Pattern::new(wanted).is_ok_and(|glob| glob.matches(text))
}

impl Alarms {
    /// Marks the alarms of a region that these silences cover now.
    pub(crate) fn silence(&mut self, silences: &[Silence], region: &RegionId, subjects: &impl Subjects, now: Wall) {
        for alarm in self.alarms.iter_mut().filter(|alarm| alarm.is_on()) {
            alarm.silenced = silences.iter().any(|silence| silence.applies(alarm, region, subjects, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_whose_region_is_unknown_counts_as_one_of_the_reporter() {
        let [hub, shop] = ["hub", "shop"].map(|name| RegionId::new(name).unwrap());
        let silence = Silence { region: Some(hub.clone()), ..Silence::default() };
        let about = About { gateway: Some("gw-9".into()), ..About::default() };

        assert!(silence.covers_region(&about, &hub, &()));
        assert!(!silence.covers_region(&about, &shop, &()));
    }
}
