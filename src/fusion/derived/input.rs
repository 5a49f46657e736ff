//! One input of a derived value: the groups that it matches, and the values of its placeholders.

use std::borrow::Cow;

use crate::derived::DerivedError;
use crate::edition::Edition;
use crate::group_key::GroupKey;
use crate::synonyms::are_synonyms;
use crate::template::Template;
use sensorctl_values::pattern::Glob;
use sensorctl_values::spelling::written;

/// `CHANNEL`, or `GROUP:QUANTITY`.
#[derive(Clone, Debug)]
pub(super) struct Input {
    /// Absent for the group of a channel.
    group: Option<Part>,
    quantity: Part,
    takes_synonyms: bool,
}

#[derive(Clone, Debug)]
enum Part {
    Glob(Glob),
    Template(Template),
}

impl Input {
    pub(super) fn parse(text: &str, edition: Edition) -> Result<Self, DerivedError> {
        let (group, quantity) = text.rsplit_once(':').map_or((None, text), |(group, quantity)| (Some(group), quantity));
        Ok(Self {
            group: group.map(|group| Part::parse(group, edition)).transpose()?,
            quantity: Part::parse(&written(quantity), edition)?,
            takes_synonyms: group.is_some() && edition >= Edition::DESCRIBED_SENSORS,
        })
    }

    /// Its first part with placeholders.
    pub(super) fn template(&self) -> Option<&Template> {
        self.templates().next()
    }

    pub(super) fn has_placeholder(&self, name: &String) -> bool {
        self.templates().any(|template| template.names().contains(name))
    }

    fn templates(&self) -> impl Iterator<Item = &Template> {
        self.group.iter().chain([&self.quantity]).filter_map(Part::template)
    }

    pub(super) fn takes(&self, key: &GroupKey) -> bool {
        let is_group = match (&self.group, &key.rule) {
            (Some(part), Some(name)) => part.matches(name),
            (group, rule) => group.is_none() && rule.is_none(),
        };
        is_group && (self.quantity.matches(&written(&key.quantity)) || self.takes_synonym(&key.quantity))
    }

    fn takes_synonym(&self, quantity: &str) -> bool {
        self.takes_synonyms && matches!(&self.quantity, Part::Glob(glob) if are_synonyms(glob.as_str(), quantity))
    }

    /// `names` with the values that the placeholders have for a group. `None` if it has none, or does not take the group.
    pub(super) fn fill(&self, names: &Template, key: &GroupKey) -> Option<String> {
        if self.template().is_none() || !self.takes(key) {
            return None;
        }
        let group = self.group.as_ref().zip(key.rule.as_deref().map(Cow::Borrowed));
        let parts = [group, Some((&self.quantity, written(&key.quantity)))];
        Some(names.fill(|name| {
            let value = parts.iter().flatten().find_map(|(part, text)| part.template()?.value_of(name, text));
            value.unwrap_or_default().to_owned()
        }))
    }
}

impl Part {
    fn parse(text: &str, edition: Edition) -> Result<Self, DerivedError> {
        if text.is_empty() {
            return Err(DerivedError::EmptyPart);
        }
        if edition >= Edition::DERIVED_TEMPLATES
            && let Some(template) = Template::parse(text)
        {
            return template
                .map(Self::Template)
                .map_err(|error| DerivedError::InputTemplate { text: text.into(), error });
        }
        Glob::new(text).map(Self::Glob).map_err(|error| DerivedError::Glob { text: text.into(), error })
    }

    fn template(&self) -> Option<&Template> {
        match self {
            Self::Glob(_) => None,
            Self::Template(template) => Some(template),
        }
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            Self::Glob(glob) => glob.matches(text),
            Self::Template(template) => template.fit(text).is_some(),
        }
    }
}
