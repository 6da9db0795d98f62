//! Runs Compose projects on Docker, and checks their names, ports, health checks, mounts and data from inside.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt as _, chown};

use skiff_tests::cluster::{Cluster, PODS_MAX, text};
use skiff_tests::given::BUSYBOX;
use skiff_tests::wait;

/// An image with the user `app`, a `/data` that belongs to it, and a health check.
const IMAGE: &str = "skiff-test/compose:1";

fn build_image(cluster: &Cluster) {
    let (docker, name) = (&cluster.docker, format!("{}-image", cluster.prefix));
    docker.busybox_image(BUSYBOX);
    if docker.invoke(&["image", "inspect", IMAGE]).code == 0 {
        return;
    }
    let script = "echo app:x:70:71::/: >/etc/passwd; mkdir -m 700 /data; echo seed >/data/seed; busybox chown -R 70 /data";
    docker.invoke(&["run", "--network=none", "--name", &name, BUSYBOX, "sh", "-c", script]).ok();
    let check = "HEALTHCHECK --interval=1s CMD cat /data/healthy";
    docker.invoke(&["commit", "--change", check, &name, IMAGE]).ok();
    docker.invoke(&["rm", &name]).ok();
}

/// `my_db` becomes healthy only after `the_early` has reached it under all names, at a port that it does not list. `late`
/// fails if it starts before that. The limits exceed every node.
const PROJECT: &str = r#"
name: shop
x-base: &base {image: IMAGE, stop_grace_period: 1s, cpus: 500, mem_limit: 900g}
services:
  my_db:
    <<: *base
    restart: on-failure
    container_name: Shop_Store
    hostname: db.shop.test
    user: app
    expose: [1]
    networks: {default: {aliases: [xmpp.meet.test]}}
    command: sh -c 'echo $$(id -u):$$(id -g) $$(busybox hostname) >>/data/starts; exec httpd -f -p 3000 -h /data'
    volumes: ["data:/data"]
  the_early:
    <<: *base
    restart: "no"
    healthcheck: {disable: true}
    depends_on: [my_db]
    volumes: ["data:/data"]
    command:
      - sh
      - -c
      - for name in my_db Shop_Store db.shop.test xmpp.meet.test my_db.shop_default; do
          until wget -qO- http://$$name.default.svc.cluster.local.:3000/seed; do sleep 0.2; done;
          wget -qO- http://$$name:3000/seed || exit 1;
        done; echo >/data/healthy
  late:
    <<: *base
    restart: "no"
    depends_on: {my_db: {condition: service_healthy}}
    healthcheck: {test: "wget -qO- http://late:80/seed", interval: 1s}
    sysctls: {net.core.somaxconn: 1024}
    tmpfs: ["/s:mode=0700,uid=1000"]
    volumes: ["./key:/key:ro", "data:/data:ro"]
    command: sh -ec 'cat /data/healthy /data/starts; busybox stat -c "%n %a %u" /s /key /data;
      busybox grep -c " /s .*noexec" /proc/mounts; exec httpd -f -h /data'
volumes: {data: }
"#;

fn wait_for_log(cluster: &Cluster, pod: &str, expected: &str) {
    wait::until(expected, PODS_MAX, || {
        let log = cluster.skiff(&format!("logs {pod}")).result()?;
        if log.trim() == expected { Ok(()) } else { Err(log) }
    });
}

fn last_node(cluster: &Cluster) -> String {
    text(&cluster.api().get("/api/v1/nodes")["items"][1]["metadata"]["name"])
}

#[test]
fn names_ports_health_and_data_are_as_in_docker() {
    let cluster = Cluster::dev(2);
    build_image(&cluster);
    let key = cluster.file("key", "private");
    chown(&key, Some(1000), None).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    let file = cluster.file("compose.yaml", &PROJECT.replace("IMAGE", IMAGE));
    let compose = |line: &str| cluster.skiff(&format!("compose {line} --timeout 2m -f {file}"));
    let (start, mounts) = ("70:71 db.shop.test\n", "/s 700 1000\n/key 600 1000\n/data 700 70\n1");
    let node = last_node(&cluster);

    compose(&format!("up --node {node}")).ok();
    wait_for_log(&cluster, "late", &format!("{start}{mounts}"));
    compose("down").ok();

    let reader = format!(
        "name: shop\nvolumes: {{data: }}\nservices:
  reader: {{image: {BUSYBOX}, restart: 'no', command: cat /d/starts, volumes: ['data:/d:ro']}}"
    );
    let _file = cluster.file("compose.yaml", &reader);
    compose("up").ok();
    wait_for_log(&cluster, "reader", start.trim());
    assert_eq!(cluster.pods("default", "app")[0]["spec"]["nodeName"], node);
    compose("down --volumes").ok();
    cluster.skiff("get pvc shop-data").refused();
}

#[test]
fn directories_of_an_earlier_version_move_into_claims_once() {
    let root = "/var/lib/skiff-volumes/default";
    fs::create_dir_all(root).unwrap();
    let former = format!("former{}", std::process::id());
    let data = tempfile::Builder::new()
        .prefix(&format!("{former}_data"))
        .rand_bytes(0)
        .tempdir_in(root)
        .unwrap();
    fs::write(data.path().join("rows"), "old rows").unwrap();
    let cluster = Cluster::dev(2);
    cluster.docker.busybox_image(BUSYBOX);
    let node = last_node(&cluster);
    let reported = &cluster.api().get(&format!("/api/v1/nodes/{node}"))["metadata"]["annotations"];
    assert!(
        text(&reported["compose.skiff.io/directories"]).contains(&format!("default/{former}_data"))
    );
    let _env = cluster.file(".env", "COMPOSE_PROJECT_NAME=new_name");
    let compose = |service: &str, line: &str| {
        let project = format!(
            "name: {former}\nvolumes: {{data: }}\nservices:
  {service}: {{image: {BUSYBOX}, restart: 'no', command: cat /d/rows, volumes: ['data:/d']}}"
        );
        cluster.skiff(&format!("compose {line} -f {}", cluster.file("compose.yaml", &project)))
    };

    assert!(compose("one", "convert").err.contains("the volume starts empty"));
    let said = compose("one", &format!("up --node {node}")).err;
    assert!(said.contains("The volume new-name-data has the data of"), "{said}");
    let said = compose("two", "up").err;
    assert!(said.contains("service one is no longer in the Compose file"), "{said}");
    assert!(compose("two", "up --remove-orphans").ok().contains("service one deleted"));
    wait_for_log(&cluster, "two", "old rows");
    assert_eq!(cluster.pods("default", "app")[0]["spec"]["nodeName"], node);
    compose("two", "down --volumes").ok();
    let said = compose("two", "up").err;
    assert!(!said.contains("has the data of"), "{said}");
    drop(data);
    for dir in std::path::Path::new(root).ancestors().take(2) {
        // The machine may have other volumes.
        fs::remove_dir(dir).unwrap_or_default();
    }
}

#[test]
fn what_keeps_a_service_from_starting_is_named() {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    let up = |services: &str, timeout: &str| {
        let file = cluster
            .file("compose.yaml", &format!("services: {{{}}}", services.replace("IMAGE", BUSYBOX)));
        cluster.skiff(&format!("compose up -f {file} --timeout {timeout}")).refused()
    };
    let said = up(
        "a: {image: IMAGE}, b: {image: IMAGE, depends_on: {a: {condition: service_healthy}}}",
        "2m",
    );
    assert!(said.contains("its image has no HEALTHCHECK"), "{said}");
    cluster.skiff("get deploy b").refused();

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let service = format!("c: {{image: IMAGE, ports: ['{}:80']}}", taken.local_addr().unwrap());
    wait::until("the port is named", PODS_MAX, || match up(&service, "1s") {
        said if said.contains("uses its host port") => Ok(()),
        said => Err(said),
    });

    // The annotation of a Compose service does not get around `runAsNonRoot`.
    let mut pod = skiff_tests::given::pod("root", "id");
    pod["metadata"]["annotations"]["compose.skiff.io/options"] = r#"{"user": "admin"}"#.into();
    pod["spec"]["securityContext"]["runAsNonRoot"] = true.into();
    cluster.api().create("/api/v1/namespaces/default/pods", &pod);
    wait::until("the user is refused", PODS_MAX, || {
        match cluster.skiff("get pod root -o json").ok() {
            said if said.contains("non-numeric user (admin)") => Ok(()),
            said => Err(said),
        }
    });
}
