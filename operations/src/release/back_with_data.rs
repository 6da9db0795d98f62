//! Chooses the restore point of a rollback with data, and says what that does to the data. Pure.

use skiff_api::Millis;
use skiff_api::exclusive::Data;
use skiff_engine::kinds::age;
use skiff_records::points::{ReleaseId, ReleasePoint};
use skiff_records::release::{Migration, Outcome, Record, Release, Step};

use super::basis::{Basis, KEPT};
use super::view::{Template, is_workload};
use crate::Refusal;

/// What a user has asked for. By default, the last change of data is taken back.
#[derive(Clone, Copy, Debug, Default)]
pub struct DataGoal {
    /// The release whose code is to run again.
    pub number: Option<u32>,
    /// The release whose restore point is to be used.
    pub before: Option<u32>,
    /// The time by which the point must have been taken.
    pub at: Option<Millis>,
}

/// The code and the data to return to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Choice {
    /// The release whose code runs again.
    pub(super) to: u32,
    /// The release whose restore point has the data.
    pub(super) point: ReleaseId,
    /// The point's time, if it was chosen by that.
    pub(super) at: Option<Millis>,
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

/// Whether the record has all good releases since this one. Older ones are kept only for their daily points.
fn is_followed_in_full(record: &Record, number: u32) -> bool {
    record.good().filter(|release| release.number > number).count() < KEPT
}

pub(super) fn choose(
    record: &Record,
    points: &[ReleasePoint],
    goal: DataGoal,
) -> Result<Choice, Refusal> {
    let DataGoal { number, before, at } = goal;
    if let Some(at) = at {
        return by_time(record, points, number, at);
    }
    let last = record.attempts().next().filter(|_| number.or(before).is_none());
    let unfinished =
        last.and_then(|last| Some((last.returns_to?, Millis::parse(last.data_at.as_ref()?)?)));
    match unfinished {
        Some((to, at)) if points.iter().any(|point| point.taken() == at) => {
            by_time(record, points, Some(to), at)
        }
        Some((_, at)) => Err(Refusal::NoPointAt(at.rfc3339())),
        None => by_release(record, points, number, before),
    }
}

/// The data that a rollback has replaced is no candidate, or the same command could take its own work back.
fn by_time(
    record: &Record,
    points: &[ReleasePoint],
    number: Option<u32>,
    at: Millis,
) -> Result<Choice, Refusal> {
    let point = points
        .iter()
        .filter(|point| point.claims.values().all(|source| source.repository().is_some()))
        .filter(|point| point.taken() <= at)
        .max_by_key(|point| point.taken())
        .ok_or_else(|| Refusal::NoPointAt(at.rfc3339()))?;
    let ran = point
        .release_in(record)
        .map(|release| release.number)
        .filter(|number| point.is_daily || is_followed_in_full(record, *number));
    let to = number.or(ran).ok_or_else(|| Refusal::NoCodeAt(point.time.clone()))?;
    let is_same = |release: &&Release| {
        release.returns_to == Some(to) && release.data_at.as_ref() == Some(&point.time)
    };
    let is_restored =
        record.attempts().take_while(is_same).any(|release| has_point(points, release));
    Ok(Choice { to, point: point.before, at: Some(point.taken()), is_restored })
}

/// `number` is the release that the user wants back, and `before` the one whose point they have chosen.
fn by_release(
    record: &Record,
    points: &[ReleasePoint],
    number: Option<u32>,
    before: Option<u32>,
) -> Result<Choice, Refusal> {
    let find = |number: u32| record.items.iter().find(|release| release.number == number);
    let fits = |own: Option<u32>, wanted: Option<u32>| {
        own.is_some() && (wanted.is_none() || own == wanted)
    };
    let is_same = |release: &&Release| {
        release.data_at.is_none()
            && fits(release.returns_to, number)
            && fits(release.data_before, before)
    };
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
    if !is_followed_in_full(record, to) {
        return Err(Refusal::NoSuchRelease(to));
    }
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
    Ok(Choice { to, point: source.into(), at: None, is_restored })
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
                notes.extend(self.later_migrations(&basis.record));
                notes
            }
            Some(_) | None => vec![
                "An unfinished rollback has restored the data already. It stays as it is now."
                    .to_owned(),
            ],
        }
    }

    /// A note about the migrations that a point of some time has, and that belong to later code.
    fn later_migrations(&self, record: &Record) -> Option<String> {
        let mut between = record
            .items
            .iter()
            .filter(|release| (self.to..self.point.number).contains(&release.number));
        let migrated = between.rfind(|release| {
            let has_succeeded = |migration: &Migration| migration.succeeded == Some(true);
            release.number != self.to && release.migrations.iter().any(has_succeeded)
        })?;
        self.at.map(|_| format!("The point has the migrations up to release {}.", migrated.number))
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
    let name = if point.is_daily {
        "a daily restore point".to_owned()
    } else {
        format!("the restore point before release {}", point.before.number)
    };
    let mut notes = vec![format!(
        "The data of {} returns to {name}, which is {} old ({}). ALL LATER WRITES GO.",
        saved.join(", "),
        age::human(now.0.saturating_sub(point.taken().0)),
        point.time
    )];
    notes.push("All services of the project restart.".to_owned());
    notes.extend(basis.variables.changed_since(point.taken()).map(|sentence| sentence + "."));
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
    use skiff_records::points::{CopyContents, PointLocation};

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
        let note = |before| {
            by_release(&record, &points, Some(1), before).unwrap().partial_migrations(&record)
        };
        assert_eq!(note(None), None);
        assert!(
            note(Some(4))
                .unwrap()
                .ends_with("in release 3; --data-before 2 returns to before them.")
        );
    }

    #[test]
    fn a_time_gives_the_newest_point_by_then_with_the_code_that_ran() {
        let second = |number: i64| Millis(number * 1000);
        let no_point = |at| Err(Refusal::NoPointAt(second(at).rfc3339()));
        // Release N has its point at second 10 N. The daily points are at 15 and 25. A rollback has used the first.
        #[rustfmt::skip]
        let cases = [
            ("the code that still runs", "g", None, Some(29), Ok((1, 25, false))),
            ("earlier code", "g gm gm", None, Some(19), Ok((1, 15, false))),
            ("the point's own time", "g gm gm", None, Some(25), Ok((2, 25, false))),
            ("not an attempt's code", "g tm g", None, Some(25), Ok((1, 25, false))),
            ("a release's point", "g gm gmp", None, Some(35), Ok((2, 30, false))),
            ("chosen code", "g g g", Some(3), Some(15), Ok((3, 15, false))),
            ("many releases later", "g g g g g g g g g g g g", None, Some(15), Ok((1, 15, false))),
            ("a release's point after a gap", "g gp g g g g g g g g g", None, Some(20), Err(Refusal::NoCodeAt(second(20).rfc3339()))),
            ("too early", "g g", None, Some(14), no_point(14)),
            ("killed before the exchange", "g g f12", None, Some(15), Ok((1, 15, false))),
            ("killed after it", "g g fp12", None, Some(15), Ok((1, 15, true))),
            ("repeated without the time", "g g fp12", None, None, Ok((1, 15, true))),
            ("another day after that", "g g fp12", None, Some(35), Ok((2, 25, false))),
            ("back from an unfinished one", "g f12 fp12", Some(1), None, Ok((1, 30, false))),
            ("back from a finished one", "g g gp12", None, None, Ok((2, 30, false))),
        ];
        for (name, words, number, at, expected) in cases {
            let (mut record, mut points) = history(words);
            for point in &mut points {
                point.time = second(i64::from(point.before.number) * 10).rfc3339();
            }
            for release in record.items.iter_mut().filter(|release| release.data_before.is_some()) {
                release.data_at = Some(second(15).rfc3339());
                let replaced = CopyContents { volume: String::new(), data: String::new() };
                for point in points.iter_mut().filter(|point| point.before.number == release.number)
                {
                    point.claims.insert("db".into(), PointLocation::Replaced(replaced.clone()));
                }
            }
            points.extend([(2, 15), (3, 25)].map(|(number, time)| ReleasePoint {
                before: ReleaseId { number, revision: 1 },
                is_daily: true,
                time: second(time).rfc3339(),
                ..ReleasePoint::default()
            }));
            let goal = DataGoal { number, before: None, at: at.map(second) };
            let chosen = choose(&record, &points, goal).map(|choice| {
                let point = points.iter().find(|point| point.before == choice.point).unwrap();
                (choice.to, point.taken().0 / 1000, choice.is_restored)
            });
            assert_eq!(chosen, expected, "{name}");
        }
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
            ("code that only a daily point keeps", "g gp g g g g g g g g gmp", Some(1), Err(Refusal::NoSuchRelease(1))),
            ("no change", "gm g", None, Err(Refusal::NoDataChange)),
            ("an expired point", "gm gm gmp", Some(1), Err(Refusal::NoRestorePoint(2))),
        ];
        for (name, words, number, expected) in cases {
            let (record, points) = history(words);
            let chosen = choose(&record, &points, DataGoal { number, ..DataGoal::default() });
            let chosen = chosen.map(|choice| (choice.to, choice.point.number, choice.is_restored));
            assert_eq!(chosen, expected, "{name}");
        }
    }
}
