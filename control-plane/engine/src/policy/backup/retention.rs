//! Decides which backups of a schedule have expired. A partial backup never displaces a complete one, or one that has a
//! claim which it lacks.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::catalog::{Backup, Coverage};

/// Each rule's key in a schedule, and the time format that is equal within one of its periods.
pub(super) const RULES: [(&str, Option<&str>); 6] = [
    ("keep-last", None),
    ("keep-hourly", Some("%F %H")),
    ("keep-daily", Some("%F")),
    ("keep-weekly", Some("%G %V")),
    ("keep-monthly", Some("%Y %m")),
    ("keep-yearly", Some("%Y")),
];

/// How long the last backup of a deleted claim is kept, whatever the rules are.
pub(super) const DELETED_CLAIM_LIFE: Duration = Duration::from_secs(7 * 24 * 3600);

/// How many periods each rule keeps. Without any rule, everything is kept.
pub struct Retention {
    pub(super) counts: [usize; RULES.len()],
    pub(super) zone: TimeZone,
}

impl Retention {
    /// Whether there is no rule.
    #[must_use]
    pub fn keeps_all(&self) -> bool {
        self.counts.iter().all(|count| *count == 0)
    }

    /// The backups to remove after the run that stored `latest`. `all` is sorted oldest first. Backups of other
    /// schedules and clusters are left alone, and so are those dated later, which a wrong clock produces.
    #[must_use]
    pub fn expired<'a>(&self, all: &'a [Backup], latest: &Backup) -> Vec<&'a Backup> {
        if self.keeps_all() {
            return Vec::new();
        }
        let is_ours = |backup: &&Backup| {
            backup.origin() == latest.origin() && backup.began() <= latest.began()
        };
        let ours = || all.iter().rev().filter(is_ours);
        let mut kept = self.kept(ours());
        kept.extend(self.kept(ours().filter(|backup| backup.complete)));
        let mut seen = BTreeSet::new();
        for backup in
            ours().take_while(|backup| latest.began().since(backup.began()) < DELETED_CLAIM_LIFE)
        {
            if backup.claims_that_are(Coverage::Saved).filter(|claim| seen.insert(*claim)).count()
                > 0
            {
                kept.insert(&backup.id);
            }
        }
        for claim in latest.claims.keys() {
            kept.extend(self.kept(ours().filter(|backup| backup.data_of(claim).is_some())));
        }
        ours().filter(|backup| !kept.contains(backup.id.as_str())).collect()
    }

    /// For each rule, the newest backup of each of the latest periods that have one. As in restic, a rule with
    /// periods to spare also keeps the oldest backup.
    fn kept<'a>(
        &self,
        newest_first: impl Iterator<Item = &'a Backup> + Clone,
    ) -> BTreeSet<&'a str> {
        let mut kept = BTreeSet::new();
        for ((_, format), count) in RULES.into_iter().zip(self.counts) {
            let mut periods = BTreeSet::new();
            let firsts = newest_first.clone().filter(|backup| {
                let time = Timestamp::from_millisecond(backup.began().0)
                    .unwrap_or_default()
                    .to_zoned(self.zone.clone());
                format.is_none_or(|format| periods.insert(time.strftime(format).to_string()))
            });
            let oldest = newest_first.clone().last();
            kept.extend(firsts.chain(oldest).take(count).map(|backup| backup.id.as_str()));
        }
        kept
    }
}
