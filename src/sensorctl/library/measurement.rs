//! What a program has measured.

use crate::Error;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// A value that one sensor has measured just now.
#[derive(Clone, Debug, PartialEq)]
pub struct Measurement {
    channel: String,
    value: f64,
    unit: Option<String>,
    sigma: Option<f64>,
}

impl Measurement {
    /// A finite `value` of a channel such as `temp` or `greenhouse/humidity`.
    pub fn new(channel: impl Into<String>, value: f64) -> Self {
        Self { channel: channel.into(), value, unit: None, sigma: None }
    }

    /// Sets the unit, such as `°C` or `hPa`.
    pub fn unit(self, unit: impl Into<String>) -> Self {
        Self { unit: Some(unit.into()), ..self }
    }

    /// Sets the standard uncertainty (one sigma), in the unit of the value.
    pub fn sigma(self, sigma: f64) -> Self {
        Self { sigma: Some(sigma), ..self }
    }

    /// The reading that a gateway stores for it.
    pub(crate) fn checked(&self, time: Wall) -> Result<(Channel, Reading), Error> {
        let channel = Channel::new(&self.channel).map_err(Error::invalid)?;
        let reading = Reading { unit: self.unit.clone(), sigma: self.sigma, ..Reading::new(self.value, time) };
        reading.check().map_err(|error| Error::invalid(format!("{channel}: {error}")))?;
        Ok((channel, reading))
    }

    /// The measurement in the JSON format of the HTTP API.
    #[cfg(feature = "gateway")]
    pub(crate) fn to_json(&self) -> Result<sensorctl_formats::json::PushReading, Error> {
        // JSON would turn a value that is not finite into `null`.
        if !self.value.is_finite() || self.sigma.is_some_and(|sigma| !sigma.is_finite()) {
            return Err(Error::invalid(format!("{}: value and sigma must be finite numbers", self.channel)));
        }
        let Self { channel, value, unit, sigma } = self.clone();
        Ok(sensorctl_formats::json::PushReading {
            channel,
            value: Some(value.into()),
            unit,
            sigma,
            quality: None,
            note: None,
            time: None,
            device: None,
            recorded: false,
        })
    }
}
