//! Fixtures shared by several test suites: image names and objects.

use serde_json::{Value, json};

/// An image with a shell and a few tools, created by the harness's `busybox_image`.
pub const BUSYBOX: &str = "skiff-test/busybox:1";
/// The image of the demo shop, built by `cargo xtask image`.
pub const SHOP: &str = "skiff/shop:v1";
/// An image that cannot be pulled, because nothing listens at its registry's address.
pub const NO_IMAGE: &str = "127.0.0.1:1/absent:1";

/// A pod that runs a shell script and has a one-second termination grace period.
#[must_use]
pub fn pod(name: &str, script: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": pod_spec(script),
    })
}

/// A Deployment whose pods, labelled `app=NAME`, run a shell script.
#[must_use]
pub fn deployment(name: &str, replicas: u32, script: &str) -> Value {
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": pod_spec(script)},
        },
    })
}

/// A StatefulSet whose pod `NAME-0` runs a shell script, with the claim `data-NAME-0` at `/data`.
#[must_use]
pub fn stateful_set(name: &str, script: &str, class: &str, size: &str) -> Value {
    let mut set = deployment(name, 1, script);
    set["kind"] = json!("StatefulSet");
    let spec = &mut set["spec"];
    spec["serviceName"] = json!(name);
    spec["template"]["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}]);
    spec["volumeClaimTemplates"] = json!([claim("data", class, size)]);
    set
}

/// A PersistentVolumeClaim.
#[must_use]
pub fn claim(name: &str, class: &str, size: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": {"requests": {"storage": size}}},
    })
}

/// A `ConfigMap` with one value.
#[must_use]
pub fn config_map(name: &str, key: &str, value: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name},
        "data": {key: value},
    })
}

/// A script that runs until it is stopped.
pub const FOREVER: &str = "exec sleep 86400";

fn pod_spec(script: &str) -> Value {
    json!({
        // Keep the grace period short, because a shell that runs as pid 1 ignores SIGTERM.
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "main", "image": BUSYBOX, "command": ["/bin/sh", "-c", script]}],
    })
}
