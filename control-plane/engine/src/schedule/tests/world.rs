//! Scheduler test fixture: a cluster state with a scheduler that observes it, and additional keywords for pod
//! descriptions.

use skiff_api::Key;

use super::*;

pub(super) const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
pub(super) const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Applies one keyword of a pod description, such as `app=w near=w:zone far=… likes=… shuns=… spread=… even=… prio=5
/// polite batch at=SECOND group=g claim=c scratch ready`.
pub(super) fn set(pod: &mut Value, key: &str, value: &str) {
    let (app, domain) = value.split_once(':').unwrap_or_default();
    let mut term = json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": domain});
    let weighted = json!({"weight": 10, "podAffinityTerm": term});
    let spec = &mut pod["spec"];
    match key {
        "near" => push(&mut spec["affinity"]["podAffinity"][REQUIRED], term),
        "far" => push(&mut spec["affinity"]["podAntiAffinity"][REQUIRED], term),
        "likes" => push(&mut spec["affinity"]["podAffinity"][PREFERRED], weighted),
        "shuns" => push(&mut spec["affinity"]["podAntiAffinity"][PREFERRED], weighted),
        "spread" | "even" => {
            term["maxSkew"] = 1.into();
            term["whenUnsatisfiable"] =
                if key == "even" { "ScheduleAnyway" } else { "DoNotSchedule" }.into();
            push(&mut spec["topologySpreadConstraints"], term);
        }
        "prio" => spec["priority"] = value.parse().unwrap(),
        "batch" => spec["restartPolicy"] = "Never".into(),
        "at" => {
            pod["metadata"]["creationTimestamp"] = format!("2026-01-01T00:00:{value:0>2}Z").into()
        }
        "polite" => spec["preemptionPolicy"] = "Never".into(),
        "group" => spec["schedulingGroup"]["podGroupName"] = value.into(),
        "claim" => {
            push(&mut spec["volumes"], json!({"persistentVolumeClaim": {"claimName": value}}))
        }
        "scratch" => push(&mut spec["volumes"], json!({"name": "tmp", "ephemeral": {}})),
        "app" | "index" => pod["metadata"]["labels"][key] = value.into(),
        "ready" => {
            pod["status"] =
                json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})
        }
        label => spec["nodeSelector"][label] = value.into(),
    }
}

pub(super) fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(list) => list.push(item),
        None => *list = json!([item]),
    }
}

pub(super) struct World {
    pub(super) state: State,
    pub(super) batch: usize,
    cluster: Cluster,
}

impl World {
    pub(super) fn new(nodes: &str, pods: &str) -> Self {
        let state = state(nodes, pods);
        Self { cluster: Cluster::read(&state), batch: 100, state }
    }

    pub(super) fn apply(&mut self, writes: Vec<Write>) -> Vec<crate::Change> {
        let changes = apply(&mut self.state, writes);
        for change in &changes {
            self.cluster.observe(change);
        }
        changes
    }

    /// Creates or replaces an object.
    pub(super) fn put(&mut self, value: Value) {
        let object = Object::from_value(value).unwrap();
        self.apply(vec![match self.state.get(object.key()) {
            Some(old) => Write::replace(old, object),
            None => Write::create(object),
        }]);
    }

    pub(super) fn add(&mut self, kind: Kind, name: &str, mut value: Value) {
        value["apiVersion"] = kind.info().api_version().into();
        value["kind"] = kind.info().name.into();
        for (field, text) in [("name", name), ("uid", name), ("namespace", "d")] {
            value["metadata"][field] = text.into();
        }
        self.put(value);
    }

    pub(super) fn budget(&mut self, app: &str, least: usize) {
        let spec = json!({"minAvailable": least, "selector": {"matchLabels": {"app": app}}});
        self.add(Kind::PodDisruptionBudget, app, json!({"spec": spec}));
    }

    pub(super) fn get(&self, kind: Kind, name: &str) -> &Object {
        self.state.get(&Key::new(kind, "d", name)).unwrap()
    }

    pub(super) fn remove(&mut self, pod: &str) {
        self.apply(vec![Write::remove(self.get(Kind::Pod, pod))]);
    }

    /// Marks a pod as being deleted.
    pub(super) fn delete(&mut self, pod: &str) {
        let mut value = self.get(Kind::Pod, pod).to_value();
        value["metadata"]["deletionTimestamp"] = stamper().at().rfc3339().into();
        self.put(value);
    }

    /// Removes the pods that are being deleted.
    pub(super) fn bury(&mut self) {
        let dead = self.state.list(Kind::Pod, None).filter(|pod| pod.meta().deletion.is_some());
        self.apply(dead.map(Write::remove).collect());
    }

    /// The next writes, at the end of a delay if there are none now.
    pub(super) fn decide(&mut self) -> Option<Vec<Write>> {
        self.decide_at(stamper().at()).or_else(|| self.decide_at(self.cluster.next_due()?))
    }

    /// Runs the scheduler at a time after the start of the test.
    pub(super) fn run_after(&mut self, millis: i64) {
        while let Some(writes) = self.decide_at(Millis(stamper().at().0 + millis)) {
            self.apply(writes);
        }
    }

    fn decide_at(&mut self, now: Millis) -> Option<Vec<Write>> {
        let decisions =
            self.cluster.schedule(&self.state, self.batch, &mut Stamper::new(now, 1))?;
        Some(decisions.writes(&self.state, &mut stamper()))
    }

    /// Runs the scheduler until it has no pod left to try, and returns each pod's placement.
    pub(super) fn settle(&mut self) -> String {
        for _ in 0..500 {
            let Some(writes) = self.decide() else {
                return placements(&self.state);
            };
            self.apply(writes);
        }
        panic!("no rest: {}", placements(&self.state));
    }

    #[track_caller]
    pub(super) fn assert_says(&self, kind: Kind, name: &str, words: &str) {
        let status = self.get(kind, name).to_value()["status"].to_string();
        assert!(status.contains(words), "{words} in {status}");
    }
}

/// Splits a text table into rows of `|`-separated cells.
pub(super) fn rows<const N: usize>(table: &str) -> impl Iterator<Item = [&str; N]> {
    table
        .trim()
        .lines()
        .map(|line| line.split('|').map(str::trim).collect::<Vec<_>>().try_into().unwrap())
}
