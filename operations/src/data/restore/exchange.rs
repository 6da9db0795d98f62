//! Restores claims while their pods run: checks who uses them and whether the copies fit, and switches all at once.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::volume::health::awaits_restore;
use skiff_api::{Key, Kind, json, volume};
use skiff_client::ListOptions;
use skiff_engine::controllers::storage::copies::exchange::Exchange;
use skiff_engine::policy::backup::release_points::CopyContents;
use skiff_objects::Pod;

use super::plan::{Plan, label};
use super::{Filled, Nodes, Restore, Scope};
use crate::Error;
use crate::data::{Claim, DataFailure, Session, space};

/// A filled copy that waits for the exchange.
pub(super) struct Staged {
    pub claim: Key,
    pub held: CopyContents,
    pub filled: Filled,
}

/// Refuses if a pod may still write to a claim. With `restarts_pods`, only one that nothing would start again counts:
/// it has no controller, and is not among the `planned` objects.
pub(in crate::data) async fn check_users(
    session: &Session,
    claim: &Key,
    restarts_pods: bool,
    planned: &[&Key],
) -> Result<(), Error> {
    let all = ListOptions::default();
    let namespace = Some(&*claim.namespace);
    let pods = session.client.list::<Pod>(Kind::Pod, namespace, &all).await?;
    let nodes = Nodes::read(&session.client, &[]).await?;
    let bound = Claim::at(session, claim.clone()).await?.volume;
    for pod in &pods.items {
        let mounts = pod
            .spec()
            .volumes()
            .iter()
            .any(|volume| volume::claim_name(pod, volume).as_deref() == Some(&claim.name));
        let is_on_ready_node = nodes.ready.iter().any(|node| node == pod.spec().node_name());
        if !mounts || pod.has_ended() || !is_on_ready_node || awaits_restore(pod, &bound) {
            continue;
        }
        let key = json::key(Kind::Pod, pod);
        let has_controller =
            pod.metadata().owner_references().iter().any(|owner| owner.controller());
        if !restarts_pods {
            return Err(DataFailure::InUse(label(claim), key.name.to_string()).into());
        } else if !has_controller && !planned.contains(&&key) {
            return Err(DataFailure::UsedByBarePod(label(claim), key.name.to_string()).into());
        }
    }
    Ok(())
}

impl Restore<'_> {
    /// Whether the claims get their data in one exchange, and not one after another.
    pub(super) fn exchanges(&self) -> bool {
        self.args.restarts_pods && self.replaces_data()
            || matches!(self.scope, Scope::Project { .. })
    }

    /// Fails unless every node has room for the claims that it gets.
    pub(super) async fn check_space(&self, plan: &Plan<'_>) -> Result<(), Error> {
        let mut sizes: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for item in &plan.items {
            let Some(fill) = &item.fill else { continue };
            let bound = match Claim::at(self.session, item.key.clone()).await {
                Err(Error::Request(error)) if error.is_not_found() => Value::Null,
                claim => claim?.volume.into(),
            };
            if let Some((node, (_, data))) = self.node_for(fill, &bound).zip(fill.source) {
                sizes.entry(node).or_default().push(data.bytes);
            }
        }
        let purpose = self.clone.map_or("the restore", |_| "the clone");
        for (node, mut sizes) in sizes {
            // A node makes a temporary copy of a running claim, one at a time.
            let temporary = sizes.iter().copied().max();
            sizes.extend(temporary.filter(|_| self.repository.is_none()));
            let needed = sizes.into_iter().fold(0, u64::saturating_add);
            space::check(self.client, &node, needed, purpose).await?;
        }
        Ok(())
    }

    /// Notes the claims that an interrupted attempt has switched, and deletes its other copies.
    pub(super) async fn settle_staged(&mut self) -> Result<(), Error> {
        for (claim, volume) in std::mem::take(&mut self.record.staged) {
            if self.discard(&volume).await? {
                self.record.filled.insert(claim);
            }
        }
        Ok(())
    }

    /// Gives up the exchange, so that all claims keep their data.
    pub(super) async fn abandon_staged(&mut self) -> Result<(), Error> {
        self.staged.clear();
        self.settle_staged().await?;
        let unchanged = "no claim's data was replaced, and no workload was changed";
        self.report.warnings.push(unchanged.to_owned());
        self.save().await
    }

    /// Switches the claims of each namespace together, and waits until their former pods are gone.
    pub(super) async fn switch_staged(&mut self) -> Result<(), Error> {
        let staged = std::mem::take(&mut self.staged);
        let namespaces: BTreeSet<_> =
            staged.iter().map(|staged| staged.claim.namespace.clone()).collect();
        let mut all = Vec::new();
        for namespace in namespaces {
            let mut exchange = Exchange { namespace: namespace.to_string(), ..Exchange::default() };
            if let Scope::Project { name, .. } = self.scope {
                exchange.project = Some(name.clone());
            }
            for staged in staged.iter().filter(|staged| staged.claim.namespace == namespace) {
                exchange.copies.insert(staged.claim.name.to_string(), staged.held.clone());
            }
            all.push((namespace, self.session.exchange(exchange).await?));
        }
        self.report.claims.extend(staged.into_iter().map(|staged| staged.filled));
        self.settle_staged().await?;
        self.save().await?;
        for (namespace, replaced) in all {
            let waiting = self.session.until_replaced(&namespace, &replaced, self.args.timeout);
            self.report.awaited.extend(waiting.await?);
        }
        Ok(())
    }
}
