//! Runs the commands of a page of the manual as a reader would, and compares their output with what the page shows.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::skiff::{binary, run};

/// One step of a page.
pub enum Step {
    /// A block of commands.
    Run {
        /// The commands.
        script: String,
        /// The output that the page shows for them, which may be empty.
        shown: String,
    },
    /// A change of a file.
    Edit(Edit),
    /// The text between two blocks, which may tell the reader to do something else than typing.
    Text(String),
}

/// A `diff` block, or a `yaml` block with a new file. Its first line is `# FILE`.
pub struct Edit {
    /// The file's path, relative to the terminal's directory.
    pub file: String,
    before: String,
    after: String,
}

impl Edit {
    fn parse(block: &str) -> Self {
        let (heading, lines) = block.split_once('\n').expect("the name of a file");
        let without = |mark| {
            let kept = lines.lines().filter(|line| !line.starts_with(mark));
            let texts = kept.map(|line| line.get(1..).unwrap_or_default());
            texts.map(|text| text.to_owned() + "\n").collect()
        };
        Self {
            file: heading.trim_start_matches("# ").to_owned(),
            before: without('+'),
            after: without('-'),
        }
    }

    fn new_file(block: &str) -> Self {
        let (heading, text) = block.split_once('\n').expect("the name of a file");
        Self {
            file: heading.trim_start_matches("# ").to_owned(),
            before: String::new(),
            after: text.to_owned(),
        }
    }

    /// The file's new text. A file that does not exist has an empty text.
    ///
    /// # Panics
    /// Unless the text has the block's old lines exactly once.
    #[must_use]
    pub fn apply(&self, text: &str) -> String {
        let places = text.matches(&self.before).count();
        assert_eq!(places, 1, "{} must have\n{}", self.file, self.before);
        text.replace(&self.before, &self.after)
    }
}

/// The steps of a page. An `sh` block has its output in the `text` block that follows it. In a `console` block, each
/// line that starts with `$ ` is a command, and the lines below it are its output.
///
/// # Panics
/// If the page has another kind of block than those, `diff` and `yaml`.
#[must_use]
pub fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for (index, part) in page.split("```").enumerate() {
        if index % 2 == 0 {
            if !part.trim().is_empty() {
                steps.push(Step::Text(part.to_owned()));
            }
            continue;
        }
        match part.split_once('\n') {
            Some(("sh", script)) => steps.push(command(script)),
            Some(("text", text)) => show(&mut steps, text),
            Some(("console", transcript)) => add_transcript(&mut steps, transcript),
            Some(("diff", block)) => steps.push(Step::Edit(Edit::parse(block))),
            Some(("yaml", block)) => steps.push(Step::Edit(Edit::new_file(block))),
            _ => panic!("neither commands nor their output: {part}"),
        }
    }
    steps
}

fn command(script: &str) -> Step {
    Step::Run { script: script.to_owned(), shown: String::new() }
}

/// Adds to the output of the last command.
fn show(steps: &mut [Step], text: &str) {
    let last = steps.iter_mut().rev().find_map(|step| match step {
        Step::Run { shown, .. } => Some(shown),
        Step::Edit(_) | Step::Text(_) => None,
    });
    last.expect("a command before the output").push_str(text);
}

fn add_transcript(steps: &mut Vec<Step>, transcript: &str) {
    for line in transcript.split_inclusive('\n') {
        match line.strip_prefix("$ ") {
            Some(script) => steps.push(command(script)),
            None => show(steps, line),
        }
    }
}

/// Checks that `output` is what the page shows. A line `...` stands for any number of lines.
///
/// # Errors
/// Both texts, if they differ.
pub fn compare(shown: &str, output: &str) -> Result<(), String> {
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
        Err(format!("the page shows\n{shown}but the output is\n{output}"))
    }
}

/// Replaces each word that has a digit, because times, sizes and revisions vary between runs. So do the widths of
/// columns, and the names of pods.
#[must_use]
pub fn without_numbers(text: &str) -> String {
    let lines = text.lines().map(|line| {
        let words = line.split_whitespace().map(|word| {
            let has_digit = word.contains(|c: char| c.is_ascii_digit());
            let varies = has_digit || word.split('-').any(is_template_hash);
            if varies { "#" } else { word }
        });
        words.into_iter().collect::<Vec<_>>().join(" ") + "\n"
    });
    lines.collect()
}

/// The hash in a pod's name has ten characters and no vowel, and does not always have a digit.
fn is_template_hash(part: &str) -> bool {
    let is_consonant = |c: char| c.is_ascii_lowercase() && !"aeiouy".contains(c);
    part.len() == 10 && part.chars().all(is_consonant)
}

/// A script for bash that keeps its directory, exported variables and functions in `~/state`, for the next such script.
#[must_use]
pub fn keeping_state(script: &str) -> String {
    let save = r#"{ export -p; declare -f; printf 'cd %q\n' "$PWD"; } > ~/state"#;
    format!(". ~/state\n{script}\n{save}")
}

/// A reader's terminal, with a home directory of its own and `skiff` on its path.
pub struct Terminal {
    home: tempfile::TempDir,
}

impl Terminal {
    /// Creates the home directory.
    ///
    /// # Panics
    /// If that fails.
    #[must_use]
    pub fn open() -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        let bin = home.path().join("bin");
        fs::create_dir(&bin).expect("create bin/");
        let skiff = fs::canonicalize(binary()).expect("find skiff");
        std::os::unix::fs::symlink(skiff, bin.join("skiff")).expect("link skiff");
        fs::write(home.path().join("state"), "").expect("create the shell's state");
        Self { home }
    }

    /// The home directory.
    #[must_use]
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// A new shell in the home directory.
    #[must_use]
    pub fn shell(&self, script: &str) -> Command {
        let home = self.home();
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

    /// Runs a block, and returns its output. The directory, exported variables and functions are kept for the next one.
    ///
    /// # Errors
    /// If a command fails.
    pub fn run(&self, script: &str) -> Result<String, String> {
        run(&mut self.shell(&keeping_state(script))).result()
    }
}
