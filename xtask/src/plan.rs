//! Lists what a command will install, before it does. The list comes from a dry run of the code that installs, in which
//! each step only takes note.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::shell::{self, Done};
use crate::sudo;

thread_local! {
    /// What the current dry run has found, if there is one.
    static DRY_RUN: RefCell<Option<Plan>> = const { RefCell::new(None) };
}

/// What is missing on this machine.
#[derive(Default)]
pub(crate) struct Plan {
    packages: BTreeSet<String>,
    clients: BTreeSet<String>,
    needs_root: bool,
}

impl Plan {
    /// What `install` would do. Its failures are left to the real run.
    pub(crate) fn of<T>(install: impl FnOnce() -> Done<T>) -> Self {
        let outer = DRY_RUN.replace(Some(Self::default()));
        drop(install());
        DRY_RUN.replace(outer).unwrap_or_default()
    }

    /// Prints the list, and asks for the password.
    pub(crate) fn announce(&self) {
        if !self.packages.is_empty() || !self.clients.is_empty() {
            shell::say(&self.text());
        }
        self.ask_for_password();
    }

    /// Asks for the user's password, if a step needs root.
    pub(crate) fn ask_for_password(&self) {
        if self.needs_root {
            sudo::ask_early();
        }
    }

    fn text(&self) -> String {
        let mut text = "This will be installed:".to_owned();
        let lists = [
            ("system packages, with their dependencies", &self.packages),
            ("into target/clients", &self.clients),
        ];
        for (place, names) in lists.into_iter().filter(|(_, names)| !names.is_empty()) {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            write!(text, "\n  {place}: {}", names.join(" ")).unwrap_or_default();
        }
        text + "\nTo remove it later, see \"What is installed\" in docs/local.md."
    }
}

/// Announces what `install` will do, and then runs it.
pub(crate) fn announced(install: impl Fn() -> Done) -> Done {
    Plan::of(&install).announce();
    install()
}

/// Whether this is a dry run, in which a step must change nothing.
pub(crate) fn is_dry_run() -> bool {
    notes(|_| ())
}

/// In a dry run, notes that a step needs root, and returns true.
pub(crate) fn notes_root() -> bool {
    notes(|plan| plan.needs_root = true)
}

/// In a dry run, notes a system package, and returns true.
pub(crate) fn notes_package(name: &str) -> bool {
    notes(|plan| plan.packages.extend([name.to_owned()]))
}

/// In a dry run, notes an installation in `target/clients`, and returns true.
pub(crate) fn notes_client(name: &str) -> bool {
    notes(|plan| plan.clients.extend([name.to_owned()]))
}

fn notes(change: impl FnOnce(&mut Plan)) -> bool {
    DRY_RUN.with_borrow_mut(|plan| plan.as_mut().map(change).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{clients, tools};

    #[test]
    fn a_dry_run_lists_what_is_missing_and_installs_nothing() {
        let plan = Plan::of(|| {
            tools::installed("sh", "dash")?;
            tools::installed("absent-program", "absent-package")?;
            clients::install("absent-client", "false")?;
            clients::install_as_root("absent-machine", "false")
        });
        let lines: Vec<String> = plan.text().lines().map(str::to_owned).collect();
        assert!(lines[1].ends_with(": absent-package"), "{lines:?}");
        assert!(lines[2].ends_with(": absent-client absent-machine"), "{lines:?}");
        assert!(!shell::target_dir().join("clients/absent-client").exists());
        assert!(!is_dry_run());
    }
}
