//! What all handlers share.

use std::ops::Deref;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use axum::body::Body;
use axum::http::header::EXPECT;
use axum::http::request;
use axum::response::Response;
use tokio::sync::Semaphore;

use crate::events::{Audit, Events};
use crate::fusion::Fuser;
use crate::history::checkpointed::SharedRecord;
use crate::http::answers::Answers;
use crate::http::auth::access::{Access, Caller, Connection, OwnGatewayOnly};
use crate::http::auth::origin::OriginCheck;
use crate::http::auth::session::Links;
use crate::http::body::discard;
use crate::http::budget::Budget;
use crate::http::chart_cache::ChartCache;
use crate::http::first_seen::FirstSeen;
use crate::http::region_cache::{ChartThrottle, OtherRegions, RegionCache};
use crate::http::ringing_groups::LastListed;
use crate::http::shared_request::SharedRequest;
use crate::http::shutdown::Shutdown;
use crate::http::tls::Tls;
use crate::intake::Intake;
use crate::membership::removal_turn::RemovalTurn;
use crate::offload::offload;
use crate::reload::Tasks;
use crate::status::health::{Health, SourcesStatus};
use crate::tls::certificate::CertificateFile;
use sensorctl_api::alarms::AlarmList;
use sensorctl_api::overview::Overview;
use sensorctl_config::AccessConfig;
use sensorctl_core::data::roster::Role;
use sensorctl_runtime::access::Keyring;
use sensorctl_runtime::runner::NodeHandle;

const HISTORY_QUERIES_MAX: usize = 256;

/// Interval at which changes of the roster and uses of tokens are recorded.
const RECORDS_INTERVAL: Duration = Duration::from_secs(3);

/// What the handlers share. Cheap to clone, since each request clones it many times.
#[derive(Clone)]
pub struct Api(Arc<Parts>);

/// The fields of [`Api`].
pub struct Parts {
    pub(super) node: NodeHandle,
    pub(super) sources: SourcesStatus,
    pub(super) health: Health,
    pub(super) fuser: Fuser,
    pub(super) intake: Intake,
    pub(super) origin_check: Arc<OriginCheck>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) access: Arc<Access>,
    /// For the bodies of requests.
    pub(super) budget: Budget,
    pub(super) answers: Answers,
    pub(super) audit: Audit,
    /// Who may show the page in a frame.
    pub(super) embed_in: Vec<String>,
    /// The configuration file, if it has secrets.
    pub(super) file_with_secrets: Option<PathBuf>,
    pub(super) links: Arc<Links>,
    pub(super) tls: Arc<Tls>,
    pub(super) charts: ChartCache,
    /// The alarms that each site has last answered with.
    pub(super) site_alarms: RegionCache<AlarmList>,
    /// The alarms of other regions for the pages that take a site's last answer.
    pub(super) cached_alarms: SharedRequest<OtherRegions>,
    /// The same for those that ask each site.
    pub(super) current_alarms: SharedRequest<OtherRegions>,
    /// The problems that pages were last asking about.
    pub(super) first_seen: FirstSeen,
    /// The rooms that each site has last answered with.
    pub(super) site_rooms: RegionCache<Overview>,
    /// The groups that rang when the alarms of all regions were last listed.
    pub(super) ringing_groups: LastListed,
    /// When charts may next be computed across a metered uplink.
    pub(super) metered_charts: ChartThrottle,
    /// Permits for the history queries in flight. A query of a whole fleet takes one at each gateway that it asks.
    pub(super) history_queries: Arc<Semaphore>,
    /// What the checkpoints say of the history.
    pub(super) checkpointed: SharedRecord,
    pub(super) removal_turn: RemovalTurn,
    pub(super) events: Events,
    pub(super) shutdown: Shutdown,
    tasks: OnceLock<Weak<Tasks>>,
}

/// The API's access control settings and its shutdown handle.
pub struct AuthConfig {
    /// Rejects cross-site browser requests.
    pub origin_check: OriginCheck,
    /// Knows who belongs to a closed cluster.
    pub keyring: Arc<Keyring>,
    /// The roles of clients without a token.
    pub access: AccessConfig,
    /// Ends the API.
    pub shutdown: Shutdown,
}

impl Api {
    /// An API for a node and its sources.
    pub fn new(
        node: NodeHandle,
        sources: SourcesStatus,
        health: Health,
        fuser: Fuser,
        intake: Intake,
        auth_config: AuthConfig,
        events: Events,
    ) -> Self {
        let AuthConfig { origin_check, keyring, access, shutdown } = auth_config;

        let name = node.params().node.clone();
        let certificate = access.certificate.clone().map(CertificateFile::new);
        let tls = Arc::new(Tls::new(keyring.clone(), name.as_str(), origin_check.own(), certificate));
        let embed_in = access.embed_in.clone();
        let file_with_secrets = access.file_with_secrets.clone();
        let access =
            Arc::new(Access::new(name, &node.params().cluster, keyring.clone(), &access, node.storage().dir()));

        Self(Arc::new(Parts {
            node,
            sources,
            health,
            fuser,
            intake,
            origin_check: Arc::new(origin_check),
            keyring,
            access,
            budget: Budget::default(),
            answers: Answers::default(),
            audit: Audit::new(events.clone()),
            embed_in,
            file_with_secrets,
            links: Arc::default(),
            tls,
            charts: ChartCache::default(),
            site_alarms: RegionCache::default(),
            cached_alarms: SharedRequest::default(),
            current_alarms: SharedRequest::default(),
            first_seen: FirstSeen::default(),
            site_rooms: RegionCache::default(),
            ringing_groups: LastListed::default(),
            metered_charts: ChartThrottle::default(),
            history_queries: Arc::new(Semaphore::new(HISTORY_QUERIES_MAX)),
            checkpointed: SharedRecord::default(),
            removal_turn: RemovalTurn::default(),
            events,
            shutdown,
            tasks: OnceLock::new(),
        }))
    }

    /// Lets clients reload these tasks, and test their receivers.
    pub(crate) fn use_tasks(&self, tasks: &Arc<Tasks>) {
        self.tasks.get_or_init(|| Arc::downgrade(tasks));
    }

    /// The gateway's sources, receivers and outputs, while it runs.
    pub(super) fn tasks(&self) -> Option<Arc<Tasks>> {
        self.tasks.get()?.upgrade()
    }

    /// The access check that every request passes: where it comes from, then the `role` of its route, if that has one.
    /// Returns who asks, and the body.
    ///
    /// # Errors
    /// The refusal. The body is discarded unread.
    pub(super) fn authorize(
        &self,
        connection: Connection,
        head: &request::Parts,
        role: Option<Role>,
        body: Body,
    ) -> Result<(Caller, Body), Box<Response>> {
        let checked = self.origin_check.check(head, connection.peer).and_then(|()| {
            let mut caller = Caller::new(&self.access, self.node.clock().now(), connection, &head.headers);
            caller.is_for_own_gateway = head.extensions.get::<OwnGatewayOnly>().is_some();
            role.map_or(Ok(()), |role| caller.require(&head.headers, role)).map(|()| caller)
        });
        match checked {
            Ok(caller) => Ok((caller, body)),
            Err(refusal) => {
                discard(head.headers.contains_key(EXPECT), body);
                Err(refusal)
            }
        }
    }

    /// Writes changes of the roster into the events, and the use of tokens into their file, as long as it runs.
    pub(super) async fn keep_records(self) {
        let mut known = self.keyring.roster();
        loop {
            tokio::time::sleep(RECORDS_INTERVAL).await;
            if !self.keyring.is_closed() {
                continue;
            }

            let api = self.clone();
            let roster = api.keyring.roster();
            let before = std::mem::replace(&mut known, roster.clone());
            offload(async move {
                let now = api.node.clock().now().wall;
                if !Arc::ptr_eq(&before, &roster) {
                    api.audit.note_late_removals(&before, &roster, now);
                }
                api.audit.catch_up(&roster, now);
                api.access.uses.save_if_due(|token| roster.line(token).is_some());
            })
            .await;
        }
    }
}

impl Deref for Api {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}
