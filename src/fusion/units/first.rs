//! Reproduces the conversions of edition 1 bit for bit: its table of units, and the few other spellings that it knew.
//!
//! A text without letters counts as the unit 1 here, so a reading without a unit is multiplied by 100 in a group whose
//! unit is `%`. Existing ledgers depend on this.

use std::sync::LazyLock;

use crate::units::{Conversion, UnitError};

/// Units by dimension: `[dimension]`, and below it the names of each unit with its scale and offset to the base unit.
const TABLE: &str = include_str!("first.tsv");

/// A name with its conversion to the base unit.
type Named = (&'static str, Conversion);

/// Each dimension's names in order of text, and the name of the dimension.
static DIMENSIONS: LazyLock<Vec<(&'static str, Vec<Named>)>> = LazyLock::new(|| {
    let mut dimensions: Vec<(&str, Vec<Named>)> = Vec::new();
    for line in TABLE.lines() {
        if let Some(name) = line.strip_prefix('[') {
            dimensions.push((name.trim_end_matches(']'), Vec::new()));
            continue;
        }

        let mut columns = line.split('\t');
        let names = columns.next().expect("a line has a first column");
        let mut number = || columns.next().map_or(0.0, |text| text.parse().expect("the table holds numbers"));
        let conversion = Conversion { scale: number(), offset: number() };
        let (_, units) = dimensions.last_mut().expect("a dimension precedes its units");
        units.extend(names.split('|').map(|name| (name, conversion)));
    }

    // Of two units of the same name the first counts: the sort keeps their order.
    for (_, units) in &mut dimensions {
        units.sort_by_key(|(name, _)| *name);
    }
    dimensions
});

/// Finds the conversion between two units as edition 1 did.
pub(crate) fn between(from: Option<&str>, to: &str) -> Result<Conversion, UnitError> {
    let from_text = from.unwrap_or_default();
    if from_text == to || alias(from_text) == alias(to) {
        return Ok(Conversion::IDENTITY);
    }
    let known =
        DIMENSIONS.iter().find_map(|(_, units)| Some((named(units, alias(from_text))?.1, named(units, alias(to))?.1)));
    let (from, to) = known.ok_or_else(|| UnitError::new(from_text, to))?;
    Ok(Conversion { scale: from.scale / to.scale, offset: (from.offset - to.offset) / to.scale })
}

/// A unit that is written exactly so: its dimension, its name in the table, and its conversion to the base unit.
pub(crate) fn find(unit: &str) -> Option<(&'static str, &'static str, Conversion)> {
    DIMENSIONS.iter().find_map(|(dimension, units)| {
        let (name, base) = named(units, unit)?;
        Some((*dimension, name, base))
    })
}

fn named(units: &[Named], unit: &str) -> Option<Named> {
    let at = units.partition_point(|(name, _)| *name < unit);
    units.get(at).filter(|(name, _)| *name == unit).copied()
}

/// Maps a common spelling to the table's name.
fn alias(unit: &str) -> &str {
    match unit.trim() {
        "C" | "degC" | "celsius" | "Celsius" => "°C",
        "F" | "degF" | "fahrenheit" | "Fahrenheit" => "°F",
        "%RH" | "percent" | "pct" => "%",
        "lux" => "lx",
        "mBar" => "mbar",
        other => other,
    }
}
