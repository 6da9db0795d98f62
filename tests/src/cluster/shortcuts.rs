//! Things that tests often do with the CLI.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::Cluster;

impl Cluster {
    /// Kills an agent and its DNS server, so that nothing of Skiff uses the node's directory.
    pub fn kill_node(&mut self, name: &str) {
        self.agent(name).kill();
        super::resolvers::kill_all(&self.temp_dir().join(name));
    }

    /// Adds a user who may edit the namespace `default`.
    #[must_use]
    pub fn editor(&self, name: &str) -> crate::api::Identity {
        let binding = serde_json::json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": name}],
            "roleRef": {"kind": "ClusterRole", "name": "edit"}});
        self.api()
            .create("/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings", &binding);
        let kubeconfig = self.file(name, &self.skiff(&format!("user add {name}")).ok());
        crate::api::Identity::of(kubeconfig.as_ref())
    }

    /// Writes objects to a manifest, and returns its path. The next call overwrites it.
    #[must_use]
    pub fn manifest(&self, objects: &[Value]) -> String {
        self.file(
            "objects.json",
            &json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string(),
        )
    }

    /// Applies objects with one command.
    pub fn apply(&self, objects: &[Value]) {
        self.skiff(&format!("apply -f {}", self.manifest(objects))).ok();
    }

    /// Adds a user with a built-in role in one namespace, and returns the kubeconfig.
    #[must_use]
    pub fn user(&self, name: &str, role: &str, namespace: &str) -> PathBuf {
        self.apply(&[json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": name, "namespace": namespace},
            "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [{"kind": "User", "name": name}]})]);
        self.file(name, &self.skiff(&format!("user add {name} -n {namespace}")).ok()).into()
    }
}
