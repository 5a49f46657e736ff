//! A region's one state, against predicates on the livenesses of its gateways.

use std::time::Duration;

use super::*;
use sensorctl_core::data::alarm::losses::Loss;
use sensorctl_values::time::Wall;

const NOW: Wall = Wall::from_millis(1_700_000_000_000);
const LIVENESSES: [Liveness; 4] = [Liveness::Alive, Liveness::Suspect, Liveness::Dead, Liveness::Left];
/// Shorter than both delays of a stop, between them, and longer than both.
const AGES_S: [u64; 3] = [10, 100, 400];

/// Calls `check` with each view of a remote region of one to three gateways.
async fn for_all_views(cut_off_since: Option<Wall>, check: impl Fn(&View, &RegionView)) {
    let mut view = crate::testing::closed("").await.view_as_member().await;
    let region = RegionView { id: "shop".parse().unwrap(), ..view.regions[0].clone() };
    let template = MemberView { region: region.id.clone(), ..view.members[0].clone() };
    view.cut_off_since = cut_off_since;

    let states = LIVENESSES.len() * AGES_S.len();
    for count in 1..=3 {
        for number in 0..states.pow(count) {
            let member = |position| {
                let state = number / states.pow(position) % states;
                let since = NOW - Duration::from_secs(AGES_S[state / LIVENESSES.len()]);
                MemberView { liveness: LIVENESSES[state % LIVENESSES.len()], since, ..template.clone() }
            };
            view.members = (0..count).map(member).collect();
            check(&view, &region);
        }
    }
}

fn has_stopped(member: &MemberView) -> bool {
    match member.liveness {
        Liveness::Alive | Liveness::Suspect => false,
        Liveness::Dead => Loss::lost(member.since).stopped <= NOW,
        Liveness::Left => Loss::shut_down(member.since).stopped <= NOW,
    }
}

fn are_several_dead_and_none_running(view: &View) -> bool {
    let mut staying = view.members.iter().filter(|member| member.liveness != Liveness::Left);
    staying.clone().count() > 1 && staying.all(|member| member.liveness == Liveness::Dead)
}

#[tokio::test]
async fn a_region_answers_while_a_gateway_is_alive_and_is_lost_once_its_last_one_is() {
    for_all_views(None, |view, region| {
        let members = &view.members;
        let presence = view.presence_of_region(&region.id);
        assert_eq!(view.presence_of_regions()[&region.id], presence);
        assert_eq!(is_answering(view, &region.id), members.iter().any(|it| it.liveness == Liveness::Alive));
        assert_eq!(is_unreachable(view, region), are_several_dead_and_none_running(view));

        // The last gateway has died while another one, which was shut down before, may still be rebooting.
        let is_rebooting = |it: &MemberView| it.liveness == Liveness::Left && it.since < presence.since;
        let has_died = presence.is_down() && members.iter().any(|it| it.since == presence.since && has_stopped(it));
        let is_lost = members.iter().all(|it| has_stopped(it) || (has_died && is_rebooting(it)));
        assert_eq!(presence.loss(NOW).is_some(), is_lost, "{members:?}");
    })
    .await;
}

#[tokio::test]
async fn no_region_answers_to_one_that_is_cut_off_and_none_is_called_unreachable_for_that() {
    for_all_views(Some(NOW - Duration::from_secs(100)), |view, region| {
        assert!(!is_answering(view, &region.id));
        assert_eq!(is_unreachable(view, region), are_several_dead_and_none_running(view));
        if view.members.iter().all(|member| member.liveness != Liveness::Left) {
            assert!(view.presence_of_region(&region.id).loss(NOW).is_some());
        }
    })
    .await;
}
