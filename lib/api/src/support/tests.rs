use serde_json::json;

use super::*;

/// The types of Kubernetes, made by `cargo xtask schema`.
const SCHEMA: &str = include_str!("../../schema.txt");

/// A field's name and type.
type Step = (&'static str, &'static str);

/// The fields of each type.
static TYPES: LazyLock<BTreeMap<&str, Vec<Step>>> = LazyLock::new(|| {
    let mut types = BTreeMap::new();
    let mut fields: &mut Vec<Step> = &mut Vec::new();
    for line in SCHEMA.lines().filter(|line| !line.starts_with('#')) {
        match line.strip_prefix("  ") {
            Some(field) => {
                let mut words = field.split(' ');
                fields.push((words.next().unwrap(), words.next().unwrap()));
            }
            None => {
                fields = types
                    .entry(line.split(' ').next().unwrap())
                    .or_insert_with(Vec::new)
            }
        }
    }
    types
});

/// Calls `look` for every field below a type, with all steps that lead there. It says whether it
/// wants to see what is below.
fn walk(kind: &str, steps: &mut Vec<Step>, look: &mut dyn FnMut(&[Step]) -> bool) {
    let kind = kind.trim_matches(['[', ']', '{', '}']);
    for field in TYPES.get(kind).into_iter().flatten() {
        steps.push(*field);
        if look(steps) {
            walk(field.1, steps, look);
        }
        steps.pop();
    }
}

fn names(steps: &[Step]) -> Vec<&'static str> {
    steps.iter().map(|(name, _)| *name).collect()
}

#[test]
fn every_field_has_a_verdict_and_every_verdict_a_field() {
    let mut rows = rows();
    let mut silent = Vec::new();
    let mut look = |steps: &[Step]| {
        let steps = names(steps);
        let has_parts = rows
            .keys()
            .any(|other| other.len() > steps.len() && other.starts_with(&steps));
        match rows.remove(&steps).map(|row| row.verdict) {
            None if !has_parts => silent.push(steps.join(".")),
            None | Some(SupportLevel::Honoured | SupportLevel::Limited | SupportLevel::As(_)) => {
                return true;
            }
            Some(SupportLevel::Ignored(_) | SupportLevel::Refused(_)) => {}
        }
        false
    };
    walk("core.v1.PodSpec", &mut Vec::new(), &mut look);
    assert_eq!(
        silent, [""; 0],
        "fields of Kubernetes that lib/api/src/support/pod.txt does not have"
    );
    // Keys of maps are the user's own, some of them have a meaning.
    rows.retain(|steps, _| !steps.last().unwrap().starts_with('['));
    let lost: Vec<String> = rows.into_keys().map(|steps| steps.join(".")).collect();
    assert_eq!(
        lost, [""; 0],
        "rows of lib/api/src/support/pod.txt without a field of Kubernetes"
    );
}

#[test]
fn what_a_pod_asks_for_in_vain_is_said() {
    let cases = [
        // name, spec, what is said
        ("nothing", json!({}), ""),
        (
            "what asks for nothing",
            json!({"ephemeralContainers": [], "preemptionPolicy": ""}),
            "",
        ),
        (
            "a word that changes nothing",
            json!({"os": {"name": "linux"}}),
            "",
        ),
        (
            "another word",
            json!({"os": {"name": "windows"}}),
            "spec.os.name!",
        ),
        (
            "a field of one of several",
            json!({"containers": [{}, {"restartPolicy": "Always"}]}),
            "spec.containers[1].restartPolicy!",
        ),
        (
            "one that is treated as another",
            json!({"initContainers": [{"volumeDevices": [{}]}]}),
            "spec.initContainers[0].volumeDevices!",
        ),
        (
            "one of a kind that has its own row",
            json!({"initContainers": [{"restartPolicy": "Always"}]}),
            "",
        ),
    ];
    for (name, spec, expected) in cases {
        let said = unmet(&spec, "spec").into_iter();
        let said = said.map(|unmet| unmet.path + if unmet.is_refused { "!" } else { "" });
        assert_eq!(said.collect::<Vec<_>>().join(" "), expected, "{name}");
    }
}

/// `SNAPSHOTS=overwrite cargo test -p skiff-api` regenerates the page.
#[test]
fn the_pod_fields_page_matches_the_table() {
    let mut page = HEAD.to_owned();
    let rows = TABLE
        .lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty());
    for text in rows {
        if let Some(heading) = text.strip_prefix("== ") {
            page += &format!("\n## {heading}\n\n| Field | Support | Notes |\n|---|---|---|\n");
            continue;
        }
        let Line { path, fields, row } = line(text).unwrap_or_else(|| panic!("unreadable: {text}"));
        let fields: Vec<String> = fields.iter().map(|field| format!("`{field}`")).collect();
        let colon = if fields.is_empty() { "" } else { ": " };
        let says = row.says;
        let (support, says) = match row.verdict {
            SupportLevel::Honoured => ("yes", says.to_owned()),
            SupportLevel::Limited => ("partial", says.to_owned()),
            SupportLevel::Ignored(harmless) => ("ignored", with_exceptions(says, &harmless)),
            SupportLevel::Refused(harmless) => ("refused", with_exceptions(says, &harmless)),
            SupportLevel::As(model) => ("yes", format!("{says}; subfields as in `{model}`")),
        };
        page += &format!(
            "| `{path}`{colon}{} | {support} | {says} |\n",
            fields.join(", ")
        );
    }
    snapbox::assert_data_eq!(page, snapbox::file!["../../../../docs/pods.md"].raw());
}

/// Appends the values that cause no warning.
fn with_exceptions(note: &str, harmless: &[&str]) -> String {
    if harmless.is_empty() {
        return note.to_owned();
    }
    format!("{note}; `{}` is supported", harmless.join("`, `"))
}

const HEAD: &str = "\
# Pod fields

This page lists every field of a pod's `spec` in Kubernetes 1.37. It also applies to the pod templates of Deployments
and other workloads.

| Support | Meaning |
|---|---|
| yes | The field works as in Kubernetes |
| partial | The field works as in Kubernetes, except as noted |
| ignored | The field is stored but has no effect. `kubectl apply` and `skiff apply` print a warning |
| refused | The pod does not start. There is a warning, and an Event on the pod names the field |

A test generates this page from `lib/api/src/support/pod.txt`.
";
