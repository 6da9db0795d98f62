//! The checksum of a page, and the rule that decides which content of a page is right. Checksums are stored and sent
//! to other copies, so neither the function nor the encoding may ever change.

use twox_hash::XxHash3_64;

use super::Sizes;

/// The size of an encoded [`Checksum`].
pub(crate) const CHECKSUM_BYTES: usize = size_of::<u64>();
/// Set on a page that was found to be damaged or disputed.
const FLAG: u64 = 1 << 63;
static ZEROS: [u8; Sizes::REAL.page_bytes()] = [0; _];

/// 62 bits of a page's XXH3, or a value that matches no data. That of zeros is 0, so an empty map fits an empty image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum(pub(super) u64);

impl Checksum {
    /// The copies hold different data, and none is proven right.
    pub(super) const DISPUTED: Self = Self(!FLAG);
    /// A part of a damaged page was overwritten, so its right content is not known.
    pub(super) const LOST: Self = Self(!FLAG - 1);

    pub(crate) fn of(page: &[u8]) -> Self {
        if ZEROS.starts_with(page) { Self(0) } else { Self(XxHash3_64::oneshot(page) >> 2) }
    }

    /// With the flag that keeps it from being recomputed after a crash.
    pub(super) const fn flagged(self) -> Self {
        Self(self.0 | FLAG)
    }

    pub(crate) const fn unflagged(self) -> Self {
        Self(self.0 & !FLAG)
    }

    pub(super) const fn is_flagged(self) -> bool {
        self.0 & FLAG != 0
    }

    pub(crate) fn decode(bytes: &[u8]) -> Vec<Self> {
        bytes.as_chunks().0.iter().map(|chunk| Self(u64::from_be_bytes(*chunk))).collect()
    }

    pub(super) fn encode(all: impl IntoIterator<Item = Self>) -> Vec<u8> {
        let mut bytes = Vec::new();
        for checksum in all {
            bytes.extend_from_slice(&checksum.0.to_be_bytes());
        }
        bytes
    }
}

/// How far data can be trusted, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Integrity {
    /// It matches its checksum.
    Intact,
    /// Another copy has different data, and neither is proven right.
    Disputed,
    /// It does not match its checksum.
    Damaged,
}

/// What one copy holds of a page. Neither checksum is flagged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Evidence {
    /// From the map.
    pub(super) expected: Checksum,
    /// From the data.
    pub(super) actual: Checksum,
}

impl Evidence {
    pub(super) fn new(stored: Checksum, page: &[u8]) -> Self {
        Self { expected: stored.unflagged(), actual: Checksum::of(page) }
    }

    pub(super) fn integrity(self) -> Integrity {
        if self.expected == self.actual {
            Integrity::Intact
        } else if self.expected == Checksum::DISPUTED {
            Integrity::Disputed
        } else {
            Integrity::Damaged
        }
    }

    fn votes(self) -> impl Iterator<Item = Checksum> {
        let expected = match self.expected {
            Checksum::DISPUTED => Some(self.actual),
            Checksum::LOST => None,
            known => Some(known),
        };
        expected.into_iter().chain([self.actual])
    }
}

/// The content that is proven right. Each copy votes with its data and with its checksum, and the content must be
/// intact on one copy and have a majority.
pub(super) fn proven(copies: &[Evidence]) -> Option<Checksum> {
    let votes: Vec<_> = copies.iter().flat_map(|copy| copy.votes()).collect();
    let has_majority = |content: &Checksum| {
        let count = votes.iter().filter(|vote| *vote == content).count();
        2 * count > votes.len()
    };
    let intact = copies.iter().filter(|copy| copy.integrity() == Integrity::Intact);
    intact.map(|copy| copy.actual).find(has_majority)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_stable() {
        assert_eq!(Checksum::of(&[0; 4096]), Checksum(0));
        // From the reference implementation of XXH3.
        assert_eq!(Checksum::of(b"abc"), Checksum(0x78af_5f94_892f_3950 >> 2));
    }

    #[test]
    fn content_is_proven_by_a_checksum_or_a_majority() {
        let checksum = |letter| match letter {
            b'?' => Checksum::DISPUTED,
            b'-' => Checksum::LOST,
            _ => Checksum::of(&[letter]),
        };
        // Each copy is its checksum, and then its data.
        let rows = [
            ("one intact copy", "aa", Some(b'a')),
            ("one damaged copy", "ax", None),
            ("damaged data", "ax aa", Some(b'a')),
            ("a damaged checksum", "xa aa", Some(b'a')),
            ("a partly overwritten page", "-x bb", Some(b'b')),
            ("the same damage on both", "ax ax", None),
            ("both lost their checksums", "-x -x", None),
            ("each matches its own checksum", "aa bb", None),
            ("the checksums disagree", "ax bb", None),
            ("a dispute lasts", "?a ?b", None),
            ("a missed dispute decides nothing", "?a bb", None),
            ("a copy of disputed data proves nothing", "?a ?a ?b", None),
            ("two of three", "bb aa aa", Some(b'a')),
            ("a third copy ends a dispute", "?b ?a aa", Some(b'a')),
            ("two of three are damaged", "ax ay aa", Some(b'a')),
            ("all three differ", "aa bb cc", None),
        ];
        for (name, copies, expected) in rows {
            let copies: Vec<_> = copies
                .split(' ')
                .map(|copy| Evidence {
                    expected: checksum(copy.as_bytes()[0]),
                    actual: checksum(copy.as_bytes()[1]),
                })
                .collect();
            assert_eq!(proven(&copies), expected.map(checksum), "{name}");
        }
    }
}
