use rumqttc::mqttbytes::QoS;
use rumqttc::mqttbytes::v4::{Packet, PubAck, Publish};
use tempfile::tempdir;

use crate::connect::mqtt::Subscriber;
use crate::sensors::mocks::{MqttPeer, Running, port};
use sensorctl_config::mqtt::Broker;

fn settings(addr: &str, topics: &[&str]) -> String {
    format!("[[sources]]\nkind = 'mqtt'\nserver = '{addr}'\ntopics = {topics:?}\n")
}

#[tokio::test]
async fn a_refused_subscription_fails_the_source_while_other_topics_are_read() {
    let (dir, (listener, addr)) = (tempdir().unwrap(), port().await);
    let mut source = Running::start(&dir, &settings(&addr, &["plant/#", "$share/all/hall/#"]));
    let (mut broker, _) = MqttPeer::accept(&listener, false).await;
    broker.grant("$share/all/hall/#", "plant/#").await;
    broker.publish("hall/t", "4", QoS::AtMostOnce).await;
    source.expect(&["hall/t 4"]).await;
    let status = source.status(|_| true).await;
    assert!(!status.ok && status.error.unwrap().contains("refuses the subscription to plant/#"));
}

#[tokio::test]
async fn a_message_that_panics_is_acknowledged_and_fails_the_source_until_the_next_is_read() {
    let (dir, (listener, addr)) = (tempdir().unwrap(), port().await);
    let mut source = Running::start(&dir, &settings(&addr, &["hall/#"]));
    let (mut broker, _) = MqttPeer::accept(&listener, false).await;
    broker.grant("hall/#", "").await;

    broker.publish("hall/panic", "4", QoS::AtLeastOnce).await;
    assert_eq!(broker.next().await, Some(Packet::PubAck(PubAck::new(1))));
    let status = source.status(|status| !status.ok).await;
    assert!(status.error.unwrap().starts_with("hall/panic: an internal error has dropped a message"));

    broker.publish("hall/t", "5", QoS::AtMostOnce).await;
    source.expect(&["hall/t 5"]).await;
    assert!(source.status(|_| true).await.ok);
}

#[tokio::test]
async fn after_a_restart_the_session_goes_on_and_known_devices_can_go_offline() {
    let (dir, (listener, addr)) = (tempdir().unwrap(), port().await);
    let source = Running::start(&dir, &settings(&addr, &["old/#", "zigbee2mqtt/#"]));
    let (mut broker, first) = MqttPeer::accept(&listener, false).await;
    broker.grant("zigbee2mqtt/#", "").await;
    broker.publish("zigbee2mqtt/fridge", r#"{"temperature":3.9}"#, QoS::AtLeastOnce).await;
    assert_eq!(broker.next().await, Some(Packet::PubAck(PubAck::new(1))));
    drop(source);

    let mut source = Running::start(&dir, &settings(&addr, &["zigbee2mqtt/#"]));
    let (mut broker, second) = MqttPeer::accept(&listener, true).await;
    assert_eq!((second.clean_session, second.client_id), (false, first.client_id));
    assert!(matches!(broker.next().await, Some(Packet::Unsubscribe(old)) if old.topics == ["old/#"]));
    broker.publish("zigbee2mqtt/fridge/availability", "offline", QoS::AtMostOnce).await;
    source.expect(&["fridge/temperature bad"]).await;
}

#[tokio::test]
async fn a_source_of_one_zigbee_device_hears_that_its_bridge_has_started() {
    let (dir, (listener, addr)) = (tempdir().unwrap(), port().await);
    let pick = "pick = [{ path = 't', channel = 't' }]";
    let mut source = Running::start(&dir, &(settings(&addr, &["zigbee2mqtt/freezer"]) + pick));
    let (mut broker, _) = MqttPeer::accept(&listener, false).await;
    broker.grant("zigbee2mqtt/bridge/state", "").await;
    broker.grant("zigbee2mqtt/freezer", "").await;

    broker.publish("zigbee2mqtt/bridge/state", "online", QoS::AtMostOnce).await;
    broker.publish("zigbee2mqtt/freezer", r#"{"t":-19}"#, QoS::AtMostOnce).await;
    source.expect(&["t uncertain"]).await;
}

#[tokio::test]
async fn a_source_that_has_missed_a_start_of_the_bridge_doubts_a_report_from_after_that_start() {
    const STATE: &str = "zigbee2mqtt/bridge/state";
    let online =
        |pkid, retain| Packet::Publish(Publish { pkid, retain, ..Publish::new(STATE, QoS::AtLeastOnce, "online") });
    // Whether the session goes on, whether each `online` is retained, and what the next report gives.
    for (has_session, states, expected) in [
        (true, &[true][..], "t -19"),
        (true, &[true, false], "t -19"),
        (true, &[false, true], "t -19 cached"),
        (false, &[true], "t -19 cached"),
    ] {
        let (dir, (listener, addr)) = (tempdir().unwrap(), port().await);
        let pick = "pick = [{ path = 't', channel = 't' }]";
        let mut source = Running::start(&dir, &(settings(&addr, &["zigbee2mqtt/freezer"]) + pick));
        let (mut broker, _) = MqttPeer::accept(&listener, false).await;
        for (filter, qos) in [("homeassistant/status", QoS::AtMostOnce), (STATE, QoS::AtLeastOnce)] {
            let Some(Packet::Subscribe(asked)) = broker.next().await else { panic!("it subscribes first") };
            assert_eq!((&*asked.filters[0].path, asked.filters[0].qos), (filter, qos));
        }
        broker.publish("zigbee2mqtt/freezer", r#"{"linkquality":9,"t":-9}"#, QoS::AtMostOnce).await;
        source.expect(&["t -9"]).await;
        drop(broker);

        let (mut broker, _) = MqttPeer::accept(&listener, has_session).await;
        for (id, is_retained) in (1..).zip(states) {
            broker.send(online(id, *is_retained)).await;
        }
        // A message behind the states shows that the source has read them.
        broker.publish("other", "1", QoS::AtMostOnce).await;
        source.status(|status| status.skipped.iter().any(|input| input.what == "other")).await;

        let seen = jiff::Timestamp::now().as_millisecond();
        let report = format!(r#"{{"linkquality":9,"t":-19,"last_seen":{seen}}}"#);
        broker.publish("zigbee2mqtt/freezer", &report, QoS::AtMostOnce).await;
        source.expect(&[expected]).await;
    }
}

#[tokio::test]
async fn discovery_topics_are_omitted_if_the_broker_disconnects_on_them() {
    let (dir, (listener, addr)) = (tempdir().unwrap(), port().await);
    let _source = Running::start(&dir, &settings(&addr, &["hall/#"]));
    for expected in ["homeassistant/binary_sensor/+/+/config", "hall/#"] {
        let (mut broker, _) = MqttPeer::accept(&listener, false).await;
        assert!(matches!(broker.next().await, Some(Packet::Subscribe(asked)) if asked.filters[0].path == expected));
    }
}

#[tokio::test]
async fn only_a_broker_that_does_not_listen_is_retried_without_growing_pauses() {
    let (listener, _) = port().await;
    let port = listener.local_addr().unwrap().port();
    let broker = Broker { host: "127.0.0.1".into(), port, tls: false, user: None, password_file: None, ca_file: None };

    let hang_up = async { drop(listener.accept().await) };
    let (closed, ()) = tokio::join!(Subscriber::open(&broker, "a", false), hang_up);
    assert!(!closed.err().unwrap().is_broker_down());

    drop(listener);
    assert!(Subscriber::open(&broker, "a", false).await.err().unwrap().is_broker_down());
}
