//! The states and kinds in the API's JSON. Each keeps a value that this version does not know.

use crate::open_enum::open_enum;
use sensorctl_core::interface::view::{Liveness, Role};
use sensorctl_fusion::derived::Operation;
use sensorctl_fusion::estimate::Status;
use sensorctl_fusion::kind::Kind;
use sensorctl_values::reading::Quality;
use sensorctl_values::reading::fault::Fault;

open_enum! {
    /// The `liveness` of a gateway.
    GatewayState {
        Alive = "alive",
        Suspect = "suspect",
        Dead = "dead",
        Left = "left",
    }
}

open_enum! {
    /// The `role` of a gateway in its region.
    GatewayRole {
        Leader = "leader",
        Follower = "follower",
        Candidate = "candidate",
        Observer = "observer",
    }
}

open_enum! {
    /// Whether a cluster has regions.
    ClusterMode {
        Flat = "flat",
        Hierarchical = "hierarchical",
    }
}

open_enum! {
    /// The health of a region.
    RegionState {
        Ok = "ok",
        NoLeader = "no_leader",
        NoMajority = "no_majority",
        Unreachable = "unreachable",
        Connecting = "connecting",
    }
}

open_enum! {
    /// The `quality` of a reading.
    ReadingQuality {
        Good = "good",
        Uncertain = "uncertain",
        Bad = "bad",
    }
}

open_enum! {
    /// What is wrong with a sensor.
    FaultKind {
        Range = "range",
        Stuck = "stuck",
        Spike = "spike",
        Noise = "noise",
        Drift = "drift",
        Silent = "silent",
        Battery = "battery",
    }
}

open_enum! {
    /// What kind of value an estimate is.
    EstimateKind {
        Amount = "amount",
        Direction = "direction",
        State = "state",
        Counter = "counter",
        Alarm = "alarm",
        Sum = "sum",
    }
}

open_enum! {
    /// Whether the sensors of an estimate agree.
    EstimateStatus {
        Ok = "ok",
        Inconsistent = "inconsistent",
        Insufficient = "insufficient",
    }
}

open_enum! {
    /// The operation of a derived value.
    Derivation {
        Sum = "sum",
        Difference = "difference",
        Minimum = "minimum",
        Maximum = "maximum",
        DewPoint = "dew-point",
        VapourPressureDeficit = "vapour-pressure-deficit",
        AbsoluteHumidity = "absolute-humidity",
    }
}

open_enum! {
    /// What the value of a summary is.
    SummaryKind {
        Mean = "mean",
        Direction = "direction",
        Increase = "increase",
        Sum = "sum",
        Share = "share",
    }
}

open_enum! {
    /// Where a source gets its readings.
    SourceKind {
        System = "system",
        Simulated = "simulated",
        Hwmon = "hwmon",
        Exec = "exec",
        Stdin = "stdin",
        File = "file",
        Replay = "replay",
        Mqtt = "mqtt",
        Modbus = "modbus",
        Scrape = "scrape",
        Opcua = "opcua",
        Http = "http",
        W1 = "w1",
        Iio = "iio",
        Weather = "weather",
        MqttListener = "mqtt-listener",
    }
}

open_enum! {
    /// Where an output sends its values.
    TargetKind {
        Influx = "influx",
        Prometheus = "prometheus",
        Nats = "nats",
        Parquet = "parquet",
        Mqtt = "mqtt",
    }
}

open_enum! {
    /// What the holder of a token may do.
    TokenRight {
        Join = "join",
        Read = "read",
        Write = "write",
        Admin = "admin",
    }
}

open_enum! {
    /// What has happened to a rule.
    ChangeKind {
        Added = "added",
        Changed = "changed",
        Removed = "removed",
    }
}

open_enum! {
    /// How good or bad an event is.
    EventLevel {
        Bad = "bad",
        Warn = "warn",
        Good = "good",
        Info = "info",
    }
}

open_enum! {
    /// What an event reports.
    EventKind {
        GatewayLost = "gateway_lost",
        GatewayBack = "gateway_back",
        GatewayOff = "gateway_off",
        GatewayStopped = "gateway_stopped",
        GatewayStarted = "gateway_started",
        RegionLost = "region_lost",
        RegionBack = "region_back",
        RegionRemoved = "region_removed",
        Leader = "leader",
        TopLeader = "top_leader",
        NoLeader = "no_leader",
        LeaderBack = "leader_back",
        NotSaved = "not_saved",
        Saved = "saved",
        Unlisted = "unlisted",
        SensorsDisagree = "sensors_disagree",
        SensorsAgree = "sensors_agree",
        SensorDoubted = "sensor_doubted",
        SensorBelieved = "sensor_believed",
        SensorSilent = "sensor_silent",
        SensorBack = "sensor_back",
        AlarmRings = "alarm_rings",
        AlarmSeen = "alarm_seen",
        AlarmOver = "alarm_over",
        StoreLost = "store_lost",
        HistoryFull = "history_full",
        TokenMade = "token_made",
        TokenRemoved = "token_removed",
        GatewayJoined = "gateway_joined",
        GatewayRemoved = "gateway_removed",
        Admin = "admin",
        Access = "access",
        Restored = "restored",
        RulesChanged = "rules_changed",
    }
}

open_enum! {
    /// What went wrong with a request.
    ErrorKind {
        BadRequest = "bad_request",
        Unauthorized = "unauthorized",
        Forbidden = "forbidden",
        NotFound = "not_found",
        Gone = "gone",
        Refused = "refused",
        Conflict = "conflict",
        Config = "config",
        Redirect = "redirect",
        NoTurn = "no_turn",
        Busy = "busy",
        NotReady = "not_ready",
        Stopped = "stopped",
        Timeout = "timeout",
        Unreachable = "unreachable",
        Incomplete = "incomplete",
        Store = "store",
        Internal = "internal",
        TooLarge = "too_large",
        TooMany = "too_many",
        TooManyChannels = "too_many_channels",
    }
}

open_enum! {
    /// Tells some errors of one kind apart.
    ErrorCause {
        NoLeader = "no_leader",
        RulesChanged = "rules_changed",
    }
}

/// Converts from the core's enums, which are spelled alike.
macro_rules! from_core {
    ($($core:ty => $api:ty,)+) => {
        $(impl From<$core> for $api {
            fn from(value: $core) -> Self {
                value.as_str().into()
            }
        })+
    };
}

from_core! {
    Liveness => GatewayState,
    Role => GatewayRole,
    Quality => ReadingQuality,
    Fault => FaultKind,
    Kind => EstimateKind,
    Status => EstimateStatus,
    Operation => Derivation,
}
