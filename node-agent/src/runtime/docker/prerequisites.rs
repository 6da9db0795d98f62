//! Sets up what every pod on the node needs: the pod network and the pause image.
//!
//! Both are checked once and cached. [`Prerequisites::invalidate`] makes the next sandbox check again, which is how the agent
//! recovers if Docker has lost them.

use std::sync::{Mutex, PoisonError};

use bollard::Docker;
use bollard::query_parameters::ImportImageOptions;
use futures_util::TryStreamExt;

use super::error::{Subject, within};
use super::names::Owner;
use super::network::{self, PREPARE_TIMEOUT, Ready};
use super::pause;
use crate::runtime::{NetworkSpec, RuntimeError, RuntimeOperation};

/// The desired network, and the cached state of the network and the pause image.
#[derive(Debug, Default)]
pub(super) struct Prerequisites {
    // A std mutex: held only to copy a few strings, never across an await.
    known: Mutex<CachedState>,
    /// Serializes the setup. Otherwise two sandboxes could each create a network.
    preparing: tokio::sync::Mutex<()>,
}

#[derive(Clone, Debug, Default)]
struct CachedState {
    wanted: Option<NetworkSpec>,
    network: Option<Ready>,
    has_image: bool,
}

impl Prerequisites {
    /// Remembers `wanted` as the pod network's spec, then creates the network and loads the pause image concurrently.
    pub(super) async fn prepare(
        &self,
        docker: &Docker,
        owner: &Owner,
        wanted: NetworkSpec,
    ) -> Result<Ready, RuntimeError> {
        self.with_state(|known| {
            *known = CachedState { wanted: Some(wanted), ..CachedState::default() };
        });
        self.network(docker, owner).await
    }

    /// Returns the pod network. First ensures that the network and the pause image exist, unless the cache already
    /// records both.
    pub(super) async fn network(
        &self,
        docker: &Docker,
        owner: &Owner,
    ) -> Result<Ready, RuntimeError> {
        let _one_at_a_time = self.preparing.lock().await;
        let known = self.with_state(|known| known.clone());
        let wanted = known.wanted.ok_or(RuntimeError::NoNetwork)?;
        if let (Some(ready), true) = (known.network, known.has_image) {
            return Ok(ready);
        }
        let image = load_pause_image(docker);
        let ((), ready) = tokio::try_join!(image, network::ensure(docker, owner, &wanted))?;
        self.with_state(|known| {
            known.has_image = true;
            // Cache the result only if the desired network has not changed meanwhile.
            if known.wanted == Some(wanted) {
                known.network = Some(ready.clone());
            }
        });
        Ok(ready)
    }

    /// Ensures that the pause image is loaded. A host-network pod needs nothing else.
    pub(super) async fn image(&self, docker: &Docker) -> Result<(), RuntimeError> {
        let _one_at_a_time = self.preparing.lock().await;
        if self.with_state(|known| known.has_image) {
            return Ok(());
        }
        load_pause_image(docker).await?;
        self.with_state(|known| known.has_image = true);
        Ok(())
    }

    /// Clears the cache, so that the next sandbox checks the network and the image again.
    pub(super) fn invalidate(&self) {
        self.with_state(|known| {
            known.network = None;
            known.has_image = false;
        });
    }

    fn with_state<T>(&self, with: impl FnOnce(&mut CachedState) -> T) -> T {
        with(&mut self.known.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

async fn load_pause_image(docker: &Docker) -> Result<(), RuntimeError> {
    let step = RuntimeOperation::ImportPause;
    let call = async {
        if docker.inspect_image(pause::PAUSE_IMAGE).await.is_ok() {
            return Ok(None);
        }
        docker.version().await.map(Some)
    };
    let Some(version) = within(step, Subject::Daemon, PREPARE_TIMEOUT, call).await? else {
        return Ok(());
    };
    let arch = version.arch.unwrap_or_default();
    let archive = pause::archive(&arch).ok_or_else(|| RuntimeError::Refused {
        step,
        message: format!("no pause image is available for the architecture {arch:?}"),
    })?;
    let archive =
        archive.map_err(|err| RuntimeError::Unreadable { step, source: Box::new(err) })?;
    let body = bollard::body_full(archive.into());
    let progress = docker.import_image(ImportImageOptions::default(), body, None);
    let load = progress.try_for_each(|_| std::future::ready(Ok(())));
    within(step, Subject::Daemon, PREPARE_TIMEOUT, load).await
}
