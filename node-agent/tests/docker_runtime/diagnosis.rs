//! Tests of the codes and observations for the diagnosis.

use skiff_api::fault::{Fault, StartFault};
use skiff_node_agent::runtime::{ContainerSpec, Mount, Runtime};

use crate::rig::Rig;

#[tokio::test]
async fn failed_starts_have_codes() {
    type Mistake = fn(&mut ContainerSpec);
    let cases: [(StartFault, Mistake); 6] = [
        (StartFault::CommandNotFound, |spec| spec.entrypoint = Some(vec!["none".into()])),
        (StartFault::CommandNotFound, |spec| spec.entrypoint = Some(vec!["/none".into()])),
        (StartFault::NotExecutable, |spec| spec.entrypoint = Some(vec!["/bin".into()])),
        (StartFault::NotExecutable, |spec| spec.entrypoint = Some(vec!["/etc/hosts".into()])),
        (StartFault::MemoryTooLow, |spec| spec.resources.memory_bytes = Some(1 << 20)),
        (StartFault::MountPoint, |spec| spec.mounts[0].target = "/bin/busybox".into()),
    ];
    let dir = tempfile::tempdir().unwrap();
    let rig = Rig::new("codes").await;
    let sandbox = rig.sandbox().await;
    for (index, (expected, mistake)) in cases.into_iter().enumerate() {
        let mut spec = rig.script(&sandbox, &format!("c{index}"), "true");
        spec.mounts.push(Mount::new(dir.path().to_owned(), "/data"));
        mistake(&mut spec);
        let error = match rig.runtime.create_container(&spec).await {
            Ok(id) => rig.runtime.start_container(&id).await.unwrap_err(),
            Err(error) => error,
        };
        assert_eq!(error.fault(), Some(Fault::Start(expected)), "{error}");
    }
}

#[tokio::test]
async fn a_container_is_observed_and_its_facts_outlast_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "old").unwrap();
    let rig = Rig::new("observe").await;
    let script = "tail /dev/zero; busybox httpd -p 127.0.0.1:8080; while :; do :; done";
    let mut spec = rig.script(&rig.sandbox().await, "web", script);
    spec.env.push(("MODE".into(), "a=b".into()));
    spec.mounts.push(Mount::new(file.path().to_owned(), "/conf"));
    spec.resources.memory_bytes = Some(16 << 20);
    spec.resources.cpu_quota_micros = Some(5000);
    let id = rig.run(&spec).await;
    drop(file);
    let runtime = &rig.runtime;
    rig.until("both limits and a socket", |_| {
        let counters = runtime.limit_counters(&id).unwrap_or_default();
        let listeners = runtime.listeners(&id).unwrap_or_default();
        counters.oom_kills > 0 && counters.throttled_periods > 0 && !listeners.tcp.is_empty()
    })
    .await;
    let listeners = runtime.listeners(&id).unwrap();
    assert_eq!(listeners.tcp[0].address.to_string(), "127.0.0.1:8080");
    assert_eq!(listeners.udp, []);
    assert_eq!(runtime.file_checksum(&id, "/conf"), Some(crc32fast::hash(b"old")));

    runtime.signal_container(&id, "SIGKILL").await.unwrap();
    rig.ended(&id).await;
    assert_eq!(runtime.listeners(&id), None);
    assert_eq!(runtime.file_checksum(&id, "/conf"), None);
    let facts = runtime.facts(&id).await.unwrap().unwrap();
    assert_eq!(facts.command, ["/bin/sh", "-c", script]);
    assert_eq!(facts.env["MODE"], "a=b");
}
