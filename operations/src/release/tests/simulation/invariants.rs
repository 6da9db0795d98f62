//! What must hold in every simulated sequence.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::Kind;
use skiff_engine::policy::release::{Action, Standing};
use skiff_objects::{AnyObject as _, Pod};

use super::cluster::{Cluster, image_of};
use crate::release::{Aftermath, Failure, Return};

/// What a command has named.
#[derive(Debug)]
pub(super) struct Promise {
    /// `None` if it removes the services.
    pub(super) image: Option<String>,
    pub(super) data: Option<Vec<String>>,
}

/// The service and the image of each ready pod.
fn serving(cluster: &Cluster) -> BTreeSet<(String, String)> {
    cluster
        .list(Kind::Pod)
        .iter()
        .filter(|pod| Pod::of(pod).is("Ready") && !pod.metadata().has_deletion_timestamp())
        .map(|pod| (pod.metadata().labels().text("app").to_owned(), image_of(pod)))
        .filter(|(service, _)| service != "migrate")
        .collect()
}

fn all_services(image: Option<&String>) -> BTreeSet<(String, String)> {
    image
        .into_iter()
        .flat_map(|image| ["web", "worker"].map(|service| (service.to_owned(), image.clone())))
        .collect()
}

fn current_image(cluster: &Cluster) -> Option<String> {
    Some(cluster.record().current()?.images["web"].name.clone())
}

/// Success means that the named code and data run. A release that is taken back leaves the current one running.
pub(super) fn command_ends(
    cluster: &Cluster,
    promise: &Promise,
    result: &Result<Return, Box<Failure>>,
) {
    match result {
        Ok(Return::Nothing) => {}
        Ok(Return::To(_) | Return::Removal) => {
            assert_eq!(serving(cluster), all_services(promise.image.as_ref()), "the named code");
            assert!(
                promise.data.as_ref().is_none_or(|data| *data == cluster.data),
                "the named data"
            );
        }
        Err(failure) => {
            assert!(!matches!(failure.aftermath, Aftermath::NotTakenBack(_)), "{failure:?}");
            if matches!(failure.aftermath, Aftermath::TakenBack { .. }) {
                assert_eq!(
                    serving(cluster),
                    all_services(current_image(cluster).as_ref()),
                    "taken back"
                );
            }
        }
    }
}

/// A migration runs at most once, and after the first release only with a point of the data before it.
pub(super) fn migration_starts(cluster: &mut Cluster, image: &str) {
    assert!(
        !cluster.history.migrations.iter().any(|earlier| earlier == image),
        "{image} runs twice"
    );
    cluster.history.migrations.push(image.to_owned());
    let record = cluster.record();
    let is_own = |release: &&skiff_engine::policy::release::Release| {
        release.images.get("migrate").is_some_and(|own| own.name == image)
    };
    let release = record.items.iter().find(is_own).unwrap();
    assert!(!release.migrations.is_empty(), "{image} is not recorded");
    if record.current().is_some() {
        assert!(cluster.points.before(release.into()).is_some(), "{image} has no point");
        assert_eq!(cluster.saved[&release.number], cluster.data, "the point of {image}");
        cluster.history.clean_point.get_or_insert(release.into());
    }
}

/// A migration is never ended while it runs.
pub(super) fn may_be_deleted(object: &Value) {
    let is_running = Pod::of(object).status().phase() == "Running";
    assert!(object.metadata().name() != "migrate" || !is_running, "{} is ended", image_of(object));
}

/// No command undoes a release that has ended after the command began.
pub(super) fn undoes_nothing_newer(cluster: &Cluster, began: u64) {
    let newer = cluster.history.successes.iter().find(|(_, revision)| **revision > began);
    assert_eq!(newer, None, "a newer release is undone");
}

/// Without a command, the project runs unless its version is broken, the record tells the truth, and the data from
/// before the failed migrations can be had.
pub(super) fn at_rest(cluster: &Cluster) {
    let basis = cluster.basis();
    let serving = serving(cluster);
    for deployment in cluster.list(Kind::Deployment) {
        let own = (deployment.metadata().name().to_owned(), image_of(&deployment));
        assert!(own.1.ends_with("NoBoot") || serving.contains(&own), "{own:?} is down");
    }
    assert!(
        basis.record.items.iter().all(|release| release.action != Action::Adopted),
        "nobody else writes"
    );
    if basis.standing() == Standing::Current {
        assert_eq!(serving, all_services(current_image(cluster).as_ref()), "the current release");
    }
    if let Some(clean) = cluster.history.clean_point {
        assert!(
            cluster.points.before(clean).is_some(),
            "the point before release {} is gone",
            clean.number
        );
        assert!(basis.record.items.iter().any(|release| clean == release.into()));
    }
}
