//! `sensorctl checkpoint verify`: recompute every hash and parent, from the genesis to the newest.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;

use crate::backup_file::{self, BackupError};
use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output;
use crate::print::output::{Column, number, or_dash, text};
use crate::print::progress::{Progress, bar};
use crate::verbs::checkpoint::recompute::{EstimateError, Regions, estimates, with_rules};
use crate::verbs::checkpoint::{Group, TIMEOUT};
use sensorctl_api::model::CheckpointRow;
use sensorctl_api::{Time, endpoints, rfc3339};
use sensorctl_core::data::fusion::document::verify_global;
use sensorctl_core::data::ledger::document;
use sensorctl_core::data::ledger::document::{Document, DocumentError};
use sensorctl_values::id::{GroupId, Hash, Index, RegionId};

#[derive(Args)]
pub(super) struct VerifyArgs {
    /// Check these backups or exported files, oldest first [default: the queried gateway's ledger]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Check only the chain of checkpoints, not their readings and estimates
    #[arg(long)]
    documents_only: bool,
    #[command(flatten)]
    group: Group,
}

#[derive(Serialize)]
struct Verified {
    schema: &'static str,
    ok: bool,
    checked: u64,
    bodies_checked: u64,
    estimates_checked: u64,
    from: Option<u64>,
    to: Option<u64>,
    first_error: Option<String>,
}

/// The part of a chain verified so far, from the oldest checkpoint up.
#[derive(Default)]
struct Chain {
    checked: u64,
    bodies_checked: u64,
    estimates_checked: u64,
    first: Option<Index>,
    last: Option<(Index, Hash)>,
    /// The last permanently retained checkpoint.
    anchor: Option<(Index, Hash)>,
    /// Regions of the newest document, which the next document's estimates cover.
    regions: BTreeSet<RegionId>,
    /// The newest checkpoint.
    newest: Option<CheckpointId>,
    /// Chains of sealed readings, and the checkpoints that name them.
    named: Vec<(document::Chain, CheckpointId)>,
}

/// Identifies a checkpoint, so that users can compare it with their records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct CheckpointId {
    /// Its index in the ledger.
    pub index: u64,
    /// SHA-256 of its document.
    pub hash: String,
    /// When the checkpoint was taken.
    pub taken_at: Time,
}

/// A ledger whose hash chain is intact.
pub(crate) struct Ledger {
    /// Its newest checkpoint.
    pub newest: Option<CheckpointId>,
    /// The chains of sealed readings that its checkpoints name, oldest checkpoint first.
    pub named: Vec<(document::Chain, CheckpointId)>,
}

/// Where a ledger is broken.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LedgerError {
    #[error("checkpoint {} follows {}", index.get(), last.get())]
    Gap { index: Index, last: Index },
    #[error(
        "checkpoint {} names parent {}, but {} is {}",
        index.get(),
        or_dash(parent.map(|parent| parent.short())),
        last.get(),
        hash.short()
    )]
    WrongParent { index: Index, parent: Option<Hash>, last: Index, hash: Hash },
    /// `listed` is the hash as the gateway has sent it.
    #[error("checkpoint {index} hashes to {}, not to {listed:.12}", found.short())]
    WrongHash { index: u64, found: Hash, listed: String },
    #[error("checkpoint {index}: {error}")]
    Document { index: u64, error: DocumentError },
    #[error("checkpoint {index} has the wrong index in its header: {}", stated.get())]
    WrongIndex { index: u64, stated: Index },
    #[error("readings of checkpoint {index} hash to {}, not to {}", found.short(), expected.short())]
    WrongBody { index: u64, found: Hash, expected: Hash },
    #[error("checkpoint {index}: {error}")]
    Estimates { index: u64, error: EstimateError },
    #[error("{}: {error}", path.display())]
    FileDocument { path: PathBuf, error: DocumentError },
    #[error("{}: {error}", path.display())]
    Backup { path: PathBuf, error: BackupError },
    /// The document in a file does not follow the one before it.
    #[error("{}: {error}", path.display())]
    FileOrder { path: PathBuf, error: Box<LedgerError> },
}

/// Verifies the ledger of the queried gateway's region, or reports where it breaks.
pub(crate) async fn ledger(cx: &Context, region: Option<&str>) -> Result<Result<Ledger, LedgerError>, CliError> {
    let mut chain = Chain::default();
    let outcome =
        walk(cx, &mut chain, false, &Group { group: region.map(|region| format!("region:{region}")) }).await?;
    Ok(outcome.map(|()| Ledger { newest: chain.newest, named: chain.named }))
}

impl Chain {
    /// Appends the next document, unless it does not continue the chain.
    fn add(&mut self, document: &Document, index: Index) -> Result<(), LedgerError> {
        let header = document.header();
        // Old checkpoints are pruned: the one after a gap references the last retained one.
        let follows_pruned = header.anchor.is_some_and(|anchor| self.anchor == Some((anchor.index, anchor.hash)));
        if let Some((last, hash)) = self.last {
            let is_next = index == last.next();
            if !is_next && !follows_pruned {
                return Err(LedgerError::Gap { index, last });
            }
            if is_next && header.parent != Some(hash) {
                return Err(LedgerError::WrongParent { index, parent: header.parent, last, hash });
            }
        }

        self.first.get_or_insert(index);
        self.last = Some((index, document.hash()));
        if document.is_anchor() {
            self.anchor = self.last;
        }

        let hash = document.hash().to_string();
        let taken_at = rfc3339(header.taken_at.time.wall());
        let checkpoint_id = CheckpointId { index: index.get(), hash, taken_at };
        self.named.extend(header.history.iter().map(|chain| (chain.clone(), checkpoint_id.clone())));
        self.newest = Some(checkpoint_id);
        self.checked += 1;
        Ok(())
    }

    fn verdict(&self, error: Option<String>) -> Verified {
        Verified {
            schema: "sensorctl/checkpoint-verify/v1",
            ok: error.is_none(),
            checked: self.checked,
            bodies_checked: self.bodies_checked,
            estimates_checked: self.estimates_checked,
            from: self.first.map(Index::get),
            to: self.last.map(|(index, _)| index.get()),
            first_error: error,
        }
    }
}

const COLUMNS: &[Column<Verified>] = &[
    text("verdict", |row| if row.ok { "whole" } else { "broken" }.to_owned()),
    number("checked", |row| row.checked.to_string()),
    number("with readings", |row| row.bodies_checked.to_string()),
    number("estimates", |row| row.estimates_checked.to_string()),
    number("from", |row| or_dash(row.from)),
    number("to", |row| or_dash(row.to)),
    text("first error", |row| row.first_error.clone().unwrap_or_default()),
];

pub(super) async fn run(cx: &Context, args: VerifyArgs) -> Result<(), CliError> {
    let mut chain = Chain::default();
    let outcome = if args.files.is_empty() {
        walk(cx, &mut chain, !args.documents_only, &args.group).await?
    } else {
        read_files(&mut chain, &args.files, !args.documents_only)?
    };
    let verdict = chain.verdict(outcome.err().map(|error| error.to_string()));
    output::print(cx.format, &verdict, std::slice::from_ref(&verdict), COLUMNS)?;
    if verdict.ok { Ok(()) } else { Err(CliError::silent(Kind::Failed)) }
}

fn read_files(chain: &mut Chain, files: &[PathBuf], bodies: bool) -> Result<Result<(), LedgerError>, CliError> {
    for path in files {
        std::fs::File::open(path)
            .map_err(|error| CliError::because(format!("cannot read {}", path.display()), &error))?;
        if let Err(error) = check_file(chain, path, bodies) {
            return Ok(Err(error));
        }
    }
    Ok(Ok(()))
}

/// Checks an exported document, or a backup with its readings, rules and history.
fn check_file(chain: &mut Chain, path: &Path, bodies: bool) -> Result<(), LedgerError> {
    let damaged = |error| match error {
        BackupError::Document(error) => LedgerError::FileDocument { path: path.into(), error },
        error => LedgerError::Backup { path: path.into(), error },
    };
    let contents = backup_file::read_file(path, |_, _| Ok(())).map_err(damaged)?;
    let (document, body) = backup_file::read(&contents.checkpoint).map_err(damaged)?;
    let index = document.header().index;
    chain
        .add(&document, index)
        .map_err(|error| LedgerError::FileOrder { path: path.into(), error: Box::new(error) })?;

    if !bodies {
        return Ok(());
    }
    let Some(readings) = body.and_then(|body| body.text().ok()) else { return Ok(()) };
    let rules = contents.rules(&document).map_err(damaged)?;
    let set = rules.and_then(|body| document.header().rules.as_ref()?.resolve(body));
    chain.estimates_checked += estimates(&document, set.as_deref(), &readings)
        .map_err(|error| LedgerError::Estimates { index: index.get(), error })?;
    chain.bodies_checked += 1;
    Ok(())
}

/// Rows per request.
const PAGE: u64 = 500;

/// Checks a gateway's ledger page by page, oldest checkpoint first.
async fn walk(
    cx: &Context,
    chain: &mut Chain,
    bodies: bool,
    group: &Group,
) -> Result<Result<(), LedgerError>, CliError> {
    let client = group.client(cx).await?;
    let newest = client.get(&group.select(endpoints::CHECKPOINTS).with("limit", 1), TIMEOUT).await?;
    let Some(top) = newest.checkpoints.first().map(|row| row.index) else { return Ok(Ok(())) };

    let progress = Progress::new();
    let mut regions = Regions::new(&client);
    let first = Index(top).epoch_start().get();
    if first > 0 {
        eprintln!("this region was recovered: its ledger is verified from checkpoint {first} on");
    }

    let mut next = first;
    while next <= top {
        let to = (next + PAGE - 1).min(top);
        let call = group.select(endpoints::CHECKPOINTS).with("to", to).with("limit", to - next + 1);
        let page = client.get(&call, TIMEOUT).await?;
        for row in page.checkpoints.iter().rev() {
            if let Err(why) = check(&client, &mut regions, chain, row, bodies).await? {
                return Ok(Err(why));
            }
            let done = row.index + 1 - first;
            let all = top + 1 - first;
            progress.show(&format!("verifying {} {done} of {all}", bar(done, all)));
        }
        next = to + 1;
    }
    drop(progress);

    for (region, why) in regions.unavailable() {
        eprintln!("not all estimates that use readings of {region} were recomputed: {why}");
    }
    Ok(Ok(()))
}

/// Checks one checkpoint: its hash, its position in the chain and, with `bodies`, its readings and estimates.
async fn check(
    client: &Client,
    regions: &mut Regions,
    chain: &mut Chain,
    row: &CheckpointRow,
    bodies: bool,
) -> Result<Result<(), LedgerError>, CliError> {
    let row_index = row.index;
    let bytes = client.get_bytes(&endpoints::DOCUMENT.at(&row.hash), TIMEOUT).await?;
    let found = Hash::of(&bytes);
    if found.to_string() != row.hash {
        return Ok(Err(LedgerError::WrongHash { index: row_index, found, listed: row.hash.clone() }));
    }
    let text = String::from_utf8_lossy(&bytes);
    let document = match Document::parse(&text) {
        Ok(document) => document,
        Err(error) => return Ok(Err(LedgerError::Document { index: row_index, error })),
    };

    // The ledger of a region added later begins with the global document that added it, whose global index differs.
    let group: Option<GroupId> = row.group.parse().ok();
    let index = group.as_ref().and_then(|group| document.index_in(group));
    if index != Some(Index(row_index)) {
        return Ok(Err(LedgerError::WrongIndex { index: row_index, stated: document.header().index }));
    }
    let present = document.header().all_regions().map(|(region, _)| region.clone()).collect();
    let before = std::mem::replace(&mut chain.regions, present);
    if let Err(why) = chain.add(&document, Index(row_index)) {
        return Ok(Err(why));
    }

    let stored = match (bodies && row.body_held, document.header().body) {
        // Each commit prunes the oldest readings, so these may have been deleted since the listing.
        (true, Some(body)) => {
            let bytes = client.get_unless_pruned(&endpoints::CHECKPOINT_BODY.at(&row.hash), TIMEOUT).await?;
            bytes.map(|bytes| (body, bytes))
        }
        _ => None,
    };
    let is_global = group == Some(GroupId::Top) && document.header().group == GroupId::Top;
    let checks_summaries = bodies && is_global;
    let set = if stored.is_some() || checks_summaries { regions.sets.of(client, &document).await? } else { None };
    // Rules are kept as long as readings.
    let has_rules = set.is_some() || document.rules_body().is_none();

    if let Some((body, bytes)) = stored {
        let found = Hash::of(&bytes);
        if found != body {
            return Ok(Err(LedgerError::WrongBody { index: row_index, found, expected: body }));
        }
        match if has_rules { estimates(&document, set.as_deref(), &bytes) } else { Ok(0) } {
            Ok(checked) => chain.estimates_checked += checked,
            Err(error) => return Ok(Err(LedgerError::Estimates { index: row_index, error })),
        }
        chain.bodies_checked += 1;
    }

    if checks_summaries
        && has_rules
        && let Some(fused) = &document.header().fused
    {
        let at = document.header().taken_at.time.wall();
        let checked = match regions.summaries(&before, document.header(), fused).await? {
            Ok(None) => Ok(0),
            Ok(Some(summaries)) => with_rules(&document, set.as_deref(), &[])
                .and_then(|fused| verify_global(&fused, &summaries, at).map_err(EstimateError::Mismatch))
                .map(|()| fused.estimates.len() as u64),
            Err(why) => Err(why),
        };
        match checked {
            Ok(checked) => chain.estimates_checked += checked,
            Err(error) => return Ok(Err(LedgerError::Estimates { index: row_index, error })),
        }
    }
    Ok(Ok(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_hash_is_shortened_whatever_text_the_gateway_sends() {
        for (listed, shown) in [("0123456789abcdef", "0123456789ab"), ("abc", "abc"), ("aÖÖÖÖÖÖ", "aÖÖÖÖÖÖ")]
        {
            let error = LedgerError::WrongHash { index: 1, found: Hash::of(b""), listed: listed.to_owned() };
            assert!(error.to_string().ends_with(&format!("not to {shown}")), "{error}");
        }
    }
}
