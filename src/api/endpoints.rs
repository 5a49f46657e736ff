//! The endpoints of the HTTP API. The router, OpenAPI, the command line and calls between gateways all use this table.
//!
//! A row has the form `NAME: METHOD "path", role, body => answer as "schema name"`. The body is left out if there is
//! none, and the schema name if the answer has none or an earlier row gives it. The comment of a row is its summary in
//! OpenAPI and in the manual. A handler declares the query parameters that it takes.

use axum::http::Method;
use serde_json::Value;

use crate::alarms::AlarmList;
use crate::backtest::{BacktestReport, BacktestRequest};
use crate::baselines::{Baselines, SensorList};
use crate::calibrations::{Calibrations, SensorRecords};
use crate::corrections::{Corrected, Correction};
use crate::devices::{DeviceConflicts, Devices};
use crate::effective_rules::{AlarmPreview, EffectiveRules, GroupMembers};
use crate::events::EventList;
use crate::fleet::{AddRegion, RegionSettings, Reloaded, RosterBackup, RunningConfig};
use crate::import::ImportReply;
use crate::model::{
    AccessState, BlockChains, BlockHeaders, CheckpointInfo, Checkpoints, DiskUse, Estimates, GatewayKeys, HistoryPage,
    Invitation, Latest, Links, LossAccepted, MadeToken, NodeStatus, Opened, PastEstimates, PutReply, Readings, Sources,
    Status, Tails, Tokens, WantedAccess, WantedAdmin, WantedServices, WantedToken,
};
use crate::outputs::{OutputList, OutputTest, Resend, ResendRequest};
use crate::overview::{Overview, StopList};
use crate::receivers::ReceiverLocations;
use crate::request::{Endpoint, Raw};
use crate::rules::{AgreedRules, EditRule, NewSilence, ReceiverTests, ReplaceRules, RulesApplied};
use crate::stamps::Stamps;
use crate::test_entries::{TestEntryRequest, TestEntryResult, TestEntryTargets};
use sensorctl_core::data::roster::Role;

/// Such an endpoint reveals only that the gateway is running, or its handler checks a secret.
const ANYBODY: Option<Role> = None;
const READER: Option<Role> = Some(Role::Read);
const WRITER: Option<Role> = Some(Role::Write);
const ADMIN: Option<Role> = Some(Role::Admin);

macro_rules! endpoints {
    ($(
        $(#[doc = $summary:literal])+
        $name:ident: $method:ident $path:literal, $role:ident $(, $body:ty)? => $answer:ty $(as $schema:literal)?;
    )*) => {
        $(
            $(#[doc = $summary])+
            pub const $name: Endpoint<endpoints!(@body $($body)?), $answer> =
                Endpoint::new(Method::$method, $path, $role, concat!($($summary),+).trim_ascii_start());

            $(impl $answer {
                pub const SCHEMA: &str = $schema;
            })?
        )*

        /// The number of endpoints.
        pub const COUNT: usize = [$($path),*].len();
    };
    (@body) => { () };
    (@body $body:ty) => { $body };
}

endpoints! {
    /// the liveness check, for supervisors
    LIVEZ: GET "/livez", ANYBODY => Raw;
    /// the readiness check, for supervisors
    READYZ: GET "/readyz", ANYBODY => Raw;
    /// for Prometheus (OpenMetrics), with the cluster's health and the gateway's own readings; `readings=all` includes the readings of all
    /// gateways, and `readings=none` omits readings
    METRICS: GET "/metrics", READER => Raw;
    /// this API as OpenAPI 3.1, from which clients can be generated
    OPENAPI: GET "/v1/openapi.json", READER => Value;
    /// what `sensorctl status` shows: the whole cluster
    STATUS: GET "/v1/status", READER => Status as "sensorctl/status/v1";
    /// all that the first screen of the page shows: regions, gateways, events, and estimates with their sensors and 90
    /// points of the last `span` (15m); with `at`, as this gateway has recorded it for then. `region`, `group`,
    /// `quantity` and `find` select rooms, without their points. `alarms=cached` adds the alarms, and the list of what
    /// needs somebody
    OVERVIEW: GET "/v1/overview", READER => Overview as "sensorctl/overview/v1";
    /// the latest readings as of the past time `at`, from the history
    PAST_READINGS: GET "/v1/overview/readings", READER => Readings;
    /// the times in which the readings of lost or shut down gateways had stopped, by the events of this gateway
    STOPS: GET "/v1/overview/stops", READER => StopList as "sensorctl/stops/v1";
    /// what happened, as the gateway saw it, newest first. If `since` is an event's `id`, it returns the later events,
    /// oldest first. `region=`, `room=` and `channel=` filter them; `access=false`, here and in the overview, leaves out keys and
    /// tokens. `cluster=true` merges the lists of all gateways, and names those that it lacks in `silent` and `metered`
    EVENTS: GET "/v1/events", READER => EventList as "sensorctl/events/v1";
    /// the status of this gateway alone, with the traffic of a metered `uplink`
    NODE: GET "/v1/node", READER => NodeStatus;
    /// the links of this gateway, the worst first
    LINKS: GET "/v1/links", READER => Links as "sensorctl/links/v1";
    /// all valid tokens, without their secrets, and when each was last used at this gateway
    TOKENS: GET "/v1/tokens", READER => Tokens as "sensorctl/tokens/v1";
    /// what `sensorctl sensors` shows: the sources of this gateway
    SENSORS: GET "/v1/sensors", READER => Sources as "sensorctl/sensors/v1";
    /// the channels of this gateway that count as one sensor by their `device`, although their values contradict each other
    DEVICE_CONFLICTS: GET "/v1/sensors/conflicts", READER => DeviceConflicts as "sensorctl/device-conflicts/v1";
    /// the devices of the readings that this gateway holds. Readings of one device count as one sensor
    DEVICES: GET "/v1/sensors/devices", READER => Devices as "sensorctl/devices/v1";
    /// the outputs of this gateway, with lag, counts and last error
    OUTPUTS: GET "/v1/outputs", READER => OutputList as "sensorctl/outputs/v1";
    /// the calibration record of each sensor, and whether it still holds
    CALIBRATIONS: GET "/v1/calibrations", READER => Calibrations as "sensorctl/calibrations/v1";
    /// all records that `GATEWAY:CHANNEL` has had, oldest first, and the other rules that name it
    SENSOR_RECORDS: GET "/v1/calibrations/{*sensor}", READER => SensorRecords as "sensorctl/sensor-records/v1";
    /// the learned offset of each sensor of one gateway, and the reason for its mark
    BASELINES: GET "/v1/baselines", READER => Baselines as "sensorctl/baselines/v1";
    /// the gateways of a closed cluster, with their keys
    ROSTER: GET "/v1/roster", READER => GatewayKeys as "sensorctl/roster/v1";
    /// the roster without its tokens, as a backup stores it
    ROSTER_GATEWAYS: GET "/v1/roster/gateways", READER => RosterBackup;
    /// which kinds of access are closed, the gateways' keys, and who used the open API of this gateway without a token
    ACCESS: GET "/v1/access", READER => AccessState as "sensorctl/access/v1";
    /// what the gateway writes to its disk, and how large its ledger will become
    DISK: GET "/v1/disk", READER => DiskUse as "sensorctl/disk/v1";
    /// the latest readings, or those of the checkpoint `as_of`: its index in the region, `top:INDEX`, or its hash
    READINGS: GET "/v1/readings", READER => Readings as "sensorctl/get/v1";
    /// the stamps of this gateway's latest readings, by which `sensorctl wait converged` compares gateways
    STAMPS: GET "/v1/readings/stamps", READER => Stamps as "sensorctl/stamps/v1";
    /// past readings, or their summaries. With `struck=true`, struck readings have their values. Days are counted in
    /// the time zone `tz`, by default UTC. For the next page, pass the answer's `next` as `since`. `format=csv` streams
    /// all pages, and breaks off if a part is missing. With `format=packed`, `rows` are templates without time and
    /// value, and `packed` has the rows as in `POST /v1/history/import`
    HISTORY: GET "/v1/history", READER => HistoryPage as "sensorctl/history/v1";
    /// this gateway's copies of readings that are not yet sealed into a block, in packed form; for backups
    TAILS: GET "/v1/history/tails", READER => Tails as "sensorctl/history-tails/v1";
    /// the chains of sealed readings in this region, each with its newest block, and the blocks that this gateway's
    /// disk has lost
    CHAINS: GET "/v1/history/blocks", READER => BlockChains as "sensorctl/history-chains/v1";
    /// the block headers of a chain, ordered by number. A block's id is the SHA-256 of its header as compact JSON
    BLOCK_HEADERS: GET "/v1/history/blocks/{node}/{store}", READER => BlockHeaders as "sensorctl/history-blocks/v1";
    /// the readings of a block, in the exact bytes whose hash its header names
    BLOCK: GET "/v1/history/blocks/{node}/{store}/{number}", READER => Raw;
    /// server-sent events: `reading`, `missed` (with the number of missed changes), or `unreachable` (with the region's
    /// name). Gateways share only the newest reading of a channel, so some readings of a batch or a fast series are
    /// skipped without a `missed` event; `/v1/history` has all
    WATCH: GET "/v1/watch", READER => Raw;
    /// server-sent events: `message` for each message that this gateway sends or receives, `note` for its elections and
    /// commits, and `missed` with the number of events that the client was too slow for. `received=false` leaves out what
    /// it receives. With `pattern`, only the messages that carry a matching sensor, and a `note` for each new value
    MONITOR: GET "/v1/monitor", ADMIN => Raw;
    /// estimates from the latest readings, or from a checkpoint's
    FUSE: GET "/v1/fuse", READER => Estimates as "sensorctl/fuse/v1";
    /// estimates over time, from the means over each interval of length `every`, with the `gaps` of their sensors.
    /// `format=csv` gives only the estimates, and fails if readings are missing
    FUSE_HISTORY: GET "/v1/fuse/history", READER => PastEstimates as "sensorctl/fuse-history/v1";
    /// this region's latest readings of the groups that span regions, in the form of `@summary`; for other gateways
    FUSE_SUMMARY: GET "/v1/fuse/summary", READER => Raw;
    /// server-sent events: `estimate`, first for every estimate and then for each change, and without a value for one
    /// that is gone; or `unreachable` (with the region's name)
    FUSE_WATCH: GET "/v1/fuse/watch", READER => Raw;
    /// the ledger, newest first; `group=top` for global checkpoints
    CHECKPOINTS: GET "/v1/checkpoints", READER => Checkpoints as "sensorctl/checkpoint-ls/v1";
    /// the newest checkpoint
    LATEST_CHECKPOINT: GET "/v1/checkpoints/latest", READER => Latest as "sensorctl/checkpoint-latest/v1";
    /// a checkpoint's document (its metadata), byte for byte as hashed
    CHECKPOINT: GET "/v1/checkpoints/{index}", READER => Raw;
    /// a checkpoint's ledger, index, hash and time, and for a global one the checkpoints of the regions that it names
    CHECKPOINT_INFO: GET "/v1/checkpoints/{index}/info", READER => CheckpointInfo;
    /// a checkpoint's body (its readings), byte for byte as hashed. For a global one, the bodies of its regions in the
    /// order of their names; the error is of the kind `incomplete` if one is missing
    CHECKPOINT_BODY: GET "/v1/checkpoints/{index}/body", READER => Raw;
    /// the document with this hash, byte for byte
    DOCUMENT: GET "/v1/documents/{hash}", READER => Raw;
    /// a set of agreed rules that checkpoints name by this hash, byte for byte
    RULE_SET: GET "/v1/rules/sets/{hash}", READER => Raw;
    /// the pending and ringing alarms of all regions, and their notifications
    ALARMS: GET "/v1/alarms", READER => AlarmList as "sensorctl/alarms/v1";
    /// when the alarms in use, or those of `{"text": TOML}`, would have rung between `since` and `until`; changes nothing
    TRY_ALARMS: POST "/v1/alarms/try", READER, BacktestRequest => BacktestReport as "sensorctl/alarms-try/v1";
    /// the agreed rules as TOML (not with `brief=true`), their last changes, and the gateways that are behind.
    /// `units=true` adds the units that alarms have adopted in other regions
    RULES: GET "/v1/rules", READER => AgreedRules as "sensorctl/rules/v1";
    /// the alarms and groups in effect, agreed or from files, and the state of each receiver. `watches=true` adds what
    /// each alarm watches
    EFFECTIVE_RULES: GET "/v1/rules/effective", READER => EffectiveRules as "sensorctl/effective-rules/v1";
    /// the names of the receivers that each gateway has in its file, or holds a copy of
    RECEIVERS: GET "/v1/receivers", READER => ReceiverLocations as "sensorctl/receivers/v1";
    /// what an alarm with this `group`, `quantity` or `sensor` would watch, and whether its `unit` fits
    ALARM_PREVIEW: GET "/v1/rules/preview", READER => AlarmPreview as "sensorctl/alarm-preview/v1";
    /// the groups of each sensor; with `channels`, the sensors that a group with these patterns would contain
    GROUP_MEMBERS: GET "/v1/rules/members", READER => GroupMembers as "sensorctl/group-members/v1";
    /// the gateways that a test entry of this one should reach, and whether each can answer; with `local=true` those of its
    /// region
    TEST_ENTRY_TARGETS: GET "/v1/probes", READER => TestEntryTargets as "sensorctl/probe-targets/v1";
    /// writes one reading or an array of up to 10,000, all of them or none
    WRITE: POST "/v1/readings", WRITER, Raw => PutReply as "sensorctl/put/v1";
    /// answers the connection checks of InfluxDB clients
    INFLUX_PING: GET "/ping", ANYBODY => Raw;
    /// answers the connection checks of InfluxDB clients
    INFLUX_HEALTH: GET "/health", ANYBODY => Value;
    /// answers the connection checks of InfluxDB clients
    INFLUX_QUERY: GET "/query", READER, Raw => Value;
    /// answers the connection checks of InfluxDB clients
    INFLUX_QUERY_FORM: POST "/query", WRITER, Raw => Value;
    /// writes readings in InfluxDB's line protocol, plain or as gzip, like InfluxDB 1
    INFLUX_1_WRITE: POST "/write", WRITER, Raw => Raw;
    /// writes readings in InfluxDB's line protocol, plain or as gzip, like InfluxDB 2
    INFLUX_2_WRITE: POST "/api/v2/write", WRITER, Raw => Raw;
    /// writes readings in InfluxDB's line protocol, plain or as gzip, like InfluxDB 3
    INFLUX_3_WRITE: POST "/api/v3/write_lp", WRITER, Raw => Raw;
    /// writes up to 10,000 readings of the past as with `ack=mirrored`: `{"templates": [READING], "readings": [[INDEX,
    /// MILLISECONDS, VALUE]]}`. In place of `readings`, `"packed"` is base64 of 20 bytes for each: the same three as
    /// little-endian `u32`, `u64` and `f64`, with NaN for no value. `"declared": [{"interval_s": 900, "kind": "sum"}]`
    /// describes the sensor of each template. Only the newest reading of each channel is published as a live reading
    IMPORT: POST "/v1/history/import", WRITER, Raw => ImportReply;
    /// takes one JSON object per line and writes each as it arrives, for as long as the request stays open
    WRITE_STREAM: POST "/v1/readings/stream", WRITER, Raw => Raw;
    /// closes or opens the cluster: `{"links_closed": true, "api_closed": false}`
    SET_ACCESS: PUT "/v1/access", ADMIN, WantedAccess => Value;
    /// limits administration without a token to the owner: `{"admin_closed": true}`
    SET_ADMIN: PUT "/v1/access/admin", ADMIN, WantedAdmin => Value;
    /// makes service accounts on the machines of gateways need a token: `{"services_closed": true}`
    SET_SERVICES: PUT "/v1/access/services", ADMIN, WantedServices => Value;
    /// takes the `secret` of a link from `POST /v1/invitations`, and gives the cookie of a session
    LOG_IN: POST "/v1/sessions", ANYBODY, Opened => Raw;
    /// the signed link in a notification: shows its alarm as HTML
    SHOW_LINK: GET "/ack/{gateway}/{token}", ANYBODY => Raw;
    /// acknowledges the alarm of a signed link
    CONFIRM_LINK: POST "/ack/{gateway}/{token}", ANYBODY => Raw;
    /// makes a link that lets one browser in; with `?acknowledge=true` it may also acknowledge alarms
    INVITE: POST "/v1/invitations", ADMIN => Invitation as "sensorctl/invitation/v1";
    /// makes a token, as `sensorctl token` does
    MAKE_TOKEN: POST "/v1/tokens", ADMIN, WantedToken => MadeToken as "sensorctl/token/v1";
    /// revokes a token
    REVOKE_TOKEN: DELETE "/v1/tokens/{*name}", ADMIN => Value;
    /// takes a gateway off the roster of a closed cluster
    REVOKE_GATEWAY: DELETE "/v1/gateways/{node}", ADMIN => Value;
    /// acknowledges an alarm, which ends its repetitions; `id` is that of `GET /v1/alarms`
    ACKNOWLEDGE: POST "/v1/alarms/{id}/seen", WRITER => Value;
    /// replaces the agreed rules by `{"text": TOML}`. With `base`, the change is refused unless the current rules have
    /// that version number. `dry_run` only compares, and `"mode": "keep"` keeps the rules that were never in a file
    REPLACE_RULES: PUT "/v1/rules", ADMIN, ReplaceRules => RulesApplied as "sensorctl/rules-applied/v1";
    /// sets keys of one agreed rule: `{"table": "alarm", "keys": {"name": "too warm", "above": 5}}`; `"more"` lists the
    /// keys of further rules to set. A calibration record with a new `date` is added to the earlier ones. `"remove":
    /// true` removes an alarm or group
    EDIT_RULE: PATCH "/v1/rules", ADMIN, EditRule => RulesApplied;
    /// takes back the last change of the agreed rules
    UNDO_RULES: POST "/v1/rules/undo", ADMIN => RulesApplied;
    /// holds back notifications: `{"alarm": "*", "for_ms": 3600000}`, with `about`, `region`, `from` and `comment`
    BEGIN_SILENCE: POST "/v1/silences", ADMIN, NewSilence => RulesApplied;
    /// ends a silence
    END_SILENCE: DELETE "/v1/silences/{id}", ADMIN => RulesApplied;
    /// sends a test message from the gateways that have this `[[send]]`
    TEST_RECEIVER: POST "/v1/receivers/{name}/test", ADMIN => ReceiverTests as "sensorctl/receiver-test/v1";
    /// tests the address and the credentials of an output
    TEST_OUTPUT: POST "/v1/outputs/{name}/test", ADMIN => OutputTest;
    /// begins to send the span from `from_ms` to `to_ms` again; the list of outputs shows its progress
    RESEND: POST "/v1/outputs/{name}/resend", ADMIN, ResendRequest => Resend;
    /// clears the fault marks of the sensor `GATEWAY:CHANNEL`, which then learns a new baseline
    RESET_BASELINE: DELETE "/v1/baselines/{*sensor}", ADMIN => Value;
    /// the same for up to 1,000 sensors of this gateway; for other gateways
    RESET_BASELINES: DELETE "/v1/baselines", ADMIN, SensorList => Value;
    /// drops up to 1,000 channels, each until its gateway writes it again. Unknown ones are skipped
    FORGET_CHANNELS: POST "/v1/forget", ADMIN, SensorList => Value;
    /// drops the readings of a gateway that is gone; with `GATEWAY:CHANNEL`, drops one channel until the gateway writes
    /// it again
    FORGET: POST "/v1/forget/{*what}", ADMIN => Value;
    /// takes a gateway's vote away for good
    REMOVE_VOTER: DELETE "/v1/voters/{node}", ADMIN => Value;
    /// lets a gateway whose vote was taken away vote again
    ALLOW_VOTER: PUT "/v1/voters/{node}", ADMIN => Value;
    /// makes a voter the leader of its region; with `group=top`, makes a region's leader the top-level leader
    MOVE_LEADER: PUT "/v1/leader/{node}", ADMIN => Value;
    /// strikes out readings of this gateway, or of a departed gateway named in `gone`. It can also write readings to
    /// the history without publishing them. The author is recorded
    CORRECT: POST "/v1/history/corrections", ADMIN, Correction => Corrected as "sensorctl/correction/v1";
    /// accepts the loss of a gateway's readings, as far as this gateway knows of it, so that answers stop naming it
    ACCEPT_LOSS: DELETE "/v1/history/losses/{node}", ADMIN => LossAccepted;
    /// writes a test entry: `{"wait_for": ["gw-2"], "timeout_ms": 5000}`; the answer says when it reached each
    /// gateway, and lists those that did not respond in `silent`. 503 beyond 50 test entries a second or 256 at a time
    TEST_ENTRY: POST "/v1/probes", ADMIN, TestEntryRequest => TestEntryResult as "sensorctl/probe/v1";
    /// makes a second key for this gateway, which uses it from its next start
    REKEY: POST "/v1/rekey", ADMIN => Value;
    /// restarts this gateway with the installed program; with `in_turn=true`, it first waits until its region can work
    /// without it
    RESTART: POST "/v1/restart", ADMIN => Value;
    /// waits until the region can briefly work without this gateway, then answers
    TAKE_TURN: POST "/v1/turn", ADMIN => Value;
    /// takes or renews, for six seconds, this gateway's turn for a removal; 409 `no_turn` while another `id` has it
    TAKE_REMOVAL_TURN: PUT "/v1/removals/{id}", ADMIN => Value;
    /// ends that turn
    END_REMOVAL_TURN: DELETE "/v1/removals/{id}", ADMIN => Value;
    /// finishes an upgrade, which rules out a downgrade: all stores change to the newest layout
    FINISH_UPGRADE: POST "/v1/upgrade/finish", ADMIN => Value;
    /// the gateway notifies the others and stops taking part
    LEAVE: POST "/v1/leave", ADMIN => Value;
    /// prepares a cluster without regions for adding regions
    GROW: POST "/v1/grow", ADMIN => Value;
    /// adds a region: `{"voters": [...]}`
    ADD_REGION: POST "/v1/regions/{region}", ADMIN, AddRegion => Value;
    /// removes a region
    REMOVE_REGION: DELETE "/v1/regions/{region}", ADMIN => Value;
    /// sets `votes`, `closed` or `copy` (of its history, at the hub) of a region
    SET_REGION: PATCH "/v1/regions/{region}", ADMIN, RegionSettings => Value;
    /// gives new voters to a region that has lost its majority
    RECOVER_REGION: POST "/v1/regions/{region}/recover", ADMIN => Value;
    /// the roster with the hashes of its tokens; with `key=true`, a hub's gateway adds its private key
    ROSTER_BACKUP: GET "/v1/roster/backup", ADMIN => RosterBackup;
    /// gives up a source that this gateway lacks since its new disk; 404 if it lacks none of this name
    GIVE_UP_SOURCE: DELETE "/v1/lacking-sources/{*name}", ADMIN => Value;
    /// the settings in effect
    CONFIG: GET "/v1/config", ADMIN => RunningConfig;
    /// applies changed sources, receivers and outputs of the gateway's file; 409 `config` if the file has a mistake
    RELOAD: POST "/v1/reload", ADMIN => Reloaded as "sensorctl/reload/v1";
}
