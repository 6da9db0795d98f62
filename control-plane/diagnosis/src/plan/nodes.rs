//! The nodes of a forecast: evictions from drained nodes, and the heartbeats and reports that lost nodes do not send.

use std::time::Duration;

use skiff_api::volume::replicated::{self, CopyState};
use skiff_api::volume::replication::{ImageId, Proposal, Report, RunId};
use skiff_api::{Key, Kind, Object};
use skiff_engine::admit::{budget, deletion};
use skiff_engine::controllers::storage::replication::{self, NodeReport, Observations};
use skiff_engine::controllers::{Heartbeats, UNREACHABLE_AFTER, controller_key, node_health};
use skiff_engine::policy::replicated::{last_copy, record_of, volumes};

use super::simulation::Simulation;

impl Simulation<'_> {
    /// Evicts the pods of drained nodes one by one, as far as their disruption budgets allow.
    pub(super) fn evict(&mut self) -> Option<()> {
        let (base, scenario) = (self.base, self.scenario);
        for old in scenario.drain.iter().flat_map(|node| base.pods_on(node)) {
            let is_due = |pod: &&Object| {
                pod.meta().uid == old.meta().uid
                    && pod.meta().deletion.is_none()
                    && controller_key(pod, Kind::DaemonSet).is_none()
            };
            let Some(pod) = self.state.get(old.key()).filter(is_due) else {
                continue;
            };
            let Some(write) = deletion::delete_pod(&self.state, pod, &mut self.stamper) else {
                continue;
            };
            match budget::evict(&self.state, pod, write, self.stamper.at()) {
                Ok(write) => {
                    self.obstacles.remove(old.key());
                    self.apply(vec![write]);
                    self.run_control_plane()?;
                }
                Err(why) => drop(
                    self.obstacles
                        .insert(old.key().clone(), format!("Its pods cannot be evicted: {why}")),
                ),
            }
        }
        Some(())
    }

    /// Runs the leader's loops that depend on what nodes report.
    pub(super) fn run_node_controllers(&mut self) {
        if !self.affects_nodes {
            return;
        }
        let elapsed = self.stamper.at().since(self.began);
        let names = self.state.list(Kind::Node, None).map(|node| node.key().name.to_string());
        let alive: Vec<_> = names.filter(|name| self.is_alive(name)).collect();
        let each = |time: Duration| alive.iter().map(|name| (name.clone(), time)).collect();
        let heartbeats = Heartbeats {
            without_heartbeat: each(Duration::ZERO),
            listening: UNREACHABLE_AFTER + elapsed,
            ..Heartbeats::default()
        };
        let health = node_health(&self.state, &heartbeats, &mut self.stamper);
        self.apply(health.writes);
        if !self.scenario.without_nodes.is_empty() {
            let fencing =
                self.leases.reconcile(&self.state, &each(elapsed), elapsed, &mut self.stamper);
            self.apply(fencing.writes);
        }
        let failover =
            replication::reconcile(&self.state, &self.copy_reports(&alive), &mut self.stamper);
        self.apply(failover.writes);
    }

    /// The replicated claims that lose a copy or get a new one, each with a sentence about that.
    pub(super) fn copy_changes(&self) -> impl Iterator<Item = (Key, String)> {
        volumes(&self.state).filter_map(|(_, value, now)| {
            let claim = skiff_api::volume::claim_ref(&value)?;
            let was = record_of(self.base, &claim)?;
            let added = now.nodes().find(|node| !was.placement.copies.contains_key(*node));
            let lost = was.healthy().find(|node| self.scenario.without_nodes.iter().any(|lost| lost == node));
            let sentence = match lost {
                Some(node) => format!("Its copy on {node} is unavailable, until that node returns or the copy is rebuilt."),
                None => format!("Its data is copied to {}. A pod that needs it there waits for the copy.", added?),
            };
            Some((claim, sentence))
        })
    }

    /// The claims for which a drain waits, each with a sentence about that. In the forecast, a resync takes no time.
    pub(super) fn awaited_copies(&self) -> impl Iterator<Item = (Key, String)> {
        self.scenario.drain.iter().flat_map(move |node| {
            let sentence = format!(
                "Its only in-sync copy is on {node}, so the drain waits until another one is in sync."
            );
            self.base
                .pods_on(node)
                .filter(|pod| controller_key(pod, Kind::DaemonSet).is_none())
                .filter_map(move |pod| Some((last_copy(self.base, pod)?, sentence.clone())))
        })
    }

    /// The reports of nodes whose copies are as the records say. A new copy is complete at once.
    fn copy_reports(&self, alive: &[String]) -> Observations {
        let mut seen = Observations::default();
        seen.nodes.extend(alive.iter().map(|name| (name.clone(), NodeReport::default())));
        for (_, value, record) in volumes(&self.state) {
            let built = record.nodes().skip(1).find(|node| {
                seen.nodes.contains_key(*node)
                    && matches!(record.state(node), CopyState::Creating | CopyState::Rebuilding)
            });
            for node in record.healthy().chain(built) {
                let mut report = Report::default();
                report.placement = Some(record.placement.clone());
                report.image = record.placement.in_sync_image(node).or(Some(ImageId(0)));
                report.run = record.placement.writer.or(Some(RunId(0)));
                report.proposal = built.map(|peer| Proposal::MarkInSync(peer.into(), ImageId(0)));
                report.has_checksums = record.unchecked().all(|other| other != node);
                report.reserved_bytes = record.placement.size_bytes;
                if let Some((node, image)) = seen.nodes.get_mut(node).zip(replicated::image(&value))
                {
                    node.images.insert(image.to_owned(), report);
                }
            }
        }
        seen
    }
}
