//! The inputs and outputs of the protocol: messages, events, effects and parameters.

pub mod message;
pub mod hard_state;
pub mod keeping;
pub mod notice;
pub mod work;
pub mod event;
pub mod effect;
pub mod params;
pub mod cx;
pub mod view;
pub mod writes;
