//! Checks that no two servers consider themselves the leader in the same term.

use std::collections::BTreeMap;

use super::CheckResult;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "there is one leader per term";

/// The leader of each term.
#[derive(Debug, Default)]
pub(super) struct Leaders(BTreeMap<u64, usize>);

impl Leaders {
    pub(super) fn leads(&mut self, server: usize, term: u64) -> CheckResult {
        let known = *self.0.entry(term).or_insert(server);
        if known == server {
            return Ok(());
        }
        Err(format!("s{} is the leader in term {term}, but so was s{}", server + 1, known + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_has_one_leader() {
        let mut leaders = Leaders::default();
        assert_eq!(leaders.leads(0, 1), Ok(()));
        assert_eq!(leaders.leads(0, 1), Ok(()));
        assert_eq!(leaders.leads(1, 2), Ok(()));
        assert!(leaders.leads(1, 1).is_err());
    }
}
