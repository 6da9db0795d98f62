//! What a server keeps of its CAs beside `ca.crt` and `ca.key`, in one file: so a server that is killed while
//! one CA takes the place of another has either the old ones or the new ones.

use std::path::Path;

use serde::{Deserialize, Serialize};
use skiff_store::private::{FileError, sync_dir, write_secret};

use super::PkiError;
use super::files::{self, Pair};

/// The name of the file.
const FILE: &str = "succession.json";

/// The content of the file. Certificates and keys are PEM.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Kept {
    /// The step of the succession that the server has followed to.
    pub(super) step: u64,
    /// What `ca.crt` and `ca.key` must hold; nothing if they do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) shown: Option<Pair>,
    /// The CA that takes the place of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<Pair>,
    /// The certificate of the CA that was replaced and is still trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) old: Option<String>,
}

impl Kept {
    /// Reads the file, and finishes what a server was killed in.
    pub(super) fn load(dir: &Path) -> Result<Self, PkiError> {
        let path = dir.join(FILE);
        if !path.exists() {
            return Ok(Self::default());
        }
        let text = files::read(&path)?;
        let damaged = |source: serde_json::Error| FileError::of("read", &path)(source.into());
        let mut kept: Self = serde_json::from_str(&text).map_err(damaged)?;
        if kept.shown.is_some() {
            kept.put_in_place(dir)?;
        }
        Ok(kept)
    }

    /// Writes everything down; it is durable when this returns.
    pub(super) fn save(mut self, dir: &Path) -> Result<(), PkiError> {
        self.write(dir)?;
        self.put_in_place(dir)
    }

    /// Makes `ca.crt` and `ca.key` what they must be, and forgets the copy.
    fn put_in_place(&mut self, dir: &Path) -> Result<(), PkiError> {
        if let Some((cert, key)) = self.shown.take() {
            write_secret(&dir.join("ca.key"), key.as_bytes())?;
            write_secret(&dir.join("ca.crt"), cert.as_bytes())?;
            sync_dir(dir)?;
        }
        self.write(dir)
    }

    fn write(&self, dir: &Path) -> Result<(), PkiError> {
        // A struct of plain texts and numbers always serialises.
        let text = serde_json::to_vec(self).unwrap_or_default();
        write_secret(&dir.join(FILE), &text)?;
        Ok(sync_dir(dir)?)
    }
}
