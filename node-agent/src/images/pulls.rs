//! Limits concurrent image pulls. The limit is per registry, so a hung registry does not block pulls from others.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use skiff_api::image::ImageName;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum concurrent pulls per registry. Docker downloads three layers at a time; a few more pulls keep it busy while
/// layers are unpacked. Each pod pulls one image at a time, so the pod count limits the total.
const PER_REGISTRY_MAX: usize = 5;

/// A semaphore of pull slots for each registry.
#[derive(Debug, Default)]
pub struct Pulls(Mutex<BTreeMap<String, Arc<Semaphore>>>);

impl Pulls {
    /// Waits for a pull slot at the image's registry. Dropping the permit releases the slot.
    pub async fn acquire(&self, image: &str) -> Option<OwnedSemaphorePermit> {
        let slots = self.of(ImageName::parse(image).registry());
        // The semaphores are never closed, so this is always `Some`.
        slots.acquire_owned().await.ok()
    }

    fn of(&self, registry: &str) -> Arc<Semaphore> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Drop unused semaphores. Every task that holds or awaits a slot has a reference to its semaphore.
        all.retain(|_, slots| Arc::strong_count(slots) > 1);
        let slots = all.entry(registry.to_owned());
        let slots = slots.or_insert_with(|| Arc::new(Semaphore::new(PER_REGISTRY_MAX)));
        Arc::clone(slots)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_registry_that_hangs_holds_up_only_its_own() {
        let pulls = Pulls::default();
        let slot = |image: &str| pulls.acquire(image).now_or_never().flatten();
        let mut hanging: Vec<_> = (0..PER_REGISTRY_MAX).map(|_| slot("slow.local/web")).collect();
        assert!(hanging.iter().all(Option::is_some));
        assert!(slot("slow.local/other").is_none(), "its places are taken");
        assert!(slot("web").is_some(), "another registry's are not");
        drop(hanging.pop());
        assert!(slot("slow.local/other").is_some(), "one is free again");
        drop(hanging);
        assert!(slot("web").is_some());
        let known = pulls.0.lock().unwrap().len();
        assert_eq!(known, 1, "registries that nobody uses are forgotten");
    }
}
