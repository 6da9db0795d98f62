//! `skiff volume ls`: lists claims, their copies, the trash, unknown data and any warnings.

use serde_json::Value;
use skiff_api::Kind;
use skiff_api::json::{self, annotation};
use skiff_api::volume::inventory::{self, FORMER_ROLE, Role};
use skiff_api::volume::replicated::Record;
use skiff_api::volume::{self, BACKUP_EVERY, BACKUP_TO, COPY_OF, TAKEN};
use skiff_client::ListOptions;
use skiff_engine::policy::backup::points::{Point, SCHEDULE, Standing};
use skiff_objects::{AnyObject as _, PersistentVolume, PersistentVolumeClaim, settings};
use skiff_operations::data::catalog::{self, Catalog};

use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::table::{Table, non_empty_or};
use crate::output::{age, print};

pub(super) async fn run(cluster: &Cluster, namespace: Option<&str>) -> Result<(), CliError> {
    let all = &ListOptions::default();
    let claims = cluster.list(Kind::PersistentVolumeClaim, namespace, all).await?;
    let Catalog { volumes, points } = catalog::read(&cluster.client, namespace).await?;
    let mut table =
        Table::new(&["CLAIM", "STATUS", "NODE", "USED", "CAPACITY", "BACKUP AGE", "SCHEDULE"]);
    for claim in &claims {
        let bound = volumes.iter().find(|volume| volume::are_bound(claim, volume));
        table.row(row(
            PersistentVolumeClaim::of(claim),
            bound.unwrap_or(&PersistentVolume::default()),
            &points,
        ));
    }
    print::text(&table.text(true))?;
    let is_shown = |volume: &&PersistentVolume| {
        let of = annotation(volume, COPY_OF).split_once('/');
        of.is_some_and(|(of, _)| namespace.is_none_or(|only| only == of))
    };
    for table in
        unclaimed(volumes.iter().filter(is_shown), &points).iter().filter(|table| !table.is_empty())
    {
        print::text(&format!("\n{}", table.text(true)))?;
    }
    for claim in &claims {
        if let Some(condition) =
            claim.condition("NeedsAttention").filter(|condition| condition.status() == "True")
        {
            let message = condition.message();
            print::warning(&format!("{}: {message}", json::name(claim)));
        }
    }

    Ok(())
}

/// The tables of copies, of the trash and of unknown data.
fn unclaimed<'a>(
    volumes: impl Iterator<Item = &'a PersistentVolume>,
    points: &[Point],
) -> [Table; 3] {
    let mut copies = Table::new(&["COPY", "OF", "NODE", "AGE", "DIRECTORY"]);
    let mut trash = Table::new(&["TRASH", "OF", "NODE", "AGE", "USED", "PURGED IN", "DIRECTORY"]);
    let mut unknown = Table::new(&["UNKNOWN", "OF", "NODE", "AGE", "WAS", "DIRECTORY"]);
    for volume in volumes {
        let expiry = settings::PURGE_AFTER.given(volume);
        let left = expiry.map_or("never".into(), |expiry| age::human(expiry.since(age::now())));
        let (table, details) = if Role::of(volume).is_trash() {
            (&mut trash, vec![used(volume), left])
        } else if Role::of(volume) == Role::Unknown {
            (&mut unknown, vec![former_role(volume, points)])
        } else {
            (&mut copies, Vec::new())
        };
        let age = match volume.metadata().deletion_timestamp_text() {
            "" if inventory::is_missing(volume) => "missing".into(),
            "" if volume::is_incomplete(volume) => "incomplete".into(),
            "" => age::since(annotation(volume, TAKEN), age::now()),
            _ => "purging".into(),
        };
        let nodes = non_empty_or(&inventory::holders(volume).join(","), "-").into();
        let start = vec![
            format!("pv/{}", json::name(volume)),
            annotation(volume, COPY_OF).into(),
            nodes,
            age,
        ];
        table.row(
            [start, details, vec![inventory::data_name(volume).unwrap_or("-").into()]].concat(),
        );
    }
    [copies, trash, unknown]
}

fn former_role(volume: &Value, points: &[Point]) -> String {
    let location = format!("pv/{}", json::name(volume));
    let is_outdated =
        |point: &Point| point.location == location && point.standing == Standing::Outdated;
    let note = if points.iter().any(is_outdated) { ",outdated" } else { "" };
    format!("{}{note}", annotation(volume, FORMER_ROLE))
}

fn used(volume: &Value) -> String {
    volume::used(volume)
        .map_or("-".into(), |bytes| format!("{}Mi", bytes.unsigned_abs().div_ceil(1 << 20)))
}

fn row(claim: &PersistentVolumeClaim, bound: &PersistentVolume, points: &[Point]) -> Vec<String> {
    let name = format!("{}/{}", json::namespace(claim), json::name(claim));
    let is_backup = |point: &&Point| point.claim == name && point.role == Role::Backup;
    let backups: Vec<_> = points.iter().filter(is_backup).collect();
    let newest = backups.iter().find(|point| point.standing != Standing::OnRequest);
    let phase = claim.status().phase();
    vec![
        name,
        Record::of(bound)
            .map_or_else(|| phase.into(), |record| format!("{phase}, {}", record.summary())),
        skiff_operations::data::nodes_of(bound).unwrap_or_else(|| "-".into()),
        used(bound),
        non_empty_or(bound.spec().capacity().text("storage"), "-").into(),
        newest.map_or("-".into(), |point| age::since(&point.taken, age::now())),
        non_empty_or(&schedules(bound, &backups).join(", "), "-").into(),
    ]
}

/// A volume's own schedule, and those that have saved its claim.
fn schedules(bound: &Value, backups: &[&Point]) -> Vec<String> {
    let mut all: Vec<_> = backups.iter().map(|point| point.location.clone()).collect();
    all.retain(|location| location.starts_with(SCHEDULE));
    let to = annotation(bound, BACKUP_TO);
    let is_own_node = volume::node(bound).is_some_and(|own| to == format!("node/{own}"));
    match annotation(bound, BACKUP_EVERY) {
        "" => {}
        _ if is_own_node => all.push("FAILING: to its own node".into()),
        every => all.push(format!("every {every} to {to}")),
    }
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_schedule_of_a_claim_is_shown() {
        let claim = json!({"metadata": {"namespace": "d", "name": "c"}});
        let bound = json!({"metadata": {"annotations": {BACKUP_EVERY: "1h", BACKUP_TO: "node/n"}}});
        let points = ["schedule/weekly", "pv/copy", "schedule/daily"].map(|location| Point {
            claim: "d/c".into(),
            location: location.into(),
            role: Role::Backup,
            taken: String::new(),
            node: None,
            standing: Standing::Eligible,
        });
        let shown = row(
            skiff_objects::PersistentVolumeClaim::of(&claim),
            skiff_objects::PersistentVolume::of(&bound),
            &points,
        )
        .pop()
        .unwrap();
        assert_eq!(shown, "every 1h to node/n, schedule/daily, schedule/weekly");
        assert_eq!(
            row(
                skiff_objects::PersistentVolumeClaim::of(&claim),
                skiff_objects::PersistentVolume::of(&Value::Null),
                &[]
            )
            .pop()
            .unwrap(),
            "-"
        );
    }
}
