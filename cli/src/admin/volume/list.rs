//! `skiff volume ls`: lists claims, their copies, the trash, unknown data and any warnings.

use serde_json::Value;
use skiff_api::json::{self, annotation, text};
use skiff_api::volume::inventory::{self, FORMER_ROLE, PURGE_AFTER, Role};
use skiff_api::volume::replicated::Record;
use skiff_api::volume::{self, BACKUP_EVERY, BACKUP_TO, COPY_OF, LAST_BACKUP_AT, TAKEN};
use skiff_api::{Kind, Millis, Reason, protocol};
use skiff_client::{ClientError, ListOptions, Request};

use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::table::{Table, non_empty_or};
use crate::output::{age, print};

pub(super) async fn run(cluster: &Cluster, namespace: Option<&str>) -> Result<(), CliError> {
    let all = &ListOptions::default();
    let claims = cluster
        .list(Kind::PersistentVolumeClaim, namespace, all)
        .await?;
    let volumes = volumes(cluster, namespace).await?;
    let mut table = Table::new(&[
        "CLAIM",
        "STATUS",
        "NODE",
        "USED",
        "CAPACITY",
        "BACKUP AGE",
        "SCHEDULE",
    ]);
    for claim in &claims {
        let bound = volumes.iter().find(|one| volume::are_bound(claim, one));
        table.row(row(claim, bound.unwrap_or(&Value::Null)));
    }
    print::text(&table.text(true))?;
    let is_shown = |one: &&Value| {
        let of = annotation(one, COPY_OF).split_once('/');
        of.is_some_and(|(of, _)| namespace.is_none_or(|only| only == of))
    };
    for table in unclaimed(volumes.iter().filter(is_shown))
        .iter()
        .filter(|table| !table.is_empty())
    {
        print::text(&format!("\n{}", table.text(true)))?;
    }
    for claim in &claims {
        if let Some(condition) =
            json::condition(claim, "NeedsAttention").filter(|one| text(one, "/status") == "True")
        {
            let message = text(condition, "/message");
            print::warning(&format!("{}: {message}", json::name(claim)));
        }
    }
    mention_cluster_backups(cluster).await;
    Ok(())
}

/// The table shows only the backups of single claims. Only administrators may read the cluster's schedules.
async fn mention_cluster_backups(cluster: &Cluster) {
    let schedules = cluster
        .client
        .json::<Vec<Value>>(Request::get(protocol::BACKUP_SCHEDULES))
        .await;
    if schedules.is_ok_and(|list| !list.is_empty()) {
        print::note(
            "The table leaves out the cluster's scheduled backups; see `skiff backup list`.",
        );
    }
}

/// The tables of copies, of the trash and of unknown data.
fn unclaimed<'a>(volumes: impl Iterator<Item = &'a Value>) -> [Table; 3] {
    let mut copies = Table::new(&["COPY", "OF", "NODE", "AGE", "DIRECTORY"]);
    let mut trash = Table::new(&[
        "TRASH",
        "OF",
        "NODE",
        "AGE",
        "USED",
        "PURGED IN",
        "DIRECTORY",
    ]);
    let mut unknown = Table::new(&["UNKNOWN", "OF", "NODE", "AGE", "WAS", "DIRECTORY"]);
    for one in volumes {
        let expiry = Millis::parse(annotation(one, PURGE_AFTER));
        let left = expiry.map_or("never".into(), |expiry| {
            age::human(expiry.since(age::now()))
        });
        let (table, details) = if Role::of(one).is_trash() {
            (&mut trash, vec![used(one), left])
        } else if Role::of(one) == Role::Unknown {
            (&mut unknown, vec![annotation(one, FORMER_ROLE).into()])
        } else {
            (&mut copies, Vec::new())
        };
        let age = match text(one, "/metadata/deletionTimestamp") {
            "" if inventory::is_missing(one) => "missing".into(),
            "" => age_of(one, TAKEN, "incomplete"),
            _ => "purging".into(),
        };
        let nodes = non_empty_or(&inventory::holders(one).join(","), "-").into();
        let start = vec![
            format!("pv/{}", json::name(one)),
            annotation(one, COPY_OF).into(),
            nodes,
            age,
        ];
        table.row(
            [
                start,
                details,
                vec![inventory::data_name(one).unwrap_or("-").into()],
            ]
            .concat(),
        );
    }
    [copies, trash, unknown]
}

fn used(volume: &Value) -> String {
    volume::used(volume).map_or("-".into(), |bytes| {
        format!("{}Mi", bytes.unsigned_abs().div_ceil(1 << 20))
    })
}

/// The volumes and copies of the namespace's claims. A user who may list PersistentVolumes needs no other permission,
/// and an older server offers nothing else.
async fn volumes(cluster: &Cluster, namespace: Option<&str>) -> Result<Vec<Value>, ClientError> {
    let request = Request::get(protocol::VOLUMES).query_opt("namespace", namespace);
    match cluster.client.json::<Value>(request).await {
        Ok(list) => Ok(json::items(&list, "/items").to_vec()),
        Err(error) if error.is(Reason::Forbidden) || error.is_not_found() => {
            let all = ListOptions::default();
            let listed = cluster.list(Kind::PersistentVolume, None, &all).await;
            listed.or(Err(error))
        }
        Err(error) => Err(error),
    }
}

fn row(claim: &Value, bound: &Value) -> Vec<String> {
    let phase = text(claim, "/status/phase");
    vec![
        format!("{}/{}", json::namespace(claim), json::name(claim)),
        Record::of(bound).map_or_else(
            || phase.into(),
            |record| format!("{phase}, {}", record.summary()),
        ),
        super::replicated::nodes(bound).unwrap_or_else(|| "-".into()),
        used(bound),
        non_empty_or(text(bound, "/spec/capacity/storage"), "-").into(),
        age_of(bound, LAST_BACKUP_AT, "-"),
        match annotation(bound, BACKUP_EVERY) {
            "" => "-".into(),
            _ if volume::node(bound)
                .is_some_and(|own| annotation(bound, BACKUP_TO) == format!("node/{own}")) =>
            {
                "FAILING: to its own node".into()
            }
            every => format!("every {every} to {}", annotation(bound, BACKUP_TO)),
        },
    ]
}

fn age_of(volume: &Value, key: &str, none: &str) -> String {
    match annotation(volume, key) {
        "" => none.into(),
        time => age::since(time, age::now()),
    }
}
