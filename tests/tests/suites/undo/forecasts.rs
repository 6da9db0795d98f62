//! Plans that forecast outages, a fix and its undo, and pods that hold an undone value, with real containers.

use serde_json::json;
use skiff_tests::cluster::{Cluster, PODS_MAX, free_address};
use skiff_tests::{given, wait};

use super::{object, says, secret};

fn await_output(cluster: &Cluster, line: &str, words: &str) {
    wait::until(line, PODS_MAX, || {
        let said = cluster.skiff(line);
        said.out.contains(words).then_some(()).ok_or(said.out + &said.err)
    });
}

#[test]
fn outages_are_forecast_and_an_undone_value_is_taken_from_the_pods() {
    let mut cluster = Cluster::server_with(&[&format!("--gateway={}", free_address())]);
    cluster.docker.busybox_image(given::BUSYBOX);
    cluster.add_agent(&cluster.prefix.clone());
    let mut web = given::deployment("web", 1, "exec busybox httpd -f -p 8080");
    web["spec"]["strategy"] = json!({"type": "Recreate"});
    web["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
        json!([{"secretRef": {"name": "db"}}]);
    let service = |app: &str, port: u16| {
        let spec = json!({"selector": {"app": app}, "ports": [{"port": 80, "targetPort": port}]});
        object("v1", "Service", "web", "spec", spec)
    };
    let route = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    let ingress = object("networking.k8s.io/v1", "Ingress", "web", "spec", route);
    cluster.apply(&[secret("good"), web.clone(), service("web", 8080), ingress]);
    await_output(&cluster, "why ingress/web", "is healthy");

    let container = &mut web["spec"]["template"]["spec"]["containers"][0];
    container["image"] = "absent:1".into();
    container["imagePullPolicy"] = "Never".into();
    for (change, words) in [
        (service("wbe", 8080), "Service default/web: It has no ready pod"),
        (service("web", 3000), "Ingress default/web: Requests"),
        (web, "0 afterwards"),
    ] {
        await_output(&cluster, &format!("plan -f {}", cluster.manifest(&[change])), words);
    }
    says(&cluster.skiff("plan --delete secret/db"), 3, &["Its next pod cannot start"]);

    cluster.apply(&[service("web", 3000)]);
    says(&cluster.skiff("why ingress/web --fix"), 1, &["Tested", "use --yes"]);
    says(&cluster.skiff("status"), 2, &["Route failing", "skiff why"]);
    says(
        &cluster.skiff("why ingress/web --fix --yes"),
        0,
        &["set spec.ports[0].targetPort to 8080", "Objects to change"],
    );
    await_output(&cluster, "status", "All is well.");
    says(&cluster.skiff("undo --dry-run"), 0, &["skiff why", "Would break"]);

    let print = "exec deploy/web -- busybox env";
    cluster.apply(&[secret("bad")]);
    cluster.skiff("delete pod -l app=web").ok();
    await_output(&cluster, print, "password=bad");
    await_output(&cluster, "undo --dry-run", "old value of password");
    says(&cluster.skiff("undo --yes --restart"), 0, &["is restarting"]);
    await_output(&cluster, print, "password=good");
}
