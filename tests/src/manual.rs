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
    /// Ctrl-C in the terminal of `skiff dev`.
    Interrupt,
}

/// The `sh` blocks of a page, each with the `text` block that follows it.
///
/// # Panics
/// If the page has another kind of block.
#[must_use]
pub fn steps(page: &str) -> Vec<Step> {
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
        Err(format!(
            "the page shows\n{shown}but the output is\n{output}"
        ))
    }
}

/// Replaces each word that has a digit, because times, sizes and revisions vary between runs. So do the widths of columns.
#[must_use]
pub fn without_numbers(text: &str) -> String {
    let lines = text.lines().map(|line| {
        let words = line.split_whitespace().map(|word| {
            let varies = word.contains(|c: char| c.is_ascii_digit());
            if varies { "#" } else { word }
        });
        Vec::from_iter(words).join(" ") + "\n"
    });
    lines.collect()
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
        let save = r#"{ export -p; declare -f; printf 'cd %q\n' "$PWD"; } > ~/state"#;
        run(&mut self.shell(&format!(". ~/state\n{script}\n{save}"))).result()
    }
}
