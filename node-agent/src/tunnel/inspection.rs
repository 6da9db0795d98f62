//! Answers the questions of `skiff compose` about an image, and about a pod's anonymous volumes.

use std::io;
use std::sync::Arc;

use skiff_api::image::ImageName;
use skiff_api::k8s_openapi::api::core::v1::Secret;
use skiff_node_contract::inspection::{Answer, Facts, Pull, Question};

use super::Tunnel;
use crate::images::{self, Copies};
use crate::pod::refs::Data;
use crate::runtime::{ImageInfo, Progress, RuntimeError};
use crate::sync::work::anonymous;
use crate::volumes::anonymous::has_files;

fn named_data(secret: &Secret) -> (String, Data) {
    let data = secret.data.iter().flatten().map(|(key, value)| (key.clone(), value.0.clone()));
    (secret.metadata.name.clone().unwrap_or_default(), data.collect())
}

impl Tunnel {
    pub(super) async fn inspect(&self, copies: &Copies, question: Question) -> io::Result<Answer> {
        let image = &question.image;
        let mut found = None;
        if question.pull != Pull::Always {
            if let Some(record) = copies.lacking(image).await.map_err(io::Error::other)? {
                copies.install(&record).await?;
            }
            found = self.runtime.image(image).await.map_err(io::Error::other)?;
        }
        if found.is_none() && question.pull != Pull::Never {
            copies.reclaimer.reclaim_for(image).await;
            match self.pull(&question).await.map_err(io::Error::other)? {
                Ok(pulled) => found = Some(pulled),
                Err(why) => return Ok(Answer::Failed(why)),
            }
        }
        match found {
            Some(found) => Ok(Answer::Found(self.facts_of(image, found).await?)),
            None => Ok(Answer::Missing),
        }
    }

    /// Tries each login. The inner error has the registry's refusals.
    async fn pull(&self, question: &Question) -> Result<Result<ImageInfo, String>, RuntimeError> {
        let image = &question.image;
        let secrets: Vec<_> = question.logins.iter().map(named_data).collect();
        let logins = images::logins(image, secrets.iter().map(|(name, data)| (&**name, data)));
        let progress = Progress::default();
        let mut refused = Vec::new();
        for login in images::attempts(&logins) {
            let credentials = login.map(|login| &login.credentials);
            match self.runtime.pull(image, credentials, &progress).await {
                Err(error @ RuntimeError::Pull { .. }) => refused.push((login, error.to_string())),
                other => return other.map(Ok),
            }
        }
        Ok(Err(images::pull_error_message(image, &refused, !secrets.is_empty())))
    }

    async fn facts_of(&self, image: &str, found: ImageInfo) -> io::Result<Facts> {
        // Only the list tells a registry's digests from those that the containerd store gives every image.
        let listed = self.runtime.images().await.map_err(io::Error::other)?.images;
        let own = listed.iter().filter(|image| image.id == found.summary.id);
        let wanted = ImageName::parse(image);
        let digests = own.flat_map(|image| &image.names).filter_map(|name| {
            let name = ImageName::parse(name);
            let is_same =
                name.registry() == wanted.registry() && name.repository() == wanted.repository();
            name.digest.filter(|_| is_same).map(str::to_owned)
        });
        Ok(Facts { digests: digests.collect(), volumes: found.volumes })
    }

    /// The paths of those anonymous volumes of a pod that hold files and are no claims.
    pub(super) async fn anonymous_volumes(&self, uid: String) -> io::Result<Vec<String>> {
        let pod =
            self.view.borrow().desired.pods.get(&*uid).cloned().ok_or(io::ErrorKind::NotFound)?;
        let observed = Arc::clone(&self.view.borrow().observed_pods);
        let found =
            anonymous::directories(&*self.runtime, &self.volumes, &pod, observed.get(&*uid));
        let (mut found, space) =
            tokio::try_join!(found, self.runtime.mount_space()).map_err(io::Error::other)?;
        let filled = move || {
            found.retain(|_, directory| has_files(directory));
            Ok(found.into_keys().collect())
        };
        skiff_image::blocking(move || space.enter(filled)).await
    }
}
