//! An entry of a directory, as it is stored in a tree and as it travels between agent and worker. Its name can never be a
//! path. restic ignores the fields whose names start with `skiff_`.

use std::fmt::{self, Write as _};
use std::io;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Base64, Id, Time};
use crate::invalid;

/// setuid, setgid and the sticky bit: in Linux, and in Go's `FileMode`.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
/// The longest file name that any of Linux's file systems allows.
const NAME_MAX: usize = 1024;
/// The prefixes of the extended attributes that are kept. The others, such as SELinux labels, belong to the host.
const KEPT: [&str; 3] = ["user.", "system.posix_acl_", "security.capability"];

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Type {
    File,
    Dir,
    Symlink,
    Fifo,
    /// A device or a socket in a snapshot that restic made.
    #[serde(other)]
    Other,
}

/// Everything about an entry except the list of its chunks, which can be too long for memory.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Node {
    pub(crate) name: FileName,
    #[serde(rename = "type")]
    pub(crate) kind: Type,
    #[serde(default)]
    mode: u32,
    pub(crate) mtime: Time,
    /// Always the modification time, so that reading a file does not change its tree.
    atime: Time,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    #[serde(default)]
    pub(crate) size: u64,
    /// Files with more than one link and the same inode are hard links to each other.
    #[serde(default)]
    pub(crate) links: u64,
    #[serde(default)]
    pub(crate) inode: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    linktarget: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    linktarget_raw: Option<Base64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) extended_attributes: Vec<Attribute>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subtree: Option<Id>,
    #[serde(default, rename = "skiff_sparse", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_sparse: bool,
}

impl Node {
    pub(crate) fn new(name: FileName, kind: Type, permissions: u32, mtime: Time) -> Self {
        let type_bit = match kind {
            Type::Dir => 1 << 31,
            Type::Symlink => 1 << 27,
            Type::Fifo => 1 << 25,
            Type::File | Type::Other => 0,
        };
        let special = SPECIAL_BITS.iter().filter(|bits| permissions & bits.0 != 0);
        Self {
            name,
            kind,
            mode: special.fold(type_bit | permissions & 0o777, |mode, bits| mode | bits.1),
            mtime,
            atime: mtime,
            uid: 0,
            gid: 0,
            size: 0,
            links: 1,
            inode: 0,
            linktarget: String::new(),
            linktarget_raw: None,
            extended_attributes: Vec::new(),
            subtree: None,
            is_sparse: false,
        }
    }

    /// Whether it could be an entry of a volume.
    pub(crate) fn is_valid(&self) -> bool {
        self.kind != Type::Other && self.name.0.len() <= NAME_MAX
    }

    pub(crate) fn permissions(&self) -> u32 {
        let special = SPECIAL_BITS.iter().filter(|bits| self.mode & bits.1 != 0);
        special.fold(self.mode & 0o777, |mode, bits| mode | bits.0)
    }

    pub(crate) fn target(&self) -> &[u8] {
        self.linktarget_raw.as_ref().map_or(self.linktarget.as_bytes(), |raw| &raw.0)
    }

    pub(crate) fn set_target(&mut self, target: &[u8]) {
        (self.linktarget, self.linktarget_raw) = text_and_raw(target);
    }
}

/// Bytes as text, and also unchanged if they are not UTF-8.
fn text_and_raw(bytes: &[u8]) -> (String, Option<Base64>) {
    let raw = str::from_utf8(bytes).is_err().then(|| Base64(bytes.into()));
    (String::from_utf8_lossy(bytes).into(), raw)
}

/// An extended attribute.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Attribute {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    skiff_name_raw: Option<Base64>,
    value: Option<Base64>,
}

impl Attribute {
    pub(crate) fn is_kept(name: &[u8]) -> bool {
        KEPT.iter().any(|prefix| name.starts_with(prefix.as_bytes()))
    }

    pub(crate) fn new(name: &[u8], value: &[u8]) -> Self {
        let (name, skiff_name_raw) = text_and_raw(name);
        Self { name, skiff_name_raw, value: Some(Base64(value.into())) }
    }

    pub(crate) fn name(&self) -> &[u8] {
        self.skiff_name_raw.as_ref().map_or(self.name.as_bytes(), |raw| &raw.0)
    }

    pub(crate) fn value(&self) -> &[u8] {
        self.value.as_ref().map_or(&[], |value| &value.0)
    }
}

/// One component of a path. As text, it has the escapes of a Go string literal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileName(Vec<u8>);

impl FileName {
    pub(crate) fn new(name: impl Into<Vec<u8>>) -> io::Result<Self> {
        let name = name.into();
        if matches!(&*name, b"" | b"." | b"..") || name.contains(&b'/') || name.contains(&0) {
            return Err(invalid(format!("\"{}\" is not a file name", name.escape_ascii())));
        }
        Ok(Self(name))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in self.0.utf8_chunks() {
            part.valid().chars().try_for_each(|character| match character {
                '"' | '\\' => write!(f, "\\{character}"),
                _ if character.is_ascii_control() => write!(f, "\\x{:02x}", u32::from(character)),
                _ => f.write_char(character),
            })?;
            part.invalid().iter().try_for_each(|byte| write!(f, "\\x{byte:02x}"))?;
        }
        Ok(())
    }
}

impl FromStr for FileName {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Self> {
        Self::new(unescape(text).ok_or_else(|| invalid("a file name has an invalid escape"))?)
    }
}

fn unescape(mut text: &str) -> Option<Vec<u8>> {
    let mut name = Vec::new();
    while let Some((plain, rest)) = text.split_once('\\') {
        name.extend(plain.bytes());
        let (letter, rest) = rest.split_at_checked(1)?;
        let digits;
        (digits, text) = rest.split_at_checked("xuU".find(letter).map_or(0, |place| 2 << place))?;
        match letter {
            "\\" | "\"" => name.extend(letter.bytes()),
            "x" => name.push(u8::from_str_radix(digits, 16).ok()?),
            "u" | "U" => name
                .extend(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?.to_string().bytes()),
            // The control characters 7 to 13.
            _ => name.push(7 + u8::try_from("abtnvfr".find(letter)?).ok()?),
        }
    }
    name.extend(text.bytes());
    Some(name)
}
