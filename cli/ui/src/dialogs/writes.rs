//! The actions that consist of API requests. The same requests are forecast first, and sent after the confirmation.

use http::Method;
use maud::{Markup, html};
use serde_json::{Value, json};
use skiff_api::{Key, Kind, Subresource, json as read, manifest, protocol};
use skiff_client::request::{about, collection_path, object_path};
use skiff_client::{Request, discovery};
use skiff_diagnosis::plan::{self, Plan, Question};
use skiff_diagnosis::why::Explanation;
use skiff_engine::object::diff;
use skiff_objects::{CronJob, Scale};

use super::{Dialog, Invalid, Outcome, close, drain, editor};
use crate::action::Write;
use crate::api::{Api, now};
use crate::link::Link;
use crate::widgets::reports;

const OPTIONS: &str = "?fieldManager=skiff-ui&fieldValidation=Strict";

pub(super) fn inputs(write: Write, form: &Link) -> Markup {
    html! {
        @if write == Write::Scale { label { "Replicas " input type="number" name="replicas" min="0" required value=(form.get("replicas")); } }
        @if write == Write::SetVariable {
            label { "Name " input type="text" name="variable" required value=(form.get("variable")); }
            label { "Value " input type="text" name="value" autocomplete="off" spellcheck="false" value=(form.get("value")); }
            p.muted { "It takes effect with the project's next release." }
        }
        @if write == Write::Create { p.muted { "One or more objects as YAML. Those without a namespace are created in " code { (form.get("in")) } "." } }
        @if matches!(write, Write::Edit | Write::Create) { textarea name="yaml" rows="24" spellcheck="false" aria-label="YAML" { "\n" (form.get("yaml")) } }
    }
}

/// The form with the values that it opens with.
pub(super) async fn prefill(api: &Api, write: Write, form: &Link) -> Outcome<Link> {
    if write == Write::Create {
        return Ok(form.with("yaml", &form.kind().map(skeleton).unwrap_or_default()));
    }
    if write == Write::SetVariable {
        return Ok(form.clone());
    }
    let (key, object) = current(api, form).await?;
    if write == Write::Scale {
        let scale: Scale =
            api.get(Request::get(object_path(&key, Some(Subresource::Scale)))).await?;
        return Ok(form.with("replicas", &scale.spec().replicas().to_string()));
    }
    let object = editor::editable(object);
    Ok(form.with("original", &object.to_string()).with("yaml", &editor::to_text(key.kind, object)))
}

fn skeleton(kind: Kind) -> String {
    let content = match kind {
        Kind::Secret => "stringData:\n  key: value\n",
        Kind::ConfigMap => "data:\n  key: value\n",
        _ => "",
    };
    let info = kind.info();
    format!(
        "apiVersion: {}\nkind: {}\nmetadata:\n  name: example\n{content}",
        info.api_version(),
        info.name
    )
}

async fn current(api: &Api, form: &Link) -> Outcome<(Key, Value)> {
    let key = form.key().ok_or(Invalid::NoObject)?;
    let object = api.get(Request::get(object_path(&key, None))).await?;
    Ok((key, object))
}

fn post(kind: Kind, namespace: &str, object: &Value) -> plan::Request {
    plan::Request::new("POST", collection_path(kind, Some(namespace)) + OPTIONS, object)
}

async fn creations(api: &Api, form: &Link) -> Outcome<Vec<plan::Request>> {
    Box::pin(discovery::register_kinds(&api.client)).await?;
    let mut all = Vec::new();
    for document in manifest::parse("YAML", form.get("yaml"))? {
        let kind = document.known_kind().ok_or_else(|| Invalid::UnknownKind {
            place: document.place.to_string(),
            kind: document.kind.clone(),
            version: document.api_version.clone(),
        })?;
        all.push(post(kind, document.namespace().unwrap_or(form.get("in")), &document.value));
    }
    if all.is_empty() {
        return Err(Invalid::Empty.into());
    }
    Ok(all)
}

/// A run of a CronJob, as `kubectl create job --from` makes it.
fn manual_job(key: &Key, cron_job: &CronJob) -> Value {
    let template = cron_job.spec().job_template();
    let mut annotations =
        template.metadata().annotations().as_object().cloned().unwrap_or_default();
    annotations.insert("cronjob.kubernetes.io/instantiate".into(), "manual".into());
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": &*key.name, "uid": cron_job.metadata().uid_json(), "controller": true});
    let metadata = json!({
        "generateName": format!("{:.48}-manual-", key.name),
        "labels": template.metadata().labels(),
        "annotations": annotations,
        "ownerReferences": [owner],
    });
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": template.spec()})
}

/// The object with the user's changes, and with those that others have made since the editor was opened.
fn edited(form: &Link, key: &Key, current: &Value, is_guarded: bool) -> Outcome<Value> {
    let original = serde_json::from_str(form.get("original"))?;
    let merged =
        diff::carry_over(&original, &editor::from_text(key.kind, form.get("yaml"))?, current);
    let mut merged = merged.map_err(|fields| Invalid::Changed(fields.join(", ")))?;
    if let Some(meta) = read::map_at(&mut merged, "metadata")
        && !is_guarded
    {
        meta.remove("resourceVersion");
    }
    Ok(merged)
}

/// The writes of the fix that the user has seen, if it is still offered.
async fn fix(api: &Api, form: &Link) -> Outcome<Vec<plan::Request>> {
    let key = form.key().ok_or(Invalid::NoObject)?;
    let found: Explanation = api.get(about(protocol::WHY, &key)).await?;
    let mut offered = found.problems.into_iter().filter_map(|problem| problem.repair);
    let repair = offered.find(|repair| repair.summary == form.get("id"));
    Ok(repair.ok_or(Invalid::FixGone)?.requests)
}

pub(super) fn undo(form: &Link) -> Outcome<Request> {
    Ok(Request::new(Method::POST, protocol::UNDO)
        .query("id", form.get("id").parse::<u64>()?.to_string()))
}

/// An action's requests. The server derives those of an undo.
async fn requests(
    api: &Api,
    write: Write,
    form: &Link,
    is_guarded: bool,
) -> Outcome<Vec<plan::Request>> {
    let patch = |part, spec: Value| -> Outcome<plan::Request> {
        let path = object_path(&form.key().ok_or(Invalid::NoObject)?, part) + OPTIONS;
        Ok(plan::Request::new("PATCH", path, &json!({"spec": spec})))
    };
    Ok(vec![match write {
        Write::Undo => return Ok(Vec::new()),
        Write::Fix => return fix(api, form).await,
        Write::SetVariable | Write::UnsetVariable => {
            let value = (write == Write::SetVariable).then(|| form.get("value").to_owned());
            let project =
                api.project(&form.key().ok_or(Invalid::NoObject)?.namespace, form.get("project"));
            let wanted = [(form.get("variable").trim().to_owned(), value)].into();
            return Ok(Box::pin(project.change_variables(&wanted)).await?.into_iter().collect());
        }
        Write::Create => return creations(api, form).await,
        Write::Scale => {
            let replicas = form.get("replicas").parse::<u32>().map_err(|_| Invalid::Replicas)?;
            patch(Some(Subresource::Scale), json!({"replicas": replicas}))?
        }
        Write::Restart => {
            let annotations = json!({"kubectl.kubernetes.io/restartedAt": now().rfc3339()});
            patch(None, json!({"template": {"metadata": {"annotations": annotations}}}))?
        }
        Write::Drain => patch(None, json!({"unschedulable": true}))?,
        Write::Uncordon => patch(None, json!({"unschedulable": null}))?,
        Write::Delete => {
            let path = object_path(&form.key().ok_or(Invalid::NoObject)?, None);
            plan::Request::new("DELETE", path, &json!({"propagationPolicy": "Background"}))
        }
        Write::Run => {
            let (key, object) = current(api, form).await?;
            post(Kind::Job, &key.namespace, &manual_job(&key, CronJob::of(&object)))
        }
        Write::Edit => {
            let (key, object) = current(api, form).await?;
            plan::Request::new(
                "PUT",
                object_path(&key, None) + OPTIONS,
                &edited(form, &key, &object, is_guarded)?,
            )
        }
    }])
}

/// The real request for one that a plan has forecast.
#[must_use]
pub fn to_request(planned: &plan::Request) -> Request {
    let patches = [plan::Request::MERGE_PATCH, plan::Request::JSON_PATCH];
    let media = patches.into_iter().find(|patch| *patch == planned.content_type);
    Request {
        content_type: Some(media.unwrap_or("application/json")),
        body: planned.body.clone().into(),
        ..Request::new(planned.method.parse().unwrap_or_default(), planned.path.clone())
    }
}

impl Dialog<'_> {
    pub(super) async fn forecast(&self, write: Write) -> Outcome<()> {
        let mut question = Question::default();
        if write == Write::Drain {
            question.scenario.drain.push(self.form.get("name").to_owned());
        } else {
            question.requests = requests(self.api, write, &self.form, false).await?;
        }
        let request = if write == Write::Undo {
            undo(&self.form)?.query("dryRun", "All")
        } else {
            Request::new(Method::POST, protocol::PLAN).json("application/json", &question)?
        };
        let plan: Plan = self.api.get(request).await?;
        let deletes = reports::deletions(&plan) > 0;
        let label = if deletes { "Confirm and delete" } else { "Confirm" };
        self.ask(
            &reports::plan(&plan),
            plan.has_changes().then_some(label),
            reports::is_dangerous(&plan),
        );
        Ok(())
    }

    pub(super) async fn apply(&self, write: Write) -> Outcome<()> {
        let client = self.client();
        let mut all: Vec<_> =
            requests(self.api, write, &self.form, true).await?.iter().map(to_request).collect();
        if write == Write::Undo {
            all.push(undo(&self.form)?);
        }
        for request in all {
            Box::pin(client.json::<Value>(request)).await?;
        }
        if write == Write::Drain {
            Box::pin(drain::evict_all(&client, self.form.get("name"))).await?;
        }
        self.show(&html! { p.result role="status" { "Done." } footer { (close("Close")) } });
        Ok(())
    }
}
