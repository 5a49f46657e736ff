//! Versions of the algorithms.

use serde::{Deserialize, Serialize};

/// The algorithm version. Every ledger records it, so that its estimates can always be recomputed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Edition(pub(crate) u32);

impl Edition {
    /// The edition of ledgers that record none.
    pub const FIRST: Self = Self(1);
    /// The first with rules for groups of up to three sensors.
    pub(super) const SMALL_GROUPS: Self = Self(3);
    /// The first in which sensors that jump together are not left out as spikes.
    pub(super) const SHARED_JUMPS: Self = Self(3);
    /// The first in which small groups have limits by quantity, and no uncertainty is zero.
    pub(super) const QUANTITY_LIMITS: Self = Self(4);
    /// The first in which a calibration record applies from its date, stays within the scale, and does not tighten the
    /// agreement check.
    pub(super) const DATED_RECORDS: Self = Self(4);
    /// The first in which a sensor that is alone in its group keeps its value under a statistical mark.
    pub(super) const ADVISORY_MARKS: Self = Self(4);
    /// The first that knows the spellings of a quantity, and the quantity and the interval that a reading states.
    pub(super) const DESCRIBED_SENSORS: Self = Self(4);
    /// The newest that version 0.1.1 can recompute.
    pub const FOURTH: Self = Self(4);
    /// The first in which an estimate is `ok` only if most sensors confirm it, marked ones included.
    pub(super) const MAJORITY: Self = Self(5);
    /// The first in which the readings of a group age together, unless `walk` is set.
    pub(super) const SHARED_AGE: Self = Self(5);
    /// The first in which one of three thermometers has a bounded influence before it is an outlier.
    pub(super) const BOUNDED_THIRD: Self = Self(5);
    /// The first in which a failed sensor without a unit counts in the group of its peers.
    pub(super) const UNITLESS_FAILURES: Self = Self(5);
    /// The first in which measured differences convert by scale only.
    pub(super) const DIFFERENCES: Self = Self(5);
    /// The first in which derived values have placeholders.
    pub(super) const DERIVED_TEMPLATES: Self = Self(5);
    /// The first in which the readings of `sensorctl load` have no estimates.
    pub(super) const WITHOUT_LOAD: Self = Self(5);
    /// The newest that versions 0.1.2 to 0.1.4 can recompute.
    pub const FIFTH: Self = Self(5);
    /// The first in which the scatter of a calibration record does not excuse a gross error.
    pub(super) const GROSS_ERRORS: Self = Self(6);
    /// The first in which an estimate says whether its sensors state their uncertainties.
    pub(super) const STATED_SIGMAS: Self = Self(6);
    /// The newest that version 0.1.5 can recompute.
    pub const SIXTH: Self = Self(6);
    /// The first in which groups without calibration records are tested for gross errors, and a group can have several.
    pub(super) const UNCALIBRATED_GROSS_ERRORS: Self = Self(7);
    /// The first in which the upper end of the scale hides no gross error of a calibrated sensor.
    pub(super) const CLIPPED_ERRORS: Self = Self(7);
    /// The first in which neither a record's scatter nor age excuses a contradiction among two or three sensors.
    pub(super) const UNEXCUSED_CONTRADICTIONS: Self = Self(7);
    /// The first in which the scatter of a record without a shared sigma is no stated uncertainty.
    pub(super) const PEER_RECORDS: Self = Self(7);
    /// The newest that version 0.3.0 can recompute, and the edition of all estimates without stopped readings.
    pub const SEVENTH: Self = Self(7);
    /// The first in which a checkpoint's estimates leave out the readings that the loss of their gateway has stopped.
    pub const STOPPED_READINGS: Self = Self(8);
    /// The newest that this program can recompute.
    pub const NEWEST: Self = Self(8);
}
