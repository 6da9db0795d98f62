//! Decides where files are cut into chunks. Pure. Changing a rule makes the next backup of every volume a full one.

/// The chunk size of most volumes. If 1 % of a database's 8 KiB pages change at random, 4 % of its chunks do.
pub(crate) const SMALLEST: usize = 32 << 10;
/// The chunk sizes of larger volumes, and the volume sizes at which they start. They keep the index and the trees small
/// enough for restic, which holds them in memory.
const LARGER: [(usize, u64); 2] = [(1 << 20, 256 << 30), (256 << 10, 32 << 30)];
/// A content-defined chunk has at most this many times the nominal size.
pub(crate) const STRETCH_MAX: usize = 4;

/// The chunk size for a volume. It never shrinks, so that a volume near a threshold is not uploaded again and again.
pub(super) fn size(volume_bytes: u64, previous: usize) -> usize {
    let larger = LARGER.iter().find(|(size, from)| volume_bytes >= *from || previous >= *size);
    larger.map_or(SMALLEST, |(size, _)| *size)
}

/// Whether a file is cut at fixed offsets. Databases and disk images consist of pages, and are overwritten in place. In
/// other files, such as SQL dumps, content moves.
pub(super) fn is_paged(length: u64) -> bool {
    length.is_multiple_of(4096)
}

/// The first content-defined chunk of `data`, which must reach the file's end or have the longest chunk's length.
pub(crate) fn first(data: &[u8], size: usize) -> &[u8] {
    let data = data.get(..STRETCH_MAX * size).unwrap_or(data);
    let (shortest, mut hash) = (size / 2, 0_u64);
    let threshold = u64::MAX / shortest as u64;
    // A gear hash: each byte is shifted out after 64 more.
    let cut = data.get(shortest..).unwrap_or_default().iter().position(|byte| {
        let mixed = (u64::from(*byte) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash = (hash << 1).wrapping_add((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9));
        hash < threshold
    });
    cut.and_then(|cut| data.get(..=shortest + cut)).unwrap_or(data)
}
