//! Serves `skiff status` on the leader. A caller sees a finding only if they may read its object; findings about
//! servers and the cluster are for administrators. A caller who may get `nodes/findings` sees an administrator's
//! findings, without the text that may quote a Secret.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use skiff_api::{Key, Kind, Reason, Status};
use skiff_diagnosis::plan::Limits;
use skiff_diagnosis::{Context, risks, status};
use skiff_engine::Viewer;
use skiff_engine::rbac::Action;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Scanner;
use super::observe::Cache;
use crate::http::failure::ErrorResponse;
use crate::http::query::Query;
use crate::http::response::{ok, overloaded, unavailable};
use crate::identity::auth::Identity;

/// Maximum number of findings in a report.
const FINDINGS_MAX: usize = 500;
/// With more pods, missing precautions are not counted, because that parses every workload.
const COUNTED_PODS_MAX: usize = 500;
/// The time for the forecasts of all machines.
const FORECASTS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for earlier ones before it gets 429.
pub(super) const TURN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn report(
    Shared(scanner): Shared<Scanner>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref()).map_err(|refused| *refused)?;
    let only = query.get("namespace").map(str::to_owned);
    let turn = timeout(TURN_TIMEOUT, Arc::clone(&scanner.turn).lock_owned()).await;
    let turn = turn.map_err(|_| overloaded("too many status requests are waiting"))?;
    // A linearizable read fails on a leader that has lost its quorum.
    let state = scanner.cluster.store().read().await.map_err(unavailable)?;
    let mut viewer = who.viewer(state);
    let is_reader = !viewer.is_admin() && may_get_all_findings(&viewer);
    let reader = viewer.clone();
    if is_reader {
        viewer = Viewer::admin(viewer.state);
    }
    require_namespace(&viewer, only.as_deref())?;
    let wants_risks = query.flag("risks");
    if wants_risks && !viewer.is_admin() {
        let why = "forbidden: the risks are for administrators, because they name machines, backups and alert targets";
        return Err(Status::failure(Reason::Forbidden, why).into());
    }
    let inquirer = scanner.inquirer(viewer, Cache::default());
    let report = spawn_blocking(move || {
        let _turn = turn;
        if wants_risks {
            return ok(&assess(inquirer.context(), only.as_deref()));
        }
        let mut report = if is_reader {
            status::survey_without_secrets(inquirer.context(), only.as_deref())
        } else {
            status::survey(inquirer.context(), only.as_deref())
        };
        for entry in &mut report.findings {
            let pods = Key::new(Kind::Pod, &entry.finding.object.namespace, "");
            if is_reader && !reader.may("get", &pods, "log") {
                entry.details.clear();
            }
        }
        if !report.partial && report.pods.is_some_and(|pods| pods.total <= COUNTED_PODS_MAX) {
            report.missing_precautions = Some(risks::missing(inquirer.context(), None).len());
        }
        report.omitted = report.findings.len().saturating_sub(FINDINGS_MAX);
        report.findings.truncate(FINDINGS_MAX);
        ok(&report)
    });
    let failed =
        |error: tokio::task::JoinError| Status::failure(Reason::InternalError, error.to_string());
    Ok(report.await.map_err(failed)?)
}

fn assess(context: Context<'_>, only: Option<&str>) -> risks::Risks {
    let deadline = Instant::now() + FORECASTS_TIMEOUT;
    let limits =
        Limits { stamper: crate::util::stamper(), is_overdue: &|| Instant::now() > deadline };
    risks::assess(context, only, &limits)
}

fn may_get_all_findings(viewer: &Viewer) -> bool {
    let action = Action { subresource: "findings", ..Action::new("get", "", "nodes", None) };
    viewer.allows("", &action)
}

/// Without a namespace whose pods the user may list, the report could only ever say that all is well.
fn require_namespace(viewer: &Viewer, only: Option<&str>) -> Result<(), Status> {
    let scope = match only {
        _ if !status::namespaces(viewer, only).is_empty() => return Ok(()),
        Some(only) if viewer.may_list(Kind::Pod, only) => {
            return Err(Status::not_found(Kind::Namespace, only));
        }
        Some(only) => format!("the namespace {only:?}"),
        None => "any namespace".to_owned(),
    };
    let why = format!(
        "forbidden: User {:?} cannot list pods in {scope}; the status needs a role such as view",
        viewer.user
    );
    Err(Status::failure(Reason::Forbidden, why))
}
