//! Keys, tokens and access modes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::kinds::{GatewayState, TokenRight};
use sensorctl_values::id::Hash;

/// `GET /v1/roster`: the gateways of a closed cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayKeys {
    /// `sensorctl/roster/v1`.
    pub schema: String,
    /// False if the cluster is open. The list is then empty.
    pub closed: bool,
    /// Every gateway that belongs to it, by name.
    pub gateways: Vec<GatewayKey>,
}

/// A gateway that belongs to a closed cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayKey {
    /// Its name.
    pub id: String,
    /// Its region, if that is known.
    pub region: Option<String>,
    /// The SHA-256 of its public key (SubjectPublicKeyInfo), in hexadecimal digits.
    #[schemars(with = "String")]
    pub key: Hash,
    /// The key hash in the format of `curl --pinnedpubkey`.
    pub pin: String,
    /// Where its API is, if that is known.
    pub api: Option<String>,
    /// True if it is at risk of theft: it never votes, and cannot admit others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outpost: bool,
    /// When it was admitted.
    pub since: Time,
    /// The gateway that admitted it.
    pub by: String,
}

/// Body of `POST /v1/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WantedToken {
    /// What its holder may do: `join` as a gateway, or `read`, `write` or `admin` as a client.
    pub may: TokenRight,
    /// The name of the token; with `join`, the one that the gateway has to take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// With `join`, the region that the gateway has to belong to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// With `join`, how many gateways may use it. Default: one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
    /// How long it is valid. Default: an hour with `join`, otherwise forever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_ms: Option<u64>,
    /// With `join`, whether the gateway comes in as an outpost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outpost: bool,
    /// With `join` and a `region`, whether the gateway's uplink is metered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metered: bool,
    /// With `join` and a `region`, whether the gateway's uplink is filtered. `metered` takes precedence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
    /// With `join` and a `region` that is neither metered nor filtered, the gateway's setting `node.direct_links`.
    /// Default: that of the region's other gateways.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub direct_links: Option<bool>,
}

/// The response to `POST /v1/tokens`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MadeToken {
    /// `sensorctl/token/v1`.
    pub schema: String,
    /// The token itself. It cannot be retrieved again.
    pub token: String,
    /// What its holder may do.
    pub may: TokenRight,
    /// Its name, if it is a client's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// When it expires, if it does, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Whether a gateway that joins with it, and asks for no name, is named by the digits of its key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub names_by_key: bool,
}

/// Answer to `POST /v1/invitations`: a link that lets one browser in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Invitation {
    /// `sensorctl/invitation/v1`.
    pub schema: String,
    /// Where this gateway's API is, if others can reach it.
    pub api: Option<String>,
    /// The path of the link. It cannot be retrieved again.
    pub path: String,
    /// Until when it works, in milliseconds since 1970; null in an open cluster, where browsers need no link.
    pub until_ms: Option<u64>,
}

/// `GET /v1/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tokens {
    /// `sensorctl/tokens/v1`.
    pub schema: String,
    /// False if the cluster is open: tokens mean nothing there.
    #[serde(default)]
    pub closed: bool,
    /// The valid tokens, oldest first.
    pub tokens: Vec<TokenRow>,
    /// From `sensorctl token ls`: the gateways that did not report when tokens were last used there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
}

/// A token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenRow {
    /// Its name.
    pub name: String,
    /// What its holder may do.
    pub may: TokenRight,
    /// The gateway that made it.
    pub by: String,
    /// When the token was made.
    pub at: Time,
    /// Who requested the token from that gateway: `the owner`, `token NAME`, … Early builds of 0.1.0 did not record
    /// this.
    #[serde(default)]
    pub actor: Option<String>,
    /// True if the gateway that made it has been removed.
    #[serde(default)]
    pub by_removed: bool,
    /// When it expires, if it does.
    #[serde(default)]
    pub until: Option<Time>,
    /// When it was last used. For a client's token the API tells the last use at the gateway that answers.
    #[serde(default)]
    pub last_used: Option<Time>,
    /// With `join`, how many gateways may still use it.
    #[serde(default)]
    pub uses_left: Option<u32>,
}

/// `GET /v1/access`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessState {
    /// `sensorctl/access/v1`.
    pub schema: String,
    /// True if only gateways on the roster may use links between gateways.
    pub links_closed: bool,
    /// True if clients elsewhere need a token.
    pub api_closed: bool,
    /// The gateways that the answering one knows.
    pub gateways: Vec<KeyRow>,
    /// Machines that used the API of the answering gateway within a day, and would need a token if it were closed.
    pub callers: Vec<CallerRow>,
    /// True if local administration is limited to root and the gateway's user.
    #[serde(default)]
    pub admin_closed: bool,
    /// True if every program on the machine of the answering gateway may administer the closed cluster.
    #[serde(default)]
    pub local_admin: bool,
    /// True if service accounts on the machines of gateways need a token.
    #[serde(default)]
    pub services_closed: bool,
    /// True if service accounts on the machine of the answering gateway use the closed cluster without a token. Together
    /// with `services_closed`, it means that the kernel there does not name users.
    #[serde(default)]
    pub local_services: Option<bool>,
    /// The data directory of the answering gateway, and its configuration with secrets, if every user there can read them.
    #[serde(default)]
    pub public_files: Vec<String>,
    /// Local writes that the answering gateway has refused since its start, because their socket had closed before it
    /// could find their user. It is 0 again a day after the last one.
    #[serde(default)]
    pub closed_socket_writes: u64,
}

/// A gateway and its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyRow {
    /// Its name.
    pub id: String,
    /// Its region.
    pub region: String,
    /// `alive`, `suspect` or `dead`.
    pub liveness: GatewayState,
    /// The key that it advertises; none if its version is too old.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub key: Option<Hash>,
}

/// A machine that used the API without a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallerRow {
    /// Its address.
    pub addr: String,
    /// Milliseconds since its last request.
    pub last_ms: u64,
    /// Number of its requests since the gateway started.
    pub requests: u64,
}

/// The body of `PUT /v1/access`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WantedAccess {
    /// Whether links between gateways are to be closed.
    pub links_closed: bool,
    /// Whether the API is to be closed.
    pub api_closed: bool,
}

/// Body of `PUT /v1/access/admin`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WantedAdmin {
    /// Whether administration without a token is to be limited to root and the gateway's user.
    pub admin_closed: bool,
}

/// Body of `PUT /v1/access/services`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WantedServices {
    /// Whether service accounts on the machines of gateways are to need a token.
    pub services_closed: bool,
}

/// What the page sends when such a link is opened.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Opened {
    pub secret: String,
}
