//! The things that a user can do, and the rights that each needs.

use skiff_api::{Key, Kind};

use crate::access::Access;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Write(Write),
    Command(Command),
    /// Returns a project to one of its releases.
    Rollback,
}

/// An action that consists of API requests, and has a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Write {
    Scale,
    Restart,
    Drain,
    Uncordon,
    Edit,
    Create,
    Delete,
    /// Starts a Job from a CronJob.
    Run,
    Fix,
    Undo,
    /// Sets one of the variables that a project has in the cluster.
    SetVariable,
    UnsetVariable,
}

/// An action that runs a `skiff` command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Backup,
    /// Restores from a backup repository.
    Restore,
    Clone,
    Drill,
    /// Restores a claim from one of its restore points.
    Recover,
    Purge,
}

/// Each action with its path and its label.
const NAMES: [(Action, &str, &str); 19] = [
    (Action::Rollback, "rollback", "Roll back"),
    (Action::Write(Write::Scale), "scale", "Scale"),
    (Action::Write(Write::Restart), "restart", "Restart"),
    (Action::Write(Write::Drain), "drain", "Drain"),
    (Action::Write(Write::Uncordon), "uncordon", "Uncordon"),
    (Action::Write(Write::Edit), "edit", "Edit"),
    (Action::Write(Write::Create), "create", "Create"),
    (Action::Write(Write::Delete), "delete", "Delete"),
    (Action::Write(Write::Run), "run", "Run now"),
    (Action::Write(Write::Fix), "fix", "Fix"),
    (Action::Write(Write::Undo), "undo", "Undo"),
    (Action::Write(Write::SetVariable), "setenv", "Set variable"),
    (Action::Write(Write::UnsetVariable), "unsetenv", "Unset"),
    (Action::Command(Command::Backup), "backup", "Back up now"),
    (Action::Command(Command::Restore), "restore", "Restore"),
    (Action::Command(Command::Clone), "clone", "Clone"),
    (Action::Command(Command::Drill), "drill", "Run drill"),
    (Action::Command(Command::Recover), "recover", "Restore"),
    (Action::Command(Command::Purge), "purge", "Purge"),
];

impl From<Write> for Action {
    fn from(write: Write) -> Self {
        Self::Write(write)
    }
}

impl From<Command> for Action {
    fn from(command: Command) -> Self {
        Self::Command(command)
    }
}

impl Action {
    pub(crate) fn by_path(path: &str) -> Option<Self> {
        NAMES.iter().find(|row| row.1 == path).map(|row| row.0)
    }

    pub(crate) fn path(self) -> &'static str {
        NAMES.iter().find(|row| row.0 == self).map_or("", |row| row.1)
    }

    pub(crate) fn label(self) -> &'static str {
        NAMES.iter().find(|row| row.0 == self).map_or("", |row| row.2)
    }

    /// Whether its purpose is to delete something.
    pub(crate) const fn deletes(self) -> bool {
        matches!(self, Self::Write(Write::Delete) | Self::Command(Command::Purge))
    }

    /// Whether the user may do it to an object.
    pub(crate) fn is_allowed(self, access: &Access, key: &Key) -> bool {
        let any = |kind| Key::new(kind, &key.namespace, "");
        let write = match self {
            Self::Write(write) => write,
            Self::Command(_) => return access.is_admin(),
            Self::Rollback => {
                let written = [Kind::ConfigMap, Kind::Secret, Kind::Deployment];
                return written.into_iter().all(|kind| access.may("patch", &any(kind), ""));
            }
        };
        match write {
            Write::Scale => access.may("patch", key, "scale"),
            Write::Restart | Write::Uncordon => access.may("patch", key, ""),
            Write::Drain => {
                access.may("patch", key, "") && access.may("create", &any(Kind::Pod), "eviction")
            }
            Write::Edit | Write::Undo | Write::SetVariable | Write::UnsetVariable => {
                access.may("update", key, "")
            }
            Write::Create => access.may("create", &any(key.kind), ""),
            Write::Delete => access.may("delete", key, ""),
            Write::Run => access.may("create", &any(Kind::Job), ""),
            // The server has tried it with the user's rights.
            Write::Fix => true,
        }
    }
}
