//! Counts the server's instructions for each create, get and scheduled pod with callgrind. Unlike a time, the count hardly
//! depends on what else the machine does. It leaves out the kernel.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::cluster::{Cluster, items};
use skiff_tests::{given, skiff, wait};

use crate::api::{CONFIG_MAPS, create};
use crate::load::{self, Until};
use crate::report::Row;

/// Few, because their TLS handshakes are counted too. Each adds about 700 instructions to every request.
const CONNECTIONS: usize = 4;
const REQUESTS: u32 = 2000;
const NODES: u64 = 100;
const PODS: u32 = 500;
const ROUNDS: usize = 3;

/// The rows of this build, and those of another one.
pub(crate) fn rows(other: Option<&Path>) -> Vec<Row> {
    let mut rows = measure(&skiff::binary(), "");
    rows.extend(other.into_iter().flat_map(|other| measure(other, ", the other build")));
    rows
}

fn measure(binary: &Path, suffix: &str) -> Vec<Row> {
    let mut server = Counted::start(binary);
    let identity = [server.cluster.identity_of(0)];
    let creates = server.for_each_request("create", |round, requests| {
        load::drive(&identity, CONNECTIONS, requests, 201, create(&format!("r{round}")));
    });
    let gets = server.for_each_request("get", |_, requests| {
        let get = |_| Call::get(&format!("{CONFIG_MAPS}/r0-0"));
        load::drive(&identity, CONNECTIONS, requests, 200, get);
    });
    drop(server);
    let mut server = Counted::start(binary);
    let identity = [server.cluster.identity_of(0)];
    load::drive(&identity, 1, Until::Sent(NODES), 201, crate::schedule::node);
    server.count("pod", |cluster| deploy(cluster, "warm", 1));
    let pods = server.count("pod", |cluster| deploy(cluster, "many", PODS));
    let row = |name: &str, rounds: &[f64]| {
        Row::new(&format!("instructions for {name}{suffix}"), "", rounds)
    };
    vec![
        row("a create", &creates),
        row("a get", &gets),
        row("a pod that is created and bound", &[pods / f64::from(PODS)]),
    ]
}

fn deploy(cluster: &Cluster, name: &str, replicas: u32) {
    let api = cluster.api();
    let mut deployment = given::deployment(name, replicas, given::FOREVER);
    deployment["spec"]["template"]["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    api.create(deployments, &deployment);
    wait::until("all pods are bound", Duration::from_secs(300), || {
        wait::pause(Duration::from_secs(1));
        let status = api.get(&format!("{deployments}/{name}"))["status"].take();
        let is_bound = || {
            items(&api.get("/api/v1/pods?fieldSelector=spec.nodeName%3D&limit=1")).next().is_none()
        };
        (status["replicas"] == replicas && is_bound()).then_some(()).ok_or(status.to_string())
    });
}

/// A server under callgrind.
struct Counted {
    cluster: Cluster,
    profile: PathBuf,
    dumps: u32,
}

impl Counted {
    fn start(binary: &Path) -> Self {
        let mut cluster = skiff::with_binary(binary, Cluster::server);
        let wrapper = cluster.temp_dir().join("counted-skiff");
        let profile = cluster.temp_dir().join("profile");
        let script = format!(
            "#!/bin/sh\nexec valgrind --tool=callgrind --callgrind-out-file={profile:?} {binary:?} \"$@\"\n"
        );
        fs::write(&wrapper, script).expect("write a script");
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))
            .expect("make it executable");
        cluster.server.kill();
        skiff::with_binary(&wrapper, || cluster.restart_server());
        Self { cluster, profile, dumps: 0 }
    }

    fn control(&self, flag: &str) {
        let pid = self.cluster.server.pid().as_raw_nonzero().to_string();
        skiff::run(Command::new("callgrind_control").args([flag, &pid])).ok();
    }

    /// The instructions during `work`. If `SKIFF_PROFILES` names a directory, the profile is saved there as `name`.
    fn count(&mut self, name: &str, work: impl FnOnce(&Cluster)) -> f64 {
        self.control("--zero");
        work(&self.cluster);
        self.control("--dump");
        self.dumps += 1;
        let dump = self.profile.with_extension(self.dumps.to_string());
        let text = fs::read_to_string(dump).expect("callgrind has written a profile");
        if let Some(folder) = std::env::var_os("SKIFF_PROFILES") {
            fs::write(Path::new(&folder).join(name), &text).expect("save a profile");
        }
        let total = text.lines().find_map(|line| line.strip_prefix("summary: "));
        total.and_then(|total| total.trim().parse().ok()).expect("the profile has a total")
    }

    /// Subtracts a round with few requests, which has the same handshakes.
    fn for_each_request(&mut self, name: &str, send: impl Fn(usize, Until)) -> Vec<f64> {
        let mut total = |round, more: u32| {
            self.count(name, |_| send(round, Until::Sent((REQUESTS / 10 + more).into())))
        };
        total(0, 0);
        let few = total(1, 0);
        let rounds = (2..ROUNDS + 2).map(|round| total(round, REQUESTS) - few);
        rounds.map(|count| count / f64::from(REQUESTS)).collect()
    }
}
