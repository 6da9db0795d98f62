//! Checks that a file is a complete 64-bit little-endian ELF executable, and finds its architecture. Never runs it.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// The ELF magic number, followed by the codes for 64 bits and for little endian.
const MAGIC: &[u8] = b"\x7fELF\x02\x01";
/// Bytes read from the start of the file. They cover the file header and all program headers.
const HEAD_BYTES: u64 = 8 << 10;

/// Why a file cannot be installed.
#[derive(Debug, thiserror::Error)]
pub enum ElfError {
    /// The file cannot be read.
    #[error("cannot read the binary")]
    Read(#[source] io::Error),
    /// The file is something else.
    #[error("the file is not a 64-bit Linux executable")]
    NotExecutable,
    /// The file ends before the data that its headers describe.
    #[error("the binary is truncated: it has {found} of {expected} bytes; copy it again")]
    Truncated {
        /// The file's size.
        found: u64,
        /// The smallest size that its headers allow.
        expected: u64,
    },
    /// The binary is for another processor.
    #[error("the binary is for the architecture {found}, but this machine needs {expected}")]
    Architecture {
        /// The binary's architecture.
        found: String,
        /// The architecture of the running binary.
        expected: String,
    },
}

/// The architecture of a complete executable.
///
/// # Errors
/// If the file is not an executable, or is truncated.
pub fn architecture(path: &Path) -> Result<String, ElfError> {
    let read = || {
        let (file, mut head) = (File::open(path)?, Vec::new());
        let size = file.metadata()?.len();
        file.take(HEAD_BYTES).read_to_end(&mut head)?;
        io::Result::Ok((head, size))
    };
    let (head, size) = read().map_err(ElfError::Read)?;
    parse(&head, size)
}

/// The architecture of the running binary.
///
/// # Errors
/// If that binary cannot be read.
pub fn own_architecture() -> Result<String, ElfError> {
    architecture(Path::new(crate::build::OWN_BINARY))
}

/// Checks that a file is a complete executable for the same architecture as the running binary.
pub(crate) fn check(path: &Path) -> Result<(), ElfError> {
    let found = architecture(path)?;
    let expected = own_architecture()?;
    if found == expected {
        return Ok(());
    }
    Err(ElfError::Architecture { found, expected })
}

fn parse(head: &[u8], found: u64) -> Result<String, ElfError> {
    let machine = if head.starts_with(MAGIC) { number(head, 18, 2) } else { None };
    let (machine, expected) = machine.zip(end(head)).ok_or(ElfError::NotExecutable)?;
    if found < expected {
        return Err(ElfError::Truncated { found, expected });
    }
    Ok(match machine {
        21 => "ppc64le".to_owned(),
        62 => "amd64".to_owned(),
        183 => "arm64".to_owned(),
        243 => "riscv64".to_owned(),
        other => format!("number {other}"),
    })
}

/// The offset at which the last segment or header table ends. Linkers put the section headers last.
fn end(head: &[u8]) -> Option<u64> {
    // Each table has an offset, an entry size and an entry count.
    let table = |offset, size, count| {
        Some((number(head, offset, 8)?, number(head, size, 2)?, number(head, count, 2)?))
    };
    let (programs, sections) = (table(32, 54, 56)?, table(40, 58, 60)?);
    let tables = [programs, sections].map(|(at, size, count)| at.saturating_add(size * count));
    let segments = (0..programs.2).filter_map(|index| {
        let at = usize::try_from(programs.0.checked_add(index * programs.1)?).ok()?;
        let header = head.get(at..)?;
        Some(number(header, 8, 8)?.saturating_add(number(header, 32, 8)?))
    });
    segments.chain(tables).max()
}

/// The little-endian number of `length` bytes at an offset.
fn number(bytes: &[u8], at: usize, length: usize) -> Option<u64> {
    let digits = bytes.get(at..at + length)?.iter().rev();
    Some(digits.fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::OWN_BINARY;

    #[test]
    fn only_a_complete_binary_for_this_machine_passes() {
        let whole = std::fs::read(OWN_BINARY).unwrap();
        let changed = |at: usize, bytes: &[u8]| {
            let mut copy = whole.clone();
            copy[at..at + bytes.len()].copy_from_slice(bytes);
            copy
        };
        let without_sections = changed(40, &[0; 8]);
        #[rustfmt::skip]
        let cases = [
            ("complete", whole.clone(), ""),
            ("with bytes appended", [&whole[..], b"more"].concat(), ""),
            ("one byte short", whole[..whole.len() - 1].to_vec(), "truncated"),
            ("no section headers", without_sections[..10_000].to_vec(), "truncated"),
            ("half a header", whole[..30].to_vec(), "not a 64-bit"),
            ("a script", b"#!/bin/sh\n".repeat(20), "not a 64-bit"),
            ("empty", Vec::new(), "not a 64-bit"),
            ("another architecture", changed(18, &[243, 0]), "riscv64"),
            ("huge offsets", changed(32, &[255; 16]), "truncated"),
        ];
        let file = tempfile::NamedTempFile::new().unwrap();
        for (name, bytes, expected) in cases {
            std::fs::write(&file, bytes).unwrap();
            let error = check(file.path()).err().map(|error| error.to_string());
            assert_eq!(error.is_none(), expected.is_empty(), "{name}: {error:?}");
            assert!(error.unwrap_or_default().contains(expected), "{name}");
        }
    }
}
