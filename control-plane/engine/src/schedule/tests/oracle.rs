//! Schedules random pods on random nodes and checks the result against an independent reference implementation.

mod judge;

use self::judge::Judge;
use super::world::{PREFERRED, REQUIRED, push};
use super::*;

const NODES: usize = 200;
const PODS: usize = 2000;
const WAVES: usize = 4;
const KEYS: [&str; 4] = ["zone", "rack", "host", "host"];

/// A xorshift generator.
struct Dice(usize);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 8) % end
    }

    fn one_in(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    fn pick<'a>(&mut self, words: &[&'a str]) -> &'a str {
        words[self.below(words.len())]
    }

    fn app(&mut self) -> String {
        format!("app{}", self.below(30))
    }

    fn node(&mut self, n: usize) -> Value {
        let (cpu, pods, rack) = (2 + self.below(6), 4 + self.below(16), self.below(15));
        let zone = self.pick(&[" zone=a", " zone=a", " zone=b", " zone=c", ""]);
        let flags =
            [" cordon", " taint=t:NoSchedule", " taint=t:PreferNoSchedule", " gpu=2", " gpu=4"];
        let flag = flags.get(self.below(15)).unwrap_or(&"");
        node(&format!("n{n} host={n} rack={rack} cpu={cpu} pods={pods}{zone}{flag}"))
    }

    fn term(&mut self, own: &str, key: &str) -> Value {
        let selector = match self.below(4) {
            0 => json!({"matchLabels": {"app": self.app()}}),
            1 => {
                json!({"matchExpressions": [{"key": "app", "operator": "In", "values": [own, self.app()]},
                {"key": "rev", "operator": "NotIn", "values": ["1"]}]})
            }
            _ => json!({"matchLabels": {"app": own}}),
        };
        let keys: Vec<_> = self.one_in(4).then_some("rev").into_iter().collect();
        json!({"labelSelector": selector, "topologyKey": key, "matchLabelKeys": keys})
    }

    fn affinity(&mut self, own: &str) -> Value {
        let key = self.pick(&KEYS);
        let mut term = self.term(own, key);
        match self.below(8) {
            0 => term["namespaces"] = json!(["d", "e"]),
            1 => term["namespaceSelector"] = json!({}),
            2 => term["namespaceSelector"] = json!({"matchLabels": {"team": "x"}}),
            3 => term["mismatchLabelKeys"] = json!(["rev"]),
            _ => {}
        }
        term
    }

    fn spread(&mut self, own: &str, key: &str) -> Value {
        let mut term = self.term(own, key);
        term["maxSkew"] = (1 + self.below(2)).into();
        term["whenUnsatisfiable"] =
            self.pick(&["DoNotSchedule", "DoNotSchedule", "ScheduleAnyway"]).into();
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            term[policy] = [None, Some("Honor"), Some("Ignore")][self.below(3)].into();
        }
        term["minDomains"] = self.one_in(3).then(|| 2 + self.below(3)).into();
        term
    }

    fn template(&mut self) -> Value {
        let (app, cpu, memory) = (self.app(), self.below(8) * 100, self.below(1500));
        let flag = self.pick(&[
            "",
            "",
            "",
            " zone=b",
            " rack=3",
            " port=80",
            " gpu=1",
            " tolerates=t",
            " prefers=rack:1",
        ]);
        let mut pod = pod(&format!("p app={app} of={app} cpu={cpu}m mem={memory}Mi{flag}"));
        pod["metadata"]["namespace"] = self.pick(&["d", "d", "e", "f"]).into();
        for side in ["podAffinity", "podAntiAffinity"] {
            let side = &mut pod["spec"]["affinity"][side];
            while self.one_in(5) {
                push(&mut side[REQUIRED], self.affinity(&app));
            }
            if self.one_in(3) {
                push(
                    &mut side[PREFERRED],
                    json!({"weight": 9, "podAffinityTerm": self.affinity(&app)}),
                );
            }
        }
        for key in &KEYS[..3] {
            if self.one_in(4) {
                push(&mut pod["spec"]["topologySpreadConstraints"], self.spread(&app, key));
            }
        }
        pod
    }
}

/// Removes, deletes and relabels some pods, and changes some nodes and all namespaces.
fn disturb(world: &mut World, dice: &mut Dice) {
    for pod in world.state.clone().list(Kind::Pod, None) {
        let mut value = pod.to_value();
        match dice.below(40) {
            0 => value["status"]["phase"] = "Succeeded".into(),
            1 => value["metadata"]["deletionTimestamp"] = stamper().at().rfc3339().into(),
            2 => value["metadata"]["labels"]["app"] = dice.app().into(),
            3 => {
                world.apply(vec![Write::remove(pod)]);
                continue;
            }
            _ => continue,
        }
        world.put(value);
    }
    for n in 0..10 {
        world.put(dice.node(n));
    }
    for name in ["d", "e", "f"] {
        world.add(
            Kind::Namespace,
            name,
            json!({"metadata": {"labels": {"team": dice.pick(&["x", "y"])}}}),
        );
    }
}

#[test]
fn no_placement_is_infeasible_and_no_pod_waits_where_a_node_fits() {
    let (mut world, mut dice) = (World::new("", ""), Dice(0x5eed_0001));
    (0..NODES).for_each(|n| world.put(dice.node(n)));
    let (mut template, mut bound, mut waits) = (dice.template(), 0, 0);
    for wave in 0..WAVES {
        disturb(&mut world, &mut dice);
        for n in 0..PODS / WAVES {
            if dice.one_in(12) {
                template = dice.template();
            }
            let meta = &mut template["metadata"];
            meta["name"] = format!("p{wave}-{n:03}").into();
            meta["labels"]["rev"] = dice.pick(&["1", "2", "2"]).into();
            meta["labels"]["index"] = dice.pick(&["0", "1"]).into();
            world.put(template.clone());
        }
        let all = |kind| world.state.list(kind, None).map(Object::to_value).collect();
        let mut judge = Judge::new(all(Kind::Node), all(Kind::Namespace), all(Kind::Pod));
        while let Some(writes) = world.decide() {
            for change in world.apply(writes) {
                if let Some(node) = change.object().pod().and_then(|view| view.node.as_deref()) {
                    let pod = change.object().to_value();
                    assert!(judge.fitting(&pod, Some(node)).is_some(), "{pod}");
                    judge.add(pod);
                    bound += 1;
                }
            }
        }
        waits = 0;
        for pod in waiting(&world.state).map(Object::to_value) {
            if pod["status"]["phase"] == "Pending" && pod["metadata"]["deletionTimestamp"].is_null()
            {
                assert_eq!(judge.fitting(&pod, None), None, "{pod}");
                waits += 1;
            }
        }
    }
    println!("{bound} bound, {waits} wait");
    assert!(bound > PODS / 2 && waits > PODS / 10, "both halves are tested");
}
