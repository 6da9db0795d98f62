//! Tests of the default values that admission sets.

use super::*;

#[test]
fn a_pod_gets_kubernetes_defaults() {
    let pod = json!({"metadata": {"name": "front"}, "spec": {
        "containers": [{"name": "web", "image": "web",
            "ports": [{"containerPort": 80}],
            "resources": {"limits": {"cpu": "1", "memory": "64Mi"}},
            "readinessProbe": {"httpGet": {"port": 80}},
            "env": [{"name": "N", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]}],
        "volumes": [{"name": "a"}, {"name": "b", "configMap": {"name": "c"}},
            {"name": "d", "secret": {"secretName": "s"}}, {"name": "e", "hostPath": {"path": "/x"}}]}});
    let pod = stored(Kind::Pod, pod).to_value();
    assert_eq!(
        pod,
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "front", "namespace": "shop", "generation": 1,
                "uid": "6f1b8c1e-0000-4000-8000-000000000001", "resourceVersion": "7",
                "creationTimestamp": "2026-11-23T01:46:49Z"},
            "spec": {
                "restartPolicy": "Always", "dnsPolicy": "ClusterFirst", "securityContext": {},
                "schedulerName": "default-scheduler", "terminationGracePeriodSeconds": 30,
                "tolerations": [
                    {"key": "node.kubernetes.io/not-ready", "operator": "Exists",
                     "effect": "NoExecute", "tolerationSeconds": 300},
                    {"key": "node.kubernetes.io/unreachable", "operator": "Exists",
                     "effect": "NoExecute", "tolerationSeconds": 300}],
                "enableServiceLinks": true, "priority": 0, "preemptionPolicy": "PreemptLowerPriority", "serviceAccountName": "default",
                "serviceAccount": "default",
                "containers": [{"name": "web", "image": "web", "imagePullPolicy": "Always",
                    "terminationMessagePath": "/dev/termination-log",
                    "terminationMessagePolicy": "File",
                    "volumeMounts": [{"name": "kube-api-access-skiff", "readOnly": true,
                        "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"}],
                    "ports": [{"containerPort": 80, "protocol": "TCP"}],
                    "resources": {"limits": {"cpu": "1", "memory": "64Mi"},
                        "requests": {"cpu": "1", "memory": "64Mi"}},
                    "readinessProbe": {"httpGet": {"port": 80, "path": "/", "scheme": "HTTP"},
                        "timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1,
                        "failureThreshold": 3},
                    "env": [{"name": "N", "valueFrom":
                        {"fieldRef": {"fieldPath": "metadata.name", "apiVersion": "v1"}}}]}],
                "volumes": [{"name": "a", "emptyDir": {}},
                    {"name": "b", "configMap": {"name": "c", "defaultMode": 420}},
                    {"name": "d", "secret": {"secretName": "s", "defaultMode": 420}},
                    {"name": "e", "hostPath": {"path": "/x", "type": ""}},
                    skiff_api::identity::token_volume("kube-api-access-skiff")]},
            "status": {"phase": "Pending", "qosClass": "Guaranteed"},
        })
    );
}

#[test]
fn images_are_pulled_by_their_tag() {
    let cases = [
        ("web", "Always"),
        ("web:latest", "Always"),
        ("web:1", "IfNotPresent"),
        ("host:5000/web", "Always"),
        ("host:5000/web:2", "IfNotPresent"),
        ("web@sha256:0123", "IfNotPresent"),
        ("web:latest@sha256:0123", "Always"),
    ];
    for (image, policy) in cases {
        let pod = stored(Kind::Pod, set(pod(), "/spec/containers/0/image", image.into()));
        assert_eq!(pod.to_value()["spec"]["containers"][0]["imagePullPolicy"], policy, "{image}");
    }
}

#[test]
fn resources_decide_the_quality_of_service() {
    let cases = [
        ("nothing asked", json!({}), "BestEffort"),
        ("a request", json!({"requests": {"cpu": "1"}}), "Burstable"),
        ("a limit on one resource", json!({"limits": {"cpu": "1"}}), "Burstable"),
        ("limits on both", json!({"limits": {"cpu": "1", "memory": "1Gi"}}), "Guaranteed"),
        (
            "a smaller request",
            json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}),
            "Burstable",
        ),
        ("numbers", json!({"limits": {"cpu": 1, "memory": 1024}}), "Guaranteed"),
        ("zeros", json!({"requests": {"cpu": "0"}}), "BestEffort"),
    ];
    for (name, resources, class) in cases {
        let pod = stored(Kind::Pod, set(pod(), "/spec/containers/0/resources", resources));
        assert_eq!(pod.to_value()["status"]["qosClass"], class, "{name}");
    }
}

#[test]
fn a_deployment_gets_kubernetes_defaults() {
    let object = stored(Kind::Deployment, deployment()).to_value();
    let spec = &object["spec"];
    assert_eq!(spec["replicas"], 1);
    assert_eq!(spec["revisionHistoryLimit"], 10);
    assert_eq!(spec["progressDeadlineSeconds"], 600);
    assert_eq!(
        spec["strategy"],
        json!({"type": "RollingUpdate",
        "rollingUpdate": {"maxUnavailable": "25%", "maxSurge": "25%"}})
    );
    assert_eq!(spec["template"]["spec"]["restartPolicy"], "Always");
    assert!(spec["template"]["spec"].get("serviceAccountName").is_none(), "pods only");
    assert_eq!(object["metadata"]["generation"], 1);
    assert_eq!(object["status"], json!({}));
    let recreate = set(deployment(), "/spec/strategy/type", "Recreate".into());
    let recreate = stored(Kind::Deployment, recreate).to_value();
    assert_eq!(recreate["spec"]["strategy"], json!({"type": "Recreate"}));
    let sets = stored(Kind::ReplicaSet, deployment()).to_value();
    assert_eq!((&sets["spec"]["replicas"], &sets["status"]), (&json!(1), &json!({"replicas": 0})));
}

#[test]
fn other_kinds_get_their_defaults() {
    let namespace = stored(Kind::Namespace, json!({"metadata": {"name": "new"}})).to_value();
    assert_eq!(namespace["metadata"]["labels"], json!({"kubernetes.io/metadata.name": "new"}));
    assert_eq!(namespace["spec"], json!({"finalizers": ["kubernetes"]}));
    assert_eq!(namespace["status"], json!({"phase": "Active"}));
    let plain = json!({"metadata": {"name": "s"}, "data": {"a": "MQ=="}, "stringData": {"b": "2", "a": "3"}});
    let secret = stored(Kind::Secret, plain).to_value();
    assert_eq!(secret["type"], "Opaque");
    assert_eq!(secret["data"], json!({"a": "Mw==", "b": "Mg=="}));
    assert!(secret.get("stringData").is_none());
    let node = json!({"metadata": {"name": "n1"}, "status": {"capacity": {"cpu": 2}}});
    let node = stored(Kind::Node, node).to_value();
    assert_eq!(node["status"]["allocatable"], json!({"cpu": "2"}));
}

#[test]
fn the_server_sets_system_metadata() {
    let forged = json!({"generateName": "job-", "uid": "mine", "generation": 9, "resourceVersion": "5",
        "creationTimestamp": null, "deletionTimestamp": "2020-01-01T00:00:00Z", "labels": null});
    let object = stored(Kind::ConfigMap, json!({"metadata": forged})).to_value();
    assert_eq!(
        object["metadata"],
        json!({"generateName": "job-", "name": "job-x7k2q", "namespace": "shop",
            "uid": "6f1b8c1e-0000-4000-8000-000000000001", "resourceVersion": "7",
            "creationTimestamp": "2026-11-23T01:46:49Z"})
    );
    let long = json!({"metadata": {"generateName": "n".repeat(80)}});
    assert_eq!(stored(Kind::ConfigMap, long).key().name.len(), 63);
}

#[test]
fn unsupported_pod_fields_cause_warnings() {
    let spec = json!({"schedulerName": "other", "resourceClaims": [{}]});
    let expected = |place: &str| {
        [
            format!(
                "{place}.resourceClaims: dynamic resource allocation is not supported, the pod will not start"
            ),
            format!(
                "{place}.schedulerName: Skiff has no scheduler with this name, so the pod will stay Pending"
            ),
        ]
    };
    let bare = json!({"spec": spec});
    assert_eq!(warnings(Kind::Pod, &bare), expected("spec"));
    let workload = json!({"spec": {"template": bare}});
    for kind in [Kind::Deployment, Kind::ReplicaSet] {
        assert_eq!(warnings(kind, &workload), expected("spec.template.spec"));
    }
    let complete = stored(Kind::Pod, pod()).to_value();
    assert_eq!(warnings(Kind::Pod, &complete), [""; 0]);
    let old = "container.apparmor.security.beta.kubernetes.io/";
    let annotations =
        json!({format!("{old}a"): "unconfined", format!("{old}b"): "runtime/default"});
    assert_eq!(
        warnings(Kind::Pod, &json!({"metadata": {"annotations": annotations}})),
        [format!(
            "metadata.annotations[{old}a]: kept, but this version of Skiff does not act on it"
        )]
    );
}

#[test]
fn nodes_have_the_labels_that_old_manifests_select_by() {
    for (old, today, _) in skiff_api::OLD_LABELS {
        let node = json!({"metadata": {"name": "n1", "labels": {today: "x", old: "stale"}}});
        assert_eq!(stored(Kind::Node, node).meta().labels.get(old), Some("x"));
        let pod = json!({"spec": {"nodeSelector": {old: "x"}}});
        assert!(crate::kinds::warnings(Kind::Pod, &pod)[0].contains("deprecated since"));
    }
}
