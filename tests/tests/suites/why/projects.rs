//! `skiff why` and `skiff status` on Compose projects, after their visitors have gone. `tests/why/projects/gate.yaml`
//! describes the format of the cases.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_tests::skiff::{CommandOutput, binary, root, run};
use skiff_tests::wait;

use super::site::{self, Site};

/// More would make each other slow on two cores.
const CASES_AT_ONCE: usize = 4;
/// How long the visitor comes.
const VISIT: Duration = Duration::from_secs(40);
/// Two reports of the gateway.
const REPORTED: Duration = Duration::from_secs(4);
const KUBERNETES_WORDS: [&str; 8] =
    ["Ingress", "Deployment", "ConfigMap", "Service ", "Pod ", " pod ", "spec.", "claim"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    truth: String,
    #[serde(default)]
    healthy: bool,
    #[serde(default)]
    misjudged: bool,
    compose: Value,
    #[serde(default)]
    files: BTreeMap<String, String>,
    #[serde(default)]
    then: Vec<Step>,
    #[serde(default)]
    requests: Vec<String>,
    #[serde(default)]
    says: Vec<String>,
    blames: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Step {
    Command(String),
    Up {
        up: Value,
        #[serde(default)]
        files: BTreeMap<String, String>,
    },
    Wait {
        wait: u64,
    },
}

struct Project<'a> {
    site: &'a Site,
    name: &'a str,
    case: &'a Case,
    directory: PathBuf,
    report: String,
    mismatches: Vec<String>,
    asked: Instant,
}

fn merge(target: &mut Value, patch: &Value) {
    match (target.as_object_mut(), patch.as_object()) {
        (Some(fields), Some(changes)) => {
            for (name, change) in changes {
                merge(fields.entry(name).or_insert(Value::Null), change);
            }
            fields.retain(|name, _| changes.get(name) != Some(&Value::Null));
        }
        _ => *target = patch.clone(),
    }
}

impl Project<'_> {
    fn skiff(&mut self, line: &str) -> CommandOutput {
        let mut command = Command::new(binary());
        command.arg("--kubeconfig").arg(&self.site.kubeconfig).args(line.split_whitespace());
        let said = run(command.current_dir(&self.directory));
        self.report += &format!("$ skiff {line} (exit {})\n{}{}\n", said.code, said.out, said.err);
        said
    }

    /// The release of a broken project may fail.
    fn up(&mut self, compose: &Value, files: &BTreeMap<String, String>) {
        let compose = ("compose.yaml".to_owned(), compose.to_string());
        for (path, content) in files.clone().into_iter().chain([compose]) {
            let path = self.directory.join(path);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("create a directory");
            std::fs::write(path, content).expect("write a file");
        }
        self.skiff("compose up --timeout 90s");
    }

    fn set_up(&mut self) {
        let case = self.case;
        let mut compose = case.compose.clone();
        compose["x-skiff"] = json!({"namespace": self.name});
        self.up(&compose, &case.files);
        for step in &case.then {
            match step {
                Step::Command(line) => drop(self.skiff(line)),
                Step::Up { up, files } => {
                    merge(&mut compose, up);
                    self.up(&compose, files);
                }
                Step::Wait { wait } => wait::pause(Duration::from_secs(*wait)),
            }
        }
        let began = Instant::now();
        let mut answers = BTreeMap::new();
        while began.elapsed() < VISIT {
            answers.extend(case.requests.iter().map(|url| (url, self.site.visit(url))));
            wait::pause(Duration::from_millis(500));
        }
        self.report += &format!("The last responses: {answers:?}\n\n");
        wait::pause(REPORTED);
    }

    fn ask(&mut self) {
        let why = self.skiff("why");
        let status = self.skiff(&format!("status -n {}", self.name));
        let blamed = self.case.blames.as_ref().map(|name| self.skiff(&format!("why {name}")));
        self.asked = Instant::now();
        let mut expect = |holds: bool, what: &str| {
            self.mismatches.extend((!holds).then(|| format!("{}: expected {what}", self.name)));
        };
        expect(why.out.lines().count() <= 8, "at most eight lines");
        expect(blamed.is_none_or(|said| said.code == 2), "an alarm about the blamed service");
        for (command, said) in [("why", &why), ("status", &status)] {
            let start = said.out.lines().take(3).collect::<Vec<_>>().join("\n");
            for words in &self.case.says {
                expect(start.contains(words), &format!("{words:?} at the start of {command}"));
            }
            let is_called_healthy =
                start.contains(" is healthy.") || start.starts_with("All is well");
            if self.case.misjudged {
                expect(said.code != 1, &format!("an answer from {command}"));
            } else if self.case.healthy {
                expect(said.code == 0, &format!("no alarm from {command}"));
            } else {
                expect(said.code != 1 && !is_called_healthy, &format!("a problem from {command}"));
            }
            let mut own = said
                .out
                .lines()
                .filter(|line| !line.contains("says:") && !line.contains("pods ready"));
            let word =
                own.find_map(|line| KUBERNETES_WORDS.iter().find(|word| line.contains(**word)));
            expect(word.is_none(), &format!("no {word:?} from {command}"));
        }
        if let Some(directory) = std::env::var_os("SKIFF_WHY_REPORT") {
            let directory = root().join(directory);
            std::fs::create_dir_all(&directory).expect("create the directory");
            std::fs::write(directory.join(format!("{}.txt", self.name)), &self.report)
                .expect("write");
        }
    }
}

/// Runs the cases of a file on one node. With `later`, each is asked again after that time.
pub(super) fn run_projects(file: &Path, later: Option<Duration>) {
    let (cluster, site) = Site::with_nodes(&[("main", "work"), ("spare", "reserve")]);
    let source = site.fill(&std::fs::read_to_string(root().join(file)).expect("the cases"));
    if source.contains(site::PROGRAMS) {
        site::import_programs(&cluster.docker);
    }
    let only = std::env::var("SKIFF_WHY_ONLY").unwrap_or_default();
    let all: BTreeMap<String, Value> = serde_yaml::from_str(&source).expect("YAML");
    let parse = |(name, case): (String, Value)| {
        let case = serde_json::from_str(&case.to_string().replace("NAMESPACE", &name));
        (case.unwrap_or_else(|error| panic!("case {name}: {error}")), name)
    };
    let is_selected =
        |(name, _): &(String, Value)| only.is_empty() || only.split(',').any(|part| part == name);
    let cases: Vec<(Case, String)> = all.into_iter().filter(is_selected).map(parse).collect();
    let queue = Mutex::new(cases.iter());
    let done = Mutex::new(Vec::new());
    let next = || queue.lock().expect("the queue").next();
    std::thread::scope(|scope| {
        for _ in 0..CASES_AT_ONCE {
            scope.spawn(|| {
                while let Some((case, name)) = next() {
                    let report = format!("== {name}\ntruth: {}\n\n", case.truth);
                    let directory = site.project_dir(name);
                    let mut project = Project {
                        site: &site,
                        name,
                        case,
                        directory,
                        report,
                        mismatches: Vec::new(),
                        asked: Instant::now(),
                    };
                    project.set_up();
                    project.ask();
                    done.lock().expect("the results").push(project);
                }
            });
        }
    });
    let mut mismatches = Vec::new();
    for mut project in done.into_inner().expect("the results") {
        if let Some(later) = later {
            wait::pause(later.saturating_sub(project.asked.elapsed()));
            project.report += &format!("-- {} s later\n", project.asked.elapsed().as_secs());
            project.ask();
        }
        println!("{}", project.report);
        mismatches.append(&mut project.mismatches);
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn slow_and_partial_failures_are_named_in_composes_words() {
    run_projects(Path::new("tests/why/projects/gate.yaml"), None);
}
