//! Blocks that checkpoints name and no gateway has, and the acceptance of losses.

use std::io;
use std::time::Duration;

use crate::history::checkpointed::{Ledger, Reader, Record};
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_core::data::roster::{AcceptedLoss, Roster};
use sensorctl_core::interface::event::Command;
use sensorctl_core::node::Node;
use sensorctl_core::services::coverage::{self, Shortfall};
use sensorctl_runtime::history::{Damage, lost};
use sensorctl_runtime::task;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Now;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// Follows the region's ledger. Runs until the node stops.
pub(crate) async fn follow_checkpoints(api: Api) -> Result<(), Failure> {
    // Queries wait for the first round, which holds this lock.
    let mut record = api.checkpointed.record.lock().await;
    if api.node.inspect(|node, _| node.history().is_none()).await? {
        return Ok(());
    }
    let storage = api.node.storage().clone();
    *record = task::spawn_blocking(move || Record::open(storage.dir())).await?;
    if record.is_upgrading {
        // Reading a whole ledger takes long, and no answer names what it finds.
        publish(&api, &record);
    }

    let mut reader = Reader::default();
    loop {
        if let Some(ledger) = api.node.inspect(ledger_of).await? {
            if !reader.is_done(&record, &ledger) {
                (reader, *record) = read(&api, reader, record.clone(), ledger).await?;
            }
            if record.is_upgrading {
                // If this fails, the next round tries again.
                let _ = accept_earlier_losses(&api, &mut record).await;
            }
        }
        publish(&api, &record);

        drop(record);
        tokio::time::sleep(POLL_INTERVAL).await;
        record = api.checkpointed.record.lock().await;
    }
}

fn ledger_of(node: &Node, _: Now) -> Option<Ledger> {
    Some(Ledger {
        id: (node.cluster()?, node.params().region.clone()),
        committed: node.group()?.hard().committed?.index,
        has_gaps: node.has_ledger_gaps(),
    })
}

async fn read(api: &Api, mut reader: Reader, mut record: Record, ledger: Ledger) -> Result<(Reader, Record), Failure> {
    let storage = api.node.storage().clone();
    let reading = task::spawn_blocking(move || {
        if let Err(error) = reader.read(&mut record, &storage, &ledger) {
            tracing::debug!(err = %error, "cannot read which blocks the checkpoints name");
        }
        (reader, record)
    });
    Ok(reading.await?)
}

/// After an upgrade, accepts what is lost already, once all gateways have announced their chains.
async fn accept_earlier_losses(api: &Api, record: &mut Record) -> Result<(), Failure> {
    let chains = record.chains.clone();
    let find = move |node: &Node, _| coverage::has_heard_all(node).then(|| coverage::shortfalls(node, &chains));
    let Some(found) = api.node.inspect(find).await? else { return Ok(()) };

    let mut upgraded = record.clone();
    upgraded.is_upgrading = false;
    record_acceptance(api, &mut upgraded, found.iter().map(Shortfall::acceptance).collect()).await?;
    *record = upgraded;
    Ok(())
}

/// The shortfalls that answers name. After a start, this waits until the ledger is read.
pub(in crate::http) async fn current(api: &Api) -> Result<Vec<Shortfall>, Failure> {
    if api.checkpointed.published().is_none() {
        drop(api.checkpointed.record.lock().await);
    }
    known(api).await
}

/// The shortfalls found so far that are not accepted, and not part of a loss whose period is recorded.
pub(in crate::http) async fn known(api: &Api) -> Result<Vec<Shortfall>, Failure> {
    let Some(record) = api.checkpointed.published() else { return Ok(Vec::new()) };
    let mut found = unaccepted(api, &record).await?;

    let roster = api.keyring.roster();
    let founders = &api.node.params().initial_voters;
    found.retain(|Shortfall { chain, sealed_by, .. }| {
        let restored = roster.losses().filter(|loss| loss.node == chain.node).map(|loss| loss.period);
        let mut recorded = restored.chain(roster.disks_replaced_alone(&chain.node, founders));
        !recorded.any(|period| period.contains(sealed_by))
    });
    Ok(found)
}

async fn unaccepted(api: &Api, record: &Record) -> Result<Vec<Shortfall>, Failure> {
    if record.is_upgrading {
        return Ok(Vec::new());
    }

    let chains = record.chains.clone();
    let mut found = api.node.inspect(move |node, _| coverage::shortfalls(node, &chains)).await?;
    let roster = api.keyring.roster();
    found.retain(|shortfall| !is_accepted(record, &roster, &shortfall.acceptance()));
    Ok(found)
}

/// What a user can do about the lost blocks of a gateway.
pub(in crate::http) fn advice(node: &str) -> String {
    format!(
        "the history lacks blocks of {node}. If no gateway or backup has them, accept that with \
         `sensorctl history accept-loss {node}`"
    )
}

/// Accepts all losses of a gateway's readings that are known here. Returns true if there were any.
pub(in crate::http) async fn accept(api: &Api, node: &NodeId) -> Result<bool, Failure> {
    let mut record = api.checkpointed.record.lock().await;
    let mut losses: Vec<_> = unaccepted(api, &record).await?.iter().map(Shortfall::acceptance).collect();
    let mut damage = api.node.history().damage();
    let beyond_repair = api.node.inspect(move |node, _| {
        damage.retain(|it| node.history().is_some_and(|history| history.is_beyond_repair(&it.chain, it.number)));
        damage
    });
    losses.extend(beyond_repair.await?.iter().map(acceptance_of));
    losses.retain(|loss| loss.chain.node == *node);

    let mut has_accepted = !losses.is_empty();
    if has_accepted {
        record_acceptance(api, &mut record, losses).await?;
        publish(api, &record);
    }

    let about: Vec<_> = api.keyring.roster().losses().filter(|loss| loss.node == *node).map(|loss| loss.id).collect();
    if !about.is_empty() && !is_outpost(api) {
        api.run(Command::Revoke { about }, COMMAND_TIMEOUT).await?;
        has_accepted = true;
    }

    if *node == api.node.params().node {
        let (history, storage) = (api.node.history().clone(), api.node.storage().clone());
        let own = move || -> io::Result<bool> {
            let had_gaps = history.accept_gaps()?;
            Ok(storage.dir().map_or(Ok(false), lost::accept)? || had_gaps)
        };
        has_accepted |= task::spawn_blocking(own).await?.map_err(cannot_record)?;
    }
    Ok(has_accepted)
}

/// Records these losses as accepted: on the roster, from which new disks learn of them, and on this disk.
async fn record_acceptance(api: &Api, record: &mut Record, losses: Vec<AcceptedLoss>) -> Result<(), Failure> {
    for loss in &losses {
        if !is_outpost(api) && !api.keyring.roster().accepts(loss) {
            let (token, grant) = loss.note();
            api.run(Command::Grant { token, grant }, COMMAND_TIMEOUT).await?;
        }
    }

    record.accepted.extend(losses);
    let (record, storage) = (record.clone(), api.node.storage().clone());
    task::spawn_blocking(move || record.store(storage.dir())).await?.map_err(cannot_record)
}

/// Lets answers and the store follow the record and the roster.
fn publish(api: &Api, record: &Record) {
    api.checkpointed.publish(record);
    let roster = api.keyring.roster();
    api.node.history().accept_damage(|damage| is_accepted(record, &roster, &acceptance_of(damage)));
}

fn acceptance_of(damage: &Damage) -> AcceptedLoss {
    AcceptedLoss { chain: damage.chain.clone(), first: damage.number, last: damage.number }
}

fn is_accepted(record: &Record, roster: &Roster, loss: &AcceptedLoss) -> bool {
    record.accepted.iter().any(|accepted| accepted.covers(loss)) || roster.accepts(loss)
}

fn is_outpost(api: &Api) -> bool {
    api.keyring.roster().outposts().any(|outpost| *outpost == api.node.params().node)
}

fn cannot_record(error: io::Error) -> Failure {
    Failure::refused(format!("cannot record the accepted loss: {error}")).hint("check the gateway's disk")
}
