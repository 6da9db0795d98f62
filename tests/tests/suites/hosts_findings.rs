//! Tests of `skiff status` and alerts. Real faults must reach a webhook once, also across leader changes, and their
//! recovery must follow. All faults are provoked together, so that one wait covers them.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, condition, items, members, text};
use skiff_tests::disk::Disk;
use skiff_tests::given::{self, FOREVER, NO_IMAGE};
use skiff_tests::hosts::Hosts;
use skiff_tests::receiver::Receiver;
use skiff_tests::skiff::{CommandOutput, run, skiff};
use skiff_tests::wait;
use skiff_tests::world::World;

/// Timeout for any step, several times its usual duration.
const LIMIT: Duration = Duration::from_secs(150);
/// What the crashing container prints. Unescaped, it would notify a whole Slack channel.
const LOG_LINE: &str = "<!channel> password=hunter2";

fn apply(cluster: &Cluster, objects: &[Value]) {
    let documents: Vec<String> = objects.iter().map(Value::to_string).collect();
    let file = cluster.file("objects.yaml", &documents.join("\n---\n"));
    cluster.skiff(&format!("apply -f {file}")).ok();
}

/// A Deployment on the node `n0`.
fn deployment(name: &str, replicas: u32, script: &str) -> Value {
    let mut deployment = given::deployment(name, replicas, script);
    deployment["spec"]["template"]["spec"]["nodeSelector"] =
        json!({"kubernetes.io/hostname": "n0"});
    deployment
}

fn service(name: &str, app: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"selector": {"app": app}, "ports": [{"port": 80}]}})
}

/// A claim of 1 MiB, and a pod of the same name that mounts it at `/v`.
fn volume(name: &str, node: &str) -> [Value; 2] {
    let mut pod = given::pod(name, FOREVER);
    pod["spec"]["nodeName"] = node.into();
    pod["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    [claim, pod]
}

fn schedule_backup(cluster: &Cluster, claim: &str, node: &str) {
    let claim =
        cluster.api().get(&format!("/api/v1/namespaces/default/persistentvolumeclaims/{claim}"));
    let volume = text(&claim["spec"]["volumeName"]);
    let schedule = format!("skiff.io/backup-to=node/{node} skiff.io/backup-every=30s");
    cluster.skiff(&format!("annotate pv {volume} --overwrite {schedule}")).ok();
}

/// A TLS Secret whose certificate expires in this many days.
fn certificate(days: u64) -> Value {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("the time");
    let mut params = rcgen::CertificateParams::new(["shop.test".to_owned()]).expect("parameters");
    params.not_after =
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(now.as_secs() + days * 86_400);
    let key = rcgen::KeyPair::generate().expect("a key");
    let chain = params.self_signed(&key).expect("a certificate").pem();
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "tls"}, "type": "kubernetes.io/tls",
        "data": {"tls.crt": STANDARD.encode(chain), "tls.key": STANDARD.encode(key.serialize_pem())}})
}

/// The alerts with this status that a JSON target has received, as sorted `CAUSE NAME` and with their arrival times.
fn alerts(receiver: &Receiver, path: &str, status: &str) -> Vec<(String, Instant)> {
    let mut found = Vec::new();
    for request in receiver.at(path) {
        let message = request.json();
        let alerts = message["alerts"].as_array().into_iter().flatten();
        for alert in alerts.filter(|_| message["status"] == status) {
            let (cause, name) = (text(&message["cause"]), text(&alert["subject"]["name"]));
            found.push((format!("{cause} {name}"), request.at));
        }
    }
    found.sort();
    found
}

fn bodies(receiver: &Receiver, path: &str) -> String {
    let all: Vec<String> = receiver.at(path).into_iter().map(|request| request.body).collect();
    all.join("\n")
}

/// Checks that a target has received exactly these alerts, each once.
fn has_received(
    receiver: &Receiver,
    path: &str,
    status: &str,
    expected: &[String],
) -> Result<(), String> {
    let found: Vec<String> =
        alerts(receiver, path, status).into_iter().map(|(name, _)| name).collect();
    let missing: Vec<&String> = expected.iter().filter(|line| !found.contains(line)).collect();
    (found == expected).then_some(()).ok_or_else(|| {
        format!("{status}: missing {missing:?}, found {found:?}\n{}", bodies(receiver, path))
    })
}

fn target(cluster: &Cluster, name: &str) -> Value {
    let list = cluster.skiff("alert list -o json").ok();
    let list: Value = serde_json::from_str(&list).expect("JSON");
    let found = items(&list).find(|target| target["name"] == name);
    found.cloned().unwrap_or_default()
}

fn wait_until_all_is_well(cluster: &Cluster) {
    wait::until("all is well", LIMIT, || {
        let status = cluster.skiff("status");
        let is_well = status.code == 0 && status.out.starts_with("All is well.\n");
        is_well.then_some(()).ok_or(status.out + &status.err)
    });
}

/// Makes a server the leader, and returns its name.
fn make_leader(cluster: &Cluster, number: usize) -> String {
    wait::until("the leadership moves", LIMIT, || {
        let status = cluster.status()?;
        let found = members(&status).find(|member| member["address"] == cluster.address_of(number));
        let member = found.ok_or_else(|| status.to_string())?;
        let name = text(&member["name"]);
        if member["role"] != "leader" {
            cluster.skiff(&format!("cluster transfer --to {name}")).result()?;
        }
        Ok(name)
    })
}

/// Three servers and three nodes. Workloads run on `n0`, the volumes of `n1` are on a small disk, and `n2` will fail.
struct Scene {
    world: World,
    receiver: Receiver,
    disk: Disk,
}

impl Scene {
    /// Starts a healthy cluster whose alert targets have these flags.
    fn start(flags: &str) -> Self {
        let mut world = World::without_nodes(Cluster::servers_on(Hosts::new(3)), 3);
        (0..3).for_each(|node| world.start_agent(node, &[]));
        let cluster = &world.cluster;
        cluster.wait_for_nodes(3);
        let (disk, volumes) = (Disk::new(64), cluster.temp_dir().join("n1/volumes"));
        fs::remove_dir(&volumes).unwrap_or_default();
        std::os::unix::fs::symlink(disk.path(), volumes).expect("link the small disk");
        let web = [deployment("web", 2, "exec busybox httpd -f"), service("web", "web")];
        let idle = [deployment("idle", 0, FOREVER), service("idle", "idle")];
        apply(cluster, &[web, idle, volume("data", "n0"), volume("late", "n2")].concat());
        apply(cluster, &[certificate(60)]);
        for (app, count) in [("web", 2), ("data", 1), ("late", 1)] {
            cluster.wait_for_pods("default", &format!("app={app}"), count);
        }
        wait_until_all_is_well(cluster);
        let receiver = Receiver::http(&world.hosts().own_address());
        for (name, format) in
            [("hang", "json"), ("json", "json"), ("ntfy", "ntfy"), ("slack", "slack --logs")]
        {
            let url = receiver.url(&format!("/{name}"));
            cluster.skiff(format!("alert add {name} {url} --format {format} {flags}").trim()).ok();
        }
        Self { world, receiver, disk }
    }

    fn roll_out_and_restart_agents(&mut self) {
        self.world.cluster.skiff("rollout restart deployment/web").ok();
        self.world.cluster.skiff("rollout status deployment/web").ok();
        for node in [0, 1] {
            self.world.cluster.agent(&format!("n{node}")).terminate(LIMIT);
            self.world.start_agent(node, &[]);
        }
        self.world.cluster.wait_for_nodes(3);
    }

    fn assert_silence(&self, time: Duration) {
        wait::throughout("a healthy cluster sends nothing", time, || {
            let sent = bodies(&self.receiver, "/json");
            sent.is_empty().then_some(()).ok_or(sent)
        });
    }

    fn break_workloads(&self) {
        let mut broken = [
            deployment("crash", 2, &format!("echo '{LOG_LINE}'; sleep 3; exit 3")),
            deployment("oom", 1, "sleep 1; x=a; while true; do x=$x$x; done"),
            deployment("pull", 1, FOREVER),
            deployment("pending", 1, FOREVER),
            deployment("stuck", 1, FOREVER),
        ];
        let settings = [
            (1, "resources", json!({"limits": {"memory": "16Mi"}})),
            (2, "image", json!(NO_IMAGE)),
            (3, "resources", json!({"requests": {"cpu": "1000"}})),
            (4, "readinessProbe", json!({"tcpSocket": {"port": 1}})),
        ];
        for (index, field, value) in settings {
            broken[index]["spec"]["template"]["spec"]["containers"][0][field] = value;
        }
        broken[4]["spec"]["progressDeadlineSeconds"] = 5.into();
        let mut pod = deployment("job", 1, "exit 1")["spec"]["template"].take();
        pod["spec"]["restartPolicy"] = "Never".into();
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "job"},
            "spec": {"backoffLimit": 0, "template": pod}});
        apply(&self.world.cluster, &broken);
        apply(&self.world.cluster, &[job, service("typo", "wbe"), certificate(3)]);
    }

    /// Provokes every fault, and returns the alerts that must follow.
    fn break_everything(&mut self) -> Vec<String> {
        let cluster = &self.world.cluster;
        let server = make_leader(cluster, 2);
        cluster
            .skiff("exec data -- /bin/busybox dd if=/dev/zero of=/v/fill bs=1024 count=1000")
            .ok();
        let rule = "table ip fault { chain c { type filter hook input priority -300; udp dport 53 iifname != lo drop; }; }";
        run(self.world.hosts().command(1, Path::new("nft")).arg(rule)).ok();
        self.world.cluster.agent("n2").kill();
        let space = rustix::fs::statvfs(self.disk.path()).expect("the disk's size");
        let fill = (space.f_bavail - space.f_blocks * 8 / 100) * space.f_frsize;
        let zeros = vec![0; usize::try_from(fill).expect("a small disk")];
        fs::write(self.disk.path().join("fill"), zeros).expect("fill the disk");
        // The leader dies before any alert is due, because dying during a delivery may repeat it. Its successor
        // measures the volumes at once.
        self.world.cluster.process(2).kill();
        let cluster = &self.world.cluster;
        wait::until("another server leads", LIMIT, || {
            cluster.skiff("get nodes").result()?;
            let has_moved = cluster.leader() != 2;
            has_moved.then_some(()).ok_or("the old leader".to_owned())
        });
        schedule_backup(cluster, "data", "absent");
        self.break_workloads();
        wait::until("n2 is not ready", LIMIT, || {
            let ready = condition(&cluster.api().get("/api/v1/nodes/n2"), "Ready");
            (ready == "Unknown").then_some(()).ok_or(ready)
        });
        schedule_backup(cluster, "late", "n0");
        let expected = [
            "BackupFailed data",
            "BackupOverdue late",
            "CertificateExpiring tls",
            "CrashLoop crash",
            "DiskFilling n1",
            "ImagePullFailing pull",
            "JobFailed job",
            "NetworkCheckFailed n1",
            "NodeUnreachable n2",
            "OutOfMemory oom",
            "PodNotReady stuck",
            "PodPending pending",
            &format!("QuorumAtRisk {server}"),
            "RolloutStuck stuck",
            "ServiceWithoutEndpoints typo",
            "VolumeFilling data",
            "VolumeUnavailable late",
        ];
        expected.map(str::to_owned).to_vec()
    }

    fn wait_for(&self, status: &str, expected: &[String], since: Instant) {
        wait::until(&format!("each alert is {status} once"), LIMIT, || {
            let received = has_received(&self.receiver, "/json", status, expected);
            received.map_err(|seen| seen + "\n" + &self.world.cluster.skiff("status --all").out)
        });
        for (name, at) in alerts(&self.receiver, "/json", status) {
            println!("{status} after {:.0?}: {name}", at.saturating_duration_since(since));
        }
    }

    fn check_status_and_formats(&self, expected: &[String]) {
        let cluster = &self.world.cluster;
        for name in ["json", "ntfy", "slack"] {
            wait::until("the deliveries are recorded", LIMIT, || {
                let found = target(cluster, name);
                (found["firing"] == expected.len()).then_some(()).ok_or(found.to_string())
            });
        }
        let status = cluster.skiff("status");
        println!("{}\n{}", status.out, cluster.skiff("status --all").out);
        assert_eq!(status.code, 2, "{}", status.err);
        assert!(status.out.starts_with("CRITICAL: Quorum at risk: Server "));
        assert!(status.out.lines().count() <= 24);
        let slack = bodies(&self.receiver, "/slack");
        assert!(
            slack.contains("&lt;!channel&gt; password=hunter2") && !slack.contains('<'),
            "{slack}"
        );
        for path in ["/json", "/ntfy"] {
            let sent = bodies(&self.receiver, path);
            assert!(
                sent.contains("Deployment default/crash") && !sent.contains("hunter2"),
                "{sent}"
            );
        }
        let ntfy = self.receiver.at("/ntfy");
        let quorum =
            ntfy.iter().find(|request| request.headers["x-title"] == "CRITICAL: Quorum at risk");
        assert!(quorum.is_some_and(|request| request.headers["x-priority"] == "high"), "{ntfy:?}");
    }

    fn change_leader_and_repair(&mut self) {
        let cluster = &self.world.cluster;
        cluster.skiff("exec data -- rm /v/fill").ok();
        make_leader(cluster, 1 - cluster.leader());
        let _nothing = self.world.hosts().run_on(1, "nft delete table ip fault");
        fs::remove_file(self.disk.path().join("fill")).expect("free the disk");
        self.world.cluster.start_server_again(2);
        self.world.start_agent(2, &[]);
        let cluster = &self.world.cluster;
        let repaired =
            ["crash", "oom", "pull", "pending", "stuck"].map(|name| deployment(name, 1, FOREVER));
        apply(cluster, &repaired);
        apply(cluster, &[service("typo", "web"), certificate(60)]);
        cluster.skiff("delete job job").ok();
        cluster.wait_for_nodes(3);
        schedule_backup(cluster, "data", "n2");
    }

    /// Runs all phases. Returns how long each alert took from the start of the faults.
    fn run(mut self, silence: Duration) -> Vec<(String, Duration)> {
        self.roll_out_and_restart_agents();
        self.assert_silence(silence);
        let broken = Instant::now();
        let expected = self.break_everything();
        self.wait_for("firing", &expected, broken);
        self.check_status_and_formats(&expected);
        has_received(&self.receiver, "/json", "resolved", &[]).expect("nothing flaps");
        let repaired = Instant::now();
        self.change_leader_and_repair();
        self.wait_for("resolved", &expected, repaired);
        has_received(&self.receiver, "/json", "firing", &expected).expect("nothing is repeated");
        wait::until("only the hanging target is a problem", LIMIT, || {
            let status = self.world.cluster.skiff("status");
            let heading = "WARNING: Alert target failing: AlertTarget hang\n";
            let is_shown = status.code == 2 && status.out.starts_with(heading);
            is_shown.then_some(()).ok_or(status.out + &status.err)
        });
        self.world.cluster.skiff("alert remove hang").ok();
        wait_until_all_is_well(&self.world.cluster);
        alerts(&self.receiver, "/json", "firing")
            .into_iter()
            .map(|(name, at)| (name, at - broken))
            .collect()
    }
}

#[test]
fn targets_are_validated_secret_and_retried() {
    let cluster = Cluster::server();
    let (plain, secure) = (Receiver::http("127.0.0.1"), Receiver::https("127.0.0.1"));
    let (url, secret) = (plain.url("/x"), secure.url("/s3cret").replace("://", "://me:pw@"));
    let ca = cluster.file("ca.pem", secure.certificate.as_deref().expect("a certificate"));
    let no_ca = cluster.file("no.pem", "text");
    let refusals = [
        (format!("add Bad_Name {url}"), "lower-case"),
        ("add a 127.0.0.1/s3cret".to_owned(), "the URL is invalid"),
        (format!("add a {url} --after 0s"), "between 1s and 24h"),
        (format!("add a {url} --every 1m"), "--format heartbeat"),
        (format!("add a {secret} --ca-file {no_ca}"), "PEM"),
        ("test a".to_owned(), "not found"),
        ("remove a".to_owned(), "not found"),
    ];
    for (line, expected) in refusals {
        let error = cluster.skiff(&format!("alert {line}")).refused();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{line}: {error}");
    }

    cluster.skiff(&format!("alert add tls {secret}")).ok();
    let error = cluster.skiff("alert test tls").refused();
    assert!(error.contains("certificate") && !error.contains("s3cret"), "{error}");
    assert!(cluster.skiff(&format!("alert add tls {url}")).refused().contains("exists"));
    assert!(text(&target(&cluster, "tls")["error"]).contains("certificate"));
    cluster.skiff("alert remove tls").ok();
    cluster.skiff(&format!("alert add tls {secret} --ca-file {ca}")).ok();
    cluster.skiff("alert test tls").ok();
    let request = secure.at("/s3cret").pop().expect("the test message");
    assert_eq!(request.json()["status"], "test");
    assert_eq!(request.headers["authorization"], "Basic bWU6cHc=");
    assert!(!cluster.skiff("alert list").ok().contains("s3cret"));

    cluster
        .skiff(&format!("alert add beat {} --format heartbeat --every 1s", plain.url("/beat")))
        .ok();
    cluster.skiff(&format!("alert add broken {} --after 1s", plain.url("/broken"))).ok();
    apply(&cluster, &[service("a", "none"), service("b", "none")]);
    wait::until("the failure is listed", LIMIT, || {
        let found = target(&cluster, "broken");
        text(&found["error"]).contains("503").then_some(()).ok_or(found.to_string())
    });
    plain.repair();
    let expected = ["a", "b"].map(|name| format!("ServiceWithoutEndpoints {name}"));
    wait::until("the alerts arrive", LIMIT, || {
        has_received(&plain, "/broken", "firing", &expected)
    });
    assert_eq!(plain.at("/broken").len(), 1, "alerts of one cause share a message");
    wait::until("heartbeats arrive", LIMIT, || {
        let beats = plain.at("/beat");
        let are_regular = beats.len() > 1 && beats.iter().all(|beat| beat.method == "GET");
        are_regular.then_some(()).ok_or(format!("{beats:?}"))
    });
    assert!(!cluster.server.log().contains("s3cret"));
}

#[test]
fn status_shows_only_what_a_user_may_read_and_is_honest_about_outages() {
    let mut cluster = Cluster::servers(2);
    wait_until_all_is_well(&cluster);
    let mut hidden = service("hidden", "none");
    hidden["metadata"]["namespace"] = "kube-system".into();
    let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "dev"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "dev"}]});
    let dev = cluster.file("dev.kubeconfig", &cluster.skiff("user add dev").ok());
    let as_dev = |line: &str| skiff(Path::new(&dev), line);
    assert!(as_dev("status").refused().contains("cannot list pods"));
    apply(&cluster, &[binding, hidden, certificate(3)]);
    assert!(as_dev("status").ok().starts_with("All is well in the part"));
    apply(&cluster, &[service("own", "none")]);
    let report = |output: CommandOutput| {
        let report: Value =
            serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{}", output.err));
        let findings = report["findings"].as_array().into_iter().flatten();
        let names: Vec<String> = findings
            .map(|finding| {
                format!("{}/{}", text(&finding["cause"]), text(&finding["object"]["name"]))
            })
            .collect();
        assert_eq!(report["healthy"], false);
        (output.code, names.join(" "))
    };
    let own = "ServiceWithoutEndpoints/own";
    assert_eq!(report(as_dev("status -o json")), (2, own.to_owned()));
    let all = (2, format!("{own} ServiceWithoutEndpoints/hidden CertificateExpiring/tls"));
    for server in [0, 1] {
        wait::until("each server gives the leader's findings", LIMIT, || {
            let found = report(cluster.skiff_at(server, "status -o json"));
            (found == all).then_some(()).ok_or(found.1)
        });
    }
    for line in ["alert list", "alert add a http://127.0.0.1:1/", "alert test a", "alert remove a"]
    {
        assert!(as_dev(line).refused().contains("Forbidden"), "{line}");
    }
    assert!(as_dev("status --risks").refused().contains("administrators"));
    assert!(cluster.skiff("status --risks").ok().contains("skiff alert add"));

    cluster.process(0).kill();
    let only_second = format!("status -o json --server https://{}", cluster.address_of(1));
    assert_eq!(report(cluster.skiff(&only_second)), (2, "NoLeader/".to_owned()));
    cluster.process(1).kill();
    assert_eq!(report(cluster.skiff("status -o json")), (1, "ApiUnreachable/".to_owned()));
}

mod full {
    use super::*;

    #[test]
    fn by_default_an_alert_arrives_between_60_and_90_seconds_after_its_fault() {
        for (name, delay) in Scene::start("").run(Duration::from_secs(70)) {
            // A new pod first has a probe's period and 30 seconds to become ready.
            let grace = if name == "PodNotReady stuck" { 40 } else { 0 };
            assert!((60..90 + grace).contains(&delay.as_secs()), "{name} after {delay:?}");
        }
    }

    /// An alert that the healthy phase caused later than its short wait would be one too many in the next phase.
    #[test]
    fn each_fault_is_sent_once_across_leader_changes_and_its_recovery_follows() {
        Scene::start("--after 10s").run(Duration::from_secs(2));
    }
}
