//! Selects the next image to remove when the disk is filling up. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Millis;
use skiff_api::image::ImageName;

use crate::config::Thresholds;
use crate::runtime::{Disk, ImageSummary, LOADED};

/// Minimum age of an image before removal, as in Kubernetes. Protects an image that another program has just pulled for
/// a new container.
const AGE_MIN: Duration = Duration::from_secs(120);

/// Maximum number of percentage points by which the high disk usage threshold is lowered before a pull.
const MARGIN_MAX: u64 = 10;

/// What triggered a garbage collection check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GcTrigger {
    /// The periodic timer.
    Routine,
    /// An image is about to be pulled and needs space.
    Pull,
}

/// A local image with its usage history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LocalImage {
    /// The image's id, names and size.
    pub image: ImageSummary,
    /// When the agent first saw the image; zero if it predates the agent.
    pub seen: Millis,
    /// When the image was last seen in use by a container; zero if never.
    pub used: Millis,
    /// How important it is to keep the image.
    pub retention: Retention,
}

/// How important it is to keep an image, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Retention {
    /// Unneeded: the image can be pulled again or has been superseded.
    Unneeded,
    /// Kept if possible: a rollback may need the image, or a user loaded it manually.
    Preferred,
    /// Never removed: a container or pod on this machine uses the image, a failover needs it, or it could not be
    /// restored after removal.
    Required,
}

/// The images that are currently referenced.
#[derive(Clone, Debug, Default)]
pub(super) struct ImageReferences {
    /// Ids of the images used by any container, including containers that Skiff does not manage.
    pub by_containers: BTreeSet<Arc<str>>,
    /// Canonical names of the images in the specs of the node's pods, and the digests of those that it could get.
    pub by_pods: BTreeSet<String>,
    /// Names of the images that workloads may roll back to.
    pub by_workloads: BTreeSet<String>,
}

impl ImageReferences {
    /// Classifies how important it is to keep `image`.
    #[must_use]
    pub(super) fn retention(&self, image: &ImageSummary) -> Retention {
        let names = || image.names.iter().map(|name| ImageName::parse(name));
        let is_loaded = names().any(|name| name.name == LOADED);
        // Only an image with a registry digest is known to exist in a registry.
        let is_in_registry = names().any(|name| name.digest.is_some());
        // An uploaded image is replaced once its original name points to a newer image.
        let is_replaced = is_loaded && names().all(|name| name.name == LOADED);
        let is_for_rollback = |name: &String| self.by_workloads.contains(name);
        // The containerd store lists a digest under another repository, once the image's tag has moved.
        let is_for_pod = |name: ImageName<'_>| match name.digest {
            Some(digest) => self.by_pods.iter().any(|other| other.ends_with(digest)),
            None => self.by_pods.contains(&name.canonical()),
        };
        if self.by_containers.contains(&image.id)
            || names().any(is_for_pod)
            || !(is_loaded || is_in_registry)
        {
            Retention::Required
        } else if !(is_in_registry || is_replaced) || image.names.iter().any(is_for_rollback) {
            Retention::Preferred
        } else {
            Retention::Unneeded
        }
    }
}

/// The least recently used image that should be removed, if any. `Retention::Preferred` images are removed last, and
/// only while disk usage is at or above the high threshold.
#[must_use]
pub(super) fn next<'a>(
    images: &'a [LocalImage],
    disk: &Disk,
    limits: &Thresholds,
    now: Millis,
) -> Option<&'a LocalImage> {
    let used = disk.used_percent();
    let most = if used >= limits.high {
        Retention::Preferred
    } else if used > limits.low {
        Retention::Unneeded
    } else {
        return None;
    };
    let is_removable =
        |image: &&LocalImage| image.retention <= most && now.since(image.seen) >= AGE_MIN;
    let order =
        |image: &&LocalImage| (image.retention, image.used, image.seen, image.image.id.clone());
    images.iter().filter(is_removable).min_by_key(order)
}

impl Thresholds {
    /// Disables image removal and disk pressure. Meant for a developer's own machine.
    pub const OFF: Self = Self { high: 100, low: 100, free_min: 0 };

    /// Lowers the thresholds to leave space for one more image of average size. The size counts twice, because Docker
    /// stores both the download and the unpacked layers.
    pub(super) fn for_one_more(self, disk: &Disk, images: &[ImageSummary]) -> Self {
        let sizes: u64 = images.iter().map(|image| image.size_bytes).sum();
        let mean = sizes.checked_div(images.len() as u64).unwrap_or_default();
        let percent = mean.saturating_mul(200).checked_div(disk.total_bytes);
        let low = self.high.saturating_sub(percent.unwrap_or_default() + 1);
        // Clamp, so that a few very large images do not cause everything to be removed.
        let low = low.clamp(self.low / 2, self.low);
        // Also lower `high`, so that even preferred images are removed if the pull would exceed the high threshold.
        let high = match self.high {
            100 => 100,
            high => high.saturating_sub(percent.unwrap_or_default().min(MARGIN_MAX)).max(low + 1),
        };
        Self { high, low, ..self }
    }

    /// Whether disk usage is high enough to remove images.
    #[must_use]
    pub fn is_due(&self, disk: &Disk, trigger: GcTrigger) -> bool {
        let most = match trigger {
            GcTrigger::Routine => self.high,
            // Before a pull, start removing at the low threshold, so that the new image does not push disk usage over
            // the high one.
            GcTrigger::Pull => self.low + 1,
        };
        self.high < 100 && disk.used_percent() >= most
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = Millis(1_000_000_000);

    /// A local image that was last used `minutes` ago.
    fn stored(id: &str, minutes: i64, need: Retention) -> LocalImage {
        LocalImage {
            image: ImageSummary { id: id.into(), names: Vec::new(), size_bytes: 0 },
            seen: Millis(0),
            used: Millis(NOW.0 - minutes * 60_000),
            retention: need,
        }
    }

    #[test]
    fn the_least_recently_used_image_is_removed_first_and_wanted_images_last() {
        use Retention::{Preferred, Required, Unneeded};
        let young = LocalImage { seen: Millis(NOW.0 - 60_000), ..stored("y", 9, Unneeded) };
        let cases = [
            // Columns: case name, disk usage in percent, local images, the image to remove next.
            ("there is room", 80, vec![stored("a", 9, Unneeded)], None),
            ("below the lower threshold it ends", 79, vec![stored("a", 9, Unneeded)], None),
            ("the oldest", 81, vec![stored("a", 1, Unneeded), stored("b", 9, Unneeded)], Some("b")),
            ("what is in use stays", 99, vec![stored("a", 9, Required)], None),
            ("what was just brought stays", 99, vec![young], None),
            ("a way back is kept", 84, vec![stored("a", 9, Preferred)], None),
            ("unless there is real need", 85, vec![stored("a", 9, Preferred)], Some("a")),
            (
                "and then last",
                85,
                vec![stored("a", 9, Preferred), stored("b", 1, Unneeded)],
                Some("b"),
            ),
        ];
        for (name, percent, images, expected) in cases {
            let disk = Disk { total_bytes: 100, free_bytes: 100 - percent };
            let found = next(&images, &disk, &Thresholds::default(), NOW);
            assert_eq!(found.map(|found| &*found.image.id), expected, "{name}");
        }
    }

    #[test]
    fn image_gc_is_due_when_the_disk_is_full_or_before_a_pull() {
        use GcTrigger::{Pull, Routine};
        let cases = [
            ("room for everything", 80, Pull, false),
            ("nothing comes", 84, Routine, false),
            ("something comes", 81, Pull, true),
            ("full", 85, Routine, true),
        ];
        for (name, percent, trigger, expected) in cases {
            let disk = Disk { total_bytes: 100, free_bytes: 100 - percent };
            assert_eq!(Thresholds::default().is_due(&disk, trigger), expected, "{name}");
            assert!(!Thresholds::OFF.is_due(&disk, trigger), "{name}, switched off");
        }
    }

    #[test]
    fn a_small_disk_needs_more_room_for_one_more() {
        let cases = [
            // Columns: image size, expected low threshold, expected high threshold. All are percentages of the disk.
            (0, 80, 85),
            (2, 80, 81),
            (5, 74, 75),
            (30, 40, 75),
        ];
        for (size_bytes, low, high) in cases {
            let disk = Disk { total_bytes: 100, free_bytes: 0 };
            let image = ImageSummary { size_bytes, ..stored("a", 0, Retention::Unneeded).image };
            let limits = Thresholds::default().for_one_more(&disk, &[image]);
            assert_eq!((limits.low, limits.high), (low, high), "{size_bytes} %");
        }
        let empty = Thresholds::default().for_one_more(&Disk::default(), &[]);
        assert_eq!(empty, Thresholds::default());
    }

    #[test]
    fn the_users_of_an_image_are_known() {
        let uses = ImageReferences {
            by_containers: [("run").into()].into(),
            by_pods: ["docker.io/shop/web:2", "db:15@sha256:34"].map(String::from).into(),
            by_workloads: ["shop/web:1".to_owned()].into(),
        };
        let digest = "shop/web@sha256:12";
        let cases: [(&str, &str, &[&str], Retention); 9] = [
            ("its tag has moved", "x", &["skiff.io/fetched@sha256:34"], Retention::Required),
            ("a container has it", "run", &["a:1", digest], Retention::Required),
            ("a pod asks for it", "x", &["shop/web:2", digest], Retention::Required),
            ("a workload can go back to it", "x", &["shop/web:1", digest], Retention::Preferred),
            ("nobody has it but this machine", "x", &["built:1"], Retention::Required),
            (
                "somebody has loaded it",
                "x",
                &["built:1", "skiff.io/loaded:12ab"],
                Retention::Preferred,
            ),
            ("a newer one has its name", "x", &["skiff.io/loaded:12ab"], Retention::Unneeded),
            ("a registry has it", "x", &["shop/web:0", digest], Retention::Unneeded),
            ("only its digest is left", "x", &[digest], Retention::Unneeded),
        ];
        for (name, id, names, expected) in cases {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            let image = ImageSummary { id: id.into(), names, size_bytes: 1 };
            assert_eq!(uses.retention(&image), expected, "{name}");
        }
    }
}
