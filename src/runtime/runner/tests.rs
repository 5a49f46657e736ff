use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::access::{Identity, Kind, Token};
use crate::storage::Storage;
use crate::task;
use sensorctl_core::data::roster::{Assignment, Grant, Line, Roster};
use sensorctl_core::interface::event::Ack;
use sensorctl_core::interface::view::{Liveness, View};
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// Generous for slow machines; a passing test never waits this long.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Running {
    handle: NodeHandle,
    task: JoinHandle<Result<StopReason, StopError>>,
}

/// Nodes in this process, on ports that the machine chose.
async fn cluster(names: &[&str]) -> Vec<Running> {
    cluster_on(names, |_| (true, None)).await
}

/// Like [`cluster`], with a choice of TCP and in-memory transports.
async fn cluster_on(names: &[&str], on: impl Fn(&str) -> (bool, Option<MemoryNet>)) -> Vec<Running> {
    let mut listeners = Vec::new();
    for _ in names {
        listeners.push(transport::listen("peer", "127.0.0.1:0").await.unwrap());
    }
    let addrs: Vec<Addr> = listeners.iter().map(|l| l.local_addr().unwrap().to_string().into()).collect();
    let region = RegionId::new("main").unwrap();
    let ids: Vec<NodeId> = names.iter().map(|name| NodeId::new(name).unwrap()).collect();
    let nodes = listeners.into_iter().enumerate().map(|(i, listener)| {
        let (on_port, net) = on(names[i]);
        let memory = net.map(|net| net.listen(addrs[i].clone()));
        let listener = Listener { tcp: on_port.then_some(listener), memory };
        let mut params = Params::new("lab", ids[i].clone(), region.clone(), addrs[i].clone());
        params.bootstrap = addrs.clone();
        params.initial_voters = BTreeMap::from([(region.clone(), ids.clone())]);
        params.consensus.checkpoint_interval = Duration::from_millis(200);
        run(params, listener, Clock::default(), i as u64)
    });
    nodes.collect()
}

fn run(params: Params, listener: Listener, clock: Clock, seed: u64) -> Running {
    let opened = Storage::in_memory();
    let (handle, task) = start(Start {
        params,
        clock,
        listener,
        keyring: None,
        opened,
        history: None,
        seed,
        notifier: None,
        observer: None,
    });
    Running { handle, task }
}

#[tokio::test]
async fn a_dial_failure_is_reported_with_its_reason() {
    let web = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = transport::listen("peer", "127.0.0.1:0").await.unwrap();
    let addr = |at: std::io::Result<std::net::SocketAddr>| Addr::from(at.unwrap().to_string());
    let (web_addr, closed_addr, own) = (addr(web.local_addr()), addr(closed.local_addr()), addr(listener.local_addr()));
    drop(closed);
    let page = task::spawn(async move {
        loop {
            let (mut stream, _) = web.accept().await.unwrap();
            let _ = tokio::io::AsyncWriteExt::write_all(&mut stream, b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
    });
    let region = RegionId::new("main").unwrap();
    let mut params = Params::new("lab", NodeId::new("gw-1").unwrap(), region.clone(), own);
    params.bootstrap = vec![web_addr.clone(), closed_addr.clone()];
    params.initial_voters = BTreeMap::from([(region, ["gw-1", "gw-2"].map(|id| NodeId::new(id).unwrap()).to_vec())]);
    let node = run(params, Listener { tcp: Some(listener), memory: None }, Clock::default(), 1);
    let why = |addr: &Addr| node.handle.dials().why(addr).unwrap_or_default();
    until(&node.handle, |_| why(&web_addr).contains("no gateway") && why(&closed_addr).contains("refused")).await;
    page.abort();
    node.handle.stop().await;
    node.task.await.unwrap().unwrap();
}

#[tokio::test]
async fn nodes_of_one_process_are_linked_in_memory_and_with_others_over_tcp() {
    let net = MemoryNet::beside_tcp();
    // The first node reaches the second only in memory, and the third only over TCP.
    let on = |name: &str| (name != "gw-2", (name != "gw-3").then(|| net.clone()));
    let nodes = cluster_on(&["gw-1", "gw-2", "gw-3"], on).await;
    let all = |view: &View| view.members.iter().filter(|member| member.liveness == Liveness::Alive).count() == 3;
    for node in &nodes {
        until(&node.handle, |view| committed(view, 1) && all(view)).await;
    }
    // Dials to a stopped node are refused on both transports.
    nodes[1].handle.stop().await;
    until(&nodes[0].handle, |view| !all(view)).await;
    for node in nodes {
        node.handle.stop().await;
        node.task.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_token_admits_one_gateway_and_the_welcome_is_complete() {
    let listener = transport::listen("peer", "127.0.0.1:0").await.unwrap();
    let addr = Addr::from(listener.local_addr().unwrap().to_string());
    let (region, node) = (RegionId::new("main").unwrap(), NodeId::new("gw-1").unwrap());
    let identity = Identity::in_memory();
    let issuer = identity.key();
    let token = Token::new(Kind::Gateway, &issuer, [addr.clone()]);
    let assignment = Assignment { node: node.clone(), region: None };
    let until = Wall::from_millis(u64::MAX >> 16);
    let grants = [
        (issuer, Grant::Gateway(assignment)),
        (token.id(), Grant::Newcomers { issuer, uses: 1, until, node: None, region: None, outpost: false }),
    ];
    let lines = grants.map(|(about, grant)| (about, Line::new(grant, &node, Wall::from_millis(1))));
    let roster: Roster = lines.into_iter().collect();
    let mut params = Params::new("lab", node.clone(), region.clone(), addr.clone());
    params.initial_voters = BTreeMap::from([(region, vec![node])]);
    let (clock, mut opened) = (Clock::default(), Storage::in_memory());
    opened.recovered.roster = roster.clone();
    let (listener, keyring) = (listener.into(), Some(Arc::new(Keyring::new(identity, roster))));
    let (handle, task) = start(Start {
        params,
        clock,
        listener,
        keyring,
        opened,
        history: None,
        seed: 1,
        notifier: None,
        observer: None,
    });

    let newcomer = Identity::in_memory();
    let (welcome, through, _) = transport::join(&token, None, None, &newcomer).await.unwrap();
    assert_eq!((welcome.cluster.as_str(), welcome.node.as_str(), through), ("lab", "gw-2", addr));
    assert!(welcome.roster.into_iter().collect::<Roster>().gateway(&newcomer.key()).is_some());
    let again = transport::join(&token, None, None, &newcomer).await.unwrap().0;
    assert_eq!(again.node.as_str(), "gw-2", "the first answer may have been lost");
    let other = transport::join(&token, None, None, &Identity::in_memory()).await.unwrap_err();
    assert_eq!(other.to_string(), "gw-2 has used this token");
    handle.stop().await;
    task.await.unwrap().unwrap();
}

/// Polls a node until `done` holds.
async fn until(node: &NodeHandle, done: impl Fn(&View) -> bool) -> View {
    let poll = async {
        loop {
            let view = node.view().await.unwrap();
            if done(&view) {
                return view;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.expect("it happens in time")
}

fn committed(view: &View, index: u64) -> bool {
    view.group.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.position.index.get() >= index)
}

#[tokio::test]
#[ignore = "long"]
async fn a_large_checkpoint_built_in_the_background_is_committed_and_searchable() {
    // Enough readings that the body is built and searched in the background.
    const READINGS: usize = 5_000;
    let nodes = cluster(&["gw-1", "gw-2", "gw-3"]).await;
    until(&nodes[0].handle, |view| committed(view, 1)).await;
    let at = nodes[0].handle.clock().now().wall;
    let channel = |n: usize| Channel::new(&format!("t{n}")).unwrap();
    for node in &nodes {
        let readings = (0..READINGS).map(|n| (channel(n), Reading::new(n as f64, at))).collect();
        let put = Command::Put { readings, ack: Ack::Checkpoint };
        let reply = node.handle.ask(put, TIMEOUT).await.unwrap();
        assert!(matches!(&reply, Reply::Put { stamps, .. } if stamps.len() == READINGS), "{reply:?}");
    }
    let readings = |view: &View| view.group.checkpoint.as_ref().map(|checkpoint| checkpoint.counts.readings);
    for node in nodes {
        until(&node.handle, |view| readings(view) == Some(3 * READINGS as u64)).await;
        // Any checkpoint being built meanwhile is discarded.
        node.handle.stop().await;
        assert_eq!(node.task.await.unwrap().unwrap(), StopReason::Left);
    }
}

#[tokio::test]
async fn three_nodes_over_loopback_share_readings_and_commit_checkpoints() {
    let nodes = cluster(&["gw-1", "gw-2", "gw-3"]).await;
    let mut changes = nodes[2].handle.watch(|_| true);
    until(&nodes[0].handle, |view| committed(view, 1)).await;
    let reading = Reading::new(21.5, nodes[0].handle.clock().now().wall);
    let channel = Channel::new("temp").unwrap();
    let put = Command::Put { readings: vec![(channel.clone(), reading)], ack: Ack::Peers(2) };
    let reply = nodes[0].handle.ask(put, TIMEOUT).await.unwrap();
    assert!(matches!(reply, Reply::Put { .. }), "{reply:?}");
    let arrived = async {
        loop {
            let change = std::future::poll_fn(|cx| changes.poll(cx)).await.unwrap();
            if change.0.channel == channel {
                return change;
            }
        }
    };
    let change = tokio::time::timeout(TIMEOUT, arrived).await.unwrap();
    assert_eq!(change.0.origin.as_str(), "gw-1");
    for node in &nodes {
        until(&node.handle, |view| committed(view, 3)).await;
    }
    for node in nodes {
        node.handle.leave().await;
        assert_eq!(node.task.await.unwrap().unwrap(), StopReason::Left);
    }
}

#[tokio::test]
async fn entries_from_before_a_start_have_no_lag_and_later_ones_have() {
    const AGE_MS: i64 = 600_000;
    let mut bootstrap = Vec::new();
    let mut start_node = async |name: &str, clock: Clock| {
        let listener = transport::listen("peer", "127.0.0.1:0").await.unwrap();
        let (addr, region) = (Addr::from(listener.local_addr().unwrap().to_string()), RegionId::new("main").unwrap());
        let mut params = Params::new("lab", NodeId::new(name).unwrap(), region.clone(), addr.clone());
        bootstrap.push(addr);
        params.bootstrap = bootstrap.clone();
        params.initial_voters = BTreeMap::from([(region, vec![NodeId::new("gw-1").unwrap()])]);
        params.clock_skew_max = Duration::from_millis(2 * AGE_MS.unsigned_abs());
        run(params, listener.into(), clock, bootstrap.len() as u64).handle
    };
    let put = async |node: &NodeHandle, count: usize, ack: Ack| {
        let reading = |n| (Channel::new(&format!("t{n}")).unwrap(), Reading::new(1.0, node.clock().now().wall));
        let reply = node.ask(Command::Put { readings: (0..count).map(reading).collect(), ack }, TIMEOUT).await.unwrap();
        assert!(matches!(reply, Reply::Put { .. }), "{reply:?}");
    };
    let first = start_node("gw-1", Clock::new(-AGE_MS)).await;
    until(&first, |view| committed(view, 1)).await;
    put(&first, 400, Ack::Memory).await;

    let second = start_node("gw-2", Clock::default()).await;
    let mut changes = second.watch(|key| !key.channel.is_system());
    for _ in 0..400 {
        tokio::time::timeout(TIMEOUT, std::future::poll_fn(|cx| changes.poll(cx))).await.unwrap().unwrap();
    }
    let lag_ms = second.metrics().lag_ms();
    assert!(lag_ms < Some(AGE_MS as f64 / 2.0), "{lag_ms:?}");

    put(&second, 1, Ack::Peers(1)).await;
    until(&first, |_| first.metrics().lag_ms().is_some()).await;
}

#[tokio::test]
async fn losing_the_leader_costs_an_election_and_nothing_else() {
    let mut nodes = cluster(&["gw-1", "gw-2", "gw-3"]).await;
    let before = until(&nodes[0].handle, |view| committed(view, 1) && view.group.leader.is_some()).await;
    let leader = before.group.leader.unwrap();
    let leader_index = nodes.iter().position(|node| node.handle.params().node == leader).unwrap();
    let lost = nodes.remove(leader_index);
    lost.handle.stop().await;
    lost.task.await.unwrap().unwrap();
    let index = before.group.checkpoint.unwrap().position.index.get();
    let after = until(&nodes[0].handle, |view| {
        committed(view, index + 2) && view.group.leader.as_ref().is_some_and(|l| *l != leader)
    })
    .await;
    assert!(after.group.term > before.group.term);
}

#[tokio::test]
async fn a_short_put_is_answered_at_once_but_overtakes_nothing_that_waits() {
    let node = cluster(&["gw-1"]).await.remove(0);
    until(&node.handle, |view| committed(view, 1)).await;
    let now = node.handle.clock().now().wall;
    let readings = |value| vec![(Channel::new("temp").unwrap(), Reading::new(value, now))];
    let put = |value| Command::Put { readings: readings(value), ack: Ack::Memory };
    let mut changes = node.handle.watch(|key| !key.channel.is_system());
    assert!(matches!(node.handle.order(put(1.0)).await.unwrap().try_recv(), Ok(Reply::Put { .. })));
    node.handle.sense(readings(2.0)).await.unwrap();
    node.handle.ask(put(3.0), TIMEOUT).await.unwrap();
    node.handle.stop().await;
    assert!(matches!(node.handle.ask(put(4.0), TIMEOUT).await, Err(AskError::Stopped)));
    let values = std::iter::from_fn(|| changes.take()?.unwrap().1.value.reading()?.value);
    assert_eq!(values.collect::<Vec<_>>(), [1.0, 2.0, 3.0]);
}
