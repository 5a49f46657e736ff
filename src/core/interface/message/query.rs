//! Requests to the API of another gateway, and their answers, on their way over the links.

use serde::{Deserialize, Serialize};

use crate::data::base64_bytes;
use crate::data::roster::Role;
use sensorctl_values::id::NodeId;

/// A request, or a request for the next part of its response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// Chosen at random by the requester. All parts of the response carry the same id.
    pub id: u64,
    /// The gateway that is to answer.
    pub to: NodeId,
    /// The gateways on the way so far, the requester first.
    pub route: Vec<NodeId>,
    /// Gateways that were dead ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub avoid: Vec<NodeId>,
    /// The client's role, as verified by the requester.
    pub role: Role,
    /// What is wanted.
    pub ask: Ask,
}

/// What a [`Query`] wants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Ask {
    /// The first part of the answer to this HTTP request.
    Start {
        method: String,
        path: String,
        #[serde(default, with = "base64_bytes", skip_serializing_if = "Vec::is_empty")]
        body: Vec<u8>,
    },
    /// The part with this number.
    Part(u64),
    /// That the recipient holds this copy of a shared receiver. It has secrets, and takes only a direct link (Q6).
    Hold(#[serde(with = "base64_bytes")] Vec<u8>),
}

/// The answer to one [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryAnswer {
    /// The id of the query.
    pub id: u64,
    /// The responding gateway. Only a failure or an interruption may come from a gateway other than the target.
    pub by: NodeId,
    /// The gateways that are left on the way back, the requester first.
    pub route: Vec<NodeId>,
    /// The answer itself.
    pub outcome: Outcome,
}

/// The status of the part by which a gateway on the way reports a broken link: Bad Gateway.
const INTERRUPTED: u16 = 502;

impl QueryAnswer {
    /// Says that a link broke after `by` had sent a query on it, so the query may have been carried out.
    ///
    /// A failure would tell the requester that nothing has happened. So this is a part with the status 502 from another
    /// gateway than the recipient, which is also the form that 0.3.0 sends and expects.
    pub(crate) fn interruption(id: u64, by: NodeId, route: Vec<NodeId>) -> Self {
        Self { id, by, route, outcome: Outcome::Part(Part { status: INTERRUPTED, ..Part::default() }) }
    }

    /// True if this reports a broken link on the way to `recipient`.
    pub fn is_interruption(&self, recipient: &NodeId) -> bool {
        self.by != *recipient && matches!(&self.outcome, Outcome::Part(part) if part.status == INTERRUPTED)
    }
}

/// What a [`QueryAnswer`] brings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// A part of the HTTP response.
    Part(Part),
    /// Why there is no answer.
    Failed(String),
}

/// A part of an HTTP response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Counts the parts from 0.
    pub number: u64,
    /// The HTTP status.
    pub status: u16,
    /// HTTP headers, in the first part.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
    /// This part of the body, compressed by DEFLATE.
    #[serde(with = "base64_bytes")]
    pub data: Vec<u8>,
    /// Whether more parts follow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
}
