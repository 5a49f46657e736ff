//! Settings of an OPC UA server.

use super::shared::{shared_accessors, source_settings};
use super::source::{Finding, ReadingDefaults, Source, channel, channel_twice, interval};
use crate::credentials::Credentials;
use crate::declare::settings;
use crate::duration::Span;
use crate::path_settings::{PathKind, PathSetting};
use reqwest::Url;

/// The URL scheme and default port of OPC UA.
const SCHEME: &str = "opc.tcp://";
const PORT: u16 = 4840;

source_settings! {
    /// An OPC UA server and the variables to read from it.
    pub struct OpcuaSource(name = "opcua") {
        /// Where the server is.
        pub server: String = String::new(),
        /// The name under which to log in, if any.
        pub user: String = String::new(),
        /// The file that holds its password. It is read at each connection.
        pub password_file: String = String::new(),
        /// The server's sampling interval.
        #[serde(alias = "every")]
        pub interval: Span = Span::secs(10),
        /// The variables to read.
        pub read: Vec<Variable> = Vec::new(),
        shared unit,
        shared sigma,
    }
}

settings! {
    /// A numeric variable on a server.
    pub struct Variable {
        /// Its NodeId, as in `ns=2;s=Boiler.Temp`.
        pub node: String = String::new(),
        /// The channel that it feeds.
        pub channel: String = String::new(),
        /// Its unit, if the server does not know it.
        pub unit: String = String::new(),
        /// The factor applied to the raw value.
        pub scale: f64 = 1.0,
        /// The offset added after scaling.
        pub offset: f64 = 0.0,
    }
}

impl Variable {
    /// The validation error, worded to follow the variable's name.
    fn wrong(&self) -> Option<String> {
        if let Some((_, why)) = channel(&self.channel) {
            return Some(if self.channel.is_empty() {
                "an entry without a channel; name the channel for this value".to_owned()
            } else {
                format!("a channel that {why}")
            });
        }
        let name = &self.channel;
        if !is_node(&self.node) {
            let node = &self.node;
            return Some(format!("{name} with node = {node:?}; write its NodeId, as in \"ns=2;s=Boiler.Temp\""));
        }
        let is_odd = !self.scale.is_finite() || self.scale == 0.0 || !self.offset.is_finite();
        is_odd.then(|| format!("{name}, whose value would always be the same: look at its scale and offset"))
    }
}

impl OpcuaSource {
    pub(crate) fn credentials(&self) -> Credentials<'_> {
        Credentials { user: &self.user, password_file: &self.password_file, ..Credentials::default() }
    }
}

impl Source for OpcuaSource {
    shared_accessors!(unit, sigma);

    fn findings(&self) -> Vec<Finding> {
        let lacks = (!cfg!(feature = "opcua")).then(|| {
            (
                "kind",
                "is opcua, which this program was built without; build it with cargo build --features opcua".into(),
            )
        });
        let missing = self.read.is_empty().then(|| {
            ("read", "is missing; write [{ node = \"ns=2;s=Boiler.Temp\", channel = \"boiler/temp\" }]".to_owned())
        });
        let wrong = self.read.iter().find_map(Variable::wrong).map(|why| ("read", format!("has {why}")));
        let twice = channel_twice("read", self.read.iter().map(|variable| &variable.channel));

        vec![
            lacks,
            interval(self.interval),
            server(&self.server).err().map(|error| ("server", error.to_string())),
            self.credentials().check_login(),
            missing,
            wrong.or(twice),
        ]
    }

    fn paths(&mut self) -> Vec<PathSetting<'_>> {
        vec![PathSetting::new("password_file", PathKind::Secret, &mut self.password_file)]
    }

    fn channels(&self) -> Vec<(String, String)> {
        let with_unit = self.read.iter().filter(|variable| !variable.unit.is_empty());
        with_unit.map(|variable| (variable.channel.clone(), variable.unit.clone())).collect()
    }
}

/// Whether a text is a NodeId: `[ns=NUMBER;]` and then `i=`, `s=`, `g=` or `b=`.
fn is_node(text: &str) -> bool {
    let id = match text.strip_prefix("ns=").map(|rest| rest.split_once(';')) {
        Some(Some((space, id))) if space.parse::<u16>().is_ok() => id,
        Some(_) => return false,
        None => text,
    };
    match id.split_once('=') {
        Some(("i", number)) => number.parse::<u32>().is_ok(),
        Some(("s" | "g" | "b", name)) => !name.is_empty(),
        _ => false,
    }
}

/// Why a server's address is invalid. The message follows the name of the setting.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("is missing; write the address of the server")]
    Missing,
    #[error("is not a valid address; write HOST or {SCHEME}HOST:{PORT}/PATH")]
    Malformed,
    #[error("holds a user or a password; write them into user and a file that password_file names")]
    HasCredentials,
}

/// Parses `[opc.tcp://]HOST[:PORT][/PATH]` into the full URL, host and port.
pub(crate) fn server(text: &str) -> Result<(String, String, u16), AddressError> {
    if text.is_empty() {
        return Err(AddressError::Missing);
    }

    let with_scheme = if text.contains("://") { text.to_owned() } else { format!("{SCHEME}{text}") };
    let mut url: Url = with_scheme.parse().map_err(|_| AddressError::Malformed)?;
    if !url.username().is_empty() || url.password().is_some() {
        // Do not quote the text: it may contain a password.
        return Err(AddressError::HasCredentials);
    }
    let host = url
        .host_str()
        .filter(|host| !host.is_empty() && with_scheme.starts_with(SCHEME))
        .ok_or(AddressError::Malformed)?;
    let host = host.trim_matches(['[', ']']).to_owned();
    let port = url.port().unwrap_or(PORT);
    url.set_port(Some(port)).map_err(|()| AddressError::Malformed)?;
    Ok((url.to_string(), host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_read_as_people_write_them() {
        for (text, url, host, port) in [
            ("plant", "opc.tcp://plant:4840", "plant", 4840),
            ("127.0.0.1:4841", "opc.tcp://127.0.0.1:4841", "127.0.0.1", 4841),
            ("opc.tcp://[::1]/a/b", "opc.tcp://[::1]:4840/a/b", "::1", 4840),
        ] {
            assert_eq!(server(text), Ok((url.to_owned(), host.to_owned(), port)), "{text}");
        }
        for text in ["", "http://plant", "opc.tcp://", "plant:x", "a b"] {
            assert!(server(text).is_err(), "{text}");
        }
        assert!(!server("opc.tcp://me:secret@plant").unwrap_err().to_string().contains("secret"));
    }

    #[test]
    fn a_build_without_opcua_names_the_feature() {
        let source = OpcuaSource { server: "plant".into(), read: vec![Variable::default()], ..OpcuaSource::default() };
        let finding = source.findings().into_iter().flatten().find(|(key, _)| *key == "kind");
        if cfg!(feature = "opcua") {
            assert_eq!(finding, None)
        } else {
            assert!(finding.unwrap().1.contains("--features opcua"))
        }
    }

    #[test]
    fn invalid_variables_are_refused() {
        let wrong = |node: &str| Variable { node: node.into(), channel: "a".into(), ..Variable::default() }.wrong();
        for node in ["ns=2;s=Boiler.Temp", "i=2258", "ns=3;i=7", "s=a=b;c"] {
            assert_eq!(wrong(node), None, "{node}");
        }
        for node in ["", "Boiler.Temp", "ns=2", "ns=x;s=a", "i=x", "s="] {
            assert!(wrong(node).is_some_and(|why| why.contains("ns=2;s=Boiler.Temp")), "{node}");
        }
    }
}
