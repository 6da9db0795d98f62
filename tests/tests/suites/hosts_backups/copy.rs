//! A namespace that is restored under another name must leave its original alone.

use std::fs;

use skiff_tests::clients;

use super::*;

/// Installs a chart whose objects name their namespace, as most charts' do.
pub(super) const INSTALL_CHART: &str = r#"mkdir -p chart/templates
echo '{apiVersion: v2, name: shop, version: 1.0.0}' >chart/Chart.yaml
echo '{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: "{{ .Release.Namespace }}"}}' \
  | sed 's/^/# A comment, so that Helm does not take the file for JSON.\n/' >chart/templates/settings.yaml
helm install shop ./chart -n prod"#;

/// A cluster with one node and the namespace `prod`.
pub(super) fn production() -> World {
    let mut world = World::without_nodes(Cluster::server_on(Hosts::new(1)), 1);
    world.start_agent(0, &[]);
    world.cluster.wait_for_nodes(1);
    create_namespace(&world.cluster, "prod");
    world
}

/// Backs up `prod`, and restores it as `staging`. Returns the warnings.
fn copy_to_staging(cluster: &Cluster) -> String {
    let password = cluster.file("password", PASSWORD_FILE);
    let schedule =
        format!("backup schedule main --to node/n0 --suspend --password-file {password}");
    cluster.skiff(&schedule).ok();
    cluster.skiff("backup now").ok();
    parsed(cluster, "backup restore ns/prod --as staging")["warnings"].to_string()
}

#[test]
fn a_copy_does_not_write_to_the_original_s_host_path() {
    let world = production();
    let cluster = &world.cluster;
    let data = cluster.temp_dir().join("shared");
    fs::create_dir(&data).expect("a directory");
    let mut writer = given::deployment("writer", 1, "echo $HOSTNAME >>/v/log; exec sleep 86400");
    let spec = &mut writer["spec"]["template"]["spec"];
    spec["volumes"] = json!([{"name": "v", "hostPath": {"path": data}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    apply(cluster, "prod", &writer).ok();
    apply(cluster, "prod", &given::deployment("zeta", 1, given::FOREVER)).ok();
    let external = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "external"},
        "spec": {"externalIPs": ["192.0.2.50"], "ports": [{"port": 80}]}});
    apply(cluster, "prod", &external).ok();
    cluster.wait_for_pods("prod", "app=writer", 1);
    let warnings = copy_to_staging(cluster);

    // `zeta` is restored last, so the writer would have a pod by now.
    cluster.wait_for_pods("staging", "app=zeta", 1);
    assert_eq!(cluster.pods("staging", "app=writer"), Vec::<Value>::new());
    let log = fs::read_to_string(data.join("log")).expect("the original's file");
    assert_eq!(log.lines().count(), 1, "{log}");
    assert!(warnings.contains("staging/writer is left stopped"), "{warnings}");
    let mistaken = cluster.skiff("backup restore ns/prod -n staging --overwrite");
    refuses(mistaken, "outside namespace staging");

    apply(cluster, "prod", &given::config_map("settings", "database", "db.prod.svc")).ok();
    cluster.skiff("backup now").ok();
    refuses(cluster.skiff("backup restore ns/prod --as second"), "--accept shared-services");
    refuses(cluster.skiff("get namespace/second"), "not found");
    cluster.skiff("backup restore ns/prod --as second --accept shared-services --dry-run").ok();
}

mod full {
    use super::*;

    #[test]
    fn uninstalling_the_copy_of_a_release_keeps_the_original() {
        let world = production();
        let cluster = &world.cluster;
        let helm = |line: &str| clients::shell(cluster, "helm-4.3", line);
        helm(INSTALL_CHART).ok();
        let warnings = copy_to_staging(cluster);

        helm("helm uninstall shop -n staging --ignore-not-found").ok();
        cluster.skiff("get configmap/settings -n prod").ok();
        assert!(warnings.contains("Helm"), "{warnings}");

        helm("helm upgrade --install shop ./chart -n staging && helm uninstall shop -n staging")
            .ok();
        refuses(cluster.skiff("get configmap/settings -n staging"), "not found");
        cluster.skiff("get configmap/settings -n prod").ok();
    }
}
