//! `skiff compose run`: makes a pod from a service as it is deployed, with another command. It gets none of the
//! service's requests, and is never restarted.

use serde::Deserialize as _;
use serde_json::Value;
use skiff_api::k8s_openapi::api::core::v1::{Container, EnvVar, Pod, PodTemplateSpec};
use skiff_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use skiff_api::{Key, Kind};
use skiff_engine::policy::anonymous;
use skiff_node_contract::compose::{ANNOTATION, Options};
use skiff_objects::AnyObject as _;
use skiff_operations::objects::merge::LAST_APPLIED;
use skiff_operations::release::{LABEL_VERSION, view};

use super::load::Variables;
use super::{deploy, inspect, marks, text};
use crate::args::ComposeRunArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::verbs::session;

/// What differs from the service.
struct Task<'a> {
    entrypoint: Option<&'a str>,
    command: &'a [String],
    variables: Variables,
    has_terminal: bool,
}

pub(super) async fn run(cluster: &Cluster, args: &ComposeRunArgs) -> Result<(), CliError> {
    let ((key, workload), command) = inspect::service_and_command(cluster, &args.of).await?;
    let name = &key.name;
    let disconnection = cluster.key(Kind::NetworkPolicy, &format!("{name}-no-network"));
    if cluster
        .client
        .get_opt::<Value>(&disconnection)
        .await?
        .is_some()
    {
        return Err(CliError::Usage(format!(
            "{name} has `network_mode: none`, which another pod would not get; use `skiff compose exec`"
        )));
    }
    let task = Task {
        entrypoint: args.entrypoint.as_deref(),
        command,
        variables: deploy::given_variables(&args.env)?,
        has_terminal: inspect::wants_terminal(&args.of),
    };
    session::once::run(cluster, &task.pod(&key, &workload), args.timeout).await
}

impl Task<'_> {
    fn pod(&self, key: &Key, workload: &Value) -> Pod {
        // A stored pod also has its node, and what admission has added.
        let applied = serde_json::from_str(json::annotation(workload, LAST_APPLIED));
        let applied: Option<Value> = applied.ok().filter(|_| key.kind == Kind::Pod);
        let template =
            PodTemplateSpec::deserialize(view::pod(applied.as_ref().unwrap_or(workload)));
        let template = template.unwrap_or_default();
        let mut spec = template.spec.unwrap_or_default();
        spec.restart_policy = Some("Never".to_owned());
        spec.containers.truncate(1);
        let volumes = spec.volumes.iter_mut().flatten();
        for volume in volumes.filter(|one| one.name.starts_with(anonymous::PREFIX)) {
            volume.persistent_volume_claim = None;
            volume.empty_dir = Some(Default::default());
        }
        spec.containers.iter_mut().for_each(|one| self.change(one));
        let mut metadata = metadata(&key.name, template.metadata.unwrap_or_default());
        // It goes with its service if this command is killed.
        metadata.owner_references = Some(vec![OwnerReference {
            api_version: key.kind.info().api_version().to_string(),
            kind: key.kind.info().name.to_string(),
            name: key.name.to_string(),
            uid: workload.metadata().uid().to_owned(),
            ..OwnerReference::default()
        }]);
        Pod {
            metadata,
            spec: Some(spec),
            status: None,
        }
    }

    fn change(&self, container: &mut Container) {
        container.ports = None;
        container.startup_probe = None;
        container.readiness_probe = None;
        container.liveness_probe = None;
        container.stdin = Some(true);
        container.stdin_once = Some(true);
        container.tty = Some(self.has_terminal);
        if let Some(program) = self.entrypoint {
            container.command = Some(vec![text::literal(program.to_owned())]);
            container.args = None;
        }
        if !self.command.is_empty() {
            container.args = Some(self.command.iter().cloned().map(text::literal).collect());
        }
        let all = container.env.get_or_insert_default();
        all.retain(|one| !self.variables.contains_key(&one.name));
        all.extend(self.variables.iter().map(|(name, value)| EnvVar {
            name: name.clone(),
            value: Some(text::literal(value.clone())),
            value_from: None,
        }));
    }
}

/// Keeps the labels of the service's networks, but not its names and checks.
fn metadata(service: &str, template: ObjectMeta) -> ObjectMeta {
    let name = text::distinct_name(&format!("{service}-run"));
    let mut labels = template.labels.unwrap_or_default();
    labels.retain(|label, _| ![marks::LABEL, LABEL_VERSION].contains(&label.as_str()));
    labels.insert("app".to_owned(), name.clone());
    let mut annotations = template.annotations.unwrap_or_default();
    if let Some(text) = annotations.get_mut(ANNOTATION) {
        let options = Options {
            own_names: Vec::new(),
            image_health: None,
            ..serde_json::from_str(text).unwrap_or_default()
        };
        *text = serde_json::json!(options).to_string();
    }
    ObjectMeta {
        generate_name: Some(format!("{name}-")),
        labels: Some(labels),
        annotations: Some(annotations),
        ..ObjectMeta::default()
    }
}
