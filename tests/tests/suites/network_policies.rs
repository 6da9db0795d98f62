//! Tests of NetworkPolicies with real traffic between two nodes. Checks connectivity after each policy is created, and
//! that it is restored after the policies are deleted.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::api::{Api, Call};
use skiff_tests::cluster::text;
use skiff_tests::given::{self, FOREVER};
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::run;
use skiff_tests::wait;
use skiff_tests::world::{CurlOutcome, OTHER_PORT, PORT, Pod, RequestSource, World, echo};

const SERVICES: &str = "/api/v1/namespaces/default/services";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";

/// Timeout for a policy to take effect, including the time spent waiting for dropped packets.
const SOON: Duration = Duration::from_secs(60);

/// How long `curl` waits for packets that a policy drops, in seconds.
const DROPPED_MAX: &str = "1";

/// The number of nodes. `FRIEND` and `STRANGER` are the indexes of two more hosts outside the cluster.
const NODES: usize = 2;
const FRIEND: usize = 2;
const STRANGER: usize = 3;

/// A `hostPort` that a pod on the second node uses.
const HOST_PORT: u16 = 18080;

/// The name of the NodePort Service that preserves the source address of external clients.
const SERVICE_NAME: &str = "entry";

/// Whether a connection is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Open,
    Closed,
}
use Way::{Closed, Open};

/// The destination of a test connection.
#[derive(Clone, Copy, Debug)]
enum To {
    /// The named pod's main port.
    Pod(&'static str),
    /// The named pod's second port.
    Other(&'static str),
    /// The pod `p1`, through its Service's cluster IP.
    Service,
    /// The pod `p1`, through its Service's node port.
    NodePort,
    /// A pod, through its `hostPort`.
    HostPort,
}
use To::{HostPort, NodePort, Other, Service};

/// One expectation: the client's name, the destination, and whether the connection is allowed.
type Row = (&'static str, To, Way);

struct Fixture {
    world: World,
    api: Api,
    /// The test pods: `p0` and `p1` in the namespace `default`, `q0` and `q1` in another. The digit is the node number.
    pods: Vec<(&'static str, Pod)>,
}

#[test]
fn network_policies_are_enforced() {
    let fixture = Fixture::new();
    let all_open = [
        ("p0", To::Pod("p1"), Open),
        ("p1", To::Pod("p0"), Open),
        ("q0", To::Pod("p0"), Open),
        ("q1", To::Pod("p0"), Open),
        ("p0", To::Pod("q0"), Open),
        ("p0", To::Pod("q1"), Open),
        ("p0", Other("p1"), Open),
        ("p0", Service, Open),
        ("friend", NodePort, Open),
        ("stranger", NodePort, Open),
        ("stranger", HostPort, Open),
    ];
    fixture.until("nothing is forbidden", &all_open);

    fixture.create("nobody", json!({"podSelector": {}, "policyTypes": ["Ingress"]}));
    let nobody = [
        ("p0", To::Pod("p1"), Closed),
        ("p1", To::Pod("p0"), Closed),
        ("q0", To::Pod("p0"), Closed),
        ("q1", To::Pod("p0"), Closed),
        ("p0", Service, Closed),
        ("friend", NodePort, Closed),
        ("friend", HostPort, Closed),
        // The policy restricts only ingress, and only in its own namespace. A node can always reach its own pods.
        ("p0", To::Pod("q0"), Open),
        ("p0", To::Pod("q1"), Open),
        ("n0", To::Pod("p0"), Open),
    ];
    fixture.until("nobody gets in", &nobody);

    fixture.create(
        "by-pod",
        json!({"podSelector": {"matchLabels": {"app": "p1"}}, "ingress": [{
            "from": [{"podSelector": {"matchLabels": {"app": "p0"}}}],
            "ports": [{"port": PORT, "protocol": "TCP"}]}]}),
    );
    let by_pod = [
        ("p0", To::Pod("p1"), Open),
        ("p0", Service, Open),
        ("p0", Other("p1"), Closed),
        ("q0", To::Pod("p1"), Closed),
        ("q1", To::Pod("p1"), Closed),
        ("p1", To::Pod("p0"), Closed),
    ];
    fixture.until("one pod gets in at one port", &by_pod);

    let team = json!({"matchLabels": {"team": "other"}});
    fixture.create(
        "by-namespace",
        json!({"podSelector": {}, "ingress": [
            {"from": [{"namespaceSelector": team,
                "podSelector": {"matchLabels": {"app": "q1"}}}]}]}),
    );
    let by_namespace = [
        ("q1", To::Pod("p0"), Open),
        ("q1", To::Pod("p1"), Open),
        ("q1", Other("p1"), Open),
        ("q0", To::Pod("p0"), Closed),
        ("q0", To::Pod("p1"), Closed),
        ("p0", To::Pod("p1"), Open),
    ];
    fixture.until("one pod of a namespace gets in", &by_namespace);
    fixture.relabel_the_other_namespace("strangers");
    fixture.until("the namespace is another one", &[("q1", To::Pod("p0"), Closed)]);

    let hosts = fixture.world.hosts();
    let range = hosts.address(STRANGER).rsplit_once('.').map(|(net, _)| format!("{net}.0/24"));
    let except = format!("{}/32", hosts.address(STRANGER));
    let block = json!({"cidr": range, "except": [except]});
    fixture.create(
        "by-address",
        json!({"podSelector": {}, "ingress": [{"from": [{"ipBlock": block}]}]}),
    );
    let by_address = [
        ("friend", NodePort, Open),
        ("stranger", NodePort, Closed),
        ("friend", HostPort, Open),
        ("stranger", HostPort, Closed),
        ("q0", To::Pod("p0"), Closed),
    ];
    fixture.until("a range gets in, but not all of it", &by_address);
    for name in ["nobody", "by-pod", "by-namespace", "by-address"] {
        fixture.delete(name);
    }
    fixture.until("nothing is forbidden any more", &all_open);

    fixture.create(
        "stays",
        json!({"podSelector": {"matchLabels": {"app": "p0"}}, "policyTypes": ["Egress"]}),
    );
    let stays = [
        ("p0", To::Pod("p1"), Closed),
        ("p0", To::Pod("q0"), Closed),
        ("p0", Service, Closed),
        ("p1", To::Pod("p0"), Open),
        ("p1", To::Pod("q0"), Open),
    ];
    fixture.until("one pod goes nowhere", &stays);
    let named = run(fixture.pod("p0").command("dig").args(["+search", "+short", SERVICE_NAME]));
    assert_eq!(named.out.trim(), fixture.cluster_ip(), "but it is told names");
    fixture.create(
        "goes",
        json!({"podSelector": {"matchLabels": {"app": "p0"}}, "policyTypes": ["Egress"],
            "egress": [{"to": [{"podSelector": {"matchLabels": {"app": "p1"}}}],
                "ports": [{"port": PORT}]}]}),
    );
    let goes = [
        ("p0", To::Pod("p1"), Open),
        ("p0", Service, Open),
        ("p0", Other("p1"), Closed),
        ("p0", To::Pod("q0"), Closed),
    ];
    fixture.until("one pod goes to one port of one pod", &goes);
    fixture.delete("stays");
    fixture.delete("goes");
    fixture.until("nothing is forbidden in the end", &all_open);
}

impl Fixture {
    fn new() -> Self {
        let world = World::new(Hosts::new(4), NODES, &[]);
        let api = world.cluster.api();
        let other = json!({"metadata": {"name": "other", "labels": {"team": "other"}}});
        api.create("/api/v1/namespaces", &other);
        for (node, name) in ["q0", "q1"].into_iter().enumerate() {
            let script = format!("echo {name} > /index.html; httpd -p {PORT} -h /; {FOREVER}");
            world.create_pod("other", node, given::pod(name, &script));
        }
        let mut pod = echo("h1");
        let port = json!({"containerPort": PORT, "hostPort": HOST_PORT});
        pod["spec"]["containers"][0]["ports"] = json!([port]);
        world.create_pod("default", 1, pod);
        let service = json!({"metadata": {"name": SERVICE_NAME}, "spec": {"type": "NodePort",
            "selector": {"app": "p1"}, "externalTrafficPolicy": "Local",
            "ports": [{"port": 80, "targetPort": PORT}]}});
        api.create(SERVICES, &service);
        let pod = |namespace, name| (name, world.pod(namespace, name));
        let pods = vec![
            pod("default", "p0"),
            pod("default", "p1"),
            pod("default", "h1"),
            pod("other", "q0"),
            pod("other", "q1"),
        ];
        Self { world, api, pods }
    }

    fn create(&self, name: &str, spec: Value) {
        let policy = json!({"metadata": {"name": name}, "spec": spec});
        self.api.create(POLICIES, &policy);
    }

    fn delete(&self, name: &str) {
        let said = self.api.send(&Call::delete(&format!("{POLICIES}/{name}")));
        assert_eq!(said.status, 200, "{}", said.text());
    }

    fn relabel_the_other_namespace(&self, team: &str) {
        let patch = json!({"metadata": {"labels": {"team": team}}});
        let said = self.api.send(&Call::merge("/api/v1/namespaces/other", &patch));
        assert_eq!(said.status, 200, "{}", said.text());
    }

    fn pod(&self, name: &str) -> &Pod {
        let found = self.pods.iter().find(|(known, _)| *known == name);
        &found.expect("a pod of this fixture").1
    }

    fn asker(&self, name: &str) -> RequestSource<'_> {
        match name {
            "n0" => RequestSource::Host(0),
            "friend" => RequestSource::Host(FRIEND),
            "stranger" => RequestSource::Host(STRANGER),
            pod => RequestSource::Pod(self.pod(pod)),
        }
    }

    /// The cluster IP of the test Service.
    fn cluster_ip(&self) -> String {
        let service = self.api.get(&format!("{SERVICES}/{SERVICE_NAME}"));
        text(&service["spec"]["clusterIP"])
    }

    fn url(&self, to: To) -> String {
        let port = || {
            self.api.get(&format!("{SERVICES}/{SERVICE_NAME}"))["spec"]["ports"][0]["nodePort"]
                .clone()
        };
        match to {
            To::Pod(name) => format!("http://{}:{PORT}/", self.pod(name).address),
            Other(name) => format!("http://{}:{OTHER_PORT}/", self.pod(name).address),
            Service => format!("http://{}/", self.cluster_ip()),
            HostPort => format!("http://{}:{HOST_PORT}/", self.world.hosts().address(1)),
            NodePort => format!("http://{}:{}/", self.world.hosts().address(1), port()),
        }
    }

    /// Waits until every connection in `rows` is allowed or blocked as expected.
    fn until(&self, fact: &str, rows: &[Row]) {
        wait::until(fact, SOON, || rows.iter().try_for_each(|row| self.look(row)));
    }

    fn look(&self, &(asker, to, expected): &Row) -> Result<(), String> {
        let url = self.url(to);
        // Use `--no-fail`, because an HTTP error response also shows that the server was reached.
        let args = ["--connect-timeout", DROPPED_MAX, "--no-fail", &url];
        let seen = match self.world.curl_with(self.asker(asker), &args) {
            CurlOutcome::Said(_) => Open,
            CurlOutcome::TimedOut => Closed,
            other @ (CurlOutcome::Refused | CurlOutcome::Else(_)) => {
                return Err(format!("{asker} to {to:?}: {other:?}"));
            }
        };
        if seen == expected { Ok(()) } else { Err(format!("{asker} to {to:?} is {seen:?}")) }
    }
}
