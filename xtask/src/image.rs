//! Builds the shop's image, which contains only one static binary. Needs no network.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::shell::{self, Done, TaskError, cargo, read};
use crate::tools::{self, Need};
use crate::{build, docker, plan};

/// The image tags, two so that a rollout can switch between them. They differ only in `SHOP_VERSION`.
const VERSIONS: [&str; 2] = ["v1", "v2"];
/// Image label with the binary's SHA-256, used to skip the import if the binary is unchanged.
const DIGEST_LABEL: &str = "io.skiff.shop.sha256";
/// The variable that names a static binary to use instead of building one.
const PREBUILT: &str = "SKIFF_SHOP_BIN";

/// Builds `skiff/shop:v1` and `skiff/shop:v2`, unless they are up to date.
///
/// # Errors
/// If the build or the import into Docker fails.
pub(crate) fn shop() -> Done {
    tools::provide(Need::Docker)?;
    if plan::is_dry_run() {
        return Ok(());
    }
    let binary = build()?;
    let sum = read(Command::new("sha256sum").arg(&binary))?;
    let digest = sum.split(' ').next().unwrap_or_default();
    for version in VERSIONS {
        let tag = format!("skiff/shop:{version}");
        let label = format!("{{{{index .Config.Labels \"{DIGEST_LABEL}\"}}}}");
        let inspect = ["image", "inspect", "--format", &label, &tag];
        let present = read(&mut docker::command(inspect));
        if present.is_ok_and(|found| found == digest) {
            continue;
        }
        import(&binary, &tag, version, digest)?;
    }
    Ok(())
}

/// Builds the shop's binary, and returns its path. It is static, because the image has no shared libraries.
pub(crate) fn build() -> Done<PathBuf> {
    if let Some(given) = shell::prebuilt(PREBUILT)? {
        let libraries = read(Command::new("ldd").arg(&given)).unwrap_or_default();
        if libraries.contains(".so") {
            return Err(TaskError::Usage(format!("${PREBUILT} is not static")));
        }
        return Ok(given);
    }
    let dir = shell::target_dir().join("shop");
    let host = build::host_triple()?;
    let mut build = cargo("build --quiet --release --package skiff-shop");
    build.args(["--target", &host, "--target-dir"]).arg(&dir);
    shell::run(build.env("RUSTFLAGS", "-C target-feature=+crt-static"))?;
    Ok(dir.join(host).join("release/shop"))
}

/// Creates the image with `docker import`, which needs no build context, cache or builder.
fn import(binary: &Path, tag: &str, version: &str, digest: &str) -> Done {
    shell::say(&format!("image {tag}"));
    let mut tar = Command::new("tar")
        .args(["--create", "--owner=0", "--group=0", "--mode=755"])
        .args(["--absolute-names", "--transform=s,.*,shop,"])
        .arg(binary)
        .stdout(Stdio::piped())
        .spawn()
        .map_err(TaskError::start("tar"))?;
    let mut import = docker::command(["import"]);
    for change in [
        "ENTRYPOINT [\"/shop\"]".to_owned(),
        // A numeric UID, because the image has no `/etc/passwd`.
        "USER 65534".to_owned(),
        "EXPOSE 8080".to_owned(),
        format!("ENV SHOP_VERSION={version}"),
        format!("LABEL {DIGEST_LABEL}={digest}"),
    ] {
        import.args(["--change", &change]);
    }
    import.args(["-", tag]).stdout(Stdio::null());
    if let Some(archive) = tar.stdout.take() {
        import.stdin(archive);
    }
    let imported = import.status().map_err(TaskError::start("docker import"))?;
    let packed = tar.wait().map_err(TaskError::start("tar"))?;
    for (name, status) in [("tar", packed), ("docker import", imported)] {
        if !status.success() {
            let command = format!("{name} {tag}");
            return Err(TaskError::Exit { command, status, said: String::new() });
        }
    }
    Ok(())
}
