//! Follows `docs/tutorial.md`: runs its `sh` blocks in order, and compares their output with the `text` blocks that
//! follow them. The binary under test replaces the installation step. Ports and the app's name are replaced with unique
//! ones.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;
use skiff_tests::cluster::{PODS_MAX, UP_MAX, clean_up, free_address, free_range, instance_label};
use skiff_tests::docker::DockerCli;
use skiff_tests::process::Process;
use skiff_tests::skiff::{binary, root, run};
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
            Step::Run { script, .. } if script.contains("cargo build") => {}
            Step::Run { script, shown } if script.starts_with("skiff dev ") => {
                session.start_cluster(&script, &shown);
            }
            Step::Run { script, .. } if script.starts_with("skiff ui") => session.open_ui(&script),
            Step::Run { script, shown } if DIAGNOSES.iter().any(|one| script.starts_with(one)) => {
                let failing = format!("code=0; {} || code=$?; [ $code = 2 ]\n", script.trim_end());
                wait::until(&script, UP_MAX, || session.run(&failing, &shown));
            }
            // The gateway sees changes asynchronously, and a reader types more slowly than this test.
            Step::Run { script, shown } if script.starts_with("curl ") => {
                wait::until(&script, UP_MAX, || session.run(&script, &shown));
            }
            Step::Run { script, shown } => {
                session
                    .run(&script, &shown)
                    .unwrap_or_else(|why| panic!("{why}"));
            }
            Step::Interrupt => session.stop_cluster(),
        }
    }
    let instance = session.instance.as_deref().expect("a cluster was started");
    let docker = DockerCli::default();
    assert_eq!(docker.containers(&[instance], true), [""; 0]);
    for image in session.images() {
        assert_eq!(docker.invoke(&["images", "-q", &image]).ok(), "", "{image}");
    }
    assert!(!session.home.path().join(DIRECTORY).exists());
}

/// One step of the tutorial.
enum Step {
    /// A block of commands, and the output that the page shows for it, which may be empty.
    Run { script: String, shown: String },
    /// Ctrl-C in the terminal of `skiff dev`.
    Interrupt,
}

fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for (index, part) in page.split("```").enumerate() {
        if index % 2 == 0 {
            steps.extend(part.contains("Press Ctrl-C").then_some(Step::Interrupt));
            continue;
        }
        match (part.split_once('\n'), steps.last_mut()) {
            (Some(("sh", script)), _) => steps.push(Step::Run {
                script: script.to_owned(),
                shown: String::new(),
            }),
            (Some(("text", text)), Some(Step::Run { shown, .. })) => shown.push_str(text),
            _ => panic!("neither commands nor their output: {part}"),
        }
    }
    steps
}

/// Checks that `output` is what the page shows. A line `...` stands for any number of lines.
fn compare(shown: &str, output: &str) -> Result<(), String> {
    fn matches(shown: &[&str], output: &[&str]) -> bool {
        match shown {
            [] => output.is_empty(),
            ["...", rest @ ..] => (0..=output.len()).any(|skip| matches(rest, &output[skip..])),
            [line, rest @ ..] => output.first() == Some(line) && matches(rest, &output[1..]),
        }
    }
    let [expected, actual] = [shown, output].map(|text| text.lines().collect::<Vec<_>>());
    if expected.is_empty() || matches(&expected, &actual) {
        Ok(())
    } else {
        Err(format!(
            "the page shows\n{shown}but the output is\n{output}"
        ))
    }
}

/// Replaces each word that has a digit, because times, sizes and revisions vary between runs. So do the widths of columns.
fn without_numbers(text: &str) -> String {
    let lines = text.lines().map(|line| {
        let words = line.split_whitespace().map(|word| {
            let varies = word.contains(|c: char| c.is_ascii_digit());
            if varies { "#" } else { word }
        });
        Vec::from_iter(words).join(" ") + "\n"
    });
    lines.collect()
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
    home: tempfile::TempDir,
}

impl Session {
    fn new() -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        let bin = home.path().join("bin");
        fs::create_dir(&bin).expect("create bin/");
        let skiff = fs::canonicalize(binary()).expect("find skiff");
        std::os::unix::fs::symlink(skiff, bin.join("skiff")).expect("link skiff");
        let plugins = home.path().join(".docker/cli-plugins");
        fs::create_dir_all(&plugins).expect("create the directory of plugins");
        let buildx = skiff_tests::clients::installed("docker-buildx/docker-buildx");
        std::os::unix::fs::symlink(buildx, plugins.join("docker-buildx")).expect("link buildx");
        fs::write(home.path().join("state"), "").expect("create the shell's state");
        Self {
            dev: None,
            instance: None,
            api: free_address(),
            pods: free_range(),
            app: format!("tutorial-{}", std::process::id()),
            home,
        }
    }

    /// Replaces the page's ports and app name, which other tests or the developer may be using.
    fn localize(&self, page: &str) -> String {
        let port = || free_address().replace("127.0.0.1", "");
        page.replace("127.0.0.1:6443", &self.api)
            .replace(":8080", &port())
            .replace("hello-app", &self.app)
    }

    /// The images that `skiff deploy` and `skiff compose up` build.
    fn images(&self) -> [String; 3] {
        let app = &self.app;
        [
            format!("skiff-deploy/{app}"),
            format!("{app}-{app}"),
            format!("{app}-db"),
        ]
    }

    fn data(&self) -> PathBuf {
        self.home.path().join(DIRECTORY).join("cluster")
    }

    /// A new shell in the home directory, with `skiff` on its path.
    fn shell(&self, script: &str) -> Command {
        let home = self.home.path();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("bash");
        command
            .args(["-e", "-c", script])
            .current_dir(home)
            .env("HOME", home)
            .env("PATH", format!("{}/bin:{path}", home.display()))
            .env("no_proxy", "*")
            .env_remove("KUBECONFIG");
        command
    }

    /// Runs a block in the first terminal, which keeps its directory and exported variables between blocks.
    fn run(&self, script: &str, shown: &str) -> Result<(), String> {
        let save = r#"{ export -p; printf 'cd %q\n' "$PWD"; } > ~/state"#;
        let output = run(&mut self.shell(&format!(". ~/state\n{script}{save}")));
        let output = output.result()?;
        if script.starts_with("curl ") {
            return compare(shown, &output);
        }
        compare(&without_numbers(shown), &without_numbers(&output))
    }

    /// Runs `skiff ui` in the first terminal, until it has printed its link.
    fn open_ui(&self, script: &str) {
        let mut command = self.shell(&format!(". ~/state\nexec {script}"));
        command.env("SKIFF_UI_PORT", "0");
        let ui = Process::start("ui", &mut command, self.home.path());
        wait::until("skiff ui prints its link", UP_MAX, || {
            let log = ui.log();
            log.contains("http://127.0.0.1:").then_some(()).ok_or(log)
        });
    }

    /// Runs `skiff dev` in the second terminal, and waits for its output.
    fn start_cluster(&mut self, script: &str, shown: &str) {
        let mut command = self.shell(&format!("exec {script}"));
        command
            .env("SKIFF_LISTEN", &self.api)
            .env("SKIFF_POD_CIDR", &self.pods);
        let dev = Process::start("dev", &mut command, self.home.path());
        let dev = self.dev.insert(dev);
        // The log also has standard error, where warnings about the machine may appear between the lines.
        let shown: String = shown.lines().map(|line| format!("...\n{line}\n")).collect();
        wait::until("skiff dev is up", 3 * UP_MAX, || {
            compare(&shown, &dev.log())
        });
        self.instance = Some(instance_label(&self.data()));
        let kubeconfig = self.data().join("admin.kubeconfig");
        let nodes = run(self.shell("skiff get nodes").env("KUBECONFIG", kubeconfig)).ok();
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
        let started = || {
            data.join("agent.token")
                .exists()
                .then(|| instance_label(&data))
        };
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
