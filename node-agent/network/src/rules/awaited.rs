//! Makes new connections to a Compose service wait while its pod is replaced or restarts. The rules drop what would
//! refuse them, so the caller's kernel sends them again. Pure; the kernel expires the set's elements.

use std::collections::BTreeMap;
use std::time::Instant;

use super::Change;
use super::text::AWAITED;
use crate::catalog::{Catalog, Outage, ServiceKey};

/// The outages of the services that have replica addresses.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<ServiceKey, Outage>);

impl Outages {
    /// Follows a change of a service. Returns the changes that start or end the wait at its addresses.
    pub(super) fn observe(
        &mut self,
        catalog: &Catalog,
        key: &ServiceKey,
        now: Instant,
    ) -> Vec<Change> {
        let service = catalog.service(key);
        let Some(service) = service.filter(|service| !service.replica_addresses.is_empty()) else {
            self.0.remove(key);
            return Vec::new();
        };
        let outage = self.0.entry(key.clone()).or_default();
        let before = outage.until();
        let is_serving =
            catalog.endpoints_of(key).any(|endpoint| endpoint.serving && !endpoint.terminating);
        outage.observe(catalog.awaited(key), is_serving, now);
        if outage.until() == before {
            return Vec::new();
        }
        let addresses = || service.replica_addresses.iter().map(ToString::to_string);
        let add = |address| Change::AddElement(AWAITED.into(), address, String::new());
        let remove = |address| Change::RemoveElement(AWAITED.into(), address);
        // Removing a missing element is an error, and adding a present one does not renew its time.
        let mut changes: Vec<_> = addresses().map(add).chain(addresses().map(remove)).collect();
        if outage.until().is_some_and(|until| until > now) {
            changes.extend(addresses().map(add));
        }
        changes
    }
}
