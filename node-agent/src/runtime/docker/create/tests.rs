use serde_json::{Value, json};

use super::*;
use crate::runtime::{Container, Mount, PodRef, PortMapping, Protocol, SandboxId};

fn owner() -> Owner {
    Owner { instance: "skiff".into(), node: "n1".into(), home: None }
}

fn pod() -> PodRef {
    PodRef { namespace: "shop".into(), name: "front-0".into(), uid: "u1".into() }
}

fn web() -> ContainerSpec {
    let container = Container { pod: pod(), name: "web".into(), attempt: 0 };
    ContainerSpec::new(container, SandboxId("s1".into()), "shop:1")
}

/// The JSON body that is sent to Docker, without the labels, which are tested separately.
fn wire(body: ContainerCreateBody) -> Value {
    let mut body = serde_json::to_value(body).unwrap();
    body.as_object_mut().unwrap().remove("Labels").expect("labels");
    body
}

#[test]
fn a_plain_container_asks_for_nothing_but_its_sandbox_and_a_bounded_log() {
    let body = wire(container(&owner(), &web()).unwrap());
    let expected = json!({
        "Image": "shop:1",
        "Tty": false,
        "OpenStdin": false,
        "StdinOnce": false,
        "Healthcheck": { "Test": ["NONE"] },
        "ExposedPorts": {},
        "Volumes": {},
        "HostConfig": {
            "NetworkMode": "container:s1",
            "IpcMode": "container:s1",
            "LogConfig": {
                "Type": "json-file",
                "Config": { "max-size": "10m", "max-file": "3", "compress": "false" },
            },
            "RestartPolicy": { "Name": "no" },
            "Privileged": false,
            "ReadonlyRootfs": false,
        },
    });
    let strip = |mut body: Value| {
        body.as_object_mut().unwrap().retain(|_, value| *value != json!({}));
        body
    };
    assert_eq!(strip(body), strip(expected));
}

#[expect(clippy::too_many_lines, reason = "a table, a row for each setting")]
#[test]
fn every_container_setting_reaches_docker() {
    type Change = fn(&mut ContainerSpec);
    let cases: [(&str, Change, &str, Value); 23] = [
        ("command", |c| c.entrypoint = Some(vec!["/a".into()]), "/Entrypoint", json!(["/a"])),
        (
            "stop signal",
            |c| c.stop_signal = Some("SIGUSR1".into()),
            "/StopSignal",
            json!("SIGUSR1"),
        ),
        ("args", |c| c.args = Some(vec!["b".into()]), "/Cmd", json!(["b"])),
        ("env", |c| c.env = vec![("A".into(), "b=c".into())], "/Env", json!(["A=b=c"])),
        ("directory", |c| c.working_dir = Some("/w".into()), "/WorkingDir", json!("/w")),
        ("user", |c| c.security.run_as_user = Some(7), "/User", json!("7")),
        ("shares", |c| c.resources.cpu_shares = Some(2), "/HostConfig/CpuShares", json!(2)),
        (
            "a quota below the kernel's least",
            |c| c.resources.cpu_quota_micros = Some(1),
            "/HostConfig/CpuQuota",
            json!(1000),
        ),
        (
            "memory without swap",
            |c| c.resources.memory_bytes = Some(1 << 24),
            "/HostConfig/MemorySwap",
            json!(1 << 24),
        ),
        ("pids", |c| c.resources.pids = Some(9), "/HostConfig/PidsLimit", json!(9)),
        ("oom", |c| c.resources.oom_score_adj = Some(-5), "/HostConfig/OomScoreAdj", json!(-5)),
        (
            "drop",
            |c| c.security.drop_capabilities = vec!["ALL".into()],
            "/HostConfig/CapDrop",
            json!(["ALL"]),
        ),
        (
            "no new rights",
            |c| c.security.no_new_privileges = true,
            "/HostConfig/SecurityOpt",
            json!(["no-new-privileges"]),
        ),
        (
            "profiles and labels",
            |c| {
                c.security.seccomp = Profile::Custom("{}".into());
                c.security.app_armor = Profile::Unconfined;
                c.security.selinux = vec!["level:s0".into()];
            },
            "/HostConfig/SecurityOpt",
            json!(["seccomp={}", "apparmor=unconfined", "label=level:s0"]),
        ),
        ("all of /proc", |c| c.security.all_of_proc = true, "/HostConfig/MaskedPaths", json!([])),
        (
            "the processes of the pod",
            |c| c.processes = Shared::Pod,
            "/HostConfig/PidMode",
            json!("container:s1"),
        ),
        ("an input for one client", |c| c.stdin = Stdin::Once, "/StdinOnce", json!(true)),
        ("the users of the host", |c| c.host_users = true, "/HostConfig/UsernsMode", json!("host")),
        (
            "another runtime",
            |c| c.runtime = Some("runsc".into()),
            "/HostConfig/Runtime",
            json!("runsc"),
        ),
        (
            "a device",
            |c| c.devices = vec!["a.b/c=/dev/x".parse().unwrap()],
            "/HostConfig/Devices",
            json!([{"PathOnHost": "/dev/x", "PathInContainer": "/dev/x", "CgroupPermissions": "rwm"}]),
        ),
        (
            "a graphics card",
            |c| c.devices = vec!["a.b/c=gpu:1".parse().unwrap()],
            "/HostConfig/DeviceRequests/0/DeviceIDs",
            json!(["1"]),
        ),
        (
            "mount",
            |c| {
                c.mounts = vec![Mount { read_only: true, ..Mount::new("/h".into(), "/c") }];
            },
            "/HostConfig/Mounts",
            json!([{ "Type": "bind", "Source": "/h", "Target": "/c", "ReadOnly": true,
                "BindOptions": { "ReadOnlyNonRecursive": true } }]),
        ),
        (
            "mounts that appear later",
            |c| {
                c.mounts = vec![Mount {
                    propagation: Propagation::HostToContainer,
                    ..Mount::new("/".into(), "/host")
                }];
            },
            "/HostConfig/Mounts/0/BindOptions",
            json!({ "Propagation": "rslave" }),
        ),
    ];
    for (name, change, pointer, expected) in cases {
        let mut spec = web();
        change(&mut spec);
        let body = wire(container(&owner(), &spec).unwrap());
        assert_eq!(body.pointer(pointer), Some(&expected), "{name}: {body:#}");
    }
}

#[test]
fn a_sandbox_on_the_pod_network_has_a_name_and_publishes_nothing() {
    let mut spec = SandboxSpec::new(pod());
    spec.ports = vec![
        PortMapping { host_ip: None, host_port: 80, container_port: 8080, protocol: Protocol::Tcp },
        PortMapping {
            host_ip: Some([127, 0, 0, 1].into()),
            host_port: 53,
            container_port: 53,
            protocol: Protocol::Udp,
        },
    ];
    let body = wire(sandbox(&owner(), &spec, Some("net1")));
    let host = &body["HostConfig"];
    assert_eq!(body["Hostname"], "front-0");
    assert_eq!(host["NetworkMode"], "net1");
    assert_eq!(host["IpcMode"], "shareable");
    assert_eq!(host.get("PortBindings"), None);
}

#[test]
fn a_sandbox_on_the_hosts_network_has_neither_name_nor_ports() {
    let mut spec = SandboxSpec::new(pod());
    spec.host_network = true;
    spec.ports = vec![PortMapping {
        host_ip: None,
        host_port: 80,
        container_port: 80,
        protocol: Protocol::Tcp,
    }];
    let body = wire(sandbox(&owner(), &spec, None));
    assert_eq!(body["HostConfig"]["NetworkMode"], "host");
    assert_eq!(body["HostConfig"].get("PortBindings"), None);
    assert_eq!(body.get("Hostname"), None);
}
