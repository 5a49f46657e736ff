//! Three NATS servers with TLS between them, with or without JetStream's key-value store of three replicas.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::systems::{Processes, connect, expect, expect_within, free_port, words};

const START_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A key-value bucket is a stream that keeps one message of each subject. It publishes each again once it has stored it.
const STREAM: &str = r#"{"name":"KV_s","subjects":["$KV.s.>"],"max_msgs_per_subject":1,"storage":"file","num_replicas":3,
"republish":{"src":"$KV.s.>","dest":"out.>"}}"#;
/// Without a store, the servers are fastest with no more subjects than their cache of subscriptions holds.
const SUBJECTS_MAX: usize = 1000;

/// Running servers.
pub struct NatsCluster {
    ports: [u16; 3],
    pub processes: Processes,
    pub has_stream: bool,
}

impl NatsCluster {
    pub fn start(has_stream: bool) -> Result<Self, String> {
        let ports = [free_port()?, free_port()?, free_port()?];
        let routes = [free_port()?, free_port()?, free_port()?];
        let dir = std::env::temp_dir().join(format!("compare-{}-{}", std::process::id(), ports[0]));
        std::fs::create_dir_all(&dir).map_err(words)?;
        let mut processes = Processes::default();
        processes.dir = Some(dir.clone());
        let request =
            "req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=nats -addext subjectAltName=IP:127.0.0.1";
        let made = Command::new("openssl").args(request.split(' ')).current_dir(&dir).output();
        if !made.is_ok_and(|made| made.status.success()) {
            return Err("no certificate can be made; apt-get install openssl".to_owned());
        }
        let dir = dir.display();
        let urls = routes.map(|port| format!("nats://127.0.0.1:{port}"));
        for (port, route) in ports.iter().zip(routes) {
            let mut config = format!(
                "server_name: n{port}\nlisten: 127.0.0.1:{port}\ncluster {{\nname: compare\nlisten: 127.0.0.1:{route}\n\
                 routes: {urls:?}\ntls {{ cert_file: '{dir}/cert', key_file: '{dir}/key', ca_file: '{dir}/cert' }}\n}}\n"
            );
            if has_stream {
                config += &format!("jetstream {{ store_dir: '{dir}/{port}' }}\n");
            }
            let file = format!("{dir}/{port}.conf");
            std::fs::write(&file, config).map_err(words)?;
            processes.run("nats-server", "nats-server", &["-c", &file])?;
        }
        if has_stream {
            let mut admin = client(ports[0], &["reply"])?;
            retry(|| {
                write!(admin, "PUB $JS.API.STREAM.CREATE.KV_s reply {}\r\n{STREAM}\r\n", STREAM.len())
                    .map_err(words)?;
                expect_within(&mut admin, b"\"leader\"", RETRY_INTERVAL)
            })?;
        }
        Ok(Self { ports, processes, has_stream })
    }

    /// A writer on the first server, and a subscriber on each that the writer's messages reach.
    pub fn clients(&self) -> Result<(TcpStream, Vec<TcpStream>), String> {
        let mut writer = client(self.ports[0], &["ack"])?;
        let prefix = if self.has_stream { "$KV.s" } else { "in" };
        let mut readers = Vec::new();
        for port in self.ports {
            let mut reader = client(port, &[if self.has_stream { "out.>" } else { "in.>" }])?;
            retry(|| {
                write!(writer, "PUB {prefix}.ready 0\r\n\r\n").map_err(words)?;
                expect_within(&mut reader, b".ready", RETRY_INTERVAL)
            })?;
            readers.push(reader);
        }
        Ok((writer, readers))
    }

    /// The message that publishes a sensor's reading. A store acknowledges it on the subject `ack`.
    pub fn publication(&self, sensor: usize, json: &str) -> String {
        let subjects =
            if self.has_stream { format!("$KV.s.{sensor} ack") } else { format!("in.{}", sensor % SUBJECTS_MAX) };
        format!("PUB {subjects} {}\r\n{json}\r\n", json.len())
    }
}

/// A client that has subscribed to `subjects`.
fn client(port: u16, subjects: &[&str]) -> Result<TcpStream, String> {
    let mut stream = connect(&format!("127.0.0.1:{port}"))?;
    expect(&mut stream, b"INFO")?;
    let subscriptions: String = subjects.iter().map(|subject| format!("SUB {subject} 1\r\n")).collect();
    write!(stream, "CONNECT {{\"verbose\":false,\"pedantic\":false}}\r\n{subscriptions}PING\r\n").map_err(words)?;
    expect(&mut stream, b"PONG")?;
    Ok(stream)
}

fn retry(mut attempt: impl FnMut() -> Result<(), String>) -> Result<(), String> {
    let deadline = Instant::now() + START_TIMEOUT;
    while let Err(why) = attempt() {
        if Instant::now() > deadline {
            return Err(format!("the NATS servers form no cluster: {why}"));
        }
    }
    Ok(())
}
