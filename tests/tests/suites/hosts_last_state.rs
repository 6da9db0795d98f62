//! Tests that an agent that restarts while there is no leader serves its last known Ingresses, certificates, DNS names
//! and Services.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use skiff_tests::cluster::Cluster;
use skiff_tests::hosts::Hosts;
use skiff_tests::wait;
use skiff_tests::world::{CurlOutcome, PORT, Pod, RequestSource, World, echo};

const HOST: &str = "shop.example";
const GATEWAY: &str = "--gateway=127.0.0.1:80,127.0.0.1:443";
/// Timeout for all waits. It is long because the gateway reads Secrets every ten seconds and the machine may be busy.
const SOON: Duration = Duration::from_secs(60);

#[test]
fn a_restarted_agent_serves_its_last_state_without_a_leader() {
    let mut site = Site::new();
    site.serves("with a leader");

    site.world.cluster.process(1).kill();
    site.world.cluster.process(2).kill();
    site.world.cluster.agent("n0").terminate(SOON);
    site.world.start_agent(0, &[GATEWAY]);
    site.serves("without a quorum");
    let keys = site.data_dir().join("last-state/gateway.json");
    let mode = fs::metadata(&keys).expect("the state").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    site.world.cluster.process(0).kill();
    site.world.cluster.agent("n0").kill();
    site.kill_dns();
    site.world.start_agent(0, &[GATEWAY]);
    site.serves("without any server, and with a new DNS process");

    site.world.cluster.agent("n0").kill();
    let whole = fs::read(&keys).expect("the state");
    fs::write(&keys, &whole[..whole.len() / 2]).expect("damage the state");
    site.world.start_agent(0, &[GATEWAY]);
    wait::until("a gateway without state answers 503", SOON, || {
        let log = site.world.cluster.agent("n0").log();
        match site.ask_gateway("http") {
            CurlOutcome::Else(said)
                if said.contains("503") && log.contains("the file is damaged") =>
            {
                Ok(())
            }
            other @ (CurlOutcome::Said(_)
            | CurlOutcome::Refused
            | CurlOutcome::TimedOut
            | CurlOutcome::Else(_)) => Err(format!("{other:?}")),
        }
    });

    for server in 0..3 {
        site.world.cluster.start_server_again(server);
    }
    site.serves("with a leader again");
}

struct Site {
    world: World,
    pod: Pod,
    /// The file with the certificate of [`HOST`].
    certificate: String,
}

impl Site {
    fn new() -> Self {
        let mut world = World::without_nodes(Cluster::servers_on(Hosts::new(3)), 1);
        world.start_agent(0, &[GATEWAY]);
        let (cluster, api) = (&world.cluster, world.cluster.api());
        cluster.wait_for_nodes(1);
        cluster.skiff("label node n0 node-restriction.kubernetes.io/gateway=true").ok();
        world.create_pod("default", 0, echo("web"));
        let meta = json!({"name": "web"});
        let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": PORT}]});
        let service = json!({"metadata": meta, "spec": spec});
        api.create("/api/v1/namespaces/default/services", &service);
        let made = rcgen::generate_simple_self_signed([HOST.to_owned()]).expect("a certificate");
        let pair = json!({"tls.crt": made.cert.pem(), "tls.key": made.signing_key.serialize_pem()});
        let secret = json!({"metadata": meta, "type": "kubernetes.io/tls", "stringData": pair});
        api.create("/api/v1/namespaces/default/secrets", &secret);
        let spec = json!({"tls": [{"hosts": [HOST], "secretName": "web"}],
            "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
        let ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
        api.create(ingresses, &json!({"metadata": meta, "spec": spec}));
        Self {
            certificate: cluster.file("shop.pem", &made.cert.pem()),
            pod: world.pod("default", "web"),
            world,
        }
    }

    fn data_dir(&self) -> PathBuf {
        self.world.cluster.temp_dir().join("n0")
    }

    fn ask_gateway(&self, scheme: &str) -> CurlOutcome {
        let url = format!("{scheme}://{HOST}/cgi-bin/name");
        let route = ["--connect-to", "::127.0.0.1:", "--noproxy", "*"];
        let args = [&route[..], &["--cacert", &self.certificate, &url]].concat();
        self.world.curl_with(RequestSource::Host(0), &args)
    }

    fn serves(&self, when: &str) {
        let web = CurlOutcome::Said("web".into());
        for scheme in ["http", "https"] {
            wait::until(&format!("{scheme} {when}"), SOON, || {
                self.ask_gateway(scheme).expect(&web)
            });
        }
        wait::until(&format!("the Service by its name {when}"), SOON, || {
            let asker = RequestSource::Pod(&self.pod);
            self.world.curl(asker, "http://web/cgi-bin/name").expect(&web)
        });
    }

    fn kill_dns(&self) {
        let pid = fs::read_to_string(self.data_dir().join("dns/pid")).expect("the pid file");
        let pid = pid.trim().parse().ok().and_then(Pid::from_raw);
        kill_process(pid.expect("a pid"), Signal::KILL).expect("kill the DNS process");
    }
}
