//! Finds the bindings whose policy applies to a request. Evaluates no expression.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};

use serde_json::Value;
use skiff_api::webhook::rule_covers;
use skiff_api::{Key, Kind, LabelSelector, Object, Resource};
use skiff_objects::{
    AdmissionPolicySpec as PolicySpec, MatchResources, NamedRuleWithOperations, Parse as _,
    ValidatingAdmissionPolicyBindingSpec as BindingSpec,
};

use super::PolicyError;
use crate::State;
use crate::admit::webhook::{Attempt, Operation};
use crate::kinds::Programs;
use crate::state::bound_policy_kind;

/// A policy or a binding, cached with its object.
pub(super) struct Parsed {
    pub(super) spec: Value,
    /// `matchConstraints` or `matchResources`.
    matching: MatchResources,
    /// For namespaces and for objects.
    selectors: [LabelSelector; 2],
    pub(super) programs: OnceLock<Result<Programs, PolicyError>>,
}

impl Parsed {
    fn of(object: &Object, matching: fn(&Value) -> &MatchResources) -> Arc<Self> {
        let Ok(parsed) = object.cached(|| {
            let spec = object.parse_spec::<PolicySpec>().0;
            let matching = matching(&spec).clone();
            let selectors = [matching.namespace_selector(), matching.object_selector()]
                .map(|selector| LabelSelector::from_json(selector).unwrap_or_default());
            Ok::<_, Infallible>(Self { spec, matching, selectors, programs: OnceLock::new() })
        });
        parsed
    }

    /// The version in which the rules match the request. While a new object has no name, it matches if any name would.
    fn version_for(&self, attempt: &Attempt<'_>) -> Option<Resource> {
        let find = |rules: &[NamedRuleWithOperations], unnamed_matches: bool| {
            let others =
                attempt.of.versions().take_while(|_| self.matching.match_policy() != "Exact");
            std::iter::once(attempt.of.clone()).chain(others).find(|of| {
                rules.iter().any(|rule| {
                    rule_covers(rule, attempt.operation.names().0, of, attempt.part)
                        && match rule.resource_names() {
                            names if names.is_empty() => true,
                            _ if attempt.name.is_empty() => unnamed_matches,
                            names => names.contains(attempt.name),
                        }
                })
            })
        };
        let included = match self.matching.resource_rules() {
            [] => attempt.of.clone(),
            rules => find(rules, true)?,
        };
        find(self.matching.exclude_resource_rules(), false).is_none().then_some(included)
    }
}

/// A binding and its policy.
pub(super) struct Bound<'a> {
    pub(super) name: &'a str,
    pub(super) is_mutating: bool,
    pub(super) binding: Arc<Parsed>,
    pub(super) policy: Arc<Parsed>,
    /// The version in which the policy sees objects.
    pub(super) of: Resource,
}

impl Bound<'_> {
    pub(super) fn policy_name(&self) -> &str {
        BindingSpec::of(&self.binding.spec).policy_name()
    }

    pub(super) fn ignores_failures(&self) -> bool {
        PolicySpec::of(&self.policy.spec).failure_policy() == "Ignore"
    }

    pub(super) fn selects(
        &self,
        attempt: &Attempt<'_>,
        state: &State,
        old: &Value,
        new: &Value,
    ) -> bool {
        [&self.policy, &self.binding]
            .iter()
            .all(|policy| attempt.matches_selectors(state, policy.selectors.each_ref(), old, new))
    }
}

/// Whether the kind is an admission policy or a binding of one.
pub(super) fn is_policy_or_binding(kind: Kind) -> bool {
    matches!(kind, Kind::MutatingAdmissionPolicy | Kind::ValidatingAdmissionPolicy)
        || bound_policy_kind(kind).is_some()
}

/// The bindings whose rules, and whose policy's rules, match the request. Policies and bindings themselves are exempt,
/// so that an administrator can always remove one.
pub(super) fn bound<'s>(
    attempt: &Attempt<'_>,
    state: &'s State,
) -> impl Iterator<Item = Bound<'s>> {
    let is_exempt = is_policy_or_binding(attempt.of.kind());
    state.policy_bindings().filter(move |_| !is_exempt).filter_map(move |object| {
        let kind = bound_policy_kind(object.kind())?;
        let is_mutating = kind == Kind::MutatingAdmissionPolicy;
        if is_mutating && attempt.operation == Operation::Delete {
            return None;
        }
        let binding = Parsed::of(object, |spec| BindingSpec::of(spec).match_resources());
        binding.version_for(attempt)?;
        let policy =
            state.get(&Key::cluster(kind, BindingSpec::of(&binding.spec).policy_name()))?;
        let policy = Parsed::of(policy, |spec| PolicySpec::of(spec).match_constraints());
        Some(Bound {
            name: &object.key().name,
            is_mutating,
            of: policy.version_for(attempt)?,
            binding,
            policy,
        })
    })
}
