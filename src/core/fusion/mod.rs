//! Fusion: one answer from many sensors, and how sure it is, although some of them lie.
//!
//! Arithmetic only: no clock, no messages, no chance. Times are arguments. Only `+ - * /`, `sqrt` and comparisons
//! are used, which IEEE 754 rounds in one way, and every order in which numbers are added is fixed; so what is
//! agreed upon is the same to the bit wherever it is computed again.
//!
//! Reading order: [`interval`] what holds the truth while at most F of n are wrong, [`robust`] where the middle is
//! and how wide, [`sureness`] how sure each sensor is, [`location`] the middle of a group, [`small`] groups of two
//! and three, [`circle`] angles, [`partial`] what can be merged, [`estimate`] the answer, [`units`] and [`kind`] what a reading is of, [`params`], [`template`] and
//! [`places`] who belongs together, [`calibration`] how a sensor is corrected, [`derived`] values that are computed from estimates,
//! [`groups`] keeping that up to date reading by reading, [`document`] what checkpoints
//! and summaries carry, [`diagnosis`] what is wrong with one sensor, [`smooth`] an estimate over time, [`first`] how all
//! that was computed in the first ledgers.

pub mod interval;
pub mod robust;
mod sureness;
mod location;
mod members;
mod small;
mod circle;
mod moments;
pub mod grid;
pub mod partial;
pub mod estimate;
pub mod units;
pub mod kind;
#[doc(hidden)]
pub mod calibration;
#[doc(hidden)]
pub mod derived;
pub mod params;
mod synonyms;
mod template;
mod compat;
mod places;
pub mod groups;
pub mod document;
pub mod diagnosis;
pub mod smooth;
pub mod first;
