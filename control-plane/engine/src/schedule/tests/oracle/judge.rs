//! A brute-force reference implementation that decides whether a pod may run on a node. It follows the Kubernetes
//! documentation and works directly on JSON.

use std::collections::BTreeMap;

use serde_json::Value;

pub(super) struct Judge {
    nodes: Vec<Value>,
    namespaces: Vec<Value>,
    /// The pods on each node, in the same order as `nodes`.
    pods: Vec<Vec<Value>>,
}

impl Judge {
    pub(super) fn new(nodes: Vec<Value>, namespaces: Vec<Value>, pods: Vec<Value>) -> Self {
        let mut judge = Self { pods: vec![Vec::new(); nodes.len()], nodes, namespaces };
        pods.into_iter().for_each(|pod| judge.add(pod));
        judge
    }

    pub(super) fn add(&mut self, pod: Value) {
        let name = &pod["spec"]["nodeName"];
        let at = self.nodes.iter().position(|node| node["metadata"]["name"] == *name);
        if let Some(at) = at
            && pod["status"]["phase"] != "Succeeded"
        {
            self.pods[at].push(pod);
        }
    }

    /// Returns a node on which the pod may run. If `only` is set, considers only the node with that name.
    pub(super) fn fitting(&self, pod: &Value, only: Option<&str>) -> Option<&Value> {
        let mut nodes: Vec<&Value> = self
            .nodes
            .iter()
            .zip(&self.pods)
            .filter(|(node, _)| only.is_none_or(|name| node["metadata"]["name"] == name))
            .filter(|(node, _)| {
                node["spec"]["unschedulable"] != true && tolerates(pod, node) && wants(pod, node)
            })
            .filter_map(|(node, others)| has_room(pod, node, others).then_some(node))
            .collect();
        for term in required(pod, "podAffinity") {
            let domains = self.domains(term, pod);
            let is_first = domains.is_empty() && self.selects(term, pod, pod);
            nodes.retain(|node| {
                domain(term, node).is_some_and(|own| is_first || domains.contains(&own))
            });
        }
        for term in required(pod, "podAntiAffinity") {
            let domains = self.domains(term, pod);
            nodes.retain(|node| domain(term, node).is_none_or(|own| !domains.contains(&own)));
        }
        for rule in spreads(pod) {
            let counts = self.counts(rule, pod);
            let are_enough = counts.len() as u64 >= rule["minDomains"].as_u64().unwrap_or(1);
            let least = counts.values().min().filter(|_| are_enough).unwrap_or(&0);
            let (itself, most) =
                (u64::from(self.selects(rule, pod, pod)), rule["maxSkew"].as_u64().unwrap());
            nodes.retain(|node| {
                domain(rule, node)
                    .and_then(|own| counts.get(own))
                    .is_some_and(|count| count + itself - least <= most)
            });
        }
        if nodes.is_empty() {
            return None;
        }
        for (home, other) in self.placed() {
            for term in required(other, "podAntiAffinity") {
                if self.selects(term, other, pod) && domain(term, home).is_some() {
                    nodes.retain(|node| domain(term, node) != domain(term, home));
                }
            }
        }
        nodes.pop()
    }

    fn placed(&self) -> impl Iterator<Item = (&Value, &Value)> {
        self.nodes
            .iter()
            .zip(&self.pods)
            .flat_map(|(node, pods)| pods.iter().map(move |pod| (node, pod)))
    }

    /// The topology domains of the pods that an affinity term selects.
    fn domains(&self, term: &Value, owner: &Value) -> Vec<&str> {
        self.placed()
            .filter(|(_, other)| self.selects(term, owner, other))
            .filter_map(|(node, _)| domain(term, node))
            .collect()
    }

    /// Counts the pods that a topology spread constraint selects in each eligible domain.
    fn counts(&self, rule: &Value, pod: &Value) -> BTreeMap<&str, u64> {
        let mut counts = BTreeMap::new();
        for (node, others) in self.nodes.iter().zip(&self.pods) {
            if spreads(pod).any(|any| domain(any, node).is_none())
                || (rule["nodeAffinityPolicy"] != "Ignore" && !wants(pod, node))
                || (rule["nodeTaintsPolicy"] == "Honor" && !tolerates(pod, node))
            {
                continue;
            }
            let selected = others.iter().filter(|other| {
                self.selects(rule, pod, other) && other["metadata"]["deletionTimestamp"].is_null()
            });
            *counts.entry(domain(rule, node).unwrap()).or_default() += selected.count() as u64;
        }
        counts
    }

    fn selects(&self, term: &Value, owner: &Value, other: &Value) -> bool {
        if !matches(&term["labelSelector"], other) {
            return false;
        }
        let (name, selector) = (&other["metadata"]["namespace"], &term["namespaceSelector"]);
        let is_covered = if term["namespaces"].is_null() && selector.is_null() {
            *name == owner["metadata"]["namespace"]
        } else {
            list(&term["namespaces"]).contains(name)
                || self.namespaces.iter().any(|namespace| {
                    namespace["metadata"]["name"] == *name && matches(selector, namespace)
                })
        };
        let is_same = |key: &Value| label(owner, key) == label(other, key);
        is_covered
            && list(&term["matchLabelKeys"]).iter().all(is_same)
            && !list(&term["mismatchLabelKeys"]).iter().any(is_same)
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn label<'a>(object: &'a Value, key: &Value) -> &'a Value {
    &object["metadata"]["labels"][key.as_str().unwrap()]
}

fn domain<'a>(term: &Value, node: &'a Value) -> Option<&'a str> {
    label(node, &term["topologyKey"]).as_str()
}

fn required<'a>(pod: &'a Value, side: &str) -> &'a [Value] {
    list(&pod["spec"]["affinity"][side][super::REQUIRED])
}

fn spreads(pod: &Value) -> impl Iterator<Item = &Value> {
    list(&pod["spec"]["topologySpreadConstraints"])
        .iter()
        .filter(|rule| rule["whenUnsatisfiable"] == "DoNotSchedule")
}

fn has_all(pairs: &Value, object: &Value) -> bool {
    pairs.as_object().is_none_or(|pairs| {
        pairs.iter().all(|(key, value)| object["metadata"]["labels"][key] == *value)
    })
}

fn matches(selector: &Value, object: &Value) -> bool {
    !selector.is_null()
        && has_all(&selector["matchLabels"], object)
        && list(&selector["matchExpressions"]).iter().all(|expression| {
            list(&expression["values"]).contains(label(object, &expression["key"]))
                == (expression["operator"] == "In")
        })
}

fn wants(pod: &Value, node: &Value) -> bool {
    has_all(&pod["spec"]["nodeSelector"], node)
}

fn tolerates(pod: &Value, node: &Value) -> bool {
    list(&node["spec"]["taints"]).iter().all(|taint| {
        taint["effect"] == "PreferNoSchedule"
            || pod["spec"]["tolerations"][0]["key"] == taint["key"]
    })
}

/// Parses a resource quantity: memory to MiB, other resources to milli-units.
fn amount(value: &Value) -> usize {
    let text = value.as_str().unwrap_or("0");
    [("m", 1), ("Mi", 1), ("Gi", 1024), ("", 1000)]
        .into_iter()
        .find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<usize>().ok()? * factor))
        .unwrap()
}

fn has_room(pod: &Value, node: &Value, others: &[Value]) -> bool {
    let offer = &node["status"]["allocatable"];
    let port = |pod: &Value| pod["spec"]["containers"][0]["ports"][0]["hostPort"].as_u64();
    others.len() < amount(&offer["pods"]) / 1000
        && (port(pod).is_none() || others.iter().all(|other| port(other) != port(pod)))
        && ["nvidia.com/gpu", "cpu", "memory"].into_iter().all(|name| {
            let asks =
                |pod: &Value| amount(&pod["spec"]["containers"][0]["resources"]["requests"][name]);
            asks(pod) == 0
                || others.iter().map(asks).sum::<usize>() + asks(pod) <= amount(&offer[name])
        })
}
