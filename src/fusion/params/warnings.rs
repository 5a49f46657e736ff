//! Settings that are valid, but probably mistakes.

use crate::params::Rules;
use crate::template::Template;
use crate::units;
use sensorctl_values::id::Channel;

/// A group setting that is valid but probably a mistake.
pub struct RuleWarning {
    /// The index of the group's rule.
    pub group: usize,
    /// The key of the setting.
    pub setting: &'static str,
    /// What is wrong with it.
    pub text: String,
}

impl Rules {
    /// Valid settings that are probably mistakes: channels that no sensor can have, and units that nothing converts to.
    pub fn warnings(&self) -> Vec<RuleWarning> {
        let mut warnings = Vec::new();
        for (group, rule) in self.params.groups.iter().enumerate() {
            let name = &rule.name;
            for text in &rule.channels {
                if let Some(letter) = impossible(text) {
                    let hint = match letter {
                        ',' => "; write each pattern as a text of its own: [\"a/temp\", \"b/temp\"]",
                        ':' => "; gateways belong into nodes = [...]",
                        _ => "",
                    };
                    let text = format!("group {name:?}: no channel has {letter:?}, so {text:?} matches none{hint}");
                    warnings.push(RuleWarning { group, setting: "channels", text });
                }
            }
            if let Some(unit) = rule.unit.as_deref().filter(|unit| units::find(unit).is_none()) {
                let text =
                    format!("group {name:?}: the unit {unit:?} is not known, so only readings in that very unit count");
                warnings.push(RuleWarning { group, setting: "unit", text });
            }
        }
        warnings
    }

    /// The texts of [`Rules::warnings`].
    pub fn doubts(&self) -> Vec<String> {
        self.warnings().into_iter().map(|warning| warning.text).collect()
    }
}

/// A character in a pattern that no channel can contain.
fn impossible(pattern: &str) -> Option<char> {
    let filled = Template::parse(pattern).and_then(Result::ok).map(|template| template.fill(|_| "x".into()));
    let plain = filled.unwrap_or_else(|| pattern.to_owned());
    plain.chars().filter(|letter| !"*?[]!".contains(*letter)).find(|letter| Channel::new(&letter.to_string()).is_err())
}
