//! `skiff compose run`: makes a pod from a service, with another command. It gets none of the service's requests, and is
//! never restarted.

use std::collections::BTreeSet;

use serde::Deserialize as _;
use serde_json::Value;
use skiff_api::k8s_openapi::api::core::v1::{Container, EnvVar, Pod, PodTemplateSpec};
use skiff_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use skiff_api::replicas::UNTIL_SUCCESS;
use skiff_api::{Key, Kind};
use skiff_engine::policy::anonymous;
use skiff_engine::policy::release::DEFAULT_HOSTNAME;
use skiff_node_contract::compose::{ANNOTATION, Options};
use skiff_objects::AnyObject as _;
use skiff_operations::objects::merge::LAST_APPLIED;
use skiff_operations::release::dependencies::add_dependencies;
use skiff_operations::release::{LABEL_VERSION, Stored, view};

use super::convert::{Step, Target};
use super::inspect::{self, Deployed};
use super::load::Variables;
use super::project::Project;
use super::up::{self, undeployed};
use super::{control, deploy, marks, text};
use crate::args::{ComposeRunArgs, Connection, ReleaseArgs, TargetArgs, UpArgs};
use crate::client::connect::Cluster;
use crate::json;
use crate::output::{error::CliError, print};
use crate::verbs::session;

/// What differs from the service.
struct Task<'a> {
    args: &'a ComposeRunArgs,
    command: &'a [String],
    variables: Variables,
}

pub(super) async fn run(
    connection: &Connection,
    cluster: &Cluster,
    args: &ComposeRunArgs,
) -> Result<(), CliError> {
    let (service, command) = inspect::service_and_command(&args.of);
    let task = Task {
        args,
        command,
        variables: deploy::given_variables(&args.of.env)?,
    };
    let deployed = Deployed::read(cluster, &args.of.project, service).await?;
    let name = &text::name(&service.concat());
    let known = Target {
        is_up: true,
        selected: deployed.names.clone(),
        ..Target::default()
    };
    let project = Project::read(&args.of.project)
        .ok()
        .filter(|project| project.defines(name));
    let steps = project
        .iter()
        .flat_map(|project| project.try_convert(&known).0.steps);
    let steps: Vec<Step> = steps.collect();
    let stored = deployed.selected().next();
    let disconnection = cluster.key(Kind::NetworkPolicy, &format!("{name}-no-network"));
    let mut objects = steps.iter().flat_map(|step| &step.unit.objects);
    if objects.any(|object| json::name(object) == &*disconnection.name)
        || cluster
            .client
            .get_opt::<Value>(&disconnection)
            .await?
            .is_some()
    {
        return Err(CliError::Usage(format!(
            "{name} has `network_mode: none`, which another pod would not get; use `skiff compose exec`"
        )));
    }
    if project.is_none() {
        deployed.check(cluster)?;
    }
    if !args.no_deps {
        // The standard output is the command's alone.
        let started = start_dependencies(connection, cluster, &deployed, &steps, args);
        print::as_notes(Box::pin(started)).await?;
    }
    let pod = match (&project, stored) {
        (Some(project), _)
            if stored.is_none()
                || args.build
                || Box::pin(undeployed::has_new_build(cluster, project, &steps, name)).await? =>
        {
            let mut up = up_args(args, service.to_vec());
            // Nothing is released, so an older commit replaces nothing.
            (up.no_deps, up.release.force) = (true, true);
            let prepared = undeployed::prepare(cluster, project, name, &up);
            let service = print::as_notes(Box::pin(prepared)).await?;
            service
                .workload()
                .map(|workload| task.pod(name, &workload.value))
        }
        (_, stored) => stored.map(|stored| task.owned_pod(stored)),
    };
    session::once::run(cluster, &pod.unwrap_or_default(), args.timeout).await
}

fn up_args(args: &ComposeRunArgs, services: Vec<String>) -> UpArgs {
    UpArgs {
        target: TargetArgs {
            project: args.of.project.clone(),
            ..TargetArgs::default()
        },
        services,
        build: args.build,
        release: ReleaseArgs {
            timeout: args.timeout,
            ..ReleaseArgs::default()
        },
        ..UpArgs::default()
    }
}

/// Starts the dependencies that are stopped, and deploys those that are missing. `steps` are the service and its
/// dependencies in the files. Those that run stay as they are, also if they are unhealthy.
async fn start_dependencies(
    connection: &Connection,
    cluster: &Cluster,
    deployed: &Deployed,
    steps: &[Step],
    args: &ComposeRunArgs,
) -> Result<(), CliError> {
    let services = steps.iter().filter(|step| step.unit.precedes.is_none());
    let mut needed: BTreeSet<String> = services.map(|step| step.unit.name.clone()).collect();
    needed.extend(deployed.names.iter().cloned());
    add_dependencies(&deployed.all, &mut needed);
    needed.retain(|name| !deployed.names.contains(name));
    let workload = |name: &str| marks::find(&deployed.all, &[Kind::Deployment, Kind::Pod], name);
    let is_defined = |name: &str| {
        steps
            .iter()
            .any(|step| step.unit.name == name && step.unit.precedes.is_none())
    };
    let missing: Vec<String> = needed
        .iter()
        .filter(|name| workload(name).is_null() && is_defined(name))
        .cloned()
        .collect();
    needed.retain(|name| view::start_patch(workload(name)).is_some());
    control::start(cluster, &deployed.all, &needed, args.timeout).await?;
    if missing.is_empty() {
        return Ok(());
    }
    let mut up = up_args(args, missing);
    up.no_deps = true;
    Box::pin(up::run(connection, &up)).await
}

impl Task<'_> {
    /// The pod for a deployed service. It goes with its service if this command is killed.
    fn owned_pod(&self, (key, workload): &Stored) -> Pod {
        // A stored pod also has its node, and what admission has added.
        let applied = serde_json::from_str(json::annotation(workload, LAST_APPLIED));
        let applied: Option<Value> = applied.ok().filter(|_| key.kind == Kind::Pod);
        let mut pod = self.pod(&key.name, applied.as_ref().unwrap_or(workload));
        pod.metadata.owner_references = Some(vec![owner(key, workload)]);
        pod
    }

    fn pod(&self, service: &str, workload: &Value) -> Pod {
        let template = PodTemplateSpec::deserialize(view::pod(workload)).unwrap_or_default();
        let mut spec = template.spec.unwrap_or_default();
        spec.restart_policy = Some("Never".to_owned());
        spec.containers.truncate(1);
        let volumes = spec.volumes.iter_mut().flatten();
        for volume in volumes.filter(|one| one.name.starts_with(anonymous::PREFIX)) {
            volume.persistent_volume_claim = None;
            volume.empty_dir = Some(Default::default());
        }
        spec.containers.iter_mut().for_each(|one| self.change(one));
        let mut metadata = metadata(
            service,
            template.metadata.unwrap_or_default(),
            self.args.of.user.as_ref(),
        );
        // A second RabbitMQ with the service's hostname would open its data.
        if metadata
            .annotations
            .as_mut()
            .and_then(|all| all.remove(DEFAULT_HOSTNAME))
            .is_some()
        {
            spec.hostname = None;
        }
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
        container.tty = Some(inspect::wants_terminal(&self.args.of));
        container.working_dir = self
            .args
            .of
            .workdir
            .clone()
            .or(container.working_dir.take());
        if let (Some(_), Some(security)) = (&self.args.of.user, &mut container.security_context) {
            (security.run_as_user, security.run_as_group) = (None, None);
        }
        let mut command = self.command;
        if let Some(entrypoint) = &self.args.entrypoint {
            let (mut words, _) = text::split(entrypoint).unwrap_or_default();
            // An empty entrypoint removes the image's, so that the command runs by itself.
            if words.is_empty() {
                words = std::mem::take(&mut command).to_vec();
            }
            container.command = Some(words.into_iter().map(text::literal).collect());
            container.args = None;
        }
        if !command.is_empty() {
            container.args = Some(command.iter().cloned().map(text::literal).collect());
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

fn owner(key: &Key, workload: &Value) -> OwnerReference {
    OwnerReference {
        api_version: key.kind.info().api_version().to_string(),
        kind: key.kind.info().name.to_string(),
        name: key.name.to_string(),
        uid: workload.metadata().uid().to_owned(),
        ..OwnerReference::default()
    }
}

/// Keeps the labels of the service's networks, but not its names and checks.
fn metadata(service: &str, template: ObjectMeta, user: Option<&String>) -> ObjectMeta {
    let name = text::distinct_name(&format!("{service}-run"));
    let mut labels = template.labels.unwrap_or_default();
    labels.retain(|label, _| ![marks::LABEL, LABEL_VERSION].contains(&label.as_str()));
    labels.insert("app".to_owned(), name.clone());
    let mut annotations = template.annotations.unwrap_or_default();
    annotations.remove(UNTIL_SUCCESS);
    let text = annotations.entry(ANNOTATION.to_owned()).or_default();
    let inherited: Options = serde_json::from_str(text).unwrap_or_default();
    let options = Options {
        own_names: Vec::new(),
        image_health: None,
        attached: true,
        user: user.or(inherited.user.as_ref()).cloned(),
        ..inherited
    };
    *text = serde_json::json!(options).to_string();
    ObjectMeta {
        generate_name: Some(format!("{name}-")),
        labels: Some(labels),
        annotations: Some(annotations),
        ..ObjectMeta::default()
    }
}
