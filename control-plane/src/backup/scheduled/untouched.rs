//! Asks a pod's node whether the pod has changed its data, and whether a claim is empty. What cannot be asked counts as changed.

use std::io;

use skiff_api::exclusive::{self, Data};
use skiff_api::{Key, Kind};
use skiff_engine::controllers::storage::tasks::DataLocation;
use skiff_engine::controllers::storage::tasks::Measurement;
use skiff_engine::policy::volume::bound_volume;
use skiff_objects::{Parse as _, Pod};

use super::points::Project;
use crate::nodes::volumes::transfer::VolumeRequestError;

impl Project {
    pub(super) async fn is_untouched(&self, pod: &str) -> io::Result<bool> {
        let state = self.state();
        let Some(pod) = state.get(&Key::new(Kind::Pod, &self.namespace, pod)) else {
            return Ok(false);
        };
        let request = format!("changed-since/{}", pod.meta().uid);
        for (_, data) in exclusive::written(pod.parse::<Pod>().spec()) {
            let Data::Claim(name) = data else {
                return Ok(false);
            };
            let claim = state.get(&Key::new(Kind::PersistentVolumeClaim, &self.namespace, &name));
            let volume = claim.and_then(|claim| bound_volume(&state, &claim.to_value()));
            let Some(location) = volume.and_then(|volume| DataLocation::of(&volume.to_value()))
            else {
                return Ok(false);
            };
            if self.backups.transfer.walk(&location, &request).await?.as_bool() != Some(false) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Asks the claim's node, because what the claim says is some seconds old.
    pub(super) async fn is_empty(&self, claim: &str) -> io::Result<bool> {
        let state = self.state();
        let claim = state.get(&Key::new(Kind::PersistentVolumeClaim, &self.namespace, claim));
        let Some(volume) = claim.and_then(|claim| bound_volume(&state, &claim.to_value())) else {
            return Ok(true);
        };
        let Some(location) = DataLocation::of(&volume.to_value()) else {
            return Ok(false);
        };
        match self.backups.transfer.walk(&location, "measure").await {
            // No pod has used it yet.
            Err(VolumeRequestError::VolumeMissing { .. }) => Ok(true),
            answer => Ok(serde_json::from_value::<Measurement>(answer?)?.is_empty),
        }
    }
}
