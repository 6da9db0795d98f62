//! `skiff image`: loads, lists and removes the cluster's images. An image is never held in memory as a whole.

use std::fs::File;
use std::io::{self, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bollard::{API_DEFAULT_VERSION, Docker};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::Method;
use skiff_api::image::ImageName;
use skiff_api::image::record::{Deliveries, Delivery, Outcome};
use skiff_api::{Reason, protocol};
use skiff_client::{Client, Request};
use skiff_image::{Chunks, Saved, chunks};

use crate::args::{Connection, ImageCommand, LoadArgs, VersionFormat};
use crate::client::connect;
use crate::client::images::{self, Sender};
use crate::output::error::CliError;
use crate::output::table::{Table, non_empty_or};
use crate::output::{age, print, progress};

/// How long Docker may prepare an export. Some versions write all of it to their disk first.
const EXPORT_SECONDS_MAX: u64 = 3600;

/// Runs a `skiff image` subcommand.
pub(crate) async fn run(connection: &Connection, command: ImageCommand) -> Result<(), CliError> {
    let client = &connect::connect(connection)?.client;
    match command {
        ImageCommand::Ls { output } => list(client, output).await?,
        ImageCommand::Load(args) => {
            for image in &args.images {
                Box::pin(load(client, image, &args)).await?;
            }
        }
        ImageCommand::Rm { names, force } => {
            for name in names {
                let request =
                    Request::new(Method::DELETE, protocol::IMAGE_RECORDS).query("name", &name);
                client.bytes(request.query("force", force.to_string())).await?;
                print::line(&format!("image {name} removed"))?;
            }
        }
    }
    Ok(())
}

async fn list(client: &Client, output: Option<VersionFormat>) -> Result<(), CliError> {
    let catalog = images::catalog(client).await?;
    if let Some(format) = output {
        return print::document(format, &serde_json::json!(catalog));
    }
    let mut table = Table::new(&["NAME", "PLATFORM", "ID", "SIZE", "IN USE", "AGE", "COPIES"]);
    for entry in catalog.items {
        let record = &entry.record;
        table.row(vec![
            record.name.clone(),
            record.platform.clone(),
            format!("{:.12}", record.config.digest.hex()),
            progress::size(record.size_bytes()),
            if entry.in_use { "yes" } else { "no" }.to_owned(),
            age::since(&entry.loaded, age::now()),
            non_empty_or(&entry.nodes.join(","), "<none>").to_owned(),
        ]);
    }
    print::table(&table, "No images are loaded.")
}

fn unreadable(source: io::Error) -> CliError {
    CliError::process("cannot read the image", source)
}

async fn load(client: &Client, image: &str, args: &LoadArgs) -> Result<(), CliError> {
    let mut archive = open(image, &args.docker_host).await?;
    let mut start = [0; 16];
    let length = archive.read_at(&mut start, 0).map_err(unreadable)?;
    let advice = check(start.split_at(length).0)
        .map_err(|why| CliError::Failed(format!("cannot load {image}: {why}")))?;
    let catalog = match images::catalog(client).await {
        Err(error) if error.is(Reason::Forbidden) => None,
        catalog => Some(catalog?),
    };
    let has_records = catalog.is_some();
    let sender = Sender { client, catalog: &catalog.unwrap_or_default(), nodes: &args.nodes };
    if has_records && let Ok(saved) = sender.open(archive.try_clone().map_err(unreadable)?).await {
        return report(&send_layers(&sender, &saved).await?);
    }
    // Docker reads more formats than Skiff does.
    archive.rewind().map_err(unreadable)?;
    let size = archive.metadata().map_err(unreadable)?.len();
    let request = Request::new(Method::POST, protocol::IMAGES);
    let deliveries = sender.upload(request, chunks(Box::new(archive)), Some(size)).await?;
    if !images::has_arrived(&deliveries) && (image == "-" || Path::new(image).is_file()) {
        print::note(advice);
    }
    report(&deliveries)
}

/// Sends each image of an archive. Returns one result for each node.
async fn send_layers(sender: &Sender<'_>, saved: &Saved) -> Result<Deliveries, CliError> {
    let runnable: Vec<_> =
        saved.records.iter().filter(|record| sender.check_platform(record).is_ok()).collect();
    for record in &saved.records {
        if runnable.iter().all(|other| other.name != record.name) {
            sender.check_platform(record)?;
        }
    }
    let mut all = Deliveries::default();
    for record in runnable {
        let Deliveries { nodes, skipped } = sender.send(saved, record).await?;
        all.skipped = skipped;
        for Delivery { node, outcome } in nodes {
            let earlier = all.nodes.iter_mut().find(|delivery| delivery.node == node);
            match (earlier.map(|delivery| &mut delivery.outcome), outcome) {
                (None, outcome) => all.nodes.push(Delivery { node, outcome }),
                (Some(Outcome::Images(names)), Outcome::Images(more)) => names.extend(more),
                (Some(Outcome::Error(_)), _) => {}
                (Some(earlier), error) => *earlier = error,
            }
        }
    }
    Ok(all)
}

/// Refuses an archive whose first bytes show that it holds no image. Otherwise returns the advice to give if Docker
/// refuses it, because Docker's own errors name only its temporary files.
fn check(start: &[u8]) -> Result<&'static str, &'static str> {
    const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
    if start.is_empty() {
        Err("it is empty; create it with `docker save IMAGE -o FILE`")
    } else if start.starts_with(b".dockerenv\0") {
        Err(
            "it holds a container's files from `docker export`, not an image; use `docker save`, or convert it with `docker import`",
        )
    } else if start.starts_with(ZSTD) {
        Ok("Docker before version 23 cannot read zstd. Try: zstd -dc FILE | skiff image load -")
    } else {
        Ok(
            "The file must be a complete archive from `docker save`, not from `docker export` or `tar`.",
        )
    }
}

/// Opens the image archive: standard input, a file, or an export from Docker.
async fn open(image: &str, docker_host: &str) -> Result<File, CliError> {
    let path = Path::new(image);
    if image == "-" {
        spool(chunks(Box::new(io::stdin()))).await
    } else if path.is_file() {
        File::open(path).map_err(CliError::file("read", path))
    } else {
        let failure =
            format!("{image} is not a file, and Docker cannot export an image with that name");
        export(image, docker_host, failure).await
    }
}

/// Whether the `docker` command uses another daemon than the default one.
async fn has_docker_context() -> bool {
    let mut command = tokio::process::Command::new("docker");
    let format = ["context", "inspect", "--format", "{{.Name}}"];
    let shown = command.args(format).output().await;
    shown.is_ok_and(|shown| shown.status.success() && shown.stdout.trim_ascii() != b"default")
}

/// Exports an image. Docker's API needs no `docker` command, but only that command follows a context.
async fn export(image: &str, docker_host: &str, failure: String) -> Result<File, CliError> {
    if docker_host != crate::args::docker_host() || !has_docker_context().await {
        let saved = save(docker_host, image).await;
        return spool(saved.map_err(|source| CliError::process(failure, source))?).await;
    }
    let mut command = tokio::process::Command::new("docker");
    // Without the flag, Docker's current context applies, which names the socket on macOS.
    if docker_host != crate::args::docker_host() {
        command.args(["--host", docker_host]);
    }
    let mut file = images::temporary()?;
    command.args(["save", "--", image]).kill_on_drop(true);
    command.stdout(file.try_clone().map_err(unreadable)?);
    match command.status().await {
        Ok(status) if status.success() => file.rewind().map(|()| file).map_err(unreadable),
        Ok(status) => Err(CliError::process(failure, status.to_string())),
        Err(error) => Err(CliError::process(failure, format!("cannot run `docker`: {error}"))),
    }
}

async fn save(docker_host: &str, image: &str) -> Result<Chunks, bollard::errors::Error> {
    let docker = Docker::connect_with_unix(docker_host, EXPORT_SECONDS_MAX, API_DEFAULT_VERSION)?;
    docker.inspect_image(image).await?;
    Ok(docker.export_image(image).map_err(std::io::Error::other).boxed())
}

async fn spool(stream: Chunks) -> Result<File, CliError> {
    let spooled = skiff_image::spool(stream, images::temporary()?).await;
    spooled.map_err(|source| {
        CliError::process(
            "cannot copy the image to a temporary file; TMPDIR chooses its directory",
            source,
        )
    })
}

/// Prints the result of the load for each node.
fn report(Deliveries { nodes, skipped }: &Deliveries) -> Result<(), CliError> {
    let (mut failed, mut latest) = (0, None);
    for Delivery { node, outcome } in nodes {
        match outcome {
            Outcome::Error(why) => {
                failed += 1;
                print::line(&format!("{node}: failed: {why}"))?;
            }
            Outcome::Images(names) => {
                print::line(&format!("{node}: loaded {}", names.join(", ")))?;
                latest = latest.or_else(|| names.iter().find(|name| is_pulled(name)));
            }
        }
    }
    for name in skipped {
        print::note(&format!(
            "{name}: skipped, because it is not ready; it fetches the images of `skiff image ls` when it needs them"
        ));
    }
    if let Some(image) = latest {
        print::warning(&format!(
            "pods will still pull {image} from a registry, because its tag is \"latest\". Set \
                 `imagePullPolicy: IfNotPresent` on the container, or use another tag."
        ));
    }
    match failed {
        0 => Ok(()),
        _ => Err(CliError::Failed(format!(
            "{failed} of {} nodes failed to load the image",
            nodes.len()
        ))),
    }
}

/// Whether the default pull policy pulls this image even if the node already has it.
fn is_pulled(image: &str) -> bool {
    !image.starts_with("sha256:") && ImageName::parse(image).is_latest()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_without_the_image_makes_the_verb_fail() {
        let report = |response: &serde_json::Value| {
            report(&serde_json::from_value(response.clone()).unwrap())
        };
        let good = json!({"node": "a", "images": ["web:1"]});
        let bad = json!({"node": "b", "error": "no space left on device"});
        assert!(report(&json!({"nodes": [good]})).is_ok());
        let failed = report(&json!({"nodes": [good, bad]})).unwrap_err();
        assert_eq!(failed.to_string(), "1 of 2 nodes failed to load the image");
    }
}
