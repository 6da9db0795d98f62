//! Loads image archives into Docker, and saves images as archives.

use std::io;

use bollard::Docker;
use bollard::models::BuildInfo;
use bollard::query_parameters::{ImportImageOptions, TagImageOptionsBuilder};
use futures_util::{StreamExt as _, TryStreamExt as _};

use super::error::{Subject, classify, within};
use super::image::{self, INSPECT_TIMEOUT};
use crate::runtime::{Archive, ImageInfo, LOADED, RuntimeError, RuntimeOperation};

/// The line prefixes in the output of `docker load`. The first precedes an image's name, the second the ID of an
/// unnamed image.
const LOADED_PREFIXES: [&str; 2] = ["Loaded image: ", "Loaded image ID: "];

/// Length of a short image ID.
const SHORT_ID_LEN: usize = 12;

/// Loads an archive. Each image gets an extra tag that marks it as loaded rather than pulled from a registry.
pub(super) async fn load(docker: &Docker, archive: Archive) -> Result<Vec<String>, RuntimeError> {
    let step = RuntimeOperation::LoadImages;
    let messages = docker.import_image_stream(ImportImageOptions::default(), archive, None);
    let output = messages.try_fold(String::new(), |output, messages: BuildInfo| {
        std::future::ready(Ok(output + messages.stream.as_deref().unwrap_or_default()))
    });
    // No timeout here: the server cancels a load that makes no progress.
    let output = output.await.map_err(|error| classify(step, Subject::Daemon, error))?;
    let names = names(&output);
    // The containerd store reports success, and keeps the name, for an image that it could not unpack.
    if let Some(line) = output.lines().find(|line| line.starts_with("Error unpacking image")) {
        super::image_store::remove_names(docker, &names).await?;
        let message = line.to_owned();
        return Err(RuntimeError::Refused { step, message });
    }
    if names.is_empty() {
        let message = "the archive contains no image; create it with `docker save`".to_owned();
        return Err(RuntimeError::Refused { step, message });
    }
    for name in &names {
        let Some(found) = image::inspect(docker, name).await? else {
            continue;
        };
        mark(docker, &found, LOADED).await?;
    }
    Ok(names)
}

/// Tags an image as `ORIGIN:SHORT_ID`, to record where it came from.
pub(super) async fn mark(
    docker: &Docker,
    image: &ImageInfo,
    origin: &str,
) -> Result<(), RuntimeError> {
    let id = &*image.summary.id;
    let letters = id.trim_start_matches("sha256:");
    let tag = TagImageOptionsBuilder::default()
        .repo(origin)
        .tag(letters.get(..SHORT_ID_LEN).unwrap_or(letters))
        .build();
    let call = docker.tag_image(id, Some(tag));
    within(RuntimeOperation::LoadImages, Subject::Daemon, INSPECT_TIMEOUT, call).await
}

/// Extracts the image names from Docker's load output.
fn names(output: &str) -> Vec<String> {
    let name = |line: &str| {
        LOADED_PREFIXES.iter().find_map(|prefix| Some(line.strip_prefix(prefix)?.trim().to_owned()))
    };
    output.lines().filter_map(name).collect()
}

pub(super) fn export(docker: &Docker, name: &str) -> Archive {
    let failed =
        |error| io::Error::other(classify(RuntimeOperation::InspectImage, Subject::Daemon, error));
    docker.export_image(name).map_err(failed).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_reports_the_loaded_images() {
        let output = "Loaded image: web:1\nLoaded image ID: sha256:12ab\nLoaded image: a.b:5/c:2\n";
        assert_eq!(names(output), ["web:1", "sha256:12ab", "a.b:5/c:2"]);
        assert!(names("").is_empty());
    }
}
