//! A compact format for importing many historical readings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::model::StreamReply;
use crate::packed::{Entry, Packed};
use sensorctl_formats::Readings;
use sensorctl_formats::json::{BATCH_MAX, PushReading};
use sensorctl_series::Declared;
use sensorctl_values::id::Channel;
use sensorctl_values::lookup::Lookup;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{FAST_MAX, Wall};

/// Maximum readings per batch: one segment of the history.
const READINGS_MAX: usize = 8192;
/// Maximum templates per batch. They fit into a request even with the longest names and notes.
const TEMPLATES_MAX: usize = 2000;

/// Body of `POST /v1/history/import`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportBatch {
    /// Readings without a time. Entries of `readings` inherit all their fields except time and value.
    templates: Vec<PushReading>,
    /// For each template, its sensor's `interval_s` and `kind`.
    #[serde(default)]
    #[schemars(with = "Vec<Map<String, Value>>")]
    declared: Vec<Declared>,
    /// Each is the index of a template, milliseconds since 1970, and the value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<Vec<Option<f64>>>")]
    readings: Vec<(u32, u64, Option<f64>)>,
    /// More of the same, in base64: a `u32`, a `u64` and an `f64` for each, little-endian, with NaN for no value.
    #[serde(default)]
    #[schemars(with = "String")]
    packed: Packed,
    /// The last template of each channel, and the reading that it was made from.
    #[serde(skip)]
    last: Lookup<Channel, (u32, Reading)>,
    /// What new templates declare.
    #[serde(skip)]
    declarations: Lookup<Channel, Declared>,
}

/// What an [`ImportBatch`] asks for.
#[derive(Debug, PartialEq)]
pub enum ImportRequest {
    /// To store these readings.
    Store(Readings),
    /// To which of these channels the gateway applies rules. Such a batch has templates and no readings.
    FindRules(Vec<Channel>),
}

/// The response to an [`ImportBatch`].
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImportReply {
    #[serde(flatten)]
    pub written: StreamReply,
    /// If the batch has no readings: the channels of its templates whose kind a rule sets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kind_by_rule: Vec<String>,
    /// If the batch has no readings: the channels of its templates that `[[units]]` of the gateway names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unit_by_rule: Vec<String>,
}

/// Why a batch is refused. None of its readings is stored.
#[derive(Debug, thiserror::Error)]
pub enum BatchError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("more than {BATCH_MAX} readings in one request")]
    TooLarge,
    /// The error of [`PushReading::check`].
    #[error("{0}")]
    InvalidTemplate(String),
    #[error("there is no template {index}")]
    UnknownTemplate { index: u32 },
    #[error("a reading of {channel} is from the future: the gateway's clock says {}", super::rfc3339(*now))]
    Future { channel: Channel, now: Wall },
}

impl ImportBatch {
    /// An empty batch for channels with these intervals and kinds.
    pub fn new(declarations: Lookup<Channel, Declared>) -> Self {
        Self { declarations, ..Self::default() }
    }

    /// Adds a reading of this time.
    pub fn add(&mut self, channel: &Channel, time: Wall, reading: &Reading) {
        let fits = |last: &Reading| {
            last.unit == reading.unit
                && last.sigma == reading.sigma
                && last.note == reading.note
                && last.quality == reading.quality
        };
        let template = match self.last.get(channel) {
            Some((index, last)) if fits(last) => *index,
            _ => self.add_template(channel, reading),
        };
        self.packed.push(Entry { template, time, value: reading.value });
    }

    /// Adds a template without a reading. Returns its index.
    pub fn add_template(&mut self, channel: &Channel, reading: &Reading) -> u32 {
        let index = self.templates.len() as u32;
        self.last.insert(channel.clone(), (index, reading.clone()));
        self.declared.push(self.declarations.get(channel).copied().unwrap_or_default());
        self.templates.push(PushReading {
            channel: channel.to_string(),
            value: reading.value.map(Into::into),
            unit: reading.unit.clone(),
            sigma: reading.sigma,
            quality: Some(reading.quality.as_str().to_owned()),
            note: reading.note.clone(),
            time: None,
            device: None,
            recorded: false,
        });
        index
    }

    /// True if the batch must be sent before more readings are added.
    pub fn is_full(&self) -> bool {
        self.packed.count() >= READINGS_MAX || self.templates.len() >= TEMPLATES_MAX
    }

    /// Returns the body of a request, and leaves the batch empty.
    pub fn take_json(&mut self) -> Vec<u8> {
        let body = serde_json::to_vec(self).expect("readings are JSON");
        *self = Self::new(std::mem::take(&mut self.declarations));
        body
    }

    /// Decodes a request.
    ///
    /// # Errors
    /// What is wrong with the first invalid template or reading.
    pub fn read(body: &[u8], now: Wall) -> Result<ImportRequest, BatchError> {
        let Self { templates, declared, readings, packed, .. } = serde_json::from_slice(body)?;
        let count = readings.len() + packed.count();
        if count.max(templates.len()) > BATCH_MAX {
            return Err(BatchError::TooLarge);
        }

        let mut templates: Readings = templates
            .into_iter()
            .map(|template| template.check(now).map_err(BatchError::InvalidTemplate))
            .collect::<Result<_, _>>()?;
        if count == 0 {
            return Ok(ImportRequest::FindRules(templates.into_iter().map(|(channel, _)| channel).collect()));
        }
        for ((_, template), declared) in templates.iter_mut().zip(declared) {
            declared.apply(template);
        }

        let latest = now + FAST_MAX;
        let listed =
            readings.into_iter().map(|(template, ms, value)| Entry { template, time: Wall::from_millis(ms), value });
        let mut all = Readings::with_capacity(count);
        for Entry { template: index, time, value } in listed.chain(packed.entries()) {
            let (channel, template) = templates.get(index as usize).ok_or(BatchError::UnknownTemplate { index })?;
            if time > latest {
                return Err(BatchError::Future { channel: channel.clone(), now });
            }
            all.push((channel.clone(), Reading { value, time, ..template.clone() }));
        }
        Ok(ImportRequest::Store(all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Wall = Wall::from_millis(1_700_000_000_000);

    #[test]
    fn listed_readings_mean_the_same_as_packed_ones() {
        let listed = br#"{"templates": [{"channel": "a", "value": 1.5}], "readings": [[0, 7, 1.5], [0, 8, -2]]}"#;
        let mut batch = ImportBatch::default();
        for (ms, value) in [(7, 1.5), (8, -2.0)] {
            batch.add(&"a".parse().unwrap(), Wall::from_millis(ms), &Reading::new(value, Wall::default()));
        }
        let packed = ImportBatch::read(&batch.take_json(), NOW).unwrap();
        assert!(matches!(&packed, ImportRequest::Store(readings) if readings.len() == 2));
        assert_eq!(ImportBatch::read(listed, NOW).unwrap(), packed);
    }

    #[test]
    fn a_batch_without_readings_asks_for_rules() {
        let request = ImportBatch::read(br#"{"templates": [{"channel": "a", "value": 0}]}"#, NOW).unwrap();
        assert_eq!(request, ImportRequest::FindRules(vec!["a".parse().unwrap()]));
    }

    #[test]
    fn every_batch_declares_its_channels_and_is_checked_as_a_whole() {
        let channel: Channel = "a".parse().unwrap();
        let mut declarations = Lookup::default();
        declarations.insert(channel.clone(), Declared { interval_s: Some(900), ..Declared::default() });
        let mut batch = ImportBatch::new(declarations);
        let mut read = |count, time| {
            (0..count).for_each(|_| batch.add(&channel, time, &Reading::new(1.0, Wall::default())));
            ImportBatch::read(&batch.take_json(), NOW)
        };
        assert!(matches!(read(BATCH_MAX + 1, NOW), Err(BatchError::TooLarge)));
        assert!(matches!(read(1, Wall::from_millis(u64::MAX)), Err(BatchError::Future { .. })));
        assert!(matches!(read(1, NOW), Ok(ImportRequest::Store(readings)) if readings[0].1.interval_s == Some(900)));
    }
}
