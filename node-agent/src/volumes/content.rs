//! Computes the files of ConfigMap, Secret, downward API and projected volumes. Pure.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use skiff_api::identity::ROOT_CA;
use skiff_api::k8s_openapi::api::core::v1::{
    DownwardAPIVolumeFile, KeyToPath, ProjectedVolumeSource, Volume,
};

use crate::pod::DesiredPod;
use crate::pod::downward_api::{self, FieldError, NodeContext};
use crate::pod::refs::{Ref, RefKind, RefSet, Refs};
use crate::pod::service_account::TokenSpec;

/// Kubernetes' default file mode.
const MODE_DEFAULT: i32 = 0o644;

/// A volume's files, by relative path.
pub type Content = BTreeMap<String, File>;

/// Maximum total size of a volume's files, in MiB. Needed because `items` can repeat one large value many times.
const MEBIBYTES_MAX: usize = 32;

/// The files collected so far, with their total size.
#[derive(Default)]
struct Gathered {
    files: Content,
    bytes: usize,
}

/// A file in a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// The permission bits.
    pub mode: u32,
    /// The file's content.
    pub bytes: Vec<u8>,
}

/// Why a volume cannot be populated (`FailedMount`).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContentError {
    /// A referenced object does not exist.
    #[error("{} \"{name}\" not found", kind.label())]
    Missing {
        /// ConfigMap or Secret.
        kind: RefKind,
        /// The object's name.
        name: String,
    },
    /// The object has no such key.
    #[error("{} \"{name}\" references non-existent config key: {key}", kind.label())]
    NoKey {
        /// ConfigMap or Secret.
        kind: RefKind,
        /// The object's name.
        name: String,
        /// The missing key.
        key: String,
    },
    /// The files exceed the size limit.
    #[error("the volume's files exceed {MEBIBYTES_MAX} MiB in total")]
    TooLarge,
    /// No ServiceAccount token was obtained.
    #[error("no token is available for the pod's ServiceAccount")]
    NoToken,
    /// A file path would escape the volume.
    #[error("path {path:?} must be relative and must not contain '..'")]
    Path {
        /// The path as written in the spec.
        path: String,
    },
    /// A downward API reference is invalid.
    #[error("cannot resolve file {path:?}")]
    Field {
        /// The file's path.
        path: String,
        /// The invalid field or resource.
        #[source]
        source: FieldError,
    },
    /// A projected volume has an unsupported source.
    #[error("projected source {kind} is not supported by this node")]
    Unsupported {
        /// The source type.
        kind: &'static str,
    },
}

/// A ConfigMap or Secret that provides files.
struct FileSource<'a> {
    kind: RefKind,
    name: &'a str,
    items: Option<&'a Vec<KeyToPath>>,
    optional: bool,
    mode: i32,
}

/// The ConfigMaps and Secrets that a pod's volumes need.
#[must_use]
pub fn wanted(pod: &DesiredPod) -> RefSet {
    let sources = pod.volumes().flat_map(sources);
    let mut wanted: RefSet = sources.map(|source| Ref::new(source.kind, source.name)).collect();
    // Fetch the root CA too, because tokens are renewed when the cluster's CAs change.
    if !crate::pod::service_account::wanted(pod).is_empty() {
        wanted.insert(Ref::new(RefKind::ConfigMap, ROOT_CA));
    }
    wanted
}

/// Whether a volume's files are generated from API objects. Such volumes are read-only and are updated when the objects
/// change.
#[must_use]
pub fn holds_files(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
}

/// Whether any of a volume's sources is optional, so that files may be missing.
pub(super) fn is_optional(volume: &Volume) -> bool {
    sources(volume).iter().any(|source| source.optional)
}

/// Computes a volume's files; `None` if they are not generated from API objects.
pub(super) fn of(
    volume: &Volume,
    pod: &DesiredPod,
    refs: &Refs,
    node: &NodeContext,
) -> Result<Option<Content>, ContentError> {
    if !holds_files(volume) {
        return Ok(None);
    }
    let mut content = Gathered::default();
    for source in sources(volume) {
        add_object(&mut content, &source, refs)?;
    }
    if let Some(downward) = &volume.downward_api {
        let mode = downward.default_mode.unwrap_or(MODE_DEFAULT);
        add_fields(&mut content, downward.items.as_deref(), mode, pod, node)?;
    }
    if let Some(projected) = &volume.projected {
        let mode = projected.default_mode.unwrap_or(MODE_DEFAULT);
        for source in projected.sources.iter().flatten() {
            if let Some(source) = &source.service_account_token {
                let token = refs.tokens.get(&TokenSpec::of(source));
                let token = token.ok_or(ContentError::NoToken)?;
                add(&mut content, &source.path, mode, token.clone().into_bytes())?;
            }
            if source.cluster_trust_bundle.is_some() {
                return Err(ContentError::Unsupported { kind: "clusterTrustBundle" });
            }
            if let Some(downward) = &source.downward_api {
                add_fields(&mut content, downward.items.as_deref(), mode, pod, node)?;
            }
        }
    }
    Ok(Some(content.files))
}

/// The ConfigMaps and Secrets that a volume references, in spec order.
fn sources(volume: &Volume) -> Vec<FileSource<'_>> {
    if let Some(map) = &volume.config_map {
        return vec![FileSource {
            kind: RefKind::ConfigMap,
            name: &map.name,
            items: map.items.as_ref(),
            optional: map.optional.unwrap_or(false),
            mode: map.default_mode.unwrap_or(MODE_DEFAULT),
        }];
    }
    if let Some(secret) = &volume.secret {
        return vec![FileSource {
            kind: RefKind::Secret,
            name: secret.secret_name.as_deref().unwrap_or(""),
            items: secret.items.as_ref(),
            optional: secret.optional.unwrap_or(false),
            mode: secret.default_mode.unwrap_or(MODE_DEFAULT),
        }];
    }
    volume.projected.iter().flat_map(projections).collect()
}

fn projections(projected: &ProjectedVolumeSource) -> Vec<FileSource<'_>> {
    let mode = projected.default_mode.unwrap_or(MODE_DEFAULT);
    projected
        .sources
        .iter()
        .flatten()
        .filter_map(|source| match (&source.config_map, &source.secret) {
            (Some(map), _) => Some(FileSource {
                kind: RefKind::ConfigMap,
                name: &map.name,
                items: map.items.as_ref(),
                optional: map.optional.unwrap_or(false),
                mode,
            }),
            (None, Some(secret)) => Some(FileSource {
                kind: RefKind::Secret,
                name: &secret.name,
                items: secret.items.as_ref(),
                optional: secret.optional.unwrap_or(false),
                mode,
            }),
            (None, None) => None,
        })
        .collect()
}

fn add_object(
    content: &mut Gathered,
    source: &FileSource<'_>,
    refs: &Refs,
) -> Result<(), ContentError> {
    let Some(data) = refs.files(source.kind, source.name) else {
        if source.optional {
            return Ok(());
        }
        return Err(ContentError::Missing { kind: source.kind, name: source.name.to_owned() });
    };
    let Some(items) = source.items else {
        for (key, bytes) in data {
            add(content, key, source.mode, bytes.to_vec())?;
        }
        return Ok(());
    };
    for item in items {
        match data.get(item.key.as_str()) {
            Some(bytes) => {
                let mode = item.mode.unwrap_or(source.mode);
                add(content, &item.path, mode, bytes.to_vec())?;
            }
            None if source.optional => {}
            None => {
                return Err(ContentError::NoKey {
                    kind: source.kind,
                    name: source.name.to_owned(),
                    key: item.key.clone(),
                });
            }
        }
    }
    Ok(())
}

fn add_fields(
    content: &mut Gathered,
    files: Option<&[DownwardAPIVolumeFile]>,
    mode: i32,
    pod: &DesiredPod,
    node: &NodeContext,
) -> Result<(), ContentError> {
    for file in files.unwrap_or_default() {
        let wrong = |source| ContentError::Field { path: file.path.clone(), source };
        let value = match (&file.field_ref, &file.resource_field_ref) {
            (Some(field), _) => downward_api::field(&field.field_path, pod, node).map_err(wrong)?,
            (None, Some(resource)) => {
                downward_api::resource(resource, None, pod, node).map_err(wrong)?
            }
            (None, None) => String::new(),
        };
        let mode = file.mode.unwrap_or(mode);
        add(content, &file.path, mode, value.into_bytes())?;
    }
    Ok(())
}

fn add(content: &mut Gathered, path: &str, mode: i32, bytes: Vec<u8>) -> Result<(), ContentError> {
    let mut parts = Path::new(path).components();
    let plain = parts.all(|part| matches!(part, Component::Normal(_)));
    // Names starting with `..` are reserved for the volume's version directories.
    if path.is_empty() || !plain || path.starts_with("..") {
        return Err(ContentError::Path { path: path.to_owned() });
    }
    let mode = u32::try_from(mode).unwrap_or(0o644) & 0o777;
    content.bytes += bytes.len();
    if content.bytes > MEBIBYTES_MAX << 20 {
        return Err(ContentError::TooLarge);
    }
    content.files.insert(path.to_owned(), File { mode, bytes });
    Ok(())
}
