//! Device profiles: what is known of each make, as data. The built-in ones are the files in `builtin`.
//!
//! Invariant: a unit comes from the message or from a profile, never from a name that may mean something else.

mod classify;
mod patterns;
mod schema;

use std::cmp::Reverse;
use std::sync::{Arc, LazyLock};

use serde_json::Value;
use toml::Table;

use crate::description::Description;

pub use classify::{Availability, Content, Envelope, Origin};
pub use schema::{Example, Format, InvalidRule, ListRule, Profile, Transport};

/// File names and contents of the built-in profiles.
pub(super) const BUILTIN_FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/profiles.rs"));

static BUILTIN: LazyLock<Vec<Profile>> = LazyLock::new(|| {
    let parsed =
        BUILTIN_FILES.iter().map(|(name, text)| parse(name, text).expect("a test reads each built-in profile"));
    let mut profiles: Vec<Profile> = parsed.map(|profile| Profile { is_builtin: true, ..profile }).collect();
    profiles.sort_by_key(|profile| Reverse(profile.priority));
    profiles
});

/// The profiles of a source: the user's own with their texts, then the built-in ones.
#[derive(Clone, Debug, Default)]
pub struct Profiles(Vec<Arc<(String, Profile)>>);

impl PartialEq for Profiles {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().map(|own| &own.0).eq(other.0.iter().map(|own| &own.0))
    }
}

/// Why a profile cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("{message}")]
    Toml { message: String },
    #[error("line {line}: {message}")]
    TomlAtLine { line: usize, message: String },
    #[error("`extends` is {base:?}; the built-in profiles are {known}")]
    UnknownBase { base: String, known: String },
    #[error(transparent)]
    Schema(#[from] schema::SchemaError),
}

impl Profiles {
    /// Adds a user profile without running its examples. Returns its source text and the parsed profile.
    pub(super) fn add_unchecked(&mut self, name: &str, text: &str) -> Result<Arc<(String, Profile)>, ProfileError> {
        let own = Arc::new((text.to_owned(), parse(name, text)?));
        self.0.push(own.clone());
        Ok(own)
    }

    /// Describes a chip's input or a vendor's point, using the first profile that knows it.
    pub fn describe(&self, transport: Transport, keys: [&str; 2], number: Option<f64>) -> Description<'_> {
        let path = format!(".{}", keys.join("."));
        let mut applying = self.iter().filter(|profile| profile.message.iter().any(|rule| rule.source == transport));
        let found = applying.find_map(|profile| Some((profile, profile.field(&path, number, &Value::Null)?)));
        found.map(|(profile, rule)| profile.describe(Some(rule), &[])).unwrap_or_default()
    }

    fn iter(&self) -> impl Iterator<Item = &Profile> {
        self.0.iter().map(|own| &own.1).chain(BUILTIN.iter())
    }
}

pub(super) fn parse(name: &str, text: &str) -> Result<Profile, ProfileError> {
    let explain = |error: toml::de::Error| match error.span().and_then(|span| text.get(..span.start)) {
        Some(before) => {
            ProfileError::TomlAtLine { line: before.matches('\n').count() + 1, message: error.message().to_owned() }
        }
        None => ProfileError::Toml { message: error.message().to_owned() },
    };

    let mut profile: Profile = toml::from_str(text).map_err(explain)?;
    if let Some(base) = &profile.extends {
        let Some((_, base)) = BUILTIN_FILES.iter().find(|(name, _)| name == base) else {
            let names: Vec<&str> = BUILTIN_FILES.iter().map(|(name, _)| *name).collect();
            return Err(ProfileError::UnknownBase { base: base.to_owned(), known: names.join(", ") });
        };
        profile = extend(text.parse().map_err(explain)?, base.parse().map_err(explain)?).try_into().map_err(explain)?;
    }

    profile.check()?;
    Ok(Profile { name: name.to_owned(), ..profile })
}

/// Merges a profile with its base. The profile's field rules precede the base's; its other keys override the base's.
///
/// `only_fields` is not inherited, since a user's profile may rely on numbers that its base does not list.
fn extend(mut own: Table, base: Table) -> Table {
    for (key, inherited) in base.into_iter().filter(|(key, _)| key != "example" && key != "only_fields") {
        let is_rules = ["field", "list", "invalid"].contains(&key.as_str());
        match (own.get_mut(&key), inherited) {
            (Some(toml::Value::Array(rules)), toml::Value::Array(more)) if is_rules => rules.extend(more),
            (Some(_), _) => {}
            (None, inherited) => _ = own.insert(key, inherited),
        }
    }
    own
}
