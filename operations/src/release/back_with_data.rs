//! Chooses the restore point of a rollback with data, and says what that does to the data. Pure.

use skiff_api::Millis;
use skiff_api::exclusive::Data;
use skiff_engine::kinds::age;
use skiff_records::points::{ReleaseId, ReleasePoint};
use skiff_records::release::{Outcome, Record, Release, Step};

use super::basis::Basis;
use super::view::{Template, is_workload};
use crate::Refusal;

/// The code and the data to return to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Choice {
    /// The release whose code runs again.
    pub(super) to: u32,
    /// The release whose restore point has the data.
    pub(super) point: ReleaseId,
    /// Whether an unfinished rollback has already exchanged the data.
    pub(super) is_restored: bool,
}

fn has_point(points: &[ReleasePoint], release: &Release) -> bool {
    points.iter().any(|point| point.before == release.into())
}

/// Whether the data may be other than before a release. A rollback has a point exactly if it has exchanged the data.
fn has_changed_data(points: &[ReleasePoint], release: &Release) -> bool {
    if release.data_before.is_some() {
        return has_point(points, release) || release.outcome == Outcome::Succeeded;
    }
    let mut migrations = release.migrations.iter();
    migrations.any(|migration| migration.succeeded != Some(false))
        || release.opens_data && release.step >= Step::Switch
}

/// `number` is the release that the user wants back, and `before` the one whose point they have chosen.
pub(super) fn choose(
    record: &Record,
    points: &[ReleasePoint],
    number: Option<u32>,
    before: Option<u32>,
) -> Result<Choice, Refusal> {
    let find = |number: u32| record.items.iter().find(|release| release.number == number);
    let fits = |own: Option<u32>, wanted: Option<u32>| {
        own.is_some() && (wanted.is_none() || own == wanted)
    };
    let is_same =
        |release: &&Release| fits(release.returns_to, number) && fits(release.data_before, before);
    let unfinished: Vec<_> = record.attempts().take_while(is_same).collect();
    let repeated = unfinished.first();
    let number = number.or_else(|| repeated?.returns_to);
    let before = before.or_else(|| repeated?.data_before);
    let is_restored = unfinished.iter().any(|release| {
        has_point(points, release) && (release.returns_to, release.data_before) == (number, before)
    });
    // A failed migration may have done a part of its work.
    let is_touched =
        |release: &&Release| has_changed_data(points, release) || !release.migrations.is_empty();
    let last = before.or_else(|| Some(record.items.iter().rfind(is_touched)?.number));
    let earlier = || Some(record.good().find(|release| Some(release.number) < last)?.number);
    let to = number.or_else(earlier).ok_or(Refusal::NoDataChange)?;
    let mut later = record.items.iter().filter(|release| release.number > to);
    let source = match before {
        Some(before) => find(before).ok_or(Refusal::NoRestorePoint(before))?,
        None if number.is_some() => later.find(is_touched).ok_or(Refusal::NoDataChange)?,
        None => {
            // After an attempt that was taken back, the good release has gone on writing, possibly for days.
            let is_settled = |release: &Release| {
                release.outcome == Outcome::TakenBack && Some(release.number) < last
            };
            let first = later
                .clone()
                .find(|release| !is_settled(release) && has_changed_data(points, release));
            let is_candidate = |release: &&Release| {
                is_touched(release) && !(is_settled(release) && has_changed_data(points, release))
            };
            first.or_else(|| later.find(is_candidate)).ok_or(Refusal::NoDataChange)?
        }
    };
    if !is_restored && !has_point(points, source) {
        return Err(Refusal::NoRestorePoint(source.number));
    }
    Ok(Choice { to, point: source.into(), is_restored })
}

impl Choice {
    /// What happens to the data, in sentences.
    pub(super) fn describe(
        &self,
        basis: &Basis,
        points: &[ReleasePoint],
        now: Millis,
    ) -> Vec<String> {
        match points.iter().find(|point| point.before == self.point) {
            Some(point) if !self.is_restored => {
                let mut notes = describe(basis, point, now);
                notes.extend(self.partial_migrations(&basis.record));
                notes
            }
            Some(_) | None => vec![
                "An unfinished rollback has restored the data already. It stays as it is now."
                    .to_owned(),
            ],
        }
    }

    /// A note about the migrations before the point that have failed, or were not seen to end.
    fn partial_migrations(&self, record: &Record) -> Option<String> {
        let mut partial = Vec::new();
        for release in &record.items {
            for migration in &release.migrations {
                let is_contained = release.number > self.to && release.number < self.point.number;
                if is_contained && migration.succeeded != Some(true) {
                    partial.push((release.number, &migration.name));
                }
            }
        }
        let (first, _) = partial.first()?;
        let names: Vec<_> =
            partial.iter().map(|(number, name)| format!("{name} in release {number}")).collect();
        Some(format!(
            "The point has the PARTIAL changes of {}; --data-before {first} returns to before them.",
            names.join(", ")
        ))
    }
}

fn describe(basis: &Basis, point: &ReleasePoint, now: Millis) -> Vec<String> {
    let saved: Vec<_> = point.claims.keys().cloned().collect();
    let taken = Millis::parse(&point.time).unwrap_or(now);
    let mut notes = vec![format!(
        "The data of {} returns to the restore point before release {}, which is {} old ({}). ALL LATER WRITES GO.",
        saved.join(", "),
        point.before.number,
        age::human(now.0.saturating_sub(taken.0)),
        point.time
    )];
    let mut others = basis.claims();
    others.retain(|claim| !saved.contains(claim));
    for (_, workload) in basis.live.iter().filter(|(key, _)| is_workload(key)) {
        let data = Template::of(workload).data().into_values();
        others.extend(
            data.filter(|data| !matches!(data, Data::Claim(_))).map(|data| format!("the {data}")),
        );
    }
    others.sort();
    others.dedup();
    if !others.is_empty() {
        notes.push(format!(
            "The point does not have {}; that data stays as it is.",
            others.join(", ")
        ));
    }
    notes
}

#[cfg(test)]
mod tests {
    use skiff_records::release::Migration;

    use super::*;

    /// Each word is a release: `g`ood, `t`aken back or `f`ailed, then `m` for a migration, `x` for a failed one, `i` for a new image,
    /// `p` if it has a point, and two digits for a rollback with data to that release, from that point.
    fn history(words: &str) -> (Record, Vec<ReleasePoint>) {
        let mut record = Record::default();
        let mut points = Vec::new();
        for (word, number) in words.split(' ').zip(1..) {
            let mut digits = word.chars().filter_map(|character| character.to_digit(10));
            let migration =
                Migration { succeeded: Some(word.contains('m')), ..Migration::default() };
            let release = Release {
                number,
                outcome: match word.chars().next() {
                    Some('g') => Outcome::Succeeded,
                    Some('t') => Outcome::TakenBack,
                    _ => Outcome::Interrupted,
                },
                step: Step::Switch,
                migrations: word.contains(['m', 'x']).then_some(migration).into_iter().collect(),
                opens_data: word.contains('i'),
                returns_to: digits.next(),
                data_before: digits.next(),
                ..Release::default()
            };
            points.extend(
                word.contains('p')
                    .then(|| ReleasePoint { before: (&release).into(), ..ReleasePoint::default() }),
            );
            record.items.push(release);
        }
        (record, points)
    }

    #[test]
    fn the_partial_migrations_in_a_point_are_named() {
        let (record, points) = history("gm txp txp gmp");
        let note =
            |before| choose(&record, &points, Some(1), before).unwrap().partial_migrations(&record);
        assert_eq!(note(None), None);
        assert!(
            note(Some(4))
                .unwrap()
                .ends_with("in release 3; --data-before 2 returns to before them.")
        );
    }

    #[test]
    fn the_last_change_of_data_is_taken_back() {
        #[rustfmt::skip]
        let cases = [
            ("a migration", "gm gmp", None, Ok((1, 2, false))),
            ("a new image", "g gip", None, Ok((1, 2, false))),
            ("releases after it", "gm gmp g", None, Ok((1, 2, false))),
            ("a chosen release", "gm g gmp gmp", Some(1), Ok((1, 3, false))),
            ("the rollback itself", "gm gmp gp12", None, Ok((2, 3, false))),
            ("a release that was tried twice", "gm fmp fmp", None, Ok((1, 2, false))),
            ("an attempt that was taken back before", "gm tmp gmp", None, Ok((1, 3, false))),
            ("two that were taken back", "gm tmp tmp", None, Ok((1, 3, false))),
            ("one that was taken back before a failed migration", "gm tmp txp", None, Ok((1, 3, false))),
            ("a chosen release before those", "gm tmp gmp", Some(1), Ok((1, 2, false))),
            ("a failed migration before", "gm fxp gmp", None, Ok((1, 3, false))),
            ("only failed migrations", "gm fxp fxp", None, Ok((1, 2, false))),
            ("a chosen release before a failed migration", "gm txp gmp", Some(1), Ok((1, 2, false))),
            ("killed before the exchange", "gm gmp f12", None, Ok((1, 2, false))),
            ("killed after it", "gm gmp fp12", None, Ok((1, 2, true))),
            ("killed twice", "gm gmp fp12 f12", None, Ok((1, 2, true))),
            ("back from an unfinished one", "gm gmp fp12", Some(2), Ok((2, 3, false))),
            ("back from a repeated one", "gm gmp fp12 g12", None, Ok((2, 3, false))),
            ("no change", "gm g", None, Err(Refusal::NoDataChange)),
            ("an expired point", "gm gm gmp", Some(1), Err(Refusal::NoRestorePoint(2))),
        ];
        for (name, words, number, expected) in cases {
            let (record, points) = history(words);
            let chosen = choose(&record, &points, number, None);
            let chosen = chosen.map(|choice| (choice.to, choice.point.number, choice.is_restored));
            assert_eq!(chosen, expected, "{name}");
        }
    }
}
