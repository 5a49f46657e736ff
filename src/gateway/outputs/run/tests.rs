use tokio::task::JoinHandle;

use super::*;
use crate::gateway::Gateway;
use crate::outputs::deliver::tests::Database;
use crate::outputs::resend;
use crate::status::problems::Problems;
use sensorctl_api::outputs::{OutputState, OutputStatus, ResendRequest};
use sensorctl_config::{NodeConfig, Overrides};
use sensorctl_core::interface::event::{Ack, Command, Reply};
use sensorctl_core::services::delivery::channel;
use sensorctl_runtime::task;
use sensorctl_values::id::GroupId;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// A running output with the name `db`.
struct Running {
    sender: Sender,
    problems: Problems,
    task: JoinHandle<()>,
}

impl Running {
    fn start(node: &NodeHandle, database: &Arc<Database>, address: &str) -> Self {
        let problems = Problems::default();
        let status = OutputStatus { name: "db".into(), address: address.into(), ..OutputStatus::default() };
        let monitor = Monitor::new(status, problems.clone(), node.clock());
        let settings = OutputSettings { name: "db".into(), sensors: "gw-1:shelf/*".into(), address: None };
        let channel = channel(&node.params().region, address);
        let target = Target::Points(database.clone());
        let sender = Sender::new(node.clone(), target, channel.clone(), settings, monitor, CancellationToken::new());
        Self { task: task::spawn(sender.clone().run([channel].into())), sender, problems }
    }

    async fn stop(self) {
        self.sender.stop.cancel();
        self.task.await.unwrap();
        self.sender.finish().await;
    }
}

/// Takes a reading at each of these times.
async fn measure(node: &NodeHandle, times: std::ops::Range<u64>) {
    let reading = |time| (Channel::new("shelf/2").unwrap(), Reading::new(1.0, Wall::from_millis(time)));
    node.sense(times.map(reading).collect()).await.unwrap();
}

/// Waits until the condition holds.
async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A gateway that has the history, and takes readings.
async fn gateway() -> Gateway {
    let text = "[node]\nlisten = \"127.0.0.1:0\"\napi = \"\"\ndata_dir = \":memory:\"\n[cluster.voters]\nmain = [\"gw-1\"]\n\
                [consensus]\ncheckpoint_interval = \"100ms\"\n[[fusion.group]]\nname = \"all\"\nchannels = [\"temp\"]\n";
    let config = NodeConfig::parse(text, "node.toml", &Overrides::default()).unwrap();
    let gateway = Gateway::start(config, None).await.unwrap();
    let node = &gateway.node;
    let reading = Reading { sigma: Some(0.1), ..Reading::new(21.5, node.clock().now().wall) };
    let readings = vec![(Channel::new("temp").unwrap(), reading)];
    let put = || Command::Put { readings: readings.clone(), ack: Ack::Checkpoint };
    // A gateway that has just started takes none yet.
    while !matches!(node.ask(put(), Duration::from_secs(60)).await.unwrap(), Reply::Put { .. }) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    gateway
}

#[tokio::test]
#[ignore = "long"]
async fn an_outage_loses_nothing_and_repeats_nothing() {
    let gateway = gateway().await;
    let node = gateway.node.clone();
    let database = Arc::<Database>::default();
    let running = Running::start(&node, &database, "here");
    let problems = running.problems.clone();
    let has = || database.0.lock().estimates.len();
    until(|| has() > 0).await;
    database.0.lock().is_down = true;
    let (before, group) = (has(), GroupId::Region(node.params().region.clone()));
    let newest = || node.storage().newest(&group).unwrap().unwrap().index.get();
    let away = newest();
    until(|| newest() > away + 20).await;
    let later = node.clock().now().mono + Duration::from_secs(3600);
    until(|| !problems.reasons(later).is_empty()).await;
    assert!(
        problems.reasons(later)[0].starts_with("output db (here) cannot be reached: it is down; values are queued")
    );
    database.0.lock().is_down = false;
    until(|| has() > before + 20).await;
    running.stop().await;

    let has = database.0.lock().estimates.clone();
    let documents = node.storage().positions(&group, Index(1), Index(u64::MAX)).unwrap();
    let times = documents.iter().map(|position| node.storage().document(&position.hash).unwrap().unwrap());
    let times: Vec<u64> = times.map(|document| document.header().taken_at.time.wall().as_millis()).collect();
    let first = times.iter().position(|time| *time == has[0]).unwrap();
    assert_eq!(has, times[first..first + has.len()]);
}

#[tokio::test]
#[ignore = "long"]
async fn readings_arrive_once_across_a_restart_an_outage_and_a_corrected_address() {
    let gateway = gateway().await;
    let node = &gateway.node;
    let database = Arc::<Database>::default();
    let received = || database.0.lock().readings.clone();
    let at = node.clock().now().wall.as_millis();
    measure(node, at..at + 5).await;
    let running = Running::start(node, &database, "old");
    until(|| received().len() == 5).await;
    running.stop().await;

    database.0.lock().is_down = true;
    measure(node, at + 5..at + 20).await;
    let running = Running::start(node, &database, "old");
    until(|| running.sender.monitor.status().state == OutputState::Failing).await;
    running.stop().await;

    database.0.lock().is_down = false;
    let running = Running::start(node, &database, "new");
    until(|| received().contains(&(at + 19))).await;
    assert_eq!(received(), (at..at + 20).collect::<Vec<_>>());

    let span = ResendRequest { from_ms: at + 3, to_ms: at + 7, estimates: false, after: None, skip_until: None };
    until(|| resend::start(running.sender.clone(), &span).is_ok()).await;
    until(|| running.sender.monitor.status().resend.is_some_and(|resend| resend.done)).await;
    assert_eq!(received()[20..], [at + 3, at + 4, at + 5, at + 6]);
}
