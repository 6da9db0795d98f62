//! A project's completed one-time pods tell the next release that their migrations have run. That is no longer known
//! once a claim has earlier data.

use skiff_api::{Key, Kind, json};
use skiff_client::{DeleteOptions, ListOptions};
use skiff_engine::policy::release::COMPOSE_PROJECT;
use skiff_objects::{PersistentVolumeClaim, Pod};

use super::Session;
use crate::Error;

impl Session {
    /// Deletes the completed pods of a restored claim's project, so that its next release runs them again.
    pub(super) async fn forget_migrations(&self, claim: &Key) -> Result<(), Error> {
        let stored: PersistentVolumeClaim = self.client.get_opt(claim).await?.unwrap_or_default();
        let Some(project) = stored.metadata().labels().get(COMPOSE_PROJECT) else {
            return Ok(());
        };
        let own = ListOptions::labels(format!("{COMPOSE_PROJECT}={project}"));
        for pod in self.client.list::<Pod>(Kind::Pod, Some(&claim.namespace), &own).await?.items {
            if pod.status().phase() == "Succeeded" && pod.metadata().owner_references().is_empty() {
                self.client.delete(&json::key(Kind::Pod, &pod), &DeleteOptions::default()).await?;
            }
        }
        Ok(())
    }
}
