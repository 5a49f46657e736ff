//! The setting that changes along a chart's curves.

use crate::bench::convergence::result::Run;
use crate::bench::convergence::setting::Setting;
use crate::bench::convergence::words;
use crate::report::axis::{Axis, us};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Swept {
    Nodes,
    RepairInterval,
    Loss,
    Degree,
    Rate,
    Payload,
    Regions,
}

impl Swept {
    /// The first setting that has several values. In a sweep, the regions follow from the number of gateways.
    pub(super) fn of(runs: &[Run], is_sweep: bool) -> Self {
        let all = [Self::Nodes, Self::RepairInterval, Self::Loss, Self::Degree, Self::Rate, Self::Payload];
        // A transport ignores some settings, so only its own runs are compared.
        let varies = |swept: &Self| {
            let differ = |one: &Setting, other: &Setting| {
                one.transport == other.transport && swept.value(one) != swept.value(other)
            };
            runs.iter().any(|one| runs.iter().any(|other| differ(&one.setting, &other.setting)))
        };
        all.into_iter().chain((!is_sweep).then_some(Self::Regions)).find(varies).unwrap_or(Self::Nodes)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Nodes => "number of gateways",
            Self::RepairInterval => "repair interval",
            Self::Loss => "loss",
            Self::Degree => "degree",
            Self::Rate => "rate",
            Self::Payload => "payload",
            Self::Regions => "number of regions",
        }
    }

    pub(super) fn value(self, setting: &Setting) -> f64 {
        match self {
            Self::Nodes => setting.nodes as f64,
            Self::RepairInterval => setting.spreading.repair_interval().as_micros() as f64,
            Self::Loss => setting.loss,
            Self::Degree => setting.degree as f64,
            Self::Rate => setting.rate,
            Self::Payload => setting.payload as f64,
            Self::Regions => setting.regions as f64,
        }
    }

    /// Names a run among the others of its curve.
    pub(super) fn label(self, setting: &Setting) -> String {
        match self {
            Self::Nodes => words::gateways(setting.nodes),
            Self::Regions => words::regions(setting.regions),
            _ => self.format()(self.value(setting)),
        }
    }

    /// An axis with a grid line at each of these values.
    pub(super) fn axis(self, values: impl Iterator<Item = f64>) -> Axis {
        let mut values: Vec<f64> = values.collect();
        values.sort_by(f64::total_cmp);
        values.dedup();

        // A logarithmic axis has no zero.
        if matches!(self, Self::Loss | Self::Payload) {
            return Axis::steps(values, self.name(), self.format());
        }
        Axis::log(values.iter().copied(), self.name(), self.format()).marked(values.into_iter())
    }

    fn format(self) -> fn(f64) -> String {
        match self {
            Self::Nodes | Self::Degree | Self::Regions => |count| words::with_commas(count as usize),
            Self::RepairInterval => us,
            Self::Loss => |loss| Setting { loss, ..Setting::default() }.loss_percent(),
            Self::Rate => |rate| format!("{rate}/s"),
            Self::Payload => |bytes| format!("{bytes} B"),
        }
    }
}
