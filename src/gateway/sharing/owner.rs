//! The owner's part: it names the holders in `@shares`, and keeps their copies current.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;

use tracing::{info, warn};

use crate::sharing::choice::{ATTEMPTS, Peers};
use crate::sharing::copy::{PackError, Packed, ReceiverCopy};
use crate::sharing::{Sharing, marks, pause, published};
use sensorctl_config::SendConfig;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::roster::Role;
use sensorctl_core::data::system::Shares;
use sensorctl_core::interface::event::Command;
use sensorctl_core::interface::message::query::Ask;
use sensorctl_core::node::Node;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_runtime::{entropy, task};
use sensorctl_values::id::{NodeId, Voter};

const TIMEOUT: Duration = Duration::from_secs(5);

/// A receiver with a mark.
struct Marked {
    name: String,
    holder: Option<Voter>,
    settings: Result<Packed, PackError>,
}

/// A copy for one start of one gateway. After a restart it is sent again, since that disk may have been rolled back.
#[derive(PartialEq)]
struct Delivery {
    to: Voter,
    start: Hlc,
    settings: Packed,
}

/// What an owner remembers of a receiver.
#[derive(Default)]
struct Progress {
    delivered: Option<Delivery>,
    /// The failed deliveries since the last that succeeded.
    failures: BTreeMap<NodeId, u32>,
}

pub(super) async fn run(sharing: &Sharing, dir: &Path, node: &NodeHandle) {
    let mut own = sharing.own.subscribe();
    let mut progress = BTreeMap::new();
    loop {
        let knows_all = sharing.knows_all_receivers();
        let (sends, path) = (own.borrow_and_update().clone(), dir.to_owned());
        let is_idle = sends.is_empty();

        // Marks that cannot be read withdraw no copy.
        if let Ok(Ok(marked)) = task::spawn_blocking(move || read_marked(&path, &sends, knows_all)).await
            && let Err(AskError::Stopped) = share(dir, node, marked, &mut progress).await
        {
            return;
        }
        pause(&mut own, is_idle).await;
    }
}

fn read_marked(dir: &Path, sends: &[SendConfig], knows_all: bool) -> io::Result<Vec<Marked>> {
    let mut marked = Vec::new();
    for send in sends {
        if let Some(mark) = marks::read(dir, &send.name)? {
            marked.push(Marked { name: send.name.clone(), holder: mark.holder, settings: Packed::of(send) });
        }
    }

    // A receiver in a file that was skipped keeps its copy.
    if !knows_all {
        let unloaded =
            marks::with_holders(dir)?.into_iter().filter(|mark| sends.iter().all(|send| send.name != mark.receiver));
        marked.extend(unloaded.map(|mark| Marked {
            name: mark.receiver,
            holder: mark.holder,
            settings: Err(PackError::Unreadable),
        }));
    }
    Ok(marked)
}

async fn share(
    dir: &Path,
    node: &NodeHandle,
    marked: Vec<Marked>,
    progress: &mut BTreeMap<String, Progress>,
) -> Result<(), AskError> {
    let has_marks = !marked.is_empty();
    let look = move |node: &Node, _| {
        node.start()?;
        Some((node.identity().clone(), if has_marks { Peers::of(node) } else { Peers::default() }))
    };
    let Some((me, peers)) = node.inspect(look).await? else { return Ok(()) };
    progress.retain(|name, _| marked.iter().any(|receiver| receiver.name == *name));

    let mut holders = BTreeMap::<String, BTreeSet<NodeId>>::new();
    let mut due = Vec::new();
    for Marked { name, holder, settings } in marked {
        let kept = holder.as_ref().filter(|holder| peers.has(holder) && settings != Err(PackError::Unshareable));
        if holder.is_some() && kept.is_none() {
            set_holder(dir, &name, None).await;
        }

        let Progress { delivered, failures } = progress.entry(name.clone()).or_default();
        let chosen = settings.ok().zip(peers.choose(&name, kept, failures));
        let next = chosen.map(|(settings, (to, start))| Delivery { to, start, settings });
        for holder in kept.into_iter().chain(next.as_ref().map(|next| &next.to)) {
            holders.entry(name.clone()).or_default().insert(holder.node.clone());
        }

        let Some(next) = next else { continue };
        let is_new = kept != Some(&next.to);
        if is_new || delivered.as_ref() != Some(&next) || !peers.holds(&next.to.node, &name) {
            due.push((next, is_new));
        }
    }

    let Some(stamp) = publish(node, Shares { store: me.store, holders }).await? else { return Ok(()) };
    for (delivery, is_new) in due {
        let name = delivery.settings.name().to_owned();
        let copy = ReceiverCopy { owner: me.clone(), stamp, settings: delivery.settings.clone() };
        let progress = progress.entry(name.clone()).or_default();

        if deliver(node, &copy, &delivery.to.node, &mut progress.failures).await {
            if is_new {
                info!(receiver = name, holder = %delivery.to.node, "has shared a receiver");
                set_holder(dir, &name, Some(delivery.to.clone())).await;
            }
            progress.delivered = Some(delivery);
        }
    }
    Ok(())
}

/// Returns the stamp of the entry, once that is published. A gateway that has never shared anything publishes none.
async fn publish(node: &NodeHandle, shares: Shares) -> Result<Option<Hlc>, AskError> {
    let look = |node: &Node, _| {
        let me = node.identity();
        let is_owner = published::all_copies(node).any(|(_, copies)| copies.owners.values().any(|owner| owner == me));
        (published::shares(node, &me.node), is_owner)
    };

    let (mut present, is_owner) = node.inspect(look).await?;
    if present.as_ref().map_or(is_owner || !shares.holders.is_empty(), |(_, present)| *present != shares) {
        node.ask(Command::PublishShares { shares: shares.clone() }, TIMEOUT).await?;
        present = node.inspect(look).await?.0;
    }
    Ok(present.filter(|(_, present)| *present == shares).map(|(stamp, _)| stamp))
}

/// Returns true if the copy is on the disk of that gateway.
async fn deliver(node: &NodeHandle, copy: &ReceiverCopy, to: &NodeId, failures: &mut BTreeMap<NodeId, u32>) -> bool {
    let ask = Ask::Hold(serde_json::to_vec(copy).expect("a copy is JSON"));
    let Err(error) = node.query(entropy::seed(), to, Role::Read, ask, TIMEOUT).await else {
        failures.clear();
        return true;
    };

    let count = failures.entry(to.clone()).or_default();
    *count = count.saturating_add(1);
    if *count == ATTEMPTS {
        warn!(receiver = copy.settings.name(), %to, err = %error, "cannot deliver the copy of a receiver");
    }
    false
}

async fn set_holder(dir: &Path, name: &str, holder: Option<Voter>) {
    let (dir, receiver) = (dir.to_owned(), name.to_owned());
    if let Ok(Err(error)) = task::spawn_blocking(move || marks::set_holder(&dir, &receiver, holder.as_ref())).await {
        warn!(receiver = name, err = %error, "cannot record the holder of a receiver");
    }
}
