//! `dist`: packs the `skiff` binary as a tarball and a Debian package, with completions, man pages and checksums. Its
//! symbols go into a separate debug file.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::architecture::Architecture;
use crate::shell::{self, Done, TaskError, cargo, read, run};
use crate::toolchain::Toolchain;
use crate::{notices, tools};

const VERSION: &str = env!("CARGO_PKG_VERSION");

const USAGE: &str =
    "usage: cargo xtask dist [--target x86-64|arm64]…, or cargo xtask dist BINARY DIRECTORY";

/// Where the manual and `manifests/` are, below a prefix such as `/usr`.
pub(crate) const DOCUMENTATION: &str = "share/doc/skiff";

/// The supported systems and their glibc, oldest first.
const SYSTEMS: [(&str, Glibc); 4] = [
    ("Ubuntu 22.04", (2, 35)),
    ("Debian 12", (2, 36)),
    ("Ubuntu 24.04", (2, 39)),
    ("Debian 13", (2, 41)),
];

/// The newest glibc that a binary from Debian 12 may need: that of RHEL 9.
const GLIBC_MAX: Glibc = (2, 34);

/// A major and a minor version.
type Glibc = (u32, u32);

/// Each shell, and where it looks for completions below a prefix such as `/usr`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/skiff"),
    ("zsh", "share/zsh/vendor-completions/_skiff"),
    ("fish", "share/fish/vendor_completions.d/skiff.fish"),
];

/// The package's `postinst` and `prerm`.
const SCRIPT: &str = include_str!("package.sh");

/// What the arguments of `dist` ask for.
#[derive(Debug, PartialEq, Eq)]
enum Request<'a> {
    /// Build for these architectures, and pack into `target/dist/packages`.
    Build(Vec<Architecture>),
    /// Pack an existing binary.
    Pack { binary: &'a Path, out: &'a Path },
}

/// Writes the packages that `args` ask for.
///
/// # Errors
/// If the arguments are invalid, or a tool fails.
pub(crate) fn dist(args: &[String]) -> Done {
    match parse(args)? {
        Request::Pack { binary, out } => package(binary, out),
        Request::Build(architectures) => {
            let out = shell::target_dir().join("dist/packages");
            notices::verify()?;
            let builder = read(&mut shell::command("getconf", ["GNU_LIBC_VERSION"]))?;
            architectures.into_iter().try_for_each(|architecture| {
                let binary = build(architecture)?;
                check_portable(&builder, needed_glibc(&binary)?)?;
                package(&binary, &out)
            })
        }
    }
}

/// Refuses a release that needs a newer glibc than it has to. On other systems than Debian 12, the system decides that.
fn check_portable(builder: &str, needed: Glibc) -> Done {
    if builder != "glibc 2.36" || needed <= GLIBC_MAX {
        return Ok(());
    }
    let (major, minor) = needed;
    Err(TaskError::Broken(format!(
        "the binary needs glibc {major}.{minor}, which RHEL 9 lacks: `objdump -T` shows the functions with that version"
    )))
}

fn needed_glibc(binary: &Path) -> Done<Glibc> {
    tools::installed("readelf", "binutils")?;
    let versions = read(Command::new("readelf").arg("--version-info").arg(binary))?;
    Ok(newest_glibc(&versions).unwrap_or(GLIBC_MAX))
}

fn parse(args: &[String]) -> Done<Request<'_>> {
    match args {
        [] => Ok(Request::Build(vec![Architecture::native()?])),
        [binary, out] if !args.iter().any(|arg| arg.starts_with('-')) => {
            Ok(Request::Pack { binary: Path::new(binary), out: Path::new(out) })
        }
        _ => {
            let words: Vec<_> = args.iter().flat_map(|arg| arg.splitn(2, '=')).collect();
            let targets = words.chunks(2).map(|pair| match pair {
                ["--target", name] => Architecture::parse(name),
                _ => Err(TaskError::Usage(USAGE.to_owned())),
            });
            targets.collect::<Done<_>>().map(Request::Build)
        }
    }
}

/// Builds the binary that is shipped, still with its symbols, and returns its path.
pub(crate) fn build(architecture: Architecture) -> Done<PathBuf> {
    const BUILD: &str = "build --locked --profile dist";
    tools::provide(tools::Need::Compiler)?;
    if architecture.is_native() {
        run(&mut cargo(BUILD))?;
        return Ok(shell::target_dir().join("dist/skiff"));
    }
    let linker = architecture.tool("gcc", "gcc")?;
    architecture.provide_libraries()?;
    let triple = architecture.triple();
    let mut cross = Toolchain::with_target(&triple)?.cargo(BUILD);
    cross.args(["--target", &triple, "--config"]);
    run(cross.arg(format!("target.{triple}.linker='{linker}'")))?;
    Ok(shell::target_dir().join(triple).join("dist/skiff"))
}

/// Builds this machine's binary and strips it as the packages do. Returns its path.
pub(crate) fn stripped() -> Done<PathBuf> {
    let native = Architecture::native()?;
    let out = shell::target_dir().join("dist/stripped");
    let skiff = out.join("skiff");
    split(&build(native)?, native, &skiff, &out)?;
    Ok(skiff)
}

/// The file name of the Debian package.
pub(crate) fn deb(architecture: Architecture) -> String {
    format!("skiff_{VERSION}_{}.deb", architecture.name())
}

/// The file name of the tarball.
pub(crate) fn tarball(architecture: Architecture) -> String {
    format!("{}.tar.gz", stem(architecture))
}

/// The name of the tarball's directory, and the start of the names of the tarball and the debug file.
fn stem(architecture: Architecture) -> String {
    format!("skiff-{VERSION}-linux-{}", architecture.name())
}

/// Writes the packages and the debug file of `binary` to `out`, and renews `SHA256SUMS` there.
pub(crate) fn package(binary: &Path, out: &Path) -> Done {
    let architecture = Architecture::of(binary)?;
    architecture.provide_emulator()?;
    tools::installed("dpkg-deb", "dpkg")?;
    let needed = needed_glibc(binary)?;
    let glibc = format!("{}.{}", needed.0, needed.1);
    let stage = out.join(format!(".stage-{}", std::process::id()));
    let prefix = stage.join("usr");
    fs::create_dir_all(&prefix).map_err(failed(&prefix))?;
    let packed = split(binary, architecture, &prefix.join("bin/skiff"), out)
        .and_then(|()| fill(&prefix, architecture))
        .and_then(|()| pack(&stage, out, architecture, &glibc));
    let removed = fs::remove_dir_all(&stage).map_err(failed(&stage));
    packed.and(removed)?;
    write_checksums(out)?;
    shell::say(&format!("The packages need glibc {glibc}. {}", runs_on(needed)));
    Ok(())
}

/// Says on which systems a binary runs that needs this glibc.
fn runs_on(needed: Glibc) -> String {
    let names = |has_it: bool| {
        let systems = SYSTEMS.iter().filter(|(_, glibc)| (*glibc >= needed) == has_it);
        systems.map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
    };
    let mut sentences = Vec::new();
    if !names(true).is_empty() {
        sentences.push(format!("They run on {} and later.", names(true)));
    }
    if !names(false).is_empty() {
        sentences.push(format!(
            "WARNING: they do not run on {}; for those, build on Debian 12 or Ubuntu 22.04.",
            names(false)
        ));
    }
    sentences.join(" ")
}

/// The newest `GLIBC_x.y` in the output of `readelf`.
fn newest_glibc(versions: &str) -> Option<Glibc> {
    let parse = |after: &str| {
        let mut numbers = after.split(|c: char| !c.is_ascii_digit());
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    };
    versions.split("GLIBC_").skip(1).filter_map(parse).max()
}

/// Copies `binary` to `skiff` without its symbols, and writes those to a debug file in `out`. The copy names that file
/// in its `.gnu_debuglink` section.
fn split(binary: &Path, architecture: Architecture, skiff: &Path, out: &Path) -> Done {
    read(Command::new("install").arg("-D").args([binary, skiff]))?;
    let debug = out.join(format!("{}.debug", stem(architecture)));
    let objcopy = architecture.tool("objcopy", "binutils")?;
    let sections = read(Command::new("readelf").arg("--sections").arg(binary))?;
    if !sections.contains(" .symtab") {
        shell::say("WARNING: the binary has no symbols, so there is no debug file.");
        // An earlier binary's debug file does not fit this one.
        return read(Command::new("rm").arg("-f").arg(debug)).map(drop);
    }
    let mut extract = Command::new(&objcopy);
    read(extract.arg("--only-keep-debug").args([binary, &debug]))?;
    read(Command::new("chmod").arg("644").arg(&debug))?;
    let mut strip = Command::new(&objcopy);
    strip.args(["--strip-all", "--add-gnu-debuglink"]);
    read(strip.arg(debug).arg(skiff)).map(drop)
}

/// Adds completions, man pages and documentation to the binary below `prefix`.
fn fill(prefix: &Path, architecture: Architecture) -> Done {
    let skiff = || architecture.command(&prefix.join("bin/skiff"));
    for (name, file) in COMPLETIONS {
        let script = read(skiff().args(["completion", name]))?;
        write(&prefix.join(file), &format!("{script}\n"))?;
    }
    let pages = prefix.join("share/man/man1");
    read(skiff().arg("man-pages").arg(&pages))?;
    read(Command::new("gzip").arg("-9nr").arg(&pages))?;
    let doc = prefix.join(DOCUMENTATION);
    fs::create_dir_all(&doc).map_err(failed(&doc))?;
    let files = [
        "-r",
        "README.md",
        "CHANGELOG.md",
        "SECURITY.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "LICENSE",
        notices::FILE,
        "docs",
        "manifests",
    ];
    read(shell::command("cp", files).arg(absolute(&doc)?))?;
    // A minimal system keeps only this file of a package's documentation.
    let copyright = read(&mut shell::command("cat", ["LICENSE", notices::FILE]))?;
    write(&doc.join("copyright"), &format!("{copyright}\n"))?;
    // The modes must not depend on the builder's umask.
    read(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(prefix)).map(drop)
}

/// Writes the tarball and the Debian package to `out`.
fn pack(stage: &Path, out: &Path, architecture: Architecture, glibc: &str) -> Done {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0"]);
    tar.arg(format!("--transform=s,^usr,{},", stem(architecture)));
    tar.arg("--file").arg(out.join(tarball(architecture)));
    read(tar.arg("--directory").arg(stage).arg("usr"))?;

    let usage = read(shell::command("du", ["-sk", "--apparent-size", "usr"]).current_dir(stage))?;
    let size_kib = usage.split_whitespace().next().unwrap_or_default();
    describe(stage, &control(architecture.name(), glibc, size_kib))?;
    let mut build = Command::new("dpkg-deb");
    build.args(["--root-owner-group", "-Zgzip", "--build"]);
    read(build.arg(stage).arg(out.join(deb(architecture)))).map(drop)
}

/// Writes `SHA256SUMS` for all packages and debug files in `out`, also those of earlier runs.
fn write_checksums(out: &Path) -> Done {
    let is_released = |name: &String| {
        let endings = [".deb", ".tar.gz", ".debug"];
        name.starts_with("skiff") && endings.iter().any(|ending| name.ends_with(ending))
    };
    let entries = fs::read_dir(out).map_err(failed(out))?.flatten();
    let names: BTreeSet<_> = entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(is_released)
        .collect();
    let sums = read(Command::new("sha256sum").args(names).current_dir(out))?;
    write(&out.join("SHA256SUMS"), &format!("{sums}\n"))?;
    shell::say(&format!("{}:\n{sums}", out.display()));
    Ok(())
}

/// Adds what only the Debian package has: its control files, and the binary's hash, from which its scripts and
/// `skiff status` tell whether the services run that binary.
fn describe(stage: &Path, control: &str) -> Done {
    let metadata = stage.join("DEBIAN");
    write(&metadata.join("control"), control)?;
    let scripts = ["postinst", "prerm"].map(|name| metadata.join(name));
    scripts.iter().try_for_each(|path| write(path, SCRIPT))?;
    let sum = read(Command::new("sha256sum").arg("usr/bin/skiff").current_dir(stage))?;
    let hash = sum.split(' ').next().unwrap_or_default();
    let shared = stage.join("usr/share/skiff");
    let hash_file = shared.join("sha256");
    write(&hash_file, &format!("{hash}\n"))?;
    read(Command::new("chmod").arg("644").arg(hash_file))?;
    let mut chmod = Command::new("chmod");
    read(chmod.arg("755").args([stage, &metadata, &shared]).args(scripts)).map(drop)
}

/// The package's control file. Only a node needs Docker and the firewall tools, so they are not dependencies.
fn control(architecture: &str, glibc: &str, size_kib: &str) -> String {
    format!(
        "Package: skiff
Version: {VERSION}
Architecture: {architecture}
Maintainer: The Skiff project
Installed-Size: {size_kib}
Section: admin
Priority: optional
Depends: libc6 (>= {glibc}), libgcc-s1
Recommends: docker.io | docker-ce, nftables, iptables, kmod, e2fsprogs, mount, openssh-client
Suggests: wireguard-go
Description: small Kubernetes for a few machines with Docker
 One binary is the control plane, the node agent and the command line.
 The package starts no service: run `skiff install server` for that.
"
    )
}

fn write(path: &Path, text: &str) -> Done {
    let directory = path.parent().unwrap_or(path);
    let written = fs::create_dir_all(directory).and_then(|()| fs::write(path, text));
    written.map_err(failed(path))
}

fn absolute(path: &Path) -> Done<PathBuf> {
    std::path::absolute(path).map_err(failed(path))
}

fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> TaskError {
    let path = path.to_owned();
    |source| TaskError::File { path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_name_targets_or_a_binary() {
        use Architecture::{Amd64, Arm64};
        let build = |targets: &[Architecture]| Some(Request::Build(targets.to_vec()));
        let existing = Request::Pack { binary: Path::new("skiff"), out: Path::new("out") };
        let cases = [
            ("", build(&[Architecture::native().unwrap()])),
            ("--target arm64", build(&[Arm64])),
            ("--target=x86-64 --target aarch64", build(&[Amd64, Arm64])),
            ("skiff out", Some(existing)),
            ("skiff", None),
            ("--target", None),
            ("--target riscv64", None),
            ("--target arm64 skiff out", None),
        ];
        for (line, expected) in cases {
            let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
            assert_eq!(parse(&args).ok(), expected, "{line}");
        }
    }

    #[test]
    fn the_systems_follow_from_the_glibc() {
        let all = "They run on Ubuntu 22.04, Debian 12, Ubuntu 24.04, Debian 13 and later.";
        assert_eq!(runs_on((2, 34)), all);
        let newer = "They run on Ubuntu 24.04, Debian 13 and later. WARNING: they do not run on Ubuntu 22.04, Debian 12;";
        assert!(runs_on((2, 39)).starts_with(newer));
        assert!(runs_on((3, 0)).starts_with("WARNING"));
    }

    #[test]
    fn a_build_on_debian_12_needs_no_newer_glibc_than_it_has_to() {
        assert!(check_portable("glibc 2.36", (2, 34)).is_ok());
        assert!(check_portable("glibc 2.36", (2, 35)).is_err());
        assert!(check_portable("glibc 2.41", (2, 39)).is_ok());
    }

    #[test]
    fn the_scripts_say_what_the_package_leaves_unchanged() {
        let prepare = r#"DPKG_ROOT=$(mktemp -d); export DPKG_ROOT; trap 'rm -r "$DPKG_ROOT"' EXIT; cd "$DPKG_ROOT"
            mkdir -p usr/share/skiff usr/local/bin usr/local/lib/skiff proc/7
            echo 0123456789abcdef >usr/share/skiff/sha256
            runs() {
                ln -s /usr/local/lib/skiff/versions/$1/skiff usr/local/lib/skiff/agent
                ln -s /usr/local/lib/skiff/agent usr/local/bin/skiff
            }"#;
        let by_hand = "ln -s '/usr/bin/skiff (deleted)' proc/7/exe";
        let cases = [
            (":", "configure", ""),
            (":", "remove", ""),
            ("runs 0123456789ab", "configure", ""),
            ("runs ba9876543210", "configure", "skiff upgrade"),
            ("runs ba9876543210", "upgrade", ""),
            ("runs 0123456789ab", "remove", "skiff uninstall"),
            ("touch usr/local/bin/skiff", "configure", "hides"),
            (by_hand, "configure", "until you restart"),
            (by_hand, "remove", "cannot be started again"),
        ];
        for (machine, action, expected) in cases {
            let script = format!("{prepare}\n{machine}\nsh -c \"$0\" script {action} 2>&1");
            let output = Command::new("sh").args(["-ec", &script, SCRIPT]).output().unwrap();
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(output.status.success(), "{machine}, {action}: {said}");
            assert!(said.contains(expected), "{machine}, {action}: {said}");
            assert_eq!(said.is_empty(), expected.is_empty(), "{machine}: {said}");
        }
    }

    #[test]
    fn the_newest_glibc_is_compared_by_number() {
        let cases = [
            ("static binary", "No version information", None),
            ("2.9 is older", "GLIBC_2.34 x GLIBC_2.9 ", Some((2, 34))),
            ("three parts", "(GLIBC_2.2.5) GLIBC_PRIVATE", Some((2, 2))),
        ];
        for (name, text, expected) in cases {
            assert_eq!(newest_glibc(text), expected, "{name}");
        }
    }
}
