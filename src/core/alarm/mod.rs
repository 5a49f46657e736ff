//! Alarms: what rules say, and what follows from them while time goes on.
//!
//! Everything here is a function of what it is given. A region's leader, `sensorctl alarms try` and tests share it.
//!
//! - [`about`]: what an alarm is about.
//! - [`rule`]: what an operator asks for, and what is wrong with it.
//! - [`look`]: what each rule sees at one moment.
//! - [`judge`]: which alarms wait, ring or are over after that.
//! - [`post`]: who is told, and by which gateway.
//! - `routing`: which receivers an alarm goes to, with their hours and escalation.
//! - `carried`: alarms that go on in a restored cluster.
//! - `incident`: resumes an alarm that only its receiver knows.
//! - `limit_units`: the unit in which a limit counts.
//! - [`silence`]: times in which nobody is notified.

pub mod about;
pub mod rule;
pub mod look;
pub(crate) mod incident;
pub mod judge;
pub mod post;
mod routing;
#[doc(hidden)]
pub mod carried;
pub(crate) mod limit_units;
#[doc(hidden)]
pub mod silence;
