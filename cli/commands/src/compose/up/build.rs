//! `skiff compose build`: builds images for the cluster's platform, and keeps them in this machine's Docker. It changes
//! nothing in the cluster.

use super::docker::{docker, run as run_docker};
use super::images::{Images, build_order};
use crate::args::BuildArgs;
use crate::client::connect::Cluster;
use crate::compose::convert::Destination;
use crate::compose::{marks, text, variables};
use crate::output::error::CliError;
use crate::output::print;

pub(crate) async fn run(cluster: &Cluster, args: &BuildArgs) -> Result<(), CliError> {
    let project = variables::read_project(cluster, &args.of.project).await?;
    let known = Destination {
        is_up: true,
        selected: text::names(&args.of.services),
        ..Destination::default()
    };
    let draft = project.check(&known)?;
    let order = build_order(&draft.steps)?;
    let mut wanted = known.selected;
    for (step, build) in order.iter().rev() {
        if args.of.services.is_empty() || args.with_dependencies || wanted.contains(&step.unit.name)
        {
            wanted.insert(step.unit.name.clone());
            wanted.extend(build.bases.iter().map(|(_, service)| service.clone()));
        }
    }
    let basis = Box::pin(marks::project(cluster, &project.id).preview()).await?;
    let mut images = Images::new(cluster, &project, &basis);
    for (step, build) in order {
        let service = &step.unit.name;
        if !wanted.contains(service) {
            continue;
        }
        let mut build = build.clone();
        build.flags.extend(flags(args));
        let (_, local) = images.build(step, &build, &draft).await?;
        local.keep(&build).await?;
        if args.push && build.is_named {
            let failure = format!("cannot push {}", build.tag);
            run_docker(&mut docker(&["push", "--", &build.tag]), &failure).await?;
        }
        print::line(&format!("{service} is built; `skiff compose up` deploys it"))?;
    }
    Ok(())
}

/// The flags for `docker build`.
fn flags(args: &BuildArgs) -> Vec<String> {
    let mut flags = Vec::new();
    flags.extend(args.arguments.iter().map(|pair| format!("--build-arg={pair}")));
    flags.extend(args.ssh.iter().map(|id| format!("--ssh={id}")));
    flags.extend(args.builder.iter().map(|name| format!("--builder={name}")));
    if args.no_cache {
        flags.push("--no-cache".to_owned());
    }
    if args.pull {
        flags.push("--pull".to_owned());
    }
    flags
}
