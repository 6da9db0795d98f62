//! Loaded images outlive prunes, damage and nodes.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use skiff_tests::cluster::PODS_MAX;
use skiff_tests::developer::Developer;
use skiff_tests::skiff::run;
use skiff_tests::wait;

fn blobs(developer: &Developer, node: usize) -> Vec<PathBuf> {
    let mut find = Command::new("find");
    find.arg(developer.world.cluster.temp_dir())
        .args(["-path", &format!("*/n{node}/loaded-images/blobs/*")]);
    run(&mut find).out.lines().map(PathBuf::from).collect()
}

/// Starts with `n0` and `n1`, and the second version of `app` in the namespace `shop`.
pub(super) fn survive_damage_and_a_prune(developer: &mut Developer) {
    // The node that is asked first has valid data in all its blobs, but too much or too little.
    let mut damaged = blobs(developer, 0);
    damaged.sort_by_key(|path| std::cmp::Reverse(fs::metadata(path).expect("a blob").len()));
    let smallest = fs::read(damaged.last().expect("blobs")).expect("read a blob");
    for path in &damaged[1..] {
        fs::copy(&damaged[0], path).expect("overwrite a blob");
    }
    fs::write(&damaged[0], smallest).expect("overwrite a blob");
    developer.join(2..3);
    developer.ok("skiff cordon n0 n1; skiff delete pod -n shop --all; skiff rollout status deployment/app -n shop --timeout 2m");
    developer.eventually("says v2-secret get app.example.org");
    let log = developer.world.cluster.agent("n2").log();
    assert!(log.contains("from node n0: the data does not match"), "{log}");

    let image = developer.ok(
        "skiff get deployment app -n shop -o jsonpath={.spec.template.spec.containers[0].image}",
    );
    developer.eventually(&format!("says {image} skiff get node n2 -o jsonpath={{.status.images}}"));
    for node in 0..3 {
        developer.world.docker(node).invoke(&["system", "prune", "-af"]).ok();
    }
    let docker = developer.world.docker(2);
    wait::until("the name is back", PODS_MAX, || {
        docker.invoke(&["image", "inspect", &image]).result()
    });
    developer.ok(&format!(
        "fails 'a workload uses' skiff image rm {image}
        skiff uncordon n0 n1; skiff cordon n2; skiff scale deployment/app -n shop --replicas 2
        skiff rollout undo deployment/app -n shop --to-revision 1
        skiff rollout status deployment/app -n shop --timeout 2m
        docker buildx build -q --platform linux/s390x -t other:1 .
        fails 'with --platform linux/' skiff image load other:1"
    ));
    developer.eventually("says v1-secret get app.example.org");
}

mod full {
    use super::*;

    const RUN: &str = "skiff create deployment app --image app:1; skiff rollout status deployment/app --timeout 2m";

    #[test]
    fn status_knows_the_last_copy_and_a_backup_restores_it() {
        let mut developer = Developer::start(&[1], 3);
        developer.join(0..1);
        developer.ok(&format!("docker buildx build -qt app:1 .; docker save app:1 | xz -0 | skiff image load -; {RUN}
            echo a-password >~/password
            skiff backup schedule main --to node/n0 --suspend --images --password-file ~/password; skiff backup now"));
        // A file takes the place of the second node's store.
        let store = blobs(&developer, 0)[0].ancestors().nth(2).unwrap().display().to_string();
        let (start, end) = store.rsplit_once("n0").unwrap();
        let obstacle = PathBuf::from(format!("{start}n1{end}"));
        fs::create_dir_all(obstacle.parent().unwrap()).unwrap();
        fs::write(&obstacle, "").unwrap();
        developer.join(1..2);
        developer.eventually("fails 'Only node n0 has a copy of the image app:1' skiff status");
        fs::remove_file(obstacle).unwrap();
        developer.eventually("says n0,n1 skiff image ls");
        developer.ok("skiff delete deployment app --cascade foreground");
        developer.eventually("skiff image rm app:1");
        assert_eq!(blobs(&developer, 0).len() + blobs(&developer, 1).len(), 0);
        developer.ok(
            "skiff cordon n0; says 'image app:1 restored' skiff backup restore namespace/default
            skiff rollout status deployment/app --timeout 2m",
        );
    }

    /// Older agents marked a loaded image with a second tag, and servers had no list of nodes to ask.
    #[test]
    fn images_from_before_the_upgrade_are_adopted() {
        let mut developer = Developer::start(&[1], 3);
        developer.join(0..2);
        for node in 0..2 {
            let docker = format!("docker -H {}", developer.world.docker(node).host.unwrap());
            developer.ok(&format!("docker buildx build -qt app:1 .; docker save app:1 | {docker} load; {docker} tag app:1 skiff.io/loaded:1"));
        }
        developer.ok("skiff delete configmap skiff-images-to-adopt -n kube-system");
        developer.world.cluster.restart_server();
        developer.eventually("says n0,n1 skiff image ls");
        developer.join(2..3);
        developer.ok(&format!("skiff cordon n0 n1; {RUN}"));
    }
}
