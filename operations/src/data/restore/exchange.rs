//! Restores what a namespace has already: checks who uses its claims and whether the copies fit, and defers each change of its
//! data and its workloads to one exchange.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::volume::health::awaits_restore;
use skiff_api::{Key, Kind, json, volume};
use skiff_backup::space::Summary;
use skiff_client::ListOptions;
use skiff_objects::Pod;
use skiff_records::request::Request;

use super::fill::Filling;
use super::plan::{Item, Plan, Stage, label};
use super::{Nodes, Restore, Scope};
use crate::Error;
use crate::data::replace::{Pods, Replacement, lasting_workloads};
use crate::data::{Claim, DataFailure, Session};
use crate::objects::delete;

/// What waits for the exchange.
#[derive(Default)]
pub(super) struct Deferred {
    /// The namespaces in which data or a project is replaced. Any other has nothing to mix with the backup.
    pub namespaces: BTreeSet<String>,
    pub claims: Vec<Filling>,
    pub writes: Vec<(Key, Request)>,
    /// The objects that are written after it.
    pub later: BTreeSet<Key>,
}

/// When an object is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum When {
    Now,
    InExchange,
    AfterExchange,
}

impl Deferred {
    pub(super) fn has(&self, key: &Key) -> bool {
        self.namespaces.contains(&*key.namespace)
    }

    pub(super) fn when(&self, item: &Item<'_>, exists: bool) -> When {
        match (item.stage, item.key.kind) {
            _ if !self.has(&item.key) => When::Now,
            (Stage::Namespace | Stage::Cluster | Stage::Claim | Stage::Admission, _) => When::Now,
            // These have no effect until a workload refers to them.
            (Stage::Custom, _) | (_, Kind::ConfigMap | Kind::Secret) if !exists => When::Now,
            // A pod's predecessor must be gone, and a custom resource's update needs its latest revision.
            (Stage::Custom, _) | (_, Kind::Pod) => When::AfterExchange,
            (Stage::Configuration | Stage::Workload, _) => When::InExchange,
        }
    }
}

/// Refuses if a pod may still write to a claim. With `restarts_pods`, only one that nothing would start again counts:
/// it has no controller, and is not among the `planned` objects.
///
/// # Errors
/// With the pod's name.
pub async fn check_users(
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
    /// Whether pods go on writing to the disks while the data is copied.
    pub(super) fn copies_beside_pods(&self) -> bool {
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
            let disk: Summary =
                self.client.json(skiff_client::Request::get(Summary::path(&node))).await?;
            disk.check(&node, needed, purpose).map_err(DataFailure::NoRoom)?;
        }
        Ok(())
    }

    /// Says that what waits for the exchange has not happened.
    pub(super) fn abandon(&mut self, deferred: &[(Key, Request)]) {
        for (key, _) in deferred {
            self.report.created.remove(&label(key));
            self.report.replaced.remove(&label(key));
        }
        let unchanged = "no claim's data was replaced, and no workload was changed";
        self.report.warnings.push(unchanged.to_owned());
    }

    /// Copies the data, makes the exchange, and waits until the former pods are gone.
    pub(super) async fn exchange(
        &mut self,
        claims: Vec<Filling>,
        deferred: &[(Key, Request)],
    ) -> Result<(), Error> {
        let mut writes: Vec<_> = deferred.iter().map(|(_, request)| request.clone()).collect();
        writes.extend(self.args.record_writes.iter().cloned());
        // The restore is over with this write, so the same command is a new restore afterwards.
        if self.report.errors.is_empty() {
            writes.push(delete::request(&self.record_key));
        }
        let pods = match self.scope {
            Scope::Project { name, .. } => Pods::Project(name.clone()),
            _ if self.args.restarts_pods => Pods::Users,
            Scope::All | Scope::Namespace { .. } | Scope::Claim { .. } => Pods::Refuse,
        };
        let waits = pods != Pods::Refuse;
        let leases = self.args.leases.clone();
        let replacement = Replacement { pods, writes, leases, ..Replacement::default() };
        let all_replaced = self.replace(claims, replacement).await.inspect_err(|error| {
            // Without a response, the exchange may have been made.
            if !matches!(error, Error::Request(error) if error.status().is_none()) {
                self.abandon(deferred);
            }
        })?;
        if !waits {
            return Ok(());
        }
        for replaced in &all_replaced {
            self.session.until_gone(replaced, self.args.timeout).await?;
            self.report.awaited.extend(lasting_workloads(replaced));
        }
        Ok(())
    }
}
