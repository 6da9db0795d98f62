//! RoleBindings and ClusterRoleBindings.

use serde_json::Value;
use skiff_api::json::text;
use skiff_objects::RoleBinding;

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules};
use crate::object::field::{At, Errors};
use crate::object::names;
use crate::state::rbac::GROUP;

const ACCOUNT: &str = "ServiceAccount";

pub(super) static RULES: Rules = Rules {
    name: names::path_segment,
    default,
    validate,
    validate_update: |old, new, errors| {
        let role = new.field("roleRef");
        if old.field("roleRef").value() != role.value() {
            errors.invalid(&role, "cannot change roleRef");
        }
    },
    columns: &[
        NAME,
        Column::text("Role", |binding, _| {
            ["/roleRef/kind", "/roleRef/name"].map(|at| text(binding, at)).join("/").into()
        }),
        AGE,
        Column::text("Users", |binding, _| subjects(RoleBinding::of(binding), "User")).wide(),
        Column::text("Groups", |binding, _| subjects(RoleBinding::of(binding), "Group")).wide(),
        Column::text("ServiceAccounts", |binding, _| subjects(RoleBinding::of(binding), ACCOUNT))
            .wide(),
    ],
    ..PLAIN
};

fn subjects(binding: &RoleBinding, kind: &str) -> Value {
    let of_kind = binding.subjects().iter().filter(|subject| subject.kind() == kind);
    let names = of_kind.map(|subject| match kind {
        ACCOUNT => format!("{}/{}", subject.namespace(), subject.name()),
        _ => subject.name().to_owned(),
    });
    names.collect::<Vec<_>>().join(", ").into()
}

fn default(binding: &mut Value) {
    let binding = RoleBinding::of_mut(binding);
    if binding.role_ref().api_group().is_empty() {
        binding.role_ref_mut().set_api_group(GROUP);
    }
    for subject in binding.subjects_mut() {
        if subject.kind() != ACCOUNT && subject.api_group().is_empty() {
            subject.set_api_group(GROUP);
        }
    }
}

fn validate(binding: &At<'_, '_>, errors: &mut Errors) {
    let is_namespaced = binding.field("kind").text() == "RoleBinding";
    let roles: &[&str] = if is_namespaced { &["Role", "ClusterRole"] } else { &["ClusterRole"] };
    reference(&binding.field("roleRef"), GROUP, roles, errors);
    errors.check(&binding.field("roleRef").field("name"), names::path_segment);
    for subject in binding.field("subjects").each() {
        let is_account = subject.field("kind").text() == ACCOUNT;
        reference(
            &subject,
            if is_account { "" } else { GROUP },
            &[ACCOUNT, "User", "Group"],
            errors,
        );
        let (name, namespace) = (subject.field("name"), subject.field("namespace"));
        if is_account && !name.text().is_empty() {
            errors.check(&name, names::dns_subdomain);
        }
        if is_account && !is_namespaced && namespace.text().is_empty() {
            errors.required(&namespace, "");
        }
    }
}

fn reference(at: &At<'_, '_>, group: &str, kinds: &[&str], errors: &mut Errors) {
    errors.one_of(&at.field("apiGroup"), &[group]);
    errors.one_of(&at.field("kind"), kinds);
    errors.non_empty(&at.field("name"));
}
