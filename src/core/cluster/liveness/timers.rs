//! How often a link carries a keepalive, and how long it may be silent (L1, L2).

use std::time::Duration;

use crate::interface::params::Params;

/// Timers of a metered uplink. The transport ends a link that is silent for 30 s.
const METERED: Timers = Timers { keepalive: Duration::from_secs(25), silence: Duration::from_secs(60) };

/// Where a link leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkKind {
    /// Within the region.
    Near,
    /// To another region.
    Cross,
    /// From a metered region to its hub, or back.
    Metered,
}

/// The timers of one end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timers {
    pub keepalive: Duration,
    pub silence: Duration,
}

impl Timers {
    /// `bears` is the silence that the peer tolerates between regions: `None` if not yet known.
    ///
    /// The two ends learn of each other at different times. So an end that knows nothing sends often and waits long.
    pub(super) fn of(params: &Params, kind: LinkKind, bears: Option<Duration>) -> Self {
        let near = Self { keepalive: params.liveness.keepalive_interval, silence: params.liveness.silence_max };
        let silence = params.uplink.silence_max.max(near.silence);
        match (kind, bears) {
            (LinkKind::Metered, _) => Self { silence: silence.max(METERED.silence), ..METERED },
            (LinkKind::Near, _) => near,
            (LinkKind::Cross, None) => Self { silence, ..near },
            (LinkKind::Cross, Some(bears)) => {
                Self { keepalive: params.uplink.keepalive_interval.min(bears / 2).max(near.keepalive), silence }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::{NodeId, RegionId};

    #[test]
    fn keepalives_are_rare_only_towards_a_peer_that_is_known_to_tolerate_it() {
        let params = Params::new("lab", NodeId::new("a").unwrap(), RegionId::new("eu").unwrap(), "a".into());
        let ms = |bears: Option<u64>| {
            let timers = Timers::of(&params, LinkKind::Cross, bears.map(Duration::from_secs));
            (timers.keepalive.as_millis(), timers.silence.as_millis())
        };
        assert_eq!(ms(None), (500, 12_000));
        assert_eq!(ms(Some(12)), (5_000, 12_000));
        assert_eq!(ms(Some(4)), (2_000, 12_000), "a less patient one");
    }
}
