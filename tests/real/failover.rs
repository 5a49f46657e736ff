//! Requests while the leader is lost, and `leader move`.

use std::thread;

use crate::harness::Cluster;
use crate::hung::Hung;
use crate::regions::three_regions;
use crate::single_gateway::ask;

const READ: &str = "/v1/checkpoints/latest?linearizable=true";

#[test]
#[ignore = "long"]
fn a_read_goes_to_the_successor_of_a_hung_leader_and_a_change_says_that_it_may_have_taken_effect() {
    // With these timeouts, the follower still takes the hung gateway for its leader when the requests come.
    let c = Cluster::prepare();
    let text = std::fs::read_to_string(c.file()).unwrap();
    let text = text.replace("[defaults.consensus]\n", "[defaults.consensus]\nelection_timeout = \"5s\"\n");
    let slow_to_suspect = "[defaults.liveness]\nsilence_max = \"8s\"\n";
    let alarm = "[[defaults.alarm]]\nname = \"warm\"\nsensor = \"cold/temp\"\nabove = 5.0\n";
    std::fs::write(c.file(), format!("{text}{slow_to_suspect}{alarm}")).unwrap();
    let c = c.started();
    move_leader(&c, &["gw-1"]);

    let _hung = Hung::new(&c, "gw-1");
    let (read, change) = thread::scope(|scope| {
        let change = scope.spawn(|| c.fails(4, &["alarms", "silence", "*", "--for", "1m", "--node", "gw-2"]));
        (ask(&c.apis[1], "GET", READ, &[], "").unwrap(), change.join().unwrap())
    });

    assert!(read.0 == 200 && !read.1.contains(r#""node":"gw-1""#), "{read:?}");
    assert!(change.contains("the request may have taken effect"), "{change}");
    assert_eq!(c.json(&["alarms", "--node", "gw-2"])["silences"].as_array().map_or(0, Vec::len), 0, "not repeated");

    // Both requests have ended with the link, which is before the hung gateway counts as dead.
    c.until("the refusal says that it is dead", || {
        c.fails(4, &["leader", "move", "gw-1", "--node", "gw-2"]).contains("it is dead or unreachable").then_some(())
    });
    assert!(c.fails(1, &["leader", "move", "gw-9", "--node", "gw-2"]).contains("no node named gw-9"));
    assert!(c.fails(1, &["leader", "move", "gw-2", "--group", "top", "--node", "gw-2"]).contains("flat"));
}

#[test]
fn the_top_level_is_moved_to_the_leader_of_another_region() {
    let c = three_regions(1, "").started();

    for gateway in ["gw-2", "gw-3"] {
        move_leader(&c, &[gateway, "--group", "top", "--node", "gw-1"]);

        let (status, body) = ask(&c.apis[0], "GET", &format!("{READ}&group=top"), &[], "").unwrap();
        assert!(status == 200 && body.contains(&format!(r#""node":"{gateway}""#)), "{status} {body}");
    }
}

fn move_leader(c: &Cluster, args: &[&str]) {
    c.ok(&[&["leader", "move"], args].concat());
}
