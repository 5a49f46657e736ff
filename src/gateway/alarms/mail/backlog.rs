//! The mail that waits for refused addresses, the refusals, and the progress of partly delivered messages, in one file
//! of the data directory for all receivers.
//!
//! Sends nothing, and does not decide when a mail is deferred (see `mail`).
//!
//! Invariant: a mail that [`Backlog::push`] has accepted is on disk. It may still be there after it was sent, so a crash can
//! repeat a mail, but loses none.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tracing::warn;

use crate::alarms::mail::smtp::Mail;
use crate::offload::offload;
use sensorctl_runtime::file;

const FILE: &str = "mail-backlog.json";
/// A file that cannot be read gets this name.
const DAMAGED_FILE: &str = "mail-backlog.damaged";
/// Mails that wait for one address of one receiver. Beyond that the oldest are dropped.
const MAILS_MAX: usize = 1024;

/// The deferred mail of a gateway. Clones share it. The default has no file.
#[derive(Clone, Default)]
pub(in crate::alarms) struct Backlog {
    state: Arc<Mutex<State>>,
    /// Where a damaged file would be.
    damaged: Option<PathBuf>,
}

#[derive(Default)]
struct State {
    path: Option<PathBuf>,
    queues: Queues,
    /// Whether `queues` has changes that are not in the file yet.
    is_dirty: bool,
}

/// The content of the file: a queue by receiver and address. None is empty.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Queues {
    receivers: BTreeMap<String, BTreeMap<String, Queue>>,
    /// Why the last mail of an address was dropped, by receiver and address.
    #[serde(default)]
    rejections: BTreeMap<String, BTreeMap<String, String>>,
    /// By receiver.
    #[serde(default)]
    progress: BTreeMap<String, Progress>,
}

/// The messages of a receiver that are still due, although some addresses have them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// By the identity of the message.
    pub partial: BTreeMap<String, Partial>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Partial {
    /// When the first address got the message, in seconds since 1970.
    pub since_s: i64,
    pub reached: BTreeSet<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Queue {
    /// Why the last attempt failed.
    refusal: String,
    /// Oldest first.
    mails: VecDeque<Mail>,
}

/// A mail that has to wait.
pub(super) struct Deferred {
    pub to: String,
    pub mail: Mail,
    pub refusal: String,
}

/// The file was not replaced, which is the fault of the disk.
#[derive(Debug, thiserror::Error)]
#[error("deferred mail cannot be written to {}", path.display())]
pub(in crate::alarms) struct WriteError {
    path: PathBuf,
    source: io::Error,
}

impl Backlog {
    /// Reads the backlog of a data directory. A file that cannot be read is set aside: see [`Backlog::damaged_file`].
    pub(crate) fn open(dir: &Path) -> Self {
        let path = dir.join(FILE);
        let mut damaged = dir.join(DAMAGED_FILE);
        let queues = read(&path).unwrap_or_else(|error| {
            warn!(path = %path.display(), err = %error, "the file of deferred mail is damaged; its mails are not sent");
            if let Err(error) = fs::rename(&path, &damaged) {
                warn!(path = %path.display(), err = %error, "the file of deferred mail cannot be set aside");
                damaged.clone_from(&path);
            }
            Queues::default()
        });
        let state = State { path: Some(path), queues, is_dirty: false };
        Self { state: Arc::new(Mutex::new(state)), damaged: Some(damaged) }
    }

    /// The file that this start or an earlier one could not read, until somebody deletes it.
    pub(crate) fn damaged_file(&self) -> Option<&Path> {
        self.damaged.as_deref().filter(|path| path.exists())
    }

    /// Whether every address has got its last mail.
    pub(crate) async fn is_empty(&self) -> bool {
        let queues = &self.state.lock().await.queues;
        queues.receivers.is_empty() && queues.rejections.is_empty()
    }

    pub(super) async fn progress(&self, receiver: &str) -> Progress {
        self.state.lock().await.queues.progress.get(receiver).cloned().unwrap_or_default()
    }

    /// [`Backlog::flush`] makes this durable.
    pub(super) async fn set_progress(&self, receiver: &str, new: Progress) {
        let State { queues, is_dirty, .. } = &mut *self.state.lock().await;
        let progress = queues.progress.entry(receiver.to_owned()).or_default();
        *is_dirty |= progress.partial != new.partial;
        *progress = new;
    }

    /// Drops the progress of receivers that no longer exist.
    pub(super) async fn retain_progress(&self, exists: impl Fn(&str) -> bool) {
        let State { queues, is_dirty, .. } = &mut *self.state.lock().await;
        let before = queues.progress.len();
        queues.progress.retain(|receiver, _| exists(receiver));
        *is_dirty |= queues.progress.len() != before;
    }

    /// Records or clears why the mail of an address was dropped. [`Backlog::flush`] makes that durable.
    pub(crate) async fn set_rejection(&self, receiver: &str, to: &str, why: Option<String>) {
        let State { queues, is_dirty, .. } = &mut *self.state.lock().await;
        let rejections = queues.rejections.entry(receiver.to_owned()).or_default();
        *is_dirty |= match why {
            Some(why) => rejections.insert(to.to_owned(), why).is_none(),
            None => rejections.remove(to).is_some(),
        };
        queues.remove_empty();
    }

    /// The addresses of a receiver whose last mail was dropped, each with the reason.
    pub(super) async fn rejections(&self, receiver: &str) -> BTreeMap<String, String> {
        self.state.lock().await.queues.rejections.get(receiver).cloned().unwrap_or_default()
    }

    /// Appends mails to the queues of a receiver, durably.
    ///
    /// # Errors
    /// If the file cannot be written. Then no mail has been queued.
    pub(super) async fn push(&self, receiver: &str, deferred: Vec<Deferred>) -> Result<(), WriteError> {
        if deferred.is_empty() {
            return Ok(());
        }
        let receiver = receiver.to_owned();
        let mut state = self.state.clone().lock_owned().await;
        // The lock moves into the write task, so that cancelling the caller cannot let a second write begin.
        offload(async move {
            let mut queues = state.queues.clone();
            for Deferred { to, mail, refusal } in deferred {
                queues.append(&receiver, &to, Queue { refusal, mails: [mail].into() });
            }
            state.write(&queues)?;
            state.queues = queues;
            state.is_dirty = false;
            Ok(())
        })
        .await
    }

    /// The oldest mail that waits for an address.
    pub(super) async fn front(&self, receiver: &str, to: &str) -> Option<Mail> {
        self.state.lock().await.queues.get_mut(receiver, to)?.mails.front().cloned()
    }

    /// The mails that wait for an address, oldest first.
    pub(super) async fn mails(&self, receiver: &str, to: &str) -> Vec<Mail> {
        let mut state = self.state.lock().await;
        state.queues.get_mut(receiver, to).map(|queue| queue.mails.clone().into()).unwrap_or_default()
    }

    /// Drops the oldest mails of an address while they are `selected`. Returns true if there were any.
    /// [`Backlog::flush`] makes that durable.
    pub(super) async fn drop_oldest(
        &self,
        receiver: &str,
        to: &str,
        selected: impl Fn(&Mail) -> bool,
        why: &str,
    ) -> bool {
        let State { queues, is_dirty, .. } = &mut *self.state.lock().await;
        let Some(queue) = queues.get_mut(receiver, to) else { return false };
        let count = queue.mails.iter().take_while(|mail| selected(mail)).count();
        queue.drop_oldest(count, receiver, to, why);
        queues.remove_empty();
        *is_dirty |= count > 0;
        count > 0
    }

    /// Removes a mail, if it still waits. [`Backlog::flush`] makes that durable.
    pub(super) async fn remove(&self, receiver: &str, to: &str, mail: &Mail) {
        let State { queues, is_dirty, .. } = &mut *self.state.lock().await;
        let Some(queue) = queues.get_mut(receiver, to) else { return };
        queue.mails.retain(|other| other.id != mail.id);
        queues.remove_empty();
        *is_dirty = true;
    }

    /// Notes why an address has not taken its oldest mail. Replies often differ in an id, so this alone causes no write.
    pub(super) async fn set_refusal(&self, receiver: &str, to: &str, refusal: String) {
        if let Some(queue) = self.state.lock().await.queues.get_mut(receiver, to) {
            queue.refusal = refusal;
        }
    }

    /// The addresses of a receiver for which mail waits, each with its last refusal and the number of mails that were dropped.
    pub(super) async fn refusals(&self, receiver: &str) -> BTreeMap<String, (String, u64)> {
        let state = self.state.lock().await;
        let queues = state.queues.receivers.get(receiver).into_iter().flatten();
        let dropped = |queue: &Queue| queue.mails.iter().map(|mail| mail.dropped_before).fold(0, u64::saturating_add);
        queues.map(|(to, queue)| (to.clone(), (queue.refusal.clone(), dropped(queue)))).collect()
    }

    /// Moves each queue and refusal to the receiver and address that `successor` names for it, and drops one that has none.
    pub(super) async fn reassign<'a>(&self, successor: impl Fn(&str, &str) -> Option<(&'a str, &'a str)>) {
        let State { queues, is_dirty, .. } = &mut *self.state.lock().await;
        for (receiver, addresses) in std::mem::take(&mut queues.rejections) {
            for (to, why) in addresses {
                let next = successor(&receiver, &to);
                *is_dirty |= next != Some((receiver.as_str(), to.as_str()));
                if let Some((receiver, to)) = next {
                    queues.rejections.entry(receiver.to_owned()).or_default().insert(to.to_owned(), why);
                }
            }
        }

        for (receiver, addresses) in std::mem::take(&mut queues.receivers) {
            for (to, queue) in addresses {
                let next = successor(&receiver, &to);
                *is_dirty |= next != Some((receiver.as_str(), to.as_str()));
                if let Some((receiver, to)) = next {
                    queues.append(receiver, to, queue);
                } else {
                    let mails = queue.mails.len();
                    warn!(to = receiver, address = to, mails, "deferred mail is dropped: no receiver has its address");
                }
            }
        }
    }

    /// Writes the file if there are unsaved changes. After a failure the next call tries again.
    pub(super) async fn flush(&self) {
        let mut state = self.state.clone().lock_owned().await;
        if !state.is_dirty {
            return;
        }
        let written = offload(async move {
            state.write(&state.queues)?;
            state.is_dirty = false;
            Ok(())
        });
        if let Err(WriteError { path, source }) = written.await {
            warn!(path = %path.display(), err = %source, "the mail backlog is not saved; a restart may repeat mail or forget a refusal");
        }
    }
}

impl State {
    fn write(&self, queues: &Queues) -> Result<(), WriteError> {
        let Some(path) = &self.path else { return Ok(()) };
        let bytes = serde_json::to_vec(queues).expect("the value serializes to JSON");
        // Only the owner may read the file, since the links in a mail acknowledge alarms without a login.
        let options = file::Options { mode: 0o600, ..file::Options::default() };
        file::replace_with(path, &bytes, &options).map_err(|source| WriteError { path: path.clone(), source })
    }
}

impl Queue {
    /// Drops and logs this many mails. The oldest remaining one records their number.
    fn drop_oldest(&mut self, count: usize, receiver: &str, to: &str, why: &str) {
        let dropped = Vec::from_iter(self.mails.drain(..count));
        for Mail { subject, .. } in &dropped {
            warn!(to = receiver, address = to, subject, err = self.refusal, "deferred mail is dropped: {why}");
        }
        if let Some(next) = self.mails.front_mut() {
            next.count_as_dropped(&dropped);
        }
    }
}

impl Queues {
    fn get_mut(&mut self, receiver: &str, to: &str) -> Option<&mut Queue> {
        self.receivers.get_mut(receiver)?.get_mut(to)
    }

    fn append(&mut self, receiver: &str, to: &str, more: Queue) {
        let queue = self.receivers.entry(receiver.to_owned()).or_default().entry(to.to_owned()).or_default();
        queue.refusal = more.refusal;
        queue.mails.extend(more.mails);
        queue.drop_oldest(queue.mails.len().saturating_sub(MAILS_MAX), receiver, to, "the backlog is full");
    }

    fn remove_empty(&mut self) {
        self.rejections.retain(|_, addresses| !addresses.is_empty());
        self.receivers.retain(|_, addresses| {
            addresses.retain(|_, queue| !queue.mails.is_empty());
            !addresses.is_empty()
        });
    }
}

fn read(path: &Path) -> io::Result<Queues> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Queues::default()),
        bytes => bytes?,
    };
    let mut queues: Queues = serde_json::from_slice(&bytes)?;
    queues.remove_empty();
    Ok(queues)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const TO: &str = "full@example.org";

    #[tokio::test]
    async fn an_overflow_drops_the_oldest_mails_and_their_number_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let backlog = Backlog::open(dir.path());
        backlog.push("duty", deferred(0..MAILS_MAX + 1)).await.unwrap();
        backlog.push("duty", deferred(MAILS_MAX + 1..MAILS_MAX + 3)).await.unwrap();

        let restarted = Backlog::open(dir.path());
        assert_eq!(restarted.refusals("duty").await[TO], ("452 full".to_owned(), 3));
        let oldest = restarted.front("duty", TO).await.unwrap();
        assert_eq!(oldest.subject, "3");
        assert!(oldest.body().ends_with("Earlier mails to this address that were dropped while it was refused: 3"));
    }

    #[tokio::test]
    async fn a_damaged_file_is_set_aside_and_reported_until_it_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), r#"{"receivers":{"du"#).unwrap();
        Backlog::open(dir.path()).push("duty", deferred(0..1)).await.unwrap();

        let restarted = Backlog::open(dir.path());
        assert!(!restarted.is_empty().await);
        let damaged = restarted.damaged_file().unwrap();
        assert_eq!(fs::read_to_string(damaged).unwrap(), r#"{"receivers":{"du"#);
        fs::remove_file(damaged).unwrap();
        assert_eq!(restarted.damaged_file(), None);
    }

    #[tokio::test]
    async fn only_the_owner_can_read_the_file() {
        let dir = tempfile::tempdir().unwrap();
        Backlog::open(dir.path()).push("duty", deferred(0..1)).await.unwrap();
        assert_eq!(fs::metadata(dir.path().join(FILE)).unwrap().permissions().mode() & 0o777, 0o600);
    }

    fn deferred(numbers: std::ops::Range<usize>) -> Vec<Deferred> {
        let mail = |number: usize| Mail::new(number.to_string(), String::new());
        numbers.map(|number| Deferred { to: TO.into(), mail: mail(number), refusal: "452 full".into() }).collect()
    }
}
