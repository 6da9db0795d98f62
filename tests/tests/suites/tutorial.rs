//! Follows `docs/tutorial.md`: runs its `sh` blocks in order, and compares their output with the `text` blocks that
//! follow them. The binary under test replaces the installation step. Ports and the app's name are replaced with unique
//! ones.

use std::fs;
use std::path::PathBuf;

use rustix::process::Signal;
use skiff_tests::cluster::{PODS_MAX, UP_MAX, clean_up, free_address, free_range, instance_label};
use skiff_tests::docker::DockerCli;
use skiff_tests::manual::{Step, Terminal, compare, steps, without_numbers};
use skiff_tests::process::Process;
use skiff_tests::skiff::{root, run};
use skiff_tests::wait;

/// The directory that the tutorial creates in the home directory.
const DIRECTORY: &str = "skiff-tutorial";
/// The commands with which the tutorial examines its failure. They must exit with 2.
const DIAGNOSES: [&str; 2] = ["skiff status", "skiff why "];

#[test]
fn the_tutorial_works_as_written() {
    let mut session = Session::new();
    let page = fs::read_to_string(root().join("docs/tutorial.md")).expect("read the tutorial");
    for step in steps(&session.localize(&page)) {
        match step {
            Step::Run { script, .. } if script.contains("cargo xtask build") => {}
            Step::Run { script, shown } if script.starts_with("skiff dev ") => {
                session.start_cluster(&script, &shown);
            }
            Step::Run { script, .. } if script.starts_with("skiff ui") => session.open_ui(&script),
            Step::Run { script, shown }
                if DIAGNOSES.iter().any(|prefix| script.starts_with(prefix)) =>
            {
                let failing = format!("code=0; {} || code=$?; [ $code = 2 ]\n", script.trim_end());
                wait::until(&script, UP_MAX, || session.run(&failing, &shown));
            }
            // The gateway sees changes asynchronously, and a reader types more slowly than this test.
            Step::Run { script, shown } if script.starts_with("curl ") => {
                wait::until(&script, UP_MAX, || session.run(&script, &shown));
            }
            Step::Run { script, shown } => {
                session.run(&script, &shown).unwrap_or_else(|why| panic!("{why}"));
            }
            Step::Text(text) if text.contains("Press Ctrl-C") => session.stop_cluster(),
            Step::Text(_) => {}
            Step::Edit(edit) => panic!("the tutorial writes {} with a command", edit.file),
        }
    }
    let instance = session.instance.as_deref().expect("a cluster was started");
    let docker = DockerCli::default();
    assert_eq!(docker.containers(&[instance], true), [""; 0]);
    for image in session.images() {
        assert_eq!(docker.invoke(&["images", "-q", &image]).ok(), "", "{image}");
    }
    assert!(!session.terminal.home().join(DIRECTORY).exists());
}

/// The two terminals that the tutorial uses. Dropping the session removes everything that a failed run has left.
struct Session {
    /// The `skiff dev` process.
    dev: Option<Process>,
    /// The label of the cluster's containers, once it has started.
    instance: Option<String>,
    api: String,
    pods: String,
    /// Replaces `hello-app`.
    app: String,
    terminal: Terminal,
}

impl Session {
    fn new() -> Self {
        let terminal = Terminal::open();
        let plugins = terminal.home().join(".docker/cli-plugins");
        fs::create_dir_all(&plugins).expect("create the directory of plugins");
        let buildx = skiff_tests::clients::installed("docker-buildx/docker-buildx");
        std::os::unix::fs::symlink(buildx, plugins.join("docker-buildx")).expect("link buildx");
        Self {
            dev: None,
            instance: None,
            api: free_address(),
            pods: free_range(),
            app: format!("tutorial-{}", std::process::id()),
            terminal,
        }
    }

    /// Replaces the page's ports and app name, which other tests or the developer may be using.
    fn localize(&self, page: &str) -> String {
        let port = || free_address().replace("127.0.0.1", "");
        page.replace("127.0.0.1:6443", &self.api)
            .replace(":8080", &port())
            .replace("hello-app", &self.app)
            .replace("/bin/busybox", "\"$(command -v busybox)\"")
    }

    /// The images that `skiff compose up` builds.
    fn images(&self) -> [String; 2] {
        ["web", "db"].map(|service| format!("{}-{service}", self.app))
    }

    fn data(&self) -> PathBuf {
        self.terminal.home().join(DIRECTORY).join("cluster")
    }

    /// Runs a block in the first terminal.
    fn run(&self, script: &str, shown: &str) -> Result<(), String> {
        let output = self.terminal.run(script)?;
        if script.starts_with("curl ") {
            return compare(shown, &output);
        }
        compare(&without_numbers(shown), &without_numbers(&output))
    }

    /// Runs `skiff ui` in the first terminal, until it has printed its link.
    fn open_ui(&self, script: &str) {
        let mut command = self.terminal.shell(&format!(". ~/state\nexec {script}"));
        command.env("SKIFF_UI_PORT", "0");
        let ui = Process::start("ui", &mut command, self.terminal.home());
        wait::until("skiff ui prints its link", UP_MAX, || {
            let log = ui.log();
            log.contains("http://127.0.0.1:").then_some(()).ok_or(log)
        });
    }

    /// Runs `skiff dev` in the second terminal, and waits for its output.
    fn start_cluster(&mut self, script: &str, shown: &str) {
        let mut command = self.terminal.shell(&format!("exec {script}"));
        command.env("SKIFF_LISTEN", &self.api).env("SKIFF_POD_CIDR", &self.pods);
        let dev = Process::start("dev", &mut command, self.terminal.home());
        let dev = self.dev.insert(dev);
        // The log also has standard error, where warnings about the machine may appear between the lines.
        let shown: String = shown.lines().map(|line| format!("...\n{line}\n")).collect();
        wait::until("skiff dev is up", 3 * UP_MAX, || compare(&shown, &dev.log()));
        self.instance = Some(instance_label(&self.data()));
        let kubeconfig = self.data().join("admin.kubeconfig");
        let nodes = run(self.terminal.shell("skiff get nodes").env("KUBECONFIG", kubeconfig)).ok();
        assert!(nodes.contains(" Ready "), "the banner came early: {nodes}");
    }

    fn stop_cluster(&mut self) {
        let dev = self.dev.as_mut().expect("a cluster was started");
        dev.signal(Signal::INT);
        assert!(dev.ended(PODS_MAX).success(), "{}", dev.log());
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.dev = None;
        let (docker, data) = (DockerCli::default(), self.data());
        let started = || data.join("agent.token").exists().then(|| instance_label(&data));
        if let Some(instance) = self.instance.take().or_else(started) {
            clean_up(&docker, &instance, &data, &self.pods);
        }
        for image in self.images() {
            for id in docker.invoke(&["images", "-q", &image]).out.lines() {
                docker.invoke(&["rmi", "-f", id]);
            }
        }
    }
}
