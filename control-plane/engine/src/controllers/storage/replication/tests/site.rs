//! A cluster with the real controllers and scheduler, whose nodes answer as volume processes would.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::json::text;
use skiff_api::volume::replicated::{Operation, PORT_ANNOTATION, Record, image};
use skiff_api::volume::replication::{ImageId, Instruction, Proposal, Report, RunId};
use skiff_api::volume::scrub::ScrubReport;
use skiff_api::{Key, Kind, Object};

use crate::controllers::storage::replication::{NodeReport, Observations, operations, reconcile};
use crate::controllers::world::World;
use crate::controllers::{Heartbeats, driver, node_health};
use crate::policy::replicated::built_in_class;
use crate::policy::volume::{bound_volume, claims_of, first_class};
use crate::schedule::Cluster;
use crate::{Command, Write};

pub(super) const NODES: [&str; 3] = ["n1", "n2", "n3"];
const TICK: Duration = Duration::from_millis(500);

pub(super) struct Site {
    pub(super) world: World,
    pub(super) seen: Observations,
    /// The nodes without power.
    pub(super) off: BTreeSet<&'static str>,
    /// The nodes whose agents answer, but can neither start nor remove a pod.
    pub(super) without_docker: BTreeSet<&'static str>,
    /// Resyncs stop half-way.
    pub(super) is_slow: bool,
    /// What scrubs find and cannot repair.
    pub(super) damaged_bytes: u64,
    /// The ids of the scrubs that have run.
    pub(super) scrubs: BTreeSet<u64>,
    images: u64,
}

pub(super) fn claim_key(name: &str) -> Key {
    Key::new(Kind::PersistentVolumeClaim, "d", name)
}

pub(super) fn claim(name: &str, class: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

impl Site {
    pub(super) fn new() -> Self {
        let (mut world, mut seen) = (World::new(1), Observations::default());
        for (host, name) in NODES.into_iter().enumerate() {
            world.put(json!({"apiVersion": "v1", "kind": "Node",
                "metadata": {"name": name, "labels": {"name": name}, "annotations": {PORT_ANNOTATION: "6445"}},
                "status": {"conditions": [{"type": "Ready", "status": "True"}],
                    "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{host}")}],
                    "allocatable": {"cpu": "4", "memory": "4Gi", "pods": "10"}}}));
            seen.nodes.insert(name.into(), NodeReport::default());
        }
        for class in [built_in_class, first_class] {
            let mut stamper = world.stamper();
            world.apply(vec![class(&world.state, &mut stamper).unwrap()]);
        }
        world.settle();
        Self {
            world,
            seen,
            off: BTreeSet::new(),
            without_docker: BTreeSet::new(),
            is_slow: false,
            damaged_bytes: 0,
            scrubs: BTreeSet::new(),
            images: 0,
        }
    }

    /// A StatefulSet whose pod runs on `n1` with the claim `c`, which is in sync on `n1` and `n2`.
    pub(super) fn running() -> Self {
        let mut site = Self::new();
        site.start(Kind::StatefulSet, &[("c", "replicated")], json!({}));
        assert_eq!(site.show("c"), "in sync: n1 n2");
        site
    }

    /// Starts the workload `w` with one pod that mounts new claims of these names and classes.
    pub(super) fn start(&mut self, kind: Kind, claims: &[(&str, &str)], mut pod: Value) {
        for (name, class) in claims {
            self.world.create(Kind::PersistentVolumeClaim, claim(name, class)).unwrap();
        }
        let names = || claims.iter().map(|(name, _)| name);
        let mounts: Value =
            names().map(|name| json!({"name": name, "mountPath": format!("/{name}")})).collect();
        pod["containers"] = json!([{"name": "c", "image": "db", "volumeMounts": mounts}]);
        pod["volumes"] = names()
            .map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}))
            .collect();
        self.world.admit(kind, json!({"replicas": 1, "template": {"spec": pod}})).unwrap();
        self.run(10);
    }

    pub(super) fn scale(&mut self, replicas: i64) {
        self.world
            .patch(&Key::new(Kind::StatefulSet, "d", "w"), json!({"spec": {"replicas": replicas}}));
        self.run(5);
    }

    pub(super) fn patch_node(&mut self, name: &str, patch: Value) {
        self.world.patch(&Key::cluster(Kind::Node, name), patch);
    }

    pub(super) fn power_on(&mut self, name: &str) {
        self.off.remove(name);
        self.patch_node(
            name,
            json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
        );
    }

    pub(super) fn node(&mut self, name: &str) -> &mut NodeReport {
        self.seen.nodes.get_mut(name).unwrap()
    }

    pub(super) fn volume(&self, claim: &str) -> Object {
        bound_volume(&self.world.state, &self.world.value(&claim_key(claim))).unwrap().clone()
    }

    pub(super) fn record(&self, claim: &str) -> Record {
        Record::of(&self.volume(claim).to_value()).unwrap()
    }

    /// The health and the nodes, the primary first. A stale copy has a question mark.
    pub(super) fn show(&self, claim: &str) -> String {
        let record = self.record(claim);
        let mark = |node| record.placement.in_sync_image(node).map_or("?", |_| "");
        let nodes: Vec<_> = record.nodes().map(|node| format!("{node}{}", mark(node))).collect();
        format!("{}: {}", record.summary(), nodes.join(" "))
    }

    #[track_caller]
    pub(super) fn assert_says(&self, words: &str) {
        let claim = self.world.value(&claim_key("c"));
        let message = text(&claim, "/status/conditions/0/message");
        assert!(message.contains(words), "{words:?} is not in {message:?}");
    }

    /// The node of each pod, or `-`.
    pub(super) fn pods(&self) -> Vec<String> {
        self.world
            .list(Kind::Pod)
            .into_iter()
            .map(|pod| pod.pod().unwrap().node.as_deref().unwrap_or("-").into())
            .collect()
    }

    pub(super) fn operate(&mut self, claim: &str, operation: &Operation) -> Result<String, String> {
        let mut stamper = self.world.stamper();
        let write =
            operations::decide(&self.world.state, &claim_key(claim), operation, &mut stamper)?;
        let name = write.key().name.to_string();
        self.world.apply(vec![write]);
        Ok(name)
    }

    pub(super) fn run(&mut self, seconds: u32) {
        (0..seconds * 2).for_each(|_| self.tick());
    }

    /// Lets the default rebuild delay pass.
    pub(super) fn run_long(&mut self) {
        self.world.wait(300);
        self.run(10);
    }

    /// Applies writes that may conflict, as when two volumes delete the same pod.
    fn propose(&mut self, writes: Vec<Write>) {
        let (term, at) = (1, self.world.now);
        self.world.state.apply(&Command { term, at, writes });
        self.world.settle();
    }

    pub(super) fn tick(&mut self) {
        self.world.now = self.world.now.after(TICK);
        self.seen.age += TICK;
        let (mut heartbeats, stamper) = (Heartbeats::default(), &mut self.world.stamper());
        for (name, node) in &mut self.seen.nodes {
            node.age =
                if self.off.contains(name.as_str()) { node.age + TICK } else { Duration::ZERO };
            heartbeats.without_heartbeat.insert(name.clone(), node.age);
        }
        self.propose(node_health(&self.world.state, &heartbeats, stamper).writes);
        let plan = reconcile(&self.world.state, &self.seen, stamper);
        self.propose(plan.writes);
        let state = &self.world.state;
        self.propose(
            driver::schedule(&mut Cluster::read(state), state, stamper).unwrap_or_default(),
        );
        for (node, image) in plan.removals {
            // A node refuses to delete an image that it has open.
            self.node(&node).images.retain(|name, report| {
                *name != image || report.placement.as_ref().unwrap().writer == report.run
            });
        }
        for node in NODES {
            if !self.off.contains(node) {
                if !self.without_docker.contains(node) {
                    self.run_pods(node);
                }
                let assignments = plan.assignments.get(node).into_iter().flatten();
                assignments.for_each(|instruction| self.answer(node, instruction));
            }
        }
    }

    fn run_pods(&mut self, node: &str) {
        let state = self.world.state.clone();
        for pod in state.pods_on(node) {
            match pod.meta().deletion {
                Some(_) => self.world.apply(vec![Write::remove(pod)]),
                None if pod.pod().unwrap().ready => {}
                None => self.world.run(pod.key(), node, true),
            }
        }
    }

    fn scrub(&mut self, instruction: &Instruction, mut report: ScrubReport) -> ScrubReport {
        if let Some(request) = &instruction.scrub {
            self.scrubs.insert(request.id);
            self.damaged_bytes *= u64::from(request.keep.is_none());
            report.id = Some(request.id);
            report.is_complete = !self.is_slow;
            report.damaged_bytes = self.damaged_bytes;
        }
        report
    }

    fn answer(&mut self, node: &str, instruction: &Instruction) {
        let assignment = &instruction.assignment;
        let (name, placement) = (&assignment.name, &assignment.placement);
        let mut report: Report = self.node(node).images.remove(name).unwrap_or_default();
        self.images += 1;
        report.image.get_or_insert(ImageId(self.images));
        report.run.get_or_insert(RunId(self.images));
        assert!(
            report.placement.iter().all(|old| old.version < placement.version || old == placement)
        );
        report.placement = Some(placement.clone());
        report.reserved_bytes = assignment.reserve_bytes;
        report.has_checksums = true;
        let history = report.history.get_or_insert_default().clone();
        let scrub = report.scrub.take().unwrap_or_default();
        report.scrub = (placement.primary == node).then(|| self.scrub(instruction, scrub));
        (report.proposal, report.links) = (None, BTreeMap::new());
        let peers =
            placement.copies.iter().filter(|(peer, _)| *peer != node && placement.primary == node);
        for (peer, recorded) in peers {
            let other = self.seen.nodes[peer].images.get(name).filter(|other| {
                !other.is_failed
                    && !self.off.contains(peer.as_str())
                    && assignment.peers.contains_key(peer)
                    && !other.history.as_ref().unwrap().is_ahead_of(&history)
            });
            let link = report.links.entry(peer.clone()).or_default();
            link.is_connected = other.is_some();
            match (*recorded, other.and_then(|other| other.image)) {
                (Some(_), None) => report.proposal = Some(Proposal::MarkStale(peer.clone())),
                (None, Some(_)) if self.is_slow => {
                    link.verified_bytes = Some(placement.size_bytes / 2)
                }
                (None, Some(id)) => report.proposal = Some(Proposal::MarkInSync(peer.clone(), id)),
                _ => {}
            }
        }
        let claims: Vec<_> = self.world.state.pods_on(node).flat_map(claims_of).collect();
        let is_used =
            claims.iter().any(|claim| image(&self.volume(&claim.name).to_value()) == Some(name));
        let is_written = placement.writer == report.run;
        let is_unclean = placement.is_new() || (placement.writer.is_some() && !is_written);
        if is_unclean || is_used != is_written {
            report.proposal = Some(if is_used { Proposal::Open } else { Proposal::Close });
        }
        if placement.primary == node {
            self.write(name, &mut report);
        }
        self.node(node).images.insert(name.clone(), report);
    }

    /// Takes a step if it can write, and gives the history to the copies that are or become in sync.
    fn write(&mut self, image: &str, primary: &mut Report) {
        let placement = primary.placement.clone().unwrap();
        let history = primary.history.as_mut().unwrap();
        let is_in_sync = |peer: &str| placement.in_sync_image(peer).is_some();
        let mut links = primary.links.iter();
        let is_open = placement.writer == primary.run;
        if is_open && links.all(|(peer, link)| link.is_connected || !is_in_sync(peer)) {
            *history = history.after_step(primary.run.unwrap());
        }
        for (peer, link) in &primary.links {
            if link.is_connected && link.verified_bytes.is_none() {
                self.node(peer).images.get_mut(image).unwrap().history = Some(history.clone());
            }
        }
    }
}
