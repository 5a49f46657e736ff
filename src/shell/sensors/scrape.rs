//! Exporters that are made for Prometheus.

use std::collections::BTreeSet;
use std::time::Duration;

use glob::Pattern;
use reqwest::Client;
use tokio::time::MissedTickBehavior;

use crate::config::sources::scrape::ScrapeSource;
use crate::connect::http;
use crate::formats::exposition::Sample;
use crate::formats::names::{Names, part};
use crate::formats::{Readings, exposition};
use crate::sensors::feed::Feed;
use crate::tls::ca_file::explain;
use sensorctl_core::id::Channel;
use sensorctl_core::reading::{Quality, Reading};
use sensorctl_core::time::Wall;

/// How long an exporter may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Longest text, in bytes.
const TEXT_BYTES_MAX: usize = 16 << 20;
/// Channels that one source feeds at most.
const CHANNELS_MAX: usize = 1000;
/// What an exporter is asked for: the format that all of them know.
const FORMAT: &str = "text/plain;version=0.0.4";

pub async fn run(config: ScrapeSource, feed: &Feed) {
    let mut taken = Selection::new(&config);
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Made anew after a failure: another authority may have signed the exporter's certificate by then.
    let mut open = None;
    loop {
        ticks.tick().await;
        let client = open.take().map_or_else(|| http::client(&config.url, &config.ca_file, TIMEOUT), Ok);
        let text = match &client {
            Ok(client) => fetch(client, &config.url).await,
            Err(why) => Err(why.clone()),
        };
        match text {
            Ok(text) => {
                open = client.ok();
                let (readings, refused) = taken.read(&text, feed.now());
                feed.find();
                feed.send_all(readings, refused).await;
            }
            Err(why) => {
                feed.lose(&why);
                feed.silence(taken.channels.iter().cloned(), &why).await;
            }
        }
    }
}

async fn fetch(client: &Client, url: &str) -> Result<String, String> {
    let failed = |error: reqwest::Error| format!("the exporter does not answer: {}", explain(&error.without_url()));
    let mut answer = client.get(url).header("accept", FORMAT).send().await.map_err(failed)?;
    if !answer.status().is_success() {
        return Err(format!("the exporter answers {}", answer.status()));
    }
    let mut text = Vec::new();
    while let Some(part) = answer.chunk().await.map_err(failed)? {
        text.extend(part);
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("the exporter sends more than {} MiB", TEXT_BYTES_MAX >> 20));
        }
    }
    String::from_utf8(text).map_err(|_| "the exporter sends no text".to_owned())
}

/// What is taken of an exporter, and how it is called here.
struct Selection {
    metrics: Vec<Pattern>,
    prefix: String,
    names: Names,
    channels: BTreeSet<Channel>,
}

impl Selection {
    fn new(config: &ScrapeSource) -> Self {
        // The configuration was checked: each one can be read.
        let metrics = config.metrics.iter().filter_map(|text| Pattern::new(text).ok()).collect();
        Self { metrics, prefix: config.prefix.clone(), names: Names::default(), channels: BTreeSet::new() }
    }

    /// The readings in a text, and what is wrong with it.
    fn read(&mut self, text: &str, now: Wall) -> (Readings, Vec<String>) {
        let (mut readings, mut refused) = (Readings::new(), Vec::new());
        let mut is_full = false;
        for line in text.lines() {
            let sample = match exposition::read(line) {
                Ok(Some(sample)) if self.metrics.iter().any(|metric| metric.matches(&sample.metric)) => sample,
                Ok(_) => continue,
                Err(why) => {
                    refused.push(format!("the exporter writes what cannot be read: {why}"));
                    // A page for people is wrong in every line.
                    break;
                }
            };
            match self.channel(&sample) {
                Ok(channel) if self.channels.contains(&channel) || self.channels.len() < CHANNELS_MAX => {
                    self.channels.insert(channel.clone());
                    readings.push((channel, reading(&sample, now)));
                }
                Ok(_) => is_full = true,
                Err(why) => refused.push(why),
            }
        }
        if is_full {
            refused.push(format!("feeds {CHANNELS_MAX} channels, and takes no more; name fewer metrics"));
        }
        if readings.is_empty() && refused.is_empty() {
            refused.push("the exporter has none of these metrics".to_owned());
        }
        (readings, refused)
    }

    /// The metric, and then its labels.
    fn channel(&mut self, sample: &Sample) -> Result<Channel, String> {
        let labels = sample.labels.iter().filter(|(name, value)| name != "unit" && !value.is_empty());
        let steps = std::iter::once(&sample.metric).chain(labels.map(|(_, value)| value)).map(|step| part(step));
        let prefix = (!self.prefix.is_empty()).then(|| self.prefix.clone());
        let name = prefix.into_iter().chain(steps).collect::<Vec<_>>().join("/");
        let name = self.names.apart(&format!("{} {:?}", sample.metric, sample.labels), name);
        Channel::new(&name).map_err(|error| error.to_string())
    }
}

fn reading(sample: &Sample, now: Wall) -> Reading {
    let time = sample.time.filter(|time| *time < now).unwrap_or(now);
    let reading = Reading { unit: sample.unit(), ..Reading::new(sample.value, time) };
    if sample.value.is_finite() {
        return reading;
    }
    let note = Some(format!("the exporter says {}", sample.value));
    Reading { value: None, quality: Quality::Bad, note, ..reading }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::config::sources::Source as _;
    use sensorctl_runtime::task;
    use std::path::Path;

    const TEXT: &str = "# TYPE node_hwmon_temp_celsius gauge\n\
        node_hwmon_temp_celsius{sensor=\"temp1\",chip=\"cpu 0\"} 45\n\
        node_hwmon_temp_celsius{sensor=\"temp2\",chip=\"\"} NaN\n\
        node_load1 0.5\n";

    fn taken(metrics: &[&str]) -> Selection {
        let metrics = metrics.iter().map(|text| (*text).to_owned()).collect();
        Selection::new(&ScrapeSource { metrics, prefix: "hall".into(), ..ScrapeSource::default() })
    }

    #[test]
    fn labels_are_part_of_the_channel() {
        let (readings, refused) = taken(&["node_hwmon_*"]).read(TEXT, Wall::from_millis(1));
        assert_eq!(refused, Vec::<String>::new());
        let shown = |(channel, reading): &(Channel, Reading)| {
            format!("{channel} {:?} {}", reading.value, reading.note.clone().or(reading.unit.clone()).unwrap())
        };
        let shown: Vec<String> = readings.iter().map(shown).collect();
        let [hot, none] = ["hall/node_hwmon_temp_celsius/cpu_0/temp1", "hall/node_hwmon_temp_celsius/temp2"];
        assert_eq!(shown, [format!("{hot} Some(45.0) °C"), format!("{none} None the exporter says NaN")]);
    }

    #[test]
    fn what_is_no_exporter_says_so_once() {
        let refused = |metric, text| taken(&[metric]).read(text, Wall::from_millis(1)).1;
        assert_eq!(refused("other", TEXT), ["the exporter has none of these metrics"]);
        let page = refused("*", "<html>\n<body>\n");
        assert!(page.len() == 1 && page[0].contains("cannot be read"), "{page:?}");
        let many: String = (0..=CHANNELS_MAX).map(|place| format!("x{{a=\"{place}\"}} 1\n")).collect();
        assert!(refused("x", &many)[0].contains("takes no more"));
    }

    #[tokio::test]
    async fn an_exporter_that_refuses_says_why() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/metrics?token=secret", listener.local_addr().unwrap());
        task::spawn(async move {
            for answer in ["200 OK\r\ncontent-length: 5\r\n\r\nup 1\n", "404 Not Found\r\ncontent-length: 0\r\n\r\n"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut heard = Vec::new();
                while !heard.ends_with(b"\r\n\r\n") {
                    stream.read_buf(&mut heard).await.unwrap();
                }
                let answer = format!("HTTP/1.1 {}", answer.replacen("\r\n", "\r\nconnection: close\r\n", 1));
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let client = http::client(&url, "", TIMEOUT).unwrap();
        assert_eq!(fetch(&client, &url).await, Ok("up 1\n".to_owned()));
        assert_eq!(fetch(&client, &url).await, Err("the exporter answers 404 Not Found".to_owned()));
        let gone = fetch(&client, &url).await.unwrap_err();
        assert!(gone.contains("does not answer") && !gone.contains("secret"), "{gone}");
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
        let mut told = Vec::new();
        let mut plain = ScrapeSource { ca_file: "ca.pem".into(), ..good };
        plain.meet(None, Path::new(""), &mut |key, why| told.push(format!("{key} {why}")));
        assert_eq!(told, ["ca_file belongs to a url that begins with https://"]);
    }
}
