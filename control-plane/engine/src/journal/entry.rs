//! The encoding of the journal's entries. Decoding borrows from the input and parses no object.

use skiff_api::{Key, Kind, Millis, Object, Revision};

use super::Erasures;
use crate::state::command::{Reader, put_bytes};
use crate::{Author, Change, CorruptCommand};

/// Whether changes to a kind are recorded. Events and Leases change so often that they would displace all others.
#[must_use]
pub const fn is_recorded(kind: Kind) -> bool {
    !matches!(kind, Kind::Event | Kind::Lease)
}

/// Stands in for the body of an erased version. No object has this body.
const ERASED: &[u8] = b"erased";

/// One change to one object.
#[derive(Clone, Debug)]
pub struct Entry<'a> {
    /// The revision of the change.
    pub revision: Revision,
    /// The leader's clock at the change.
    pub at: Millis,
    pub(super) author: Option<Author<&'a str>>,
    pub(super) kind: &'a str,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    replaced_revision: Revision,
    /// Empty if the change created the object.
    replaced_body: &'a [u8],
}

/// A version of an object that has not been parsed yet.
pub(super) struct Version(Revision, Vec<u8>);

impl Version {
    pub(super) fn is_erased(&self) -> bool {
        self.1 == ERASED
    }

    /// `None` if the object did not exist, or the version is erased.
    pub(super) fn parse(&self) -> Option<Object> {
        Some(Object::from_body(&self.1).ok()?.with_revision(self.0))
    }
}

impl<'a> Entry<'a> {
    /// Appends the entry of a change, if its kind is recorded.
    pub fn encode(change: &Change, at: Millis, author: Option<&Author>, out: &mut Vec<u8>) {
        let (key, was) = (change.key(), change.was.as_ref());
        if !is_recorded(key.kind) {
            return;
        }
        let entry = Entry {
            revision: change.revision,
            at,
            author: author.map(Author::borrowed),
            kind: &key.kind.stored_name(),
            namespace: &key.namespace,
            name: &key.name,
            replaced_revision: was.map_or(Revision(0), Object::revision),
            replaced_body: was.map(Object::body).unwrap_or_default(),
        };
        entry.write(out);
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.revision.0.to_le_bytes());
        out.extend_from_slice(&self.at.0.to_le_bytes());
        out.push(self.author.is_some().into());
        if let Some(author) = &self.author {
            author.encode(out);
        }
        for text in [self.kind, self.namespace, self.name] {
            put_bytes(out, text.as_bytes());
        }
        out.extend_from_slice(&self.replaced_revision.0.to_le_bytes());
        put_bytes(out, self.replaced_body);
    }

    /// The entry without its version, if it still has one that must be erased.
    pub(super) fn erased(&self, erasures: &Erasures) -> Option<Self> {
        let has_body = !self.replaced_body.is_empty() && self.replaced_body != ERASED;
        (has_body && erasures.covers(self)).then(|| Self { replaced_body: ERASED, ..self.clone() })
    }

    pub(super) fn is_about(&self, key: &Key) -> bool {
        self.name == &*key.name && self.key().as_ref() == Some(key)
    }

    /// Decodes consecutive entries.
    #[must_use]
    pub fn decode_all(bytes: &'a [u8]) -> Vec<Self> {
        let mut reader = Reader::new(bytes);
        std::iter::from_fn(|| Self::decode(&mut reader).ok()).collect()
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, CorruptCommand> {
        Ok(Self {
            revision: Revision(reader.u64()?),
            at: Millis(reader.u64()?.cast_signed()),
            author: (reader.byte()? != 0).then(|| Author::decode(reader)).transpose()?,
            kind: reader.text()?,
            namespace: reader.text()?,
            name: reader.text()?,
            replaced_revision: Revision(reader.u64()?),
            replaced_body: reader.slice()?,
        })
    }

    pub(super) fn key(&self) -> Option<Key> {
        Some(Key::new(Kind::by_stored_name(self.kind)?, self.namespace, self.name))
    }

    pub(super) fn replaced(&self) -> Version {
        Version(self.replaced_revision, self.replaced_body.to_vec())
    }
}
