//! What the page's polls remember, so that they seldom cross a site's uplink.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use sensorctl_api::alarms::{AlarmRow, ReportedAlarms};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Mono;

/// How often the charts of an open page read across a metered uplink. That costs more than many batches.
const CHARTS_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// The same for charts with a gap.
const CHARTS_WITH_GAP: Duration = Duration::from_secs(15 * 60);
/// A page that polls no more for this long was closed or hidden, and has added no points.
const POLL_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The last answers of regions, by region and request.
pub(in crate::http) struct RegionCache<T>(Mutex<BTreeMap<(RegionId, String), Cached<T>>>);

/// An answer, and how long it counts.
pub(in crate::http) struct Cached<T> {
    pub gateway: NodeId,
    pub answer: T,
    /// A digest of what was known of the region before it was asked.
    pub revision: u64,
    pub expires: Mono,
}

/// The alarms of the regions besides this gateway's.
#[derive(Clone, Default)]
pub(in crate::http) struct OtherRegions {
    pub alarms: Vec<AlarmRow>,
    pub omitted: u64,
    pub rules: usize,
    pub silent: Vec<String>,
    pub last_known: Vec<ReportedAlarms>,
}

/// Decides when charts may read a history across a metered uplink. In between, each poll adds the current estimates.
#[derive(Default)]
pub(in crate::http) struct ChartThrottle(Mutex<BTreeMap<(Duration, usize), ChartState>>);

/// A request for charts.
#[derive(Clone, Copy)]
pub(in crate::http) struct ChartPoll {
    pub span: Duration,
    pub rooms: usize,
    /// Number of sites whose uplink works.
    pub uplinks: usize,
    /// True if no computation of these charts has ended.
    pub is_empty: bool,
}

struct ChartState {
    computed: Mono,
    polled: Mono,
    uplinks: usize,
    /// Whether the charts lack points that the history may have.
    has_gap: bool,
}

impl<T: Clone> RegionCache<T> {
    /// The gateway that has answered and its answer, if that still counts.
    pub(in crate::http) fn get(&self, key: &(RegionId, String), revision: u64, now: Mono) -> Option<(NodeId, T)> {
        let all = self.0.lock();
        let cached = all.get(key).filter(|cached| cached.revision == revision && now < cached.expires)?;
        Some((cached.gateway.clone(), cached.answer.clone()))
    }

    /// Forgets all answers of a region.
    pub(in crate::http) fn forget(&self, region: &RegionId) {
        self.0.lock().retain(|(known, _), _| known != region);
    }

    /// Replaces an answer, or forgets it.
    pub(in crate::http) fn set(&self, key: (RegionId, String), answer: Option<Cached<T>>, now: Mono) {
        let mut all = self.0.lock();
        all.retain(|known, cached| *known != key && now < cached.expires);
        if let Some(answer) = answer {
            all.insert(key, answer);
        }
    }
}

impl<T> Default for RegionCache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl ChartThrottle {
    /// Notes a poll. Returns true if its charts are to be computed now.
    pub(in crate::http) fn admits(&self, poll: ChartPoll, now: Mono) -> bool {
        let key = (poll.span, poll.rooms);
        let mut all = self.0.lock();
        all.retain(|_, state| now < state.computed + CHARTS_INTERVAL);

        if let Some(state) = all.get_mut(&key) {
            let is_site_back = poll.uplinks > state.uplinks;
            state.has_gap |= is_site_back || state.polled + POLL_PAUSE_MAX < now;
            state.polled = now;
            state.uplinks = poll.uplinks;

            let lacks_points = state.has_gap || poll.is_empty;
            if !lacks_points || now < state.computed + CHARTS_WITH_GAP {
                return false;
            }
        }

        all.insert(key, ChartState { computed: now, polled: now, uplinks: poll.uplinks, has_gap: false });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: ChartPoll = ChartPoll { span: Duration::from_secs(3600), rooms: 5, uplinks: 2, is_empty: false };

    /// The minutes of twelve hours in which the charts are computed, if a page polls every 20 s while it is open.
    fn computed_at(poll_in: impl Fn(u64) -> Option<ChartPoll>) -> Vec<u64> {
        let throttle = ChartThrottle::default();
        let mut minutes = Vec::new();
        for second in (0..12 * 3600).step_by(20) {
            let now = Mono::ZERO + Duration::from_secs(second);
            if poll_in(second / 60).is_some_and(|poll| throttle.admits(poll, now)) {
                minutes.push(second / 60);
            }
        }
        minutes
    }

    #[test]
    fn the_charts_of_an_open_page_are_seldom_computed_even_while_a_site_is_down() {
        assert_eq!(computed_at(|_| Some(USUAL)), [0, 360]);
        assert_eq!(
            computed_at(|minute| Some(ChartPoll { uplinks: if minute < 9 { 2 } else { 1 }, ..USUAL })),
            [0, 360]
        );
    }

    #[test]
    fn a_gap_in_the_charts_is_filled_within_a_quarter_of_an_hour() {
        let is_interrupted = |minute| (2..5).contains(&minute) || (100..110).contains(&minute);
        let page_is_closed = |minute| (!is_interrupted(minute)).then_some(USUAL);
        let site_is_down = |minute| Some(ChartPoll { uplinks: if is_interrupted(minute) { 1 } else { 2 }, ..USUAL });

        assert_eq!(computed_at(page_is_closed), [0, 15, 110, 470]);
        assert_eq!(computed_at(site_is_down), [0, 15, 110, 470]);
        assert_eq!(computed_at(|minute| Some(ChartPoll { is_empty: minute < 20, ..USUAL })), [0, 15, 375]);
    }
}
