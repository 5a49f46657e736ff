//! Which rule makes a derived value.

use crate::derived::{Derived, DerivedRule};
use crate::params::Rules;
use crate::template::Template;

impl Rules {
    /// The derived values.
    pub(crate) fn derived(&self) -> &[Derived] {
        &self.derived
    }

    /// Whether this is the name of a derived value.
    pub fn is_derived(&self, name: &str) -> bool {
        self.derived_of(name).is_some()
    }

    /// The rule that makes the derived value of this name. A group keeps its name if a placeholder would give it too.
    pub(crate) fn derived_of(&self, name: &str) -> Option<&Derived> {
        let named = self.derived.iter().find(|derived| !derived.has_placeholders() && derived.name() == name);
        named.or_else(|| self.derived.iter().find(|derived| derived.makes(name) && self.index_of(name).is_none()))
    }

    /// Whether the names of some derived values depend on the sensors that exist.
    pub fn has_derived_placeholders(&self) -> bool {
        self.derived.iter().any(Derived::has_placeholders)
    }

    /// The groups that a derived value names as inputs, and that no rule makes.
    pub fn unknown_inputs<'a>(&'a self, rule: &'a DerivedRule) -> impl Iterator<Item = &'a str> {
        rule.of.iter().filter_map(|input| Some(input.rsplit_once(':')?.0)).filter(|name| !self.may_name_group(name))
    }

    /// Whether the group of an input is a glob, the name of a group, or a template that fits one.
    fn may_name_group(&self, name: &str) -> bool {
        if name.contains(['*', '?', '[']) || self.rule_of(name).is_some() {
            return true;
        }
        let Some(Ok(template)) = Template::parse(name) else { return false };
        self.params.groups.iter().any(|group| template.fit(&group.name).is_some())
    }
}
