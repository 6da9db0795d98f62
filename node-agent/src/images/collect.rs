//! Decides which image is removed next when the disk fills. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Millis;
use skiff_api::image::ImageName;

use crate::runtime::{Disk, ImageSummary};

/// A younger image that somebody else has brought may be one that a container is about to be made of.
/// Kubernetes'.
const AGE_MIN: Duration = Duration::from_secs(120);

/// An image that somebody would miss goes no further below the upper threshold than this, in percent of the disk.
const MARGIN_MAX: u64 = 10;

/// Images that `skiff image load` has brought have this name as well, with a number as its tag.
pub const LOADED: &str = "skiff.io/loaded";

/// How much of the disk may be taken, in percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// From here on images are removed that are not in use; 100 is for never.
    pub high: u64,
    /// Down to this. Below it nothing is ever removed.
    pub low: u64,
    /// With less than this free the node is under pressure, and gets no more pods; 0 is for never.
    pub free_min: u64,
}

/// Images as in Kubernetes. There, 15 % of free disk is too little already; many a machine with a large
/// disk has less for years.
impl Default for Thresholds {
    fn default() -> Self {
        Self {
            high: 85,
            low: 80,
            free_min: 5,
        }
    }
}

/// Why it is looked at the images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// Time has passed.
    Routine,
    /// An image is about to be fetched, which will need room.
    Pull,
}

impl Thresholds {
    /// Never removes anything and never complains: for a machine that is somebody's own.
    pub const OFF: Self = Self {
        high: 100,
        low: 100,
        free_min: 0,
    };

    /// The same with room for one more image that is as large as the others are on average. An Engine
    /// writes it twice: as it comes, and unpacked.
    pub(super) fn for_one_more(self, disk: &Disk, images: &[ImageSummary]) -> Self {
        let sizes: u64 = images.iter().map(|image| image.size_bytes).sum();
        let mean = sizes.checked_div(images.len() as u64).unwrap_or_default();
        let percent = mean.saturating_mul(200).checked_div(disk.total_bytes);
        let low = self.high.saturating_sub(percent.unwrap_or_default() + 1);
        // A few very large ones are no reason to remove everything.
        let low = low.clamp(self.low / 2, self.low);
        // Images that somebody would miss make room as well, if the next one would lead beyond the upper threshold.
        let high = match self.high {
            100 => 100,
            high => high
                .saturating_sub(percent.unwrap_or_default().min(MARGIN_MAX))
                .max(low + 1),
        };
        Self { high, low, ..self }
    }

    /// Whether images have to go.
    #[must_use]
    pub fn is_due(&self, disk: &Disk, occasion: Occasion) -> bool {
        let most = match occasion {
            Occasion::Routine => self.high,
            // What comes must not lead beyond the upper one.
            Occasion::Pull => self.low + 1,
        };
        self.high < 100 && disk.used_percent() >= most
    }
}

/// An image on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    /// Its id, names and size.
    pub image: ImageSummary,
    /// Since when the agent knows it; zero if it was here before the agent.
    pub seen: Millis,
    /// When a container was last made of it; zero if the agent has never seen one.
    pub used: Millis,
    /// Who would miss it.
    pub need: Need,
}

/// Who would miss an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// Nobody: it can be fetched again.
    Nobody,
    /// A workload that is rolled back, or whoever has loaded it by hand.
    Somebody,
    /// A container or pod of this machine has it, or nobody could bring it back.
    Everybody,
}

/// What is known of the use of images.
#[derive(Clone, Debug, Default)]
pub(super) struct Uses {
    /// The ids of those that containers are made of, whoever's.
    pub by_containers: BTreeSet<Arc<str>>,
    /// The canonical names of those that the node's pods ask for.
    pub by_pods: BTreeSet<String>,
    /// The names of those that workloads may go back to.
    pub by_workloads: BTreeSet<String>,
}

impl Uses {
    /// Who would miss an image.
    #[must_use]
    pub(super) fn need(&self, image: &ImageSummary) -> Need {
        let names = || image.names.iter().map(|name| ImageName::parse(name));
        let is_loaded = names().any(|name| name.name == LOADED);
        // A registry has only those whose digest it has told.
        let is_elsewhere = names().any(|name| name.digest.is_some());
        // Its name belongs to a newer one.
        let is_replaced = is_loaded && names().all(|name| name.name == LOADED);
        if self.by_containers.contains(&image.id)
            || names().any(|name| self.by_pods.contains(&name.canonical()))
            || !(is_loaded || is_elsewhere)
        {
            Need::Everybody
        } else if !(is_elsewhere || is_replaced)
            || image
                .names
                .iter()
                .any(|name| self.by_workloads.contains(name))
        {
            Need::Somebody
        } else {
            Need::Nobody
        }
    }
}

/// The image that goes next, if any has to: the one that was not used for the longest time. Those that
/// somebody would miss go last, and only while the disk is fuller than it may ever be.
#[must_use]
pub(super) fn next<'a>(
    images: &'a [Stored],
    disk: &Disk,
    limits: &Thresholds,
    now: Millis,
) -> Option<&'a Stored> {
    let used = disk.used_percent();
    let most = if used >= limits.high {
        Need::Somebody
    } else if used > limits.low {
        Need::Nobody
    } else {
        return None;
    };
    let may_go = |image: &&Stored| image.need <= most && now.since(image.seen) >= AGE_MIN;
    let order = |image: &&Stored| (image.need, image.used, image.seen, image.image.id.clone());
    images.iter().filter(may_go).min_by_key(order)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = Millis(1_000_000_000);

    /// An image by its letter, used so many minutes ago.
    fn stored(id: &str, minutes: i64, need: Need) -> Stored {
        Stored {
            image: ImageSummary {
                id: id.into(),
                names: Vec::new(),
                size_bytes: 0,
            },
            seen: Millis(0),
            used: Millis(NOW.0 - minutes * 60_000),
            need,
        }
    }

    #[test]
    fn the_longest_unused_goes_first_and_what_is_missed_last() {
        use Need::{Everybody, Nobody, Somebody};
        let young = Stored {
            seen: Millis(NOW.0 - 60_000),
            ..stored("y", 9, Nobody)
        };
        let cases = [
            // name, percent of the disk, images, the next to go
            ("there is room", 80, vec![stored("a", 9, Nobody)], None),
            (
                "below the lower threshold it ends",
                79,
                vec![stored("a", 9, Nobody)],
                None,
            ),
            (
                "the oldest",
                81,
                vec![stored("a", 1, Nobody), stored("b", 9, Nobody)],
                Some("b"),
            ),
            (
                "what is in use stays",
                99,
                vec![stored("a", 9, Everybody)],
                None,
            ),
            ("what was just brought stays", 99, vec![young], None),
            (
                "a way back is kept",
                84,
                vec![stored("a", 9, Somebody)],
                None,
            ),
            (
                "unless there is real need",
                85,
                vec![stored("a", 9, Somebody)],
                Some("a"),
            ),
            (
                "and then last",
                85,
                vec![stored("a", 9, Somebody), stored("b", 1, Nobody)],
                Some("b"),
            ),
        ];
        for (name, percent, images, expected) in cases {
            let disk = Disk {
                total_bytes: 100,
                free_bytes: 100 - percent,
            };
            let found = next(&images, &disk, &Thresholds::default(), NOW);
            assert_eq!(found.map(|found| &*found.image.id), expected, "{name}");
        }
    }

    #[test]
    fn images_go_when_the_disk_is_full_or_something_comes() {
        use Occasion::{Pull, Routine};
        let cases = [
            ("room for everything", 80, Pull, false),
            ("nothing comes", 84, Routine, false),
            ("something comes", 81, Pull, true),
            ("full", 85, Routine, true),
        ];
        for (name, percent, occasion, expected) in cases {
            let disk = Disk {
                total_bytes: 100,
                free_bytes: 100 - percent,
            };
            assert_eq!(
                Thresholds::default().is_due(&disk, occasion),
                expected,
                "{name}"
            );
            assert!(
                !Thresholds::OFF.is_due(&disk, occasion),
                "{name}, switched off"
            );
        }
    }

    #[test]
    fn a_small_disk_needs_more_room_for_one_more() {
        let cases = [
            // percent of the disk that each image has, how full the disk may be before the next, and before one is missed
            (0, 80, 85),
            (2, 80, 81),
            (5, 74, 75),
            (30, 40, 75),
        ];
        for (size_bytes, low, high) in cases {
            let disk = Disk {
                total_bytes: 100,
                free_bytes: 0,
            };
            let image = ImageSummary {
                size_bytes,
                ..stored("a", 0, Need::Nobody).image
            };
            let limits = Thresholds::default().for_one_more(&disk, &[image]);
            assert_eq!((limits.low, limits.high), (low, high), "{size_bytes} %");
        }
        let empty = Thresholds::default().for_one_more(&Disk::default(), &[]);
        assert_eq!(empty, Thresholds::default());
    }

    #[test]
    fn it_is_known_who_would_miss_an_image() {
        let uses = Uses {
            by_containers: [("run").into()].into(),
            by_pods: ["docker.io/shop/web:2".to_owned()].into(),
            by_workloads: ["shop/web:1".to_owned()].into(),
        };
        let digest = "shop/web@sha256:12";
        let cases: [(&str, &str, &[&str], Need); 8] = [
            (
                "a container has it",
                "run",
                &["a:1", digest],
                Need::Everybody,
            ),
            (
                "a pod asks for it",
                "x",
                &["shop/web:2", digest],
                Need::Everybody,
            ),
            (
                "a workload can go back to it",
                "x",
                &["shop/web:1", digest],
                Need::Somebody,
            ),
            (
                "nobody has it but this machine",
                "x",
                &["built:1"],
                Need::Everybody,
            ),
            (
                "somebody has loaded it",
                "x",
                &["built:1", "skiff.io/loaded:12ab"],
                Need::Somebody,
            ),
            (
                "a newer one has its name",
                "x",
                &["skiff.io/loaded:12ab"],
                Need::Nobody,
            ),
            (
                "a registry has it",
                "x",
                &["shop/web:0", digest],
                Need::Nobody,
            ),
            ("only its digest is left", "x", &[digest], Need::Nobody),
        ];
        for (name, id, names, expected) in cases {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            let image = ImageSummary {
                id: id.into(),
                names,
                size_bytes: 1,
            };
            assert_eq!(uses.need(&image), expected, "{name}");
        }
    }
}
