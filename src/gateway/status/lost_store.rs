//! What `status` says of a gateway that has lost its store (C11).

use crate::status::problems::Problems;
use sensorctl_api::problem::{Code, Problem};
use sensorctl_values::time::Mono;

pub(crate) const PROBLEM: &str = "lost store";

/// How far a gateway has come with its new store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Other gateways may have the ledger.
    AwaitsPeers,
    /// All other gateways are at sites, which have the rules but not the hub's ledger.
    OnlyOfHub,
    /// Its closed cluster has no other gateway.
    Alone,
    /// Its open cluster was founded again.
    FoundedAgain,
    Recovered,
}

/// Shows the loss in `status`. `why` is what was wrong with the store.
pub(crate) fn show(problems: &Problems, why: &str, progress: Progress) {
    problems.show_until(PROBLEM, Problem::new(Code::StoreLost, "", reason(why, progress)), Mono::NEVER);
}

pub(crate) fn reason(why: &str, progress: Progress) -> String {
    let restore = "stop it, and run `sensorctl restore FILE`";
    let begin_anew =
        "Without a backup, `sensorctl cluster recover --empty` begins anew, with history and tokens but no rules";
    let advice = match progress {
        Progress::AwaitsPeers | Progress::Recovered => format!(
            "It stores its readings, and waits for the other gateways. If it was the only voter of a region of two, stop \
             both and run `sensorctl cluster recover` on the other. If none of its region has the checkpoints, {restore}. \
             {begin_anew}"
        ),
        Progress::OnlyOfHub => format!(
            "It stores its readings, but the hub has no other gateway: {restore}. {begin_anew}, also at the sites: first \
             save what `sensorctl rules` prints there"
        ),
        Progress::Alone => {
            format!(
                "It stores its readings, but has lost the agreed rules and alarms. If the cluster has other gateways, \
                 run `sensorctl remove NAME` there and let it join again. Otherwise {restore}. {begin_anew}"
            )
        }
        Progress::FoundedAgain => {
            format!(
                "It has founded a new cluster, without the agreed rules and alarms: {restore}. To accept the loss, restart it"
            )
        }
    };
    format!("its store was corrupt and has been set aside ({why}). {advice}")
}
