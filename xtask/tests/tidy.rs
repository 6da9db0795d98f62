//! Checks of project rules that no lint enforces. The limits here may be lowered but never raised.

#![expect(clippy::expect_used, clippy::panic, reason = "the helpers of a test fail it")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

#[path = "tidy/counts.rs"]
mod counts;
#[path = "tidy/links.rs"]
mod links;
#[path = "tidy/references.rs"]
mod references;

/// Maximum number of lines in a file, excluding tests. A longer file should be split.
const LINES_MAX: usize = 500;
/// Maximum number of `use` statements in a file. A file with more should be split.
const IMPORTS_MAX: usize = 25;
/// Files that may sleep in real time, because they wait for other processes or for a kernel timer.
const SLEEPERS: [&str; 7] = [
    "lib/repository/src/tests/changes.rs",
    "node-agent/network/src/sockets.rs",
    "node-agent/src/volumes/replicated/device.rs",
    "node-agent/gateway/src/serve/upstream/socket.rs",
    "xtask/src/shell.rs",
    "tests/src/wait.rs",
    "control-plane/store/src/checkpoint/sled_store.rs",
];

#[test]
fn every_file_starts_by_saying_what_it_is() {
    // A `tests.rs` file needs no module comment, because the module that it tests has one.
    let silent = sources()
        .into_iter()
        .filter(|file| !file.text.starts_with("//! ") && !file.name.ends_with("/tests.rs"));
    assert_none(silent.map(|file| file.name));
}

#[test]
fn no_file_is_too_long() {
    let long = sources()
        .into_iter()
        .map(|file| (file.production().lines().count(), file.name))
        .filter(|(lines, _)| *lines > LINES_MAX);
    assert_none(long.map(|(lines, name)| format!("{name}: {lines} lines, at most {LINES_MAX}")));
}

#[test]
fn no_file_has_too_many_imports() {
    let count = |text: &str| text.lines().filter(|line| line.starts_with("use ")).count();
    let busy = sources()
        .into_iter()
        .map(|file| (count(file.production()), file.name))
        .filter(|(imports, _)| *imports > IMPORTS_MAX);
    assert_none(busy.map(|(imports, name)| format!("{name}: {imports}, at most {IMPORTS_MAX}")));
}

#[test]
fn tests_wait_for_facts_and_never_sleep() {
    let files = sources();
    let paused = |name: &str| {
        files.iter().any(|file| file.name == name && file.text.contains("start_paused"))
    };
    let asleep = files.iter().filter(|file| {
        let tests = file.tests();
        // Sleeping is allowed under a paused Tokio clock, where it takes no real time. A file in `x/tests/` counts as
        // paused if `x/tests.rs` is.
        let above = file.name.rsplit_once('/').map(|(folder, _)| format!("{folder}.rs"));
        let on_time = paused(&file.name) || above.is_some_and(|above| paused(&above));
        let timed = tests.contains("time::sleep(") && !on_time;
        let blocked = file.text.contains("thread::sleep(");
        (timed || blocked) && !SLEEPERS.contains(&&*file.name)
    });
    // Exclude this file, which contains the patterns that it searches for.
    assert_none(asleep.map(|file| file.name.clone()).filter(|name| name != "xtask/tests/tidy.rs"));
}

#[test]
fn the_deciding_core_has_no_runtime_and_no_io() {
    let banned = ["tokio", "mio", "hyper", "bollard", "rustls", "rand", "sled"];
    let tree =
        cargo(&["tree", "--package", "skiff-diagnosis", "--edges", "normal", "--prefix", "none"]);
    let found = tree.lines().filter_map(|line| line.split(' ').next());
    assert_none(found.filter(|name| banned.contains(name)).map(str::to_owned));
}

#[test]
fn the_client_has_no_crate_of_the_server_or_of_a_node() {
    let banned = "control-plane store node-agent network gateway replication repository sim";
    let command = "tree --package skiff --no-default-features --edges normal --prefix none";
    let tree = cargo(&command.split(' ').collect::<Vec<_>>());
    let ours = tree.lines().filter_map(|line| line.split(' ').next()?.strip_prefix("skiff-"));
    let found = ours.filter(|name| banned.split(' ').any(|part| part == *name));
    assert_none(found.map(str::to_owned));
}

#[test]
fn one_package_has_the_features_of_the_shared_build() {
    let features = |packages: &str| -> BTreeSet<String> {
        let command = format!("tree {packages} --prefix none --format {{p}}:{{f}}");
        let tree = cargo(&command.split(' ').collect::<Vec<_>>());
        // Nothing can depend on a package without a library.
        let is_program = |line: &&str| {
            ["skiff ", "skiff-shop ", "xtask "].iter().any(|name| line.starts_with(name))
        };
        let libraries = tree.lines().filter(|line| !line.is_empty() && !is_program(line));
        libraries.map(|line| line.replace(" (*)", "")).collect()
    };
    let shared = features("--workspace --exclude skiff-bench");
    let own = features("--package skiff-features");
    let lacking = shared.difference(&own);
    assert_none(lacking.map(|line| format!("tests/features/Cargo.toml lacks {line}")));
}

/// Each crate with those that it may use.
const ALLOWED: &[(&str, &str)] = &[
    ("api", ""),
    ("conn-limit", ""),
    ("shop", ""),
    ("streams", ""),
    ("util", ""),
    ("client", "api"),
    ("objects", "api"),
    ("records", "api"),
    ("engine", "api objects records"),
    ("diagnosis", "api engine node-contract objects records"),
    ("backup", "api engine objects records"),
    ("upgrade", "util"),
    ("operations", "api backup client diagnosis engine node-contract objects records streams util"),
    (
        "ui",
        "api backup client diagnosis engine node-contract objects operations records streams util",
    ),
    (
        "commands",
        "api backup client diagnosis engine image node-contract objects operations records streams ui upgrade util",
    ),
    ("store", "api engine objects records util"),
    ("repository", "api util"),
    ("image", "api util"),
    ("node-contract", "api"),
    ("replication", "api conn-limit util"),
    ("network", "api client conn-limit node-contract util"),
    ("gateway", "api client conn-limit network node-contract util"),
    (
        "node-agent",
        "api client conn-limit gateway image network node-contract objects replication repository streams upgrade util",
    ),
    (
        "control-plane",
        "api backup client conn-limit diagnosis engine image node-contract objects records repository store streams upgrade util",
    ),
];

#[test]
fn dependencies_between_crates_only_go_down() {
    let up = ALLOWED.iter().flat_map(|(name, below)| {
        let package = &format!("skiff-{name}");
        let is_allowed = |other: &str| other == *name || below.split(' ').any(|part| part == other);
        let tree = cargo(&["tree", "--package", package, "--edges", "normal", "--prefix", "none"]);
        let names: BTreeSet<String> = tree
            .lines()
            .filter_map(|line| line.split(' ').next())
            .filter(|name| name.strip_prefix("skiff-").is_some_and(|name| !is_allowed(name)))
            .map(|name| format!("{package} -> {name}"))
            .collect();
        names
    });
    assert_none(up);
}

#[test]
fn the_shared_crates_use_no_crate_outside_lib() {
    let is_shared = |name: &str| root().join("lib").join(name).is_dir();
    let shared = fs::read_dir(root().join("lib")).expect("the folder lib");
    let up = shared.flat_map(|entry| {
        let name = entry.expect("an entry").file_name().display().to_string();
        let row = ALLOWED.iter().find(|(known, _)| *known == name);
        let (_, below) = row.unwrap_or_else(|| panic!("ALLOWED lacks {name}"));
        let outside = below.split_whitespace().filter(|other| !is_shared(other));
        outside.map(move |other| format!("lib/{name} -> {other}"))
    });
    assert_none(up);
}

/// The directories directly in each crate's `src/`, lowest layer first.
const LAYERS: [(&str, &str); 16] = [
    ("operations", "objects data release"),
    ("cli/ui", "widgets dialogs pages"),
    ("cli/commands", "args output client verbs admin compose"),
    ("cli", "args admin daemon"),
    ("control-plane", "http identity cluster nodes api leader findings backup server"),
    (
        "control-plane/engine",
        "state object cel policy kinds admit write schedule controllers journal",
    ),
    ("control-plane/diagnosis", "last_error environment alerts rules plan applications risks"),
    ("control-plane/store", "disk seal journal checkpoint log raft watch members store"),
    (
        "node-agent",
        "host identity runtime pod servers network volumes images sync node tunnel agent",
    ),
    ("node-agent/replication", "protocol process supervisor"),
    ("node-agent/gateway", "balance route outcomes login serve sync"),
    ("node-agent/network", "catalog routes check host_ports dns floating rules"),
    (
        "lib/api",
        "kind schema definition view object canary finding gateway image jsonpath manifest protobuf volume",
    ),
    ("lib/objects", "settings"),
    ("lib/client", "proxy config client"),
    ("sim", "workload invariants agent server world"),
];

#[test]
fn no_directory_imports_a_higher_layer() {
    let (files, mut wrong) = (sources(), Vec::new());
    for (name, layers) in LAYERS {
        let layers: Vec<&str> = layers.split(' ').collect();
        let mut imports: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for file in files.iter().filter(|file| !file.production().is_empty()) {
            let Some(path) = file.name.strip_prefix(&format!("{name}/src/")) else {
                continue;
            };
            let module = path.split(['/', '.']).next().unwrap_or_default();
            if path.contains('/') && !layers.contains(&module) {
                wrong.push(format!("{name}: {module} is not in LAYERS"));
            }
            imports.entry(module).or_default().extend(file.imported_modules());
        }
        for (level, layer) in layers.iter().enumerate() {
            // Follow imports transitively through single-file modules, which belong to no layer.
            let (mut next, mut reached) = (vec![*layer], BTreeSet::new());
            while let Some(module) = next.pop() {
                let found = imports.get(module).into_iter().flatten();
                next.extend(
                    found.filter(|import| reached.insert(**import) && !layers.contains(import)),
                );
            }
            let higher = layers[level + 1..].iter().filter(|layer| reached.contains(*layer));
            wrong.extend(higher.map(|higher| format!("{name}: {layer} imports {higher}")));
        }
    }
    assert_none(wrong);
}

#[test]
fn every_dependency_says_what_it_is_for() {
    let manifest = read(&root().join("Cargo.toml"));
    let dependencies = manifest
        .split_once("[workspace.dependencies]")
        .and_then(|(_, rest)| rest.split_once("\n["))
        .map(|(section, _)| section)
        .expect("the root Cargo.toml lists the workspace's dependencies");
    let page = read(&root().join("docs/dependencies.md"));
    let silent = dependencies
        .lines()
        .filter_map(|line| line.split_once(" = ").map(|(name, _)| name))
        .filter(|name| !name.starts_with("skiff-") && !page.contains(&format!("| `{name}` |")));
    assert_none(silent.map(str::to_owned));
}

#[test]
fn every_manifest_is_a_named_object() {
    let mut files = files_below(&root().join("manifests"), "yaml");
    files.retain(|path| !path.ends_with("compose.yaml"));
    assert!(!files.is_empty(), "manifests/ has examples");
    let bad = files.iter().flat_map(|path| {
        let text = read(path);
        let found: Vec<String> = serde_yaml::Deserializer::from_str(&text)
            .map(|document| serde_json::Value::deserialize(document).map_err(|err| err.to_string()))
            .filter_map(|parsed| complaint(&parsed).map(|why| format!("{}: {why}", path.display())))
            .collect();
        found
    });
    assert_none(bad);
}

/// Returns the reason why a parsed document is not a valid manifest, if there is one.
fn complaint(parsed: &Result<serde_json::Value, String>) -> Option<String> {
    let object = match parsed {
        Ok(object) => object,
        Err(why) => return Some(why.clone()),
    };
    let missing = |pointer: &&str| object.pointer(pointer).is_none_or(|value| !value.is_string());
    let first = ["/apiVersion", "/kind", "/metadata/name"].into_iter().find(missing);
    first.map(|pointer| format!("no {pointer}"))
}

#[test]
fn every_file_that_the_architecture_names_exists() {
    let page = read(&root().join("ARCHITECTURE.md"));
    let named = page.split('`').skip(1).step_by(2);
    let paths =
        named.filter(|text| text.contains('/') && !text.contains([' ', '*', '{', '<', '$']));
    let of_ours = paths.filter(|text| {
        let first = text.split('/').next().unwrap_or_default();
        !first.is_empty() && root().join(first).is_dir()
    });
    let gone = of_ours.filter(|text| {
        let path = text.split(':').next().unwrap_or(text);
        !root().join(path).exists()
    });
    assert_none(gone.map(str::to_owned));
}

#[test]
fn xtask_knows_every_suite() {
    let table = read(&root().join("xtask/src/suites.rs"));
    let folder = root().join("tests/tests/suites");
    let unknown = [("", folder.clone()), ("full::", folder.join("full"))]
        .into_iter()
        .flat_map(|(prefix, folder)| {
            let suites = files_below(&folder, "rs")
                .into_iter()
                .filter(move |path| path.parent() == Some(&folder));
            suites.filter_map(move |path| Some(format!("{prefix}{}", path.file_stem()?.to_str()?)))
        })
        .filter(|name| !["main", "full"].contains(&name.as_str()))
        .filter(|name| !table.contains(&format!("(\"{name}\",")));
    assert_none(unknown);
}

/// A Rust source file in this repository.
struct SourceFile {
    /// The file's path relative to the repository root.
    name: String,
    text: String,
}

impl SourceFile {
    /// The file's text without its tests.
    fn production(&self) -> &str {
        if self.is_test() {
            return "";
        }
        self.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default()
    }

    /// The first segment of each `crate::` path outside comments and tests.
    fn imported_modules(&self) -> impl Iterator<Item = &str> {
        let code = self.production().lines().filter(|line| !line.trim_start().starts_with("//"));
        let paths = code.flat_map(|line| line.split("crate::").skip(1));
        paths.flat_map(|path| {
            let heads = match path.strip_prefix('{') {
                Some(group) => group.split(", ").collect(),
                None => vec![path],
            };
            heads
                .into_iter()
                .filter_map(|head| head.split(|c: char| !c.is_alphanumeric() && c != '_').next())
        })
    }

    fn tests(&self) -> &str {
        self.text.get(self.production().len()..).unwrap_or_default()
    }

    fn is_test(&self) -> bool {
        self.name.contains("/tests/") || self.name.ends_with("/tests.rs")
    }
}

fn sources() -> Vec<SourceFile> {
    let files: Vec<SourceFile> =
        ["cli", "control-plane", "lib", "node-agent", "operations", "sim", "tests", "xtask"]
            .iter()
            .flat_map(|folder| files_below(&root().join(folder), "rs"))
            .map(|path| SourceFile {
                name: path.strip_prefix(root()).unwrap_or(&path).display().to_string(),
                text: read(&path),
            })
            .collect();
    assert!(files.len() > 10, "no sources were found");
    files
}

fn files_below(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("a folder of this repository");
    let mut found: Vec<PathBuf> = entries
        .map(|entry| entry.expect("an entry of a folder").path())
        .flat_map(|path| if path.is_dir() { files_below(&path, extension) } else { vec![path] })
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect();
    found.sort();
    found
}

fn cargo(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(args)
        .arg("--offline")
        .current_dir(root())
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo prints UTF-8")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|err| panic!("{}: {err}", path.display()))
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask/ is in the repository")
}

fn assert_none(found: impl IntoIterator<Item = String>) {
    let found: Vec<String> = found.into_iter().collect();
    assert!(found.is_empty(), "{} found:\n  {}", found.len(), found.join("\n  "));
}
