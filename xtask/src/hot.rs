//! `cargo xtask hot`: traces which functions servers and an agent call to start and to run a site, and lists them in
//! `cli/hot.txt.gz`. The linker places the listed functions next to each other, which reduces resident memory.

use crate::architecture::Architecture;
use crate::shell::{self, Done, command};
use crate::tools::{self, Need};
use crate::{dist, sudo};

/// Regenerates `cli/hot.txt.gz`.
///
/// # Errors
/// If Docker, Python or a C compiler is missing, or the machine is not x86-64.
pub(crate) fn hot() -> Done {
    tools::provide_all(&[Need::Docker, Need::Network, Need::Shop, Need::Curl])?;
    let skiff = dist::build(Architecture::native()?)?;
    let mut trace = command("python3", ["xtask/src/hot/list.py"]);
    let list = shell::read(&mut sudo::as_root(trace.arg(skiff)))?;
    shell::write("cli/hot.txt", &format!("{list}\n"))?;
    shell::run(&mut command("gzip", ["--best", "--no-name", "--force", "cli/hot.txt"]))
}
