//! Imports point down only (see `src/docs/developers/architecture.md`). Cargo enforces the order of the crates, and
//! these tests the order of the modules within them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Modules, lowest layer first.
type Layers = &'static [&'static [&'static str]];

/// For each module of a folder, the other modules of that folder that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

const CORE: Layers = &[&["data"], &["interface"], &["cluster", "alerting", "history"], &["node"], &["services"]];

/// Modules may also import from their own layer.
const DATA: Layers = &[
    &["base64_bytes", "hlc", "shared", "lateness", "congestion"],
    &["voters", "roster", "state", "fusion", "alarm", "ledger", "system", "replica", "signature"],
];

const CLUSTER: Layers =
    &[&["consensus", "archive", "access", "session", "gossip", "liveness", "queries", "probes"], &["hierarchy"]];

/// Imports between the cluster's state machines that are allowed as exceptions, each with its reason.
const CLUSTER_EXCEPTIONS: &[(&str, &str)] = &[
    // The archive implements a trait through which consensus asks what is stored. It calls no consensus code.
    ("archive", "consensus"),
    // Both refer to the peer on a link, which `session` identifies.
    ("gossip", "session"),
    ("liveness", "session"),
];

/// The node's components. The rest of its modules are above them.
const NODE_COMPONENTS: Layers =
    &[&["replication", "news"], &["region"], &["topology"], &["borders", "metering", "restart_leases", "shared_tree"]];

const RUNTIME: Layers = &[
    &["clock", "entropy", "file", "waiting"],
    &["guard"],
    &["task"],
    &["access", "backoff", "telemetry"],
    &["storage"],
    &["live_rules"],
    &["history", "transport"],
    &["runner"],
];

const GATEWAY: Layers = &[
    &["text", "offload", "file_times", "test_poll", "version"],
    &["tls", "machine", "membership"],
    &["api", "config", "fusion"],
    &["connect", "intake", "names", "own_address", "preflight", "spans"],
    &["alarms", "history"],
    &["status"],
    &["events", "systemd", "outputs", "sensors"],
    &["reload"],
    &["http", "store_loss"],
    &["gateway"],
    &["testing"],
];

const HTTP: Layers = &[
    &["chart_cache", "compress", "error", "region_cache", "ringing_groups", "shutdown"],
    &["budget", "extract"],
    &["auth", "body", "signature"],
    &["openapi", "stream_limit", "tls"],
    &["state"],
    &["admission", "ask", "page", "remote", "removals"],
    &["history", "leader_requests"],
    &["relay"],
    &["router"],
    &["routes"],
    &["service"],
    &["responder"],
    &["server"],
];

const CLI: Layers = &[
    &["backup_file", "error", "poll", "values"],
    &["open_files", "print", "signals"],
    &["client"],
    &["complete", "local"],
    &["context"],
    &["verbs"],
];

#[test]
fn imports_of_the_core_point_down_only() {
    assert_layers("core", CORE, |_, _| false);
    assert_layers("core/data", DATA, |own, other| layer(DATA, own) == layer(DATA, other));
    assert_layers("core/cluster", CLUSTER, |own, other| CLUSTER_EXCEPTIONS.contains(&(own, other)));

    let imports = imports("core/node");
    for (height, components) in NODE_COMPONENTS.iter().enumerate() {
        let below = NODE_COMPONENTS[..height].concat();
        for component in *components {
            let others = &imports[*component];
            assert!(others.iter().all(|other| below.contains(&other.as_str())), "{component}: {others:?}");
        }
    }
}

#[test]
fn the_core_imports_its_modules_by_their_real_paths() {
    let grouped = ["core/data", "core/interface", "core/cluster"].into_iter().flat_map(|it| imports(it).into_keys());
    let grouped: Vec<String> = grouped.collect();
    for path in sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/core")) {
        let mut flattened = named(&code(&path), "crate::");
        flattened.retain(|name| grouped.contains(name));
        assert!(flattened.is_empty(), "{}: {flattened:?}", path.display());
    }
}

#[test]
fn imports_of_runtime_gateway_and_command_line_point_down_only() {
    for (folder, layers) in [("runtime", RUNTIME), ("gateway", GATEWAY), ("gateway/http", HTTP), ("cli", CLI)] {
        assert_layers(folder, layers, |_, _| false);
    }
}

#[test]
fn modules_never_import_each_other_in_a_cycle() {
    let others =
        ["values", "fusion", "fusion/params", "core/data", "core/interface", "core/node", "sim", "sim/cluster", "lab"];
    let others = others.into_iter().chain(["formats", "cli/client", "cli/local", "cli/print", "cli/verbs"]);
    let others = others.chain(["runtime/storage", "runtime/history", "lab/bench", "lab/bench/convergence"]);
    let gateway = ["api", "config", "connect", "http/auth", "http/routes", "outputs", "sensors", "status"];
    for folder in gateway.map(|folder| format!("gateway/{folder}")).iter().map(String::as_str).chain(others) {
        let cycles = in_cycles(imports(folder));
        assert!(cycles.is_empty(), "{folder}: {cycles:#?}");
    }
}

#[test]
fn a_cycle_is_found_through_grouped_imports() {
    let text =
        "use crate::http::{a, b::{C, d}};\nuse crate::{e, http::f};\n// crate::http::g\nlet x = crate::http::h::i();";
    assert_eq!(named(text, "crate::http::"), BTreeSet::from(["a", "b", "f", "h"].map(str::to_owned)));
    let graph = [("a", "b"), ("b", "c"), ("c", "b"), ("d", "none")];
    let graph = graph.map(|(own, other)| (own.to_owned(), BTreeSet::from([other.to_owned()])));
    assert_eq!(in_cycles(graph.into()).into_keys().collect::<Vec<_>>(), ["a", "b", "c"]);
}

#[test]
fn the_core_and_the_simulator_use_no_io_and_no_hash_order() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for folder in ["values", "fusion", "series", "core", "sim"] {
        for path in sources(&src.join(folder)) {
            let text = code(&path);
            // Hash maps have no deterministic order. They are confined to one file, which must offer no way to iterate
            // them.
            let hashed = path.ends_with("values/lookup.rs");
            let order = [
                ".iter",
                "into_iter",
                "IntoIterator",
                ".keys",
                ".values",
                ".drain",
                ".retain",
                "in &self",
                "in self",
                "Deref",
                "RandomState",
            ];
            let banned: &[&str] = if hashed { &order } else { &["HashMap", "HashSet", "RandomState"] };
            for word in ["std::net", "std::fs"].iter().chain(banned) {
                assert!(!text.contains(word), "{} names {word}", path.display());
            }
        }
    }
}

/// Fails if a module of `folder` imports one that is not on a lower layer, unless `is_allowed` says so.
fn assert_layers(folder: &str, layers: Layers, is_allowed: impl Fn(&str, &str) -> bool) {
    let imports = imports(folder);
    let listed: BTreeSet<&str> = layers.iter().flat_map(|layer| layer.iter().copied()).collect();
    assert_eq!(listed, imports.keys().map(String::as_str).collect(), "{folder}: each module needs a layer");
    let pairs = imports.iter().flat_map(|(own, others)| others.iter().map(move |other| (own.as_str(), other.as_str())));
    let wrong: Vec<_> =
        pairs.filter(|(own, other)| layer(layers, other) >= layer(layers, own) && !is_allowed(own, other)).collect();
    assert!(wrong.is_empty(), "{folder}: {wrong:?}");
}

fn layer(layers: Layers, module: &str) -> usize {
    layers.iter().position(|modules| modules.contains(&module)).unwrap_or_else(|| panic!("{module} has no layer"))
}

/// The modules that form a cycle, or import one.
fn in_cycles(mut imports: Imports) -> Imports {
    while let Some(free) = imports.iter().find(|(_, others)| !others.iter().any(|other| imports.contains_key(other))) {
        let free = free.0.clone();
        imports.remove(&free);
    }
    imports
}

/// The imports between the modules of a folder below `src`.
fn imports(folder: &str) -> Imports {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(folder);
    let prefix: String =
        ["crate"].into_iter().chain(folder.split('/').skip(1)).map(|name| format!("{name}::")).collect();
    let mut imports = Imports::new();
    for path in sources(&root) {
        let inside = path.strip_prefix(&root).expect("it is inside");
        let names: Vec<&str> =
            inside.iter().map(|name| name.to_str().expect("a name").trim_end_matches(".rs")).collect();
        if ["lib", "mod"].contains(&names[0]) || names.iter().any(|name| name.ends_with("tests")) {
            continue;
        }
        let text = code(&path);
        let imported = imports.entry(names[0].to_owned()).or_default();
        imported.extend(named(&text, &prefix));
    }
    let modules: BTreeSet<String> = imports.keys().cloned().collect();
    for (own, others) in &mut imports {
        others.retain(|other| other != own && modules.contains(other));
    }
    assert!(imports.values().any(|others| !others.is_empty()), "{folder}: no imports were found");
    imports
}

/// The names that follow `prefix` in paths, also within the braces of a `use`. Links in comments may point anywhere.
fn named(text: &str, prefix: &str) -> BTreeSet<String> {
    let text: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join(" ");
    let mut found = BTreeSet::new();
    for (at, _) in text.match_indices("crate::") {
        let (mut path, mut groups) = (String::new(), Vec::new());
        for c in text[at..].chars() {
            if c.is_alphanumeric() || c == '_' || c == ':' {
                path.push(c);
                continue;
            }
            found.extend(path.strip_prefix(prefix).and_then(|rest| rest.split(':').next()).map(str::to_owned));
            match c {
                '{' if path.ends_with("::") => groups.push(path.len()),
                '}' => drop(groups.pop()),
                _ => {}
            }
            let Some(&group) = groups.last() else { break };
            path.truncate(group);
        }
    }
    found.remove("");
    found
}

fn sources(root: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = if root.is_dir() { vec![root.to_owned()] } else { Vec::new() };
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the folder is there") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|ext| ext == "rs") {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// A file's code without its tests. Code below `#[cfg(test)]` at the end of a file may import anything.
fn code(path: &Path) -> String {
    let text = fs::read_to_string(path).expect("source is text");
    match text.split_once("#[cfg(test)]\nmod tests {") {
        Some((code, _)) => code.to_owned(),
        None => text,
    }
}
