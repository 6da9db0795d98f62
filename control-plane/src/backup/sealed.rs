//! Encrypts and decrypts the state in a backup file, with a key derived from the cluster's CA key.

use std::io;

use bytes::Bytes;
use hex::FromHex as _;
use rcgen::KeyPair;
use skiff_backup::file::{self, BackupError, Decoder, Header, Keys, Sealed};
use skiff_store::seal::{Purpose, Salt, Sealer, Secret, TAG_BYTES, random};
use skiff_store::snapshot::{Assembly, FRAME_BYTES_MAX, HEAD_BYTES, SnapshotError, StateAt};

const _: () = assert!(file::SEALED_BYTES_MAX == FRAME_BYTES_MAX + HEAD_BYTES + TAG_BYTES);

/// The secret from which backup keys are derived; `None` if the PEM is not a valid key.
pub(super) fn secret(ca_key_pem: &str) -> Option<Secret> {
    let key = KeyPair::from_pem(ca_key_pem).ok()?;
    Some(Secret::new(key.serialized_der()))
}

/// Produces a complete backup in chunks, encrypted with a key derived from the CA's key.
///
/// # Errors
/// If the system's random number generator fails.
pub(super) fn pieces(
    header: Header,
    keys: Option<&Keys>,
    secret: &Secret,
    at: &StateAt,
) -> io::Result<impl Iterator<Item = Bytes> + Send + use<>> {
    let mut salt = Salt::default();
    random(&mut salt)?;
    let sealed = Sealed {
        salt: hex::encode(salt),
        revision: at.mark.revision,
        objects: at.state.len() as u64,
    };
    let header = Header { sealed: Some(sealed), ..header };
    let sealer = secret.sealer(Purpose::Backup, &salt);
    let head = std::iter::once(file::head(&header, keys));
    let encrypt = move |number, frame: &mut Vec<u8>, from| sealer.seal(number, frame, from);
    Ok(head.chain(file::seal(at.frames(), TAG_BYTES, encrypt)))
}

/// Decrypts and reassembles the state of a backup.
#[derive(Debug, Default)]
pub struct StateDecoder {
    /// `None` if the state is unencrypted.
    sealer: Option<Sealer>,
    state: Assembly,
}

impl Decoder for StateDecoder {
    type State = StateAt;

    fn begin(header: &Header, ca_key: Option<&str>) -> Result<Option<Self>, BackupError> {
        let Some(sealed) = &header.sealed else {
            return Ok(Some(Self::default()));
        };
        let Some(ca_key) = ca_key else {
            return Ok(None);
        };
        let salt = Salt::from_hex(&sealed.salt).map_err(|_| BackupError::Section("its header"))?;
        let secret = secret(ca_key).ok_or(BackupError::Key)?;
        Ok(Some(Self {
            sealer: Some(secret.sealer(Purpose::Backup, &salt)),
            state: Assembly::default(),
        }))
    }

    fn push_plain(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.state.push(bytes).map_err(damaged)
    }

    fn push_sealed(&mut self, number: u64, frame: &[u8]) -> Result<(), BackupError> {
        let sealer = self.sealer.as_ref();
        let opened = sealer.and_then(|sealer| sealer.open(number, frame));
        self.push_plain(&opened.ok_or(BackupError::Key)?)
    }

    fn finish(self) -> Result<StateAt, BackupError> {
        self.state.finish().map_err(damaged)
    }
}

fn damaged(error: SnapshotError) -> BackupError {
    BackupError::State(error.into())
}
