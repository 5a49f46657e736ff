//! The delay of a message on a simulated link, and what its loss costs in Linux's TCP.

use sensorctl_values::rng::Rng;

/// Linux's minimum retransmission timeout, which it adds to the round trip, in µs.
const RETRANSMIT_MIN_US: u64 = 200_000;

/// How links behave.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Links {
    /// Mean latency between gateways of one place, in µs. Each link draws its own, from half to one and a half times
    /// this.
    pub near_us: u64,
    /// Mean latency between two places, in µs. Each pair of places draws one, within a quarter of this.
    pub far_us: u64,
    /// Maximum extra delay of a message, as a fraction of its link's minimum latency.
    pub jitter: f64,
    /// Share of messages that are lost and sent again by TCP. With several places, only those between them are.
    pub loss: f64,
}

/// How one message crosses a link.
pub(crate) struct Transit {
    pub delay_us: u64,
    /// True if it was sent twice.
    pub is_retransmitted: bool,
}

impl Links {
    /// Draws the minimum latency of a link, in µs.
    pub fn draw(&self, rng: &mut Rng, far: bool) -> u64 {
        let mean = if far { self.far_us } else { self.near_us } as f64;
        (mean * (0.5 + rng.unit())) as u64
    }

    /// Draws the latency of one message. `gap_us` is the time since the link's previous message in that direction, if
    /// there was one.
    pub(crate) fn transit(&self, rng: &mut Rng, least_us: u64, gap_us: Option<u64>) -> Transit {
        let is_retransmitted = rng.chance(self.loss);
        let jitter_us = (least_us as f64 * self.jitter * rng.unit()) as u64;
        let loss_us = if is_retransmitted { cost_of_loss_us(2 * least_us, gap_us) } else { 0 };
        Transit { delay_us: least_us + jitter_us + loss_us, is_retransmitted }
    }
}

/// On a quiet link, a loss is noticed by the timeout. On a busy one, the acknowledgement of the next message reveals it,
/// after a quarter of a round trip for reordering (RACK, RFC 8985). The last gap stands for the next one.
fn cost_of_loss_us(round_trip_us: u64, gap_us: Option<u64>) -> u64 {
    let timeout_us = round_trip_us + RETRANSMIT_MIN_US;
    gap_us.map_or(timeout_us, |gap_us| timeout_us.min(gap_us + round_trip_us * 5 / 4))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crowd::test_fleet::Fleet;
    use crate::crowd::tests::plan;
    use crate::crowd::{Places, Plan, ScaleSim};

    #[test]
    fn a_busy_link_repairs_a_loss_sooner_than_a_quiet_one() {
        let costs = [Some(10_000), Some(2_000_000), None].map(|gap_us| cost_of_loss_us(60_000, gap_us));
        assert_eq!(costs, [85_000, 260_000, 260_000]);
    }

    /// Four gateways at this many places. They begin to lose messages once they have settled.
    fn lossy(places: usize, loss: f64) -> Fleet {
        let plan = Plan { regions: places, ..plan(4) };
        let places = Places::new(places, &plan);
        let mut fleet = Fleet::warmed_up(ScaleSim::at_places(plan, 1000, places));
        fleet.sim.plan.links.loss = loss;
        fleet
    }

    #[test]
    fn messages_within_a_place_are_lost_only_if_there_is_no_other_place() {
        let longest_us = |places, gateways: [usize; 2]| {
            let delays = lossy(places, 0.2).write_in_turn(&gateways, 40, 100_000);
            delays.into_iter().map(|(_, delay)| delay).max().unwrap()
        };
        assert!(longest_us(2, [0, 2]) < 10_000);
        assert!(longest_us(2, [0, 1]) > 100_000 && longest_us(1, [0, 2]) > 10_000);
    }

    #[test]
    fn retransmitted_bytes_count_but_are_no_further_copies() {
        let [clean, lost] = [0.0, 0.3].map(|loss| {
            let mut fleet = lossy(2, loss);
            fleet.sim.take_crossings();
            fleet.write_in_turn(&[0, 1], 100, 400_000);
            fleet.sim.take_crossings()
        });
        assert!(lost.bytes * 10 > clean.bytes * 12, "{clean:?}, {lost:?}");
        assert!(lost.readings * 10 < clean.readings * 11, "{clean:?}, {lost:?}");
    }
}
