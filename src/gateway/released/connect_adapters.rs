//! Released functions of `connect` that the gateway does not use.

use std::path::Path;
use std::sync::Arc;

use reqwest::{RequestBuilder, Response, StatusCode};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::tls::ca_file::explain;
use crate::tls::verifier::client_config;

/// Characters of an error response that are quoted.
const EXCERPT_MAX: usize = 300;

/// Upgrades a stream to TLS, verifying `host` against `ca_file` or the system's trust store.
///
/// # Errors
/// If the certificate is not trusted, or the handshake fails.
pub async fn secure(stream: TcpStream, host: &str, ca_file: Option<&Path>) -> Result<TlsStream<TcpStream>, String> {
    let config = client_config(ca_file).map_err(|error| error.to_string())?;
    let name = ServerName::try_from(host.to_owned()).map_err(|_| format!("{host:?} is not a valid TLS server name"))?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| explain(&error))
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The database accepted the data.
    Taken,
    /// A temporary failure; a retry may succeed.
    Later(String),
    /// The database will never accept this data.
    Refused(StatusCode, String),
}

/// Sends a request, and classifies the response by its status alone.
pub async fn ask(request: Result<RequestBuilder, String>) -> Answer {
    let sent = async { request?.send().await.map_err(|error| explain(&error.without_url())) };
    match sent.await {
        Ok(answer) => classify(answer).await,
        Err(why) => Answer::Later(why),
    }
}

async fn classify(mut answer: Response) -> Answer {
    let status = answer.status();
    if status.is_success() {
        return Answer::Taken;
    }

    let mut content = Vec::new();
    while let (true, Ok(Some(part))) = (content.len() < EXCERPT_MAX, answer.chunk().await) {
        content.extend(part);
    }
    let content: String = String::from_utf8_lossy(&content).trim().chars().take(EXCERPT_MAX).collect();
    let why = format!("it answers {status}: {content}");

    match status {
        // The operator may correct a wrong password, so keep the data and retry.
        StatusCode::UNAUTHORIZED
        | StatusCode::FORBIDDEN
        | StatusCode::REQUEST_TIMEOUT
        | StatusCode::TOO_MANY_REQUESTS => Answer::Later(why),
        // A wrong path does not mean that the data is invalid either.
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Answer::Later(why),
        _ if status.is_client_error() => Answer::Refused(status, why),
        _ => Answer::Later(why),
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::Path;
    use reqwest::header::HeaderMap;
    use tokio::net::TcpListener;

    use super::*;
    use crate::connect::web::Target;
    use sensorctl_runtime::task;

    /// Responds with the status that its path names, and echoes the client's credentials.
    async fn answer(Path(status): Path<u16>, headers: HeaderMap) -> (StatusCode, String) {
        let credentials = headers.get("authorization").map(|credentials| credentials.to_str().unwrap().to_owned());
        (StatusCode::from_u16(status).unwrap(), credentials.unwrap_or_default())
    }

    async fn target(output: &str) -> Target {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let routes = Router::new().route("/{status}", axum::routing::post(answer));
        task::spawn(async move { axum::serve(listener, routes).await });
        Target::new(toml::from_str(&format!("kind = \"influx\"\nurl = \"{url}\"\n{output}")).unwrap()).unwrap()
    }

    async fn post_to(target: &Target, path: &str) -> Answer {
        ask(target.post(target.url.join(path).unwrap())).await
    }

    #[tokio::test]
    async fn temporary_and_permanent_failures_are_distinguished() {
        let target = target("").await;
        assert_eq!(post_to(&target, "204").await, Answer::Taken);
        for status in ["401", "404", "429", "500", "503"] {
            assert!(matches!(post_to(&target, status).await, Answer::Later(why) if why.contains(status)), "{status}");
        }
        for status in ["400", "413", "422"] {
            assert!(
                matches!(post_to(&target, status).await, Answer::Refused(_, why) if why.contains(status)),
                "{status}"
            );
        }
    }

    #[tokio::test]
    async fn a_password_is_read_anew_each_time() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        let target = target(&format!("token_file = {file:?}")).await;
        assert!(matches!(post_to(&target, "400").await, Answer::Later(why) if why.contains("cannot be read")));
        for token in ["first", "second"] {
            std::fs::write(&file, format!("{token}\n")).unwrap();
            let Answer::Refused(_, message) = post_to(&target, "400").await else { panic!("it answers 400") };
            assert!(message.ends_with(&format!("Token {token}")), "{message}");
        }
    }
}
