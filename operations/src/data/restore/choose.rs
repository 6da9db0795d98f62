//! Decides what a restore covers, which backup it uses, and which nodes get the data. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use skiff_api::{Key, Kind, Millis};
use skiff_backup::wire::Catalog;
use skiff_engine::policy::backup::catalog::Backup;
pub(super) use skiff_engine::policy::backup::points::name_of as claim_name;

use crate::data::{DataFailure, Invalid};

/// What is restored, and under which name.
#[derive(Debug)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Scope {
    /// Everything in the backup.
    All,
    /// A namespace, under its own name or another.
    Namespace { from: String, to: String },
    /// A claim, under its own name or another.
    Claim { from: Key, to: Key },
    /// The objects and the data of a project. They replace those that exist.
    Project { namespace: String, name: String },
}

impl Scope {
    /// Reads `KIND/NAME`; `None` means everything.
    ///
    /// # Errors
    /// If it names nothing that can be restored.
    pub fn parse(
        what: Option<&str>,
        new_name: Option<&str>,
        namespace: &str,
    ) -> Result<Self, Invalid> {
        let Some(what) = what else {
            return Ok(Self::All);
        };
        let (kind, name) = what.split_once('/').unwrap_or_default();
        let claim = |name: &str, namespace: &str| {
            let (namespace, name) = name.split_once('/').unwrap_or((namespace, name));
            Key::new(Kind::PersistentVolumeClaim, namespace, name)
        };
        let to = new_name.unwrap_or(name);
        if new_name.is_some() && to.split('/').any(str::is_empty) {
            return Err(Invalid::NoName);
        }
        if kind == "project" && !name.is_empty() {
            let project = Self::Project { namespace: namespace.into(), name: name.into() };
            return new_name.map_or(Ok(project), |_| Err(Invalid::RenamedProject));
        }
        match Kind::by_alias(if kind == "claim" { "pvc" } else { kind })
            .filter(|_| !name.is_empty())
        {
            Some(Kind::Namespace) => Ok(Self::Namespace { from: name.into(), to: to.into() }),
            Some(Kind::PersistentVolumeClaim) => {
                let from = claim(name, namespace);
                Ok(Self::Claim { to: claim(to, &from.namespace), from })
            }
            _ => Err(Invalid::Scope(what.to_owned())),
        }
    }

    pub(super) fn is_renamed(&self) -> bool {
        match self {
            Self::All | Self::Project { .. } => false,
            Self::Namespace { from, to } => from != to,
            Self::Claim { from, to } => from != to,
        }
    }

    /// Whether the restore writes to no namespace but this one.
    #[must_use]
    pub fn stays_in(&self, namespace: &str) -> bool {
        match self {
            Self::All => false,
            Self::Namespace { to, .. } | Self::Project { namespace: to, .. } => to == namespace,
            Self::Claim { to, .. } => *to.namespace == *namespace,
        }
    }

    pub(super) fn is_in(&self, backup: &Backup) -> bool {
        backup.objects.is_some()
            && match self {
                Self::All => !backup.namespaces.is_empty(),
                Self::Namespace { from, .. } | Self::Project { namespace: from, .. } => {
                    backup.namespaces.contains(from)
                }
                Self::Claim { from, .. } => backup.data_of(&claim_name(from)).is_some(),
            }
    }

    pub(super) fn describe(&self) -> String {
        match self {
            Self::All => "the cluster's objects".into(),
            Self::Namespace { from, .. } => format!("namespace {from}"),
            Self::Project { namespace, name } => format!("project {name} in namespace {namespace}"),
            Self::Claim { from, .. } => format!("the data of claim {}", claim_name(from)),
        }
    }
}

/// The newest backup that has the scope. Refuses to guess between clusters, and between schedules for `--all`: the
/// newest backup may be that of an empty new cluster, or of one namespace.
pub(super) fn newest<'a>(
    catalog: &'a Catalog,
    scope: &Scope,
    schedule: Option<&str>,
    at: Option<Millis>,
) -> Result<&'a Backup, DataFailure> {
    let is_all = matches!(scope, Scope::All);
    let fits = |backup: &&Backup| {
        scope.is_in(backup)
            && at.is_none_or(|at| Millis::parse(&backup.ended).is_some_and(|ended| ended <= at))
            && schedule.is_none_or(|name| backup.schedule == name)
    };
    let origin = |backup: &'a Backup| (&backup.cluster, is_all.then_some(&backup.schedule));
    let latest: BTreeMap<_, _> =
        catalog.items.iter().filter(fits).map(|backup| (origin(backup), backup)).collect();
    match latest.into_values().collect::<Vec<_>>().as_slice() {
        [only] => Ok(only),
        [] => {
            let when = at.map(|at| format!(" up to {}", at.rfc3339())).unwrap_or_default();
            let whose = schedule.map(|name| format!(" of the schedule {name}")).unwrap_or_default();
            Err(DataFailure::NoBackup(whose + &when, scope.describe()))
        }
        several => {
            let describe = |backup: &&Backup| {
                let cluster = if backup.cluster == catalog.cluster {
                    "this cluster"
                } else {
                    &backup.cluster
                };
                format!("{} (schedule {} of {cluster})", backup.id, backup.schedule)
            };
            let choices = several.iter().map(describe).collect::<Vec<_>>().join(", ");
            Err(DataFailure::SeveralSources(choices))
        }
    }
}

/// The newest backup, up to `chosen` and of the same cluster, that has a claim's data.
pub(super) fn source_of<'a>(all: &'a [Backup], chosen: &Backup, claim: &str) -> Option<&'a Backup> {
    let mut earlier = all.iter().rev().skip_while(|backup| backup.id != chosen.id);
    earlier.find(|backup| backup.cluster == chosen.cluster && backup.data_of(claim).is_some())
}

/// Completes the mapping from the backup's nodes to `usable` ones. Claims that shared a node still do, because one pod
/// may use them all, and the others are spread.
pub(super) fn place(
    old: &BTreeSet<&str>,
    usable: &BTreeSet<String>,
    map: &mut BTreeMap<String, String>,
) {
    for name in old.iter().filter(|name| usable.contains(**name)) {
        map.entry((*name).to_owned()).or_insert_with(|| (*name).to_owned());
    }
    for name in old {
        if let Some(emptiest) =
            usable.iter().min_by_key(|node| map.values().filter(|taken| taken == node).count())
        {
            map.entry((*name).to_owned()).or_insert_with(|| emptiest.clone());
        }
    }
}
