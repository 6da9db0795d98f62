//! The observations that rules can ask for, with the permission that each needs.

use std::sync::Arc;

use skiff_api::observation::{ContainerFacts, NodeHealth, PortTest};
use skiff_api::{Key, Kind, Object};
use skiff_engine::journal::EditView;
use skiff_engine::policy::volume::is_ready;

use super::{Classifier, INQUIRIES_MAX, Purpose};
use crate::observe::{Answer, Certificate, Contact, Denial, Inquiry, Run};
use crate::output::Output;

impl Classifier<'_> {
    /// The answer to an inquiry. If it has not been made yet, the current object is examined again afterwards.
    pub(super) fn ask(&self, inquiry: Inquiry) -> Option<Answer> {
        let is_costly =
            matches!(inquiry, Inquiry::Log(..) | Inquiry::Container(..) | Inquiry::Changes(_));
        if (is_costly && self.purpose == Purpose::LargeSurvey)
            || inquiry.node().is_some_and(|node| !is_ready(self.state, node))
        {
            return None;
        }
        let id = inquiry.id();
        if let Some(answer) = self.answers.borrow().get(&id) {
            return answer.clone();
        }
        self.progress.borrow_mut().lacks_answers = true;
        let mut wanted = self.wanted.borrow_mut();
        if wanted.len() < INQUIRIES_MAX {
            wanted.entry(id).or_insert(inquiry);
        }
        None
    }

    /// Has the open inquiries answered.
    pub(super) fn inquire(&self) {
        let (ids, inquiries): (Vec<String>, Vec<Inquiry>) = self.wanted.take().into_iter().unzip();
        let answers = self.observer.answer(&inquiries);
        self.answers.borrow_mut().extend(ids.into_iter().zip(answers));
    }

    /// Asks all machines at once, which spares a survey a round.
    pub(crate) fn ask_all_machines(&self) {
        let nodes = self
            .state
            .list(Kind::Node, None)
            .filter(|node| node.node().is_some_and(|view| view.ready))
            .map(|node| Inquiry::Node(Arc::clone(&node.key().name)));
        let servers = self.observed.server_addresses.keys().cloned().map(Inquiry::Server);
        let all = nodes.chain(servers).chain([Inquiry::Denials]);
        self.wanted.borrow_mut().extend(all.map(|inquiry| (inquiry.id(), inquiry)));
        self.inquire();
    }

    /// Asks a pod's node, unless the pod exists only in a forecast.
    fn ask_about(&self, pod: &Object, inquiry: Inquiry) -> Option<Answer> {
        let real = self.viewer.state.get(pod.key())?;
        (real.meta().uid == pod.meta().uid).then(|| self.ask(inquiry))?
    }

    pub(super) fn node_health(&self, node: &Arc<str>) -> Option<NodeHealth> {
        let Some(Answer::Node(health)) = self.ask(Inquiry::Node(Arc::clone(node))) else {
            self.unchecked(format!(
                "the disks and containers of node {node}, which did not answer"
            ));
            return None;
        };
        Some(health)
    }

    /// Notes a node that is ready, and whose Docker does not answer.
    pub(super) fn check_docker(&self, node: &Arc<str>) {
        // Whether the image exists does not matter.
        let inquiry = || Inquiry::Image(Arc::clone(node), "skiff".to_owned());
        if self.purpose != Purpose::LargeSurvey && self.ask(inquiry()).is_none() {
            self.docker_unchecked(node);
        }
    }

    pub(super) fn docker_unchecked(&self, node: &str) {
        if self.purpose != Purpose::LargeSurvey {
            self.unchecked(format!("the containers on node {node}: its Docker did not answer"));
        }
    }

    pub(super) fn output(&self, pod: &Object, container: &str, run: Run) -> Option<Output> {
        let is_wanted =
            self.purpose != Purpose::Forecast || matches!(run, Run::Newest | Run::Previous);
        if !is_wanted || !self.viewer.may("get", pod.key(), "log") {
            return None;
        }
        let Answer::Log(log) =
            self.ask_about(pod, Inquiry::Log(pod.clone(), container.into(), run))?
        else {
            return None;
        };
        Some(Output::read(&log))
    }

    pub(super) fn container_facts(
        &self,
        pod: &Object,
        container: &str,
    ) -> Option<Arc<ContainerFacts>> {
        let Answer::Container(facts) =
            self.ask_about(pod, Inquiry::Container(pod.clone(), container.into()))?
        else {
            return None;
        };
        Some(facts)
    }

    pub(super) fn test_port(&self, pod: &Object, port: u16) -> Option<PortTest> {
        let contact = if self.purpose == Purpose::Question || self.came_through(Kind::Ingress) {
            Contact::Connect
        } else {
            Contact::Passive
        };
        let Answer::Port(test) = self.ask_about(pod, Inquiry::Port(pod.clone(), port, contact))?
        else {
            return None;
        };
        Some(test)
    }

    /// Whether the user may learn on which other ports a pod listens.
    pub(super) fn sees_sockets(&self, pod: &Object) -> bool {
        self.viewer.may("create", pod.key(), "portforward")
    }

    /// The denied requests of all pods. The caller checks the permission.
    pub(super) fn denials(&self) -> Arc<[Denial]> {
        let Some(Answer::Denials(all)) = self.ask(Inquiry::Denials) else {
            return Arc::default();
        };
        all
    }

    /// The certificate in a Secret; `Some(None)` if it has none.
    pub(super) fn certificate(&self, secret: &Object) -> Option<Option<Certificate>> {
        let Some(Answer::Certificate(found)) = self.ask(Inquiry::Certificate(secret.clone()))
        else {
            self.unchecked("some certificates, because there are too many".to_owned());
            return None;
        };
        Some(found)
    }

    /// Reads the journal, but only when all other evidence has arrived.
    pub(crate) fn changes(&self, keys: &[Key]) -> Vec<EditView> {
        let is_early = self.progress.borrow().lacks_answers;
        if !is_early
            && !keys.is_empty()
            && self.purpose != Purpose::Forecast
            && let Some(Answer::Changes(all)) = self.ask(Inquiry::Changes(keys.to_vec()))
        {
            return all;
        }
        Vec::new()
    }
}
