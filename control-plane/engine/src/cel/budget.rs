//! Limits the work of compiling and evaluating expressions. One unit is about one step of the evaluator, or eight
//! allocated bytes. Costs are counted and never timed, so every server reaches the same verdict.

use std::cell::Cell;
use std::sync::OnceLock;

use skiff_api::{Reason, Status};

use super::{Error, Result};

/// The cost of all expressions of one admission step: a few tenths of a second.
const TOTAL_MAX: usize = 8_000_000;
/// The cost of one expression, so that one policy cannot use up the budget of the others.
const EXPRESSION_MAX: usize = 4_000_000;
/// The cost up to which work stays on the caller's thread: a few milliseconds.
const INLINE_MAX: usize = 100_000;

static SLOW_RUNNER: OnceLock<fn(&mut dyn FnMut())> = OnceLock::new();

/// Sets how this process runs expressions that take more than a few milliseconds. `runner` calls its argument where
/// that delays no other request, or does not call it if the server is overloaded. The default calls it directly.
pub fn set_slow_runner(runner: fn(&mut dyn FnMut())) {
    SLOW_RUNNER.get_or_init(|| runner);
}

/// Too many expensive evaluations are waiting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Busy;

impl From<Busy> for Status {
    fn from(_: Busy) -> Self {
        let why = "too many requests are waiting for expensive CEL expressions; try again later";
        let mut status = Self::failure(Reason::TooManyRequests, why);
        status.details.get_or_insert_default().retry_after_seconds = Some(1);
        status
    }
}

/// Runs `work` with a small budget and, if that is not enough, again with the full one through the slow runner. `work`
/// must not call this function: it would wait for its own turn.
pub(crate) fn metered<T>(work: impl Fn(&Budget) -> T) -> std::result::Result<T, Busy> {
    let small = Budget::new(INLINE_MAX);
    let result = work(&small);
    if !small.is_spent() {
        return Ok(result);
    }
    let mut result = None;
    let mut again = || result = Some(work(&Budget::new(TOTAL_MAX)));
    match SLOW_RUNNER.get() {
        Some(runner) => runner(&mut again),
        None => again(),
    }
    result.ok_or(Busy)
}

/// Counts costs.
pub(crate) struct Budget {
    total: usize,
    spent: Cell<usize>,
    /// The value of `spent` at which the current expression fails.
    limit: Cell<usize>,
}

impl Budget {
    const fn new(total: usize) -> Self {
        Self { total, spent: Cell::new(0), limit: Cell::new(total) }
    }

    pub(super) fn begin_expression(&self) {
        self.limit.set(self.total.min(self.spent.get() + EXPRESSION_MAX));
    }

    /// Whether nothing is left for further expressions.
    pub(crate) fn is_spent(&self) -> bool {
        self.spent.get() >= self.total
    }

    /// Counts work that is done between expressions. The next expression fails if nothing is left.
    pub(crate) fn spend(&self, units: usize) {
        self.spent.set(self.total.min(self.spent.get().saturating_add(units)));
    }

    #[inline]
    pub(super) fn charge(&self, units: usize) -> Result<()> {
        let spent = self.spent.get().saturating_add(units);
        if spent >= self.limit.get() {
            self.spent.set(self.limit.get());
            return Err(Error::OverBudget);
        }
        self.spent.set(spent);
        Ok(())
    }

    /// Charges for reading or allocating bytes.
    pub(super) fn bytes(&self, count: usize) -> Result<()> {
        self.charge(count / 8)
    }

    /// Charges for allocating list items.
    pub(super) fn items(&self, count: usize) -> Result<()> {
        self.charge(count.saturating_mul(4))
    }
}
