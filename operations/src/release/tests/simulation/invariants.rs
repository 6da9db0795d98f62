//! What must hold in every simulated sequence.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::Kind;
use skiff_objects::{AnyObject as _, Pod};
use skiff_records::release::{Action, Standing};

use super::cluster::{Cluster, image_of};
use super::data::Disk;
use crate::release::{Aftermath, Failure, Return};

/// What a command has named.
#[derive(Debug)]
pub(super) struct Promise {
    /// `None` if it removes the services.
    pub(super) image: Option<String>,
    pub(super) data: Option<Disk>,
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
            promise.data.iter().for_each(|data| has_named_data(cluster, data));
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

/// The site has taken orders since, but only in its new directory.
pub(super) fn has_named_data(cluster: &Cluster, named: &Disk) {
    assert_eq!(cluster.data().migrations, named.migrations, "the named data");
    for pod in cluster.list(Kind::Pod).iter().filter(|pod| !Pod::of(pod).has_ended()) {
        if let Some((_, directory)) = cluster.starts.get(pod.metadata().uid())
            && pod.metadata().labels().text("app") == "web"
        {
            assert_eq!(*directory, cluster.directory(), "a pod runs on the former data");
        }
    }
}

/// The data of an exchange only ever meets the code that came with it.
pub(super) fn service_starts(cluster: &Cluster, image: &str) {
    let named = cluster.history.exchanged_image.as_deref();
    assert!(named.is_none_or(|named| named == image), "{image} starts on the data of {named:?}");
}

/// A migration runs at most once, and after the first release only with a point of the data before it.
pub(super) fn migration_starts(cluster: &mut Cluster, image: &str) {
    assert!(
        !cluster.history.migrations.iter().any(|earlier| earlier == image),
        "{image} runs twice"
    );
    cluster.history.migrations.push(image.to_owned());
    let record = cluster.record();
    let is_own = |release: &&skiff_records::release::Release| {
        release.images.get("migrate").is_some_and(|own| own.name == image)
    };
    let release = record.items.iter().find(is_own).unwrap();
    assert!(!release.migrations.is_empty(), "{image} is not recorded");
    if record.current().is_some() {
        assert!(cluster.points.before(release.into()).is_some(), "{image} has no point");
        let saved = &cluster.saved[&release.number];
        assert_eq!(saved.migrations, cluster.data().migrations, "the point of {image}");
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
        cluster.history.has_restored
            || basis.record.items.iter().all(|release| release.action != Action::Adopted),
        "nobody else writes"
    );
    has_named_data(cluster, &cluster.data());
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
