//! Evaluates the macros that iterate: `all`, `map`, `transformMap` and the like.

use super::{Evaluator, logic};
use crate::cel::compare::sorted;
use crate::cel::tree::{Fold, Loop};
use crate::cel::{Result, Val, no_overload};

impl<'a> Evaluator<'_, 'a> {
    pub(super) fn run_loop(&mut self, each: &'a Loop) -> Result<Val<'a>> {
        let (range, budget) = (self.eval(&each.range)?, self.budget);
        if let (Fold::OptMap | Fold::OptFlatMap, Val::Optional(value)) = (each.fold, &range) {
            let Some(value) = value else { return Ok(range) };
            return match self.step(each, value, value)? {
                Some(result) if each.fold == Fold::OptFlatMap => Ok(result),
                result => Val::optional(result),
            };
        }
        let binds_key = each.has_pairs || range.is_map();
        // Each step gives the value of the first variable, and that of the body.
        let steps = range.entries(budget)?.filter_map(|entry| {
            let step = entry.and_then(|(key, value)| {
                let first = if binds_key { key } else { value.clone() };
                Ok(self.step(each, &first, &value)?.map(|result| (first, result)))
            });
            step.transpose()
        });
        match each.fold {
            Fold::All | Fold::Exists => {
                logic(each.fold == Fold::Exists, steps.map(|step| Ok(step?.1)), budget)
            }
            Fold::ExistsOne => {
                let count: Result<usize> =
                    steps.map(|step| step?.1.as_bool().map(usize::from)).sum();
                Ok((count? == 1).into())
            }
            Fold::List => Val::list(steps.map(|step| Ok(step?.1)), budget),
            Fold::MapValues => Val::map(
                steps.map(|step| budget.items(1).and(step)).collect::<Result<_>>()?,
                budget,
            ),
            Fold::MapEntries => {
                let mut all = Vec::new();
                for step in steps {
                    let map = Some(step?.1).filter(Val::is_map).ok_or_else(no_overload)?;
                    for entry in map.entries(budget)? {
                        all.push(budget.items(2).and(entry)?);
                    }
                }
                Val::map(all, budget)
            }
            Fold::SortBy => {
                let keyed =
                    steps.map(|step| budget.items(2).and(step).map(|(item, key)| (key, item)));
                sorted(keyed.collect::<Result<_>>()?, budget)
            }
            Fold::OptMap | Fold::OptFlatMap => Err(no_overload()),
        }
    }

    /// The value of the body for one item; `None` if the filter rejects the item.
    fn step(
        &mut self,
        each: &'a Loop,
        first: &Val<'a>,
        second: &Val<'a>,
    ) -> Result<Option<Val<'a>>> {
        self.budget.charge(2)?;
        let outer = self.locals.len();
        self.locals.push(first.clone());
        if each.has_pairs {
            self.locals.push(second.clone());
        }
        let passes = each.filter.as_ref().map_or(Ok(true), |filter| self.eval(filter)?.as_bool());
        let result = passes.and_then(|passes| passes.then(|| self.eval(&each.body)).transpose());
        self.locals.truncate(outer);
        result
    }
}
