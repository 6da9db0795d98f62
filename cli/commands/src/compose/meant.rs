//! What a command means in a project's directory, and by a name without a kind, as in `skiff logs web` or
//! `skiff why shop.example.com`. What the name means in kubectl comes first.

use serde_json::Value;
use skiff_api::{Key, Kind, json};
use skiff_client::ListOptions;
use skiff_operations::release::view::Route;

use super::project::Project;
use crate::args::{ApiCommand, Connection, ProjectArgs, Rollout, SetCommand, WhyArgs};
use crate::client::connect::Cluster;
use crate::client::find::{first, workload};
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::table::non_empty_or;
use crate::verbs;

/// The other kinds that a name may stand for.
const OTHERS: [Kind; 4] = [Kind::Service, Kind::PersistentVolumeClaim, Kind::Node, Kind::Namespace];

/// The connection, whose default namespace is that of this directory's Compose file.
pub(crate) fn in_project(connection: &Connection) -> Connection {
    let project_namespace = match connection.namespace {
        Some(_) => None,
        None => super::namespace(&ProjectArgs::default()),
    };
    Connection { project_namespace, ..connection.clone() }
}

/// The arguments of a command that may name a workload. A command that deletes one needs its kind.
fn subjects(command: &mut ApiCommand) -> &mut [String] {
    fn first(words: &mut [String]) -> &mut [String] {
        words.get_mut(..1).unwrap_or_default()
    }
    match command {
        ApiCommand::Get(args) => &mut args.selection.resources,
        ApiCommand::Describe(args) => &mut args.selection.resources,
        ApiCommand::Wait(args) => &mut args.selection.resources,
        ApiCommand::Edit(args) => &mut args.selection.resources,
        ApiCommand::Logs(args) => first(&mut args.target),
        ApiCommand::Exec(args) => std::slice::from_mut(&mut args.to.pod.pod),
        ApiCommand::Attach(args) => std::slice::from_mut(&mut args.pod.pod),
        ApiCommand::PortForward(args) => std::slice::from_mut(&mut args.pod.pod),
        ApiCommand::Debug(args) => std::slice::from_mut(&mut args.pod.pod),
        ApiCommand::Scale(args) => &mut args.resources,
        ApiCommand::Expose(args) => &mut args.resources,
        ApiCommand::Autoscale(args) => &mut args.object,
        ApiCommand::History(args) => &mut args.object,
        ApiCommand::Events(args) => args.about.as_mut_slice(),
        ApiCommand::Set(SetCommand::Image { items }) => first(items),
        ApiCommand::Rollout(Rollout::Status(args)) => &mut args.target.resources,
        ApiCommand::Rollout(Rollout::History(args) | Rollout::Undo(args)) => {
            &mut args.target.resources
        }
        ApiCommand::Rollout(
            Rollout::Restart(args) | Rollout::Pause(args) | Rollout::Resume(args),
        ) => &mut args.resources,
        ApiCommand::Apply(_)
        | ApiCommand::Create(_)
        | ApiCommand::Replace(_)
        | ApiCommand::Explain(_)
        | ApiCommand::Cp(_)
        | ApiCommand::Top(_)
        | ApiCommand::Delete(_)
        | ApiCommand::Cordon(_)
        | ApiCommand::Uncordon(_)
        | ApiCommand::Drain(_)
        | ApiCommand::Why(_)
        | ApiCommand::Plan(_)
        | ApiCommand::Undo(_)
        | ApiCommand::Ui(_)
        | ApiCommand::Label(_)
        | ApiCommand::Annotate(_)
        | ApiCommand::Patch(_) => &mut [],
    }
}

/// If a command has not understood its bare names, and all are workloads, gives them their kinds and returns true.
pub(crate) async fn name_workloads(
    cluster: &Cluster,
    command: &mut ApiCommand,
    error: &CliError,
) -> bool {
    let words = subjects(command);
    let is_pod_missing = matches!(error, CliError::Client(error) if error.is_not_found());
    let is_no_kind = matches!(error, CliError::UnknownKind(_) | CliError::Usage(_))
        && words.first().is_some_and(|word| Kind::by_alias(word).is_none());
    if !(is_no_kind || (is_pod_missing && words.len() == 1)) {
        return false;
    }
    for word in words {
        match workload(cluster, word).await {
            // The command has found that pod, so something else is missing.
            Some(key) if key.kind == Kind::Pod && is_pod_missing => return false,
            Some(key) => *word = resource::display(key.kind, &key.name),
            None => return false,
        }
    }
    true
}

pub(crate) async fn why(cluster: &Cluster, args: &WhyArgs) -> Result<(), CliError> {
    let mut name = args.object.join("/");
    if name.is_empty() {
        let project = Project::read(&ProjectArgs::default()).inspect_err(|_| {
            crate::output::print::note(
                "Name what to explain, or run `skiff status` for the whole cluster.",
            );
        })?;
        name = format!("project/{}", project.id.name);
    }
    let mut cluster = Cluster {
        client: cluster.client.clone(),
        namespace: cluster.namespace.clone(),
        ..*cluster
    };
    if !name.contains('/') {
        let Some(key) = Box::pin(object(&cluster, &name)).await else {
            // A server that does not answer is not a missing object.
            let all = ListOptions::default();
            Box::pin(cluster.list(Kind::Deployment, Some(&cluster.namespace), &all)).await?;
            return Err(CliError::Usage(format!(
                "namespace {} has no service, workload or host name {name:?}; choose another with -n, or give TYPE/NAME",
                cluster.namespace
            )));
        };
        cluster.namespace = non_empty_or(&key.namespace, &cluster.namespace).to_owned();
        name = resource::display(key.kind, &key.name);
    }
    Box::pin(verbs::why::run(&cluster, &WhyArgs { object: vec![name], ..args.clone() })).await
}

/// A workload, the Ingress with this host name, or another object.
async fn object(cluster: &Cluster, name: &str) -> Option<Key> {
    if let Some(found) = workload(cluster, name).await {
        return Some(found);
    }
    if let Some(found) = ingress(cluster, name).await {
        return Some(found);
    }
    first(cluster, OTHERS.map(|kind| cluster.key(kind, name))).await
}

/// A user who may not list all Ingresses finds those of the namespace.
async fn ingress(cluster: &Cluster, host: &str) -> Option<Key> {
    let mut scopes = vec![Some(cluster.namespace.as_str())];
    if !cluster.namespace_named {
        scopes.push(None);
    }
    let has_host = |ingress: &&Value| {
        Route::of(ingress).hosts.iter().any(|own| own.eq_ignore_ascii_case(host))
    };
    for scope in scopes {
        let listed = cluster.list(Kind::Ingress, scope, &ListOptions::default()).await;
        if let Some(found) = listed.unwrap_or_default().iter().find(has_host) {
            return Some(json::key(Kind::Ingress, found));
        }
    }
    None
}
