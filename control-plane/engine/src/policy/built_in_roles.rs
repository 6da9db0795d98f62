//! The built-in roles and bindings. Their rules are in `roles.txt`.

use serde_json::json;
use skiff_api::json::annotation;
use skiff_api::{Key, Kind};

use super::extension::AUTHENTICATION;
use crate::state::rbac::{GROUP, Rule};
use crate::{Draft, Stamper, State, Write};

/// The built-in aggregated ClusterRoles. Each is paired with the role that includes it in turn: `view` is part of
/// `edit`, which is part of `admin`.
const AGGREGATED: [(&str, Option<&str>); 3] =
    [("view", Some("edit")), ("edit", Some("admin")), ("admin", None)];
/// The ClusterRole that reads nodes, workloads and the whole status, but no Secret, ConfigMap or log.
pub const READER_ROLE: &str = "skiff:reader";
/// The group that has [`READER_ROLE`]. Its prefix keeps OIDC issuers and signing requests from claiming it.
pub const READERS: &str = "system:readers";
/// The default ClusterRoleBindings, as (role, group). Each binding has the same name as its role.
const BOUND: [(&str, &str); 5] = [
    ("cluster-admin", "system:masters"),
    (READER_ROLE, READERS),
    ("system:basic-user", "system:authenticated"),
    ("system:discovery", "system:authenticated"),
    ("system:service-account-issuer-discovery", "system:serviceaccounts"),
];
/// The ServiceAccount in `kube-system` as which autoscalers read metrics from adapters. Adapters' charts bind roles to
/// this name. The object need not exist.
pub const AUTOSCALER_ACCOUNT: &str = "horizontal-pod-autoscaler";
const AUTOSCALER_ROLE: &str = "system:controller:horizontal-pod-autoscaler";
/// The Role in `kube-system` that the charts of extension API servers bind.
const AUTHENTICATION_READER: &str = "extension-apiserver-authentication-reader";
/// If this annotation is `false`, missing default rules are not added back to the role.
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// The writes that add missing roles, rules and bindings.
pub fn built_in(state: &State, stamper: &mut Stamper) -> Vec<Write> {
    let is_missing = |kind, name| state.get(&Key::cluster(kind, name)).is_none();
    let mut drafts = Vec::new();
    for (name, mut rules) in roles() {
        let key = Key::cluster(Kind::ClusterRole, name);
        let had = state.policy().roles.get(&key).map_or(&[][..], |rules| rules);
        rules.retain(|rule| !had.contains(rule));
        let draft = match state.get(&key) {
            Some(old) if rules.is_empty() || annotation(&old.to_value(), AUTOUPDATE) == "false" => {
                continue;
            }
            Some(old) => Draft::of(old),
            None => draft(key.kind, name, name.strip_prefix("system:aggregate-to-"), stamper),
        };
        drafts.push(draft.with("rules", json!([had, &rules].concat())));
    }
    for (name, part_of) in AGGREGATED {
        if is_missing(Kind::ClusterRole, name) {
            let rule = json!({"clusterRoleSelectors": [{"matchLabels": {label(name): "true"}}]});
            drafts.push(
                draft(Kind::ClusterRole, name, part_of, stamper).with("aggregationRule", rule),
            );
        }
    }
    for (name, group) in BOUND {
        if is_missing(Kind::ClusterRoleBinding, name) {
            drafts.push(binding(
                name,
                &json!({"apiGroup": GROUP, "kind": "Group", "name": group}),
                stamper,
            ));
        }
    }
    if is_missing(Kind::ClusterRoleBinding, AUTOSCALER_ROLE) {
        let account = json!({"kind": "ServiceAccount", "namespace": "kube-system", "name": AUTOSCALER_ACCOUNT});
        drafts.push(binding(AUTOSCALER_ROLE, &account, stamper));
    }
    if state.get(&Key::new(Kind::Role, "kube-system", AUTHENTICATION_READER)).is_none() {
        let rule =
            Rule { resource_names: vec![AUTHENTICATION.to_owned()], ..rule("read | | configmaps") };
        drafts.push(
            draft(Kind::Role, AUTHENTICATION_READER, None, stamper).with("rules", json!([rule])),
        );
    }
    drafts.into_iter().filter_map(Draft::write).collect()
}

/// A ClusterRoleBinding with the name of its role.
fn binding(role: &str, subject: &serde_json::Value, stamper: &mut Stamper) -> Draft {
    draft(Kind::ClusterRoleBinding, role, None, stamper)
        .with("roleRef", json!({"apiGroup": GROUP, "kind": "ClusterRole", "name": role}))
        .with("subjects", json!([subject]))
}

/// The label that aggregates a ClusterRole into `role`.
fn label(role: &str) -> String {
    format!("{GROUP}/aggregate-to-{role}")
}

fn draft(kind: Kind, name: &str, part_of: Option<&str>, stamper: &mut Stamper) -> Draft {
    let own = ("kubernetes.io/bootstrapping".to_owned(), "rbac-defaults");
    let labels = part_of.map(|role| (label(role), "true")).into_iter().chain([own]);
    let namespace = if kind == Kind::Role { "kube-system" } else { "" };
    Draft::new(kind, namespace, name, stamper)
        .with_meta("labels", labels.collect())
        .with_meta("annotations", json!({AUTOUPDATE: "true"}))
}

fn roles() -> impl Iterator<Item = (&'static str, Vec<Rule>)> {
    let roles = include_str!("roles.txt").split("\n\n").skip(1);
    roles
        .filter_map(|role| role.split_once('\n'))
        .map(|(name, rules)| (name, rules.lines().map(rule).collect()))
}

fn rule(line: &str) -> Rule {
    let mut cells = line.split('|').map(str::trim);
    let [verbs, group, things] = [(); 3].map(|()| cells.next().unwrap_or_default());
    let split_cell = |cell: &str| cell.split(' ').map(str::to_owned).collect();
    let verbs = verbs
        .replace("read", "get list watch")
        .replace("write", "create delete deletecollection patch update");
    let rule = Rule { verbs: split_cell(&verbs), ..Rule::default() };
    match group {
        "/" => Rule { non_resource_urls: split_cell(things), ..rule },
        _ => Rule { api_groups: split_cell(group), resources: split_cell(things), ..rule },
    }
}
