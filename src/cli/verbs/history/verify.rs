//! `sensorctl history verify`: recomputes the hashes of all sealed readings and compares them with the checkpoints.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use jiff::Timestamp;
use serde::Serialize;

use crate::client::Client;
use crate::complete;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, number, or_dash, print_note, text, wide};
use crate::print::progress::{Progress, bar};
use crate::print::{output, time};
use crate::verbs::checkpoint::{CheckpointId, Ledger, ledger};
use crate::verbs::history::proof::{BrokenBlock, Proof, prove};
use crate::verbs::history::replaced::{self, Payload, Replaced};
use crate::verbs::history::tails::{incomplete, tails};
use crate::verbs::selection;
use sensorctl_api::corrections::CorrectionRecord;
use sensorctl_api::gap::Gap;
use sensorctl_api::model::{DamagedBlock, Status};
use sensorctl_api::text::counted;
use sensorctl_api::{Time, endpoints, rfc3339};
use sensorctl_core::data::roster::Roster;
use sensorctl_core::data::system::CORRECTION;
use sensorctl_series::{Header, Kind as BlockKind};
use sensorctl_values::id::{ChainId, Channel, Hash, NodeId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// The ids that checkpoints have for the blocks of a chain, by number.
type BlockIds = BTreeMap<u64, Vec<(Hash, CheckpointId)>>;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct VerifyArgs {
    /// Readings to check: a room, a word, or [[REGION/]NODE:]CHANNEL, with * and ** for any text
    #[arg(add = ArgValueCompleter::new(complete::channels))]
    #[arg(default_value = "**")]
    pattern: String,
    /// Check readings since this time: 1h, 7d, yesterday, noon, 14:30, or a date [default: all that is kept]
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    since: Option<Timestamp>,
    /// End of the period [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    until: Option<Timestamp>,
}

#[derive(Serialize)]
struct Verified {
    schema: &'static str,
    ok: bool,
    /// The newest checkpoint of the ledger, which was checked down to its beginning.
    checkpoint: Option<CheckpointId>,
    chains: Vec<Row>,
    broken: Vec<BrokenBlock>,
    /// Gateways whose blocks could not be fetched.
    silent: Vec<String>,
    /// The corrections made since the start of the period.
    corrections: BTreeSet<ListedCorrection>,
    /// The selected readings that a later write replaced with another value.
    replaced: Vec<Replaced>,
}

impl Verified {
    /// Adds the result for a chain. A metered site and its hub hold the same chain; the better result counts.
    fn add_chain(&mut self, row: Row) {
        match self.chains.iter_mut().find(|known| (&known.node, &known.store) == (&row.node, &row.store)) {
            Some(known) if known.rank() < row.rank() => *known = row,
            Some(_) => {}
            None => self.chains.push(row),
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct ListedCorrection {
    time: Time,
    node: String,
    #[serde(flatten)]
    record: CorrectionRecord,
}

/// The records of corrections among these samples.
fn corrections(samples: &[u8]) -> impl Iterator<Item = ListedCorrection> + use<> {
    let records = sensorctl_series::unpack(samples, |_, channel| channel.as_str() == CORRECTION).unwrap_or_default();
    records.into_iter().flat_map(|((node, _), samples)| {
        samples.into_iter().filter_map(move |sample| {
            let record = serde_json::from_str(sample.note.as_deref()?).ok()?;
            Some(ListedCorrection { time: rfc3339(sample.time), node: node.to_string(), record })
        })
    })
}

/// The verification result for the selected readings of one chain.
#[derive(Default, Serialize)]
struct Row {
    node: String,
    store: String,
    /// Blocks that contain selected readings and are proved to be unaltered.
    blocks: u64,
    readings: u64,
    /// The first checkpoint that proves all these blocks.
    unaltered_since: Option<CheckpointId>,
    /// Blocks with selected readings that no checkpoint references yet.
    unnamed_blocks: u64,
    unnamed_readings: u64,
    /// Blocks in the period of which only the header is retained.
    headers_only: u64,
}

impl Row {
    /// Orders two results for one chain: by their readings, then by the proved ones.
    fn rank(&self) -> (u64, u64) {
        (self.readings + self.unnamed_readings, self.readings)
    }
}

const COLUMNS: &[Column<Row>] = &[
    text("node", |row| row.node.clone()),
    wide(text("store", |row| row.store.clone())),
    number("blocks", |row| row.blocks.to_string()),
    number("readings", |row| row.readings.to_string()),
    number("since checkpoint", |row| or_dash(row.unaltered_since.as_ref().map(|by| by.index))),
    text("taken at", |row| or_dash(row.unaltered_since.as_ref().map(|by| time::date_time(&by.taken_at)))),
    number("not yet named", |row| row.unnamed_readings.to_string()),
    number("headers only", |row| row.headers_only.to_string()),
];

/// Which readings are to be checked.
struct Selection {
    sensors: selection::Selection,
    pattern: Pattern,
    /// Whether a block or a tail has had one of the sensors.
    has_matched: Cell<bool>,
    since: Wall,
    until: Wall,
    /// The region of each gateway. Unlisted gateways default to `home`.
    regions: HashMap<String, String>,
    home: String,
    /// The regions that belong to the cluster.
    present: Vec<String>,
}

impl Selection {
    fn new(
        sensors: selection::Selection,
        args: &VerifyArgs,
        status: &Status,
        roster: &Roster,
    ) -> Result<Self, CliError> {
        let pattern = Pattern::parse(&sensors.pattern).map_err(|error| CliError::usage(error.to_string()))?;

        let removed = roster.removed_names().into_iter();
        let mut regions: HashMap<String, String> =
            removed.filter_map(|node| Some((node.to_string(), roster.last_region_of(node)?.to_string()))).collect();
        regions.extend(status.nodes.iter().map(|node| (node.id.clone(), node.region.clone())));
        let home = regions.get(&status.answered_by).cloned().unwrap_or_default();

        let since = args.since.map_or(Wall::default(), time::wall);
        let until = args.until.map_or(Wall::from_millis(u64::MAX), time::wall);
        let present = status.regions.iter().map(|region| region.id.clone()).collect();
        Ok(Self { sensors, pattern, has_matched: Cell::new(false), since, until, regions, home, present })
    }

    fn overlaps(&self, header: &Header) -> bool {
        header.from < self.until && header.to >= self.since
    }

    /// Whether a sensor is selected. Records a match in `has_matched`.
    fn names(&self, node: &NodeId, channel: &Channel) -> bool {
        let region = self.regions.get(node.as_str()).unwrap_or(&self.home);
        let written = channel.written();
        let is_match = !channel.is_system()
            && self.pattern.matches(region, node.as_str(), &written)
            && self.sensors.includes(region, node.as_str(), &written);
        self.has_matched.set(self.has_matched.get() || is_match);
        is_match
    }

    /// Number of selected readings in a payload of a chain of `owner`.
    fn count(&self, owner: &NodeId, payload: &[u8]) -> Result<u64, sensorctl_series::SeriesError> {
        // A hub adopts the tail of a metered site that is offline, and the site seals the same readings itself.
        let is_guest = |node: &NodeId| {
            let region = self.regions.get(node.as_str());
            node != owner && region.is_some_and(|region| *region != self.home && self.present.contains(region))
        };
        let samples = sensorctl_series::unpack(payload, |node, channel| self.names(node, channel) && !is_guest(node))?;
        let times = samples.values().flatten().filter(|sample| !sample.is_struck()).map(|sample| sample.time);
        Ok(times.filter(|time| (self.since..self.until).contains(time)).count() as u64)
    }
}

pub(crate) async fn run(cx: &Context, args: VerifyArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
    let roster = client.get(&endpoints::ROSTER_GATEWAYS, TIMEOUT).await?;
    let roster: Roster = roster.lines.into_iter().collect();
    let sensors = selection::resolve(&client, &args.pattern, Some(args.since.unwrap_or(Timestamp::UNIX_EPOCH))).await?;
    let mut wanted = Selection::new(sensors, &args, &status, &roster)?;

    let schema = "sensorctl/history-verify/v1";
    let mut verified = Verified {
        schema,
        ok: true,
        checkpoint: None,
        chains: Vec::new(),
        broken: Vec::new(),
        silent: Vec::new(),
        corrections: BTreeSet::new(),
        replaced: Vec::new(),
    };
    verified.checkpoint = verify_region(cx, &client, None, &wanted, &mut verified).await?;

    // Then the other regions that the pattern can match.
    let home = wanted.home.clone();
    let only_region = wanted.pattern.only_node().and_then(|node| wanted.regions.get(node)).cloned();
    for region in status.regions.iter().map(|region| &region.id).filter(|region| **region != home) {
        if !wanted.pattern.matches_region(region) || only_region.as_ref().is_some_and(|only| only != region) {
            continue;
        }
        wanted.home.clone_from(region);
        match verify_region(cx, &client.of_region(&status, region), Some(region), &wanted, &mut verified).await {
            Err(error) if error.kind == Kind::Unreachable => {
                // A region that was closed before the period is not missed.
                let closed = region.parse().ok().and_then(|region| roster.closed_since(&region));
                if closed.is_none_or(|closed| wanted.since < closed) {
                    verified.silent.push(Gap::Region(region).to_string());
                }
            }
            done => drop(done?),
        }
    }

    if !roster.removed_names().is_empty() || status.regions.len() > 1 {
        verified.silent.extend(removed_regions(&client, &wanted.sensors.pattern, wanted.since).await?);
    }
    verified.silent.sort();
    verified.silent.dedup();

    // A gateway that does not answer may have the sensor.
    let may_exist = args.pattern == "**" || wanted.has_matched.get() || !verified.silent.is_empty();
    let is_unknown = !may_exist && !selection::exists(&client, &wanted.sensors).await?;
    verified.ok = verified.broken.is_empty() && !is_unknown;

    output::print(cx.format, &verified, &verified.chains, COLUMNS)?;
    print_verdict(&verified, &args.pattern, cx.format.is_for_people() && !is_unknown);
    if is_unknown {
        let suggestions = selection::suggestions(&client, &args.pattern).await;
        return Err(CliError::failed(format!("nothing was checked: no sensor matches {}{suggestions}", args.pattern)));
    }
    match (verified.ok, verified.silent.is_empty()) {
        (true, true) => Ok(()),
        (false, _) => Err(CliError::silent(Kind::Failed)),
        (true, false) => Err(CliError::silent(Kind::Unreachable)),
    }
}

/// The removed regions that a query of the same readings lists as missing. Prints its notes.
async fn removed_regions(client: &Client, pattern: &str, since: Wall) -> Result<Vec<String>, CliError> {
    let [since, until] = [since, since + Duration::from_millis(1)].map(rfc3339);
    let call = endpoints::HISTORY.with("pattern", pattern).with("since", since).with("until", until).with("limit", 1);
    let Some(page) = client.get_if_known(&call, TIMEOUT).await? else { return Ok(Vec::new()) };
    for note in &page.notes {
        print_note(note);
    }
    Ok(page.silent.into_iter().filter(|name| matches!(Gap::parse(name), Gap::RemovedRegion(_))).collect())
}

/// Checks the chains of one region, `None` for the local one, against its ledger. Returns the newest checkpoint of that
/// ledger.
async fn verify_region(
    cx: &Context,
    client: &Client,
    region: Option<&str>,
    wanted: &Selection,
    verified: &mut Verified,
) -> Result<Option<CheckpointId>, CliError> {
    let tails = tails(client, &client.get(&endpoints::STATUS, TIMEOUT).await?).await?.0;
    verified
        .corrections
        .extend(tails.iter().flat_map(|tail| &tail.segments).flat_map(|segment| corrections(&segment.samples)));

    // The newest corrections of unresponsive gateways may be missing.
    let silent = incomplete(client, &wanted.home).await?;
    verified.silent.extend(silent.into_iter().filter(|node| wanted.pattern.matches_node(&wanted.home, node)));

    let found = client.get(&endpoints::CHAINS, TIMEOUT).await?;
    let Ledger { newest, named: references } = ledger(cx, region).await?.map_err(|why| {
        CliError::failed(format!("the ledger proves nothing, because it is broken: {why}"))
            .hint("`sensorctl checkpoint verify --node` asks another gateway for its ledger")
    })?;

    // Collect the chains that are stored, and those that checkpoints reference.
    let mut chains: BTreeMap<ChainId, BlockIds> = BTreeMap::new();
    for chain in found.chains {
        chains.entry(ChainId { node: chain.node, store: chain.store }).or_default();
    }
    for DamagedBlock { node, store, number } in found.damaged {
        let Some(chain) = chains.keys().find(|chain| chain.node.as_str() == node && chain.store.to_string() == store)
        else {
            continue;
        };
        let why =
            format!("the disk of {} has lost its copy, which is fetched again if there is another", found.answered_by);
        verified.broken.push(BrokenBlock::missing(chain, number, why));
    }
    let stored: VecSet<ChainId> = chains.keys().cloned().collect();
    for (chain, by) in references {
        let ids = chains.entry(ChainId { node: chain.node, store: chain.store }).or_default();
        ids.entry(chain.number).or_default().push((chain.id, by));
    }

    // Prove the blocks of each chain, and keep their payloads for the search for replaced readings.
    let mut payloads = BTreeMap::<&NodeId, Vec<Payload>>::new();
    for (chain, references) in &chains {
        if !stored.contains(chain) {
            verified.broken.extend(lost(wanted, chain, references));
            continue;
        }
        match headers(client, chain).await {
            Ok(headers) => {
                let raw = headers.iter().filter(|header| header.kind == BlockKind::Raw && wanted.overlaps(header));
                payloads.entry(&chain.node).or_default().extend(raw.map(Payload::block));
                let proof = prove(chain, headers, references);
                let row = check(client, wanted, chain, proof, verified).await?;
                if row.blocks + row.unnamed_blocks + row.headers_only > 0 {
                    verified.add_chain(row);
                }
            }
            Err(error) if error.kind == Kind::Unreachable => verified.silent.push(chain.node.to_string()),
            Err(error) => return Err(error),
        }
    }

    for tail in &tails {
        let segments = tail
            .segments
            .iter()
            .filter_map(|segment| Payload::segment(&segment.samples, |node, channel| wanted.names(node, channel)));
        payloads.entry(&tail.chain.node).or_default().extend(segments);
    }
    find_replaced(client, wanted, payloads, &mut verified.replaced).await?;
    Ok(newest)
}

/// Lists the selected readings that later writes have replaced. `payloads` are those of each gateway, in write order.
async fn find_replaced(
    client: &Client,
    wanted: &Selection,
    payloads: BTreeMap<&NodeId, Vec<Payload>>,
    listed: &mut Vec<Replaced>,
) -> Result<(), CliError> {
    let fetch = async |header: &Header| {
        let chain = ChainId { node: header.node.clone(), store: header.store };
        let payload = payload_of(client, &chain, header.number).await?;
        Ok(payload.filter(|payload| header.holds(payload)))
    };

    for (origin, payloads) in payloads {
        let found = replaced::find(
            &payloads,
            wanted.since..wanted.until,
            |node, channel| node == origin && wanted.names(node, channel),
            fetch,
        )
        .await?;
        listed.retain(|known| found.iter().all(|new| (&new.node, &new.channel) != (&known.node, &known.channel)));
        listed.extend(found);
    }
    Ok(())
}

/// A chain that no gateway stores any more. If no checkpoint in the requested period references it, it was lost
/// earlier.
fn lost(wanted: &Selection, chain: &ChainId, referenced: &BlockIds) -> Option<BrokenBlock> {
    let (number, ids) = referenced.last_key_value()?;
    let by = ids.last().map(|(_, by)| by).filter(|by| by.taken_at >= rfc3339(wanted.since))?;
    let why = format!("no gateway stores this chain any more, but checkpoint {} references it", by.index);
    Some(BrokenBlock::missing(chain, *number, why))
}

/// The payload of a block; `None` if the gateway has deleted it.
pub(crate) async fn payload_of(client: &Client, chain: &ChainId, number: u64) -> Result<Option<Vec<u8>>, CliError> {
    client.get_unless_pruned(&endpoints::BLOCK.at(&chain.node).at(chain.store).at(number), TIMEOUT).await
}

/// All block headers of a chain, fetched page by page.
pub(crate) async fn headers(client: &Client, chain: &ChainId) -> Result<Vec<Header>, CliError> {
    let mut headers = Vec::new();
    let mut after = Some(0);
    while let Some(last) = after {
        let call = endpoints::BLOCK_HEADERS.at(&chain.node).at(chain.store).with("after", last);
        let page = client.get(&call, TIMEOUT).await?;
        headers.extend(page.blocks);
        after = page.next.filter(|next| *next > last);
    }
    Ok(headers)
}

/// Verifies the payloads of the selected period, and counts the selected readings in them.
async fn check(
    client: &Client,
    wanted: &Selection,
    chain: &ChainId,
    proof: Proof,
    Verified { broken, corrections: listed, .. }: &mut Verified,
) -> Result<Row, CliError> {
    let mut row = Row { node: chain.node.to_string(), store: chain.store.to_string(), ..Row::default() };
    let newest = proof.blocks.first().map_or(0, |(header, _)| header.number);
    let (blocks, others): (Vec<_>, Vec<_>) = proof.blocks.into_iter().partition(|(header, _)| wanted.overlaps(header));

    // A correction is recorded when it is made, which is after the period that it corrects.
    for (header, _) in others.iter().filter(|(header, _)| header.kind == BlockKind::Raw && header.to >= wanted.since) {
        let payload = payload_of(client, chain, header.number).await?;
        listed.extend(payload.iter().filter(|payload| header.holds(payload)).flat_map(|payload| corrections(payload)));
    }

    // Ignore broken blocks before the period, except the block just before it, whose times may have been altered.
    let first = blocks.last().map_or(newest.saturating_add(1), |(header, _)| header.number.saturating_sub(1));
    broken.extend(proof.broken.into_iter().filter(|broken| broken.block >= first));

    let progress = Progress::new();
    let all = blocks.len() as u64;
    for (done, (header, by)) in (1..).zip(blocks) {
        progress.show(&format!("verifying {} {} {done} of {all}", chain.node, bar(done, all)));
        let Some(payload) = payload_of(client, chain, header.number).await? else {
            row.headers_only += u64::from(header.kind == BlockKind::Raw);
            continue;
        };
        if !header.holds(&payload) {
            broken.push(BrokenBlock::altered(
                chain,
                &header,
                "its readings do not match the hash in its header".to_owned(),
            ));
            continue;
        }
        if header.kind != BlockKind::Raw {
            continue;
        }

        listed.extend(corrections(&payload));
        let readings = wanted.count(&chain.node, &payload).map_err(|error| {
            CliError::because(format!("block {} of {} cannot be read", header.number, chain.node), &error)
        })?;
        match by {
            _ if readings == 0 => {}
            Some(by) => {
                row.blocks += 1;
                row.readings += readings;
                if row.unaltered_since.as_ref().is_none_or(|since| since.index < by.index) {
                    row.unaltered_since = Some(by);
                }
            }
            None => {
                row.unnamed_blocks += 1;
                row.unnamed_readings += readings;
            }
        }
    }
    Ok(row)
}

/// Says in words what is proved and what is not.
fn print_verdict(verified: &Verified, pattern: &str, is_for_people: bool) {
    for BrokenBlock { node, block, from, to, why, .. } in &verified.broken {
        let time = from.as_deref().zip(to.as_deref());
        let time = time.map(|(from, to)| format!(" ({} to {})", time::date_time(from), time::date_time(to)));
        print_note(&format!("broken: block {block} of {node}{}: {why}", time.unwrap_or_default()));
    }
    if !verified.silent.is_empty() {
        print_note(&format!(
            "not checked, since no gateway that answers has them: readings of {}",
            verified.silent.join(", ")
        ));
    }
    if !is_for_people {
        return;
    }

    for Replaced { node, channel, readings, first, last } in &verified.replaced {
        print_note(&format!(
            "replaced by later writes: {} of {node}:{channel} from {} to {}; `get` shows the originals in its notes",
            counted(*readings, "reading"),
            time::date_time(first),
            time::date_time(last)
        ));
    }
    for ListedCorrection { time, node, record } in &verified.corrections {
        print_note(&format!("corrected {} on {node} by {}: {}", time::date_time(time), record.by, record.what));
    }

    let sum = |field: fn(&Row) -> u64| verified.chains.iter().map(field).sum::<u64>();
    let blocks = sum(|row| row.blocks);
    let unnamed = sum(|row| row.unnamed_blocks);
    let headers_only = sum(|row| row.headers_only);
    let newest = verified.chains.iter().filter_map(|row| row.unaltered_since.as_ref()).max_by_key(|by| by.index);
    match newest {
        Some(CheckpointId { index, hash, taken_at }) => print_note(&format!(
            "proved: {} in {} are unaltered since checkpoint {index} ({}) of {}, or longer",
            counted(sum(|row| row.readings), "reading"),
            counted(blocks, "block"),
            &hash[..hash.len().min(12)],
            time::date_time(taken_at)
        )),
        None if headers_only > 0 => {}
        None => print_note(&format!("proved: nothing yet; no checkpoint names a block with readings of {pattern}")),
    }

    if unnamed > 0 {
        let readings = counted(sum(|row| row.unnamed_readings), "reading");
        print_note(&format!(
            "not proved yet: {readings} in {}, which the next checkpoints name",
            counted(unnamed, "block")
        ));
    }
    if headers_only > 0 {
        print_note(&format!(
            "no longer kept: the readings of {}; only headers are left",
            counted(headers_only, "block")
        ));
    }
    print_note("what was measured since the last full hour may be in no block yet");
}
