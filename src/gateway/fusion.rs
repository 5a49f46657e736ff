//! Estimates of the newest readings, maintained while they are being queried.
//!
//! A [`Fuser`] subscribes to the node's changes, collects new readings, and groups them on each query. It unsubscribes
//! when idle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex as AsyncMutex;

use crate::membership::regions::Regions;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::data::system;
use sensorctl_fusion::estimate::{Contribution, Estimate, Status, Subject};
use sensorctl_fusion::groups::{GroupKey, Groups, SteadyCache, is_meant};
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Sensor;
use sensorctl_fusion::smooth::Smoother;
use sensorctl_runtime::guard::ResetOnPanic;
use sensorctl_runtime::runner::{AskError, Change, Changes, NodeHandle};
use sensorctl_runtime::task;
use sensorctl_values::id::RegionId;
use sensorctl_values::lookup::Lookup;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Wall};

/// A fuser unsubscribes after this long without a query.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Interval for checking which sensors the node still has, since it drops old readings without emitting a change.
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);
/// Interval for draining changes between queries.
const DRAIN_INTERVAL: Duration = Duration::from_secs(1);

/// An estimate for display, optionally with contributions or smoothing.
#[derive(Clone, Debug)]
pub struct EstimateView {
    /// The estimate.
    pub estimate: Estimate,
    /// Each sensor's contribution.
    pub contributions: Vec<Contribution>,
    /// Its value and standard uncertainty over time, and whether this estimate fitted.
    pub smoothed: Option<(f64, f64, bool)>,
}

impl EstimateView {
    /// An estimate without its sensors' contributions.
    pub(crate) fn plain(estimate: &Estimate) -> Self {
        Self { estimate: estimate.clone(), contributions: Vec::new(), smoothed: None }
    }

    /// The label of its group, if the group's rule sets one.
    pub fn label(&self, rules: &Rules) -> Option<String> {
        let Subject { group, region, .. } = &self.estimate.subject;
        let is_automatic = region.as_ref().is_some_and(|region| region.as_str() == group);
        if is_automatic { None } else { rules.label_of(group) }
    }
}

/// Selects estimates. An absent field matches everything.
#[derive(Clone, Debug, Default)]
pub struct EstimateFilter {
    /// Of this quantity: its whole path, the last part of it, or a glob.
    pub quantity: Option<String>,
    /// Of this region's sensors alone.
    pub region: Option<String>,
    /// Of this group: a rule's name, a region's, or `global`.
    pub group: Option<String>,
}

impl EstimateFilter {
    /// Whether a subject is wanted.
    pub(crate) fn takes(&self, subject: &Subject) -> bool {
        self.takes_names(&subject.quantity, &subject.group, subject.region.as_ref())
    }

    /// The wanted subjects of these groups, in order.
    pub(crate) fn subjects<'a>(
        &self,
        groups: &'a Groups,
    ) -> impl Iterator<Item = (&'a GroupKey, Option<&'a RegionId>)> {
        groups.iter_subjects().filter(|(key, region)| self.takes_names(&key.quantity, key.name(*region), *region))
    }

    fn takes_names(&self, quantity: &str, group: &str, region: Option<&RegionId>) -> bool {
        self.group.as_ref().is_none_or(|wanted| wanted == group)
            && self.region.as_ref().is_none_or(|wanted| region.is_some_and(|of| of.as_str() == wanted))
            && self.quantity.as_ref().is_none_or(|wanted| is_meant(wanted, quantity))
    }
}

/// Maintains groups of the newest readings while they are being queried. Cheap to clone.
#[derive(Clone)]
pub struct Fuser {
    pub(crate) node: NodeHandle,
    smoothing: f64,
    state: Arc<AsyncMutex<Option<Subscribed>>>,
}

/// The state while subscribed.
struct Subscribed {
    /// `None` while all readings must be read from the node, since changes were missed.
    changes: Option<Changes>,
    /// The rules that have made the groups.
    rules: Arc<Rules>,
    groups: Groups,
    regions: Regions,
    /// Changes not yet applied to the groups.
    fresh: Lookup<Key, Change>,
    /// True if a gateway or a channel was forgotten since the last check for dropped sensors.
    forgets: bool,
    /// When the node was last checked for dropped sensors.
    checked_at: Mono,
    requested_at: Mono,
    smoothers: BTreeMap<Subject, Smoother>,
    /// The results of [`Fuser::verdicts_of`].
    verdicts: SteadyCache<EstimateView>,
    /// The results of [`Fuser::recent_estimates`].
    recent: SteadyCache<Arc<EstimateView>>,
    /// The revision of the groups at the last call of [`Fuser::with_changed_groups`].
    seen_revision: u64,
}

impl Fuser {
    /// Subscribes to `node` on the first query.
    pub fn new(node: NodeHandle, smoothing: f64) -> Self {
        Self { node, smoothing, state: Arc::default() }
    }

    /// The wanted estimates as of now, in order of quantity, unit and group.
    pub(crate) async fn estimates(
        &self,
        wanted: &EstimateFilter,
        explained: bool,
    ) -> Result<Vec<EstimateView>, AskError> {
        let subjects =
            |groups: &Groups| wanted.subjects(groups).map(|(key, region)| (key.clone(), region.cloned())).collect();
        self.estimates_of(subjects, explained).await
    }

    /// The estimates of the subjects that a function lists.
    pub(crate) async fn estimates_of(
        &self,
        subjects: impl FnOnce(&Groups) -> Vec<(GroupKey, Option<RegionId>)>,
        explained: bool,
    ) -> Result<Vec<EstimateView>, AskError> {
        let mut state = ResetOnPanic(self.state.lock().await);
        let now = self.catch_up(&mut state).await?;
        let following = state.as_mut().expect("the state was just updated");

        let subjects = subjects(&following.groups);
        let views: Vec<EstimateView> = subjects
            .iter()
            .map(|(key, region)| show(&following.groups, key, region.as_ref(), now, explained))
            .collect();
        Ok(views.into_iter().map(|view| following.smooth(view, self.smoothing, now)).collect())
    }

    /// Like [`Fuser::estimates_of`] with contributions, for a task that polls. The statuses and the reasons for which
    /// sensors are left out are current. The numbers of a steady group may be as old as its last reading.
    pub(crate) async fn verdicts_of(
        &self,
        subjects: impl FnOnce(&Groups) -> Vec<(GroupKey, Option<RegionId>)>,
    ) -> Result<Vec<EstimateView>, AskError> {
        // Smoothing has no other regular source of estimates.
        if self.smoothing > 0.0 {
            return self.estimates_of(subjects, true).await;
        }

        let mut state = ResetOnPanic(self.state.lock().await);
        let now = self.catch_up(&mut state).await?;
        let Subscribed { groups, verdicts, .. } = state.as_mut().expect("the state was just updated");

        verdicts.update(groups, subjects(groups), now, |key, region| {
            let view = show(groups, key, region, now, true);
            let steady = groups.steady(key, region, &view.estimate, now);
            (view, steady)
        });
        Ok(verdicts.results().cloned().collect())
    }

    /// All estimates with contributions, for one task that polls. Like those of [`Fuser::verdicts_of`], but no number is
    /// older than `age_max`. An estimate that was not computed anew is the same allocation as in the last call.
    pub(crate) async fn recent_estimates(&self, age_max: Duration) -> Result<Vec<Arc<EstimateView>>, AskError> {
        let mut state = ResetOnPanic(self.state.lock().await);
        let now = self.catch_up(&mut state).await?;
        let Subscribed { groups, recent, .. } = state.as_mut().expect("the state was just updated");

        recent.update(groups, groups.subjects(), now, |key, region| {
            let view = show(groups, key, region, now, true);
            let steady = groups.steady(key, region, &view.estimate, now);
            (Arc::new(view), steady.map(|steady| steady.ending_by(now + age_max)))
        });
        Ok(recent.results().cloned().collect())
    }

    /// Calls `inspect` with the groups and the node's wall time.
    pub(crate) async fn with_groups<T>(&self, inspect: impl FnOnce(&Groups, Wall) -> T) -> Result<T, AskError> {
        let mut state = ResetOnPanic(self.state.lock().await);
        let now = self.catch_up(&mut state).await?;
        Ok(inspect(&state.as_ref().expect("the state was just updated").groups, now))
    }

    /// Like [`Fuser::with_groups`], and also passes the revision that the groups had at the last call. For one caller only.
    pub(crate) async fn with_changed_groups<T>(
        &self,
        inspect: impl FnOnce(&Groups, u64, Wall) -> T,
    ) -> Result<T, AskError> {
        let mut state = ResetOnPanic(self.state.lock().await);
        let now = self.catch_up(&mut state).await?;
        let Subscribed { groups, seen_revision, .. } = state.as_mut().expect("the state was just updated");
        Ok(inspect(groups, std::mem::replace(seen_revision, groups.revision()), now))
    }

    /// Applies pending changes, or all readings on the first call, and the losses of gateways. Returns the node's wall time.
    async fn catch_up(&self, state: &mut Option<Subscribed>) -> Result<Wall, AskError> {
        let now = self.node.clock().now().mono;
        let rules = self.node.rules().get();
        let following = state.get_or_insert_with(|| {
            self.stop_when_idle();
            Subscribed::new(rules.clone(), now)
        });
        following.requested_at = now;
        if !Arc::ptr_eq(&following.rules, &rules) {
            *following =
                Subscribed { smoothers: std::mem::take(&mut following.smoothers), ..Subscribed::new(rules, now) };
        }
        following.drain();
        following.apply_changes(&self.node.params().region);
        if following.changes.is_none() {
            self.read_all(following).await?;
        }
        if following.forgets || now.since(following.checked_at) > PRUNE_INTERVAL {
            self.drop_gone(&mut following.groups).await?;
            following.forgets = false;
            following.checked_at = now;
        }

        let (losses, now) = self.node.inspect(|node, now| (node.losses(now), now.wall)).await?;
        following.groups.set_stops(losses.stops());
        Ok(now)
    }

    /// Brings the groups up to date with all readings of the node, and subscribes to changes.
    async fn read_all(&self, following: &mut Subscribed) -> Result<(), AskError> {
        // Subscribe first, so that a concurrent change is read twice rather than missed.
        let changes = self.node.watch(|_| true);
        let snapshot = self.node.inspect(|node, _| {
            let stored =
                node.replica().iter().filter(|(key, _)| !key.channel.is_system() && node.gets_readings_of(key.origin));
            (Regions::known_to(node), stored.map(|(key, entry)| (key.to_key(), entry.clone())).collect::<Vec<_>>())
        });
        let (regions, readings) = snapshot.await?;

        following.regions = regions;
        let own = &self.node.params().region;
        let mut count = 0;
        for (key, entry) in &readings {
            count += usize::from(following.put(key, entry, own));
        }

        following.forgets |= following.groups.known().len() > count;
        following.changes = Some(changes);
        Ok(())
    }

    /// Takes out sensors whose readings the node has dropped.
    async fn drop_gone(&self, groups: &mut Groups) -> Result<(), AskError> {
        let known_sensors: Vec<Sensor> = groups.known().cloned().collect();
        let gone = self.node.inspect(move |node, _| {
            let gone = known_sensors.into_iter().filter(|sensor| {
                !node.gets_readings_of(&sensor.node)
                    || node.replica().get(&Key::new(sensor.node.clone(), sensor.channel.clone())).is_none()
            });
            gone.collect::<Vec<_>>()
        });

        for sensor in gone.await? {
            groups.remove(&sensor);
        }
        Ok(())
    }

    /// Drains changes between queries so that the subscription does not overflow, and stops after a long idle time.
    fn stop_when_idle(&self) {
        let state = Arc::downgrade(&self.state);
        let clock = self.node.clock();
        task::spawn(async move {
            let mut ticks = tokio::time::interval(DRAIN_INTERVAL);
            loop {
                ticks.tick().await;
                let Some(state) = state.upgrade() else { return };
                let mut state = state.lock().await;
                let Some(following) = state.as_mut() else { return };
                following.drain();
                if clock.now().mono.since(following.requested_at) > IDLE_MAX {
                    *state = None;
                    return;
                }
            }
        });
    }
}

impl Subscribed {
    fn new(rules: Arc<Rules>, now: Mono) -> Self {
        Self {
            changes: None,
            groups: Groups::new((*rules).clone()),
            rules,
            regions: Regions::default(),
            fresh: Lookup::default(),
            forgets: false,
            checked_at: now,
            requested_at: now,
            smoothers: BTreeMap::new(),
            verdicts: SteadyCache::default(),
            recent: SteadyCache::default(),
            seen_revision: 0,
        }
    }

    /// Notes what has changed, or unsubscribes if some of it was missed.
    fn drain(&mut self) {
        while let Some(change) = self.changes.as_mut().and_then(Changes::take) {
            if let Ok(change) = change {
                self.fresh.insert(change.0.clone(), change);
            } else {
                self.changes = None;
                self.fresh = Lookup::default();
            }
        }
    }

    /// Applies the collected changes, or unsubscribes if a gateway's region differs from the one that its readings were
    /// grouped under.
    fn apply_changes(&mut self, own: &RegionId) {
        let fresh = std::mem::take(&mut self.fresh);
        let changes = fresh.items().iter().map(|(_, change)| &**change);
        let (system, readings): (Vec<_>, Vec<_>) = changes.partition(|(key, _)| key.channel.is_system());
        for (key, entry) in system {
            self.forgets |= system::is_forget(&key.channel);
            if self.regions.note(key, entry) && self.groups.known().any(|sensor| sensor.node == key.origin) {
                self.changes = None;
            }
        }
        for (key, entry) in readings {
            self.put(key, entry, own);
        }
    }

    /// Adds an entry to the groups, and returns whether it is a reading. An unknown region defaults to `own`.
    fn put(&mut self, key: &Key, entry: &Entry, own: &RegionId) -> bool {
        let Some(reading) = entry.value.reading() else {
            self.groups.remove(&Sensor { node: key.origin.clone(), channel: key.channel.clone() });
            return false;
        };
        self.groups.put(self.regions.get(&key.origin).unwrap_or(own), &key.origin, &key.channel, &reading);
        true
    }

    fn smooth(&mut self, mut view: EstimateView, smoothing: f64, now: Wall) -> EstimateView {
        let estimate = &view.estimate;
        if smoothing > 0.0
            && estimate.status == Status::Ok
            && let (Some(value), Some(sigma)) = (estimate.value, estimate.sigma)
        {
            let smoother =
                self.smoothers.entry(estimate.subject.clone()).or_insert_with(|| Smoother::new(smoothing * sigma));
            view.smoothed = Some(smoother.update(now, value, sigma));
        }
        view
    }
}

/// The wanted estimates of these readings as of a time, each with the region of its gateway.
pub fn fuse<'a>(
    readings: impl Iterator<Item = (&'a RegionId, &'a Sensor, Reading)>,
    rules: Rules,
    wanted: &EstimateFilter,
    now: Wall,
) -> Vec<EstimateView> {
    let mut groups = Groups::new(rules);
    for (region, sensor, reading) in readings {
        groups.put(region, &sensor.node, &sensor.channel, &reading);
    }

    wanted.subjects(&groups).map(|(key, region)| show(&groups, key, region, now, false)).collect()
}

fn show(groups: &Groups, key: &GroupKey, region: Option<&RegionId>, now: Wall, explained: bool) -> EstimateView {
    let (estimate, contributions) =
        if explained { groups.explain(key, region, now) } else { (groups.estimate(key, region, now), Vec::new()) };
    EstimateView { estimate, contributions, smoothed: None }
}
