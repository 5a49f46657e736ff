//! A client for S3 and compatible services: `object_store` over the HTTP client that all outputs use.

use std::pin::Pin;
use std::sync::OnceLock;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStoreExt as _, RetryConfig};

use crate::connect::http::{self, ClientError};
use crate::connect::login::Login;
use crate::tls::ca_file::explain;
use sensorctl_config::credentials::SecretError;
use sensorctl_config::outputs::OutputConfig;
use sensorctl_values::time::Wall;

/// The region that most services without regions accept.
const REGION: &str = "us-east-1";
/// How long a file may take on a slow line.
const TIMEOUT: Duration = Duration::from_secs(300);
/// A nonexistent key, requested to check the bucket and the credentials.
const PROBE_KEY: &str = "sensorctl-asks-whether-this-bucket-is-there";
/// Bytes of an answer that are read. Answers are errors or credentials.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// A bucket and its credentials.
pub(crate) struct Bucket {
    builder: AmazonS3Builder,
    config: OutputConfig,
    /// The client of a role, which keeps its temporary credentials.
    with_role: OnceLock<AmazonS3>,
}

/// Why there is no client for a bucket.
#[derive(Debug, thiserror::Error)]
enum StoreError {
    #[error(transparent)]
    Credentials(#[from] SecretError),
    #[error(transparent)]
    Settings(object_store::Error),
}

impl Bucket {
    /// Does not connect yet.
    ///
    /// # Errors
    /// If the address or the CA certificates are invalid.
    pub(crate) fn from_config(config: &OutputConfig, bucket: &str) -> Result<Self, ClientError> {
        let endpoint = config.s3_endpoint.trim_end_matches('/');
        let scheme = if endpoint.is_empty() { "https:" } else { endpoint };
        let builder = if config.s3_role { AmazonS3Builder::from_env() } else { AmazonS3Builder::new() };
        let builder = builder
            .with_bucket_name(bucket)
            .with_region(if config.s3_region.is_empty() { REGION } else { &config.s3_region })
            // Object Lock demands a checksum.
            .with_checksum_algorithm(Checksum::SHA256)
            // The output tries again, with pauses that fit an outage of days.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Connector(http::client_through(&config.proxy, scheme, &config.ca_file, TIMEOUT)?));
        let builder = match endpoint {
            // Wildcard certificates do not cover bucket names that contain a dot.
            "" => builder.with_virtual_hosted_style_request(!bucket.contains('.')),
            endpoint => builder.with_endpoint(endpoint).with_allow_http(true),
        };
        Ok(Self { builder, config: config.clone(), with_role: OnceLock::new() })
    }

    /// Writes a file, or the same one again.
    pub(crate) async fn put(&self, key: &str, bytes: Vec<u8>, _now: Wall) -> Result<(), String> {
        let path = Path::parse(key).map_err(|error| error.to_string())?;
        let store = self.store().map_err(|error| error.to_string())?;
        store.put(&path, bytes.into()).await.map(drop).map_err(|error| describe_error(&error.to_string()))
    }

    /// Checks that the bucket exists and accepts the credentials. Write permission shows only on a write.
    pub(crate) async fn find(&self, _now: Wall) -> Result<(), String> {
        let store = self.store().map_err(|error| error.to_string())?;
        match store.get(&Path::from(PROBE_KEY)).await.map_err(|error| error.to_string()) {
            Err(why) if !matches!(xml_element(&why, "Code"), Some("NoSuchKey" | "AccessDenied")) => {
                Err(describe_error(&why))
            }
            _ => Ok(()),
        }
    }

    /// A client with the current credentials. A metadata service is queried only with `s3_role`.
    fn store(&self) -> Result<AmazonS3, StoreError> {
        let builder = self.builder.clone();
        if self.config.s3_role {
            let store =
                self.with_role.get().cloned().map_or_else(|| builder.build(), Ok).map_err(StoreError::Settings)?;
            return Ok(self.with_role.get_or_init(|| store).clone());
        }

        let builder = match Login::from_config(&self.config)? {
            Login::User(id, secret) => builder.with_access_key_id(id).with_secret_access_key(secret),
            Login::Nobody | Login::Token(_) => {
                builder.with_access_key_id("").with_secret_access_key("").with_skip_signature(true)
            }
        };
        builder.build().map_err(StoreError::Settings)
    }
}

/// Lets `object_store` use our client, which knows `ca_file` and follows no redirect.
#[derive(Clone, Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Connector {
    fn call<'a: 'b, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'b>> {
        Box::pin(async move {
            self.exchange(request)
                .await
                .map_err(|why| HttpError::new(HttpErrorKind::Unknown, std::io::Error::other(why)))
        })
    }
}

/// Why a request got no response. It has no source, since its message includes the causes.
#[derive(Debug, thiserror::Error)]
enum ExchangeError {
    #[error("{0}")]
    RequestBody(axum::Error),
    #[error("{}", explain(.0))]
    Send(reqwest::Error),
}

impl Connector {
    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        let (head, body) = request.into_parts();
        let body =
            axum::body::to_bytes(axum::body::Body::new(body), usize::MAX).await.map_err(ExchangeError::RequestBody)?;
        let request = self.0.request(head.method, head.uri.to_string()).headers(head.headers).body(body);
        let mut answer = request.send().await.map_err(|error| ExchangeError::Send(error.without_url()))?;
        let mut body = Vec::new();
        while let (true, Ok(Some(part))) = (body.len() < ANSWER_BYTES_MAX, answer.chunk().await) {
            body.extend(part);
        }
        let mut response = HttpResponse::new(body.into());
        *response.status_mut() = answer.status();
        *response.headers_mut() = answer.headers().clone();
        Ok(response)
    }
}

/// An element of the XML in an error response. `object_store` exposes that body only as part of its message.
fn xml_element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split('<').next().filter(|content| !content.is_empty())
}

/// The code and message of an error response, with a hint.
fn describe_error(why: &str) -> String {
    let Some(code) = xml_element(why, "Code") else { return why.to_owned() };
    let hint = match code {
        "AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException" => {
            "; s3_region has to be the region of the bucket"
        }
        "InvalidAccessKeyId" => "; user has to be the id of an access key",
        "SignatureDoesNotMatch" => "; password_file has to hold the secret key of user",
        "AccessDenied" => "; the key needs the permission s3:PutObject",
        "NoSuchBucket" => "; make the bucket",
        _ => "",
    };
    format!("it answers {code}: {}{hint}", xml_element(why, "Message").unwrap_or_default().trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_signed_and_has_a_checksum() {
        let (seen, mut requests) = tokio::sync::mpsc::unbounded_channel();
        let take = async move |uri: axum::http::Uri, headers: axum::http::HeaderMap, body: String| {
            seen.send((uri, headers, body)).unwrap();
            [("etag", "\"1\"")]
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, dir) = (listener.local_addr().unwrap(), tempfile::tempdir().unwrap());
        sensorctl_runtime::task::spawn(async { axum::serve(listener, axum::Router::new().fallback(take)).await });
        let secret = dir.path().join("secret");
        std::fs::write(&secret, "dummy").unwrap();
        let text = format!(
            "kind = 'parquet'\nurl = 's3://lab'\ns3_endpoint = 'http://{addr}/'\nuser = 'id'\npassword_file = {secret:?}"
        );
        let bucket = Bucket::from_config(&toml::from_str(&text).unwrap(), "lab").unwrap();
        bucket.put("ü/date=1/a.parquet", b"abc".to_vec(), Wall::default()).await.unwrap();
        let (uri, headers, body) = requests.recv().await.unwrap();
        assert_eq!((uri.path(), &*body), ("/lab/%C3%BC/date%3D1/a.parquet", "abc"));
        assert_eq!(headers["x-amz-checksum-sha256"], "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=");
        assert!(headers["authorization"].to_str().unwrap().starts_with("AWS4-HMAC-SHA256 Credential=id/"));
        assert!(headers["user-agent"].to_str().unwrap().starts_with("sensorctl/"));
    }

    #[test]
    fn an_error_response_is_described_with_a_hint() {
        let why = "it answers 404 Not Found: <?xml version=\"1.0\"?><Error><Code>NoSuchBucket</Code><Message>The bucket does \
                   not exist.</Message></Error>";
        assert_eq!(describe_error(why), "it answers NoSuchBucket: The bucket does not exist; make the bucket");
        assert_eq!(describe_error("connection refused"), "connection refused");
    }
}
