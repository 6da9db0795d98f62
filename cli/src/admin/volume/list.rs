//! `skiff volume ls`: lists claims, their copies and any warnings.

use serde_json::Value;
use skiff_api::Kind;
use skiff_api::json::{self, annotation, text};
use skiff_api::volume::{self, BACKUP_EVERY, BACKUP_TO, COPY_OF, LAST_BACKUP_AT, TAKEN};
use skiff_client::ListOptions;

use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::table::Table;
use crate::output::{age, print};

pub(super) async fn run(cluster: &Cluster, namespace: Option<&str>) -> Result<(), CliError> {
    let (client, all) = (&cluster.client, &ListOptions::default());
    let claims = client
        .list::<Value>(Kind::PersistentVolumeClaim, namespace, all)
        .await?
        .items;
    let volumes = client
        .list::<Value>(Kind::PersistentVolume, None, all)
        .await?
        .items;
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
    let mut copies = Table::new(&["COPY", "OF", "NODE", "AGE"]);
    for copy in &volumes {
        let of = annotation(copy, COPY_OF);
        if of
            .split_once('/')
            .is_some_and(|(its, _)| namespace.is_none_or(|only| only == its))
        {
            let (name, node) = (
                format!("pv/{}", json::name(copy)),
                volume::node(copy).unwrap_or("-"),
            );
            copies.row(vec![
                name,
                of.into(),
                node.into(),
                age_of(copy, TAKEN, "incomplete"),
            ]);
        }
    }
    if !copies.is_empty() {
        print::text(&format!("\n{}", copies.text(true)))?;
    }
    for claim in &claims {
        if let Some(condition) =
            json::condition(claim, "NeedsAttention").filter(|one| text(one, "/status") == "True")
        {
            print::warning(&format!(
                "{}: {}",
                json::name(claim),
                text(condition, "/message")
            ));
        }
    }
    Ok(())
}

fn row(claim: &Value, bound: &Value) -> Vec<String> {
    let used =
        volume::used(bound).map(|bytes| format!("{}Mi", bytes.unsigned_abs().div_ceil(1 << 20)));
    vec![
        format!("{}/{}", json::namespace(claim), json::name(claim)),
        text(claim, "/status/phase").into(),
        volume::node(bound).unwrap_or("-").into(),
        used.unwrap_or_else(|| "-".into()),
        json::at(bound, "/spec/capacity/storage")
            .as_str()
            .unwrap_or("-")
            .into(),
        age_of(bound, LAST_BACKUP_AT, "-"),
        match annotation(bound, BACKUP_EVERY) {
            "" => "-".into(),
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
