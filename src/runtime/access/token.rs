//! The text of tokens: `sctl_` and base32 in small letters, which survives being pasted, wrapped and read aloud.
//!
//! | bytes | hold |
//! |---|---|
//! | 1 | the kind |
//! | 16 | the secret |
//! | 16 | the first half of the key of the gateway that made it |
//! | 1 | how many addresses follow, at most three |
//! | 7, 19, or 2 and its length | an address: 4 or 6, IP address and port; 0, length and text |
//! | 4 | the first bytes of the SHA-256 of all before |

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use data_encoding::BASE32_NOPAD_NOCASE;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::entropy;
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::params::UplinkKind;
use sensorctl_values::id::Hash;

const PREFIX: &str = "sctl_";
const ADDRS_MAX: usize = 3;
const CHECK_BYTES: usize = 4;

/// Why a token cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is no token.
    #[error("this is not a token: a token begins with {PREFIX}")]
    Other,
    /// Characters are missing or wrong.
    #[error("this token is incomplete: copy the whole line")]
    Incomplete,
    /// The token is intact, but of a kind unknown to this version.
    #[error("this token was made by a newer version: upgrade sensorctl")]
    Newer,
}

/// What a token is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Lets new gateways in.
    Gateway,
    /// Lets a client use the API.
    Client,
}

/// A credential that a gateway issues to a new gateway or a client.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// Whether the token is for a gateway or a client.
    pub kind: Kind,
    /// The uplink of the gateway that it is for.
    pub uplink: UplinkKind,
    /// That gateway's setting `node.direct_links`. Only a token for an unmetered uplink carries it.
    pub direct_links: Option<bool>,
    secret: Secret,
    key: [u8; 16],
    addrs: Vec<Addr>,
}

/// A token's secret. In JSON it is base32, like the token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Secret([u8; 16]);

impl Secret {
    /// The secret that [`Secret::letters`] has written, in any case.
    pub fn parse(letters: &str) -> Option<Self> {
        BASE32_NOPAD_NOCASE.decode(letters.as_bytes()).ok()?.try_into().ok().map(Self)
    }

    /// The id of the secret's token in the roster.
    pub fn id(&self) -> Hash {
        Hash::of(&self.0)
    }

    /// The secret as plain text.
    pub fn letters(&self) -> String {
        letters(&self.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&self.letters())
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<str>::deserialize(d)?;
        Self::parse(&text).ok_or_else(|| serde::de::Error::custom("invalid token secret"))
    }
}

impl Token {
    /// A new token issued by the gateway with this key. It includes the first three addresses.
    pub fn new(kind: Kind, key: &Hash, addrs: impl IntoIterator<Item = Addr>) -> Self {
        let addrs = addrs.into_iter().filter(|addr| addr.len() <= usize::from(u8::MAX)).take(ADDRS_MAX).collect();
        Self {
            kind,
            uplink: UplinkKind::Unmetered,
            direct_links: None,
            secret: Secret(entropy::bits().to_le_bytes()),
            key: half(key),
            addrs,
        }
    }

    /// Its id in the roster: the SHA-256 of its secret.
    pub fn id(&self) -> Hash {
        self.secret.id()
    }

    /// The token's secret.
    pub fn secret(&self) -> Secret {
        self.secret
    }

    /// The issuer's addresses.
    pub fn addrs(&self) -> &[Addr] {
        &self.addrs
    }

    /// True if the gateway with this key issued the token.
    pub fn is_of(&self, key: &Hash) -> bool {
        self.key == half(key)
    }

    fn read(mut bytes: &[u8]) -> Option<Self> {
        let (kind, uplink, direct_links) = match take(&mut bytes)? {
            [1] => (Kind::Gateway, UplinkKind::Unmetered, None),
            [2] => (Kind::Client, UplinkKind::Unmetered, None),
            [3] => (Kind::Gateway, UplinkKind::Metered, None),
            [4] => (Kind::Gateway, UplinkKind::Filtered, None),
            [5] => (Kind::Gateway, UplinkKind::Unmetered, Some(true)),
            [6] => (Kind::Gateway, UplinkKind::Unmetered, Some(false)),
            _ => return None,
        };
        let secret = take(&mut bytes)?;
        let key = take(&mut bytes)?;
        let [count] = take(&mut bytes)?;
        let addrs = (0..count).map(|_| read_addr(&mut bytes)).collect::<Option<_>>()?;
        bytes.is_empty().then_some(Self { kind, uplink, direct_links, secret: Secret(secret), key, addrs })
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::Gateway if self.uplink == UplinkKind::Metered => 3,
            Kind::Gateway if self.uplink == UplinkKind::Filtered => 4,
            Kind::Gateway if self.direct_links == Some(true) => 5,
            Kind::Gateway if self.direct_links == Some(false) => 6,
            Kind::Gateway => 1,
            Kind::Client => 2,
        };

        let mut bytes = vec![kind];
        bytes.extend(self.secret.0);
        bytes.extend(self.key);
        bytes.push(self.addrs.len() as u8);
        for addr in &self.addrs {
            write_addr(addr, &mut bytes);
        }
        bytes.extend(check(&bytes));

        write!(f, "{PREFIX}{}", letters(&bytes))
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        // A terminal that wraps lines may insert line breaks into the copied text.
        let text: String = text.split_whitespace().collect();
        let has_prefix = text.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX));
        if !has_prefix {
            return Err(TokenError::Other);
        }

        let letters = &text[PREFIX.len()..];
        let bytes = BASE32_NOPAD_NOCASE.decode(letters.as_bytes()).map_err(|_| TokenError::Incomplete)?;
        let (payload, found) = bytes.split_last_chunk::<CHECK_BYTES>().ok_or(TokenError::Incomplete)?;
        if check(payload) != *found {
            return Err(TokenError::Incomplete);
        }
        Self::read(payload).ok_or(TokenError::Newer)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("kind", &self.kind).field("addrs", &self.addrs).finish_non_exhaustive()
    }
}

fn letters(bytes: &[u8]) -> String {
    BASE32_NOPAD_NOCASE.encode(bytes).to_ascii_lowercase()
}

fn half(key: &Hash) -> [u8; 16] {
    *key.as_bytes().first_chunk().expect("16 is half of 32")
}

fn check(bytes: &[u8]) -> [u8; CHECK_BYTES] {
    *Hash::of(bytes).as_bytes().first_chunk().expect("a hash is longer than this prefix")
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

fn write_addr(addr: &Addr, bytes: &mut Vec<u8>) {
    // Use the binary form only for addresses that round-trip exactly.
    match addr.parse::<SocketAddr>().ok().filter(|parsed| parsed.to_string() == **addr) {
        Some(SocketAddr::V4(v4)) => {
            bytes.push(4);
            bytes.extend(v4.ip().octets());
            bytes.extend(v4.port().to_be_bytes());
        }
        Some(SocketAddr::V6(v6)) if v6.scope_id() == 0 => {
            bytes.push(6);
            bytes.extend(v6.ip().octets());
            bytes.extend(v6.port().to_be_bytes());
        }
        _ => {
            bytes.extend([0, addr.len() as u8]);
            bytes.extend(addr.as_bytes());
        }
    }
}

fn read_addr(bytes: &mut &[u8]) -> Option<Addr> {
    let ip: std::net::IpAddr = match take(bytes)? {
        [4] => Ipv4Addr::from(take::<4>(bytes)?).into(),
        [6] => Ipv6Addr::from(take::<16>(bytes)?).into(),
        [0] => {
            let [len] = take(bytes)?;
            let (text, rest) = bytes.split_at_checked(len.into())?;
            *bytes = rest;
            return Some(std::str::from_utf8(text).ok()?.into());
        }
        _ => return None,
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes(take(bytes)?)).to_string().into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn token(addrs: &[&str]) -> Token {
        Token::new(Kind::Gateway, &Hash::of(b"key"), addrs.iter().map(|addr| Addr::from(*addr)))
    }

    #[test]
    fn a_token_round_trips_however_it_was_pasted() {
        let created = token(&["10.0.0.7:7401", "[fd00::7]:7401", "gw-1.example:7401", "10.0.0.8:7401"]);
        let text = created.to_string();
        assert_eq!(created.addrs().len(), 3);
        let (first, rest) = text.split_at(40);
        for pasted in [text.clone(), format!("  {text}\n"), format!("{first}\r\n{rest}"), text.to_uppercase()] {
            assert_eq!(pasted.parse::<Token>().as_ref(), Ok(&created), "{pasted}");
        }
        assert!(created.is_of(&Hash::of(b"key")) && !created.is_of(&Hash::of(b"another")));
        assert_eq!(token(&["10.0.0.7:7401"]).to_string().len(), 77);
    }

    #[test]
    fn a_token_carries_the_choice_of_direct_links_and_without_one_is_of_the_released_kind() {
        for (direct_links, kind) in [(None, 1), (Some(true), 5), (Some(false), 6)] {
            let text = Token { direct_links, ..token(&["gw-1:7401"]) }.to_string();
            assert_eq!(text.parse::<Token>().unwrap().direct_links, direct_links);
            assert_eq!(BASE32_NOPAD_NOCASE.decode(&text.as_bytes()[PREFIX.len()..]).unwrap()[0], kind);
        }
    }

    #[test]
    fn a_cut_or_changed_text_is_incomplete() {
        let text = token(&["10.0.0.7:7401", "gw-1:7401"]).to_string();
        for end in PREFIX.len()..text.len() {
            assert_eq!(text[..end].parse::<Token>(), Err(TokenError::Incomplete), "{end}");
            let other = if &text[end..=end] == "a" { "b" } else { "a" };
            let changed = format!("{}{other}{}", &text[..end], &text[end + 1..]);
            assert_eq!(changed.parse::<Token>(), Err(TokenError::Incomplete), "{changed}");
        }
        for other in ["", "sctl", "é", "gw-1:7401"] {
            assert_eq!(other.parse::<Token>(), Err(TokenError::Other));
        }
    }

    #[test]
    fn a_kind_of_a_later_version_is_not_taken_for_damage() {
        let mut bytes = vec![9, 1, 2, 3];
        bytes.extend(check(&bytes));
        let text = format!("{PREFIX}{}", BASE32_NOPAD_NOCASE.encode(&bytes));
        assert_eq!(text.parse::<Token>(), Err(TokenError::Newer));
    }

    #[test]
    fn the_secret_is_in_no_log() {
        let created = token(&["gw-1:7401"]);
        assert_eq!(format!("{created:?}"), r#"Token { kind: Gateway, addrs: ["gw-1:7401"], .. }"#);
    }

    proptest! {
        #[test]
        fn any_address_comes_back_letter_for_letter(addrs in proptest::collection::vec(".{0,60}", 0..3)) {
            let made = Token::new(Kind::Client, &Hash::of(b"key"), addrs.into_iter().map(Addr::from));
            prop_assert_eq!(made.to_string().parse::<Token>(), Ok(made));
        }
    }
}
