//! The size and free space of a file system.

use skiff_util::disk::Space;
use std::io;
use std::path::Path;

/// The capacity of a file system, as available to unprivileged users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// The total size.
    pub total_bytes: u64,
    /// The available space.
    pub free_bytes: u64,
}

impl Disk {
    /// Measures the file system that contains `path`.
    ///
    /// # Errors
    /// The path does not exist or is not accessible.
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = Space::of(path)?;
        Ok(Self { total_bytes: found.total_bytes, free_bytes: found.free_bytes })
    }

    /// The free space in percent, rounded down. A file system of size zero counts as 100% free.
    #[must_use]
    pub fn free_percent(&self) -> u64 {
        let hundred_parts = u128::from(self.free_bytes) * 100;
        let percent = hundred_parts.checked_div(u128::from(self.total_bytes));
        percent.and_then(|percent| u64::try_from(percent).ok()).unwrap_or(100)
    }

    /// The used space in percent, rounded up.
    #[must_use]
    pub fn used_percent(&self) -> u64 {
        100_u64.saturating_sub(self.free_percent())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_has_a_size() {
        let root = Disk::of(Path::new("/")).expect("a disk");
        assert!(root.total_bytes >= root.free_bytes && root.total_bytes > 0);
        assert!(Disk::of(Path::new("/no/such/path")).is_err());
        assert_eq!(Disk::default().used_percent(), 0, "nobody knows it");
        let nearly = Disk { total_bytes: 1000, free_bytes: 149 };
        assert_eq!((nearly.free_percent(), nearly.used_percent()), (14, 86));
    }
}
