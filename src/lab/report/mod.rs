//! The pages of `--report`, and their charts.

pub(crate) mod axis;
pub(crate) mod html;
pub(crate) mod svg;
