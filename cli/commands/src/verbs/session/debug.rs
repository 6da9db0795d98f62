//! `skiff debug`: starts a debug container in a running pod, in a copy of a pod, or on a node.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::json::{self as field};
use skiff_api::{Kind, Subresource};
use skiff_client::request::object_path;
use skiff_client::{DeleteOptions, Patch, Request, WriteOptions};
use skiff_objects::{ContainerStatus, Pod};

use super::{Container, exec, pick};
use crate::args::{DebugArgs, Profile};
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;

/// Timeout for the container's start, which may include an image pull.
const START_TIMEOUT: Duration = Duration::from_secs(900);

/// Runs `skiff debug`.
pub(crate) async fn run(cluster: &Cluster, args: &DebugArgs) -> Result<(), CliError> {
    let (client, options) = (&cluster.client, WriteOptions::by("skiff-debug"));
    let create =
        async |pod: Value| client.create(Kind::Pod, Some(&cluster.namespace), &pod, &options).await;
    let named = pick::named(cluster, &args.pod).await?;
    let old = match named.0 {
        Kind::Node => Value::Null,
        _ => pick::pod(cluster, &args.pod, &named).await?,
    };
    let free = (1..u16::MAX)
        .map(|number| format!("debugger-{number}"))
        .find(|name| pick::entry(&old, "/spec", name).is_null());
    let name = args.stdio.container.clone().or(free).unwrap_or_default();
    let (key, debugger) = (field::key(Kind::Pod, &old), debugger(args, &name));
    let pod: Pod = match (named.0, &args.copy_to) {
        (Kind::Node, None) if args.target.is_none() => {
            create(on_node(field::name(&named.1), args.profile, debugger)).await?
        }
        (Kind::Node, _) => {
            return Err(CliError::usage("--copy-to and --target cannot be used with a node"));
        }
        (_, Some(_)) => {
            create(copy(Pod::of(&old), args, skiff_objects::Container(debugger))?).await?
        }
        (_, None) => {
            let patch = Patch::Strategic(json!({"spec": {"ephemeralContainers": [debugger]}}));
            let part = Some(Subresource::EphemeralContainers);
            client.patch(&key, part, &patch, &options).await?
        }
    };
    if args.replace {
        client.delete(&key, &DeleteOptions::default()).await?;
    }
    let name = Some(name.as_str()).filter(|name| !pick::entry(&pod, "/spec", name).is_null());
    let container = pick::container(cluster, &pod, name, true)?;
    if !args.stdio.quiet {
        print::note(&format!(
            "Debugging in container {} of pod/{}.",
            container.name, container.pod.name
        ));
    }
    if args.attach.unwrap_or(args.stdio.stdin) {
        attach(&container, &pod, args).await
    } else {
        Ok(())
    }
}

/// Builds the spec of the debug container from the flags.
fn debugger(args: &DebugArgs, name: &str) -> Value {
    let rights = match args.profile {
        Profile::General => json!({"capabilities": {"add": ["SYS_PTRACE"]}}),
        Profile::Baseline => Value::Null,
        Profile::Restricted => json!({"runAsNonRoot": true, "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"}}),
        Profile::Netadmin => json!({"capabilities": {"add": ["NET_ADMIN", "NET_RAW"]}}),
        Profile::Sysadmin => json!({"privileged": true}),
    };
    let variable = |(name, value): &(String, String)| json!({"name": name, "value": value});
    let env: Value = args.env.iter().map(variable).collect();
    let words = if args.arguments_only { "args" } else { "command" };
    let mut container = json!({});
    overlay(
        &mut container,
        json!({
            "name": name, "image": args.image, "imagePullPolicy": args.image_pull_policy, words: args.command,
            "env": env, "stdin": args.stdio.stdin, "tty": args.stdio.tty, "securityContext": rights,
            "stdinOnce": args.stdio.stdin && !args.stdio.tty, "targetContainerName": args.target,
        }),
    );
    container
}

/// Builds a debug pod for a node. Unless the profile is baseline or restricted, the pod shares the node's namespaces
/// and mounts the node's root directory at `/host`.
fn on_node(node: &str, profile: Profile, mut debugger: Value) -> Value {
    let on_host = !matches!(profile, Profile::Baseline | Profile::Restricted);
    let mut spec = json!({"nodeName": node, "restartPolicy": "Never", "tolerations": [{"operator": "Exists"}],
        "hostNetwork": on_host, "hostPID": on_host, "hostIPC": on_host});
    if on_host {
        let volume = json!({"name": "host-root", "hostPath": {"path": "/"}});
        overlay(&mut spec, json!({"volumes": [volume]}));
        let mount = json!({"name": "host-root", "mountPath": "/host"});
        overlay(&mut debugger, json!({"volumeMounts": [mount]}));
    }
    overlay(&mut spec, json!({"containers": [debugger]}));
    let metadata = json!({"generateName": format!("node-debugger-{node}-")});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

/// Builds a copy of a pod for debugging. The container spec `debugger` is merged into the container of the same name,
/// or else added as a new container.
fn copy(
    pod: &Pod,
    args: &DebugArgs,
    debugger: skiff_objects::Container,
) -> Result<Value, CliError> {
    let mut containers = pod.spec().containers().to_vec();
    for (name, image) in &args.set_image {
        let mut named = containers
            .iter_mut()
            .filter(|container| name == "*" || container.name() == name)
            .peekable();
        named
            .peek()
            .ok_or_else(|| CliError::Usage(format!("the pod has no container {name:?}")))?;
        named.for_each(|container| overlay(container, json!({"image": image})));
    }
    for container in &mut containers {
        remove(container, &["livenessProbe", "readinessProbe", "startupProbe"]);
    }
    let is_described =
        !args.command.is_empty() || !args.env.is_empty() || args.stdio.container.is_some();
    match containers.iter_mut().find(|container| container.get("name") == debugger.get("name")) {
        Some(container) => {
            let replaced: &[&str] = match (args.command.is_empty(), args.arguments_only) {
                (true, _) => &[],
                (false, true) => &["args"],
                (false, false) => &["command", "args"],
            };
            remove(container, replaced);
            overlay(container, debugger.into());
        }
        None if args.image.is_some() => containers.push(debugger),
        None if is_described => {
            return Err(CliError::usage(
                "specify --image, or an existing container of the pod with --container",
            ));
        }
        None => {}
    }
    let mut spec = pod.spec().clone();
    let node = args.same_node.then(|| pod.spec().node_name_json());
    let shares = args.share_processes && !field::flag(&spec, "/hostPID");
    remove(&mut spec, &["containers", "ephemeralContainers", "nodeName"]);
    overlay(
        &mut spec,
        json!({"containers": containers, "nodeName": node, "shareProcessNamespace": shares}),
    );
    Ok(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": args.copy_to}, "spec": spec}))
}

/// Merges `more` into `base`: objects recursively, lists by appending. Null fields are skipped.
fn overlay(base: &mut Value, more: Value) {
    match (base, more) {
        (Value::Object(base), Value::Object(more)) => {
            for (name, value) in more.into_iter().filter(|(_, value)| !value.is_null()) {
                overlay(base.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(base), Value::Array(more)) => base.extend(more),
        (base, more) => *base = more,
    }
}

fn remove(from: &mut Value, names: &[&str]) {
    if let Some(fields) = from.as_object_mut() {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Attaches once the container is running. Without `-i`, or if the container has already exited, prints the container's
/// log instead. Unlike attaching, the log includes the earliest output.
async fn attach(container: &Container<'_>, pod: &Value, args: &DebugArgs) -> Result<(), CliError> {
    let runs = tokio::time::timeout(START_TIMEOUT, started(container)).await;
    let is_running =
        runs.map_err(|late| CliError::process("the debug container did not start", late))??;
    if is_running && args.stdio.stdin {
        match exec::join(container, pod, &args.stdio, &[]).await {
            Err(CliError::Client(error)) => {
                print::warning(&format!("cannot attach, showing the log: {error}"))
            }
            ended => return ended,
        }
    }
    let request = Request::get(object_path(&container.pod, Some(Subresource::Log)))
        .query("container", &container.name)
        .query("follow", "true");
    let mut log = container.client.stream(request).await?;
    while let Some(piece) = log.next().await? {
        print::bytes(&piece)?;
    }
    Ok(())
}

/// Waits for the container to start and prints the reasons for any delay. Returns whether it is still running.
async fn started(container: &Container<'_>) -> Result<bool, CliError> {
    let mut told = String::new();
    loop {
        let pod: Pod = container.client.get(&container.pod).await?;
        let status = pick::entry(&pod, "/status", &container.name);
        let status = ContainerStatus::of(status);
        if !status.container_id().is_empty() {
            return Ok(status.state().has_running());
        }
        if pod.has_ended() {
            return Err(CliError::process(
                "the debug container did not start",
                "its pod has terminated; debug a copy of the pod with --copy-to NAME",
            ));
        }
        let why = status.state().waiting().message();
        if !why.is_empty() && why != told {
            print::warning(why);
            why.clone_into(&mut told);
        }
        tokio::time::sleep(pick::POLL_INTERVAL).await;
    }
}
