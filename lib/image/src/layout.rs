//! Assembles an archive for `docker load` from a record. Names and manifests come only from the record, and follow the
//! blobs, so Docker gets no image unless every blob was right.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Cursor, Read};

use serde_json::json;
use skiff_api::image::record::{Blob, Digest, Record};
use skiff_api::image::{DOCKER_HUB, ImageName};

use crate::blob::{Reader, digest};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
const BLOCK_BYTES: u64 = 512;

/// The image's ID in Docker's classic store, and in the containerd store.
#[must_use]
pub fn ids(record: &Record) -> [String; 2] {
    [record.config.digest.to_string(), digest(manifest(record).as_bytes()).to_string()]
}

/// These bytes determine an ID, and must not change.
fn manifest(record: &Record) -> String {
    let describe = |kind: &str, Blob { digest, size }: &Blob| {
        format!(r#"{{"mediaType":"{kind}","digest":"{digest}","size":{size}}}"#)
    };
    let config = describe(CONFIG, &record.config);
    let layers =
        record.layers.iter().map(|layer| describe(LAYER, layer)).collect::<Vec<_>>().join(",");
    format!(
        r#"{{"schemaVersion":2,"mediaType":"{MANIFEST}","config":{config},"layers":[{layers}]}}"#
    )
}

fn path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

/// The name as containerd writes it.
fn qualified(name: &str) -> String {
    let name = ImageName::parse(name);
    if name.registry() != DOCKER_HUB || name.repository().contains('/') {
        return name.canonical();
    }
    name.canonical().replacen('/', "/library/", 1)
}

/// The archive, without the lowest `present` layers, which Docker must have.
///
/// # Errors
/// Those of `open`.
pub fn archive(
    record: &Record,
    present: usize,
    open: &dyn Fn(&Blob) -> io::Result<Reader>,
) -> io::Result<Reader> {
    let mut tar = Tar::default();
    for blob in record.layers.iter().skip(present).chain([&record.config]).collect::<BTreeSet<_>>()
    {
        tar.add(&path(&blob.digest), blob.size, open(blob)?)?;
    }
    let manifest = manifest(record);
    let id = digest(manifest.as_bytes());
    let names = json!({"io.containerd.image.name": qualified(&record.name)});
    let entry =
        json!({"mediaType": MANIFEST, "digest": id, "size": manifest.len(), "annotations": names});
    let layers: Vec<_> = record.layers.iter().map(|layer| path(&layer.digest)).collect();
    let classic = json!([{"Config": path(&record.config.digest), "RepoTags": [record.name], "Layers": layers}]);
    tar.add_text(&path(&id), manifest)?;
    tar.add_text("oci-layout", json!({"imageLayoutVersion": "1.0.0"}).to_string())?;
    tar.add_text("index.json", json!({"schemaVersion": 2, "manifests": [entry]}).to_string())?;
    tar.add_text("manifest.json", classic.to_string())?;
    tar.pad(2 * BLOCK_BYTES);
    Ok(Box::new(tar))
}

/// A tar archive whose files are read only when it is.
#[derive(Default)]
struct Tar(VecDeque<Reader>);

impl Tar {
    fn add(&mut self, path: &str, size: u64, content: Reader) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_path(path)?;
        header.set_entry_type(tar::EntryType::Regular);
        header.set_mode(0o644);
        header.set_size(size);
        header.set_cksum();
        self.0.push_back(Box::new(Cursor::new(*header.as_bytes())));
        self.0.push_back(content);
        self.pad(size.wrapping_neg() % BLOCK_BYTES);
        Ok(())
    }

    fn add_text(&mut self, path: &str, text: String) -> io::Result<()> {
        self.add(path, text.len() as u64, Box::new(Cursor::new(text)))
    }

    fn pad(&mut self, bytes: u64) {
        self.0.push_back(Box::new(io::repeat(0).take(bytes)));
    }
}

impl Read for Tar {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while let Some(part) = self.0.front_mut() {
            let count = part.read(into)?;
            if count > 0 || into.is_empty() {
                return Ok(count);
            }
            self.0.pop_front();
        }
        Ok(0)
    }
}
