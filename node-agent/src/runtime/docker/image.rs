//! Inspects and pulls images.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{CreateImageInfo, HealthConfig, ImageInspect};
use bollard::query_parameters::CreateImageOptionsBuilder;
use futures_util::StreamExt;
use http::HeaderValue;
use serde_json::json;
use skiff_api::image::ImageName;

use super::error::{Subject, classify, optional, within};
use super::incomplete;
use crate::runtime::{
    Credentials, HealthCheck, ImageInfo, ImageSummary, Progress, RuntimeError, RuntimeOperation,
};

/// Timeout for inspecting an image, which only reads Docker's memory.
pub(super) const INSPECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum wait between two progress messages of a pull. It must cover the unpacking of a large layer. A pull has no
/// total timeout.
const PULL_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for reading one manifest from a registry. A user waits for it.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum length of an image name in bytes: the limit of the reference grammar plus a digest.
const NAME_MAX: usize = 512;

/// Inspects an image. Returns `None` if Docker does not have it.
pub(super) async fn inspect(
    docker: &Docker,
    image: &str,
) -> Result<Option<ImageInfo>, RuntimeError> {
    inspect_named(docker, local_name(docker, image).await?).await
}

/// The name under which Docker finds an image. The containerd store forgets `NAME@DIGEST` when the tag moves to another
/// image, but there the digest is also the image's ID.
pub(super) async fn local_name<'a>(
    docker: &Docker,
    image: &'a str,
) -> Result<&'a str, RuntimeError> {
    let Some(digest) = ImageName::parse(image).digest else {
        return Ok(image);
    };
    let is_forgotten = inspect_named(docker, image).await?.is_none()
        && inspect_named(docker, digest).await?.is_some();
    Ok(if is_forgotten { digest } else { image })
}

async fn inspect_named(docker: &Docker, image: &str) -> Result<Option<ImageInfo>, RuntimeError> {
    check_name(image)?;
    let call = async {
        match docker.inspect_image(image).await {
            Err(Error::JsonDataError { .. }) => {
                Box::pin(incomplete::inspect(docker, image)).await.map(Some)
            }
            other => optional(other),
        }
    };
    let found =
        within(RuntimeOperation::InspectImage, Subject::Daemon, INSPECT_TIMEOUT, call).await;
    match found {
        Ok(found) => Ok(found.map(info)),
        Err(RuntimeError::Refused { message, .. })
            if message.contains("invalid reference format") =>
        {
            Err(RuntimeError::ImageName { image: image.to_owned() })
        }
        Err(err) => Err(err),
    }
}

/// Pulls an image and inspects it.
pub(super) async fn pull(
    docker: &Docker,
    image: &str,
    credentials: Option<&Credentials>,
    progress: &Progress,
) -> Result<ImageInfo, RuntimeError> {
    check_name(image)?;
    let (name, tag) = split(image);
    let options = CreateImageOptionsBuilder::default().from_image(name).tag(tag).build();
    let docker = with_credentials(docker, credentials, image)?;
    let mut updates = std::pin::pin!(docker.create_image(Some(options), None, None));
    let mut layers = Layers::default();
    loop {
        match tokio::time::timeout(PULL_IDLE_TIMEOUT, updates.next()).await {
            Ok(Some(Ok(updates))) => {
                layers.record(updates);
                let (done, total) = layers.sum();
                progress.set(done, total);
            }
            Ok(Some(Err(error))) => return Err(refusal(image, error)),
            Ok(None) => break,
            Err(_) => {
                let (step, after) = (RuntimeOperation::PullImage, PULL_IDLE_TIMEOUT);
                return Err(RuntimeError::TimedOut { step, after });
            }
        }
    }
    let found = inspect(&docker, image).await?;
    found.ok_or_else(|| failed(image, "the image is missing after the pull completed"))
}

/// The digest that an image has in its registry. A pull cannot tell, because Docker may use a manifest that it has kept.
pub(super) async fn registry_digest(
    docker: &Docker,
    image: &str,
    credentials: Option<&Credentials>,
) -> Result<String, RuntimeError> {
    check_name(image)?;
    let docker = with_credentials(docker, credentials, image)?;
    let asked = tokio::time::timeout(REGISTRY_TIMEOUT, docker.inspect_registry_image(image, None));
    let answer = asked.await.map_err(|_| failed(image, "the registry does not respond"))?;
    let found = answer.map_err(|error| refusal(image, error))?;
    found.descriptor.digest.ok_or_else(|| failed(image, "the registry names no digest"))
}

fn failed(image: &str, message: &str) -> RuntimeError {
    RuntimeError::Pull { image: image.to_owned(), message: message.to_owned() }
}

/// What Docker refuses here, the registry has refused.
fn refusal(image: &str, error: Error) -> RuntimeError {
    let error = classify(RuntimeOperation::PullImage, Subject::Daemon, error);
    let RuntimeError::Refused { message, .. } = &error else {
        return error;
    };
    failed(image, message)
}

/// Download progress per layer: bytes received and total bytes.
#[derive(Default)]
struct Layers(BTreeMap<String, (u64, u64)>);

impl Layers {
    fn record(&mut self, updates: CreateImageInfo) {
        let (Some(layer), Some(status)) = (updates.id, updates.status) else {
            return;
        };
        if status == "Download complete" {
            if let Some((done, total)) = self.0.get_mut(&layer) {
                *done = *total;
            }
        } else if let ("Downloading", Some(detail)) = (&*status, updates.progress_detail) {
            let bytes = |amount: Option<i64>| size(amount.unwrap_or_default());
            let known = (bytes(detail.current), bytes(detail.total));
            self.0.insert(layer, known);
        }
    }

    fn sum(&self) -> (u64, u64) {
        self.0.values().fold((0, 0), |(done, total), layer| (done + layer.0, total + layer.1))
    }
}

/// Returns a Docker client that sends the credentials in the `X-Registry-Auth` header. The header is encoded here
/// because `bollard` does not use the URL-safe base64 that Docker expects, so Docker would pull without credentials.
fn with_credentials(
    docker: &Docker,
    credentials: Option<&Credentials>,
    image: &str,
) -> Result<Docker, RuntimeError> {
    let Some(credentials) = credentials else {
        return Ok(docker.clone());
    };
    let auth = json!({
        "username": credentials.username,
        "password": credentials.password,
        // The containerd store compares this with the host literally, so a secret's wildcard would not match.
        "serveraddress": ImageName::parse(image).registry(),
    });
    let mut header = HeaderValue::from_str(&URL_SAFE.encode(auth.to_string()))
        .map_err(|_| failed(image, "cannot encode the registry credentials"))?;
    header.set_sensitive(true);
    Ok(docker.clone().with_request_modifier(move |mut request| {
        request.headers_mut().insert("x-registry-auth", header.clone());
        request
    }))
}

/// Rejects names that could change the path of the Docker API request. Docker validates the rest.
fn check_name(image: &str) -> Result<(), RuntimeError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    let is_name = |segment: &str| !matches!(segment, "" | "." | "..");
    let sound = (1..=NAME_MAX).contains(&image.len())
        && image.chars().all(allowed)
        && image.split('/').all(is_name);
    sound.then_some(()).ok_or_else(|| RuntimeError::ImageName { image: image.to_owned() })
}

/// Splits a reference into its name and its digest or tag. Defaults to `latest`, because Docker would otherwise pull
/// every tag.
fn split(image: &str) -> (&str, &str) {
    let ImageName { name, tag, digest } = ImageName::parse(image);
    (name, digest.or(tag).unwrap_or("latest"))
}

fn info(image: ImageInspect) -> ImageInfo {
    let config = image.config.unwrap_or_default();
    let mut names = image.repo_tags.unwrap_or_default();
    names.extend(image.repo_digests.unwrap_or_default());
    ImageInfo {
        summary: ImageSummary {
            id: image.id.unwrap_or_default().into(),
            names,
            size_bytes: size(image.size.unwrap_or_default()),
        },
        user: config.user.unwrap_or_default(),
        volumes: config.volumes.unwrap_or_default(),
        health_check: config.healthcheck.and_then(|check| health_check(check, config.shell)),
    }
}

fn health_check(check: HealthConfig, shell: Option<Vec<String>>) -> Option<HealthCheck> {
    let mut words = check.test?.into_iter();
    let mut command = match words.next()?.as_str() {
        "CMD" => Vec::new(),
        "CMD-SHELL" => shell.unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]),
        _ => return None,
    };
    command.extend(words);
    let positive = |number: u64| i32::try_from(number).ok().filter(|number| *number > 0);
    let seconds = |nanos: Option<i64>| positive(size(nanos?).div_ceil(1_000_000_000));
    Some(HealthCheck {
        command,
        interval_seconds: seconds(check.interval),
        timeout_seconds: seconds(check.timeout),
        retries: check.retries.map(size).and_then(positive),
    })
}

pub(super) fn size(bytes: i64) -> u64 {
    u64::try_from(bytes).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_split_where_the_tag_begins() {
        let cases = [
            ("busybox", ("busybox", "latest")),
            ("busybox:1.36", ("busybox", "1.36")),
            ("registry:5000/a/b", ("registry:5000/a/b", "latest")),
            ("registry:5000/a/b:v2", ("registry:5000/a/b", "v2")),
            ("a/b@sha256:12ab", ("a/b", "sha256:12ab")),
            ("a/b:v2@sha256:12ab", ("a/b", "sha256:12ab")),
        ];
        for (image, expected) in cases {
            assert_eq!(split(image), expected, "{image}");
        }
    }

    #[test]
    fn a_name_cannot_lead_to_another_path() {
        for image in ["", "a b", "../containers/x", "a/../b", "a//b", "x?y", "x#y", "ü", "a/."] {
            assert!(check_name(image).is_err(), "{image:?}");
        }
        for image in ["a", "a.b:5000/c-d_e:v1.2", "a@sha256:12"] {
            assert!(check_name(image).is_ok(), "{image:?}");
        }
    }

    #[test]
    fn the_bytes_of_all_layers_are_counted() {
        let mut layers = Layers::default();
        let updates = [
            json!({"id": "1.2", "status": "Pulling from shop/web"}),
            json!({"id": "a", "status": "Pulling fs layer", "progressDetail": {}}),
            json!({"id": "a", "status": "Downloading", "progressDetail": {"current": 5, "total": 9}}),
            json!({"id": "b", "status": "Downloading", "progressDetail": {"current": 1, "total": 2}}),
            json!({"id": "b", "status": "Download complete", "progressDetail": {}}),
            json!({"id": "b", "status": "Extracting", "progressDetail": {"current": 1, "total": 2}}),
            json!({"status": "Digest: sha256:12"}),
        ];
        for update in updates {
            layers.record(serde_json::from_value(update).expect("news"));
        }
        assert_eq!(layers.sum(), (7, 11));
    }

    #[test]
    fn credentials_are_not_shown() {
        let credentials =
            Credentials { username: "u".into(), password: "hunter2".into(), server: "r".into() };
        assert_eq!(format!("{credentials:?}"), "Credentials(r)");
    }
}
