//! The supported API, as another program uses it.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use sensorctl::{Client, ErrorKind, Gateway, Measurement, WatchEvent};

fn config(data: &std::path::Path) -> String {
    format!(
        "[node]\nlisten = '127.0.0.1:0'\napi = '127.0.0.1:0'\ndata_dir = {data:?}\n[cluster.voters]\nmain = ['gw-1']"
    )
}

#[tokio::test]
async fn what_an_embedded_gateway_has_confirmed_is_there_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(&config(dir.path())).await.unwrap();
    gateway.put(&Measurement::new("temp", 4.5).unit("°C")).await.unwrap();
    assert_eq!(Gateway::start(&config(dir.path())).await.err().map(|error| error.kind()), Some(ErrorKind::Failed));
    gateway.leave().await.unwrap();

    let file = dir.path().join("node.toml");
    std::fs::write(&file, config(dir.path())).unwrap();
    let gateway = Gateway::start_from_file(&file).await.unwrap();
    let readings = gateway.get("gw-1:temp").await.unwrap();
    assert_eq!((readings[0].value, readings[0].unit.as_deref(), readings[0].is_good), (Some(4.5), Some("°C"), true));
}

#[tokio::test]
async fn a_client_cannot_restart_the_program_around_a_gateway() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(&config(dir.path())).await.unwrap();
    let addr = gateway.api_addr().unwrap();
    let http = sensorctl_gateway::tls::by_key::client(|_| false).build().unwrap();
    let answer = http.post(format!("http://{addr}/v1/restart")).send().await.unwrap();
    assert!(answer.status().is_client_error(), "{answer:?}");
    Client::new(&addr.to_string()).unwrap().put(&Measurement::new("temp", 1.0)).await.unwrap();
}

#[tokio::test]
async fn errors_say_whether_calling_again_helps() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(&config(dir.path())).await.unwrap();
    let client = Client::new(&gateway.api_addr().unwrap().to_string()).unwrap();
    for wrong in [
        Measurement::new("temp", f64::NAN),
        Measurement::new("temp", 1.0).sigma(f64::INFINITY),
        Measurement::new("", 1.0),
    ] {
        assert_eq!(gateway.put(&wrong).await.unwrap_err().kind(), ErrorKind::Invalid, "{wrong:?}");
        assert_eq!(client.put(&wrong).await.unwrap_err().kind(), ErrorKind::Invalid, "{wrong:?}");
    }
    assert_eq!(client.get("**").await.unwrap(), []);
    assert_eq!(Gateway::start("[nodes]").await.err().map(|error| error.kind()), Some(ErrorKind::Invalid));
    assert_eq!(Client::with_token("sctl_none").err().map(|error| error.kind()), Some(ErrorKind::Invalid));
    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    assert_eq!(Client::new(&closed.to_string()).unwrap().get("**").await.unwrap_err().kind(), ErrorKind::Unavailable);
}

#[tokio::test]
async fn a_watch_has_the_latest_readings_then_their_changes_and_ends_with_its_gateway() {
    let dir = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(&config(dir.path())).await.unwrap();
    let client = Client::new(&gateway.api_addr().unwrap().to_string()).unwrap();
    assert_eq!(client.watch("[").await.err().map(|error| error.kind()), Some(ErrorKind::Invalid));
    client.put(&Measurement::new("kühl/temp", 4.0)).await.unwrap();

    let mut watch = client.watch("*:kühl/*").await.unwrap();
    client.put(&Measurement::new("door", 1.0)).await.unwrap();
    client.put(&Measurement::new("kühl/temp", 5.0)).await.unwrap();
    for value in [4.0, 5.0] {
        let WatchEvent::Reading(reading) = watch.next().await.unwrap() else { panic!("nothing is missed") };
        assert_eq!((reading.channel.as_str(), reading.value), ("kühl/temp", Some(value)));
    }

    gateway.leave().await.unwrap();
    for _ in 0..2 {
        assert_eq!(watch.next().await.unwrap_err().kind(), ErrorKind::Unavailable);
    }
}

#[tokio::test]
async fn a_watch_reports_what_it_lacks_and_goes_on() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::new(&listener.local_addr().unwrap().to_string()).unwrap();
    std::thread::spawn(move || {
        let events = "event: missed\ndata: 7\n\nevent: later\ndata: 1\n\nevent: unreachable\ndata: shop\n\n";
        for mut connection in listener.incoming().map(Result::unwrap) {
            BufReader::new(&connection)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .for_each(drop);
            let _ = write!(connection, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{events}", events.len());
        }
    });

    let mut watch = client.watch("**").await.unwrap();
    assert_eq!(watch.next().await.unwrap(), WatchEvent::Missed(7));
    assert_eq!(watch.next().await.unwrap(), WatchEvent::RegionUnreachable("shop".into()));
    assert_eq!(watch.next().await.unwrap_err().kind(), ErrorKind::Unavailable);
}
