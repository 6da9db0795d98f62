//! Tests of common host setups: current and mixed Docker versions, Docker upgrades on a running node, the containerd
//! image store, and ufw.

mod sandboxes;

use std::thread;

use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, PODS_MAX, condition, text};
use skiff_tests::dockerd::Version;
use skiff_tests::given::{self, BUSYBOX, FOREVER};
use skiff_tests::hosts::Hosts;
use skiff_tests::registry::{PASSWORD, Registry};
use skiff_tests::ufw::Ufw;
use skiff_tests::wait;
use skiff_tests::world::{PORT, Pod, RequestSource, World, echo};

const GATEWAY: &str = "--gateway=0.0.0.0:8090";
/// The ports that `docs/firewalls.md` requires to be open: the API, the gateway and VXLAN.
const ALLOWED: [&str; 2] = ["6443,8090/tcp", "8472/udp"];
/// The host that is not a node.
const OUTSIDE: RequestSource<'_> = RequestSource::Host(3);

const GATEWAY_MODE: &str = "com.docker.network.bridge.gateway_mode_ipv4";

/// The demo shop application on three nodes with ufw. `n2` is behind a router, so it is reached through VXLAN.
struct Shop {
    world: World,
    firewalls: Vec<Ufw>,
    /// Client pods that send the test requests, one on each node.
    askers: Vec<Pod>,
    node_port: Value,
}

impl Shop {
    fn open(versions: [Version; 3]) -> Self {
        let hosts = Hosts::with_far(4, 2);
        let firewalls = thread::scope(|scope| {
            let hosts = &hosts;
            let enabling =
                [0, 1, 2].map(|host| scope.spawn(move || Ufw::enable(hosts, host, &ALLOWED)));
            enabling.map(|handle| handle.join().expect("ufw is enabled"))
        });
        let mut world = World::with_daemons(Cluster::server_on(hosts), &versions);
        (0..3).for_each(|node| world.start_agent(node, &[GATEWAY]));
        world.cluster.wait_for_nodes(3);
        world.cluster.skiff("image load skiff/shop:v1").ok();
        use_an_older_skiffs_network(&mut world, 1);
        world.cluster.wait_for_nodes(3);
        (0..3).for_each(|node| world.create_pod("default", node, echo(&format!("p{node}"))));
        let mut on_host = echo("on-host");
        on_host["spec"]["hostNetwork"] = json!(true);
        world.create_pod("default", 0, on_host);
        world.cluster.skiff("apply -f manifests/shop").ok();
        create_service(&world, "default", "on-host", "on-host");
        Self {
            node_port: create_service(&world, "shop", "cart-port", "cart"),
            askers: world.pods(),
            world,
            firewalls: firewalls.into(),
        }
    }

    fn works(&self) {
        let (world, cluster) = (&self.world, &self.world.cluster);
        let fronts = cluster.wait_for_pods("shop", "app=front", 3);
        // There is only one `cart` pod, so requests from two of the three nodes cross to another node.
        let service = cluster.api().get("/api/v1/namespaces/shop/services/cart");
        let (service, cart) = (text(&service["spec"]["clusterIP"]), r#""service":"cart""#);
        for (node, pod) in self.askers.iter().enumerate() {
            let (pod, host) = (RequestSource::Pod(pod), world.hosts().address(node));
            for other in &self.askers {
                let url = format!("{}:{PORT}/cgi-bin/name", other.address);
                answers(world, "pod to pod", pod, &url, &other.name);
            }
            answers(world, "Service", pod, &format!("{service}/version"), cart);
            answers(world, "DNS", pod, "cart.shop.svc.cluster.local./version", cart);
            let url = format!("{host}:{}/version", self.node_port);
            answers(world, "node port", OUTSIDE, &url, cart);
            answers(world, "Ingress", OUTSIDE, &format!("{host}:8090/cart/ann"), cart);
            network_is_available(world, node);
        }
        let first = RequestSource::Pod(&self.askers[0]);
        for front in fronts {
            let url = format!("{}:8080/", text(&front["status"]["podIP"]));
            for neighbour in ["user", "cart", "payment", "order"] {
                let signature = format!(r#""service":"{neighbour}""#);
                answers(world, "a front's neighbour", first, &url, &signature);
            }
        }
        let url = "on-host.default.svc.cluster.local./cgi-bin/who";
        answers(world, "a Service on the node itself", first, url, &self.askers[0].address);
        let closed = format!("http://{}:{PORT}/cgi-bin/who", world.hosts().address(0));
        let answer = world.curl_with(OUTSIDE, &["--max-time", "1", &closed]);
        assert!(answer.output().is_err(), "ufw still guards the host");
    }
}

/// Replaces a node's Docker network with one that has no gateway mode, as older Skiff versions created. A container
/// attached to it stops the agent from recreating the network.
fn use_an_older_skiffs_network(world: &mut World, node: usize) {
    let docker = world.docker(node);
    let old = wait::until("the node has a network", PODS_MAX, || network(world, node));
    world.cluster.agent(&format!("n{node}")).kill();
    let (name, subnet) = (text(&old["Name"]), text(&old["IPAM"]["Config"][0]["Subnet"]));
    let mut args = ["network", "create", &name, "--subnet", &subnet].map(str::to_owned).to_vec();
    for (flag, field) in [("--label", "Labels"), ("--opt", "Options")] {
        let entries =
            old[field].as_object().expect("a map").iter().filter(|(key, _)| *key != GATEWAY_MODE);
        args.extend(entries.map(|(key, value)| format!("{flag}={key}={}", text(value))));
    }
    docker.invoke(&["network", "rm", &name]).ok();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    docker.invoke(&args).ok();
    docker.invoke(&["run", "--detach", "--network", &name, BUSYBOX]).ok();
    world.start_agent(node, &[GATEWAY]);
}

/// The output of `docker network inspect` for a node's pod network.
fn network(world: &World, node: usize) -> Result<Value, String> {
    let (docker, label) = (world.docker(node), format!("label={}", world.cluster.instance()));
    let id = docker.invoke(&["network", "ls", "--quiet", "--filter", &label]).result()?;
    let found = docker.invoke(&["network", "inspect", "--format", "{{json .}}", id.trim()]);
    serde_json::from_str(&found.result()?).map_err(|error| error.to_string())
}

/// Creates a Service for the pods of an app, and returns its node port.
fn create_service(world: &World, namespace: &str, name: &str, app: &str) -> Value {
    let service = json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "selector": {"app": app},
        "ports": [{"port": 80, "targetPort": PORT}]}});
    let path = format!("/api/v1/namespaces/{namespace}/services");
    world.cluster.api().create(&path, &service)["spec"]["ports"][0]["nodePort"].take()
}

fn answers(world: &World, what: &str, asker: RequestSource<'_>, url: &str, expected: &str) {
    wait::until(&format!("{what}: {url} answers {expected}"), PODS_MAX, || {
        let said = world.curl(asker, &format!("http://{url}")).output()?;
        said.contains(expected).then_some(()).ok_or(said)
    });
}

fn network_is_available(world: &World, node: usize) {
    wait::until("the node's network is available", PODS_MAX, || {
        let node = world.cluster.api().get(&format!("/api/v1/nodes/n{node}"));
        let is_available = condition(&node, "NetworkUnavailable") == "False";
        is_available.then_some(()).ok_or(node["status"]["conditions"].to_string())
    });
}

mod full {
    use super::*;

    #[test]
    fn the_shop_works_on_mixed_versions_of_docker() {
        let shop = Shop::open([Version::System, Version::Newest, Version::V26]);
        shop.works();
        // With `MANAGE_BUILTINS`, ufw deletes all iptables rules and chains, including Docker's. The `DOCKER-USER`
        // chain is then missing, as it is with Docker's nftables backend.
        for firewall in &shop.firewalls {
            firewall.set("MANAGE_BUILTINS", "yes");
            firewall.run("disable");
            firewall.run("--force enable");
        }
        let rules = shop.world.hosts().run_on(0, "iptables -S");
        assert!(!rules.contains("DOCKER-USER"), "{rules}");
        shop.works();
    }

    #[test]
    fn pods_are_reached_after_docker_is_upgraded_under_a_node() {
        let mut world = World::with_daemons(Cluster::server_on(Hosts::new(2)), &[Version::V26; 2]);
        world.dockerd(0).use_live_restore();
        world.dockerd(0).restart_as(Version::V26);
        (0..2).for_each(|node| world.start_agent(node, &[]));
        world.cluster.wait_for_nodes(2);
        for node in 0..2 {
            world.create_pod("default", node, echo(&format!("p{node}")));
            create_service(&world, "default", &format!("p{node}"), &format!("p{node}"));
        }
        let before = world.pods();
        reach_each_other(&world);
        let started = |pod: &Pod| {
            pod.docker.inspect(&pod.container, "{{.State.Running}} {{.State.StartedAt}}")
        };
        let first_start = started(&before[0]);

        (0..2).for_each(|node| world.dockerd(node).restart_as(Version::Newest));
        wait::until("the pod without live-restore runs again", PODS_MAX, || {
            let pod = world.cluster.api().get("/api/v1/namespaces/default/pods/p1");
            let status = &pod["status"]["containerStatuses"][0];
            let is_back = status["restartCount"] != 0 && status["ready"] == true;
            is_back.then_some(()).ok_or(status.to_string())
        });
        reach_each_other(&world);
        assert_eq!(started(&before[0]), first_start, "with live-restore");
        let mode = |node| text(&network(&world, node).expect("a network")["Options"][GATEWAY_MODE]);
        assert_eq!([0, 1].map(mode), ["", "nat-unprotected"]);

        world.create_pod("default", 0, echo("late"));
        let url = format!("{}:{PORT}/cgi-bin/name", world.pod("default", "late").address);
        let asker = world.pod("default", "p1");
        answers(&world, "a new pod on the old network", RequestSource::Pod(&asker), &url, "late");
    }

    fn reach_each_other(world: &World) {
        let pods = world.pods();
        for (from, to) in [(&pods[0], &pods[1]), (&pods[1], &pods[0])] {
            let url = format!("{}.default.svc.cluster.local./cgi-bin/name", to.name);
            answers(world, "DNS and Service", RequestSource::Pod(from), &url, &to.name);
        }
        (0..2).for_each(|node| network_is_available(world, node));
    }

    #[test]
    fn pods_run_from_the_containerd_image_store() {
        let mut world = World::with_daemons(Cluster::server_on(Hosts::new(1)), &[Version::Newest]);
        let (docker, registry) = (world.docker(0), Registry::on(world.hosts(), 0));
        // Build two images that share a layer, which is uncompressed in the archive and compressed in the registry. Docker
        // does not download the shared layer again, and versions before 29.1.2 then report the second image as empty.
        let archive = world.cluster.temp_dir().join("base.tar").display().to_string();
        docker.invoke(&["save", "--output", &archive, BUSYBOX]).ok();
        docker.invoke(&["create", "--name", "base", BUSYBOX]).ok();
        docker.invoke(&["commit", "--change", "USER 1234", "base", "derived"]).ok();
        docker.invoke(&["rm", "base"]).ok();
        let image = registry.push(&docker, "derived", "derived:1");
        // Use a separate containerd namespace, in case this Docker daemon shares the machine's containerd.
        let config = json!({"features": {"containerd-snapshotter": true}, "containerd-namespace": "skiff-test"});
        world.dockerd(0).configure(&config.to_string());
        world.dockerd(0).restart_as(Version::Newest);
        let driver = docker.invoke(&["info", "--format", "{{.DriverStatus}}"]).ok();
        assert!(driver.contains("io.containerd.snapshotter"), "{driver}");
        world.start_agent(0, &[]);
        world.cluster.wait_for_nodes(1);
        world.cluster.skiff(&format!("image load {archive}")).ok();

        let secret = registry.secret("login", "", PASSWORD);
        world.cluster.api().create("/api/v1/namespaces/default/secrets", &secret);
        let mut pulled = given::pod("pulled", FOREVER);
        pulled["spec"]["imagePullSecrets"] = json!([{"name": "login"}]);
        pulled["spec"]["securityContext"] = json!({"runAsNonRoot": true, "runAsGroup": 7});
        pulled["spec"]["containers"][0]["image"] = json!(image);
        world.create_pod("default", 0, pulled);
        let mut loaded = given::pod("loaded", FOREVER);
        loaded["spec"]["volumes"] = json!([{"name": "dev", "hostPath": {"path": "/dev"}}]);
        loaded["spec"]["containers"][0]["volumeMounts"] = json!([
            {"name": "dev", "mountPath": "/plain", "readOnly": true, "recursiveReadOnly": "Disabled"},
            {"name": "dev", "mountPath": "/recursive", "readOnly": true, "recursiveReadOnly": "Enabled"},
        ]);
        world.create_pod("default", 0, loaded);

        let ids = world.pod("default", "pulled").shell("id -u; id -g");
        assert_eq!(ids.as_deref(), Ok("1234\n7\n"), "the image's user");
        let mounts = world.pod("default", "loaded").shell("cat /proc/mounts");
        let mounts = mounts.expect("the pod's mounts");
        let mode = |path: &str| {
            let line = mounts.lines().rfind(|line| line.split(' ').nth(1) == Some(path));
            line.and_then(|line| line.split(' ').nth(3)?.get(..2))
        };
        let modes = ["/plain", "/plain/shm", "/recursive/shm"].map(mode);
        assert_eq!(modes, ["ro", "rw", "ro"].map(Some), "{mounts}");
        let names = docker.invoke(&["ps", "--all", "--format", "{{.Names}}"]).ok();
        assert!(!names.contains("inspection"), "{names}");
    }

    #[test]
    fn the_shop_works_across_hosts_with_ufw() {
        let shop = Shop::open([Version::from_env(); 3]);
        shop.works();
        shop.firewalls[0].run("reload");
        shop.works();
    }
}
