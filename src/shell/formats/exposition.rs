//! Readings out of the text that exporters write for Prometheus: `node_hwmon_temp_celsius{chip="cpu",sensor="temp1"} 45`.

use sensorctl_core::time::Wall;

/// One line of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The name of the metric.
    pub metric: String,
    /// What tells it from others of that name, in the order of the labels' names.
    pub labels: Vec<(String, String)>,
    /// The number, which may be none.
    pub value: f64,
    /// When it was measured, if the exporter says so.
    pub time: Option<Wall>,
}

/// Ends of names that are units, as Prometheus recommends them.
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
/// A time below this is in seconds, above in milliseconds: exporters write both.
const SECONDS_BELOW: f64 = 1e11;

impl Sample {
    /// Its unit, which a label or its name says.
    pub fn unit(&self) -> Option<String> {
        if let Some((_, unit)) = self.labels.iter().find(|(name, _)| name == "unit") {
            return Some(unit.clone());
        }
        let name = self.metric.strip_suffix("_total").unwrap_or(&self.metric);
        let last = name.rsplit('_').next().unwrap_or_default();
        UNITS.iter().find(|(word, _)| *word == last).map(|(_, unit)| (*unit).to_owned())
    }
}

/// Reads a line; `None` if it is empty or a remark.
///
/// # Errors
/// What is wrong with the line.
pub fn read(line: &str) -> Result<Option<Sample>, String> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let is_name = |c: char| c.is_ascii_alphanumeric() || "_:".contains(c);
    let end = line.find(|c| !is_name(c)).unwrap_or(line.len());
    let (metric, rest) = line.split_at(end);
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

/// Reads `name="value",…}`, and gives what follows. In values, `\` stands before itself, quotes and `n`, a new line.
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
        let shown = |line: &str| {
            let Sample { metric, labels, value, time } = read(line).unwrap().unwrap();
            let labels: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
            format!("{metric} {} {value} {:?}", labels.join(","), time.map(Wall::as_millis))
        };
        for (line, meant) in [
            ("up 1", "up  1 None"),
            (r#"t_celsius{sensor="temp1",chip="a b"} 4.5e+01"#, "t_celsius chip=a b,sensor=temp1 45 None"),
            (r#"x{a="q\"}\\\n",} NaN 1700000000500"#, "x a=q\"}\\\n NaN Some(1700000000500)"),
            ("x 2 1700000000.5", "x  2 Some(1700000000500)"),
        ] {
            assert_eq!(shown(line), meant, "{line}");
        }
        assert_eq!([read(""), read("# HELP up Whether it is up")], [Ok(None), Ok(None)]);
        for line in ["<html>", "up", "up one", r#"up{a="b} 1"#, "up{a} 1"] {
            assert!(read(line).is_err(), "{line}");
        }
    }

    #[test]
    fn units_stand_in_names_and_labels() {
        let unit = |line| read(line).unwrap().unwrap().unit();
        assert_eq!(unit("node_hwmon_temp_celsius 45").as_deref(), Some("°C"));
        assert_eq!(unit("node_disk_read_bytes_total 45").as_deref(), Some("B"));
        assert_eq!(unit(r#"sensorctl_reading{unit="hPa"} 45"#).as_deref(), Some("hPa"));
        assert_eq!(unit("up 1"), None);
    }
}
