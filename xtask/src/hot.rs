//! `cargo xtask hot`: traces which functions a server and an agent call at startup and while idle, and lists them in
//! `cli/hot.txt`. The linker places the listed functions next to each other, which reduces resident memory.

use std::collections::BTreeSet;

use crate::shell::{self, Done, cargo, command};
use crate::tools::{self, Need};

/// Regenerates `cli/hot.txt`.
///
/// # Errors
/// If Docker, Python or a C compiler is missing, or the machine is not x86-64.
pub(crate) fn hot() -> Done {
    tools::provide(Need::Docker)?;
    tools::provide(Need::Network)?;
    let (mut list, mut seen) = (String::new(), BTreeSet::new());
    // The profiles inline different functions. Packages use the first, and `cargo install` the second.
    for profile in ["dist", "release"] {
        let mut build = cargo("rustc --quiet --package skiff --bin skiff --profile");
        shell::run(build.args([profile, "--", "-C", "strip=none"]))?;
        let mut trace = command("python3", ["xtask/src/hot/list.py"]);
        let traced = shell::read(trace.arg(shell::target_dir().join(profile).join("skiff")))?;
        // Each trace begins with the file's heading.
        for line in traced.lines().skip(usize::from(!list.is_empty())) {
            if line.starts_with('#') || seen.insert(line.to_owned()) {
                list.extend([line, "\n"]);
            }
        }
    }
    shell::write("cli/hot.txt", &list)
}
