//! Remembers, in memory and briefly, which API requests of pods were denied, for `skiff why`.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use skiff_api::json::text;
use skiff_diagnosis::observe::Denial;

use super::request::Call;
use crate::util::lock;

/// How many pods' denials are kept.
const PODS_MAX: usize = 256;
/// Longer than the longest pause between the restarts of a container.
const KEPT_FOR: Duration = Duration::from_secs(360);
/// The longest namespace or name that is kept, in characters.
const NAME_MAX: usize = 253;

/// The last denial of each pod, oldest first.
#[derive(Default)]
pub(crate) struct Denials(Mutex<VecDeque<(Instant, Denial)>>);

impl Denials {
    pub(super) fn record(&self, call: &Call) {
        let pod =
            text(&call.user_info(), "/extra/authentication.kubernetes.io~1pod-uid/0").to_owned();
        if pod.is_empty() {
            return;
        }
        let target = &call.target;
        let [namespace, name] =
            [&target.namespace, &target.name].map(|part| part.as_deref().unwrap_or(""));
        let request = [
            call.verb.as_str(),
            target.of.group(),
            target.kind().info().plural,
            target.subresource_name(),
            namespace,
            name,
        ];
        let request = request.map(|part| part.chars().take(NAME_MAX).collect());
        let mut all = lock(&self.0);
        all.retain(|(_, denial)| denial.pod != pod);
        if all.len() == PODS_MAX {
            all.pop_front();
        }
        all.push_back((
            Instant::now(),
            Denial {
                pod,
                user: call.who.user.to_string(),
                groups: call.who.groups.to_vec(),
                request,
            },
        ));
    }

    /// The denials in a namespace, or in all.
    pub(crate) fn recent(&self, namespace: Option<&str>) -> Vec<Denial> {
        let prefix = namespace.map(|name| skiff_engine::rbac::user(name, "")).unwrap_or_default();
        let all = lock(&self.0);
        all.iter()
            .filter(|(at, denial)| at.elapsed() < KEPT_FOR && denial.user.starts_with(&prefix))
            .map(|(_, denial)| denial.clone())
            .collect()
    }
}
