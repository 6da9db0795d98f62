//! Checks that Services share no address or node port, and stay within their quota.

use std::collections::BTreeSet;

use skiff_api::{Kind, Object};
use skiff_engine::Change;

use super::CheckResult;
use crate::workload::objects::Objects;
use crate::workload::stack::SERVICES_MAX;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "Services share no address or port and stay within their quota";

pub(super) fn check(objects: &Objects, change: &Change) -> CheckResult {
    if change.key().kind != Kind::Service {
        return Ok(());
    }
    let services: Vec<_> = objects.of_kind(Kind::Service).filter_map(Object::service).collect();
    let addresses =
        services.iter().flat_map(|service| &service.cluster_ips).map(ToString::to_string);
    let ports = services.iter().flat_map(|service| &service.node_ports).map(ToString::to_string);
    let mut seen = BTreeSet::new();
    if let Some(twice) = addresses.chain(ports).find(|address| !seen.insert(address.clone())) {
        return Err(format!(
            "{}: the cluster IP or node port {twice} is allocated twice",
            change.key()
        ));
    }
    let has_quota = objects.of_kind(Kind::ResourceQuota).next().is_some();
    if has_quota && change.was.is_none() && services.len() > SERVICES_MAX {
        return Err(format!("{} exceeds the quota of {SERVICES_MAX}", change.key()));
    }
    Ok(())
}
