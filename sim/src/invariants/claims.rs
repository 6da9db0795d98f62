//! Checks that a claim and a volume are only ever bound to one partner.

use std::collections::BTreeMap;

use skiff_api::{Key, Kind, json};
use skiff_engine::Change;

use super::CheckResult;
use crate::workload::objects::Objects;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a claim is never bound twice, and neither is a volume";

/// Maps the UID of each bound claim or volume to the UID of its partner.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<String, String>);

impl Claims {
    pub(super) fn changed(&mut self, objects: &Objects, change: &Change) -> CheckResult {
        let object = change.object();
        if ![Kind::PersistentVolume, Kind::PersistentVolumeClaim].contains(&object.kind()) {
            return Ok(());
        }
        let value = object.to_value();
        let volume = objects
            .get(&Key::cluster(Kind::PersistentVolume, json::text(&value, "/spec/volumeName")));
        let named = volume
            .map_or(json::text(&value, "/spec/claimRef/uid"), |volume| volume.meta().uid.as_str());
        if named.is_empty() {
            return Ok(());
        }
        let own = object.meta().uid.as_str();
        for (entry, other) in [(own, named), (named, own)] {
            if let Some(first) =
                self.0.insert(entry.into(), other.into()).filter(|first| first != other)
            {
                return Err(format!(
                    "{}: the claim or volume with UID {entry} was bound to UID {first} and is now bound to UID {other}",
                    object.key()
                ));
            }
        }
        Ok(())
    }
}
