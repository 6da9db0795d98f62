//! Tests that restarting a server or an agent fails no request, that machines reboot in turn, that a dead host can be
//! replaced, and that servers can move to new addresses.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::api::{Api, Call, Identity};
use skiff_tests::cluster::{Cluster, condition, items, text};
use skiff_tests::given::{self, BUSYBOX};
use skiff_tests::hosts::Hosts;
use skiff_tests::machines::Machines;
use skiff_tests::process::Process;
use skiff_tests::traffic::Traffic;
use skiff_tests::writers::CONFIG_MAPS;
use skiff_tests::{installed, skiff, wait};

const HOST: &str = "web.example";
const STATUS: &str = "/skiff/v1/cluster/status";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// Timeout for all waits. It is long because the machine may be busy.
const SOON: Duration = Duration::from_secs(120);

#[test]
fn systemd_restarts_fail_no_request() {
    let site = Site::install(1);
    let traffic = site.traffic();
    let containers = || site.machines.docker(0).invoke(&["ps", "-q"]).ok();
    let before = containers();
    for unit in ["skiff-agent", "skiff-server", "skiff-agent"] {
        site.shell(0, &format!("systemctl restart {unit}"));
        traffic.assert_no_failure(&format!("during a restart of {unit}"));
    }
    drop(traffic);
    assert_eq!(containers(), before);

    // Make an agent with inherited sockets start a DNS server.
    let dns = "grep -lx skiff-dns /proc/[0-9]*/comm | cut -d/ -f3 | grep .";
    let old = site.shell(0, dns);
    site.shell(0, &format!("kill -9 {old}"));
    let new = wait::until("a new DNS server runs", SOON, || {
        let found = site.machines.shell(0, dns).result()?;
        let found = found.trim().to_owned();
        (found != old).then_some(found).ok_or(old.clone())
    });
    let holders = site.shell(0, "ss -Hltnp 'sport = :80 or sport = :443'");
    assert!(holders.contains("pid=1,"), "not stored: {holders}");
    assert!(!holders.contains(&format!("pid={new},")), "{holders}");
    let variables = site.shell(0, &format!("tr '\\0' ' ' </proc/{new}/environ"));
    let is_leaked = variables.contains("LISTEN_") || variables.contains("NOTIFY_SOCKET");
    assert!(!is_leaked, "{variables}");

    // The new address overlaps the stored socket for 0.0.0.0:80, and port 443 is no longer wanted.
    let address = format!("{}:80", site.machines.hosts().address(0));
    let set = format!("echo SKIFF_GATEWAY={address} >>/etc/skiff/agent.env");
    site.shell(0, &format!("{set}; systemctl restart skiff-agent"));
    let open = site.shell(0, "ss -Hltn 'sport = :80 or sport = :443'");
    assert!(open.lines().count() == 1 && open.contains(&address), "{open}");
    let show =
        "systemctl show --value -p NFileDescriptorStore -p NRestarts skiff-agent | sort | xargs";
    assert_eq!(site.shell(0, show), "0 1", "restarts and stored sockets");

    site.shell(0, "systemctl stop skiff-server");
    wait::until("a stopped server's port is closed", SOON, || {
        let open = site.shell(0, "ss -Hltn 'sport = :6443'");
        open.is_empty().then_some(()).ok_or(open)
    });
    // The command returns when the agent reports that it is ready.
    site.shell(0, "timeout 60 systemctl restart skiff-agent");
    let traffic = Traffic::new().gateway(&address, HOST);
    traffic.assert_no_failure("without a server");
}

#[test]
fn requests_through_followers_survive_the_leaders_restart() {
    let mut cluster = Cluster::servers(3);
    for round in 0..3 {
        let leader = cluster.leader();
        let followers: Vec<Identity> =
            (0..3).filter(|number| *number != leader).map(|n| cluster.identity_of(n)).collect();
        // Several clients for each follower, so that some request meets the handover.
        let traffic = followers.iter().cycle().take(8).fold(Traffic::new(), Traffic::api);
        traffic.wait_for_progress();
        cluster.process(leader).terminate(SOON);
        cluster.start_server_again(leader);
        cluster.wait_for_server(leader);
        traffic.assert_no_failure(&format!("during restart {round} of the leader"));
    }
}

mod full {
    mod two_machines;

    use super::*;

    #[test]
    fn an_installed_cluster_restarts_under_load_and_moves_to_new_addresses() {
        let site = Site::install(3);
        let traffic = site.traffic();
        for unit in ["skiff-server", "skiff-agent"] {
            for number in 0..3 {
                site.shell(number, &format!("systemctl restart {unit}"));
                traffic.assert_no_failure(&format!("during a restart of {unit} on m{number}"));
            }
        }
        drop(traffic);

        let hosts = site.machines.hosts();
        let moved = [0, 1, 2].map(|number| hosts.renumber(number));
        let edits: String =
            (0..3).map(|n| format!("s/{}:/{}:/g;", hosts.address(n), moved[n])).collect();
        for number in 0..3 {
            // The first restart must return although there is no quorum.
            let restart = "timeout 90 systemctl restart skiff-server skiff-agent";
            let script = format!("sed -i '{edits}' /etc/skiff/*.yaml; {restart}");
            site.shell(number, &script);
        }
        site.wait_until_healthy(&moved);
    }

    #[test]
    fn all_machines_reboot_one_at_a_time() {
        let mut site = Site::install(3);
        let addresses = [0, 1, 2].map(|number| site.machines.hosts().address(number));
        site.shell(1, "systemctl stop skiff-server");
        let said = site.machines.shell(0, "skiff node reboot m9").refused();
        assert!(said.contains("not found"), "{said}");
        let said = site.machines.shell(0, "skiff node reboot m2 --timeout 2s").refused();
        assert!(said.contains("server/m1 is not ready"), "{said}");
        site.shell(1, "systemctl start skiff-server");
        site.wait_until_healthy(&addresses);

        // A request for an earlier boot does nothing. Otherwise m2 would be the first to shut down.
        let api = Api::new(site.identity(0, &addresses[0]));
        let repeated = Call::post("/skiff/v1/nodes/reboot?node=m2&bootID=0", &json!({}));
        assert_eq!(api.send(&repeated).json(), json!({}));

        // The command runs on m2, and knows only the server on m0.
        let logs = tempfile::tempdir().unwrap();
        let server = format!("https://{}:6443", addresses[0]);
        let mut command = site.machines.command(2, "skiff");
        command.args(["node", "reboot", "--all", "--server", &server]);
        let reboot = Process::start("reboot", &mut command, logs.path());
        let mut order = Vec::new();
        for _ in 0..3 {
            order.push(wait::until("a machine has rebooted", SOON * 3, || {
                let booted = (0..3).find(|number| site.machines.boot_after_shutdown(*number));
                booted.ok_or_else(|| reboot.log())
            }));
        }
        let said = reboot.log();
        assert!(order == [0, 1, 2] || order == [1, 0, 2], "{order:?}: {said}");
        for pair in order.windows(2) {
            let back = said.find(&format!("node/m{} rebooted", pair[0]));
            let next = said.find(&format!("Rebooting node/m{}", pair[1]));
            assert!(back.is_some() && back < next, "{said}");
        }
        assert!(said.contains("node/m2 is this machine"), "{said}");
        site.wait_until_healthy(&addresses);
    }

    #[test]
    fn a_dead_host_is_replaced_under_its_name_and_address() {
        let mut site = Site::install(3);
        let remove = "skiff node remove m2 --server-role";
        let said = site.machines.shell(0, &format!("{remove} --yes")).refused();
        assert!(said.contains("its server is running"), "{said}");

        site.machines.power_off(2);
        let said = wait::until("the host counts as dead", SOON, || {
            site.machines.shell(0, remove).result()
        });
        assert!(said.contains("server/m2 would be removed"), "{said}");
        let said = site.shell(0, &format!("{remove} --yes"));
        assert!(said.starts_with("server/m2 removed\nnode/m2 removed"), "{said}");
        let said = site.machines.shell(0, &format!("{remove} --yes")).refused();
        assert!(said.contains("no node and no server"), "{said}");

        site.machines.wipe(2);
        site.machines.power_on(2);
        let addresses = [0, 1, 2].map(|number| site.machines.hosts().address(number));
        let add = format!("skiff node add root@{} --server-role", addresses[2]);
        site.shell(0, &add);
        site.wait_until_healthy(&addresses);
        let traffic = Traffic::new().gateway(&format!("{}:80", addresses[2]), HOST);
        traffic.assert_no_failure("on the new host");
    }

    #[test]
    fn servers_find_each_other_when_all_addresses_change() {
        let mut cluster = Cluster::servers_on(Hosts::new(3));
        let kept = given::config_map("kept", "a", "b");
        cluster.api().create(CONFIG_MAPS, &kept);
        (0..3).for_each(|number| cluster.process(number).kill());
        let moved: Vec<String> =
            (0..3).map(|number| format!("{}:6443", cluster.hosts().renumber(number))).collect();
        let start = |number: usize| {
            let mut command = cluster.hosts().command(number, &skiff::binary());
            command.args(["server", "--advertise", &moved[number], "--data-dir"]);
            command.arg(cluster.data_of(number));
            // The other two learn of each other only through the first.
            if number > 0 {
                command.args(["--join", &format!("https://{}", moved[0])]);
            }
            Process::start(&format!("moved-{number}"), &mut command, cluster.temp_dir())
        };
        let _servers = [0, 1, 2].map(start);
        for number in 0..3 {
            wait::until("the kubeconfig has the new addresses", SOON, || {
                let config = fs::read_to_string(cluster.kubeconfig_of(number)).unwrap_or_default();
                if moved.iter().all(|address| config.contains(address)) {
                    Ok(())
                } else {
                    Err(format!("server {number}"))
                }
            });
            wait_for_voters(&cluster.api_of(number), &moved);
        }
        let api = cluster.api_of(2);
        assert_eq!(api.get(&format!("{CONFIG_MAPS}/kept"))["data"]["a"], "b");
        api.create(CONFIG_MAPS, &given::config_map("new", "a", "b"));
    }
}

/// An installed cluster that serves a web site from a pod on `m0`.
pub(crate) struct Site {
    pub machines: Machines,
}

impl Site {
    pub(crate) fn install(count: usize) -> Self {
        Self::install_on(Machines::boot(Hosts::new(count)))
    }

    pub(crate) fn install_on(machines: Machines) -> Self {
        let count = machines.count();
        installed::cluster(&machines, "");
        machines.docker(0).busybox_image(BUSYBOX);
        let site = Self { machines };
        let api = Api::new(site.identity(0, &site.machines.hosts().address(0)));
        let script = "mkdir /www; echo hello >/www/index.html; exec httpd -f -p 80 -h /www";
        let mut pod = given::pod("web", script);
        pod["spec"]["nodeName"] = "m0".into();
        pod["spec"]["containers"][0]["readinessProbe"] =
            json!({"tcpSocket": {"port": 80}, "periodSeconds": 1, "failureThreshold": 30});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
            "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}});
        api.create("/api/v1/namespaces/default/services", &service);
        let path = json!({"path": "/", "pathType": "Prefix",
            "backend": {"service": {"name": "web", "port": {"number": 80}}}});
        let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "web"}, "spec": {"rules": [{"host": HOST, "http": {"paths": [path]}}]}});
        let ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
        api.create(ingresses, &ingress);
        api.create(PODS, &pod);
        (0..count).for_each(|number| wait_for_site(&site.machines.hosts().address(number)));
        site
    }

    pub(crate) fn shell(&self, number: usize, script: &str) -> String {
        self.machines.shell(number, script).ok().trim().to_owned()
    }

    /// The admin's credentials, for the server on a machine that has the address `ip`.
    pub(crate) fn identity(&self, number: usize, ip: &str) -> Identity {
        let path = self.machines.path(number, "/var/lib/skiff/admin.kubeconfig");
        let config = fs::read_to_string(path).expect("read the kubeconfig");
        let copy = tempfile::NamedTempFile::new().expect("a temporary file");
        fs::write(&copy, config.replace("127.0.0.1", ip)).expect("write the kubeconfig");
        Identity::of(copy.path())
    }

    /// Load on every gateway and every server.
    pub(crate) fn traffic(&self) -> Traffic {
        let hosts = self.machines.hosts();
        let traffic = (0..hosts.count()).fold(Traffic::new(), |traffic, number| {
            let ip = hosts.address(number);
            let traffic = traffic.gateway(&format!("{ip}:80"), HOST);
            traffic.api(&self.identity(number, &ip))
        });
        traffic.assert_no_failure("before any restart");
        traffic
    }

    /// Waits until each of these IP addresses has a voting server, a ready node and a working gateway.
    fn wait_until_healthy(&self, ips: &[String]) {
        let api = Api::new(self.identity(0, &ips[0]));
        let servers: Vec<String> = ips.iter().map(|ip| format!("{ip}:6443")).collect();
        wait_for_voters(&api, &servers);
        wait::until("all nodes are ready at their addresses", SOON, || {
            let nodes = api.try_send(&Call::get("/api/v1/nodes"))?.json();
            let ready = items(&nodes).filter(|node| condition(node, "Ready") == "True");
            let address = |node: &Value| text(&node["status"]["addresses"][0]["address"]);
            let found: Vec<String> = ready.map(address).collect();
            (found == ips).then_some(()).ok_or(format!("{found:?}"))
        });
        ips.iter().for_each(|ip| wait_for_site(ip));
    }
}

fn wait_for_site(ip: &str) {
    wait::until(&format!("{ip} serves the site"), SOON, || {
        let mut curl = std::process::Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*", "--max-time", "5"]);
        curl.args(["-H", &format!("Host: {HOST}"), &format!("http://{ip}/")]);
        skiff::run(&mut curl).result().map(drop)
    });
}

/// Waits until the replicated member list has exactly these addresses, all of active voters.
fn wait_for_voters(api: &Api, addresses: &[String]) {
    wait::until("all servers vote at their addresses", SOON, || {
        let status = api.try_send(&Call::get(STATUS))?.json();
        let members = status["members"].as_array().into_iter().flatten();
        let found: Vec<String> = members
            .map(|member| {
                if member["active"] == true && member["role"] != "learner" {
                    text(&member["address"])
                } else {
                    String::new()
                }
            })
            .collect();
        (found == addresses).then_some(()).ok_or(status.to_string())
    });
}
