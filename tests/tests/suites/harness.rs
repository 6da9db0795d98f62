//! Tests of the test harness itself. A harness that cannot detect failures would let every suite pass.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use skiff_tests::disk::Disk;
use skiff_tests::dockerd::Dockerd;
use skiff_tests::given::BUSYBOX;
use skiff_tests::kubectl::Kubectl;

#[test]
fn a_power_cut_keeps_what_was_synced_and_nothing_else() {
    let disk = Disk::new(64);
    let mut synced = File::create(disk.path().join("synced")).expect("make a file");
    synced.write_all(b"kept").expect("write");
    synced.sync_all().expect("sync the file");
    File::open(disk.path()).and_then(|folder| folder.sync_all()).expect("sync the folder");
    fs::write(disk.path().join("unsynced"), b"lost").expect("write");

    let copy = disk.after_power_cut();
    assert_eq!(fs::read(copy.path().join("synced")).expect("it is there"), b"kept");
    let unsynced = fs::read(copy.path().join("unsynced")).unwrap_or_default();
    assert!(unsynced.is_empty(), "a model that keeps what was not synced proves nothing");
}

#[test]
fn stopping_a_second_docker_daemon_does_not_affect_the_first() {
    let has_bridge = || Path::new("/sys/class/net/docker0").exists();
    let had_bridge = has_bridge();
    let mut dockerd = Dockerd::start();
    let docker = dockerd.docker();
    docker.busybox_image(BUSYBOX);
    let id = docker.invoke(&["run", "--detach", "--network", "none", BUSYBOX]).ok();
    dockerd.stop();
    assert_ne!(docker.invoke(&["ps"]).code, 0);
    skiff_tests::docker::DockerCli::default().invoke(&["ps"]).ok();
    dockerd.start_again();
    assert_eq!(docker.inspect(id.trim(), "{{.State.Running}}"), "false");
    docker.invoke(&["rm", id.trim()]).ok();
    drop(dockerd);
    assert_eq!(has_bridge(), had_bridge, "the machine's Docker keeps its bridge");
}

#[test]
fn a_kubectl_is_there_and_each_version_once() {
    let all = Kubectl::all(Path::new("/nonexistent"));
    assert!(all.windows(2).all(|pair| pair[0].minor < pair[1].minor));
    println!("{:?}", all.iter().map(|kubectl| kubectl.minor).collect::<Vec<_>>());
}

mod full {
    use skiff_tests::hosts::Hosts;
    use skiff_tests::world::World;

    /// The least that the suites with test hosts need of a machine. A stock machine runs this.
    #[test]
    fn two_test_hosts_run_a_pod_each() {
        let world = World::new(Hosts::new(2), 2, &[]);
        for (node, pod) in world.pods().iter().enumerate() {
            assert_eq!(pod.shell("echo runs").unwrap().trim(), "runs");
            assert!(!world.docker(node).containers(&[], false).is_empty());
        }
    }
}
