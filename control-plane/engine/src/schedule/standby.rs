//! Decides which services of projects a node could take over, and which of their images it pulls beforehand: a registry may
//! drop a digest at any time. Volumes exclude no node, because a restore or a new copy can move them anywhere.

use std::collections::BTreeSet;

use skiff_api::image::ImageName;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{AnyObject as _, Parse as _, Pod, ServiceAccount};

use super::daemon::{DaemonEligibility, daemon_eligibility};
use crate::State;
use crate::policy::release::{self, COMPOSE_PROJECT, Outcome, Record, Release};
use crate::policy::{images, replicated, service_account};

/// The current release, and the one to which a plain rollback returns.
const RECENT_RELEASES: usize = 2;

/// A service that a node could take over. Its images are named by their digests.
#[derive(Debug, PartialEq, Eq)]
pub struct Service {
    /// Its workload.
    pub workload: Key,
    /// The image that its next pod gets.
    pub current: Option<String>,
    /// That image, and those of the newest releases.
    pub recent: BTreeSet<String>,
    /// The images of the other good releases.
    pub older: BTreeSet<String>,
    /// The Secrets with which its pods pull.
    pub logins: Vec<Key>,
}

/// The services with such images. A node that takes no new pods has none, and so gets no logins.
#[must_use]
pub fn services(state: &State, node: &Object) -> Vec<Service> {
    let mut services = Vec::new();
    if node.node().is_none_or(|view| view.unschedulable) {
        return services;
    }
    for (stored, record) in release::records(state, None) {
        let names: BTreeSet<_> =
            record.items.iter().flat_map(|release| release.images.keys()).collect();
        let workloads = names.into_iter().filter_map(|name| workload(state, stored, name));
        services.extend(workloads.filter_map(|workload| service(state, node, &record, workload)));
    }
    services
}

/// The images of a pod that a failover could bring to a node.
#[derive(Debug, PartialEq, Eq)]
pub struct Successor {
    /// The canonical names of those that were loaded into the cluster.
    pub loaded: BTreeSet<String>,
    /// Those that it pulls.
    pub pulled: BTreeSet<String>,
    /// The Secrets with which it does.
    pub logins: Vec<Key>,
}

/// The images of the pods that use the volumes of which a node has a copy.
#[must_use]
pub fn successors(state: &State, node: &str) -> Vec<Successor> {
    let records: BTreeSet<String> =
        images::objects(state).filter_map(images::parse).map(|record| record.canonical()).collect();
    let successor = |object: &Object| {
        let pod = object.parse::<Pod>();
        let mut own = Successor {
            loaded: BTreeSet::new(),
            pulled: BTreeSet::new(),
            logins: logins(state, &object.key().namespace, &pod),
        };
        for container in pod.spec().init_containers().iter().chain(pod.spec().containers()) {
            let canonical = ImageName::parse(container.image()).canonical();
            if records.contains(&canonical) {
                own.loaded.insert(canonical);
            } else if container.image_pull_policy() != "Never" {
                own.pulled.insert(container.image().to_owned());
            }
        }
        own
    };
    replicated::users_of_copies(state, node).map(successor).collect()
}

/// The workload of a service, in the project of a record.
fn workload<'a>(state: &'a State, record: &Object, service: &str) -> Option<&'a Object> {
    let project = record.meta().labels.get(release::LABEL);
    [Kind::Deployment, Kind::CronJob, Kind::Pod]
        .into_iter()
        .filter_map(|kind| state.get(&Key::new(kind, &record.key().namespace, service)))
        .find(|workload| workload.meta().labels.get(COMPOSE_PROJECT) == project)
}

fn service(state: &State, node: &Object, record: &Record, workload: &Object) -> Option<Service> {
    let key = workload.key();
    let value = workload.to_value();
    let pod = value.pod(key.kind)?;
    let container = pod.spec().containers().first()?;
    if container.image_pull_policy() == "Never"
        || daemon_eligibility(pod.spec())(node) != DaemonEligibility::Wanted
    {
        return None;
    }
    let pinned = |name: &str| ImageName::parse(name).digest.map(|_| name.to_owned());
    let image = |release: &Release| pinned(&release.images.get(&*key.name)?.name);
    let current = pinned(container.image());
    let running = record.attempts().filter(|attempt| attempt.outcome == Outcome::Running);
    let newest = running.chain(record.good().take(RECENT_RELEASES));
    let recent: BTreeSet<_> = newest.filter_map(image).chain(current.clone()).collect();
    let older: BTreeSet<_> =
        record.good().filter_map(image).filter(|name| !recent.contains(name)).collect();
    let has_images = !(recent.is_empty() && older.is_empty());
    has_images.then(|| Service {
        workload: key.clone(),
        current,
        recent,
        older,
        logins: logins(state, &key.namespace, pod),
    })
}

/// A pod's own pull secrets, or else those of its ServiceAccount.
fn logins(state: &State, namespace: &str, pod: &Pod) -> Vec<Key> {
    let account = Key::new(Kind::ServiceAccount, namespace, service_account::name(pod));
    let account: ServiceAccount = state.get(&account).map(Object::parse).unwrap_or_default();
    let own = pod.spec().image_pull_secrets();
    let named = if own.is_empty() { account.image_pull_secrets() } else { own };
    named.iter().map(|login| Key::new(Kind::Secret, namespace, login.name())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use skiff_api::Revision;

    use super::*;

    /// The services of a node with this spec, if `web` has this pod spec and belongs to this project.
    fn of(node: &Value, mut pod: Value, project: &str) -> Vec<Service> {
        let release =
            |(name, outcome)| json!({"outcome": outcome, "images": {"web": {"name": name}}});
        let releases = [
            ("web:1", "Succeeded"),
            ("web@2", "Succeeded"),
            ("web@3", "Succeeded"),
            ("web@4", "TakenBack"),
            ("web@5", "Succeeded"),
            ("web@6", "Running"),
        ];
        let record = json!({"items": releases.map(release)}).to_string();
        let meta = |name: &str, label: &str, value: &str| json!({"namespace": "shop", "name": name, "labels": {label: value}});
        pod["containers"] = json!([{"name": "web", "image": "web@7"}]);
        let objects = [
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n", "labels": {"zone": "a"}}, "spec": node}),
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta("releases.shop", release::LABEL, "shop"), "data": {"releases": record}}),
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta("web", COMPOSE_PROJECT, project), "spec": {"template": {"spec": pod}}}),
            json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"namespace": "shop", "name": "default"}, "imagePullSecrets": [{"name": "shared"}]}),
        ];
        let objects = objects.map(|value| Object::from_value(value).unwrap());
        let node = objects[0].clone();
        services(&State::restore(Revision(1), objects), &node)
    }

    #[test]
    fn a_node_keeps_the_digests_of_the_good_releases_and_of_the_running_attempt() {
        let expected = Service {
            workload: Key::new(Kind::Deployment, "shop", "web"),
            current: Some("web@7".into()),
            recent: ["web@3", "web@5", "web@6", "web@7"].map(String::from).into(),
            older: ["web@2".to_owned()].into(),
            logins: vec![Key::new(Kind::Secret, "shop", "shared")],
        };
        assert_eq!(of(&json!({}), json!({}), "shop"), [expected]);
    }

    #[test]
    fn only_a_node_that_could_get_the_pod_gets_its_logins() {
        let tainted = json!({"taints": [{"key": "gpu", "effect": "NoSchedule"}]});
        let zone = |zone: &str| json!({"nodeSelector": {"zone": zone}});
        #[rustfmt::skip]
        let cases = [
            ("its own login", json!({}), json!({"imagePullSecrets": [{"name": "own"}]}), "shop", "own"),
            ("selected", json!({}), zone("a"), "shop", "shared"),
            ("not selected", json!({}), zone("b"), "shop", ""),
            ("cordoned", json!({"unschedulable": true}), json!({}), "shop", ""),
            ("tainted", tainted, json!({}), "shop", ""),
            ("another project's workload", json!({}), json!({}), "blog", ""),
        ];
        for (name, node, pod, project, expected) in cases {
            let logins = of(&node, pod, project).into_iter().flat_map(|service| service.logins);
            let logins: String = logins.map(|key| key.name.to_string()).collect();
            assert_eq!(logins, expected, "{name}");
        }
    }
}
