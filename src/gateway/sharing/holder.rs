//! The holder's part: it stores copies, deletes those that their owners have withdrawn, and lists the rest in `@copies`.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use tracing::{info, warn};

use crate::sharing::copy::ReceiverCopy;
use crate::sharing::folder::{self, Held};
use crate::sharing::{Sharing, marks, pause, published};
use sensorctl_core::data::system::{self, Copies};
use sensorctl_core::interface::event::Command;
use sensorctl_core::interface::message::query::{Ask, Outcome, Part, Query};
use sensorctl_core::node::Node;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_runtime::task;

const COPIES_MAX: usize = 64;

/// Why a copy is not stored or checked. The owner gets this text, so it quotes no setting.
#[derive(Debug, thiserror::Error)]
enum HoldError {
    #[error("the settings do not work there; it may lack their time zone")]
    Unusable,
    #[error("it holds a copy of that name for another gateway")]
    Taken,
    #[error("it holds {COPIES_MAX} copies already")]
    TooMany,
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Node(#[from] AskError),
}

pub(super) async fn run(sharing: &Sharing, dir: &Path, node: &NodeHandle) {
    let mut own = sharing.own.subscribe();
    let mut incoming = node.incoming_copies();
    let mut has_warned = false;
    loop {
        match check(sharing, dir, node).await {
            Ok(()) => has_warned = false,
            Err(HoldError::Node(AskError::Stopped)) => return,
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                warn!(err = %error, "cannot check the copies of receivers");
            }
            Err(_) => {}
        }

        let is_idle = sharing.copies.lock().is_empty();
        tokio::select! {
            () = pause(&mut own, is_idle) => {}
            Some(query) = incoming.recv() => {
                let outcome = match store(dir, node, &query).await {
                    Ok(()) => Outcome::Part(Part { status: 204, ..Part::default() }),
                    Err(error) => Outcome::Failed(error.to_string()),
                };
                node.answer_query(&query, outcome).await;
            }
        }
    }
}

async fn store(dir: &Path, node: &NodeHandle, query: &Query) -> Result<(), HoldError> {
    let Ask::Hold(json) = &query.ask else { return Err(HoldError::Unusable) };
    let copy = serde_json::from_slice::<ReceiverCopy>(json).ok();
    let copy = copy.filter(|copy| copy.settings.is_usable() && query.route == [copy.owner.node.clone()]);
    let copy = copy.ok_or(HoldError::Unusable)?;

    let mut held = on_disk(dir, folder::read).await?;
    if let Some(ReceiverCopy { owner, .. }) = held.remove(copy.settings.name())
        && owner.node != copy.owner.node
        && !node.inspect(move |node, _| published::is_gone(node, &owner)).await?
    {
        return Err(HoldError::Taken);
    }
    if held.len() >= COPIES_MAX {
        return Err(HoldError::TooMany);
    }
    Ok(on_disk(dir, move |dir| folder::write(dir, &copy)).await?)
}

/// Brings the receivers in use and `@copies` in line with the folder, and that with the owners.
async fn check(sharing: &Sharing, dir: &Path, node: &NodeHandle) -> Result<(), HoldError> {
    let mut held = on_disk(dir, folder::read).await?;
    for (name, copy) in held.clone() {
        let (is_withdrawn, is_orphan) =
            node.inspect(move |node, _| (is_withdrawn(node, &copy), published::is_gone(node, &copy.owner))).await?;

        // A gateway on which an orphan is added again is its new owner.
        let receiver = name.clone();
        let is_adopted = is_orphan && on_disk(dir, move |dir| marks::read(dir, &receiver)).await?.is_some();
        if is_withdrawn || is_adopted {
            let file = folder::file_of(&name);
            on_disk(dir, move |dir| fs::remove_file(dir.join(file))).await?;
            info!(receiver = name, "has deleted the copy of a receiver");
            held.remove(&name);
        }
    }

    let with_secrets = held.clone();
    on_disk(dir, move |dir| folder::update_secrets(dir, &with_secrets)).await?;
    publish(sharing, node, &held).await?;

    let settings = folder::settings(dir, &held);
    if std::mem::replace(&mut *sharing.copies.lock(), settings.clone()) != settings {
        sharing.copies_changed.notify_one();
    }
    Ok(())
}

/// Whether the owner, with the same disk, has said since that this gateway is not to hold the copy.
fn is_withdrawn(node: &Node, copy: &ReceiverCopy) -> bool {
    published::shares(node, &copy.owner.node).is_some_and(|(stamp, shares)| {
        let is_named = shares.holders.get(copy.settings.name()).is_some_and(|all| all.contains(&node.params().node));
        shares.store == copy.owner.store && stamp > copy.stamp && !is_named
    })
}

async fn publish(sharing: &Sharing, node: &NodeHandle, held: &Held) -> Result<(), AskError> {
    let own: BTreeSet<String> = sharing.own.borrow().iter().map(|send| send.name.clone()).collect();
    let copies = Copies {
        owners: held.iter().map(|(name, copy)| (name.clone(), copy.owner.clone())).collect(),
        unused: own.into_iter().filter(|name| held.contains_key(name)).collect(),
    };

    let wanted = copies.clone();
    let is_outdated = move |node: &Node, _| {
        let me = &node.params().node;
        let is_needed = !wanted.owners.is_empty() || published::entry(node, me, system::COPIES).is_some();
        is_needed && node.start().is_some() && published::copies(node, me) != Some(wanted)
    };
    if node.inspect(is_outdated).await? {
        node.order(Command::PublishCopies { copies }).await?;
    }
    Ok(())
}

async fn on_disk<T: Send + 'static>(
    dir: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let dir = dir.to_owned();
    task::spawn_blocking(move || work(&dir)).await?
}
