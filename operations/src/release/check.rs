//! The step Check: refuses before the first write what can be foreseen to do harm.

use http::Method;
use serde_json::Value;
use skiff_api::exclusive::Data;
use skiff_api::{Kind, Reason, json, protocol, replicas};
use skiff_backup::wire::ReleaseData;
use skiff_client::{ListOptions, Request};
use skiff_diagnosis::plan::Plan;
use skiff_engine::policy::anonymous;
use skiff_engine::policy::network::replica_count;
use skiff_objects::{AnyObject as _, CronJob, Pod};
use skiff_records::release::{Release, STOPPED, Source};

use super::basis::Basis;
use super::project::Project;
use super::target::{Service, Target};
use super::writers::Comparison;
use super::{Stored, find, view};
use crate::objects::with_retries;
use crate::objects::write::{Desired, Reach};
use crate::{Error, Progress, Refusal};

/// The kinds whose pods may write data for good.
const WORKLOAD_KINDS: [Kind; 5] =
    [Kind::Deployment, Kind::CronJob, Kind::StatefulSet, Kind::DaemonSet, Kind::Pod];

impl Basis {
    /// Refuses to replace the project with the sources of another repository. An unknown one passes.
    ///
    /// # Errors
    /// [`Refusal::OtherRepository`].
    pub fn check_source(&self, source: &Source) -> Result<(), Refusal> {
        let running = self.record.current().map(|release| &release.source.repository);
        let own = &source.repository;
        match running.filter(|running| !running.is_empty() && !own.is_empty() && *running != own) {
            Some(running) => {
                Err(Refusal::OtherRepository { running: running.clone(), own: own.clone() })
            }
            None => Ok(()),
        }
    }

    /// Refuses to return to a release whose image has been loaded again under the same name.
    pub(super) fn check_images(&self, earlier: &Release) -> Result<(), Refusal> {
        let current = self.images();
        for (service, then) in &earlier.images {
            if current
                .get(service)
                .is_some_and(|now| then.name == now.name && then.digest != now.digest)
            {
                return Err(Refusal::ImageReplaced(then.name.clone()));
            }
        }
        Ok(())
    }
}

/// The first service that the plan stops without a successor.
pub(super) fn stops_for_good(plan: &Plan, services: &[&Service]) -> Option<Refusal> {
    services.iter().find_map(|service| {
        let workload = (&service.workload()?.key).into();
        let mut counts = plan.availability.iter();
        counts.find(|availability| {
            availability.workload == workload && availability.before > 0 && availability.after == 0
        })?;
        let pending = plan.pending.iter().find(|row| row.workload == workload);
        let blocked = plan.blocked.iter().find(|remark| remark.object == workload);
        let reason = pending.map(|row| &row.reason);
        let reason = reason.or(blocked.map(|remark| &remark.message))?;
        Some(Refusal::CannotStart {
            service: service.name.clone(),
            reason: reason.trim_end_matches('.').to_owned(),
        })
    })
}

/// The first service whose published port something else has.
pub(super) fn lacks_port(plan: &Plan, services: &[&Service]) -> Option<Refusal> {
    services.iter().find_map(|service| {
        let workload = (&service.workload()?.key).into();
        let taken = plan.ports_taken.iter().find(|remark| remark.object == workload)?;
        Some(Refusal::PortTaken { service: service.name.clone(), reason: taken.message.clone() })
    })
}

/// The first service whose image no node has or can get.
pub(super) fn lacks_image(plan: &Plan, services: &[&Service]) -> Option<Refusal> {
    services.iter().find_map(|service| {
        let workload = (&service.workload()?.key).into();
        let missing = plan.images_missing.iter().find(|remark| remark.object == workload)?;
        Some(Refusal::ImageMissing {
            service: service.name.clone(),
            reason: missing.message.clone(),
        })
    })
}

/// One of the target's Services, changed to ask for the new addresses of all of them. The server checks each write alone,
/// so only this shows whether the range has room for the release.
fn all_addresses(basis: &Basis, target: &Target) -> Option<Desired> {
    let held = |wanted: &Desired| {
        let stored = find(&basis.live, &wanted.key).unwrap_or(&Value::Null);
        replicas::addresses(stored.metadata().annotations().text(replicas::ADDRESSES)).len()
    };
    let mut missing = 0;
    let mut asking = None;
    for wanted in target.objects().filter(|wanted| wanted.key.kind == Kind::Service) {
        let service = skiff_objects::Service::of(&wanted.value);
        if let Some(count) = replica_count(service) {
            missing += count.saturating_sub(held(wanted));
            asking = Some(wanted);
        } else if service.spec().cluster_ip() != "None" && find(&basis.live, &wanted.key).is_none()
        {
            missing += 1;
        }
    }
    if missing == 0 {
        return None;
    }
    let mut asking = asking?.clone();
    let count = held(&asking) + missing;
    let annotations = asking.value.metadata_mut().annotations_mut();
    annotations.insert(replicas::COUNT, count.to_string());
    Some(asking)
}

impl Project {
    /// The whole step. `force` overrides what harms only this project.
    pub(super) async fn check(
        &self,
        basis: &Basis,
        target: &Target,
        force: bool,
    ) -> Result<(), Error> {
        self.check_objects(basis, target).await?;
        self.check_data(basis, target, force).await?;
        if !force {
            self.check_plan(basis, target).await?;
        }
        Ok(())
    }

    /// Refuses to give data a second writer and, without `force`, to leave data behind.
    ///
    /// # Errors
    /// With the data, and with what resolves that.
    pub async fn check_data(
        &self,
        basis: &Basis,
        target: &Target,
        force: bool,
    ) -> Result<(), Error> {
        let mut comparison = Comparison::new(basis, target);
        while !force && let Err(loss) = comparison.check_data() {
            if let Data::Claim(name) = &loss.before
                && self.is_empty(basis, name).await
            {
                comparison.note_empty(name);
            } else {
                return Err(Refusal::DataLeftBehind(loss).into());
            }
        }
        let mut others = Vec::new();
        if comparison.may_concern_others() {
            others = self.other_workloads(&basis.live).await?;
        }
        Ok(comparison.check_writers(&others)?)
    }

    /// Whether an anonymous claim has no files, also none of the last seconds. If that is unknown, it may have some.
    async fn is_empty(&self, basis: &Basis, claim: &str) -> bool {
        view::claim(&basis.live, claim).is_some_and(anonymous::is_empty)
            && self.on_server(&ReleaseData::IsEmpty(claim.to_owned())).await.unwrap_or(false)
    }

    /// The workloads besides `own` that may start a pod, as far as the caller may see them.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn other_workloads(&self, own: &[Stored]) -> Result<Vec<Stored>, Error> {
        let mut others = Vec::new();
        let all = ListOptions::default();
        for kind in WORKLOAD_KINDS {
            for namespace in [None, Some(self.namespace.as_str())] {
                match with_retries(|| self.client.list::<Value>(kind, namespace, &all)).await {
                    Err(error) if error.is(Reason::Forbidden) => continue,
                    listed => others.extend(
                        listed?.items.into_iter().map(|object| (json::key(kind, &object), object)),
                    ),
                }
                break;
            }
        }
        others.retain(|(key, object)| {
            let has_owner = !object.metadata().owner_references().is_empty();
            let is_passing = key.kind == Kind::Pod && (has_owner || Pod::of(object).has_ended());
            // That is how a clone or a copy of a namespace keeps a workload from the original's data.
            let is_disabled = (view::replicas(object) == Some(0)
                || CronJob::of(object).spec().suspend())
                && *key.namespace != *self.namespace
                && !object.metadata().annotations().has(STOPPED);
            !is_passing && !is_disabled && find(own, key).is_none()
        });
        Ok(others)
    }

    /// The leader's forecast for a target.
    pub(super) async fn forecast(&self, basis: &Basis, target: &Target) -> Result<Plan, Error> {
        let (question, _) = target.question(&basis.live);
        let request =
            Request::new(Method::POST, protocol::PLAN).json("application/json", &question)?;
        Ok(with_retries(|| self.client.json(request.clone())).await?)
    }

    /// Has the server check each write, so that an invalid object stops the release before the valid ones are written.
    async fn check_objects(&self, basis: &Basis, target: &Target) -> Result<(), Error> {
        let all_addresses = all_addresses(basis, target);
        for wanted in target.objects().chain(&all_addresses) {
            let is_written = match find(&basis.live, &wanted.key) {
                Some(live) => {
                    target.patched(&basis.live, &wanted.key).is_some() && wanted.differs_from(live)
                }
                None => true,
            };
            if is_written {
                let checked = with_retries(|| wanted.write(&self.client, Reach::Admission)).await;
                checked.map_err(|error| Error::writing(&wanted.key, error))?;
            }
        }
        Ok(())
    }

    /// Refuses a port that is taken, an image that is gone, and to stop a service whose successor cannot start.
    async fn check_plan(&self, basis: &Basis, target: &Target) -> Result<(), Error> {
        let stops_first = |service: &&Service| {
            let mut running = basis.live.iter().map(|(key, _)| key);
            running.any(|key| key.kind == Kind::Deployment && *key.name == *service.name)
                && !service.starts_first()
        };
        let starting = target.services.iter().filter(|service| service.starts_pods(&basis.live));
        let stopping: Vec<_> = starting.clone().filter(stops_first).collect();
        let needs_stored_image = |service: &&Service| {
            let template = service.template();
            template.container().image_pull_policy() == "Never"
                && !target.built.contains(&template.image().name)
        };
        let unbuilt: Vec<_> = starting.clone().filter(needs_stored_image).collect();
        let publishing: Vec<_> = starting.filter(|service| service.publishes_a_port()).collect();
        if stopping.is_empty() && publishing.is_empty() && unbuilt.is_empty() {
            return Ok(());
        }
        let why = match self.forecast(basis, target).await {
            Ok(plan) if plan.settled => {
                let refusal = lacks_port(&plan, &publishing)
                    .or_else(|| lacks_image(&plan, &unbuilt))
                    .or_else(|| stops_for_good(&plan, &stopping));
                return refusal.map_or(Ok(()), |refusal| Err(refusal.into()));
            }
            Ok(_) => "the forecast did not finish".to_owned(),
            Err(error) => error.to_string(),
        };
        let unchecked = format!("cannot tell whether the new containers can start: {why}");
        self.tell(Progress::Unchecked(unchecked));
        Ok(())
    }
}
