//! An `[[alarm]]` rule: its subjects, condition and receivers.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::data::alarm::about::About;
use crate::data::state::entry::Key;
use sensorctl_fusion::groups::is_meant;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::RegionId;
use sensorctl_values::pattern::{Glob, Pattern};
use sensorctl_values::spelling::written;

/// Maximum length of a rule name, receiver name or pattern, in bytes.
pub const NAME_BYTES_MAX: usize = 100;
/// Maximum number of names in `send`.
pub(crate) const SEND_MAX: usize = 8;

/// A rule in wire format. Fields of newer versions are skipped.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rule {
    /// The rule's name. Of two rules with the same name, only one applies.
    pub name: String,
    /// The groups whose estimates it watches, as a glob.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The sensors whose readings it watches: `[[REGION/]NODE:]CHANNEL`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sensor: Option<String>,
    /// The gateways it watches, as a glob.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// The regions it watches, as a glob.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Only this quantity of a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quantity: Option<String>,
    /// Upper limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub above: Option<f64>,
    /// Lower limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub below: Option<f64>,
    /// The alarm resolves when the value returns to this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<f64>,
    /// A condition other than a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when: Option<When>,
    /// Delay before it fires, in milliseconds.
    pub for_ms: u64,
    /// The receivers; all if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub send: Vec<String>,
    /// Repeat interval until it is acknowledged, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeat_ms: Option<u64>,
    /// How urgent it is; a warning if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    /// The unit of the limits. If absent, the unit of the values when the rule first applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Further receivers, for when one of `send` fails or nobody acknowledges in time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub escalate: Vec<String>,
    /// How long to wait for an acknowledgement before escalating, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub escalate_after_ms: Option<u64>,
    /// An acknowledgement expires after this time, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen_for_ms: Option<u64>,
}

/// How urgent an alarm is, in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Good to know.
    Info,
    /// Needs attention.
    #[default]
    Warning,
    /// Needs immediate action.
    Critical,
}

impl Severity {
    /// The word used in files and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// A condition that needs no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum When {
    /// A sensor sends no readings.
    Silent,
    /// The sensors of a group contradict each other.
    Disagree,
    /// A gateway, or a majority of a region's voters, does not respond.
    Lost,
    /// A gateway reports a problem with its disk, sources, outputs or receivers.
    Unhealthy,
    /// A condition added by a newer version.
    #[serde(other)]
    Unknown,
}

/// Why a rule is refused: the setting that is wrong, and what is wrong with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} {why}")]
pub struct RuleError {
    /// The setting.
    pub key: &'static str,
    /// What is wrong with it, and what to write.
    pub why: String,
}

/// A validated rule, with its patterns parsed. Cheap to clone.
#[derive(Clone, Debug)]
pub struct CheckedRule {
    rule: Arc<Rule>,
    pub(super) selector: Arc<Selector>,
    pub(super) condition: Condition,
    /// Whether the rule's subject must exist in the evaluating region. With several regions, the subject may be in
    /// another.
    pub(super) is_expected: bool,
    /// Whether this is an agreed rule that names the regions in which it applies.
    pub(crate) is_regional: bool,
    /// The units of the limits if the rule states none: one per dimension.
    pub(crate) units: Vec<String>,
    /// Only for the built-in rule: the rules to which it leaves their regions.
    other_watchers: Option<Arc<[OtherWatcher]>>,
}

/// The regions that a rule other than the built-in one watches.
#[derive(Debug)]
pub(super) struct OtherWatcher {
    names: NamePattern,
    except: Option<RegionId>,
}

impl OtherWatcher {
    pub(super) fn new(pattern: &str, except: Option<RegionId>) -> Option<Self> {
        Some(Self { names: NamePattern::parse("region", pattern).ok()?, except })
    }

    fn watches(&self, region: &str) -> bool {
        self.names.matches(region) && self.except.as_ref().is_none_or(|except| except.as_str() != region)
    }
}

impl PartialEq for OtherWatcher {
    fn eq(&self, other: &Self) -> bool {
        self.names.as_str() == other.names.as_str() && self.except == other.except
    }
}

impl PartialEq for CheckedRule {
    fn eq(&self, other: &Self) -> bool {
        (Arc::ptr_eq(&self.rule, &other.rule) || self.rule == other.rule)
            && self.units == other.units
            && self.other_watchers == other.other_watchers
    }
}

/// What a rule watches.
#[derive(Clone, Debug)]
pub(super) enum Selector {
    Groups(NamePattern),
    Sensors(Pattern),
    Gateways(NamePattern),
    Regions(NamePattern),
}

/// A rule's condition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Condition {
    /// A value beyond one of the limits. `until` is the threshold at which it resolves.
    Beyond {
        above: Option<f64>,
        below: Option<f64>,
        until: Option<f64>,
    },
    Silent,
    Disagree,
    Lost,
    Unhealthy,
}

/// A name glob, in which `*` also matches `/`.
#[derive(Clone, Debug)]
pub(super) struct NamePattern {
    glob: Glob,
    /// The literal name, if the glob matches only one.
    pub literal: Option<String>,
}

impl NamePattern {
    fn parse(key: &'static str, text: &str) -> Result<Self, RuleError> {
        let text = if text == "*" { "**" } else { text };
        let glob = Glob::new(text).map_err(|error| refuse(key, format!("is not a valid pattern: {}", error.msg)))?;
        Ok(Self { glob, literal: (!text.contains(['*', '?', '['])).then(|| text.to_owned()) })
    }

    pub(super) fn as_str(&self) -> &str {
        self.glob.as_str()
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        self.literal.as_deref().map_or_else(|| self.glob.matches(name), |one| one == name)
    }
}

/// The position of the rule with this name among `rules`, which are sorted by name.
pub(crate) fn position_of(rules: &[CheckedRule], name: &str) -> Option<usize> {
    rules.binary_search_by(|rule| rule.rule().name.as_str().cmp(name)).ok()
}

fn refuse(key: &'static str, why: impl Into<String>) -> RuleError {
    RuleError { key, why: why.into() }
}

impl Rule {
    /// Checks the rule and reads its patterns.
    pub fn check(self) -> Result<CheckedRule, RuleError> {
        self.check_texts()?;
        let selector = self.selector()?;
        let condition = self.condition()?;

        match (&selector, condition) {
            (Selector::Groups(_), Condition::Beyond { .. } | Condition::Disagree) => {}
            (Selector::Sensors(_), Condition::Beyond { .. } | Condition::Silent) => {}
            (Selector::Gateways(_) | Selector::Regions(_), Condition::Lost)
            | (Selector::Gateways(_), Condition::Unhealthy) => {}
            (Selector::Groups(_), _) => {
                return Err(refuse("group", "needs above, below or when = \"disagree\""));
            }
            (Selector::Sensors(_), _) => return Err(refuse("sensor", "needs above, below or when = \"silent\"")),
            (Selector::Gateways(_), _) => return Err(refuse("gateway", "needs when = \"lost\" or \"unhealthy\"")),
            (Selector::Regions(_), _) => return Err(refuse("region", "needs when = \"lost\"")),
        }

        if self.quantity.is_some() && self.group.is_none() {
            return Err(refuse("quantity", "belongs to group alone; a sensor has only one"));
        }
        if self.repeat_ms.is_some_and(|repeat| repeat < 60_000) {
            return Err(refuse("repeat", "is too short; it must be 1m or more"));
        }
        if self.seen_for_ms.is_some_and(|time| time < 60_000) {
            return Err(refuse("seen_for", "is too short; it must be 1m or more"));
        }
        if self.unit.is_some() && !matches!(condition, Condition::Beyond { .. }) {
            return Err(refuse("unit", "needs above or below"));
        }
        if self.unit.as_ref().is_some_and(|unit| unit.trim().is_empty()) {
            return Err(refuse("unit", "is empty; write the unit of the limit, or leave it out"));
        }
        self.check_escalation()?;

        Ok(CheckedRule {
            rule: self.into(),
            selector: selector.into(),
            condition,
            is_expected: true,
            is_regional: false,
            units: Vec::new(),
            other_watchers: None,
        })
    }

    fn check_escalation(&self) -> Result<(), RuleError> {
        if self.escalate.is_empty() && self.escalate_after_ms.is_some() {
            return Err(refuse("escalate_after", "needs escalate, the receivers that are notified then"));
        }
        if let Some(name) = self.escalate.iter().find(|name| self.send.contains(name)) {
            return Err(refuse("escalate", format!("has {name:?}, which is in send too; name another receiver")));
        }
        if self.send.len() + self.escalate.len() > SEND_MAX {
            return Err(refuse("escalate", format!("and send may have at most {SEND_MAX} names together")));
        }
        Ok(())
    }

    /// Checks the number and the length of names and patterns.
    fn check_texts(&self) -> Result<(), RuleError> {
        if self.name.trim().is_empty() {
            return Err(refuse("name", "is missing; people will see it when the alarm rings"));
        }

        let texts = [
            ("name", Some(&self.name)),
            ("group", self.group.as_ref()),
            ("sensor", self.sensor.as_ref()),
            ("gateway", self.gateway.as_ref()),
            ("region", self.region.as_ref()),
            ("quantity", self.quantity.as_ref()),
            ("unit", self.unit.as_ref()),
        ];
        let sends = self.send.iter().map(|name| ("send", Some(name)));
        let further = self.escalate.iter().map(|name| ("escalate", Some(name)));
        for (key, text) in texts.into_iter().chain(sends).chain(further) {
            let Some(text) = text else { continue };
            if text.len() > NAME_BYTES_MAX || text.chars().any(char::is_control) {
                return Err(refuse(key, format!("must have at most {NAME_BYTES_MAX} bytes, and be one line")));
            }
        }

        if self.send.len() > SEND_MAX {
            return Err(refuse("send", format!("has {} names; at most {SEND_MAX} are allowed", self.send.len())));
        }
        Ok(())
    }

    fn selector(&self) -> Result<Selector, RuleError> {
        match (&self.group, &self.sensor, &self.gateway, &self.region) {
            (Some(group), None, None, None) => Ok(Selector::Groups(NamePattern::parse("group", group)?)),
            (None, Some(sensor), None, None) => Pattern::parse(sensor)
                .map(Selector::Sensors)
                .map_err(|error| refuse("sensor", format!("is refused: {error}"))),
            (None, None, Some(gateway), None) => Ok(Selector::Gateways(NamePattern::parse("gateway", gateway)?)),
            (None, None, None, Some(region)) => Ok(Selector::Regions(NamePattern::parse("region", region)?)),
            (None, None, None, None) => {
                Err(refuse("group", "is missing; an alarm needs a group, a sensor, a gateway or a region"))
            }
            _ => Err(refuse("group", "is one too many; an alarm has one of group, sensor, gateway and region")),
        }
    }

    fn condition(&self) -> Result<Condition, RuleError> {
        let &Self { above, below, until, when, .. } = self;
        for (key, limit) in [("above", above), ("below", below), ("until", until)] {
            if limit.is_some_and(|limit| !limit.is_finite()) {
                return Err(refuse(key, "must be a number"));
            }
        }
        if let (Some(above), Some(below)) = (above, below)
            && below >= above
        {
            return Err(refuse("below", format!("is {below}; it must be lower than above, or every value is wrong")));
        }

        match (above, below, until) {
            (Some(above), None, Some(until)) if until > above => {
                return Err(refuse("until", format!("is {until}; after an alarm above {above} it must not be higher")));
            }
            (None, Some(below), Some(until)) if until < below => {
                return Err(refuse("until", format!("is {until}; after an alarm below {below} it must not be lower")));
            }
            (Some(_), Some(_), Some(_)) => {
                return Err(refuse("until", "needs one limit; write two alarms, one with above and one with below"));
            }
            (None, None, Some(_)) => return Err(refuse("until", "needs above or below")),
            _ => {}
        }

        match when {
            Some(_) if above.is_some() || below.is_some() => {
                Err(refuse("when", "cannot stand beside above or below; write two alarms"))
            }
            Some(When::Silent) => Ok(Condition::Silent),
            Some(When::Disagree) => Ok(Condition::Disagree),
            Some(When::Lost) => Ok(Condition::Lost),
            Some(When::Unhealthy) => Ok(Condition::Unhealthy),
            Some(When::Unknown) => Err(refuse("when", "must be \"silent\", \"disagree\", \"lost\" or \"unhealthy\"")),
            None if above.is_none() && below.is_none() => {
                Err(refuse("above", "is missing; set the condition with above, below or when"))
            }
            None => Ok(Condition::Beyond { above, below, until }),
        }
    }
}

impl CheckedRule {
    /// The source rule.
    pub fn rule(&self) -> &Rule {
        &self.rule
    }

    /// How long the condition must last before the alarm fires.
    pub fn delay(&self) -> Duration {
        Duration::from_millis(self.rule.for_ms)
    }

    /// The rule's subject if it names exactly one, which may not exist.
    pub fn single_subject(&self) -> Option<About> {
        let Rule { sensor, quantity, .. } = &*self.rule;
        match &*self.selector {
            Selector::Groups(names) => {
                Some(About { group: Some(names.literal.clone()?), quantity: quantity.clone(), ..About::default() })
            }
            Selector::Gateways(names) => Some(About { gateway: Some(names.literal.clone()?), ..About::default() }),
            // The evaluation of regions reports missing ones itself.
            Selector::Regions(_) => None,
            Selector::Sensors(_) => {
                let name = sensor.as_ref().filter(|text| text.contains(':') && !text.contains(['*', '?', '[']))?;
                Some(About { sensor: Some(name.clone()), ..About::default() })
            }
        }
    }

    /// Adapts the rule to a cluster with several regions. The rule's subject is then only required to exist in this
    /// region if the rule names a gateway for which `is_here` returns true.
    pub fn among_regions(self, is_here: impl Fn(&str) -> bool) -> Self {
        let is_expected =
            matches!(&*self.selector, Selector::Sensors(pattern) if pattern.only_node().is_some_and(is_here));
        Self { is_expected, ..self }
    }

    /// Makes this the built-in rule, which watches no region that one of `others` does.
    pub(super) fn built_in_beside(self, others: Arc<[OtherWatcher]>) -> Self {
        Self { other_watchers: Some(others), ..self }
    }

    /// Whether nobody has written this rule.
    pub fn is_built_in(&self) -> bool {
        self.other_watchers.is_some()
    }

    /// Whether this is the built-in rule, and another rule watches the region.
    fn leaves_to_another(&self, region: &str) -> bool {
        self.other_watchers.as_ref().is_some_and(|others| others.iter().any(|other| other.watches(region)))
    }

    /// Whether a single reading beyond a limit makes the rule fire.
    pub(crate) fn is_instant(&self) -> bool {
        self.rule.for_ms == 0 && self.has_limit()
    }

    /// Whether the rule compares values with a limit.
    pub(crate) fn has_limit(&self) -> bool {
        matches!(self.condition, Condition::Beyond { .. })
    }

    /// Whether a subject in this region matches the rule's pattern.
    pub fn matches(&self, region: &RegionId, about: &About) -> bool {
        match &*self.selector {
            Selector::Groups(_) => match (&about.group, &about.quantity) {
                (Some(group), Some(quantity)) => self.watches_group(group, true, quantity),
                _ => false,
            },
            Selector::Sensors(pattern) => {
                let key = about.sensor.as_deref().and_then(|sensor| sensor.split_once(':'));
                key.is_some_and(|(node, channel)| pattern.matches(region.as_str(), node, &written(channel)))
            }
            Selector::Gateways(names) => about.gateway.as_deref().is_some_and(|name| names.matches(name)),
            Selector::Regions(names) => {
                about.other_region.as_deref().is_some_and(|name| names.matches(name) && !self.leaves_to_another(name))
            }
        }
    }

    /// Whether a sensor's readings can affect this rule, given the groups in `fusion`.
    pub fn watches_sensor(&self, region: &RegionId, key: &Key, fusion: &Rules) -> bool {
        match &*self.selector {
            Selector::Sensors(pattern) => pattern.matches(region.as_str(), key.origin.as_str(), &key.channel.written()),
            Selector::Groups(names) => {
                self.watches_any_sensor(region, fusion)
                    || fusion.groups_of(&key.origin, &key.channel).any(|(name, _)| names.matches(&name))
            }
            Selector::Gateways(_) | Selector::Regions(_) => false,
        }
    }

    /// Whether the rule may watch a derived value, or the group that is named after the region. Any sensor can be in
    /// those.
    pub(super) fn watches_any_sensor(&self, region: &RegionId, fusion: &Rules) -> bool {
        self.rule.group.as_deref() == Some(region.as_str()) || self.may_watch_derived(fusion)
    }

    pub(super) fn may_watch_derived(&self, fusion: &Rules) -> bool {
        let Selector::Groups(names) = &*self.selector else { return false };
        fusion.params().derived.iter().any(|rule| names.matches(&rule.name))
            || names.literal.as_deref().map_or(fusion.has_derived_placeholders(), |name| fusion.is_derived(name))
    }

    /// Whether the rule needs estimates of groups.
    pub fn watches_groups(&self) -> bool {
        matches!(*self.selector, Selector::Groups(_))
    }

    /// Whether the rule watches this quantity of a group. A group without a rule is named after its region, and needs
    /// an exact match.
    pub fn watches_group(&self, name: &str, has_rule: bool, quantity: &str) -> bool {
        let Selector::Groups(names) = &*self.selector else { return false };
        let is_named = if has_rule { names.matches(name) } else { names.literal.as_deref() == Some(name) };
        is_named && self.rule.quantity.as_deref().is_none_or(|wanted| is_meant(wanted, quantity))
    }

    /// Whether the rule watches gateways or regions, and needs no readings.
    pub fn watches_gateways(&self) -> bool {
        matches!(*self.selector, Selector::Gateways(_) | Selector::Regions(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(toml_like: Rule) -> Result<CheckedRule, String> {
        Rule { name: "n".into(), ..toml_like }.check().map_err(|error| error.to_string())
    }

    fn text(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    #[test]
    fn a_rule_needs_one_thing_to_watch_and_one_thing_that_is_wrong() {
        let group = || Rule { group: text("cold"), ..Rule::default() };
        let sensor = || Rule { sensor: text("gw-1:temp"), ..Rule::default() };
        assert!(rule(Rule { above: Some(5.0), until: Some(4.5), ..group() }).is_ok());
        assert!(rule(Rule { above: Some(8.0), below: Some(2.0), ..sensor() }).is_ok());
        assert!(rule(Rule { when: Some(When::Lost), gateway: text("*"), ..Rule::default() }).is_ok());
        assert!(rule(Rule { when: Some(When::Lost), region: text("*"), ..Rule::default() }).is_ok());

        let refused = [
            (Rule { above: Some(5.0), ..Rule::default() }, "group is missing"),
            (Rule { above: Some(5.0), sensor: text("temp"), ..group() }, "group is one too many"),
            (group(), "above is missing"),
            (Rule { when: Some(When::Silent), ..group() }, "group needs above"),
            (Rule { when: Some(When::Lost), ..sensor() }, "sensor needs above"),
            (Rule { region: text("*"), when: Some(When::Silent), ..Rule::default() }, "region needs when"),
            (Rule { region: text("eu"), above: Some(5.0), ..sensor() }, "group is one too many"),
            (Rule { when: Some(When::Unknown), ..sensor() }, "when must be"),
            (Rule { above: Some(5.0), until: Some(6.0), ..group() }, "until is 6"),
            (Rule { below: Some(5.0), until: Some(4.0), ..group() }, "until is 4"),
            (Rule { above: Some(5.0), below: Some(5.0), ..group() }, "below is 5"),
            (Rule { above: Some(f64::NAN), ..group() }, "above must be a number"),
            (Rule { above: Some(5.0), when: Some(When::Silent), ..sensor() }, "when cannot stand"),
            (Rule { above: Some(5.0), repeat_ms: Some(1), ..group() }, "repeat is too short"),
            (Rule { above: Some(5.0), quantity: text("temp"), ..sensor() }, "quantity belongs"),
            (Rule { when: Some(When::Silent), unit: text("°C"), ..sensor() }, "unit needs above"),
            (Rule { above: Some(5.0), escalate_after_ms: Some(1), ..group() }, "escalate_after needs"),
            (Rule { above: Some(5.0), send: vec!["a".into()], escalate: vec!["a".into()], ..group() }, "escalate has"),
            (Rule { above: Some(5.0), group: text("["), ..Rule::default() }, "group is not a valid pattern"),
        ];
        for (wrong, expected) in refused {
            let error = rule(wrong).unwrap_err();
            assert!(error.starts_with(expected), "{error}, not {expected}");
        }

        let nameless = Rule { above: Some(5.0), ..group() }.check().unwrap_err();
        assert_eq!(nameless.key, "name");
    }

    #[test]
    fn what_a_newer_version_says_is_read_as_far_as_it_is_known() {
        let json = r#"{"name":"n","gateway":"*","when":"on-fire","for_ms":5,"colour":"red"}"#;
        let rule: Rule = serde_json::from_str(json).unwrap();
        assert_eq!((rule.when, rule.for_ms), (Some(When::Unknown), 5));
        assert!(rule.check().is_err(), "nobody judges by what he does not know");
    }
}
