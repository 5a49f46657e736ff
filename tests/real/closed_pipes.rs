//! Every verb with an output that nobody reads, as in `sensorctl … 2>&1 | head -0`.

use std::fs;

use crate::harness::{Cluster, TIMEOUT};

/// Commands that must succeed, in this order.
const WORKING: &str = "put a/temp 1 --ack checkpoint; put --lines; get; get -o csv; get nothing; get --since 1h -o csv; \
    get --since 1h --pivot; fuse; fuse --explain; fuse --watch; fuse --since 1h -o csv; plot temp; watch; status; \
    status --watch; web; web --share; alarms; events; events -o csv; sensors; outputs; regions; leader; wait; reload; \
    monitor --for 1s; checkpoint ls; checkpoint latest; checkpoint verify; history verify; backup site.backup; config show; config example; \
    config check test.toml; rules; rules history; context ls; token read; token gateway; token ls; completions bash; man; \
    import table.csv --dry-run; forget a/temp; cluster list; cluster status; cluster logs; restart gw-1; cluster restart gw-1";

/// Commands that may be refused here, and must not panic.
const OTHERS: &str = "top; doctor; calibrate nothing; source try missing; restore missing; init test; join nonsense; \
    setup --help; node --config missing; secure links; upgrade finish; rekey gw-9; remove gw-9; bench --help; \
    load --rate 10 --duration 1s; sim list; chaos --help; cluster kill gw-1; cluster stop; cluster destroy --yes";

#[test]
fn no_verb_panics_on_a_closed_pipe() {
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    fs::write(c.home.path().join("table.csv"), "time,temp\n2021-01-01T00:00:00Z,1\n").unwrap();
    let help = c.ok(&["--help"]);
    let verbs = help.split("Options").next().unwrap().lines().filter_map(|line| line.strip_prefix("  "));
    for verb in verbs.filter(|line| !line.starts_with(' ')).map(|line| line.split(' ').next()) {
        let mut lines = WORKING.split("; ").chain(OTHERS.split("; "));
        assert!(lines.any(|line| line.split(' ').next() == verb), "add a command for {verb:?}");
    }
    for line in WORKING.split("; ") {
        assert_eq!(exit_code(&c, line), Some(0), "{line}");
    }
    for line in OTHERS.split("; ") {
        let code = exit_code(&c, line);
        assert!(matches!(code, Some(0..=5 | 78)), "{line}: {code:?}");
    }
}

fn exit_code(c: &Cluster, line: &str) -> Option<i32> {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = tokio::process::Command::from(c.command(&line.split(' ').collect::<Vec<_>>()));
    command.current_dir(c.home.path()).stdout(writer.try_clone().unwrap()).stderr(writer).kill_on_drop(true);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, command.status()).await }).expect(line).unwrap().code()
}
