//! The actions that run a `skiff` command. A user's text is always the value of a flag, or follows `--`.

use std::collections::VecDeque;

use maud::{Markup, html};
use skiff_api::{Key, Kind};

use super::{Dialog, Invalid, Outcome, close};
use crate::action::Command;
use crate::link::Link;

/// How many of the last lines of output are shown.
const LINES_MAX: usize = 200;

/// A command line, and what it does.
struct Invocation {
    /// The subcommand and its flags.
    flags: Vec<String>,
    arguments: Vec<String>,
    effect: &'static str,
    /// Whether it deletes or replaces data.
    is_dangerous: bool,
}

impl Invocation {
    fn new(subcommand: &str, arguments: &[&str], effect: &'static str) -> Self {
        Self {
            flags: subcommand.split(' ').map(str::to_owned).collect(),
            arguments: arguments.iter().map(|&word| word.into()).collect(),
            effect,
            is_dangerous: false,
        }
    }

    /// Adds a flag, unless its value is empty.
    fn with(mut self, flag: &str, value: &str) -> Self {
        if !value.is_empty() {
            self.flags.push(format!("--{flag}={value}"));
        }
        self
    }

    fn switch(mut self, flag: &str, is_on: bool) -> Self {
        self.flags.extend(is_on.then(|| format!("--{flag}")));
        self
    }

    const fn dangerous(mut self) -> Self {
        self.is_dangerous = true;
        self
    }

    fn words(&self) -> Vec<String> {
        [&self.flags[..], &["--".into()], &self.arguments].concat()
    }
}

fn choice(form: &Link, options: [(&str, &str); 2]) -> Markup {
    html! { @for (index, (value, label)) in options.into_iter().enumerate() {
        label { input type="radio" name="mode" value=(value) checked[form.get("mode") == value || (index == 0 && form.get("mode").is_empty())]; " " (label) }
    } }
}

/// The patterns and descriptions by which the browser checks a field before the command does.
const NAME: [&str; 2] = [
    r"[a-z0-9]([a-z0-9.\-]*[a-z0-9])?",
    "Lower-case letters, digits and dashes",
];
const PERIOD: [&str; 2] = ["([1-9][0-9]*[smhd])+", "Such as 4h or 3d"];

fn field(form: &Link, label: &str, name: &str, [pattern, hint]: [&str; 2]) -> Markup {
    html! { label { (label) " " input name=(name) required pattern=(pattern) title=(hint) spellcheck="false" value=(form.get(name)); } }
}

pub(super) fn inputs(command: Command, form: &Link) -> Markup {
    html! { @match command {
        Command::Clone => { (field(form, "New namespace", "new", NAME)) (field(form, "Delete it after", "ttl", PERIOD)) }
        Command::Restore if form.kind() == Some(Kind::Namespace) => {
            (choice(form, [("missing", "Restore only what is missing"), ("replace", "Also replace existing objects and data (--overwrite)")]))
        }
        Command::Restore => {
            (choice(form, [("copy", "Restore as a new claim"), ("replace", "Replace this claim's data")]))
            (field(form, "Name of the new claim", "new", NAME))
        }
        Command::Recover if form.get("trash") == "true" => {
            (choice(form, [("refuse", "Only if no pod uses the claim"), ("restart", "Replace the pods that use the claim")]))
        }
        Command::Backup | Command::Drill | Command::Recover | Command::Purge => {}
    } }
}

fn restore(key: &Key, form: &Link) -> Result<Invocation, Invalid> {
    let replaces = form.get("mode") == "replace";
    let is_namespace = key.kind == Kind::Namespace;
    let what = format!(
        "{}/{}",
        if is_namespace { "namespace" } else { "pvc" },
        key.name
    );
    let new = |effect| Invocation::new("backup restore", &[&what], effect);
    let invocation = match (is_namespace, replaces) {
        (true, false) => new("Creates the objects and claims that are missing. Existing ones stay as they are."),
        (true, true) => new("Replaces existing objects, and keeps no copy of them. Replaces the data of claims, and keeps the present data as a copy.")
            .switch("overwrite", true)
            .dangerous(),
        (false, false) if form.get("new").is_empty() => return Err(Invalid::NoName),
        (false, false) => new("Creates a new claim with the data of this backup.").with("as", form.get("new")),
        (false, true) => new("Replaces the claim's data, and keeps the present data as a copy. Scale the workload that uses it to 0 first.").dangerous(),
    };
    Ok(invocation
        .with("namespace", &key.namespace)
        .with("schedule", form.get("schedule"))
        .with("id", form.get("id")))
}

fn invocation(command: Command, form: &Link) -> Result<Invocation, Invalid> {
    let key = || form.key().ok_or(Invalid::NoObject);
    Ok(match command {
        Command::Backup => Invocation::new(
            "backup now",
            &[form.get("id")],
            "Runs the schedule now. Containers that write to a local claim are paused briefly.",
        ),
        Command::Restore => restore(&key()?, form)?,
        Command::Clone => {
            let effect = "Copies the namespace with its data into a new, isolated namespace. The original stays as it is.";
            Invocation::new("clone", &[&key()?.name, form.get("new")], effect)
                .with("at", form.get("at"))
                .with("schedule", form.get("schedule"))
                .with("ttl", form.get("ttl"))
        }
        Command::Drill => {
            let effect = "Restores the newest backup in a temporary clone, checks it, and deletes the clone.";
            Invocation::new("backup drill", &[&key()?.name], effect)
                .with("schedule", form.get("schedule"))
        }
        Command::Recover => {
            let effect = "Gives the claim this data. Its present data is kept, as a copy or in the trash. Unless its pods are replaced, scale their workload to 0 first.";
            Invocation::new("volume restore", &[&key()?.name], effect)
                .with("namespace", &key()?.namespace)
                .with("from", form.get("from"))
                .switch("restart-pods", form.get("mode") == "restart")
                .dangerous()
        }
        Command::Purge => Invocation::new(
            "volume purge",
            &[form.get("from")],
            "Deletes this data for good. It cannot be undone.",
        )
        .dangerous(),
    })
}

fn output(lines: &VecDeque<String>) -> Markup {
    html! { @if !lines.is_empty() { pre.output { @for line in lines { (line) "\n" } } } }
}

impl Dialog<'_> {
    /// Shows a command's output while it runs. Returns whether it succeeded, and that output.
    async fn follow(&self, invocation: &Invocation) -> Outcome<(bool, Markup)> {
        let show = |lines: &VecDeque<String>| {
            self.show(&html! { p role="status" { "Running. It goes on if you close this dialog." } (output(lines)) footer { (close("Close")) } });
        };
        let mut lines = VecDeque::new();
        show(&lines);
        let on_line = |line| {
            if lines.len() == LINES_MAX {
                lines.pop_front();
            }
            lines.push_back(line);
            show(&lines);
        };
        let has_succeeded = self.api.program.run(&invocation.words(), on_line).await?;
        Ok((has_succeeded, output(&lines)))
    }

    pub(super) async fn preview(&self, command: Command) -> Outcome<()> {
        let real = invocation(command, &self.form)?;
        let (is_possible, trial) = match command == Command::Restore {
            true => {
                self.follow(&invocation(command, &self.form)?.switch("dry-run", true))
                    .await?
            }
            false => (true, html! {}),
        };
        let content = html! { div.plan {
            p.notice.(if real.is_dangerous || !is_possible { "bad" } else { "good" }) { @if is_possible { (real.effect) } @else { "This restore is not possible." } }
            p.muted { code { "skiff " (real.words().join(" ")) } }
            (trial)
        } };
        let label = match (self.action.deletes(), real.is_dangerous) {
            (true, _) => "Confirm and delete",
            (false, true) => "Confirm and replace",
            (false, false) => "Confirm",
        };
        self.ask(&content, is_possible.then_some(label), real.is_dangerous);
        Ok(())
    }

    pub(super) async fn run(&self, command: Command) -> Outcome<()> {
        let (has_succeeded, output) = self.follow(&invocation(command, &self.form)?).await?;
        let new = self.form.get("new");
        self.show(&html! {
            @if has_succeeded { p.result role="status" { "Done." } } @else { p.error role="alert" { "The command has failed." } }
            (output)
            footer {
                @if has_succeeded && command == Command::Clone { a.button href=(Link::default().with("ns", new)) { "Open " (new) } }
                @if !has_succeeded && !self.inputs().0.is_empty() { button name="step" value="back" { "Back" } }
                (close("Close"))
            }
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_text_never_becomes_a_flag() {
        let cases = [
            (
                Command::Clone,
                "kind=ns&name=a&new=--allow-egress&ttl=1h+--x",
                "clone|--ttl=1h --x|--|a|--allow-egress",
                false,
            ),
            (
                Command::Restore,
                "kind=pvc&in=a&name=c&new=--overwrite&id=7",
                "backup|restore|--as=--overwrite|--namespace=a|--id=7|--|pvc/c",
                false,
            ),
            (
                Command::Restore,
                "kind=ns&name=a&mode=replace",
                "backup|restore|--overwrite|--|namespace/a",
                true,
            ),
            (Command::Purge, "from=pv/x", "volume|purge|--|pv/x", true),
        ];
        for (command, form, expected, is_dangerous) in cases {
            let found = invocation(command, &Link::parse(&format!("?{form}"))).unwrap();
            assert_eq!(
                (&*found.words().join("|"), found.is_dangerous),
                (expected, is_dangerous)
            );
        }
    }

    #[test]
    fn a_copy_without_a_name_does_not_replace_the_claim() {
        assert!(
            invocation(
                Command::Restore,
                &Link::parse("?kind=pvc&in=a&name=c&mode=copy")
            )
            .is_err()
        );
    }
}
