//! Records `depends_on` on a project's workloads, so that commands without its file know the order too.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_api::json::annotation;

use super::view::is_workload;
use super::{Stored, Until};

/// The annotation of a workload with its [`Link`]s, as a JSON array.
pub const DEPENDS_ON: &str = "compose.skiff.io/depends-on";

/// One entry of `depends_on`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Link {
    /// The dependency's name in the cluster.
    pub name: String,
    /// What it must reach first.
    pub until: Until,
    /// Whether the service is restarted with it.
    pub restarts: bool,
}

/// What a workload depends on.
#[must_use]
pub fn links(workload: &Value) -> Vec<Link> {
    serde_json::from_str(annotation(workload, DEPENDS_ON)).unwrap_or_default()
}

/// The workloads among `objects` in groups, each after those that it depends on.
#[must_use]
pub fn waves(objects: &[Stored]) -> Vec<Vec<&Stored>> {
    let mut rest: Vec<_> = objects.iter().filter(|(key, _)| is_workload(key)).collect();
    let mut waves = Vec::new();
    while !rest.is_empty() {
        let names: BTreeSet<&str> = rest.iter().map(|(key, _)| &*key.name).collect();
        let waits = |(_, workload): &&Stored| {
            links(workload).iter().any(|link| names.contains(&*link.name))
        };
        let (later, free): (Vec<_>, Vec<_>) = rest.into_iter().partition(waits);
        if free.is_empty() {
            // Two partial updates can leave a cycle.
            waves.push(later);
            break;
        }
        waves.push(free);
        rest = later;
    }
    waves
}

/// Adds the services that those in `names` depend on, directly or not.
pub fn add_dependencies(objects: &[Stored], names: &mut BTreeSet<String>) {
    for (key, workload) in waves(objects).into_iter().flatten().rev() {
        if names.contains(&*key.name) {
            names.extend(links(workload).into_iter().map(|link| link.name));
        }
    }
}

/// Adds the services that depend on those in `names`, directly or not, through links that `count`.
pub fn add_dependents(objects: &[Stored], names: &mut BTreeSet<String>, counts: fn(&Link) -> bool) {
    for (key, workload) in waves(objects).into_iter().flatten() {
        if links(workload).iter().any(|link| counts(link) && names.contains(&link.name)) {
            names.insert(key.name.to_string());
        }
    }
}

/// The groups in which to delete those of `objects` that are `leaving`: dependents, their dependencies, and the rest.
pub(super) fn deletion_order(
    objects: &[Stored],
    is_leaving: impl Fn(&Stored) -> bool,
) -> Vec<Vec<&Stored>> {
    let mut groups = waves(objects);
    groups.reverse();
    groups.push(objects.iter().filter(|(key, _)| !is_workload(key)).collect());
    for group in &mut groups {
        group.retain(|stored| is_leaving(stored));
    }
    groups
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_api::{Key, Kind};

    use super::*;

    /// In `web:db!`, `web` depends on `db` and restarts with it.
    fn project(text: &str) -> Vec<Stored> {
        let service = |word: &str| {
            let (name, others) = word.split_once(':').unwrap_or((word, ""));
            let link = |other: &str| json!({"name": other.trim_end_matches('!'), "until": "Started", "restarts": other.ends_with('!')});
            let links: Value = others.split_terminator(',').map(link).collect();
            let workload = json!({"metadata": {"annotations": {DEPENDS_ON: links.to_string()}}});
            (Key::new(Kind::Deployment, "shop", name), workload)
        };
        text.split(' ').map(service).collect()
    }

    #[test]
    fn dependents_are_deleted_first() {
        let cases = [
            ("a chain", "db web:api api:db", "", "web|api|db"),
            ("through one that stays", "db web:api api:db", "api", "web|db"),
            ("unrelated ones together", "a b c:gone", "", "a b c"),
            ("a cycle", "a:b b:a,db db", "", "a b|db"),
        ];
        for (case, services, kept, expected) in cases {
            let objects = project(services);
            let groups = deletion_order(&objects, |(key, _)| *key.name != *kept);
            let names = |group: &Vec<&Stored>| {
                group.iter().map(|(key, _)| &*key.name).collect::<Vec<_>>().join(" ")
            };
            let groups: Vec<_> =
                groups.iter().filter(|group| !group.is_empty()).map(names).collect();
            assert_eq!(groups.join("|"), expected, "{case}");
        }
    }

    #[test]
    fn selections_follow_links() {
        let objects = project("proxy:web! web:db! worker:db db");
        let mut names = BTreeSet::from(["db".to_owned()]);
        add_dependents(&objects, &mut names, |link| link.restarts);
        assert!(names.iter().eq(["db", "proxy", "web"]));
        let mut names = BTreeSet::from(["proxy".to_owned()]);
        add_dependencies(&objects, &mut names);
        assert!(names.iter().eq(["db", "proxy", "web"]));
    }
}
