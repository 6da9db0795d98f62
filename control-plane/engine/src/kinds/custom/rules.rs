//! Evaluates the CEL rules (`x-kubernetes-validations`) of a custom resource. They are compiled on first use, and kept
//! with the CustomResourceDefinition.

mod compile;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use skiff_api::{Resource, Status};

use super::OldItems;
use crate::cel::{self, Budget, Busy, Error, Evaluator, Program, Type, Val, excerpt};
use crate::object::field::{At, Errors};

pub(in crate::kinds) use compile::{check_definition, resolve_path};

/// The rules of one version.
struct Compiled {
    root: Option<Node>,
    /// A warning for each rule that does not compile. An older version of Skiff may have stored such rules.
    skipped: Vec<String>,
}

/// A part of a schema that has rules, or contains a part that does.
struct Node {
    of: Type,
    /// The OpenAPI type, which errors show in place of the value.
    type_name: String,
    list_keys: Vec<Value>,
    rules: Vec<Rule>,
    properties: BTreeMap<String, Node>,
    /// For the items of a list, or the values of a map.
    each: Option<Box<Node>>,
}

struct Rule {
    program: Program,
    /// Whether the rule uses `oldSelf`.
    is_transition: bool,
    is_old_optional: bool,
    source: String,
    message: String,
    message_expression: Option<Program>,
    reason: String,
    field_path: String,
}

/// The rules by version; `None` for a built-in kind.
fn compiled(of: &Resource) -> Result<Option<Arc<BTreeMap<String, Compiled>>>, Busy> {
    let compiled = of.definition().map(|definition| {
        definition.cached(|| {
            let value = definition.to_value();
            cel::metered(|budget| compile::stored(&At::root(&value), budget))
        })
    });
    compiled.transpose()
}

/// Warnings about the rules of a resource that are not enforced.
pub(crate) fn skipped_rules(of: &Resource) -> Result<Vec<String>, Status> {
    Ok(compiled(of)?
        .and_then(|all| Some(all.get(of.version())?.skipped.clone()))
        .unwrap_or_default())
}

/// Evaluates the rules, unless the object has errors that rules may assume to be absent.
pub(super) fn validate(
    of: &Resource,
    old: Option<&Value>,
    object: &At<'_, '_>,
    errors: &mut Errors,
) {
    let all = match compiled(of) {
        Ok(all) => all,
        Err(busy) => return errors.abort(busy.into()),
    };
    let Some(root) = all.as_ref().and_then(|all| all.get(of.version())?.root.as_ref()) else {
        return;
    };
    if errors.has_structural_error() {
        return;
    }
    crate::kinds::with_budget(errors, |budget, errors| {
        Walk { budget, errors }.run(root, object, old);
    });
}

struct Walk<'a> {
    budget: &'a Budget,
    errors: &'a mut Errors,
}

impl Walk<'_> {
    fn run(&mut self, root: &Node, at: &At<'_, '_>, old: Option<&Value>) {
        // Rules at the root see every change. A rule that the stored object already breaks must not keep its
        // finalizers or status from being updated.
        fn without<'v>(
            value: &'v Value,
            names: &[&str],
        ) -> impl Iterator<Item = (&'v String, &'v Value)> {
            let fields = value.as_object().into_iter().flatten();
            fields.filter(|(name, _)| !names.contains(&name.as_str()))
        }
        let changes_only = |names| {
            old.zip(at.value())
                .is_some_and(|(old, new)| without(old, names).eq(without(new, names)))
        };
        let is_lenient = !root.rules.is_empty() && changes_only(&["metadata", "status"]);
        let before = self.errors.clone();
        if self.visit(root, at, old, is_lenient).is_ok() {
            return;
        }
        if changes_only(&["metadata"]) {
            *self.errors = before;
        } else if self.errors.is_empty() {
            let why = "validation failed due to running out of cost budget, no further validation rules will be run";
            self.errors.invalid_as(at, &root.type_name, why);
        }
    }

    /// Fails only when the budget is spent.
    fn visit(
        &mut self,
        node: &Node,
        at: &At<'_, '_>,
        old: Option<&Value>,
        is_lenient: bool,
    ) -> Result<(), Error> {
        let Some(value) = at.value().filter(|value| !value.is_null()) else {
            return Ok(());
        };
        self.budget.spend(1 + node.rules.len() + at.len());
        if self.budget.is_spent() {
            return Err(Error::OverBudget);
        }
        let old = old.filter(|old| !old.is_null());
        let is_unchanged = (!node.rules.is_empty() || value.is_array()) && old == Some(value);
        for rule in &node.rules {
            let applies = if rule.is_transition {
                old.is_some() || rule.is_old_optional
            } else {
                !is_unchanged
            };
            if !applies {
                continue;
            }
            let found = self.violation(node, rule, value, old);
            let was_broken = || {
                old.is_some_and(|old| self.violation(node, rule, old, Some(old)) != Ok(None))
                    && !self.budget.is_spent()
            };
            match found {
                Ok(None) => {}
                Err(_) if is_unchanged => {}
                _ if is_lenient && (found.is_err() || !rule.is_transition) && was_broken() => {}
                Ok(Some(message)) => self.report(node, rule, at, &message),
                Err(why) => {
                    let name = if rule.message.is_empty() { &rule.source } else { &rule.message };
                    self.charge_report(at);
                    self.errors.invalid_as(
                        at,
                        &node.type_name,
                        &format!("{why} evaluating rule: {name}"),
                    );
                    if why == Error::OverBudget {
                        return Err(why);
                    }
                }
            }
        }
        self.descend(node, at, old, is_unchanged)
    }

    fn descend(
        &mut self,
        node: &Node,
        at: &At<'_, '_>,
        old: Option<&Value>,
        is_unchanged: bool,
    ) -> Result<(), Error> {
        for (name, _) in at.entries() {
            let old = || old.and_then(|old| old.get(name));
            if let Some(own) = node.properties.get(name) {
                self.visit(own, &at.field(name), old(), false)?;
            } else if let Some(each) = &node.each {
                self.visit(each, &at.key(name), old(), false)?;
            }
        }
        // Items without keys have no old value, so nothing in an unchanged list of them can fail.
        if let Some(each) = node.each.as_ref()
            && (!is_unchanged || !node.list_keys.is_empty())
        {
            let old = OldItems::new(&node.list_keys, old);
            at.each().try_for_each(|item| self.visit(each, &item, old.find(&item), false))?;
        }
        Ok(())
    }

    /// The rule's message if it is false.
    fn violation(
        &self,
        node: &Node,
        rule: &Rule,
        value: &Value,
        old: Option<&Value>,
    ) -> Result<Option<String>, Error> {
        let typed = |value| Val::typed(value, &node.of, self.budget);
        let old = old.and_then(|old| typed(old).ok());
        let old = if rule.is_old_optional { Val::optional(old)? } else { old.unwrap_or(Val::Null) };
        let inputs = [typed(value)?, old];
        let mut evaluator = Evaluator::new(&inputs, &[], self.budget);
        if evaluator.is_true(&rule.program)? {
            return Ok(None);
        }
        Ok(Some(match evaluator.message(rule.message_expression.as_ref()) {
            Some(computed) => computed,
            None if rule.message.is_empty() => format!("failed rule: {}", rule.source),
            None => rule.message.clone(),
        }))
    }

    fn charge_report(&self, at: &At<'_, '_>) {
        self.budget.spend(1000 + at.to_string().len());
    }

    fn report(&mut self, node: &Node, rule: &Rule, at: &At<'_, '_>, message: &str) {
        let shown: Value = match at.value() {
            Some(Value::String(text)) => excerpt(text).into(),
            Some(scalar @ (Value::Bool(_) | Value::Number(_))) => scalar.clone(),
            _ => node.type_name.as_str().into(),
        };
        let at = if rule.field_path.is_empty() { at } else { &at.field(&rule.field_path) };
        self.charge_report(at);
        match rule.reason.as_str() {
            "FieldValueForbidden" => self.errors.forbidden(at, message),
            "FieldValueRequired" => self.errors.required(at, message),
            "FieldValueDuplicate" => self.errors.duplicate(at, shown),
            _ => self.errors.invalid_as(at, shown, message),
        }
    }
}
