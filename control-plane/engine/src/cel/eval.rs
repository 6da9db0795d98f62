//! Evaluates compiled expressions, charging every step.

mod loops;

use std::collections::BTreeMap;

use ::cel::common::ast::LiteralValue;

use super::library::Implementation;
use super::tree::{Access, Node};
use super::{Budget, Error, Program, Result, Val, excerpt, failed, library, no_overload};

/// Nested evaluation steps. Only a chain of policy variables can be deeper than the checker allows.
const DEPTH_MAX: usize = 160;
/// The length of the result of a `messageExpression` in bytes, as in Kubernetes.
const MESSAGE_MAX: usize = 5 << 10;

/// Evaluates expressions that share their inputs and variables.
pub(crate) struct Evaluator<'s, 'a> {
    inputs: &'s [Val<'a>],
    variables: &'a [Program],
    /// The variables that have been needed so far.
    computed: BTreeMap<usize, Result<Val<'a>>>,
    locals: Vec<Val<'a>>,
    depth: usize,
    budget: &'s Budget,
}

impl<'s, 'a> Evaluator<'s, 'a> {
    pub(crate) const fn new(
        inputs: &'s [Val<'a>],
        variables: &'a [Program],
        budget: &'s Budget,
    ) -> Self {
        Self { inputs, variables, computed: BTreeMap::new(), locals: Vec::new(), depth: 0, budget }
    }

    pub(crate) fn value(&mut self, program: &'a Program) -> Result<Val<'a>> {
        self.budget.begin_expression();
        self.budget.charge(4)?;
        self.eval(&program.root)
    }

    pub(crate) fn is_true(&mut self, program: &'a Program) -> Result<bool> {
        self.value(program)?.as_bool()
    }

    /// The result of a `messageExpression`; `None` unless it is one line of text.
    pub(crate) fn message(&mut self, program: Option<&'a Program>) -> Option<String> {
        let Ok(Val::Str(text)) = self.value(program?) else {
            return None;
        };
        let line = (text.len() <= MESSAGE_MAX).then(|| text.trim())?;
        (!line.is_empty() && !line.contains('\n')).then(|| line.to_owned())
    }

    fn eval(&mut self, node: &'a Node) -> Result<Val<'a>> {
        self.budget.charge(1)?;
        if self.depth >= DEPTH_MAX {
            return Err(failed(format!("evaluation nests deeper than {DEPTH_MAX} levels")));
        }
        self.depth += 1;
        let result = match node {
            Node::Literal(value) => literal(value, self.budget),
            Node::TypeName(name) => Ok(Val::Type(name)),
            Node::Input(index) => self.inputs.get(*index).cloned().ok_or_else(unbound),
            Node::Local(index) => self.locals.iter().nth_back(*index).cloned().ok_or_else(unbound),
            Node::Variable(index) => self.variable(*index),
            Node::Get(access, operands) => self.get(*access, operands),
            Node::Logic(decisive, terms) => {
                let budget = self.budget;
                logic(*decisive, terms.iter().map(|term| self.eval(term)), budget)
            }
            Node::Conditional(operands) => self.conditional(operands),
            Node::Fallback { unwraps, operands } => self.fallback(*unwraps, operands),
            Node::List(items) => self.list(items),
            Node::Map(entries) => self.map(entries),
            Node::Call(run, name, args) => self.call(*run, name, args),
            Node::Search(pattern, name, args) => {
                self.all(args).and_then(|args| pattern.call(name, &args, self.budget))
            }
            Node::Loop(each) => self.run_loop(each),
        };
        self.depth -= 1;
        result
    }

    fn all(&mut self, nodes: &'a [Node]) -> Result<Vec<Val<'a>>> {
        nodes.iter().map(|node| self.eval(node)).collect()
    }

    fn variable(&mut self, index: usize) -> Result<Val<'a>> {
        if let Some(known) = self.computed.get(&index) {
            return known.clone();
        }
        let result = self.eval(&self.variables.get(index).ok_or_else(unbound)?.root);
        self.computed.insert(index, result.clone());
        result
    }

    fn get(&mut self, access: Access, [container, key]: &'a [Node; 2]) -> Result<Val<'a>> {
        let (container, key) = (self.eval(container)?, self.eval(key)?);
        let (inner, is_optional) = match &container {
            Val::Optional(inner) => (inner.as_deref(), true),
            other => (Some(other), access == Access::Optional),
        };
        let found = match inner {
            Some(inner) if inner.is_map() || inner.is_list() => inner.get(&key, self.budget)?,
            _ => None,
        };
        match found {
            _ if access == Access::Presence => Ok(found.is_some().into()),
            _ if is_optional => self.budget.items(1).and_then(|()| Val::optional(found)),
            Some(value) => Ok(value),
            None => {
                let what = if container.is_list() { "index out of bounds" } else { "no such key" };
                self.budget.bytes(key.byte_count())?;
                Err(failed(format!("{what}: {}", excerpt(&library::to_text(&key)?))))
            }
        }
    }

    fn conditional(&mut self, [test, yes, no]: &'a [Node; 3]) -> Result<Val<'a>> {
        let chosen = if self.eval(test)?.as_bool()? { yes } else { no };
        self.eval(chosen)
    }

    fn fallback(&mut self, unwraps: bool, [first, second]: &'a [Node; 2]) -> Result<Val<'a>> {
        match self.eval(first)? {
            Val::Optional(None) => self.eval(second),
            Val::Optional(Some(value)) if unwraps => Ok(Val::clone(&value)),
            present @ Val::Optional(_) => Ok(present),
            _ => Err(no_overload()),
        }
    }

    /// An element of a list or map literal; `None` if it is optional and absent.
    fn element(&mut self, node: &'a Node, is_optional: bool) -> Result<Option<Val<'a>>> {
        match self.eval(node)? {
            value if !is_optional => Ok(Some(value)),
            Val::Optional(value) => Ok(value.as_deref().cloned()),
            _ => Err(no_overload()),
        }
    }

    fn list(&mut self, items: &'a [(Node, bool)]) -> Result<Val<'a>> {
        let budget = self.budget;
        Val::list(
            items
                .iter()
                .filter_map(|(item, is_optional)| self.element(item, *is_optional).transpose()),
            budget,
        )
    }

    fn map(&mut self, entries: &'a [(Node, Node, bool)]) -> Result<Val<'a>> {
        let mut present = Vec::with_capacity(entries.len());
        for (key, value, is_optional) in entries {
            let key = self.eval(key)?;
            present.extend(self.element(value, *is_optional)?.map(|value| (key, value)));
        }
        Val::map(present, self.budget)
    }

    /// Charges for one pass over the strings that go in and come out. The function charges for anything more.
    fn call(&mut self, run: Implementation, name: &str, args: &'a [Node]) -> Result<Val<'a>> {
        let args: &[Val<'a>] = match args {
            [only] => &[self.eval(only)?],
            [first, second] => &[self.eval(first)?, self.eval(second)?],
            _ => &self.all(args)?,
        };
        self.budget.charge(1 + args.iter().map(Val::byte_count).sum::<usize>() / 16)?;
        let result = run(name, args, self.budget)?;
        self.budget.bytes(result.byte_count())?;
        Ok(result)
    }
}

/// `||` or `&&` of any number of terms. A term with the `decisive` value overrides the errors of the others.
fn logic<'a>(
    decisive: bool,
    terms: impl Iterator<Item = Result<Val<'a>>>,
    budget: &Budget,
) -> Result<Val<'a>> {
    let mut first_error = None;
    for term in terms {
        match term.and_then(|value| value.as_bool()) {
            Ok(value) if value == decisive => return Ok(decisive.into()),
            Ok(_) => {}
            Err(Error::OverBudget) => return Err(Error::OverBudget),
            Err(Error::Failed(why)) => {
                budget.charge(16 + why.len() / 8)?;
                first_error.get_or_insert(why);
            }
        }
    }
    first_error.map_or(Ok((!decisive).into()), |why| Err(Error::Failed(why)))
}

fn literal<'a>(value: &'a LiteralValue, budget: &Budget) -> Result<Val<'a>> {
    Ok(match value {
        LiteralValue::Boolean(value) => Val::Bool(*value.inner()),
        LiteralValue::Double(value) => Val::Double(*value.inner()),
        LiteralValue::Int(value) => Val::Int(*value.inner()),
        LiteralValue::UInt(value) => Val::Uint(*value.inner()),
        LiteralValue::Null => Val::Null,
        LiteralValue::String(text) => text.inner().into(),
        LiteralValue::Bytes(bytes) => {
            budget.bytes(16 + bytes.inner().len())?;
            Val::Bytes(bytes.inner().into())
        }
    })
}

fn unbound() -> Error {
    failed("no such attribute")
}
