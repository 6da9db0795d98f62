//! The stacks, actions and allowed differences of the Compose campaign. Their scripts use the shell functions of
//! `tests/clients/soak/compose/functions.bash`, and those of the stack's `user.bash`.

/// A Compose project in `tests/clients/soak/compose/NAME/`.
#[derive(Debug)]
pub(super) struct Stack {
    pub name: &'static str,
    /// Those of `install.sh` that it runs.
    pub images: &'static [&'static str],
    /// The services that a step can name. Each has the variable `VERSION`, from `VERSION_SERVICE`.
    pub services: &'static [&'static str],
    /// Those without a local volume, which must return when their machine is lost.
    pub movable: &'static [&'static str],
    /// The one with `replicas: ${REPLICAS}`.
    pub scalable: Option<&'static str>,
    /// The actions that can leave a service stopped, so that an `up` follows them.
    pub needs_up_after: &'static [&'static str],
    /// What `run` and `exec` do in a container.
    pub call: &'static str,
    /// What its users store before each step.
    pub write: &'static str,
    pub probes: &'static [Probe],
}

/// What a user does after each step. It is repeated until it succeeds, and prints one fact on each line. Skiff must
/// show each fact that Docker does, so a probe prints a loss only if Skiff must have that too.
#[derive(Debug)]
pub(super) struct Probe {
    pub script: &'static str,
    /// If it can fail for good under Docker: what Docker's users then do. Skiff gets no such help.
    pub remedy: Option<&'static str>,
}

const fn probe(script: &'static str) -> Probe {
    Probe { script, remedy: None }
}

/// The stack whose file is edited. Its probe demands every row of Skiff, also those that Docker loses.
pub(super) const LEDGER: &str = "ledger";

pub(super) const STACKS: &[Stack] = &[
    Stack {
        name: "files",
        images: &["files"],
        services: &["always", "retried", "unset", "once", "pair"],
        movable: &["unset", "pair"],
        scalable: None,
        needs_up_after: &["crash", "stop"],
        call: "ulimit -s",
        write: "write_files",
        probes: &[probe("list_files")],
    },
    Stack {
        name: "nginx",
        images: &["nginx"],
        services: &["app", "plain", "resolving"],
        movable: &["app", "plain", "resolving"],
        scalable: Some("app"),
        needs_up_after: &[],
        call: "wget -qO- http://app:3000/name",
        write: "",
        probes: &[
            Probe { script: "visit plain 8081", remedy: Some("compose restart plain") },
            probe("visit resolving 8082; reaches_each_replica"),
        ],
    },
    Stack {
        name: "rabbitmq",
        images: &["rabbitmq"],
        services: &["broker", "worker"],
        movable: &["worker"],
        scalable: None,
        needs_up_after: &[],
        call: "amqp-declare-queue -s broker -d -q jobs",
        write: "send_message",
        probes: &[
            probe("find_message"),
            probe("give_job short-$RANDOM-$MARK"),
            probe("find_saved_job"),
        ],
    },
    Stack {
        name: "php",
        images: &["php", "mariadb"],
        services: &["db", "web"],
        movable: &["web"],
        scalable: None,
        needs_up_after: &[],
        call: "nc db 3306 </dev/null | grep -o MariaDB",
        write: "order before-$MARK",
        probes: &[probe("order after-$MARK")],
    },
    Stack {
        name: "site",
        images: &["php"],
        services: &["site"],
        movable: &[],
        scalable: None,
        needs_up_after: &[],
        call: "ls /uploads",
        write: "upload before-$MARK",
        probes: &[probe("upload after-$MARK"), probe("list_over_tcp")],
    },
    Stack {
        name: LEDGER,
        images: &["files"],
        services: &["store", "cache"],
        movable: &[],
        scalable: None,
        needs_up_after: &[],
        call: "echo $DIRECTORIES",
        write: "write_rows",
        probes: &[probe("list_rows")],
    },
];

/// Which services an action can concern.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scope {
    All,
    One,
    AllOrOne,
    Scalable,
    /// All services of [`LEDGER`].
    Edit,
}

/// What a developer does with a project. What it prints are facts, as with a [`Probe`].
#[derive(Debug)]
pub(super) struct Action {
    pub name: &'static str,
    pub scope: Scope,
    pub script: &'static str,
}

pub(super) const UP: Action = Action { name: "up", scope: Scope::All, script: "compose up" };

#[rustfmt::skip]
pub(super) const ACTIONS: &[Action] = &[
    UP,
    Action { name: "change", scope: Scope::AllOrOne, script: "for name in $SERVICES; do assign VERSION_$name $MARK; done; compose up" },
    Action { name: "restart", scope: Scope::AllOrOne, script: "compose restart $SERVICE" },
    Action { name: "stop", scope: Scope::AllOrOne, script: "compose stop $SERVICE; compose start $SERVICE" },
    Action { name: "run", scope: Scope::One, script: "once run" },
    Action { name: "exec", scope: Scope::One, script: "once exec" },
    Action { name: "scale", scope: Scope::Scalable, script: "assign REPLICAS $(($(variable REPLICAS) % 3 + 1)); compose up" },
    Action { name: "crash", scope: Scope::AllOrOne, script: "crash" },
    Action { name: "down", scope: Scope::All, script: "compose down; compose up" },
    Action { name: "wipe", scope: Scope::All, script: "compose down --volumes; after_wipe; compose up" },
    Action { name: "rename", scope: Scope::Edit, script: "try_edit 's/^  store:/  renamed:/'" },
    Action { name: "replace", scope: Scope::Edit, script: "try_edit 's/^  store:/  renamed:/' --remove-orphans" },
    Action { name: "replace-anonymous", scope: Scope::Edit, script: "try_edit 's/^  cache:/  renamed:/' --remove-orphans" },
    Action { name: "rename-volume", scope: Scope::Edit, script: "try_edit \"s/named:/named$MARK:/\"" },
    Action { name: "rename-directory", scope: Scope::Edit, script: "try_edit \"s/data:/data$MARK:/\"" },
    Action { name: "move-mount", scope: Scope::Edit, script: "try_edit 's,:/named,:/moved,'" },
    Action { name: "swap-mounts", scope: Scope::Edit, script: "try_edit 's,named:/named,named:/bound,; s,data:/bound,data:/named,'" },
    Action { name: "raise-volume", scope: Scope::Edit, script: "try_edit \"s,skiff-test/files:1,$(with_volume /parent),\"" },
    Action { name: "cover-volume", scope: Scope::Edit, script: "try_edit \"s,skiff-test/files:1,$(with_volume '/parent/child /named/rows'),\"" },
    Action { name: "keep-volume", scope: Scope::Edit, script: "try_edit \"s,skiff-test/files:1,$(with_volume /parent/child),\"" },
];

/// A row of "Differences from Docker" in `docs/compose.md`.
pub(super) struct Difference {
    /// The stack that shows it.
    pub stack: &'static str,
    /// The row's first cell.
    pub what: &'static str,
    /// The actions after which it must show.
    pub after: &'static [&'static str],
    /// The beginnings of the facts that only Docker then has. The first word is a service.
    pub facts: &'static [&'static str],
}

#[rustfmt::skip]
pub(super) const DIFFERENCES: &[Difference] = &[
    Difference { stack: "files", what: "Files outside any volume", after: &["crash", "restart", "stop"], facts: &["always keeps /layer"] },
    Difference { stack: "files", what: "An anonymous volume", after: &["down"],
        facts: &["always loses /anonymous", "always loses /image", "always loses /parent/child", "retried loses /image"] },
    Difference { stack: "files", what: "An anonymous volume of several replicas", after: &["change", "restart", "stop"], facts: &["pair keeps /image"] },
    Difference { stack: "files", what: "A service without `restart`", after: &["crash"], facts: &["unset is stopped"] },
    Difference { stack: "files", what: "A service with `restart: \"no\"`", after: &["stop"], facts: &["once runs"] },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_exactly_the_allowed_differences() {
        let manual = std::fs::read_to_string(crate::skiff::root().join("docs/compose.md")).unwrap();
        let (_, table) = manual.split_once("| What | After | Docker | Skiff |\n").unwrap();
        let listed: Vec<_> = table
            .lines()
            .skip(1)
            .map_while(|line| line.strip_prefix("| ")?.split(" | ").next())
            .collect();
        let allowed: Vec<_> = DIFFERENCES.iter().map(|row| row.what).collect();
        assert_eq!(listed, allowed);
    }
}
