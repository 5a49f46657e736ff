use serde_json::json;

use super::*;
use crate::fusion::EstimateView;
use crate::gateway::Gateway;
use sensorctl_api::kinds::EventKind;
use sensorctl_config::{NodeConfig, Overrides};
use sensorctl_core::interface::view::{Liveness, MemberView};
use sensorctl_fusion::estimate::Status;
use sensorctl_fusion::params::Rules;
use sensorctl_runtime::task;
use sensorctl_values::time::Mono;

#[tokio::test]
async fn a_gateway_logs_the_leader() {
    let text =
        "[node]\nlisten = \"127.0.0.1:0\"\napi = \"\"\ndata_dir = \":memory:\"\n[cluster.voters]\nmain = [\"gw-1\"]\n";
    let config = NodeConfig::parse(text, "node.toml", &Overrides::default()).unwrap();
    let gateway = Gateway::start(config, None).await.unwrap();
    let events = Events::default();
    let fuser = Fuser::new(gateway.node.clone(), 0.0);
    let watching = task::spawn(watch(gateway.node.clone(), fuser, events.clone()));
    let noted = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(50));
        loop {
            ticks.tick().await;
            if let Some(event) = events.newest(1, |event| event.kind == EventKind::Leader).pop() {
                return event;
            }
        }
    };
    let event = tokio::time::timeout(Duration::from_secs(60), noted).await.unwrap();
    assert_eq!((event.region.as_deref(), event.gateway.as_deref()), (Some("main"), Some("gw-1")));
    assert_eq!((event.text.as_str(), event.term), ("gw-1 leads main (term 1)", Some(1)));
    watching.abort();
}

#[tokio::test]
async fn a_gateway_is_back_only_when_it_is_alive() {
    let mut scene = Scene::new().await;
    assert_eq!(scene.with_peer(Some(Liveness::Dead)), ["bad gw-2 is offline"]);
    assert_eq!(scene.with_peer(Some(Liveness::Suspect)), [""; 0]);
    assert_eq!(scene.with_peer(Some(Liveness::Alive)), ["good gw-2 is back"]);

    assert_eq!(scene.with_peer(Some(Liveness::Left)), ["info gw-2 was stopped"]);
    assert_eq!(scene.with_peer(Some(Liveness::Alive)), ["good gw-2 has started"]);

    assert_eq!(scene.with_peer(Some(Liveness::Dead)), ["bad gw-2 is offline"]);
    assert_eq!(scene.with_peer(None), ["info gw-2 is no longer listed as a gateway"]);
}

#[tokio::test]
async fn a_further_silent_sensor_brings_no_other_back() {
    let mut scene = Scene::new().await;
    assert_eq!(scene.with_sensors(&["stale", "stale", "stale", ""]).len(), 3);
    assert_eq!(scene.with_sensors(&["stale"; 4]), ["warn several sensors of gw-1 are offline"]);

    let first_returns = scene.with_sensors(&["", "stale", "stale", "stale"]);
    assert_eq!(first_returns[..2], ["info 3 sensors of gw-1 are still offline", "good lab: gw-1 s0 is back online"]);
    assert_eq!(first_returns[2..], ["warn lab: gw-1 s3 is offline"]);
}

#[tokio::test]
async fn silent_sensors_are_back_if_they_report_and_not_if_they_are_forgotten() {
    let mut scene = Scene::new().await;
    scene.with_sensors(&["stale"; 4]);
    assert_eq!(scene.with_sensors(&[""; 4]), ["good the sensors of gw-1 are back online"]);

    scene.with_sensors(&["stale"; 4]);
    assert_eq!(scene.with_sensors(&[]), ["info no sensor of gw-1 is listed as offline any more"]);

    assert_eq!(scene.with_sensors(&["stale", "outlier"]).len(), 2);
    let forgotten = scene.with_sensors(&[]);
    assert!(forgotten.len() == 2 && forgotten.iter().all(|text| text.ends_with("no longer listed")), "{forgotten:?}");
}

#[tokio::test]
async fn a_restart_repeats_no_event_about_a_sensor_or_a_room() {
    let mut scene = Scene::new().await;
    let mut kitchen = room(&["stale", "failed", "", ""], Status::Inconsistent);
    kitchen.estimate.subject.group = "Küche".into();
    kitchen.contributions[0].sensor.channel = "küche/tür".parse().unwrap();
    scene.rooms = vec![kitchen];

    let Scene { view, rules, rooms, detector, .. } = &mut scene;
    let mut at = |now| detector.update(now, view, rules, rooms, &Membership::default(), &[]);
    let events = [at(Mono::ZERO), at(Mono::ZERO + SUSPECT_AFTER)].concat();
    let texts: Vec<&str> = events.iter().map(|event| event.text.as_str()).collect();
    let expected = [
        "Küche: the sensors contradict each other",
        "Küche: gw-1 s1 is rejected, failed",
        "Küche: gw-1 küche/tür is offline",
    ];
    assert_eq!(texts, expected);

    scene.detector = Detector::after(events.iter());
    assert_eq!(scene.two_minutes(), [""; 0]);
}

#[tokio::test]
async fn sensors_do_not_agree_because_one_of_them_is_silent() {
    let mut scene = Scene::new().await;
    scene.rooms = vec![room(&["", ""], Status::Inconsistent)];
    assert_eq!(scene.two_minutes(), ["bad lab: the sensors contradict each other"]);
    assert_eq!(scene.with_sensors(&["", "stale"]), ["warn lab: gw-1 s1 is offline"]);
    assert!(scene.with_sensors(&["", ""]).contains(&"good lab: the sensors agree again".to_owned()));
}

#[tokio::test]
async fn the_placeholder_of_a_sensor_that_stays_in_another_region_is_no_failure() {
    let mut scene = Scene::new().await;
    let mut seen_from = |region: &str, is_regional| {
        scene.view.members[0].regional = is_regional;
        scene.rooms = vec![room(&["failed"], Status::Insufficient)];
        drop_foreign_sensors(&mut scene.rooms, &scene.view, &region.parse().unwrap());
        scene.two_minutes()
    };
    let failure = ["warn lab: gw-1 s0 is rejected, failed"];

    assert_eq!(seen_from("other", true), [""; 0]);
    assert_eq!(seen_from("other", false), failure);
    assert_eq!(seen_from("other", true), ["info lab: gw-1 s0 is no longer listed"]);
    assert_eq!(seen_from("main", true), failure);
}

/// What gw-1 sees, and what it remembers.
struct Scene {
    view: View,
    rules: Arc<Rules>,
    rooms: Vec<EstimateView>,
    detector: Detector,
    now: Mono,
}

impl Scene {
    async fn new() -> Self {
        let closed = crate::testing::closed("").await;
        Self {
            view: closed.view_as_member().await,
            rules: closed.gateway.node.rules().get(),
            rooms: Vec::new(),
            detector: Detector::default(),
            now: Mono::ZERO,
        }
    }

    fn with_peer(&mut self, liveness: Option<Liveness>) -> Vec<String> {
        self.view.members.truncate(1);
        if let Some(liveness) = liveness {
            let peer = MemberView { node: "gw-2".parse().unwrap(), liveness, ..self.view.members[0].clone() };
            self.view.members.push(peer);
        }
        self.two_minutes()
    }

    fn with_sensors(&mut self, reasons: &[&str]) -> Vec<String> {
        self.rooms = vec![room(reasons, Status::Ok)];
        self.two_minutes()
    }

    /// The level and text of each event.
    fn two_minutes(&mut self) -> Vec<String> {
        let mut events = Vec::new();
        for _ in 0..40 {
            self.now = self.now + INTERVAL;
            let Self { view, rules, rooms, detector, now } = self;
            events.extend(detector.update(*now, view, rules, rooms, &Membership::default(), &of_gateways(view)));
        }
        events.iter().map(|event| format!("{} {}", event.level, event.text)).collect()
    }
}

/// The room `lab`, with a sensor of gw-1 for each reason of rejection. An empty one stands for none.
fn room(reasons: &[&str], status: Status) -> EstimateView {
    let used = reasons.iter().filter(|reason| reason.is_empty()).count();
    let estimate = json!({
        "quantity": "temp", "group": "lab", "region": "main", "n": used, "used": used, "rejected": [], "stale": 0,
        "tolerates": 0, "status": status, "inflation": 1.0,
    });
    let contribution = |(number, reason): (usize, &&str)| {
        let reason = (!reason.is_empty()).then_some(reason);
        let part = json!({"node": "gw-1", "channel": format!("s{number}"), "time": 0, "weight": 0.0, "reason": reason});
        serde_json::from_value(part).unwrap()
    };

    EstimateView {
        contributions: reasons.iter().enumerate().map(contribution).collect(),
        ..EstimateView::plain(&serde_json::from_value(estimate).unwrap())
    }
}
