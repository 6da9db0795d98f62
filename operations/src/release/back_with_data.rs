//! Returns a project's code and data together. The point's data is copied while the project runs. Then the earlier
//! objects are written, and one atomic write exchanges the data and replaces all pods. No service is ever left stopped.

use std::time::Duration;

use skiff_api::exclusive::Data;
use skiff_api::{Kind, Millis};
use skiff_backup::wire::ReleaseData;
use skiff_engine::controllers::storage::copies::exchange::Replaced;
use skiff_engine::kinds::age;
use skiff_engine::policy::backup::release_points::{ReleaseId, ReleasePoint};
use skiff_engine::policy::release::{Action, Outcome, Record, Release, Step};
use tokio::time::Instant;

use super::attempt::{Attempt, Failure, Intent, Options};
use super::back::Goal;
use super::basis::Basis;
use super::lease::Clock;
use super::project::Project;
use super::rollback::{self, Rollback, unchanged};
use super::target::Target;
use super::view::{Template, is_workload};
use crate::objects::write::Reach;
use crate::objects::{delete, with_retries};
use crate::{Error, Progress, Refusal};

/// What a rollback with data would do.
#[derive(Debug)]
pub struct DataRollback {
    /// The rollback of the code. The notes of its plan say what happens to the data.
    pub code: Rollback,
    choice: Choice,
}

/// The code and the data to return to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Choice {
    /// The release whose code runs again.
    to: u32,
    /// The release whose restore point has the data.
    point: ReleaseId,
    /// Whether an unfinished rollback has already exchanged the data.
    is_restored: bool,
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

/// `number` is the release that the user wants back, and `before` the one whose point they have chosen. Pure.
fn choose(
    record: &Record,
    points: &[ReleasePoint],
    number: Option<u32>,
    before: Option<u32>,
) -> Result<Choice, Refusal> {
    let find = |number: u32| record.items.iter().find(|release| release.number == number);
    let fits = |own: Option<u32>, wanted: Option<u32>| {
        own.is_some() && wanted.is_none_or(|_| own == wanted)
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
        None => {
            // After an attempt that was taken back, the good release has gone on writing, possibly for days.
            let is_settled = |release: &&Release| {
                number.is_none()
                    && release.outcome == Outcome::TakenBack
                    && Some(release.number) < last
            };
            let mut unsettled = later.clone().filter(|release| !is_settled(release));
            let first = unsettled.find(|release| has_changed_data(points, release));
            first.or_else(|| later.rfind(is_touched)).ok_or(Refusal::NoDataChange)?
        }
    };
    if !is_restored && !has_point(points, source) {
        return Err(Refusal::NoRestorePoint(source.number));
    }
    Ok(Choice { to, point: source.into(), is_restored })
}

/// What happens to the data, in sentences.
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

impl DataRollback {
    /// What to ask before it is carried out.
    #[must_use]
    pub fn question(&self, project: &str) -> String {
        format!("Return the code and the data of {project} to release {}?", self.choice.to)
    }
}

impl Project {
    /// Forecasts a rollback with data. `number` is the release to return to, and `before` the one whose point to use. By
    /// default, the last change of data is taken back.
    ///
    /// # Errors
    /// If there is no such release or point.
    pub async fn plan_data_rollback(
        &self,
        number: Option<u32>,
        before: Option<u32>,
    ) -> Result<DataRollback, Error> {
        let basis = Box::pin(self.preview()).await?;
        if basis.record.items.is_empty() {
            return Err(Refusal::NoRelease(self.namespace.clone()).into());
        }
        let points = self.restore_points().await?;
        let choice = choose(&basis.record, &points, number, before)?;
        let mut code = Box::pin(self.plan_code(&basis, Goal::Number(choice.to))).await?;
        let now = Clock::read(&self.client).await?.now();
        match points.iter().find(|point| point.before == choice.point) {
            Some(point) if !choice.is_restored => {
                code.plan.notes.extend(describe(&basis, point, now))
            }
            Some(_) | None => {
                let note =
                    "An unfinished rollback has restored the data already. It stays as it is now.";
                code.plan.notes.push(note.to_owned());
            }
        }
        Ok(DataRollback { code, choice })
    }

    /// Carries out a rollback with data, and returns its result as a sentence. `force` skips the checks.
    ///
    /// # Errors
    /// Why it has failed, and what runs now.
    pub async fn roll_back_with_data(
        &self,
        planned: &DataRollback,
        timeout: Duration,
        force: bool,
    ) -> Result<String, Box<Failure>> {
        let intent = Intent { action: Action::Rollback, ..Intent::default() };
        let mut attempt =
            Box::pin(Attempt::begin(self, intent, timeout)).await.map_err(unchanged)?;
        let options = Options {
            timeout,
            watch: Duration::ZERO,
            is_patient: true,
            checks_answers: false,
            takes_point: false,
        };
        let choice = planned.choice;
        let result = match Box::pin(attempt.stage(choice, force)).await {
            Ok(target) => {
                let point = Some(choice.point).filter(|_| !choice.is_restored);
                Box::pin(attempt.run_with_data(&target, options, point)).await
            }
            Err(error) => Err(unchanged(error)),
        };
        let own = attempt.release.number;
        let message = result.as_ref().err().map(|failure| failure.error.to_string());
        attempt.end(&message.unwrap_or_default()).await;
        result?;
        Ok(format!(
            "{} runs the code and the data of release {}, as release {own}. `skiff rollback --with-data` takes that back.",
            self.name, choice.to
        ))
    }
}

impl Attempt {
    /// Checks the rollback, and has the server copy the point's data beside the claims.
    async fn stage(&mut self, choice: Choice, force: bool) -> Result<Target, Error> {
        let points = self.project().restore_points().await?;
        let before = Some(choice.point.number);
        // Another command may have worked on the project since the plan.
        if choose(&self.basis().record, &points, Some(choice.to), before)? != choice {
            return Err(Refusal::Superseded(choice.to).into());
        }
        self.release.data_before = before;
        let target = Box::pin(rollback::prepare(self, choice.to, force)).await?;
        self.save().await?;
        if !choice.is_restored {
            let project = self.project();
            project.tell(Progress::Waiting("Copying the data of the restore point...".to_owned()));
            project.on_server::<()>(&ReleaseData::Stage(choice.point)).await?;
        }
        Ok(target)
    }

    /// Writes the target without waiting, so that only its code ever starts on the data that is then exchanged.
    pub(super) async fn exchange(
        &self,
        target: &Target,
        point: ReleaseId,
        timeout: Duration,
    ) -> Result<(), Error> {
        let project = self.project();
        let Project { client, observer, .. } = project;
        let live = &self.basis().live;
        let leaving: Vec<_> = live.iter().filter(|stored| target.deletes(stored)).collect();
        delete::all(client, &leaving, Instant::now() + timeout, observer).await?;
        for wanted in target.objects().filter(|desired| desired.key.kind != Kind::Pod) {
            let written = with_retries(|| wanted.write(client, Reach::Store)).await;
            written.map_err(|error| Error::writing(&wanted.key, error))?;
        }
        let by = (&self.release).into();
        let replaced: Replaced = project.on_server(&ReleaseData::Switch { point, by }).await?;
        project.tell(Progress::Note("The data is restored.".to_owned()));
        let session = project.session();
        session.until_replaced(&project.namespace, &replaced, timeout).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use skiff_engine::policy::release::Migration;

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
            ("only failed migrations", "gm fxp fxp", None, Ok((1, 3, false))),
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
