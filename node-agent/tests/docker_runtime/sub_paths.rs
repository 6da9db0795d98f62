//! Tests of `subPath` mounts in real containers while the volume is modified concurrently.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "the tests' own helpers: what fails here fails the test"
)]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::json;
use skiff_node_agent::pod::DesiredPod;
use skiff_node_agent::pod::downward_api::NodeContext;
use skiff_node_agent::pod::refs::Refs;
use skiff_node_agent::runtime::{LogOptions, MountNamespace, Runtime};
use skiff_node_agent::volumes::{ContainerStart, Mounts, VolumeError, VolumeInputs, Volumes};

use crate::rig::Rig;

/// A pod whose container mounts a `subPath` of an `emptyDir` volume.
struct Volume {
    dir: tempfile::TempDir,
    volumes: Volumes,
    pod: DesiredPod,
    uid: String,
}

impl Volume {
    fn new(sub_path: &str) -> Self {
        let uid = format!("test-{:016x}", rand::random::<u64>());
        let mount = json!({"name": "v", "mountPath": "/x", "subPath": sub_path});
        let wire = json!({
            "metadata": {"namespace": "shop", "name": "front-0", "uid": uid},
            "spec": {
                "containers": [{"name": "web", "volumeMounts": [mount]}],
                "volumes": [{"name": "v", "emptyDir": {}}],
            },
        });
        let pod = DesiredPod::read(serde_json::from_value(wire).unwrap()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(dir.path());
        let given = VolumeInputs {
            refs: &Refs::default(),
            node: &NodeContext::default(),
            space: &MountNamespace::own(),
        };
        volumes.prepare(&pod, &given).unwrap();
        Self { dir, volumes, pod, uid }
    }

    /// The host path of the volume's root directory.
    fn path(&self) -> PathBuf {
        let pod = self.dir.path().join("pods").join(&self.uid);
        pod.join("volumes/v")
    }

    fn mounts(&self, attempt: u32, space: &MountNamespace) -> Result<Mounts, VolumeError> {
        self.volumes.mounts(&ContainerStart {
            pod: &self.pod,
            container: &self.pod.spec().containers[0],
            attempt,
            env: &[],
            files: &[],
            space,
        })
    }

    /// The pod's remaining staging directories under `/run`, from which Docker mounts the sub-paths.
    fn stages(&self) -> Vec<PathBuf> {
        let prefix = format!("skiff-{}", self.uid);
        fs::read_dir("/run")
            .unwrap()
            .map(|entry| entry.unwrap())
            .filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix))
            .map(|entry| entry.path())
            .collect()
    }
}

/// Containers start with a `subPath` mount while that directory is repeatedly swapped for a symlink to a host
/// directory.
#[tokio::test]
async fn no_container_gets_a_folder_of_the_host() {
    const STARTS: u32 = 12;
    let rig = Rig::new("subpath").await;
    let sandbox = rig.sandbox().await;
    let space = rig.runtime.mount_space().await.unwrap();
    let volume = Volume::new("sub");
    let host = tempfile::tempdir().unwrap();
    fs::write(host.path().join("which"), "the host's").unwrap();
    fs::create_dir(volume.path().join("sub")).unwrap();
    fs::write(volume.path().join("sub/which"), "the volume's").unwrap();
    symlink(host.path(), volume.path().join("link")).unwrap();

    let done = Arc::new(AtomicBool::new(false));
    let swapper = {
        let (done, path) = (Arc::clone(&done), volume.path());
        std::thread::spawn(move || {
            while !done.load(Ordering::Relaxed) {
                let (from, to) = (path.join("sub"), path.join("link"));
                renameat_with(CWD, from, CWD, to, RenameFlags::EXCHANGE).unwrap();
            }
        })
    };
    let mut seen = Vec::new();
    for attempt in 0..STARTS {
        // Retry, because the mount is rejected whenever the path is currently the symlink.
        let mounts = (0..1000).find_map(|_| volume.mounts(attempt, &space).ok());
        let Mounts { list, stage } = mounts.expect("the folder is there half of the time");
        let mut spec = rig.script(&sandbox, "web", "cat /x/which");
        spec.container.attempt = attempt;
        spec.mounts = list;
        let id = rig.run(&spec).await;
        drop(stage);
        rig.ended(&id).await;
        seen.push(rig.log(&id, LogOptions::default()).await.0);
    }
    done.store(true, Ordering::Relaxed);
    swapper.join().unwrap();
    assert_eq!(seen, ["the volume's"; STARTS as usize]);
    assert!(volume.stages().is_empty(), "nothing is left mounted");
}

/// The agent may run in its own mount namespace, so sub-paths must be staged in Docker's mount namespace.
#[tokio::test]
async fn sub_path_mounts_are_visible_to_docker() {
    let _rig = Rig::new("space").await;
    let dockerd = Elsewhere::new();
    let space = MountNamespace::of(dockerd.0.id()).unwrap();
    let volume = Volume::new("a/file");
    fs::create_dir(volume.path().join("a")).unwrap();
    fs::write(volume.path().join("a/file"), "text").unwrap();
    let Mounts { list, stage } = volume.mounts(0, &space).unwrap();
    let there = dockerd.path(&list[0].source);
    assert_eq!(fs::read_to_string(&there).unwrap(), "text");
    assert!(!list[0].source.exists(), "it is mounted there, not here");

    // Skip the cleanup, as if the agent had been killed before the container started.
    std::mem::forget(stage);
    assert!(there.exists());
    volume.volumes.remove(&volume.uid, &space).unwrap();
    assert!(!there.exists());
    assert!(volume.stages().is_empty());
}

/// A child process in its own mount namespace.
struct Elsewhere(Child);

impl Elsewhere {
    fn new() -> Self {
        let script = "echo ready; exec sleep 1000";
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut ready = [0; 6];
        let said = child.stdout.as_mut().unwrap();
        std::io::Read::read_exact(said, &mut ready).unwrap();
        Self(child)
    }

    /// Translates a path in the child's mount namespace to one that this process can open.
    fn path(&self, path: &Path) -> PathBuf {
        let root = format!("/proc/{}/root", self.0.id());
        Path::new(&root).join(path.strip_prefix("/").unwrap())
    }
}

impl Drop for Elsewhere {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}
