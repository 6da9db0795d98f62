//! Metrics from adapters, which serve `custom.metrics.k8s.io` or `external.metrics.k8s.io`: says what to request, and
//! reads the responses. A query never leaves its autoscaler's namespace.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::json::{items, namespace, text};
use skiff_api::{Kind, LabelSelector, Uid};
use skiff_objects::{
    CrossVersionObjectReference, HorizontalPodAutoscaler, MetricSpec, ObjectMetricSource,
    Parse as _,
};

use super::metric::milli;
use super::target::ScaleTarget;
use crate::State;
use crate::kinds::autoscaler::{is_from_gateways, source_field};
use crate::policy::extension::ExtensionApi;

const CUSTOM: &str = "custom.metrics.k8s.io";
const EXTERNAL: &str = "external.metrics.k8s.io";
/// The versions that Skiff can read, the preferred one first.
const VERSIONS: [&str; 2] = ["v1beta2", "v1beta1"];

/// The request for one metric. Its parts are not yet percent-encoded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Query {
    group: &'static str,
    /// The path segments that follow the API's version.
    pub segments: Vec<String>,
    /// The query parameters.
    pub parameters: Vec<(&'static str, String)>,
}

/// The values of a metric in thousandths, each with the name of the object that it describes.
pub type Values = Vec<(String, f64)>;
/// The outcome of each query of one autoscaler.
pub type Readings = BTreeMap<Query, Result<Values, String>>;

impl Query {
    /// The query for an item of `spec.metrics`; `None` for the metrics that Skiff measures itself.
    pub(super) fn of(
        state: &State,
        autoscaler: &Value,
        target: &ScaleTarget<'_>,
        metric: &MetricSpec,
    ) -> Result<Option<Self>, String> {
        let field = source_field(metric.type_()).unwrap_or_default();
        let source = &metric[field];
        let selector = source.pointer("/metric/selector").map(LabelSelector::from_json).transpose();
        let selector = selector
            .map_err(|why| format!("invalid selector: {why}"))?
            .unwrap_or_default()
            .to_string();
        let (group, described, mut parameters) = match field {
            "external" => (EXTERNAL, Vec::new(), vec![("labelSelector", selector)]),
            "pods" => {
                let selectors = vec![
                    ("labelSelector", target.selector.clone()),
                    ("metricLabelSelector", selector),
                ];
                (CUSTOM, vec!["pods".to_owned(), "*".to_owned()], selectors)
            }
            "object" if !is_from_gateways(ObjectMetricSource::of(source)) => (
                CUSTOM,
                described(state, CrossVersionObjectReference::of(&source["describedObject"]))?,
                vec![("metricLabelSelector", selector)],
            ),
            _ => return Ok(None),
        };
        parameters.retain(|(_, value)| !value.is_empty());
        let mut segments = vec!["namespaces".to_owned(), namespace(autoscaler).to_owned()];
        segments.extend(described);
        segments.push(text(source, "/metric/name").to_owned());
        Ok(Some(Self { group, segments, parameters }))
    }

    /// The API that serves this query.
    ///
    /// # Errors
    /// If no adapter is registered, or none is available.
    pub fn api(&self, state: &State) -> Result<ExtensionApi, String> {
        let registered =
            VERSIONS.iter().filter_map(|version| ExtensionApi::find(state, self.group, version));
        let api = registered.min_by_key(|api| api.failure.is_some()).ok_or_else(|| {
            format!("no APIService serves {}; install a metrics adapter", self.group)
        })?;
        api.check().map(|()| api)
    }
}

/// The path segments of an `Object` metric's object. As in Kubernetes, a Namespace always means the autoscaler's own.
fn described(
    state: &State,
    reference: &CrossVersionObjectReference,
) -> Result<Vec<String>, String> {
    let version = reference.api_version();
    let name = reference.kind();
    let group = version.split_once('/').map_or("", |(group, _)| group);
    match state.kinds().find(|kind| (kind.info().group, kind.info().name) == (group, name)) {
        Some(Kind::Namespace) => Ok(vec!["metrics".to_owned()]),
        Some(kind) => Ok(vec![kind.info().qualified(), reference.name().to_owned()]),
        None => Err(format!("no matches for kind {name:?} in group {group:?}")),
    }
}

/// The valid queries of one autoscaler.
pub(super) fn queries_of(
    state: &State,
    autoscaler: &HorizontalPodAutoscaler,
    target: &ScaleTarget<'_>,
) -> Vec<Query> {
    autoscaler
        .spec()
        .metrics()
        .iter()
        .filter_map(|metric| Query::of(state, autoscaler, target, metric).ok()?)
        .collect()
}

/// The queries of each autoscaler that needs an adapter, by its UID.
#[must_use]
pub fn queries(state: &State) -> BTreeMap<Uid, Vec<Query>> {
    state
        .list(Kind::HorizontalPodAutoscaler, None)
        .filter_map(|autoscaler| {
            let value = autoscaler.parse::<HorizontalPodAutoscaler>();
            let target =
                ScaleTarget::find(state, &value).ok().filter(|target| target.replicas > 0)?;
            let queries = queries_of(state, &value, &target);
            (!queries.is_empty()).then(|| (autoscaler.meta().uid.clone(), queries))
        })
        .collect()
}

/// Reads a `MetricValueList` or an `ExternalMetricValueList`.
///
/// # Errors
/// If the list is empty, or a value is not a quantity.
pub fn values(list: &Value) -> Result<Values, String> {
    let all = items(list, "/items");
    if all.is_empty() {
        return Err("the adapter returned no values".to_owned());
    }
    let values: Option<Values> = all
        .iter()
        .map(|item| {
            let value = milli(&item["value"])
                .or_else(|| milli(&item["value"].as_number()?.to_string().into()))?;
            Some((text(item, "/describedObject/name").to_owned(), value))
        })
        .collect();
    values.ok_or_else(|| "the adapter returned a value that is not a quantity".to_owned())
}
