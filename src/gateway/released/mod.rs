//! `sensorctl::shell`: every path that a released version offered, for the items of this crate and of the runtime.
//!
//! When a listed item moves or is renamed, change its line here. New items are not added.

mod adapters;
mod connect_adapters;

pub mod access {
    pub use sensorctl_runtime::access::{Identity, IdentityError, Keyring, Kind, Secret, Token, TokenError};
    pub mod seed {
        pub use sensorctl_runtime::access::seed::{exists, read, replace, write};
    }
}

pub mod alarms {
    pub use crate::alarms::{Names, Notifier as Teller, sentence};
    pub use crate::released::adapters::{authorities, client};
}

pub mod chance {
    pub use sensorctl_runtime::entropy::{bits, seed};
}

pub mod clock {
    pub use sensorctl_runtime::clock::{Clock, instant, machine_micros};
}

pub mod config {
    pub use crate::config::{
        AccessConfig, ClusterConfig, ClusterNode, ConfigError, ConfigKind, IN_MEMORY, NodeConfig, Overrides, RawNode,
        SendConfig, SignedSpan, SourceConfig, Span, TokenSource, check, did_you_mean,
    };
    pub mod address {
        pub use crate::config::address::plain;
    }
    pub mod alarms {
        pub use crate::config::SendConfig;
        pub use crate::config::alarms::RawAlarm;
        pub use crate::config::load::alarms as load;
    }
    pub mod cluster {
        pub use crate::config::cluster::{BASE_PORT, ClusterConfig, ClusterNode, default_node};
    }
    pub mod files {
        pub use crate::config::files::Destination as Place;
    }
    pub mod mqtt {
        pub use crate::config::mqtt::{Broker, MqttConfig, RawMqtt, topic_part};
    }
    pub mod outputs {
        pub use crate::config::outputs::{OutputConfig, OutputKind};
    }
    pub mod paths {
        pub use crate::config::paths::{expand, given, of_source};
    }
    pub mod raw {
        pub use crate::config::fusion::RawFusion;
        pub use crate::config::raw::{RawCluster, RawIdentity, RawLog, RawLogFormat, RawNode};
        pub use crate::config::tuning::{RawConsensus, RawGossip, RawHierarchy, RawHistory, RawLiveness, RawState};
    }
    pub mod sources {
        pub use crate::config::load::sources as load;
        pub use crate::config::sources::{
            ExecSource, FileSource, Finding, HwmonSource, MqttSource, ReplaySource, Setting, SimulatedSource, Source,
            SourceConfig, StdinSource, SystemSource, channel, interval, not_negative, path,
        };
    }
    pub mod told {
        pub use crate::config::joined::write;
    }
}

pub mod connect {
    #[cfg(feature = "opcua")]
    pub mod opcua {
        pub use crate::connect::opcua::{DataChange as Told, MonitoredItem as Place, *};
    }
    pub mod folder {
        pub use crate::connect::folder::Folder;
    }
    pub mod lines {
        pub use crate::formats::line_protocol::{Lines, Precision};
    }
    pub mod login {
        pub use crate::connect::login::Login;
    }
    pub mod modbus {
        pub use crate::connect::modbus::{Failure, Refusal, Server};
        pub use crate::formats::registers::Table;
    }
    pub mod mqtt {
        pub use crate::connect::mqtt::{Ended, IncomingMessage as Heard, Link, MESSAGE_BYTES_MAX, Will};
    }
    pub mod nats {
        pub use crate::connect::nats::{Link, Message, PublishError as Untaken, Server};
    }
    pub mod parquet {
        pub use crate::connect::parquet::write;
    }
    pub mod remote_write {
        pub use crate::connect::remote_write::{STALE, Series, request};
    }
    pub mod s3 {
        pub use crate::connect::s3::Bucket;
    }
    pub mod tls {
        pub use crate::released::adapters::hinted;
        pub use crate::released::connect_adapters::secure;
    }
    pub mod web {
        pub use crate::connect::web::Target;
        pub use crate::released::connect_adapters::{Answer, ask};
    }
}

pub mod events {
    pub use crate::api::events::Event;
    pub use crate::events::{Events, standing, watch};
}

pub mod fusion {
    pub use crate::config::fusion::FusionConfig;
    pub use crate::fusion::{EstimateFilter as Wanted, EstimateView as Shown, Fuser, fuse};
    pub use sensorctl_runtime::telemetry::fusion::StandingFault as Standing;
}

pub mod gateway {
    pub use crate::gateway::{Gateway, SharedProcess as Together, StartError};
}

pub mod health {
    pub use crate::status::health::{Health, SourcesStatus};
}

pub mod history {
    pub use sensorctl_runtime::history::{
        History, SIZE_MAX, SeriesFilter as Wanted, SummaryQuery as Question, Usage, room,
    };
}

pub mod http {
    pub use crate::api::{hash_or_index, rfc3339};
    pub use crate::http::auth::host_names::names as machine_names;
    pub use crate::http::auth::origin::OriginCheck as Gate;
    pub use crate::http::server::serve;
    pub use crate::http::service::router;
    pub use crate::http::shutdown::Shutdown as Door;
    pub use crate::http::state::{Api, AuthConfig as Entrance, Parts};
    pub use crate::status::health::SourcesStatus;
    pub use sensorctl_runtime::storage::hash_prefix::find as begins;
    pub mod certificate {
        pub use crate::tls::certificate::read;
    }
    pub mod events {
        pub use crate::api::events::EventList;
    }
    pub mod model {
        pub use crate::api::alarms::{AlarmList, AlarmRow, ToldRow};
        pub use crate::api::model::{
            AccessState, ApiError, ApiErrorBody, BlockChains, BlockHeaders, CallerRow, CheckpointAge, CheckpointRow,
            Checkpoints, ClusterRef, ContributionRow, DiskUse, EstimateRow, Estimates, FaultRow, Forwarded, FromRow,
            GatewayKey, GatewayKeys, HistoryPage, HistoryRow, HistoryUse, Invitation, KeyRow, Latest, MadeToken,
            NodeStatus, OwnStatus, PastEstimate, PastEstimates, PutReply, ReadingRow, Readings, RefusedLines,
            RegionStatus, RejectedRow, SmoothedRow, SourceStatus, Sources, Status, StreamReply, TokenRow, Tokens,
            WantedAccess, WantedToken,
        };
        pub use crate::formats::json::PushReading;
    }
    pub mod overview {
        pub use crate::status::regions::region_state;
        pub use crate::status::rooms::{all as all_rooms, rounded, worthy};
        pub mod model {
            pub use crate::api::overview::{DoubtedRow, GatewayRow, Line, Overview, PartRow, RegionRow, RoomRow};
        }
    }
    pub mod page {
        pub use crate::http::page::file;
    }
    pub mod reasons {
        pub use crate::status::reasons::{not_ready, openness, stale_after};
    }
    pub mod tls {
        pub use crate::tls::by_key::{UnknownKey, client};
        pub use crate::tls::provider;
    }
}

pub mod intake {
    pub use crate::formats::Readings;
    pub use crate::intake::{Intake, Sensed, SourceQuery as Question};
    pub mod announced {
        pub use crate::formats::announced::{Announced, TOPICS};
    }
    pub mod columns {
        pub use crate::formats::columns::{Columns, Key, Value, find, is_time, named, unit, unit_of};
    }
    pub mod diagnosis {
        pub use crate::intake::diagnosis::Diagnoser;
        pub use sensorctl_runtime::telemetry::fusion::StandingFault;
    }
    pub mod exposition {
        pub use crate::formats::exposition::{Sample, read};
    }
    pub mod format {
        pub use crate::formats::json::{
            BATCH_MAX, CLOCKS_SET, Given, PushReading, is_whole, parse_line, read_batch, read_line, split, with_time,
        };
    }
    pub mod lines {
        pub use crate::formats::lines::{LINE_BYTES_MAX, LimitLines, Line, Lines};
    }
    pub mod logger {
        pub use crate::formats::logger::{LeftOut, Logger, Reading, Settings};
    }
    pub mod names {
        pub use crate::formats::names::{Names, composed, part};
    }
    pub mod recording {
        pub use crate::intake::recording::{Row, is_recording, read_rows};
    }
    pub mod registers {
        pub use crate::formats::registers::{Order, Type, is_none, number};
    }
    pub mod table {
        pub use crate::formats::table::{Cells, Row, read, read_known};
    }
    pub mod times {
        pub use crate::formats::times::{Dates, Moment, Order, Passes, is_time_of_day, read, zone, zone_named};
    }
    pub mod topics {
        pub use crate::formats::topics::{Message, Pick, matched, pick, read};
    }
    pub mod value {
        pub use crate::formats::value::{ParsedValue as Said, read};
    }
}

pub mod manager {
    pub use crate::systemd::Manager;
}

pub mod outputs {
    pub use crate::outputs::{Outputs, start};
    pub use crate::status::problems::Problems as Troubles;
}

pub mod ports {
    pub use crate::machine::ports::{hand_over, take};
}

pub mod program {
    pub use crate::machine::process::{Program, allow_large_pages, forget_earlier_children, runtime};
    pub use crate::offload::offload as aside;
}

pub mod regions {
    pub use crate::membership::regions::Regions;
}

pub mod rekey {
    pub use crate::membership::rekey::{OldKey as Old, finish, identity};
}

pub mod runtime {
    pub use crate::released::adapters::{Start, start};
    pub use sensorctl_runtime::runner::{
        AskError, Change, Changes, Dials, Missed, NodeHandle, Observer, StopError, answer,
    };
}

pub mod sensors {
    pub use crate::intake::recording::read_rows;
    pub use crate::sensors::{Positions as Places, Simulated, Sources, start, start_from};
    pub mod modbus {
        pub use crate::config::sources::modbus::{ModbusSource, Register};
        pub use crate::sensors::modbus::{RegisterDump as Seen, look, run};
    }
    pub mod opcua {
        pub use crate::config::sources::opcua::OpcuaSource;
        #[cfg(feature = "opcua")]
        pub use crate::sensors::opcua::run;
    }
    pub mod scrape {
        pub use crate::config::sources::scrape::ScrapeSource;
        pub use crate::sensors::scrape::run;
    }
    pub mod lines {
        pub use crate::formats::lines::LINE_BYTES_MAX;
    }
}

pub mod storage {
    pub use sensorctl_runtime::storage::{
        Depth, OpenError, Opened, ReadError, RecoverError, Recovery, Storage, WriteError, Writer, abort_on_panic,
        disk_bytes, free_bytes,
    };
}

pub mod telemetry {
    pub use sensorctl_runtime::telemetry::{LogFormat, Metrics, init, log_notice as tell};
    pub mod fusion {
        pub use sensorctl_runtime::telemetry::fusion::text;
    }
    pub mod readings {
        pub use sensorctl_runtime::telemetry::readings::text;
    }
}

pub mod text {
    pub use crate::text::{chain, duration};
}

pub mod transport {
    pub use sensorctl_runtime::transport::{
        HELLO_BYTES_MAX, JoinError, LinkHandle, ListenError, Listener, MemoryListener, MemoryNet, QUEUE_BYTES_MAX,
        Sink, dial, frame, join, listen, serve,
    };
}

pub mod waiting {
    pub use sensorctl_runtime::waiting::{IdleTimer as Silence, PollOnWake as Seldom};
}
