//! How the version that a release replaces has done: before the release, and after its failure.

use skiff_api::finding::Cause;
use skiff_node_contract::answer::Grade;

use super::Switch;
use crate::release::target::{Role, Service};

impl<'a> Switch<'a> {
    /// What the running version has answered at its own release. If it stops first and its pods have started without
    /// a check, as after a failover, one of them is asked.
    pub(super) async fn former_answer(&self, service: &Service) -> Grade {
        match self.recorded_answer(service) {
            None if !service.starts_first() => self.current_answer(service).await,
            known => known.unwrap_or_default(),
        }
    }

    fn recorded_answer(&self, service: &Service) -> Option<Grade> {
        let answers =
            self.observed.all_pods(&service.name).filter_map(crate::release::view::answer);
        let grades = answers.filter(|answer| answer.has_passed).map(|answer| answer.grade);
        grades.filter(|grade| *grade != Grade::HealthCheck).max()
    }

    async fn current_answer(&self, service: &Service) -> Grade {
        let check = service.first_answer(&self.live, Grade::NoAnswer);
        match check.zip(self.observed.ready_pod(&service.name)) {
            Some((check, pod)) => self.project.ask(pod, &check).await,
            None => Grade::NoAnswer,
        }
    }

    /// The answer that a new pod must reach although the former version still runs. Its node asks that version itself,
    /// but only after the migrations, which may have broken it.
    pub(super) async fn answer_before_migration(
        &mut self,
        service: &'a Service,
        known: Grade,
    ) -> Grade {
        let mut all = self.target.services.iter();
        let migrates =
            all.any(|service| service.role != Role::Lasting && service.starts_pods(&self.live));
        if !migrates || self.recorded_answer(service) == Some(Grade::NoAnswer) {
            return Grade::NoAnswer;
        }
        let current = self.current_answer(service).await;
        self.before_migration.insert(&service.name, current);
        match (known, current) {
            (Grade::NoAnswer, only) | (only, Grade::NoAnswer) => only,
            _ => known.min(current),
        }
    }

    /// A service whose former version has kept running, and fails since the migrations.
    pub(in crate::release) async fn broken_by_migration(&self) -> Option<String> {
        for service in &self.watched {
            let name = service.name.as_str();
            let before = self.before_migration.get(name);
            // The errors of a new version that has served would be taken for the former one's.
            let Some(before) = before.filter(|_| !self.judge.has_served(name)) else {
                continue;
            };
            let now = self.current_answer(service).await;
            let problem = self.project.route_problem(&service.ingress()?.key).await;
            if (now != Grade::NoAnswer && !now.may_replace(*before))
                || problem.is_some_and(|problem| problem.cause == Cause::RouteFailing)
            {
                return Some(name.to_owned());
            }
        }
        None
    }

    /// The services whose former version was stopped for a new one.
    pub(in crate::release) fn stopped(&self) -> Vec<String> {
        let stopped = self.target.services.iter().filter(|service| {
            self.judge.replaced.contains(&service.name)
                && !self.pending.contains_key(service.name.as_str())
                && !service.starts_first()
        });
        stopped.map(|service| service.name.clone()).collect()
    }
}
