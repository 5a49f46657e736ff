use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;
use sensorctl_runtime::task;

/// Takes one client after the other, and treats subjects by their first part:
///
/// - `kept`, `full` and `wrong` are those of a stream, which takes a message, cannot take it now, or never will;
/// - `lost` is that of a stream that does not answer;
/// - `heard` has a subscriber and no stream, and `none` has neither.
async fn server() -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    task::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = serve(stream).await;
        }
    });
    Server { host: "127.0.0.1".into(), port, is_secure: false, ca_file: None }
}

async fn serve(stream: tokio::net::TcpStream) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    stream.write_all(b"INFO {\"headers\":true,\"max_payload\":200}\r\n").await?;

    let mut line = String::new();
    while stream.read_line(&mut line).await? > 0 {
        let fields: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        match fields[0].as_str() {
            "CONNECT" if !line.contains("\"auth_token\":\"open\"") => {
                stream.write_all(b"-ERR 'Authorization Violation'\r\n").await?;
                return Ok(());
            }
            "PING" => stream.write_all(b"PONG\r\n").await?,
            "PUB" | "HPUB" => {
                let mut payload = vec![0; fields.last().unwrap().parse::<usize>().unwrap() + 2];
                stream.read_exact(&mut payload).await?;

                let answer = answer(&fields[1], &String::from_utf8(payload).unwrap());
                let payload = match answer {
                    _ if fields[1].starts_with("denied") => {
                        format!("-ERR 'Permissions Violation for Publish to {:?}'\r\n", fields[1])
                    }
                    Some("") => format!("HMSG {} 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n", fields[2]),
                    Some(answer) => format!("MSG {} 1 {}\r\n{answer}\r\n", fields[2], answer.len()),
                    None => String::new(),
                };
                stream.write_all(payload.as_bytes()).await?;
            }
            _ => {}
        }
        line.clear();
    }
    Ok(())
}

fn answer(subject: &str, payload: &str) -> Option<&'static str> {
    match subject.split('.').next().unwrap() {
        "$JS" if payload.contains("leaf") => Some(""),
        "$JS" if payload.contains("lost") => Some(r#"{"streams":["a"]}"#),
        "$JS" => Some(r#"{"streams":null}"#),
        "kept" => Some(r#"{"stream":"a","seq":1}"#),
        "full" => Some(r#"{"error":{"code":503,"err_code":10077,"description":"it is full"},"stream":"a"}"#),
        "wrong" => Some(r#"{"error":{"code":400,"err_code":10054,"description":"it is wrong"},"stream":"a"}"#),
        "heard" => None,
        _ => Some(""),
    }
}

fn messages(subjects: &[&str]) -> Vec<Message> {
    let message = |subject: &&str| Message { subject: (*subject).into(), id: "1".into(), payload: "{}".into() };
    subjects.iter().map(message).collect()
}

#[tokio::test]
async fn publishing_is_confirmed_with_and_without_a_stream() {
    let server = server().await;
    let login = Login::Token("open".into());
    let mut link = Link::open(std::slice::from_ref(&server), &login, None, "gw-1").await.unwrap();
    assert_eq!(link.publish(&messages(&["kept.a"; 1200])).await, Ok(vec![]));
    assert_eq!(link.plain.len(), 0, "nobody was asked about it");
    assert_eq!(link.publish(&messages(&["heard.a", "kept.a", "none.a", "none.b"])).await, Ok(vec![]));
    assert_eq!(link.plain.iter().collect::<Vec<_>>(), ["heard.a", "none.a", "none.b"]);
    let refused = link.publish(&messages(&["kept.a", "wrong.a", "kept.b"])).await;
    assert_eq!(refused, Ok(vec!["its stream says: it is wrong".into()]));
    assert_eq!(link.publish(&messages(&["denied.a", "kept.a", "denied.a"])).await.unwrap().len(), 2);
    let unreachable = link.publish(&messages(&["leaf.a"])).await;
    assert!(matches!(unreachable, Err(PublishError(why, _)) if why.contains("JetStream does not answer")));
    let long = Message { payload: "x".repeat(200), ..messages(&["kept.a"])[0].clone() };
    assert!(matches!(link.publish(&[long]).await, Ok(refused) if refused[0].contains("max_payload")));
    assert_eq!(link.publish(&messages(&["kept.a"])).await, Ok(vec![]), "the connection is still good");
    let full = link.publish(&messages(&["kept.a", "full.a", "kept.a"])).await;
    assert_eq!(full, Err(PublishError("its stream says: it is full".into(), 1)));
    drop(link);
    let mut link = Link::open(std::slice::from_ref(&server), &login, None, "gw-1").await.unwrap();
    let lost = link.publish(&messages(&["lost.a"])).await;
    assert!(matches!(lost, Err(PublishError(why, 0)) if why.contains("lost.a does not answer")));
}

#[tokio::test]
async fn a_refused_login_reports_the_reason() {
    let mut server = server().await;
    let why = Link::open(std::slice::from_ref(&server), &Login::Nobody, None, "gw-1").await.err().unwrap().to_string();
    assert!(why.contains("authorization violation"), "{why}");
    server.port = 1;
    let both = [server, self::server().await];
    assert!(Link::open(&both, &Login::Token("open".into()), None, "gw-1").await.is_ok(), "one of two is enough");
}
