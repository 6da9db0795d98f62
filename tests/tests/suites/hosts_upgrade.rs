//! Tests `skiff upgrade` on machines with systemd. A second build is the binary under test with bytes appended.

use serde_json::Value;
use skiff_tests::api::{Api, Call};
use skiff_tests::cluster::{items, text};

use crate::hosts_restart::Site;

/// Prints the build id of the binary that each service runs.
const RUNNING: &str = "for role in server agent; do \
    readlink /proc/$(systemctl show --value -p MainPID skiff-$role)/exe | xargs dirname | xargs basename; done";
/// Moves the binaries to where `skiff install` puts them if SELinux is enabled.
const AS_WITH_SELINUX: &str = "cd /usr/local; mkdir -p libexec && mv lib/skiff/versions libexec/skiff && \
    ln -s /usr/local/libexec/skiff lib/skiff/versions";

#[test]
fn an_upgrade_and_its_rollback_fail_no_request_and_restart_no_container() {
    let site = Site::install(3);
    let (old, new) = (build_id(&site, "skiff"), make_build(&site, "new"));
    site.shell(1, AS_WITH_SELINUX);
    make_arm64(&site);
    assert_refused(&site, "skiff upgrade arm64", "add skiff_VERSION_amd64.deb");
    assert_refused(&site, "skiff upgrade new skiff", "are both for amd64");
    passes_on_a_foreign_binary(&site, &new);
    let (traffic, before) = (site.traffic(), containers(&site));
    assert!(before.concat().contains("web"), "{before:?}");

    let said = site.shell(0, "skiff upgrade arm64 new");
    traffic.assert_no_failure("during the upgrade");
    assert_runs(&site, &new);
    eprintln!("{said}");
    let restarted = said.lines().filter_map(|line| line.strip_prefix("Restarting "));
    let roles: Vec<&str> = restarted.filter_map(|rest| rest.split('/').next()).collect();
    assert_eq!(roles, [["server"; 3], ["agent"; 3]].concat());
    let status = site.shell(0, "skiff cluster status");
    assert!(status.contains("is not confirmed"), "{status}");
    site.shell(0, "skiff status -o json | grep UpgradeUnconfirmed");

    site.shell(0, "skiff upgrade --rollback");
    traffic.assert_no_failure("during the rollback");
    assert_runs(&site, &old);
    assert_eq!(containers(&site), before);
    assert_refused(&site, "skiff upgrade --rollback", "no unconfirmed upgrade");
}

/// Writes the file `arm64` on `m0`, whose ELF header names that architecture.
fn make_arm64(site: &Site) {
    let patch = r"printf '\267' | dd of=arm64 bs=1 seek=18 conv=notrunc";
    site.shell(0, &format!("cp skiff arm64; {patch}"));
}

/// All machines have one architecture, so `m0` is only told that the file `new` is for another.
fn passes_on_a_foreign_binary(site: &Site, build: &str) {
    let api = Api::new(site.identity(0, &site.machines.hosts().address(0)));
    let sha256 = site.shell(0, "sha256sum new | cut -c-64");
    let path = "/skiff/v1/upgrade/processes?architecture=arm64&process=agent/m1";
    let binary = std::fs::read(site.machines.path(0, "/root/new")).expect("read the binary");
    let upload =
        Call { body: binary.into(), ..Call::put(&format!("{path}&sha256={sha256}"), &Value::Null) };
    let expected = serde_json::json!({"version": env!("CARGO_PKG_VERSION"), "errors": {}});
    assert_eq!(api.send(&upload).json(), expected);
    let stored = on_all(site, "ls -A /usr/local/lib/skiff/versions | xargs");
    let has_it: Vec<_> = stored.iter().map(|ids| ids.contains(build)).collect();
    assert_eq!(has_it, [false, true, false], "{stored:?}");
    assert_eq!(stored.first(), stored.last(), "the relay keeps no file");
}

/// Writes another build to a file on `m0`, and returns its id.
fn make_build(site: &Site, file: &str) -> String {
    site.shell(0, &format!("cp skiff {file}; echo {file} >>{file}"));
    build_id(site, file)
}

pub(crate) fn build_id(site: &Site, file: &str) -> String {
    site.shell(0, &format!("sha256sum {file} | cut -c-12"))
}

fn on_all(site: &Site, script: &str) -> Vec<String> {
    let numbers = 0..site.machines.hosts().count();
    numbers.map(|number| site.shell(number, script)).collect()
}

/// Each container of each machine, with its state and the time of its last start.
pub(crate) fn containers(site: &Site) -> Vec<String> {
    let mut all = Vec::new();
    for number in 0..site.machines.hosts().count() {
        let docker = site.machines.docker(number);
        let template = "{{.Id}} {{.Name}} {{.State.Status}} {{.State.StartedAt}}";
        let ids = docker.containers(&[skiff_tests::docker::INSTANCE_LABEL], true);
        all.extend(ids.iter().map(|id| docker.inspect(id, template)));
    }
    all.sort();
    all
}

fn json(site: &Site, command: &str) -> Value {
    serde_json::from_str(&site.shell(0, &format!("skiff {command} -o json"))).expect("JSON")
}

pub(crate) fn assert_services_run(site: &Site, build: &str) {
    let count = site.machines.hosts().count();
    assert_eq!(on_all(site, RUNNING), vec![format!("{build}\n{build}"); count]);
}

/// Asserts that every service runs a build, and that the cluster shows it.
fn assert_runs(site: &Site, build: &str) {
    assert_services_run(site, build);
    let count = site.machines.hosts().count();
    let label = format!("{}+{build}", env!("CARGO_PKG_VERSION"));
    for command in ["skiff cluster status", "skiff get nodes"] {
        skiff_tests::wait::until(command, std::time::Duration::from_secs(60), || {
            let table = site.machines.shell(0, command).result()?;
            let rows = table.lines().filter(|row| row.ends_with(&label));
            (rows.count() == count).then_some(()).ok_or(table.clone())
        });
    }
    let nodes = json(site, "get nodes");
    let cordoned: Vec<String> = items(&nodes)
        .filter(|node| node["spec"]["unschedulable"] == true)
        .map(|node| text(&node["metadata"]["name"]))
        .collect();
    assert!(cordoned.is_empty(), "{cordoned:?}");
}

/// Asserts that a script fails on `m0` with these words, and returns its error output.
fn assert_refused(site: &Site, script: &str, words: &str) -> String {
    let said = site.machines.shell(0, script).refused();
    assert!(said.contains(words), "{script}: {said}");
    said
}

mod full {
    use std::process::Command;
    use std::time::Duration;

    use skiff_tests::api::Identity;
    use skiff_tests::process::Process;
    use skiff_tests::{skiff, wait};

    use super::*;

    /// Timeout for all waits. It is long because the machine may be busy.
    const SOON: Duration = Duration::from_secs(120);
    const VERSIONS: &str = "ls -A /usr/local/lib/skiff/versions | xargs";

    /// Compiles a program that crashes unless `condition` holds. Otherwise it runs the binary under test.
    fn make_crashing(site: &Site, file: &str, condition: &str) {
        let source = tempfile::Builder::new().suffix(".c").tempfile().expect("a temporary file");
        let code = format!(
            "#include <stdlib.h>\n#include <string.h>\n#include <unistd.h>\n\
             int main(int count, char **args) {{\n\
             if (count > 1 && {condition}) execv(\"/usr/local/bin/skiff\", args);\n\
             abort(); }}\n"
        );
        std::fs::write(&source, code).expect("write the source");
        let mut compile = Command::new("cc");
        compile.arg(source.path()).arg("-o");
        skiff::run(compile.arg(site.machines.path(0, &format!("/root/{file}")))).ok();
    }

    #[test]
    fn bad_binaries_leave_the_cluster_on_the_old_version() {
        let site = Site::install(3);
        let (old, new) = (build_id(&site, "skiff"), make_build(&site, "new"));
        let before = containers(&site);
        site.shell(0, "head -c 20000000 skiff >truncated");
        site.shell(0, r"cp skiff foreign; printf '\363' | dd of=foreign bs=1 seek=18 conv=notrunc");
        make_crashing(&site, "crashes", "0");
        make_crashing(&site, "crashes-as-server", r#"strcmp(args[1], "server")"#);
        let cases = [
            ("truncated", "the binary is truncated"),
            ("foreign", "for the architecture riscv64"),
            ("crashes", "does not run on this machine"),
            ("crashes-as-server", "it went back to build"),
        ];
        for (file, words) in cases {
            assert_refused(&site, &format!("skiff upgrade {file}"), words);
            assert_runs(&site, &old);
        }

        // The last process to restart fails, so all others must be switched back.
        let fail =
            format!("ExecStartPre=sh -c \"! readlink /usr/local/lib/skiff/agent | grep {new}\"");
        let directory = "/etc/systemd/system/skiff-agent.service.d";
        let write = format!("printf '[Service]\\n%s\\n' '{fail}' >{directory}/fail.conf");
        site.shell(2, &format!("mkdir -p {directory}; {write}; systemctl daemon-reload"));
        let said = assert_refused(&site, "skiff upgrade new", "agent/m2: build");
        assert!(said.contains("the cluster runs the old version"), "{said}");
        assert_runs(&site, &old);
        assert_eq!(json(&site, "cluster status")["unconfirmedUpgrade"], Value::Null);
        assert_eq!(containers(&site), before);
    }

    #[test]
    fn an_interrupted_upgrade_continues_and_needs_a_quorum() {
        let site = Site::install(3);
        let new = make_build(&site, "new");
        site.shell(2, "systemctl stop skiff-server");
        assert_refused(&site, "skiff upgrade new --skip m2", "would lose the quorum");
        assert_refused(&site, "skiff upgrade new --skip m9", "no server or node");
        site.shell(2, "systemctl start skiff-server");

        let logs = tempfile::tempdir().unwrap();
        let mut command = site.machines.command(0, "sh");
        command.args(["-c", "echo $$ >pid; exec skiff upgrade new"]);
        let mut first = Process::start("upgrade", &mut command, logs.path());
        wait::until("a server is restarting", SOON, || {
            let states = on_all(&site, "systemctl is-active skiff-upgrade-server || true");
            states.contains(&"active".to_owned()).then_some(()).ok_or(first.log())
        });
        site.shell(0, "kill -9 $(cat pid)");
        first.ended(SOON);
        assert_refused(&site, "skiff upgrade --confirm", "cannot confirm");

        site.shell(2, "systemctl stop skiff-agent");
        assert_refused(&site, "skiff upgrade new", "add --skip m2");
        site.shell(0, "skiff upgrade new --skip agent/m2");
        let confirmed = site.machines.shell(0, "skiff upgrade --confirm");
        assert!(confirmed.err.contains("not upgraded: agent/m2"), "{}", confirmed.err);
        confirmed.ok();

        site.shell(2, "systemctl start skiff-agent");
        let said = site.shell(0, "skiff upgrade new");
        assert_eq!(said.matches("Restarting").count(), 1, "{said}");
        assert_runs(&site, &new);
    }

    #[test]
    fn one_machine_takes_packages_and_keeps_two_versions() {
        let site = Site::install(1);
        let (second, third) = (make_build(&site, "second"), make_build(&site, "third"));
        let pack = "install -D second p/usr/bin/skiff; tar -C p -cf - usr | gzip -1 >second.tar.gz
            install -D third p/usr/bin/skiff; mkdir p/DEBIAN
            printf 'Package: skiff\\nVersion: 1\\nArchitecture: all\\n' >p/DEBIAN/control
            dpkg-deb -Znone --build p third.deb; head -c 9000000 second.tar.gz >cut.tar.gz";
        site.shell(0, pack);
        assert_refused(&site, "skiff upgrade cut.tar.gz", "cannot extract");
        site.shell(0, "skiff upgrade second.tar.gz");
        assert_runs(&site, &second);
        assert_refused(&site, "skiff upgrade third.deb", "is not confirmed");

        // Both builds have the same format, so pretend that the upgrade began at the format before.
        let api = Api::new(site.identity(0, &site.machines.hosts().address(0)));
        let format = json(&site, "cluster status")["format"].as_u64().unwrap();
        let path = "/api/v1/namespaces/kube-system/configmaps/skiff-upgrade";
        let mut record: Value =
            serde_json::from_str(&text(&api.get(path)["data"]["pending"])).unwrap();
        assert_eq!(record["format"], format);
        record["format"] = (format - 1).into();
        let patch = serde_json::json!({"data": {"pending": record.to_string()}});
        assert_eq!(api.send(&Call::merge(path, &patch)).status, 200);
        let wait_for_format = |wanted: u64| {
            wait::until(&format!("the format is {wanted}"), SOON, || {
                let status = json(&site, "cluster status");
                (status["format"] == wanted).then_some(()).ok_or(status.to_string())
            });
        };
        wait_for_format(format - 1);
        site.shell(0, "skiff upgrade --confirm");
        wait_for_format(format);
        assert_refused(&site, "skiff upgrade --rollback", "no unconfirmed upgrade");

        site.shell(0, "skiff upgrade third.deb");
        assert_runs(&site, &third);
        let mut kept = [second, third];
        kept.sort();
        assert_eq!(site.shell(0, VERSIONS), kept.join(" "));
    }

    #[test]
    fn other_users_damaged_uploads_and_hand_started_processes_are_refused() {
        let site = Site::install(1);
        let old = build_id(&site, "skiff");
        make_build(&site, "new");
        site.shell(0, "skiff user add ann >ann.kubeconfig");
        let as_ann = "skiff --kubeconfig ann.kubeconfig upgrade new";
        assert_refused(&site, as_ann, "forbidden");

        let ip = site.machines.hosts().address(0);
        let data = site.machines.path(0, "/var/lib/skiff-agent");
        let node = Api::new(Identity::of_agent(&data, &format!("{ip}:6443")));
        let admin = Api::new(site.identity(0, &ip));
        for path in ["upgrade/processes", "servers/upgrade"] {
            let path = format!("/skiff/v1/{path}?sha256={}", "0".repeat(64));
            let upload = Call::put(&path, &Value::Null);
            assert_eq!(node.send(&upload).status, 403, "{path}");
            let said = admin.send(&upload).message();
            assert!(said.contains("the binary is damaged"), "{path}: {said}");
        }

        let by_hand = "systemctl stop skiff-agent
            systemd-run --unit by-hand /root/skiff agent --config /etc/skiff/agent.yaml";
        site.shell(0, by_hand);
        assert_refused(&site, "skiff upgrade new", "run `skiff install agent`");
        assert_eq!(site.shell(0, VERSIONS), old);
    }
}
