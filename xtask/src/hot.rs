//! `cargo xtask hot`: finds out which functions a server and an agent call at their start and at rest, and
//! writes `cli/hot.txt`. The linker puts them side by side.

use crate::shell::{self, Done, cargo, command};
use crate::tools::{self, Need};

/// Writes the list anew.
///
/// # Errors
/// There is no Docker Engine, Python or C compiler, or the machine is no x86-64.
pub(crate) fn hot() -> Done {
    tools::provide(Need::Docker)?;
    tools::provide(Need::Network)?;
    let mut build = cargo(["rustc", "--quiet", "--release", "--package", "skiff"]);
    shell::run(build.args(["--bin", "skiff", "--", "-C", "strip=none"]))?;
    let mut trace = command("python3", ["xtask/src/hot/list.py"]);
    shell::write(
        "cli/hot.txt",
        &shell::read(trace.arg(tools::skiff_binary()))?,
    )
}
