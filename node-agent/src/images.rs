//! Image management: pull policy, registry credentials, pull concurrency, the images that a node keeps for the
//! cluster, and garbage collection.

mod collect;
mod copies;
mod keeper;
mod loader;
mod logins;
mod manager;
mod pulls;
mod standby;

use skiff_api::image::ImageName;
use skiff_api::k8s_openapi::api::core::v1::Container;

pub use crate::config::Thresholds;
pub use crate::runtime::LOADED;
pub use copies::Copies;
pub use keeper::{Keeper, report};
pub use loader::Loader;
pub use logins::{Login, Refusal, attempts, logins, pull_error_message, with_logins};
pub use manager::{ImageManager, ImageManagerDeps, SpaceReclaimer};
pub use pulls::Pulls;
pub(crate) use standby::prefetch;

/// `imagePullPolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are Kubernetes' values")]
pub enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

/// A container's pull policy. If unset, it is `Always` for the `latest` tag and `IfNotPresent` otherwise.
#[must_use]
pub fn policy(container: &Container) -> PullPolicy {
    let image = container.image.as_deref().unwrap_or("");
    match container.image_pull_policy.as_deref() {
        Some("Always") => PullPolicy::Always,
        Some("IfNotPresent") => PullPolicy::IfNotPresent,
        Some("Never") => PullPolicy::Never,
        _ if ImageName::parse(image).is_latest() => PullPolicy::Always,
        _ => PullPolicy::IfNotPresent,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_policy_follows_the_tag() {
        use PullPolicy::{Always, IfNotPresent, Never};
        let cases = [
            ("no tag", "web", None, Always),
            ("latest", "web:latest", None, Always),
            ("a tag", "web:1", None, IfNotPresent),
            ("a port is no tag", "registry:5000/web", None, Always),
            ("a digest", "web@sha256:00", None, IfNotPresent),
            ("said so", "web:latest", Some("IfNotPresent"), IfNotPresent),
            ("never", "web", Some("Never"), Never),
        ];
        for (name, image, said, expected) in cases {
            let container = json!({"name": "c", "image": image, "imagePullPolicy": said});
            let container = serde_json::from_value(container).expect("a container");
            assert_eq!(policy(&container), expected, "{name}");
        }
    }
}
