//! `[[alarm]]` and `[[send]]`: what rings, and who is told.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::config::duration::Span;
use crate::config::locator::Locator;
use crate::config::raw::RawNode;
use crate::config::{ConfigError, error, fusion, paths, text};
use crate::tls::ca_file;
use sensorctl_core::alarm::rule::{Checked, NAME_BYTES_MAX, Rule, When};
use sensorctl_core::fusion::params::Rules;

/// Most rules in a file: they spread in one message.
const RULES_MAX: usize = 64;

/// An alarm, as files have it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawAlarm {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sensor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quantity: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub above: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub below: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when: Option<When>,
    #[serde(rename = "for")]
    pub delay: Span,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub send: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeat: Option<Span>,
}

/// Somebody who is told of alarms, and how. One of `webhook` and `command` is there.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SendConfig {
    /// The name that `send` of an alarm uses.
    pub name: String,
    /// A message is posted to this address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub webhook: String,
    /// Authorities that know its server, as a PEM file; without it, those that the machine trusts.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca_file: String,
    /// Or this program gets it on its standard input.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
}

impl RawAlarm {
    fn rule(&self) -> Rule {
        let Self { name, group, sensor, gateway, region, quantity, above, below, until, when, delay, send, repeat } =
            self.clone();
        let ms = |span: Span| u64::try_from(span.0.as_millis()).unwrap_or(u64::MAX);
        let (for_ms, repeat_ms) = (ms(delay), repeat.map(ms));
        Rule { name, group, sensor, gateway, region, quantity, above, below, until, when, for_ms, send, repeat_ms }
    }
}

/// Checks all alarms, and whom they tell, with paths that lead on from `folder`. What is wrong is given to `add` with the
/// way to it and its name.
pub(super) fn check(
    raw: &RawNode,
    folder: &Path,
    mut add: impl FnMut(&[&str], String),
) -> (Vec<Checked>, Vec<SendConfig>) {
    let mut names = BTreeSet::new();
    let mut rules = Vec::new();
    for (place, alarm) in raw.alarm.iter().enumerate() {
        let place = place.to_string();
        if !alarm.name.is_empty() && !names.insert(&alarm.name) {
            add(&["alarm", &place, "name"], "is that of another alarm; give each a name of its own".to_owned());
        }
        match alarm.rule().check() {
            Ok(rule) => rules.push(rule),
            Err(error) => add(&["alarm", &place, error.key], error.why),
        }
    }
    if raw.alarm.len() > RULES_MAX {
        add(&["alarm"], format!("stands there {} times; at most {RULES_MAX} are allowed", raw.alarm.len()));
    }
    (rules, check_sends(raw, folder, add))
}

fn check_sends(raw: &RawNode, folder: &Path, mut add: impl FnMut(&[&str], String)) -> Vec<SendConfig> {
    let mut names = BTreeSet::new();
    let mut sends = raw.send.clone();
    for (place, send) in sends.iter_mut().enumerate() {
        let place = place.to_string();
        let mut add = |key: &str, why: &str| add(&["send", &place, key], why.to_owned());
        match send.name.trim() {
            "" => add("name", "is missing; alarms name those whom they tell"),
            name if name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) => {
                add("name", "is too long, or more than one line");
            }
            _ if !names.insert(send.name.clone()) => add("name", "stands there twice; give each a name of its own"),
            _ => {}
        }
        match (send.webhook.as_str(), send.command.first().map(String::as_str)) {
            ("", None) => add("webhook", "is missing; write an address, or a command"),
            ("", Some("")) => add("command", "begins with an empty word; write the program first"),
            ("", Some(_)) => {}
            (url, None) => {
                let is_web = |url: reqwest::Url| matches!(url.scheme(), "http" | "https") && url.has_host();
                if !url.parse().is_ok_and(is_web) {
                    add("webhook", "is no address; write http://HOST/PATH or https://HOST/PATH");
                }
            }
            _ => add("command", "cannot stand beside webhook; write two entries with a name each"),
        }
        if send.ca_file.is_empty() {
            continue;
        }
        if !send.webhook.parse().is_ok_and(|url: reqwest::Url| url.scheme() == "https") {
            add("ca_file", "belongs to a webhook that begins with https://");
            continue;
        }
        let found = paths::of_source(&send.ca_file, folder);
        match found.and_then(|path| ca_file::read(&path).map(|_| path)) {
            Ok(path) => send.ca_file = path.display().to_string(),
            Err(why) => add("ca_file", &why),
        }
    }
    sends
}

/// Reads the alarms of a file that need not say anything else, and how it fuses, if it says that.
///
/// # Errors
/// [`ConfigError`] names file, line and what is wrong.
pub fn load(path: &Path) -> Result<(Vec<Checked>, Option<Rules>), ConfigError> {
    let text = text::read(path)?;
    let file = path.display().to_string();
    let at = Locator::new(&text, &file);
    let raw: RawNode = error::parse(&text, &at)?;
    let mut found = Vec::new();
    let mut add = |path: &[&str], why: String| found.push(format!("{}: {} {why}", at.place(path), name(path)));
    let (rules, _) = check(&raw, path.parent().unwrap_or(Path::new("")), &mut add);
    let says_how = text.parse::<toml::Table>().is_ok_and(|table| table.contains_key("fusion"));
    let fused = says_how.then(|| fusion::check(&raw, |path, why| add(&[&["fusion"], path].concat(), why)).0);
    ConfigError::from_findings(found)?;
    if rules.is_empty() {
        return Err(ConfigError::new(format!("{file}: there is no [[alarm]] in it")));
    }
    Ok((rules, fused))
}

/// A setting's name without its place in a list: `alarm.above`.
pub(super) fn name(path: &[&str]) -> String {
    let steps = path.iter().filter(|step| step.parse::<usize>().is_err());
    steps.copied().collect::<Vec<_>>().join(".")
}
