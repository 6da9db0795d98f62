//! The Common Expression Language, as Kubernetes uses it. The `cel` crate parses an expression; `check` resolves its
//! names and types, and `eval` runs it on borrowed JSON (docs/decisions/0031).
//!
//! No step may take time or memory that it has not charged to a [`Budget`].

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "an operation supports a few types and treats all others alike"
)]

mod budget;
mod check;
mod compare;
mod eval;
mod json;
mod library;
mod parse;
mod pattern;
#[cfg(test)]
mod tests;
mod tree;
mod types;
mod value;

pub use budget::set_slow_runner;
pub(crate) use budget::{Budget, Busy, metered};
pub(crate) use eval::Evaluator;
pub(crate) use library::Authorizer;
pub(crate) use types::Type;
pub(crate) use value::Val;

/// Why an expression cannot be compiled, or has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// Unlike other errors, this one is not absorbed by `||`, `&&`, `all` or `exists`.
    #[error("operation cancelled: actual cost limit exceeded")]
    OverBudget,
    #[error("{0}")]
    Failed(String),
}

type Result<T> = std::result::Result<T, Error>;

fn failed(why: impl Into<String>) -> Error {
    Error::Failed(why.into())
}

fn no_overload() -> Error {
    failed("no such overload")
}

/// The start of a text of any length, for an error message.
pub(crate) fn excerpt(text: &str) -> &str {
    const CHARS_MAX: usize = 1024;
    let end = text.char_indices().nth(CHARS_MAX);
    end.and_then(|(end, _)| text.get(..end)).unwrap_or(text)
}

/// The names that an expression may use. An [`Evaluator`] takes their values in the same order.
#[derive(Clone, Copy)]
pub(crate) struct Declarations<'a> {
    pub(crate) inputs: &'a [(&'a str, Type)],
    /// The fields of `variables` in an admission policy.
    pub(crate) variables: &'a [(&'a str, Type)],
    /// Whether the expression may build the objects of a mutation: `Object{…}` and `JSONPatch{…}`.
    pub(crate) has_patch_types: bool,
}

/// A compiled expression.
#[derive(Debug)]
pub(crate) struct Program {
    root: tree::Node,
    pub(crate) result: Type,
    used_inputs: Vec<bool>,
}

impl Program {
    /// Compiles an expression whose result must fit the type `wanted`.
    pub(crate) fn compile(
        source: &str,
        declared: Declarations<'_>,
        wanted: &Type,
        budget: &Budget,
    ) -> Result<Self> {
        budget.begin_expression();
        let program = check::program(&parse::parse(source, budget)?, declared, budget)?;
        if wanted.common(&program.result).is_none() {
            return Err(failed(format!("must evaluate to {wanted}, not {}", program.result)));
        }
        Ok(program)
    }

    /// Whether the expression mentions the input at `index`.
    pub(crate) fn uses(&self, index: usize) -> bool {
        self.used_inputs.get(index) == Some(&true)
    }
}
