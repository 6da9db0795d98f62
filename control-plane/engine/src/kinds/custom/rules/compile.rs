//! Compiles the CEL rules of a CustomResourceDefinition, each with the type of its place in the schema.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Compiled, Node, Rule, Walk};
use crate::cel::{Budget, Declarations, Type, excerpt};
use crate::kinds::custom::list_keys;
use crate::kinds::expressions::{check_message, compile, compile_if_set};
use crate::object::field::{At, Errors};

const RULES: &str = "x-kubernetes-validations";
const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
/// How many skipped rules a response names.
const SKIPPED_MAX: usize = 8;

/// Reports the rules that do not compile, and the defaults that break a rule.
pub(in crate::kinds) fn check_definition(definition: &At<'_, '_>, errors: &mut Errors) {
    crate::kinds::with_budget(errors, |budget, errors| {
        for version in definition.field("spec").field("versions").each() {
            Compiler { budget, errors, is_new: true }.version(&version);
        }
    });
}

/// Compiles the rules of each version of a stored definition.
pub(super) fn stored(definition: &At<'_, '_>, budget: &Budget) -> BTreeMap<String, Compiled> {
    let name = definition.field("metadata").field("name").text();
    let mut all = BTreeMap::new();
    for version in definition.field("spec").field("versions").each() {
        let mut errors = Errors::default();
        let root = Compiler { budget, errors: &mut errors, is_new: false }.version(&version);
        let skipped = errors.lines().take(SKIPPED_MAX).map(|line| {
            format!(
                "a rule of the CustomResourceDefinition {name} is not enforced: {}",
                excerpt(&line)
            )
        });
        all.insert(
            version.field("name").text().to_owned(),
            Compiled { root, skipped: skipped.collect() },
        );
    }
    all
}

struct Compiler<'a> {
    budget: &'a Budget,
    errors: &'a mut Errors,
    /// Whether to also report faults that do not keep a rule from being evaluated.
    is_new: bool,
}

impl Compiler<'_> {
    fn version(&mut self, version: &At<'_, '_>) -> Option<Node> {
        let schema = version.field("schema");
        let schema = schema.field("openAPIV3Schema");
        let of = Type::of_schema(schema.value().filter(|schema| has_rules(schema))?, true);
        self.node(&schema, &of, true)
    }

    /// `has_old` is false below a list whose items have no keys.
    fn node(&mut self, schema: &At<'_, '_>, of: &Type, has_old: bool) -> Option<Node> {
        let list_keys = list_keys(schema.value()?).to_vec();
        let rules = schema
            .field(RULES)
            .each()
            .filter_map(|rule| self.rule(&rule, schema, of, has_old))
            .collect();
        let declared = schema.field("properties");
        let properties = declared
            .entries()
            .filter_map(|(name, _)| {
                self.node(&declared.key(name), of.field(name), has_old)
                    .map(|node| (name.to_owned(), node))
            })
            .collect();
        let items = self.node(&schema.field("items"), of.item(), has_old && !list_keys.is_empty());
        let each =
            items.or_else(|| self.node(&schema.field("additionalProperties"), of.item(), has_old));
        let type_name = schema.field("type").text().to_owned();
        let node = Node {
            of: of.clone(),
            type_name,
            list_keys,
            rules,
            properties,
            each: each.map(Box::new),
        };
        if node.rules.is_empty() && node.properties.is_empty() && node.each.is_none() {
            return None;
        }
        if self.is_new {
            Walk { budget: self.budget, errors: self.errors }.run(
                &node,
                &schema.field("default"),
                None,
            );
        }
        Some(node)
    }

    fn rule(
        &mut self,
        rule: &At<'_, '_>,
        schema: &At<'_, '_>,
        of: &Type,
        has_old: bool,
    ) -> Option<Rule> {
        let (source, optional, path) =
            (rule.field("rule"), rule.field("optionalOldSelf"), rule.field("fieldPath"));
        let old = if optional.is_true() { Type::optional(of.clone()) } else { of.clone() };
        let declared = Declarations {
            inputs: &[("self", of.clone()), ("oldSelf", old)],
            variables: &[],
            has_patch_types: false,
        };
        let program = compile(&source, declared, &Type::Bool, self.budget, self.errors)?;
        let is_transition = program.uses(1);
        if is_transition && !has_old {
            let why = "oldSelf cannot be used on the uncorrelatable portion of the schema: in a list whose x-kubernetes-list-type is not map";
            self.errors.invalid(&source, why);
            return None;
        }
        let errors = if self.is_new { &mut *self.errors } else { &mut Errors::default() };
        if optional.exists() && !is_transition {
            errors.invalid(&optional, "may not be set if oldSelf is not used in rule");
        }
        let message = rule.field("message");
        check_message(&message, errors);
        if source.text().trim().contains('\n') && message.text().is_empty() {
            errors.required(&message, "message must be specified if rule contains line breaks");
        }
        errors.one_of_if_set(&rule.field("reason"), &REASONS);
        let field_path = resolve_path(schema.value()?, path.text());
        if field_path.is_none() {
            errors.invalid(&path, "must be a valid path");
        }
        Some(Rule {
            program,
            is_transition,
            is_old_optional: optional.is_true(),
            source: excerpt(source.text().trim()).to_owned(),
            message: excerpt(message.text().trim()).to_owned(),
            message_expression: compile_if_set(
                &rule.field("messageExpression"),
                declared,
                self.budget,
                errors,
            ),
            reason: rule.field("reason").text().to_owned(),
            field_path: field_path.map(|(shown, _)| shown).unwrap_or_default(),
        })
    }
}

fn has_rules(schema: &Value) -> bool {
    schema
        .as_object()
        .is_some_and(|fields| fields.contains_key(RULES) || fields.values().any(has_rules))
}

/// Follows a path such as `.a['b.c']` through a schema. Returns the path as errors show it, and the field's schema.
pub(in crate::kinds) fn resolve_path<'s>(
    mut schema: &'s Value,
    mut rest: &str,
) -> Option<(String, &'s Value)> {
    let mut shown = String::new();
    while !rest.is_empty() {
        let name;
        (name, rest) = match rest.strip_prefix('.') {
            Some(after) => after.split_at(after.find(['.', '[', ']']).unwrap_or(after.len())),
            None => rest.strip_prefix("['")?.split_once("']")?,
        };
        let name = name.replace("\\'", "'").replace("\\\\", "\\");
        schema = if let Some(declared) = schema.get("properties") {
            shown.extend([if shown.is_empty() { "" } else { "." }, &name]);
            declared.get(&name)?
        } else {
            shown.extend(["[", &name, "]"]);
            schema.get("additionalProperties")?
        };
    }
    Some((shown, schema))
}
