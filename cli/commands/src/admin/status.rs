//! `skiff status`: prints the leader's findings on one screen. It diagnoses only what the leader cannot: that there is
//! no leader, or that no server answers.

mod risks;

use serde_json::json;
use skiff_api::finding::{Cause, Count, Finding, Reference, Severity};
use skiff_api::{Millis, Reason, protocol};
use skiff_client::{ClientError, Request};
use skiff_diagnosis::status::{Entry, Status};
use skiff_diagnosis::why::Verdict;

use crate::args::{Connection, FindingsArgs};
use crate::client::connect;
use crate::output::error::CliError;
use crate::output::{age, print};

/// The number of findings that are shown with evidence and remedy. With [`BRIEF`], they fill about 24 lines.
const DETAILED: usize = 3;
/// The number of further findings that get one line each.
const BRIEF: usize = 8;

/// Runs `skiff status`. Exits with 2 if there is a problem, and with 1 if no server could be asked.
pub(crate) async fn run(connection: &Connection, args: &FindingsArgs) -> Result<(), CliError> {
    let cluster = connect::connect(connection)?;
    let namespace = cluster.namespace_named.then(|| cluster.namespace.clone());
    let request = Request::get(protocol::STATUS).query_opt("namespace", namespace);
    if args.risks {
        return risks::run(&cluster, request, args).await;
    }
    let report = match cluster.client.json::<Status>(request).await {
        Ok(report) => report,
        Err(error) => Status {
            verdict: Verdict::Unhealthy,
            findings: vec![outage(error)?.into()],
            ..Status::default()
        },
    };
    let printed = match args.output {
        Some(format) => print::document(format, &json!(report)),
        None => print::text(&screen(&report, args.all, age::now())),
    };
    // The exit code must report a problem even if the reader has closed standard output, as `head -1` does.
    match report.findings.first().filter(|_| !report.healthy) {
        None => printed,
        Some(worst) if worst.finding.cause == Cause::ApiUnreachable => Err(CliError::Reported),
        Some(_) => Err(CliError::Unhealthy),
    }
}

/// The finding that a failed request amounts to, or else its error.
fn outage(error: ClientError) -> Result<Finding, CliError> {
    let is_silent = matches!(
        error,
        ClientError::Unreachable { .. } | ClientError::Timeout { .. } | ClientError::Lost { .. }
    );
    let (cause, remedy) = if is_silent {
        let remedy = "Check that the servers run, and that this machine reaches their port.";
        (Cause::ApiUnreachable, remedy)
    } else if error.is(Reason::ServiceUnavailable) {
        let remedy = "Start a majority of the servers, which `skiff cluster status` lists, and check that they reach each other. If they are lost for good: skiff cluster recover";
        (Cause::NoLeader, remedy)
    } else {
        return Err(error.into());
    };
    Ok(Finding {
        cause,
        severity: Severity::Critical,
        object: Reference::cluster(),
        workload: None,
        container: None,
        evidence: skiff_util::Chain(&error).to_string(),
        since: None,
        remedy: remedy.to_owned(),
    })
}

fn heading(entry: &Entry, now: Millis) -> String {
    let finding = &entry.finding;
    let severity = finding.severity.word().to_ascii_uppercase();
    let lasted = finding.since.as_ref().map(|since| format!(", for {}", age::since(since, now)));
    format!(
        "{severity}: {}: {}{}",
        finding.cause.title(),
        entry.subject(),
        lasted.unwrap_or_default()
    )
}

fn screen(report: &Status, all: bool, now: Millis) -> String {
    let mut blocks: Vec<_> =
        report.headline("the part of the cluster that was checked").into_iter().collect();
    let mut findings = report.findings.iter();
    let problems =
        findings.clone().filter(|entry| entry.finding.is_problem() || entry.is_suspicion());
    let detailed = if all { report.findings.len() } else { problems.count().min(DETAILED) };
    for entry in findings.by_ref().take(detailed) {
        let Finding { evidence, remedy, .. } = &entry.finding;
        let lines = [evidence].into_iter().chain(&entry.details).chain([remedy]);
        let lines: Vec<_> = lines.map(String::as_str).filter(|line| !line.is_empty()).collect();
        blocks.push(format!("{}\n  {}", heading(entry, now), lines.join("\n  ")));
    }
    let mut brief: Vec<String> =
        findings.by_ref().take(BRIEF).map(|entry| heading(entry, now)).collect();
    match findings.count() + report.omitted {
        0 if brief.is_empty() => {}
        0 => brief.push("For details: skiff status --all".to_owned()),
        more if all => brief.push(format!("And {more} more; narrow the report with --namespace")),
        more => brief.push(format!("And {more} more. For details: skiff status --all")),
    }
    // Beside a problem, the screen has no room for these.
    let unchecked = report.unchecked.iter().filter(|_| report.healthy || all);
    brief.extend(unchecked.map(|what| format!("Not checked: {what}.")));
    blocks.extend([brief.join("\n"), overview(report)]);
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n\n") + "\n"
}

fn overview(report: &Status) -> String {
    let part = |count: Option<Count>, what: &str| {
        count.map(|Count { ready, total }| format!("{ready}/{total} {what}"))
    };
    let alerts =
        report.alert_targets.map(|Count { ready, total }| match total - ready.min(total) {
            _ if total == 0 => "no alert target (skiff alert add)".to_owned(),
            0 => format!("{ready}/{total} alert targets working"),
            failing => format!("{failing}/{total} alert targets FAILING (skiff alert list)"),
        });
    let parts = [
        part(report.servers, "servers up"),
        part(report.nodes, "nodes ready"),
        part(report.pods, "pods ready"),
        alerts,
        report
            .missing_precautions
            .filter(|count| *count > 0)
            .map(|count| format!("{count} precaution(s) missing (skiff status --risks)")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(findings: usize) -> Status {
        let finding = json!({"cause": "CrashLoop", "severity": "warning",
            "object": {"kind": "Pod", "namespace": "shop", "name": "web-1"},
            "workload": {"kind": "Deployment", "namespace": "shop", "name": "web"},
            "evidence": "It exits.", "since": "1970-01-01T00:00:00Z", "remedy": "Read its log."});
        let report = json!({"healthy": findings == 0, "findings": vec![finding; findings],
            "pods": {"ready": 2, "total": 3}, "alertTargets": {"ready": 0, "total": 0}});
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn the_first_line_is_the_verdict() {
        let overview = "\n\n2/3 pods ready, no alert target (skiff alert add)\n";
        let problem =
            "WARNING: Crash loop: Deployment shop/web, for 90s\n  It exits.\n  Read its log.";
        for (findings, start) in [(0, "All is well."), (1, problem)] {
            let shown = screen(&report(findings), false, Millis(90_000));
            assert_eq!(shown, format!("{start}{overview}"));
        }
    }

    #[test]
    fn many_findings_fit_on_one_screen() {
        let shown = screen(&report(50), false, Millis(0));
        assert!(shown.lines().count() <= 24 && shown.contains("And 39 more"), "{shown}");
        let all = screen(&report(50), true, Millis(0));
        assert_eq!(all.matches("It exits.").count(), 50);
    }
}
