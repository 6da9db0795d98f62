//! Gives claims other data. All copies are filled first, and one write then exchanges them, together with the objects that
//! belong to the new data. Until that write the claims keep theirs, and nothing that an interrupted command leaves acts later.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use serde::de::DeserializeOwned;
use skiff_api::{Key, Kind, protocol};
use skiff_backup::claim::{self, Copier as _};
use skiff_backup::wire::{Commit, ExchangeStep};
use skiff_client::Request;
use skiff_engine::controllers::storage::copies::exchange::Exchange;
pub use skiff_engine::controllers::storage::copies::exchange::{Pods, Replaced};
pub use skiff_engine::controllers::storage::copies::staging::Goal;
use skiff_records::lease::{Hold, LeaseId};
use skiff_records::points::CopyContents;
use tokio::time::Instant;

use super::{Claim, Session};
use crate::objects::{delete, ready, with_retries};
use crate::{Error, Progress};

/// What a command replaces.
#[derive(Clone, Debug, Default)]
pub struct Replacement {
    /// The claims that get other data.
    pub claims: Vec<NewData>,
    /// Which pods are replaced.
    pub pods: Pods,
    /// The data whose pods stop before the copies are filled, because their writes must be kept.
    pub hold: Option<(LeaseId, Hold)>,
    /// The changes of objects that belong to the new data.
    pub writes: Vec<skiff_records::request::Request>,
    /// The leases that the command must have until the end.
    pub leases: Vec<LeaseId>,
    /// How long it waits for pods.
    pub timeout: Duration,
}

/// A claim that gets other data.
#[derive(Clone, Debug)]
pub struct NewData {
    /// The claim.
    pub claim: Key,
    /// The node for that data, unless the server chooses.
    pub node: Option<String>,
    /// What the data is.
    pub goal: Goal,
}

/// One step of a replacement.
#[derive(Debug)]
pub(crate) enum Step {
    /// Reserves the copy of the next claim.
    Stage(NewData),
    /// Stops the pods that use the data, and waits until they are gone.
    Hold(LeaseId, Hold),
    /// Writes the data of the claim with this index to its copy.
    Fill(usize),
    /// Makes the exchange.
    Commit,
}

impl Replacement {
    /// Its steps, in order. What can be refused precedes the hold, and only the last step changes the data.
    pub(crate) fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<_> = self.claims.iter().cloned().map(Step::Stage).collect();
        steps.extend(self.hold.clone().map(|(lease, hold)| Step::Hold(lease, hold)));
        steps.extend((0..self.claims.len()).map(Step::Fill));
        steps.push(Step::Commit);
        steps
    }

    /// The last step, for the claims' copies.
    pub(crate) fn commit(&self, copies: &[CopyContents]) -> Commit {
        let mut exchanges = BTreeMap::new();
        for (NewData { claim, .. }, copy) in self.claims.iter().zip(copies) {
            let exchange = exchanges.entry(&claim.namespace).or_insert_with(|| Exchange {
                namespace: claim.namespace.to_string(),
                copies: BTreeMap::new(),
                pods: self.pods.clone(),
                hold: self.hold.clone(),
            });
            exchange.copies.insert(claim.name.to_string(), copy.clone());
        }
        let exchanges = exchanges.into_values().collect();
        Commit { exchanges, writes: self.writes.clone(), leases: self.leases.clone() }
    }
}

impl Session {
    /// Carries out a replacement. `fill` writes the data of the claim with an index to the PersistentVolume that it is given.
    /// Returns what that has returned for each claim, and what was replaced in each namespace.
    ///
    /// # Errors
    /// If a step fails. The claims then have their former data, unless the last step has got no response.
    pub async fn replace_data<T, E, F>(
        &self,
        replacement: &Replacement,
        fill: impl Fn(usize, String) -> F,
    ) -> Result<(Vec<T>, Vec<Replaced>), E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let claims: Vec<_> = replacement.claims.iter().map(|new| self.claim(&new.claim)).collect();
        let mut copies: Vec<CopyContents> = Vec::new();
        let mut filled = Vec::new();
        let mut replaced = Vec::new();
        for step in replacement.steps() {
            let done = match step {
                Step::Stage(new) => {
                    self.stage(new).await.map(|copy| copies.push(copy)).map_err(E::from)
                }
                Step::Hold(lease, hold) => {
                    let step = ExchangeStep::Hold { lease, hold };
                    self.stop_writers(&step, replacement.timeout).await.map_err(E::from)
                }
                Step::Fill(index) => {
                    let Some((claim, copy)) = claims.get(index).zip(copies.get(index)) else {
                        continue;
                    };
                    let writing = fill(index, copy.volume.clone());
                    let result = claim::keep_alive(claim, &copy.volume, writing).await;
                    result.map(|output| filled.push(output))
                }
                // After an error its copies stay for a day, because the server may have made the exchange anyway.
                Step::Commit => {
                    replaced =
                        self.send(&ExchangeStep::Commit(replacement.commit(&copies))).await?;
                    Ok(())
                }
            };
            if let Err(error) = done {
                for (claim, copy) in claims.iter().zip(&copies) {
                    claim.abandon(&copy.volume).await;
                }
                return Err(error);
            }
        }
        Ok((filled, replaced))
    }

    fn claim(&self, key: &Key) -> Claim {
        Claim { session: self.clone(), key: key.clone(), volume: Default::default() }
    }

    async fn send<T: DeserializeOwned>(&self, step: &ExchangeStep) -> Result<T, Error> {
        let request = Request::new(Method::POST, protocol::VOLUME_EXCHANGE);
        let request = request.json("application/json", step)?;
        Ok(with_retries(|| self.client.json(request.clone())).await?)
    }

    async fn stage(&self, NewData { claim, node, goal }: NewData) -> Result<CopyContents, Error> {
        let namespace = claim.namespace.to_string();
        self.send(&ExchangeStep::Stage { namespace, claim: claim.name.to_string(), node, goal })
            .await
    }

    /// Repeats the hold until no pod is left, because one may have been scheduled just before it began.
    async fn stop_writers(&self, hold: &ExchangeStep, timeout: Duration) -> Result<(), Error> {
        loop {
            let running: Replaced = self.send(hold).await?;
            if running.pods.is_empty() {
                return Ok(());
            }
            self.until_gone(&running, timeout).await?;
        }
    }

    /// Waits until the pods that were replaced are gone.
    pub(crate) async fn until_gone(
        &self,
        replaced: &Replaced,
        timeout: Duration,
    ) -> Result<(), Error> {
        let deadline = Some(Instant::now() + timeout);
        for (name, uid) in &replaced.pods {
            (self.observer)(Progress::Waiting(format!("Waiting for pod {name} to stop...")));
            let key = Key::new(Kind::Pod, &replaced.namespace, name);
            delete::until_gone(&self.client, &key, uid, deadline).await?;
        }
        Ok(())
    }

    /// Also waits until their workloads are ready again.
    ///
    /// # Errors
    /// If either takes longer than `timeout`.
    pub async fn until_restarted(&self, all: &[Replaced], timeout: Duration) -> Result<(), Error> {
        for replaced in all {
            self.until_gone(replaced, timeout).await?;
        }
        let workloads: Vec<_> = all.iter().flat_map(lasting_workloads).collect();
        ready::until(&self.client, &workloads, timeout, &self.observer).await
    }

    /// Says where the claims' former data is.
    pub fn name_former_data(&self, all: &[Replaced]) {
        for claim in all.iter().flat_map(|replaced| replaced.former_data.keys()) {
            self.done(format!(
                "The previous data of {claim} is kept until you run `skiff volume purge --previous {claim}`"
            ));
        }
    }
}

/// The workloads of the replaced pods, except those that end.
pub(super) fn lasting_workloads(replaced: &Replaced) -> impl Iterator<Item = Key> {
    replaced.workloads.iter().filter_map(|(kind, name)| {
        let kind = Kind::by_alias(&kind.to_lowercase())?;
        let is_lasting = !matches!(kind, Kind::Job | Kind::CronJob | Kind::Pod);
        is_lasting.then(|| Key::new(kind, &replaced.namespace, name))
    })
}
