//! Chooses the one platform for which a service is built. Its pods select the nodes of that platform.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::{Key, Kind, Reason};
use skiff_engine::policy::volume::SELECTED_NODE;
use skiff_objects::{AnyObject as _, Pod};

use crate::client::connect::Cluster;
use crate::compose::marks;
use crate::json;
use crate::output::error::CliError;

const ARCHITECTURE: &str = "kubernetes.io/arch";

/// The architecture that this machine's Docker most likely builds without emulation.
pub(super) const BUILDER: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// What decides a service's platform. The first two fields restrict it; the others are preferences, strongest first.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Wishes<'a> {
    /// The platforms of its `build`; empty for any.
    pub listed: &'a [String],
    /// The architecture of its `platform`.
    pub required: Option<&'a str>,
    /// The architecture of the node that has its data.
    pub of_data: Option<&'a str>,
    /// The architecture of its running version, so that a new node does not move it.
    pub running: Option<&'a str>,
    /// The architecture that wins if two have equally many nodes.
    pub builder: &'a str,
}

impl Wishes<'_> {
    /// One of `platforms`, which has the number of nodes of each.
    pub(super) fn choose<'p>(
        &self,
        platforms: &'p BTreeMap<String, usize>,
        service: &str,
    ) -> Result<&'p str, CliError> {
        let is_allowed = |platform: &str| {
            let is_listed = self.listed.is_empty()
                || self.listed.iter().any(|listed| listed.starts_with(platform));
            is_listed && self.required.is_none_or(|arch| is_for(platform, arch))
        };
        let allowed = platforms.iter().filter(|(platform, _)| is_allowed(platform));
        let best = allowed.max_by_key(|(platform, nodes)| {
            let is = |wish: Option<&str>| wish.is_some_and(|arch| is_for(platform, arch));
            (is(self.of_data), is(self.running), **nodes, is(Some(self.builder)))
        });
        match (best, platforms.keys().next()) {
            (Some((platform, _)), _) => Ok(platform),
            (None, Some(needed)) => Err(CliError::Usage(format!(
                "no node has the platform of service {service}; set it to {needed}"
            ))),
            (None, None) => Err(CliError::Usage(
                "the cluster has no nodes; add one with `skiff node add`".into(),
            )),
        }
    }
}

/// Whether a platform, such as `linux/arm64`, has this architecture.
pub(super) fn is_for(platform: &str, architecture: &str) -> bool {
    platform.strip_prefix("linux/") == Some(architecture)
}

/// Tells the user that some nodes cannot run a service, if that is so.
pub(super) fn restriction(
    platforms: &BTreeMap<String, usize>,
    platform: &str,
    service: &str,
) -> Option<String> {
    let own = platforms.get(platform)?;
    let all: usize = platforms.values().sum();
    (*own < all).then(|| format!("{service} runs only on the {platform} nodes: {own} of {all}."))
}

/// The architecture that a workload's pods select.
pub(super) fn architecture(workload: &Value) -> Option<&str> {
    selected(workload, ARCHITECTURE)
}

fn selected<'a>(workload: &'a Value, label: &str) -> Option<&'a str> {
    let selector = Pod::of(marks::pod(workload)).spec().node_selector();
    selector.get(label)
}

/// The architecture of the node to which a host path or a claim ties a workload. `shared` has the project's claims, of
/// which some may not exist yet.
pub(super) async fn of_data(
    cluster: &Cluster,
    workload: &Value,
    shared: &[Value],
) -> Result<Option<String>, CliError> {
    let mut nodes: Vec<_> =
        selected(workload, "kubernetes.io/hostname").map(str::to_owned).into_iter().collect();
    for volume in Pod::of(marks::pod(workload)).spec().volumes() {
        let Some(name) = volume.persistent_volume_claim().claim_name_opt() else {
            continue;
        };
        let key = Key::new(Kind::PersistentVolumeClaim, &cluster.namespace, name);
        let stored = visible(cluster, &key).await?;
        let is_it = |object: &&Value| {
            object.kind() == key.kind.info().name && object.metadata().name() == name
        };
        let claim = stored.as_ref().or_else(|| shared.iter().find(is_it));
        nodes.extend(claim.map(|claim| json::annotation(claim, SELECTED_NODE).to_owned()));
    }
    let Some(name) = nodes.iter().find(|name| !name.is_empty()) else {
        return Ok(None);
    };
    let node = visible(cluster, &Key::cluster(Kind::Node, name)).await?;
    Ok(node.and_then(|node| Some(marks::label(&node, ARCHITECTURE)?.to_owned())))
}

/// An object, if it exists and the user may read it.
async fn visible(cluster: &Cluster, key: &Key) -> Result<Option<Value>, CliError> {
    match cluster.client.get_opt(key).await {
        Err(error) if error.is(Reason::Forbidden) => Ok(None),
        found => Ok(found?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn platforms(amd64: usize, arm64: usize) -> BTreeMap<String, usize> {
        let all = [("linux/amd64", amd64), ("linux/arm64", arm64)];
        let present = all.into_iter().filter(|(_, nodes)| *nodes > 0);
        present.map(|(name, nodes)| (name.into(), nodes)).collect()
    }

    #[test]
    fn the_platform_follows_the_file_then_the_data_then_the_running_version() {
        let any = Wishes { builder: "amd64", ..Wishes::default() };
        let listed = ["linux/arm64/v8".to_owned()];
        let amd64 = Some("amd64");
        let arm64 = Some("arm64");
        #[rustfmt::skip]
        let cases = [
            ("most nodes", 1, 2, any, "Ok(\"linux/arm64"),
            ("a tie", 2, 2, any, "Ok(\"linux/amd64"),
            ("outnumbered since", 1, 2, Wishes { running: amd64, ..any }, "Ok(\"linux/amd64"),
            ("its nodes are gone", 0, 2, Wishes { running: amd64, ..any }, "Ok(\"linux/arm64"),
            ("its data", 2, 1, Wishes { of_data: arm64, running: amd64, ..any }, "Ok(\"linux/arm64"),
            ("required", 2, 1, Wishes { required: arm64, running: amd64, ..any }, "Ok(\"linux/arm64"),
            ("listed", 2, 1, Wishes { listed: &listed, ..any }, "Ok(\"linux/arm64"),
            ("impossible", 2, 0, Wishes { required: arm64, ..any }, "set it to linux/amd64"),
            ("no nodes", 0, 0, any, "has no nodes"),
        ];
        for (name, amd64, arm64, wishes, expected) in cases {
            let outcome = format!("{:?}", wishes.choose(&platforms(amd64, arm64), "web"));
            assert!(outcome.contains(expected), "{name}: {outcome}");
        }
    }

    #[test]
    fn only_a_mixed_cluster_is_told_of_the_restriction() {
        let note = |arm64| restriction(&platforms(2, arm64), "linux/amd64", "web");
        assert_eq!(note(0), None);
        assert_eq!(note(1).unwrap(), "web runs only on the linux/amd64 nodes: 2 of 3.");
    }
}
