//! Readings out of the text that exporters write for Prometheus: `node_hwmon_temp_celsius{chip="cpu",sensor="temp1"} 45`.

use crate::value;
use sensorctl_values::time::Wall;

/// One sample line of the exposition format.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The name of the metric.
    pub metric: String,
    /// The labels, sorted by name.
    pub labels: Vec<(String, String)>,
    /// The value, which may be NaN.
    pub value: f64,
    /// When it was measured, if the exporter says so.
    pub time: Option<Wall>,
}

/// Unit suffixes of metric names, as Prometheus recommends them.
const UNITS: &[(&str, &str)] = &[
    ("celsius", "°C"),
    ("fahrenheit", "°F"),
    ("kelvin", "K"),
    ("seconds", "s"),
    ("bytes", "B"),
    ("volts", "V"),
    ("amperes", "A"),
    ("amps", "A"),
    ("watts", "W"),
    ("joules", "J"),
    ("hertz", "Hz"),
    ("meters", "m"),
    ("grams", "g"),
    ("pascals", "Pa"),
    ("percent", "%"),
    ("rpm", "rpm"),
];
/// Unit suffixes that consist of several words.
const COMPOUND_UNITS: &[(&str, &str)] = &[
    ("_cubic_meters", "m³"),
    ("_square_meters", "m²"),
    ("_meters_per_second", "m/s"),
    ("_watt_seconds", "J"),
    ("_watt_hours", "Wh"),
    ("_kilowatt_hours", "kWh"),
    ("_volt_amperes", "VA"),
];
/// Words that change the meaning of the unit that follows them.
const QUALIFIERS: &[&str] = &[
    "per", "cubic", "square", "watt", "kilowatt", "volt", "amp", "ampere", "newton", "byte", "nano", "micro", "milli",
    "centi", "deci", "hecto", "kilo", "mega", "giga",
];
/// A time below this is in seconds, above in milliseconds: exporters write both.
const SECONDS_BELOW: f64 = 1e11;

impl Sample {
    /// Its unit, which a label or its name says.
    pub fn unit(&self) -> Option<String> {
        self.unit_label().map(str::to_owned).or_else(|| self.unit_in_name())
    }

    /// The label `unit`, if that may be a unit of measurement.
    pub fn unit_label(&self) -> Option<&str> {
        self.labels.iter().find(|(name, unit)| name == "unit" && value::may_be_unit(unit)).map(|(_, unit)| &**unit)
    }

    /// The unit with which its name ends.
    pub fn unit_in_name(&self) -> Option<String> {
        let name = self.metric.trim_suffix("_total");
        let words: Vec<&str> = name.split('_').collect();
        let compound = COMPOUND_UNITS.iter().find(|(end, _)| name.ends_with(end));
        let (unit, length) = match compound {
            Some((end, unit)) => (unit, end.matches('_').count()),
            None => (&UNITS.iter().find(|(word, _)| words.last() == Some(word))?.1, 1),
        };
        let before = words.iter().rev().nth(length);
        before.is_none_or(|word| !QUALIFIERS.contains(word)).then(|| (*unit).to_owned())
    }
}

/// The name of the metric with which a line begins.
pub fn metric_of(line: &str) -> &str {
    let line = line.trim_start();
    &line[..line.find(|c: char| !c.is_ascii_alphanumeric() && !"_:".contains(c)).unwrap_or(line.len())]
}

/// Parses a line; `None` if it is empty or a comment.
pub fn read(line: &str) -> Result<Option<Sample>, String> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }

    let (metric, rest) = line.split_at(metric_of(line).len());
    if metric.is_empty() {
        return Err("a line does not begin with the name of a metric".to_owned());
    }

    let wrong = |what: &str| format!("{metric} has {what}");
    let (mut labels, rest) = match rest.trim_start().strip_prefix('{') {
        Some(rest) => read_labels(rest).ok_or_else(|| wrong("labels that cannot be read"))?,
        None => (Vec::new(), rest),
    };
    labels.sort();

    let mut words = rest.split_whitespace();
    let value = words.next().and_then(|word| word.parse().ok()).ok_or_else(|| wrong("no number"))?;
    let time = words.next().and_then(|word| word.parse::<f64>().ok()).filter(|time| *time > 0.0);
    let millis = time.map(|time| if time < SECONDS_BELOW { time * 1000.0 } else { time });
    let time = millis.map(|millis| Wall::from_millis(millis as u64));
    Ok(Some(Sample { metric: metric.to_owned(), labels, value, time }))
}

/// Parses `name="value",…}`, and returns the rest. In values, `\` escapes itself, quotes and `n` for a newline.
fn read_labels(mut rest: &str) -> Option<(Vec<(String, String)>, &str)> {
    let mut labels = Vec::new();
    loop {
        rest = rest.trim_start_matches([' ', ',']);
        if let Some(rest) = rest.strip_prefix('}') {
            return Some((labels, rest));
        }
        let (name, quoted) = rest.split_once('=')?;
        let mut chars = quoted.trim_start().strip_prefix('"')?.chars();
        let mut value = String::new();
        loop {
            match chars.next()? {
                '"' => break,
                '\\' => match chars.next()? {
                    'n' => value.push('\n'),
                    other => value.push(other),
                },
                other => value.push(other),
            }
        }
        labels.push((name.trim().to_owned(), value));
        rest = chars.as_str();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_exporters_write_them() {
        let rendered = |line: &str| {
            let Sample { metric, labels, value, time } = read(line).unwrap().unwrap();
            let labels: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
            format!("{metric} {} {value} {:?}", labels.join(","), time.map(Wall::as_millis))
        };
        for (line, expected) in [
            ("up 1", "up  1 None"),
            (r#"t_celsius{sensor="temp1",chip="a b"} 4.5e+01"#, "t_celsius chip=a b,sensor=temp1 45 None"),
            (r#"x{a="q\"}\\\n",} NaN 1700000000500"#, "x a=q\"}\\\n NaN Some(1700000000500)"),
            ("x 2 1700000000.5", "x  2 Some(1700000000500)"),
        ] {
            assert_eq!(rendered(line), expected, "{line}");
        }
        assert_eq!([read(""), read("# HELP up Whether it is up")], [Ok(None), Ok(None)]);
        for line in ["<html>", "up", "up one", r#"up{a="b} 1"#, "up{a} 1"] {
            assert!(read(line).is_err(), "{line}");
        }
    }

    #[test]
    fn units_are_read_from_names_and_labels() {
        let unit = |line| read(line).unwrap().unwrap().unit();
        assert_eq!(unit("node_hwmon_temp_celsius 45").as_deref(), Some("°C"));
        assert_eq!(unit("node_disk_read_bytes_total 45").as_deref(), Some("B"));
        assert_eq!(unit(r#"sensorctl_reading{unit="hPa"} 45"#).as_deref(), Some("hPa"));
        assert_eq!(unit("water_cubic_meters_total 1").as_deref(), Some("m³"));
        assert_eq!(unit("energy_watt_seconds_total 1").as_deref(), Some("J"));
        for line in ["up 1", "rain_grams_per_square_meters 1", "t_milli_celsius 1", r#"up{unit="ssh.service"} 1"#] {
            assert_eq!(unit(line), None, "{line}");
        }
    }
}
