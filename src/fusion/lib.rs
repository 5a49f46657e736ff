//! Fusion: one estimate with its uncertainty from many sensors, some of which may be faulty.
//!
//! Arithmetic only: no clock, no messages, no randomness. Times are arguments. Only `+ - * /`, `sqrt` and comparisons
//! are used, which IEEE 754 rounds in one way, and every order in which numbers are added is fixed; so what is agreed
//! upon is the same to the bit wherever it is computed again.
//!
//! Reading order: [`interval`] intervals that tolerate F faults of n, [`robust`] robust location and scale,
//! [`uncertainty`] each sensor's uncertainty, [`location`] a group's location, [`small`] groups of two and three,
//! [`circle`] angles, [`partial`] mergeable state, [`majority`] whether most sensors confirm a value, [`estimate`] the
//! result, [`units`] and [`kind`] what a reading measures, [`params`], [`template`] and [`grouping`] the groups,
//! [`calibration`] sensor corrections, [`derived`] values computed from estimates, [`groups`] incremental updates,
//! [`diagnosis`] sensor faults, [`smooth`] smoothing over time. Modules named `first` hold edition 1.

mod edition;
mod member;
mod operation;
mod group_key;
pub mod interval;
pub mod robust;
mod uncertainty;
mod location;
mod members;
mod small;
mod circle;
mod majority;
mod gross_error;
mod moments;
pub mod grid;
pub mod partial;
pub mod estimate;
pub mod rejection;
pub mod units;
pub mod kind;
pub mod calibration;
pub mod derived;
pub mod params;
mod synonyms;
mod template;
pub mod grouping;
pub mod groups;
pub mod diagnosis;
pub mod smooth;
