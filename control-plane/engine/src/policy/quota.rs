//! ResourceQuotas: decides whether an object fits its namespace's quotas.
//!
//! Usage is counted from the state; a quota's status is informational only. A write that consumes quota is grouped
//! atomically with a write to that quota, so two writes decided on the same state conflict instead of both succeeding.
#![expect(
    clippy::indexing_slicing,
    reason = "JSON indexing: a missing field reads as null and is created on write"
)]

#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use skiff_api::fault::Refusal;
use skiff_api::{Kind, Object, Revision, quantity};
use skiff_objects::{Parse as _, Pod, ResourceQuotaSpec};

pub(crate) use self::usage::{Measure, SCOPES};
use crate::policy::defects;
use crate::policy::refused::Refused;
use crate::{Draft, Expect, State, Write};

/// ResourceQuota annotation: the cluster revision at which usage was last charged to the quota. Setting it makes every
/// charge modify the quota object, so that concurrent charges conflict.
const CHARGED: &str = "skiff.io/charged-at";

/// One entry of `spec.hard` with its usage. CPU is in millicores, everything else in whole units.
struct Limit {
    name: String,
    measure: Measure,
    hard: i64,
    used: i64,
}

impl Limit {
    fn shown(&self, amount: i64) -> String {
        match &self.measure {
            Measure::Compute(_, resource) if resource == "cpu" => {
                quantity::format_millicores(amount)
            }
            Measure::Compute(..) | Measure::Storage(_) => quantity::format_bytes(amount),
            Measure::Count(_)
            | Measure::Pods
            | Measure::Claims(_)
            | Measure::NodePorts
            | Measure::Balancers => amount.to_string(),
        }
    }
}

/// A ResourceQuota with its current usage.
pub(crate) struct Quota {
    object: Object,
    spec: ResourceQuotaSpec,
    limits: Vec<Limit>,
    is_charged: bool,
}

impl Quota {
    fn unused(object: &Object) -> Self {
        let spec = object.parse_spec::<ResourceQuotaSpec>();
        let limits = spec.hard().entries().filter_map(|(name, hard)| {
            let hard = match hard.as_str().map(defects::enforced) {
                Some(Some(limit)) => usage::amount(name, &limit.into()).unwrap_or(0),
                Some(None) | None => 0,
            };
            Some(Limit { name: name.to_owned(), measure: Measure::parse(name)?, hard, used: 0 })
        });
        Self {
            object: object.clone(),
            limits: limits.collect(),
            spec: ResourceQuotaSpec(spec.into()),
            is_charged: false,
        }
    }

    /// Computes the quota's usage from the objects for which `counts` returns true.
    pub(crate) fn read(state: &State, object: &Object, counts: &dyn Fn(&Object) -> bool) -> Self {
        let mut quota = Self::unused(object);
        let kinds: Vec<Kind> = state.kinds().filter(|kind| quota.concerns(*kind)).collect();
        let users =
            kinds.into_iter().flat_map(|kind| state.list(kind, Some(&object.key().namespace)));
        for user in users.filter(|user| counts(user)) {
            quota.add(&quota.demand(user));
        }
        quota
    }

    fn concerns(&self, kind: Kind) -> bool {
        self.limits.iter().any(|limit| limit.measure.concerns(kind))
    }

    /// How much of each limit an object uses.
    fn demand(&self, object: &Object) -> Vec<i64> {
        let is_measured =
            matches!(object.kind(), Kind::Pod | Kind::Service | Kind::PersistentVolumeClaim);
        let value = if is_measured { object.to_value() } else { Value::Null };
        if !usage::in_scope(&self.spec, Pod::of(&value)) {
            return vec![0; self.limits.len()];
        }
        let measures = self.limits.iter().map(|limit| &limit.measure);
        measures.map(|measure| measure.of(object, &value)).collect()
    }

    fn add(&mut self, amounts: &[i64]) {
        for (limit, amount) in self.limits.iter_mut().zip(amounts) {
            limit.used = limit.used.saturating_add(*amount);
        }
    }

    /// Refuses a new pod that lacks a request or limit which the quota counts.
    fn require_resources(&self, pod: &Pod) -> Result<(), Refused> {
        let unspecified: Vec<String> = self
            .limits
            .iter()
            .filter_map(|limit| {
                let containers = limit.measure.unspecified(pod)?;
                Some(format!("{} for: {containers}", limit.name))
            })
            .collect();
        if unspecified.is_empty() || !usage::in_scope(&self.spec, pod) {
            return Ok(());
        }
        let quota = self.object.key().name.to_string();
        Err(Refused {
            message: format!("failed quota: {quota}: must specify {}", unspecified.join("; ")),
            code: Refusal::QuotaNeedsResources { quota },
        })
    }

    /// How much additional usage the change from `old` to `new` causes for each of the quota's limits, unless the quota
    /// rejects the change.
    fn growth(&self, old: Option<&Object>, new: &Object) -> Result<Vec<i64>, Refused> {
        if old.is_none() && new.kind() == Kind::Pod {
            self.require_resources(&new.parse())?;
        }
        let mut growth = self.demand(new);
        let before = old.map(|old| self.demand(old)).unwrap_or_default();
        for (amount, before) in growth.iter_mut().zip(before) {
            *amount = amount.saturating_sub(before);
        }
        let exceeded =
            self.limits.iter().zip(&growth).filter(|(limit, more)| {
                **more > 0 && limit.used.saturating_add(**more) > limit.hard
            });
        let Some((first, _)) = exceeded.clone().next() else {
            return Ok(growth);
        };
        let list = |of: fn(&Limit, i64) -> i64| {
            let parts = exceeded
                .clone()
                .map(|(limit, more)| format!("{}={}", limit.name, limit.shown(of(limit, *more))));
            parts.collect::<Vec<_>>().join(",")
        };
        let quota = self.object.key().name.to_string();
        let resource = first.name.clone();
        Err(Refused {
            message: format!(
                "exceeded quota: {quota}, requested: {}, used: {}, limited: {}",
                list(|_, more| more),
                list(|limit, _| limit.used),
                list(|limit, _| limit.hard)
            ),
            code: Refusal::QuotaExceeded { quota, resource },
        })
    }

    /// A draft of the quota with its status updated.
    pub(crate) fn report(&self) -> Draft {
        let used: Map<_, _> = self
            .limits
            .iter()
            .map(|limit| (limit.name.clone(), limit.shown(limit.used).into()))
            .collect();
        let status = if used.is_empty() {
            json!({})
        } else {
            json!({"hard": self.spec.hard(), "used": used})
        };
        Draft::of(&self.object).with("status", status)
    }
}

/// The quotas of a namespace, including the usage reserved so far.
pub struct Quotas {
    all: Vec<Quota>,
    revision: Revision,
}

impl Quotas {
    /// Whether any quota in the namespace applies to this kind.
    #[must_use]
    pub fn limit(state: &State, namespace: &str, kind: Kind) -> bool {
        state
            .list(Kind::ResourceQuota, Some(namespace))
            .any(|quota| Quota::unused(quota).concerns(kind))
    }

    /// Refuses a new pod that lacks a request or limit which a quota counts. Does not compute any usage.
    pub(crate) fn require_resources(
        state: &State,
        namespace: &str,
        pod: &Pod,
    ) -> Result<(), Refused> {
        let mut all = state.list(Kind::ResourceQuota, Some(namespace));
        all.try_for_each(|quota| Quota::unused(quota).require_resources(pod))
    }

    /// Reads a namespace's quotas and computes their usage.
    #[must_use]
    pub fn read(state: &State, namespace: &str) -> Self {
        Self::counting(state, namespace, |_| true)
    }

    /// Like [`Self::read`], but counts only the objects for which `counts` returns true.
    pub(crate) fn counting(
        state: &State,
        namespace: &str,
        counts: impl Fn(&Object) -> bool,
    ) -> Self {
        let all = state.list(Kind::ResourceQuota, Some(namespace));
        Self {
            all: all.map(|quota| Quota::read(state, quota, &counts)).collect(),
            revision: state.revision(),
        }
    }

    /// Reserves quota for a new or changed object.
    ///
    /// # Errors
    /// The quota that rejects it; nothing is reserved in that case.
    pub fn reserve(&mut self, old: Option<&Object>, new: &Object) -> Result<(), Refused> {
        let growths: Result<Vec<_>, _> =
            self.all.iter().map(|quota| quota.growth(old, new)).collect();
        for (quota, growth) in self.all.iter_mut().zip(growths?) {
            quota.is_charged |= growth.iter().any(|more| *more > 0);
            quota.add(&growth);
        }
        Ok(())
    }

    /// Groups `write` atomically with an update of each quota in which usage was reserved.
    #[must_use]
    pub fn charge(self, write: Write) -> Write {
        let entries = self.all.iter().filter(|quota| quota.is_charged).filter_map(|quota| {
            let mut draft = quota.report();
            draft.annotate(CHARGED, Some(&self.revision.to_string()));
            draft.write()
        });
        entries.fold(write, Write::and)
    }
}

/// Charges the objects that a controller creates to the namespace's quotas. If a quota applies, the writes become one
/// atomic group.
///
/// # Errors
/// A quota would be exceeded.
pub fn charge(
    state: &State,
    namespace: &str,
    mut writes: Vec<Write>,
) -> Result<Vec<Write>, Refused> {
    if writes.is_empty() || state.list(Kind::ResourceQuota, Some(namespace)).next().is_none() {
        return Ok(writes);
    }
    let mut quotas = None;
    for write in writes.iter().flat_map(Write::parts) {
        if let Write::Put { expect: Expect::Absent, object } = write
            && object.kind() != Kind::Event
            && Quotas::limit(state, namespace, object.kind())
        {
            let taken =
                quotas.get_or_insert_with(|| Quotas::read(state, namespace)).reserve(None, object);
            taken.map_err(|why| why.about(object.kind(), &object.key().name))?;
        }
    }
    let Some(quotas) = quotas else {
        return Ok(writes);
    };
    // Keep only the first write per key: a second one would conflict and fail the whole group.
    let mut seen = BTreeSet::new();
    writes.retain(|write| seen.insert(write.key().clone()));
    let group = writes.into_iter().reduce(Write::and);
    Ok(group.map(|group| quotas.charge(group)).into_iter().collect::<Vec<_>>())
}
