//! One node's push with its links, for the tests in the modules below.

mod trees;
mod search;
mod new_links;
mod sending;
mod retests;

use super::*;
use crate::data::state::entry::{Entry, Value};
use crate::interface::cx::with_test_cx;
use crate::interface::effect::Effect;
use crate::interface::message::Message;
use sensorctl_values::id::{Channel, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Now, Wall};

struct World {
    push: Push,
    replica: Replica,
    now: Mono,
    stamp: u64,
}

fn name(text: &str) -> NodeId {
    NodeId::new(text).unwrap()
}

impl World {
    /// Links 1, 2, … to the named nodes.
    fn new(neighbours: &[&str]) -> Self {
        let params = Params::new("lab", name("me"), RegionId::new("main").unwrap(), "me".into());
        let replica = Replica::new(params.clock_skew_max, params.retain, 64);
        let mut world = Self { push: Push::new(&params), replica, now: Mono::from_micros(1), stamp: 0 };
        for (link, node) in (1..).zip(neighbours) {
            world.push.on_link_up(world.now, LinkId(link), &name(node), false);
        }
        world
    }

    fn flush(&mut self) -> Vec<(u64, Message)> {
        let mut fx = Vec::new();
        let now = Now { mono: self.now, wall: Wall::from_millis(1) };
        with_test_cx(now, &mut fx, |cx| self.push.flush(cx, &self.replica));
        let sent = |effect| match effect {
            Effect::Send { link, message, .. } => Some((link.get(), message)),
            _ => None,
        };
        fx.into_iter().filter_map(sent).collect()
    }

    /// Flushes, and returns the link and type of each message sent.
    fn sent_kinds(&mut self) -> Vec<(u64, &'static str)> {
        let sent = self.flush();
        sent.into_iter().map(|(link, message)| (link, message.type_name())).collect()
    }

    fn put(&mut self, origin: &str, channel: &str) -> (Key, Entry) {
        self.stamp += 1;
        let key = Key::new(name(origin), Channel::new(channel).unwrap());
        let value = Value::of(&Reading::new(self.stamp as f64, Wall::from_millis(1)));
        let entry = Entry { value, stamp: Hlc::from_bits(self.stamp), scope: Scope::Global };
        self.replica.insert_own(key.clone(), entry.clone());
        (key, entry)
    }

    fn own(&mut self, channel: &str, confirm: bool) {
        let (key, entry) = self.put("me", channel);
        self.push.offer(&key, entry.scope, Offer::Own { confirm }, |_| false);
    }

    fn news(&mut self, link: u64, origin: &str) {
        let (key, entry) = self.put(origin, "t");
        self.push.on_new_entry(self.now, LinkId(link), &name(origin), Duration::from_millis(1));
        self.push.offer(&key, entry.scope, Offer::From { link: LinkId(link), repaired: false }, |_| false);
    }

    fn duplicate(&mut self, link: u64, origin: &str) {
        self.push.on_duplicate(self.now, LinkId(link), &name(origin), false);
    }

    fn missed(&mut self, link: u64, origin: &str) {
        self.push.on_missed(self.now, LinkId(link), &name(origin), Duration::from_secs(1));
    }

    /// A repair brings something of z, so long after it was written.
    fn repaired(&mut self, lag: Duration) {
        self.now = self.now + Duration::from_millis(1);
        self.push.on_repaired(self.now, &name("z"), lag);
    }

    fn ready(&mut self) {
        (1..9).for_each(|link| self.push.on_ready(LinkId(link)));
        self.now = self.now + Duration::from_millis(20);
    }
}

fn keys(sent: &[(u64, Message)], to: u64) -> Vec<String> {
    let updates = sent.iter().filter(|(link, _)| *link == to);
    let entries = updates.filter_map(|(_, m)| {
        if let Message::Gossip(GossipMessage::SensorUpdate(u)) = m { Some(&u.entries) } else { None }
    });
    entries.flatten().map(|entry| format!("{}:{}", entry.origin, entry.channel)).collect()
}

/// A node with links to `a`, its parent for origin `z`; to `others`, which get `z` independently; and to one child,
/// which gets `z` from this node.
fn searching(others: &[&str]) -> (World, u64) {
    let mut world = World::new(&["a"]);
    world.news(1, "z");
    for (link, node) in (2..).zip(others) {
        world.push.on_link_up(world.now, LinkId(link), &name(node), node.starts_with("far"));
        if node.starts_with("passing") {
            world.push.on_temporary(LinkId(link), true);
        }
    }
    let below = others.len() as u64 + 2;
    world.push.on_link_up(world.now, LinkId(below), &name("below"), false);
    world.push.on_graft(world.now, LinkId(below), &Graft { origins: vec![name("z")] });
    let prune = Prune { origins: vec![name("z")], all_but: None };
    (2..below).for_each(|link| world.push.on_prune(LinkId(link), &prune));
    world.flush();
    (world, below)
}

fn grafted(world: &mut World) -> Vec<u64> {
    let sent = world.sent_kinds();
    sent.iter().filter(|(_, kind)| *kind == "GRAFT").map(|(link, _)| *link).collect()
}
