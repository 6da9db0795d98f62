//! Tests that a host that shuts down is taken out of service about as quickly as one that loses power, whether or not
//! its init system announces the shutdown. An agent restart must cause no disruption.
//!
//! Each host runs a server and an agent. The recovery times are printed for comparison.

use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use skiff_tests::api::{Api, Call};
use skiff_tests::cluster::{Cluster, PODS_MAX, condition, items, summary, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::world::{RequestSource, World};
use skiff_tests::{given, skiff, wait};

const NODES: usize = 3;
/// The index of the host that fails. The other hosts keep the quorum.
const VICTIM: usize = 2;
const PODS: &str = "/api/v1/namespaces/default/pods";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

/// Timeout for recovery: far above the usual four seconds, and far below the five-minute grace period for an agent
/// restart.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
const STOP_MAX: Duration = Duration::from_secs(30);
/// How long the agent stays down during a restart. This exceeds the heartbeat timeout, and the time that probes need to
/// end the restart grace period.
const RESTART: Duration = Duration::from_secs(5);

/// The test pod's script: a web server that is ready while `/www/ok` exists.
const WEB: &str = "mkdir -p /www; echo ok > /www/ok; exec httpd -f -p 8080 -h /www";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    PowerCut,
    /// A shutdown during which the init system reports the state `stopping`.
    Shutdown,
    /// SIGTERM to the agent and to the leading server, then power-off.
    UnannouncedShutdown,
    /// The containers stop during the agent's restart grace period, after a leader change.
    ContainersStop,
    /// The network link goes down during the agent's restart grace period.
    CablePulled,
}

mod full {
    use super::*;

    #[test]
    fn the_grace_ends_when_the_pods_stop_answering() {
        Site::new().compare(&[Fault::ContainersStop, Fault::CablePulled]);
    }

    #[test]
    fn a_policy_or_a_broken_witness_ends_no_grace() {
        let mut site = Site::new();
        site.deploy("web");
        site.stop_agent();
        site.world.hosts().cut(1, VICTIM);
        site.stays_in_service("web");
        site.world.hosts().mend(1, VICTIM);
        site.start_agent();

        let deny = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": "deny"}, "spec": {"podSelector": {}}});
        let policies = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
        site.api.create(policies, &deny);
        let url = url_of(&site.pods("web")[0]["status"]["podIP"]);
        wait::until("the policy is in force", PODS_MAX, || {
            let said = site.world.curl(RequestSource::Host(0), &url).output();
            said.err().map(drop).ok_or("the pod answers".into())
        });
        site.stop_agent();
        site.stays_in_service("web");
        let began = site.power_off();
        site.recovery("web", began);
    }

    #[test]
    fn a_returning_node_publishes_no_stale_readiness() {
        let mut site = Site::new();
        site.deploy("web");
        let pod = site.pods("web").remove(0);
        let id = text(&pod["status"]["containerStatuses"][0]["containerID"]);
        site.world.cluster.agent("n2").kill();
        site.recovery("web", Instant::now());
        let remove = ["exec", id.trim_start_matches("docker://"), "/bin/rm", "/www/ok"];
        site.world.docker(VICTIM).invoke(&remove).ok();
        site.start_agent();
        let path = format!("{PODS}/{}", text(&pod["metadata"]["name"]));
        wait::throughout("the failing pod is not ready", RESTART, || {
            let pod = site.api.get(&path);
            let is_out = condition(&pod, "Ready") == "False";
            is_out.then_some(()).ok_or_else(|| summary(&pod))
        });
    }

    #[test]
    fn a_shutdown_is_as_quick_as_a_power_cut_and_a_restart_disturbs_nothing() {
        let mut site = Site::new();
        site.restart_agent();
        site.compare(&[Fault::UnannouncedShutdown, Fault::Shutdown, Fault::PowerCut]);
    }
}

struct Site {
    world: World,
    api: Api,
}

impl Site {
    fn new() -> Self {
        let world = World::without_nodes(Cluster::servers_on(Hosts::new(NODES)), NODES);
        let mut site = Self { api: world.cluster.api(), world };
        // Fake the failing host's init system with a `systemctl` script.
        let script = "#!/bin/sh\nexec cat \"$0.state\"\n";
        let systemctl = site.world.cluster.file("systemctl", script);
        std::fs::set_permissions(systemctl, std::fs::Permissions::from_mode(0o755)).expect("chmod");
        (0..VICTIM).for_each(|node| site.world.start_agent(node, &[]));
        site.start_agent();
        site
    }

    fn set_init_state(&self, state: &str) {
        let _path = self.world.cluster.file("systemctl.state", state);
    }

    fn start_agent(&mut self) {
        self.set_init_state("running");
        let (docker, cluster) = (self.world.dockerd(VICTIM).url(), &mut self.world.cluster);
        let mut command = cluster.hosts().command(VICTIM, &skiff::binary());
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", cluster.temp_dir().display()));
        command.args(cluster.agent_args("n2"));
        cluster.start_agent("n2", command.args(["--docker-host", &docker]));
        cluster.wait_for_nodes(NODES);
    }

    fn stop_agent(&mut self) {
        let status = self.world.cluster.agent("n2").terminate(STOP_MAX);
        assert!(status.success(), "{status}");
    }

    /// Creates a Service and a one-pod Deployment whose pod runs on the host that will fail.
    fn deploy(&self, name: &str) {
        let mut web = given::deployment(name, 1, WEB);
        let spec = &mut web["spec"]["template"]["spec"];
        spec["containers"][0]["readinessProbe"] = json!({"httpGet": {"port": 8080, "path": "/ok"},
            "periodSeconds": 1, "failureThreshold": 30});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"selector": {"app": name}, "ports": [{"port": 8080}]}});
        let (api, cluster) = (&self.api, &self.world.cluster);
        let others =
            |verb| (0..VICTIM).for_each(|n| drop(cluster.skiff(&format!("{verb} n{n}")).ok()));
        others("cordon");
        api.create("/api/v1/namespaces/default/services", &service);
        api.create("/apis/apps/v1/namespaces/default/deployments", &web);
        cluster.wait_for_pods("default", &format!("app={name}"), 1);
        others("uncordon");
        wait::until("the Service answers", PODS_MAX, || self.request(name));
    }

    fn pods(&self, name: &str) -> Vec<Value> {
        self.world.cluster.pods("default", &format!("app={name}"))
    }

    fn request(&self, name: &str) -> Result<String, String> {
        let service = self.api.get(&format!("/api/v1/namespaces/default/services/{name}"));
        let url = url_of(&service["spec"]["clusterIP"]);
        let args = ["--connect-timeout", "0.3", &url];
        self.world.curl_with(RequestSource::Host(0), &args).output()
    }

    /// Whether the Service has a ready endpoint on the failing host. Returns `None` if the request fails, as during an
    /// election.
    fn is_endpoint(&self, name: &str) -> Option<bool> {
        let path = format!("{SLICES}?labelSelector=kubernetes.io/service-name={name}");
        let answer = self.api.try_send(&Call::get(&path)).ok();
        let slices = answer.filter(|answer| answer.status == 200)?.json();
        let mut endpoints =
            items(&slices).filter_map(|slice| slice["endpoints"].as_array()).flatten();
        Some(endpoints.any(|endpoint| {
            endpoint["nodeName"] == "n2" && endpoint["conditions"]["ready"] == true
        }))
    }

    fn stays_in_service(&self, name: &str) {
        wait::throughout("the pod is an endpoint and is not replaced", RESTART, || {
            let pods = self.pods(name);
            let is_so = pods.len() == 1 && self.is_endpoint(name) != Some(false);
            is_so.then_some(()).ok_or_else(|| pods.iter().map(summary).collect())
        });
    }

    fn restart_agent(&mut self) {
        self.deploy("kept");
        let before = self.pods("kept").remove(0);
        self.stop_agent();
        self.stays_in_service("kept");
        self.start_agent();
        // If the pod had been unready even briefly, the transition times of its conditions would have changed.
        assert_eq!(self.pods("kept")[0]["status"], before["status"]);
        self.world.cluster.skiff("delete deployment kept").ok();
    }

    fn lead(&self, server: usize) {
        let cluster = &self.world.cluster;
        wait::until("the leadership has moved", PODS_MAX, || {
            let status = cluster.status()?;
            let address = cluster.address_of(server);
            let member =
                skiff_tests::cluster::members(&status).find(|member| member["address"] == *address);
            let name = text(&member.ok_or("no such member")?["name"]);
            let said = cluster.skiff(&format!("cluster transfer --to {name}"));
            (cluster.leader() == server).then_some(()).ok_or(said.err)
        });
    }

    fn kill_containers(&self) {
        let docker = self.world.docker(VICTIM);
        docker.kill(&docker.containers(&[], false));
    }

    /// Disconnects the failing host and kills its agent and server. Returns the time of the disconnection. The host's
    /// unreachable containers are killed only before it boots again, because killing them is slow enough to distort the
    /// measurement.
    fn power_off(&mut self) -> Instant {
        self.world.hosts().plug(VICTIM, "down");
        let began = Instant::now();
        self.world.cluster.agent("n2").kill();
        self.world.cluster.process(VICTIM).kill();
        began
    }

    /// Injects a fault and returns the time at which the pods stopped responding.
    fn cause(&mut self, fault: Fault) -> Instant {
        match fault {
            Fault::PowerCut => self.power_off(),
            Fault::Shutdown | Fault::UnannouncedShutdown => {
                if fault == Fault::Shutdown {
                    self.set_init_state("stopping");
                } else {
                    self.lead(VICTIM);
                }
                self.world.cluster.process(VICTIM).signal(Signal::TERM);
                self.stop_agent();
                self.world.cluster.process(VICTIM).ended(STOP_MAX);
                self.power_off()
            }
            Fault::ContainersStop => {
                self.stop_agent();
                self.lead((self.world.cluster.leader() + 1) % VICTIM);
                self.kill_containers();
                Instant::now()
            }
            Fault::CablePulled => {
                self.stop_agent();
                self.world.hosts().plug(VICTIM, "down");
                Instant::now()
            }
        }
    }

    /// Measures the time from `began` until the failed pod is removed from the endpoints, and until its replacement
    /// responds through the Service.
    fn recovery(&self, name: &str, began: Instant) -> [Duration; 2] {
        wait::until("the pod is no endpoint", RECOVERY_MAX, || {
            let is_out = self.is_endpoint(name) == Some(false);
            is_out.then_some(()).ok_or("it is".into())
        });
        let out = began.elapsed();
        wait::until("a replacement answers", RECOVERY_MAX, || self.request(name));
        [out, began.elapsed()]
    }

    fn compare(&mut self, faults: &[Fault]) {
        let mut table =
            format!("{:22}{:>18}{:>22}\n", "", "out of endpoints", "replacement answers");
        for (number, fault) in faults.iter().enumerate() {
            if number > 0 {
                self.boot();
            }
            let name = format!("web{number}");
            self.deploy(&name);
            let began = self.cause(*fault);
            let [out, served] = self.recovery(&name, began);
            let label = format!("{fault:?}");
            table += &format!("{label:22}{out:>18.1?}{served:>22.1?}\n");
            let said = self.world.cluster.skiff("describe node n2").ok();
            let cause = match fault {
                Fault::PowerCut => "No heartbeat from the agent",
                Fault::Shutdown => "The host is shutting down",
                Fault::UnannouncedShutdown | Fault::ContainersStop | Fault::CablePulled => {
                    "its pods no longer respond"
                }
            };
            assert!(said.contains(cause), "{fault:?}: {said}");
            self.world.cluster.skiff(&format!("delete deployment {name}")).ok();
        }
        println!("{table}");
    }

    fn boot(&mut self) {
        self.kill_containers();
        self.world.hosts().plug(VICTIM, "up");
        if !self.world.cluster.process(VICTIM).runs() {
            self.world.cluster.start_server_again(VICTIM);
            self.world.cluster.wait_for_server(VICTIM);
        }
        self.start_agent();
    }
}

fn url_of(address: &Value) -> String {
    format!("http://{}:8080/ok", text(address))
}
