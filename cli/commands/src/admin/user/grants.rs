//! The role bindings that `user add --deploy` and `--admin` create, and that `user revoke` deletes. Never touches another.

use serde_json::json;
use skiff_api::{Key, Kind};
use skiff_client::{DeleteOptions, ListOptions};
use skiff_operations::objects::write::{Desired, Form, Reach};

use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;

const RBAC: &str = "rbac.authorization.k8s.io";

fn binding_name(user: &str, role: &str) -> String {
    format!("skiff-user:{role}:{}", user.replace('%', "=25").replace('/', "=2F"))
}

/// Binds a ClusterRole in a namespace, or with the empty name in all.
pub(super) async fn bind(
    cluster: &Cluster,
    user: &str,
    role: &str,
    namespace: &str,
) -> Result<(), CliError> {
    let kind = if namespace.is_empty() { Kind::ClusterRoleBinding } else { Kind::RoleBinding };
    let key = Key::new(kind, namespace, &binding_name(user, role));
    let binding = json!({"apiVersion": kind.info().api_version(), "kind": kind.info().name,
        "metadata": {"name": &*key.name},
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": RBAC, "kind": "User", "name": user}]});
    Desired::new(key, binding, Form::Manifest).write(&cluster.client, Reach::Store).await?;
    Ok(())
}

/// Lets a user deploy in the cluster's namespace, which is created if need be.
pub(super) async fn allow_deploying(cluster: &Cluster, user: &str) -> Result<(), CliError> {
    if let Some(namespace) = crate::client::find::missing_namespace(cluster).await? {
        namespace.write(&cluster.client, Reach::Store).await?;
    }
    bind(cluster, user, "edit", &cluster.namespace).await?;
    bind(cluster, user, "skiff:image-loader", "").await
}

pub(super) async fn withdraw(cluster: &Cluster, user: &str) -> Result<(), CliError> {
    for kind in [Kind::RoleBinding, Kind::ClusterRoleBinding] {
        let options = ListOptions::default();
        for binding in cluster.list_as::<skiff_objects::RoleBinding>(kind, None, &options).await? {
            if json::name(&binding) == binding_name(user, binding.role_ref().name()) {
                cluster
                    .client
                    .delete(&json::key(kind, &binding), &DeleteOptions::default())
                    .await?;
            }
        }
    }
    Ok(())
}
