//! The only replicated command: a timestamped batch of object writes with preconditions. New features need no new
//! command. The encoding is versioned, and the decoder rejects versions it does not know.

use skiff_api::{Key, Kind, Malformed, Millis, Object, Revision};

use super::author::Author;

/// The newest format version of commands and snapshots. A format covers both their encoding and the kinds they may
/// contain. Servers of different versions share a Raft log, so a leader only writes what all servers support; see
/// [`Write::format`].
pub const FORMAT: u16 = 12;

/// One entry of the replicated log.
///
/// The proposer fills in everything nondeterministic, so that `apply` does not have to: the time, and the UIDs and
/// random name suffixes in the objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The Raft term in which the command was proposed. Informational only.
    pub term: u64,
    /// The proposer's clock.
    pub at: Millis,
    /// The writes, applied in order. Each succeeds or conflicts independently.
    pub writes: Vec<Write>,
}

/// A write with a precondition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Creates or replaces an object.
    Put {
        /// The precondition on the stored object.
        expect: Expect,
        /// The new object, stored under its own key.
        object: Object,
    },
    /// Removes an object.
    Delete {
        /// The precondition on the stored object. [`Expect::Absent`] always conflicts.
        expect: Expect,
        /// The object's key.
        key: Key,
    },
    /// An atomic group of writes. Its key and outcome are those of its first write.
    Group(Box<Group>),
}

/// Puts and deletes that succeed or fail together, built by [`Write::and`]. Groups never nest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub(crate) first: Write,
    pub(crate) rest: Vec<Write>,
}

impl Group {
    fn writes(&self) -> impl Iterator<Item = &Write> {
        std::iter::once(&self.first).chain(&self.rest)
    }
}

/// The precondition of a write: the state of the object that the writer read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// The object must not exist.
    Absent,
    /// The object must be at exactly this revision.
    At(Revision),
}

impl Write {
    /// The maximum [`size`](Self::size) of one write, so that it fits in an entry of the Raft log.
    pub const BYTES_MAX: usize = 5 << 20;

    /// Creates an object that does not exist yet.
    #[must_use]
    pub const fn create(object: Object) -> Self {
        Self::Put { expect: Expect::Absent, object }
    }

    /// Replaces `old`, provided that it has not changed since it was read.
    #[must_use]
    pub fn replace(old: &Object, object: Object) -> Self {
        Self::Put { expect: Expect::At(old.revision()), object }
    }

    /// Removes `old`, provided that it has not changed since it was read.
    #[must_use]
    pub fn remove(old: &Object) -> Self {
        Self::Delete { expect: Expect::At(old.revision()), key: old.key().clone() }
    }

    /// A no-op write that conflicts if `old` has changed. Used as a precondition in a group.
    #[must_use]
    pub fn unchanged(old: &Object) -> Self {
        Self::replace(old, old.clone())
    }

    /// Combines two writes into an atomic group, applied in order.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let (mut group, other) = (self.into_group(), other.into_group());
        group.rest.push(other.first);
        group.rest.extend(other.rest);
        Self::Group(Box::new(group))
    }

    /// The individual puts and deletes in this write.
    pub fn parts(&self) -> impl Iterator<Item = &Self> {
        let (first, rest) = match self {
            Self::Group(group) => (&group.first, group.rest.as_slice()),
            Self::Put { .. } | Self::Delete { .. } => (self, &[][..]),
        };
        std::iter::once(first).chain(rest)
    }

    fn into_group(self) -> Group {
        match self {
            Self::Group(group) => *group,
            first @ (Self::Put { .. } | Self::Delete { .. }) => Group { first, rest: Vec::new() },
        }
    }

    /// An upper bound on the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Put { object, .. } => 16 + object.body().len(),
            Self::Delete { key, .. } => {
                let info = key.kind.info();
                let texts = [info.group, info.plural, info.name, &key.namespace, &key.name];
                40 + texts.into_iter().map(str::len).sum::<usize>()
            }
            Self::Group(group) => 8 + group.writes().map(Self::size).sum::<usize>(),
        }
    }

    /// The oldest format that supports this write.
    #[must_use]
    pub fn format(&self) -> u16 {
        match self {
            Self::Put { .. } | Self::Delete { .. } => self.key().kind.info().since,
            Self::Group(group) => group.writes().map(Self::format).fold(0, u16::max),
        }
    }

    /// The key written.
    #[must_use]
    pub fn key(&self) -> &Key {
        match self {
            Self::Put { object, .. } => object.key(),
            Self::Delete { key, .. } => key,
            Self::Group(group) => group.first.key(),
        }
    }
}

/// Why bytes cannot be decoded as a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CorruptCommand {
    /// The input is truncated or has an invalid length or tag.
    #[error("the Raft log command is damaged at byte offset {0}")]
    Damaged(usize),
    /// The command was written by a newer version than this binary.
    #[error(
        "the Raft log command has encoding version {0}, but this binary supports only up to {VERSION}"
    )]
    Version(u8),
    /// The command contains a malformed object.
    #[error("the Raft log command contains a malformed object: {0}")]
    Object(#[source] Malformed),
    /// The command refers to a kind that this binary does not know.
    #[error("the Raft log command refers to the unknown kind {0:?}")]
    Kind(String),
}

/// The encoding of a command without an author.
const ANONYMOUS: u8 = 1;
const VERSION: u8 = 2;
const PUT: u8 = 1;
const DELETE: u8 = 2;
const GROUP: u8 = 3;
const ABSENT: u8 = 0;
const AT: u8 = 1;

impl Command {
    /// The newest encoding version that this binary reads.
    pub const VERSION: u8 = VERSION;

    /// Appends the encoded command: version, term, time, then the writes. Integers are little-endian; strings and
    /// bodies have a 32-bit length prefix.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_by(None, out);
    }

    /// Like [`Command::encode`], with the author after the version.
    pub fn encode_by(&self, author: Option<&Author>, out: &mut Vec<u8>) {
        out.push(author.map_or(ANONYMOUS, |_| VERSION));
        if let Some(author) = author {
            author.encode(out);
        }
        out.extend_from_slice(&self.term.to_le_bytes());
        out.extend_from_slice(&self.at.0.to_le_bytes());
        put_len(out, self.writes.len());
        self.writes.iter().for_each(|write| put_write(out, write));
    }

    /// An estimate of the size of [`Command::encode`]'s output, for enforcing size limits.
    #[must_use]
    pub fn size(&self) -> usize {
        24 + self.writes.iter().map(Write::size).sum::<usize>()
    }

    /// Decodes the output of [`Command::encode`].
    ///
    /// # Errors
    /// [`CorruptCommand`] if the bytes are not a valid command.
    pub fn decode(bytes: &[u8]) -> Result<Self, CorruptCommand> {
        Self::decode_with_author(bytes).map(|(command, _)| command)
    }

    /// Decodes the output of [`Command::encode_by`].
    ///
    /// # Errors
    /// [`CorruptCommand`] if the bytes are not a valid command.
    pub fn decode_with_author(bytes: &[u8]) -> Result<(Self, Option<Author>), CorruptCommand> {
        let mut reader = Reader::new(bytes);
        let author = match reader.byte()? {
            ANONYMOUS => None,
            VERSION => Some(Author::decode(&mut reader)?.into()),
            version => return Err(CorruptCommand::Version(version)),
        };
        let term = reader.u64()?;
        let at = Millis(reader.u64()?.cast_signed());
        let count = reader.len()?;
        let mut writes = Vec::with_capacity(count.min(bytes.len() / 8));
        for _ in 0..count {
            writes.push(reader.write()?);
        }
        if reader.at != bytes.len() {
            return Err(reader.damaged());
        }
        Ok((Self { term, at, writes }, author))
    }
}

fn put_write(out: &mut Vec<u8>, write: &Write) {
    match write {
        Write::Put { expect, object } => {
            out.push(PUT);
            put_expect(out, *expect);
            put_bytes(out, object.body());
        }
        Write::Delete { expect, key } => {
            out.push(DELETE);
            put_expect(out, *expect);
            put_bytes(out, key.kind.stored_name().as_bytes());
            put_bytes(out, key.namespace.as_bytes());
            put_bytes(out, key.name.as_bytes());
        }
        Write::Group(group) => {
            out.push(GROUP);
            put_len(out, group.rest.len());
            group.writes().for_each(|write| put_write(out, write));
        }
    }
}

fn put_len(out: &mut Vec<u8>, len: usize) {
    // The length always fits in 32 bits, because the API server limits request bodies to far less than 4 GiB.
    out.extend_from_slice(&u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes());
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn put_expect(out: &mut Vec<u8>, expect: Expect) {
    match expect {
        Expect::Absent => out.push(ABSENT),
        Expect::At(revision) => {
            out.push(AT);
            out.extend_from_slice(&revision.0.to_le_bytes());
        }
    }
}

pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    const fn damaged(&self) -> CorruptCommand {
        CorruptCommand::Damaged(self.at)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], CorruptCommand> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let taken = rest.get(..len).ok_or_else(|| self.damaged())?;
        self.at += len;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], CorruptCommand> {
        self.take(N)?.try_into().map_err(|_| self.damaged())
    }

    pub(crate) fn byte(&mut self) -> Result<u8, CorruptCommand> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, CorruptCommand> {
        self.array().map(u64::from_le_bytes)
    }

    fn len(&mut self) -> Result<usize, CorruptCommand> {
        usize::try_from(u32::from_le_bytes(self.array()?)).map_err(|_| self.damaged())
    }

    pub(crate) fn slice(&mut self) -> Result<&'a [u8], CorruptCommand> {
        let len = self.len()?;
        self.take(len)
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, CorruptCommand> {
        let at = self.at;
        std::str::from_utf8(self.slice()?).map_err(|_| CorruptCommand::Damaged(at))
    }

    fn expect(&mut self) -> Result<Expect, CorruptCommand> {
        match self.byte()? {
            ABSENT => Ok(Expect::Absent),
            AT => Ok(Expect::At(Revision(self.u64()?))),
            _ => Err(self.damaged()),
        }
    }

    fn write(&mut self) -> Result<Write, CorruptCommand> {
        if self.bytes.get(self.at) != Some(&GROUP) {
            return self.single();
        }
        self.byte()?;
        let rest = self.len()?;
        (0..rest).try_fold(self.single()?, |group, _| Ok(group.and(self.single()?)))
    }

    fn single(&mut self) -> Result<Write, CorruptCommand> {
        let tag = self.byte()?;
        let expect = self.expect()?;
        match tag {
            PUT => {
                let object = Object::from_body(self.slice()?).map_err(CorruptCommand::Object)?;
                Ok(Write::Put { expect, object })
            }
            DELETE => {
                let name = self.text()?;
                let kind = Kind::by_stored_name(name);
                let kind = kind.ok_or_else(|| CorruptCommand::Kind(name.to_owned()))?;
                let namespace = self.text()?;
                let key = Key::new(kind, namespace, self.text()?);
                Ok(Write::Delete { expect, key })
            }
            _ => Err(self.damaged()),
        }
    }
}

#[cfg(test)]
mod tests;
