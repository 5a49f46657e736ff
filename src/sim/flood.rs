//! A model of push alone: when each gateway sends an update to which neighbours. For clusters so large that full
//! gateways would not fit into memory.
//!
//! It follows the rule of [`sensorctl_core::cluster::gossip`]. An update goes to every neighbour that has not pruned its origin.
//! When a second copy arrives over another link than the parent's, that link is pruned. There is no repair, no failure
//! detection, no replica, and no gateway joins. The overlay is random, as full gateways make it, and does not change. A
//! test compares the model with full gateways.
//!
//! Invariant: runs of the same plan are identical.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::crowd::Links;
use sensorctl_values::rng::Rng;

/// Settings of the model.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Plan {
    /// Number of gateways.
    pub nodes: usize,
    /// Average number of neighbours of a gateway.
    pub degree: usize,
    pub links: Links,
    pub seed: u64,
}

/// How one update has spread.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    /// Times until 50%, 90%, 99% and all of the gateways held the update, in µs after it was written.
    pub to: [u64; 4],
    /// Messages that carried the update.
    pub messages: u64,
    /// Gateways that held the update in the end.
    pub reached: usize,
}

/// The overlay: the neighbours of every gateway, and the latencies of the links. Each link has two ends, and each end a
/// number.
pub struct Flood {
    plan: Plan,
    rng: Rng,
    /// For each gateway, the number of its first end; its other ends follow.
    begins: Vec<u32>,
    /// For each end, the gateway at the other end.
    peers: Vec<u32>,
    /// For each end, the number of the other end.
    twins: Vec<u32>,
    /// For each end, the minimum latency of the link.
    least_us: Vec<u32>,
}

/// What the gateways have learned about one origin: over which links they send its updates.
pub struct Tree {
    origin: usize,
    /// For each end, true if no update of the origin is sent from there.
    pruned: Vec<bool>,
    /// For each gateway, the end at which the updates arrive first.
    parent: Vec<u32>,
}

/// Sentinel for a missing link end.
const NONE: u32 = u32::MAX;

impl Flood {
    /// Draws an overlay. Every gateway chooses half of its neighbours, and is chosen by the other half.
    pub fn new(plan: Plan) -> Self {
        let mut rng = Rng::new(plan.seed);
        let pairs = draw_pairs(&plan, &mut rng);

        // Number the ends so that those of a gateway follow each other.
        let mut begins = vec![0u32; plan.nodes + 1];
        for (a, b) in &pairs {
            begins[*a as usize + 1] += 1;
            begins[*b as usize + 1] += 1;
        }
        for node in 0..plan.nodes {
            begins[node + 1] += begins[node];
        }

        let mut next = begins.clone();
        let ends = pairs.len() * 2;
        let mut peers = vec![0; ends];
        let mut twins = vec![0; ends];
        let mut least_us = vec![0; ends];
        for (a, b) in pairs {
            let [near, far] = [a, b].map(|node| {
                let end = next[node as usize];
                next[node as usize] += 1;
                end
            });
            let least = plan.links.draw(&mut rng, false) as u32;
            peers[near as usize] = b;
            peers[far as usize] = a;
            twins[near as usize] = far;
            twins[far as usize] = near;
            least_us[near as usize] = least;
            least_us[far as usize] = least;
        }

        Self { plan, rng, begins, peers, twins, least_us }
    }

    /// The tree of an origin before its first update: all links are used.
    pub fn tree(&self, origin: usize) -> Tree {
        Tree { origin, pruned: vec![false; self.peers.len()], parent: vec![NONE; self.plan.nodes] }
    }

    /// Spreads one update. The gateways learn parents and prunes from it; the prunes take effect with the next update.
    pub fn spread(&mut self, tree: &mut Tree) -> Spread {
        let mut queue: BinaryHeap<Reverse<(u64, u32)>> = BinaryHeap::new();
        let mut has_update = vec![false; self.plan.nodes];
        let mut arrivals = Vec::with_capacity(self.plan.nodes);
        let mut prunes = Vec::new();
        let mut messages = 0;

        has_update[tree.origin] = true;
        arrivals.push(0);
        self.forward(tree, tree.origin, NONE, 0, &mut queue, &mut messages);

        // Each item of the queue is a time, and the end of a link at which a copy arrives then.
        while let Some(Reverse((at, end))) = queue.pop() {
            let node = self.peers[self.twins[end as usize] as usize] as usize;
            if std::mem::replace(&mut has_update[node], true) {
                if tree.parent[node] != end {
                    prunes.push(self.twins[end as usize]);
                }
                continue;
            }

            arrivals.push(at);
            if tree.parent[node] == NONE {
                tree.parent[node] = end;
            }
            self.forward(tree, node, end, at, &mut queue, &mut messages);
        }

        for end in prunes {
            tree.pruned[end as usize] = true;
        }

        let to = [0.5, 0.9, 0.99, 1.0].map(|share| {
            let wanted = (self.plan.nodes as f64 * share).ceil() as usize;
            arrivals[wanted.clamp(1, arrivals.len()) - 1]
        });
        Spread { to, messages, reached: arrivals.len() }
    }

    fn forward(
        &mut self,
        tree: &Tree,
        node: usize,
        came: u32,
        at: u64,
        queue: &mut BinaryHeap<Reverse<(u64, u32)>>,
        messages: &mut u64,
    ) {
        for end in self.begins[node]..self.begins[node + 1] {
            if end == came || tree.pruned[end as usize] {
                continue;
            }
            *messages += 1;
            // The model has no rate, so each link counts as quiet.
            let delay = self.plan.links.transit(&mut self.rng, u64::from(self.least_us[end as usize]), None).delay_us;
            queue.push(Reverse((at + delay, self.twins[end as usize])));
        }
    }
}

/// Draws the pairs of gateways that have a link. In a small cluster, all pairs do.
fn draw_pairs(plan: &Plan, rng: &mut Rng) -> Vec<(u32, u32)> {
    if plan.nodes <= plan.degree + 1 {
        return (0..plan.nodes as u32).flat_map(|a| (0..a).map(move |b| (a, b))).collect();
    }

    let picks = (plan.degree / 2).max(1);
    let mut pairs = Vec::with_capacity(plan.nodes * picks);
    for a in 0..plan.nodes {
        let mut picked = Vec::with_capacity(picks);
        while picked.len() < picks {
            let b = rng.below(plan.nodes);
            if b != a && !picked.contains(&b) {
                picked.push(b);
                pairs.push((a as u32, b as u32));
            }
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crowd;
    use crate::crowd::ScaleSim;
    use sensorctl_values::reading::Reading;

    const LINKS: Links = Links { near_us: 1000, far_us: 1000, jitter: 0.1, loss: 0.0 };

    #[test]
    fn after_the_first_flood_every_gateway_is_reached_by_one_message() {
        let mut flood = Flood::new(Plan { nodes: 2000, degree: 6, links: LINKS, seed: 1 });
        let mut tree = flood.tree(17);
        let first = flood.spread(&mut tree);
        assert!(first.messages > 2 * 2000 && first.reached == 2000, "{first:?}");
        for _ in 0..5 {
            let next = flood.spread(&mut tree);
            assert_eq!((next.messages, next.reached), (1999, 2000));
            assert!((3_000..9_000).contains(&next.to[3]) && next.to[0] < next.to[3], "{next:?}");
        }
    }

    /// The median of some times.
    fn median(mut times: Vec<u64>) -> f64 {
        times.sort_unstable();
        times[times.len() / 2] as f64
    }

    #[test]
    #[ignore = "long"]
    fn the_model_agrees_with_full_gateways() {
        let nodes = 60;
        let mut flood = Flood::new(Plan { nodes, degree: 6, links: LINKS, seed: 3 });
        let of_model = (0..nodes).map(|origin| {
            let mut tree = flood.tree(origin);
            flood.spread(&mut tree);
            flood.spread(&mut tree).to[3]
        });
        let of_model = median(of_model.collect());

        let plan = crowd::Plan {
            nodes,
            regions: 1,
            voters: 3,
            gossip: Default::default(),
            links: LINKS,
            disk_us: crowd::DISK_US,
            seed: 3,
        };
        let mut sim = ScaleSim::new(plan, 1000);
        while !sim.is_whole() {
            sim.run_until(sim.now() + 500_000);
        }

        for update in 0..2 * nodes as u64 {
            let due = sim.now() + 30_000;
            sim.write_at(due, update as usize % nodes, Reading::new(update as f64, ScaleSim::wall_at(due)));
            sim.run_until(sim.now() + 30_000);
            if update < nodes as u64 {
                sim.take_held();
            }
        }
        sim.run_until(sim.now() + 100_000);

        let mut last = vec![(u64::MAX, 0u64); 2 * nodes];
        for (update, _, at) in sim.take_held().into_iter().flatten() {
            let seen = &mut last[update as usize];
            *seen = (seen.0.min(at), seen.1.max(at));
        }
        let of_nodes = median(last[nodes..].iter().map(|(first, last)| last - first).collect());
        let ratio = of_model / of_nodes;
        assert!((0.75..1.33).contains(&ratio), "model {of_model} µs, full gateways {of_nodes} µs");
    }
}
