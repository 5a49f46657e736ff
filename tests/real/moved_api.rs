//! Commands find a gateway whose `api` was changed in its file.

use std::fs;

use crate::harness::{Cluster, free, free_row};

#[test]
fn a_gateway_is_found_where_it_listens_whatever_its_file_says() {
    let c = Cluster::of(1);
    c.ok(&["init", "test", "--address", "127.0.0.1", "--port", &free_row(101).to_string()]);
    let file = c.dir("gw-1").join("node.toml");
    let original = fs::read_to_string(&file).unwrap();
    let line = original.lines().find(|line| line.starts_with("api = ")).unwrap();
    let set_api = |api: &str| fs::write(&file, original.replace(line, &format!("api = \"{api}\""))).unwrap();
    let [second, third] = &free(2)[..] else { unreachable!() };

    set_api(second);
    c.ok(&["put", "edited", "1"]);
    fs::write(&file, "[node\nGröße").unwrap();
    c.ok(&["put", "broken", "1"]);

    set_api(second);
    c.ok(&["restart"]);
    c.ok(&["put", "restarted", "1"]);
    c.ok(&["get", "restarted", "--node", second]);

    c.ok(&["cluster", "stop"]);
    set_api(&third.replace("127.0.0.1", "0.0.0.0"));
    c.ok(&["cluster", "start", "--detach", "--name", "test"]);
    c.ok(&["put", "started", "1"]);
    c.ok(&["get", "started", "--node", third]);
}

#[test]
fn a_start_that_fails_leaves_no_gateway_running() {
    let c = Cluster::of(2).started();
    c.ok(&["cluster", "stop"]);
    fs::write(c.dir("gw-2").join("node.toml"), "[node\n").unwrap();
    assert!(c.fails(1, &["cluster", "start", "--detach", "--name", "test"]).contains("gw-2 ended with"));
    assert_eq!(c.status_of("gw-1"), None);
}

#[test]
#[ignore = "long"]
fn a_gateway_that_does_not_answer_in_time_keeps_running() {
    let c = Cluster::of(1).started();
    c.ok(&["cluster", "stop"]);
    let file = c.dir("gw-1").join("node.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace(&format!("api = \"{}\"", c.apis[0]), "api = \"\"")).unwrap();

    assert!(c.fails(4, &["cluster", "start", "--detach", "--name", "test"]).contains("gateways keep running"));
    assert!(std::net::TcpStream::connect(&c.peers[0]).is_ok());
}
