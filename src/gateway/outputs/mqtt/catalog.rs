//! All topics with their messages and discovery, of which only those are built again whose inputs have changed.
//!
//! Invariant: after an update, the topics are those that a new catalog would have.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::fusion::EstimateView;
use crate::outputs::home_assistant::{Device, Entity};
use crate::outputs::mqtt::latest::{Changed, Sensors};
use crate::outputs::mqtt::layout::Layout;
use crate::outputs::mqtt::topics::{self, Context, Origin, Source, Topic};
use crate::outputs::published::Publication;

/// One topic.
pub(super) struct Listing {
    pub publication: Publication,
    entities: Vec<Entity>,
    /// The discovery topic and payload of each entity, once they are made.
    pub discovery: Vec<(String, String)>,
}

impl Listing {
    /// Keeps the discovery of `former` if its entities are the same.
    fn new((entities, publication): Topic, former: Option<&mut Self>) -> Self {
        let former = former.filter(|former| former.entities == entities);
        let discovery = former.map(|former| std::mem::take(&mut former.discovery)).unwrap_or_default();
        Self { publication, entities, discovery }
    }
}

#[derive(Default)]
pub(super) struct Catalog {
    /// All estimates of the last update, published or not. `None` if the topics have to be chosen anew.
    views: Option<Vec<Arc<EstimateView>>>,
    values: Vec<(Source, Listing)>,
    /// By rule, with the number of firing alarms.
    alarms: BTreeMap<String, (Option<u64>, Listing)>,
    /// The gateways that the discovery names.
    gateways: Vec<String>,
}

impl Catalog {
    /// The [`Context`] or the [`Layout`] has changed.
    pub(super) fn invalidate(&mut self) {
        self.views = None;
    }

    /// Takes all estimates and sensors. Adds new rooms to `layout`.
    pub(super) fn update_values(
        &mut self,
        views: Vec<Arc<EstimateView>>,
        (sensors, changed): (&Sensors, Changed),
        cx: &Context<'_>,
        layout: &mut Layout,
    ) {
        let former = self.views.take();
        match (former.as_ref().and_then(|former| successors(former, &views)), changed) {
            (Some(successors), Changed::Values(changed)) => {
                for (source, listing) in &mut self.values {
                    let is_changed = match &mut source.origin {
                        Origin::Estimate { view, .. } => match successors.get(&Arc::as_ptr(view)) {
                            Some(successor) => {
                                *view = Arc::clone(successor);
                                true
                            }
                            None => topics::members(view).any(|sensor| changed.contains(sensor)),
                        },
                        Origin::Sensor(sensor) => changed.contains(sensor),
                    };
                    if is_changed {
                        *listing = Listing::new(source.topic(sensors, cx), Some(listing));
                    }
                }
            }
            _ => self.replace_values(topics::sources(&views, sensors, cx, layout), sensors, cx),
        }

        self.views = Some(views);
    }

    fn replace_values(&mut self, sources: Vec<Source>, sensors: &Sensors, cx: &Context<'_>) {
        let former = self.values.drain(..).map(|(_, listing)| (listing.publication.topic.clone(), listing));
        let mut former: BTreeMap<String, Listing> = former.collect();
        for source in sources {
            let (entities, publication) = source.topic(sensors, cx);
            let former = former.get_mut(&publication.topic);
            self.values.push((source, Listing::new((entities, publication), former)));
        }
    }

    /// Takes the names of all rules, each with its number of firing alarms if that is known.
    pub(super) fn update_alarms(&mut self, prefix: &str, rules: BTreeMap<String, Option<u64>>) {
        self.alarms.retain(|name, (firing, _)| rules.get(name) == Some(firing));
        for (name, firing) in rules {
            let listing = |name: &String| (firing, Listing::new(topics::alarm(prefix, name, firing), None));
            self.alarms.entry(name).or_insert_with_key(listing);
        }
    }

    /// Makes the discovery of the entities that lack it. They are available while one of `gateways` is online.
    pub(super) fn update_discovery<'a>(&mut self, device: &Device<'_>, gateways: impl Iterator<Item = &'a str>) {
        let gateways: Vec<String> = gateways.map(str::to_owned).collect();
        let has_other_gateways = gateways != self.gateways;

        let values = self.values.iter_mut().map(|(_, listing)| listing);
        for listing in values.chain(self.alarms.values_mut().map(|(_, listing)| listing)) {
            if has_other_gateways || listing.discovery.is_empty() {
                let announce = |entity| device.announce(entity, gateways.iter().map(String::as_str));
                listing.discovery = listing.entities.iter().map(announce).collect();
            }
        }
        self.gateways = gateways;
    }

    pub(super) fn listings(&self) -> impl Iterator<Item = &Listing> {
        let values = self.values.iter().map(|(_, listing)| listing);
        values.chain(self.alarms.values().map(|(_, listing)| listing))
    }
}

/// The estimates that were computed anew, by the address of those that they replace. `None` if they may have other
/// topics.
fn successors<'a>(
    former: &[Arc<EstimateView>],
    views: &'a [Arc<EstimateView>],
) -> Option<BTreeMap<*const EstimateView, &'a Arc<EstimateView>>> {
    if former.len() != views.len() {
        return None;
    }
    let replaced = former.iter().zip(views).filter(|(former, view)| !Arc::ptr_eq(former, view));
    replaced
        .map(|(former, view)| topics::is_listed_alike(former, view).then_some((Arc::as_ptr(former), view)))
        .collect()
}

#[cfg(test)]
mod tests;
