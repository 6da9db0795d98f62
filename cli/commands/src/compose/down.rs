//! `skiff compose down`: deletes the objects that `up` created. Data is deleted only with `--volumes`, and then only
//! that of claims which no remaining service mounts. The releases stay, except with `--purge`.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::Kind;
use skiff_client::{Request, request::collection_path};
use skiff_node_contract::host::VOLUMES;
use skiff_operations::release::dependencies::add_dependents;
use skiff_operations::release::view::{Template, is_workload, service_of};
use skiff_operations::release::{DOWN_PROGRAM, Project, Stored};

use super::convert::{DIRECTORY, Destination, EXTERNAL, PRECEDES};
use super::host_data::HostData;
use super::project::ProjectName;
use super::{grace, marks, text};
use crate::args::DownArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::non_empty_or;

/// Runs `skiff compose down`.
pub(super) async fn run(
    mut cluster: Cluster,
    id: &ProjectName,
    args: &DownArgs,
) -> Result<(), CliError> {
    cluster.client = cluster.client.for_command(DOWN_PROGRAM);
    let namespace = &cluster.namespace;
    let project = marks::project(&cluster, id);
    let mut existing = project.objects().await?;
    let purged = if args.purge {
        Some(confirm_purge(&cluster, &project, &existing, args).await?)
    } else {
        None
    };
    let data = HostData::of(existing.iter().map(|(_, object)| object), namespace);
    data.record(&cluster, id).await?;
    let staying = Staying::find(&cluster.namespace, &existing, args)?;
    let is_kept = |stored @ (key, object): &Stored| {
        // Docker Compose never deletes a directory.
        let is_volume = json::annotation(object, DIRECTORY).is_empty();
        let is_deleted = (args.volumes && is_volume || args.purge)
            && json::annotation(object, EXTERNAL).is_empty();
        staying.needs(stored) || key.kind == Kind::PersistentVolumeClaim && !is_deleted
    };
    if existing.iter().all(is_kept) {
        print::note(&format!("No objects of project {} found in namespace {namespace}.", id.name));
    } else {
        let leaving = existing.iter().filter(|stored| !is_kept(stored));
        let removed = async { Ok(Box::pin(project.remove(args.timeout, is_kept)).await?) };
        existing = grace::within(&cluster, leaving, args.grace, removed).await?;
    }
    for stored @ (key, _) in existing.iter().filter(|stored| is_kept(stored)) {
        if key.kind == Kind::PersistentVolumeClaim {
            let is_needed = args.volumes && staying.needs(stored);
            let why = if is_needed { ", because a service that stays mounts it" } else { "" };
            print::note(&format!("The volume {} stays{why}.", key.name));
        } else if is_workload(key) && args.services.is_empty() {
            print::note(&format!("The service {} stays; `--profile '*'` includes it.", key.name));
        }
    }
    if let Some(claims) = purged {
        for backup in Box::pin(project.purge(&claims, args.timeout)).await? {
            print::note(&format!("The backups of {backup} still have its data."));
        }
        print::note(&format!("Project {} is removed for good. Its namespace stays.", id.name));
    }
    for name in data.directories {
        print::note(&format!("The volume {VOLUMES}/{namespace}/{name} stays on its node."));
    }
    Ok(())
}

/// The services that the command does not concern.
#[derive(Default)]
struct Staying {
    services: BTreeSet<String>,
    /// What they mount or read.
    references: BTreeSet<(Kind, String)>,
    is_any_deployed: bool,
}

impl Staying {
    /// Those that are not named, or else those of profiles that are not enabled. Without the files there are no profiles.
    fn find(namespace: &str, existing: &[Stored], args: &DownArgs) -> Result<Self, CliError> {
        if args.purge {
            return Ok(Self::default());
        }
        let project = super::project::Project::read(&args.project).ok();
        let known =
            Destination { namespace: namespace.to_owned(), is_up: true, ..Destination::default() };
        let defined: Vec<_> = project
            .iter()
            .flat_map(|project| project.with_all_profiles().try_convert(&known).0.steps)
            .filter_map(|step| step.unit.objects.into_iter().next())
            .collect();
        let deployed =
            existing.iter().filter(|(key, _)| is_workload(key)).map(|(_, workload)| workload);
        let workloads: Vec<&Value> = defined.iter().chain(deployed.clone()).collect();
        let service = |workload: &Value| {
            marks::label(workload, PRECEDES).unwrap_or(json::name(workload)).to_owned()
        };
        let mut named = text::names(&args.services);
        if let Some(unknown) =
            named.iter().find(|name| workloads.iter().all(|workload| service(workload) != **name))
        {
            return Err(CliError::Usage(format!("there is no service {unknown}")));
        }
        add_dependents(existing, &mut named, |_| true);
        let enabled = project.as_ref().map(super::project::Project::enabled).unwrap_or_default();
        let stays = |workload: &&Value| {
            let name = service(workload);
            if named.is_empty() {
                !enabled.contains(&name)
                    && project.as_ref().is_some_and(|project| project.defines(&name))
            } else {
                !named.contains(&name)
            }
        };
        let (staying, leaving): (Vec<_>, Vec<_>) = workloads.into_iter().partition(stays);
        let used_by = |workloads: &[&Value]| -> BTreeSet<_> {
            workloads.iter().flat_map(|workload| Template::of(workload).references()).collect()
        };
        // As under Docker, a service that is not deployed keeps only the volumes that no leaving one has.
        let mut references = &used_by(&staying) - &used_by(&leaving);
        references.extend(used_by(&deployed.clone().filter(stays).collect::<Vec<_>>()));
        Ok(Self {
            services: staying.iter().map(|workload| json::name(workload).to_owned()).collect(),
            references,
            is_any_deployed: deployed.clone().any(|workload| stays(&workload)),
        })
    }

    fn needs(&self, (key, object): &Stored) -> bool {
        let is_used = self.references.contains(&(key.kind, key.name.to_string()));
        if key.kind == Kind::PersistentVolumeClaim {
            return is_used;
        }
        let is_own = service_of(object)
            .map_or(key.kind == Kind::NetworkPolicy, |name| self.services.contains(&name));
        self.is_any_deployed && (is_used || is_own)
    }
}

/// Returns the claims whose data is deleted for good.
async fn confirm_purge(
    cluster: &Cluster,
    project: &Project,
    existing: &[Stored],
    args: &DownArgs,
) -> Result<BTreeSet<String>, CliError> {
    // A user who cannot purge must not delete the claims first.
    let request = Request::get(collection_path(Kind::PersistentVolume, None)).query("limit", "1");
    cluster.client.bytes(request).await?;
    let mut claims = project.former_claims().await?;
    for (key, _) in
        existing.iter().filter(|(_, object)| !json::annotation(object, EXTERNAL).is_empty())
    {
        claims.remove(&*key.name);
    }
    let names = claims.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    let question = format!(
        "Delete project {} in namespace {} for good, with its releases and all data of its volumes ({})?",
        project.name,
        project.namespace,
        non_empty_or(&names, "none")
    );
    if args.yes || print::confirm(&question, "nothing was deleted")? {
        Ok(claims)
    } else {
        Err(CliError::usage("nothing was deleted"))
    }
}
