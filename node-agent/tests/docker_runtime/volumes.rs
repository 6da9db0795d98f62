//! Tests of volumes as seen from inside real containers.

#![expect(clippy::unwrap_used, reason = "the tests' own helpers: what fails here fails the test")]

use std::fs::{self};
use std::path::Path;

use futures_util::TryStreamExt as _;
use rustix::mount::mount_bind;
use serde_json::{Value, json};
use skiff_node_agent::pod::DesiredPod;
use skiff_node_agent::pod::downward_api::NodeContext;
use skiff_node_agent::pod::refs::{Ref, RefKind, Refs};
use skiff_node_agent::runtime::{Container, ContainerId, MountNamespace, Runtime};
use skiff_node_agent::volumes::{ContainerStart, Mounts, VolumeInputs, Volumes};

use crate::rig::Rig;

/// A pod with volumes and one container that sleeps.
struct Fixture {
    rig: Rig,
    dir: tempfile::TempDir,
    space: MountNamespace,
    pod: DesiredPod,
}

impl Fixture {
    async fn new(test: &str, mounts: Value, volumes: Value) -> Self {
        let rig = Rig::new(test).await;
        let uid = format!("test-{:016x}", rand::random::<u64>());
        let wire = json!({
            "metadata": {"namespace": "shop", "name": "front-0", "uid": uid},
            "spec": {"containers": [{"name": "web", "volumeMounts": mounts}], "volumes": volumes},
        });
        let pod = DesiredPod::read(serde_json::from_value(wire).unwrap()).unwrap();
        let space = rig.runtime.mount_space().await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        Self { rig, dir, space, pod }
    }

    fn volumes(&self) -> Volumes {
        Volumes::new(self.dir.path())
    }

    /// Prepares the pod's volumes, with `text` as the value of every key in the ConfigMap `settings`.
    fn prepare(&self, text: &str) {
        let mut refs = Refs::default();
        let (kind, name) = (RefKind::ConfigMap, "settings".to_owned());
        let object = json!({"data": {"main": text, "over": text, "sub": text}});
        refs.insert(Ref { kind, name }, Some(&object));
        let given = VolumeInputs { refs: &refs, node: &NodeContext::default(), space: &self.space };
        self.volumes().prepare(&self.pod, &given).unwrap();
    }

    async fn start(&self) -> ContainerId {
        let mounts = self.volumes().mounts(&ContainerStart {
            pod: &self.pod,
            container: self.pod.container("web").unwrap(),
            attempt: 0,
            env: &[],
            files: &[],
            space: &self.space,
        });
        let Mounts { list, stage } = mounts.unwrap();
        let sandbox = self.rig.sandbox().await;
        let mut spec = self.rig.script(&sandbox, "web", "exec sleep 1000");
        spec.mounts = list;
        let id = self.rig.run(&spec).await;
        drop(stage);
        id
    }

    async fn sh(&self, id: &ContainerId, script: &str) -> (i64, String) {
        self.rig.exec(id, &["/bin/sh", "-c", script]).await
    }

    fn remove(&self) {
        let uid = &self.pod.pod.uid;
        self.volumes().remove(uid, &self.space).unwrap();
    }
}

#[tokio::test]
async fn what_is_inside_a_volume_of_files_stays_there() {
    let settings = |items: Value| json!({"name": "settings", "items": items});
    let outer = json!([{"key": "main", "path": "main"}, {"key": "over", "path": "over"},
        {"key": "sub", "path": "sub/file"}]);
    let inner = json!([{"key": "main", "path": "rule"}]);
    let mounts = json!([
        {"name": "outer", "mountPath": "etc"},
        {"name": "inner", "mountPath": "/etc/rules"},
        {"name": "scratch", "mountPath": "/etc/sub/scratch"},
        {"name": "inner", "mountPath": "/etc/one/rule", "subPath": "rule"},
        {"name": "inner", "mountPath": "/etc/over", "subPath": "rule"},
    ]);
    let volumes = json!([
        {"name": "outer", "configMap": settings(outer)},
        {"name": "inner", "projected": {"sources": [{"configMap": settings(inner)}]}},
        {"name": "scratch", "emptyDir": {}},
    ]);
    let fixture = Fixture::new("nested", mounts, volumes).await;
    fixture.prepare("1");
    let id = fixture.start().await;
    let read = "cd /etc && cat main sub/file rules/rule one/rule over && echo > sub/scratch/x";
    assert_eq!(fixture.sh(&id, read).await, (0, "11111".to_owned()));
    fixture.prepare("2");
    // Files mounted with `subPath` do not receive ConfigMap updates.
    assert_eq!(fixture.sh(&id, read).await, (0, "22211".to_owned()));
    fixture.remove();
}

/// A memory-backed `emptyDir` enforces its size limit. Removing a volume does not delete the contents of file systems
/// mounted inside it.
#[tokio::test]
async fn volumes_take_no_more_and_remove_no_more_than_their_own() {
    let mounts = json!([
        {"name": "memory", "mountPath": "/memory"},
        {"name": "disk", "mountPath": "/disk"},
    ]);
    let volumes = json!([
        {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "64Ki"}},
        {"name": "disk", "emptyDir": {}},
    ]);
    let fixture = Fixture::new("memory", mounts, volumes).await;
    fixture.prepare("");
    let id = fixture.start().await;
    let fill =
        "busybox head -c 60000 /dev/zero > /memory/x && busybox head -c 9000 /dev/zero > /memory/y";
    assert_ne!(fixture.sh(&id, fill).await.0, 0, "there is no space left");
    // The data survives when the volumes are prepared again for a container restart.
    fixture.prepare("");
    assert_eq!(fixture.sh(&id, "cat /memory/x").await.1.len(), 16 * 1024);

    let uid = &*fixture.pod.pod.uid;
    let others = tempfile::tempdir().unwrap();
    fs::write(others.path().join("file"), "").unwrap();
    let volume = fixture.dir.path().join("pods").join(uid).join("volumes/disk");
    mount_bind(others.path(), &volume).unwrap();
    fixture.remove();
    assert!(others.path().join("file").exists());
    assert!(!volume.exists());
    assert!(!Path::new(&format!("/run/skiff-{uid}")).exists());
}

#[tokio::test]
async fn an_image_is_a_volume_that_nobody_can_write() {
    let mounts = json!([
        {"name": "v", "mountPath": "/v"},
        {"name": "v", "mountPath": "/tools", "subPath": "bin"},
    ]);
    let volumes = json!([{"name": "v", "image": {"reference": "the rig's"}}]);
    let fixture = Fixture::new("image-volume", mounts, volumes).await;
    let (rig, pod) = (&fixture.rig, &fixture.pod);
    let container = Container { pod: crate::rig::pod(), name: "v.files".into(), attempt: 0 };
    // Leave the first helper container behind, as a killed agent would.
    let left = rig.runtime.image_files(&container, &rig.image).await;
    drop(left.unwrap());
    let files = rig.runtime.image_files(&container, &rig.image).await;
    let (id, archive) = files.unwrap();
    let archive: Vec<_> = archive.try_collect().await.unwrap();
    rig.runtime.remove_container(&id).await.unwrap();
    let volume = pod.spec().volumes.as_ref().unwrap()[0].clone();
    let unpacked = fixture.volumes().unpack(pod, &volume, archive.concat().as_slice());
    unpacked.unwrap();
    fixture.prepare("");
    let id = fixture.start().await;
    let list = ["/bin/sh", "-c", "cd /v && echo * .[!.]*"];
    let names = rig.exec(&id, &list).await.1;
    assert_eq!(names, "bin .[!.]*\n", "nothing of the engine's");
    let run = ["/tools/busybox", "echo", "works"];
    assert_eq!(rig.exec(&id, &run).await.1, "works\n");
    for path in ["/v/x", "/tools/x"] {
        assert_eq!(rig.exec(&id, &["/bin/touch", path]).await.0, 1, "{path}");
    }
}
