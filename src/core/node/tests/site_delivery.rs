//! A hub's output gets the readings of a site's only gateway from wherever they arrive, once (M6).

use super::closed::admit;
use super::metered::{filtered, first, put, uplinks};
use super::top::region;
use super::*;
use crate::data::roster::Setting;
use crate::data::system::{ChainProgress, OutputProgress, OutputSettings, SenderState};
use crate::history::REPLACED_AFTER;
use crate::services::delivery::{
    ChainQueue, ChainTask, Delivery, Lane, Selection, Table, channel, delayed_sites, idle_claims, missing_sites,
};
use sensorctl_series::{Dated, Series};
use sensorctl_values::pattern::Pattern;

#[test]
#[ignore = "long"]
fn readings_follow_the_uplink_to_each_gateway_of_the_hub_and_arrive_once() {
    let mut hub = Hub::with_outputs(&THREE);
    for host in ["gw-1", "gw-3", "gw-2"] {
        hub.move_uplink(host);
        hub.measure();
        assert_eq!(hub.received, hub.measured, "at {host}");
        assert_eq!(hub.delayed(), []);
    }
}

#[test]
#[ignore = "long"]
fn nothing_arrives_twice_when_a_tail_is_sealed_before_its_last_reading_is_sent() {
    let mut hub = Hub::with_outputs(&THREE);
    hub.measure();
    hub.measure();

    hub.measured.push(hub.world.now.wall);
    put(&mut hub.world, "a1", 1.0, Ack::Memory);
    hub.world.seal("a1");
    hub.world.pass(SECONDS(10));
    hub.run(SECONDS(12));

    assert_eq!(hub.received, hub.measured);
}

#[test]
#[ignore = "long"]
fn nothing_arrives_twice_when_the_host_restarts() {
    let mut hub = Hub::with_outputs(&THREE);
    hub.measure();
    hub.restart("gw-2", "gw-3");
    hub.measure();
    hub.world.seal("a1");
    hub.run(SECONDS(10));
    assert_eq!(hub.received, hub.measured);
}

#[test]
#[ignore = "long"]
fn nothing_arrives_twice_when_the_former_host_of_a_restarted_site_adopts_its_tail() {
    let mut hub = Hub::with_outputs(&THREE);
    hub.measure();
    hub.restart("a1", "gw-3");
    hub.measure();
    hub.run(REPLACED_AFTER + SECONDS(60));
    assert_eq!(hub.received, hub.measured);
}

#[test]
#[ignore = "long"]
fn a_site_is_reported_as_delayed_while_its_host_lacks_the_output() {
    let mut hub = Hub::with_outputs(&["gw-1", "gw-3"]);
    assert_eq!(hub.delayed(), [], "no reading waits");
    hub.measure();
    assert_eq!((hub.delayed(), hub.received.len()), (vec![name("a1")], 0));

    hub.move_uplink("gw-1");
    hub.run(SECONDS(10));
    assert_eq!(hub.delayed(), []);
    assert_eq!(hub.received, hub.measured);
}

#[test]
#[ignore = "long"]
fn a_site_that_gets_a_second_gateway_is_missing_for_as_long_as_it_has_no_output() {
    let mut hub = Hub::with_outputs(&["gw-2"]);
    hub.measure();
    assert_eq!((hub.missing(Some("**")), hub.idle_claims("**")), (vec![], vec![]));

    let (token, until) = (Hash::of(b"token"), hub.world.now.wall + SECONDS(60));
    let (node, home) = (Some(name("a2")), Some(region("a")));
    let grant = Grant::Newcomers { issuer: key_of("gw-1"), uses: 1, until, node, region: home, outpost: true };
    hub.world.insist("gw-1", &Command::Grant { token, grant });
    admit(&mut hub.world, token, key_of("a2")).unwrap();
    hub.run(SECONDS(3));
    assert_eq!((hub.missing(Some("**")), hub.idle_claims("**")), (vec![region("a")], vec![name("a1")]));
    assert_eq!(hub.missing(Some("**/humidity")), [], "it has no such sensor");

    for (state, expected) in [(SenderState::Running, vec![]), (SenderState::Stopped, vec![region("a")])] {
        hub.publish_output_at_site(state);
        assert_eq!(hub.missing(Some("**")), expected, "{state:?}");
    }
}

#[test]
fn a_site_of_one_gateway_is_missing_from_an_output_that_does_not_send_its_copy() {
    let mut hub = Hub::with_outputs(&["gw-2"]);
    hub.measure();

    for pattern in [None, Some("main/*:**")] {
        assert_eq!(hub.missing(pattern), [region("a")], "{pattern:?}");
    }
    assert_eq!(hub.idle_claims("main/*:**"), [name("a1")]);
    assert_eq!(hub.missing(Some("gw-*:**")), [], "the pattern is about other gateways");
    assert!(missing_sites(&hub.world.nodes["a1"], None).is_empty(), "a site is not meant to send the hub's readings");

    hub.publish_output_at_site(SenderState::Running);
    assert_eq!(hub.missing(Some("main/*:**")), []);
}

#[test]
#[ignore = "long"]
fn a_site_that_no_longer_shares_its_readings_is_not_missing() {
    let mut hub = Hub::with_outputs(&["gw-2"]);
    hub.measure();
    assert_eq!(hub.missing(None), [region("a")]);

    let configure = std::mem::replace(&mut hub.world.configure, Box::new(|_| {}));
    hub.world.configure = Box::new(move |params| {
        configure(params);
        params.scope = Scope::Region;
    });
    hub.restart("a1", "gw-2");
    hub.run(SECONDS(3));

    assert_eq!(hub.missing(None), []);
}

/// A hub of three with a database, and a filtered site whose uplink ends at `gw-2`.
struct Hub {
    world: World,
    outputs: BTreeMap<&'static str, Delivery>,
    /// The times of the site's readings, and of those that the database got.
    measured: Vec<Wall>,
    received: Vec<Wall>,
}

struct Row(Wall);

impl Dated for Row {
    fn time(&self) -> Wall {
        self.0
    }
}

impl Hub {
    fn with_outputs(senders: &[&'static str]) -> Self {
        let mut world = filtered(World::empty(), &[("a", 1)], |_| true);
        let (token, grant) = world.roster.setting_note(Setting::CopyAtHub(&region("a")), true);
        world.insist("gw-1", &Command::Grant { token, grant });
        let outputs = senders.iter().map(|node| (*node, output(&world))).collect();

        let mut hub = Self { world, outputs, measured: Vec::new(), received: Vec::new() };
        hub.move_uplink("gw-2");
        hub.run(SECONDS(15));
        hub
    }

    fn measure(&mut self) {
        self.measured.push(self.world.now.wall);
        put(&mut self.world, "a1", 1.0, Ack::Memory);
        self.run(SECONDS(12));
    }

    fn move_uplink(&mut self, host: &str) {
        self.allow_only(host);
        let links = self.world.links.iter().filter(|(_, (from, to, _))| from == "a1" && to != host);
        for link in links.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.world.cut(link);
        }
        self.await_uplink(host);
    }

    /// Restarts a gateway in order. The uplink then ends at `host`.
    fn restart(&mut self, node: &'static str, host: &str) {
        self.allow_only(host);
        if let Some(output) = self.outputs.get_mut(node) {
            output.stop();
        }
        self.run(SECONDS(1));
        self.world.queue.push_back((node.to_owned(), Event::Leave));
        self.world.run_until(SECONDS(30), |w| !w.nodes.contains_key(node));

        // A restarted node gets the store with the number of its position.
        let mut voters = first();
        voters.insert(region("others"), ["x"; 6].into_iter().chain(["a1"]).map(name).collect());
        let configure = std::mem::replace(&mut self.world.configure, Box::new(|_| {}));
        self.world.configure = Box::new(move |params| {
            configure(params);
            params.initial_voters = first();
            params.bootstrap = THREE.map(Into::into).to_vec();
        });
        self.world.restart_in(node, if node == "a1" { "a" } else { "main" }, &voters);
        if let Some(stopped) = self.outputs.get_mut(node) {
            *stopped = output(&self.world);
        }
        self.await_uplink(host);
    }

    fn allow_only(&mut self, host: &str) {
        let others = THREE.into_iter().filter(|other| *other != host);
        self.world.undialable = others.map(|other| ("a1".to_owned(), other.to_owned())).collect();
    }

    fn await_uplink(&mut self, host: &str) {
        let end = self.world.now.mono + SECONDS(180);
        while uplinks(&self.world, "a") != [("a1".to_owned(), host.to_owned())] {
            assert!(self.world.now.mono < end, "the uplink does not move to {host}");
            self.run(SECONDS(1));
        }
    }

    fn run(&mut self, time: Duration) {
        let end = self.world.now.mono + time;
        while self.world.now.mono < end {
            for (node, output) in &mut self.outputs {
                let plan = output.plan(&self.world.nodes[*node], self.world.now);
                for mut task in plan.chains {
                    self.received.extend(send(&mut task, &self.world.pasts[*node]));
                    output.on_progress(&task.progress);
                }
                for (channel, serving) in plan.publish {
                    self.world.queue.push_back(((*node).to_owned(), Event::Serving { channel, serving }));
                }
            }
            self.world.pass(SECONDS(1));
        }
    }

    /// The sites that the gateways with the output report.
    fn delayed(&self) -> Vec<NodeId> {
        let all = Pattern::parse("**").unwrap();
        let nodes = self.outputs.keys().map(|node| &self.world.nodes[*node]);
        let sites = nodes.flat_map(|node| delayed_sites(node, &Table::of(node, &database()), &all));
        sites.map(|site| site.gateway).collect()
    }

    /// The sites that an output of `gw-2` with this pattern leaves out.
    fn missing(&self, sensors: Option<&str>) -> Vec<RegionId> {
        let wanted = sensors.map(|sensors| Pattern::parse(sensors).unwrap());
        missing_sites(&self.world.nodes["gw-2"], wanted.as_ref()).into_iter().collect()
    }

    fn idle_claims(&self, sensors: &str) -> Vec<NodeId> {
        let node = &self.world.nodes["gw-2"];
        idle_claims(node, &Table::of(node, &database()), Some(&Pattern::parse(sensors).unwrap()))
    }

    fn publish_output_at_site(&mut self, state: SenderState) {
        let serving = OutputProgress { state, ..OutputProgress::default() };
        let channel = channel(&region("a"), "database");
        self.world.queue.push_back(("a1".to_owned(), Event::Serving { channel, serving }));
        self.run(SECONDS(3));
    }
}

fn database() -> Channel {
    channel(&region("main"), "database")
}

fn output(world: &World) -> Delivery {
    let settings = OutputSettings { name: "database".into(), sensors: "**".into(), address: None };
    Delivery::new(database(), settings, world.now.mono)
}

/// The times of the readings that a task sends.
fn send(task: &mut ChainTask, store: &MemoryHistory) -> Vec<Wall> {
    let selection = Selection { sensors: &|_, _| true, times: ChainProgress::ALL_TIMES };
    let rows = |series: Series| series.values().flatten().map(|sample| Row(sample.time)).collect();
    let mut queue = ChainQueue::default();
    queue.fill(task, store, &selection, (Wall::default(), usize::MAX), rows);

    let times: Vec<Wall> = queue.waiting(Lane::Live).iter().map(Dated::time).collect();
    queue.on_sent(Lane::Live, times.len(), &mut task.progress);
    task.progress.newest = task.progress.newest.max(times.last().copied());
    times
}
