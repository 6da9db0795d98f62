//! Tests of getting images onto nodes: from a registry that requires a password, and with `skiff image load`.

use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::cluster::{Cluster, PODS_MAX, summary};
use skiff_tests::given::{self, BUSYBOX, FOREVER};
use skiff_tests::registry::{PASSWORD, Registry};
use skiff_tests::wait;

/// The pods of a Deployment inherit the pull secrets of their ServiceAccount, and each credential is tried.
#[test]
fn images_are_pulled_from_a_private_registry() {
    let cluster = &Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    let registry = Registry::start();
    let image = registry.push(&cluster.docker, BUSYBOX, "shop/web:1");
    assert!(!registry.has_refused_a_login());
    let secrets = "/api/v1/namespaces/default/secrets";
    for (name, path, password) in [("old", "/shop", "bad"), ("new", "", PASSWORD)] {
        let secret = registry.secret(name, path, password);
        cluster.api().create(secrets, &secret);
    }
    let account = "/api/v1/namespaces/default/serviceaccounts/default";
    let both = json!({"imagePullSecrets": [{"name": "old"}, {"name": "new"}]});
    let patched = cluster.api().send(&Call::merge(account, &both));
    assert_eq!(patched.status, 200, "{}", patched.text());
    let deployment = with_image(given::deployment("private", 1, FOREVER), "/spec/template", &image);
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    cluster.api().create(deployments, &deployment);
    let _pods = cluster.wait_for_pods("default", "app=private", 1);
    assert!(registry.has_refused_a_login(), "the most exact one first");
    cluster.skiff("delete deployment private").ok();
    forget(cluster, &image);
}

fn other_archives_are_explained(cluster: &Cluster) {
    let file = cluster.temp_dir().join("other").display().to_string();
    let refusal = || cluster.skiff(&format!("image load {file}")).refused();
    let id = cluster.docker.invoke(&["create", BUSYBOX, "true"]).ok();
    cluster.docker.invoke(&["export", "-o", &file, id.trim()]).ok();
    cluster.docker.invoke(&["rm", id.trim()]).ok();
    assert!(refusal().contains("`docker export`"), "{}", refusal());
    let cases: [(&[u8], &str); 3] =
        [(b"", "is empty"), (b"\x28\xb5\x2f\xfd", "zstd -dc"), (b"text", "`docker save`")];
    for (content, expected) in cases {
        std::fs::write(&file, content).expect("write the file");
        assert!(refusal().contains(expected), "{}", refusal());
    }
}

/// A pod that is waiting for an image starts soon after `skiff image load` has loaded that image.
#[test]
fn images_are_loaded_without_a_registry() {
    let cluster = &Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    let image = "127.0.0.1:1/loaded:1";
    let file = cluster.temp_dir().join("loaded.tar").display().to_string();
    cluster.docker.invoke(&["tag", BUSYBOX, image]).ok();
    cluster.docker.invoke(&["save", "--output", &file, image]).ok();
    forget(cluster, image);
    let pod = with_image(given::pod("waiting", FOREVER), "", image);
    cluster.api().create("/api/v1/namespaces/default/pods", &pod);
    wait::until("the pod has no image", PODS_MAX, || {
        let pod = cluster.pods("default", "app=waiting").remove(0);
        let waiting = &pod["status"]["containerStatuses"][0]["state"]["waiting"];
        let is_so = waiting["reason"] == "ImagePullBackOff";
        is_so.then_some(()).ok_or_else(|| summary(&pod))
    });
    let off = json!({"metadata": {"name": "off"}});
    cluster.api().create("/api/v1/nodes", &off);
    let said = cluster.skiff(&format!("image load {file}"));
    assert!(said.err.contains("off: skipped"), "{}", said.err);
    assert_eq!(said.ok(), format!("node-1: loaded {image}\n"));
    let _pods = cluster.wait_for_pods("default", "app=waiting", 1);
    let refused = cluster.skiff("image load /no/such/file").refused();
    assert!(refused.contains("/no/such/file is not a file"), "{refused}");
    let refused = cluster.skiff(&format!("image load {file} --node ghost")).refused();
    assert!(refused.contains("nodes \"ghost\" not found"), "{refused}");
    let twice = cluster.skiff(&format!("image load {file} {file}")).ok();
    assert_eq!(twice.lines().count(), 2, "{twice}");
    other_archives_are_explained(cluster);
    cluster.skiff("delete pod waiting").ok();
    forget(cluster, image);
    // Also remove the `skiff.io/loaded` tag that every loaded image gets.
    let id = cluster.docker.inspect(BUSYBOX, "{{.Id}}");
    let id = id.trim_start_matches("sha256:");
    forget(cluster, &format!("skiff.io/loaded:{}", &id[..12]));
}

/// Sets the image of the first container. `pod` is the JSON pointer to the pod or pod template within `object`.
fn with_image(mut object: Value, pod: &str, image: &str) -> Value {
    let path = format!("{pod}/spec/containers/0/image");
    *object.pointer_mut(&path).expect("an image") = image.into();
    object
}

/// Removes an image tag, retrying until no container uses the image.
fn forget(cluster: &Cluster, image: &str) {
    wait::until(&format!("{image} is gone"), PODS_MAX, || {
        let said = cluster.docker.invoke(&["rmi", image]);
        let is_gone = said.code == 0 || said.err.contains("No such image");
        is_gone.then_some(()).ok_or(said.err)
    });
}
