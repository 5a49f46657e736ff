//! Commands to this gateway's node, each with the type of its reply. A refusal or a redirect becomes a [`Failure`].

use std::time::Duration;

use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::interface::event::{Ack, Command, RefusedCommand, Reply};
use sensorctl_core::interface::hard_state::Position;
use sensorctl_core::interface::message::test_entry::Arrival;
use sensorctl_values::id::NodeId;

/// Time that a busy node may take beyond a test entry's timeout.
const TEST_ENTRY_MARGIN: Duration = Duration::from_secs(10);
/// How long a linearizable read may wait for a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

impl Api {
    /// Carries out a command that has no result.
    pub(super) async fn run(&self, command: Command, timeout: Duration) -> Result<(), Failure> {
        self.ask(command, timeout).await.map(drop)
    }

    /// The newest committed checkpoint of the region, or of the `top` level.
    pub(super) async fn latest(&self, linearizable: bool, top: bool) -> Result<Option<Position>, Failure> {
        match self.ask(Command::Latest { linearizable, top }, READ_TIMEOUT).await? {
            Reply::Latest { latest } => Ok(latest),
            other => unreachable!("{other:?} is no checkpoint"),
        }
    }

    /// Writes a test entry, and waits until it has reached the `awaited` gateways.
    pub(super) async fn send_test_entry(
        &self,
        awaited: Vec<NodeId>,
        timeout: Duration,
    ) -> Result<Vec<Arrival>, Failure> {
        match self.ask(Command::TestEntry { timeout, awaited }, timeout + TEST_ENTRY_MARGIN).await? {
            Reply::TestEntryArrivals { arrivals } => Ok(arrivals),
            other => unreachable!("{other:?} is no result of a test entry"),
        }
    }

    /// Sends the client to the leader.
    pub(super) async fn redirect(&self, leader: &NodeId) -> Failure {
        let wanted = leader.clone();
        match self.node.inspect(move |node, _| node.replica().member(&wanted)?.api.clone()).await {
            Ok(address) => Failure::redirect(leader.as_str(), address.map(|address| address.to_string())),
            Err(error) => error.into(),
        }
    }

    /// Fails if the reply is a refusal or a redirect.
    pub(super) async fn accepted(&self, reply: Reply) -> Result<Reply, Failure> {
        match reply {
            Reply::Redirect { leader } => Err(self.redirect(&leader).await),
            Reply::Refused { why } => Err(why.into()),
            reply => Ok(reply),
        }
    }

    async fn ask(&self, command: Command, timeout: Duration) -> Result<Reply, Failure> {
        self.accepted(self.node.ask(command, timeout).await?).await
    }
}

/// The stamps in the reply to a write of readings, and the level that it has reached.
pub(super) fn written(reply: Reply) -> Result<(Vec<Hlc>, Ack), RefusedCommand> {
    match reply {
        Reply::Put { stamps, ack } => Ok((stamps, ack)),
        Reply::Refused { why } => Err(why),
        other => unreachable!("{other:?} is no reply to a write"),
    }
}
