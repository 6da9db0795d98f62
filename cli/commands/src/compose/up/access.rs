//! Keeps `up` from opening a protected site, and from closing a running project to its callers unasked.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::gateway::{CLASS, LOGIN_SECRET};
use skiff_api::isolation::FALLBACK;
use skiff_api::{Kind, Reason};
use skiff_client::ListOptions;
use skiff_node_contract::compose::CLONE_CLASS;
use skiff_objects::{AnyObject as _, Ingress, NetworkPolicy, Service};
use skiff_operations::objects::guards::{self, member_of};
use skiff_operations::release::view::Route;
use skiff_operations::release::{Basis, Stored, Target};

use crate::args::UpArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::compose::convert::ALLOWLIST;
use crate::compose::marks;
use crate::compose::project::Project;
use crate::json;
use crate::output::error::CliError;

/// How many of the other workloads a refusal names.
const NAMED_MAX: usize = 5;

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(
        "{host} would lose its {keys}; check -f, -n and --env-file. To open it, confirm with `skiff compose up --open-host {host}`"
    )]
    Opens { host: String, keys: String },
    #[error(
        "this release closes project {project} to other projects, as Docker does, and the cluster has {others}.
If one of them calls the project, first add these lines to both Compose files, and `networks: [default, shared]` to the services that talk:
  networks:
    shared: {{external: true}}
For any other caller, such as an Ingress of your own, see \"Who reaches a project\" in docs/compose-network.md. Then confirm with --isolate"
    )]
    Closes { project: String, others: String },
    #[error(
        "the project's networks are from an earlier version; run `up` once without naming services"
    )]
    Partial,
}

impl From<Refusal> for CliError {
    fn from(refusal: Refusal) -> Self {
        Self::Usage(refusal.to_string())
    }
}

pub(super) async fn check(
    cluster: &Cluster,
    project: &Project,
    basis: &Basis,
    target: &Target,
    args: &UpArgs,
) -> Result<(), CliError> {
    if args.is_for_run {
        return Ok(());
    }
    // The flags of `skiff deploy` say what is meant.
    if project.has_file() {
        check_sites(basis, target, &args.opened_hosts)?;
    }
    if !args.services.is_empty() && basis.live.iter().any(is_former_policy) {
        return Err(Refusal::Partial.into());
    }
    let closes = target.objects().any(|wanted| {
        let stored = marks::find(&basis.live, &[wanted.key.kind], &wanted.key.name);
        let pod = stored.pod(wanted.key.kind).filter(|pod| pod.exists() && !pod.has_ended());
        member_of(&wanted.value).is_some()
            && pod.is_some_and(|pod| !pod.metadata().labels().has(skiff_api::isolation::MEMBER_OF))
    });
    if !closes || args.release.isolate {
        return Ok(());
    }
    let others = match possible_callers(cluster, &basis.live).await {
        Err(CliError::Client(error)) if error.is(Reason::Forbidden) => {
            vec!["workloads that you may not list".to_owned()]
        }
        found => found?,
    };
    let others = match others.split_at_checked(NAMED_MAX) {
        _ if others.is_empty() => return Ok(()),
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        Some(_) | None => others.join(", "),
    };
    Err(Refusal::Closes { project: project.id.name.clone(), others }.into())
}

/// Refuses to take from a site what its file has given it. That is how a forgotten override file shows.
fn check_sites(basis: &Basis, target: &Target, opened: &[String]) -> Result<(), Refusal> {
    let today = basis.guards();
    for wanted in target.objects().filter(|wanted| wanted.key.kind == Kind::Ingress) {
        let before = today.of_site(&wanted.value).map(guards::applied).unwrap_or_default();
        let has =
            |ingress: &Value, annotation: &str| ingress.metadata().annotations().has(annotation);
        let hosts = Route::of(&wanted.value).hosts;
        let is_opened = |host: &String| opened.iter().any(|name| name.eq_ignore_ascii_case(host));
        // A redirect shows nothing of the site.
        let redirects = marks::label(&wanted.value, "app") != Some(&wanted.key.name);
        let lost = [(ALLOWLIST, "`allow`"), (LOGIN_SECRET, "`auth`")]
            .into_iter()
            .filter(|(annotation, _)| has(&before, annotation) && !has(&wanted.value, annotation));
        let keys = lost.map(|(_, key)| key).collect::<Vec<_>>().join(" and ");
        if !keys.is_empty() && !redirects && !hosts.iter().any(is_opened) {
            return Err(Refusal::Opens {
                host: hosts.into_iter().next().unwrap_or_default(),
                keys,
            });
        }
    }
    Ok(())
}

/// The workloads, routes and open ports that are not the project's. A clone reaches nothing outside itself.
async fn possible_callers(cluster: &Cluster, own: &[Stored]) -> Result<Vec<String>, CliError> {
    let mut found = BTreeSet::new();
    let workloads =
        [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::CronJob, Kind::Job, Kind::Pod];
    for kind in workloads.into_iter().chain([Kind::Ingress, Kind::Service]) {
        let scope = (!workloads.contains(&kind)).then_some(cluster.namespace.as_str());
        for object in cluster.list(kind, scope, &ListOptions::default()).await? {
            let key = json::key(kind, &object);
            let may_call = match object.pod(kind) {
                Some(pod) => !pod.has_ended() && pod.spec().priority_class_name() != CLONE_CLASS,
                None => {
                    !matches!(Service::of(&object).spec().type_(), "ClusterIP" | "ExternalName")
                }
            };
            let is_owned = !object.metadata().owner_references().is_empty();
            if may_call && !is_owned && own.iter().all(|(own, _)| *own != key) {
                found.insert(format!(
                    "{} in {}",
                    resource::display(kind, &key.name),
                    key.namespace
                ));
            }
        }
    }
    Ok(found.into_iter().collect())
}

/// Whether it is a policy of version 0.3.0 for a network or for published ports. It would take the place of today's.
fn is_former_policy((key, object): &Stored) -> bool {
    key.kind == Kind::NetworkPolicy
        && !object.metadata().annotations().has(FALLBACK)
        && !NetworkPolicy::of(object).spec().ingress().is_empty()
}

/// Removes the former policies, and keeps what people have added.
pub(super) fn complete(basis: &Basis, target: &mut Target) {
    let former = basis.live.iter().filter(|stored| is_former_policy(stored));
    target.leaving.extend(former.map(|(key, _)| key.clone()));
    keep_what_was_set_by_hand(basis, target);
}

/// Gives the Ingresses what someone has set by hand: the protections, also after `down` or under another name, and the
/// class of another controller.
fn keep_what_was_set_by_hand(basis: &Basis, target: &mut Target) {
    let today = basis.guards();
    let objects = target.services.iter_mut().flat_map(|service| &mut service.objects);
    for wanted in objects.filter(|wanted| wanted.key.kind == Kind::Ingress) {
        let site = today.of_site(&wanted.value);
        if let Some(site) = site {
            let applied = guards::protections(&guards::applied(site));
            let own = guards::protections(&wanted.value);
            wanted.by_hand = guards::protections(site);
            wanted.by_hand.retain(|key, _| !applied.contains_key(key) && !own.contains_key(key));
        }
        let stored = site.or_else(|| basis.object(Kind::Ingress, &wanted.key.name));
        let class = stored
            .and_then(|stored| skiff_engine::policy::ingress_class::named(Ingress::of(stored)));
        // Skiff's gateways enforce `allow` and `auth`; another controller would ignore them.
        if let Some(class) = class.filter(|class| *class != CLASS)
            && guards::protections(&wanted.value).is_empty()
        {
            Ingress::of_mut(&mut wanted.value).spec_mut().set_ingress_class_name(class);
        }
    }
}
