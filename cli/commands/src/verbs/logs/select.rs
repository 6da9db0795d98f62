//! Finds the pods that the arguments of `skiff logs` name: one pod, those of a workload, or those that match a selector.

use serde_json::Value;
use skiff_api::{Kind, LabelSelector};
use skiff_client::ListOptions;
use skiff_objects::Workload;

use crate::args::LogsArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;

/// The label of every pod of a Job.
const JOB_LABEL: &str = "batch.kubernetes.io/job-name";

/// What the arguments name.
pub(super) enum LogSubject {
    /// A pod, a workload or a Service.
    Object(Kind, String),
    Selector(String),
}

/// A set of pods whose members may change.
pub(super) struct Group {
    /// The workload or Service; `None` for `--selector`.
    pub(super) owner: Option<(Kind, Value)>,
    pub(super) selector: String,
}

impl LogSubject {
    pub(super) fn of(args: &LogsArgs) -> Result<Self, CliError> {
        match (&args.selector, args.target.first()) {
            (Some(selector), _) => Ok(Self::Selector(selector.clone())),
            (None, Some(what)) if what.contains('/') => {
                let target = resource::parse_slashed(what)?;
                Ok(Self::Object(target.kind, target.names.concat()))
            }
            (None, Some(name)) => Ok(Self::Object(Kind::Pod, name.clone())),
            (None, None) => Err(CliError::usage("specify a pod: POD, pod/NAME or deploy/NAME")),
        }
    }

    /// The existing pods, and their group unless a single pod is named.
    pub(super) async fn resolve(
        &self,
        cluster: &Cluster,
    ) -> Result<(Vec<Value>, Option<Group>), CliError> {
        let group = match self {
            Self::Object(Kind::Pod, name) => {
                return Ok((vec![cluster.get(Kind::Pod, name).await?], None));
            }
            Self::Object(kind, name) => {
                Group::of(*kind, Workload(cluster.get(*kind, name).await?))?
            }
            Self::Selector(selector) => Group { owner: None, selector: selector.clone() },
        };
        Ok((group.pods(cluster).await?, Some(group)))
    }
}

impl Group {
    fn of(kind: Kind, object: Workload) -> Result<Self, CliError> {
        let selector = match (kind, object.spec().selector()) {
            (Kind::CronJob, _) => {
                serde_json::json!({"matchExpressions": [{"key": JOB_LABEL, "operator": "Exists"}]})
            }
            (_, selector) if !selector.is_object() => {
                let plural = kind.info().plural;
                return Err(CliError::Usage(format!(
                    "{plural} have no logs; specify a pod or a workload"
                )));
            }
            (Kind::Service | Kind::ReplicationController, labels) => {
                serde_json::json!({"matchLabels": labels})
            }
            (_, selector) => selector.clone().into(),
        };
        let selector = LabelSelector::from_json(&selector)
            .map_err(|error| CliError::Usage(format!("invalid selector: {error}")))?;
        Ok(Self { owner: Some((kind, object.into())), selector: selector.to_string() })
    }

    /// The kind of the workload or Service.
    pub(super) fn kind(&self) -> Option<Kind> {
        self.owner.as_ref().map(|(kind, _)| *kind)
    }

    /// The group's pods, sorted by name.
    pub(super) async fn pods(&self, cluster: &Cluster) -> Result<Vec<Value>, CliError> {
        let options = ListOptions::labels(self.selector.clone());
        let mut pods = cluster.list(Kind::Pod, cluster.scope(false), &options).await?;
        pods.retain(|pod| self.includes(pod));
        pods.sort_by(|a, b| json::name(a).cmp(json::name(b)));
        Ok(pods)
    }

    /// Whether a pod that matches the selector belongs to the group. A CronJob has no selector, but its Jobs are named
    /// `CRONJOB-NUMBER`.
    pub(super) fn includes(&self, pod: &Value) -> bool {
        let Some((Kind::CronJob, cron_job)) = &self.owner else {
            return true;
        };
        let job = json::controller(pod).and_then(|(_, job)| job.rsplit_once('-'));
        job.is_some_and(|(name, number)| {
            name == json::name(cron_job) && number.parse::<u64>().is_ok()
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cron_job_includes_only_the_pods_of_its_jobs() {
        let group =
            Group::of(Kind::CronJob, skiff_objects::Workload(json!({"metadata": {"name": "sum"}})))
                .unwrap();
        assert_eq!(group.selector, JOB_LABEL);
        let cases = [("sum-2991", true), ("sum-up-2991", false), ("sum-up", false)];
        for (job, expected) in cases {
            let owner = json!({"kind": "Job", "name": job, "controller": true});
            let pod = json!({"metadata": {"ownerReferences": [owner]}});
            assert_eq!(group.includes(&pod), expected, "{job}");
        }
    }
}
