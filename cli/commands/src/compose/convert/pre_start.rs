//! Converts the steps of `pre_start` to pods that run once, one after the other, before their service starts. Each is
//! the service's pod without its ports, names and checks.

use serde::Deserialize as _;
use serde_json::{Map, Value, json};
use skiff_api::image::ImageName;
use skiff_node_contract::compose::{ANNOTATION, ImageSource, Options};
use skiff_operations::release::Until;

use super::build::ObjectBuilder;
use super::item::{Fields, Item};
use super::pod::NetworkMode;
use super::secrecy::Secrecy;
use super::service::ConvertedService;
use super::{Context, Dependency, Draft, OrderedService, Route, container, networks, text};
use crate::json;

/// The label of a step's pod. Its value is the service's name.
pub(crate) const PRECEDES: &str = skiff_records::release::PRE_START_OF;

/// The fields of a service's container that a step does not inherit.
const NOT_INHERITED: [&str; 7] =
    ["args", "command", "ports", "readinessProbe", "startupProbe", "stdin", "tty"];

/// Consumes `pre_start`. `meta` and `spec` are those of the service's pod.
pub(super) fn take(
    draft: &mut Draft<'_>,
    (meta, spec): (&ObjectBuilder, &ObjectBuilder),
    mode: NetworkMode,
    is_on_node: bool,
    context: &Context<'_>,
    secrets: &mut Vec<Value>,
) -> Vec<ConvertedService> {
    let mut steps = Vec::new();
    for (index, item) in draft.fields.take_items("pre_start").into_iter().enumerate() {
        if !context.target.is_up {
            item.warn("manifests have no start order, so the service does not wait for this step; `skiff compose up` does");
        }
        let name = text::distinct_name(&format!("{}-pre-start-{}", draft.name, index + 1));
        let mut meta = meta.clone();
        meta.set("name", name.as_str());
        meta.put_in("labels", "app", name.as_str());
        meta.put_in("labels", PRECEDES, draft.name.as_str());
        let mut pod = pod(item.fields(), meta, spec.clone(), &mut draft.secrecy, context);
        add_variables(&mut pod, draft.secrecy.store(&name, secrets));
        let mut objects = vec![pod];
        if mode == NetworkMode::None {
            objects.push(networks::disconnect(&name));
        }
        steps.push(ConvertedService {
            name,
            objects,
            is_on_node,
            is_disposable: false,
            build: None,
            route: Route::default(),
            precedes: Some(draft.name.clone()),
        });
    }
    steps
}

fn add_variables(pod: &mut Value, more: Vec<Value>) {
    let Some(Value::Object(container)) = pod.pointer_mut("/spec/containers/0") else {
        return;
    };
    if !more.is_empty()
        && let Value::Array(all) = container.entry("env").or_insert_with(|| json!([]))
    {
        all.extend(more);
    }
}

fn pod(
    mut step: Fields<'_>,
    mut meta: ObjectBuilder,
    mut spec: ObjectBuilder,
    secrecy: &mut Secrecy,
    context: &Context<'_>,
) -> Value {
    let inherited = Value::from(meta.clone());
    let inherited = json!({"metadata": inherited});
    let options = serde_json::from_str(json::annotation(&inherited, ANNOTATION));
    let mut options = Options {
        own_names: Vec::new(),
        image_health: None,
        stops_promptly: false,
        ..options.unwrap_or_default()
    };
    spec.set("restartPolicy", "Never");
    let registry = step.peek("image").and_then(Value::as_str).map(ImageName::parse);
    let login = registry.and_then(|image| context.target.pull_secrets.get(image.registry()));
    let mut spec = Value::from(spec);
    if let (Some(secret), Some(fields)) = (login, spec.as_object_mut())
        && let Value::Array(secrets) = fields.entry("imagePullSecrets").or_insert(json!([]))
        && !secrets.contains(&json!({"name": secret}))
    {
        secrets.push(json!({"name": secret}));
    }
    if let Some(Value::Object(container)) = spec.pointer_mut("/containers/0") {
        change(container, &mut step, &mut options, secrecy);
    }
    if let Some(item) = step.take("per_replica").filter(Item::is_on) {
        item.error("not supported; a step runs once for the service");
    }
    // An unknown field may be what makes the step safe.
    for (name, item) in step.into_items() {
        if !name.starts_with("x-") {
            item.error(
                "a step has only command, image, user, privileged, working_dir and environment",
            );
        }
    }
    meta.put_in("annotations", ANNOTATION, json!(options).to_string());
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": Value::from(meta), "spec": spec})
}

/// Makes the service's container that of a step.
fn change(
    container: &mut Map<String, Value>,
    step: &mut Fields<'_>,
    options: &mut Options,
    secrecy: &mut Secrecy,
) {
    container.retain(|name, _| !NOT_INHERITED.contains(&name.as_str()));
    let mut own = ObjectBuilder::default();
    let words = step.take("command").map(Item::command).unwrap_or_default();
    match step.take_text("image") {
        Some(image) => {
            // Such a step prepares what the service itself may not touch, such as the owner of a volume.
            container.remove("securityContext");
            options.user = None;
            if options.volumes.values().any(|volume| volume.populate) {
                options.files_from = ImageSource::deserialize(&*container).ok();
            }
            own.set("image", image).set("imagePullPolicy", "IfNotPresent");
        }
        None if words.is_empty() => step.error("a command is required"),
        None => {}
    }
    own.set("args", secrecy.words("SKIFF_STEP", words));
    own.set("workingDir", step.take_text("working_dir"));
    own.set("env", variables(container.remove("env"), step, secrecy));
    let mut security = container.remove("securityContext").unwrap_or_else(|| json!({}));
    if let Some(fields) = security.as_object_mut() {
        if step.peek("user").is_some() {
            options.user = None;
            fields.retain(|name, _| !name.starts_with("runAs"));
        }
        extend(fields, container::security(step, options));
    }
    own.set("securityContext", security);
    extend(container, own);
}

fn extend(fields: &mut Map<String, Value>, more: ObjectBuilder) {
    if let Value::Object(more) = more.into() {
        fields.extend(more);
    }
}

/// The service's variables, overridden by the step's.
fn variables(inherited: Option<Value>, step: &mut Fields<'_>, secrecy: &mut Secrecy) -> Vec<Value> {
    let mut all: Vec<Value> =
        serde_json::from_value(inherited.unwrap_or_default()).unwrap_or_default();
    let listed = step.take("environment");
    let pairs = match listed {
        Some(list) if list.value.is_array() => {
            let pair = |text: String| {
                let (name, value) = text.split_once('=')?;
                Some((name.to_owned(), value.to_owned()))
            };
            list.texts().into_iter().filter_map(pair).collect()
        }
        Some(map) => map
            .fields()
            .into_items()
            .into_iter()
            .filter_map(|(name, item)| Some((name, item.text()?)))
            .collect(),
        None => Vec::new(),
    };
    for (name, value) in pairs {
        all.retain(|variable| variable.get("name").is_none_or(|own| *own != name));
        if secrecy.covers(&name, &value) || secrecy.is_in(&value) {
            secrecy.hide(name, value);
        } else {
            all.push(json!({"name": name, "value": text::literal(value)}));
        }
    }
    all
}

/// A service after its steps. The first step waits for what the service depends on.
pub(super) fn in_order(
    hooks: Vec<ConvertedService>,
    mut service: OrderedService,
) -> Vec<OrderedService> {
    let mut steps = Vec::new();
    for unit in hooks {
        let after = service.after.clone();
        service.after.push(Dependency {
            name: unit.name.clone(),
            until: Until::Done,
            is_required: true,
            restarts: false,
        });
        steps.push(OrderedService { unit, after });
    }
    steps.push(service);
    steps
}
