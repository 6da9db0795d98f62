//! Build script: in release builds, links frequently run functions next to each other to reduce resident memory.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

use flate2::read::GzDecoder;

/// Lists the functions that run at startup and while idle. Each group starts with a comment line. It is compressed
/// to a fifth.
const HOT: &str = "hot.txt.gz";

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed={HOT}");
    let var = |name: &str| env::var(name).unwrap_or_default();
    let crt_static = var("CARGO_CFG_TARGET_FEATURE").contains("crt-static");
    if var("CARGO_CFG_TARGET_OS") != "linux" || var("CARGO_CFG_TARGET_ENV") != "gnu" || crt_static {
        return Ok(());
    }
    // Pass the linker script only to LLD: other linkers are too slow with such a script or do not support its `INSERT`
    // command.
    let is_lld = var("CARGO_CFG_TARGET_ARCH") == "x86_64"
        && links_with_lld(&var("RUSTC"))
        && var("RUSTC_LINKER").is_empty()
        && !var("CARGO_ENCODED_RUSTFLAGS").contains("link");
    if is_lld && var("PROFILE") == "release" {
        let path = Path::new(&var("OUT_DIR")).join("hot.ld");
        fs::write(&path, script(&hot_functions()?))?;
        println!("cargo:rustc-link-arg-bins=-T{}", path.display());
    }
    Ok(())
}

fn hot_functions() -> io::Result<String> {
    let mut list = String::new();
    GzDecoder::new(fs::File::open(HOT)?).read_to_string(&mut list)?;
    Ok(list)
}

/// Whether `rustc` ships LLD and uses it by default, as official Rust releases do since 1.90.
fn links_with_lld(rustc: &str) -> bool {
    let query_rustc = |flag| {
        let output = Command::new(rustc).arg(flag).output().ok()?;
        String::from_utf8(output.stdout).ok()
    };
    let minor =
        query_rustc("-V").and_then(|version| version.split('.').nth(1)?.parse::<u32>().ok());
    let libraries = query_rustc("--print=target-libdir").unwrap_or_default();
    minor >= Some(90) && Path::new(libraries.trim()).join("../bin/gcc-ld").exists()
}

/// Builds a linker script that places the functions listed in `hot` next to each other. The kernel maps 64 KiB of code
/// around each function that runs, so scattered functions would make most of the binary resident.
///
/// A name ends with a hash that tells the instances of a generic function apart, but changes with the compiler, the
/// dependencies and the profile. So the exact names come first, and then the same names with any hash.
fn script(hot: &str) -> String {
    let mut script = String::from("SECTIONS { .text.hot : {\n");
    for pattern in [str::to_owned, with_any_hash] {
        for group in hot.split("\n#").skip(1) {
            script += "*(";
            for name in group.lines().skip(1).map(pattern).collect::<BTreeSet<_>>() {
                script.extend([" .text.", &name, " .text.unlikely.", &name]);
            }
            script += ")\n";
        }
    }
    script + "} } INSERT BEFORE .text;\n"
}

fn with_any_hash(name: &str) -> String {
    match name.rsplit_once("17h") {
        Some((path, _)) if name.starts_with("_ZN") => format!("{path}17h*"),
        Some(_) | None => name.to_owned(),
    }
}
