use serde_json::{Value, json};

use super::undo::{Inverse, UndoWrite};
use super::*;
use crate::{Command, Stamper, Write};

/// A state with its journal. Revision N is written in second 10 × N, unless `step_millis` is changed.
struct Recorder {
    state: State,
    entries: Vec<u8>,
    step_millis: i64,
}

impl EntryStore for Recorder {
    fn scan(
        &self,
        _: Revision,
        visit: &mut dyn FnMut(&Entry<'_>) -> ControlFlow<()>,
    ) -> Option<Horizon> {
        let entries = Entry::decode_all(&self.entries);
        entries.iter().rev().try_for_each(visit).continue_value()?;
        Some(Horizon::default())
    }
}

const CONTROLLER: &str = "";

fn at(revision: i64) -> Millis {
    Millis(revision * 10_000)
}

fn web() -> Key {
    Key::new(Kind::Deployment, "d", "web")
}

impl Recorder {
    fn new() -> Self {
        Self { state: State::default(), entries: Vec::new(), step_millis: 10_000 }
    }

    /// `who` is both the user and the program.
    fn apply(&mut self, who: &str, write: Write) {
        let at = Millis((self.state.revision().0.cast_signed() + 1) * self.step_millis);
        let author = Author { user: who.into(), program: who.into(), ..Author::default() };
        let command = Command { term: 0, at, writes: vec![write] };
        for change in self.state.apply(&command).changes {
            Entry::encode(&change, at, (who != CONTROLLER).then_some(&author), &mut self.entries);
        }
    }

    fn put(&mut self, who: &str, key: &Key, mut value: Value) {
        value["apiVersion"] = key.kind.info().api_version().into();
        value["kind"] = key.kind.info().name.into();
        value["metadata"]["name"] = json!(*key.name);
        value["metadata"]["namespace"] = json!(*key.namespace);
        value["metadata"]["uid"] = json!(*key.name);
        let object = Object::from_value(value).unwrap();
        let write = match self.state.get(key) {
            Some(old) => Write::replace(old, object),
            None => Write::create(object),
        };
        self.apply(who, write);
    }

    fn remove(&mut self, who: &str, key: &Key) {
        self.apply(who, Write::remove(self.state.get(key).unwrap()));
    }

    fn deploy(&mut self, who: &str, replicas: u32, image: &str) {
        self.put(who, &web(), json!({"spec": {"replicas": replicas, "image": image}}));
    }

    fn autoscale(&mut self) {
        let spec = json!({"scaleTargetRef": {"kind": "Deployment", "name": "web"}});
        self.put(
            "ops",
            &Key::new(Kind::HorizontalPodAutoscaler, "d", "auto"),
            json!({"spec": spec}),
        );
    }

    fn grant(&mut self, user: &str, resources: &[&str]) {
        let rules = json!([{"apiGroups": ["*"], "resources": resources, "verbs": ["get", "list"]}]);
        self.put("ops", &Key::cluster(Kind::ClusterRole, user), json!({"rules": rules}));
        let binding = json!({"roleRef": {"kind": "ClusterRole", "name": user}, "subjects": [{"kind": "User", "name": user}]});
        self.put("ops", &Key::cluster(Kind::ClusterRoleBinding, user), binding);
    }

    fn read<T>(&self, user: &str, work: impl FnOnce(Past<'_>) -> T) -> T {
        let mut viewer = Viewer::admin(self.state.clone());
        if user != "admin" {
            viewer.user = user.into();
            viewer.groups = [].into();
        }
        work(Past { viewer: &viewer, source: self })
    }

    fn undo(&self, user: &str, id: u64) -> String {
        self.read(user, |past| shown(past.invert(&past.command(Revision(id)).unwrap())))
    }

    fn return_to(&self, revision: i64) -> String {
        self.read("admin", |past| shown(past.return_to(&web(), at(revision))))
    }
}

fn shown(result: Result<Inverse, Status>) -> String {
    let spec = |value: &Value| {
        format!(
            "{} {}",
            value["spec"]["replicas"],
            value["spec"]["image"].as_str().unwrap_or_default()
        )
    };
    let step = |(_, step): &(Key, UndoWrite)| match step {
        UndoWrite::Create(value) => format!("create {}", spec(value)),
        UndoWrite::Update(value) => format!("update {}", spec(value)),
        UndoWrite::Delete => "delete".to_owned(),
    };
    match result {
        Ok(inverse) => {
            inverse.steps.iter().map(step).chain(inverse.notes).collect::<Vec<_>>().join("; ")
        }
        Err(status) => status.message,
    }
}

#[track_caller]
fn has(found: &str, words: &str) {
    assert!(found.contains(words), "{found:?} lacks {words:?}");
}

#[test]
fn a_field_is_left_to_a_controller_and_a_conflict_names_the_client() {
    let left = "update 3 good; spec.replicas of Deployment d/web is left to";
    let autoscaler = "to HorizontalPodAutoscaler d/auto";
    let bob = "changed since, by bob with bob (revision 3)";
    for (case, scaler, replicas, is_autoscaled, undoer, expected) in [
        ("a controller", CONTROLLER, 3, false, "admin", left),
        ("an autoscaler", CONTROLLER, 3, true, "admin", autoscaler),
        ("a hidden one", CONTROLLER, 3, true, "ann", "its autoscaler"),
        ("a client beside it", "bob", 3, true, "admin", left),
        ("a client stops it", "bob", 0, true, "admin", bob),
        ("a client", "bob", 3, false, "admin", bob),
        ("a hidden client", "bob", 3, false, "ann", "by another user"),
    ] {
        let mut journal = Recorder::new();
        journal.deploy("ann", 2, "good");
        journal.deploy("ann", 1, "bad");
        journal.deploy(scaler, replicas, "bad");
        journal.grant("ann", &["deployments"]);
        if is_autoscaled {
            journal.autoscale();
        }
        let found = journal.undo(undoer, 2);
        assert!(found.contains(expected), "{case}: {found}");
    }
}

#[test]
fn an_object_returns_to_a_time() {
    let mut journal = Recorder::new();
    journal.deploy("ann", 1, "a");
    journal.deploy("bob", 2, "b");
    journal.deploy(CONTROLLER, 3, "b");
    journal.deploy("bob", 3, "c");
    has(&journal.return_to(0), "delete; Deployment d/web did not exist");
    assert_eq!(journal.return_to(1), "update 1 a");
    has(&journal.return_to(2), "update 3 b; spec.replicas");
    assert_eq!(journal.return_to(4), "");
    journal.autoscale();
    has(&journal.return_to(1), "update 3 a; spec.replicas");
    journal.remove("bob", &web());
    assert_eq!(journal.return_to(2), "create 2 b");
    has(&journal.return_to(6), "did not exist then");
}

#[test]
fn the_last_command_is_one_that_left_something_even_if_it_conflicts() {
    let mut journal = Recorder::new();
    journal.deploy("bob", 1, "a");
    journal.deploy("admin", 1, "b");
    journal.deploy("bob", 1, "c");
    let pod = Key::new(Kind::Pod, "d", "p");
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true});
    journal.put(CONTROLLER, &pod, json!({"metadata": {"ownerReferences": [owner]}, "spec": {}}));
    journal.remove("admin", &pod);
    let (command, skipped) = journal.read("admin", |past| past.last_command("d")).unwrap();
    assert_eq!(command.view().id, 2);
    has(&skipped.concat(), "Skipped command 5");
}

#[test]
fn the_past_needs_the_right_of_that_time_or_the_right_to_the_history() {
    let mut journal = Recorder::new();
    journal.deploy("ann", 1, "a");
    journal.grant("vic", &["pods"]);
    journal.grant("vic", &["deployments"]);
    journal.grant("eda", &["deployments", "deployments/history"]);
    for (case, user, revision, expected) in [
        ("before the binding", "vic", 1, false),
        ("before the rule", "vic", 3, false),
        ("with the right", "vic", 4, true),
        ("with the history", "eda", 1, true),
    ] {
        let found = journal.read(user, |past| past.state_at(at(revision), &web()));
        assert_eq!(found.is_ok(), expected, "{case}");
    }
}

#[test]
fn an_erased_version_is_never_taken_for_an_absent_object() {
    let mut journal = Recorder::new();
    journal.deploy("ann", 1, "a");
    journal.deploy("ann", 1, "hunter2");
    journal.deploy(CONTROLLER, 2, "hunter2");
    journal.deploy("ann", 2, "b");
    let find = |journal: &Recorder, revision| {
        journal.read("admin", |past| past.version_to_erase(&web(), Revision(revision)))
    };
    has(&find(&journal, 0).unwrap_err().message, "no version");
    has(&find(&journal, 4).unwrap_err().message, "still has");
    let version = find(&journal, 2).unwrap();
    let write = version.record(&journal.state, &mut Stamper::new(at(5), 1));
    journal.apply(CONTROLLER, write.unwrap().unwrap());
    for is_rewritten in [false, true] {
        assert_eq!(find(&journal, 3).unwrap(), version);
        for said in [journal.undo("admin", 2), journal.undo("admin", 4), journal.return_to(3)] {
            has(&said, "was erased");
        }
        assert_eq!(journal.return_to(1), "update 1 a");
        let history = journal.read("admin", |past| past.history(&[web()], 9, true));
        assert_eq!(
            history.iter().map(|edit| edit.action).collect::<Vec<_>>(),
            [Verb::Update, Verb::Update, Verb::Create]
        );
        assert_eq!(history[0].fields[0].before, "(erased)");
        let erasures = Erasures::of(&journal.state).unwrap();
        assert_eq!(erasures.apply(&mut journal.entries), !is_rewritten);
        assert!(!String::from_utf8_lossy(&journal.entries).contains("hunter2"));
    }
}

#[test]
fn a_run_of_helm_is_one_command_however_long_it_waits() {
    let runs = [
        ("1=pending-install 1=deployed", "`helm uninstall shop -n d`"),
        ("2=pending-upgrade 2=failed", "`helm rollback shop 1 -n d`"),
        ("3=pending-upgrade 1=superseded 3=deployed", "`helm rollback shop 1 -n d`"),
        ("4=pending-rollback 3=superseded 4=deployed", "`helm rollback shop 3 -n d`"),
        ("4=uninstalling 1= 2= 3= 4=", "create"),
    ];
    for step_millis in [1, 60_000] {
        let mut journal = Recorder { step_millis, ..Recorder::new() };
        for (writes, expected) in runs {
            for (version, status) in writes.split(' ').filter_map(|part| part.split_once('=')) {
                let key =
                    Key::new(Kind::Secret, "d", &format!("sh.helm.release.v1.shop.v{version}"));
                let labels = json!({"name": "shop", "version": version, "status": status});
                match status {
                    "" => journal.remove("Helm", &key),
                    _ => journal.put("Helm", &key, json!({"metadata": {"labels": labels}})),
                }
            }
            has(&journal.undo("admin", journal.state.revision().0), expected);
        }
        assert_eq!(journal.read("admin", |past| past.commands("")).len(), runs.len());
        has(&journal.undo("admin", 1), "uninstalled since");
    }
}
