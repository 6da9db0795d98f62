//! `skiff compose import`: copies a project's volumes and directories into its claims. It changes nothing in the user's
//! Docker, apart from a temporary image and container.

mod plan;

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_engine::policy::volume::SELECTED_NODE;
use skiff_objects::AnyObject as _;
use skiff_operations::data::Session;
use skiff_operations::data::replace::{Goal, NewData, Pods, Replaced, Replacement};
use skiff_operations::data::restore::{Scope, check_users};
use skiff_operations::objects::write::{Desired, Reach};
use skiff_operations::release::{Leases, Stored};

use self::plan::{Import, Plan};
use super::directories::Moves;
use super::packer::Packer;
use super::{claims, hostnames};
use crate::args::ImportArgs;
use crate::client::connect::Cluster;
use crate::compose::convert::Conversion;
use crate::compose::project::Project;
use crate::compose::{marks, placement};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::operation;

/// The annotation of a claim that an import has created.
const IMPORTED: &str = "compose.skiff.io/imported";

/// Whether a claim still waits for the data of an import.
pub(in crate::compose) fn is_unfinished(claim: &Value) -> bool {
    claim.metadata().annotations().has(IMPORTED) && skiff_api::volume::volume_ref(claim).is_none()
}

/// Refuses to give such a claim an empty volume.
pub(in crate::compose) fn check_finished(
    conversion: &Conversion,
    claims: &[Value],
) -> Result<(), CliError> {
    let is_wanted = |claim: &&Value| {
        conversion.shared.iter().any(|wanted| json::name(wanted) == json::name(claim))
    };
    match claims.iter().filter(is_wanted).find(|claim| is_unfinished(claim)) {
        Some(claim) => Err(CliError::Usage(format!(
            "the import of the volume {} has not finished; repeat `skiff compose import`, or pass --start-empty to `up`",
            json::name(claim)
        ))),
        None => Ok(()),
    }
}

/// Runs `skiff compose import`.
pub(crate) async fn run(cluster: &Cluster, args: &ImportArgs) -> Result<(), CliError> {
    let project = crate::compose::variables::read_project(cluster, &args.target.project).await?;
    let deployed = marks::project(cluster, &project.id);
    let basis = Box::pin(deployed.preview()).await?;
    let asked = placement::Asked {
        node: args.target.node.as_deref(),
        is_import: true,
        ..placement::Asked::default()
    };
    let known = placement::target(cluster, &project, &basis, asked).await?;
    let plan = plan::find(&project, &project.check(&known)?, &args.names).await?;
    if plan.imports.is_empty() && plan.moves.is_empty() {
        let name = &project.id.name;
        return Err(CliError::Failed(format!("Docker has no volume of the project {name}")));
    }
    // A user who may not restore fails here, before anything is created.
    cluster.list(Kind::PersistentVolume, None, &Default::default()).await?;
    if let Some(namespace) = super::missing_namespace(cluster).await? {
        namespace.write(&cluster.client, Reach::Store).await?;
    }
    let session = operation::session(cluster);
    let scope =
        Scope::Project { namespace: cluster.namespace.clone(), name: deployed.name.clone() };
    let leases = Box::pin(Leases::take(&session, &scope, args.timeout)).await?;
    let imported = async {
        let live = deployed.objects().await?;
        let moved = plan
            .moves
            .iter()
            .map(|(path, claim)| (path.clone(), json::name(claim).to_owned()))
            .collect();
        let node = known.node.as_deref();
        let moves = Moves {
            project: &project.id,
            node: node.unwrap_or_default(),
            claims: &moved,
            live: &live,
        };
        let mut replacement = replacement(cluster, &plan, &live, node, args).await?;
        replacement.leases = leases.ids();
        let mut on_node = Vec::new();
        if !moved.is_empty() {
            moves.check_others(cluster).await?;
            on_node = moves.add_to(cluster, &mut replacement).await?;
        }
        create_claims(cluster, &project, &plan).await?;
        let replaced = Box::pin(copy(&session, &plan.imports, &on_node, &replacement)).await?;
        for Import { claim, source, .. } in &plan.imports {
            print::line(&format!("{} is imported from {source}", json::name(claim)))?;
        }
        moves.announce();
        session.name_former_data(&replaced);
        Ok(session.until_restarted(&replaced, args.timeout).await?)
    };
    let imported = Box::pin(imported).await;
    leases.free().await;
    imported
}

/// The part for Docker's data. Refuses data that would be replaced by surprise, and a pod that would stay stopped.
async fn replacement(
    cluster: &Cluster,
    plan: &Plan,
    live: &[Stored],
    node: Option<&str>,
    args: &ImportArgs,
) -> Result<Replacement, CliError> {
    let pods = if args.replace { Pods::Users } else { Pods::Refuse };
    let mut replacement = Replacement { pods, timeout: args.timeout, ..Replacement::default() };
    for Import { source, claim, hostnames } in &plan.imports {
        let claim = cluster.key(Kind::PersistentVolumeClaim, json::name(claim));
        let stored = cluster.client.get_opt::<Value>(&claim).await?;
        let is_bound = stored.as_ref().and_then(skiff_api::volume::volume_ref).is_some();
        if is_bound && !args.replace {
            return Err(CliError::Usage(format!(
                "the volume {} already has data; name only the volumes and directories that you want, or pass --replace, which imports {source} in its place and keeps that data",
                claim.name
            )));
        }
        if is_bound {
            check_users(&operation::session(cluster), &claim, true, &[]).await?;
        }
        replacement.writes.extend(hostnames::writes(cluster, &claim, hostnames, live));
        let node = if is_bound { None } else { node.map(str::to_owned) };
        replacement.claims.push(NewData { claim, node, goal: Goal::Restore });
    }
    Ok(replacement)
}

async fn create_claims(cluster: &Cluster, project: &Project, plan: &Plan) -> Result<(), CliError> {
    let claims = plan.imports.iter().map(|import| &import.claim).chain(plan.moves.values());
    for mut claim in
        marks::desired(&project.id, &cluster.namespace, &claims.cloned().collect::<Vec<_>>())
    {
        claim.value.metadata_mut().annotations_mut().insert(IMPORTED, "true");
        create_unbound(cluster, &claim).await?;
    }
    Ok(())
}

/// Creates a claim that waits for its data, unless it exists.
pub(super) async fn create_unbound(cluster: &Cluster, claim: &Desired) -> Result<(), CliError> {
    if cluster.client.get_opt::<Value>(&claim.key).await?.is_none() {
        // With a selected node, the claim would get an empty volume first.
        let mut claim = claim.clone();
        claim.value.metadata_mut().annotations_mut().remove(SELECTED_NODE);
        claim.write(&cluster.client, Reach::Store).await?;
    }
    Ok(())
}

/// The replacement's claims are those of `imports`, and then those of `on_node`.
async fn copy(
    session: &Session,
    imports: &[Import],
    on_node: &[(Key, String)],
    replacement: &Replacement,
) -> Result<Vec<Replaced>, CliError> {
    let packer = &if imports.is_empty() { None } else { Some(Packer::load(session).await?) };
    let fill = |index: usize, copy: String| async move {
        if let Some((packer, Import { source, .. })) = packer.as_ref().zip(imports.get(index)) {
            session.note(format!("Copying {source}..."));
            packer.copy(&session.client, source, &format!("pv/{copy}")).await?;
        } else if let Some((claim, from)) = on_node.get(index - imports.len()) {
            claims::fill(session, claim, from, &copy).await?;
        }
        Ok::<_, CliError>(())
    };
    let copied = Box::pin(session.replace_data(replacement, fill)).await;
    if let Some(packer) = packer {
        packer.remove().await;
    }
    Ok(copied?.1)
}
