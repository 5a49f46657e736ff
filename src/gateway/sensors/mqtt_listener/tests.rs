use std::io;
use std::sync::atomic::AtomicBool;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rumqttc::mqttbytes::v4::{LastWill, PubRel, Subscribe};
use tempfile::tempdir;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::*;
use crate::sensors::mocks::{MqttPeer, Running, free_address};

fn settings(addr: &str) -> String {
    format!("[[sources]]\nkind = 'mqtt-listener'\nlisten = '{addr}'\n")
}

fn tasmota() -> Connect {
    let last_will = Some(LastWill::new("tele/attic/LWT", "Offline", QoS::AtLeastOnce, true));
    Connect { last_will, keep_alive: 600, ..Connect::new("attic") }
}

#[tokio::test]
async fn a_device_is_answered_as_by_a_broker_and_its_will_marks_it_bad() {
    let (dir, (_port, addr)) = (tempdir().unwrap(), free_address());
    let mut source = Running::start(&dir, &settings(&addr));
    let (mut device, code) = MqttPeer::connect(&addr, tasmota()).await;
    assert_eq!(code, ConnectReturnCode::Success);
    device.send(Packet::Subscribe(Subscribe { pkid: 7, ..Subscribe::new("cmnd/attic/#", QoS::AtMostOnce) })).await;
    assert!(matches!(device.next().await, Some(Packet::SubAck(answer)) if answer.pkid == 7));
    for _ in 0..2 {
        device.publish("tele/attic/SENSOR", r#"{"A":{"Temperature":5}}"#, QoS::ExactlyOnce).await;
        assert_eq!(device.next().await, Some(Packet::PubRec(PubRec::new(1))));
    }
    device.send(Packet::PubRel(PubRel::new(1))).await;
    assert_eq!(device.next().await, Some(Packet::PubComp(PubComp::new(1))));
    source.expect(&["attic/a/temperature 5°C"]).await;
    assert_eq!(source.status(|_| true).await.readings, 1, "a message of QoS 2 that is sent twice counts once");
    drop(device);
    source.expect(&["attic/a/temperature bad"]).await;
}

#[tokio::test]
async fn the_will_of_a_device_that_is_back_already_is_dropped() {
    let (dir, (_port, addr)) = (tempdir().unwrap(), free_address());
    let source = Running::start(&dir, &settings(&addr));
    let (mut old, _) = MqttPeer::connect(&addr, tasmota()).await;
    let (mut new, _) = MqttPeer::connect(&addr, tasmota()).await;
    new.publish("tele/attic/SENSOR", r#"{"A":{"Temperature":5}}"#, QoS::AtLeastOnce).await;
    new.next().await.unwrap();
    assert_eq!(old.next().await, None);
    assert_eq!(source.status(|_| true).await.readings, 1);
}

/// Admits clients with the password `right`, while it is valid.
struct Password(AtomicBool);

impl Admission for Password {
    fn open(&self, stream: TcpStream) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, bool)>> {
        async { Ok((Box::new(stream) as _, false)) }.boxed()
    }

    fn check<'a>(&'a self, peer: Peer, headers: &'a HeaderMap) -> BoxFuture<'a, Result<(), String>> {
        async move { self.is_still_allowed(peer, headers).then_some(()).ok_or_else(|| "wrong".to_owned()) }.boxed()
    }

    fn is_still_allowed(&self, _: Peer, headers: &HeaderMap) -> bool {
        self.0.load(Ordering::Relaxed) && headers.values().any(|value| value == "Bearer right")
    }
}

#[tokio::test]
async fn a_device_writes_only_while_its_password_is_accepted() {
    let (dir, (_port, addr)) = (tempdir().unwrap(), free_address());
    let password = Arc::new(Password(AtomicBool::new(true)));
    let source = Running::guarded(&dir, &settings(&addr), &watch::channel(Some(password.clone() as _)).1);
    assert_eq!(MqttPeer::connect(&addr, tasmota()).await.1, ConnectReturnCode::NotAuthorized);
    source.status(|status| status.skipped.iter().any(|input| input.why == "wrong")).await;
    let auth = ConnectAuth::UsernamePassword { username: "any".into(), password: "right".into() };
    let (mut device, code) = MqttPeer::connect(&addr, Connect { auth, ..tasmota() }).await;
    assert_eq!(code, ConnectReturnCode::Success);
    password.0.store(false, Ordering::Relaxed);
    device.publish("hall/t", "1", QoS::AtLeastOnce).await;
    assert_eq!(device.next().await, None);
    assert_eq!(source.status(|status| !status.ok).await.readings, 0);
}

#[test]
fn retained_messages_of_a_bridge_are_old_only_right_after_it_connects() {
    let start = Instant::now();
    let mut replay = Replay { last: start, topics: BTreeMap::new() };
    for (payload, second, age) in
        [("1", 0, Age::Retained), ("1", 0, Age::Retained), ("2", 1, Age::Queued), ("2", 3, Age::New)]
    {
        let message = Publish { retain: true, ..Publish::new("t", QoS::AtMostOnce, payload) };
        assert_eq!(replay.age(&message, start + Duration::from_secs(second)), age);
    }
}
