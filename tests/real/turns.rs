//! Gateways restart while clients keep sending requests.

#![allow(clippy::disallowed_methods, reason = "real processes take real time")]

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::harness::Cluster;
use crate::single_gateway::{SingleGateway, ask};

/// The number of starts that the gateway has logged.
fn log_starts(gateway: &SingleGateway) -> usize {
    gateway.log().matches("started id=").count()
}

#[test]
fn a_gateway_that_restarts_refuses_nobody() {
    let gateway = SingleGateway::start("");
    let done = AtomicBool::new(false);
    let pushed = thread::scope(|scope| {
        let pushes = scope.spawn(|| {
            let mut count = 0;
            while !done.load(Ordering::Relaxed) {
                let body = format!("[{{\"channel\":\"temp\",\"value\":{count}}}]");
                let answer = ask(&gateway.api, "POST", "/v1/readings", &[("content-type", "application/json")], &body);
                assert_eq!(answer.map(|(status, _)| status), Some(200), "push {count}");
                count += 1;
            }
            count
        });
        for starts in 2..=4 {
            let answer = ask(&gateway.api, "POST", "/v1/restart", &[], "");
            assert_eq!(answer.map(|(status, _)| status), Some(200));
            gateway.until("it begins anew", || (log_starts(&gateway) == starts).then_some(()));
            gateway
                .until("it is ready", || ask(&gateway.api, "GET", "/readyz", &[], "").filter(|answer| answer.0 == 200));
        }
        done.store(true, Ordering::Relaxed);
        pushes.join().unwrap()
    });
    assert!(pushed > 0);
    TcpStream::connect(&gateway.api).unwrap();
}

#[test]
#[ignore = "long"]
fn gateways_that_are_told_to_restart_at_once_do_it_one_after_another() {
    let c = Cluster::start();
    let output = thread::scope(|scope| {
        let all = ["gw-1", "gw-2", "gw-3"].map(|node| {
            let c = &c;
            scope.spawn(move || c.ok(&["restart", "--in-turn", "--node", node]))
        });
        all.map(|one| one.join().unwrap())
    });
    assert_eq!(output.len(), 3);
    // The downtimes of the gateways must not overlap.
    let time = |line: &str| line.split_whitespace().next().unwrap_or_default().to_owned();
    let mut spans: Vec<(String, String)> = ["gw-1", "gw-2", "gw-3"]
        .map(|node| {
            let log = c.log(node);
            let after = log.lines().skip_while(|line| !line.contains("leaving, to restart"));
            let lines: Vec<&str> = after.collect();
            let back = lines.iter().find(|line| line.contains("started id=")).expect("it began anew");
            (time(lines[0]), time(back))
        })
        .into();
    spans.sort();
    assert!(spans.windows(2).all(|pair| pair[0].1 < pair[1].0), "{spans:?}");
}
