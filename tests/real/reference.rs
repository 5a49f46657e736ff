//! Generates the pages of the manual's reference from the program, and fails if a committed page differs.
//!
//! `UPDATE_REFERENCE=1 cargo test --test real reference` writes the pages.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::harness::Cluster;
use crate::single_gateway::SingleGateway;
use sensorctl_api::problem::{EXPLANATIONS, Explanation};
use sensorctl_runtime::telemetry::health;

const UPDATE: &str = "UPDATE_REFERENCE=1 cargo test --test real reference";

#[test]
fn the_page_of_commands_is_current() {
    let c = Cluster::prepare();
    let overview = help(&c, &["help", "--all"]);
    let mut page =
        format!("# Commands\n\nThe options in this overview apply to all commands.\n\n```text\n{overview}```\n");
    let (verbs, _) = overview.split_once("\nOptions:").unwrap();
    for verb in listed_commands(verbs) {
        add_command(&c, &[verb], &mut page);
    }
    check("commands.md", &page);
}

#[test]
fn the_page_of_settings_is_current() {
    let example = Cluster::prepare().ok(&["config", "example", "node"]);
    let mut page =
        "# Settings\n\nThe settings of a gateway's file, as `sensorctl config example node` prints them.\n".to_owned();
    for paragraph in example.trim_end().split("\n\n") {
        let tables = tables_of(paragraph);
        if !tables.is_empty() {
            writeln!(page, "\n## {}", tables.join(", ")).unwrap();
        }
        writeln!(page, "\n```toml\n{paragraph}\n```").unwrap();
    }
    check("settings.md", &page);
}

#[test]
fn the_page_of_the_api_is_current() {
    let gateway = SingleGateway::start("");
    let (status, body) = gateway.ask("GET", "/v1/openapi.json", &[("Host", &gateway.api)], "");
    assert_eq!(status, 200, "{body}");
    let described: Value = serde_json::from_str(&body).unwrap();
    let mut page = "# API operations\n\n\
        `GET /v1/openapi.json` has the schemas of all requests and answers. [HTTP API][http] has the conventions and limits.\n\n\
        | operation | query parameters | role | does |\n|---|---|---|---|\n"
        .to_owned();
    for (path, operations) in described["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let query =
                operation["parameters"].as_array().unwrap().iter().filter(|parameter| parameter["in"] == "query");
            let query: Vec<_> = query.map(|parameter| format!("`{}`", parameter["name"].as_str().unwrap())).collect();
            let role = operation["description"].as_str().map_or("none", |text| text.split('"').nth(1).unwrap());
            let (method, summary) = (method.to_uppercase(), operation["summary"].as_str().unwrap());
            writeln!(page, "| `{method} {path}` | {} | {role} | {summary} |", query.join(", ")).unwrap();
        }
    }
    check("api.md", &(page + "\n[http]: http.md\n"));
}

#[test]
fn the_page_of_exit_codes_is_current() {
    let mut page = "# Exit codes\n\n| code | means |\n|---|---|\n".to_owned();
    for member in members(include_str!("../../src/cli/error.rs"), "pub enum Kind") {
        let (_, code) = member.declaration.split_once(" = ").unwrap();
        writeln!(page, "| {code} | {} |", member.comment).unwrap();
    }
    check("exit-codes.md", &page);
}

#[test]
fn the_page_of_problems_is_current() {
    let mut page = "# Codes of problems\n\n\
        `status -o json` and `GET /v1/status` list `problems`, which make a cluster unhealthy, and `warnings`, which do not.\n\
        Each has a `code`, a `subject` and a `text`, and its `gateways` and `region` where it has any. Select by the code: the\n\
        text may change, and later versions may add codes.\n\n\
        ```sh\nsensorctl status -o json | jq -r '.problems[] | select(.code == \"source_failing\") | .subject'\n```\n"
        .to_owned();
    for section in EXPLANATIONS.chunk_by(|a, b| a.section == b.section) {
        writeln!(page, "\n## {}\n\n| code | subject | means | way out |\n|---|---|---|---|", section[0].section)
            .unwrap();
        for Explanation { code, subject, meaning, way_out, .. } in section {
            writeln!(page, "| `{code}` | {subject} | {meaning} | {way_out} |").unwrap();
        }
    }
    check("problems.md", &page);
}

#[tokio::test]
async fn the_page_of_metrics_is_current() {
    let mut page = format!(
        "# Metrics\n\n\
        Each gateway serves these at `/metrics`, without asking any other. [Connect][connect] sets up Prometheus.\n\
        A figure that is not known is left out.\n\n\
        Of `sensorctl_problem`, `sensorctl_warning` and `sensorctl_cluster_alarm`, a gateway exports at most {} series\n\
        each: problems of regions before those of gateways, and critical alarms first. [Codes of problems][problems] explains\n\
        `code`. A region that cannot be reached keeps its last reported alarms. `severity` is that of the rule, or `unknown`.\n\
        An estimate with an empty `region` combines the regions of its room.\n",
        health::SERIES_MAX
    );

    let mut count = 0;
    for (heading, text) in crate::metrics::examples().await {
        writeln!(page, "\n## {heading}\n\n| metric | type | labels | holds |\n|---|---|---|---|").unwrap();
        for family in crate::metrics::families(&text) {
            let labels = Vec::from_iter(family.labels.iter().map(|label| format!("`{label}`"))).join(", ");
            writeln!(page, "| `{}` | {} | {labels} | {} |", family.name, family.kind, family.help).unwrap();
            count += 1;
        }
    }

    // A family without a series is not printed, so each needs an example.
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/runtime/telemetry");
    let files = fs::read_dir(folder).unwrap().flat_map(|file| fs::read_to_string(file.unwrap().path()));
    let sources: String = files.map(|text| text.split("#[cfg(test)]").next().unwrap().to_owned()).collect();
    let calls = [".register(", ".register_with_unit(", " add(", "encoder,"].map(|call| {
        let arguments = sources.split(call).skip(1);
        arguments.filter(|arguments| arguments.trim_start().starts_with('"')).count()
    });
    assert_eq!(count, calls.iter().sum::<usize>(), "a metric has no example in tests/real/metrics.rs");
    check("metrics.md", &(page + "\n[connect]: ../connect.md\n[problems]: problems.md\n"));
}

#[test]
fn the_page_of_messages_is_current() {
    let mut page = "# Fields of messages\n\n\
        A plain webhook or a command gets these fields as one JSON object, and a `body` can use them: see [Receivers][receivers].\n\n\
        | field | holds |\n|---|---|\n"
        .to_owned();
    for member in members(include_str!("../../src/gateway/alarms/message.rs"), "struct Fields") {
        let (name, _) = member.declaration.split_once(':').unwrap();
        let name = if member.is_flattened { "several".to_owned() } else { format!("`{name}`") };
        writeln!(page, "| {name} | {} |", member.comment).unwrap();
    }
    check("messages.md", &(page + "\n[receivers]: receivers.md\n"));
}

#[test]
fn the_page_of_wire_fields_is_current() {
    let mut page = "# Fields on the wire\n\n\
        These are the fields of the examples in `tests/wire.jsonl`. [Wire format][wire] explains them, and names further optional ones.\n\n\
        | `type` | fields |\n|---|---|\n"
        .to_owned();
    let mut types: BTreeMap<String, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for line in include_str!("../wire.jsonl").lines() {
        let mut fields: serde_json::Map<String, Value> = serde_json::from_str(line).unwrap();
        if let Some(Value::String(name)) = fields.remove("type") {
            let known = types.entry(name).or_default();
            for (field, value) in fields {
                known.entry(field).or_default().insert(json_type(&value));
            }
        }
    }
    for (name, fields) in types {
        let fields =
            fields.into_iter().map(|(field, types)| format!("`{field}: {}`", Vec::from_iter(types).join(" or ")));
        writeln!(page, "| `{name}` | {} |", Vec::from_iter(fields).join(", ")).unwrap();
    }
    check("../developers/wire-fields.md", &(page + "\n[wire]: wire.md\n"));
}

/// The type of an example: `[…]` is an array, and `{…}` an object with these fields.
fn json_type(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "boolean".to_owned(),
        Value::Number(number) => if number.is_f64() { "number" } else { "integer" }.to_owned(),
        Value::String(_) => "string".to_owned(),
        Value::Array(items) => {
            let mut types: Vec<String> = items.iter().map(json_type).collect();
            types.dedup();
            format!("[{}]", types.join(", "))
        }
        Value::Object(fields) if fields.contains_key("type") => "message".to_owned(),
        Value::Object(fields) if fields.contains_key("channel") && fields.contains_key("stamp") => "entry".to_owned(),
        Value::Object(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|(name, value)| format!("{name}: {}", json_type(value))).collect();
            format!("{{{}}}", fields.join(", "))
        }
    }
}

/// Compares a page with its file, or writes the file if `UPDATE_REFERENCE` is set.
fn check(file: &str, page: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/docs/reference").join(file);
    let page = format!("<!-- Generated by `{UPDATE}`. Do not edit. -->\n\n{page}");
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap();
    let difference = committed.lines().zip(page.lines()).find(|(old, new)| old != new);
    assert!(committed == page, "{file} is out of date: run `{UPDATE}`. The first difference: {difference:#?}");
}

/// A help text, whatever the terminal and the environment of the test are.
pub(crate) fn help(c: &Cluster, arguments: &[&str]) -> String {
    let output = c.command(arguments).env_clear().output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

/// The names in a list of commands, without those that only repeat another.
pub(crate) fn listed_commands(list: &str) -> impl Iterator<Item = &str> {
    let entries = list.lines().filter(|line| !line.contains("The same as without a subcommand"));
    let names = entries.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !matches!(*name, "" | "help"))
}

/// Appends the help of a command and its subcommands, without the options that all commands have.
fn add_command(c: &Cluster, words: &[&str], page: &mut String) {
    let text = help(c, &[words, &["--help"]].concat());
    let (own, rest) = text.split_once("Options of all commands:\n").unwrap();
    let after: Vec<_> = rest.lines().skip_while(|line| line.is_empty() || line.starts_with(' ')).collect();
    let shown = without_help(own) + &after.join("\n");
    let level = "#".repeat(words.len() + 1);
    writeln!(page, "\n{level} {}\n\n```text\n{}\n```", words.join(" "), shown.trim_end()).unwrap();
    if let Some((_, list)) = own.split_once("\nCommands:\n") {
        for name in listed_commands(list.split("\n\n").next().unwrap()) {
            add_command(c, &[words, &[name]].concat(), page);
        }
    }
}

/// Removes the option `--help` and the subcommand `help`, which all commands have.
fn without_help(text: &str) -> String {
    const OPTION: &str = "  -h, --help\n          Print help (see a summary with '-h')\n\n";

    let text = text.replace(&format!("Options:\n{OPTION}"), "").replace(OPTION, "");
    let is_subcommand = |line: &&str| line.starts_with("  help ");
    text.split_inclusive('\n').filter(|line| !is_subcommand(line)).collect()
}

/// The TOML tables that begin in a paragraph, even if they are commented out. A source is named with its kind.
fn tables_of(paragraph: &str) -> Vec<String> {
    let mut lines = paragraph.lines().map(|line| line.trim_start_matches(['#', ' ']));
    let mut tables = Vec::new();
    while let Some(table) = lines.find(|line| line.starts_with('[') && line.ends_with(']') && !line.contains(' ')) {
        tables.push(match table {
            "[[sources]]" => format!("`{table}` with `{}`", lines.next().unwrap()),
            _ => format!("`{table}`"),
        });
    }
    tables.dedup();
    tables
}

/// A field of a struct, or a variant of an enum.
#[derive(Default)]
struct Member<'a> {
    declaration: &'a str,
    comment: String,
    is_flattened: bool,
}

/// The members of the item that begins with these words. Each must have a doc comment.
fn members<'a>(source: &'a str, item: &str) -> Vec<Member<'a>> {
    let (_, rest) = source.split_once(item).expect("the file has the item");
    let (mut found, mut member) = (Vec::new(), Member::default());
    for line in rest.lines().skip(1).take_while(|line| *line != "}").map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            member.comment += if member.comment.is_empty() { text.trim_start() } else { text };
        } else if line.starts_with("#[") {
            assert!(!line.contains("rename"), "the reference would show the wrong name: {line}");
            member.is_flattened |= line.contains("flatten");
        } else {
            assert!(!member.comment.is_empty(), "the reference needs a doc comment on `{line}`");
            member.declaration = line.trim_end_matches(',');
            found.push(std::mem::take(&mut member));
        }
    }
    found
}
