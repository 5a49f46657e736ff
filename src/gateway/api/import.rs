//! A compact format for importing many historical readings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::api::model::StreamReply;
use crate::formats::Readings;
use crate::formats::json::{BATCH_MAX, PushReading};
use sensorctl_core::id::Channel;
use sensorctl_core::lookup::Lookup;
use sensorctl_core::reading::Reading;
use sensorctl_core::series::Declared;
use sensorctl_core::time::{FAST_MAX, Wall};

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
    /// For each template, its sensor's `interval_s` and `kind`. Released versions refuse a batch with this field.
    #[serde(default)]
    #[schemars(with = "Vec<Map<String, Value>>")]
    declared: Vec<Declared>,
    /// Each is the index of a template, milliseconds since 1970, and the value.
    #[schemars(with = "Vec<Vec<Option<f64>>>")]
    readings: Vec<(u32, u64, Option<f64>)>,
    /// The last template of each channel.
    #[serde(skip)]
    last: Lookup<Channel, u32>,
}

/// The response to an [`ImportBatch`].
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImportReply {
    #[serde(flatten)]
    pub written: StreamReply,
    /// If the batch has no readings: the channels of its templates whose kind a rule sets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kind_by_rule: Vec<String>,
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
    /// Adds a reading of this time.
    pub fn add(&mut self, channel: &Channel, time: Wall, reading: &Reading) {
        let fits = |index: &u32| {
            let template = &self.templates[*index as usize];
            template.unit == reading.unit
                && template.sigma == reading.sigma
                && template.note == reading.note
                && template.quality.as_deref() == Some(reading.quality.as_str())
                && self.declared[*index as usize] == Declared::of(reading)
        };
        let index = self.last.get(channel).copied().filter(fits).unwrap_or_else(|| self.add_template(channel, reading));
        self.readings.push((index, time.as_millis(), reading.value));
    }

    /// Adds a template without a reading. Returns its index.
    pub fn add_template(&mut self, channel: &Channel, reading: &Reading) -> u32 {
        let index = self.templates.len() as u32;
        self.last.insert(channel.clone(), index);
        self.declared.push(Declared::of(reading));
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
        self.readings.len() >= READINGS_MAX || self.templates.len() >= TEMPLATES_MAX
    }

    /// Returns the body of a request, and leaves the batch empty.
    pub fn take_json(&mut self) -> Vec<u8> {
        serde_json::to_vec(&std::mem::take(self)).expect("readings are JSON")
    }

    /// The templates and the readings of a request.
    ///
    /// # Errors
    /// What is wrong with the first invalid one.
    pub fn read(body: &[u8], now: Wall) -> Result<(Readings, Readings), BatchError> {
        let Self { templates, declared, readings, .. } = serde_json::from_slice(body)?;
        if readings.len().max(templates.len()) > BATCH_MAX {
            return Err(BatchError::TooLarge);
        }
        let mut templates: Readings = templates
            .into_iter()
            .map(|it| it.check(now).map_err(BatchError::InvalidTemplate))
            .collect::<Result<_, _>>()?;
        templates.iter_mut().zip(declared).for_each(|((_, template), declared)| declared.apply(template));
        let latest = (now + FAST_MAX).as_millis();
        let mut all = Readings::with_capacity(readings.len());
        for (index, time_ms, value) in readings {
            let (channel, template) = templates.get(index as usize).ok_or(BatchError::UnknownTemplate { index })?;
            if time_ms > latest {
                return Err(BatchError::Future { channel: channel.clone(), now });
            }
            all.push((channel.clone(), Reading { value, time: Wall::from_millis(time_ms), ..template.clone() }));
        }
        Ok((templates, all))
    }
}
