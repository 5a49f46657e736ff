//! Which groups a sensor is in, and which rule makes a group.

use std::borrow::Cow;

use glob::PatternError;

use crate::kind::Measure;
use crate::params::{Edition, GroupRule, Rules};
use crate::partial::Terms;
use crate::template::{Template, TemplateError};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::pattern::Glob;

impl Rules {
    /// The group rules that name a sensor, each with the name of the group that it makes.
    pub fn groups_of<'a>(
        &'a self,
        node: &'a NodeId,
        channel: &'a Channel,
    ) -> impl Iterator<Item = (Cow<'a, str>, &'a GroupRule)> {
        let name = self.name_of(channel);
        self.group_index.candidates(node.as_str(), &name).into_iter().filter_map(move |at| {
            let compiled = &self.groups[at];
            if !compiled.nodes.is_empty() && !fits(&compiled.nodes, node.as_str()) {
                return None;
            }
            let rule = &self.params.groups[at];
            Some((compiled.group(rule, &name)?, rule))
        })
    }

    /// Globs that match all channels of the groups with this name, or with any name, each with its rule.
    pub fn channel_globs(&self, group: Option<&str>) -> Vec<(&GroupRule, String)> {
        let mut globs = Vec::new();
        for (rule, compiled) in self.params.groups.iter().zip(&*self.groups) {
            // No values stand for any.
            let fits = match (group, &compiled.name) {
                (Some(group), None) if group != rule.name => continue,
                (Some(group), Some(name)) => name.all_fits(group).unwrap_or_else(|| vec![Vec::new()]),
                _ => vec![Vec::new()],
            };

            let names = compiled.name.as_ref().map_or(&[][..], Template::names);
            for values in fits {
                globs.extend(rule.channels.iter().map(|pattern| (rule, with_values(pattern, names, &values))));
            }
        }
        globs
    }

    /// How the estimates of a group are computed: of the group that a rule makes, or of a channel.
    pub fn terms(&self, group: Option<&str>) -> Terms {
        let rule = group.and_then(|name| self.rule_of(name));
        Terms {
            edition: self.params.edition,
            measure: Measure::default(),
            ttl_ms: self.params.ttl_ms,
            walk: self.params.walk,
            shares_age: self.params.shares_age(),
            coverage: self.params.coverage,
            tolerate: rule.and_then(|rule| rule.tolerate),
            method: rule.and_then(|rule| rule.method).unwrap_or(self.params.method),
        }
    }

    /// The rule that makes the group of this name.
    pub fn rule_of(&self, group: &str) -> Option<&GroupRule> {
        self.params.groups.get(self.index_of(group)?)
    }

    /// The label of the group with this name, if its rule has one.
    pub fn label_of(&self, group: &str) -> Option<String> {
        let at = self.index_of(group)?;
        let label = self.params.groups[at].label.as_ref()?;
        let Some(name) = &self.groups[at].name else { return Some(label.clone()) };
        let values = name.fit(group)?;
        let mut filled = label.clone();
        for (name, value) in name.names().iter().zip(&values) {
            filled = filled.replace(&format!("{{{name}}}"), value);
        }
        Some(if filled == *label { format!("{label} {}", values.join(" ")) } else { filled })
    }

    pub(super) fn index_of(&self, group: &str) -> Option<usize> {
        let named = self.by_name.get(group).copied();
        named.or_else(|| {
            self.groups.iter().position(|compiled| compiled.name.as_ref().is_some_and(|name| name.fit(group).is_some()))
        })
    }
}

/// The patterns of a group rule.
#[derive(Clone, Debug)]
pub(super) struct Compiled {
    channels: Vec<Glob>,
    /// Channel patterns with `{names}`, and the template for their group names.
    templates: Vec<Template>,
    pub name: Option<Template>,
    pub nodes: Vec<Glob>,
}

/// Why the patterns of a group rule are refused. The message follows the rule's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum GroupError {
    #[error("channels is empty; write for instance [\"**/temp\"]")]
    NoChannels,
    #[error("{text:?} is not a valid glob: {}", error.msg)]
    Glob { text: String, error: PatternError },
    #[error("{text:?}: {error}")]
    ChannelTemplate { text: String, error: TemplateError },
    #[error("either all channels have the same {{names}}, or none has any")]
    MixedPlaceholders,
    #[error(transparent)]
    NameTemplate(#[from] TemplateError),
    #[error("its name has {{{name}}}, and its channels have not")]
    UnknownPlaceholder { name: String },
}

impl Compiled {
    pub(super) fn of(rule: &GroupRule, edition: Edition) -> Result<Self, GroupError> {
        if rule.channels.is_empty() {
            return Err(GroupError::NoChannels);
        }

        let glob = |text: &String| Glob::new(text).map_err(|error| GroupError::Glob { text: text.clone(), error });
        let mut channels = Vec::new();
        let mut templates = Vec::new();
        for text in &rule.channels {
            // Edition 1 has no templates: braces were letters, which no channel has.
            if edition > Edition::FIRST
                && let Some(template) = Template::parse(text)
            {
                templates.push(template.map_err(|error| GroupError::ChannelTemplate { text: text.clone(), error })?)
            } else {
                channels.push(glob(text)?)
            }
        }
        let nodes = rule.nodes.iter().map(glob).collect::<Result<Vec<_>, _>>()?;

        let Some(first) = templates.first() else { return Ok(Self { channels, templates, name: None, nodes }) };
        if !channels.is_empty() || templates.iter().any(|template| sorted_names(template) != sorted_names(first)) {
            return Err(GroupError::MixedPlaceholders);
        }

        let named = Template::of_name(&rule.name, first)?;
        match named.names().iter().find(|name| !first.names().contains(name)) {
            Some(name) => Err(GroupError::UnknownPlaceholder { name: name.clone() }),
            None => Ok(Self { channels, templates, name: Some(named), nodes }),
        }
    }

    /// The name of the group that a channel is in by this rule.
    fn group<'a>(&self, rule: &'a GroupRule, channel: &str) -> Option<Cow<'a, str>> {
        if fits(&self.channels, channel) {
            return Some(Cow::Borrowed(&rule.name));
        }
        let name = self.name.as_ref()?;
        self.templates.iter().find_map(|template| {
            let values = template.fit(channel)?;
            Some(Cow::Owned(name.fill(|name| {
                let at = template.names().iter().position(|known| known == name);
                at.map(|at| values[at].to_owned()).unwrap_or_default()
            })))
        })
    }
}

/// A channel pattern as a glob, with these values for the first of `names`, and `*` for all other placeholders.
fn with_values(pattern: &str, names: &[String], values: &[&str]) -> String {
    let value_of = |name: &str| {
        let value = values.get(names.iter().position(|known| known == name)?)?;
        // In a glob, these letters would not stand for themselves.
        (!value.contains(['*', '?', '[', '%'])).then_some(*value)
    };

    let parts = pattern.split(['{', '}']).enumerate();
    parts.map(|(index, part)| if index % 2 == 0 { part } else { value_of(part).unwrap_or("*") }).collect()
}

fn sorted_names(template: &Template) -> Vec<String> {
    let mut names = template.names().to_vec();
    names.sort();
    names
}

fn fits(globs: &[Glob], text: &str) -> bool {
    globs.iter().any(|glob| glob.matches(text))
}
