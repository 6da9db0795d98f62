//! Tests recovery after most servers are permanently lost, with real servers, an agent and a pod. Follows the steps for
//! `skiff cluster recover` in `docs/recovery.md`.

use serde_json::Value;
use skiff_tests::cluster::{Cluster, UP_MAX, text};
use skiff_tests::docker::DockerCli;
use skiff_tests::given::{self, FOREVER};
use skiff_tests::wait;
use skiff_tests::writers::{self, CONFIG_MAPS, Writers};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

const WRITERS: usize = 6;
const WRITES: usize = 200;

/// The index of the surviving server. It is not the founding server, so any files that only the founder had are lost.
const SURVIVOR: usize = 1;
const LOST: [usize; 2] = [0, 2];

/// The amount by which recovery advances the revision.
const MARGIN: u64 = 1_000_000;

#[test]
fn one_server_that_is_left_goes_on_with_everything_and_others_join_it() {
    DockerCli::default().busybox_image(given::BUSYBOX);
    let mut cluster = Cluster::servers(3);
    let node = format!("{}-1", cluster.prefix);
    cluster.add_agent(&node);
    cluster.wait_for_nodes(1);
    let web = given::deployment("web", 1, FOREVER);
    cluster.api().create(DEPLOYMENTS, &web);
    let before = cluster.wait_for_pods("default", "app=web", 1).remove(0);
    let writers = write(&cluster);
    let acknowledged = writers.stop();
    cluster.wait_until_all_agree(&acknowledged);

    let names = LOST.map(|number| name_of(&cluster, number));
    for number in LOST {
        cluster.lose_server(number);
    }
    assert!(cluster.process(SURVIVOR).terminate(UP_MAX).success());
    recover(&cluster, &names);

    cluster.start_server_again(SURVIVOR);
    cluster.wait_for_server(SURVIVOR);
    cluster.wait_for_servers(1);
    let api = cluster.api();
    let kept = writers::check(&api.get(CONFIG_MAPS), &acknowledged);
    kept.unwrap_or_else(|why| panic!("after the recovery: {why}"));
    let map = api.create(CONFIG_MAPS, &given::config_map("after", "key", "value"));
    let revision = text(&map["metadata"]["resourceVersion"]).parse::<u64>();
    assert!(revision.is_ok_and(|at| at > MARGIN), "{map}");

    // Check that the agent reaches the surviving server, although it was configured with only the founder's address.
    cluster.skiff("scale deployment/web --replicas=2").ok();
    let pods = cluster.wait_for_pods("default", "app=web", 2);
    let same = |pod: &&Value| pod["metadata"]["uid"] == before["metadata"]["uid"];
    let same = pods.iter().find(same).expect("the pod of before");
    assert_eq!(same["status"]["containerStatuses"][0]["restartCount"], 0);

    let joined = cluster.join_server();
    cluster.wait_for_servers(2);
    let map = given::config_map("joined", "key", "value");
    cluster.api_of(joined).create(CONFIG_MAPS, &map);
    cluster.wait_until_all_agree(&acknowledged);
}

/// Starts background writers and waits until many of their writes are acknowledged.
fn write(cluster: &Cluster) -> Writers {
    let servers: Vec<_> = (0..cluster.count()).map(|number| cluster.identity_of(number)).collect();
    let writers = Writers::start_with_failover(&servers, WRITERS, "before");
    wait::until("writes are acknowledged", UP_MAX, || {
        let count = writers.count();
        (count > WRITES).then_some(()).ok_or_else(|| format!("{count}"))
    });
    writers
}

/// A server's name in the cluster's member list.
fn name_of(cluster: &Cluster, number: usize) -> String {
    let status = cluster.status().expect("a status");
    let address = cluster.address_of(number);
    skiff_tests::cluster::members(&status)
        .find(|member| member["address"] == address)
        .map(|member| text(&member["name"]))
        .expect("it is listed")
}

/// Runs `cluster recover` on the surviving server: first for a report, then to make it the only member.
fn recover(cluster: &Cluster, lost: &[String]) {
    let data = cluster.data_of(SURVIVOR).display().to_string();
    let recover = |flags: &str| {
        let line = format!("cluster recover --data-dir {data} {flags}");
        cluster.skiff(&line).ok()
    };
    let report: Value = serde_json::from_str(&recover("--report")).expect("a report is JSON");
    let last = &report["lastIndex"];
    let told = recover("");
    for words in [
        format!("last entry {last} of term {}", report["lastTerm"]),
        "the quorum is 2".to_owned(),
        format!("Everything up to entry {last} would be kept"),
        format!("the missing members may have acknowledged writes after entry {last}"),
        "Nothing was changed".to_owned(),
    ] {
        assert!(told.contains(&words), "{words}: {told}");
    }
    let unknown = told.lines().find(|line| line.contains("No data from"));
    let unknown = unknown.unwrap_or_else(|| panic!("{told}"));
    for name in lost {
        assert!(unknown.contains(&format!("{name:?}")), "{name}: {unknown}");
    }
    assert_eq!(recover(""), told, "looking changes nothing");

    let done = recover("--yes");
    let words = format!("up to log entry {last}; resourceVersions continue at");
    assert!(done.contains(&words), "{words}: {done}");
    assert!(done.contains("Never start another server with its old data"), "{done}");
    let again = recover("--yes");
    assert!(again.contains("is already the only member of its cluster"), "{again}");
}
