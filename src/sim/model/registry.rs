//! All gateways, documents and messages of the model, each with a number, and their fingerprints. Gateways that differ
//! only in their names can be renamed to each other, so everything has one fingerprint for each renaming.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_128;

use sensorctl_core::cluster::consensus::{Encoder, Names, Token};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::interface::message::AgreementMessage;
use sensorctl_values::id::{GroupId, Hash, Index, NodeId, RegionId, StoreId, Term, Voter};

/// Fingerprints of one thing, one for each renaming of the gateways.
pub(super) type Fingerprints = Box<[u128]>;

/// Something that was sent to a gateway.
pub(super) struct Packet {
    /// Number of the receiver.
    pub to: u8,
    pub payload: Payload,
    pub fingerprints: Fingerprints,
}

/// What was sent.
pub(super) enum Payload {
    /// A message.
    Message(AgreementMessage),
    /// A request from another region, forwarded by a relay in the receiver's region.
    Relayed { asker: u8, message: AgreementMessage },
    /// An answer of a voter, unchanged, which a relay brings back.
    Answer { via: u8, message: AgreementMessage },
    /// A document that the receiver has asked for.
    Content { from: u8, hash: Hash },
}

/// All gateways, documents and messages of the model.
pub(super) struct Registry {
    /// The gateways, region by region.
    pub voters: Vec<Voter>,
    /// The group that the model searches.
    pub group: GroupId,
    /// Number of regions, and of initial voters in each.
    regions: usize,
    voters_each: usize,
    /// Everything that was ever sent.
    pub packets: Vec<Packet>,
    /// All renamings. Each one gives the new number of every gateway.
    renamings: Vec<Vec<u8>>,
    /// The index of each document in `contents`.
    documents: BTreeMap<Hash, u32>,
    /// Every document with its fingerprints. Other code refers to a document by its index here.
    contents: Vec<(Document, Vec<u64>)>,
    /// The index in `packets` of each fingerprint.
    packet_numbers: BTreeMap<u128, u32>,
}

impl Registry {
    /// A registry with `voters` initial voters in each region, and `others` gateways that do not vote at first. The
    /// regions can be renamed to each other, and so can the voters within a region. With several regions, the first
    /// voter of each keeps its place, since it leads the region at the start.
    pub(super) fn new(regions: usize, voters: usize, others: usize) -> Self {
        let ids = (0..regions * voters + others)
            .map(|i| Voter { node: NodeId::new(&format!("n{i}")).expect("a good name"), store: StoreId(i as u128) });
        let renamings = if regions == 1 { renamings(voters) } else { renamings_of_regions(regions, voters) };
        let group = if regions == 1 { GroupId::Region(region(0)) } else { GroupId::Top };
        Self {
            voters: ids.collect(),
            group,
            regions,
            voters_each: voters,
            packets: Vec::new(),
            renamings,
            documents: BTreeMap::new(),
            contents: Vec::new(),
            packet_numbers: BTreeMap::new(),
        }
    }

    /// Number of renamings. The first one changes nothing.
    pub(crate) fn renamings(&self) -> usize {
        self.renamings.len()
    }

    /// Number of a gateway, if it takes part.
    pub(super) fn node_index(&self, node: &NodeId) -> Option<u8> {
        self.voters.iter().position(|voter| voter.node == *node).map(|index| index as u8)
    }

    /// True if the model searches the top of several regions.
    pub(super) fn is_top(&self) -> bool {
        self.group == GroupId::Top
    }

    /// The region of a gateway.
    pub(super) fn region_of(&self, index: u8) -> RegionId {
        region(self.region_number(index))
    }

    fn region_number(&self, index: u8) -> usize {
        if self.is_top() { index as usize / self.voters_each } else { 0 }
    }

    /// Numbers of the gateways in the same region.
    pub(super) fn neighbours(&self, index: u8) -> std::ops::Range<u8> {
        let first = (self.region_number(index) * self.voters_each) as u8;
        first..first + self.voters_each as u8
    }

    /// True if a gateway leads its region at the start.
    pub(crate) fn leads_at_first(&self, index: u8) -> bool {
        !self.is_top() || self.neighbours(index).start == index
    }

    /// The first document.
    pub(super) fn first(&self) -> Hash {
        self.contents[0].0.hash()
    }

    /// A document by its hash.
    pub(super) fn document(&self, hash: &Hash) -> &Document {
        &self.contents[self.documents[hash] as usize].0
    }

    /// Adds a document, and computes its fingerprints from its content.
    pub(super) fn adopt(&mut self, document: &Document) {
        if self.documents.contains_key(&document.hash()) {
            return;
        }

        let header = document.header();
        let all = header.voters.iter().filter_map(|voter| self.node_index(&voter.node));
        let voters = all.fold(0, |all, index| all | 1 << index);
        let parent = header.parent.and_then(|parent| self.documents.get(&parent)).copied();
        let tokens = [
            Token::Number(header.index.get()),
            Token::Number(header.taken_at.time.bits()),
            self.node_index(&header.proposer).map_or(Token::Number(0), Token::Node),
            parent.map_or(Token::Number(0), Token::Document),
            Token::Nodes(voters),
        ];

        let fingerprints = (0..self.renamings()).map(|renaming| self.fingerprint(&tokens, renaming) as u64).collect();
        self.documents.insert(document.hash(), self.contents.len() as u32);
        self.contents.push((document.clone(), fingerprints));
    }

    /// An empty description of a state.
    pub(super) fn encoder(&self) -> Encoder<'_, Self> {
        Encoder::new(self)
    }

    /// Fingerprints of a described state under every renaming.
    pub(super) fn fingerprints(&self, tokens: &[Token], unordered: &[Vec<Token>]) -> Fingerprints {
        let fingerprints = (0..self.renamings()).map(|renaming| {
            let items = unordered.iter().map(|item| self.fingerprint(item, renaming).rotate_left(64));
            items.fold(self.fingerprint(tokens, renaming), u128::wrapping_add)
        });
        fingerprints.collect()
    }

    fn fingerprint(&self, tokens: &[Token], renaming: usize) -> u128 {
        let names = &self.renamings[renaming];
        let mut bytes = Vec::with_capacity(9 * tokens.len());
        for token in tokens {
            let (kind, value) = match *token {
                Token::Number(number) => (0, number),
                Token::Node(node) => (1, u64::from(names[node as usize])),
                Token::Nodes(mask) => (2, renamed(mask, names)),
                Token::Document(number) => (3, self.contents[number as usize].1[renaming]),
            };
            bytes.push(kind);
            bytes.extend(u64::to_le_bytes(value));
        }
        xxh3_128(&bytes)
    }

    /// Describes the past: what was committed, and which gateway led in which term.
    pub(super) fn past(&self, committed: &[(Index, Hash)], leaders: &[(Term, u8)]) -> Vec<Token> {
        let committed = committed.iter().map(|(_, hash)| Token::Document(self.documents[hash]));
        let leaders = leaders.iter().flat_map(|(term, index)| [Token::Number(term.get()), Token::Node(*index)]);
        committed.chain(leaders).collect()
    }

    /// The id of a packet.
    pub(super) fn packet(&mut self, to: u8, payload: Payload) -> u32 {
        let mut encoder = self.encoder();
        match &payload {
            // The message is the same, whichever gateway relays it.
            Payload::Message(message) | Payload::Relayed { message, .. } | Payload::Answer { message, .. } => {
                encoder.message(message);
            }
            Payload::Content { .. } => encoder.number(50),
        }

        let mut tokens = std::mem::take(&mut encoder.tokens);
        match &payload {
            Payload::Message(_) => {}
            Payload::Relayed { asker, .. } => tokens.extend([Token::Number(51), Token::Node(*asker)]),
            Payload::Answer { .. } => tokens.push(Token::Number(52)),
            Payload::Content { from, hash } => {
                tokens.extend([Token::Node(*from), Token::Document(self.documents[hash])])
            }
        }
        tokens.push(Token::Node(to));

        let fingerprints = self.fingerprints(&tokens, &[]);
        *self.packet_numbers.entry(fingerprints[0]).or_insert_with(|| {
            self.packets.push(Packet { to, payload, fingerprints });
            self.packets.len() as u32 - 1
        })
    }

    /// Creates the genesis document, which lists all initial voters.
    pub(super) fn genesis(&mut self) -> Document {
        let first =
            (0..self.regions).map(|n| (region(n), self.voters[n * self.voters_each..][..self.voters_each].to_vec()));
        let genesis = Document::genesis("model", first.collect()).expect("there are voters");
        self.adopt(&genesis);
        genesis
    }
}

impl Names for Registry {
    fn node(&self, node: &NodeId) -> u8 {
        self.node_index(node).unwrap_or(63)
    }

    fn document(&self, hash: &Hash) -> u32 {
        self.documents[hash]
    }
}

fn region(n: usize) -> RegionId {
    RegionId::new(&format!("r{n}")).expect("a good name")
}

fn renamed(mask: u64, names: &[u8]) -> u64 {
    let mut left = mask;
    let mut all = 0;
    while left != 0 {
        all |= 1 << names[left.trailing_zeros() as usize];
        left &= left - 1;
    }
    all
}

/// All permutations of the first `voters` of 64 numbers. The other numbers stay. The first permutation changes nothing.
fn renamings(voters: usize) -> Vec<Vec<u8>> {
    let mut all = BTreeSet::from([Vec::new()]);
    for _ in 0..voters {
        let mut longer = BTreeSet::new();
        for prefix in &all {
            let free = (0..voters as u8).filter(|name| !prefix.contains(name));
            longer.extend(free.map(|name| [prefix.as_slice(), &[name]].concat()));
        }
        all = longer;
    }

    let others: Vec<u8> = (voters as u8..64).collect();
    all.into_iter().map(|some| [some.as_slice(), &others].concat()).collect()
}

/// All renamings that keep the gateways of a region together, and the first of each region first. The first renaming
/// changes nothing.
fn renamings_of_regions(regions: usize, voters: usize) -> Vec<Vec<u8>> {
    let inner = renamings(voters - 1);
    // Each item is an order of the regions, and the numbers given so far.
    let mut all: Vec<(Vec<u8>, Vec<u8>)> = renamings(regions).into_iter().map(|order| (order, Vec::new())).collect();
    for index in 0..regions {
        let mut longer = Vec::new();
        for (order, names) in &all {
            let first = order[index] * voters as u8;
            for within_region in &inner {
                let others = within_region[..voters - 1].iter().map(|name| first + 1 + name);
                longer.push((order.clone(), names.iter().copied().chain([first]).chain(others).collect()));
            }
        }
        all = longer;
    }

    let others = (regions * voters) as u8..64;
    all.into_iter().map(|(_, names)| names.into_iter().chain(others.clone()).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamings_are_different_and_keep_what_tells_nodes_apart() {
        let distinct = |all: Vec<Vec<u8>>| all.iter().map(|names| names[..9].to_vec()).collect::<BTreeSet<_>>().len();
        assert_eq!(distinct(renamings(3)), 6);
        assert_eq!(distinct(renamings_of_regions(3, 3)), 6 * 8, "three regions, and two of each that never led");
        for names in renamings_of_regions(3, 3) {
            assert!((0..3).all(|region| names[3 * region].is_multiple_of(3)), "the first stays first: {names:?}");
            assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), 64);
        }
    }
}
