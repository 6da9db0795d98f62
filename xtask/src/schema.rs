//! `cargo xtask schema`: generates `lib/api/schema.txt`, a compact table of Kubernetes' types, from their Go modules,
//! and the descriptions of those types from the crate k8s-openapi.

use crate::shell::{self, Done, TaskError, command};

/// The default Kubernetes version.
const VERSION: &str = "1.37";

/// The Kubernetes Go modules that define the types.
const MODULES: [&str; 4] = ["api", "apimachinery", "apiextensions-apiserver", "kube-aggregator"];

/// Regenerates the table, for the Kubernetes version in `args` if one is given.
///
/// # Errors
/// If Python or git is missing, or the modules cannot be fetched at that version.
pub(crate) fn schema(args: &[String]) -> Done {
    let version = match args {
        [] => VERSION,
        [version] => version,
        [..] => return Err(TaskError::Usage("cargo xtask schema [VERSION]".to_owned())),
    };
    let dir = shell::target_dir().join("schema").join(version);
    let minor = version.strip_prefix("1.").unwrap_or(version);
    for module in MODULES {
        let module_dir = dir.join(module);
        if !module_dir.exists() {
            let tag = format!("v0.{minor}.0");
            let url = format!("https://github.com/kubernetes/{module}");
            let mut clone = command("git", ["clone", "--quiet", "--depth", "1", "--branch"]);
            shell::run(clone.args([&tag, &url]).arg(&module_dir))?;
        }
    }
    let mut print = command("python3", ["xtask/src/schema.py", version]);
    let table = shell::read(print.arg(dir))?;
    shell::write("lib/api/schema.txt", &table)?;
    shell::run(&mut command("python3", ["xtask/src/descriptions.py", version]))
}
