//! `bench reconcile`: two gateways in memory differ in some entries, and repair that. Measures the messages that they
//! exchange.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::bench::driver::{Driver, Outcome};
use crate::verdict::Verdict;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, number};
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::document::{Document, PROTOCOL_VERSION};
use sensorctl_core::data::replica::{Replica, Share};
use sensorctl_core::data::state::entry::{Entry, Key, KeyedEntry, Scope, Value};
use sensorctl_core::interface::effect::Effect;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::hard_state::{HardState, Recovered, StoreIdentity};
use sensorctl_core::interface::message::gossip::SensorUpdate;
use sensorctl_core::interface::message::session::Hello;
use sensorctl_core::interface::message::{GossipMessage, Message, SessionMessage};
use sensorctl_core::interface::params::Params;
use sensorctl_core::node::Node;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_values::id::{Channel, GroupId, LinkId, NodeId, RegionId, StoreId, Voter};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Now, Wall};

#[derive(Args)]
pub(super) struct ReconcileArgs {
    /// Number of entries that both gateways hold
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    entries: u32,
    /// Number of keys for which one gateway holds an older value; several values are measured one after another
    #[arg(long, value_delimiter = ',', default_value = "0,10,100,1000,10000")]
    differ: Vec<u32>,
    /// Gateway that starts the exchange: the one with the older values, as after a restart, or the one with the newer
    /// values
    #[arg(long, value_enum, default_value_t = Opener::Older)]
    opener: Opener,
    /// Do not measure a new gateway, which holds no entries
    #[arg(long)]
    no_newcomer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Opener {
    Older,
    Newer,
}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    entries: u32,
    runs: Vec<Run>,
}

/// One exchange, from the first digest to the last entry.
#[derive(Clone, Debug, Default, Serialize)]
struct Run {
    /// Number of keys that differed; `null` for a new gateway.
    differ: Option<u32>,
    /// Number of one-way trips. Two of them are a round trip.
    crossings: u32,
    /// Bytes of frames without entries, in both directions.
    digest_bytes: u64,
    /// Bytes of frames with entries.
    entry_bytes: u64,
    entries_sent: u64,
    /// Number of redundant entries sent: the receiver already had the same or a newer one.
    in_vain: u64,
    /// Processor time of both gateways together, with encoding and decoding.
    cpu_us: u64,
}

const COLUMNS: &[Column<Run>] = &[
    number("differ", |run| run.differ.map_or("newcomer".to_owned(), |differ| differ.to_string())),
    number("round trips", |run| format!("{:.1}", f64::from(run.crossings) / 2.0)),
    number("digest bytes", |run| run.digest_bytes.to_string()),
    number("entries", |run| run.entries_sent.to_string()),
    number("in vain", |run| run.in_vain.to_string()),
    number("entry bytes", |run| run.entry_bytes.to_string()),
    number("cpu", |run| format!("{:.1} ms", run.cpu_us as f64 / 1000.0)),
];

pub(super) fn run(driver: &Driver<'_>, args: &ReconcileArgs) -> Result<(), CliError> {
    if let Some(differ) = args.differ.iter().find(|differ| **differ > args.entries) {
        return Err(CliError::usage(format!("there are only {} entries, so {differ} cannot differ", args.entries)));
    }

    let mut differ: Vec<Option<u32>> = args.differ.iter().copied().map(Some).collect();
    differ.extend((!args.no_newcomer).then_some(None));
    let progress = driver.progress(differ.len() as u64, "reconciling");
    let mut runs = Vec::new();
    for differ in differ {
        runs.push(measure(args.entries, differ, args.opener)?);
        progress.inc(1);
    }

    let report = Report { schema: "sensorctl/bench-reconcile/v1", entries: args.entries, runs };
    driver.finish(Outcome {
        document: &report,
        rows: &report.runs,
        table: &|wide| output::table(COLUMNS, &report.runs, wide),
        notes: &[],
        page: None,
        verdict: Verdict::default(),
    })
}

fn measure(entries: u32, differ: Option<u32>, opener: Opener) -> Result<Run, CliError> {
    let mut pair = Pair::new(entries, differ.is_none());
    if let Some(differ) = differ {
        // Exchange the two gateways' own metadata before measuring.
        pair.connect(0);
        pair.settle(&mut Run::default());
        pair.disconnect();
        pair.write(differ);
    }

    let mut run = Run { differ, ..Run::default() };
    pair.connect(usize::from(differ.is_none() || opener == Opener::Older));
    pair.settle(&mut run);

    let [new, old] = [0, 1].map(|n| pair.nodes[n].replica().summary_of(Share::All));
    // The filter has false positives: the next exchange delivers those entries.
    if new != old && differ.is_some_and(|differ| differ < 1000) {
        return Err(CliError::failed(format!("the nodes still differ: {new:?} and {old:?}")));
    }
    Ok(run)
}

/// Two gateways of one cluster. The second one holds older values, or none.
struct Pair {
    nodes: [Node; 2],
    fx: [Vec<Effect>; 2],
    now: Now,
    link: u64,
}

/// The entries belong to this many origins. One of them is the first gateway.
const ORIGINS: u32 = 100;
const START: Wall = Wall::from_millis(1_700_000_000_000);

impl Pair {
    fn new(entries: u32, newcomer: bool) -> Self {
        let region = RegionId::new("main").expect("a good name");
        let voters = (0..3).map(|n| Voter { node: name(n), store: StoreId(n.into()) }).collect::<Vec<_>>();
        let genesis = Document::genesis("bench", BTreeMap::from([(region.clone(), voters)]))
            .expect("three voters are a valid configuration");

        let mut all: Vec<(Key, Entry)> = (0..entries).map(entry).collect();
        all.sort_by(|a, b| a.0.cmp(&b.0));
        let (body, _) = Body::of(all.iter().map(|(key, entry)| (key.borrowed(), entry)));

        let now = Now { mono: Mono::from_micros(1_000_000), wall: START + Duration::from_secs(60) };
        let nodes = [0, 1].map(|n| {
            let addr = format!("{}:1", name(n)).into();
            let params = Params::new("bench", name(n), region.clone(), addr);
            let own = all.iter().filter(|(key, _)| key.origin == name(n));
            let holds = n == 0 || !newcomer;
            let recovered = Recovered {
                cluster: Some(genesis.hash()),
                hard: vec![(GroupId::Region(region.clone()), HardState::new(genesis.hash()))],
                documents: vec![genesis.clone()],
                bodies: if holds { vec![body.clone()] } else { Vec::new() },
                own: if holds { own.map(|(key, entry)| KeyedEntry::new(key, entry)).collect() } else { Vec::new() },
                ..Recovered::default()
            };
            let identity = StoreIdentity { id: StoreId(u128::from(n)), fresh: false };
            Node::recover(params, identity, recovered, u64::from(n) + 1, now)
        });

        let mut pair = Self { nodes, fx: [Vec::new(), Vec::new()], now, link: 0 };
        for n in 0..2 {
            pair.nodes[n].handle(Event::Wake, pair.now, &mut pair.fx[n]);
        }
        pair
    }

    /// Connects the two gateways.
    fn connect(&mut self, dialer: usize) {
        self.link += 1;
        for n in 0..2 {
            let dialed = (n == dialer).then(|| format!("{}:1", name(1 - n as u32)).into());
            let up = Event::LinkUp { link: LinkId(self.link), dialed, key: None };
            self.nodes[n].handle(up, self.now, &mut self.fx[n]);
        }
    }

    fn disconnect(&mut self) {
        for n in 0..2 {
            self.nodes[n].handle(Event::LinkDown { link: LinkId(self.link) }, self.now, &mut self.fx[n]);
        }
        self.settle(&mut Run::default());
    }

    /// Gives the first gateway newer values for `n` keys that both hold. Some are its own, the others come from a third
    /// gateway.
    fn write(&mut self, n: u32) {
        let wall = self.now.wall;
        let value = Value::of(&Reading::new(1.0, wall));
        let stamp = Hlc::new(wall, 1);
        let newer = Entry { value, stamp, scope: Scope::Global };

        let keys = (0..n).map(|i| entry(i).0).filter(|key| key.origin != name(0));
        let update = SensorUpdate { entries: keys.map(|key| KeyedEntry::new(&key, &newer)).collect() };
        let own = (0..n).map(|i| entry(i).0).filter(|key| key.origin == name(0));
        let readings = own.map(|key| (key.channel, Reading::new(1.0, wall))).collect();

        self.link += 1;
        let link = LinkId(self.link);
        let hello = Hello {
            versions: (PROTOCOL_VERSION, PROTOCOL_VERSION),
            cluster: self.nodes[0].view(self.now).cluster,
            committed: false,
            name: "bench".into(),
            node: name(2),
            store: StoreId(2),
            region: self.nodes[0].params().region.clone(),
            start: Hlc::new(wall, 0),
            incarnation: 1,
            addr: "gw-2:1".into(),
            software: String::new(),
            wall,
        };

        let received = |message| Event::Received { link, message: Box::new(message) };
        for event in [
            Event::Sensed { readings },
            Event::LinkUp { link, dialed: None, key: None },
            received(SessionMessage::Hello(hello).into()),
            received(GossipMessage::SensorUpdate(update).into()),
            Event::LinkDown { link },
        ] {
            self.nodes[0].handle(event, self.now, &mut self.fx[0]);
        }
        self.fx[0].clear();
    }

    /// Delivers all messages until neither gateway sends any more.
    fn settle(&mut self, run: &mut Run) {
        loop {
            let outgoing = [std::mem::take(&mut self.fx[0]), std::mem::take(&mut self.fx[1])];
            let mut crossed = false;
            let mut had_effects = false;

            for (n, effects) in outgoing.into_iter().enumerate() {
                for effect in effects {
                    match effect {
                        Effect::Send { link, message, notify } => {
                            had_effects = true;
                            crossed |= self.deliver(n, link, &message, run);
                            if notify {
                                self.nodes[n].handle(Event::LinkReady { link }, self.now, &mut self.fx[n]);
                            }
                        }
                        Effect::Persist { seq, .. } => {
                            had_effects = true;
                            self.nodes[n].handle(Event::Persisted { seq }, self.now, &mut self.fx[n]);
                        }
                        _ => {}
                    }
                }
            }

            run.crossings += u32::from(crossed);
            if !had_effects {
                return;
            }
        }
    }

    /// Delivers a message. If it belongs to a repair, counts it and returns true.
    fn deliver(&mut self, from: usize, link: LinkId, message: &Message, run: &mut Run) -> bool {
        if link != LinkId(self.link) {
            return false;
        }

        let begun = machine_micros();
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        let message = Box::new(Message::decode(&bytes).expect("an encoded frame decodes"));
        let (entries, is_repair) = match &*message {
            Message::Gossip(GossipMessage::StateUpdate(update)) => (Some(update.entries.clone()), true),
            Message::Gossip(GossipMessage::StateDigest(_) | GossipMessage::StateRequest(_)) => (None, true),
            _ => (None, false),
        };

        let frame = bytes.len() as u64 + 4;
        match &entries {
            Some(entries) if !entries.is_empty() => {
                run.entry_bytes += frame;
                run.entries_sent += entries.len() as u64;
                run.in_vain +=
                    entries.iter().filter(|keyed| is_stored(self.nodes[1 - from].replica(), keyed)).count() as u64;
            }
            _ if is_repair => run.digest_bytes += frame,
            _ => {}
        }
        let spent = machine_micros() - begun;

        let begun = machine_micros();
        self.nodes[1 - from].handle(Event::Received { link, message }, self.now, &mut self.fx[1 - from]);
        if is_repair {
            run.cpu_us += spent + machine_micros() - begun;
        }
        is_repair
    }
}

fn is_stored(replica: &Replica, keyed: &KeyedEntry) -> bool {
    let (key, entry) = keyed.clone().into_parts();
    replica.get(&key).is_some_and(|stored| !entry.supersedes(stored))
}

fn name(n: u32) -> NodeId {
    NodeId::new(&format!("gw-{n}")).expect("a good name")
}

fn entry(n: u32) -> (Key, Entry) {
    let channel = Channel::new(&format!("lobby/sensor-{}", n / ORIGINS)).expect("a good name");
    let value = Value::of(&Reading::new(f64::from(n) / 8.0, START));
    (
        Key::new(name(n % ORIGINS), channel),
        Entry { value, stamp: Hlc::new(START, (n % 1000) as u16), scope: Scope::Global },
    )
}
