//! What a node tells `skiff compose up` in its annotations: which named volumes are plain directories on this machine,
//! and which unsafe sysctls it allows.

use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};

/// The directory of the named volumes that are not claims. Each is `NAMESPACE/NAME` below it.
pub const VOLUMES: &str = "/var/lib/skiff-volumes";

/// The node annotation with the result of [`directories`]. If it is missing, the directories are unknown.
pub const DIRECTORIES: &str = "compose.skiff.io/directories";

/// The node annotation with the agent's `--allowed-unsafe-sysctls`, separated by commas.
pub const SYSCTLS: &str = "compose.skiff.io/sysctls";

/// Maximum size of the list of directories. Every agent receives every Node.
const LIST_BYTES_MAX: usize = 32 << 10;

/// The merge patch for a Node's annotations; `None` if they are up to date.
#[must_use]
pub fn changes(sysctls: &[String], node: &Value) -> Option<Value> {
    let sysctls = (!sysctls.is_empty()).then(|| sysctls.join(","));
    let wanted = json!({DIRECTORIES: directories(), SYSCTLS: sysctls});
    let found = skiff_api::json::at(node, "/metadata/annotations");
    let differs = |key: &&str| {
        found.get(key).and_then(Value::as_str) != wanted.get(key).and_then(Value::as_str)
    };
    [DIRECTORIES, SYSCTLS].iter().any(differs).then(|| json!({"metadata": {"annotations": wanted}}))
}

/// Lists the volumes below [`VOLUMES`], separated by commas. `None` if they cannot be read or are too many.
#[must_use]
pub fn directories() -> Option<String> {
    let namespaces = match fs::read_dir(Path::new(VOLUMES)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Some(String::new()),
        found => found.ok()?,
    };
    let (mut names, mut bytes_left) = (Vec::new(), LIST_BYTES_MAX);
    for namespace in namespaces {
        let namespace = namespace.ok()?.path();
        let volumes = match fs::read_dir(&namespace) {
            Err(_) if !namespace.is_dir() => continue,
            found => found.ok()?,
        };
        for volume in volumes {
            let name = volume.ok()?.path().strip_prefix(VOLUMES).ok()?.display().to_string();
            bytes_left = bytes_left.checked_sub(name.len() + 1)?;
            names.push(name);
        }
    }
    names.sort();
    Some(names.join(","))
}
