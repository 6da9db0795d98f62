//! Finds out from the cluster where a project's data is, so that `up` never starts a service on an empty volume while
//! its data is elsewhere.
//!
//! Claims know their node. For directories there are three sources: the project's workloads, its record (a ConfigMap
//! that `down` keeps), and the lists in the nodes' annotations, which cover projects without either.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, Reason};
use skiff_client::request::object_path;
use skiff_client::{ListOptions, Patch, WriteOptions};
use skiff_engine::policy::anonymous::Replacement;
use skiff_engine::policy::volume::SELECTED_NODE;
use skiff_node_contract::host::{self, DIRECTORIES, SYSCTLS, VOLUMES};
use skiff_objects::{AnyObject as _, ConfigMap, Pod};
use skiff_records::request::Request;

use super::convert::{Conversion, Destination, VOLUME};
use super::project::{Project, ProjectName};
use super::up::claims;
use super::{marks, text};
use crate::args::TargetArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// The label of a record. Its value names the project.
const RECORD: &str = "compose.skiff.io/data-of";

/// The node of a project's host paths, and the named volumes among them.
#[derive(Debug, Default)]
pub(super) struct HostData {
    pub node: Option<String>,
    pub directories: BTreeSet<String>,
}

impl HostData {
    /// What the workloads among `objects` use.
    pub(super) fn of<'a>(objects: impl IntoIterator<Item = &'a Value>, namespace: &str) -> Self {
        let (mut data, prefix) = (Self::default(), format!("{VOLUMES}/{namespace}/"));
        for pod in objects.into_iter().map(marks::pod) {
            let pod = Pod::of(pod);
            let node = pod.spec().node_selector().get("kubernetes.io/hostname");
            data.node = data.node.or(node.map(str::to_owned));
            let paths = pod.spec().volumes().iter().map(|volume| volume.host_path().path());
            data.directories
                .extend(paths.filter_map(|path| Some(path.strip_prefix(&prefix)?.to_owned())));
        }
        data
    }

    /// Adds this to the project's record.
    pub(super) async fn record(
        &self,
        cluster: &Cluster,
        project: &ProjectName,
    ) -> Result<(), CliError> {
        let Some(node) = &self.node else {
            return Ok(());
        };
        let key = record_key(cluster, project);
        let (client, options) = (&cluster.client, WriteOptions::default());
        let old = client.get_opt::<Value>(&key).await?;
        let mut directories = self.directories.clone();
        directories.extend(old.iter().flat_map(|record| recorded(ConfigMap::of(record))));
        let new = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": key.name, "labels": {RECORD: text::label(&project.name)}},
            "data": {"node": node, "directories": directories.into_iter().collect::<Vec<_>>().join(",")}});
        let _: Value = match old {
            Some(_) => client.patch(&key, None, &Patch::Merge(new), &options).await?,
            None => client.create(key.kind, Some(&cluster.namespace), &new, &options).await?,
        };
        Ok(())
    }

    /// Records a project's node. Returns the request that says that these of its directories have moved into claims.
    pub(super) async fn note_moved(
        cluster: &Cluster,
        project: &ProjectName,
        node: &str,
        paths: impl Iterator<Item = &String>,
    ) -> Result<Request, CliError> {
        Self { node: Some(node.to_owned()), ..Self::default() }.record(cluster, project).await?;
        let key = record_key(cluster, project);
        let mut names = moved(&cluster.client.get(&key).await?);
        names.extend(paths.filter_map(|path| Some(path.rsplit_once('/')?.1.to_owned())));
        let patch = json!({"data": {"moved": names.into_iter().collect::<Vec<_>>().join(",")}});
        Ok(Request::new("PATCH", object_path(&key, None), &patch))
    }
}

fn record_key(cluster: &Cluster, project: &ProjectName) -> Key {
    // Underscores and dashes distinguish projects, but an object's name has no underscores.
    let name = format!("compose.{}", text::label(&project.name).replace('_', "0.0"));
    cluster.key(Kind::ConfigMap, &name)
}

fn moved(record: &ConfigMap) -> BTreeSet<String> {
    listed(record.data().text("moved"), "")
}

fn recorded(record: &ConfigMap) -> BTreeSet<String> {
    listed(record.data().text("directories"), "")
}

/// The items of a comma-separated list that begin with `prefix`, without it.
fn listed(list: &str, prefix: &str) -> BTreeSet<String> {
    list.split_terminator(',')
        .filter_map(|item| Some(item.strip_prefix(prefix)?.to_owned()))
        .collect()
}

/// The namespace's volume directories on this machine.
pub(super) fn local_directories(namespace: &str) -> BTreeSet<String> {
    listed(&host::directories().unwrap_or_default(), &format!("{namespace}/"))
}

/// What matters of a node.
#[derive(Clone, Debug, Default)]
struct Node {
    name: String,
    /// Equal for nodes on one machine.
    boot_id: String,
    takes_pods: bool,
    /// The namespace's volume directories; `None` if the agent does not report them.
    directories: Option<BTreeSet<String>>,
    sysctls: Vec<String>,
}

/// The nodes whose agents have run. Empty if the user may not list nodes.
async fn nodes(cluster: &Cluster) -> Result<Vec<Node>, CliError> {
    let all = match cluster.list_as(Kind::Node, None, &ListOptions::default()).await {
        Err(error) if error.is(Reason::Forbidden) => Vec::new(),
        all => all?,
    };
    let own_boot_id = skiff_upgrade::reboot::boot_id().ok();
    let read = |node: &skiff_objects::Node| {
        let boot_id = node.status().node_info().boot_id_opt()?;
        let list = node.metadata().annotations().get(DIRECTORIES);
        let mut directories = list.map(|list| listed(list, &format!("{}/", cluster.namespace)));
        // An annotation may be a minute old, and so lack a directory that the user has just created.
        if let (Some(known), true) = (&mut directories, own_boot_id.as_deref() == Some(boot_id)) {
            known.extend(local_directories(&cluster.namespace));
        }
        let mut taints = node.spec().taints().iter();
        Some(Node {
            name: json::name(node).to_owned(),
            boot_id: boot_id.to_owned(),
            takes_pods: node.is("Ready")
                && !node.spec().unschedulable()
                && taints.all(|taint| taint.effect() == "PreferNoSchedule"),
            directories,
            sysctls: listed(json::annotation(node, SYSCTLS), "").into_iter().collect(),
        })
    };
    Ok(all.iter().filter_map(read).collect())
}

/// Describes the cluster for the conversion. `existing` are the project's objects.
pub(super) async fn target(
    cluster: &Cluster,
    project: &Project,
    existing: &[(Key, Value)],
    args: &TargetArgs,
    selected: &[String],
) -> Result<Destination, CliError> {
    let (namespace, id) = (cluster.namespace.as_str(), &project.id);
    let nodes = nodes(cluster).await?;
    let claims =
        cluster.list(Kind::PersistentVolumeClaim, Some(namespace), &ListOptions::default()).await?;
    let (known, directories) = host_data(cluster, id, existing, &nodes).await?;
    let is_bound = |claim: &&Value| skiff_api::volume::volume_ref(claim).is_some();
    let mut target = Destination {
        namespace: namespace.to_owned(),
        node: None,
        is_up: true,
        claims: claims.iter().map(|claim| json::name(claim).to_owned()).collect(),
        bound_claims: claims
            .iter()
            .filter(is_bound)
            .map(|claim| json::name(claim).to_owned())
            .collect(),
        directories,
        sysctls: nodes.iter().map(|node| node.sysctls.clone()).collect(),
        variables: project.kept_variables.clone(),
        selected: text::names(selected),
        ..Destination::default()
    };
    let needs = Needs::of(&project.try_convert(&target).0, &claims)?;
    if let Some(node) = nodes.iter().find(|node| node.directories.is_none())
        && needs.has_new_claims
    {
        return Err(CliError::Usage(format!(
            "node {} has not reported whether the project has data in {VOLUMES}; make that directory readable there, or wait a minute",
            node.name
        )));
    }
    let (node, warning) = choose(&needs, args.node.as_deref(), known.node.as_deref(), &nodes)
        .map_err(CliError::Usage)?;
    warning.iter().for_each(|warning| print::warning(warning));
    if let (Some(node), None) = (node, &args.node) {
        print::note(&format!("Volumes are stored on node {node}."));
    }
    target.node = node.map(str::to_owned);
    Ok(target)
}

/// What the project is known to have used, and all directories that may have its data.
async fn host_data(
    cluster: &Cluster,
    id: &ProjectName,
    existing: &[(Key, Value)],
    nodes: &[Node],
) -> Result<(HostData, BTreeSet<String>), CliError> {
    let namespace = cluster.namespace.as_str();
    let mut known = HostData::of(existing.iter().map(|(_, object)| object), namespace);
    let mut of_others = BTreeSet::new();
    let mut in_claims = BTreeSet::new();
    for record in
        cluster.list(Kind::ConfigMap, Some(namespace), &ListOptions::labels(RECORD)).await?
    {
        let record = ConfigMap::of(&record);
        in_claims.extend(moved(record));
        if marks::label(record, RECORD) == Some(&text::label(&id.name)) {
            known.node.get_or_insert_with(|| record.data().text("node").to_owned());
            known.directories.extend(recorded(record));
        } else {
            of_others.extend(recorded(record));
        }
    }
    // A directory with the former name is not this project's if another project has taken it, or if this one already
    // uses a directory with its present name.
    let is_foreign = |name: &String| {
        let key = if id.format_8_name != id.name {
            name.strip_prefix(&format!("{}_", id.format_8_name))
        } else {
            None
        };
        key.is_some_and(|key| {
            of_others.contains(name) || known.directories.contains(&format!("{}_{key}", id.name))
        })
    };
    let reported = nodes.iter().flat_map(|node| node.directories.iter().flatten());
    let all: BTreeSet<_> =
        reported.filter(|name| !is_foreign(name)).chain(&known.directories).cloned().collect();
    Ok((known, &all - &in_claims))
}

/// The storage that a project uses.
#[derive(Debug, Default)]
struct Needs {
    has_host_paths: bool,
    has_claims: bool,
    has_new_claims: bool,
    directories: BTreeSet<String>,
    /// The existing claims that are on a node, with that node.
    placed_claims: Vec<(String, String)>,
    /// Whether a replicated claim exists. It may have left the node that was chosen for it.
    has_replicated: bool,
}

impl Needs {
    fn of(conversion: &Conversion, claims: &[Value]) -> Result<Self, CliError> {
        let mut units = conversion.steps.iter().map(|step| &step.unit);
        let mut needs = Self {
            directories: conversion
                .moves
                .keys()
                .filter_map(|path| Some(path.rsplit_once('/')?.1.to_owned()))
                .collect(),
            has_host_paths: units.any(|unit| unit.is_on_node) || !conversion.moves.is_empty(),
            ..Self::default()
        };
        for wanted in conversion
            .shared
            .iter()
            .filter(|object| object.kind() == "PersistentVolumeClaim")
            .filter(|claim| Replacement::of(claim).is_none())
        {
            needs.has_claims = true;
            let name = json::name(wanted);
            let Some(found) = claims.iter().find(|claim| json::name(claim) == name) else {
                needs.has_new_claims = true;
                continue;
            };
            let (volume, node) =
                (json::annotation(found, VOLUME), json::annotation(found, SELECTED_NODE));
            if !volume.is_empty() && volume != json::annotation(wanted, VOLUME) {
                return Err(CliError::Usage(format!(
                    "the claim {name} holds another volume, {volume}; choose another namespace with --namespace"
                )));
            }
            if claims::is_replicated(skiff_objects::PersistentVolumeClaim::of(found)) {
                needs.has_replicated = true;
                continue;
            }
            if !node.is_empty() {
                needs.placed_claims.push((name.to_owned(), node.to_owned()));
            }
        }
        Ok(needs)
    }
}

/// Chooses the node for host paths and new claims, possibly with a warning. `known` is the node of the last `up`.
fn choose<'a>(
    needs: &'a Needs,
    asked: Option<&'a str>,
    known: Option<&'a str>,
    nodes: &'a [Node],
) -> Result<(Option<&'a str>, Option<String>), String> {
    if !needs.has_host_paths && !needs.has_claims {
        return Ok((None, None));
    }
    let has_data = |node: &&Node| {
        node.directories.as_ref().is_some_and(|all| !all.is_disjoint(&needs.directories))
    };
    let mut holders: Vec<_> = nodes.iter().filter(has_data).collect();
    holders.sort_by_key(|node| (Some(node.name.as_str()) != asked, !node.takes_pods));
    let known = if needs.has_host_paths { known } else { None };
    let previous = known.or(holders.first().map(|node| node.name.as_str()));
    if let Some(name) = asked
        .or(known)
        .filter(|name| !nodes.is_empty() && nodes.iter().all(|node| node.name != *name))
    {
        return Err(format!(
            "the node {name} for the project's data does not exist; choose one of `skiff get nodes` with --node"
        ));
    }
    if let Some(asked) = asked {
        if let Some((claim, node)) = needs.placed_claims.iter().find(|(_, node)| node != asked) {
            return Err(format!(
                "the claim {claim} is on node {node}; run `skiff compose down`, then `skiff volume move {claim} {asked}`"
            ));
        }
        let left = previous.filter(|previous| *previous != asked);
        return Ok((
            Some(asked),
            left.map(|node| {
                format!("the project's directories on node {node} are not copied to {asked}")
            }),
        ));
    }
    if let (None, [first, rest @ ..]) = (known, holders.as_slice())
        && let Some(other) = rest.iter().find(|other| other.boot_id != first.boot_id)
    {
        return Err(format!(
            "the nodes {} and {} both have volumes of the project in {VOLUMES}; choose one with --node",
            first.name, other.name
        ));
    }
    let of_claims = needs.placed_claims.first().map(|(_, node)| node.as_str());
    let first_ready = nodes
        .iter()
        .find(|node| node.takes_pods && (needs.has_host_paths || !needs.has_replicated))
        .map(|node| node.name.as_str());
    match previous.or(of_claims).or(first_ready) {
        None if needs.has_host_paths => {
            Err("found no node that is ready and schedulable; see `skiff get nodes`, or use --node"
                .to_owned())
        }
        node => Ok((node, None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_stays_with_its_data() {
        // Columns: case name, `--node`, the node of the last `up`, the node of a claim, the nodes with a directory, a
        // part of the result. The node c is down.
        let cases = [
            ("new", None, None, None, "", "Some(\"a\"), None"),
            ("recorded", None, Some("b"), None, "ab", "Some(\"b\"), None"),
            ("beside its claim", None, None, Some("b"), "", "Some(\"b\"), None"),
            ("only the node knows", None, None, None, "c", "Some(\"c\"), None"),
            ("two copies", None, None, None, "bc", "nodes b and c both have"),
            ("one copy chosen", Some("c"), None, None, "bc", "Some(\"c\"), None"),
            ("away from directories", Some("a"), Some("b"), None, "b", "on node b are not copied"),
            ("away from a claim", Some("a"), None, Some("b"), "", "skiff volume move db a"),
            ("its node was removed", None, Some("x"), None, "", "does not exist"),
        ];
        for (case, asked, known, claim, holders, expected) in cases {
            let nodes = ["a", "b", "c"].map(|name| Node {
                name: name.into(),
                boot_id: name.into(),
                takes_pods: name != "c",
                directories: Some(listed(
                    if holders.contains(name) { "data" } else { "other" },
                    "",
                )),
                ..Node::default()
            });
            let needs = Needs {
                has_host_paths: true,
                has_claims: true,
                has_new_claims: false,
                directories: listed("data", ""),
                placed_claims: claim
                    .map(|node: &str| ("db".into(), node.into()))
                    .into_iter()
                    .collect(),
                has_replicated: false,
            };
            let found = format!("{:?}", choose(&needs, asked, known, &nodes));
            assert!(found.contains(expected), "{case}: {found}");
        }
    }
}
