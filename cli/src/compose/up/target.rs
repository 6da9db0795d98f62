//! Turns a converted project into the target of a release.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::Kind;
use skiff_api::json::annotation;
use skiff_operations::Error;
use skiff_operations::objects::merge::LAST_APPLIED;
use skiff_operations::release::view::{Template, is_workload};
use skiff_operations::release::{Dependency, Role, Service, Stored, Target, Until};

use crate::client::input::Manifest;
use crate::compose::convert::{self, Conversion, Step};
use crate::compose::diagnostic::KeyPath;
use crate::compose::marks;
use crate::compose::project::{Project, ProjectName};
use crate::output::error::CliError;

pub(super) fn of(id: &ProjectName, conversion: &Conversion, known: &convert::Target) -> Target {
    let desired = |objects: &[Value]| marks::desired(id, &known.namespace, objects);
    let mut shared = desired(&conversion.shared);
    // An existing claim may have been resized or moved, or be shared with another project.
    shared.retain(|one| {
        one.key.kind != Kind::PersistentVolumeClaim || !known.claims.contains(&*one.key.name)
    });
    let service = |step: &Step| {
        let name = &step.unit.name;
        let objects = desired(&step.unit.objects);
        let mut waits = conversion.steps.iter().flat_map(|step| &step.after);
        let is_awaited = waits.any(|one| one.name == *name && one.until == Until::Done);
        let role = match objects.first().map(|workload| workload.key.kind) {
            _ if step.unit.precedes.is_some() => Role::PreStart,
            Some(Kind::Pod) if is_awaited => Role::OneTime,
            _ => Role::Lasting,
        };
        let after = step.after.iter().map(|one| Dependency {
            name: one.name.clone(),
            until: one.until,
            is_required: one.is_required,
        });
        Service {
            name: name.clone(),
            objects,
            after: after.collect(),
            role,
        }
    };
    Target {
        shared,
        services: conversion.steps.iter().map(service).collect(),
        ..Target::default()
    }
}

/// Converts the services that an earlier version has deployed by its rules, until they change. Today's would restart
/// them. Those in `renewed` get another image.
pub(super) fn keep_former_rules(
    project: &Project,
    known: &mut convert::Target,
    existing: &[Stored],
    renewed: &BTreeSet<String>,
) -> Result<(), CliError> {
    let is_candidate = |(key, object): &&Stored| {
        is_workload(key)
            && !renewed.contains(&*key.name)
            && Template::of(object).anonymous().is_empty()
    };
    let candidates = existing.iter().filter(is_candidate);
    known.former = candidates.map(|(key, _)| key.name.to_string()).collect();
    known.unchanged = known.former.clone();
    known.unchanged = unchanged(project, known, existing)?;
    known.former = unchanged(project, known, existing)?;
    Ok(())
}

/// Those of `known.former` whose workloads would stay as they are.
fn unchanged(
    project: &Project,
    known: &convert::Target,
    existing: &[Stored],
) -> Result<BTreeSet<String>, CliError> {
    let mut conversion = project.check(known)?;
    marks::annotate_hashes(&mut conversion);
    let is_unchanged = |step: &&Step| {
        let kinds = [Kind::Deployment, Kind::Pod, Kind::CronJob];
        let live = marks::find(existing, &kinds, &step.unit.name);
        let applied: Value =
            serde_json::from_str(annotation(live, LAST_APPLIED)).unwrap_or_default();
        let workload = step.unit.objects.first();
        workload.is_some_and(|workload| workload.get("spec") == applied.get("spec"))
    };
    let names = conversion.steps.iter().filter(is_unchanged);
    let names = names.map(|step| step.unit.name.clone());
    Ok(names.filter(|name| known.former.contains(name)).collect())
}

/// Adds the file and the line to the error of an object that the server has refused.
pub(super) fn locate(error: Error, project: &Project, target: &Target) -> CliError {
    let Error::Write { key, source } = error else {
        return error.into();
    };
    let mut services = target.services.iter();
    let service = services.find(|service| service.objects.iter().any(|one| one.key == key));
    let name = service.map_or("", |service| &service.name);
    let wanted = target.objects().find(|one| one.key == key);
    let manifest = Manifest {
        place: project.place(&KeyPath::default().at("services").at(name)),
        value: wanted.map(|one| one.value.clone()).unwrap_or_default(),
        key,
    };
    manifest.failed(source)
}
