//! `skiff why`: prints the leader's explanation of an object on one screen, and applies its fix on request.

use skiff_api::finding::Cause;
use skiff_api::{Kind, protocol};
use skiff_client::{Request, request::about};
use skiff_diagnosis::why::{Explanation, INTENDED};
use skiff_diagnosis::{Problem, Repair, plan::Question};
use skiff_records::release;

use crate::args::WhyArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::{age, print};

/// How many problems are shown in full.
const DETAILED: usize = 2;
/// The most lines of an answer about a project.
const PROJECT_LINES_MAX: usize = 8;
/// How many fields of the last change are shown.
const FIELDS_SHOWN: usize = 3;

pub(crate) async fn run(cluster: &Cluster, args: &WhyArgs) -> Result<(), CliError> {
    let object = args.object.join("/");
    let request = match object.split_once('/') {
        Some(("server", name)) => Request::get(protocol::WHY).query("server", name),
        Some(("project", name)) => {
            let record = release::key(Kind::ConfigMap, &cluster.namespace, name);
            if let Err(error) = cluster.client.get::<serde_json::Value>(&record).await {
                let unknown = format!(
                    "namespace {} has no release of a project {name:?}; choose another with -n",
                    cluster.namespace
                );
                return Err(if error.is_not_found() {
                    CliError::Usage(unknown)
                } else {
                    error.into()
                });
            }
            about(protocol::WHY, &record)
        }
        Some(_) | None => {
            let target = resource::parse_slashed(&object)?;
            about(protocol::WHY, &cluster.key(target.kind, &target.names.concat()))
        }
    };
    let request = request
        .query_opt("from", args.from.as_ref().map(|pod| pod.strip_prefix("pod/").unwrap_or(pod)));
    let found: Explanation = cluster.client.json(request).await?;
    let printed = match args.output {
        Some(format) => print::document(format, &serde_json::json!(found)),
        None if args.all => print::text(&whole(&found)),
        None => print::text(&screen(&found)),
    };
    match found.problems.iter().find_map(|problem| problem.repair.as_ref()) {
        _ if found.healthy => printed,
        Some(repair) if args.fix => {
            printed?;
            fix(cluster, repair, args).await
        }
        None if args.fix => {
            print::note(
                "Nothing was changed: no fix is offered. There is none, it fails its forecast, or you may not apply it.",
            );
            Err(CliError::Unhealthy)
        }
        Some(_) | None => Err(CliError::Unhealthy),
    }
}

async fn fix(cluster: &Cluster, repair: &Repair, args: &WhyArgs) -> Result<(), CliError> {
    let question = Question { requests: repair.requests.clone(), ..Question::default() };
    let plan = super::plan::forecast(cluster, &question).await?;
    print::line(&format!("\n{}\n", repair.headline()))?;
    super::plan::show(&plan, None)?;
    if plan.has_problems() {
        return Err(CliError::usage(
            "nothing was changed: the cluster has changed since the fix was tested",
        ));
    }
    if !args.yes && !print::confirm("Apply this fix?", "nothing was changed")? {
        return Err(CliError::usage("nothing was changed"));
    }
    super::plan::send(cluster, &repair.requests).await?;
    print::note(
        "The fix is applied; `skiff undo` takes it back. If a manifest or chart has the old value, correct it too.",
    );
    Ok(())
}

fn labelled(label: &str, lines: impl IntoIterator<Item = String>) -> String {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels
        .zip(lines)
        .map(|(label, line)| format!("  {label:<12} {line}\n"))
        .collect::<Vec<_>>()
        .concat()
}

pub(crate) fn screen(found: &Explanation) -> String {
    if found.project.is_some() { brief(found) } else { whole(found) }
}

/// The answer about a project or a part of it: its first problem, in Compose's words.
fn brief(found: &Explanation) -> String {
    let alarms = found.problems.iter().filter(|problem| problem.is_alarming());
    let others = found.problems.iter().filter(|problem| !problem.is_alarming());
    let mut all = alarms.chain(&found.suspicions).chain(others);
    let requests = found.requests.iter().map(|line| ("Requests", line.as_str()));
    let Some(problem) = all.next() else {
        let name = &found.object.name;
        let first = if found.unchecked.is_empty() {
            format!("{name} is healthy.")
        } else {
            format!("No problem found in {name}, but parts were not checked.")
        };
        let unchecked = found.unchecked.iter().map(|line| ("Not checked", line.as_str()));
        let intended = found.checked.iter().filter_map(|line| line.strip_prefix(INTENDED));
        let intended = intended.filter_map(|line| Some(("No alarm", line.split_once(": ")?.1)));
        let lines = unchecked.take(3).chain(requests.take(2)).chain(intended);
        return format!("{first}\n{}", rows(lines.take(PROJECT_LINES_MAX - 1)));
    };
    let remark = if problem.is_alarming() { "" } else { " (No alarm.)" };
    let also = all.map(|other| other.summary.as_str()).find(|other| *other != problem.summary);
    let mut lines: Vec<_> = problem.lead().into_iter().skip(1).chain(requests.take(1)).collect();
    let fix = [&problem.fix].into_iter().chain(problem.guess.iter().map(|guess| &guess.fix));
    let fix = ["Fix", "If so"].into_iter().zip(fix).filter(|(_, fix)| !fix.is_empty());
    let last: Vec<_> = fix
        .map(|(label, fix)| (label, fix.as_str()))
        .take(1)
        .chain(also.map(|line| ("Also", line)))
        .collect();
    lines.extend(problem.release.as_deref().map(|line| ("Release", line)));
    lines.extend(problem.limits.as_deref().map(|line| ("Limits", line)));
    lines.truncate(PROJECT_LINES_MAX - 1 - last.len());
    format!("{}{remark}\n{}", problem.summary, rows(lines.into_iter().chain(last)))
}

fn rows<'a>(lines: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    lines.map(|(label, line)| labelled(&format!("{label}:"), [line.to_owned()])).collect()
}

fn whole(found: &Explanation) -> String {
    let mut blocks: Vec<_> = found.problems.iter().take(DETAILED).map(detailed).collect();
    blocks.extend(found.headline().map(|line| line + "\n"));
    blocks.push(labelled(
        "Also:",
        found
            .problems
            .iter()
            .skip(DETAILED)
            .map(|problem| format!("{}: {}", problem.object, problem.summary)),
    ));
    blocks.push(
        labelled("Not checked:", found.unchecked.clone())
            + &labelled("Requests:", found.requests.clone())
            + &labelled("Checks:", found.checked.clone()),
    );
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n")
}

fn lead(problem: &Problem) -> String {
    let remark = if problem.is_alarming() { "" } else { " (No alarm.)" };
    let lines = problem.lead().into_iter().map(|(label, line)| match label {
        "" => format!("{:?}: {line}{remark}\n", problem.cause),
        _ => labelled(&format!("{label}:"), [line.to_owned()]),
    });
    lines.collect()
}

fn detailed(problem: &Problem) -> String {
    let chain: Vec<_> = problem
        .chain
        .iter()
        .map(|reference| format!("{} {}", reference.kind, reference.name))
        .collect();
    let change = problem.last_change.iter().flat_map(|edit| {
        let heading = format!(
            "{} {}d {} {} ago with {} (revision {})",
            edit.user,
            edit.action.word(),
            edit.object,
            age::since(&edit.time, age::now()),
            edit.program,
            edit.revision
        );
        std::iter::once(heading)
            .chain(edit.fields.iter().take(FIELDS_SHOWN).map(ToString::to_string))
    });
    [
        lead(problem),
        labelled("Chain:", [chain.join(" -> ")]),
        labelled(
            "Field:",
            problem.field.iter().map(|field| format!("{field} of {}", problem.object)),
        ),
        labelled("Evidence:", problem.evidence.clone()),
        labelled("Limits:", problem.limits.clone()),
        labelled("Output:", problem.log.iter().map(|line| format!("| {line}"))),
        labelled("Last change:", change),
        labelled("Release:", problem.release.clone()),
        labelled("Fix:", problem.fix.lines().map(str::to_owned)),
        labelled(
            "If so:",
            problem.guess.iter().map(|problem| problem.fix.clone()).filter(|fix| !fix.is_empty()),
        ),
        labelled("With --fix:", problem.repair.iter().map(Repair::headline)),
        labelled("Manual:", [manual_entry(problem.cause)]),
    ]
    .concat()
}

/// Where the manual defines a cause, relative to the source or to `/usr/share/doc/skiff`.
fn manual_entry(cause: Cause) -> String {
    format!("docs/causes.md#{cause:?}").to_lowercase()
}
