//! One consensus step: a voter receives a message from its leader and responds.
//!
//! `cargo bench --bench consensus`. The step is that of the whole node, from message to effects.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::Duration;

use criterion::{Criterion, criterion_group, criterion_main};
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::ledger::document::{Document, PROTOCOL_VERSION};
use sensorctl_core::interface::effect::Effect;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::hard_state::{HardState, Recovered, StoreIdentity};
use sensorctl_core::interface::message::agreement::Heartbeat;
use sensorctl_core::interface::message::session::Hello;
use sensorctl_core::interface::message::{AgreementMessage, SessionMessage};
use sensorctl_core::interface::params::Params;
use sensorctl_core::node::Node;
use sensorctl_values::id::{GroupId, LinkId, NodeId, RegionId, Round, StoreId, Term, Voter};
use sensorctl_values::time::{Mono, Now, Wall};

fn name(n: u128) -> NodeId {
    NodeId::new(&format!("gw-{n}")).unwrap()
}

/// One of three voters, linked to another, with all of its pending effects completed.
fn voter(now: Now) -> Node {
    let region = RegionId::new("main").unwrap();
    let voters = (0..3).map(|n| Voter { node: name(n), store: StoreId(n) }).collect();
    let genesis = Document::genesis("bench", BTreeMap::from([(region.clone(), voters)])).unwrap();
    let cluster = genesis.hash();
    let recovered = Recovered {
        cluster: Some(cluster),
        hard: vec![(GroupId::Region(region.clone()), HardState::new(cluster))],
        documents: vec![genesis],
        ..Recovered::default()
    };
    let params = Params::new("bench", name(0), region.clone(), "gw-0:1".into());
    let identity = StoreIdentity { id: StoreId(0), fresh: false };
    let mut node = Node::recover(params, identity, recovered, 1, now);
    let hello = Hello {
        versions: (PROTOCOL_VERSION, PROTOCOL_VERSION),
        cluster: Some(cluster),
        committed: false,
        name: "bench".into(),
        node: name(1),
        store: StoreId(1),
        region,
        start: Hlc::new(now.wall, 0),
        incarnation: 1,
        addr: "gw-1:1".into(),
        software: String::new(),
        wall: now.wall,
    };
    let mut fx = Vec::new();
    handle(&mut node, Event::Wake, now, &mut fx);
    handle(&mut node, Event::LinkUp { link: LinkId(1), dialed: None, key: None }, now, &mut fx);
    let hello = Event::Received { link: LinkId(1), message: Box::new(SessionMessage::Hello(hello).into()) };
    handle(&mut node, hello, now, &mut fx);
    node
}

/// Handles an event and completes the resulting writes.
fn handle(node: &mut Node, event: Event, now: Now, fx: &mut Vec<Effect>) {
    node.handle(event, now, fx);
    while let Some(effect) = fx.pop() {
        if let Effect::Persist { seq, .. } = effect {
            node.handle(Event::Persisted { seq }, now, fx);
        }
    }
}

fn follower_step(c: &mut Criterion) {
    let mut now = Now { mono: Mono::from_micros(1_000_000), wall: Wall::from_millis(1_700_000_000_000) };
    let mut node = voter(now);
    let mut round = 0;
    let mut fx = Vec::new();
    c.bench_function("a voter hears a heartbeat and answers", |b| {
        b.iter(|| {
            round += 1;
            now.mono = now.mono + Duration::from_micros(1);
            let heartbeat = Heartbeat {
                group: GroupId::Region(node.params().region.clone()),
                term: Term(1),
                leader: name(1),
                round: Round(round),
                committed: None,
            };
            let message = Box::new(AgreementMessage::Heartbeat(heartbeat).into());
            let event = Event::Received { link: LinkId(1), message };
            handle(&mut node, event, now, &mut fx);
            black_box(&fx);
        });
    });
    assert_eq!(node.group().and_then(|group| group.leader().cloned()), Some(name(1)), "it follows whom it hears");
}

criterion_group!(benches, follower_step);
criterion_main!(benches);
