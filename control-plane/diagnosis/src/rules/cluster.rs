//! Rules about the cluster's own parts: machines, addresses, volumes, backups, certificates and controllers. Each of
//! these problems is its own symptom, so the rules state it as a finding.

mod addresses;
mod backups;
mod certificates;
mod drills;
mod extensions;
mod images;
mod machines;
mod releases;
mod replication;
mod settings;
mod storage;
pub(crate) mod unprotected;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use skiff_api::finding::{Cause, Finding, Reference, Severity};
use skiff_api::gateway::APPROVED;
use skiff_api::observation::NodeHealth;
use skiff_api::{Key, Kind, Object};
use skiff_engine::controllers::Panicked;
use skiff_objects::Parse as _;

use super::Classifier;
use crate::alerts;
use crate::edit::Edit;
use crate::observe::{Answer, Inquiry};
use crate::problem::{Problem, warning};

/// How many nodes are asked for the time, beside the servers.
const CLOCKS_MAX: usize = 8;

/// The findings that are derived for all objects at once, by object.
pub(super) type Findings = OnceCell<BTreeMap<Reference, Vec<Finding>>>;

impl Classifier<'_> {
    fn all_findings(&self) -> &BTreeMap<Reference, Vec<Finding>> {
        self.findings.get_or_init(|| {
            let state = self.state;
            let mut all = addresses::find(state, &self.observed.address_problems, self.now);
            all.extend(replication::find(state, self.now));
            all.extend(storage::find(state, self.now));
            all.extend(extensions::find(state));
            all.extend(backups::find(state, self.now));
            all.extend(unprotected::find(state, self.now));
            all.extend(drills::find(state, self.now));
            all.extend(releases::find(state, self.now));
            all.extend(settings::find(state));
            all.extend(alerts::failing(state));
            all.extend(certificates::of_users(state, self.now));
            all.extend(machines::quorum(state, self.observed));
            all.extend(machines::upgrade(self.observed));
            all.extend(self.observed.ca_expires.and_then(|end| certificates::of_ca(end, self.now)));
            let mut by_object: BTreeMap<Reference, Vec<Finding>> = BTreeMap::new();
            for finding in all {
                by_object.entry(finding.object.clone()).or_default().push(finding);
            }
            by_object
        })
    }

    pub(super) fn findings_about(&self, object: &Reference) -> Vec<Problem> {
        self.all_findings().get(object).into_iter().flatten().cloned().map(Problem::from).collect()
    }

    /// The problems that a survey does not reach from its objects. The caller checks the permissions.
    pub(crate) fn cluster(&self) -> Vec<Problem> {
        let is_reached = |reference: &Reference| {
            ["Service", "PersistentVolumeClaim"].contains(&reference.kind.as_str())
        };
        let others = self.all_findings().keys().filter(|reference| !is_reached(reference));
        let mut found: Vec<_> =
            others.flat_map(|reference| self.findings_about(reference)).collect();
        found.extend(self.observed.panics.iter().map(|panic| self.panic(panic)));
        if self.viewer.is_admin() {
            found.extend(images::find(self.state).into_iter().map(Problem::from));
            found.extend(
                self.observed.server_addresses.keys().flat_map(|name| self.server_machine(name)),
            );
        }
        found
    }

    pub(crate) fn server(&self, name: &str) -> Vec<Problem> {
        let address = self.observed.server_addresses.get(name).map_or("", String::as_str);
        let mut found = self.findings_about(&Reference::server(name));
        for problem in &mut found {
            problem.field = Some("--advertise".into());
            problem.evidence.push(format!("The other servers dial it at {address}. If its address has changed, restart it with the new one."));
        }
        found.extend(self.server_machine(name));
        if found.is_empty() {
            self.checked("It is a member of the cluster, and no fault of it is known.");
        }
        found
    }

    fn server_health(&self, name: &str) -> Option<NodeHealth> {
        let Some(Answer::Server(health)) = self.ask(Inquiry::Server(name.to_owned())) else {
            return None;
        };
        Some(health)
    }

    fn server_machine(&self, name: &str) -> Vec<Problem> {
        let Some(health) = self.server_health(name) else {
            self.unchecked(format!("the disk of server {name}, which did not answer"));
            return Vec::new();
        };
        let mut found: Vec<_> =
            machines::disk(Reference::server(name), &health.disks).into_iter().collect();
        let node = self.state.get(&Key::cluster(Kind::Node, name)).and_then(Object::node);
        if !node.is_some_and(|view| view.ready) {
            found.extend(self.system(&Reference::server(name), &health));
        }
        found.into_iter().map(Problem::from).collect()
    }

    /// How far the clocks of the servers and of some nodes are ahead of the leader's, once for each machine.
    fn skews(&self) -> Vec<(&str, i64)> {
        let servers = self.observed.server_addresses.keys();
        let is_server =
            |node: &&Object| servers.clone().any(|name| self.observed.shares_machine(name, node));
        let nodes = self.state.list(Kind::Node, None).filter(|node| !is_server(node));
        let of_nodes = nodes.take(CLOCKS_MAX).filter_map(|node| {
            let name = &node.key().name;
            let Answer::Node(health) = self.ask(Inquiry::Node(name.clone()))? else {
                return None;
            };
            Some((&**name, health.skew_millis?))
        });
        let of_servers = servers
            .clone()
            .filter_map(|name| Some((&**name, self.server_health(name)?.skew_millis?)));
        of_servers.chain(of_nodes).collect()
    }

    /// The findings about a machine's clock and updates.
    fn system(&self, machine: &Reference, health: &NodeHealth) -> Vec<Finding> {
        let clock =
            health.skew_millis.and_then(|skew| machines::clock(machine, skew, &self.skews()));
        let reboot = health.is_reboot_required.then(|| machines::reboot(machine));
        let package = health.is_package_unused.then(|| machines::package(machine));
        clock.into_iter().chain(reboot).chain(package).collect()
    }

    pub(super) fn node(&self, node: &Object) -> Vec<Problem> {
        let key = node.key();
        let Some(view) = node.node() else {
            return Vec::new();
        };
        let health = view.ready.then(|| self.node_health(&key.name)).flatten();
        let mut findings = machines::node(
            self.state,
            node,
            health.as_ref().map(|health| health.disks),
            self.observed,
            self.now,
        );
        let is_sound = findings.is_empty();
        findings.extend(health.iter().flat_map(|health| self.system(&key.into(), health)));
        let mut found: Vec<_> = findings.into_iter().map(Problem::from).collect();
        if is_sound && view.ready {
            self.check_docker(&key.name);
            self.checked("It is ready, and reports no fault of its network or disks.");
        }
        if view.unschedulable {
            let summary = format!("Node {} is cordoned, and takes no new pods.", key.name);
            let problem = Problem::new(Cause::NodeCordoned, key, "spec.unschedulable", summary);
            let uncordon = Edit::of(node).set("/spec/unschedulable", ()).testable();
            found.push(problem.info().fix(format!("skiff uncordon {}", key.name)).or_try(uncordon));
        }
        found.extend(unapproved_gateway(node));
        found
    }

    pub(super) fn expiry(&self, secret: &Object) -> Option<Problem> {
        let certificate = self.certificate(secret)??;
        let mut problem = Problem::from(certificates::of_secret(secret, &certificate, self.now)?);
        problem.summary = format!("Secret {}: {}", secret.key().name, problem.evidence.pop()?);
        Some(problem)
    }

    pub(super) fn panics_on(&self, key: &Key) -> Vec<Problem> {
        let own = self.observed.panics.iter().filter(|panic| panic.key.as_ref() == Some(key));
        own.map(|panic| self.panic(panic)).collect()
    }

    fn panic(&self, panicked: &Panicked) -> Problem {
        let Panicked { controller, count, .. } = panicked;
        let (object, severity, extent) = match &panicked.key {
            Some(key) => (key.into(), Severity::Warning, "Only this object is affected"),
            None => (Reference::cluster(), Severity::Critical, "Its work is not done"),
        };
        let evidence = format!(
            "The controller {controller} has panicked {count} time(s), and is retried. {extent}."
        );
        let remedy = "This is a bug in Skiff. Take back the last change, and report it with the leader's log.";
        let problem = Problem::from(Finding {
            severity,
            since: Some(panicked.since.rfc3339()),
            ..warning(Cause::ControllerFailing, object, &evidence, remedy.to_owned())
        });
        // The message may quote any object.
        problem.seen_all(self.viewer.is_admin().then(|| panicked.message.clone()))
    }
}

fn runs_gateway(node: &Object) -> bool {
    node.annotation("network.skiff.io/gateway").is_some()
}

/// The problem of a node whose gateway no administrator has approved.
pub(super) fn unapproved_gateway(node: &Object) -> Option<Problem> {
    if node.meta().labels.get(APPROVED) == Some("true") || !runs_gateway(node) {
        return None;
    }
    let name = &node.key().name;
    let summary = format!(
        "The gateway on node {name} is not approved, so it has no certificates and gives Ingresses no address."
    );
    let field = format!("metadata.labels.{APPROVED}");
    let problem =
        Problem::new(Cause::GatewayNotApproved, &Key::cluster(Kind::Node, name), &field, summary);
    Some(problem.info().fix(format!("skiff label node {name} {APPROVED}=true")))
}
