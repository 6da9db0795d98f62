//! Sends the same requests to Skiff and to kube-apiserver, and compares what they accept and what they store.
//!
//! The inputs are the seeds in `tests/differential/seeds/` with all their one-field mutations, and published manifests
//! with a sample of theirs. Every difference is written to `target/tmp/differential.txt`.

mod compare;
mod intended;
mod manifests;
mod mutation;
mod report;
mod servers;

use std::path::Path;

use http::Method;
use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::cluster::text;
use skiff_tests::compatibility::assert_section;
use skiff_tests::skiff::root;

use intended::Intended;
use manifests::Manifest;
use mutation::Mutation;
use report::{Case, Report};
use servers::Servers;

/// Names a directory of published manifests, which are sent in addition to the repository's.
const PUBLISHED: &str = "SKIFF_DIFF_MANIFESTS";
/// Restricts the run to manifests whose file, kind or name contains one of these comma-separated words.
const ONLY: &str = "SKIFF_DIFF_ONLY";
/// The number of mutations of each published manifest.
const SAMPLE: usize = 3;
/// A dry run passes through all of admission and leaves the state alone, so cases are independent of each other.
const DRY_RUN: &str = "dryRun=All&fieldManager=test";

#[test]
fn skiff_accepts_and_stores_what_kubernetes_does() {
    let only = std::env::var(ONLY).unwrap_or_default();
    let read = |dir: &Path| {
        let mut all = manifests::below(dir);
        all.retain(|manifest| only.split(',').any(|word| manifest.label.contains(word)));
        all
    };
    let seeds = read(&root().join("tests/differential/seeds"));
    let mut published = read(&root().join("manifests"));
    published.extend(std::env::var_os(PUBLISHED).iter().flat_map(|dir| read(Path::new(dir))));
    // The reference is older than PodGroups.
    published.retain(|manifest| {
        manifest.object["spec"]["template"]["spec"]["schedulingGroup"].is_null()
    });
    published.sort_by_key(|manifest| !manifest.is_definition());
    let (mut servers, mut report) = (Servers::start(), Report::new(Intended::read()));
    for (index, seed) in seeds.iter().enumerate() {
        // Events about cluster-scoped objects belong in `default`.
        let namespace =
            if seed.object["kind"] == "Event" { "default" } else { &format!("seed-{index}") };
        send_seed(&mut servers, &mut report, seed, namespace);
    }
    read_derived(&mut servers, &mut report);
    servers.add_namespace("published");
    for manifest in &published {
        send_published(&mut servers, &mut report, manifest);
    }
    report.assert_agreement();
    if only.is_empty() {
        report.assert_all_intended_differences_occurred();
        let mut unseeded = servers.common_kinds();
        unseeded.retain(|kind| seeds.iter().all(|seed| seed.object["kind"] != **kind));
        assert!(unseeded.is_empty(), "kinds without a seed: {unseeded:?}");
        if std::env::var_os(PUBLISHED).is_none() {
            report.assert_the_manual_has_the_figures();
        }
    }
}

#[test]
fn the_manual_lists_the_intended_differences() {
    assert_section("Differences from kube-apiserver", &Intended::read().markdown());
}

/// Sends each mutation as a new object, and then as a change to the stored seed.
fn send_seed(servers: &mut Servers, report: &mut Report, seed: &Manifest, namespace: &str) {
    servers.add_namespace(namespace);
    let collection = servers.collection(&seed.object, namespace).expect(&seed.label);
    let responses = servers.send(&dry_create(&collection, &seed.object));
    report.add(Case::Manifest, &seed.label, &responses);
    // Mutations of a refused seed would only count that refusal many times.
    if responses.iter().any(|response| response.status != 201) {
        return;
    }
    let mutations = Mutation::all(seed);
    for mutation in mutations.iter().filter(|mutation| !mutation.is_of_status()) {
        send_create(servers, report, seed, &collection, mutation);
    }
    servers.store(&collection, seed);
    let path = format!("{collection}/{}", text(&seed.object["metadata"]["name"]));
    let scale = seed.object["spec"].get("replicas").map(|_| format!("{path}/scale"));
    for path in scale.iter().chain([&path]) {
        report.add(Case::Manifest, &format!("{} table", seed.label), &servers.columns(path));
    }
    for mutation in &mutations {
        let mut verb = "";
        let responses = servers.change(&path, |stored| {
            let (name, call) = change(&path, &seed.object, stored, mutation);
            verb = name;
            call
        });
        report.add(Case::Change, &format!("{} {verb} {mutation}", seed.label), &responses);
    }
    let responses = servers.send(&Call::delete(&format!("{path}?dryRun=All")));
    report.add(Case::Change, &format!("{} delete", seed.label), &responses);
}

/// Compares the objects of the read-only kinds that every cluster has.
fn read_derived(servers: &mut Servers, report: &mut Report) {
    let [_, service] = servers.send(&Call::get("/api/v1/namespaces/default/services/kubernetes"));
    let address = format!("ipaddresses/{}", text(&service.json()["spec"]["clusterIP"]));
    for name in ["servicecidrs/kubernetes", &address] {
        let path = format!("/apis/networking.k8s.io/v1/{name}");
        let responses = servers.send(&Call::get(&path));
        assert_eq!(responses[0].status, 200, "{name}");
        report.add(Case::Manifest, name, &responses);
        report.add(Case::Manifest, &format!("{name} table"), &servers.columns(&path));
    }
}

fn send_published(servers: &mut Servers, report: &mut Report, manifest: &Manifest) {
    // Skip removed API versions and custom resources without their definition.
    let Some(collection) = servers.collection(&manifest.object, "published") else {
        return;
    };
    if let Some(account) = manifest.object["spec"]["serviceAccountName"].as_str() {
        servers.add_account("published", account);
    }
    let responses = servers.send(&dry_create(&collection, &manifest.object));
    report.add(Case::Manifest, &manifest.label, &responses);
    if responses.iter().any(|response| response.status != 201) {
        return;
    }
    let mut mutations = Mutation::all(manifest);
    mutations.sort_by_key(|mutation| mutation.hash);
    for mutation in mutations.iter().take(SAMPLE) {
        send_create(servers, report, manifest, &collection, mutation);
    }
    // The servers must not call a published conversion webhook.
    if manifest.is_definition() && manifest.object["spec"]["conversion"]["webhook"].is_null() {
        servers.store(&collection, manifest);
    }
}

fn send_create(
    servers: &mut Servers,
    report: &mut Report,
    manifest: &Manifest,
    collection: &str,
    mutation: &Mutation,
) {
    let responses = servers.send(&dry_create(collection, &mutation.applied_to(&manifest.object)));
    report.add(Case::Create, &format!("{} create {mutation}", manifest.label), &responses);
}

fn dry_create(collection: &str, object: &Value) -> Call {
    Call::post(&format!("{collection}?{DRY_RUN}"), object)
}

/// The request that mutates a stored object, and its name. The mutation's hash chooses among the ways to write.
fn change(path: &str, seed: &Value, stored: &Value, mutation: &Mutation) -> (&'static str, Call) {
    let mut mutated = mutation.applied_to(seed);
    if mutation.is_of_status() {
        let mut object = stored.clone();
        object["status"] = mutated["status"].take();
        return ("status", Call::put(&format!("{path}/status?{DRY_RUN}"), &object));
    }
    let path = format!("{path}?{DRY_RUN}");
    let patch = |path: &str, media_type, body: Value| {
        Call::with(Method::PATCH, path, media_type, body.to_string())
    };
    match mutation.hash % 6 {
        0 => ("update", Call::put(&path, &mutation.applied_to(stored))),
        1 => {
            mutated["metadata"]["resourceVersion"] = stored["metadata"]["resourceVersion"].clone();
            ("replace", Call::put(&path, &mutated))
        }
        2 => (
            "json-patch",
            patch(&path, "application/json-patch+json", json!([mutation.operation()])),
        ),
        3 => ("merge-patch", Call::merge(&path, &mutation.merge_patch(seed))),
        4 => (
            "strategic-patch",
            patch(&path, "application/strategic-merge-patch+json", mutation.merge_patch(seed)),
        ),
        _ => {
            ("apply", patch(&format!("{path}&force=true"), "application/apply-patch+yaml", mutated))
        }
    }
}
