use std::convert::Infallible;

use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::IntoResponse as _;
use tokio::time::sleep;

use super::*;

const MIB: usize = 1 << 20;
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

#[tokio::test]
async fn long_answers_share_the_budget_until_they_are_sent_and_short_ones_pass() {
    let answers = Answers::default();
    let held = answers.admit(whole(40 * MIB), false, None).unwrap();
    assert_eq!(held.headers()[CONTENT_LENGTH], (40 * MIB).to_string());

    let refusal = answers.admit(whole(25 * MIB), false, None).unwrap_err().into_response();
    assert_eq!(refusal.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(refusal.headers().contains_key(RETRY_AFTER));
    assert!(answers.check_room(false, 25 * MIB).is_err());

    let _rest = answers.admit(whole(24 * MIB), false, None).unwrap();
    assert!(answers.admit(whole(SHORT_BYTES_MAX), false, None).is_ok());
    assert!(answers.admit(whole(25 * MIB), true, None).is_ok(), "other gateways have a budget of their own");

    assert_eq!(read(held, Duration::ZERO).await, 40 * MIB);
    assert!(answers.admit(whole(25 * MIB), false, None).is_ok());
}

#[tokio::test]
async fn a_lone_answer_fits_although_it_is_longer_than_the_budget() {
    let answers = Answers::default();
    let lone = answers.admit(whole(BYTES_MAX + MIB), false, None).unwrap();

    assert!(answers.admit(whole(MIB), false, None).is_err());
    assert_eq!(read(lone, Duration::ZERO).await, BYTES_MAX + MIB);
}

#[tokio::test]
async fn a_client_that_stops_reading_is_disconnected_and_a_slow_one_is_not() {
    let answers = impatient();
    let slow = Disconnect::default();
    let answer = answers.admit(whole(8 * MIB), false, Some(slow.clone())).unwrap();

    // The answer has 128 parts, so reading it takes twice the timeout.
    let (length, ()) = tokio::join!(read(answer, SHORT_TIMEOUT / 64), stall_a_client(&answers));

    assert_eq!(length, 8 * MIB);
    assert!(!slow.token.is_cancelled());
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_client_that_empties_the_send_queue_stays_until_it_stops() {
    use tokio::io::AsyncReadExt as _;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let mut client = socket.connect(listener.local_addr().unwrap()).await.unwrap();
    let (server, peer) = listener.accept().await.unwrap();
    server.writable().await.unwrap();
    let queued = server.try_write(&vec![0; MIB]).unwrap();

    // The answer hands over no part at all, so only the send queue shows that the client reads.
    let disconnect = Disconnect { addresses: Some((server.local_addr().unwrap(), peer)), ..Disconnect::default() };
    let _answer = impatient().admit(whole(MIB), false, Some(disconnect.clone())).unwrap();
    let mut part = vec![0; queued / 32];
    for _ in 0..24 {
        client.read_exact(&mut part).await.unwrap();
        sleep(SHORT_TIMEOUT / 12).await;
    }

    assert!(!disconnect.token.is_cancelled());
    tokio::time::timeout(30 * SHORT_TIMEOUT, disconnect.token.cancelled()).await.expect("it is disconnected");
}

#[tokio::test]
async fn a_watcher_that_pauses_after_its_first_answer_holds_nothing_and_stays() {
    let answers = impatient();
    let disconnect = Disconnect::default();
    let events = stream::iter([MIB, MIB].map(|length| Ok::<_, Infallible>(vec![0; length]))).chain(stream::pending());
    let watch = ([(CONTENT_TYPE, "text/event-stream")], Body::from_stream(events)).into_response();
    let mut parts = answers.admit(watch, false, Some(disconnect.clone())).unwrap().into_body().into_data_stream();
    assert!(answers.check_room(false, BYTES_MAX).is_err());

    for _ in 0..=MIB / SHORT_BYTES_MAX {
        parts.next().await;
    }
    stall_a_client(&answers).await;

    assert!(answers.check_room(false, BYTES_MAX).is_ok());
    assert!(!disconnect.token.is_cancelled());
}

#[tokio::test]
async fn a_download_is_not_cut_off_while_the_gateway_reads_its_next_page() {
    let disconnect = Disconnect::default();
    let page = || Ok::<_, Infallible>(vec![0; MIB]);
    let late_page = async move {
        for _ in 0..2 {
            stall_a_client(&impatient()).await;
        }
        page()
    };
    let pages = stream::iter([page()]).chain(stream::once(late_page));
    let download = impatient().admit(Response::new(Body::from_stream(pages)), false, Some(disconnect.clone()));

    assert_eq!(read(download.unwrap(), Duration::ZERO).await, 2 * MIB);
    assert!(!disconnect.token.is_cancelled());
}

fn impatient() -> Answers {
    Answers { stall_timeout: SHORT_TIMEOUT, ..Answers::default() }
}

/// Returns once a client that reads only the first part of its answer is disconnected.
async fn stall_a_client(answers: &Answers) {
    let disconnect = Disconnect::default();
    let mut parts = answers.admit(whole(MIB), false, Some(disconnect.clone())).unwrap().into_body().into_data_stream();
    parts.next().await;
    tokio::time::timeout(30 * SHORT_TIMEOUT, disconnect.token.cancelled()).await.expect("it is disconnected");
}

fn whole(length: usize) -> Response {
    Response::new(vec![0; length].into())
}

/// Reads an answer with a pause after each part, and returns its length.
async fn read(answer: Response, pause: Duration) -> usize {
    let mut parts = answer.into_body().into_data_stream();
    let mut length = 0;
    while let Some(part) = parts.next().await {
        length += part.unwrap().len();
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
    length
}
