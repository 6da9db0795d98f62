//! The developer's computer, on the host outside the cluster: a Docker daemon, two checkouts of the example, and the
//! commands of each step. No fault hits it, and it reaches the API at the virtual IP.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::json;

use super::facts::{Program, Record, Version};
use super::model::Intent;
use super::steps::{Change, Step};
use crate::clients::{fixture, installed};
use crate::dockerd::{self, Dockerd, Forwarding};
use crate::process::Process;
use crate::skiff::{self, CommandOutput, run};
use crate::soak::lab::{Lab, OUTSIDE};
use crate::{stand_ins, wait};

/// More than a release's timeout of five minutes, twice, and the wait for another command.
const COMMAND_MAX: Duration = Duration::from_secs(20 * 60);
const FIRST: &str = "first";
const SECOND: &str = "second";
const UP: &str = "skiff compose up -n production";
const BUILD: &str = "skiff compose up -n production --build";
const ORIGIN: &str = "git@example.com:team/store.git";

/// A command's exit code, unless it was killed, and its output.
pub(super) type Finished = (Option<i32>, String);

pub(super) struct Workstation {
    dockerd: Dockerd,
    home: tempfile::TempDir,
    namespace: PathBuf,
    /// The version of each commit.
    commits: BTreeMap<String, Version>,
    /// Each step's commands with their output.
    pub transcript: String,
}

impl Workstation {
    /// Sets it up, and loads the images of the database and the queue into the cluster.
    pub(super) fn start(lab: &Lab) -> Self {
        let hosts = lab.hosts();
        let station = Self {
            dockerd: Dockerd::on(hosts, OUTSIDE, Forwarding::Off, dockerd::Version::Newest),
            home: tempfile::tempdir().expect("a temporary directory"),
            namespace: hosts.namespace_file(OUTSIDE),
            commits: BTreeMap::new(),
            transcript: String::new(),
        };
        stand_ins::import(&station.dockerd.docker());
        station.link("bin/skiff", &skiff::binary());
        let buildx = installed("docker-buildx/docker-buildx");
        station.link(".docker/cli-plugins/docker-buildx", &buildx);
        let address = lab.virtual_ip();
        let script = format!(
            "sed -E 's#(server\"?: \"?https://)[^:]*#\\1{address}#' /etc/skiff/admin.kubeconfig"
        );
        station.write("kubeconfig", &lab.shell(0, &script).ok());
        station.check_out(FIRST);
        station.check_out(SECOND);
        let load = format!("skiff image load {}", stand_ins::SERVERS);
        wait::until(&load, COMMAND_MAX, || station.shell("", &load).result());
        station
    }

    fn link(&self, name: &str, target: &Path) {
        let path = self.home.path().join(name);
        fs::create_dir_all(path.parent().expect("a directory")).expect("create a directory");
        symlink(target, path).expect("link a program");
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), text).expect("write a file");
    }

    fn check_out(&self, checkout: &str) {
        stand_ins::copy_example(&self.home.path().join(checkout));
        let script = format!(
            r#"cp "$ADDITIONS/campaign.py" .
            cat "$ADDITIONS/settings.py" >>store/settings.py
            cp "$ADDITIONS/keys.yaml" compose.override.yaml
            git init -q
            git config user.name Developer
            git config user.email developer@example.com
            git remote add origin {ORIGIN}"#
        );
        self.shell(checkout, &script).ok();
    }

    /// Replaces the command `skiff` with a shell script, in which `$SKIFF_BIN` is the real one.
    pub(super) fn wrap_skiff(&self, script: &str) {
        let path = self.home.path().join("bin/skiff");
        fs::remove_file(&path).expect("remove the link");
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("write the script");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("make it executable");
    }

    fn command(&self, checkout: &str, script: &str) -> Command {
        let home = self.home.path();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace.display()));
        command.args(["sh", "-ec", script]).stdin(Stdio::null());
        command.current_dir(home.join(checkout)).env_clear();
        command.env("HOME", home);
        command.env("PATH", format!("{}/bin:{path}", home.display()));
        command.env("KUBECONFIG", home.join("kubeconfig"));
        command.env("DOCKER_HOST", self.dockerd.url());
        command.env("SKIFF_BIN", skiff::binary());
        command.env("ADDITIONS", fixture("soak/releases"));
        command
    }

    fn shell(&self, checkout: &str, script: &str) -> CommandOutput {
        run(&mut self.command(checkout, script))
    }

    /// Runs `skiff`, and returns its JSON output whatever its exit code.
    pub(super) fn query<T: DeserializeOwned>(&self, line: &str) -> Result<T, String> {
        let said = self.shell("", &format!("timeout 30 skiff {line} -o json"));
        serde_json::from_str(&said.out)
            .map_err(|error| format!("`skiff {line}`: {error}: {}", said.err.trim()))
    }

    /// Production's releases.
    pub(super) fn record(&self) -> Result<Record, String> {
        let mut record: Record = self.query("releases -p store -n production")?;
        for entry in &mut record.items {
            entry.source.version = self.commits.get(&entry.source.commit).copied();
        }
        Ok(record)
    }

    /// Edits the checkouts for a step. Returns its commands, each with its checkout.
    pub(super) fn prepare(&mut self, intent: &Intent) -> Vec<(&'static str, String)> {
        let step = intent.step;
        let is_second = matches!(step, Step::SecondCheckout | Step::OtherRepository);
        let checkouts: Vec<_> = [FIRST, SECOND]
            .into_iter()
            .skip(usize::from(is_second))
            .take(intent.programs.len().max(1))
            .collect();
        for (checkout, program) in checkouts.iter().zip(&intent.programs) {
            self.edit(checkout, step, *program);
        }
        if step == Step::IntoClone {
            let clone = "skiff get namespace staging || skiff clone production staging --publish";
            self.shell("", clone).ok();
        }
        let line = self.line(intent);
        checkouts.into_iter().map(|checkout| (checkout, line.clone())).collect()
    }

    fn line(&self, intent: &Intent) -> String {
        match intent.step {
            Step::Release(Change::Dies) => format!("{BUILD} --watch 1m"),
            // The signal must reach the command, and not its shell.
            Step::Killed(..) => format!("exec {BUILD}"),
            Step::Rehearsed(..) => format!("exec {BUILD} --rehearse"),
            Step::DataBack(_) => "exec skiff rollback -n production --with-data --yes".into(),
            Step::Release(_) | Step::TwoAtOnce | Step::OtherRepository => BUILD.into(),
            Step::Up | Step::Variable | Step::SecondCheckout => UP.into(),
            Step::UpWith(words) => format!("{UP} {words}"),
            Step::Verbs(script) => format!(
                r#"compose() {{ verb=$1; shift; skiff compose $verb -n production "$@"; }}; {script}"#
            ),
            Step::DryRun => format!("{BUILD} --dry-run"),
            Step::HandEdit => hand_edit(intent.programs[0]),
            Step::Undo => "skiff undo -n production --yes".into(),
            Step::Rollback => "skiff rollback -n production".into(),
            Step::Down => "skiff compose down -n production".into(),
            Step::ForgottenNamespace => {
                "skiff compose up --build || { skiff undo --yes; exit 1; }".into()
            }
            Step::IntoClone => "skiff compose up -n staging --build".into(),
        }
    }

    fn edit(&mut self, checkout: &str, step: Step, program: Program) {
        let origin =
            if step == Step::OtherRepository { "git@example.com:team/blog.git" } else { ORIGIN };
        let script = format!(
            "sed 's/^STORE_NAME=.*/STORE_NAME={}/' example.env >.env; git remote set-url origin {origin}",
            program.setting.0
        );
        self.shell(checkout, &script).ok();
        if !self.commits.values().any(|version| *version == program.version) {
            self.commit(checkout, program.version, step.change());
        }
    }

    /// Each version has at most one migration of its own. Django ignores applied ones whose files are gone.
    fn commit(&mut self, checkout: &str, version: Version, change: Change) {
        self.shell(checkout, "rm -f store/migrations/0002_*").ok();
        let description = json!({"number": version, "change": change}).to_string();
        self.write(&format!("{checkout}/version.json"), &description);
        if let Some(source) = migration(version, change) {
            let name = format!("{checkout}/store/migrations/0002_version_{}.py", version.0);
            self.write(&name, &source);
        }
        let script = "git add -A; git commit -qm Change; git rev-parse HEAD";
        let commit = self.shell(checkout, script).ok();
        self.commits.insert(commit.trim().to_owned(), version);
    }

    /// Runs a step's commands at once, until they have ended or the step has killed them.
    pub(super) fn run(&mut self, step: Step, commands: &[(&str, String)]) -> Vec<Finished> {
        let logs = tempfile::tempdir().expect("a temporary directory");
        let start = |(checkout, line): &(&str, String)| {
            Process::start(checkout, &mut self.command(checkout, line), logs.path())
        };
        let processes: Vec<_> = commands.iter().map(start).collect();
        let finished: Vec<_> = processes.into_iter().map(|process| finish(process, step)).collect();
        for ((_, line), (code, output)) in commands.iter().zip(&finished) {
            let entry = format!("{step}: $ {line}\n{output}exit code: {code:?}\n\n");
            self.transcript.push_str(&entry);
        }
        finished
    }
}

fn finish(mut process: Process, step: Step) -> Finished {
    if let Step::Killed(_, text) | Step::DataBack(Some(text)) | Step::Rehearsed(_, Some(text)) =
        step
    {
        wait::until(&format!("the command prints {text}"), COMMAND_MAX, || {
            let log = process.log();
            let is_due = log.contains(text) || !process.runs();
            is_due.then_some(()).ok_or(log)
        });
        process.kill();
    }
    let code = process.ended(COMMAND_MAX).code();
    (code, process.log())
}

fn hand_edit(program: Program) -> String {
    let value = program.setting.0.to_string();
    let variable = json!({"name": "STORE_NAME", "value": value, "valueFrom": null});
    let spec = json!({"containers": [{"name": "web", "env": [variable]}]});
    let patch = json!({"spec": {"template": {"spec": spec}}});
    format!(
        "skiff patch deploy/web -n production -p '{patch}'
        skiff rollout status deploy/web -n production --timeout 5m"
    )
}

fn migration(version: Version, change: Change) -> Option<String> {
    let sql = match change {
        Change::Migration => format!("ALTER TABLE store_order ADD note_{} text", version.0),
        Change::BadMigration => "ALTER TABLE invoices ADD note text".to_owned(),
        Change::DestructiveMigration => "DELETE FROM store_order".to_owned(),
        Change::Good | Change::SlowBoot | Change::NoBoot | Change::Answers500 | Change::Dies => {
            return None;
        }
    };
    Some(format!(
        "from django.db import migrations\n\n\nclass Migration(migrations.Migration):
    dependencies = [('store', '0001_initial')]
    operations = [migrations.RunSQL('{sql}')]\n"
    ))
}
