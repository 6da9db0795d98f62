//! `skiff plan`: builds the requests that `apply`, `scale` and `delete` would send, and prints the leader's forecast.

use http::Method;
use serde_json::{Value, json};
use skiff_api::{Key, Subresource, protocol};
use skiff_client::Request;
use skiff_client::request::object_path;
use skiff_diagnosis::plan::{self, Plan, Question, Scenario};
use skiff_operations::objects::delete;

use crate::args::{PlanArgs, VersionFormat};
use crate::client::connect::Cluster;
use crate::client::input::{self, Manifest};
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::print;

const EXIT_CHANGES: u8 = 2;
const EXIT_WOULD_NOT_RUN: u8 = 3;

pub(crate) async fn run(cluster: &Cluster, args: &PlanArgs) -> Result<(), CliError> {
    let key_of = |word: &str| -> Result<Key, CliError> {
        resource::parse_slashed(word).map(|target| cluster.key(target.kind, &target.names.concat()))
    };
    // Resolve all kinds before reading standard input, which a retry cannot read again.
    let mut others = Vec::new();
    for (word, replicas) in &args.scale {
        let key = key_of(word)?;
        if !key.kind.info().has(Subresource::Scale) {
            return Err(CliError::Usage(format!("{} cannot be scaled", key.kind.info().plural)));
        }
        others.push(plan::Request::new(
            "PATCH",
            object_path(&key, Some(Subresource::Scale)),
            &json!({"spec": {"replicas": replicas}}),
        ));
    }
    for word in &args.delete {
        others.push(delete::request(&key_of(word)?));
    }
    let mut manifests =
        if args.files.is_empty() { Vec::new() } else { input::read(cluster, &args.files).await? };
    super::apply::prune::select(&args.pruning, &mut manifests)?;
    let obsolete = super::apply::prune::obsolete(cluster, &args.pruning, &manifests).await?;
    let mut requests = apply_requests(cluster, &manifests).await?;
    requests.extend(obsolete.iter().map(|(key, _)| delete::request(key)));
    requests.extend(others);
    let names = |words: &[String]| super::drain::node_names(words).map(str::to_owned).collect();
    let question = Question {
        requests,
        scenario: Scenario {
            drain: names(&args.drain),
            without_nodes: names(&args.without_node),
            images: Vec::new(),
        },
    };
    let plan = forecast(cluster, &question).await?;
    let printed = show(&plan, args.output);
    match (plan.has_problems(), plan.has_changes()) {
        (true, _) => Err(CliError::Planned(EXIT_WOULD_NOT_RUN)),
        (false, true) => Err(CliError::Planned(EXIT_CHANGES)),
        (false, false) => printed,
    }
}

/// Prints the forecast for a `--dry-run`, which fails only if something would not run.
pub(crate) async fn dry_run(cluster: &Cluster, question: &Question) -> Result<(), CliError> {
    let plan = forecast(cluster, question).await?;
    show(&plan, None)?;
    if plan.has_problems() {
        return Err(CliError::Planned(EXIT_WOULD_NOT_RUN));
    }
    Ok(())
}

async fn apply_requests(
    cluster: &Cluster,
    manifests: &[Manifest],
) -> Result<Vec<plan::Request>, CliError> {
    let mut requests = Vec::new();
    for (index, manifest) in manifests.iter().enumerate() {
        manifest.named()?;
        // Of several manifests for one object, the last takes effect.
        if manifests.iter().skip(index + 1).all(|later| later.key != manifest.key) {
            requests.extend(apply_request(cluster, manifest).await?);
        }
    }
    Ok(requests)
}

pub(super) async fn forecast(cluster: &Cluster, question: &Question) -> Result<Plan, CliError> {
    let request = Request::new(Method::POST, protocol::PLAN).json("application/json", question)?;
    Ok(cluster.client.json(request).await?)
}

/// Sends requests that the leader has prepared.
pub(super) async fn send(cluster: &Cluster, requests: &[plan::Request]) -> Result<(), CliError> {
    for request in requests {
        cluster.client.json::<Value>(skiff_ui::to_request(request)).await?;
    }
    Ok(())
}

async fn apply_request(
    cluster: &Cluster,
    manifest: &Manifest,
) -> Result<Option<plan::Request>, CliError> {
    let live = cluster.client.get_opt::<Value>(&manifest.key).await;
    let live = live.map_err(|error| manifest.failed(error))?;
    Ok(manifest.desired().request(live.as_ref()))
}

pub(crate) fn show(plan: &Plan, format: Option<VersionFormat>) -> Result<(), CliError> {
    if let Some(format) = format {
        return print::document(format, &json!(plan));
    }
    let mut lines: Vec<_> = plan
        .undoes
        .iter()
        .map(|command| {
            format!(
                "Undo command {}: {}, by {} at {}\n",
                command.id, command.program, command.user, command.time
            )
        })
        .collect();
    for change in &plan.changes {
        lines.push(format!("{} {}", change.action.word(), change.object));
        lines.extend(change.fields.iter().map(|field| format!("  {field}")));
    }
    for section in plan.sections() {
        lines.push(format!("\n{}:", section.title));
        lines.extend(section.lines.iter().map(|line| format!("  {line}")));
    }
    print::line(format!("{}\n\n{}", lines.join("\n"), plan.headline()).trim_start())
}
