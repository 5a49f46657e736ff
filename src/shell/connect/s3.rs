//! S3, as Amazon and many others speak it: files go into a bucket by requests that are signed (AWS' signature, version 4).

use std::time::Duration;

use data_encoding::HEXLOWER;
use reqwest::{Method, Url};
use ring::hmac;

use crate::config::outputs::OutputConfig;
use crate::connect::login::Login;
use crate::connect::web::{Answer, Target, ask};
use sensorctl_core::id::Hash;
use sensorctl_core::time::Wall;

/// The region that most services take which have none.
const REGION: &str = "us-east-1";
/// How long a file may take on a slow line.
const TIMEOUT: Duration = Duration::from_secs(300);
/// A key that nothing has: asking for it tells whether the bucket is there and knows who asks.
const NOTHING: &str = "sensorctl-asks-whether-this-bucket-is-there";

/// A bucket, and how to come in.
pub struct Bucket {
    target: Target,
    config: OutputConfig,
    region: String,
}

impl Bucket {
    /// Speaks to nobody yet.
    ///
    /// # Errors
    /// What is wrong with the address or the authorities.
    pub fn new(config: &OutputConfig, bucket: &str) -> Result<Self, String> {
        let region = if config.s3_region.is_empty() { REGION } else { &config.s3_region };
        let url = match config.s3_endpoint.trim_end_matches('/') {
            // No certificate is good for a name with another dot.
            "" if bucket.contains('.') => format!("https://s3.{region}.amazonaws.com/{bucket}/"),
            "" => format!("https://{bucket}.s3.{region}.amazonaws.com/"),
            endpoint => format!("{endpoint}/{bucket}/"),
        };
        let target = Target::new(OutputConfig { url, ..config.clone() })?;
        Ok(Self { target, config: config.clone(), region: region.to_owned() })
    }

    /// Writes a file, or the same one again.
    ///
    /// # Errors
    /// Why the object was not stored.
    pub async fn put(&self, key: &str, bytes: Vec<u8>, now: Wall) -> Result<(), String> {
        match self.ask(Method::PUT, key, bytes, now).await {
            Answer::Taken => Ok(()),
            Answer::Later(why) | Answer::Refused(_, why) => Err(in_words(&why)),
        }
    }

    /// Asks whether the bucket is there and knows who asks. Whether it lets him write is known when he does.
    ///
    /// # Errors
    /// Why the bucket cannot be used.
    pub async fn find(&self, now: Wall) -> Result<(), String> {
        match self.ask(Method::GET, NOTHING, Vec::new(), now).await {
            Answer::Later(why) | Answer::Refused(_, why)
                if !why.contains("<Code>NoSuchKey<") && !why.contains("<Code>AccessDenied<") =>
            {
                Err(in_words(&why))
            }
            _ => Ok(()),
        }
    }

    async fn ask(&self, method: Method, key: &str, bytes: Vec<u8>, now: Wall) -> Answer {
        let url = self.target.url.join(&escaped(key)).expect("an escaped name is a path");
        let mut request = self.target.request(method.clone(), url.clone()).timeout(TIMEOUT);
        let login = match Login::read(&self.config) {
            Ok(login) => login,
            Err(why) => return Answer::Later(why),
        };
        if let Login::User(id, secret) = login {
            let (payload, at) = (Hash::of(&bytes).to_string(), stamp(now));
            let headers = [("host", host(&url)), ("x-amz-content-sha256", payload.clone()), ("x-amz-date", at.clone())];
            let key = Key { id: &id, secret: &secret, region: &self.region };
            let signature = sign(&key, method.as_str(), url.path(), &headers, &payload, &at);
            request = request.header("authorization", signature);
            request = headers.into_iter().skip(1).fold(request, |request, (name, value)| request.header(name, value));
        }
        ask(Ok(request.body(bytes))).await
    }
}

/// Who signs.
struct Key<'a> {
    id: &'a str,
    secret: &'a str,
    region: &'a str,
}

/// What a request says in its header `authorization`. The path is escaped, and the names of the headers are in order.
fn sign(key: &Key, method: &str, path: &str, headers: &[(&str, String)], payload: &str, at: &str) -> String {
    let names: Vec<&str> = headers.iter().map(|(name, _)| *name).collect();
    let names = names.join(";");
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let request = Hash::of(format!("{method}\n{path}\n\n{lines}\n{names}\n{payload}").as_bytes());
    let day = at.split('T').next().unwrap_or_default();
    let scope = format!("{day}/{}/s3/aws4_request", key.region);
    let hmac = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    let first = hmac(format!("AWS4{}", key.secret).as_bytes(), day);
    let last = [key.region, "s3", "aws4_request"].iter().fold(first, |key, part| hmac(key.as_ref(), part));
    let signature = hmac(last.as_ref(), &format!("AWS4-HMAC-SHA256\n{at}\n{scope}\n{request}"));
    let signature = HEXLOWER.encode(signature.as_ref());
    format!("AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}", key.id)
}

/// A time as signatures have it.
fn stamp(now: Wall) -> String {
    let time = i64::try_from(now.as_millis()).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or_default().strftime("%Y%m%dT%H%M%SZ").to_string()
}

/// The header `host` of a request.
fn host(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// A key as it stands in an address. The signature is made of the same text.
fn escaped(key: &str) -> String {
    let escape = |byte: u8| match byte {
        b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    key.bytes().map(escape).collect()
}

/// What an answer says, without its XML.
fn in_words(why: &str) -> String {
    let part = |name: &str| {
        let (_, rest) = why.split_once(&format!("<{name}>"))?;
        rest.split('<').next().filter(|text| !text.is_empty())
    };
    let Some(code) = part("Code") else { return why.to_owned() };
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
    format!("it answers {code}: {}{hint}", part("Message").unwrap_or_default().trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example that Amazon's description of the signature has for a file that is written.
    #[test]
    fn a_signature_is_the_one_that_amazon_gives_as_an_example() {
        let key =
            Key { id: "AKIAIOSFODNN7EXAMPLE", secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", region: "us-east-1" };
        let (at, payload) =
            (stamp(Wall::from_millis(1_369_353_600_000)), Hash::of(b"Welcome to Amazon S3.").to_string());
        let headers = [
            ("date", "Fri, 24 May 2013 00:00:00 GMT".to_owned()),
            ("host", "examplebucket.s3.amazonaws.com".to_owned()),
            ("x-amz-content-sha256", payload.clone()),
            ("x-amz-date", at.clone()),
            ("x-amz-storage-class", "REDUCED_REDUNDANCY".to_owned()),
        ];
        let signed = sign(&key, "PUT", &format!("/{}", escaped("test$file.text")), &headers, &payload, &at);
        assert_eq!(
            signed,
            "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request, \
             SignedHeaders=date;host;x-amz-content-sha256;x-amz-date;x-amz-storage-class, \
             Signature=98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"
        );
    }

    #[test]
    fn a_bucket_is_found_at_amazon_and_elsewhere() {
        let url = |bucket: &str, more: &str| {
            let config = toml::from_str(&format!("kind = \"parquet\"\nurl = \"s3://{bucket}\"\n{more}")).unwrap();
            Bucket::new(&config, bucket).unwrap().target.url.to_string()
        };
        assert_eq!(url("lab", ""), "https://lab.s3.us-east-1.amazonaws.com/");
        assert_eq!(url("lab.eu", "s3_region = \"eu-central-1\""), "https://s3.eu-central-1.amazonaws.com/lab.eu/");
        assert_eq!(url("lab", "s3_endpoint = \"http://127.0.0.1:9000/\""), "http://127.0.0.1:9000/lab/");
    }

    #[test]
    fn a_refusal_is_said_in_words_with_a_way_out() {
        let why = "it answers 404 Not Found: <?xml version=\"1.0\"?><Error><Code>NoSuchBucket</Code><Message>The bucket does \
                   not exist.</Message></Error>";
        assert_eq!(in_words(why), "it answers NoSuchBucket: The bucket does not exist; make the bucket");
        assert_eq!(in_words("connection refused"), "connection refused");
    }
}
