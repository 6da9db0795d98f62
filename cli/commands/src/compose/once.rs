//! `skiff compose run`: makes a pod from a service, with another command. It gets none of the service's requests, and is
//! never restarted.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_api::replicas::UNTIL_SUCCESS;
use skiff_engine::policy::anonymous;
use skiff_node_contract::compose::{ANNOTATION, Options};
use skiff_objects::{AnyObject as _, Container, EnvVar, ObjectMeta, Pod};
use skiff_operations::objects::merge::LAST_APPLIED;
use skiff_operations::release::dependencies::add_dependencies;
use skiff_operations::release::{LABEL_VERSION, Stored, view};
use skiff_records::release::DEFAULT_HOSTNAME;

use super::convert::{Destination, OrderedService, Secrecy};
use super::inspect::{self, Deployed};
use super::up::{self, undeployed};
use super::{control, deploy, marks, text, variables};
use crate::args::{ComposeRunArgs, Connection, ReleaseArgs, TargetArgs, UpArgs};
use crate::client::connect::Cluster;
use crate::json;
use crate::output::{error::CliError, print};
use crate::verbs::session;

/// What differs from the service.
struct Task<'a> {
    args: &'a ComposeRunArgs,
    /// The container's `command`, if `--entrypoint` replaces it.
    entrypoint: Option<Vec<String>>,
    /// Its `args`.
    command: Vec<String>,
    /// The entries of `env` that refer to `secrets`.
    variables: Vec<Value>,
    /// The Secret with the values of `--env`, and with the words that have a password, if there are any.
    secrets: Vec<Value>,
}

pub(super) async fn run(
    connection: &Connection,
    cluster: &Cluster,
    args: &ComposeRunArgs,
) -> Result<(), CliError> {
    let (service, command) = inspect::service_and_command(&args.of);
    let task = Task::new(args, command)?;
    let deployed = Deployed::read(cluster, &args.of.project, service).await?;
    let name = &text::name(&service.concat());
    let known =
        Destination { is_up: true, selected: deployed.names.clone(), ..Destination::default() };
    let project = match variables::read_project(cluster, &args.of.project).await {
        Err(error @ CliError::Client(_)) => return Err(error),
        read => read.ok().filter(|project| project.defines(name)),
    };
    let steps: Vec<OrderedService> =
        project.iter().flat_map(|project| project.try_convert(&known).0.steps).collect();
    let stored = deployed.selected().next();
    let disconnection = cluster.key(Kind::NetworkPolicy, &format!("{name}-no-network"));
    let mut objects = steps.iter().flat_map(|step| &step.unit.objects);
    if objects.any(|object| json::name(object) == &*disconnection.name)
        || cluster.client.get_opt::<Value>(&disconnection).await?.is_some()
    {
        return Err(CliError::Usage(format!(
            "{name} has `network_mode: none`, which another container would not get; use `skiff compose exec`"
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
            (up.no_deps, up.release.force, up.is_for_run) = (true, true, true);
            let prepared = undeployed::prepare(cluster, project, name, &up);
            let service = print::as_notes(Box::pin(prepared)).await?;
            service.workload().map(|workload| task.pod(name, &workload.value))
        }
        (_, stored) => stored.map(|stored| task.owned_pod(stored)),
    };
    session::once::run(cluster, &pod.unwrap_or_default(), &task.secrets, args.timeout).await
}

fn up_args(args: &ComposeRunArgs, services: Vec<String>) -> UpArgs {
    UpArgs {
        target: TargetArgs { project: args.of.project.clone(), ..TargetArgs::default() },
        services,
        build: args.build,
        release: ReleaseArgs { timeout: args.timeout, ..ReleaseArgs::default() },
        ..UpArgs::default()
    }
}

/// Starts the dependencies that are stopped, and deploys those that are missing. `steps` are the service and its
/// dependencies in the files. Those that run stay as they are, also if they are unhealthy.
async fn start_dependencies(
    connection: &Connection,
    cluster: &Cluster,
    deployed: &Deployed,
    steps: &[OrderedService],
    args: &ComposeRunArgs,
) -> Result<(), CliError> {
    let services = steps.iter().filter(|step| step.unit.precedes.is_none());
    let mut needed: BTreeSet<String> = services.map(|step| step.unit.name.clone()).collect();
    needed.extend(deployed.names.iter().cloned());
    add_dependencies(&deployed.all, &mut needed);
    needed.retain(|name| !deployed.names.contains(name));
    let workload = |name: &str| marks::find(&deployed.all, &[Kind::Deployment, Kind::Pod], name);
    let is_defined = |name: &str| {
        steps.iter().any(|step| step.unit.name == name && step.unit.precedes.is_none())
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

impl<'a> Task<'a> {
    fn new(args: &'a ComposeRunArgs, command: &[String]) -> Result<Self, CliError> {
        let mut secrecy = Secrecy::of_task();
        for (name, value) in deploy::given_variables(&args.of.env)? {
            secrecy.hide(name, value);
        }
        let mut command = command.to_vec();
        let entrypoint = args.entrypoint.as_ref().map(|line| {
            let (mut words, _) = text::split(line).unwrap_or_default();
            // An empty entrypoint removes the image's, so that the command runs by itself.
            if words.is_empty() {
                words = std::mem::take(&mut command);
            }
            secrecy.words("SKIFF_RUN_ENTRYPOINT", words)
        });
        let command = secrecy.words("SKIFF_RUN_COMMAND", command);
        let mut secrets = Vec::new();
        let variables = secrecy.store(&format!("run-{:016x}", rand::random::<u64>()), &mut secrets);
        Ok(Self { args, entrypoint, command, variables, secrets })
    }

    /// The pod for a deployed service. It goes with its service if this command is killed.
    fn owned_pod(&self, (key, workload): &Stored) -> Pod {
        // A stored pod also has its node, and what admission has added.
        let applied = serde_json::from_str(json::annotation(workload, LAST_APPLIED));
        let applied: Option<Value> = if key.kind == Kind::Pod { applied.ok() } else { None };
        let mut pod = self.pod(&key.name, applied.as_ref().unwrap_or(workload));
        let info = key.kind.info();
        let owner = json!({"apiVersion": info.api_version().to_string(), "kind": info.name, "name": key.name, "uid": workload.metadata().uid()});
        pod.metadata_mut().set_owner_references([owner]);
        pod
    }

    fn pod(&self, service: &str, workload: &Value) -> Pod {
        let template = Pod::of(view::pod(workload));
        let mut spec = template.spec().clone();
        spec.set_restart_policy("Never");
        for volume in spec.volumes_mut() {
            if volume.name().starts_with(anonymous::PREFIX) {
                volume.remove_persistent_volume_claim();
                volume.set_empty_dir(json!({}));
            }
        }
        let mut container = spec.containers().first().cloned().unwrap_or_default();
        self.change(&mut container);
        spec.set_containers([container]);
        // A second RabbitMQ with the service's hostname would open its data.
        if template.metadata().annotations().has(DEFAULT_HOSTNAME) {
            spec.remove_hostname();
        }
        let metadata = metadata(service, template.metadata(), self.args.of.user.as_ref());
        Pod(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))
    }

    fn change(&self, container: &mut Container) {
        container.remove_ports();
        container.remove_startup_probe();
        container.remove_readiness_probe();
        container.remove_liveness_probe();
        container.set_stdin(true);
        container.set_stdin_once(true);
        container.set_tty(inspect::wants_terminal(&self.args.of));
        if let Some(directory) = &self.args.of.workdir {
            container.set_working_dir(directory);
        }
        if self.args.of.user.is_some() && container.has_security_context() {
            container.security_context_mut().remove_run_as_user();
            container.security_context_mut().remove_run_as_group();
        }
        if let Some(words) = &self.entrypoint {
            container.set_command(json!(words));
            container.remove_args();
        }
        if !self.command.is_empty() {
            container.set_args(json!(self.command));
        }
        for variable in self.variables.iter().map(EnvVar::of) {
            container.retain_env(|other| other.name() != variable.name());
            container.push_env(variable.clone());
        }
    }
}

/// Keeps the labels of the service's networks, but not its names and checks.
fn metadata(service: &str, template: &ObjectMeta, user: Option<&String>) -> ObjectMeta {
    let name = text::distinct_name(&format!("{service}-run"));
    let mut labels = template.labels().clone();
    labels.remove(marks::LABEL);
    labels.remove(LABEL_VERSION);
    labels.insert("app", &name);
    let mut annotations = template.annotations().clone();
    annotations.remove(UNTIL_SUCCESS);
    annotations.remove(DEFAULT_HOSTNAME);
    let inherited: Options = serde_json::from_str(annotations.text(ANNOTATION)).unwrap_or_default();
    let options = Options {
        own_names: Vec::new(),
        image_health: None,
        attached: true,
        user: user.or(inherited.user.as_ref()).cloned(),
        ..inherited
    };
    annotations.insert(ANNOTATION, json!(options).to_string());
    ObjectMeta(
        json!({"generateName": format!("{name}-"), "labels": labels, "annotations": annotations}),
    )
}
