//! Tests of the decisions of a restore. The suite `hosts_backups` restores objects of many kinds.

use std::collections::BTreeMap;

use skiff_engine::policy::backup::catalog::{Claim, Coverage, Data};

use super::*;

fn backup(second: i64, cluster: &str, namespace: &str, has_claim: bool) -> Backup {
    let mut backup = Backup {
        id: second.to_string(),
        ended: Millis(second * 1000).rfc3339(),
        cluster: cluster.into(),
        namespaces: [namespace.to_owned()].into(),
        objects: Some(Data::default()),
        ..Backup::default()
    };
    if has_claim {
        backup.add(&backup.labels_of_claim("shop/db", false), Data::default());
    }
    backup
}

#[test]
fn the_newest_backup_with_the_scope_is_chosen() {
    let items = vec![
        backup(1, "a", "shop", true),
        backup(2, "a", "shop", false),
        backup(3, "a", "x", false),
        backup(4, "b", "x", false),
    ];
    let catalog = Catalog { cluster: "b".into(), items };
    let cases = [
        ("a deleted namespace", Some("ns/shop"), 9, Ok("2")),
        ("at the backup's time", Some("ns/shop"), 1, Ok("1")),
        ("too early", Some("ns/shop"), 0, Err("no backup up to")),
        ("a claim that failed later", Some("pvc/db"), 9, Ok("1")),
        ("a new cluster has written too", None, 9, Err("--id")),
        ("before it did", None, 3, Ok("3")),
    ];
    for (name, what, second, expected) in cases {
        let scope = Scope::parse(what, None, "shop").unwrap();
        match choose::newest(&catalog, &scope, None, Some(Millis(second * 1000))) {
            Ok(found) => assert_eq!(Ok(&*found.id), expected, "{name}"),
            Err(why) => assert!(
                expected.is_err_and(|words| why.to_string().contains(words)),
                "{name}: {why}"
            ),
        }
    }
    let source = |index| {
        choose::source_of(&catalog.items, &catalog.items[index], "shop/db")
            .map(|backup| &*backup.id)
    };
    assert_eq!([1, 3].map(source), [Some("1"), None]);
}

#[test]
fn claims_of_missing_nodes_are_spread() {
    let mut map = BTreeMap::from([("d".to_owned(), "x".to_owned())]);
    choose::place(
        &["a", "b", "c", "d"].into(),
        &["b", "x", "y", "z"].map(str::to_owned).into(),
        &mut map,
    );
    assert_eq!(json!(map), json!({"a": "y", "b": "b", "c": "z", "d": "x"}));
}

#[test]
fn a_plan_orders_objects_and_reports_what_it_cannot_restore() {
    let object = |kind, name, spec| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "shop"}, "spec": spec});
    let pinned = |node| json!({"nodeSelector": {"kubernetes.io/hostname": node}});
    let objects = &[
        object("ResourceQuota", "quota", json!({})),
        object("Pod", "mapped", pinned("old")),
        object("Pod", "unmapped", pinned("gone")),
        object("Secret", "secret", Value::Null),
        object("PersistentVolumeClaim", "db", json!({})),
        object("PersistentVolumeClaim", "malformed", json!(1)),
        object("Future", "unknown", json!({})),
        json!("text"),
    ];
    let backups = &[backup(1, "a", "shop", false)];
    let (nodes, node_map) =
        (&["new".to_owned()].into(), &[("old".to_owned(), "new".to_owned())].into());
    let plan = Inputs {
        scope: &Scope::All,
        backup: &backups[0],
        backups,
        objects,
        nodes,
        node_map,
        is_clone: false,
    }
    .plan();
    assert_eq!(
        plan.items.iter().map(|item| &*item.key.name).collect::<Vec<_>>(),
        ["db", "secret", "mapped", "unmapped", "quota"]
    );
    assert!(
        fill::awaits_data(skiff_objects::PersistentVolumeClaim::of(&plan.items[0].object)),
        "a claim without data must not start empty"
    );
    assert_eq!(plan.items[2].object["spec"], pinned("new"));
    assert!(matches!(&*plan.warnings, [only] if only.contains("--map-node gone=NODE")));
    let dangers = plan.dangers.iter().map(|danger| (danger.hazard, &*danger.victim.name));
    assert_eq!(dangers.collect::<Vec<_>>(), [(Hazard::Downtime, "unmapped")]);
    assert_eq!(plan.errors.len(), 3);
}

#[test]
fn a_drill_needs_an_opener_for_each_claim_with_data() {
    let claim = json!({"name": "d", "persistentVolumeClaim": {"claimName": "db"}});
    let pod = |fields: Value| {
        let mut spec = json!({"containers": [], "volumes": [claim]});
        spec.as_object_mut().unwrap().extend(fields.as_object().cloned().unwrap());
        json!({"template": {"spec": spec}})
    };
    let with = |mut spec: Value, field: &str, value: Value| {
        spec[field] = value;
        spec
    };
    let own_claims =
        json!({"template": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
    #[rustfmt::skip]
    let cases = [
        ("Deployment", pod(json!({})), "db", Coverage::Saved, "1 opened, 1 awaited"),
        ("Deployment", pod(json!({"hostNetwork": true})), "db", Coverage::Saved, "opens claim db"),
        ("Deployment", with(pod(json!({})), "replicas", json!(0)), "db", Coverage::Saved, "opens claim db"),
        ("Deployment", pod(json!({})), "other", Coverage::Saved, "opens claim other"),
        ("Deployment", pod(json!({})), "db", Coverage::Excluded, "0 awaited, without claim db, which is excluded"),
        ("Deployment", pod(json!({})), "db", Coverage::Unsupported, "lacks the data of claim db"),
        ("Deployment", pod(json!({"hostNetwork": true})), "db", Coverage::Empty, "because it has hostNetwork"),
        ("CronJob", json!({"jobTemplate": {"spec": pod(json!({}))}}), "db", Coverage::Saved, "only a job uses"),
        ("StatefulSet", own_claims.clone(), "data-app-0", Coverage::Saved, "1 opened"),
        ("StatefulSet", own_claims, "data-app-1", Coverage::Saved, "opens claim data-app-1"),
    ];
    for (kind, spec, name, state, expected) in cases {
        let verdict = verdict_of(kind, &spec, name, state);
        assert!(verdict.contains(expected), "{kind} {name}: {verdict}");
    }
}

/// What a drill expects of one workload and one claim.
fn verdict_of(kind: &str, spec: &Value, name: &str, state: Coverage) -> String {
    let nodes = &BTreeSet::new();
    let node_map = &BTreeMap::new();
    let version = if kind == "CronJob" { "batch/v1" } else { "apps/v1" };
    let objects = &[
        json!({"apiVersion": version, "kind": kind, "metadata": {"name": "app", "namespace": "shop"}, "spec": spec}),
    ];
    let mut backup = backup(1, "a", "shop", false);
    let data = Some(Data { bytes: 1, ..Data::default() });
    backup.claims.insert(format!("shop/{name}"), Claim { state, data });
    let plan = Inputs {
        scope: &Scope::All,
        backup: &backup,
        backups: &[],
        objects,
        nodes,
        node_map,
        is_clone: true,
    }
    .plan();
    match expect::of(&backup, "shop", &plan.items, &[]) {
        Ok(found) => format!(
            "{} opened, {} awaited, without {}",
            found.openers.len(),
            found.workloads.len(),
            found.untested.concat()
        ),
        Err(failure) => failure.to_string(),
    }
}
