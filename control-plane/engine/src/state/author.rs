//! Who asked for a command. The journal records it; it never affects what the command does.

use super::command::{CorruptCommand, Reader, put_bytes};

/// The client behind a command. Commands of controllers and nodes have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Author<T = String> {
    /// The authenticated user.
    pub user: T,
    /// The same for all requests of one invocation of a client. Empty if the client does not say.
    pub session: T,
    /// What the client calls itself, such as `kubectl apply`.
    pub program: T,
    /// The ID of the command that this one undoes, or 0.
    pub undoes: u64,
}

impl Author {
    /// The encoded size, in bytes.
    #[must_use]
    pub const fn size(&self) -> usize {
        20 + self.user.len() + self.session.len() + self.program.len()
    }

    pub(crate) fn borrowed(&self) -> Author<&str> {
        Author {
            user: &self.user,
            session: &self.session,
            program: &self.program,
            undoes: self.undoes,
        }
    }

    pub(crate) fn decode<'a>(reader: &mut Reader<'a>) -> Result<Author<&'a str>, CorruptCommand> {
        Ok(Author {
            user: reader.text()?,
            session: reader.text()?,
            program: reader.text()?,
            undoes: reader.u64()?,
        })
    }
}

impl<T: AsRef<str>> Author<T> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        for text in [&self.user, &self.session, &self.program] {
            put_bytes(out, text.as_ref().as_bytes());
        }
        out.extend_from_slice(&self.undoes.to_le_bytes());
    }
}

impl From<Author<&str>> for Author {
    fn from(author: Author<&str>) -> Self {
        Self {
            user: author.user.into(),
            session: author.session.into(),
            program: author.program.into(),
            undoes: author.undoes,
        }
    }
}
