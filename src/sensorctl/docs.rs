//! The manual. Begin with the [`tutorial`]; [`concepts`] explains how sensorctl works.
//!
//! Links between pages are reference links: `[Rules][rules]`, with `[rules]: rules.md` at the foot of the page.
//! On a repository page that definition counts. In `cargo doc` the definitions below stand first, and the first counts.

#![allow(rustdoc::redundant_explicit_links, reason = "on a repository page, a link needs its target")]

/// Makes a module of each page, whatever its folder. The module's name is also the label of links to the page.
macro_rules! pages {
    ($($page:ident $file:literal)*) => {
        macro_rules! link_definitions {
            () => {
                concat!(
                    $("[", stringify!($page), "]: crate::docs::", stringify!($page), "\n",)*
                    "[core]: sensorctl_core\n",
                    "[core::fusion]: sensorctl_fusion\n",
                    "[Fact]: sensorctl_core::cluster::gossip::Fact\n",
                    "[Group]: sensorctl_core::cluster::consensus::Group\n",
                    "[Hierarchy]: sensorctl_core::cluster::hierarchy::Hierarchy\n",
                    "[sim]: sensorctl_sim\n\n",
                )
            };
        }
        $(
            #[doc = concat!(link_definitions!(), include_str!(concat!("../docs/", $file)))]
            pub mod $page {}
        )*
    };
}

pages! {
    access "access.md"
    alarms "alarms.md"
    backup "backup.md"
    benchmark "benchmark.md"
    calibration "calibration.md"
    concepts "concepts.md"
    connect "connect.md"
    devices "devices.md"
    faults "faults.md"
    fusion "fusion.md"
    guarantees "guarantees.md"
    guide "guide.md"
    history "history.md"
    import "import.md"
    install "install.md"
    page "page.md"
    recovery "recovery.md"
    regions "regions.md"
    rules "rules.md"
    sensors "sensors.md"
    sites "sites.md"
    troubleshooting "troubleshooting.md"
    tutorial "tutorial.md"
    upgrading "upgrading.md"
    watch "watch.md"

    administration "reference/administration.md"
    alarm_behaviour "reference/alarm-behaviour.md"
    alert_rules "reference/alert-rules.md"
    api "reference/api.md"
    commands "reference/commands.md"
    conditions "reference/conditions.md"
    deployment "reference/deployment.md"
    drop_ins "reference/drop-ins.md"
    estimates "reference/estimates.md"
    exit_codes "reference/exit-codes.md"
    glossary "reference/glossary.md"
    http "reference/http.md"
    messages "reference/messages.md"
    metrics "reference/metrics.md"
    outputs "reference/outputs.md"
    page_details "reference/page-details.md"
    problems "reference/problems.md"
    profiles "reference/profiles.md"
    receivers "reference/receivers.md"
    records "reference/records.md"
    security "reference/security.md"
    settings "reference/settings.md"
    sources "reference/sources.md"
    summaries "reference/summaries.md"
    tables "reference/tables.md"
    uplinks "reference/uplinks.md"
    versions "reference/versions.md"

    alarm_faults "developers/alarm-faults.md"
    architecture "developers/architecture.md"
    cluster_faults "developers/cluster-faults.md"
    decisions "developers/decisions.md"
    fusion_method "developers/fusion-method.md"
    history_faults "developers/history-faults.md"
    measuring "developers/measuring.md"
    output_faults "developers/output-faults.md"
    packaging "developers/packaging.md"
    protocol "developers/protocol.md"
    scale "developers/scale.md"
    verification "developers/verification.md"
    wire "developers/wire.md"
    wire_fields "developers/wire-fields.md"
}
