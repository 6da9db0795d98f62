//! The images of a simulated machine and of the registry that it pulls from.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use crate::runtime::{Credentials, ImageInfo, ImageSummary, RuntimeError};

/// The size of every image, in bytes.
pub(super) const SIZE: u64 = 1 << 20;

/// The images that exist in a simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Images {
    /// Every image exists locally. This needs no memory, which suits simulations with many nodes.
    All,
    /// Only the listed images exist.
    Only {
        /// The local images, each with the user that it runs as.
        here: BTreeMap<String, String>,
        /// The registry's images, each with the password that it requires, if any.
        registry: BTreeMap<String, Option<String>>,
    },
}

/// The tar archive of an image's files: a single file that contains the image's name.
pub(super) fn archive(image: &str) -> io::Result<Bytes> {
    let mut header = tar::Header::new_gnu();
    header.set_size(image.len() as u64);
    header.set_mode(0o644);
    header.set_uid(rustix::process::geteuid().as_raw().into());
    header.set_gid(rustix::process::getegid().as_raw().into());
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "name", image.as_bytes())?;
    archive.into_inner().map(Bytes::from)
}

impl Images {
    /// Creates a set in which the named images exist locally and the registry is empty.
    #[must_use]
    pub fn here<const N: usize>(names: [&str; N]) -> Self {
        let here = names.map(|name| (name.to_owned(), String::new())).into();
        Self::Only { here, registry: BTreeMap::new() }
    }

    /// Creates a set in which no image exists locally and the named images can be pulled.
    #[must_use]
    pub fn remote<const N: usize>(names: [&str; N]) -> Self {
        Self::Only {
            here: BTreeMap::new(),
            registry: names.map(|name| (name.to_owned(), None)).into(),
        }
    }

    /// No image exists locally, and `name` can be pulled with `password`.
    #[must_use]
    pub fn private(name: &str, password: &str) -> Self {
        let registry = [(name.to_owned(), Some(password.to_owned()))];
        Self::Only { here: BTreeMap::new(), registry: registry.into() }
    }

    pub(super) fn find(&self, image: &str) -> Option<ImageInfo> {
        match self {
            Self::All => Some(info(image, "")),
            Self::Only { here, .. } => here.get(image).map(|user| info(image, user)),
        }
    }

    pub(super) fn list(&self) -> Vec<ImageSummary> {
        match self {
            Self::All => Vec::new(),
            Self::Only { here, registry } => {
                let list = here.keys().map(|name| {
                    let mut found = summary(name);
                    // As in Docker, only images from a registry have a digest.
                    let digest = registry.get(name).map(|_| format!("{name}@{}", found.id));
                    found.names.extend(digest);
                    found
                });
                list.collect()
            }
        }
    }

    pub(super) fn remove(&mut self, image: &ImageSummary) {
        if let Self::Only { here, .. } = self {
            here.retain(|name, _| !image.names.contains(name));
        }
    }

    pub(super) fn load<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> Vec<String> {
        let names: Vec<String> = names.map(str::to_owned).collect();
        if let Self::Only { here, .. } = self {
            here.extend(names.iter().map(|name| (name.clone(), String::new())));
        }
        names
    }

    pub(super) fn pull(
        &mut self,
        image: &str,
        credentials: Option<&Credentials>,
    ) -> Result<ImageInfo, RuntimeError> {
        let Self::Only { here, registry } = self else {
            return Ok(info(image, ""));
        };
        let failed = |message: String| RuntimeError::Pull { image: image.to_owned(), message };
        let missing = || failed(format!("manifest for {image} not found: manifest unknown"));
        let wanted = registry.get(image).ok_or_else(missing)?.as_ref();
        let given = credentials.map(|credentials| &credentials.password);
        if wanted.is_some() && wanted != given {
            return Err(failed("unauthorized: authentication required".to_owned()));
        }
        here.entry(image.to_owned()).or_default();
        Ok(info(image, ""))
    }
}

fn info(image: &str, user: &str) -> ImageInfo {
    ImageInfo {
        summary: summary(image),
        health_check: None,
        volumes: Vec::new(),
        user: user.to_owned(),
    }
}

fn summary(image: &str) -> ImageSummary {
    ImageSummary { id: id(image).into(), names: vec![image.to_owned()], size_bytes: SIZE }
}

/// A readable image ID that is unique for each name.
pub(super) fn id(image: &str) -> String {
    format!("sha256:{image}")
}
