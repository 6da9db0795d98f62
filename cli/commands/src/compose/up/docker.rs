//! Builds images with the user's `docker` command, so that its contexts, builders and logins apply.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_api::image::{ImageName, record::Digest};
use tokio::process::Command;

use crate::client::images;
use crate::compose::convert::Build;
use crate::json;
use crate::output::{error::CliError, print};

/// The flags that `docker build` lacks before version 23, from which on it runs buildx.
const BUILDX_FLAGS: [&str; 7] = [
    "--builder",
    "--allow",
    "--build-context",
    "--cache-to",
    "--no-cache-filter",
    "--provenance",
    "--sbom",
];

/// An image in this machine's Docker, under a temporary tag that no other build moves.
pub(super) struct LocalImage {
    pub tag: String,
    /// Its name in the cluster, which changes only with its layers and settings.
    pub name: String,
    /// Such as `arm64`.
    pub architecture: String,
    /// The TCP ports of its `EXPOSE`.
    pub ports: Vec<u16>,
    /// The paths of its `VOLUME`.
    pub volumes: Vec<String>,
    /// The digest of its configuration or, in the containerd store, of its manifest.
    pub id: Option<Digest>,
    pub layers: Vec<Digest>,
}

pub(super) fn docker(args: &[&str]) -> Command {
    let mut command = Command::new("docker");
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs a command that prints its own errors.
pub(super) async fn run(command: &mut Command, failure: &str) -> Result<(), CliError> {
    let status = command.status().await.map_err(|source| {
        CliError::process("cannot run `docker`, which builds the image", source)
    })?;
    if status.success() {
        Ok(())
    } else {
        Err(CliError::Failed(format!("{failure}; nothing was deployed")))
    }
}

/// The output of a command; `None` if it fails.
pub(super) async fn output(args: &[&str]) -> Option<Vec<u8>> {
    let output = docker(args).output().await.ok()?;
    output.status.success().then_some(output.stdout)
}

/// A file to pass as standard input.
pub(super) fn input(text: &str) -> Result<File, CliError> {
    let mut file = images::temporary()?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.rewind());
    written.map_err(|source| CliError::process("cannot write a temporary file", source))?;
    Ok(file)
}

/// What precedes the hash in the name of a build.
fn name_prefix(tag: &str) -> String {
    let ImageName { name, tag, .. } = ImageName::parse(tag);
    match tag {
        None | Some("latest") => format!("{name}:"),
        Some(tag) => format!("{name}:{tag:.64}-"),
    }
}

/// Whether an image's name was derived from this tag.
pub(super) fn is_build_of(image: &str, tag: &str) -> bool {
    let hash = image.strip_prefix(&name_prefix(tag)).unwrap_or_default();
    hash.len() == 16 && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// What precedes the time in the tag under which `skiff compose build` keeps an image.
fn kept_prefix(build: &Build) -> String {
    format!("{}built-", name_prefix(&build.tag))
}

/// The tags of `skiff compose build` for a service, by their times. A machine without Docker has none.
pub(super) async fn kept_builds(build: &Build) -> BTreeMap<Millis, String> {
    let prefix = kept_prefix(build);
    let repository = ImageName::parse(&build.tag).name;
    let tags = output(&["images", "--format={{.Tag}}", "--", repository]).await;
    let read = |tag: &str| {
        let name = format!("{repository}:{tag}");
        Some((Millis(name.strip_prefix(&prefix)?.parse().ok()?), name))
    };
    String::from_utf8_lossy(&tags.unwrap_or_default()).lines().filter_map(read).collect()
}

/// Removes the tags of `skiff compose build`, which a newer build outdates.
async fn forget_builds(build: &Build) {
    for tag in kept_builds(build).await.into_values() {
        output(&["rmi", "--no-prune", "--", &tag]).await;
    }
}

async fn add_tag(image: &str, tag: &str) -> Result<(), CliError> {
    let failure = format!("cannot tag the image {image}");
    run(&mut docker(&["tag", "--", image, tag]), &failure).await
}

impl LocalImage {
    /// Takes an image that this machine has.
    pub(super) async fn from_tag(
        build: &Build,
        service: &str,
        tag: &str,
    ) -> Result<Self, CliError> {
        let image = Self::new(build, service);
        add_tag(tag, &image.tag).await?;
        image.inspect().await
    }

    /// Keeps it for the next `up`.
    pub(super) async fn keep(&self, build: &Build) -> Result<(), CliError> {
        let tag = format!("{}{}", kept_prefix(build), crate::output::age::now().0);
        add_tag(&self.tag, &tag).await
    }

    fn new(build: &Build, service: &str) -> Self {
        let name = name_prefix(&build.tag);
        let tag = format!(
            "{name}building-{service:.20}-{}-{}",
            std::process::id(),
            crate::output::age::now().0
        );
        Self {
            tag,
            name,
            architecture: String::new(),
            ports: Vec::new(),
            volumes: Vec::new(),
            id: None,
            layers: Vec::new(),
        }
    }

    /// Builds an image in the directory `dir`, with further flags.
    pub(super) async fn build(
        build: &Build,
        service: &str,
        dir: &Path,
        flags: &[String],
    ) -> Result<Self, CliError> {
        let image = Self::new(build, service);
        let is_newer = |flag: &String| BUILDX_FLAGS.iter().any(|name| flag.starts_with(name));
        let needs_buildx = flags.iter().chain(&build.flags).any(is_newer)
            || std::env::var_os("BUILDX_BUILDER").is_some();
        let mut command =
            docker(if needs_buildx { &["buildx", "build", "--load"] } else { &["build"] });
        command
            .current_dir(dir)
            .env("DOCKER_BUILDKIT", "1")
            .env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
        command.envs(build.variables.clone()).stdout(io::stderr());
        command.arg(format!("--tag={}", image.tag));
        command.args(flags).args(&build.flags).args(["--", &build.context]);
        if let Some(text) = &build.inline {
            command.stdin(input(text)?);
        }
        let built = run(&mut command, &format!("the build of {service} failed")).await;
        if built.is_err() && needs_buildx && output(&["buildx", "version"]).await.is_none() {
            print::note("This build needs Docker's plugin buildx, which is not installed.");
        }
        built?;
        // A build moves its tags before it unpacks the image. If the previous image lost its tag then, the containerd
        // store could delete the layers that both share, and fail the build.
        add_tag(&image.tag, &build.tag).await?;
        forget_builds(build).await;
        image.inspect().await
    }

    async fn inspect(mut self) -> Result<Self, CliError> {
        let found = output(&["image", "inspect", "--", &self.tag]).await.unwrap_or_default();
        let parsed = serde_json::from_slice::<[Value; 1]>(&found);
        let [found] = parsed.map_err(|source| {
            CliError::process("Docker does not have the image that it has built", source)
        })?;
        // An image's ID also depends on the time of the build, and on attestations.
        let content =
            json!(["/Architecture", "/Config", "/RootFS"].map(|field| json::at(&found, field)));
        self.name =
            format!("{}{}", self.name, skiff_image::digest(content.to_string().as_bytes()).short());
        let digest = |text: &str| Digest::try_from(text.to_owned()).ok();
        self.layers = json::texts(&found, "/RootFS/Layers").filter_map(digest).collect();
        json::text(&found, "/Architecture").clone_into(&mut self.architecture);
        self.id = digest(json::text(&found, "/Id"));
        let volumes = json::entries(&found, "/Config/Volumes");
        self.volumes = volumes.map(|(path, _)| path.to_owned()).collect();
        let exposed = json::entries(&found, "/Config/ExposedPorts");
        self.ports =
            exposed.filter_map(|(port, _)| port.trim_end_matches("/tcp").parse().ok()).collect();
        Ok(self)
    }

    /// Exports the image to a temporary file.
    pub(super) async fn save(&self) -> Result<File, CliError> {
        let file = images::temporary()?;
        let out = file
            .try_clone()
            .map_err(|source| CliError::process("cannot export the image", source))?;
        run(
            docker(&["save", "--", &self.tag]).stdout(out),
            "cannot export the image to a file in TMPDIR",
        )
        .await?;
        Ok(file)
    }
}

impl Drop for LocalImage {
    fn drop(&mut self) {
        // The tag does not exist after a failed build.
        drop(docker(&["rmi", "--no-prune", "--", &self.tag]).as_std_mut().output());
    }
}
