//! RBAC tests: authorization decisions compared with a reference implementation of the Kubernetes documentation,
//! privilege escalation, and role aggregation.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::Value;
use serde_json::json;
use skiff_api::json::items;
use skiff_api::json::text;
use skiff_api::json::texts;

use super::*;
use crate::controllers::world::World;
use crate::policy::built_in_roles::built_in;
use crate::policy::escalation::escalation;
use crate::{State, Write};

const USERS: [&str; 3] = ["ann", "system:serviceaccount:a:ann", "system:serviceaccount:b:ann"];

fn rule() -> impl Strategy<Value = Value> {
    let some = |words: &'static [&'static str]| subsequence(words, 1..=2);
    let verbs = || some(&["get", "list", "*"]);
    let objects = (
        verbs(),
        some(&["", "apps", "*"]),
        some(&["pods", "pods/log", "*/log", "pods/*", "boats", "*"]),
        subsequence(&["x", "y", "*"][..], 0..=2),
    );
    let objects = objects.prop_map(|(verbs, groups, resources, names)| json!({"verbs": verbs, "apiGroups": groups, "resources": resources, "resourceNames": names}));
    let paths = (verbs(), some(&["/healthz", "/healthz/*", "*"]))
        .prop_map(|(verbs, urls)| json!({"verbs": verbs, "nonResourceURLs": urls}));
    prop_oneof![3 => objects, 1 => paths]
}

/// Generates a role or a binding. Names come from a small set, so generated objects often replace each other.
fn object() -> impl Strategy<Value = Object> {
    let subject = (
        select(&["User", "Group", "ServiceAccount"][..]),
        select(&["ann", "ann", "Ann", "team", "Team", "*", USERS[1]][..]),
        select(&["", "a", "b"][..]),
    );
    let subject = subject.prop_map(
        |(kind, name, namespace)| json!({"kind": kind, "name": name, "namespace": namespace}),
    );
    let name = || select(&["one", "two"][..]);
    let kinds =
        select(&[Kind::Role, Kind::ClusterRole, Kind::RoleBinding, Kind::ClusterRoleBinding][..]);
    let parts = (
        kinds,
        select(&["a", "b"][..]),
        name(),
        vec(rule(), 0..3),
        vec(subject, 0..4),
        name(),
        any::<bool>(),
    );
    parts.prop_map(|(kind, namespace, name, rules, subjects, role, is_local)| {
        let of = if is_local && kind == Kind::RoleBinding { "Role" } else { "ClusterRole" };
        let value = json!({"metadata": {"name": name, "namespace": namespace}, "rules": rules,
            "subjects": subjects, "roleRef": {"kind": of, "name": role}});
        Object::new(kind, value, None).unwrap()
    })
}

/// Every request that the tests authorize, paired with its namespace.
fn requests() -> Vec<(&'static str, Action<'static>)> {
    let mut all = Vec::new();
    for verb in ["get", "list", "delete"] {
        all.extend(
            ["/healthz", "/healthz/", "/healthz/x", "/healthz/x/y", "/healthzx", "/version"]
                .map(|path| ("", Action::on_path(verb, path))),
        );
        for (group, resource, subresource) in [
            ("", "pods", ""),
            ("", "pods", "log"),
            ("", "pods", "exec"),
            ("apps", "boats", ""),
            ("sea", "boats", "log"),
        ] {
            for name in [None, Some("x"), Some("y")] {
                let action = Action { subresource, ..Action::new(verb, group, resource, name) };
                all.extend(["", "a", "b"].map(|namespace| (namespace, action)));
            }
        }
    }
    all
}

/// Reference RBAC authorizer. Permissions are additive: a RoleBinding grants them in its namespace, a
/// ClusterRoleBinding cluster-wide.
fn oracle(
    objects: &[(Kind, Value)],
    who: Subject<'_>,
    namespace: &str,
    action: &Action<'_>,
) -> bool {
    objects.iter().any(|(kind, binding)| {
        let home =
            if *kind == Kind::RoleBinding { text(binding, "/metadata/namespace") } else { "" };
        let counts =
            *kind == Kind::ClusterRoleBinding || (*kind == Kind::RoleBinding && home == namespace);
        let is_named = |subject: &Value| {
            let (name, of) = (text(subject, "/name"), text(subject, "/namespace"));
            match text(subject, "/kind") {
                "User" => name == who.user,
                "Group" => who.groups.contains(&name.to_owned()),
                _ => {
                    let of = if of.is_empty() { home } else { of };
                    who.user == format!("system:serviceaccount:{of}:{name}")
                }
            }
        };
        let mut roles = objects.iter().filter(|(kind, role)| {
            binding["roleRef"]["kind"] == kind.info().name
                && binding["roleRef"]["name"] == role["metadata"]["name"]
                && (*kind == Kind::ClusterRole || role["metadata"]["namespace"] == home)
        });
        counts
            && items(binding, "/subjects").iter().any(is_named)
            && roles.any(|(_, role)| items(role, "/rules").iter().any(|rule| spells(rule, action)))
    })
}

/// Whether an RBAC rule matches every attribute of a request, literally or by wildcard.
fn spells(rule: &Value, action: &Action<'_>) -> bool {
    let has = |list: &str, ways: &[&str]| texts(rule, list).any(|word| ways.contains(&word));
    let (resource, part) = (action.resource, action.subresource);
    has("/verbs", &[action.verb, "*"])
        && match action.path {
            Some(path) => (0..=path.len())
                .any(|end| has("/nonResourceURLs", &[path, &format!("{}*", &path[..end])])),
            None => {
                has("/apiGroups", &[action.group, "*"])
                    && has(
                        "/resources",
                        &[
                            "*",
                            format!("{resource}/{part}").trim_end_matches('/'),
                            &format!("*/{part}"),
                        ],
                    )
                    && (items(rule, "/resourceNames").is_empty()
                        || has("/resourceNames", action.name.as_slice()))
            }
        }
}

proptest! {
    #[test]
    fn decisions_match_the_oracle(changes in vec((object(), 0..5), 0..30), user in select(&USERS[..]), groups in subsequence(&["ann", "team"][..], 0..=2)) {
        let mut state = State::default();
        for (object, chance) in changes {
            if chance == 0 { state.remove(object.key()) } else { state.insert(object) };
        }
        let objects: Vec<_> = state.objects().map(|stored| (stored.kind(), stored.to_value())).collect();
        let groups: Vec<String> = groups.into_iter().map(String::from).collect();
        let who = Subject { user, groups: &groups };
        for (namespace, action) in requests() {
            let found = state.policy().allows(who, namespace, &action).is_some();
            prop_assert_eq!(found, oracle(&objects, who, namespace, &action), "{:?} in {:?}", action, namespace);
        }
    }

    #[test]
    fn a_write_gives_others_only_what_its_writer_has(objects in vec(object(), 0..20), new in object()) {
        let state = State::restore(Default::default(), objects);
        let all: Vec<_> = state.objects().map(|stored| (stored.kind(), stored.to_value())).collect();
        let (value, home) = (new.to_value(), &*new.key().namespace);
        let is_role = matches!(new.kind(), Kind::Role | Kind::ClusterRole);
        let (verb, of, name) = if is_role {
            ("escalate", new.kind().info().name, &*new.key().name)
        } else {
            ("bind", text(&value, "/roleRef/kind"), text(&value, "/roleRef/name"))
        };
        let kind = if of == "Role" { Kind::Role } else { Kind::ClusterRole };
        let key = Key::new(kind, if of == "Role" { home } else { "" }, name);
        let role = if is_role { Some(value.clone()) } else { state.get(&key).map(Object::to_value) };
        let is_exempt = oracle(&all, ANN, home, &Action::new(verb, GROUP, kind.info().plural, Some(name)));
        if let Some(role) = role.filter(|_| !is_exempt && escalation(state.policy(), ANN, None, &new).is_ok()) {
            for (_, action) in requests().into_iter().filter(|(_, action)| home.is_empty() || action.path.is_none()) {
                let grants = items(&role, "/rules").iter().any(|rule| spells(rule, &action));
                prop_assert!(!grants || oracle(&all, ANN, home, &action), "{:?} in {:?}", action, home);
            }
        }
    }

    #[test]
    fn no_write_gives_its_writer_a_right(objects in vec(object(), 0..20), new in object()) {
        let before = State::restore(Default::default(), objects);
        let (policy, who) = (before.policy(), Subject { user: "ann", groups: &[] });
        let may_bind = Action::new("bind", GROUP, "roles", None);
        let is_exempt = policy.allows(who, &new.key().namespace, &may_bind).is_some();
        if !is_exempt && escalation(policy, who, None, &new).is_ok() {
            let mut after = before.clone();
            after.insert(new);
            for (namespace, action) in requests() {
                let [was, is] = [policy, after.policy()].map(|rules| rules.allows(who, namespace, &action).is_some());
                prop_assert!(was || !is, "{:?} in {:?}", action, namespace);
            }
        }
    }
}

fn put(world: &mut World, kind: &str, mut value: Value) -> Object {
    value["apiVersion"] = format!("{GROUP}/v1").into();
    value["kind"] = kind.into();
    world.put(value)
}

/// A cluster in which the user `ann` is bound to the ClusterRole `admin`.
fn world() -> World {
    let mut world = World::new(1);
    let mut stamper = world.stamper();
    world.apply(built_in(&world.state, &mut stamper));
    let binding = json!({"metadata": {"name": "ann"}, "roleRef": {"kind": "ClusterRole", "name": "admin"},
        "subjects": [{"kind": "User", "name": "ann"}]});
    put(&mut world, "ClusterRoleBinding", binding);
    world.settle();
    assert_eq!(built_in(&world.state, &mut stamper), []);
    world
}

const ANN: Subject<'static> = Subject { user: "ann", groups: &[] };

#[test]
fn an_aggregated_rule_is_removed_with_its_role_even_in_a_cycle() {
    let mut world = world();
    let labels = json!({format!("{GROUP}/aggregate-to-view"): "true"});
    world.change(&Key::cluster(Kind::ClusterRole, "admin"), |admin| {
        admin["metadata"]["labels"] = labels.clone()
    });
    let role = json!({"metadata": {"name": "boats", "labels": labels},
        "rules": [{"verbs": ["get"], "apiGroups": ["sea"], "resources": ["boats"]}]});
    let role = put(&mut world, "ClusterRole", role);
    let may = |world: &mut World| {
        world.settle();
        world.state.policy().allows(ANN, "a", &Action::new("get", "sea", "boats", None)).is_some()
    };
    assert!(may(&mut world));
    world.apply(vec![Write::remove(&role)]);
    assert!(!may(&mut world));
}

#[test]
fn a_role_of_billions_of_combinations_is_refused() {
    let rule = json!({"verbs": vec!["get"; 2000], "apiGroups": vec![""; 2000], "resources": vec!["pods"; 2000]});
    let role = json!({"metadata": {"name": "r", "namespace": "a"}, "rules": [rule]});
    let refused = escalation(
        world().state.policy(),
        ANN,
        None,
        &Object::new(Kind::Role, role, None).unwrap(),
    );
    assert!(refused.unwrap_err().message.contains("too many permission combinations"));
}

#[test]
fn bind_and_escalate_each_allow_one_thing() {
    let new = |kind, value| Object::new(kind, value, None).unwrap();
    let role = |name: &str, rule: &Value| {
        new(Kind::ClusterRole, json!({"metadata": {"name": name}, "rules": [rule]}))
    };
    let binding = |name: &str| {
        let binding = json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": name},
            "subjects": [{"kind": "User", "name": "ann"}]});
        new(Kind::ClusterRoleBinding, binding)
    };
    let pods = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
    let may = |verb: &str, on: &str, names: &[&str]| json!({"verbs": [verb], "apiGroups": [GROUP], "resources": [on], "resourceNames": names});
    let rows = [
        (pods.clone(), [true, true]),
        (may("bind", "clusterroles", &["one"]), [true, false]),
        (may("bind", "clusterroles", &["two"]), [false, false]),
        (may("bind", "roles", &[]), [false, false]),
        (may("escalate", "clusterroles", &[]), [false, true]),
        (may("escalate", "roles", &[]), [false, false]),
    ];
    for (held, expected) in rows {
        let state = State::restore(
            Default::default(),
            [role("own", &held), binding("own"), role("one", &pods)],
        );
        let found = [binding("one"), role("new", &pods)]
            .map(|object| escalation(state.policy(), ANN, None, &object).is_ok());
        assert_eq!(found, expected, "{held}");
    }
}
