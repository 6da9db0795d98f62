//! The end of a volume's archive, where the node notes a defect such as a file that shrank. The note comes last, so
//! whoever passes the archive on can read it without parsing tar.
//!
//! An archive with a warning ends with a pax `comment` of one block, the root's entry with the user name [`MARK`], and
//! two blocks of zeros. `tar` and earlier versions of Skiff ignore both the comment and the name.

/// The user name of the last entry of an archive with a warning. A file's content cannot imitate it.
pub const MARK: &str = "skiff-warning";
/// The longest warning in bytes: with its pax key it fits into one block.
pub const WARNING_MAX: usize = 490;

const BLOCK: usize = 512;
/// Where the user name is in a tar header.
const USER_NAME_AT: usize = 265;
/// The comment, the root's entry and the zeros.
const LENGTH: usize = 4 * BLOCK;

/// The last bytes of an archive.
#[derive(Clone, Debug, Default)]
pub struct Trailer(Vec<u8>);

impl Trailer {
    /// Takes the next piece of the archive.
    pub fn push(&mut self, piece: &[u8]) {
        let (_, end) = piece.split_at(piece.len().saturating_sub(LENGTH));
        self.0.extend_from_slice(end);
        self.0.drain(..self.0.len().saturating_sub(LENGTH));
    }

    /// Whether the archive ends as tar demands, with two blocks of zeros.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.0.ends_with(&[0; 2 * BLOCK])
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
