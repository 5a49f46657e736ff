//! Writes the history of one region: what the cluster gives, and the rest from the previous backup.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use crate::backup_file::BackupTime;
use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::print::output::print_note;
use crate::verbs::backup::previous::{KeepReason, PreviousBlock};
use crate::verbs::backup::unsealed::Unsealed;
use crate::verbs::backup::{TIMEOUT, Writer};
use crate::verbs::history::tails::tails;
use crate::verbs::history::verify::{headers, payload_of};
use sensorctl_api::gap::Gap;
use sensorctl_api::model::{BlockChains, DamagedBlock, MissingBlocks, Status};
use sensorctl_api::{Time, endpoints, rfc3339};
use sensorctl_core::interface::keeping::Block;
use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_series::Header;
use sensorctl_values::id::{ChainId, Hash, NodeId, RegionId};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

pub(super) struct RegionWriter<'a, W> {
    out: &'a mut Writer<W>,
    region: &'a RegionId,
    unsealed: Unsealed,
    /// The ids of the blocks that are written.
    written: BTreeMap<ChainId, BTreeMap<u64, Hash>>,
    /// The tails that the cluster has given.
    tails: Vec<HistoryReturn>,
    /// Those of the previous backup, until the whole region is fetched.
    times: Vec<BackupTime>,
    /// The gateways of which blocks or segments are copied from the previous backup.
    copied: BTreeSet<NodeId>,
}

impl<'a, W: Write> RegionWriter<'a, W> {
    pub(super) fn new(out: &'a mut Writer<W>, region: &'a RegionId) -> io::Result<Self> {
        let unsealed = Unsealed::new(out.previous.tails(region)?);
        let times = out.previous.times(region);
        Ok(Self { out, region, unsealed, written: BTreeMap::new(), tails: Vec::new(), times, copied: BTreeSet::new() })
    }

    /// Writes the blocks that the region's gateways give. [`Self::finish`] must follow, also after an error.
    pub(super) async fn fetch(&mut self, client: &Client) -> Result<(), CliError> {
        let status = client.get(&endpoints::STATUS, TIMEOUT).await?;

        // Fetch the tails first, so that readings sealed meanwhile are duplicated rather than lost.
        let (tails, silent) = tails(client, &status).await?;
        self.tails = tails;
        if !silent.is_empty() {
            let names = silent.join(", ");
            self.out.missing.push(format!("readings of the last hour of {names} (no answer)"));
        }

        let listed = client.get(&endpoints::CHAINS, TIMEOUT).await?;
        self.out.missing.extend(lacking(&status, &listed));

        let mut unreachable = BTreeSet::new();
        for chain in &listed.chains {
            let newest = chain.number;
            let chain = ChainId { node: chain.node.clone(), store: chain.store };
            let damaged = self.fetch_chain(client, &chain, &listed).await?;
            let unfetched = self.count_unfetched(&chain, newest, &listed);
            let count = damaged + unfetched;
            if count > 0 {
                let node = &chain.node;
                self.out
                    .missing
                    .push(format!("{count} blocks of {node}, which are damaged or whose replicas do not answer"));
            }
            if unfetched > 0 {
                unreachable.insert(chain.node);
            }
        }

        self.times = self.new_times(client, &status, &listed, &silent, &unreachable).await?;
        Ok(())
    }

    /// The number of a chain's blocks that are not written, without those whose loss was accepted.
    fn count_unfetched(&self, chain: &ChainId, newest: u64, listed: &BlockChains) -> u64 {
        let none = BTreeMap::new();
        let written = self.written.get(chain).unwrap_or(&none);

        // Of consecutive blocks without headers, only the last is listed.
        let accepted = listed.accepted.iter().filter(|block| is_of(block, chain));
        let holes = accepted
            .filter(|block| written.contains_key(&block.number.saturating_add(1)))
            .map(|block| block.number - written.range(..=block.number).next_back().map_or(0, |(before, _)| *before));
        newest.saturating_sub(written.len() as u64 + holes.sum::<u64>())
    }

    /// Copies what is still lacking from the previous backup, and writes the tails. Returns the time until which the
    /// file has the readings of all gateways of the region.
    pub(super) fn finish(mut self) -> io::Result<Option<Wall>> {
        for (chain, numbers) in self.out.previous.chains(self.region) {
            self.copy_chain(&chain, numbers)?;
        }

        for segment in self.tails.iter().flat_map(|tail| &tail.segments) {
            self.unsealed.on_samples(&segment.samples);
        }
        let needed = self.unsealed.into_needed();
        self.copied.extend(needed.iter().map(|tail| tail.chain.node.clone()));
        for tail in needed.into_iter().chain(self.tails) {
            self.out.file.tail(tail)?;
        }
        for time in &self.times {
            self.out.file.time(time)?;
        }

        let current = self.times.iter().filter(|time| !time.is_former).map(|time| time.until);
        if !self.copied.is_empty() && current.clone().any(|until| until == self.out.now) {
            let names: Vec<&str> = self.copied.iter().map(NodeId::as_str).collect();
            print_note(&format!("kept from the former file: readings of {} that the cluster lacks", names.join(", ")));
        }
        Ok(current.min())
    }

    /// Writes the blocks of a chain as far as its holders answer. Returns how many of them are damaged.
    async fn fetch_chain(&mut self, client: &Client, chain: &ChainId, listed: &BlockChains) -> Result<u64, CliError> {
        let headers = match headers(client, chain).await {
            Err(error) if error.kind == Kind::Unreachable => Vec::new(),
            headers => headers?,
        };

        let mut damaged = Vec::new();
        let mut absent = Vec::new();
        for header in headers {
            match payload_of(client, chain, header.number).await {
                Ok(Some(payload)) if header.holds(&payload) => self.write(header, Some(&payload), false)?,
                Ok(Some(_)) => damaged.push(header),
                Ok(None) => absent.push(header),
                Err(error) if error.kind == Kind::Unreachable => break,
                Err(error) => return Err(error),
            }
        }

        if !absent.is_empty() {
            // A damaged block is answered like a pruned one. Damage may have been found or repaired meanwhile.
            let after = client.get(&endpoints::CHAINS, TIMEOUT).await?;
            let all = listed.damaged.iter().chain(&after.damaged);
            let of_chain = all.filter(|block| is_of(block, chain));
            let numbers: VecSet<u64> = of_chain.map(|block| block.number).collect();
            for header in absent {
                if numbers.contains(&header.number) {
                    damaged.push(header);
                } else {
                    self.write(header, None, false)?;
                }
            }
        }

        // The previous backup may have an intact copy of a damaged block.
        let count = damaged.len() as u64;
        for header in damaged {
            let copy = self
                .out
                .previous
                .block(self.region, chain, header.number, |block| block.header == header && block.payload.is_some());
            match copy? {
                Some(copy) => self.write_copy(copy)?,
                None => self.write(header, None, true)?,
            }
        }
        Ok(count)
    }

    /// Copies those of these blocks that are not written yet, if they belong to the chain as it is written.
    fn copy_chain(&mut self, chain: &ChainId, numbers: BTreeSet<u64>) -> io::Result<()> {
        for number in numbers {
            let written = self.written.entry(chain.clone()).or_default();
            if written.contains_key(&number) {
                continue;
            }
            let parent = written.get(&number.saturating_sub(1));
            let follows = |block: &Block| parent.is_none_or(|parent| block.header.parent == *parent);
            let Some(copy) = self.out.previous.block(self.region, chain, number, follows)? else { break };
            self.write_copy(copy)?;
        }

        let written = self.written.entry(chain.clone()).or_default();
        if self.out.previous.is_forked(self.region, chain, written) {
            self.out.fork = Some(KeepReason::ForkedChain(chain.node.clone()));
        }
        Ok(())
    }

    fn write_copy(&mut self, PreviousBlock { block, is_lost }: PreviousBlock) -> io::Result<()> {
        self.copied.insert(block.header.node.clone());
        self.write(block.header, block.payload.as_deref(), is_lost)
    }

    fn write(&mut self, header: Header, payload: Option<&[u8]>, is_lost: bool) -> io::Result<()> {
        let chain = ChainId { node: header.node.clone(), store: header.store };
        self.written.entry(chain).or_default().insert(header.number, header.id());
        self.out.blocks += 1;
        if is_lost {
            return self.out.file.lost_block(header);
        }
        self.unsealed.on_block(&header, payload);
        self.out.file.block(header, payload)
    }

    /// The backup times of the region's gateways. The tails of `silent` ones may be incomplete, and the chains of
    /// `unreachable` ones are.
    async fn new_times(
        &mut self,
        client: &Client,
        status: &Status,
        listed: &BlockChains,
        silent: &[String],
        unreachable: &BTreeSet<NodeId>,
    ) -> Result<Vec<BackupTime>, CliError> {
        let now = self.out.now;
        let missing = missing_since(client, &format!("{}/*", self.region), Wall::default(), now).await?;

        let mut times = Vec::new();
        let in_region = status.nodes.iter().filter(|node| node.region == self.region.as_str());
        let members = in_region.filter(|node| node.voter || !node.has_left());
        for node in members.filter_map(|node| NodeId::new(&node.id).ok()) {
            let earlier = self.times.iter().filter(|time| time.node == node);
            let before = earlier.clone().map(|time| time.until).max().unwrap_or_default();
            let until = if unreachable.contains(&node) {
                before
            } else if silent.iter().any(|name| name == node.as_str()) {
                missing.get(node.as_str()).map_or(now, |since| before.max(*since))
            } else {
                now
            };

            let lost_disk = Gap::LostDisk(node.as_str()).to_string();
            if let Some(since) = missing.get(&lost_disk) {
                if *since == Wall::default() && listed.missing.iter().all(|blocks| blocks.node != node.as_str()) {
                    self.out.missing.push(format!("the history on {lost_disk}, which was not restored"));
                }
                for time in earlier.filter(|time| time.until < until) {
                    let next = Wall::from_millis(time.until.as_millis() + 1);
                    if missing_since(client, node.as_str(), time.until, next).await?.contains_key(&lost_disk) {
                        times.push(BackupTime { is_former: true, ..time.clone() });
                    }
                }
            }
            times.push(BackupTime { node, until, is_former: false });
        }
        Ok(times)
    }
}

fn is_of(block: &DamagedBlock, chain: &ChainId) -> bool {
    block.node == chain.node.as_str() && block.store == chain.store.to_string()
}

/// The blocks that no gateway of the region has.
fn lacking(status: &Status, listed: &BlockChains) -> Vec<String> {
    let lost = listed.missing.iter().map(|MissingBlocks { node, first, last, .. }| {
        format!(
            "blocks {first} to {last} of {node}, which checkpoints name and no gateway has (`sensorctl history \
             accept-loss {node}` accepts that)"
        )
    });

    // The only gateway of a site copies from the hub, whose blocks are not listed.
    let mut in_region = status.nodes.iter().filter(|node| Some(&node.region) == status.home());
    let is_alone = in_region.all(|node| node.id == status.answered_by);
    let copy = status.history.as_ref().and_then(|history| history.copy).filter(|copy| copy.filling && is_alone);
    lost.chain(copy.map(|copy| format!("the whole history of {}, which is {copy}", status.answered_by))).collect()
}

/// What a query of these gateways and times names as missing, and since when. Empty if the gateway keeps no history.
async fn missing_since(
    client: &Client,
    gateways: &str,
    since: Wall,
    until: Wall,
) -> Result<BTreeMap<String, Wall>, CliError> {
    let pattern = format!("{gateways}:**");
    let call = endpoints::HISTORY
        .with("pattern", pattern)
        .with("since", rfc3339(since))
        .with("until", rfc3339(until))
        .with("limit", 1);
    let Some(page) = client.get_if_known(&call, TIMEOUT).await? else { return Ok(BTreeMap::new()) };

    let missing = page.silent.iter().map(|name| {
        let start = page.missing_since.get(name).and_then(Time::wall);
        (name.clone(), start.unwrap_or(since))
    });
    Ok(missing.collect())
}
