//! Which rule makes a derived value.

use crate::derived::{Derived, DerivedRule};
use crate::params::{GroupRule, Rules};
use crate::template::Template;

impl Rules {
    /// The derived values.
    pub(crate) fn derived(&self) -> &[Derived] {
        &self.derived
    }

    /// Whether this is the name of a derived value.
    #[doc(hidden)]
    pub fn is_derived(&self, name: &str) -> bool {
        self.derived_of(name).is_some()
    }

    /// The rule that makes the derived value of this name. A group keeps its name if a placeholder would give it too.
    pub(crate) fn derived_of(&self, name: &str) -> Option<&Derived> {
        let made = || self.derived.iter().find(|derived| derived.makes(name) && self.index_of(name).is_none());
        self.derived.iter().find(|derived| !derived.has_placeholders() && derived.name() == name).or_else(made)
    }

    /// Whether the names of some derived values depend on the sensors that exist.
    #[doc(hidden)]
    pub fn has_derived_placeholders(&self) -> bool {
        self.derived.iter().any(Derived::has_placeholders)
    }

    /// The groups that a derived value names as inputs, and that no rule makes.
    #[doc(hidden)]
    pub fn unknown_inputs<'a>(&'a self, rule: &'a DerivedRule) -> impl Iterator<Item = &'a str> {
        let is_known = |name: &str| {
            let template = Template::parse(name).and_then(Result::ok);
            let fits = |group: &GroupRule| template.as_ref().is_some_and(|it| it.fit(&group.name).is_some());
            name.contains(['*', '?', '[']) || self.rule_of(name).is_some() || self.params.groups.iter().any(fits)
        };
        rule.of.iter().filter_map(|input| Some(input.rsplit_once(':')?.0)).filter(move |name| !is_known(name))
    }
}
