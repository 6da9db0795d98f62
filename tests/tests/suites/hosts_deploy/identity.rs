//! What Docker keeps for a container, Skiff keeps for a Compose service: its addresses, its hostname and its machine.

use skiff_tests::cluster::{Cluster, UP_MAX};
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::given::BUSYBOX;

/// `inside SERVICE SCRIPT` runs a script in a pod. `addresses NAME` lists what a name resolves to for `client`.
const FUNCTIONS: &str = r#"inside() { skiff compose exec $1 sh -c "$2"; }
    addresses() { inside client "nslookup $1.default.svc.cluster.local" | sed -n '/^Name/{n;s/.* //p}' | sort; }
    same() { [ "$1" = "$2" ] || { echo "'$1' is not '$2'"; exit 1; }; }
    soon() { local end=$((SECONDS + 90)); while [ $SECONDS -lt $end ]; do ("$@") >~/tries 2>&1 && return; sleep 0.3; done; cat ~/tries; exit 1; }"#;

/// What each service has unless it says otherwise: it answers with its hostname at port 80.
pub(super) const BASE: &str = r#"x-base: &base
  image: IMAGE
  restart: always
  stop_grace_period: 1s
  command: [sh, -c, "hostname >/index.html; trap exit TERM; httpd -f & wait"]
"#;

/// Nodes with BusyBox, and this Compose file.
pub(super) fn with_nodes(count: usize, project: &str) -> Developer {
    let mut developer = Developer::start(&[], 0);
    for node in 0..count {
        developer.world.docker(node).busybox_image(BUSYBOX);
    }
    developer.join(0..count);
    let project = project.replace("IMAGE", BUSYBOX);
    let _path = developer.world.cluster.file("developer/app/compose.yaml", &project);
    developer
}

/// Runs a script while only this one of three nodes takes pods.
pub(super) fn on_node(developer: &Developer, node: &str, script: &str) {
    developer.ok(&format!(
        "for n in n0 n1 n2; do [ $n = {node} ] || skiff cordon $n; done
        {script}
        for n in n0 n1 n2; do skiff uncordon $n; done"
    ));
}

pub(super) fn run(developer: &Developer, script: &str) {
    developer.ok(&format!("{FUNCTIONS}\n{script}"));
}

#[test]
fn addresses_outlast_every_command_and_each_leads_to_one_pod() {
    let services = "services:
  client: *base
  pair: {<<: *base, environment: [WORD], deploy: {replicas: 2}}";
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"skiff compose up; known=$(addresses pair)
        pods() { for address in $known; do inside client "timeout 2 wget -qO- $address"; done | sort -u; }
        reach() { same "$(pods)" "$(skiff get pods -l app=pair -o name | cut -d/ -f2 | sort)"; }
        for command in 'env WORD=2 skiff compose up' 'skiff compose stop pair; skiff compose start' 'skiff rollback --yes'; do
            eval "$command"; soon reach; same "$(addresses pair)" "$known"
        done
        echo a peer finds a replica by its hostname, and each address has a name
        for pod in $(pods); do same "$(inside client "wget -qO- $pod")" $pod; done
        for address in $known $(addresses $pod); do says pair.default.svc inside client "nslookup $address"; done
        skiff scale deployment pair --replicas 1; soon reach; same $(addresses pair | wc -l) 1
        skiff scale deployment pair --replicas 3
        three() { known=$(addresses pair); reach; same $(pods | wc -l) 3; }; soon three"#;
    run(&developer, script);
}

#[test]
fn a_single_replica_keeps_its_hostname_and_is_reached_while_unhealthy() {
    let services = "services:
  client: *base
  site:
    <<: *base
    environment: [WORD]
    x-skiff: {host: site.test, port: 80}
    healthcheck: {test: test ! -e /sick, interval: 1s, retries: 1}";
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = r#"skiff compose up
        for command in 'skiff compose restart site' 'env WORD=2 skiff compose up'; do
            eval "$command"; same $(get site.test) app-site-1
        done
        one() { same $(skiff get pods -l app=site -o name | wc -l) 1; }; soon one
        same $(inside client 'wget -qO- app-site-1') app-site-1
        echo it can bind its names, and reach its address
        inside site "httpd -p \$(hostname -i):81 && wget -qO- site:81 $(addresses site):81 && grep \$(hostname -i).*[[:space:]]site /etc/hosts"
        [ "$(skiff compose run site hostname)" != app-site-1 ]
        inside site 'touch /sick'; soon says 0/1 skiff get pods -l app=site
        for _ in $(seq 10); do get site.test; inside client 'wget -qO- site'; done"#;
    run(&developer, script);
}

#[test]
fn a_published_port_stays_on_its_node_and_that_of_a_site_is_at_the_gateways() {
    let services = r#"services:
  mail: {<<: *base, environment: [WORD], ports: ["2525:80"]}
  site: {<<: *base, ports: ["2222:80", "127.0.0.1:2223:80"], x-skiff: {host: site.test, port: 80}}"#;
    let developer = with_nodes(3, &[BASE, services].concat());
    on_node(&developer, "n1", "skiff compose up");
    let [n0, n1, n2] = [0, 1, 2].map(|node| developer.world.hosts().address(node));
    let script = format!(
        r#"call() {{ curl -fsSm 2 $1; }}
        for command in 'env WORD=2 skiff compose up' 'skiff delete pod -l app=mail' 'skiff compose down; skiff compose up'; do
            eval "$command"; soon call {n1}:2525
        done
        for node in {n0} {n1} {n2}; do soon call $node:2222; fails connect call $node:2223; done
        fails connect call {n0}:2525
        says 'No resources' skiff get events --field-selector reason=PortConflict
        skiff label node n2 node-restriction.kubernetes.io/gateway-; soon fails connect call {n2}:2222"#
    );
    run(&developer, &script);
}

#[test]
fn the_address_of_dockers_dns_server_has_the_short_names_of_a_pods_own_namespace() {
    let services = "services:
  client: *base
  my_app: {<<: *base, hostname: queue, networks: {default: {aliases: [api.internal]}}}";
    let mut developer = with_nodes(1, &[BASE, services].concat());
    let ask = r#"ask() { skiff compose ${2:-exec} -n $1 client busybox nslookup -type=a ${3:-queue}. 127.0.0.11 | sed -n '/^Name/{n;s/.* //p}'; }"#;
    let script = r#"skiff compose up; skiff compose up -n other
        for name in my_app api.internal queue; do same "$(ask default exec $name)" "$(addresses my-app)"; done
        same "$(ask default run)" "$(addresses my-app)"
        other=$(ask other); [ -n "$other" ]; [ "$other" != "$(addresses my-app)" ]
        echo also in the sandbox that a restart begins
        inside client 'kill 1' || true; soon says ' 1 (' skiff get pods -l app=client; soon inside client true
        same "$(ask default)" "$(addresses my-app)""#;
    run(&developer, &format!("{ask}\n{script}"));
    developer.world.cluster.agent("n0").terminate(UP_MAX);
    let docker = developer.world.docker(0);
    let clients =
        docker.invoke(&["ps", "--quiet", "--filter=label=io.skiff.container=client"]).ok();
    assert_eq!(clients.lines().count(), 2);
    for client in clients.lines() {
        docker
            .invoke(&["exec", client, "busybox", "nslookup", "-type=a", "my_app.", "127.0.0.11"])
            .ok();
    }
}

#[test]
fn a_service_weighs_at_least_as_much_as_a_docker_container() {
    let services = "services: {usual: {<<: *base, cpus: 1}, reserved: {<<: *base, deploy: {resources: {reservations: {cpus: 0.1}}}}}";
    let developer = with_nodes(1, &[BASE, services].concat());
    let script = "skiff compose up; for service in usual reserved; do inside $service 'cd /sys/fs/cgroup; cat cpu.weight cpu/cpu.shares 2>/dev/null; true'; done >~/weights";
    run(&developer, script);
    let weights = developer.ok("cat ~/weights");
    let weights: Vec<u32> = weights.lines().map(|line| line.parse().unwrap()).collect();
    assert!([100, 1024].contains(&weights[0]) && weights[1] >= weights[0], "{weights:?}");
}

#[test]
fn a_project_that_needs_more_addresses_than_are_free_is_refused_beforehand() {
    let mut cluster = Cluster::server_with(&["--service-cidr", "10.47.255.0/24"]);
    // A node must have seen the image.
    cluster.docker.busybox_image(BUSYBOX);
    cluster.add_agent("node-1");
    cluster.wait_for_nodes(1);
    let service = format!("{{image: '{BUSYBOX}', deploy: {{replicas: 200}}}}");
    let file = cluster.file("compose.yaml", &format!("services: {{a: {service}, b: {service}}}"));
    let refusal = cluster.skiff(&format!("compose up -f {file} -p large --timeout 5s")).refused();
    assert!(refusal.contains("10.47.255.0/24 is full"), "{refusal}");
    assert_eq!(cluster.skiff("get deployments -o name").ok(), "");
}

mod full {
    use super::*;

    #[test]
    fn an_imported_hostname_stays_in_a_clone_and_after_down() {
        let services = "services: {queue: {<<: *base, volumes: ['data:/data']}}\nvolumes: {data: }";
        let developer = with_nodes(1, &[BASE, services].concat());
        developer.world.docker(HOST).busybox_image(BUSYBOX);
        let script = format!(
            r#"compose={}; $compose up -d; name=$($compose exec -T queue sh -c hostname); $compose stop
            skiff compose import; skiff compose up; same $(inside queue hostname) $name
            skiff compose down; skiff compose up; same $(inside queue hostname) $name
            skiff clone default copy; same $(skiff compose exec -n copy queue sh -c hostname) $name
            skiff compose up -n copy; same $(skiff compose exec -n copy queue sh -c hostname) $name
            skiff scale deployment queue --replicas 0; skiff compose start; same $(inside queue hostname) $name"#,
            skiff_tests::clients::installed("docker-compose/bin/docker-compose").display()
        );
        run(&developer, &script);
    }
}
