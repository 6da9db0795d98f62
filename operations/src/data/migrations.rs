//! A project's completed one-time pods tell the next release that their migrations have run. That is no longer known
//! once a claim has earlier data.

use serde_json::Value;
use skiff_api::k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use skiff_api::{Key, Kind, json};
use skiff_client::{DeleteOptions, ListOptions};
use skiff_engine::policy::release::COMPOSE_PROJECT;

use super::Session;
use crate::Error;

impl Session {
    /// Deletes the completed pods of a restored claim's project, so that its next release runs them again.
    pub(super) async fn forget_migrations(&self, claim: &Key) -> Result<(), Error> {
        let stored = self.client.get_opt::<PersistentVolumeClaim>(claim).await?;
        let project = stored.and_then(|one| one.metadata.labels?.remove(COMPOSE_PROJECT));
        let Some(project) = project else {
            return Ok(());
        };
        let own = ListOptions::labels(format!("{COMPOSE_PROJECT}={project}"));
        let pods = self
            .client
            .list::<Value>(Kind::Pod, Some(&claim.namespace), &own);
        for value in pods.await?.items {
            let pod: Pod = skiff_api::typed(&value).unwrap_or_default();
            let has_completed =
                pod.status.and_then(|status| status.phase).as_deref() == Some("Succeeded");
            if has_completed
                && pod
                    .metadata
                    .owner_references
                    .is_none_or(|all| all.is_empty())
            {
                self.client
                    .delete(&json::key(Kind::Pod, &value), &DeleteOptions::default())
                    .await?;
            }
        }
        Ok(())
    }
}
