//! `skiff releases`: prints the record of a project's releases.

use serde_json::json;
use skiff_operations::release::Project;
use skiff_records::points::ReleasePoint;
use skiff_records::release::Release;

use super::project::{self, ProjectName};
use super::{deploy, marks, text};
use crate::args::{Connection, ProjectArgs, ReleasesArgs};
use crate::client::connect::{self, Cluster};
use crate::output::error::CliError;
use crate::output::table::{Table, non_empty_or};
use crate::output::{age, print};

/// Runs `skiff releases`.
pub(crate) async fn run(connection: &Connection, args: &ReleasesArgs) -> Result<(), CliError> {
    let cluster = connect::connect(&super::in_namespace(connection, &ProjectArgs::default()))?;
    let project = find(&cluster, args.project_name.as_deref()).await?;
    let mut record = project.releases().await?;
    let current = record.current().map(|release| release.number);
    let state = project.standing(&record).await?;
    if let Some(number) = args.number {
        record.items.retain(|release| release.number == number);
        if record.items.is_empty() {
            let name = &project.name;
            return Err(CliError::Usage(format!("project {name} has no release {number}")));
        }
    }
    // Only who may release the project can ask.
    let points = project.restore_points().await.ok();
    let has_point =
        |release: &Release| points.iter().flatten().any(|point| point.before == release.into());
    let daily: Vec<_> = points.iter().flatten().filter(|point| point.is_daily).collect();
    if let Some(format) = args.output {
        let entry = |point: &&ReleasePoint| {
            let claims: Vec<_> = point.claims.keys().collect();
            json!({"time": point.time, "claims": claims})
        };
        let daily = points.is_some().then(|| daily.iter().map(entry).collect::<Vec<_>>());
        let with_points = record.items.iter().filter(|release| has_point(release));
        let with_points =
            points.is_some().then(|| with_points.map(|release| release.number).collect::<Vec<_>>());
        let document = json!({"project": project.name, "current": current, "state": state, "items": record.items, "restorePoints": with_points, "dailyPoints": daily});
        return print::document(format, &document);
    }
    let mut table = Table::new(&["RELEASE", "COMMIT", "BY", "AGE", "OUTCOME"]);
    for release in &record.items {
        table.row(vec![
            release.number.to_string(),
            non_empty_or(&release.source.short(), "<none>").to_owned(),
            non_empty_or(&release.user, "<unknown>").to_owned(),
            age::since(&release.time, age::now()),
            release.describe((Some(release.number) == current).then_some(state)),
        ]);
    }
    let none =
        format!("Project {} has no release in namespace {}", project.name, project.namespace);
    print::table(&table, &none)?;
    let numbers = record
        .items
        .iter()
        .filter(|release| has_point(release))
        .map(|release| release.number.to_string())
        .collect::<Vec<_>>()
        .join(", ");
    if !numbers.is_empty() {
        print::note(&format!("Restore points hold the data from before release {numbers}."));
    }
    print_daily(&daily);
    match args.number.and(record.items.first()) {
        Some(release) => print_details(release),
        None => Ok(()),
    }
}

fn print_daily(daily: &[&ReleasePoint]) {
    if !daily.is_empty() {
        print::note("Daily restore points, for `skiff rollback --with-data --at TIME`:");
    }
    for point in daily {
        print::note(&format!("  {}, {} ago", point.time, age::since(&point.time, age::now())));
    }
}

fn print_details(release: &Release) -> Result<(), CliError> {
    if !release.message.is_empty() {
        print::line(&format!("\n{}", release.message))?;
    }
    if !release.images.is_empty() {
        print::line("\nImages:")?;
    }
    for (service, image) in &release.images {
        print::line(&format!("  {service}: {}", image.name))?;
    }
    for migration in &release.migrations {
        print::line(&format!("\n{}:", migration.describe()))?;
        for line in migration.output.lines() {
            print::line(&format!("  {line}"))?;
        }
    }
    Ok(())
}

/// The named project, else that of the current directory, else the only one in the namespace.
pub(super) async fn find(cluster: &Cluster, named: Option<&str>) -> Result<Project, CliError> {
    if let Some(name) = named.filter(|name| !name.is_empty()) {
        return Ok(marks::project(cluster, &ProjectName::new(name, name)));
    }
    let here = std::env::current_dir().unwrap_or_default();
    let known = Project::all_in(&cluster.client, &cluster.namespace).await?;
    let deployed = deploy::default_name(&here).filter(|name| known.contains(&text::label(name)));
    let has_file =
        |dir: &std::path::Path| project::NAMES.iter().any(|name| dir.join(name).is_file());
    let name = match (deployed, known.as_slice()) {
        (Some(name), _) if !has_file(&here) => ProjectName::new(&name, &name),
        _ if here.ancestors().any(has_file) => ProjectName::of(&ProjectArgs::default())?,
        (_, [only]) => ProjectName::new(only, only),
        _ => {
            return Err(CliError::Usage(format!(
                "name the project with -p; those with releases in namespace {} are: {}",
                cluster.namespace,
                non_empty_or(&known.join(", "), "none")
            )));
        }
    };
    Ok(marks::project(cluster, &name))
}
