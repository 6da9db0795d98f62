//! Asks the leader's diagnosis what keeps a workload from becoming ready.

use std::time::Duration;

use skiff_api::{Key, protocol};
use skiff_client::Client;
use skiff_client::request::about;
use skiff_diagnosis::Problem;
use skiff_diagnosis::why::Explanation;

/// How often a command that waits asks again.
pub const INTERVAL: Duration = Duration::from_secs(2);

/// The problems of an object. A failed request is no error, because the wait does not depend on it.
pub(crate) async fn all(client: &Client, key: &Key) -> Vec<Problem> {
    let request = about(protocol::WHY, key).query("brief", "true");
    let found = client.json::<Explanation>(request).await;
    found.map(|found| found.problems).unwrap_or_default()
}

/// The first problem of a workload or pod.
pub async fn first(client: &Client, key: &Key) -> Option<Problem> {
    all(client, key).await.into_iter().next()
}

/// A problem on one line, as in `pod "x": CrashLoop: …`.
#[must_use]
pub fn line(problem: &Problem) -> String {
    let mut parts = vec![problem.summary.clone()];
    if problem.service.is_none() {
        let pod = problem.chain.iter().find(|reference| reference.kind == "Pod");
        let pod = pod.map(|pod| format!("pod {:?}: ", pod.name)).unwrap_or_default();
        parts.insert(0, format!("{pod}{:?}:", problem.cause));
        parts.extend(problem.evidence.first().cloned());
    }
    let last = problem.log.iter().rfind(|line| !line.trim().is_empty());
    let quoted = problem.quote.first().or(last);
    parts.extend(quoted.map(|line| format!("It says: {line}")));
    parts.join(" ")
}

/// `state`, followed by the first problem if there is one.
pub async fn explained(client: &Client, key: &Key, state: &str) -> String {
    match first(client, key).await {
        Some(problem) => format!("{state}; {}", line(&problem)),
        None => state.to_owned(),
    }
}
