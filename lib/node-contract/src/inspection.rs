//! What `skiff compose` asks a node about an image and about Docker Compose, and how it has a pod's anonymous volumes kept.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skiff_api::k8s_openapi::api::core::v1::{Pod, Secret};

/// Pod annotation, a JSON object with a name for each path of an anonymous volume. When the pod is deleted, its node moves
/// such a volume to the managed directory `UID-NAME`.
pub const KEEP_VOLUMES: &str = "compose.skiff.io/keep-volumes";

/// The content of [`KEEP_VOLUMES`].
#[must_use]
pub fn volumes_to_keep(pod: &Pod) -> BTreeMap<String, String> {
    let annotations = pod.metadata.annotations.as_ref();
    let text = annotations.and_then(|all| all.get(KEEP_VOLUMES));
    let read = text.and_then(|text| serde_json::from_str(text).ok());
    read.unwrap_or_default()
}

/// Docker Compose's label with the project of a container or a volume.
pub const PROJECT_LABEL: &str = "com.docker.compose.project";
/// Its label with the service of a container.
pub const SERVICE_LABEL: &str = "com.docker.compose.service";
/// Its label that is `True` on the containers of `run`.
pub const ONE_OFF_LABEL: &str = "com.docker.compose.oneoff";

/// What a project of Docker Compose has in one Docker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DockerProject {
    /// The names of its volumes.
    pub volumes: Vec<String>,
    /// The mounts of its containers.
    pub mounts: Vec<DockerMount>,
}

/// A mount of a container of Docker Compose.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DockerMount {
    /// The container's service.
    pub service: String,
    /// The path in the container.
    pub target: String,
    /// Whether the container runs.
    pub is_running: bool,
}

/// When a node pulls the image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pull {
    /// Only what it has counts, and what was loaded into the cluster.
    #[default]
    Never,
    /// If no node has it.
    Missing,
    /// In any case.
    Always,
    /// It only asks the registry, whatever it has.
    Check,
}

/// A question about an image. It holds passwords.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    /// The image's name.
    pub image: String,
    /// When it is pulled.
    pub pull: Pull,
    /// The service that will run it, whose node is preferred.
    pub service: String,
    /// The architecture that the node must have.
    pub arch: Option<String>,
    /// The pull secrets.
    pub logins: Vec<Secret>,
}

impl std::fmt::Debug for Question {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.image)
    }
}

/// A node's answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// It has the image.
    Found(Facts),
    /// It lacks the image, and was not to pull it.
    Missing,
    /// The pull has failed, for this reason.
    Failed(String),
    /// For [`Pull::Check`]: the registry has the image, with this digest.
    Offered(String),
    /// For [`Pull::Check`]: the registry says that it lacks the image.
    Gone,
}

/// What a node knows of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// Its digests in the registry of its name. An image that came another way has none.
    pub digests: Vec<String>,
    /// Its digest, if only the registry can tell whether it came from there. The containerd store gives every image one.
    pub unconfirmed: Option<String>,
    /// The paths of its `VOLUME`.
    pub volumes: Vec<String>,
}
