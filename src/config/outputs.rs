//! `[[outputs]]`: external databases and servers that receive every estimate.

use std::collections::BTreeSet;

use reqwest::Url;
use serde::{Deserialize, Serialize};

use crate::credentials::{Credentials, SecretFormat};
use crate::files::Destination;
use crate::findings::Findings;
use crate::path_settings::{self, PathKind, PathSetting};
use crate::proxy;
use sensorctl_values::pattern::Pattern;

/// One output. After validation, all its paths are resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OutputConfig {
    /// The output's name, which also keys its progress. Without it, the output is named after its kind.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The target's protocol.
    pub kind: OutputKind,
    /// The address of the target.
    pub url: String,
    /// The name under which to log in, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The file that holds its password. It is read each time, so that it can be replaced.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub password_file: String,
    /// A file that holds a token, instead of a password. It is also read on each use.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token_file: String,
    /// A PEM file of CAs for verifying the target. Default: the system's trust store.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ca_file: String,
    /// Individual sensors whose readings are also sent: a pattern, as in `sensorctl get`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sensors: String,
    /// The HTTP proxy through which the target is reached.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub proxy: String,
    /// The endpoint of an S3-compatible service other than Amazon's.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub s3_endpoint: String,
    /// The region of S3 that the bucket is in.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub s3_region: String,
    /// Take the credentials for S3 from the environment, or from the role of the machine or container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub s3_role: bool,
    /// The file with the JWT and the key of a NATS user.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub credentials_file: String,
    /// Whether a JetStream stream acknowledges the messages. If unset, acknowledgements are expected after the first
    /// one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream: Option<bool>,
}

impl OutputConfig {
    pub fn credentials(&self) -> Credentials<'_> {
        let Self { user, password_file, token_file, ca_file, .. } = self;
        Credentials { user, password_file, token_file, ca_file, format: SecretFormat::Trimmed }
    }

    pub(crate) fn paths(&mut self) -> Vec<PathSetting<'_>> {
        let mut settings =
            path_settings::of_credentials(&mut self.password_file, Some(&mut self.token_file), &mut self.ca_file);
        settings.push(PathSetting::new("credentials_file", PathKind::Secret, &mut self.credentials_file));
        settings
    }

    /// This configuration without the proxy's credentials.
    pub(crate) fn without_secrets(self) -> Self {
        Self { proxy: proxy::without_login(&self.proxy), ..self }
    }

    /// The addresses in `url`. NATS may have several, with commas between them.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        self.url.split(|c| c == ',' && self.kind == OutputKind::Nats).map(str::trim)
    }

    /// The pattern of the individual sensors whose readings are sent, if any.
    pub fn wanted(&self) -> Option<Pattern> {
        Some(self.pattern()).filter(|text| !text.is_empty()).and_then(|text| Pattern::parse(text).ok())
    }

    /// The sensor pattern as text; empty if no sensors are selected.
    pub fn pattern(&self) -> &str {
        // Parquet outputs include all sensors by default.
        if self.sensors.is_empty() && self.kind == OutputKind::Parquet { "**" } else { &self.sensors }
    }
}

/// The name under which `[mqtt]` is listed among the outputs.
pub const MQTT_NAME: &str = "mqtt";
const NAME_BYTES_MAX: usize = 64;

/// The name of each output. Those without one are `influx`, `influx-2` and so on, in the order of the file.
pub fn names(outputs: &[OutputConfig]) -> Vec<String> {
    let mut used: BTreeSet<String> = outputs.iter().map(|output| output.name.clone()).collect();
    let names = outputs.iter().map(|output| {
        if !output.name.is_empty() {
            return output.name.clone();
        }
        let kind = output.kind.as_str();
        let mut candidates = [kind.to_owned()].into_iter().chain((2..).map(|number| format!("{kind}-{number}")));
        candidates.find(|name| used.insert(name.clone())).expect("some number is unused")
    });
    names.collect()
}

/// The kind of an output's target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutputKind {
    /// A target that accepts InfluxDB line protocol.
    Influx,
    /// A target that accepts Prometheus remote write.
    Prometheus,
    /// A NATS server.
    Nats,
    /// Files for analysts, in a folder or in S3.
    Parquet,
}

impl OutputKind {
    /// The word in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Influx => "influx",
            Self::Prometheus => "prometheus",
            Self::Nats => "nats",
            Self::Parquet => "parquet",
        }
    }

    /// URL schemes, without and with TLS.
    const fn schemes(self) -> [&'static str; 2] {
        match self {
            Self::Influx | Self::Prometheus => ["http", "https"],
            Self::Nats => ["nats", "tls"],
            // S3 uses HTTP.
            Self::Parquet => ["http", "https"],
        }
    }
}

/// URL parameters that carry credentials in InfluxDB and elsewhere.
const SECRETS: [&str; 6] = ["u", "p", "user", "password", "token", "access_token"];

/// Validates all outputs.
pub(crate) fn check(outputs: &mut [OutputConfig], has_history: bool, f: &mut Findings<'_>) {
    let mut urls = BTreeSet::new();
    let mut names = BTreeSet::from([MQTT_NAME.to_owned()]);
    for (index, output) in outputs.iter_mut().enumerate() {
        let index = index.to_string();
        let mut add = |key: &str, why: String| f.add(&["outputs", &index, key], why);

        let is_plain = output.name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
        if !is_plain || output.name.len() > NAME_BYTES_MAX {
            add("name", format!("must be at most {NAME_BYTES_MAX} of the characters a-z, A-Z, 0-9, - and _"));
        } else if !output.name.is_empty() && !names.insert(output.name.clone()) {
            add("name", "is used by another output or by [mqtt]; choose another".to_owned());
        }

        if let Err(why) = proxy::check(&output.proxy) {
            add("proxy", why.to_string());
        } else if !output.proxy.is_empty() && output.kind == OutputKind::Nats {
            add("proxy", "is for HTTP, which NATS does not use; remove it".to_owned());
        }

        check_destination(output, has_history, &mut add);
        if output.kind != OutputKind::Parquet
            && let Err(error) = output.urls().try_for_each(|url| address(output.kind, url))
        {
            add("url", error.to_string());
        } else if !urls.insert(output.url.clone()) {
            add("url", "appears twice; one entry is enough".to_owned());
        }

        if let Some((key, why)) = output.credentials().check_login() {
            add(key, why);
        }

        if !output.sensors.is_empty() {
            if let Err(error) = Pattern::parse(&output.sensors) {
                add("sensors", format!("is refused: {error}"));
            } else if !has_history {
                add(
                    "sensors",
                    "requires the history, because readings are sent from it; set history.keep = true".to_owned(),
                );
            }
        }

        check_connection(output, add);
    }
}

/// Validates the settings that only NATS takes, conflicting kinds of login, and TLS.
fn check_connection(output: &OutputConfig, mut add: impl FnMut(&str, String)) {
    let has_credentials_file = !output.credentials_file.is_empty();
    for (key, is_set) in [("credentials_file", has_credentials_file), ("stream", output.stream.is_some())] {
        if is_set && output.kind != OutputKind::Nats {
            add(key, "requires kind = \"nats\"".to_owned());
        }
    }

    let has_login = !output.user.is_empty() || !output.token_file.is_empty();
    for (key, is_set) in [("credentials_file", has_credentials_file), ("s3_role", output.s3_role)] {
        if is_set && has_login {
            add(key, "conflicts with user or token_file; choose one".to_owned());
        }
    }

    let [_, secure] = output.kind.schemes();
    let url =
        if output.s3_endpoint.is_empty() { output.urls().next().unwrap_or_default() } else { &output.s3_endpoint };
    let is_secure = url.parse().is_ok_and(|url: Url| url.scheme() == secure || url.scheme() == "s3");
    if let Some((key, why)) = output.credentials().check_tls(is_secure, "url", secure) {
        add(key, why);
    }
}

/// Validates settings specific to some output kinds, and resolves paths. Errors go to `add` with the setting's name.
fn check_destination(output: &mut OutputConfig, has_history: bool, mut add: impl FnMut(&str, String)) {
    let destination = (output.kind == OutputKind::Parquet).then(|| Destination::parse(&output.url));
    let is_s3 = !matches!(destination, None | Some(Ok(Destination::Folder(_))));
    let has_endpoint = !output.s3_endpoint.is_empty();
    let has_region = !output.s3_region.is_empty();
    for (key, is_set) in [("s3_endpoint", has_endpoint), ("s3_region", has_region), ("s3_role", output.s3_role)] {
        if is_set && !is_s3 {
            add(key, "requires kind = \"parquet\" with a url that begins with s3://".to_owned());
        }
    }

    let Some(destination) = destination else { return };
    if !has_history {
        add("kind", "is \"parquet\", which needs the history; set history.keep = true".to_owned());
    }

    let is_valid_endpoint = output.s3_endpoint.parse().is_ok_and(|url: Url| {
        matches!(url.scheme(), "http" | "https")
            && url.has_host()
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
    });
    if has_endpoint && !is_valid_endpoint {
        add("s3_endpoint", "is not a valid address; write http://HOST:PORT or https://HOST:PORT".to_owned());
    }
    if !output.s3_region.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_')) {
        add("s3_region", "is not a region of S3; write for instance \"eu-central-1\"".to_owned());
    }
    if !output.token_file.is_empty() {
        add("token_file", "does not apply to files; S3 takes user and password_file".to_owned());
    }

    match destination {
        Err(why) => add("url", why),
        Ok(Destination::Folder(path)) => {
            if !output.user.is_empty() {
                add("user", "requires a url that begins with s3://".to_owned());
            }
            output.url = path.display().to_string();
        }
        Ok(Destination::S3 { .. }) => {}
    }
}

/// Why an output's address is invalid. The message follows the name of the setting.
#[derive(Debug, thiserror::Error)]
enum AddressError {
    #[error("is not a valid address; write {plain}://HOST:PORT or {secure}://HOST:PORT")]
    Malformed { plain: &'static str, secure: &'static str },
    #[error(
        "holds a user, a password or a token; write those into user and into files that password_file or \
         token_file name"
    )]
    HasCredentials,
}

/// Validates a target's URL. Errors do not quote it, since it may contain a password.
fn address(kind: OutputKind, text: &str) -> Result<(), AddressError> {
    let schemes @ [plain, secure] = kind.schemes();
    let url = text.parse::<Url>().ok().filter(|url| schemes.contains(&url.scheme()) && url.has_host());
    let url = url.ok_or(AddressError::Malformed { plain, secure })?;

    let has_secret_in_query = url.query_pairs().any(|(key, _)| SECRETS.contains(&key.to_ascii_lowercase().as_str()));
    if !url.username().is_empty() || url.password().is_some() || has_secret_in_query {
        return Err(AddressError::HasCredentials);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeConfig, Overrides};

    fn read(output: &str) -> Result<Vec<OutputConfig>, String> {
        let text = format!("[cluster.voters]\nmain = [\"gw-1\"]\n[[outputs]]\nkind = \"influx\"\n{output}\n");
        let config = NodeConfig::parse(&text, "node.toml", &Overrides::default());
        config.map(|config| config.outputs).map_err(|error| error.to_string())
    }

    #[test]
    fn an_output_needs_an_address_and_no_more() {
        assert_eq!(read("url = \"http://127.0.0.1:8086\"").unwrap()[0].url, "http://127.0.0.1:8086");
        for (wrong, why) in [
            ("", "url"),
            ("url = \"http://h\"\nname = \"a/b\"", "outputs.name must be"),
            ("url = \"http://h\"\nname = \"mqtt\"", "choose another"),
            ("url = \"127.0.0.1:8086\"", "outputs.url is not a valid address"),
            ("url = \"ftp://127.0.0.1\"", "outputs.url is not a valid address"),
            ("url = \"nats://h\"", "write http://HOST:PORT"),
            ("url = \"http://h\"\nuser = \"me\"", "outputs.password_file is missing"),
            ("url = \"http://h\"\npassword_file = \"/dev/null\"", "outputs.user is missing"),
            ("url = \"http://h\"\ntoken_file = \"/no/such\"", "there is no such file"),
            ("url = \"http://h\"\nsensors = \"a[\"", "outputs.sensors is refused"),
            ("url = \"http://h\"\nsensors = \"**\"\n[history]\nkeep = false", "set history.keep = true"),
            ("url = \"http://h\"\nca_file = \"/dev/null\"", "begins with https://"),
            ("url = \"http://h\"\n[[outputs]]\nkind = \"influx\"\nurl = \"http://h\"", "appears twice"),
            ("url = \"http://h\"\n[[outputs]]\nkind = \"inflx\"\nurl = \"http://i\"", "did you mean `influx`"),
            (
                "url = \"http://h\"\n[[outputs]]\nkind = \"nats\"\nurl = \"http://h\"",
                "write nats://HOST:PORT or tls://",
            ),
        ] {
            let found = read(wrong).unwrap_err();
            assert!(found.contains(why), "{wrong}: {found}");
        }
    }

    #[test]
    fn default_names_avoid_chosen_ones() {
        let outputs =
            read("url = 'http://a'\n[[outputs]]\nkind = 'influx'\nurl = 'http://b'\nname = 'influx'").unwrap();
        assert_eq!(names(&outputs), ["influx-2", "influx"]);
    }

    #[test]
    fn passwords_in_addresses_are_refused_and_not_repeated() {
        for url in ["http://me:secret@h", "http://h/write?db=a&p=secret", "https://h/api?Token=secret"] {
            let found = read(&format!("url = \"{url}\"")).unwrap_err();
            assert!(found.contains("password_file") && !found.contains("secret"), "{found}");
        }
    }
}
