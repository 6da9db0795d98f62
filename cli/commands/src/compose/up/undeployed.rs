//! Prepares a service for `skiff compose run` as the files define it, without a release. It creates what the pod needs and
//! the cluster lacks, and changes no object that exists.

use serde_json::Value;
use skiff_api::Kind;
use skiff_engine::policy::anonymous;
use skiff_operations::objects::write::Reach;
use skiff_operations::release::Service;
use skiff_operations::release::view::Template;
use skiff_records::release::Source;

use super::images::Images;
use super::{Request, missing_namespace};
use crate::args::UpArgs;
use crate::client::connect::Cluster;
use crate::compose::convert::OrderedService;
use crate::compose::marks;
use crate::compose::project::Project;
use crate::output::error::CliError;

/// Whether `skiff compose build` has made an image for a service that the service does not run yet.
pub(crate) async fn has_new_build(
    cluster: &Cluster,
    project: &Project,
    steps: &[OrderedService],
    name: &str,
) -> Result<bool, CliError> {
    let step = steps.iter().find(|step| step.unit.name == name);
    let Some((step, build)) = step.and_then(|step| Some((step, step.unit.build.as_ref()?))) else {
        return Ok(false);
    };
    let basis = Box::pin(marks::project(cluster, &project.id).preview()).await?;
    let mut images = Images::new(cluster, project, &basis);
    Ok(images.prebuilt(step, build, steps).await?.is_some())
}

/// `args` names the service `name`, without its dependencies.
pub(crate) async fn prepare(
    cluster: &Cluster,
    project: &Project,
    name: &str,
    args: &UpArgs,
) -> Result<Service, CliError> {
    let request = Request {
        id: &project.id,
        dir: &project.dir,
        files: project.file_names(),
        args,
        changing_flags: &|_| Vec::new(),
        project: &|_| Ok(project.clone()),
    };
    let basis = Box::pin(marks::project(cluster, &project.id).preview()).await?;
    let prepared = Box::pin(request.prepare(cluster, &basis, &Source::default())).await?;
    // Data that the service has today must not be left behind for an empty volume.
    marks::project(cluster, &project.id).check_data(&basis, &prepared.target, false).await?;
    let service = prepared.target.services.iter().find(|service| service.name == name);
    let service = service.ok_or_else(|| CliError::Usage(format!("there is no service {name}")))?;
    Box::pin(prepared.images.send()).await?;
    let mut template =
        service.workload().map(|workload| Template::of(&workload.value)).unwrap_or_default();
    template.0.spec_mut().retain_volumes(|volume| !volume.name().starts_with(anonymous::PREFIX));
    let used = template.references();
    let namespace = missing_namespace(cluster).await?;
    let shared = prepared.target.shared.iter().filter(|wanted| {
        let key = &wanted.key;
        key.kind == Kind::NetworkPolicy || used.contains(&(key.kind, key.name.to_string()))
    });
    if let Some(namespace) = namespace {
        namespace.write(&cluster.client, Reach::Store).await?;
    }
    for wanted in shared {
        if cluster.client.get_opt::<Value>(&wanted.key).await?.is_none() {
            wanted.write(&cluster.client, Reach::Store).await?;
        }
    }
    Ok(service.clone())
}
