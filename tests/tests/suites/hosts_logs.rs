//! Tests of following logs, of the logs of deleted pods, and of the links for log collectors, on two hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, PODS_MAX, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::process::{LOG_LINKS, Process};
use skiff_tests::rsyslog::Rsyslog;
use skiff_tests::skiff::{binary, run, skiff};
use skiff_tests::world::World;
use skiff_tests::{given, wait};

const STOP_MAX: Duration = Duration::from_secs(30);

/// Prints 0, 1, 2, … until SIGTERM, and then `end` with the number of lines.
const COUNTER: &str = "trap stop=1 TERM; i=0; \
    while [ -z \"$stop\" ]; do echo $i; i=$((i+1)); sleep 0.2; done; echo end $i";

#[test]
fn a_workload_is_followed_through_restarts_and_a_rollout_and_its_logs_are_kept() {
    let mut world = nodes(2);
    let (viewer, stranger) = users(&world.cluster);
    deploy_counters(&world.cluster);
    let old = world.cluster.wait_for_pods("default", "app=web", 2);
    let mut by_name = Follower::start(&viewer, "name", "deploy/web --prefix");
    let by_label = Follower::start(&viewer, "label", "-l app=web --tail=-1 --prefix");
    let followers = [&by_name, &by_label];
    followers.iter().for_each(|follower| follower.awaits_lines_of(&old));

    restart_container(&world, &old[0]);
    // Break the streams at the agent and at the server, while the containers keep writing.
    world.cluster.agent("n1").terminate(STOP_MAX);
    world.start_agent(1, &[]);
    followers.iter().for_each(|follower| follower.awaits_lines_of(&old));
    world.cluster.server.kill();
    world.cluster.restart_server();
    followers.iter().for_each(|follower| follower.awaits_lines_of(&old));

    let cluster = &world.cluster;
    cluster.skiff("rollout restart deploy/web").ok();
    cluster.skiff("rollout status deploy/web --timeout 120s").ok();
    let new = cluster.wait_for_pods("default", "app=web", 2);
    followers.iter().for_each(|follower| follower.awaits_lines_of(&new));
    cluster.skiff("delete deploy web").ok();
    assert!(by_name.process.ended(PODS_MAX).success(), "{}", by_name.process.log());
    let mut runs: BTreeMap<String, usize> =
        old.iter().chain(&new).map(|pod| (name(pod), 1)).collect();
    runs.insert(name(&old[0]), 2);
    assert_eq!(complete_runs(&by_name.output()), Ok(runs.clone()));
    wait::until("the selector's output is complete", PODS_MAX, || {
        let found = complete_runs(&by_label.output())?;
        (found == runs).then_some(()).ok_or(format!("{found:?}"))
    });
    drop(by_label);

    let _none = cluster.wait_for_pods("default", "app=web", 0);
    world.cluster.server.kill();
    world.cluster.restart_server();
    kept_logs_are_shown(&viewer, &stranger, &name(&old[0]), &runs);
    for node in 0..2 {
        world.cluster.agent(&format!("n{node}")).kill();
        world.start_agent(node, &["--pod-log-retention", "1s"]);
        let dir = world.cluster.temp_dir().join(format!("n{node}/logs"));
        wait::until("the kept logs have expired", PODS_MAX, || is_empty(&dir));
    }
    let refused = skiff(&viewer, &format!("logs {}", name(&old[0]))).refused();
    assert!(refused.contains("not found"), "{refused}");
}

/// Checks the logs of the deleted Deployment `web`. `restarted` is its pod with two runs.
fn kept_logs_are_shown(
    viewer: &Path,
    stranger: &Path,
    restarted: &str,
    runs: &BTreeMap<String, usize>,
) {
    let last_runs: BTreeMap<String, usize> = runs.keys().map(|pod| (pod.clone(), 1)).collect();
    for target in ["deploy/web", "-l app=web --tail=-1"] {
        wait::until("the deleted pods' logs are shown", PODS_MAX, || {
            let output = skiff(viewer, &format!("logs {target} --deleted")).result()?;
            let found = complete_runs(&output)?;
            (found == last_runs).then_some(()).ok_or(format!("{found:?}"))
        });
    }
    let last = skiff(viewer, &format!("logs {restarted} --tail 1"));
    assert!(last.err.contains("was deleted"), "{last:?}");
    assert!(last.out.starts_with("end ") && last.out.lines().count() == 1, "{last:?}");
    let previous = skiff(viewer, &format!("logs {restarted} --previous --prefix")).ok();
    assert_eq!(complete_runs(&previous), Ok([(restarted.to_owned(), 1)].into()));
    let newest = skiff(viewer, "logs deploy/web").ok();
    assert!(newest.starts_with("0\n1\n"), "{newest}");
    let refused = skiff(viewer, &format!("logs {restarted} -c other")).refused();
    assert!(refused.contains("kept are: main (restart 0)"), "{refused}");
    let refused = skiff(stranger, "logs deploy/web --deleted").refused();
    assert!(refused.contains("cannot get resource \"pods/log\""), "{refused}");
    skiff(stranger, &format!("logs {restarted}")).refused();
}

#[test]
fn a_collector_finds_the_links_which_go_with_their_containers() {
    let mut world = nodes(2);
    // Both agents use this directory.
    let dir = world.cluster.temp_dir().join(LOG_LINKS);
    fs::create_dir_all(dir.join("containers")).unwrap();
    let rsyslog = Rsyslog::collect(&dir.join("containers/*.log"));
    for (node, name) in [(0, "stays"), (0, "deleted"), (1, "cleaned")] {
        let mut pod = given::pod(name, COUNTER);
        pod["metadata"]["labels"]["test"] = "links".into();
        world.create_pod("default", node, pod);
    }
    let pods = world.cluster.wait_for_pods("default", "test=links", 3);
    let expect = |names: &[&str]| {
        let pods = pods.iter().filter(|pod| names.contains(&&*name(pod)));
        let expected: BTreeSet<PathBuf> = pods.flat_map(|pod| kubelet_paths(&dir, pod)).collect();
        wait::until(&format!("the links are {expected:?}"), PODS_MAX, || {
            let found = run(Command::new("find").arg(&dir).args(["-type", "l"])).result()?;
            let links: BTreeSet<PathBuf> = found.lines().map(PathBuf::from).collect();
            let dirs = fs::read_dir(dir.join("pods")).map_or(0, Iterator::count);
            (links == expected && dirs == names.len()).then_some(()).ok_or(found)
        });
    };
    expect(&["stays", "deleted", "cleaned"]);
    for pod in &pods {
        let [link, _] = kubelet_paths(&dir, pod);
        let record = format!(r#"{} {{"log":"3\n","stream":"stdout","time":"#, link.display());
        wait::until("rsyslog has the pod's lines", PODS_MAX, || {
            let collected = rsyslog.collected();
            collected.contains(&record).then_some(()).ok_or(collected + &rsyslog.log())
        });
    }
    world.cluster.skiff("delete pod deleted").ok();
    expect(&["stays", "cleaned"]);

    world.cluster.agent("n1").kill();
    let instance = world.cluster.instance();
    let instance = instance.rsplit('=').next().unwrap();
    // The scan fails while an agent of another test is starting.
    wait::until("the stopped agent's leftovers are removed", PODS_MAX, || {
        let mut clean = world.hosts().command(1, &binary());
        clean.args(["node", "clean", "--all", "--yes", "--instance", instance]);
        run(&mut clean).result()
    });
    expect(&["stays"]);
    let real = kubelet_paths("/var/log".as_ref(), &pods[2]);
    assert!(!real.iter().any(|path| path.is_symlink()), "{real:?}");
}

mod full {
    use super::*;

    /// Release 1 logs an error and 100,000 further lines, and crashes once. `noisy` outgrows Docker's files.
    const LAST_NIGHT: &str = r#"
services:
  web:
    image: IMAGE
    restart: always
    init: true
    volumes: [state:/state]
    command:
      - sh
      - -c
      - |
        echo release $RELEASE
        [ -e /state/crashed ] && exec sleep 600
        sleep 2; echo the error; sleep 2; seq 100000; touch /state/crashed; exit 1
  noisy:
    image: IMAGE
    init: true
    command: [sh, -c, "[ $RELEASE = 1 ] && seq 500000; echo noisy $RELEASE; exec sleep 600"]
volumes: {state: {}}
"#;

    #[test]
    fn an_error_is_found_by_its_time_after_three_releases_and_without_a_node() {
        let mut world = nodes(1);
        let image = given::pod("any", "")["spec"]["containers"][0]["image"].take();
        let write = |world: &World, release: u32| {
            let text = LAST_NIGHT.replace("IMAGE", image.as_str().unwrap());
            world.cluster.file("compose.yaml", &text.replace("$RELEASE", &release.to_string()))
        };
        let file = write(&world, 1);
        let compose = |world: &World, words: &str| {
            world.cluster.skiff(&format!("compose -p night --file {file} {words}"))
        };
        compose(&world, "up --watch 0").ok();
        let error = wait::until("web has crashed, and noisy is done", 2 * PODS_MAX, || {
            let all = compose(&world, "logs --since 1h -t --no-log-prefix").result()?;
            let is_done = all.matches("release 1").count() == 2 && all.contains("noisy 1");
            let error = all.lines().find_map(|line| line.strip_suffix(" the error"));
            error.filter(|_| is_done).map(str::to_owned).ok_or_else(String::new)
        });
        for release in 2..=4 {
            write(&world, release);
            compose(&world, "up --watch 0").ok();
        }
        let at = skiff_api::Millis::parse(&error).unwrap();
        let (since, until) = (at.rfc3339(), at.after(Duration::from_secs(1)).rfc3339());
        let found = compose(
            &world,
            &format!("logs --since {since} --until {until} --tail 1 --no-log-prefix web"),
        );
        assert_eq!((&*found.out, &*found.err), ("the error\n", ""));
        let all = compose(&world, "logs --since 1h --no-log-prefix web").ok();
        let releases: Vec<&str> =
            all.lines().filter_map(|line| line.strip_prefix("release ")).collect();
        assert_eq!((releases, all.lines().count()), (vec!["1", "1", "2", "3", "4"], 100_006));
        assert_eq!(compose(&world, "logs --no-log-prefix web").ok(), "release 4\n");
        let noisy = compose(&world, "logs --since 1h --no-log-prefix noisy");
        assert!(noisy.out.ends_with("500000\nnoisy 1\nnoisy 2\nnoisy 3\nnoisy 4\n"));
        assert_eq!(noisy.err.matches("may be missing").count(), 1, "{}", noisy.err);
        assert!(compose(&world, "logs --since 1h --until 2h").refused().contains("before --since"));

        let absent = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "absent"}});
        world.cluster.api().create("/api/v1/nodes", &absent);
        world.cluster.agent("n0").kill();
        world.start_agent(0, &[]);
        wait::until("the lines outlast their agent", PODS_MAX, || {
            let found = compose(&world, &format!("logs --since {since} --until {until} web"));
            let is_right =
                found.out.ends_with("] the error\n") && found.err.contains("absent is unreachable");
            is_right.then_some(()).ok_or(format!("{found:?}"))
        });
    }

    #[test]
    fn a_cron_job_is_followed_from_before_its_first_job() {
        let world = nodes(1);
        let cluster = &world.cluster;
        let mut spec = given::pod("tick", "echo tick")["spec"].take();
        spec["restartPolicy"] = "Never".into();
        let cron_job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"},
            "spec": {"schedule": "* * * * *", "successfulJobsHistoryLimit": 0,
                "jobTemplate": {"spec": {"template": {"spec": spec}}}}});
        cluster.api().create("/apis/batch/v1/namespaces/default/cronjobs", &cron_job);
        let mut follower = Follower::start(&cluster.kubeconfig(), "cron", "cronjob/tick");
        wait::until("two Jobs have printed", 4 * PODS_MAX, || {
            let output = follower.output();
            (output == "tick\ntick\n").then_some(()).ok_or(output)
        });
        cluster.skiff("delete cronjob tick").ok();
        assert!(follower.process.ended(PODS_MAX).success());
        assert_eq!(cluster.skiff("logs cronjob/tick").ok(), "tick\n");
    }

    #[test]
    fn logs_are_kept_after_a_ca_rotation_and_a_forced_deletion() {
        let world = nodes(1);
        let cluster = &world.cluster;
        world.create_pod("default", 0, given::pod("web", COUNTER));
        let pods = cluster.wait_for_pods("default", "app=web", 1);
        cluster.skiff("cluster rotate-ca").ok();
        wait::until("the old CA is retired", 2 * PODS_MAX, || {
            cluster.skiff("cluster rotate-ca --finish").result()
        });
        let follower =
            Follower::start(&cluster.kubeconfig(), "new", "-l app=web --tail 0 --prefix");
        follower.awaits_lines_of(&pods);
        assert!(!follower.output().contains("] 0\n"), "{}", follower.output());
        cluster.skiff("delete pod web --force --grace-period 0").ok();
        wait::until("the pod's log is kept", PODS_MAX, || {
            let log = cluster.skiff("logs web").result()?;
            log.starts_with("0\n1\n").then_some(()).ok_or(log)
        });
    }

    #[test]
    fn a_followed_job_shows_its_retries_and_ends() {
        let world = nodes(1);
        let cluster = &world.cluster;
        // The first pod fails, and leaves a file that makes the second one succeed.
        let script =
            "[ -e /state/tried ] && echo second && exit; echo first; : >/state/tried; exit 1";
        let mut spec = given::pod("sum", script)["spec"].take();
        spec["restartPolicy"] = "Never".into();
        spec["volumes"] = json!([{"name": "state", "hostPath": {"path": cluster.temp_dir()}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "state", "mountPath": "/state"}]);
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "sum"},
            "spec": {"template": {"spec": spec}}});
        cluster.api().create("/apis/batch/v1/namespaces/default/jobs", &job);
        wait::until("the Job has a pod", PODS_MAX, || {
            cluster.pods("default", "job-name=sum").pop().ok_or_else(String::new)
        });
        let mut follower = Follower::start(&cluster.kubeconfig(), "job", "job/sum");
        assert!(follower.process.ended(2 * PODS_MAX).success());
        assert_eq!(follower.output(), "first\nsecond\n");
        cluster.skiff("delete job sum").ok();
        wait::until("the deleted Job's logs are shown", PODS_MAX, || {
            let all = cluster.skiff("logs job/sum --deleted").result()?;
            let lines: Vec<_> = all.lines().filter_map(|line| line.split(' ').nth(1)).collect();
            (lines == ["first", "second"]).then_some(()).ok_or(all.clone())
        });
    }
}

fn nodes(count: usize) -> World {
    let mut world = World::without_nodes(Cluster::server_on(Hosts::new(count)), count);
    (0..count).for_each(|node| world.start_agent(node, &[]));
    world.cluster.wait_for_nodes(count);
    world
}

/// The kubeconfigs of a user with the role `view`, and of one who may read pods but not their logs.
fn users(cluster: &Cluster) -> (PathBuf, PathBuf) {
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rule = json!({"verbs": ["get", "list"], "apiGroups": ["", "apps"], "resources": ["pods", "deployments"]});
    let role = json!({"metadata": {"name": "no-logs"}, "rules": [rule]});
    cluster.api().create(&format!("{rbac}/roles"), &role);
    let add = |user: &str, kind: &str, role: &str| {
        let binding = json!({"metadata": {"name": user}, "subjects": [{"kind": "User", "name": user}],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": role}});
        cluster.api().create(&format!("{rbac}/rolebindings"), &binding);
        let kubeconfig = cluster.skiff(&format!("user add {user}")).ok();
        PathBuf::from(cluster.file(user, &kubeconfig))
    };
    (add("viewer", "ClusterRole", "view"), add("stranger", "Role", "no-logs"))
}

/// Creates the Deployment `web`, with one pod on each node. Its pods are not replaced when a node seems unreachable.
fn deploy_counters(cluster: &Cluster) {
    let mut web = given::deployment("web", 2, COUNTER);
    let spec = &mut web["spec"]["template"]["spec"];
    spec["terminationGracePeriodSeconds"] = 60.into();
    spec["tolerations"] = json!([{"operator": "Exists", "effect": "NoExecute"}]);
    spec["topologySpreadConstraints"] = json!([{"maxSkew": 1, "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "web"}}}]);
    cluster.api().create("/apis/apps/v1/namespaces/default/deployments", &web);
}

fn restart_container(world: &World, pod: &Value) {
    let docker = world.docker(usize::from(pod["spec"]["nodeName"] == "n1"));
    docker.invoke(&["kill", "--signal", "TERM", &container_id(pod)]).ok();
    let path = format!("/api/v1/namespaces/default/pods/{}", name(pod));
    wait::until("the container has restarted", PODS_MAX, || {
        let status = world.cluster.api().get(&path)["status"]["containerStatuses"][0].take();
        let is_so = status["restartCount"] == 1 && status["ready"] == true;
        is_so.then_some(()).ok_or(status.to_string())
    });
}

fn name(pod: &Value) -> String {
    text(&pod["metadata"]["name"])
}

fn container_id(pod: &Value) -> String {
    text(&pod["status"]["containerStatuses"][0]["containerID"]).replace("docker://", "")
}

/// The two paths at which a kubelet links the log of a pod's first run.
fn kubelet_paths(dir: &Path, pod: &Value) -> [PathBuf; 2] {
    let (name, uid, id) = (name(pod), text(&pod["metadata"]["uid"]), container_id(pod));
    [
        dir.join(format!("containers/{name}_default_main-{id}.log")),
        dir.join(format!("pods/default_{name}_{uid}/main/0.log")),
    ]
}

fn is_empty(dir: &Path) -> Result<(), String> {
    let mut entries = fs::read_dir(dir).map_err(|error| error.to_string())?;
    entries.next().map_or(Ok(()), |entry| Err(format!("{entry:?}")))
}

/// The number of runs of [`COUNTER`] for each pod in prefixed output. Fails if a line is missing, repeated or misplaced.
fn complete_runs(output: &str) -> Result<BTreeMap<String, usize>, String> {
    let mut pods: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    for line in output.lines() {
        let parts = line.strip_prefix("[pod/").and_then(|rest| rest.split_once("/main] "));
        let (pod, said) = parts.ok_or(format!("no prefix: {line}"))?;
        let (runs, next) = pods.entry(pod.to_owned()).or_default();
        if said == next.to_string() {
            *next += 1;
        } else if said == format!("end {next}") {
            (*runs, *next) = (*runs + 1, 0);
        } else {
            return Err(format!("expected line {next}, found: {line}"));
        }
    }
    let runs = pods.into_iter().map(|(pod, (runs, next))| match next {
        0 => Ok((pod, runs)),
        _ => Err(format!("{pod} stops before line {next}")),
    });
    runs.collect()
}

/// A running `skiff logs -f`.
struct Follower {
    /// Its log is the standard error.
    process: Process,
    output: PathBuf,
}

impl Follower {
    fn start(kubeconfig: &Path, name: &str, arguments: &str) -> Self {
        let folder = kubeconfig.parent().expect("a directory");
        let output = folder.join(format!("{name}.out"));
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$@" >"$0""#]).args([&output, &binary()]);
        command.arg("--kubeconfig").arg(kubeconfig);
        command.args(["logs", "-f"]).args(arguments.split(' '));
        let process = Process::start(name, &mut command, folder);
        Self { process, output }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap_or_default()
    }

    /// Waits until each pod has printed more lines.
    fn awaits_lines_of(&self, pods: &[Value]) {
        let counts = || {
            let output = self.output();
            pods.iter().map(|pod| output.matches(&name(pod)).count()).collect::<Vec<_>>()
        };
        let before = counts();
        wait::until("every pod's lines arrive", PODS_MAX, || {
            let now = counts();
            let has_more = now.iter().zip(&before).all(|(now, before)| *now >= before + 3);
            has_more.then_some(()).ok_or(format!("{before:?}, then {now:?}"))
        });
    }
}
