//! Authorization of users and ServiceAccounts: RBAC, plus extra checks on changes that need more than write permission.

use skiff_api::{Key, Kind, Object, Reason, Status};
use skiff_engine::State;
use skiff_engine::kinds::has_verdict;
use skiff_engine::policy::extension::AUTHENTICATION;
use skiff_engine::rbac::Action;
use skiff_objects::CertificateSigningRequest;

use super::{Change, Identity};

/// Denies an action that no role grants, with Kubernetes' message.
pub(super) fn demand(
    who: &Identity,
    namespace: &str,
    action: &Action<'_>,
    state: &State,
) -> Result<(), Status> {
    if who.may(namespace, action, state) {
        return Ok(());
    }
    let Action { verb, group, resource, name, .. } = *action;
    let dot = if group.is_empty() { "" } else { "." };
    let named = name.map(|name| format!(" {name:?}")).unwrap_or_default();
    let scope = match namespace {
        "" => "at the cluster scope".to_owned(),
        _ => format!("in the namespace {namespace:?}"),
    };
    let missing = state.policy().missing_role(who.subject(), namespace);
    let missing = missing.map(|role| format!(": RBAC: {role}")).unwrap_or_default();
    let message = format!(
        "{resource}{dot}{group}{named} is forbidden: User {:?} cannot {verb} resource {:?} in API group \
         {group:?} {scope}{missing}",
        who.user,
        action.full_resource()
    );
    let mut status = Status::failure(Reason::Forbidden, message);
    let details = status.details.get_or_insert_default();
    (details.group, details.kind, details.name) =
        (group.into(), resource.into(), name.unwrap_or("").into());
    Err(status)
}

/// Denies a change to the cluster's own keys and settings unless the user is a cluster admin. Also checks the extra
/// permissions needed to approve, deny or sign a CertificateSigningRequest.
pub(super) fn change(who: &Identity, change: Change<'_>, state: &State) -> Result<(), Status> {
    let key = change.key();
    if is_reserved(key) && !who.may("", &Action::ANY, state) {
        let why = "this name is reserved for the cluster's own keys and settings; changing it requires the cluster-admin role";
        return Err(Status::forbidden(key.kind, &key.name, why));
    }
    match change {
        Change::Update(old, new) if key.kind == Kind::CertificateSigningRequest => {
            signing(who, old, new, state)
        }
        Change::Create(_) | Change::Update(..) | Change::Delete(_) => Ok(()),
    }
}

/// Whether the object holds data that the servers trust: join tokens, users, members, CAs or settings.
fn is_reserved(key: &Key) -> bool {
    matches!(key.kind, Kind::ConfigMap | Kind::Secret)
        && &*key.namespace == "kube-system"
        && ["skiff-", "bootstrap-token-", AUTHENTICATION]
            .iter()
            .any(|start| key.name.starts_with(start))
}

/// Approving or denying a CertificateSigningRequest needs the `approve` permission on its signer. Setting its
/// certificate needs `sign`.
fn signing(who: &Identity, old: &Object, new: &Object, state: &State) -> Result<(), Status> {
    let (old, new) = (old.to_value(), new.to_value());
    let new = CertificateSigningRequest::of(&new);
    let old = CertificateSigningRequest::of(&old);
    let signer = old.spec().signer_name();
    let domain = format!("{}/*", signer.split('/').next().unwrap_or_default());
    let needs = |verb| {
        let [of_domain, own] = [&domain, signer]
            .map(|name| Action::new(verb, "certificates.k8s.io", "signers", Some(name)));
        demand(who, "", &of_domain, state).or_else(|_| demand(who, "", &own, state))
    };
    let differs = |verdict| has_verdict(old, verdict) != has_verdict(new, verdict);
    if differs("Approved") || differs("Denied") {
        needs("approve")?;
    }
    if differs("Failed") || old.status().certificate() != new.status().certificate() {
        needs("sign")?;
    }
    Ok(())
}
