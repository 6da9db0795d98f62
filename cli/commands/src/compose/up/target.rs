//! Turns a converted project into the target of a release.

use serde_json::Value;
use skiff_api::Kind;
use skiff_operations::Error;
use skiff_operations::release::{Dependency, Role, Service, Target, Until};

use crate::args::UpArgs;
use crate::client::input::Manifest;
use crate::compose::convert::{self, Conversion, OrderedService};
use crate::compose::diagnostic::KeyPath;
use crate::compose::marks;
use crate::compose::project::Project;
use crate::output::error::CliError;

pub(super) fn of(
    project: &Project,
    conversion: &Conversion,
    known: &convert::Destination,
    args: &UpArgs,
) -> Target {
    let desired = |objects: &[Value]| marks::desired(&project.id, &known.namespace, objects);
    let mut shared = desired(&conversion.shared);
    // An existing claim may have been resized or moved, or be shared with another project.
    shared.retain(|desired| {
        desired.key.kind != Kind::PersistentVolumeClaim
            || !known.claims.contains(&*desired.key.name)
    });
    let service = |step: &OrderedService| {
        let name = &step.unit.name;
        let objects = desired(&step.unit.objects);
        let mut waits = conversion.steps.iter().flat_map(|step| &step.after);
        let is_awaited =
            waits.any(|dependency| dependency.name == *name && dependency.until == Until::Done);
        let role = match objects.first().map(|workload| workload.key.kind) {
            _ if step.unit.precedes.is_some() => Role::PreStart,
            Some(Kind::Pod) if is_awaited => Role::OneTime,
            _ => Role::Lasting,
        };
        let after = step.after.iter().map(|dependency| Dependency {
            name: dependency.name.clone(),
            until: dependency.until,
            is_required: dependency.is_required,
        });
        Service { name: name.clone(), objects, after: after.collect(), role }
    };
    let services: Vec<_> = conversion.steps.iter().map(service).collect();
    Target {
        unwritten: project
            .services()
            .filter(|name| services.iter().all(|service| service.name != *name))
            .collect(),
        shared,
        services,
        moves: conversion.moves.clone(),
        left_data: args.release.leave_data.clone(),
        shared_data: args.share_data.clone(),
        ..Target::default()
    }
}

/// Adds the file and the line to the error of an object that the server has refused.
pub(super) fn locate(error: Error, project: &Project, target: &Target) -> CliError {
    let Error::Write { key, source } = error else {
        return error.into();
    };
    let service = target
        .services
        .iter()
        .find(|service| service.objects.iter().any(|desired| desired.key == key));
    let name = service.map_or("", |service| &service.name);
    let wanted = target.objects().find(|desired| desired.key == key);
    let manifest = Manifest {
        place: project.place(&KeyPath::default().at("services").at(name)),
        value: wanted.map(|desired| desired.value.clone()).unwrap_or_default(),
        key,
    };
    manifest.failed(source)
}
