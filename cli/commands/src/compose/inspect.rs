//! `skiff compose logs`, `exec` and `cp`: the commands of those names for the services of a project.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};

use clap::{Args, Command};
use skiff_api::Kind;
use skiff_client::ListOptions;
use skiff_objects::{Pod, Workload};
use skiff_operations::release::Stored;
use skiff_streams::Overrides;

use super::project::ProjectName;
use super::{deploy, marks, text};
use crate::args::{
    ComposeCopyArgs, ComposeExecArgs, ComposeLogsArgs, CopyArgs, LogsArgs, ProjectArgs,
    ServiceCommand,
};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs;

/// The workloads of a project, and those that a command concerns.
pub(super) struct Deployed {
    pub id: ProjectName,
    pub all: Vec<Stored>,
    pub names: BTreeSet<String>,
}

impl Deployed {
    /// Selects the named services, or all, whether or not they are deployed.
    pub(super) async fn read(
        cluster: &Cluster,
        project: &ProjectArgs,
        services: &[String],
    ) -> Result<Self, CliError> {
        let id = ProjectName::of(project)?;
        let all = marks::project(cluster, &id).workloads().await?;
        let names = match services {
            [] => all.iter().map(|(key, _)| key.name.to_string()).collect(),
            _ => text::names(services),
        };
        Ok(Self { id, all, names })
    }

    /// Like [`Self::read`], but fails unless they are deployed.
    pub(super) async fn find(
        cluster: &Cluster,
        project: &ProjectArgs,
        services: &[String],
    ) -> Result<Self, CliError> {
        let deployed = Self::read(cluster, project, services).await?;
        deployed.check(cluster)?;
        Ok(deployed)
    }

    pub(super) fn check(&self, cluster: &Cluster) -> Result<(), CliError> {
        let exists = |name: &&String| self.all.iter().any(|(key, _)| *key.name == ***name);
        let unknown = self.names.iter().find(|name| !exists(name));
        if !self.all.is_empty() && unknown.is_none() {
            return Ok(());
        }
        let what = unknown.map_or("services".to_owned(), |name| format!("service {name}"));
        let (project, namespace) = (&self.id.name, &cluster.namespace);
        let hint = if namespace == "all" || namespace.parse::<u32>().is_ok() {
            "; -n names the namespace, and --tail the number of lines"
        } else {
            ""
        };
        Err(CliError::Usage(format!(
            "project {project} has no {what} in namespace {namespace}{hint}"
        )))
    }

    /// Whether the command concerns a whole project that is down. Docker's `ps` and `stop` succeed then; this says why
    /// nothing happens.
    pub(super) fn note_if_down(&self, cluster: &Cluster) -> bool {
        if self.names.is_empty() {
            print::note(&format!(
                "Project {} has no services in namespace {}.",
                self.id.name, cluster.namespace
            ));
        }
        self.names.is_empty()
    }

    pub(super) fn selected(&self) -> impl Iterator<Item = &Stored> {
        self.all.iter().filter(|(key, _)| self.names.contains(&*key.name))
    }

    /// The label selector of the selected services' pods.
    pub(super) fn selector(&self) -> String {
        let names: Vec<&str> = self.selected().map(|(key, _)| &*key.name).collect();
        format!("app in ({})", names.join(","))
    }

    /// The names of the selected services' running pods, or only that with a number.
    async fn replicas(
        &self,
        cluster: &Cluster,
        index: Option<usize>,
    ) -> Result<Vec<String>, CliError> {
        let mut found = Vec::new();
        for service in &self.names {
            let mut pods = pods(cluster, service).await?;
            pods.retain(|pod| {
                pod.status().phase() == "Running" && pod.metadata().deletion_timestamp().is_none()
            });
            let is_chosen = |(at, _): &(usize, &Pod)| index.is_none_or(|index| index == at + 1);
            let chosen = pods.iter().enumerate().filter(is_chosen);
            let before = found.len();
            found.extend(chosen.map(|(_, pod)| pod.metadata().name().to_owned()));
            if found.len() == before {
                return Err(CliError::Usage(format!(
                    "{service} has {} running replicas",
                    pods.len()
                )));
            }
        }
        Ok(found)
    }
}

/// The pods of a service, in the order of their names.
pub(super) async fn pods(cluster: &Cluster, service: &str) -> Result<Vec<Pod>, CliError> {
    let own = ListOptions::labels(format!("app={service}"));
    Ok(cluster.list_as(Kind::Pod, Some(&cluster.namespace), &own).await?)
}

pub(super) async fn logs(cluster: &Cluster, args: &ComposeLogsArgs) -> Result<(), CliError> {
    let deployed = Deployed::find(cluster, &args.of.project, &args.of.services).await?;
    let target = match args.replica.index {
        None => format!("--selector={}", deployed.selector()),
        Some(_) if deployed.names.len() > 1 => {
            return Err(CliError::usage("--index needs one service"));
        }
        index => deployed.replicas(cluster, index).await?.concat(),
    };
    let args = LogsArgs {
        follow: args.follow,
        tail: args.tail.or(Some(-1)),
        since: args.since,
        until: args.until,
        deleted: args.since.or(args.until).is_some(),
        timestamps: args.timestamps,
        prefix: !args.no_log_prefix,
        ..parse(&[&target])?
    };
    Box::pin(verbs::logs::show(cluster, &args)).await
}

pub(super) async fn exec(cluster: &Cluster, args: &ComposeExecArgs) -> Result<(), CliError> {
    let (service, command) = service_and_command(&args.of);
    let deployed = Deployed::find(cluster, &args.of.project, service).await?;
    let (Some((key, workload)), [_, ..]) = (deployed.selected().next(), command) else {
        return Err(CliError::usage("specify a command after the service"));
    };
    if key.kind == Kind::CronJob {
        let name = &key.name;
        return Err(CliError::Usage(format!(
            "{name} runs only on its schedule; use `skiff compose run {name}`"
        )));
    }
    // A pod that is starting or being replaced is waited for.
    let is_stopped = key.kind == Kind::Deployment && Workload::of(workload).spec().replicas() == 0;
    let pods = pods(cluster, &key.name).await?;
    if is_stopped || !pods.is_empty() && pods.iter().all(|pod| pod.status().phase() == "Succeeded")
    {
        return Err(CliError::Usage(format!("service {} is not running", key.name)));
    }
    let target = match args.replica.index {
        None => resource::display(key.kind, &key.name),
        index => deployed.replicas(cluster, index).await?.concat(),
    };
    let streams = if wants_terminal(&args.of) { "-qit" } else { "-qi" };
    let variables = deploy::given_variables(&args.of.env)?;
    let overrides = Overrides {
        user: args.of.user.clone(),
        workdir: args.of.workdir.clone(),
        env: variables.iter().map(|(name, value)| format!("{name}={value}")).collect(),
    };
    verbs::session::exec::run_with(cluster, &parse(&[streams, &target])?, command, overrides).await
}

/// As under Docker, a file goes to each replica, and comes from the first.
pub(super) async fn copy(cluster: &Cluster, args: &ComposeCopyArgs) -> Result<(), CliError> {
    use verbs::session::copy::{in_pod, run};
    if args.from == "-" || args.to == "-" {
        return Err(CliError::usage(
            "archives are not supported; pipe them through `skiff compose exec SERVICE tar`",
        ));
    }
    let is_download = in_pod(&args.from).is_some();
    let Some((service, path)) = in_pod(&args.from).xor(in_pod(&args.to)) else {
        return Err(CliError::usage("specify one local path and one SERVICE:PATH"));
    };
    let deployed = Deployed::find(cluster, &args.project, &[service.to_owned()]).await?;
    let index = args.replica.index.or(is_download.then_some(1));
    for pod in deployed.replicas(cluster, index).await? {
        let mut copy = CopyArgs {
            from: args.from.clone(),
            to: args.to.clone(),
            container: None,
            no_preserve: !args.archive,
        };
        *(if is_download { &mut copy.from } else { &mut copy.to }) = format!("{pod}:{path}");
        run(cluster, &copy).await?;
    }
    Ok(())
}

pub(super) fn wants_terminal(args: &ServiceCommand) -> bool {
    !args.no_tty && io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// The first word, which names the service, and the command.
pub(super) fn service_and_command(args: &ServiceCommand) -> (&[String], &[String]) {
    match args.words.split_at_checked(1).unwrap_or_default() {
        (service, [separator, command @ ..]) if separator == "--" => (service, command),
        words => words,
    }
}

/// The arguments of another command, with its defaults.
pub(super) fn parse<T: Args>(words: &[&str]) -> Result<T, CliError> {
    let command = T::augment_args(Command::new("skiff").no_binary_name(true));
    let parsed = command.try_get_matches_from(words).and_then(|found| T::from_arg_matches(&found));
    parsed.map_err(|error| CliError::Usage(error.to_string()))
}
