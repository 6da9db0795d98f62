//! Finds out, before a restore's first change, whether the images that its workloads name by digest can still be had. No
//! backup holds those. It pulls nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::Value;
use skiff_api::image::ImageName;
use skiff_api::k8s_openapi::api::core::v1::Secret;
use skiff_api::{Key, Kind, json};
use skiff_engine::policy::backup::drill::DrillFailure;
use skiff_engine::policy::service_account;
use skiff_node_contract::inspection::{Answer, Pull, Question};
use skiff_objects::{AnyObject as _, Container, Pod, ServiceAccount};

use super::clone::Purpose;
use super::plan::{Item, Plan, label};
use super::{Restore, RestoreSource};
use crate::Error;
use crate::data::DataFailure;
use crate::objects::image;

/// More than a node needs to try a few logins with a registry that does not respond.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);

/// What is known of a digest.
#[derive(Clone)]
enum Supply {
    Available,
    Gone,
    /// The registry has not said, for this reason.
    Refused(String),
    /// No node could be asked, for this reason.
    Unknown(String),
}

/// The images that a workload pulls by digest.
fn pinned(pod: &Pod) -> Vec<String> {
    let pulled = pod.spec().all_containers().filter(|own| own.image_pull_policy() != "Never");
    let names = pulled.map(|container| container.image().to_owned());
    names.filter(|name| ImageName::parse(name).digest.is_some()).collect()
}

/// Replaces an image in all containers of a workload.
fn replace_image(item: &mut Item<'_>, old: &str, new: &str) {
    let Some(spec) = item.object.pod_mut(item.key.kind).map(Pod::spec_mut) else {
        return;
    };
    let replace = |containers: &mut [Container]| {
        for container in containers.iter_mut().filter(|container| container.image() == old) {
            container.set_image(new);
        }
    };
    replace(spec.init_containers_mut());
    replace(spec.containers_mut());
}

/// The object of the backup with this kind and name, in the namespace of an item.
fn saved<'a>(
    source: &'a RestoreSource,
    item: &Item<'_>,
    kind: Kind,
    name: &str,
) -> Option<&'a Value> {
    source.objects().iter().find(|object| {
        object.kind() == kind.info().name
            && object.metadata().name() == name
            && json::namespace(object) == json::namespace(item.original)
    })
}

impl Restore<'_> {
    pub(super) async fn check_digests(
        &mut self,
        source: &RestoreSource,
        plan: &mut Plan<'_>,
    ) -> Result<(), Error> {
        let is_drill = self.clone.is_some_and(|clone| clone.purpose == Purpose::Drill);
        let mut known = BTreeMap::new();
        for item in &mut plan.items {
            let Some(pod) = item.original.pod(item.key.kind) else {
                continue;
            };
            for image in pinned(pod) {
                let logins = self.logins(source, item, pod).await;
                let question = Question { image: image.clone(), logins, ..Question::default() };
                let namespace = item.key.namespace.to_string();
                let case = (namespace, image);
                let supply = match known.get(&case) {
                    Some(supply) => Supply::clone(supply),
                    None => self.supply(&item.key, &question, is_drill).await,
                };
                known.insert(case, supply.clone());
                if is_drill {
                    self.judge_drill(&question.image, supply)?;
                } else {
                    self.judge_restore(item, question, supply).await?;
                }
            }
        }
        Ok(())
    }

    /// The pull secrets of a pod, as the backup has them and as its original has them today.
    async fn logins(&self, source: &RestoreSource, item: &Item<'_>, pod: &Pod) -> Vec<Secret> {
        let account = saved(source, item, Kind::ServiceAccount, service_account::name(pod));
        let shared = ServiceAccount::of(account.unwrap_or(&Value::Null)).image_pull_secrets();
        let own = pod.spec().image_pull_secrets();
        let mut logins = Vec::new();
        for name in if own.is_empty() { shared } else { own }.iter().map(|login| login.name()) {
            let today = Key::new(Kind::Secret, json::namespace(item.original), name);
            logins.extend(self.client.get::<Secret>(&today).await.ok());
            let kept = saved(source, item, Kind::Secret, name);
            logins.extend(kept.and_then(|secret| Secret::deserialize(secret).ok()));
        }
        logins
    }

    async fn ask(&self, workload: &Key, question: &Question, pull: Pull) -> Result<Answer, Error> {
        let question = Question { pull, ..question.clone() };
        Ok(image::ask(self.client, &workload.namespace, &question, ANSWER_TIMEOUT).await?)
    }

    /// A drill stands for the loss of all nodes, so what they have does not count.
    async fn supply(&self, workload: &Key, question: &Question, is_drill: bool) -> Supply {
        if !is_drill && let Ok(Answer::Found(_)) = self.ask(workload, question, Pull::Never).await {
            return Supply::Available;
        }
        match self.ask(workload, question, Pull::Check).await {
            Ok(Answer::Offered(_) | Answer::Found(_)) => Supply::Available,
            Ok(Answer::Gone | Answer::Missing) => Supply::Gone,
            Ok(Answer::Failed(why)) => Supply::Refused(why),
            Err(error) => Supply::Unknown(error.to_string()),
        }
    }

    fn judge_drill(&mut self, image: &str, supply: Supply) -> Result<(), DataFailure> {
        match supply {
            Supply::Available => {}
            Supply::Gone => {
                return Err(DataFailure::Drill(DrillFailure::Unsaved(format!(
                    "the image {image}, which its registry has lost; deploy one that it has, as with `skiff compose up --pull`, and take a backup"
                ))));
            }
            Supply::Refused(why) | Supply::Unknown(why) => {
                let untested = format!("whether the registry has {image}: {why}");
                self.report.expectation.untested.push(untested);
            }
        }
        Ok(())
    }

    /// While a registry fails, data is still restored, but no workload that exists is replaced by one that cannot start.
    async fn judge_restore(
        &mut self,
        item: &mut Item<'_>,
        question: Question,
        supply: Supply,
    ) -> Result<(), Error> {
        if matches!(supply, Supply::Available) {
            return Ok(());
        }
        let exists = self.client.get_opt::<Value>(&item.key).await?.is_some();
        if exists && (item.is_dependency || !self.args.overwrites(self.scope)) {
            return Ok(());
        }
        let (image, workload) = (question.image.clone(), label(&item.key));
        let why = match supply {
            Supply::Available => return Ok(()),
            Supply::Gone => "its registry has lost that digest".to_owned(),
            Supply::Refused(why) if exists => format!("it cannot be pulled: {why}"),
            Supply::Refused(why) | Supply::Unknown(why) => {
                self.report
                    .warnings
                    .push(format!("{workload} starts once it can pull {image}: {why}"));
                return Ok(());
            }
        };
        let tag = image.split('@').next().unwrap_or_default().to_owned();
        if !self.args.uses_tags {
            return Err(DataFailure::NoDigest { workload, image, why, tag }.into());
        }
        let question = Question { image: tag.clone(), ..question };
        let substitute = match self.ask(&item.key, &question, Pull::Check).await {
            Ok(Answer::Offered(digest)) => format!("{tag}@{digest}"),
            Ok(_) | Err(_) => tag,
        };
        replace_image(item, &image, &substitute);
        self.report.warnings.push(format!("{workload} gets {substitute} in place of {image}"));
        Ok(())
    }
}
