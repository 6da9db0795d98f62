//! Replays the states and observations that the suite `why` has recorded on real Docker.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use skiff_api::finding::Reference;
use skiff_api::{Key, Kind};
use skiff_engine::policy::network::Settings;

use super::World;
use crate::status::{self, Status};
use crate::why::Question;
use crate::{Grade, Problem};

/// Admission checks a Service's address against the cluster's range, which a recording lacks.
fn allow_cluster_ips(world: &mut World) {
    let mut fork = world.fork();
    let ip = fork.state.objects().find_map(|object| object.service()?.cluster_ips.first().copied());
    let Some(range) = ip.map(|ip| ipnet::IpNet::new(ip, 16).unwrap().trunc()) else {
        return;
    };
    let settings =
        Settings::new("10.255.0.0/16".parse().unwrap(), range.to_string().parse().unwrap());
    fork.apply(vec![settings.unwrap().config_map(&mut world.limits().stamper).create()]);
    world.viewer.state = fork.state;
}

/// A read-only user gets the same findings, and loses their text only where a Secret is involved.
fn compare_with_reader(world: &World, path: &Path) -> Result<(), String> {
    let whole = status::survey(world.context(), None);
    let reduced = status::survey_without_secrets(world.context(), None);
    let identities = |report: &Status| -> Vec<_> {
        report
            .findings
            .iter()
            .map(|entry| json!([entry.finding.cause, entry.finding.object, entry.root_cause]))
            .collect()
    };
    let is_reduced = json!(whole) != json!(reduced);
    let has_secret = world.viewer.state.list(Kind::Secret, None).next().is_some();
    if identities(&whole) != identities(&reduced)
        || (is_reduced && !has_secret)
        || (!is_reduced && path.ends_with("secret-newline.jsonl"))
    {
        return Err(format!("a reader gets {reduced:?} for {whole:?}"));
    }
    Ok(())
}

fn replay(path: &Path) -> Result<(), String> {
    let text = fs::read_to_string(path).unwrap();
    let mut lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let head = lines.next().unwrap();
    let mut world = World::of(lines, serde_json::from_value(head["observations"].clone()).unwrap());
    allow_cluster_ips(&mut world);
    compare_with_reader(&world, path)?;
    let object: Reference = serde_json::from_value(head["object"].clone()).unwrap();
    let client = head["from"].as_str().map(|name| Key::new(Kind::Pod, &object.namespace, name));
    let found = world.diagnose(&Question {
        object: Key::new(Kind::by_name(&object.kind).unwrap(), &object.namespace, &object.name),
        includes_routes: true,
        client: client.and_then(|key| world.viewer.state.get(&key).cloned()),
    })?;
    let answer = found.as_ref().map_or(String::new(), |problem| {
        assert_ne!(problem.grade, Grade::Guessed, "{path:?}");
        let (mark, other) = problem
            .guess
            .as_deref()
            .filter(|guess| guess.cause != problem.cause)
            .map_or(("", problem), |guess| ("perhaps ", guess));
        let field = other.field.as_deref().unwrap_or("");
        format!("{mark}{:?} {}/{} {field}", other.cause, other.object.kind, other.object.name)
    });
    let repair = found
        .as_ref()
        .and_then(|problem| problem.repair.as_ref())
        .map(|repair| if repair.tested { "tested" } else { "untested" });
    if answer.trim() != head["expect"] || repair != head["repair"].as_str() {
        return Err(format!(
            "expected {} with the fix {}, found {answer:?} with {repair:?}: {:?}",
            head["expect"],
            head["repair"],
            found.as_ref().map(Problem::lead)
        ));
    }
    Ok(())
}

#[test]
fn each_recorded_state_gets_its_cause_and_fix_and_status_agrees() {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("recorded")).unwrap();
    let paths: Vec<_> = files.map(|entry| entry.unwrap().path()).collect();
    let wrong: Vec<_> = paths
        .iter()
        .filter_map(|path| {
            Some(format!("{}: {}", path.file_stem()?.display(), replay(path).err()?))
        })
        .collect();
    assert!(paths.len() > 100 && wrong.is_empty(), "{}", wrong.join("\n"));
}
