//! The CA rotation state on disk, in addition to `ca.crt` and `ca.key`. It is a single file, so a server that is killed
//! during a rotation step has either all old or all new CAs.

use std::path::Path;

use serde::{Deserialize, Serialize};
use skiff_store::private::{FileError, sync_dir, write_secret};

use super::PkiError;
use super::files::{self, Pair};

/// File name of the rotation state.
const FILE: &str = "succession.json";

/// The content of the rotation state file. Certificates and keys are in PEM.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RotationState {
    /// The CA rotation step that this server has reached.
    pub(super) step: u64,
    /// The serving CA, until it has been copied to `ca.crt` and `ca.key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) shown: Option<Pair>,
    /// The new CA that will replace the serving CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<Pair>,
    /// The certificate of the replaced CA, while it is still trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) old: Option<String>,
}

impl RotationState {
    /// Reads the file, and completes a `save` that was interrupted.
    pub(super) fn load(dir: &Path) -> Result<Self, PkiError> {
        let path = dir.join(FILE);
        if !path.exists() {
            return Ok(Self::default());
        }
        let text = files::read(&path)?;
        let damaged = |source: serde_json::Error| FileError::of("read", &path)(source.into());
        let mut kept: Self = serde_json::from_str(&text).map_err(damaged)?;
        if kept.shown.is_some() {
            kept.install_serving_ca(dir)?;
        }
        Ok(kept)
    }

    /// Durably writes the rotation state, `ca.crt` and `ca.key`.
    pub(super) fn save(mut self, dir: &Path) -> Result<(), PkiError> {
        self.write(dir)?;
        self.install_serving_ca(dir)
    }

    /// Writes the serving CA to `ca.crt` and `ca.key`, then removes it from the state file.
    fn install_serving_ca(&mut self, dir: &Path) -> Result<(), PkiError> {
        if let Some((cert, key)) = self.shown.take() {
            write_secret(&dir.join("ca.key"), key.as_bytes())?;
            write_secret(&dir.join("ca.crt"), cert.as_bytes())?;
            sync_dir(dir)?;
        }
        self.write(dir)
    }

    fn write(&self, dir: &Path) -> Result<(), PkiError> {
        // The struct holds only strings and numbers, so serialization cannot fail.
        let text = serde_json::to_vec(self).unwrap_or_default();
        write_secret(&dir.join(FILE), &text)?;
        Ok(sync_dir(dir)?)
    }
}
