//! The codes of problems and warnings. The manual's page of them is generated from this table.
//!
//! A row has the form `Variant = "code", "what its subject names", "meaning", "way out"`. Scripts and alert rules select by
//! codes, so a released one keeps its spelling and meaning.

use crate::open_enum::open_enum;

/// What the manual says about a code.
pub struct Explanation {
    pub code: Code,
    /// The heading under which it is listed.
    pub section: &'static str,
    /// What the `subject` of such a problem names.
    pub subject: &'static str,
    pub meaning: &'static str,
    pub way_out: &'static str,
}

macro_rules! codes {
    ($($section:literal {
        $($variant:ident = $text:literal, $subject:literal, $meaning:literal, $way_out:literal;)+
    })+) => {
        open_enum! {
            /// The kind of a problem or a warning.
            Code { $($(#[doc = $meaning] $variant = $text,)+)+ }
        }

        /// All codes, in the order of the manual.
        pub const EXPLANATIONS: &[Explanation] = &[$($(Explanation {
            code: Code::$variant,
            section: $section,
            subject: $subject,
            meaning: $meaning,
            way_out: $way_out,
        },)+)+];
    };
}

codes! {
    "Gateways and regions" {
        VoterLost = "voter_lost", "gateway",
            "A voter is dead or unreachable, or has never been seen.",
            "Start it, or repair its network. If it is gone for good: `sensorctl remove NAME`.";
        GatewayLost = "gateway_lost", "gateway",
            "The same for a gateway without a vote.",
            "As for `voter_lost`.";
        GatewaySuspect = "gateway_suspect", "gateway",
            "A gateway has stopped answering, and does not count as lost yet.",
            "Wait a few seconds.";
        Connecting = "connecting", "gateway",
            "The gateway that answers has just started, and knows nothing of some others yet.",
            "Wait five seconds.";
        GatewayRefuses = "gateway_refuses", "gateway",
            "The address of a missing gateway answers, but refuses the link.",
            "The sentence has the reason. Check the cluster, key and version of what runs there.";
        VoterLeft = "voter_left", "gateway",
            "A voter has left, and still has its vote.",
            "Start it, or run `sensorctl remove NAME`.";
        VoterDiskLost = "voter_disk_lost", "gateway",
            "A voter is back without its data, and its vote is not replaced yet.",
            "Wait. The other voters must run.";
        AddressUnanswered = "address_unanswered", "gateway",
            "A voter cannot be dialled at the address that it advertises.",
            "Check `advertise` in its file, and the firewall.";
        NoLink = "no_link", "gateway",
            "The addresses of a gateway's peers refuse it.",
            "The sentence has the reason. Check what runs at those addresses.";
        NotJoined = "not_joined", "gateway",
            "A gateway is not part of its cluster yet, or the others refuse it.",
            "Start the gateways that it waits for, or let it join again.";
        CheckpointsMissing = "checkpoints_missing", "gateway",
            "A gateway has not received the checkpoints of its region.",
            "Start the region's other gateways.";
        RegionUnknown = "region_unknown", "gateway",
            "A gateway's region is not part of the cluster.",
            "Correct `region` in its file, or run `sensorctl cluster add-region NAME`.";
        FormerHub = "former_hub", "gateway",
            "A backup of this gateway runs on another machine, and the fleet follows that one.",
            "Switch it off, or set it up under another name.";
        DuplicateName = "duplicate_name", "gateway",
            "Several gateways have joined under one name.",
            "Run `sensorctl remove NAME`, and let each join under a name of its own.";
        VersionTooOld = "version_too_old", "gateway",
            "A gateway runs a release that this one does not work with.",
            "Upgrade it to the release that the sentence names.";
        NoLeader = "no_leader", "region",
            "A region is electing a leader.",
            "Wait a few seconds. If it lasts, check the links between its voters.";
        NoMajority = "no_majority", "region",
            "Half or more of a region's voters are lost, so it commits nothing.",
            "Check the network, and start the voters with their data.";
        RegionUnreachable = "region_unreachable", "region",
            "The only other region does not answer.",
            "Check its gateways, and the uplinks of both regions.";
        CutOff = "cut_off", "region",
            "The region of the gateway that answers reaches no other region.",
            "Check its uplink, and whether the others run.";
        RegionRefused = "region_refused", "region",
            "The other regions answer, but refuse this one.",
            "Follow the sentence, and keep the data of this region.";
        RegionSilent = "region_silent", "region",
            "Another region has reported no recent checkpoint.",
            "Run `sensorctl status` there.";
        CheckpointOverdue = "checkpoint_overdue", "region",
            "The region of the gateway that answers has no recent checkpoint.",
            "Check the disks of its voters, and the links between them.";
        NotMetered = "not_metered", "region",
            "A region gets all traffic, although it is configured as metered.",
            "Set `node.uplink` on all its gateways, and take its vote away.";
        NoTopLeader = "no_top_leader", "cluster",
            "The regions are electing their common leader.",
            "Wait a few seconds.";
        NoTopMajority = "no_top_majority", "cluster",
            "Half or more of the voting regions have lost their majority.",
            "Check the network, and start their voters with their data.";
        GlobalCheckpointOverdue = "global_checkpoint_overdue", "cluster",
            "There is no recent global checkpoint.",
            "Repair the voting regions first.";
    }
    "What a gateway reports of itself" {
        ClockWrong = "clock_wrong", "gateway",
            "The wall clock is off, and is not used.",
            "Correct the system time.";
        FutureReadings = "future_readings", "gateway",
            "The gateway refuses another one's readings, which are dated in the future.",
            "Correct the time of the gateway that the sentence names.";
        Fork = "fork", "ledger",
            "The gateway holds a committed checkpoint that the others have lost.",
            "Choose one history, as the sentence explains.";
        PeerRefused = "peer_refused", "peer",
            "The gateway refuses the links of a peer.",
            "The sentence has the reason.";
        LinksBreaking = "links_breaking", "peer",
            "The links to a peer break again and again.",
            "Check the network, its MTU, and the peer's log.";
        DiskStalled = "disk_stalled", "gateway",
            "The disk does not answer.",
            "Check or replace the disk.";
        DiskFull = "disk_full", "gateway",
            "The disk is full, and the gateway will stop once its store has to grow.",
            "Free space on it.";
        Stopped = "stopped", "gateway",
            "The gateway has stopped, since it cannot write its store.",
            "Repair the disk, and start it again.";
        StoreLost = "store_lost", "gateway",
            "The store was corrupt, and has been set aside.",
            "Keep the other gateways running, or run `sensorctl restore FILE`.";
        HistoryPaused = "history_paused", "gateway",
            "The history cannot be written.",
            "Repair the disk. The history resumes by itself.";
        HistoryRefuses = "history_refuses", "gateway",
            "Writes are refused until the history has stored its queue.",
            "Check the disk.";
        HistoryDropped = "history_dropped", "gateway",
            "Readings of sources are missing from the history, which could not store them.",
            "Check the disk.";
        HistoryDamaged = "history_damaged", "gateway",
            "The disk has lost blocks of the history.",
            "Check the disk. `sensorctl history verify` names the blocks.";
        HistoryGap = "history_gap", "gateway",
            "The disk has lost some of the gateway's own readings.",
            "Check the disk. If no copy is left: `sensorctl history accept-loss NAME`.";
        HistoryFull = "history_full", "gateway",
            "The history has deleted readings that a rule keeps.",
            "Raise `history.size_max`, or shorten `keep`.";
        HistoryFilling = "history_filling", "gateway",
            "A new history is still being copied from the other gateways.",
            "Keep those running until it has all.";
        IntakeLate = "intake_late", "gateway",
            "Readings arrive faster than the gateway processes them.",
            "Poll less often, or spread the sources over more gateways.";
        ChannelLimit = "channel_limit", "gateway",
            "The gateway refuses new channels, since it has too many.",
            "Forget unused channels, or raise the limit that the sentence names.";
        SourceFailing = "source_failing", "source",
            "A source fails, or refuses some of its input.",
            "`sensorctl sensors` shows its error.";
        SourceLacking = "source_lacking", "source",
            "The gateway has had this source before its new disk, and its settings lack it.",
            "Add it under that name, or give it up with `sensorctl source rm NAME`.";
        ConfigSkipped = "config_skipped", "file",
            "The gateway has started without a drop-in file, which has a mistake.",
            "`sensorctl reload` names the mistake. Correct or delete the file, and reload again.";
        OutputFailing = "output_failing", "output",
            "The target of an output is unreachable, or refuses the gateway.",
            "`sensorctl outputs` shows the error. Values are queued meanwhile.";
        OutputBehind = "output_behind", "output",
            "An output has a lasting backlog.",
            "Check the target's load, and the link to it.";
        OutputSkipped = "output_skipped", "output",
            "An output has skipped values, which its target lacks.",
            "Remove the cause that the sentence names, and send the time span again.";
        OutputDiffers = "output_differs", "output",
            "The gateways have different settings for one output.",
            "Write the same on all gateways.";
        OutputIncomplete = "output_incomplete", "output",
            "An output lacks the readings of some gateways.",
            "Write its `[[outputs]]` on those too.";
        OutputDelayed = "output_delayed", "output",
            "An output gets the readings of some sites only once an hour.",
            "Write its `[[outputs]]` on all gateways of the hub.";
        HeartbeatFailing = "heartbeat_failing", "receiver",
            "Heartbeats do not reach their watcher.",
            "Check the receiver's address, and the network.";
        MailBacklogDamaged = "mail_backlog_damaged", "gateway",
            "The file of deferred mail was damaged.",
            "Read what is left of it, then delete it.";
        Unknown = "unknown", "gateway or cluster",
            "The problem has no code, since an older version has stored it.",
            "Read the sentence.";
    }
    "Rules and receivers" {
        ReceiverFailing = "receiver_failing", "receiver",
            "A gateway cannot send to a receiver, or to one of its addresses. For a copy, this is a warning once another gateway has sent.",
            "Correct it, and run `sensorctl alarms test NAME`.";
        ReceiverMissing = "receiver_missing", "receiver",
            "A rule names a receiver that no running gateway has.",
            "Add the receiver, or correct the rule.";
        AlarmUndelivered = "alarm_undelivered", "receiver",
            "A ringing alarm has not reached a receiver.",
            "`sensorctl alarms -o wide` shows why.";
        RuleUnmatched = "rule_unmatched", "rule",
            "An alarm rule matches no sensor. This is a warning at first.",
            "Check its names, and whether such a sensor has sent a reading.";
        RulesDiffer = "rules_differ", "rule or cluster",
            "The files of gateways differ in a rule. For a rule that need not be equal, this is a warning.",
            "Make the files equal, or run `sensorctl rules apply FILE`.";
        RulesBehind = "rules_behind", "cluster",
            "Some gateways do not use the newest agreed rules.",
            "Wait a few seconds. If it lasts, check their links.";
        RulesRefused = "rules_refused", "gateway",
            "A gateway cannot use the agreed rules.",
            "Upgrade it.";
    }
    "Warnings" {
        FragileRegion = "fragile_region", "region or cluster",
            "One more failed voter would stop the checkpoints of a region, or of several.",
            "Start the missing voters, or add a gateway.";
        FragileTop = "fragile_top", "cluster",
            "One more failure would block rules, silences and changes of regions.",
            "Keep three gateways running at the hub, and take the votes of sites away.";
        NoReceiver = "no_receiver", "cluster",
            "Alarms notify nobody, since no running gateway has a receiver.",
            "Add a receiver.";
        SingleSender = "single_sender", "cluster",
            "Only one gateway has a receiver.",
            "Repeat `sensorctl alarms add-receiver` on that gateway, which shares it. Or add it on a second gateway.";
        ReceiverOrphaned = "receiver_orphaned", "receiver",
            "A gateway uses the last copy of a shared receiver, whose owner was removed or has a new disk.",
            "Add the receiver again, or delete the copy's file and reload.";
        NotFiltered = "not_filtered", "region",
            "A region gets all readings, although it is configured as filtered.",
            "Set `node.uplink` on all its gateways, and take its vote away.";
        OpenCluster = "open_cluster", "gateway",
            "Whoever reaches the gateway can change the cluster.",
            "Run `sensorctl secure links` and `sensorctl secure api`.";
        OldProgram = "old_program", "gateway",
            "A newer program is installed than the one that runs.",
            "Run `sensorctl restart --in-turn NAME`.";
        VersionsDiffer = "versions_differ", "cluster",
            "The gateways run different versions.",
            "Upgrade the others. `sensorctl doctor` lists them.";
        HistoryBehind = "history_behind", "cluster",
            "The copies of the history on some gateways lack blocks.",
            "Wait. If it lasts, check their links and disks.";
        HistoryIncomplete = "history_incomplete", "gateway",
            "The history lacks blocks of a gateway.",
            "Restore them, or run `sensorctl history accept-loss NAME`.";
        ConfigNotLoaded = "config_not_loaded", "gateway",
            "The gateway's file or its drop-in files have changes that are not in effect.",
            "Reload or restart it, as the sentence says.";
        DiskSlow = "disk_slow", "gateway",
            "Most flushes of the disk are slow.",
            "Check or replace the disk or SD card.";
        InternalError = "internal_error", "gateway",
            "An internal error has failed a request or a message within the last day.",
            "Report it, with the gateway's log.";
    }
    "Only in commands" {
        Partition = "partition", "cluster",
            "A trial cluster is partitioned on purpose.",
            "Run `sensorctl cluster heal`.";
        ProcessNotRunning = "process_not_running", "gateway",
            "The process of a gateway on this machine is not running.",
            "Run `sensorctl cluster restart NAME`.";
        Starting = "starting", "cluster",
            "Not all gateways of a starting cluster are up yet.",
            "Wait, or run `sensorctl cluster logs`.";
    }
    "Only in the overview" {
        AlarmRinging = "alarm_ringing", "alarm",
            "An alarm was ringing at the requested time.",
            "`sensorctl events` shows its course.";
        PastCondition = "past_condition", "gateway or region",
            "A condition among the events had not ended at the requested time.",
            "`sensorctl events` shows its course.";
        RoomsMissing = "rooms_missing", "region",
            "A region has not answered with its rooms.",
            "Check its uplink.";
        AlarmsMissing = "alarms_missing", "region",
            "A region has not answered with its past alarms.",
            "Check its uplink.";
    }
}
