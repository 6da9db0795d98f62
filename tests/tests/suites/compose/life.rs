//! Takes one project through the same commands under Docker Compose and under Skiff, and compares which services run
//! and which files remain. The manual's table of differences is the list of exceptions.

use std::collections::BTreeSet;
use std::process::Command;

use skiff_tests::clients::installed;
use skiff_tests::cluster::{Cluster, PODS_MAX};
use skiff_tests::given::BUSYBOX;
use skiff_tests::skiff::{root, run};
use skiff_tests::wait;

const PROJECT: &str = r#"
x-base: &base
  image: IMAGE
  network_mode: none
  stop_grace_period: 1s
  command: [sh, -c, "trap exit TERM; sleep 600 & wait"]
  environment: {VERSION: "1"}
services:
  always:
    <<: *base
    restart: always
    volumes: ["named:/named", "parent:/parent", /anonymous]
    tmpfs: /memory
    ulimits: {stack: {soft: 4194304, hard: 8388608}}
  on-failure: {<<: *base, restart: on-failure}
  job: {<<: *base, restart: on-failure, command: "true"}
  unset: *base
  once: {<<: *base, restart: "no"}
  pair: {<<: *base, restart: always, deploy: {replicas: 2}}
volumes: {named: , parent: }
"#;

/// Each service, with the directories in which it gets a file before every step. Its image has `VOLUME /image
/// /parent/child`.
const SERVICES: [(&str, &str); 6] = [
    (
        "always",
        "/named /anonymous /image /parent/child /memory /layer",
    ),
    ("on-failure", "/image"),
    ("job", ""),
    ("unset", ""),
    ("once", ""),
    ("pair", "/image"),
];

/// Each step's commands.
const STEPS: [(&str, &[&str]); 7] = [
    ("crash", &[]),
    ("up", &["up"]),
    ("change", &["up"]),
    ("restart", &["restart"]),
    ("stop", &["stop", "start"]),
    ("down", &["down", "up"]),
    ("wipe", &["down --volumes", "up"]),
];

/// The first cell of each row of the manual's table, the steps after which it differs, and the facts that do.
#[rustfmt::skip]
const EXCEPTIONS: [(&str, &str, &[&str]); 6] = [
    ("Files in a `tmpfs`", "crash", &["always /memory"]),
    ("Files outside any volume", "crash restart stop", &["always /layer"]),
    ("An anonymous volume", "down", &["always /anonymous", "always /image", "always /parent/child", "on-failure /image"]),
    ("An anonymous volume of several replicas", "change restart stop", &["pair /image"]),
    ("A service without `restart`", "crash", &["unset runs"]),
    ("A service with `restart: \"no\"`", "stop", &["once runs"]),
];

struct Side<'a> {
    cluster: &'a Cluster,
    is_docker: bool,
    file: String,
}

impl Side<'_> {
    fn compose(&self, line: &str) -> skiff_tests::skiff::CommandOutput {
        let project = format!("-p {} -f {}", self.cluster.prefix, self.file);
        if !self.is_docker {
            return self.cluster.skiff(&format!("compose {line} {project}"));
        }
        let line = format!("{project} {}", line.replace("up", "up -d"));
        run(Command::new(installed("docker-compose/bin/docker-compose")).args(line.split(' ')))
    }

    fn containers(&self, service: &str) -> Vec<String> {
        let cluster = self.cluster;
        let labels = match self.is_docker {
            true => [
                format!("com.docker.compose.project={}", cluster.prefix),
                format!("com.docker.compose.service={service}"),
            ],
            false => [cluster.instance(), format!("io.skiff.container={service}")],
        };
        cluster.docker.containers(&[&labels[0], &labels[1]], false)
    }

    fn in_containers(&self, service: &str, script: &str) -> Vec<String> {
        let exec = |id: &String| {
            self.cluster
                .docker
                .invoke(&["exec", id, "sh", "-c", script])
                .out
        };
        self.containers(service).iter().map(exec).collect()
    }

    fn take(&self, (step, lines): (&str, &[&str])) {
        for (service, directories) in SERVICES {
            let script = format!("for d in {directories}; do mkdir -p $d; echo >$d/{step}; done");
            self.in_containers(service, &script);
        }
        if step == "crash" {
            self.crash();
        }
        for line in lines {
            self.compose(line).ok();
        }
    }

    fn crash(&self) {
        let all = SERVICES.iter().flat_map(|(name, _)| self.containers(name));
        for id in Vec::from_iter(all) {
            let pid = self.cluster.docker.inspect(&id, "{{.State.Pid}}");
            run(Command::new("sh").args(["-c", &format!("kill -9 {pid}")]));
            wait::until("the container has exited", PODS_MAX, || {
                let now = self.cluster.docker.inspect(&id, "{{.State.Pid}}");
                (now != pid || pid == "0").then_some(()).ok_or(now)
            });
        }
    }

    /// Which services run and which of the step's files remain, once those that must run do.
    fn facts(&self, step: &str) -> Result<BTreeSet<String>, String> {
        let mut facts = BTreeSet::new();
        for (service, directories) in SERVICES {
            let script = format!(
                "echo runs; [ $(ulimit -s) != 4096 ] || echo limited; for d in {directories}; do [ ! -e $d/{step} ] || echo $d; done"
            );
            let outputs = self.in_containers(service, &script);
            let wanted = match service {
                "pair" => 2,
                "always" | "on-failure" => 1,
                "job" => 0,
                _ => outputs.len(),
            };
            if outputs.len() != wanted || outputs.contains(&String::new()) {
                return Err(format!("{service}: {outputs:?}"));
            }
            let lines = outputs.iter().flat_map(|output| output.lines());
            facts.extend(lines.map(|line| format!("{service} {line}")));
        }
        Ok(facts)
    }
}

impl Drop for Side<'_> {
    fn drop(&mut self) {
        if self.is_docker {
            self.compose("down --volumes");
        }
    }
}

/// Builds an image with two volumes from BusyBox, and `text` in its file `/version`.
pub(super) fn image_with_volumes(cluster: &Cluster, image: &str, text: &str) {
    let docker = &cluster.docker;
    docker.busybox_image(BUSYBOX);
    let name = format!("{}-image", cluster.prefix);
    let script = format!("echo {text} >/version");
    docker
        .invoke(&[
            "run",
            "--network=none",
            "--name",
            &name,
            BUSYBOX,
            "sh",
            "-c",
            &script,
        ])
        .ok();
    docker
        .invoke(&[
            "commit",
            "--change",
            "VOLUME /image /parent/child",
            &name,
            image,
        ])
        .ok();
    docker.invoke(&["rm", &name]).ok();
}

/// Docker's anonymous volumes outlast `down`, and nothing else names them afterwards.
fn volumes_of(side: &Side<'_>) -> Vec<String> {
    let label = format!("com.docker.compose.project={}", side.cluster.prefix);
    let docker = &side.cluster.docker;
    let containers = docker.containers(&[&label], true);
    let names = containers
        .iter()
        .map(|id| docker.inspect(id, "{{range .Mounts}}{{.Name}} {{end}}"));
    names
        .collect::<Vec<_>>()
        .join(" ")
        .split_whitespace()
        .map(str::to_owned)
        .collect()
}

fn compare(steps: &[(&str, &[&str])]) {
    let cluster = Cluster::dev(1);
    let image = "skiff-test/volumes:1";
    if cluster.docker.invoke(&["image", "inspect", image]).code != 0 {
        image_with_volumes(&cluster, image, "1");
    }
    let project = PROJECT.replace("IMAGE", image);
    let [docker, skiff] = [true, false].map(|is_docker| Side {
        cluster: &cluster,
        is_docker,
        file: cluster.file("compose.yaml", &project),
    });
    docker.compose("up").ok();
    skiff.compose("up").ok();
    let volumes = volumes_of(&docker);
    for &(step, lines) in steps {
        if step == "change" {
            let _file = cluster.file("compose.yaml", &project.replace("\"1\"", "\"2\""));
        }
        docker.take((step, lines));
        skiff.take((step, lines));
        let theirs = wait::until("Docker settles", PODS_MAX, || docker.facts(step));
        let rows = EXCEPTIONS
            .iter()
            .filter(|(_, steps, _)| steps.split(' ').any(|one| one == step));
        let expected = BTreeSet::from_iter(rows.flat_map(|(_, _, facts)| facts.iter().copied()));
        wait::until(&format!("the differences after {step}"), PODS_MAX, || {
            let ours = skiff.facts(step)?;
            let found = BTreeSet::from_iter(ours.symmetric_difference(&theirs).map(String::as_str));
            (found == expected)
                .then_some(())
                .ok_or(format!("{found:?}, with ours {ours:?}"))
        });
    }
    drop(docker);
    for volume in volumes {
        cluster.docker.invoke(&["volume", "rm", &volume]);
    }
}

#[test]
fn a_crash_and_a_change_leave_what_they_do_under_docker() {
    let manual = std::fs::read_to_string(root().join("docs/compose.md")).unwrap();
    let (_, table) = manual
        .split_once("| What | After | Docker | Skiff |\n")
        .unwrap();
    let rows = table
        .lines()
        .skip(1)
        .map_while(|line| line.strip_prefix("| ")?.split(" | ").next());
    assert_eq!(Vec::from_iter(rows), EXCEPTIONS.map(|(name, ..)| name));
    compare(&STEPS[..3]);
}

mod full {
    #[test]
    fn every_command_leaves_what_it_does_under_docker() {
        super::compare(&super::STEPS);
    }
}
