//! Reads the further platforms of an archive's images from its OCI index. `manifest.json` names only the platform of the
//! machine that has saved them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::Deserialize;
use skiff_api::image::ImageName;
use skiff_api::image::record::Digest;

use super::{Entries, JSON_BYTES_MAX, NAMES_MAX, Part, Saved};

/// The annotation with an image's name in the containerd store.
const NAME: &str = "io.containerd.image.name";
/// More platforms than any image has.
const PLATFORMS_MAX: usize = 32;

/// An index or a manifest.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Document {
    manifests: Vec<Descriptor>,
    config: Option<Descriptor>,
    layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: Digest,
    platform: Option<Platform>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Platform {
    os: String,
    architecture: String,
}

fn document(part: Option<&Part>) -> Document {
    let read = || serde_json::from_slice(&part?.start(JSON_BYTES_MAX).ok()?).ok();
    read().unwrap_or_default()
}

impl Entries {
    /// An index also lists platforms that were not pulled.
    fn blob(&self, of: &Descriptor) -> Option<&Part> {
        self.0.get(&Path::new("blobs/sha256").join(of.digest.hex()))
    }
}

impl Saved {
    pub(super) fn add_other_platforms(
        &mut self,
        entries: &Entries,
        known: &BTreeMap<Digest, u64>,
    ) -> io::Result<()> {
        let index = document(entries.0.get(Path::new("index.json")));
        for image in index.manifests.iter().take(NAMES_MAX) {
            let listed = image.annotations.get(NAME);
            let listed = listed.map(|name| ImageName::parse(name).canonical());
            let Some(first) = self.records.iter().find(|record| Some(record.canonical()) == listed)
            else {
                continue;
            };
            let name = first.name.clone();
            for variant in document(entries.blob(image)).manifests.iter().take(PLATFORMS_MAX) {
                self.add_variant(&name, variant, entries, known)?;
            }
        }
        Ok(())
    }

    fn add_variant(
        &mut self,
        name: &str,
        variant: &Descriptor,
        entries: &Entries,
        known: &BTreeMap<Digest, u64>,
    ) -> io::Result<()> {
        // Attestations have the platform `unknown/unknown`.
        let Some(platform) = variant.platform.as_ref().filter(|platform| platform.os != "unknown")
        else {
            return Ok(());
        };
        let platform = format!("{}/{}", platform.os, platform.architecture);
        if self.records.iter().any(|record| record.name == name && record.platform == platform) {
            return Ok(());
        }
        let manifest = document(entries.blob(variant));
        let config = manifest.config.as_ref().and_then(|descriptor| entries.blob(descriptor));
        let layers: Vec<_> =
            manifest.layers.iter().map(|descriptor| entries.blob(descriptor).cloned()).collect();
        match config.filter(|_| layers.iter().all(Option::is_some)) {
            Some(config) => self.add(vec![name.to_owned()], config, layers, known),
            None => Ok(()),
        }
    }
}
