//! Tests the way from a developer's source to HTTPS, with buildx, both of Docker's image stores and Pebble.

mod compose;
mod daily;
mod digests;
mod directories;
mod exchange;
mod failover;
mod identity;
mod images;
mod life;
mod owners;
mod private;
mod releases;
mod scripts;

use serde_json::json;
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::netns;
use skiff_tests::pebble::Pebble;
use skiff_tests::traffic::Traffic;

#[test]
fn a_directory_is_served_over_https_and_its_image_belongs_to_the_cluster() {
    let mut developer = Developer::start(&[1], 6);
    developer.join(0..2);
    let _pebble = deploy_with_https(&developer);
    update_as_a_member(&developer, 2..3);
    a_broken_version_does_not_serve(&developer);
    images::survive_damage_and_a_prune(&mut developer);
}

/// Pebble runs on the host of the server, and validates through its gateway.
fn start_pebble(developer: &Developer) -> Pebble {
    let cluster = &developer.world.cluster;
    let (pebble, root) = netns::inside(&cluster.hosts().namespace_file(0), || {
        let pebble = Pebble::start(["127.0.0.1:80", "127.0.0.1:443"], false);
        let root = pebble.root();
        (pebble, root)
    });
    let _path = cluster.file("developer/root.pem", &root);
    cluster.apply(&[json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "skiff-acme", "namespace": "kube-system"},
        "data": {"directory": pebble.directory(), "ca.crt": pebble.ca}})]);
    pebble
}

fn deploy_with_https(developer: &Developer) -> Pebble {
    let pebble = start_pebble(developer);
    developer.ok(r#"printf '\xef\xbb\xbfWORD="-secret"\r\n' >../vars
        deploy='skiff deploy -n shop --host app.example.org --env-file ../vars'
        fails --acme-email $deploy
        deploy="$deploy --acme-email ann@example.org"
        fails 'not a directory with a Dockerfile' $deploy ..
        mv main.sh away; fails 'nothing was deployed' $deploy; mv away main.sh
        says 'create Deployment' $deploy --dry-run
        fails 'not found' skiff get namespace shop
        says 'No images' skiff image ls
        says 'app is served at https://app.example.org' $deploy
        says 'service app unchanged' skiff deploy -n shop
        says v1-secret get https://app.example.org
        says 308 curl -sI --connect-to "::$GATEWAY:" http://app.example.org
        says 'delete Deployment' skiff undo --dry-run
        says kubernetes.io/arch skiff get deployment app -n shop -o yaml
        fails 'no node has the platform' skiff deploy -n shop --platform linux/s390x
        says secretKeyRef skiff get deployment,pod -n shop -o yaml
        [[ $(<~/output) != *-secret* ]]
        says skiff-deploy/app docker images
        [[ $(<~/output) != *building* ]]"#);
    pebble
}

/// Each version must send little, and fail no request.
fn update_as_a_member(developer: &Developer, versions: std::ops::Range<u32>) {
    let cluster = &developer.world.cluster;
    let as_member = format!("env KUBECONFIG={}", cluster.user("ci", "edit", "shop").display());
    let deploy = format!("{as_member} skiff deploy");
    developer.ok(&format!("fails skiff:image-loader {deploy}"));
    cluster.skiff("user add ci --deploy -n shop").ok();
    let pipeline = skiff_tests::skiff::root().join("manifests/ci/deploy.sh");
    developer.ok(&format!(
        "mkdir k8s; skiff create configmap extra --dry-run=client -o yaml >k8s/extra.yaml
        says http://app.example.org {as_member} {} --no-https",
        pipeline.display()
    ));
    let traffic = requests(developer, "app.example.org");
    for version in versions {
        let before = developer.sent_bytes();
        developer.ok(&format!("edit {version}; says 'Sent 1 of 2 layers' {deploy}"));
        let sent = developer.sent_bytes() - before;
        assert!(sent < 1_000_000, "{sent}");
        developer.eventually(&format!("says v{version}-secret get app.example.org"));
    }
    traffic.assert_no_failure("the deployments");
}

fn requests(developer: &Developer, host: &str) -> Traffic {
    developer.eventually(&format!("get {host} | grep ^v"));
    let traffic =
        Traffic::new().gateway(&format!("{}:80", developer.world.hosts().address(0)), host);
    traffic.wait_for_progress();
    traffic
}

fn a_broken_version_does_not_serve(developer: &Developer) {
    developer.ok("echo 'echo the last words; exit 1' >main.sh; echo WORD=-other >../vars
        fails 'the last words' skiff deploy -n shop --port 4000 --env-file ../vars
        grep 'The previous version keeps serving' ~/output
        says v2-secret get app.example.org
        says 'has left nothing' skiff undo -n shop --yes
        skiff rollout status deployment/app -n shop --timeout 2m
        says v2-secret get app.example.org");
}

mod full {
    mod applications;
    mod carried;
    mod data;
    mod guides;
    mod keys;
    mod life;
    mod machines;
    mod moves;
    mod points;
    mod previous;
    mod sqlite;
    mod variables;
    mod visitors;

    use super::*;

    #[test]
    fn twenty_changes_of_a_large_image_send_little_and_fail_no_request() {
        let mut developer = Developer::start(&[1, HOST], 300);
        developer.join(0..3);
        let _pebble = deploy_with_https(&developer);
        update_as_a_member(&developer, 2..22);
    }

    #[test]
    fn only_new_layers_are_sent_if_docker_cannot_push() {
        let mut developer = Developer::start(&[HOST], 3);
        developer.join(0..1);
        developer.ok(r#"real=$(command -v docker)
            printf '#!/bin/sh\necho $1 >>~/calls; [ $1 != push ] && exec %s "$@"\n' $real >~/bin/docker
            chmod +x ~/bin/docker
            skiff deploy --host app.test
            edit 2; says 'Sent 1 of 2 layers' skiff deploy
            [ $(grep -cx save ~/calls) = 2 ]"#);
        developer.eventually("says v2 get app.test");
    }

    #[test]
    fn interrupted_and_simultaneous_deployments_end_with_one_version() {
        let mut developer = Developer::start(&[], 30);
        developer.join(0..3);
        developer.ok("tc qdisc add dev eth0 root tbf rate 1mbit burst 32k latency 1s
            skiff deploy >~/cut 2>&1 & until grep -q Sending ~/cut; do kill -0 $!; sleep 1; done; sleep 5; kill -9 $!
            tc qdisc del dev eth0 root
            says 'No images' skiff image ls
            says 'No resources' skiff get deployment
            cp -r . ../other; edit 2
            deploy='skiff deploy --name app --host app.test --replicas 2'
            $deploy ../other >~/first 2>&1 & $deploy >~/second 2>&1 & wait
            cat ~/first ~/second | grep 'is served at http://app.test'
            skiff rollout status deployment/app");
        developer
            .eventually("[ $(for i in 1 2 3 4 5 6; do get app.test; done | sort -u | wc -l) = 1 ]");
    }
}
