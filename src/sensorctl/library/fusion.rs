//! Fusion without a gateway.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::{Error, Measurement};
use sensorctl_fusion::estimate;
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

/// One value from the sensors of one channel.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Estimate {
    /// The channel.
    pub channel: String,
    /// The value; `None` if the status is [`Status::Insufficient`].
    pub value: Option<f64>,
    /// The standard uncertainty of the value. States such as on and off have none.
    pub sigma: Option<f64>,
    /// The safe interval: it contains the true value while at most `tolerates` measurements are wrong. It is wider than
    /// two sigma.
    pub interval: Option<RangeInclusive<f64>>,
    /// How many of the measurements may be wrong, with `interval` still containing the true value.
    pub tolerates: usize,
    /// The unit of all numbers.
    pub unit: Option<String>,
    /// Whether the value is reliable.
    pub status: Status,
    /// The number of measurements that are part of the value.
    pub used: usize,
    /// The number of measurements that were rejected.
    pub rejected: usize,
    /// Indices of rejected measurements in the list, ascending. Of very many, only some are listed.
    pub outliers: Vec<usize>,
}

/// Whether an [`Estimate`] is reliable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// No more sensors contradict the others than are tolerated.
    Ok,
    /// Too many sensors contradict each other. The numbers only show how they scatter.
    Inconsistent,
    /// There is no value, for instance because no uncertainty is known.
    Insufficient,
}

/// Fuses measurements as gateways do with their default settings: one estimate for each channel.
///
/// Each measurement counts as a sensor of its own. Units are converted; a channel whose units cannot be converted to each
/// other gets an estimate for each kind of unit. [The manual](crate::docs::fusion_method) explains the method.
///
/// ```
/// use sensorctl::{Measurement, Status, fuse};
///
/// let room = [21.0, 21.2, 60.0, 21.1].map(|value| Measurement::new("temp", value).unit("°C").sigma(0.2));
/// let estimate = &fuse(&room)?[0];
/// assert!((estimate.value.unwrap() - 21.1).abs() < 0.01);
/// assert_eq!((estimate.status, &estimate.outliers[..]), (Status::Ok, &[2][..]));
/// # Ok::<(), sensorctl::Error>(())
/// ```
///
/// # Errors
/// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if a channel's name, a value or a sigma is not allowed.
pub fn fuse(measurements: &[Measurement]) -> Result<Vec<Estimate>, Error> {
    let now = Wall::default();
    let region = RegionId::new("main").expect("a valid name");
    let mut groups = Groups::new(Rules::default());
    let mut indices = BTreeMap::new();
    for (index, measurement) in measurements.iter().enumerate() {
        let (channel, reading) = measurement.checked(now)?;
        let sensor = NodeId::new(&format!("sensor-{index}")).expect("a valid name");
        groups.put(&region, &sensor, &channel, &reading);
        indices.insert(sensor, index);
    }

    let estimates = groups.subjects().into_iter().map(|(key, region)| {
        let fused = groups.estimate(&key, region.as_ref(), now);
        let mut outliers: Vec<usize> = fused.rejected.iter().map(|rejected| indices[&rejected.node]).collect();
        outliers.sort_unstable();
        Estimate {
            channel: fused.subject.quantity,
            value: fused.value,
            sigma: fused.sigma,
            interval: fused.interval.map(|interval| interval.lo..=interval.hi),
            tolerates: fused.tolerates as usize,
            unit: fused.subject.unit,
            status: match fused.status {
                estimate::Status::Ok => Status::Ok,
                estimate::Status::Inconsistent => Status::Inconsistent,
                estimate::Status::Insufficient => Status::Insufficient,
            },
            used: fused.used as usize,
            rejected: (fused.n - fused.used) as usize,
            outliers,
        }
    });
    Ok(estimates.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorKind;

    #[test]
    fn units_are_converted_and_channels_stay_apart() {
        let all = [("temp", 20.0, "°C"), ("temp", 293.15, "K"), ("temp", 20.0, "°C"), ("humidity", 40.0, "%")];
        let fused =
            fuse(&all.map(|(channel, value, unit)| Measurement::new(channel, value).unit(unit).sigma(0.5))).unwrap();
        let found: Vec<_> = fused.iter().map(|estimate| (estimate.channel.as_str(), estimate.used)).collect();
        assert_eq!(found, [("humidity", 1), ("temp", 3)]);
        assert_eq!(fused[1].unit.as_deref(), Some("°C"));
        assert!((fused[1].value.unwrap() - 20.0).abs() < 1e-9, "{fused:?}");
    }

    #[test]
    fn the_safe_interval_has_the_truth_and_not_the_wrong_value() {
        let room = [21.0, 21.2, 60.0, 21.1].map(|value| Measurement::new("temp", value).sigma(0.2));
        let estimate = fuse(&room).unwrap().remove(0);
        let interval = estimate.interval.unwrap();
        assert!(interval.contains(&21.1) && !interval.contains(&60.0) && estimate.tolerates == 1, "{interval:?}");

        assert_eq!(fuse(&[Measurement::new("temp", 21.0)]).unwrap()[0].interval, None, "its accuracy is unknown");
    }

    #[test]
    fn a_measurement_that_is_not_allowed_is_an_error() {
        for wrong in
            [Measurement::new("temp", f64::NAN), Measurement::new("", 1.0), Measurement::new("temp", 1.0).sigma(-1.0)]
        {
            assert_eq!(fuse(&[wrong]).unwrap_err().kind(), ErrorKind::Invalid);
        }
    }
}
