//! Imports point down only (see `src/docs/developers/architecture.md`). Cargo enforces the order of the crates, and
//! these tests the order of the modules within them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Modules, lowest layer first.
type Layers = &'static [&'static [&'static str]];

/// For each module of a folder, the other modules of that folder that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The names in a path, such as that of a module within its crate.
type Names = Vec<String>;

/// The crates, by their folders in `src`.
static CRATES: LazyLock<BTreeMap<String, Crate>> = LazyLock::new(|| {
    let entries = fs::read_dir(src()).expect("the folder is there").map(|entry| entry.expect("an entry"));
    let folders = entries.filter(|entry| !sources(&entry.path()).is_empty());
    folders.map(|entry| (entry.file_name().into_string().expect("a name"), Crate::read(&entry.path()))).collect()
});

const CORE: Layers = &[&["data"], &["interface"], &["cluster", "alerting", "history"], &["node"], &["services"]];

/// Modules may also import from their own layer.
const DATA: Layers = &[
    &["base64_bytes", "hlc", "shared", "lateness", "congestion"],
    &["voters", "roster", "state", "fusion", "alarm", "ledger", "system", "replica", "signature"],
];

const CLUSTER: Layers =
    &[&["consensus", "archive", "access", "session", "gossip", "liveness", "queries", "test_entries"], &["hierarchy"]];

/// Imports between the cluster's state machines that are allowed as exceptions, each with its reason.
const CLUSTER_EXCEPTIONS: &[(&str, &str)] = &[
    // The archive implements a trait through which consensus asks what is stored. It calls no consensus code.
    ("archive", "consensus"),
    // Both refer to the peer on a link, which `session` identifies.
    ("gossip", "session"),
    ("liveness", "session"),
];

/// The modules of the cluster that may import alarms or fusion. An uplink sends alarms and their receipts first.
const CLUSTER_APPLICATION_EXCEPTIONS: &[&str] = &["cluster/gossip/uplink"];

/// The node's components. The rest of its modules are above them.
const NODE_COMPONENTS: Layers =
    &[&["replication", "news"], &["region"], &["topology"], &["borders", "metering", "restart_leases", "shared_tree"]];

const RUNTIME: Layers = &[
    &["clock", "entropy", "file", "waiting"],
    &["guard"],
    &["task"],
    &["access", "backoff", "source_names", "telemetry"],
    &["storage"],
    &["live_rules"],
    &["history", "transport"],
    &["runner"],
];

const GATEWAY: Layers = &[
    &["offload", "candidates", "file_times", "test_poll"],
    &["tls", "machine", "membership"],
    &["fusion"],
    &["connect", "intake", "names", "own_address", "preflight", "spans"],
    &["alarms", "history", "sharing"],
    &["status"],
    &["events", "systemd", "outputs", "sensors"],
    &["reload"],
    &["http", "source_names", "store_loss"],
    &["gateway"],
    &["testing"],
];

const HTTP: Layers = &[
    &["chart_cache", "compress", "error", "first_seen", "region_cache", "ringing_groups", "shared_request", "shutdown"],
    &["budget", "extract", "pattern_limit"],
    &["answers", "auth", "body", "signature"],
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

/// So the path of an import is the path of its file.
#[test]
fn no_crate_re_exports_another_crate_or_the_modules_of_a_folder() {
    for (name, code_of_crate) in CRATES.iter().filter(|(name, _)| *name != "sensorctl") {
        for path in sources(&src().join(name)) {
            assert!(!code(&path).contains("pub use sensorctl_"), "{} re-exports another crate", path.display());
        }

        let root = code(&src().join(name).join("lib.rs"));
        let exports = root.split("pub use ").skip(1).filter_map(|rest| rest.split_once(';'));
        for (exported, _) in exports.flat_map(|(tree, _)| written_paths(&format!("{tree};"))) {
            assert!(!code_of_crate.paths.contains_key(&exported), "{name} re-exports the module {exported:?}");
        }
    }
}

#[test]
fn imports_of_runtime_gateway_and_command_line_point_down_only() {
    for (folder, layers) in [("runtime", RUNTIME), ("gateway", GATEWAY), ("gateway/http", HTTP), ("cli", CLI)] {
        assert_layers(folder, layers, |_, _| false);
    }
}

#[test]
fn the_cluster_knows_neither_alarms_nor_fusion() {
    let mut importers = Vec::new();
    for (module, paths) in CRATES["core"].within(&["cluster".to_owned()]) {
        let is_application = |path: &Names| matches!(&path[..], [_, name, ..] if name == "alarm" || name == "fusion");
        if paths.iter().any(is_application) {
            importers.push(module.join("/"));
        }
    }
    assert_eq!(importers, CLUSTER_APPLICATION_EXCEPTIONS);

    for path in sources(&src().join("core/cluster")).iter().filter(|path| !path.to_string_lossy().contains("tests")) {
        assert!(!code(path).contains("sensorctl_fusion"), "{}", path.display());
    }
}

/// A module and its children may import each other.
#[test]
fn modules_never_import_each_other_in_a_cycle() {
    let mut cycles = BTreeMap::new();
    for (name, code) in &*CRATES {
        for parent in code.paths.keys() {
            cycles.insert(format!("{name}/{}", parent.join("/")), in_cycles(code.imports(parent)));
        }
    }
    assert!(cycles.contains_key("core/data/alarm/state"), "nested folders are checked");
    cycles.retain(|_, modules| !modules.is_empty());
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn an_import_is_found_however_it_is_written() {
    let imports_b = |text: &str| {
        let files = [("", "mod http;"), ("http", "pub use b::{C, D as E};"), ("http/a/inner", text), ("http/b", "")];
        let code = Crate::parse(files.map(|(module, text)| (split(module, "/"), text.to_owned())).into());
        code.imports(&["http".to_owned()])["a"].contains("b")
    };
    for text in [
        "use crate::http::{a, b::{C, d}};",
        "use crate::{e, http::b};",
        "let x = crate::http::b::i();",
        "use super::super::b::C;",
        "use crate::http::C;",
        "use super::super::{E as F};",
    ] {
        assert!(imports_b(text), "{text}");
    }
    for text in ["// crate::http::b", "use super::b;", "use crate::b::C;", "use other::http::b;", "use crate::http::D;"]
    {
        assert!(!imports_b(text), "{text}");
    }
}

#[test]
fn only_modules_that_lead_to_a_cycle_are_reported() {
    let graph = [("a", "b"), ("b", "c"), ("c", "b"), ("d", "none")];
    let graph = graph.map(|(own, other)| (own.to_owned(), BTreeSet::from([other.to_owned()])));
    assert_eq!(in_cycles(graph.into()).into_keys().collect::<Vec<_>>(), ["a", "b", "c"]);
}

#[test]
fn the_core_and_the_simulator_use_no_io_and_no_hash_order() {
    for folder in ["values", "fusion", "series", "core", "sim"] {
        for path in sources(&src().join(folder)) {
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
    let names = split(folder, "/");
    let imports = CRATES[&names[0]].imports(&names[1..]);
    assert!(imports.values().any(|others| !others.is_empty()), "{folder}: no imports were found");
    imports
}

/// What the modules of a crate name, without their tests. All paths begin at the crate's root.
struct Crate {
    /// By module. A path through a re-export is listed with its target too.
    paths: BTreeMap<Names, BTreeSet<Names>>,
}

impl Crate {
    /// Reads a folder of `src`.
    fn read(root: &Path) -> Self {
        let mut files = BTreeMap::new();
        for path in sources(root) {
            let inside = path.strip_prefix(root).expect("it is inside").with_extension("");
            let mut module: Names = inside.iter().map(|name| name.to_str().expect("a name").to_owned()).collect();
            module.pop_if(|name| name == "lib" || name == "mod");
            if !module.iter().any(|name| name.ends_with("tests") || name == "examples") {
                files.insert(module, code(&path));
            }
        }
        Self::parse(files)
    }

    fn parse(files: BTreeMap<Names, String>) -> Self {
        let (mut paths, mut aliases) = (BTreeMap::new(), BTreeMap::new());
        for (module, text) in &files {
            let mut named = Vec::new();
            for (written, alias) in written_paths(text) {
                let child = [module, &written[..1]].concat();
                if !["crate", "self", "super"].contains(&written[0].as_str()) && !files.contains_key(&child) {
                    continue;
                }

                let mut path = module.clone();
                for name in written {
                    match name.as_str() {
                        "crate" => path.clear(),
                        "super" => drop(path.pop()),
                        "self" => {}
                        _ => path.push(name),
                    }
                }
                // A function may have the name of the child that defines it.
                let alias = alias.map(|alias| [module, &[alias][..]].concat()).filter(|it| !files.contains_key(it));
                aliases.extend(alias.map(|alias| (alias, path.clone())));
                named.push(path);
            }
            paths.insert(module.clone(), named);
        }
        Self { paths: paths.into_iter().map(|(module, named)| (module, with_targets(named, &aliases))).collect() }
    }

    /// `parent` and the modules in it, each with what it names.
    fn within(&self, parent: &[String]) -> impl Iterator<Item = (&Names, &BTreeSet<Names>)> {
        self.paths.range(parent.to_vec()..).take_while(move |(module, _)| module.starts_with(parent))
    }

    /// The imports between the children of `parent`.
    fn imports(&self, parent: &[String]) -> Imports {
        let mut imports = Imports::new();
        for (module, paths) in self.within(parent) {
            let Some(own) = module.get(parent.len()) else { continue };
            let others = paths.iter().filter_map(|path| path.strip_prefix(parent)?.first());
            imports.entry(own.clone()).or_default().extend(others.filter(|other| *other != own).cloned());
        }
        let children: BTreeSet<String> = imports.keys().cloned().collect();
        for others in imports.values_mut() {
            others.retain(|other| children.contains(other));
        }
        imports
    }
}

/// Adds what the paths stand for. `aliases` has the target of each path that a `use` creates.
fn with_targets(mut paths: Vec<Names>, aliases: &BTreeMap<Names, Names>) -> BTreeSet<Names> {
    let mut found = BTreeSet::new();
    while let Some(path) = paths.pop() {
        if !found.contains(&path) {
            paths.extend((1..=path.len()).find_map(|end| Some([aliases.get(&path[..end])?, &path[end..]].concat())));
            found.insert(path);
        }
    }
    found
}

/// The paths in a text, also within the braces of a `use`, each with the name that its `use` gives it. Links in comments
/// may point anywhere.
fn written_paths(text: &str) -> Vec<(Names, Option<String>)> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    let mut found: Vec<(Names, Option<String>)> = Vec::new();
    let (mut path, mut groups) = (String::new(), Vec::new());
    let (mut is_in_use, mut is_after_as) = (false, false);

    for c in lines.flat_map(|line| line.chars().chain([' '])) {
        if c.is_alphanumeric() || c == '_' || c == ':' {
            path.push(c);
            continue;
        }
        if c == '{' && path.ends_with("::") {
            groups.push(path.len());
            continue;
        }

        let start = groups.last().copied().unwrap_or(0);
        match &path[start..] {
            "" => {}
            "use" => is_in_use = true,
            "as" => is_after_as = is_in_use,
            alias if is_after_as => {
                is_after_as = false;
                if let Some(last) = found.last_mut() {
                    last.1 = Some(alias.to_owned());
                }
            }
            _ if path.contains("::") && !path.starts_with(':') => {
                let names = split(&path, "::");
                let alias = names.iter().rfind(|name| is_in_use && *name != "self").cloned();
                found.push((names, alias));
            }
            _ => {}
        }
        if c == '}' {
            groups.pop();
        }
        is_in_use &= c != ';' && c != '"';
        path.truncate(groups.last().copied().unwrap_or(0));
    }
    found
}

fn split(path: &str, separator: &str) -> Names {
    path.split(separator).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn src() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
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
