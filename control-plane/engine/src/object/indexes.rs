//! Sets of a Job's completion indexes, written as `1,3-5,7`.

use std::fmt;
use std::ops::Range;

/// A set of Job completion indexes, stored as sorted, disjoint, non-adjacent ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Indexes(Vec<Range<usize>>);

impl Indexes {
    /// Parses a set. Returns `None` if it is malformed or not in ascending order.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut set = Self::default();
        for part in text.split_terminator(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let range = first.parse().ok()?..last.parse::<usize>().ok()?.checked_add(1)?;
            if range.is_empty() || range.start < set.end() {
                return None;
            }
            set.0.push(range);
        }
        set.join();
        Some(set)
    }

    /// One more than the highest index.
    pub(crate) fn end(&self) -> usize {
        self.0.last().map_or(0, |last| last.end)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Range::len).sum()
    }

    /// The lowest index at or above `index` that is not in the set.
    pub(crate) fn gap_from(&self, index: usize) -> usize {
        let range = self.0.get(self.0.partition_point(|range| range.end <= index));
        range.filter(|range| range.start <= index).map_or(index, |range| range.end)
    }

    pub(crate) fn contains(&self, index: usize) -> bool {
        self.gap_from(index) != index
    }

    pub(crate) fn insert(&mut self, index: usize) {
        if !self.contains(index) {
            self.0.insert(self.0.partition_point(|range| range.end <= index), index..index + 1);
            self.join();
        }
    }

    /// The indexes below `end`.
    pub(crate) fn below(mut self, end: usize) -> Self {
        self.0.retain_mut(|range| {
            range.end = range.end.min(end);
            range.start < end
        });
        self
    }

    /// How many indexes are in both sets.
    pub(crate) fn shared(&self, other: &Self) -> usize {
        let within = |own: &Range<usize>| -> usize {
            let later =
                other.0.iter().skip(other.0.partition_point(|range| range.end <= own.start));
            let overlapping = later.take_while(|range| range.start < own.end);
            overlapping.map(|range| range.end.min(own.end) - range.start.max(own.start)).sum()
        };
        self.0.iter().map(within).sum()
    }

    fn join(&mut self) {
        self.0.dedup_by(|next, range| {
            let touches = range.end == next.start;
            if touches {
                range.end = next.end;
            }
            touches
        });
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|range| match range.len() {
            1 => range.start.to_string(),
            2 => format!("{},{}", range.start, range.end - 1),
            _ => format!("{}-{}", range.start, range.end - 1),
        });
        f.write_str(&parts.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;

    use super::*;

    fn both(numbers: Vec<usize>) -> (Indexes, BTreeSet<usize>) {
        let mut set = Indexes::default();
        numbers.iter().for_each(|number| set.insert(*number));
        (set, numbers.into_iter().collect())
    }

    proptest::proptest! {
        #[test]
        fn ranges_agree_with_a_plain_set(first in vec(0..20_usize, 0..25), other in vec(0..20_usize, 0..25)) {
            let ((first, plain), (other, others)) = (both(first), both(other));
            assert_eq!(Indexes::parse(&first.to_string()).as_ref(), Some(&first));
            assert_eq!(first.shared(&other), plain.intersection(&others).count());
            assert_eq!(Some(first.gap_from(5)), (5..).find(|number| !plain.contains(number)));
            assert_eq!(first.below(9).len(), plain.range(..9).count());
        }
    }
}
