//! `skiff compose stop`, `start` and `restart`, in the order of `depends_on`. They change no version, so they make no
//! release.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_client::{DeleteOptions, Patch, WriteOptions};
use skiff_objects::{CronJob, Pod, Workload};
use skiff_operations::objects::rollout::{self, State};
use skiff_operations::objects::{Pace, blocking};
use skiff_operations::release::dependencies::{add_dependencies, add_dependents, links, waves};
use skiff_operations::release::view::{self, service_of, start_patch};
use skiff_operations::release::{Stored, Until};
use skiff_records::release::STOPPED;
use tokio::time::Instant;

use super::inspect::{self, Deployed};
use super::{grace, marks, stale};
use crate::args::{RestartArgs, StartArgs, StopArgs};
use crate::client::connect::Cluster;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::{age, print};

/// The pod annotation by which `rollout restart` replaces the pods.
const RESTARTED: &str = "kubectl.kubernetes.io/restartedAt";

type Names = BTreeSet<String>;

pub(super) async fn run_stop(cluster: &Cluster, args: &StopArgs) -> Result<(), CliError> {
    let StartArgs { of, timeout } = &args.control;
    let deployed = Deployed::read(cluster, &of.project, &of.services).await?;
    if deployed.note_if_down(cluster) {
        return Ok(());
    }
    deployed.check(cluster)?;
    let stopped = async {
        Box::pin(mark_stopped_pods(cluster, &deployed)).await?;
        stop(cluster, &deployed.all, &deployed.names, *timeout).await
    };
    grace::within(cluster, deployed.selected(), args.grace, Box::pin(stopped)).await
}

pub(super) async fn run_start(cluster: &Cluster, args: &StartArgs) -> Result<(), CliError> {
    let mut deployed = startable(cluster, args).await?;
    for name in &deployed.names {
        run_completed_again(cluster, &deployed.all, name).await?;
    }
    add_dependencies(&deployed.all, &mut deployed.names);
    start(cluster, &deployed.all, &deployed.names, args.timeout).await
}

pub(super) async fn run_restart(cluster: &Cluster, args: &RestartArgs) -> Result<(), CliError> {
    let control = &args.stop.control;
    let mut deployed = startable(cluster, control).await?;
    if !args.no_deps {
        let mut running = deployed.all.clone();
        running.retain(|(_, workload)| start_patch(workload).is_none());
        add_dependents(&running, &mut deployed.names, |link| link.restarts);
    }
    if !args.keep_files {
        stale::check(cluster, &control.of.project, &deployed).await?;
    }
    let restarted = bring_up(cluster, &deployed.all, &deployed.names, true, control.timeout);
    grace::within(cluster, deployed.selected(), args.stop.grace, Box::pin(restarted)).await
}

/// Restarts those of the services that ran `before` a release, and whose pods it has not replaced.
pub(super) async fn restart_unchanged(
    cluster: &Cluster,
    before: &[Stored],
    timeout: Duration,
) -> Result<(), CliError> {
    let mut names = Names::new();
    for (key, former) in before.iter().filter(|(key, _)| key.kind == Kind::Deployment) {
        let present: Option<Value> = cluster.client.get_opt(key).await?;
        if start_patch(former).is_none()
            && present.is_some_and(|present| view::pod(&present) == view::pod(former))
        {
            names.insert(key.name.to_string());
        }
    }
    bring_up(cluster, before, &names, true, timeout).await
}

/// Refuses a named service that runs to completion.
async fn startable(cluster: &Cluster, args: &StartArgs) -> Result<Deployed, CliError> {
    let deployed = Deployed::find(cluster, &args.of.project, &args.of.services).await?;
    for (key, _) in deployed.selected().filter(|(key, _)| key.kind == Kind::Pod) {
        let name = &key.name;
        let text = format!(
            "{name} runs to completion, so it is not started again; use `skiff compose up {name}`"
        );
        if !args.of.services.is_empty() {
            return Err(CliError::Usage(text));
        }
        print::note(&text);
    }
    Ok(deployed)
}

/// Deletes the pods of a Deployment that have exited with 0, which it then replaces.
async fn run_completed_again(
    cluster: &Cluster,
    all: &[Stored],
    name: &str,
) -> Result<(), CliError> {
    if marks::find(all, &[Kind::Deployment], name).is_null() {
        return Ok(());
    }
    for pod in inspect::pods(cluster, name).await? {
        if pod.status().phase() == "Succeeded" {
            let key = cluster.key(Kind::Pod, pod.metadata().name());
            let _: Value = cluster.client.delete(&key, &DeleteOptions::default()).await?;
        }
    }
    Ok(())
}

/// Notes on their Services that these pods are deleted on purpose, so that they do not count as lost.
async fn mark_stopped_pods(cluster: &Cluster, deployed: &Deployed) -> Result<(), CliError> {
    let project = marks::project(cluster, &deployed.id);
    for (pod, _) in deployed.selected().filter(|(key, _)| key.kind == Kind::Pod) {
        let basis = project.preview().await?;
        let mark = basis.record.current().map(|release| release.stop_mark(&pod.name));
        let patch = Patch::Merge(json!({"metadata": {"annotations": {STOPPED: mark}}}));
        let is_own = |(key, object): &&Stored| {
            key.kind == Kind::Service && service_of(object).as_deref() == Some(&pod.name)
        };
        if let Some((key, _)) = basis.live.iter().find(is_own) {
            let options = WriteOptions::default();
            let _: Value = cluster.client.patch(key, None, &patch, &options).await?;
        }
    }
    Ok(())
}

async fn patch(cluster: &Cluster, key: &Key, patch: Value, done: &str) -> Result<(), CliError> {
    let patch = Patch::Merge(patch);
    let options = WriteOptions::default();
    let _: Value = cluster.client.patch(key, None, &patch, &options).await?;
    print::line(&format!("{} {done}", crate::verbs::operation::part(key)))
}

/// Stops the named ones of `all` services, each after those that depend on it. A scheduled run goes on to its end.
pub(super) async fn stop(
    cluster: &Cluster,
    all: &[Stored],
    names: &Names,
    timeout: Duration,
) -> Result<(), CliError> {
    let deadline = Instant::now() + timeout;
    for mut wave in waves(all).into_iter().rev() {
        wave.retain(|(key, _)| names.contains(&*key.name));
        for (key, object) in &wave {
            begin_stop(cluster, key, object).await?;
        }
        for (key, _) in wave {
            until(cluster, &key.name, "stopped", deadline, |pods| pods.iter().all(Pod::has_ended))
                .await?;
        }
    }
    Ok(())
}

async fn begin_stop(cluster: &Cluster, key: &Key, object: &Value) -> Result<(), CliError> {
    let count = Workload::of(object).spec().replicas();
    if key.kind == Kind::CronJob {
        patch(cluster, key, json!({"spec": {"suspend": true}}), "suspended").await?;
    } else if count > 0 {
        let meta = json!({"annotations": {STOPPED: count.to_string()}});
        let stop = json!({"metadata": meta, "spec": {"replicas": 0}});
        patch(cluster, key, stop, "stopping").await?;
    } else if key.kind == Kind::Pod && !Pod::of(object).has_ended() {
        let _: Value = cluster.client.delete(key, &DeleteOptions::default()).await?;
        let name = &key.name;
        print::line(&format!("service {name} deleted; `skiff compose up` creates it again"))?;
    }
    Ok(())
}

/// Waits until a service's pods are in a state.
async fn until(
    cluster: &Cluster,
    service: &str,
    state: &str,
    deadline: Instant,
    is_reached: impl Fn(&[Pod]) -> bool,
) -> Result<(), CliError> {
    let mut pace = Pace::default();
    while !is_reached(&inspect::pods(cluster, service).await?) {
        if Instant::now() >= deadline {
            let namespace = &cluster.namespace;
            return Err(CliError::Timeout {
                message: format!(
                    "{service} has not {state}; see `skiff why {service} -n {namespace}`"
                ),
                code: EXIT_TIMEOUT,
            });
        }
        pace.pause().await;
    }
    Ok(())
}

/// Starts those of the named services that are stopped, and waits until all are ready.
pub(super) async fn start(
    cluster: &Cluster,
    all: &[Stored],
    names: &Names,
    timeout: Duration,
) -> Result<(), CliError> {
    bring_up(cluster, all, names, false, timeout).await
}

/// Starts or restarts each service when its dependencies among them have reached their conditions.
async fn bring_up(
    cluster: &Cluster,
    all: &[Stored],
    names: &Names,
    restarts: bool,
    timeout: Duration,
) -> Result<(), CliError> {
    let deadline = Instant::now() + timeout;
    let mut begun = Names::new();
    for (key, workload) in waves(all).into_iter().flatten() {
        if !names.contains(&*key.name) || key.kind == Kind::Pod {
            continue;
        }
        for link in links(workload).iter().filter(|link| begun.contains(&link.name)) {
            reach(cluster, &link.name, link.until, deadline).await?;
        }
        let stored: Value = cluster.client.get(key).await?;
        if key.kind == Kind::CronJob {
            if CronJob::of(&stored).spec().suspend() {
                patch(cluster, key, json!({"spec": {"suspend": false}}), "resumed").await?;
            }
            continue;
        }
        if restarts {
            // Two restarts may fall into one second.
            let annotations = json!({RESTARTED: age::now().rfc3339_micro()});
            let restart = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
            patch(cluster, key, restart, "restarted").await?;
        }
        if let Some(start) = start_patch(&stored) {
            patch(cluster, key, start, "starting").await?;
        }
        begun.insert(key.name.to_string());
    }
    for name in &begun {
        reach(cluster, name, Until::Ready, deadline).await?;
        print::line(&format!("service {name} ready"))?;
    }
    Ok(())
}

/// Waits until a Deployment is ready, and says now and then what keeps it from that.
async fn until_ready(cluster: &Cluster, key: &Key, deadline: Instant) -> Result<(), CliError> {
    let client = &cluster.client;
    let mut pace = Pace::default();
    let mut question_due = Instant::now() + blocking::INTERVAL;
    let mut told = None;
    loop {
        match rollout::evaluate(key.kind, &client.get(key).await?) {
            State::Done(_) => return Ok(()),
            State::Failed(why) => {
                return Err(CliError::Failed(blocking::explained(client, key, &why).await));
            }
            State::Waiting(_) if Instant::now() >= deadline => {
                let state = format!("timed out waiting for {}", key.name);
                let message = blocking::explained(client, key, &state).await;
                return Err(CliError::Timeout { message, code: EXIT_TIMEOUT });
            }
            State::Waiting(_) => {}
        }
        if Instant::now() >= question_due {
            let problem =
                blocking::first(client, key).await.filter(|problem| !problem.is_passing());
            let news = Some(problem.as_ref().map(|problem| problem.cause));
            if std::mem::replace(&mut told, news) != news {
                let cause = problem.map(|problem| format!(" ({})", blocking::line(&problem)));
                print::note(&format!(
                    "Waiting for {} to be ready...{}",
                    key.name,
                    cause.unwrap_or_default()
                ));
            }
            question_due = Instant::now() + blocking::INTERVAL;
        }
        pace.pause().await;
    }
}

/// Waits until the newest pods of a Deployment have started, or are ready.
async fn reach(
    cluster: &Cluster,
    name: &str,
    goal: Until,
    deadline: Instant,
) -> Result<(), CliError> {
    if goal != Until::Started {
        return until_ready(cluster, &cluster.key(Kind::Deployment, name), deadline).await;
    }
    let deployment: Workload = cluster.client.get(&cluster.key(Kind::Deployment, name)).await?;
    let spec = deployment.spec();
    let restarted = spec.template().metadata().annotations().get(RESTARTED);
    let has_started = |pod: &Pod| {
        matches!(pod.status().phase(), "Running" | "Succeeded")
            && pod.metadata().annotations().get(RESTARTED) == restarted
    };
    until(cluster, name, "started", deadline, |pods| {
        spec.replicas() == 0 || pods.iter().any(has_started)
    })
    .await
}
