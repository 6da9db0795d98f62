//! Adapts a release to what the anonymous volumes hold: a service whose volume has files stops before it is replaced, and
//! files that would be deleted with a pod of an earlier version are carried over to their claim, or else kept.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skiff_api::exclusive::EXCLUSIVE_VOLUMES;
use skiff_api::{Key, Kind, protocol};
use skiff_client::{ListOptions, Patch, Request, WriteOptions};
use skiff_engine::policy::anonymous::{CARRIED_FROM, REPLACE, Replacement, has_files};
use skiff_engine::policy::volume::SELECTED_NODE;
use skiff_node_contract::inspection::KEEP_VOLUMES;
use skiff_objects::{Pod, Volume};
use skiff_operations::release::view::{self, Template, claim};
use skiff_operations::release::{Basis, Stored};

use crate::client::connect::Cluster;
use crate::compose::convert::anonymous::pod_name;
use crate::compose::convert::{Conversion, OrderedService, VOLUME};
use crate::compose::marks;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// The pods whose anonymous volumes are kept, each with the content of [`KEEP_VOLUMES`].
#[derive(Debug, Default)]
pub(super) struct Keeping(Vec<(Key, BTreeMap<String, String>)>);

/// A service that is about to be released.
struct Service<'a> {
    step: &'a mut OrderedService,
    /// The claims that the conversion has made.
    claims: &'a mut Vec<Value>,
    live: &'a [Stored],
    wanted: Template,
    running: Template,
}

fn claim_name(volume: &Volume) -> Option<&str> {
    volume.persistent_volume_claim().claim_name_opt()
}

/// Changes the conversion, and says what happens to each volume.
pub(super) async fn prepare(
    cluster: &Cluster,
    conversion: &mut Conversion,
    live: &[Stored],
    starts_empty: bool,
) -> Result<Keeping, CliError> {
    let mut keeping = Keeping::default();
    for step in &mut conversion.steps {
        let name = &step.unit.name;
        if step.unit.precedes.is_some() {
            continue;
        }
        let running = marks::find(live, &[Kind::Deployment, Kind::Pod], name);
        let mut service = Service {
            wanted: step.unit.objects.first().map(Template::of).unwrap_or_default(),
            running: Template::of(running),
            step,
            claims: &mut conversion.shared,
            live,
        };
        if service.may_have_unclaimed_files() {
            for pod in pods(cluster, &service.step.unit.name).await? {
                let filled = filled_paths(cluster, &pod).await;
                if filled.is_none() && !starts_empty {
                    return Err(CliError::Usage(format!(
                        "node {} does not say whether {} has files in anonymous volumes; wait for it, or pass --start-empty",
                        pod.spec().node_name(),
                        service.step.unit.name
                    )));
                }
                keeping.0.extend(service.carry_over(cluster, &pod, filled));
            }
        }
        service.respect_files();
    }
    Ok(keeping)
}

/// The anonymous claims of the services that have become `disposable`, whose files the user has thereby given up.
pub(super) fn disposable_claims(conversion: &Conversion, basis: &Basis) -> Vec<String> {
    let is_disposable = |name: &str| {
        conversion.steps.iter().any(|step| step.unit.name == name && step.unit.is_disposable)
    };
    basis
        .workloads()
        .iter()
        .filter(|(key, _)| is_disposable(&key.name))
        .flat_map(|(_, workload)| Template::of(workload).anonymous().into_values())
        .filter_map(|volume| claim_name(&volume).map(str::to_owned))
        .collect()
}

/// A service's pods that are on a node, and not being deleted.
async fn pods(cluster: &Cluster, service: &str) -> Result<Vec<Pod>, CliError> {
    let own = ListOptions::labels(format!("app={service}"));
    let listed = cluster.client.list::<Pod>(Kind::Pod, Some(&cluster.namespace), &own);
    let mut pods = listed.await?.items;
    pods.retain(|pod| pod.spec().has_node_name() && !pod.metadata().has_deletion_timestamp());
    Ok(pods)
}

/// The paths of a pod's anonymous volumes that have files, if its node answers.
async fn filled_paths(cluster: &Cluster, pod: &Pod) -> Option<Vec<String>> {
    let request = Request::get(protocol::VOLUMES_ANONYMOUS).query("pod", pod.metadata().name());
    cluster.client.json(request.query("namespace", &cluster.namespace)).await.ok()
}

impl Service<'_> {
    /// Whether it runs as an earlier version has converted it, and has volumes that such a pod takes with it.
    fn may_have_unclaimed_files(&self) -> bool {
        let has_volumes = |template: &Template| !template.image().volumes.is_empty();
        let has_scratch = self.running.spec().volumes().iter().any(Volume::has_empty_dir);
        let is_former = self.running.anonymous().is_empty() && !has_volumes(&self.running);
        self.running.container().exists()
            && is_former
            && !self.step.unit.is_disposable
            && (has_scratch || has_volumes(&self.wanted))
    }

    /// Plans what becomes of one pod's anonymous volumes.
    fn carry_over(
        &mut self,
        cluster: &Cluster,
        pod: &Pod,
        filled: Option<Vec<String>>,
    ) -> Option<(Key, BTreeMap<String, String>)> {
        let name = pod.metadata().name();
        let mut paths = self.wanted.anonymous().into_keys().collect::<Vec<_>>();
        paths.extend(filled.iter().flatten().cloned());
        let names: BTreeMap<_, _> =
            paths.into_iter().map(|path| (path.clone(), pod_name(&path))).collect();
        let service = self.step.unit.name.clone();
        let node = pod.spec().node_name();
        for (path, directory) in &names {
            let has_files = filled.as_ref().map(|all| all.contains(path));
            // A program may write its files only when it stops.
            let is_due = has_files.is_some_and(|has_files| has_files || !self.starts_first());
            let source = format!("{name}/{directory}");
            if is_due && self.claim_from(path, &source, node) {
                print::note(&format!("The files of {service} in {path} are carried over."));
            } else if has_files != Some(false) {
                let uid = pod.metadata().uid();
                print::warning(&format!(
                    "the files of container {name} in {path} cannot be carried over; node {node} keeps them in volumes/{uid}-{directory}, see `skiff volume ls -A`"
                ));
            }
        }
        let volumes: Vec<_> = self.wanted.anonymous().into_values().collect();
        if self.step.unit.route.sites().next().is_some() && self.writes_only(&volumes) {
            for claim in volumes.iter().filter_map(claim_name) {
                self.annotate(claim, REPLACE, Replacement::Always.text());
            }
        }
        (!names.is_empty()).then(|| (cluster.key(Kind::Pod, name), names))
    }

    /// Whether these are all of its claims and host paths.
    fn writes_only(&self, volumes: &[Volume]) -> bool {
        let mut others =
            self.wanted.spec().volumes().iter().filter(|volume| !volumes.contains(volume));
        !self.step.unit.is_on_node && others.all(|volume| claim_name(volume).is_none())
    }

    /// Has the claim at a path begin with the directory `source`. Returns false if it has another.
    fn claim_from(&mut self, path: &str, source: &str, node: &str) -> bool {
        let volume = self.wanted.anonymous().remove(path);
        let Some(name) = volume.as_ref().and_then(claim_name) else {
            return false;
        };
        let stored = claim(self.live, name);
        let found = self.claims.iter().find(|claim| json::name(claim) == name);
        let former = stored.or(found).map_or("", |claim| json::annotation(claim, CARRIED_FROM));
        if former != source && (stored.is_some() || !former.is_empty()) {
            return false;
        }
        self.annotate(name, CARRIED_FROM, source);
        self.annotate(name, SELECTED_NODE, node);
        self.stop_first();
        true
    }

    /// Annotates a claim, which has an effect only if it is new.
    fn annotate(&mut self, claim: &str, name: &str, value: &str) {
        let found = self.claims.iter_mut().find(|other| json::name(other) == claim);
        let meta = found.and_then(|claim| claim.get_mut("metadata"));
        if let Some(annotations) = meta.and_then(|meta| json::map_at(meta, "annotations")) {
            annotations.insert(name.to_owned(), value.into());
        }
    }

    fn starts_first(&self) -> bool {
        let workload = self.step.unit.objects.first();
        workload.is_some_and(view::starts_first)
    }

    fn stop_first(&mut self) {
        let workload = self.step.unit.objects.first_mut();
        if let Some(strategy) = workload.and_then(|workload| workload.pointer_mut("/spec/strategy"))
        {
            *strategy = json!({"type": "Recreate"});
        }
    }

    fn effect_of_new(&self, claim: &str) -> &'static str {
        let found = self.claims.iter().find(|other| json::name(other) == claim);
        match found.and_then(Replacement::of) {
            Some(Replacement::Always) => {
                "It still fails over, and then starts without those files."
            }
            Some(Replacement::IfEmpty) | None => {
                "Once that has files, it stays on their node, unless its x-skiff has `disposable: true`."
            }
        }
    }

    /// Makes it exclusive if an anonymous claim has files, and says what each claim means for it.
    fn respect_files(&mut self) {
        let service = self.step.unit.name.clone();
        let wanted = self.wanted.anonymous();
        for (path, volume) in &wanted {
            let Some(name) = claim_name(volume) else {
                continue;
            };
            let Some(stored) = claim(self.live, name) else {
                let effect = self.effect_of_new(name);
                print::note(&format!("{service} keeps {path} in the volume {name}. {effect}"));
                continue;
            };
            if !has_files(stored) {
                continue;
            }
            let mut effects = Vec::new();
            if Replacement::of(stored) == Some(Replacement::IfEmpty) {
                effects.push("tie it to their node");
            }
            if self.starts_first() && !self.wanted.annotations().has(EXCLUSIVE_VOLUMES) {
                effects.push("make an update interrupt it");
                self.stop_first();
            }
            warn_of_files(&service, path, &effects, json::annotation(stored, VOLUME));
        }
    }
}

fn warn_of_files(service: &str, path: &str, effects: &[&str], volume: &str) {
    if !effects.is_empty() {
        print::warning(&format!(
            "{service} has files in the anonymous volume {path}, which {}; if it does not need them, set `disposable: true` in its x-skiff; a named volume with `name: {volume}` takes them over",
            effects.join(" and ")
        ));
    }
}

impl Keeping {
    /// Tells the pods' nodes, before the pods are replaced.
    pub(super) async fn announce(&self, cluster: &Cluster) -> Result<(), CliError> {
        for (pod, names) in &self.0 {
            let annotations = json!({KEEP_VOLUMES: json!(names).to_string()});
            let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
            let options = WriteOptions::default();
            let _: Value = cluster.client.patch(pod, None, &patch, &options).await?;
        }
        Ok(())
    }
}
