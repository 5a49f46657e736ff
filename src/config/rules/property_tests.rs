//! The property test of rules. The properties are in the entry function, which the fuzz target calls too.

#[expect(unreachable_pub, reason = "the fuzz targets' library exports it")]
#[path = "../../../tools/fuzz/entries/rules.rs"]
mod entry;
#[path = "../../../tools/fuzz/inputs.rs"]
mod inputs;

use super::{parse, render};

#[test]
fn rules() {
    let examples = [
        r#"[[alarm]]
name = "too warm"
group = "cold"
quantity = "temp"
above = 5.0
until = 4.5
unit = "°C"
for = "30s"
[[fusion.group]]
name = "cold"
channels = ["cold/*/temp"]"#,
        r#"[[alarm]]
name = "Öl"
group = "eu"
quantity = "Ölstand"
below = 20"#,
        r#"[[alarm]]
name = "door"
sensor = "eu/gw-?:**/door"
above = 0.5
send = ["duty"]
repeat = "4h"
severity = "critical"
escalate = ["manager"]
escalate_after = "1.5 days"
seen_for = "1h 30m""#,
        r#"alarm = [
{ name = "a", gateway = "gw-*", when = "lost", regions = ["eu"] },
{ name = "b", region = "us", when = "lost" },
{ name = "c", sensor = "Küche/*", when = "silent", for = "45s" },
{ name = "d", group = "*", when = "disagree" }]"#,
        r#"[[fusion.group]]
name = "Raum/{room}"
label = "Kühlhaus {room}"
channels = ["{room}/**/temp"]
nodes = ["gw-[12]"]
unit = "K"
kind = "amount"
tolerate = 1
method = "marzullo"
ttl = "1h 30m"
shared_sigma = 0.1
regions = ["eu"]"#,
        r#"[[fusion.sensor]]
sensors = "gw-1:cold/**"
sigma = 0.3
spread = 1.0
min = -40
max = 80
keep = "5y"
reference = true"#,
        r#"[[fusion.sensor]]
sensors = "cold/a/temp"
offset = -0.7
gain = 1
scatter = 0.1
range = [0, 30]
date = "2026-01-31T12:00:00+01:00"
origin = "ice bath""#,
        r#"fusion.derived = [{ name = "house", operation = "sum", of = ["loads/*/power"] }]
alarm = [{ name = "load", group = "house", above = 1, unit = "kW" }]"#,
        r#"fusion.group = [{ name = "air", channels = ["cold/{room}/*"] }]
fusion.derived = [{ name = "dew", operation = "dew-point", of = ["air/{room}:temp", "air/{room}:humidity"] }]
alarm = [{ name = "damp", group = "dew/*", above = -9 }]"#,
    ];

    inputs::check("rules", entry::rules, &examples, 2000);
}
