//! Keeps a pod of a release unready until it answers a request as well as the running version does. It sends requests
//! only to the pod, and to the ready pods of a Service in the pod's namespace.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use skiff_network::ServiceKey;
use skiff_node_contract::answer::{Answer, Check, Grade, PORT};

use super::{INITIAL_RETRY_DELAYS, Prober};
use crate::sync::handler::visit;

/// The pause after an answer that does not pass. The first ones are shorter, as for a probe.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How many pods of the running version are asked, in case one of them is broken.
const RUNNING_ASKED_MAX: usize = 3;
/// The values of `appProtocol` for which the gateway speaks HTTP/2.
const HTTP2: [&str; 3] = ["kubernetes.io/h2c", "h2c", "grpc"];

impl Prober {
    /// Returns at once if the pod has no check, or has passed it before.
    pub(super) async fn until_answered(&self) {
        let pod = &self.pod.wire;
        let has_passed = Answer::of(pod).is_some_and(|answer| answer.has_passed);
        if has_passed {
            return;
        }
        let Some(mut check) = Check::of(pod) else {
            return;
        };
        let Some(address) = self.http_address() else {
            return;
        };
        if check.path.is_none() && self.container.readiness_probe.is_some() {
            return self.report(Grade::HealthCheck, true, String::new());
        }
        // The best answer counts, so that an outage during the release lets no bad version through.
        let mut running = check.former;
        let mut delays = INITIAL_RETRY_DELAYS.into_iter();
        loop {
            let others = self.running_version(&mut check);
            let (grade, message) = visit::grade(&check, address).await;
            if grade < Grade::Answered && running < Grade::Served {
                let answers = join_all(others.iter().map(|other| visit::grade(&check, *other)));
                let grades = answers.await.into_iter().map(|(grade, _)| grade);
                running = grades.fold(running, Ord::max);
            }
            let has_passed = grade.may_replace(running);
            self.report(grade, has_passed, message);
            if has_passed {
                return;
            }
            tokio::time::sleep(delays.next().unwrap_or(RETRY_DELAY)).await;
        }
    }

    fn report(&self, grade: Grade, has_passed: bool, message: String) {
        let answer = Answer { grade, has_passed, message };
        self.results.change(&self.target.id, |results| results.answer = Some(answer));
    }

    /// Where the container receives requests; `None` if another container of the pod does.
    fn http_address(&self) -> Option<SocketAddr> {
        let mut ports = self.container.ports.iter().flatten();
        let port = ports.find(|port| port.name.as_deref() == Some(PORT))?;
        Some(SocketAddr::new(self.target.ip?, port.container_port.try_into().ok()?))
    }

    /// The addresses of the pods that serve now. Adds their Service's protocol to the check.
    fn running_version(&self, check: &mut Check) -> Vec<SocketAddr> {
        let catalog = self.catalog.borrow();
        let key = ServiceKey::new(&self.pod.pod.namespace, &check.service);
        let service = catalog.service(&key);
        let mut ports = service.iter().flat_map(|service| &service.ports);
        let Some(port) = ports.find(|port| &*port.name == PORT) else {
            return Vec::new();
        };
        let protocol = port.app_protocol.as_deref();
        check.http2 |= protocol.is_some_and(|name| HTTP2.contains(&name));
        let pods =
            catalog.backends(&key, port).into_iter().filter(|backend| backend.pod_name.is_some());
        pods.map(|backend| SocketAddr::new(backend.address, backend.port))
            .take(RUNNING_ASKED_MAX)
            .collect()
    }
}
