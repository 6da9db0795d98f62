//! The trailer of a volume's tar archive, in which the node records a warning such as that a file shrank. The warning
//! comes last, so a server that relays the archive can read it without parsing tar.
//!
//! An archive with a warning ends with a one-block pax `comment`, an entry for the root directory with the user name
//! [`MARK`], and two blocks of zeros. `tar` and earlier versions of Skiff ignore both the comment and the name.

/// The user name that marks the last tar entry of an archive that has a warning. It is in a tar header, so file
/// contents cannot forge it.
pub const MARK: &str = "skiff-warning";
/// The user name of the last tar entry of a point-in-time archive, followed by the length of the pause in milliseconds.
pub const PAUSED: &str = "skiff-paused-";
/// The maximum length of a warning in bytes, so that it fits into one block with its pax key.
pub const WARNING_MAX: usize = 490;

const BLOCK: usize = 512;
/// The offset of the user name in a tar header.
const USER_NAME_AT: usize = 265;
/// The length of the trailer: the comment, the root directory's entry and two blocks of zeros.
pub const LENGTH: usize = 4 * BLOCK;

/// The last bytes of an archive that is being streamed.
#[derive(Clone, Debug, Default)]
pub struct Trailer(Vec<u8>);

impl Trailer {
    /// Appends the next chunk of the archive, keeping only the last bytes.
    pub fn push(&mut self, piece: &[u8]) {
        let (_, end) = piece.split_at(piece.len().saturating_sub(LENGTH));
        self.0.extend_from_slice(end);
        self.0.drain(..self.0.len().saturating_sub(LENGTH));
    }

    /// Whether the archive ends with tar's end marker: two blocks of zeros.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.0.ends_with(&[0; 2 * BLOCK])
    }

    /// Whether the archive is whole and has no warning. An archive with a warning must not replace such a backup.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.is_whole() && self.warning().is_none()
    }

    /// For how long containers were paused; `None` unless the archive is known to be from one point in time.
    #[must_use]
    pub fn paused_millis(&self) -> Option<u64> {
        let rest = self.0.get(BLOCK + USER_NAME_AT..)?.strip_prefix(PAUSED.as_bytes())?;
        let digits = rest.split(|byte| *byte == 0).next()?;
        std::str::from_utf8(digits).ok()?.parse().ok()
    }

    /// The archive's warning, if it has one.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let (comment, root) = self.0.split_at_checked(BLOCK)?;
        root.get(USER_NAME_AT..)?.strip_prefix(MARK.as_bytes())?;
        let comment = String::from_utf8_lossy(comment);
        let (warning, _) = comment.split_once(" comment=")?.1.split_once('\n')?;
        Some(warning.replace(char::is_control, " "))
    }
}

/// The error of a backup that was discarded, because it has a warning and would have replaced a sound one.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "the backup is incomplete: {warning}. It was discarded, and the previous backup is kept; stop the pods that write to the volume, or back up under another name"
)]
pub struct Discarded {
    /// The warning of the discarded archive.
    pub warning: String,
}
