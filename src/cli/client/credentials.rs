//! A remote client's token for a closed cluster, and the gateways it trusts: the token's issuer, and any that a trusted
//! gateway lists on the roster.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

use crate::client::home::{Home, SavedToken};
use crate::client::{Client, Target};
use crate::error::{CliError, Kind};
use sensorctl_api::model::GatewayKeys;
use sensorctl_api::{OWNER_DIR, endpoints};
use sensorctl_gateway::tls::by_key;
use sensorctl_runtime::access::{Kind as TokenKind, Token, owner};
use sensorctl_values::id::Hash;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// Environment variable with a token.
const VARIABLE: &str = "SENSORCTL_TOKEN";
/// Environment variable with the path of a token file.
const FILE_VARIABLE: &str = "SENSORCTL_TOKEN_FILE";
/// Maximum bytes read from a token file.
const TOKEN_FILE_BYTES_MAX: u64 = 64 * 1024;
/// Timeout for fetching the other gateways' keys.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A token in use.
pub(super) struct Credentials {
    token: Token,
    /// Keys of gateways other than the issuer.
    keys: Arc<RwLock<BTreeSet<Hash>>>,
    /// Whether the gateways have been asked for each other's keys, and one has answered.
    learned: OnceCell<bool>,
}

impl Credentials {
    pub(super) fn new(saved: &SavedToken) -> Result<Self, CliError> {
        let token: Token = saved.token.parse().map_err(|error| CliError::usage(format!("{error}")))?;
        if token.kind != TokenKind::Client {
            let hint = "use it with `sensorctl join` on the new gateway; `sensorctl token read` on any gateway \
                        makes one for clients";
            return Err(CliError::usage("this token is for joining a new gateway").hint(hint));
        }
        let keys = Arc::new(RwLock::new(saved.keys.iter().copied().collect()));
        Ok(Self { token, keys, learned: OnceCell::new() })
    }

    /// The token of the environment, if there is one.
    pub(super) fn from_env() -> Result<Option<Self>, CliError> {
        let text = std::env::var(VARIABLE).ok().filter(|text| !text.trim().is_empty());
        let (variable, token) = match (text, std::env::var_os(FILE_VARIABLE).filter(|path| !path.is_empty())) {
            (Some(token), _) => (VARIABLE, Ok(token)),
            (None, Some(path)) => (FILE_VARIABLE, read_token(Path::new(&path))),
            (None, None) => return Ok(None),
        };
        let credentials = token.and_then(|token| Self::new(&SavedToken { token, keys: Vec::new() }));
        credentials.map(Some).map_err(|error| CliError { message: format!("{variable}: {}", error.message), ..error })
    }

    /// The saved token for the target of `node` and `context`. The default context's token is not used for an address
    /// outside that context.
    pub(super) fn saved(home: &Home, node: Option<&str>, context: Option<&str>) -> Result<Option<Self>, CliError> {
        let contexts = home.contexts()?;
        let Some(name) = context.or(contexts.current.as_deref()) else { return Ok(None) };
        let addrs = contexts.remote.get(name).map_or(&[][..], Vec::as_slice);
        let is_elsewhere = node.is_some_and(|node| node.contains(':') && !addrs.iter().any(|addr| addr == node));
        if context.is_none() && is_elsewhere {
            return Ok(None);
        }
        contexts.tokens.get(name).map(Self::new).transpose()
    }

    /// Addresses of the gateway that issued the token.
    pub(super) fn addrs(&self) -> Vec<String> {
        self.token.addrs().iter().map(ToString::to_string).collect()
    }

    /// The text to send.
    pub(super) fn token(&self) -> String {
        self.token.to_string()
    }

    /// An HTTP client that connects only to trusted gateways.
    pub(super) fn http(&self) -> reqwest::ClientBuilder {
        by_key::client(self.known_keys())
    }

    /// A TLS connector that connects only to trusted gateways.
    pub(super) fn connector(&self) -> TlsConnector {
        by_key::connector(self.known_keys())
    }

    fn known_keys(&self) -> impl Fn(&Hash) -> bool + Send + Sync + 'static {
        let token = self.token.clone();
        let keys = self.keys.clone();
        move |key| token.is_of(key) || keys.read().unwrap_or_else(PoisonError::into_inner).contains(key)
    }

    /// Fetches the other gateways' keys from a trusted gateway, once. True if one responded.
    pub(super) async fn learn(&self, http: &reqwest::Client) -> bool {
        *self.learned.get_or_init(|| self.fetch_keys(http)).await
    }

    async fn fetch_keys(&self, http: &reqwest::Client) -> bool {
        for addr in self.addrs() {
            let url = format!("https://{addr}{}", endpoints::ROSTER.request.path);
            let request = http.get(url).bearer_auth(self.token()).timeout(TIMEOUT);
            let Ok(answer) = request.send().await.and_then(reqwest::Response::error_for_status) else { continue };
            let Ok(answer) = answer.json::<GatewayKeys>().await else { continue };

            let mut keys = self.keys.write().unwrap_or_else(PoisonError::into_inner);
            keys.extend(answer.gateways.iter().map(|gateway| gateway.key));
            return true;
        }
        false
    }
}

/// Whether a text is meant to be a token.
pub(crate) fn is_token(text: &str) -> bool {
    text.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("sctl_"))
}

/// The credentials to save in a context for this token's cluster, and its gateways' addresses.
///
/// # Errors
/// If the token is invalid, or the cluster rejects it. The token is saved even if no gateway responds.
pub(crate) async fn keep(text: &str, mut addrs: Vec<String>) -> Result<(SavedToken, Vec<String>), CliError> {
    let mut saved = SavedToken { token: text.to_owned(), keys: Vec::new() };
    let credentials = Credentials::new(&saved)?;
    saved.token = credentials.token();

    add_missing(&mut addrs, credentials.addrs());
    if addrs.is_empty() {
        return Err(CliError::usage("this token names no address").hint("write HOST:PORT of a gateway after it"));
    }

    let client = Client::with_credentials(Target { addrs: addrs.clone(), cluster: None }, credentials);
    match client.get(&endpoints::ROSTER, TIMEOUT).await {
        Ok(roster) => {
            for gateway in roster.gateways {
                saved.keys.push(gateway.key);
                add_missing(&mut addrs, gateway.api);
            }
        }
        Err(error) if error.kind == Kind::Unreachable => {
            eprintln!("the token is saved, but no gateway can be reached now:\n{}", error.message);
        }
        Err(error) => return Err(error),
    }
    Ok((saved, addrs))
}

fn add_missing(addrs: &mut Vec<String>, more: impl IntoIterator<Item = String>) {
    for addr in more {
        if !addrs.contains(&addr) {
            addrs.push(addr);
        }
    }
}

/// Proof that this process runs as root or as the user of the refusing gateway; `None` if it does not.
pub(super) fn owner_proof(refusal: &reqwest::Response) -> Option<String> {
    let dir = OsStr::from_bytes(refusal.headers().get(OWNER_DIR)?.as_bytes());
    owner::prove(Path::new(dir), refusal.remote_addr()?)
}

/// Reads a token from a file, or from standard input if the path is `-`. Also accepts the whole line printed by
/// `sensorctl token`.
///
/// # Errors
/// If the file cannot be read, or has no token.
pub(crate) fn read_token(path: &Path) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let read = if is_stdin {
        io::stdin().take(TOKEN_FILE_BYTES_MAX).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(TOKEN_FILE_BYTES_MAX).read_to_end(&mut bytes))
    };
    read.map_err(|error| CliError::usage(format!("cannot read a token from {name}: {error}")))?;

    let text = sensorctl_formats::text::decode(&bytes);
    let token = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').find(|word| is_token(word));
    token.map(str::to_owned).ok_or_else(|| {
        CliError::usage(format!("{name} has no token")).hint("a token begins with sctl_; `sensorctl token` makes one")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::roster::Role;

    use sensorctl_gateway::testing::closed;

    const SECONDS: Duration = Duration::from_secs(10);

    fn target(addr: &str) -> Target {
        Target { addrs: vec![addr.to_owned()], cluster: None }
    }

    #[tokio::test]
    async fn a_client_trusts_the_token_issuer_and_the_gateways_it_lists() {
        let (maker, other) = (closed("local = []").await, closed("local = []").await);
        let token = maker.token(Role::Read);
        other.grant(token, Role::Read);
        let client = |addr: &str| {
            let saved = SavedToken { token: token.to_string(), keys: Vec::new() };
            Client::with_credentials(target(addr), Credentials::new(&saved).unwrap())
        };
        client(&maker.addr).get(&endpoints::NODE, SECONDS).await.unwrap();
        let stranger = client(&other.addr).get(&endpoints::NODE, SECONDS).await.unwrap_err();
        assert!(stranger.message.contains("no secret was sent to it"), "{}", stranger.message);
        maker.admit(other.keyring.key(), "gw-2");
        client(&other.addr).get(&endpoints::NODE, SECONDS).await.unwrap();
    }

    #[test]
    fn a_token_is_read_however_its_file_was_saved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| std::fs::write(file.path(), bytes).map(|()| read_token(file.path())).unwrap();
        let utf16: Vec<u8> = "\u{feff}sctl_abc7\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [
            b"sctl_abc7",
            "\u{feff}sctl_abc7\r\n".as_bytes(),
            b"sensorctl join sctl_abc7\n",
            b"T=\"sctl_abc7\"",
            &utf16,
        ] {
            assert_eq!(read(saved).unwrap(), "sctl_abc7");
        }
        assert!(read(b"password").unwrap_err().message.ends_with("has no token"));
    }

    #[tokio::test]
    async fn a_context_keeps_the_keys_of_all_gateways() {
        let maker = closed("local = []").await;
        maker.admit(Hash::of(b"another"), "gw-2");
        let token = maker.token(Role::Read).to_string();
        let (saved, addrs) = keep(&token, Vec::new()).await.unwrap();
        assert_eq!(addrs, *std::slice::from_ref(&maker.addr));
        assert!(saved.keys.contains(&Hash::of(b"another")), "{saved:?}");
        assert!(!format!("{saved:?}").contains("sctl_"));
        let removed = Token::new(TokenKind::Client, &maker.keyring.key(), [maker.addr.as_str().into()]);
        let refused = keep(&removed.to_string(), Vec::new()).await.unwrap_err();
        assert!(refused.message.contains("not valid here"), "{}", refused.message);
        let joins = Token::new(TokenKind::Gateway, &maker.keyring.key(), [maker.addr.as_str().into()]);
        assert!(keep(&joins.to_string(), Vec::new()).await.unwrap_err().hint.unwrap().contains("sensorctl join"));
    }
}
