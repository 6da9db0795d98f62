//! Records where a project's host paths are, in a ConfigMap that `down` keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_client::request::object_path;
use skiff_client::{Patch, WriteOptions};
use skiff_node_contract::host::VOLUMES;
use skiff_objects::{ConfigMap, Pod};
use skiff_records::request::Request;

use super::project::ProjectName;
use super::{marks, text};
use crate::client::connect::Cluster;
use crate::output::error::CliError;

/// The label of a record. Its value names the project.
pub(super) const RECORD: &str = "compose.skiff.io/data-of";

/// The node of a project's host paths, and the named volumes among them.
#[derive(Debug, Default)]
pub(super) struct HostData {
    pub node: Option<String>,
    pub directories: BTreeSet<String>,
    /// The host path that each relative path of its file has become.
    pub paths: BTreeMap<String, String>,
}

impl HostData {
    /// What the workloads among `objects` use.
    pub(super) fn of<'a>(objects: impl IntoIterator<Item = &'a Value>, namespace: &str) -> Self {
        let mut data = Self::default();
        let prefix = format!("{VOLUMES}/{namespace}/");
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
        let client = &cluster.client;
        let options = WriteOptions::default();
        let old = client.get_opt::<Value>(&key).await?;
        let mut directories = self.directories.clone();
        directories.extend(old.iter().flat_map(|record| recorded(ConfigMap::of(record))));
        let mut paths =
            old.as_ref().map(|record| recorded_paths(ConfigMap::of(record))).unwrap_or_default();
        paths.extend(self.paths.clone());
        let new = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": key.name, "labels": {RECORD: text::label(&project.name)}},
            "data": {"node": node, "directories": directories.into_iter().collect::<Vec<_>>().join(","),
                "paths": json!(paths).to_string()}});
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
        moves: &BTreeMap<String, String>,
    ) -> Result<Request, CliError> {
        Self { node: Some(node.to_owned()), ..Self::default() }.record(cluster, project).await?;
        let key = record_key(cluster, project);
        let record = cluster.client.get(&key).await?;
        let prefix = format!("{VOLUMES}/{}/", cluster.namespace);
        let mut names = moved(&record);
        names.extend(moves.keys().filter_map(|path| Some(path.strip_prefix(&prefix)?.to_owned())));
        let mut paths = recorded_paths(&record);
        paths.retain(|_, path| moves.keys().all(|moved| !Path::new(path).starts_with(moved)));
        let names = names.into_iter().collect::<Vec<_>>().join(",");
        let patch = json!({"data": {"moved": names, "paths": json!(paths).to_string()}});
        Ok(Request::new("PATCH", object_path(&key, None), &patch))
    }
}

fn record_key(cluster: &Cluster, project: &ProjectName) -> Key {
    // Underscores and dashes distinguish projects, but an object's name has no underscores.
    let name = format!("compose.{}", text::label(&project.name).replace('_', "0.0"));
    cluster.key(Kind::ConfigMap, &name)
}

pub(super) fn moved(record: &ConfigMap) -> BTreeSet<String> {
    listed(record.data().text("moved"), "")
}

pub(super) fn recorded(record: &ConfigMap) -> BTreeSet<String> {
    listed(record.data().text("directories"), "")
}

pub(super) fn recorded_paths(record: &ConfigMap) -> BTreeMap<String, String> {
    serde_json::from_str(record.data().text("paths")).unwrap_or_default()
}

/// The items of a comma-separated list that begin with `prefix`, without it.
pub(super) fn listed(list: &str, prefix: &str) -> BTreeSet<String> {
    list.split_terminator(',')
        .filter_map(|item| Some(item.strip_prefix(prefix)?.to_owned()))
        .collect()
}
