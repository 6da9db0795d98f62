//! Finds out from the cluster where a project's data is, so that `up` never starts a service on an empty volume while
//! its data is elsewhere.
//!
//! Claims know their node. For directories there are three sources: the project's workloads, its record (a ConfigMap
//! that `down` keeps), and the lists in the nodes' annotations, which cover projects without either.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};

use serde_json::Value;
use skiff_api::{Key, Kind, Reason};
use skiff_client::ListOptions;
use skiff_engine::policy::anonymous::Replacement;
use skiff_engine::policy::volume::SELECTED_NODE;
use skiff_node_contract::host::{self, DIRECTORIES, SYSCTLS, VOLUMES};
use skiff_objects::{AnyObject as _, ConfigMap};
use skiff_operations::release::view::Template;
use skiff_operations::release::{Basis, is_data_path};

use super::convert::binds::{DeployedMount, KnownPaths};
use super::convert::{Conversion, DIRECTORY, Destination, VOLUME};
use super::host_data::{HostData, RECORD, listed, moved, recorded, recorded_paths};
use super::project::{Project, ProjectName};
use super::up::{claims, import};
use super::{marks, text};
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// What a command asks for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Asked<'a> {
    /// The node for the data.
    pub node: Option<&'a str>,
    pub services: &'a [String],
    pub starts_empty: bool,
    pub is_import: bool,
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
    /// Whether this command runs on its machine.
    is_here: bool,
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
            is_here: own_boot_id.as_deref() == Some(boot_id) && is_outside_containers(node),
            directories,
            sysctls: listed(json::annotation(node, SYSCTLS), "").into_iter().collect(),
        })
    };
    Ok(all.iter().filter_map(read).collect())
}

/// Whether this process has the identity and the address of a node. A container on it, as of a CI job, has other files.
fn is_outside_containers(node: &skiff_objects::Node) -> bool {
    let machine_id = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let addresses = node.status().addresses().iter();
    let mut addresses = addresses.filter_map(|address| address.address().parse::<IpAddr>().ok());
    machine_id.trim() == node.status().node_info().machine_id()
        && addresses.any(|address| UdpSocket::bind((address, 0)).is_ok())
}

/// The relative paths that have a claim.
fn claimed_directories(basis: &Basis) -> BTreeSet<String> {
    let claims =
        basis.live.iter().map(|(_, object)| object).filter(|claim| !import::is_unfinished(claim));
    claims
        .filter_map(|claim| Some(claim.metadata().annotations().get(DIRECTORY)?.to_owned()))
        .collect()
}

/// The host paths and the copies that the project's services mount, also after `down`.
fn deployed_mounts(basis: &Basis) -> Vec<DeployedMount> {
    let mut mounts = Vec::new();
    for (key, workload) in basis.workloads() {
        let template = Template::of(&workload);
        for volume in template.spec().volumes() {
            let host_path = volume.host_path().path_opt();
            if host_path.is_none() && !volume.has_config_map() && !volume.has_secret() {
                continue;
            }
            let own = template
                .container()
                .volume_mounts()
                .iter()
                .filter(|mount| mount.name() == volume.name());
            mounts.extend(own.map(|mount| DeployedMount {
                service: key.name.to_string(),
                target: mount.mount_path().to_owned(),
                host_path: host_path.map(str::to_owned),
            }));
        }
    }
    mounts
}

/// Describes the cluster for the conversion.
pub(super) async fn target(
    cluster: &Cluster,
    project: &Project,
    basis: &Basis,
    asked: Asked<'_>,
) -> Result<Destination, CliError> {
    let (namespace, id) = (cluster.namespace.as_str(), &project.id);
    let mut nodes = nodes(cluster).await?;
    let claims =
        cluster.list(Kind::PersistentVolumeClaim, Some(namespace), &ListOptions::default()).await?;
    let (known, directories) = host_data(cluster, id, &basis.live, &nodes).await?;
    let paths = KnownPaths {
        is_on_node: nodes.iter().any(|node| node.is_here),
        is_import: asked.is_import,
        claims: claimed_directories(basis),
        host_paths: known.paths.clone(),
        deployed: deployed_mounts(basis),
    };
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
        selected: text::names(asked.services),
        paths: Some(paths),
        starts_empty: asked.starts_empty,
        ..Destination::default()
    };
    let draft = project.try_convert(&target).0;
    if !asked.is_import && !asked.starts_empty {
        import::check_finished(&draft, &claims)?;
    }
    if !draft.host_paths.is_empty() {
        nodes.sort_by_key(|node| !node.is_here);
    }
    let needs = Needs { may_start_empty: asked.starts_empty, ..Needs::of(&draft, &claims)? };
    if let Some(node) = nodes.iter().find(|node| node.directories.is_none())
        && needs.has_new_claims
    {
        return Err(CliError::Usage(format!(
            "node {} has not reported whether the project has data in {VOLUMES}; make that directory readable there, or wait a minute",
            node.name
        )));
    }
    let node = choose(&needs, asked.node, known.node.as_deref(), &nodes)?;
    if let (Some(node), None) = (node, asked.node) {
        print::note(&format!("Volumes are stored on node {node}."));
    }
    if let (Some(paths), Some(chosen)) = (&mut target.paths, node) {
        paths.is_on_node = nodes.iter().any(|node| node.is_here && node.name == chosen);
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
            known.paths = recorded_paths(record);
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
    /// Whether one of them is more than a socket or a file of the system.
    has_host_data: bool,
    has_claims: bool,
    has_new_claims: bool,
    directories: BTreeSet<String>,
    /// The existing claims that are on a node, with that node.
    placed_claims: Vec<(String, String)>,
    /// Whether a replicated claim exists. It may have left the node that was chosen for it.
    has_replicated: bool,
    /// Whether it may go to a node that lacks its directories.
    may_start_empty: bool,
}

fn mounts_host_data(workload: Option<&Value>) -> bool {
    let template = workload.map(Template::of).unwrap_or_default();
    template.spec().volumes().iter().any(|volume| is_data_path(volume.host_path().path().as_ref()))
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
            has_host_paths: units.any(|unit| unit.is_on_node)
                || !conversion.moves.is_empty()
                || conversion.directories.values().any(|directory| directory.host_path.is_some()),
            has_host_data: !conversion.moves.is_empty()
                || conversion.directories.values().any(|directory| directory.host_path.is_some())
                || conversion.steps.iter().any(|step| mounts_host_data(step.unit.objects.first())),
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
                    "the name {name} belongs to another volume, {volume}; choose another namespace with --namespace"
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

/// Chooses the node for host paths and new claims. `known` is the node of the last `up`.
fn choose<'a>(
    needs: &'a Needs,
    asked: Option<&'a str>,
    known: Option<&'a str>,
    nodes: &'a [Node],
) -> Result<Option<&'a str>, CliError> {
    if !needs.has_host_paths && !needs.has_claims {
        return Ok(None);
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
        return Err(CliError::Usage(format!(
            "the node {name} for the project's data does not exist; choose one of `skiff get nodes` with --node"
        )));
    }
    if let Some(asked) = asked {
        if let Some((claim, node)) = needs.placed_claims.iter().find(|(_, node)| node != asked) {
            return Err(CliError::Usage(format!(
                "the volume {claim} is on node {node}; run `skiff compose down`, then `skiff volume move {claim} {asked}`"
            )));
        }
        let is_left = |node: &&str| *node != asked && needs.has_host_data && !needs.may_start_empty;
        if let Some(node) = previous.filter(is_left) {
            return Err(CliError::Usage(format!(
                "the project's directories are on node {node}; `skiff compose import` turns them into volumes, which `skiff volume move` moves, and --start-empty goes on with what {asked} has there"
            )));
        }
        return Ok(Some(asked));
    }
    if let (None, [first, rest @ ..]) = (known, holders.as_slice())
        && let Some(other) = rest.iter().find(|other| other.boot_id != first.boot_id)
    {
        return Err(CliError::Usage(format!(
            "the nodes {} and {} both have volumes of the project in {VOLUMES}; choose one with --node",
            first.name, other.name
        )));
    }
    let of_claims = needs.placed_claims.first().map(|(_, node)| node.as_str());
    let first_ready = nodes
        .iter()
        .find(|node| node.takes_pods && (needs.has_host_paths || !needs.has_replicated))
        .map(|node| node.name.as_str());
    match previous.or(of_claims).or(first_ready) {
        None if needs.has_host_paths => Err(CliError::Usage(
            "found no node that is ready and schedulable; see `skiff get nodes`, or use --node"
                .to_owned(),
        )),
        node => Ok(node),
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
            ("new", None, None, None, "", "Some(\"a\")"),
            ("recorded", None, Some("b"), None, "ab", "Some(\"b\")"),
            ("beside its claim", None, None, Some("b"), "", "Some(\"b\")"),
            ("only the node knows", None, None, None, "c", "Some(\"c\")"),
            ("two copies", None, None, None, "bc", "nodes b and c both have"),
            ("one copy chosen", Some("c"), None, None, "bc", "Some(\"c\")"),
            ("away from directories", Some("a"), Some("b"), None, "b", "directories are on node b"),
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
                has_host_data: true,
                has_claims: true,
                directories: listed("data", ""),
                placed_claims: claim
                    .map(|node: &str| ("db".into(), node.into()))
                    .into_iter()
                    .collect(),
                ..Needs::default()
            };
            let found = format!("{:?}", choose(&needs, asked, known, &nodes));
            assert!(found.contains(expected), "{case}: {found}");
        }
    }
}
