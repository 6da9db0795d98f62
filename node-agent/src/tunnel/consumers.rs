//! Tells a server what fills the node's disks. A survey reads every file's size, so it runs only on request, one at a
//! time, and is followed by a pause.

use std::sync::Arc;
use std::time::Duration;

use skiff_api::observation::DiskContents;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use super::Tunnel;
use super::router::{TunnelResponse, json_response};
use crate::sync::pressure::disks::FileSystem;

/// How long a request waits for a survey. After that it gets the previous result.
const WAIT: Duration = Duration::from_secs(2);
/// The shortest pause after a survey.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// A longer survey is followed by a pause of this many times its length.
const PAUSE_FACTOR: u32 = 10;

/// The state between requests.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// Held during a survey and its pause.
    turn: Arc<Mutex<()>>,
    result: watch::Sender<Option<Vec<DiskContents>>>,
}

impl Tunnel {
    pub(super) async fn consumers(self: &Arc<Self>) -> TunnelResponse {
        let mut result = self.meter.consumers.result.subscribe();
        if let Ok(turn) = Arc::clone(&self.meter.consumers.turn).try_lock_owned() {
            let this = Arc::clone(self);
            tokio::spawn(async move {
                let _turn = turn;
                let began = Instant::now();
                let found = Box::pin(this.survey()).await;
                this.meter.consumers.result.send_replace(Some(found));
                sleep(PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR)).await;
            });
            if timeout(WAIT, result.changed()).await.is_err() {
                tracing::debug!("the survey of the disks goes on");
            }
        }
        let body = serde_json::to_vec(&*result.borrow());
        json_response(body.unwrap_or_default())
    }

    async fn survey(&self) -> Vec<DiskContents> {
        let mut all = Vec::new();
        let Some(data_dir) = self.volumes.data_dir() else {
            return all;
        };
        let of_docker = timeout(WAIT, self.runtime.directories()).await;
        let of_docker = of_docker.ok().and_then(Result::ok).unwrap_or_default();
        let view = self.view.borrow().clone();
        for disk in FileSystem::all(data_dir, &of_docker) {
            all.extend(disk.contents(&*self.runtime, &self.volumes, &view).await);
        }
        all
    }
}
