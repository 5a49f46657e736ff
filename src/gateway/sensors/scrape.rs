//! Polls an exporter that is made for Prometheus, and gives each selected series a channel.
//!
//! Invariant: a series keeps its channel while the source runs, and the order of a page has no effect on the names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use glob::Pattern;
use tokio::time::MissedTickBehavior;

use crate::connect::device_page::Page;
use crate::sensors::feed::Feed;
use crate::sensors::tracker::CHANNELS_MAX;
use sensorctl_config::sources::scrape::ScrapeSource;
use sensorctl_formats::description::{Identity, bad};
use sensorctl_formats::exposition::Sample;
use sensorctl_formats::names::{NAME_BYTES_MAX, beside, channel_of, short};
use sensorctl_formats::text::{StrayByte, Text, has_replacement};
use sensorctl_formats::{Readings, columns, exposition};
use sensorctl_values::id::Channel;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// How long an exporter may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// What an exporter is asked for: the format that all of them know.
const FORMAT: &str = "text/plain;version=0.0.4";

/// Scrapes the exporter at each interval, until the source is stopped.
pub(crate) async fn run(config: ScrapeSource, feed: &Feed) {
    let mut selection = Selection::new(&config);
    let mut page = Page::new(config.web(), "the exporter", FORMAT, TIMEOUT);
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let mut read = |body: &[u8]| selection.read(&feed.text(body), feed.now(), |what, why| feed.skip(what, why));
        let body = page.fetch().await.map_err(|error| error.to_string());
        match body.and_then(|body| feed.decode(|| read(&body)).map_err(|error| error.to_string())) {
            Ok((readings, refused)) => {
                feed.find();
                feed.send_all(readings, refused).await;
            }
            Err(why) => {
                feed.lose(&why);
                feed.all_offline(Readings::new(), &why).await;
            }
        }
    }
}

/// The series selected from an exporter, and their channels.
struct Selection {
    metrics: Vec<Pattern>,
    prefix: String,
    /// The exporter's identity across gateways.
    address: Identity,
    /// By [`series_id`].
    series: BTreeMap<String, NamedSeries>,
    /// The channels of those series.
    channels: BTreeSet<Channel>,
}

/// The channel that a series was given, and the unit of its readings.
#[derive(Clone)]
struct NamedSeries {
    channel: Channel,
    unit: Option<String>,
}

/// The lines of one page.
#[derive(Default)]
struct ParsedPage {
    /// The samples of the selected metrics, by [`series_id`].
    samples: BTreeMap<String, Sample>,
    /// Those that have a stray byte in a label.
    damaged: Vec<Sample>,
    /// Why the first bad line of a selected metric cannot be read.
    first_refused: Option<String>,
    /// The same for the first of all other bad lines.
    first_skipped: Option<String>,
}

/// Whether the label `unit` is part of a channel's name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnitLabel {
    Omitted,
    Included,
}

impl Selection {
    fn new(config: &ScrapeSource) -> Self {
        // Validation guarantees that each pattern parses.
        let metrics = config.metrics.iter().filter_map(|text| Pattern::new(text).ok()).collect();
        let prefix = config.prefix.clone();
        let address = Identity::of_url(&config.url);
        Self { metrics, prefix, address, series: BTreeMap::new(), channels: BTreeSet::new() }
    }

    /// Turns a page into readings and errors. Bad lines that cause no error go to `skip`.
    fn read(&mut self, text: &Text<'_>, now: Wall, skip: impl Fn(&str, &str)) -> (Readings, Vec<String>) {
        let ParsedPage { samples, damaged, first_refused, first_skipped } = self.parse(text, skip);
        self.name_new_series(&samples);

        let readings = samples.iter().filter_map(|(id, sample)| {
            let NamedSeries { channel, unit } = self.series.get(id)?.clone();
            let device = Some(self.address.item(id).id());
            Some((channel, Reading { unit, device, ..reading(sample, now) }))
        });
        let mut readings: Readings = readings.collect();

        let mut refused = Vec::new();
        refused.extend(first_refused.as_deref().map(unreadable));
        if readings.len() < samples.len() {
            refused.push(format!("feeds {CHANNELS_MAX} channels, and takes no more; name fewer metrics"));
        }
        if let Some(sample) = damaged.first() {
            refused.push(StrayByte(format!("a label of {}", sample.metric)).to_string());
            readings.extend(self.fail_damaged_units(&damaged, now));
        }
        if readings.is_empty() && refused.is_empty() {
            refused.push(match first_skipped {
                Some(why) => unreadable(&why),
                None => "the exporter has none of these metrics".to_owned(),
            });
        }
        (readings, refused)
    }

    /// The bad readings for the samples in which only the unit has a stray byte. A channel that a series has is left to
    /// that series: if the page lacks it, it fails as any other.
    fn fail_damaged_units(&self, damaged: &[Sample], now: Wall) -> Readings {
        let has_valid_name = |sample: &&Sample| {
            sample.unit_label().is_some()
                && sample.labels.iter().all(|(name, value)| name == "unit" || !has_replacement(value))
        };
        let channels = damaged.iter().filter(has_valid_name).map(|sample| self.channel(sample, UnitLabel::Omitted));
        let free = channels.filter(|channel| !self.channels.contains(channel)).take(CHANNELS_MAX - self.series.len());
        free.map(|channel| (channel, bad("its unit has a byte that is not valid text", now))).collect()
    }

    fn parse(&self, text: &Text<'_>, skip: impl Fn(&str, &str)) -> ParsedPage {
        let mut page = ParsedPage::default();
        for line in text.lines() {
            let metric = exposition::metric_of(line);
            let is_selected = !metric.is_empty() && self.metrics.iter().any(|pattern| pattern.matches(metric));
            match exposition::read(line) {
                Ok(Some(sample)) if is_selected && text.has_stray_bytes && has_replacement(line) => {
                    page.damaged.push(sample)
                }
                Ok(Some(sample)) if is_selected => {
                    page.samples.insert(series_id(metric, &sample), sample);
                }
                Ok(_) => {}
                Err(why) if is_selected && page.first_refused.is_none() => page.first_refused = Some(why),
                Err(why) => {
                    skip(if metric.is_empty() { "a line" } else { metric }, &why);
                    page.first_skipped.get_or_insert(why);
                }
            }
        }
        page
    }

    /// Gives each new series the first of these names that no other series has or could get: the one without its `unit`
    /// label, the one with that label, and the one with a digest.
    fn name_new_series(&mut self, samples: &BTreeMap<String, Sample>) {
        if self.is_full() || samples.keys().all(|id| self.series.contains_key(id)) {
            return;
        }

        // A name that fits several series goes to none of them, since otherwise their order would decide.
        let short_counts = self.count_channels(samples, UnitLabel::Omitted);
        let long_counts = self.count_channels(samples, UnitLabel::Included);

        for (id, sample) in samples {
            if self.is_full() || self.series.contains_key(id) {
                continue;
            }

            let short = self.channel(sample, UnitLabel::Omitted);
            let long = self.channel(sample, UnitLabel::Included);
            let named = if short_counts[&short] == 1 && !self.channels.contains(&short) {
                NamedSeries { channel: short, unit: sample.unit() }
            } else if long_counts[&long] == 1 && !self.channels.contains(&long) {
                NamedSeries { channel: long, unit: known_unit(sample) }
            } else {
                NamedSeries { channel: beside(&long, id), unit: sample.unit() }
            };

            self.channels.insert(named.channel.clone());
            self.series.insert(id.clone(), named);
        }
    }

    fn is_full(&self) -> bool {
        self.series.len() >= CHANNELS_MAX
    }

    /// How many of the samples would get each channel.
    fn count_channels(&self, samples: &BTreeMap<String, Sample>, unit_label: UnitLabel) -> BTreeMap<Channel, usize> {
        let mut counts = BTreeMap::new();
        for sample in samples.values() {
            *counts.entry(self.channel(sample, unit_label)).or_default() += 1;
        }
        counts
    }

    /// The channel's name: the prefix, the metric, then the values of its labels.
    fn channel(&self, sample: &Sample, unit_label: UnitLabel) -> Channel {
        let omits_unit = unit_label == UnitLabel::Omitted && sample.unit_label().is_some();
        let labels = sample.labels.iter().filter(|(name, value)| {
            let is_omitted = omits_unit && *name == "unit";
            !is_omitted && !value.is_empty()
        });

        let prefix = self.prefix.split('/').filter(|part| !part.is_empty());
        let name = channel_of(std::iter::once(&*sample.metric).chain(labels.map(|(_, value)| &**value)));
        let parts: Vec<&str> = prefix.chain([name.as_str()]).collect();
        Channel::new(&short(&parts.join("/"), NAME_BYTES_MAX)).unwrap_or(name)
    }
}

/// Identifies a series on a page. Its readings' `device` is made of this, so all releases must agree on it.
fn series_id(metric: &str, sample: &Sample) -> String {
    format!("{metric} {:?}", sample.labels)
}

/// The unit of a series whose `unit` label tells it from others. Such a label may name something else, such as a pump,
/// so it counts only if it is a known unit.
fn known_unit(sample: &Sample) -> Option<String> {
    let label = sample.unit_label().filter(|label| columns::unit(label).is_some());
    label.map(str::to_owned).or_else(|| sample.unit_in_name())
}

fn unreadable(why: &str) -> String {
    format!("the exporter's output cannot be read: {why}")
}

/// The reading of a sample. Its time is never in the future, and it is bad if its value is not finite.
fn reading(sample: &Sample, now: Wall) -> Reading {
    let time = sample.time.filter(|time| *time < now).unwrap_or(now);
    let reading = Reading::new(sample.value, time);
    if sample.value.is_finite() {
        return reading;
    }

    let note = Some(format!("the exporter says {}", sample.value));
    Reading { value: None, quality: Quality::Bad, note, ..reading }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_config::sources::Source as _;
    use sensorctl_formats::text::decode;

    const TEXT: &str = "# TYPE node_hwmon_temp_celsius gauge\n\
        node_hwmon_temp_celsius{sensor=\"temp1\",chip=\"cpu 0\"} 45\n\
        node_hwmon_temp_celsius{sensor=\"temp2\",chip=\"\"} NaN\n\
        node_load1 0.5\n";

    fn selection(metrics: &[&str]) -> Selection {
        let metrics = metrics.iter().map(|text| (*text).to_owned()).collect();
        Selection::new(&ScrapeSource { metrics, prefix: "hall".into(), ..ScrapeSource::default() })
    }

    #[test]
    fn labels_are_part_of_the_channel() {
        let (readings, refused) =
            selection(&["node_hwmon_*"]).read(&decode(TEXT.as_bytes()), Wall::from_millis(1), |_, _| ());
        assert_eq!(refused, Vec::<String>::new());
        let rendered = |(channel, reading): &(Channel, Reading)| {
            format!("{channel} {:?} {}", reading.value, reading.note.clone().or(reading.unit.clone()).unwrap())
        };
        let rendered: Vec<String> = readings.iter().map(rendered).collect();
        let [hot, none] = ["hall/node_hwmon_temp_celsius/cpu_0/temp1", "hall/node_hwmon_temp_celsius/temp2"];
        assert_eq!(rendered, [format!("{none} None the exporter says NaN"), format!("{hot} Some(45.0) °C")]);
    }

    #[test]
    fn a_page_in_another_format_is_reported_once() {
        let refused =
            |metric, text: &str| selection(&[metric]).read(&decode(text.as_bytes()), Wall::from_millis(1), |_, _| ()).1;
        assert_eq!(refused("other", TEXT), ["the exporter has none of these metrics"]);
        let page = refused("*", "<html>\n<body>\n");
        assert!(page.len() == 1 && page[0].contains("cannot be read"), "{page:?}");
        let many: String = (0..=CHANNELS_MAX).map(|index| format!("x{{a=\"{index}\"}} 1\n")).collect();
        assert!(refused("x", &many)[0].contains("takes no more"));
    }

    #[test]
    fn series_keep_their_channels_in_any_order_and_bad_lines_are_skipped() {
        let mut lines = [
            r#"x{unit="systemd-networkd-wait-online.service"} 1"#,
            r#"x{unit="pump"} 2"#,
            r#"x{unit="fan"} 3"#,
            "started 2026-01-02T03:04:05",
            r#"x{a="p q"} 4"#,
            r#"x{a="p_q"} 5"#,
        ];
        let read = |lines: &[&str]| {
            selection(&["x"])
                .read(&decode(lines.join("\n").as_bytes()), Wall::from_millis(1), |what, _| assert_eq!(what, "started"))
        };
        let (readings, refused) = read(&lines);
        assert_eq!((readings.iter().map(|(channel, _)| channel).collect::<BTreeSet<_>>().len(), refused.len()), (5, 0));
        assert!(readings.iter().all(|(_, reading)| reading.unit.is_none()), "{readings:?}");
        assert!(readings.iter().any(|(channel, _)| channel.as_str() == "hall/x/pump"), "{readings:?}");
        lines.reverse();
        assert_eq!(read(&lines).0, readings);
    }

    #[test]
    fn a_stray_byte_costs_only_its_series_and_names_the_setting() {
        let page = b"# HELP x \xB0C\nx{a=\"s\xC3\xBCd\"} 1\nx{a=\"s\xFCd\"} 2\nx{a=\"b\",unit=\"\xB0C\"} 3\ny 4\n";
        let (readings, refused) = selection(&["x"]).read(&decode(page), Wall::from_millis(1), |_, _| ());
        let values = Vec::from_iter(readings.iter().map(|(channel, reading)| (channel.to_string(), reading.value)));
        assert_eq!(values, [("hall/x/süd".to_owned(), Some(1.0)), ("hall/x/b".to_owned(), None)]);
        assert!(matches!(&refused[..], [why] if why.contains("encoding = ")), "{refused:?}");

        assert_eq!(selection(&["y"]).read(&decode(page), Wall::from_millis(1), |_, _| ()).1, [""; 0]);
    }

    #[test]
    fn mistakes_in_the_settings_are_named() {
        let good = ScrapeSource {
            url: "http://127.0.0.1:9100/metrics".into(),
            metrics: vec!["a_*".into()],
            ..Default::default()
        };
        let found =
            |config: ScrapeSource| config.findings().into_iter().flatten().map(|(key, _)| key).collect::<Vec<_>>();
        assert_eq!(found(good.clone()), Vec::<&str>::new());
        assert_eq!(found(ScrapeSource::default()), ["url", "metrics"]);
        assert_eq!(
            found(ScrapeSource { url: "ftp://x".into(), metrics: vec!["***".into()], ..good.clone() }),
            ["url", "metrics"]
        );
        let secret = ScrapeSource { url: "http://me:secret@127.0.0.1/".into(), ..good.clone() };
        assert!(!secret.findings()[1].as_ref().unwrap().1.contains("secret"));
        let plain = ScrapeSource { ca_file: "ca.pem".into(), ..good };
        let reported: Vec<_> = plain.findings().into_iter().flatten().collect();
        assert_eq!(reported, [("ca_file", "requires a url that begins with https://".to_owned())]);
    }
}
