//! Turns macros into loops. The parser has already expanded the standard macros; Kubernetes' others arrive as calls.

use ::cel::common::ast::{CallExpr, ComprehensionExpr, Expr, IdedExpr, LiteralValue};

use super::{Checker, Typed};
use crate::cel::tree::{Fold, Loop, Node};
use crate::cel::{Result, Type, failed};

pub(super) struct Macro<'a> {
    fold: Fold,
    range: &'a IdedExpr,
    variables: Vec<&'a str>,
    filter: Option<&'a IdedExpr>,
    body: &'a IdedExpr,
}

/// Recognizes a macro that the parser does not know.
pub(super) fn extension(call: &CallExpr) -> Option<Macro<'_>> {
    let (fold, count) = match (call.func_name.as_str(), call.args.len()) {
        ("all", 3) => (Fold::All, 2),
        ("exists", 3) => (Fold::Exists, 2),
        ("existsOne" | "exists_one", 3) => (Fold::ExistsOne, 2),
        ("transformList", 3 | 4) => (Fold::List, 2),
        ("transformMap", 3 | 4) => (Fold::MapValues, 2),
        ("transformMapEntry", 3 | 4) => (Fold::MapEntries, 2),
        ("sortBy", 2) => (Fold::SortBy, 1),
        ("optMap", 2) => (Fold::OptMap, 1),
        ("optFlatMap", 2) => (Fold::OptFlatMap, 1),
        _ => return None,
    };
    let (body, before) = call.args.split_last()?;
    let variables = before.iter().take(count).map(|expression| match &expression.expr {
        Expr::Ident(name) => Some(name.as_str()),
        _ => None,
    });
    Some(Macro {
        fold,
        range: call.target.as_deref()?,
        variables: variables.collect::<Option<_>>()?,
        filter: before.get(count),
        body,
    })
}

/// Recovers a standard macro from its expansion, so that the evaluator need not copy an accumulator at each step.
fn standard(expanded: &ComprehensionExpr) -> Option<Macro<'_>> {
    fn operands(tree: &IdedExpr) -> &[IdedExpr] {
        match &tree.expr {
            Expr::Call(call) => &call.args,
            Expr::List(list) => &list.elements,
            _ => &[],
        }
    }
    let (fold, filter, body) = match (&expanded.accu_init.expr, operands(&expanded.loop_step)) {
        (Expr::Literal(LiteralValue::Boolean(start)), [_, body]) if *start.inner() => {
            (Fold::All, None, body)
        }
        (Expr::Literal(LiteralValue::Boolean(_)), [_, body]) => (Fold::Exists, None, body),
        (Expr::Literal(LiteralValue::Int(_)), [body, _, _]) => (Fold::ExistsOne, None, body),
        (Expr::List(_), [_, added]) => (Fold::List, None, operands(added).first()?),
        (Expr::List(_), [filter, sum, _]) => {
            (Fold::List, Some(filter), operands(operands(sum).last()?).first()?)
        }
        _ => return None,
    };
    Some(Macro {
        fold,
        range: &expanded.iter_range,
        variables: vec![&expanded.iter_var],
        filter,
        body,
    })
}

impl<'a> Checker<'a> {
    pub(super) fn standard_macro(&mut self, expanded: &'a ComprehensionExpr) -> Result<Typed> {
        self.expand(&standard(expanded).ok_or_else(|| failed("unsupported macro"))?)
    }

    pub(super) fn expand(&mut self, found: &Macro<'a>) -> Result<Typed> {
        let (fold, has_pairs) = (found.fold, found.variables.len() == 2);
        let (range, of) = self.check(found.range)?;
        let key = match (&of, matches!(fold, Fold::OptMap | Fold::OptFlatMap)) {
            (Type::List(..), false) => Type::Int,
            (Type::Map(key, _), false) => Type::clone(key),
            (Type::Dyn, _) | (Type::Optional(_), true) => Type::Dyn,
            _ => {
                return Err(failed(format!(
                    "expression of type '{of}' cannot be the range of this macro"
                )));
            }
        };
        let skips_key = !has_pairs && !matches!(of, Type::Map(..));
        let types = [key.clone(), of.item().clone()].into_iter().skip(skips_key.into());
        let outer = self.locals.len();
        self.locals.extend(found.variables.iter().copied().zip(types));
        let filter = found.filter.map(|filter| self.boolean(filter)).transpose()?;
        let (body, each) = match fold {
            Fold::All | Fold::Exists | Fold::ExistsOne => (self.boolean(found.body)?, Type::Bool),
            _ => self.check(found.body)?,
        };
        self.locals.truncate(outer);
        let result = match fold {
            Fold::All | Fold::Exists | Fold::ExistsOne | Fold::MapEntries | Fold::OptFlatMap => {
                each
            }
            Fold::List => Type::list(each),
            Fold::MapValues => Type::map(key, each),
            Fold::SortBy => of,
            Fold::OptMap => Type::optional(each),
        };
        Ok((Node::Loop(Loop { fold, has_pairs, range, filter, body }.into()), result))
    }
}
