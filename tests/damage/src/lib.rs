//! Property tests for parsers, used only as a dev-dependency. Random bytes rarely pass a parser's first check, so these
//! tests damage valid input instead. The seed is fixed: every run applies the same damage.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "test helpers: a failure here fails the test"
)]

pub mod archive;

use std::cell::Cell;
use std::ops::Range;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};

const SEED: u64 = 1;

/// The size of a test.
#[derive(Clone, Copy, Debug)]
pub struct Cases {
    /// The number of damaged inputs.
    pub count: u32,
    /// The percentage of them that must get past the parser's first check, so that the test cannot become vacuous.
    pub deep_percent: u32,
}

impl Cases {
    /// Calls `test` with damaged copies of `valid`. `test` asserts a property, and returns whether the input got past
    /// the parser's first check.
    ///
    /// # Panics
    /// If `test` panics, or returns `true` too rarely.
    pub fn bytes(self, valid: &[u8], test: impl Fn(&[u8]) -> bool) {
        self.blocks(valid, 1, test);
    }

    /// Like [`Cases::bytes`] for text. Invalid UTF-8 becomes the multi-byte replacement character.
    pub fn text(self, valid: &str, test: impl Fn(&str) -> bool) {
        self.bytes(valid.as_bytes(), |bytes| test(&String::from_utf8_lossy(bytes)));
    }

    /// Like [`Cases::bytes`] for a format with blocks of `block` bytes. Half of the cuts are on block boundaries.
    pub fn blocks(self, valid: &[u8], block: usize, test: impl Fn(&[u8]) -> bool) {
        let inputs = vec(damage(valid.len(), block), 1..=3).prop_map(|damages| {
            let mut bytes = valid.to_vec();
            damages.iter().for_each(|damage| damage.apply(&mut bytes));
            Input(bytes)
        });
        let damaged = inputs.prop_filter("unchanged", |input| input.0 != valid);
        self.run(&damaged, |input| test(&input.0));
    }

    fn run<S: Strategy>(self, inputs: &S, test: impl Fn(S::Value) -> bool) {
        let mut runner = TestRunner::new(ProptestConfig {
            cases: self.count,
            rng_seed: RngSeed::Fixed(SEED),
            failure_persistence: None,
            ..ProptestConfig::default()
        });
        let deep = Cell::new(0);
        let outcome = runner.run(inputs, |input| {
            deep.set(deep.get() + u32::from(test(input)));
            Ok(())
        });
        outcome.unwrap_or_else(|error| panic!("{error}"));
        let percent = deep.get() * 100 / self.count;
        assert!(
            percent >= self.deep_percent,
            "only {percent}% of the inputs got past the first check: {self:?}"
        );
    }
}

/// A damaged input. A failing test prints it as a byte string.
struct Input(Vec<u8>);

impl std::fmt::Debug for Input {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "b\"{}\"", self.0.escape_ascii())
    }
}

/// One change. Earlier changes may have shortened the input, so offsets are clamped to its length.
#[derive(Clone, Debug)]
enum Damage {
    Truncate(usize),
    Flip(usize, u8),
    Insert(usize, Vec<u8>),
    Remove(Range<usize>),
    Duplicate(Range<usize>),
    /// Inserts a copy of a range at another offset.
    Splice(Range<usize>, usize),
    /// Adds to a byte: a binary length becomes slightly too large.
    Increase(usize, u8),
    /// Sets all bits of a range: a binary length becomes huge.
    Saturate(Range<usize>),
    /// Inserts this many nines before the next digit: a decimal number becomes huge.
    Lengthen(usize, usize),
}

fn damage(len: usize, block: usize) -> impl Strategy<Value = Damage> {
    let unit = || prop_oneof![Just(1), Just(block)];
    let offset = || (0..len, unit()).prop_map(|(at, unit)| at - at % unit);
    let range = || {
        let units = prop_oneof![1..=2_usize, 1..=24_usize];
        (0..len, units, unit()).prop_map(|(at, units, unit)| {
            let start = at - at % unit;
            start..start + units * unit
        })
    };
    prop_oneof![
        offset().prop_map(Damage::Truncate),
        (0..len, 0..8_u8).prop_map(|(at, bit)| Damage::Flip(at, bit)),
        (0..=len, vec(any::<u8>(), 1..4)).prop_map(|(at, bytes)| Damage::Insert(at, bytes)),
        range().prop_map(Damage::Remove),
        range().prop_map(Damage::Duplicate),
        (range(), offset()).prop_map(|(from, to)| Damage::Splice(from, to)),
        (0..len, 1..9_u8).prop_map(|(at, by)| Damage::Increase(at, by)),
        (0..len, 1..=8_usize).prop_map(|(at, width)| Damage::Saturate(at..at + width)),
        (0..len, 1..24_usize).prop_map(|(at, count)| Damage::Lengthen(at, count)),
    ]
}

impl Damage {
    fn apply(&self, bytes: &mut Vec<u8>) {
        let len = bytes.len();
        let clamp = |range: &Range<usize>| range.start.min(len)..range.end.min(len);
        let insert = |bytes: &mut Vec<u8>, at: usize, new: Vec<u8>| {
            bytes.splice(clamp(&(at..at)), new);
        };
        match self {
            Self::Truncate(at) => bytes.truncate(*at),
            Self::Flip(at, bit) if *at < len => bytes[*at] ^= 1 << bit,
            Self::Increase(at, by) if *at < len => bytes[*at] = bytes[*at].wrapping_add(*by),
            Self::Flip(..) | Self::Increase(..) => {}
            Self::Insert(at, new) => insert(bytes, *at, new.clone()),
            Self::Remove(range) => drop(bytes.drain(clamp(range))),
            Self::Duplicate(range) => Self::Splice(range.clone(), range.start).apply(bytes),
            Self::Splice(from, to) => {
                let copy = bytes[clamp(from)].to_vec();
                insert(bytes, *to, copy);
            }
            Self::Saturate(range) => bytes[clamp(range)].fill(0xff),
            Self::Lengthen(from, count) => {
                if let Some(at) = (*from..len).find(|at| bytes[*at].is_ascii_digit()) {
                    insert(bytes, at, vec![b'9'; *count]);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "only 0% of the inputs")]
    fn a_test_fails_if_every_input_is_rejected_at_once() {
        let cases = Cases { count: 50, deep_percent: 1 };
        cases.text("valid", |text| text == "valid");
    }
}
