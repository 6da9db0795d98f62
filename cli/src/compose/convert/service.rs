//! Converts a Compose service to a Deployment (or a Pod, if it runs to completion) and to the Services for its DNS
//! names.

use serde_json::{Value, json};
use skiff_api::exclusive::EXCLUSIVE_VOLUMES;
use skiff_node_contract::compose::{ANNOTATION, Options};
use skiff_operations::release::view::IMAGE_DIGEST;

use super::build::ObjectBuilder;
use super::item::Fields;
use super::pod::NetworkMode;
use super::route::Sharing;
use super::storage::Storage;
use super::{
    Build, Context, Draft, Route, Shared, Until, container, environment, health, image, networks,
    pod, ports, pre_start, resources,
};

/// How long a new version must be ready, so that one which exits at once does not count.
const READY_SECONDS: u32 = 2;

/// Unsupported fields that get a specific hint instead of the generic warning.
const HINTS: [(&str, &str); 6] = [
    (
        "devices",
        "not converted; offer the device with `skiff agent --device` and request it as a resource",
    ),
    (
        "external_links",
        "not supported; use a Service of type ExternalName",
    ),
    (
        "dns",
        "not supported; the DNS servers of the node resolve external names",
    ),
    (
        "logging",
        "not supported; the node stores container output, see `skiff logs`",
    ),
    (
        "ulimits",
        "not supported; the limits of the node's Docker daemon apply",
    ),
    ("develop", "ignored; only `docker compose watch` uses it"),
];

/// The restart behavior of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestartMode {
    /// Restart whenever it exits.
    Always,
    /// Restart until it succeeds.
    UntilSuccess,
    /// Never restart.
    Once,
}

/// The objects that one Compose service converts to.
#[derive(Clone, Debug)]
pub(crate) struct ConvertedService {
    /// The service's name in the cluster.
    pub name: String,
    /// The objects, starting with the workload.
    pub objects: Vec<Value>,
    /// Whether the service uses a directory on its host and is therefore tied to one node.
    pub is_on_node: bool,
    pub build: Option<Build>,
    pub route: Route,
    /// For a step of `pre_start`, its service.
    pub precedes: Option<String>,
}

/// The parts of a service's pod.
struct Template {
    pod: ObjectBuilder,
    container: ObjectBuilder,
    options: Options,
    is_on_node: bool,
    has_health_check: bool,
    /// Whether it writes to a volume that outlives its pod.
    writes_data: bool,
}

impl Template {
    fn take(
        draft: &mut Draft<'_>,
        deploy: &mut Fields<'_>,
        mode: NetworkMode,
        context: &Context<'_>,
        shared: &mut Shared<'_>,
    ) -> Self {
        let storage = Storage::take(draft, context, shared);
        let writes = writes_data(&storage);
        let mut options = Options {
            volumes: storage.options,
            ..Options::default()
        };
        let mut pod = pod::take(
            &mut draft.fields,
            mode,
            shared.names.dots_max(),
            context,
            &mut options,
        );
        let mut container = container::take(draft, context, &mut options, &mut shared.variables);
        let service = &mut draft.fields;
        let must_be_healthy = shared.is_awaited(&draft.name, Until::Ready);
        let probe = health::take(service, must_be_healthy, &mut options);
        container.set("readinessProbe", probe.clone());
        container.set("resources", resources::take(service, deploy, &mut options));
        container.set("volumeMounts", storage.mounts);
        pod.set("volumes", storage.volumes);
        match &context.target.node {
            _ if !storage.is_on_node => {}
            Some(node) => pod.put_in("nodeSelector", "kubernetes.io/hostname", node.as_str()),
            None => service.warn("the service mounts host directories that exist on only one node; specify that node with --node NAME"),
        }
        Self {
            pod,
            container,
            options,
            is_on_node: storage.is_on_node,
            has_health_check: probe.is_some(),
            writes_data: writes,
        }
    }

    fn listen(&mut self, ports: &[ports::Port], route: &Route, starts_first: bool) {
        let mut listed = ports::of_container(ports);
        let is_routed = route.published().is_some();
        if is_routed || starts_first || listed.is_empty() {
            route.name_port(&mut listed);
        }
        if is_routed || starts_first && !self.has_health_check {
            self.container.set("startupProbe", route.startup_probe());
        }
        self.container.set("ports", listed);
    }

    /// The pod's metadata and spec.
    fn finish(
        mut self,
        draft: &mut Draft<'_>,
        context: &Context<'_>,
        shared: &Shared<'_>,
    ) -> (ObjectBuilder, ObjectBuilder) {
        let name = draft.name.as_str();
        let mut meta = ObjectBuilder::default();
        meta.set("labels", shared.networks.labels(name))
            .put_in("labels", "app", name);
        meta.set(
            "annotations",
            environment::annotations(&mut draft.fields, context),
        );
        meta.put_in("annotations", ANNOTATION, json!(self.options).to_string());
        if let Some(digest) = context
            .target
            .images
            .get(name)
            .and_then(|image| image.digest.clone())
        {
            meta.put_in("annotations", IMAGE_DIGEST, digest);
        }
        self.pod
            .set("containers", vec![Value::from(self.container)]);
        (meta, self.pod)
    }
}

/// Whether a service writes to a volume that outlives its pod.
fn writes_data(storage: &Storage) -> bool {
    let is_lasting = |volume: &&Value| {
        volume
            .get("persistentVolumeClaim")
            .or(volume.get("hostPath"))
            .is_some()
    };
    let is_written = |volume: &Value| {
        let mut mounts = storage
            .mounts
            .iter()
            .filter(|mount| mount.get("name") == volume.get("name"));
        mounts.any(|mount| !crate::json::flag(mount, "/readOnly"))
    };
    storage.volumes.iter().filter(is_lasting).any(is_written)
}

/// Converts a whole service, and the steps of its `pre_start`.
pub(super) fn unit(
    mut draft: Draft<'_>,
    context: &Context<'_>,
    shared: &mut Shared<'_>,
) -> (Vec<ConvertedService>, ConvertedService) {
    let name = draft.name.clone();
    let mode = NetworkMode::take(&mut draft.fields);
    let mut deploy = draft.fields.take_fields("deploy");
    let mut template = Template::take(&mut draft, &mut deploy, mode, context, shared);
    let build = image::take(
        &mut draft,
        context,
        &shared.secrets,
        &mut template.container,
        &mut template.pod,
    );
    let must_complete = shared.is_awaited(&name, Until::Done);
    let has_count = deploy.peek("replicas").is_some();
    let (run, replicas) = workload(&mut draft.fields, &mut deploy, must_complete);
    let ports = ports::take_for(&mut draft.fields, context.target);
    let is_pending = context.target.is_up && !context.target.images.contains_key(&name);
    let route = Route::take(&mut draft, context, &ports, is_pending);
    let sharing = Sharing {
        obstacle: obstacle(mode, &ports, run),
        writes_data: template.writes_data,
        is_replicated: replicas.is_some_and(|count| count > 1),
        stays_exclusive: context.target.exclusive.contains(&name),
    };
    let starts_first = route.starts_first(&mut deploy, sharing);
    template.listen(&ports, &route, starts_first);
    if replicas.is_none() && !starts_first {
        template.options.own_names = shared.names.exclusive(&name);
    }
    let is_on_node = template.is_on_node;
    let (mut meta, pod) = template.finish(&mut draft, context, shared);
    let hooks = pre_start::take(&mut draft, &meta, &pod, mode, is_on_node, context);
    if starts_first && sharing.writes_data {
        meta.put_in("annotations", EXCLUSIVE_VOLUMES, "");
    }
    finish(draft.fields, deploy);
    let replicas = replicas.or(has_count.then_some(1));
    let ready_seconds = (starts_first || build.is_some()).then_some(READY_SECONDS);
    let mut objects = vec![match run {
        RestartMode::Always => deployment(&name, replicas, starts_first, ready_seconds, meta, pod),
        RestartMode::UntilSuccess => one_off_pod(&name, "OnFailure", meta, pod),
        RestartMode::Once => one_off_pod(&name, "Never", meta, pod),
    }];
    objects.extend(shared.names.services(&name, &ports, starts_first));
    objects.extend(route.objects(&name));
    objects.extend(
        shared
            .networks
            .published_ports_policy(&name, &ports, route.published()),
    );
    objects.extend((mode == NetworkMode::None).then(|| networks::disconnect(&name)));
    let unit = ConvertedService {
        name,
        objects,
        is_on_node,
        build,
        route,
        precedes: None,
    };
    (hooks, unit)
}

/// What two versions of a service can never use at the same time.
fn obstacle(mode: NetworkMode, ports: &[ports::Port], run: RestartMode) -> Option<&'static str> {
    if mode == NetworkMode::Host || ports.iter().any(|port| port.outside.is_some()) {
        return Some("a port on its host");
    }
    (run != RestartMode::Always).then_some("a restart policy other than always")
}

/// Warns about the fields of a service that were not converted.
fn finish(mut service: Fields<'_>, mut deploy: Fields<'_>) {
    if let Some(mode) = deploy.take("mode")
        && mode.value != "replicated"
    {
        mode.warn("not supported; the service runs with the given replicas, not once per node");
    }
    deploy.finish();
    for (field, hint) in HINTS {
        if let Some(item) = service.take(field) {
            item.warn(hint);
        }
    }
    service.finish();
}

fn run(service: &mut Fields<'_>, deploy: &mut Fields<'_>, is_awaited: bool) -> RestartMode {
    let mut policy = deploy.take_fields("restart_policy");
    let condition = policy.take("condition").or(service.take("restart"));
    policy.finish();
    let default = if is_awaited {
        RestartMode::Once
    } else {
        RestartMode::Always
    };
    let Some(condition) = condition.filter(|condition| condition.value != "") else {
        return default;
    };
    let read = |text: &str| match text {
        "always" | "unless-stopped" | "any" => Some(RestartMode::Always),
        "no" | "none" | "false" => Some(RestartMode::Once),
        text => text
            .starts_with("on-failure")
            .then_some(RestartMode::UntilSuccess),
    };
    let run = condition.read("one of always, unless-stopped, on-failure or no", read);
    if condition.value.as_str().unwrap_or_default().contains(':') {
        condition.warn("the retry limit is ignored; the container restarts until it succeeds");
    }
    run.unwrap_or(default)
}

/// How a service is restarted, and its number of replicas unless that is 1.
fn workload(
    service: &mut Fields<'_>,
    deploy: &mut Fields<'_>,
    is_awaited: bool,
) -> (RestartMode, Option<i64>) {
    let run = run(service, deploy, is_awaited);
    if is_awaited && run == RestartMode::Always {
        service.warn("the service is always restarted, so those that wait for it to complete start when it is ready");
    }
    let Some(item) = deploy.take("replicas").or(service.take("scale")) else {
        return (run, None);
    };
    match item.int() {
        None | Some(1) => (run, None),
        Some(2..) if is_awaited && run != RestartMode::Always => {
            item.warn("ignored; a service that runs to completion gets one pod");
            (run, None)
        }
        Some(count) => {
            if count > 1 && run != RestartMode::Always {
                item.warn("a service with several replicas is restarted whenever it exits");
            }
            (RestartMode::Always, Some(count))
        }
    }
}

/// Builds a Pod that runs to completion.
fn one_off_pod(
    name: &str,
    restart: &str,
    mut meta: ObjectBuilder,
    mut pod: ObjectBuilder,
) -> Value {
    meta.set("name", name);
    pod.set("restartPolicy", restart);
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": Value::from(meta), "spec": Value::from(pod)})
}

/// Builds a Deployment. Without `starts_first`, a container stops before its replacement starts, as in Docker Compose.
fn deployment(
    name: &str,
    replicas: Option<i64>,
    starts_first: bool,
    ready_seconds: Option<u32>,
    meta: ObjectBuilder,
    pod: ObjectBuilder,
) -> Value {
    let mut spec = ObjectBuilder::default();
    spec.set("replicas", replicas);
    spec.set("selector", json!({"matchLabels": {"app": name}}));
    if starts_first {
        let limits = json!({"maxUnavailable": 0, "maxSurge": "25%"});
        spec.set(
            "strategy",
            json!({"type": "RollingUpdate", "rollingUpdate": limits}),
        );
    } else {
        spec.set("strategy", json!({"type": "Recreate"}));
    }
    spec.set("minReadySeconds", ready_seconds);
    let template = json!({"metadata": Value::from(meta), "spec": Value::from(pod)});
    spec.set("template", template);
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": Value::from(spec)})
}
